//! Issues the certificates that the instance sees for inspected hosts.

use atoll_identity::{CertificateDer, PrivatePkcs8KeyDer, crypto_provider};
use atoll_wire::sidecar::InspectionCa;
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, KeyUsagePurpose};
use rustls::ServerConfig;
use rustls::pki_types::ServerName;
use rustls::server::NoServerSessionStorage;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::sync::Arc;

/// Most certificates that are kept. Under a wildcard, the program chooses the names.
const CACHED_MAX: usize = 64;

/// Why there is no certificate for a host.
#[derive(Debug, thiserror::Error)]
pub(super) enum IssueError {
    #[error("the sidecar has no CA for TLS inspection")]
    NoCa,
    #[error("no certificate can have its name")]
    Name,
    #[error("its certificate can't be issued: {0}")]
    Sign(#[from] rcgen::Error),
    #[error("its certificate can't be used: {0}")]
    Tls(#[from] rustls::Error),
}

pub(super) struct LeafCertificates {
    ca: Option<InspectionCa>,
    /// The least recently used first.
    cache: RefCell<VecDeque<(String, Arc<ServerConfig>)>>,
    issued: Cell<u64>,
}

impl LeafCertificates {
    pub(super) fn new(ca: Option<InspectionCa>) -> Self {
        Self { ca, cache: RefCell::default(), issued: Cell::new(0) }
    }

    pub(super) fn has_same_ca(&self, other: &Self) -> bool {
        self.ca == other.ca
    }

    pub(super) fn issued(&self) -> u64 {
        self.issued.get()
    }

    /// Returns a TLS server with a certificate for this name or address only.
    pub(super) fn server_config(&self, host: &str) -> Result<Arc<ServerConfig>, IssueError> {
        let mut cache = self.cache.borrow_mut();
        let cached = cache.iter().position(|(name, _)| name == host).and_then(|index| cache.remove(index));
        let (name, config) = match cached {
            Some(entry) => entry,
            None => (host.to_owned(), Arc::new(self.issue(host)?)),
        };
        if cache.len() >= CACHED_MAX {
            cache.pop_front();
        }
        cache.push_back((name, Arc::clone(&config)));
        Ok(config)
    }

    fn issue(&self, host: &str) -> Result<ServerConfig, IssueError> {
        let ca = self.ca.as_ref().ok_or(IssueError::NoCa)?;
        ServerName::try_from(host).map_err(|_| IssueError::Name)?;
        let ca_key = KeyPair::try_from(ca.key.as_slice())?;
        let issuer = Issuer::from_ca_cert_der(&CertificateDer::from(ca.certificate.as_slice()), ca_key)?;
        // Like its CA, it never expires. Its key exists only in this process.
        let mut params = CertificateParams::new([host.to_owned()])?;
        params.distinguished_name.push(DnType::CommonName, "Atoll egress inspection");
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        // Strict verifiers, such as that of Python 3.13, require it.
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let chain = vec![params.signed_by(&key, &issuer)?.into()];
        let mut config = ServerConfig::builder_with_provider(crypto_provider())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(chain, PrivatePkcs8KeyDer::from(key.serialize_der()).into())?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        // The client is on this machine, so resumption would save less than its memory costs.
        (config.session_storage, config.send_tls13_tickets) = (Arc::new(NoServerSessionStorage {}), 0);
        self.issued.set(self.issued.get() + 1);
        Ok(config)
    }
}

/// Without the CA's key.
impl std::fmt::Debug for LeafCertificates {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LeafCertificates").field("issued", &self.issued).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn the_cache_is_bounded_and_keeps_what_is_in_use() {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = CertificateParams::default().self_signed(&key).unwrap().der().to_vec();
        let leaves = LeafCertificates::new(Some(InspectionCa { certificate, key: key.serialize_der() }));
        for number in 0..200 {
            leaves.server_config(&format!("{number}.example")).unwrap();
            leaves.server_config("busy.example").unwrap();
        }
        assert_eq!((leaves.issued(), leaves.cache.borrow().len()), (201, CACHED_MAX));
        assert!(matches!(leaves.server_config("*.example"), Err(IssueError::Name)));
        assert!(matches!(LeafCertificates::new(None).server_config("a.example"), Err(IssueError::NoCa)));
    }
}
