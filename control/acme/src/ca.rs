//! An account at a CA, and its orders.

use crate::Failure;
use crate::failure::FailureKind;
use crate::http::CaClient;
use crate::limits::Limits;
use crate::names::plain;
use crate::renewal::{RenewalAdvice, Window};
use instant_acme::{
    Account, AccountCredentials, AuthorizationStatus, CertificateIdentifier, ChallengeType, Error,
    ExternalAccountKey, Identifier, LetsEncrypt, NewAccount, NewOrder, OrderStatus, RenewalInfo, RetryPolicy,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair, PKCS_RSA_SHA256, RsaKeySize};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

/// How long to wait for a CA to look at a domain, and to issue. A later attempt continues the same order.
const POLLS: RetryPolicy = RetryPolicy::new()
    .initial_delay(Duration::from_millis(250))
    .backoff(1.5)
    .timeout(Duration::from_secs(60));
/// Steps of an order: pending, ready, processing, valid, and one to spare.
const STEPS_MAX: usize = 5;

/// The URL of a CA's directory, or one of two words for Let's Encrypt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Directory(String);

impl Directory {
    /// The URL, also of a CA that is named by a word.
    #[must_use]
    pub fn url(&self) -> &str {
        match self.0.as_str() {
            "letsencrypt" => LetsEncrypt::Production.url(),
            "letsencrypt-staging" => LetsEncrypt::Staging.url(),
            url => url,
        }
    }

    /// The rate limits that the CA is known to have.
    #[must_use]
    pub fn limits(&self) -> Limits {
        if self.url() == LetsEncrypt::Production.url() { Limits::LETS_ENCRYPT } else { Limits::default() }
    }
}

impl Default for Directory {
    fn default() -> Self {
        Self("letsencrypt".to_owned())
    }
}

impl From<Directory> for String {
    fn from(directory: Directory) -> Self {
        directory.0
    }
}

impl TryFrom<String> for Directory {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let is_url = text.starts_with("https://") && text.parse::<::http::Uri>().is_ok();
        match text.as_str() {
            "letsencrypt" | "letsencrypt-staging" => Ok(Self(text)),
            _ if is_url => Ok(Self(text)),
            _ => Err(format!(
                "`{}` is no ACME directory: `letsencrypt`, `letsencrypt-staging` or an https:// URL is needed",
                text.escape_debug()
            )),
        }
    }
}

/// Which account to use at which CA.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The CA's directory.
    pub directory: Directory,
    /// Where the CA writes to: `mailto:` URLs.
    pub contact: Vec<String>,
    /// Binds the account to one that the CA knows already.
    pub external_account: Option<ExternalAccount>,
    /// PEM file with the root that the directory's certificate leads to; the system's roots by default.
    pub root: Option<PathBuf>,
    /// The kind of certificate, by the CA's name for it.
    pub profile: Option<String>,
}

/// An external account binding (RFC 8555, section 7.3.4).
#[derive(Clone)]
pub struct ExternalAccount {
    /// The key's id.
    pub id: String,
    /// The HMAC key.
    pub key: Vec<u8>,
}

impl fmt::Debug for ExternalAccount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExternalAccount").field("id", &self.id).finish_non_exhaustive()
    }
}

/// How a CA checks that a name is ours.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ChallengeKind {
    /// It asks for a file over plain HTTP, port 80.
    #[serde(rename = "http-01")]
    Http01,
    /// It asks for a special certificate, port 443 (RFC 8737).
    #[serde(rename = "tls-alpn-01")]
    TlsAlpn01,
    /// It looks up a TXT record.
    #[serde(rename = "dns-01")]
    Dns01,
}

impl ChallengeKind {
    /// The name in RFC 8555.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Http01 => "http-01",
            Self::TlsAlpn01 => "tls-alpn-01",
            Self::Dns01 => "dns-01",
        }
    }

    /// Whether the CA connects to the domain, which must have the edges' addresses before it has a certificate.
    #[must_use]
    pub const fn needs_address(self) -> bool {
        !matches!(self, Self::Dns01)
    }

    const fn challenge(self) -> ChallengeType {
        match self {
            Self::Http01 => ChallengeType::Http01,
            Self::TlsAlpn01 => ChallengeType::TlsAlpn01,
            Self::Dns01 => ChallengeType::Dns01,
        }
    }
}

impl fmt::Display for ChallengeKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for ChallengeKind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let all = [Self::Http01, Self::TlsAlpn01, Self::Dns01];
        let found = all.into_iter().find(|way| way.as_str() == text);
        found.ok_or_else(|| format!("`{}` is none of http-01, tls-alpn-01, dns-01", text.escape_debug()))
    }
}

/// A question of the CA, with the answer that it must find.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Challenge {
    /// Where it looks.
    pub way: ChallengeKind,
    /// The name that is validated, without the star of a wildcard.
    pub domain: String,
    /// The last segment of the path, for HTTP-01.
    pub token: String,
    /// The answer for HTTP-01 and TLS-ALPN-01.
    pub key_authorization: String,
    /// The value of the TXT record, for DNS-01.
    pub txt: String,
}

/// A certificate that is wanted.
#[derive(Debug, Clone)]
pub struct Order<'o> {
    /// The domain; `*.` in front for a wildcard.
    pub domain: &'o str,
    /// The certificate's private key: PKCS#8, DER.
    pub key: &'o [u8],
    /// The URL of an order that was begun with this key.
    pub url: Option<&'o str>,
    /// How the CA is to check the name.
    pub way: ChallengeKind,
    /// The certificate that the new one replaces, DER. CAs limit renewals less than new certificates.
    pub replaces: Option<&'o [u8]>,
}

/// What only the caller can do for an order.
pub trait OrderHooks: Send + Sync {
    /// Stores the URL of a new order, so that it can be continued.
    fn ordered(&self, url: &str) -> impl Future<Output = Result<(), Failure>> + Send;
    /// Answers a challenge, and returns once the answer is wherever the CA may look.
    fn answer(&self, challenge: Challenge) -> impl Future<Output = Result<(), Failure>> + Send;
}

/// A certificate chain, leaf first: DER.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuedChain(pub Vec<Vec<u8>>);

/// An account at a CA.
pub struct Ca {
    account: Account,
    client: CaClient,
    profile: Option<String>,
}

impl fmt::Debug for Ca {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ca").field("account", &self.account.id()).finish_non_exhaustive()
    }
}

/// Creates a key for a certificate: PKCS#8, DER.
///
/// # Errors
/// The system gives no random bytes.
pub fn new_key() -> Result<Vec<u8>, Failure> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
        .map(|key| key.serialize_der())
        .map_err(|error| Failure::not_ready(error.to_string()))
}

/// Creates an RSA key with 2048 bits, in the same form. This takes a tenth of a second.
///
/// # Errors
/// The system gives no random bytes.
pub fn new_rsa_key() -> Result<Vec<u8>, Failure> {
    let key = KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, RsaKeySize::_2048);
    key.map(|key| key.serialize_der()).map_err(|error| Failure::not_ready(error.to_string()))
}

impl Ca {
    /// Opens the account with credentials that [`Self::create`] returned.
    ///
    /// # Errors
    /// The CA can't be reached, or the credentials can't be read.
    pub async fn open(settings: &Settings, credentials: &str) -> Result<Self, Failure> {
        let credentials: AccountCredentials = serde_json::from_str(credentials)
            .map_err(|error| Failure::new(FailureKind::NoAccount, format!("the stored account: {error}")))?;
        let client = CaClient::new(settings.root.as_deref())?;
        let builder = Account::builder_with_http(Box::new(client.clone()));
        let account = builder.from_credentials(credentials).await.map_err(|error| Failure::of(&error))?;
        Ok(Self { account, client, profile: settings.profile.clone() })
    }

    /// Creates an account. Returns its credentials too, which are secret.
    ///
    /// # Errors
    /// The CA can't be reached, or refuses.
    pub async fn create(settings: &Settings) -> Result<(Self, String), Failure> {
        let client = CaClient::new(settings.root.as_deref())?;
        let contact: Vec<&str> = settings.contact.iter().map(String::as_str).collect();
        let wanted =
            NewAccount { contact: &contact, terms_of_service_agreed: true, only_return_existing: false };
        let external = settings
            .external_account
            .as_ref()
            .map(|known| ExternalAccountKey::new(known.id.clone(), &known.key));
        let created = Account::builder_with_http(Box::new(client.clone()))
            .create(&wanted, settings.directory.url().to_owned(), external.as_ref())
            .await;
        let (account, credentials) = created.map_err(|error| Failure::of(&error))?;
        let credentials =
            serde_json::to_string(&credentials).map_err(|error| Failure::not_ready(error.to_string()))?;
        Ok((Self { account, client, profile: settings.profile.clone() }, credentials))
    }

    /// The CA's names in CAA records; empty if it does not say.
    #[must_use]
    pub fn issuers(&self) -> Vec<String> {
        self.client.heard.issuers()
    }

    /// Gets a certificate. Continues an order that was begun, whatever state it is in.
    ///
    /// # Errors
    /// Why there is none. [`FailureKind::Unavailable`] and [`FailureKind::NotReady`] leave the order as it is, to be
    /// continued.
    pub async fn issue(&self, wanted: &Order<'_>, steps: &impl OrderHooks) -> Result<IssuedChain, Failure> {
        let mut order = self.begin(wanted, steps).await?;
        for _ in 0..STEPS_MAX {
            match order.state().status {
                OrderStatus::Pending => {
                    self.authorize(&mut order, wanted.way, steps).await?;
                    if let Err(error) = order.poll_ready(&POLLS).await {
                        let failure = Failure::of(&error);
                        return Err(self.of_challenges(&mut order).await.unwrap_or(failure));
                    }
                }
                OrderStatus::Ready => {
                    let request = signing_request(wanted)?;
                    order.finalize_csr(&request).await.map_err(|error| Failure::of(&error))?;
                }
                OrderStatus::Processing | OrderStatus::Valid => {
                    let pem = order.poll_certificate(&POLLS).await;
                    return read_chain(&pem.map_err(|error| Failure::of(&error))?);
                }
                OrderStatus::Invalid => {
                    let unexplained =
                        || Failure::new(FailureKind::Validation, "the CA has given the order up");
                    return Err(self.of_challenges(&mut order).await.unwrap_or_else(unexplained));
                }
            }
        }
        Err(Failure::new(FailureKind::Unavailable, "the CA's order does not come to an end"))
    }

    async fn begin(
        &self,
        wanted: &Order<'_>,
        steps: &impl OrderHooks,
    ) -> Result<instant_acme::Order, Failure> {
        if let Some(url) = wanted.url {
            match self.account.order(url.to_owned()).await {
                Ok(mut order) => {
                    // An order that failed can't be used again.
                    if order.state().status != OrderStatus::Invalid {
                        return Ok(order);
                    }
                }
                // The CA has forgotten it: orders expire after a week.
                Err(Error::Api(problem)) if problem.status.is_some_and(|status| status < 500) => {
                    let failure = Failure::of_problem(&problem);
                    if failure.kind == FailureKind::NoAccount {
                        return Err(failure);
                    }
                }
                Err(error) => return Err(Failure::of(&error)),
            }
        }
        let replaces = wanted.replaces.and_then(|leaf| identifier(leaf).ok());
        let order = match self.order(wanted.domain, replaces.clone()).await {
            // The CA may not know renewals, or think that another order has replaced the certificate.
            Err(error) if replaces.is_some() && !is_final(&error) => self.order(wanted.domain, None).await,
            ordered => ordered,
        };
        let order = order.map_err(|error| Failure::of(&error))?;
        steps.ordered(order.url()).await?;
        Ok(order)
    }

    async fn order(
        &self,
        domain: &str,
        replaces: Option<CertificateIdentifier<'static>>,
    ) -> Result<instant_acme::Order, Error> {
        let names = [Identifier::Dns(domain.to_owned())];
        let mut new = NewOrder::new(&names);
        if let Some(profile) = &self.profile {
            new = new.profile(profile);
        }
        if let Some(replaces) = replaces {
            new = new.replaces(replaces);
        }
        self.account.new_order(&new).await
    }

    /// Asks when the CA wants a certificate (DER) to be renewed (RFC 9773); `None` if it never says so.
    ///
    /// # Errors
    /// The CA gives no answer that can be used.
    pub async fn renewal(&self, leaf: &[u8]) -> Result<Option<RenewalAdvice>, Failure> {
        match self.account.renewal_info(&identifier(leaf)?).await {
            Ok((info, ask_after)) => Ok(Some(RenewalAdvice { window: window(&info)?, ask_after })),
            Err(Error::Unsupported(_)) => Ok(None),
            Err(error) => Err(Failure::of(&error)),
        }
    }

    /// Answers what the CA asks. It may ask nothing, if it has validated the name lately.
    async fn authorize(
        &self,
        order: &mut instant_acme::Order,
        way: ChallengeKind,
        steps: &impl OrderHooks,
    ) -> Result<(), Failure> {
        let mut all = order.authorizations();
        while let Some(authorization) = all.next().await {
            let mut authorization = authorization.map_err(|error| Failure::of(&error))?;
            if authorization.status != AuthorizationStatus::Pending {
                continue;
            }
            let Some(mut challenge) = authorization.challenge(way.challenge()) else {
                return Err(Failure::new(
                    FailureKind::Refused,
                    format!("the CA does not offer {way} for it"),
                ));
            };
            let Identifier::Dns(domain) = challenge.identifier().identifier.clone() else { continue };
            let answer = challenge.key_authorization();
            steps
                .answer(Challenge {
                    way,
                    domain: plain(&domain).to_owned(),
                    token: challenge.token.clone(),
                    key_authorization: answer.as_str().to_owned(),
                    txt: answer.dns_value(),
                })
                .await?;
            challenge.set_ready().await.map_err(|error| Failure::of(&error))?;
        }
        Ok(())
    }

    /// What the CA found when it looked at the name. The order itself often says only that it failed.
    async fn of_challenges(&self, order: &mut instant_acme::Order) -> Option<Failure> {
        let mut all = order.authorizations();
        while let Some(Ok(mut authorization)) = all.next().await {
            let Ok(now) = authorization.refresh().await else { return None };
            if let Some(problem) = now.challenges.iter().find_map(|challenge| challenge.error.as_ref()) {
                return Some(Failure::of_challenge(problem));
            }
        }
        None
    }
}

/// How a CA names a certificate.
fn identifier(leaf: &[u8]) -> Result<CertificateIdentifier<'static>, Failure> {
    let leaf = CertificateDer::from(leaf);
    CertificateIdentifier::try_from(&leaf).map(CertificateIdentifier::into_owned).map_err(Failure::not_ready)
}

/// Whether an order would fail without `replaces` too. It is what exempts a renewal from rate limits, so a lost
/// connection is no reason to drop it.
fn is_final(error: &Error) -> bool {
    let kind = Failure::of(error).kind;
    matches!(error, Error::Api(_) | Error::Other(_))
        && matches!(kind, FailureKind::RateLimited | FailureKind::NoAccount | FailureKind::Unavailable)
}

fn window(info: &RenewalInfo) -> Result<Window, Failure> {
    let ms = |seconds: i64| u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000);
    let suggested = &info.suggested_window;
    let window =
        Window { start_ms: ms(suggested.start.unix_timestamp()), end_ms: ms(suggested.end.unix_timestamp()) };
    match window.start_ms < window.end_ms {
        true => Ok(window),
        false => {
            Err(Failure::new(FailureKind::Unavailable, "the CA names a time for renewal that has no end"))
        }
    }
}

fn signing_request(wanted: &Order<'_>) -> Result<Vec<u8>, Failure> {
    let wrong = |error: rcgen::Error| Failure::not_ready(format!("the certificate's key: {error}"));
    let key = PrivatePkcs8KeyDer::from(wanted.key.to_vec());
    let key = KeyPair::try_from(&key).map_err(wrong)?;
    let mut params = CertificateParams::new([wanted.domain.to_owned()]).map_err(wrong)?;
    params.distinguished_name = DistinguishedName::new();
    Ok(params.serialize_request(&key).map_err(wrong)?.der().to_vec())
}

fn read_chain(pem: &str) -> Result<IssuedChain, Failure> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    match chain {
        Ok(chain) if !chain.is_empty() => Ok(IssuedChain(chain.iter().map(|der| der.to_vec()).collect())),
        _ => Err(Failure::new(FailureKind::Unavailable, "the CA sent no certificate that can be read")),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn lets_encrypt_is_one_word() {
        let url = |text: &str| Directory::try_from(text.to_owned()).map(|found| found.url().to_owned());
        assert!(url("letsencrypt").unwrap().starts_with("https://acme-v02."));
        assert!(url("letsencrypt-staging").unwrap().contains("staging"));
        assert_eq!(url("https://ca.example/dir").unwrap(), "https://ca.example/dir");
        assert!(url("http://ca.example/dir").unwrap_err().contains("https://"));
        assert!(url("zero").is_err());
    }

    #[test]
    fn a_request_is_signed_with_the_key_that_was_kept() {
        for (domain, key) in [("shop.example.com", new_key()), ("*.example.com", new_rsa_key())] {
            let key = key.unwrap();
            let wanted = Order { domain, key: &key, url: None, way: ChallengeKind::Dns01, replaces: None };
            assert!(!signing_request(&wanted).unwrap().is_empty());
        }
        assert!(read_chain("nothing").is_err());
    }
}
