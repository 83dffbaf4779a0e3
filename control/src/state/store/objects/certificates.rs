//! What the store keeps of certificates that an ACME CA issues.

use atoll_acme::{ChallengeKind, Renewal};
use atoll_model::OrgName;
use serde::{Deserialize, Serialize};

/// A certificate with its key.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct StoredCertificate {
    /// The chain, leaf first: DER in base64.
    pub chain: Vec<String>,
    /// The private key: PKCS#8, sealed, in base64.
    pub sealed_key: String,
    /// SHA-256 of the chain, in hex.
    pub fingerprint: String,
    /// When it was issued, ms since 1970.
    pub issued_ms: u64,
    /// When it expires, ms since 1970.
    pub not_after_ms: u64,
    /// The directory of the ACME CA that issued it; `None` for an uploaded one and for the test CA's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// When the CA wants it to be renewed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renewal: Option<Renewal>,
}

/// What a manifest says about the certificates of a domain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct CertificateWish {
    /// How the CA is to validate the domain. Counts more than what was said when the domain was added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub way: Option<ChallengeKind>,
    /// Whether there is to be an RSA certificate too.
    #[serde(default)]
    pub rsa: bool,
}

impl CertificateWish {
    /// Whether the manifest says nothing.
    pub(crate) fn is_none(&self) -> bool {
        *self == Self::default()
    }
}

/// The kind of a certificate's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum KeyKind {
    #[default]
    Ecdsa,
    Rsa,
}

/// The certificate that all names directly below the platform's zone can use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ZoneCertificate {
    /// `*.` and the zone.
    pub domain: String,
    pub certificate: StoredCertificate,
}

/// The certificates of a domain that went with its app. They serve again if the organization brings the domain back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RetainedCertificate {
    pub org: OrgName,
    pub domain: String,
    pub certificate: StoredCertificate,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rsa: Option<StoredCertificate>,
}

/// How much is used of one of the CA's rate limits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AcmeUsage {
    /// A registered domain, or `account`.
    pub scope: String,
    /// When nothing of it is used any more, ms since 1970.
    pub full_ms: u64,
}

/// An account at an ACME CA.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AcmeAccount {
    /// The URL of the CA's directory.
    pub directory: String,
    /// The account's URL and key, sealed.
    pub sealed: String,
}

/// The order of a domain's certificate, from the first attempt until it is issued.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CertificateOrder {
    pub org: OrgName,
    /// Lower case, no trailing dot.
    pub domain: String,
    /// The directory of the CA.
    pub directory: String,
    /// The order's URL at the CA; `None` until there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// The key of the certificate: PKCS#8, sealed. It is kept before the CA hears of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sealed_key: Option<String>,
    /// The kind of that key.
    #[serde(default)]
    pub kind: KeyKind,
    /// Failures in a row.
    #[serde(default)]
    pub failures: u32,
    /// When the next attempt begins, ms since 1970.
    #[serde(default)]
    pub next_ms: u64,
    /// Why the last attempt failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Whether it failed before the CA was asked, so that another attempt costs nothing.
    #[serde(default)]
    pub before_ca: bool,
    /// Whether the CA refused the platform's account, and not the domain.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub of_account: bool,
}

impl CertificateOrder {
    /// An order that has not begun. `None` if `tail` is not `organization/domain`.
    #[must_use]
    pub(crate) fn new(tail: &str, directory: String) -> Option<Self> {
        let (org, domain) = tail.split_once('/')?;
        Some(Self {
            org: org.parse().ok()?,
            domain: domain.to_owned(),
            directory,
            url: None,
            sealed_key: None,
            kind: KeyKind::default(),
            failures: 0,
            next_ms: 0,
            error: None,
            before_ca: true,
            of_account: false,
        })
    }
}

/// The label by which the owners of domains name an organization in DNS. Another organization of the same name gets
/// another one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DomainKey {
    pub org: OrgName,
    pub key: String,
}

/// The name under which edges pass connections on to the API. Its certificate is stored as a [`ZoneCertificate`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PublicName {
    pub name: String,
    /// The app that would get this name in the zone.
    pub app: Option<atoll_model::AppName>,
}

impl PublicName {
    /// The tail of its key. There is at most one.
    pub(crate) const TAIL: &'static str = "current";
}
