//! Known signers: verified record certificates, by fingerprint.

use crate::authority::Rejection;
use crate::hash::{Hash, sha256};
use atoll_identity::CertificateDer;
use atoll_wire::record::RecordCertificate;
use rpds::RedBlackTreeMapSync;
use std::sync::Arc;

pub use atoll_identity::RecordSigner;

/// Maximum record certificates. A node has one, and briefly two after a renewal.
const SIGNERS_MAX: usize = 40_000;
/// Limits for the length of a certificate, and for the intermediates in a chain.
const CERTIFICATE_BYTES_MAX: usize = 8 * 1024;
const INTERMEDIATES_MAX: usize = 4;

/// Verifies the chain of a record certificate. In production, identity's trust store does this.
pub(crate) trait CertificateCheck: Send + Sync {
    fn check(&self, chain: &[Vec<u8>]) -> Result<RecordSigner, String>;
}

/// A signer, with the certificate to pass on with its records.
#[derive(Debug, Clone)]
pub(crate) struct KnownSigner {
    pub(crate) signer: Arc<RecordSigner>,
    pub(crate) certificate: Arc<RecordCertificate>,
}

/// All known signers.
#[derive(Debug, Clone, Default)]
pub(crate) struct Signers(RedBlackTreeMapSync<Hash, KnownSigner>);

impl Signers {
    pub(crate) fn find(&self, fingerprint: &[u8]) -> Option<&KnownSigner> {
        self.0.get(&Hash::try_from(fingerprint).ok()?)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (Hash, Arc<RecordCertificate>)> {
        self.0.iter().map(|(hash, known)| (*hash, Arc::clone(&known.certificate)))
    }

    pub(crate) fn holds(&self, certificate: &RecordCertificate) -> bool {
        self.0.contains_key(&fingerprint(certificate))
    }

    pub(crate) fn insert(&mut self, known: KnownSigner) -> Result<Hash, Rejection> {
        if self.0.size() >= SIGNERS_MAX {
            return Err(Rejection::Quota);
        }
        let hash = fingerprint(&known.certificate);
        self.0.insert_mut(hash, known);
        Ok(hash)
    }

    /// Drops and returns the signers that are not `used`.
    pub(crate) fn retain(&mut self, used: impl Fn(&Hash) -> bool) -> Vec<Hash> {
        let gone: Vec<Hash> = self.0.keys().filter(|hash| !used(hash)).copied().collect();
        for hash in &gone {
            self.0.remove_mut(hash);
        }
        gone
    }
}

/// SHA-256 of the record certificate itself.
pub(crate) fn fingerprint(certificate: &RecordCertificate) -> Hash {
    sha256(&[&certificate.certificate])
}

/// Verifies a certificate from a peer or from disk.
pub(crate) fn admit(
    check: &dyn CertificateCheck,
    certificate: RecordCertificate,
) -> Result<KnownSigner, Rejection> {
    let too_long = |der: &Vec<u8>| der.len() > CERTIFICATE_BYTES_MAX;
    if too_long(&certificate.certificate)
        || certificate.intermediates.len() > INTERMEDIATES_MAX
        || certificate.intermediates.iter().any(too_long)
    {
        return Err(Rejection::Size);
    }
    let mut chain = vec![certificate.certificate.clone()];
    chain.extend(certificate.intermediates.iter().cloned());
    let signer = check.check(&chain).map_err(|why| {
        tracing::debug!(why, "a record certificate was refused");
        Rejection::Certificate
    })?;
    Ok(KnownSigner { signer: Arc::new(signer), certificate: Arc::new(certificate) })
}

impl CertificateCheck for atoll_identity::Identity {
    fn check(&self, chain: &[Vec<u8>]) -> Result<RecordSigner, String> {
        let chain: Vec<_> = chain.iter().map(|der| CertificateDer::from(der.as_slice())).collect();
        let (leaf, intermediates) = chain.split_first().ok_or("no certificate")?;
        self.trust().verify_record_certificate(leaf, intermediates).map_err(|why| why.to_string())
    }
}

/// A signer as its certificate would describe it, with an empty key.
pub(crate) fn test_signer(node: &str, region: &str, roles: &atoll_model::Roles) -> RecordSigner {
    RecordSigner {
        node: node.parse().expect("a name"),
        site: format!("{region}1").parse().expect("a name"),
        region: region.parse().expect("a name"),
        roles: *roles,
        epoch: 1,
        public_key: [0; 32],
    }
}
