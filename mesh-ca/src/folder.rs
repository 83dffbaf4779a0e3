//! The CA's folder: the first root and intermediate, and the audit log. Created at the first start; what a crash
//! left incomplete is repaired.
//!
//! The root is written before the intermediate. So a root alone means an interrupted first start, and an intermediate
//! alone means damage.

use crate::audit::AuditLog;
use crate::authority::Authority;
use crate::error::CaError;
use crate::issue::{self, Validity, random_serial, uri};
use crate::lifetimes::Lifetimes;
use atoll_identity::TrustDomain;
use atoll_identity::material::pem_certificates;
use atoll_process::files::{keep, private_dir};
use data_encoding::HEXLOWER;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::io;
use std::path::{Path, PathBuf};
use x509_parser::prelude::{FromDer, X509Certificate};

const INTERMEDIATE: &str = "intermediate";
const ROOT_FILE: &str = "root.pem";
const INTERMEDIATE_FILE: &str = "intermediate.pem";
const RETIRED_FILE: &str = "retired-intermediates.pem";

/// The open folder.
#[derive(Debug)]
pub(crate) struct Folder {
    dir: PathBuf,
    pub(crate) trust_domain: TrustDomain,
    pub(crate) lifetimes: Lifetimes,
    pub(crate) audit: AuditLog,
}

impl Folder {
    pub(crate) fn open(dir: &Path, trust_domain: TrustDomain, lifetimes: Lifetimes) -> Result<Self, CaError> {
        private_dir(dir).map_err(|source| CaError::file(dir, source))?;
        let audit = AuditLog::open(dir)?;
        Ok(Self { dir: dir.to_owned(), trust_domain, lifetimes, audit })
    }

    /// Loads or creates the root and the intermediate.
    pub(crate) fn authorities(&self, now_ms: u64) -> Result<(Authority, Authority), CaError> {
        let intermediate = Authority::load(&self.path(INTERMEDIATE_FILE))?;
        let root = match Authority::load(&self.path(ROOT_FILE))? {
            Some(root) => root,
            None if intermediate.is_some() => {
                let why = "it is missing, but the intermediate is there";
                return Err(CaError::damaged(&self.path(ROOT_FILE), why));
            }
            None => self.saved(ROOT_FILE, self.make_root(None, now_ms)?.0)?,
        };
        self.check_trust_domain(&root)?;
        let intermediate = match intermediate {
            Some(intermediate) => intermediate,
            None => self.saved(INTERMEDIATE_FILE, self.make_intermediate(&root, now_ms)?)?,
        };
        if !is_signed_by(&intermediate, &root) {
            let why = "it was not signed by the root";
            return Err(CaError::damaged(&self.path(INTERMEDIATE_FILE), why));
        }
        Ok((root, intermediate))
    }

    fn saved(&self, file: &str, authority: Authority) -> Result<Authority, CaError> {
        authority.save(&self.path(file))?;
        Ok(authority)
    }

    /// Creates a root. With a `predecessor`, also returns the same name and key as certified by that one.
    pub(crate) fn make_root(
        &self,
        predecessor: Option<&Authority>,
        now_ms: u64,
    ) -> Result<(Authority, Option<CertificateDer<'static>>), CaError> {
        let validity = Validity::of(now_ms, self.lifetimes.root);
        let (key, name) = self.key_and_name("root")?;
        let cross = predecessor.map(|old| self.certify("cross", &name, &key, Some(old), validity, now_ms));
        let cross = cross.transpose()?;
        let certificate = self.certify("root", &name, &key, None, validity, now_ms)?;
        Ok((Authority::new(certificate, key).map_err(CaError::State)?, cross))
    }

    pub(crate) fn make_intermediate(&self, root: &Authority, now_ms: u64) -> Result<Authority, CaError> {
        if now_ms >= root.not_after_ms {
            return Err(CaError::RootExpired);
        }
        let validity = Validity::of(now_ms, self.lifetimes.intermediate)
            .not_before(root.not_before_ms)
            .not_after(root.not_after_ms);
        let (key, name) = self.key_and_name(INTERMEDIATE)?;
        let certificate = self.certify(INTERMEDIATE, &name, &key, Some(root), validity, now_ms)?;
        Authority::new(certificate, key).map_err(CaError::State)
    }

    fn key_and_name(&self, kind: &str) -> Result<(KeyPair, String), CaError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(CaError::Sign)?;
        // Distinguishes the generations, both for people and when chains are built.
        let tail = HEXLOWER.encode(&issue::random::<4>()?);
        Ok((key, format!("mesh {kind} {tail} of {}", self.trust_domain)))
    }

    fn certify(
        &self,
        kind: &str,
        name: &str,
        key: &KeyPair,
        signer: Option<&Authority>,
        validity: Validity,
        now_ms: u64,
    ) -> Result<CertificateDer<'static>, CaError> {
        let (serial, below) = (random_serial()?, u8::from(kind != INTERMEDIATE));
        let id = format!("spiffe://{}", self.trust_domain);
        let mut params = issue::authority(name, vec![uri(&id)?], below, validity, &serial)?;
        params.use_authority_key_identifier_extension = signer.is_some();
        let certificate = match signer {
            None => params.self_signed(key),
            Some(signer) => params.signed_by(key, &signer.issuer),
        };
        let certificate = certificate.map_err(CaError::Sign)?.der().clone();
        self.audit.append(kind, id, &serial, "", validity, now_ms)?;
        Ok(certificate)
    }

    /// COMPAT(7e089ae): the intermediates that an earlier version has replaced, newest first.
    pub(crate) fn retired(&self) -> Result<Vec<CertificateDer<'static>>, CaError> {
        let path = self.path(RETIRED_FILE);
        let pem = match std::fs::read(&path) {
            Ok(pem) => pem,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(source) => return Err(CaError::file(&path, source)),
        };
        let certificates: Result<Vec<_>, _> =
            CertificateDer::pem_slice_iter(&pem).take(RETIRED_MAX).collect();
        certificates.map_err(|error| CaError::damaged(&path, error.to_string()))
    }

    /// Removes the keys. The first root's certificate stays: it names the platform, and keeps a start without the keys
    /// from making a new CA.
    pub(crate) fn forget_keys(&self, first_root: &CertificateDer<'_>) -> Result<(), CaError> {
        let (path, pem) = (self.path(ROOT_FILE), pem_certificates(std::slice::from_ref(first_root)));
        keep(&path, pem.as_bytes(), 0o600).map_err(|source| CaError::file(&path, source))?;
        for path in [INTERMEDIATE_FILE, RETIRED_FILE].map(|file| self.path(file)) {
            match std::fs::remove_file(&path) {
                Err(source) if source.kind() != io::ErrorKind::NotFound => {
                    return Err(CaError::file(&path, source));
                }
                _ => {}
            }
        }
        Ok(())
    }

    pub(crate) fn check_trust_domain(&self, root: &Authority) -> Result<(), CaError> {
        let wanted = format!("spiffe://{}", self.trust_domain);
        let found = root.uri.clone().unwrap_or_else(|| "no trust domain".into());
        if found == wanted {
            return Ok(());
        }
        Err(CaError::OtherTrustDomain { path: self.dir.clone(), found, wanted })
    }

    fn path(&self, file: &str) -> PathBuf {
        self.dir.join(file)
    }
}

fn is_signed_by(intermediate: &Authority, root: &Authority) -> bool {
    let parse = |der| X509Certificate::from_der(der).map(|(_, certificate)| certificate);
    match (parse(&intermediate.certificate), parse(&root.certificate)) {
        (Ok(intermediate), Ok(root)) => intermediate.verify_signature(Some(root.public_key())).is_ok(),
        _ => false,
    }
}

/// Most replaced intermediates, and most former roots, that are kept for the recovery of what they have issued.
pub(crate) const RETIRED_MAX: usize = 32;
