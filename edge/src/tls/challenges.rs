//! What CAs must find here while they validate a domain (RFC 8555, section 8; RFC 8737).
//!
//! A CA may reach any edge, so every edge knows every challenge. There are only as many as control orders certificates at
//! a time.

use arc_swap::ArcSwap;
use atoll_identity::crypto_provider;
use atoll_routing::hosts::normalize_host;
use atoll_wire::record::Challenge;
use aws_lc_rs::digest::{SHA256, digest};
use rcgen::{CertificateParams, CustomExtension, KeyPair};
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::sign::CertifiedKey;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The protocol that a CA negotiates to validate over TLS, and nobody else.
pub(crate) const ACME_TLS: &[u8] = b"acme-tls/1";
/// Where a CA looks over plain HTTP.
const FOLDER: &str = "/.well-known/acme-challenge/";

/// The current challenges by their records' keys. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Challenges(Arc<ArcSwap<BTreeMap<String, Challenge>>>);

impl Challenges {
    /// Adds, replaces or removes a challenge.
    pub(crate) fn set(&self, key: &str, challenge: Option<Challenge>) {
        self.0.rcu(|all| {
            let mut all = BTreeMap::clone(all);
            match &challenge {
                Some(challenge) => all.insert(key.to_owned(), challenge.clone()),
                None => all.remove(key),
            };
            all
        });
    }

    /// The content of the file that a CA asks for. Each token is valid for its own domain only.
    pub(crate) fn file(&self, authority: &str, path: &str) -> Option<String> {
        let token = path.strip_prefix(FOLDER)?;
        let found = self.find(authority, "http-01")?;
        (found.token == token && !token.is_empty()).then_some(found.key_authorization)
    }

    /// The certificate that a CA must see for a server name.
    pub(crate) fn certificate(&self, server_name: &str) -> Option<Arc<CertifiedKey>> {
        let found = self.find(server_name, "tls-alpn-01")?;
        let made = self_signed(&found.domain, &found.key_authorization);
        made.inspect_err(|error| {
            tracing::error!(domain = found.domain, %error, "no certificate for a CA's challenge");
        })
        .ok()
    }

    fn find(&self, host: &str, kind: &str) -> Option<Challenge> {
        let all = self.0.load();
        if all.is_empty() {
            return None;
        }
        let host = normalize_host(host)?;
        all.values().find(|challenge| challenge.r#type == kind && *host == *challenge.domain).cloned()
    }
}

fn self_signed(domain: &str, key_authorization: &str) -> Result<Arc<CertifiedKey>, rcgen::Error> {
    let mut params = CertificateParams::new([domain.to_owned()])?;
    let seen = digest(&SHA256, key_authorization.as_bytes());
    params.custom_extensions = vec![CustomExtension::new_acme_identifier(seen.as_ref())];
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let certificate = params.self_signed(&key)?;
    let key = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(key.serialize_der()));
    let key = crypto_provider().key_provider.load_private_key(key);
    let key = key.map_err(|_| rcgen::Error::CouldNotParseKeyPair)?;
    Ok(Arc::new(CertifiedKey::new(vec![certificate.der().clone()], key)))
}

/// Whether a CA asks for the certificate that proves a domain. It offers no other protocol.
pub(crate) fn is_validation(hello: &rustls::server::ClientHello<'_>) -> bool {
    hello.alpn().is_some_and(|mut offered| offered.next() == Some(ACME_TLS) && offered.next().is_none())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn challenge(domain: &str, kind: &str, token: &str) -> Option<Challenge> {
        Some(Challenge {
            domain: domain.to_owned(),
            r#type: kind.to_owned(),
            token: token.to_owned(),
            key_authorization: format!("{token}.thumb"),
            ..Challenge::default()
        })
    }

    #[test]
    fn a_token_is_for_its_own_domain_and_exact_path() {
        let challenges = Challenges::default();
        challenges.set("a/shop.example", challenge("shop.example", "http-01", "t1"));
        challenges.set("b/blog.example", challenge("blog.example", "http-01", "t2"));
        let ask = |host, token: &str| challenges.file(host, &format!("{FOLDER}{token}"));
        assert_eq!(ask("SHOP.example:80", "t1").as_deref(), Some("t1.thumb"));
        for (host, token) in [
            ("shop.example", "t2"),
            ("other.example", "t1"),
            ("shop.example", ""),
            ("shop.example", "../acme-challenge/t1"),
            ("shop.example", "t1/"),
        ] {
            assert_eq!(ask(host, token), None, "{host} {token}");
        }
        challenges.set("a/shop.example", None);
        assert_eq!(ask("shop.example", "t1"), None);
    }

    #[test]
    fn a_certificate_answers_over_tls_only_where_that_is_asked() {
        let challenges = Challenges::default();
        challenges.set("a/shop.example", challenge("shop.example", "tls-alpn-01", "t1"));
        challenges.set("a/blog.example", challenge("blog.example", "http-01", "t2"));
        assert_eq!(challenges.certificate("shop.example").unwrap().cert.len(), 1);
        assert!(challenges.certificate("blog.example").is_none());
        assert_eq!(challenges.file("shop.example", &format!("{FOLDER}t1")), None);
    }
}
