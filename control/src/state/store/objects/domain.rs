//! Public domains, their owners, and the DNS zones that the platform serves.

use super::certificates::{CertificateWish, StoredCertificate, ZoneCertificate};
use atoll_acme::ChallengeKind;
use atoll_api_types::domains::DnsRecordSet;
use atoll_model::{AppName, ClusterName, OrgName, ServiceName, SiteName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A public domain and its certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Domain {
    /// The organization that owns it.
    pub org: OrgName,
    /// Lower case, no trailing dot.
    pub domain: String,
    /// The service that it leads to.
    pub cluster: ClusterName,
    /// For a custom domain: the first of its services that had the app's own name too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_primary: Option<ServiceName>,
    /// Its certificate; empty until there is one.
    #[serde(flatten)]
    pub certificate: StoredCertificate,
    /// Whether it uses the [`ZoneCertificate`], which has the chain and the key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
    /// Whether it is a custom domain. Unless it is `managed`, its certificate was uploaded, so the platform
    /// can't renew it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub own: bool,
    /// Whether the platform gets certificates for it from the ACME CA, although it is a custom domain.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub managed: bool,
    /// How the CA is to validate the domain; `None`: as its DNS allows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub way: Option<ChallengeKind>,
    /// The manifest's settings for its certificates.
    #[serde(default, skip_serializing_if = "CertificateWish::is_none")]
    pub wish: CertificateWish,
    /// An RSA certificate beside the other one, for clients that know no ECDSA.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rsa: Option<StoredCertificate>,
    /// Uploaded certificates that replace the usual one at some sites.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub sites: BTreeMap<SiteName, StoredCertificate>,
}

impl Domain {
    /// Whether it is the name of a self-test, which must not use up the ACME CA's weekly limit.
    pub(crate) fn is_of_self_test(&self) -> bool {
        let suffix = self.cluster.app.as_str().strip_prefix(atoll_model::build::SELF_TEST_APP);
        let id = suffix.and_then(|suffix| suffix.strip_prefix('-'));
        !self.own && id.is_some_and(|id| id.len() == 8 && id.bytes().all(|byte| byte.is_ascii_hexdigit()))
    }

    /// A name in the platform's zone.
    #[must_use]
    pub(crate) fn of_platform(cluster: &ClusterName, domain: &str, certificate: StoredCertificate) -> Self {
        let empty = Self::without_certificate(cluster, domain);
        Self { certificate, own: false, managed: false, ..empty }
    }

    /// The same name with the zone's certificate.
    #[must_use]
    pub(crate) fn sharing(self, zone: &ZoneCertificate) -> Self {
        let all = &zone.certificate;
        let certificate = StoredCertificate {
            fingerprint: all.fingerprint.clone(),
            issued_ms: all.issued_ms,
            not_after_ms: all.not_after_ms,
            issuer: all.issuer.clone(),
            ..StoredCertificate::default()
        };
        Self { certificate, shared: true, ..self }
    }

    /// A custom domain for which the ACME CA is to issue a certificate.
    #[must_use]
    pub(crate) fn without_certificate(cluster: &ClusterName, domain: &str) -> Self {
        Self {
            org: cluster.org.clone(),
            domain: domain.to_owned(),
            cluster: cluster.clone(),
            certificate: StoredCertificate::default(),
            shared: false,
            own: true,
            first_primary: None,
            managed: true,
            way: None,
            wish: CertificateWish::default(),
            rsa: None,
            sites: BTreeMap::new(),
        }
    }

    /// The key's tail.
    #[must_use]
    pub(crate) fn tail(&self) -> String {
        format!("{}/{}", self.org, self.domain)
    }

    /// Whether it has a certificate. A managed one has none until the CA has issued it.
    #[must_use]
    pub(crate) const fn has_certificate(&self) -> bool {
        self.shared || !self.certificate.chain.is_empty()
    }

    /// How the CA is to validate it, if that was said.
    #[must_use]
    pub(crate) fn wanted_way(&self) -> Option<ChallengeKind> {
        self.wish.way.or(self.way)
    }

    /// Whether DNS and the edges are to know it: once it has a certificate, or if the CA can't issue one otherwise.
    #[must_use]
    pub(crate) fn is_routed(&self) -> bool {
        let needs_address =
            self.wanted_way().is_some_and(ChallengeKind::needs_address) && !self.domain.starts_with("*.");
        self.has_certificate() || needs_address
    }

    /// The RSA certificate, if the app still wants one.
    #[must_use]
    pub(crate) fn wanted_rsa(&self) -> Option<&StoredCertificate> {
        self.rsa.as_ref().filter(|_| self.wish.rsa && !self.is_uploaded())
    }

    /// Whether only the owner can renew the certificate.
    #[must_use]
    pub(crate) const fn is_uploaded(&self) -> bool {
        self.own && !self.managed
    }
}

/// Assigns a domain outside of the platform's zone to its owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DomainClaim {
    /// The domain. A leading `*.` stands for any one label.
    pub domain: String,
    /// The organization that owns it.
    pub org: OrgName,
    /// The app that it leads to.
    pub app: AppName,
}

impl DomainClaim {
    /// The key's tail: the labels in reverse order, so that subdomains are adjacent.
    #[must_use]
    pub(crate) fn tail(domain: &str) -> String {
        domain.rsplit('.').collect::<Vec<_>>().join(".")
    }
}

/// A domain whose DNS an organization has delegated to the platform.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DnsZone {
    pub org: OrgName,
    pub domain: String,
    pub added_ms: u64,
    /// The records that the organization has set, by name and type.
    pub sets: Vec<DnsRecordSet>,
}

/// The key that signs the platform's DNS answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ZoneKey {
    /// PKCS#8, sealed.
    pub sealed: String,
}

impl ZoneKey {
    /// The tail of its key. There is one.
    pub(crate) const TAIL: &'static str = "current";
}
