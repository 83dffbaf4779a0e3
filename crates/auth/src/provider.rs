//! Keeps what an issuer publishes, and verifies its tokens by that.

use crate::cipher::{Block, hash};
use crate::client::Client;
use crate::jwks::KeySet;
use crate::shown;
use crate::token::{self, Token, TokenError};
use crate::user::User;
use arc_swap::ArcSwapOption;
use http::Request;
use moka::sync::Cache;
use serde_json::Value;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};
use tokio::sync::OwnedMutexGuard;

/// Keys are read again after this time, while requests go on: the issuer may have withdrawn one.
const FRESH: Duration = Duration::from_secs(600);
/// Keys that nobody has needed for this long are read again before they are used.
const STALE: Duration = Duration::from_secs(3_600);
/// After this time, keys that can't be read again are no longer trusted.
const TRUSTED: Duration = Duration::from_secs(24 * 3_600);
/// Minimum time between two attempts. Anybody can send a token with an unknown key.
const PAUSE: Duration = Duration::from_secs(10);
/// Memory for tokens whose signatures are verified.
const VERIFIED_BYTES_MAX: u64 = 32 << 20;

/// An issuer, and the URL of its keys if its configuration does not say.
type ProviderSource = (String, Option<String>);

/// The providers that are in use. Rules that name the same one share its keys.
#[derive(Debug)]
pub struct Providers {
    client: Arc<Client>,
    verified: Cache<Block, Arc<User>>,
    known: Mutex<HashMap<ProviderSource, Weak<Provider>>>,
}

impl Providers {
    /// Asks providers with this client.
    #[must_use]
    pub fn new(client: Client) -> Self {
        // Parsed JSON takes several times the room of its text.
        let weight =
            |_: &Block, user: &Arc<User>| u32::try_from(512 + 8 * user.encoded().len()).unwrap_or(u32::MAX);
        let verified =
            Cache::builder().max_capacity(VERIFIED_BYTES_MAX).weigher(weight).time_to_live(FRESH).build();
        Self { client: Arc::new(client), verified, known: Mutex::default() }
    }

    /// Returns an issuer's provider. Nothing is fetched before a token needs it.
    #[must_use]
    pub fn of(&self, issuer: &str, jwks: Option<&str>) -> Arc<Provider> {
        let source = (issuer.to_owned(), jwks.map(str::to_owned));
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(provider) = known.get(&source).and_then(Weak::upgrade) {
            return provider;
        }
        if known.len() == known.capacity() {
            known.retain(|_, provider| provider.strong_count() > 0);
        }
        let provider = Arc::new(Provider {
            source: source.clone(),
            client: Arc::clone(&self.client),
            verified: self.verified.clone(),
            published: ArcSwapOption::empty(),
            failure: ArcSwapOption::empty(),
            tried: Arc::default(),
        });
        known.insert(source, Arc::downgrade(&provider));
        provider
    }
}

/// An issuer of tokens.
#[derive(Debug)]
pub struct Provider {
    source: ProviderSource,
    pub(crate) client: Arc<Client>,
    /// By the hash of key set and token, so that a withdrawn key takes its tokens with it.
    verified: Cache<Block, Arc<User>>,
    published: ArcSwapOption<ProviderDocuments>,
    /// Why the last attempt failed.
    failure: ArcSwapOption<String>,
    /// When the last attempt ended. Locked during an attempt.
    tried: Arc<tokio::sync::Mutex<Option<Instant>>>,
}

#[derive(Debug)]
pub(crate) struct ProviderDocuments {
    pub(crate) metadata: Metadata,
    keys: KeySet,
    read: Instant,
}

/// A provider's OpenID configuration.
#[derive(Debug, Default)]
pub(crate) struct Metadata {
    jwks_uri: String,
    pub(crate) authorization_endpoint: Option<String>,
    pub(crate) token_endpoint: Option<String>,
    pub(crate) userinfo_endpoint: Option<String>,
    pub(crate) end_session_endpoint: Option<String>,
    pub(crate) device_authorization_endpoint: Option<String>,
    pub(crate) scopes_supported: Vec<String>,
    pub(crate) token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

impl Metadata {
    /// Only `jwks_uri` is needed. Any other member that is empty or of another type is taken as absent.
    fn read(document: &Value) -> Option<Self> {
        let text = |value: &Value| value.as_str().filter(|text| !text.is_empty()).map(str::to_owned);
        let methods = document["token_endpoint_auth_methods_supported"].as_array().into_iter().flatten();
        let methods: Vec<String> = methods.filter_map(text).collect();
        Some(Self {
            jwks_uri: text(&document["jwks_uri"])?,
            authorization_endpoint: text(&document["authorization_endpoint"]),
            token_endpoint: text(&document["token_endpoint"]),
            userinfo_endpoint: text(&document["userinfo_endpoint"]),
            end_session_endpoint: text(&document["end_session_endpoint"]),
            device_authorization_endpoint: text(&document["device_authorization_endpoint"]),
            scopes_supported: document["scopes_supported"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(text)
                .collect(),
            token_endpoint_auth_methods_supported: Some(methods).filter(|methods| !methods.is_empty()),
        })
    }
}

/// What becomes of keys that were read some time ago.
#[derive(Debug, PartialEq, Eq)]
enum KeySetFreshness {
    Now,
    WhileReading,
    AfterReading,
}

impl KeySetFreshness {
    /// No request waits for an issuer that is known to be down, while its keys are still trusted.
    fn of(age: Duration, is_down: bool) -> Self {
        match age {
            age if age < FRESH => Self::Now,
            age if age < if is_down { TRUSTED } else { STALE } => Self::WhileReading,
            _ => Self::AfterReading,
        }
    }
}

impl Provider {
    pub(crate) fn issuer(&self) -> &str {
        &self.source.0
    }

    /// Verifies a token that must be for one of the audiences.
    ///
    /// # Errors
    /// Why it is refused.
    pub async fn verify(
        self: &Arc<Self>,
        text: &str,
        audiences: &[String],
        now_ms: u64,
    ) -> Result<Arc<User>, TokenError> {
        let token = Token::read(text)?;
        let by = |published: Arc<ProviderDocuments>| {
            let id = hash(&[&published.keys.digest, text.as_bytes()]);
            self.verified.get(&id).map(Ok).unwrap_or_else(|| {
                published.keys.verify(&token)?;
                let user = Arc::new(User::new(token.claims()?));
                self.verified.insert(id, Arc::clone(&user));
                Ok(user)
            })
        };
        let user = match by(self.published().await.map_err(TokenError::NoKeys)?) {
            // The issuer may have a new key.
            Err(why) if why == TokenError::Key || why == TokenError::Signature && token.key_id.is_none() => {
                self.read_again().await;
                let failure = self.failure.load_full().map(|why| TokenError::NoKeys(why.to_string()));
                by(self.trusted().map_err(TokenError::NoKeys)?).map_err(|why| failure.unwrap_or(why))
            }
            verified => verified,
        }?;
        token::check(&user, &self.source.0, audiences, now_ms).map(|()| user)
    }

    /// What the issuer publishes, or why that is not known.
    pub(crate) async fn published(self: &Arc<Self>) -> Result<Arc<ProviderDocuments>, String> {
        let age = self.published.load().as_ref().map_or(Duration::MAX, |known| known.read.elapsed());
        let is_down = self.failure.load().is_some();
        match KeySetFreshness::of(age, is_down) {
            KeySetFreshness::Now => {}
            KeySetFreshness::WhileReading => {
                drop(Arc::clone(&self.tried).try_lock_owned().map(|tried| self.attempt(tried)))
            }
            KeySetFreshness::AfterReading => self.read_again().await,
        }
        self.trusted()
    }

    fn trusted(&self) -> Result<Arc<ProviderDocuments>, String> {
        let trusted = self.published.load_full().filter(|known| known.read.elapsed() < TRUSTED);
        trusted.ok_or_else(|| self.failure.load().as_deref().cloned().unwrap_or_default())
    }

    async fn read_again(self: &Arc<Self>) {
        self.attempt(Arc::clone(&self.tried).lock_owned().await);
        drop(self.tried.lock().await);
    }

    /// Reads in a task of its own: who has sent a token can leave, and others wait for the same keys.
    fn attempt(self: &Arc<Self>, mut tried: OwnedMutexGuard<Option<Instant>>) {
        if tried.is_some_and(|at| at.elapsed() < PAUSE) {
            return;
        }
        let this = Arc::clone(self);
        tokio::spawn(async move {
            let failure = this.read().await.map(|read| this.published.store(Some(Arc::new(read)))).err();
            if let Some(why) = failure.as_ref().filter(|_| this.failure.load().is_none()) {
                tracing::warn!(issuer = shown(&this.source.0), why, "an issuer's keys can't be read");
            }
            this.failure.store(failure.map(Arc::new));
            *tried = Some(Instant::now());
        });
    }

    async fn read(&self) -> Result<ProviderDocuments, String> {
        let metadata = match &self.source {
            (_, Some(url)) => Metadata { jwks_uri: url.clone(), ..Metadata::default() },
            (issuer, None) => {
                let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
                let said = self.client.ask(&url, Request::default()).await?;
                if !token::is_issuer(said.get("issuer"), issuer) {
                    let named = shown(said["issuer"].as_str().unwrap_or_default());
                    return Err(format!("{url} names the issuer `{named}`: write that as `issuer`"));
                }
                Metadata::read(&said).ok_or_else(|| format!("{url} has no `jwks_uri`"))?
            }
        };
        let jwks = self.client.ask(&metadata.jwks_uri, Request::default()).await?;
        let keys =
            KeySet::read(&jwks).ok_or_else(|| format!("{} has no `keys`", shown(&metadata.jwks_uri)))?;
        Ok(ProviderDocuments { metadata, keys, read: Instant::now() })
    }
}

#[cfg(test)]
mod tests;
