//! Signs users in with OpenID Connect: the authorization code flow with PKCE.
//!
//! Edges keep nothing. A sign-in under way is sealed in `state` and bound to the browser by a cookie, and a session is
//! sealed in cookies. So each step may reach another edge.

mod cookies;
mod login;
mod session_claims;

pub use cookies::CookieJar;
pub use login::Login;

use crate::cipher::{Block, Cipher, derive, hash};
use crate::edge_key::OpenedSecret;
use crate::oauth::{client_request, code_challenge, page};
use crate::provider::{Metadata, Provider};
use crate::token::{TokenError, is_issuer};
use crate::user::User;
use crate::{COOKIE_PREFIX, SCOPED_COOKIE_PREFIX, shown};
use atoll_model::protection::{Claims, OidcAuth};
use cookies::SplitCookie;
use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use http::Request;
use http::header::AUTHORIZATION;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use std::fmt;
use std::sync::Arc;
use tokio::sync::Semaphore;
use url::form_urlencoded;

/// Where the provider sends browsers back to.
pub const CALLBACK_PATH: &str = "/.atoll/callback";
/// Ends a browser's sessions.
pub const SIGN_OUT_PATH: &str = "/.atoll/sign-out";

const SESSION_DEFAULT_MS: u64 = 8 * 3_600_000;
/// Maximum sign-ins of one rule that wait for the provider. Anybody can bring a code.
const SIGN_INS_MAX: usize = 64;
/// Most bytes of a session's claims, as JSON. They fit into two cookies, and into the 8 KiB that servers take in a field.
const CLAIMS_BYTES_MAX: usize = 5_800;
/// Claims that are about the ID token, and not about the user.
const OF_TOKEN: [&str; 9] = ["aud", "azp", "exp", "iat", "nbf", "jti", "nonce", "at_hash", "c_hash"];

/// Why a sign-in has not succeeded. The texts are for the app's owner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SignInError {
    /// The provider can't be asked.
    Unavailable(String),
    /// The provider or the browser has said something wrong.
    Failed(String),
}

use SignInError::{Failed, Unavailable};

/// An app as the client of a provider.
pub struct RelyingParty {
    spec: OidcAuth,
    provider: Arc<Provider>,
    secret: OpenedSecret,
    cipher: Cipher,
    session_cookie: SplitCookie,
    /// Has the ID token, without which some providers sign nobody out.
    hint_cookie: SplitCookie,
    sign_ins: Semaphore,
}

impl fmt::Debug for RelyingParty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RelyingParty").field("spec", &self.spec).finish_non_exhaustive()
    }
}

impl RelyingParty {
    /// Rules that differ only in their claims share sessions.
    #[must_use]
    pub fn new(spec: &OidcAuth, provider: Arc<Provider>, secret: OpenedSecret) -> Self {
        let OidcAuth { issuer, client_id, secret: name, scopes, session_ms, claims: _ } = spec;
        let id = serde_json::json!([issuer, client_id, name, scopes, session_ms]).to_string();
        let short = HEXLOWER.encode(&hash(&[id.as_bytes()])[..4]);
        let cookie = |prefix: &str, what: &str, path| SplitCookie {
            names: [0, 1].map(|part| format!("{prefix}{what}-{short}-{part}")).into(),
            path,
        };
        Self {
            sign_ins: Semaphore::new(SIGN_INS_MAX),
            spec: spec.clone(),
            provider,
            cipher: Cipher::new(&derive(&secret.session_key, &id)),
            secret,
            session_cookie: cookie(COOKIE_PREFIX, "session", "/"),
            hint_cookie: cookie(SCOPED_COOKIE_PREFIX, "hint", SIGN_OUT_PATH),
        }
    }

    /// Whether it was made with this version of the secret.
    #[must_use]
    pub fn has_secret(&self, secret: &OpenedSecret) -> bool {
        self.secret == *secret
    }

    /// Whether both have the same sessions.
    #[must_use]
    pub fn shares_sessions(&self, other: &Self) -> bool {
        self.session_cookie.names == other.session_cookie.names
    }

    /// Whether a request has a session, valid or not.
    #[must_use]
    pub fn has_cookies(&self, jar: CookieJar<'_>) -> bool {
        !self.session_cookie.read(jar).is_empty()
    }

    /// Opens a session that was made for this host, has not ended, and has the claims that this party's rule decides by.
    #[must_use]
    pub fn session(&self, authority: &str, jar: CookieJar<'_>, now_ms: u64) -> Option<User> {
        let (ends_ms, claims): (u64, _) = self.open("session", authority, &self.session_cookie.read(jar))?;
        let user = (now_ms < ends_ms).then(|| User::new(claims));
        user.filter(|user| !session_claims::predates(user, &self.spec.claims))
    }

    /// Begins a sign-in. Returns the URL at the provider, and the `Set-Cookie`s.
    ///
    /// # Errors
    /// The provider's configuration is not known.
    pub async fn begin(
        &self,
        authority: &str,
        target: &str,
        jar: CookieJar<'_>,
        random: Block,
        now_ms: u64,
    ) -> Result<(String, Vec<String>), SignInError> {
        let published = self.provider.published().await.map_err(Unavailable)?;
        let mut url = page(published.metadata.authorization_endpoint.as_deref())
            .ok_or_else(|| Unavailable("the provider has no `authorization_endpoint`".to_owned()))?;
        let (login, cookies) = Login::begin(&self.cipher, target, jar, random, now_ms);
        let named = self.spec.scopes.iter().map(String::as_str).filter(|scope| *scope != "openid");
        let scopes: Vec<_> = ["openid"]
            .into_iter()
            .chain(named)
            .chain(self.spec.scopes.is_empty().then_some("email profile"))
            .collect();
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("client_id", &self.spec.client_id),
            ("redirect_uri", &format!("https://{authority}{CALLBACK_PATH}")),
            ("scope", &scopes.join(" ")),
            ("state", &self.seal("login", authority, &login)),
            ("nonce", &login.id),
            ("code_challenge", &code_challenge(&self.verifier(&login))),
            ("code_challenge_method", "S256"),
        ]);
        Ok((url.into(), cookies))
    }

    /// Opens the `state` of a callback; `None` if this party has not made it for this host.
    #[must_use]
    pub fn login(&self, authority: &str, query: &str) -> Option<Login> {
        self.open("login", authority, parameter(query, "state")?.as_bytes())
    }

    /// Returns the path and query that a sign-in leads back to, and the `Set-Cookie`s that go with that.
    #[must_use]
    pub fn take_target(&self, login: &Login, jar: CookieJar<'_>) -> (String, Vec<String>) {
        login.take_target(&self.cipher, jar)
    }

    /// Redeems the code of a callback. Returns the `Set-Cookie`s of the session. `rules` has the `claims` of all rules that
    /// share it.
    ///
    /// # Errors
    /// Why there is none.
    pub async fn finish(
        &self,
        authority: &str,
        (login, query): (&Login, &str),
        jar: CookieJar<'_>,
        rules: &[&Claims],
        now_ms: u64,
    ) -> Result<Vec<String>, SignInError> {
        let code = self.code_of(login, query, jar, now_ms).map_err(Failed)?;
        let _turn = self
            .sign_ins
            .try_acquire()
            .map_err(|_| Unavailable("too many sign-ins wait for the provider".to_owned()))?;
        let metadata = &self.provider.published().await.map_err(Unavailable)?.metadata;
        let tokens = self.redeem(metadata, authority, login, &code).await.map_err(Failed)?;
        let id_token = tokens["id_token"].as_str().unwrap_or_default();
        let verified =
            self.provider.verify(id_token, std::slice::from_ref(&self.spec.client_id), now_ms).await;
        let user = verified.map_err(|why| match why {
            TokenError::NoKeys(why) => Unavailable(why),
            why => Failed(format!("the ID token is refused: {why}")),
        })?;
        let is_ours = user.text("nonce").is_some_and(|nonce| nonce == login.id)
            && user.text("azp").is_none_or(|party| party == self.spec.client_id);
        if !is_ours || user.text("sub").is_none() {
            return Err(Failed("the ID token has another `nonce` or `azp`, or no `sub`".to_owned()));
        }
        let mut claims = self.user_info(metadata, &tokens, &user).await.map_err(Unavailable)?;
        claims.extend(user.claims().clone());
        claims.retain(|name, _| !OF_TOKEN.contains(&name.as_str()));
        let hint = if metadata.end_session_endpoint.is_some() { id_token } else { "" };
        self.session_cookies(authority, claims, rules, hint, now_ms)
    }

    /// The `Set-Cookie`s that end the session.
    #[must_use]
    pub fn forget(&self) -> Vec<String> {
        [self.session_cookie.clear(), self.hint_cookie.clear()].concat()
    }

    /// The page that ends the user's session at the provider, if it has one (OpenID Connect RP-Initiated Logout).
    pub async fn sign_out_page(&self, jar: CookieJar<'_>) -> Option<String> {
        let mut url = page(self.provider.published().await.ok()?.metadata.end_session_endpoint.as_deref())?;
        let hint = self.id_token_hint(jar).map(|token| ("id_token_hint", token));
        url.query_pairs_mut().append_pair("client_id", &self.spec.client_id).extend_pairs(hint);
        Some(url.into())
    }

    fn id_token_hint(&self, jar: CookieJar<'_>) -> Option<String> {
        let sealed = BASE64URL_NOPAD.decode(&self.hint_cookie.read(jar)).ok()?;
        String::from_utf8(self.cipher.open(&hint_purpose(&self.session_cookie.read(jar)), sealed)?).ok()
    }

    fn code_of(&self, login: &Login, query: &str, jar: CookieJar<'_>, now_ms: u64) -> Result<String, String> {
        if login.has_expired(now_ms) {
            return Err("the sign-in took more than 30 minutes".to_owned());
        }
        if !login.is_of(jar) {
            return Err("another browser has begun the sign-in, or this one keeps no cookies".to_owned());
        }
        // RFC 9207.
        if parameter(query, "iss").is_some_and(|named| !is_issuer(Some(&named.into()), &self.spec.issuer)) {
            return Err("the browser comes from another provider".to_owned());
        }
        parameter(query, "code").ok_or_else(|| {
            let [error, more] =
                ["error", "error_description"].map(|name| shown(&parameter(query, name).unwrap_or_default()));
            format!("the provider says `{error}`: {more}")
        })
    }

    async fn redeem(
        &self,
        metadata: &Metadata,
        authority: &str,
        login: &Login,
        code: &str,
    ) -> Result<Value, String> {
        let (back, verifier) = (format!("https://{authority}{CALLBACK_PATH}"), self.verifier(login));
        let form = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &back),
            ("code_verifier", &verifier),
        ];
        let request = client_request(metadata, &self.spec.client_id, Some(self.secret.text.trim()), &form)?;
        let url = metadata.token_endpoint.as_deref().ok_or("the provider has no `token_endpoint`")?;
        self.provider.client.ask(url, request).await
    }

    /// Asks for the claims that providers may leave out of an ID token (OpenID Connect Core, section 5.4). Some refuse
    /// that, which matters only if the rule needs more than the token says.
    async fn user_info(
        &self,
        metadata: &Metadata,
        tokens: &Value,
        user: &User,
    ) -> Result<Map<String, Value>, String> {
        let Some((url, token)) = metadata.userinfo_endpoint.as_deref().zip(tokens["access_token"].as_str())
        else {
            return Ok(Map::new());
        };
        let request = Request::get("/").header(AUTHORIZATION, format!("Bearer {token}")).body("".into());
        match self.provider.client.ask(url, request.map_err(|error| error.to_string())?).await {
            Ok(Value::Object(claims)) if claims.get("sub") == user.claims().get("sub") => {
                Ok(User::new(claims).claims().clone())
            }
            Err(why) if user.lacks(&self.spec.claims).is_some() => Err(why),
            _ => Ok(Map::new()),
        }
    }

    /// An ID token that is empty or too long for its cookies is not kept.
    fn session_cookies(
        &self,
        authority: &str,
        claims: Map<String, Value>,
        rules: &[&Claims],
        id_token: &str,
        now_ms: u64,
    ) -> Result<Vec<String>, SignInError> {
        let too_large = || Failed("the claims that rules ask about have more than 5,800 bytes".to_owned());
        let claims = session_claims::reduce(claims, rules, CLAIMS_BYTES_MAX).ok_or_else(too_large)?;
        let lasts_ms = self.spec.session_ms.unwrap_or(SESSION_DEFAULT_MS);
        let sealed = self.seal("session", authority, &(now_ms + lasts_ms, claims));
        let mut cookies = self.session_cookie.set(&sealed, lasts_ms).ok_or_else(too_large)?;
        if !id_token.is_empty() {
            let hint =
                BASE64URL_NOPAD.encode(&self.cipher.seal(&hint_purpose(sealed.as_bytes()), id_token.into()));
            cookies.extend(self.hint_cookie.set(&hint, lasts_ms).unwrap_or_else(|| self.hint_cookie.clear()));
        }
        Ok(cookies)
    }

    fn verifier(&self, login: &Login) -> String {
        BASE64URL_NOPAD.encode(&derive(&self.secret.session_key, &format!("verifier {}", login.id)))
    }

    fn seal(&self, what: &str, authority: &str, value: &impl Serialize) -> String {
        let json = serde_json::to_vec(value).unwrap_or_default();
        BASE64URL_NOPAD.encode(&self.cipher.seal(&format!("{what} {authority}"), json))
    }

    fn open<T: DeserializeOwned>(&self, what: &str, authority: &str, sealed: &[u8]) -> Option<T> {
        let json = self.cipher.open(&format!("{what} {authority}"), BASE64URL_NOPAD.decode(sealed).ok()?)?;
        serde_json::from_slice(&json).ok()
    }
}

fn parameter(query: &str, wanted: &str) -> Option<String> {
    form_urlencoded::parse(query.as_bytes())
        .find(|(name, _)| name == wanted)
        .map(|(_, value)| value.into_owned())
}

/// Binds an ID token to its session. Another app in the zone could plant the cookie of its own user's token.
fn hint_purpose(sealed_session: &[u8]) -> String {
    format!("hint {}", HEXLOWER.encode(&hash(&[sealed_session])))
}

#[cfg(test)]
mod tests;
