//! Reads the CA certificates by which an app's clients are verified.

use atoll_identity::pem::{self, PemError};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer as _;

/// Why the certificates can't be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ClientCaError {
    #[error(
        "it holds no certificate; give the CA's certificate as PEM, which begins with `-----BEGIN CERTIFICATE-----`"
    )]
    Empty,
    #[error("certificate {0} can't be read")]
    Unreadable(usize),
    #[error(
        "certificate {number} (`{subject}`) is not a CA's; give the one that has issued the clients' certificates"
    )]
    NoCa { number: usize, subject: String },
    #[error(transparent)]
    Pem(#[from] PemError),
    #[error(
        "put each `-----BEGIN` and `-----END` on a line of its own, without spaces or a byte-order mark before it"
    )]
    Layout,
}

/// Checks the certificates that a deploy brings. The text is stored as it is, and control nodes of every version read it
/// again, so it is refused if [`client_ca`] would miss a certificate.
pub(crate) fn check_client_ca(text: &str) -> Result<(), ClientCaError> {
    let all = pem::certificates(text.as_bytes())?;
    let stored = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    if !stored.is_ok_and(|stored| stored == all) {
        return Err(ClientCaError::Layout);
    }
    client_ca(text).map(drop)
}

/// Returns the certificates in `pem`, as DER.
pub(crate) fn client_ca(pem: &str) -> Result<Vec<Vec<u8>>, ClientCaError> {
    let mut found = Vec::new();
    for (i, certificate) in CertificateDer::pem_slice_iter(pem.as_bytes()).enumerate() {
        let number = i + 1;
        let der = certificate.map_err(|_| ClientCaError::Unreadable(number))?;
        let Ok(([], parsed)) = X509Certificate::from_der(&der) else {
            return Err(ClientCaError::Unreadable(number));
        };
        if !parsed.is_ca() {
            let subject = parsed.subject().to_string().escape_debug().take(120).collect();
            return Err(ClientCaError::NoCa { number, subject });
        }
        found.push(der.to_vec());
    }
    if found.is_empty() { Err(ClientCaError::Empty) } else { Ok(found) }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};

    fn certificate(is_ca: bool) -> String {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        if is_ca {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        }
        params.self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap().pem()
    }

    #[test]
    fn only_cas_are_taken() {
        let (ca, leaf) = (certificate(true), certificate(false));
        assert_eq!(client_ca(&format!("our CAs\r\n{}\n{ca}", ca.replace('\n', "\r\n"))).unwrap().len(), 2);
        assert_eq!(client_ca("ca.pem"), Err(ClientCaError::Empty));
        assert!(matches!(client_ca(&format!("{ca}{leaf}")), Err(ClientCaError::NoCa { number: 2, .. })));
        assert_eq!(check_client_ca(&format!("{ca}{ca}")), Ok(()));
        assert_eq!(check_client_ca(&format!("{}{ca}", ca.trim_end())), Err(ClientCaError::Layout));
        let broken = ca.replacen("MII", "AAA", 1);
        assert_eq!(client_ca(&broken), Err(ClientCaError::Unreadable(1)));
    }
}
