//! Certificate requests. Only the public key is used.

use rcgen::{PKCS_ECDSA_P256_SHA256, PKCS_ED25519, PublicKeyData, SubjectPublicKeyInfo};
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::{FromDer, X509Certificate};

/// Maximum length of a request, in bytes. Atoll's own have under 300.
pub(crate) const CSR_BYTES_MAX: usize = 8 * 1024;

/// Why a request is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CsrError {
    /// The request is longer than [`CSR_BYTES_MAX`].
    #[error("the certificate request is longer than {CSR_BYTES_MAX} bytes")]
    TooLong,
    /// The request is not PKCS#10 in DER.
    #[error("the certificate request is not well-formed")]
    Encoding,
    /// The request is not signed by the key that it contains.
    #[error("the certificate request is not signed by its own key")]
    Signature,
    /// The request's key is of the wrong type.
    #[error("the certificate request's key must be {0}")]
    KeyKind(&'static str),
}

/// The purpose of a key. Each purpose requires one type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyKind {
    /// TLS, with ECDSA P-256.
    Tls,
    /// Signing records, with Ed25519.
    Record,
}

/// Extracts the public key from a request, after verifying that this key signed it.
pub(crate) fn public_key(der: &[u8], kind: KeyKind) -> Result<SubjectPublicKeyInfo, CsrError> {
    if der.len() > CSR_BYTES_MAX {
        return Err(CsrError::TooLong);
    }
    let (rest, request) = X509CertificationRequest::from_der(der).map_err(|_| CsrError::Encoding)?;
    if !rest.is_empty() {
        return Err(CsrError::Encoding);
    }
    let (wanted, name) = match kind {
        KeyKind::Tls => (&PKCS_ECDSA_P256_SHA256, "ECDSA P-256"),
        KeyKind::Record => (&PKCS_ED25519, "Ed25519"),
    };
    let key = SubjectPublicKeyInfo::from_der(request.certification_request_info.subject_pki.raw)
        .map_err(|_| CsrError::KeyKind(name))?;
    if key.algorithm() != wanted {
        return Err(CsrError::KeyKind(name));
    }
    request.verify_signature().map_err(|_| CsrError::Signature)?;
    Ok(key)
}

/// SHA-256 of the public key in a certificate, in hex, as the CA's log has it.
#[must_use]
pub fn certified_key(certificate: &[u8]) -> Option<String> {
    let (_, read) = X509Certificate::from_der(certificate).ok()?;
    Some(atoll_identity::fingerprint_hex(read.public_key().raw))
}
