//! Public certificates: issues one for each domain, stores its key sealed, and renews it before it expires.

pub(crate) mod client_ca;
pub(crate) mod retained;
pub(crate) mod upload;

use crate::config::{Config, PublicCa};
use crate::state::store::objects::{Domain, KeyKind, StoredCertificate, ZoneCertificate};
use crate::state::store::seal::Sealer;
use atoll_identity::fingerprint_hex;
use atoll_mesh_ca::{CaError, PublicTestCa};
use atoll_model::{ClusterName, SiteName};
use atoll_routing::hosts::wildcard_of;
use atoll_wire::node::DomainCertificate;
use atoll_wire::{RSA_PREFIX, SITE_PREFIX};
use data_encoding::BASE64;
use rustls::pki_types::CertificateDer;
use std::path::Path;
use std::sync::Arc;
use upload::{UploadFault, UploadedCertificate};

/// The file with the root of the test CA, for clients; in the data folder.
pub const PUBLIC_CA_FILE: &str = "public-ca.pem";

/// Issues certificates and seals their keys. Clones share the CA.
#[derive(Debug, Clone)]
pub(crate) struct Certificates {
    ca: Arc<PublicTestCa>,
    sealer: Sealer,
    /// The directory of the ACME CA, if one issues certificates too.
    acme: Option<Arc<str>>,
}

/// Why a certificate could not be issued or stored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CertificateError {
    #[error("the public CA did not issue it: {0}")]
    Ca(#[from] CaError),
    #[error("the CA's certificate can't be used: {0}")]
    Issued(#[from] UploadFault),
    #[error("its key could not be sealed: {0}")]
    Seal(#[source] std::io::Error),
}

/// A certificate with its unsealed key.
struct UnsealedCertificate {
    /// DER, leaf first.
    chain: Vec<Vec<u8>>,
    /// PKCS#8, DER.
    key: Vec<u8>,
}

impl Certificates {
    /// Whether the platform gets certificates for custom domains.
    #[must_use]
    pub(crate) const fn has_acme(&self) -> bool {
        self.acme.is_some()
    }

    pub(crate) fn sealer(&self) -> &Sealer {
        &self.sealer
    }

    /// Opens the configured CA, and writes its root to [`PUBLIC_CA_FILE`].
    pub(crate) fn open(
        config: &Config,
        data_dir: &Path,
        sealer: Sealer,
        now_ms: u64,
    ) -> Result<Self, std::io::Error> {
        let PublicCa::Test = config.public_ca;
        let ca = PublicTestCa::open_or_create(&data_dir.join("public-ca"), now_ms)
            .map_err(std::io::Error::other)?;
        atoll_process::files::keep(&data_dir.join(PUBLIC_CA_FILE), ca.ca_pem().as_bytes(), 0o644)?;
        let acme = config.acme.as_ref().map(|acme| acme.directory.url().into());
        Ok(Self { ca: Arc::new(ca), sealer, acme })
    }

    /// Issues a new certificate for a domain.
    pub(crate) fn issue(
        &self,
        cluster: &ClusterName,
        domain: &str,
        now_ms: u64,
    ) -> Result<Domain, CertificateError> {
        Ok(Domain::of_platform(cluster, domain, self.issue_for(domain, now_ms)?))
    }

    /// Issues a new certificate for any name.
    pub(crate) fn issue_for(&self, domain: &str, now_ms: u64) -> Result<StoredCertificate, CertificateError> {
        let issued = self.ca.issue(domain, now_ms)?;
        let sealed_key = self
            .sealer
            .seal(&purpose(domain), issued.key.secret_pkcs8_der())
            .map_err(CertificateError::Seal)?;
        let chain: Vec<&[u8]> = issued.chain.iter().map(AsRef::as_ref).collect();
        tracing::info!(domain, not_after_ms = issued.not_after_ms, "public certificate issued");
        Ok(StoredCertificate {
            chain: issued.chain.iter().map(|certificate| BASE64.encode(certificate)).collect(),
            sealed_key,
            fingerprint: fingerprint_hex(&chain.concat()),
            issued_ms: now_ms,
            not_after_ms: issued.not_after_ms,
            issuer: None,
            renewal: None,
        })
    }

    /// The zone's certificate that a name can use now, if the ACME CA has issued one. `find` reads the store.
    pub(crate) fn of_zone(
        &self,
        domain: &str,
        now_ms: u64,
        find: impl FnOnce(&str) -> Option<ZoneCertificate>,
    ) -> Option<ZoneCertificate> {
        let directory = self.acme.as_deref()?;
        find(&wildcard_of(domain)?).filter(|zone| {
            zone.certificate.issuer.as_deref() == Some(directory) && zone.certificate.not_after_ms > now_ms
        })
    }

    /// Creates a custom domain with its uploaded certificate.
    pub(crate) fn take(
        &self,
        cluster: &ClusterName,
        domain: &str,
        uploaded: &UploadedCertificate,
    ) -> Result<Domain, CertificateError> {
        let certificate = self.seal(domain, uploaded)?;
        Ok(Domain { managed: false, certificate, ..Domain::without_certificate(cluster, domain) })
    }

    /// Checks a certificate that the ACME CA has issued for a domain, and seals its key (PKCS#8, DER).
    pub(crate) fn keep(
        &self,
        domain: &str,
        directory: &str,
        chain: &[Vec<u8>],
        key: Vec<u8>,
        now_ms: u64,
    ) -> Result<StoredCertificate, CertificateError> {
        let chain: Vec<_> = chain.iter().cloned().map(CertificateDer::from).collect();
        let checked = upload::check_pair(domain, &chain, key, now_ms)?;
        Ok(StoredCertificate { issuer: Some(directory.to_owned()), ..self.seal(domain, &checked)? })
    }

    /// Seals the key of a checked certificate.
    pub(crate) fn seal(
        &self,
        domain: &str,
        checked: &UploadedCertificate,
    ) -> Result<StoredCertificate, CertificateError> {
        let sealed_key = self.sealer.seal(&purpose(domain), &checked.key).map_err(CertificateError::Seal)?;
        Ok(StoredCertificate {
            chain: checked.chain.iter().map(|certificate| BASE64.encode(certificate)).collect(),
            sealed_key,
            fingerprint: fingerprint_hex(&checked.chain.concat()),
            issued_ms: checked.not_before_ms,
            not_after_ms: checked.not_after_ms,
            issuer: None,
            renewal: None,
        })
    }

    /// A certificate of a domain for the edges; `None` if it has none of this kind. `find` reads the store.
    pub(crate) fn for_edges(
        &self,
        domain: Domain,
        kind: KeyKind,
        find: impl FnOnce(&str) -> Option<ZoneCertificate>,
    ) -> Option<DomainCertificate> {
        let name = domain.domain.clone();
        let (of, certificate) = match kind {
            KeyKind::Rsa => (name.clone(), domain.rsa?),
            KeyKind::Ecdsa if domain.shared => {
                let zone = find(&wildcard_of(&name)?)?;
                (zone.domain, zone.certificate)
            }
            KeyKind::Ecdsa => (name.clone(), domain.certificate),
        };
        let UnsealedCertificate { chain, key } = self.unseal(&of, &certificate)?;
        let domain = if kind == KeyKind::Rsa { format!("{RSA_PREFIX}{name}") } else { name };
        Some(DomainCertificate { domain, chain, key, fingerprint: certificate.fingerprint })
    }

    /// The certificate of the API's public name, for handshakes.
    pub(crate) fn for_control(&self, stored: &ZoneCertificate) -> Option<rustls::sign::CertifiedKey> {
        let UnsealedCertificate { chain, key } = self.unseal(&stored.domain, &stored.certificate)?;
        let key = atoll_identity::PrivatePkcs8KeyDer::from(key).into();
        let key = atoll_identity::crypto_provider().key_provider.load_private_key(key).ok()?;
        Some(rustls::sign::CertifiedKey::new(chain.into_iter().map(CertificateDer::from).collect(), key))
    }

    /// The certificate of a domain that replaces the usual one at a site.
    pub(crate) fn for_site(&self, mut domain: Domain, site: &SiteName) -> Option<DomainCertificate> {
        let certificate = domain.sites.remove(site)?;
        let UnsealedCertificate { chain, key } = self.unseal(&domain.domain, &certificate)?;
        let domain = format!("{SITE_PREFIX}{}", domain.domain);
        Some(DomainCertificate { domain, chain, key, fingerprint: certificate.fingerprint })
    }

    /// Unseals a certificate that is stored for this domain. Logs an error and returns `None` if that fails.
    fn unseal(&self, domain: &str, stored: &StoredCertificate) -> Option<UnsealedCertificate> {
        let chain: Option<Vec<Vec<u8>>> =
            stored.chain.iter().map(|certificate| BASE64.decode(certificate.as_bytes()).ok()).collect();
        match self.sealer.unseal(&purpose(domain), &stored.sealed_key) {
            Ok(key) => Some(UnsealedCertificate { chain: chain?, key }),
            Err(error) => {
                tracing::error!(domain, %error, "the key of a public certificate is unreadable");
                None
            }
        }
    }
}

fn purpose(domain: &str) -> String {
    format!("public-key {domain}")
}

/// Whether the test CA is to renew a certificate: at most a third of its lifetime is left. Custom domains' certificates
/// come from elsewhere, and so do those that the ACME CA has issued, while there is one (`acme`).
#[must_use]
pub(crate) fn is_due(domain: &Domain, acme: bool, now_ms: u64) -> bool {
    let certificate = &domain.certificate;
    if domain.own || (acme && certificate.issuer.is_some()) {
        return false;
    }
    let life_ms = certificate.not_after_ms.saturating_sub(certificate.issued_ms);
    now_ms >= certificate.not_after_ms.saturating_sub(life_ms / 3)
}

/// Whether a certificate of the ACME CA should have been renewed long ago: a sixth of its life is left, half of what was
/// left when the renewal was due.
#[must_use]
pub(crate) fn is_overdue(domain: &Domain, now_ms: u64) -> bool {
    let is_overdue =
        |certificate: &StoredCertificate| certificate.issuer.is_some() && overdue_ms(certificate) < now_ms;
    !domain.is_uploaded() && (is_overdue(&domain.certificate) || domain.wanted_rsa().is_some_and(is_overdue))
}

/// From when on a certificate counts as overdue.
#[must_use]
pub(crate) const fn overdue_ms(certificate: &StoredCertificate) -> u64 {
    let life_ms = certificate.not_after_ms.saturating_sub(certificate.issued_ms);
    certificate.not_after_ms.saturating_sub(life_ms / 6)
}

/// How long before their expiry uploaded certificates are reported, in ms.
pub(crate) const EXPIRING_MS: u64 = 21 * 24 * 3_600 * 1_000;

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::state::store::Store;
    use crate::tasks::certificates::renew_due;
    use atoll_process::clock::unix_ms;

    #[tokio::test]
    async fn what_is_due_is_replaced_and_told() {
        let folder = tempfile::tempdir().unwrap();
        let sealer = Sealer::open_or_create(&folder.path().join("key")).unwrap();
        let certificates = Certificates::open(&Config::default(), folder.path(), sealer, unix_ms()).unwrap();
        let (store, _feed) = Store::open(folder.path(), 0).unwrap();
        let cluster: ClusterName = "default/shop/web".parse().unwrap();
        let mut old = certificates.issue(&cluster, "shop.localhost", unix_ms()).unwrap();
        assert!(!certificates.for_edges(old.clone(), KeyKind::Ecdsa, |_| None).unwrap().key.is_empty());
        let fresh = old.clone();
        old.certificate.not_after_ms = unix_ms() - 1;
        let expired = old.clone();
        store.change(move |change| change.put(&expired)).await.unwrap();
        assert_eq!(renew_due(&store, &certificates, unix_ms()).await.unwrap(), 1);
        let renewed = store.get::<Domain>("default/shop.localhost").unwrap();
        assert_ne!(renewed.certificate.fingerprint, fresh.certificate.fingerprint);
        assert_eq!(store.desired().len(), 1);
        assert_eq!(renew_due(&store, &certificates, unix_ms()).await.unwrap(), 0);
        assert!(folder.path().join(PUBLIC_CA_FILE).exists());
    }
}
