//! Signs users in with OpenID Connect: the authorization code flow with PKCE.
//!
//! Edges keep nothing. A sign-in under way is sealed in `state` and bound to the browser by a cookie, and a session is
//! sealed in cookies. So each step may reach another edge.

use crate::cipher::{Block, Cipher, derive, hash};
use crate::edge_key::OpenedSecret;
use crate::provider::{Metadata, Provider};
use crate::token::{TokenError, is_issuer};
use crate::user::User;
use crate::{COOKIE_PREFIX, shown};
use atoll_model::protection::OidcAuth;
use data_encoding::{BASE64, BASE64URL_NOPAD, HEXLOWER};
use http::Request;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::fmt;
use std::sync::Arc;
use tokio::sync::Semaphore;
use url::{Url, form_urlencoded};

/// Where the provider sends browsers back to.
pub const CALLBACK_PATH: &str = "/.atoll/callback";
/// Ends a browser's sessions.
pub const SIGN_OUT_PATH: &str = "/.atoll/sign-out";
/// The cookie that tells browsers apart while they sign in. All tabs share it.
pub const LOGIN_COOKIE: &str = "__Host-atoll-login";

/// How long a user may take at the provider.
const LOGIN_MS: u64 = 30 * 60_000;
const SESSION_DEFAULT_MS: u64 = 8 * 3_600_000;
/// Maximum sign-ins of one rule that wait for the provider. Anybody can bring a code.
const SIGN_INS_MAX: usize = 64;
/// Providers limit the length of `state`.
const TARGET_BYTES_MAX: usize = 1_024;
/// Browsers drop cookies over 4,096 bytes. With two, the claims still fit into the 8 KiB that servers take in a field.
const COOKIE_BYTES_MAX: usize = 3_900;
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

/// A sign-in under way.
#[derive(Debug, Serialize, Deserialize)]
pub struct Login {
    id: String,
    /// The value of [`LOGIN_COOKIE`].
    browser: String,
    begun_ms: u64,
    /// The path and query that the browser has asked for.
    pub target: String,
}

/// An app as the client of a provider.
pub struct RelyingParty {
    spec: OidcAuth,
    provider: Arc<Provider>,
    secret: OpenedSecret,
    cipher: Cipher,
    cookies: [String; 2],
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
        let cookies = [0, 1].map(|part| format!("{COOKIE_PREFIX}session-{short}-{part}"));
        Self {
            sign_ins: Semaphore::new(SIGN_INS_MAX),
            spec: spec.clone(),
            provider,
            cipher: Cipher::new(&derive(&secret.session_key, &id)),
            secret,
            cookies,
        }
    }

    /// Whether it was made with this version of the secret.
    #[must_use]
    pub fn has_secret(&self, secret: &OpenedSecret) -> bool {
        self.secret == *secret
    }

    /// The names of the cookies whose values together are a session.
    #[must_use]
    pub const fn cookies(&self) -> &[String; 2] {
        &self.cookies
    }

    /// Opens a session that was made for this host, and has not ended.
    #[must_use]
    pub fn session(&self, authority: &str, sealed: &[u8], now_ms: u64) -> Option<User> {
        let (ends_ms, claims): (u64, _) = self.open("session", authority, sealed)?;
        (now_ms < ends_ms).then(|| User::new(claims))
    }

    /// Begins a sign-in. Returns the URL at the provider, and a `Set-Cookie`.
    ///
    /// # Errors
    /// The provider's configuration is not known.
    pub async fn begin(
        &self,
        authority: &str,
        target: &str,
        browser: Option<&[u8]>,
        random: Block,
        now_ms: u64,
    ) -> Result<(String, String), SignInError> {
        let published = self.provider.published().await.map_err(Unavailable)?;
        let mut url = page(published.metadata.authorization_endpoint.as_deref())
            .ok_or_else(|| Unavailable("the provider has no `authorization_endpoint`".to_owned()))?;
        let browser = browser.and_then(|text| HEXLOWER.decode(text).ok()).filter(|bytes| bytes.len() == 16);
        let mut targets = [target].into_iter().chain(target.split('?').next());
        let login = Login {
            id: HEXLOWER.encode(&random[..16]),
            browser: HEXLOWER.encode(browser.as_deref().unwrap_or_else(|| &random[16..])),
            begun_ms: now_ms,
            target: targets
                .find(|one| one.len() <= TARGET_BYTES_MAX && one.starts_with('/'))
                .unwrap_or("/")
                .to_owned(),
        };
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
            ("code_challenge", &BASE64URL_NOPAD.encode(&hash(&[self.verifier(&login).as_bytes()]))),
            ("code_challenge_method", "S256"),
        ]);
        Ok((url.into(), set_cookie(LOGIN_COOKIE, &login.browser, LOGIN_MS)))
    }

    /// Opens the `state` of a callback; `None` if this party has not made it for this host.
    #[must_use]
    pub fn login(&self, authority: &str, query: &str) -> Option<Login> {
        self.open("login", authority, parameter(query, "state")?.as_bytes())
    }

    /// Redeems the code of a callback. Returns the `Set-Cookie`s of the session.
    ///
    /// # Errors
    /// Why there is none.
    pub async fn finish(
        &self,
        authority: &str,
        (login, query): (&Login, &str),
        browser: Option<&[u8]>,
        now_ms: u64,
    ) -> Result<[String; 2], SignInError> {
        let code = self.code_of(login, query, browser, now_ms).map_err(Failed)?;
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
        self.session_cookies(authority, &claims, now_ms)
    }

    /// The `Set-Cookie`s that end the session.
    #[must_use]
    pub fn forget(&self) -> [String; 2] {
        self.cookies.each_ref().map(|name| set_cookie(name, "", 0))
    }

    /// The page that ends the user's session at the provider, if it has one.
    pub async fn sign_out_page(&self) -> Option<String> {
        let mut url = page(self.provider.published().await.ok()?.metadata.end_session_endpoint.as_deref())?;
        url.query_pairs_mut().append_pair("client_id", &self.spec.client_id);
        Some(url.into())
    }

    fn code_of(
        &self,
        login: &Login,
        query: &str,
        browser: Option<&[u8]>,
        now_ms: u64,
    ) -> Result<String, String> {
        if now_ms >= login.begun_ms.saturating_add(LOGIN_MS) {
            return Err("the sign-in took more than 30 minutes".to_owned());
        }
        if browser.map(|own| hash(&[own])) != Some(hash(&[login.browser.as_bytes()])) {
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
        let (id, secret) = (self.spec.client_id.as_str(), self.secret.text.trim());
        let (back, verifier) = (format!("https://{authority}{CALLBACK_PATH}"), self.verifier(login));
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &back),
            ("code_verifier", &verifier),
        ];
        let mut request = Request::post("/").header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let methods = metadata.token_endpoint_auth_methods_supported.as_ref();
        if methods.is_none_or(|all| all.iter().any(|method| method == "client_secret_basic")) {
            // Both are form-encoded first (RFC 6749, section 2.3.1).
            let pair =
                [id, secret].map(|text| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>());
            request =
                request.header(AUTHORIZATION, format!("Basic {}", BASE64.encode(pair.join(":").as_bytes())));
        } else {
            form.extend([("client_id", id), ("client_secret", secret)]);
        }
        let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(form).finish();
        let url = metadata.token_endpoint.as_deref().ok_or("the provider has no `token_endpoint`")?;
        self.provider.client.ask(url, request.body(form.into()).map_err(|error| error.to_string())?).await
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

    fn session_cookies(
        &self,
        authority: &str,
        claims: &Map<String, Value>,
        now_ms: u64,
    ) -> Result<[String; 2], SignInError> {
        let lasts_ms = self.spec.session_ms.unwrap_or(SESSION_DEFAULT_MS);
        let sealed = self.seal("session", authority, &(now_ms + lasts_ms, claims));
        let (first, second) = sealed.split_at(sealed.len().min(COOKIE_BYTES_MAX));
        if second.len() > COOKIE_BYTES_MAX {
            return Err(Failed(
                "the user's claims have more than 5,800 bytes: ask for fewer `scopes`".to_owned(),
            ));
        }
        let [one, other] = &self.cookies;
        Ok([
            set_cookie(one, first, lasts_ms),
            set_cookie(other, second, if second.is_empty() { 0 } else { lasts_ms }),
        ])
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

fn page(url: Option<&str>) -> Option<Url> {
    Url::parse(url?).ok().filter(|url| matches!(url.scheme(), "https" | "http"))
}

fn parameter(query: &str, wanted: &str) -> Option<String> {
    form_urlencoded::parse(query.as_bytes())
        .find(|(name, _)| name == wanted)
        .map(|(_, value)| value.into_owned())
}

fn set_cookie(name: &str, value: &str, lasts_ms: u64) -> String {
    format!("{name}={value}; Max-Age={}; Path=/; Secure; HttpOnly; SameSite=Lax", lasts_ms / 1_000)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::{Client, Providers};
    use serde_json::json;

    fn party(client_id: &str, key: u8) -> RelyingParty {
        let spec =
            serde_json::from_value(json!({ "issuer": "https://id", "client_id": client_id, "secret": "s" }));
        let provider = Providers::new(Client::of_operator(None)).of("https://id", None);
        RelyingParty::new(
            &spec.unwrap(),
            provider,
            OpenedSecret { text: String::new(), session_key: [key; 32] },
        )
    }

    #[test]
    fn a_session_is_for_one_host_client_and_secret_until_it_ends() {
        let (own, user) = (party("a", 1), User::named(&"n".repeat(5_780)));
        let cookies = own.session_cookies("shop", user.claims(), 0).unwrap();
        assert!(cookies.iter().all(|cookie| cookie.len() <= 4_096 && !cookie.contains("nnnn")));
        let sealed =
            cookies.map(|cookie| cookie.split(['=', ';']).nth(1).unwrap().to_owned()).concat().into_bytes();
        assert_eq!(own.session("shop", &sealed, SESSION_DEFAULT_MS - 1), Some(user));
        assert_eq!(own.session("shop", &sealed, SESSION_DEFAULT_MS), None);
        assert_eq!(own.session("blog", &sealed, 0), None);
        assert_eq!(own.session("shop", &sealed[4..], 0), None);
        assert_eq!(
            [party("b", 1), party("a", 2)].map(|other| other.session("shop", &sealed, 0)),
            [None, None]
        );
        assert!(own.session_cookies("shop", User::named(&"n".repeat(6_000)).claims(), 0).is_err());
    }

    #[test]
    fn only_the_browser_that_began_a_sign_in_ends_it() {
        let login =
            Login { id: String::new(), browser: "own".to_owned(), begun_ms: 0, target: String::new() };
        let code = |query, browser: Option<&str>, now_ms| {
            party("a", 1).code_of(&login, query, browser.map(str::as_bytes), now_ms)
        };
        assert_eq!(code("code=a%2Fb&iss=https://id", Some("own"), 1).as_deref(), Ok("a/b"));
        for (query, browser, now_ms, why) in [
            ("code=a", Some("other"), 1, "another browser"),
            ("code=a", None, 1, "keeps no cookies"),
            ("code=a", Some("own"), LOGIN_MS, "30 minutes"),
            ("code=a&iss=https://evil", Some("own"), 1, "another provider"),
            ("error=access_denied%1b", Some("own"), 1, "`access_denied?`"),
        ] {
            assert!(code(query, browser, now_ms).unwrap_err().contains(why), "{why}");
        }
    }
}
