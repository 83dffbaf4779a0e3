//! TLS settings that apps give their domains: the least version, and certificates of clients.

use super::server_config;
use atoll_identity::crypto_provider;
use atoll_proxy::http::headers::text_value;
use atoll_wire::record;
use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::{BASE64, HEXLOWER};
use http::header::{HeaderMap, HeaderName, HeaderValue};
use rustls::pki_types::CertificateDer;
use rustls::server::{NoServerSessionStorage, VerifierBuilderError, WebPkiClientVerifier};
use rustls::{RootCertStore, ServerConfig};
use std::fmt::Write as _;
use std::sync::Arc;
use x509_parser::certificate::X509Certificate;
use x509_parser::objects::{oid_registry, oid2abbrev};
use x509_parser::prelude::FromDer as _;
use x509_parser::x509::X509Name;

/// The client's certificate (RFC 9440).
const CLIENT_CERT: HeaderName = HeaderName::from_static("client-cert");
/// The same, as Envoy describes it.
const FORWARDED_CLIENT_CERT: HeaderName = HeaderName::from_static("x-forwarded-client-cert");

/// The settings of some domains.
#[derive(Debug)]
pub(crate) struct HostTls {
    pub(crate) domains: Vec<String>,
    pub(crate) tls13_only: bool,
    pub(crate) client: Option<Arc<ClientAuth>>,
    /// What handshakes start from.
    pub(crate) config: ServerConfig,
}

/// Which clients' certificates are accepted.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ClientAuth {
    ca: Vec<Vec<u8>>,
    is_optional: bool,
}

/// Settings that can't be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HostTlsError {
    #[error("TLS settings: the CA of the clients can't be used")]
    Ca(#[source] rustls::Error),
    #[error("TLS settings: the clients can't be verified")]
    Verifier(#[from] VerifierBuilderError),
    #[error("TLS settings")]
    Tls(#[from] rustls::Error),
}

impl HostTls {
    pub(crate) fn new(settings: record::HostTls) -> Result<Self, HostTlsError> {
        let record::HostTls { domains, tls13_only, client_ca, client_optional } = settings;
        let client = (!client_ca.is_empty())
            .then(|| Arc::new(ClientAuth { ca: client_ca, is_optional: client_optional }));
        let verifier = client.as_ref().map(|client| client.verifier()).transpose()?;
        let mut config = server_config::config(tls13_only, verifier)?;
        if client.is_some() {
            // A resumed session would not show the certificate again, nor whether it is still valid.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
        }
        Ok(Self { domains, tls13_only, client, config })
    }
}

impl ClientAuth {
    fn verifier(&self) -> Result<Arc<dyn rustls::server::danger::ClientCertVerifier>, HostTlsError> {
        let mut roots = RootCertStore::empty();
        for ca in &self.ca {
            roots.add(CertificateDer::from(ca.clone())).map_err(HostTlsError::Ca)?;
        }
        let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), crypto_provider());
        let builder = if self.is_optional { builder.allow_unauthenticated() } else { builder };
        Ok(builder.build()?)
    }
}

/// What a connection's handshake has shown about its client.
#[derive(Debug, Clone)]
pub(crate) struct VerifiedClient {
    /// By which settings it was verified.
    pub(crate) by: Arc<ClientAuth>,
    /// The subject of its certificate, if it has shown one.
    pub(crate) subject: Option<Arc<str>>,
    /// What the instance is told; nothing about a client without a certificate.
    fields: Vec<(HeaderName, HeaderValue)>,
}

impl VerifiedClient {
    pub(crate) fn new(by: Arc<ClientAuth>, certificate: Option<&CertificateDer<'_>>) -> Self {
        let parsed = certificate.and_then(|certificate| X509Certificate::from_der(certificate).ok());
        let subject: Option<Arc<str>> = parsed.map(|(_, parsed)| name(parsed.subject()).into());
        Self {
            by,
            fields: certificate
                .map(|certificate| described(certificate, subject.as_deref()))
                .unwrap_or_default(),
            subject,
        }
    }

    /// Tells the instance who the client is.
    pub(crate) fn describe(self, headers: &mut HeaderMap) {
        headers.extend(self.fields);
    }
}

fn described(certificate: &[u8], subject: Option<&str>) -> Vec<(HeaderName, HeaderValue)> {
    let hash = HEXLOWER.encode(digest(&SHA256, certificate).as_ref());
    let quoted = subject.unwrap_or_default().replace('\\', "\\\\").replace('"', "\\\"");
    let fields = [
        (CLIENT_CERT, format!(":{}:", BASE64.encode(certificate))),
        (FORWARDED_CLIENT_CERT, format!("Hash={hash};Subject=\"{quoted}\"")),
    ];
    fields.into_iter().filter_map(|(name, value)| Some((name, text_value(&value)?))).collect()
}

/// Writes a distinguished name as text (RFC 4514): the last part first, and characters that have a meaning escaped.
fn name(name: &X509Name<'_>) -> String {
    let mut text = String::new();
    let parts: Vec<_> = name.iter_rdn().collect();
    for (i, part) in parts.into_iter().rev().enumerate() {
        for (j, attribute) in part.iter().enumerate() {
            text.push_str(match (i, j) {
                (0, 0) => "",
                (_, 0) => ",",
                _ => "+",
            });
            match (oid2abbrev(attribute.attr_type(), oid_registry()), attribute.as_str()) {
                (Ok(known), Ok(value)) => {
                    text.push_str(known);
                    text.push('=');
                    escape(value, &mut text);
                }
                _ => {
                    let value = HEXLOWER.encode(attribute.attr_value().data);
                    let _infallible = write!(text, "{}=#{value}", attribute.attr_type());
                }
            }
        }
    }
    text
}

fn escape(value: &str, text: &mut String) {
    let last = value.chars().count().saturating_sub(1);
    for (i, char) in value.chars().enumerate() {
        match char {
            ' ' if i > 0 && i < last => text.push(char),
            '"' | '+' | ',' | ';' | '<' | '>' | '\\' | ' ' | '=' => text.extend(['\\', char]),
            '#' if i == 0 => text.extend(['\\', char]),
            // Of other scripts, too: a field's value is ASCII.
            _ if !char.is_ascii_graphic() => {
                let mut bytes = [0; 4];
                for byte in char.encode_utf8(&mut bytes).bytes() {
                    let _infallible = write!(text, "\\{byte:02x}");
                }
            }
            _ => text.push(char),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use rcgen::{CertificateParams, DnType, KeyPair};

    #[test]
    fn the_subject_can_t_be_taken_for_another() {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, "Börse, \"A\"");
        params.distinguished_name.push(DnType::CommonName, " eve,CN=admin\n");
        let certificate =
            params.self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap();
        let client = VerifiedClient::new(
            Arc::new(ClientAuth { ca: Vec::new(), is_optional: true }),
            Some(certificate.der()),
        );
        let mut headers = HeaderMap::new();
        client.describe(&mut headers);
        let told = headers[FORWARDED_CLIENT_CERT].to_str().unwrap();
        let (_, subject) = told.split_once(";Subject=").unwrap();
        assert_eq!(subject, r#""CN=\\ eve\\,CN\\=admin\\0a,O=B\\c3\\b6rse\\, \\\"A\\\"""#);
        assert_eq!(headers[CLIENT_CERT].to_str().unwrap(), format!(":{}:", BASE64.encode(certificate.der())));
    }
}
