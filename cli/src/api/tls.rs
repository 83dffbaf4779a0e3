//! Trust in the API's certificate.

use atoll_identity::crypto_provider;
use atoll_identity::pem::{self, PemError};
use rustls::{ClientConfig, RootCertStore};

/// Why a CA can't be trusted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CaTrustError {
    #[error("the CA can't be read: {0}")]
    Unreadable(PemError),
    #[error("the CA's certificate is invalid ({0})")]
    InvalidCertificate(rustls::Error),
    #[error("the CA file contains no certificate")]
    NoCertificate,
    #[error(transparent)]
    ProtocolVersions(rustls::Error),
}

/// For callers that only show the message.
impl From<CaTrustError> for String {
    fn from(error: CaTrustError) -> Self {
        error.to_string()
    }
}

/// Returns a TLS configuration that trusts only the certificates in `ca` (PEM).
pub(crate) fn trusting(ca: &[u8]) -> Result<ClientConfig, CaTrustError> {
    let mut roots = RootCertStore::empty();
    for certificate in pem::certificates(ca).map_err(CaTrustError::Unreadable)? {
        roots.add(certificate).map_err(CaTrustError::InvalidCertificate)?;
    }
    if roots.is_empty() {
        return Err(CaTrustError::NoCertificate);
    }
    ClientConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()
        .map(|builder| builder.with_root_certificates(roots).with_no_client_auth())
        .map_err(CaTrustError::ProtocolVersions)
}
