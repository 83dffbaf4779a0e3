//! The key, chain and roots of a node or workload, in memory and on disk.

use crate::certificate::{CertificateFault, Leaf, PeerIdentity};
use crate::keys::{KeyError, RecordKey};
use crate::spiffe::{SpiffeId, TrustDomain};
use crate::trust::{TrustError, anchors, fingerprint, verify_links};
use atoll_os::files::{private_dir, write_atomic};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The file with the key and chain of the TLS identity, in a node's data folder.
pub const IDENTITY_FILE: &str = "identity.pem";
/// The file with the trusted roots.
pub const ROOTS_FILE: &str = "roots.pem";
/// The file with the record key and its chain.
pub const RECORD_FILE: &str = "record.pem";

/// Maximum certificates in a chain or a set of roots.
const CERTIFICATES_MAX: usize = 16;

/// Why material can't be loaded, saved or used.
#[derive(Debug, thiserror::Error)]
pub enum MaterialError {
    /// The chain contains no certificate.
    #[error("the certificate chain is empty")]
    NoChain,
    /// The chain or the set of roots is too long.
    #[error("there are more than {CERTIFICATES_MAX} certificates")]
    TooMany,
    /// The leaf certificate is not a mesh identity.
    #[error("the certificate is not a mesh identity: {0}")]
    Certificate(#[from] CertificateFault),
    /// The leaf certificate belongs to another trust domain.
    #[error("the certificate is for {id}, which is not in the trust domain {trust_domain}")]
    TrustDomain {
        /// The identity in the certificate.
        id: SpiffeId,
        /// The expected trust domain.
        trust_domain: TrustDomain,
    },
    /// The chain does not link to the roots.
    #[error(transparent)]
    Trust(#[from] TrustError),
    /// The private key can't be parsed.
    #[error("the private key can't be read")]
    Key(#[source] rustls::Error),
    /// The private key does not match the certificate.
    #[error("the private key does not belong to the certificate")]
    KeyMismatch(#[source] rustls::Error),
    /// The record key can't be parsed, or does not match its certificate.
    #[error("the record key does not fit: {0}")]
    RecordKey(String),
    /// A file could not be read or written.
    #[error("cannot use {path}", path = path.display())]
    File {
        /// The file's path.
        path: PathBuf,
        /// The system's error.
        #[source]
        source: io::Error,
    },
    /// A file exists but has invalid content.
    #[error("{path} is damaged: {why}; restore it, or remove the folder and join again", path = path.display())]
    Damaged {
        /// The file's path.
        path: PathBuf,
        /// What is wrong with the file.
        why: String,
    },
}

/// The key, certificates and roots of a TLS identity.
pub struct KeyMaterial {
    /// Leaf first, without the root; DER.
    pub chain: Vec<CertificateDer<'static>>,
    /// The leaf's key, PKCS#8.
    pub key: PrivatePkcs8KeyDer<'static>,
    /// The roots to trust; DER.
    pub roots: Vec<CertificateDer<'static>>,
    /// The trust domain of this identity and of accepted peers.
    pub trust_domain: TrustDomain,
}

impl KeyMaterial {
    /// Creates material from DER, as messages carry it.
    pub fn from_der(
        chain: impl IntoIterator<Item = Vec<u8>>,
        key: Vec<u8>,
        roots: impl IntoIterator<Item = Vec<u8>>,
        trust_domain: TrustDomain,
    ) -> Self {
        Self {
            chain: chain.into_iter().map(CertificateDer::from).collect(),
            key: key.into(),
            roots: roots.into_iter().map(CertificateDer::from).collect(),
            trust_domain,
        }
    }

    /// Checks that chain, roots and trust domain match, regardless of the time. Returns the identity.
    /// ([`Identity`](crate::Identity) checks the key.)
    pub fn check(&self) -> Result<PeerIdentity, MaterialError> {
        if self.chain.len().max(self.roots.len()) > CERTIFICATES_MAX {
            return Err(MaterialError::TooMany);
        }
        let (leaf, rest) = self.chain.split_first().ok_or(MaterialError::NoChain)?;
        let read = Leaf::read(leaf)?;
        verify_links(&anchors(&self.roots)?, leaf, rest, read.not_before)?;
        if read.peer.id.trust_domain() != self.trust_domain.as_str() {
            let trust_domain = self.trust_domain.clone();
            return Err(MaterialError::TrustDomain { id: read.peer.id, trust_domain });
        }
        Ok(read.peer)
    }
}

impl Clone for KeyMaterial {
    fn clone(&self) -> Self {
        Self {
            chain: self.chain.clone(),
            key: self.key.clone_key(),
            roots: self.roots.clone(),
            trust_domain: self.trust_domain.clone(),
        }
    }
}

impl fmt::Debug for KeyMaterial {
    /// Omits the key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = self.chain.first().map(|leaf| PeerIdentity::from_certificate(leaf));
        f.debug_struct("Material").field("holder", &id).finish_non_exhaustive()
    }
}

/// A record key with the certificate that identifies its owner.
#[derive(Debug, Clone)]
pub struct RecordIdentity {
    /// The private key (Ed25519).
    pub key: RecordKey,
    /// The record certificate, then intermediates; DER.
    pub chain: Vec<CertificateDer<'static>>,
}

impl RecordIdentity {
    /// Combines a key and its chain, if they match.
    pub fn new(key: RecordKey, chain: Vec<CertificateDer<'static>>) -> Result<Self, MaterialError> {
        let leaf = Leaf::read(chain.first().ok_or(MaterialError::NoChain)?)?;
        if chain.len() > CERTIFICATES_MAX {
            return Err(MaterialError::TooMany);
        }
        if leaf.public_key != key.public_key() || !leaf.record_signing {
            return Err(MaterialError::RecordKey("it is not the record certificate's".into()));
        }
        Ok(Self { key, chain })
    }

    /// The record certificate, without its issuers.
    #[must_use]
    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.chain[0]
    }

    /// The intermediate that issued the record certificate.
    #[must_use]
    pub fn issuer(&self) -> &[u8] {
        self.chain.get(1).map_or(&[], |issuer| issuer)
    }

    /// SHA-256 of the record certificate. Signed records identify their signer by it.
    #[must_use]
    pub fn fingerprint(&self) -> [u8; 32] {
        fingerprint(self.certificate())
    }
}

/// Saves a TLS identity in `dir`, which is created with mode 0700 if necessary. Old roots go last, so that whichever
/// certificate a crash leaves behind links to the roots beside it.
pub fn save_material(dir: &Path, material: &KeyMaterial) -> Result<(), MaterialError> {
    let make = |source| MaterialError::File { path: dir.to_owned(), source };
    private_dir(dir).map_err(make)?;
    let roots_path = dir.join(ROOTS_FILE);
    let mut old =
        read(&roots_path)?.and_then(|pem| parse_certificates(&roots_path, &pem).ok()).unwrap_or_default();
    old.retain(|root| !material.roots.contains(root));
    let roots = pem_certificates(&material.roots);
    write(&roots_path, &(roots.clone() + &pem_certificates(&old)))?;
    write(&dir.join(IDENTITY_FILE), &pem_identity(&material.key, &material.chain))?;
    if old.is_empty() { Ok(()) } else { write(&roots_path, &roots) }
}

/// Loads the TLS identity in `dir`, even if its certificate has expired; `None` if there is none.
pub fn load_material(dir: &Path) -> Result<Option<KeyMaterial>, MaterialError> {
    let path = dir.join(IDENTITY_FILE);
    let Some((key, chain)) = read_identity(&path)? else {
        return Ok(None);
    };
    let roots_path = dir.join(ROOTS_FILE);
    let damaged = |path: &Path, why: &dyn fmt::Display| MaterialError::Damaged {
        path: path.to_owned(),
        why: why.to_string(),
    };
    let roots = read(&roots_path)?.ok_or_else(|| damaged(&roots_path, &"it is missing"))?;
    let roots = parse_certificates(&roots_path, &roots)?;
    let leaf = chain.first().ok_or_else(|| damaged(&path, &"it holds no certificate"))?;
    let peer = PeerIdentity::from_certificate(leaf).map_err(|error| damaged(&path, &error))?;
    let trust_domain = TrustDomain::new(peer.id.trust_domain()).map_err(|error| damaged(&path, &error))?;
    let material = KeyMaterial { chain, key, roots, trust_domain };
    material.check().map_err(|error| damaged(&path, &error))?;
    Ok(Some(material))
}

/// Saves a record key and its certificate in `dir`.
pub fn save_record(dir: &Path, record: &RecordIdentity) -> Result<(), MaterialError> {
    let make = |source| MaterialError::File { path: dir.to_owned(), source };
    private_dir(dir).map_err(make)?;
    write(&dir.join(RECORD_FILE), &pem_identity(&record.key.to_pkcs8(), &record.chain))
}

/// Loads the record key in `dir`; `None` if there is none.
pub fn load_record(dir: &Path) -> Result<Option<RecordIdentity>, MaterialError> {
    let path = dir.join(RECORD_FILE);
    let Some((key, chain)) = read_identity(&path)? else {
        return Ok(None);
    };
    let record = RecordKey::from_pkcs8(&key)
        .map_err(|error: KeyError| MaterialError::RecordKey(error.to_string()))
        .and_then(|key| RecordIdentity::new(key, chain));
    record.map(Some).map_err(|error| MaterialError::Damaged { path, why: error.to_string() })
}

type KeyAndChain = (PrivatePkcs8KeyDer<'static>, Vec<CertificateDer<'static>>);

fn read_identity(path: &Path) -> Result<Option<KeyAndChain>, MaterialError> {
    let Some(pem) = read(path)? else {
        return Ok(None);
    };
    let key = PrivatePkcs8KeyDer::from_pem_slice(&pem).map_err(|error| MaterialError::Damaged {
        path: path.to_owned(),
        why: format!("no private key in it ({error})"),
    })?;
    Ok(Some((key, parse_certificates(path, &pem)?)))
}

fn parse_certificates(path: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, MaterialError> {
    let certificates: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(pem).take(CERTIFICATES_MAX + 1).collect();
    let damaged = |why: String| MaterialError::Damaged { path: path.to_owned(), why };
    certificates.map_err(|error| damaged(error.to_string()))
}

fn read(path: &Path) -> Result<Option<Vec<u8>>, MaterialError> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(MaterialError::File { path: path.to_owned(), source }),
    }
}

fn write(path: &Path, text: &str) -> Result<(), MaterialError> {
    write_atomic(path, text.as_bytes(), 0o600)
        .map_err(|source| MaterialError::File { path: path.to_owned(), source })
}

fn pem_identity(key: &PrivatePkcs8KeyDer<'_>, chain: &[CertificateDer<'_>]) -> String {
    pem("PRIVATE KEY", key.secret_pkcs8_der()) + &pem_certificates(chain)
}

/// Encodes certificates as consecutive PEM sections.
#[must_use]
pub fn pem_certificates(certificates: &[CertificateDer<'_>]) -> String {
    certificates.iter().map(|certificate| pem("CERTIFICATE", certificate)).collect()
}

/// Encodes `der` as one PEM section.
#[must_use]
pub fn pem(label: &str, der: &[u8]) -> String {
    let text = data_encoding::BASE64.encode(der);
    let mut pem = format!("-----BEGIN {label}-----\n");
    for at in (0..text.len()).step_by(64) {
        pem.push_str(&text[at..text.len().min(at + 64)]);
        pem.push('\n');
    }
    pem.push_str(&format!("-----END {label}-----\n"));
    pem
}
