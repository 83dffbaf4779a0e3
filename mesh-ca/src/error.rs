//! Errors of the CA.

use crate::csr::CsrError;
use crate::recovery::RecoveryRefusal;
use crate::rotation::StepRefusal;
use atoll_identity::{RecoveryError, SpiffeId, TrustError};
use std::io;
use std::path::{Path, PathBuf};

/// Why the CA can't start or issue a certificate.
#[derive(Debug, thiserror::Error)]
pub enum CaError {
    /// A file could not be read or written.
    #[error("{path}: {source}", path = path.display())]
    File {
        /// The file's path.
        path: PathBuf,
        /// The system's error.
        #[source]
        source: io::Error,
    },
    /// A file exists but is invalid. It is never overwritten.
    #[error("the CA's file {path} is damaged: {why}; restore it from a backup", path = path.display())]
    Damaged {
        /// The file's path.
        path: PathBuf,
        /// What is wrong.
        why: String,
    },
    /// The folder belongs to another trust domain.
    #[error("the CA in {path} is for {found}, but the configuration says {wanted}", path = path.display())]
    OtherTrustDomain {
        /// The CA's folder.
        path: PathBuf,
        /// The trust domain in the root certificate.
        found: String,
        /// The configured trust domain.
        wanted: String,
    },
    /// The root certificate has expired.
    #[error("the CA's root certificate has expired; the mesh needs a new root")]
    RootExpired,
    /// The step does not fit the phase of the rotation.
    #[error(transparent)]
    Step(#[from] StepRefusal),
    /// The shared state can't be used.
    #[error("the CA's state can't be used: {0}")]
    State(String),
    /// The configured lifetimes contradict each other.
    #[error("certificate lifetimes: {0}")]
    Lifetimes(&'static str),
    /// The certificate request was rejected.
    #[error(transparent)]
    Request(#[from] CsrError),
    /// The node has no roles.
    #[error("a node needs at least one role")]
    NoRoles,
    /// The certificate to replace was not issued by this CA, or is invalid.
    #[error("the expired certificate is not one of this mesh's")]
    NotOurs(#[source] TrustError),
    /// The certificate to replace belongs to a workload, for which the host requests a new one.
    #[error("{0} is not a node; only nodes exchange expired certificates")]
    NotNode(SpiffeId),
    /// The proof of possession is invalid.
    #[error(transparent)]
    Proof(#[from] RecoveryError),
    /// The certificate can't be replaced any more.
    #[error(transparent)]
    Recovery(#[from] RecoveryRefusal),
    /// The clock shows a time that certificates can't represent.
    #[error("the clock shows a time that no certificate can hold")]
    Clock,
    /// The name is not allowed in a certificate.
    #[error("`{0}` can't be a name in a certificate")]
    Name(String),
    /// The system's random source failed.
    #[error("the system gives no random numbers")]
    Random,
    /// The certificate could not be signed.
    #[error("signing a certificate failed")]
    Sign(#[source] rcgen::Error),
}

impl CaError {
    pub(crate) fn file(path: &Path, source: io::Error) -> Self {
        Self::File { path: path.to_owned(), source }
    }

    pub(crate) fn damaged(path: &Path, why: impl Into<String>) -> Self {
        Self::Damaged { path: path.to_owned(), why: why.into() }
    }
}
