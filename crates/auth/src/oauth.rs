//! A client of an OpenID provider that keeps sessions of its own: the authorization code flow with PKCE, the device
//! flow (RFC 8628), and refresh tokens. It holds no state between the steps of a sign-in.

use crate::cipher::hash;
use crate::provider::{Metadata, Provider, ProviderDocuments};
use crate::shown;
use crate::token::{TokenError, is_issuer};
use crate::user::User;
use bytes::Bytes;
use data_encoding::{BASE64, BASE64URL_NOPAD};
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{Request, StatusCode};
use serde_json::{Map, Value};
use std::fmt;
use std::sync::Arc;
use url::{Url, form_urlencoded};

const DEVICE_GRANT: &str = "urn:ietf:params:oauth:grant-type:device_code";
/// The prefix of the device client's refresh tokens. A provider's own have no control characters (RFC 6749, appendix A.17).
const DEVICE_CLIENT_TAG: &str = "device\n";
/// The prefix of a device code that carries its PKCE verifier, so that no state is kept here.
const PKCE_TAG: &str = "pkce:";
const OFFLINE_ACCESS: &str = "offline_access";

/// Why a provider has given no tokens.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OAuthError {
    /// The provider can't be asked, or does not accept this client. That says nothing about the person.
    #[error("{0}")]
    Unavailable(String),
    /// The provider does not vouch for the person.
    #[error("{0}")]
    Denied(String),
    /// The person has not confirmed the device's code yet.
    #[error("the code is not confirmed yet")]
    Pending {
        /// Whether the provider wants longer pauses.
        slow_down: bool,
    },
}

use OAuthError::{Denied, Unavailable};

/// What a token endpoint has given.
pub struct ProviderTokens {
    id_token: Option<String>,
    access_token: Option<String>,
    is_of_device_client: bool,
    /// Absent if the provider gives none, or if the previous one stays valid.
    pub refresh_token: Option<String>,
}

impl fmt::Debug for ProviderTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProviderTokens").finish_non_exhaustive()
    }
}

/// The start of a device flow (RFC 8628, section 3.2).
#[derive(Debug)]
pub struct DeviceAuthorization {
    pub device_code: String,
    pub user_code: String,
    /// The page at which the person enters or confirms the code.
    pub url: String,
    pub expires_in_s: u64,
    pub interval_s: u64,
}

/// A client that is registered at a provider.
pub struct OAuthClient {
    provider: Arc<Provider>,
    id: String,
    /// A public client has none.
    secret: Option<String>,
    /// Empty: the usual ones that the provider supports.
    scopes: Vec<String>,
    prompts_consent: bool,
    /// Some providers allow the device flow only for a client of another type.
    device_client: Option<Box<Self>>,
    is_device_client: bool,
}

impl fmt::Debug for OAuthClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OAuthClient").field("id", &self.id).finish_non_exhaustive()
    }
}

/// The PKCE challenge of a verifier (RFC 7636, section 4.2).
#[must_use]
pub fn code_challenge(verifier: &str) -> String {
    BASE64URL_NOPAD.encode(&hash(&[verifier.as_bytes()]))
}

fn random_verifier() -> Result<[u8; 32], OAuthError> {
    let mut bytes = [0; 32];
    aws_lc_rs::rand::fill(&mut bytes)
        .map_err(|_| Unavailable("the system gives no random numbers".to_owned()))?;
    Ok(bytes)
}

/// Binds an ID token to the holder of the verifier, also at a provider that ignores PKCE.
fn nonce(challenge: &str) -> String {
    BASE64URL_NOPAD.encode(&hash(&[b"nonce ", challenge.as_bytes()]))
}

impl OAuthClient {
    /// Nothing is fetched before a sign-in needs it.
    #[must_use]
    pub const fn new(
        provider: Arc<Provider>,
        id: String,
        secret: Option<String>,
        scopes: Vec<String>,
    ) -> Self {
        Self {
            provider,
            id,
            secret,
            scopes,
            prompts_consent: false,
            device_client: None,
            is_device_client: false,
        }
    }

    /// Sets whether sign-ins have `prompt=consent`, without which some providers give no refresh token.
    #[must_use]
    pub fn with_consent_prompt(self, prompts_consent: bool) -> Self {
        Self { prompts_consent, ..self }
    }

    /// Uses a second client for the device flow, and for the sessions that begin with it.
    #[must_use]
    pub fn with_device_client(self, id: String, secret: Option<String>) -> Self {
        let client = Self::new(Arc::clone(&self.provider), id, secret, self.scopes.clone());
        Self { device_client: Some(Box::new(Self { is_device_client: true, ..client })), ..self }
    }

    fn for_devices(&self) -> &Self {
        self.device_client.as_deref().unwrap_or(self)
    }

    /// The page at which a browser signs in.
    ///
    /// # Errors
    /// The provider's configuration is not known.
    pub async fn authorization_url(
        &self,
        redirect_uri: &str,
        state: &str,
        challenge: &str,
    ) -> Result<String, OAuthError> {
        let metadata = &self.published().await?.metadata;
        let mut url = page(metadata.authorization_endpoint.as_deref())
            .ok_or_else(|| Unavailable("the provider has no `authorization_endpoint`".to_owned()))?;
        let scopes = scopes(&self.scopes, metadata);
        // OpenID Connect Core, section 11. Google has a parameter in place of the scope, which others ignore.
        let offline = (!scopes.contains(&OFFLINE_ACCESS)).then_some(("access_type", "offline"));
        let prompt = self.prompts_consent.then_some(("prompt", "consent"));
        url.query_pairs_mut().extend_pairs(offline).extend_pairs(prompt).extend_pairs([
            ("response_type", "code"),
            ("client_id", &self.id),
            ("redirect_uri", redirect_uri),
            ("scope", &scopes.join(" ")),
            ("state", state),
            ("nonce", &nonce(challenge)),
            ("code_challenge", challenge),
            ("code_challenge_method", "S256"),
        ]);
        Ok(url.into())
    }

    /// Redeems the code that a browser has brought back. `issuer` is the callback's `iss` (RFC 9207).
    ///
    /// # Errors
    /// Why nobody is signed in.
    pub async fn redeem_code(
        &self,
        (code, issuer): (&str, Option<&str>),
        redirect_uri: &str,
        verifier: &str,
        now_ms: u64,
    ) -> Result<(User, ProviderTokens), OAuthError> {
        if issuer.is_some_and(|named| !is_issuer(Some(&named.into()), self.provider.issuer())) {
            return Err(Denied("the browser comes from another provider".to_owned()));
        }
        let form = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect_uri),
            ("code_verifier", verifier),
        ];
        let tokens = self.tokens(&form).await?;
        Ok((self.signed_in(&tokens, Some(&nonce(&code_challenge(verifier))), now_ms).await?, tokens))
    }

    /// Begins a device flow.
    ///
    /// # Errors
    /// The provider has none, or not for this client.
    pub async fn begin_device(&self) -> Result<DeviceAuthorization, OAuthError> {
        let metadata = &self.published().await?.metadata;
        let url = metadata.device_authorization_endpoint.as_deref();
        let url =
            url.ok_or_else(|| Denied("the provider has no device flow; sign in with a browser".to_owned()))?;
        let (client, scope) = (self.for_devices(), scopes(&self.scopes, metadata).join(" "));
        let verifier = BASE64URL_NOPAD.encode(&random_verifier()?);
        let challenge = code_challenge(&verifier);
        let form = [
            ("scope", scope.as_str()),
            ("client_id", &client.id),
            ("code_challenge", &challenge),
            ("code_challenge_method", "S256"),
        ];
        // Dex needs the id in the form, and Keycloak may require PKCE. A provider that refuses more than RFC 8628 has is
        // asked again without them.
        let (answer, tag) = match client.post(metadata, url, &form).await {
            Ok(answer) => (answer, format!("{PKCE_TAG}{verifier}:")),
            Err(error) => (client.post(metadata, url, &form[..1]).await.map_err(|_| error)?, String::new()),
        };
        // Google calls it `verification_url`.
        let pages = ["verification_uri_complete", "verification_uri", "verification_url"];
        let authorization = || {
            Some(DeviceAuthorization {
                device_code: format!("{tag}{}", text(&answer, "device_code")?),
                user_code: text(&answer, "user_code")?,
                url: pages.iter().find_map(|name| page(answer[name].as_str()))?.into(),
                expires_in_s: answer["expires_in"].as_u64().unwrap_or(600),
                interval_s: answer["interval"].as_u64().unwrap_or(5),
            })
        };
        authorization().ok_or_else(|| Unavailable(format!("{} answers without a code or a page", shown(url))))
    }

    /// Asks whether the person has confirmed a device's code.
    ///
    /// # Errors
    /// [`OAuthError::Pending`] until then.
    pub async fn redeem_device(&self, code: &str, now_ms: u64) -> Result<(User, ProviderTokens), OAuthError> {
        let mut form = vec![("grant_type", DEVICE_GRANT)];
        match code.strip_prefix(PKCE_TAG).and_then(|rest| rest.split_once(':')) {
            Some((verifier, code)) => form.extend([("device_code", code), ("code_verifier", verifier)]),
            None => form.push(("device_code", code)),
        }
        let tokens = self.for_devices().tokens(&form).await?;
        Ok((self.for_devices().signed_in(&tokens, None, now_ms).await?, tokens))
    }

    /// Uses a refresh token, which may be void afterwards: keep the new one before you call [`Self::user`].
    ///
    /// # Errors
    /// [`OAuthError::Denied`] if the provider has ended the grant.
    pub async fn refresh(&self, refresh_token: &str) -> Result<ProviderTokens, OAuthError> {
        let (client, token) = refresh_token
            .strip_prefix(DEVICE_CLIENT_TAG)
            .map_or((self, refresh_token), |token| (self.for_devices(), token));
        client.tokens(&[("grant_type", "refresh_token"), ("refresh_token", token)]).await
    }

    /// What the provider says about a person after a refresh; `None` if it gives neither an ID token nor user info.
    ///
    /// # Errors
    /// The claims can't be read now, or are those of somebody else.
    pub async fn user(
        &self,
        tokens: &ProviderTokens,
        subject: &str,
        now_ms: u64,
    ) -> Result<Option<User>, OAuthError> {
        let client = if tokens.is_of_device_client { self.for_devices() } else { self };
        let signed = match &tokens.id_token {
            // The provider has just vouched for the person, so a wrong clock or key must not end the session.
            Some(id_token) => {
                Some(client.verify(id_token, now_ms).await.map_err(|why| Unavailable(why.to_string()))?)
            }
            None => None,
        };
        if signed.as_ref().is_some_and(|user| user.text("sub").is_none_or(|named| named != subject)) {
            return Err(Denied("the new ID token is of another person".to_owned()));
        }
        let claims = self.with_user_info(signed.as_deref(), tokens, subject).await?;
        Ok((!claims.is_empty()).then(|| User::new(claims)))
    }

    async fn signed_in(
        &self,
        tokens: &ProviderTokens,
        nonce: Option<&str>,
        now_ms: u64,
    ) -> Result<User, OAuthError> {
        let id_token = tokens.id_token.as_deref().ok_or_else(|| Denied("it gives no ID token".to_owned()))?;
        let user = self.verify(id_token, now_ms).await?;
        let is_ours = nonce.is_none_or(|nonce| user.text("nonce").is_some_and(|named| named == nonce));
        let subject = user.text("sub").filter(|subject| is_ours && !subject.is_empty());
        let subject =
            subject.ok_or_else(|| Denied("the ID token has another `nonce`, or no `sub`".to_owned()))?;
        Ok(User::new(self.with_user_info(Some(&user), tokens, &subject).await?))
    }

    async fn verify(&self, id_token: &str, now_ms: u64) -> Result<Arc<User>, OAuthError> {
        match self.provider.verify(id_token, std::slice::from_ref(&self.id), now_ms).await {
            Ok(user) if user.text("azp").is_none_or(|party| party == self.id) => Ok(user),
            Ok(_) => Err(Denied("the ID token is for another client (`azp`)".to_owned())),
            Err(TokenError::NoKeys(why)) => Err(Unavailable(why)),
            Err(why) => Err(Denied(format!("the ID token is refused: {why}"))),
        }
    }

    /// Adds the user info, which wins: after a refresh, some providers repeat the claims of the first ID token.
    async fn with_user_info(
        &self,
        signed: Option<&User>,
        tokens: &ProviderTokens,
        subject: &str,
    ) -> Result<Map<String, Value>, OAuthError> {
        let mut claims = signed.map(|user| user.claims().clone()).unwrap_or_default();
        let metadata = &self.published().await?.metadata;
        let Some((url, token)) = metadata.userinfo_endpoint.as_deref().zip(tokens.access_token.as_deref())
        else {
            return Ok(claims);
        };
        let request = Request::get("/").header(AUTHORIZATION, format!("Bearer {token}")).body(Bytes::new());
        let request = request.map_err(|error| Unavailable(error.to_string()))?;
        let is_of_subject = |more: &Map<String, Value>| {
            more.get("sub").and_then(crate::user::text_of).is_some_and(|named| named == subject)
        };
        match self.provider.client.send(url, request).await.map_err(Unavailable)? {
            (status, Value::Object(more)) if status.is_success() && is_of_subject(&more) => {
                // The ID token's verdict is about its own address.
                if more.get("email").is_some_and(|email| claims.get("email") != Some(email)) {
                    claims.remove("email_verified");
                    claims.remove("xms_edov");
                }
                claims.extend(more);
            }
            // Without its groups, the person would lose a role because of an outage.
            (status, _) if is_outage(status) => {
                return Err(Unavailable(format!("{} answers {status}", shown(url))));
            }
            // Some providers give user info only for tokens of their own API.
            _ => {}
        }
        Ok(claims)
    }

    async fn tokens(&self, form: &[(&str, &str)]) -> Result<ProviderTokens, OAuthError> {
        let metadata = &self.published().await?.metadata;
        let url = metadata.token_endpoint.as_deref();
        let url = url.ok_or_else(|| Unavailable("the provider has no `token_endpoint`".to_owned()))?;
        let answer = self.post(metadata, url, form).await?;
        let [id_token, access_token, refresh_token] =
            ["id_token", "access_token", "refresh_token"].map(|name| text(&answer, name));
        if id_token.is_none() && access_token.is_none() {
            return Err(Unavailable(format!("{} answers without a token", shown(url))));
        }
        let tag = if self.is_device_client { DEVICE_CLIENT_TAG } else { "" };
        let refresh_token = refresh_token.map(|token| format!("{tag}{token}"));
        Ok(ProviderTokens {
            id_token,
            access_token,
            is_of_device_client: self.is_device_client,
            refresh_token,
        })
    }

    async fn post(&self, metadata: &Metadata, url: &str, form: &[(&str, &str)]) -> Result<Value, OAuthError> {
        let request =
            client_request(metadata, &self.id, self.secret.as_deref(), form).map_err(Unavailable)?;
        let (status, answer) = self.provider.client.send(url, request).await.map_err(Unavailable)?;
        match status.is_success() && answer["error"].is_null() {
            true => Ok(answer),
            false => Err(refusal(url, status, &answer)),
        }
    }

    async fn published(&self) -> Result<Arc<ProviderDocuments>, OAuthError> {
        self.provider.published().await.map_err(Unavailable)
    }
}

/// A form for the provider, with the client's credentials in the way that it supports.
pub(crate) fn client_request(
    metadata: &Metadata,
    id: &str,
    secret: Option<&str>,
    fields: &[(&str, &str)],
) -> Result<Request<Bytes>, String> {
    let mut request = Request::post("/").header(CONTENT_TYPE, "application/x-www-form-urlencoded");
    let mut form = form_urlencoded::Serializer::new(String::new());
    form.extend_pairs(fields);
    let methods = metadata.token_endpoint_auth_methods_supported.as_ref();
    let takes_basic = methods.is_none_or(|all| all.iter().any(|method| method == "client_secret_basic"));
    if let Some(secret) = secret.filter(|_| takes_basic) {
        // Both are form-encoded first (RFC 6749, section 2.3.1).
        let pair =
            [id, secret].map(|text| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>());
        request =
            request.header(AUTHORIZATION, format!("Basic {}", BASE64.encode(pair.join(":").as_bytes())));
    } else {
        let id = fields.iter().all(|(name, _)| *name != "client_id").then_some(("client_id", id));
        form.extend_pairs(id).extend_pairs(secret.map(|secret| ("client_secret", secret)));
    }
    request.body(form.finish().into()).map_err(|error| error.to_string())
}

/// A URL that a browser may be sent to.
pub(crate) fn page(url: Option<&str>) -> Option<Url> {
    Url::parse(url?).ok().filter(|url| matches!(url.scheme(), "https" | "http"))
}

/// Providers refuse scopes that they don't know, and `groups` is none of the standard.
fn scopes<'s>(configured: &'s [String], metadata: &Metadata) -> Vec<&'s str> {
    let is_supported = |scope: &&str| match metadata.scopes_supported.as_slice() {
        [] => *scope != "groups",
        known => known.iter().any(|known| known == scope),
    };
    let others: Vec<&str> = match configured {
        [] => ["email", "profile", "groups", OFFLINE_ACCESS].into_iter().filter(is_supported).collect(),
        named => named.iter().map(String::as_str).filter(|scope| *scope != "openid").collect(),
    };
    [vec!["openid"], others].concat()
}

/// Reads an error of RFC 6749, section 5.2.
fn refusal(url: &str, status: StatusCode, answer: &Value) -> OAuthError {
    let [code, description] =
        ["error", "error_description"].map(|name| answer[name].as_str().unwrap_or_default());
    let text = format!("{} answers {status}, `{}`: {}", shown(url), shown(code), shown(description));
    match code {
        "authorization_pending" => OAuthError::Pending { slow_down: false },
        "slow_down" => OAuthError::Pending { slow_down: true },
        "invalid_grant" | "access_denied" | "expired_token" if !is_outage(status) => Denied(text),
        _ => Unavailable(text),
    }
}

fn is_outage(status: StatusCode) -> bool {
    status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS
}

fn text(answer: &Value, name: &str) -> Option<String> {
    answer[name].as_str().filter(|text| !text.is_empty()).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_challenge_is_that_of_rfc_7636() {
        let verifier = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
        assert_eq!(code_challenge(verifier), "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM");
    }

    #[test]
    fn only_a_refused_grant_says_something_about_the_person() {
        let of = |status, error: &str| refusal("https://id", status, &json!({ "error": error }));
        assert!(matches!(of(StatusCode::BAD_REQUEST, "invalid_grant"), Denied(_)));
        assert!(matches!(of(StatusCode::UNAUTHORIZED, "invalid_client"), Unavailable(_)));
        assert!(matches!(of(StatusCode::BAD_GATEWAY, "invalid_grant"), Unavailable(_)));
        assert_eq!(of(StatusCode::FORBIDDEN, "slow_down"), OAuthError::Pending { slow_down: true });
    }

    #[test]
    fn default_scopes_are_those_that_the_provider_has() {
        let mut metadata = Metadata::default();
        assert_eq!(scopes(&[], &metadata), ["openid", "email", "profile", "offline_access"]);
        metadata.scopes_supported = ["openid", "groups", "email"].map(str::to_owned).into();
        assert_eq!(scopes(&[], &metadata), ["openid", "email", "groups"]);
        assert_eq!(scopes(&["roles".to_owned(), "openid".to_owned()], &metadata), ["openid", "roles"]);
    }
}
