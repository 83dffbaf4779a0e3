//! TLS towards servers that are not part of the mesh, such as CAs and object stores.

use crate::pem;
use crate::provider::crypto_provider;
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, RootCertStore};

/// How a client trusts such a server, and what it shows. All texts are PEM.
#[derive(Debug, Clone, Copy, Default)]
pub struct ExternalTlsClient<'a> {
    /// The CAs that it trusts; `None`: those of the machine.
    pub ca: Option<&'a [u8]>,
    /// Whether it trusts those of the machine, too.
    pub and_machine: bool,
    /// The certificate that it shows to servers that ask for one, with its chain.
    pub certificate: Option<&'a [u8]>,
    /// The certificate's key; `None`: it stands beside the certificate.
    pub key: Option<&'a [u8]>,
}

impl ExternalTlsClient<'_> {
    /// Makes the configuration.
    ///
    /// # Errors
    /// What is missing, or can't be read.
    pub fn config(&self) -> Result<ClientConfig, String> {
        let mut roots = RootCertStore::empty();
        if let Some(pem) = self.ca {
            roots.add_parsable_certificates(certificates(pem)?);
            if roots.is_empty() {
                return Err("it has no certificate".to_owned());
            }
        }
        if self.ca.is_none() || self.and_machine {
            roots.add_parsable_certificates(machine_roots());
        }
        if roots.is_empty() {
            return Err("this machine trusts no CA: install the package `ca-certificates`".to_owned());
        }
        let builder =
            ClientConfig::builder_with_provider(crypto_provider()).with_safe_default_protocol_versions();
        let builder = builder.map_err(|error| error.to_string())?.with_root_certificates(roots);
        let Some(pem) = self.certificate else { return Ok(builder.with_no_client_auth()) };
        let key = pem::private_key(self.key.unwrap_or(pem));
        let key = key.map_err(|error| format!("the certificate's key can't be read: {error}"))?;
        let key = key.ok_or("the certificate's key can't be read: there is no private key in it")?;
        let shown = builder.with_client_auth_cert(certificates(pem)?, key);
        shown.map_err(|error| format!("the certificate can't be shown: {error}"))
    }
}

/// The CAs that this machine trusts. Reads files.
#[must_use]
pub fn machine_roots() -> Vec<CertificateDer<'static>> {
    rustls_native_certs::load_native_certs().certs
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    pem::certificates(pem).map_err(|error| error.to_string())
}

/// Trusts the certificates in `ca` (PEM) only; without any, those that the machine trusts.
///
/// # Errors
/// `ca` has no certificate, or the machine trusts none.
pub fn external_client_config(ca: Option<&[u8]>) -> Result<ClientConfig, String> {
    ExternalTlsClient { ca, ..ExternalTlsClient::default() }.config()
}
