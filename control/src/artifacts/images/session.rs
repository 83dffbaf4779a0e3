//! Requests to one repository of a registry: redirects, and Docker's token authentication.

use super::client::{Answer, Client};
use super::reference::Reference;
use atoll_model::OrgName;
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use serde_json::Value;
use std::collections::HashMap;
use std::time::SystemTime;

/// Maximum redirects: registries lead to mirrors, to renamed repositories, and to storage services.
const REDIRECTS_MAX: usize = 5;
/// How much of a registry's own message is shown.
const MESSAGE_CHARS_MAX: usize = 200;

/// A user of a registry.
#[derive(Clone)]
pub(super) struct Login {
    pub org: OrgName,
    pub user: String,
    pub password: String,
    /// The secret that has the password.
    pub secret: String,
}

/// Why an image is not pinned. The texts are for its owner.
#[derive(Debug, thiserror::Error)]
pub(super) enum RegistryError {
    /// The registry does not have it in a form that can be used, or refuses the request.
    #[error("{0}")]
    Refused(String),
    /// The registry does not accept the credentials.
    #[error("{0}")]
    Unauthorized(String),
    /// The registry can't be reached, fails or is overloaded, also after retries.
    #[error("{0}")]
    Unavailable(String),
}

/// The requests for one image. Tokens end with it, so that they never serve anybody else.
pub(super) struct Session<'a> {
    client: &'a Client,
    pub reference: &'a Reference,
    pub login: Option<Login>,
    /// The value of `Authorization` for each origin that has asked for one.
    authorizations: HashMap<Origin, HeaderValue>,
}

/// Host and port. The scheme is always `https`.
type Origin = (String, u16);

impl<'a> Session<'a> {
    pub(super) fn new(client: &'a Client, reference: &'a Reference, login: Option<Login>) -> Self {
        Self { client, reference, login, authorizations: HashMap::new() }
    }

    /// Asks for something of the repository, and signs in where a server wants that.
    pub(super) async fn request(
        &mut self,
        method: Method,
        path: &str,
        accept: &'static str,
    ) -> Result<Answer, RegistryError> {
        let url = format!("https://{}/v2/{}/{path}", self.reference.authority(), self.reference.repository);
        let mut url: Uri = url.parse().map_err(|_| self.unusable("the registry's name is not valid"))?;
        let (registry, mut has_signed_in, mut redirects) = (origin(&url), false, 0);
        loop {
            let mut fields = HeaderMap::from_iter([(header::ACCEPT, HeaderValue::from_static(accept))]);
            // Outside the API is a storage service, which refuses a signed URL that comes with a token too.
            if has_signed_in || url.path().starts_with("/v2/") {
                fields.extend(
                    self.authorizations
                        .get(&origin(&url))
                        .map(|value| (header::AUTHORIZATION, value.clone())),
                );
            }
            let answer = self.send(method.clone(), &url, fields).await?;
            match answer.status.as_u16() {
                200 => return Ok(answer),
                // Also with a token: it may have expired, or be for the repository that has redirected.
                401 if !has_signed_in => {
                    let value = self.sign_in(&answer.fields, origin(&url) == registry).await?;
                    self.authorizations.insert(origin(&url), value);
                    has_signed_in = true;
                }
                301..=303 | 307 | 308 if redirects < REDIRECTS_MAX => {
                    url = target(&url, &answer.fields)
                        .ok_or_else(|| self.unusable("it redirects to no valid URL"))?;
                    (has_signed_in, redirects) = (false, redirects + 1);
                }
                301..=303 | 307 | 308 => return Err(self.unusable("it redirects too often")),
                404 => return Err(RegistryError::Refused(format!("there is no image `{}`", self.reference))),
                _ => return Err(self.failure(&answer)),
            }
        }
    }

    async fn send(&self, method: Method, url: &Uri, fields: HeaderMap) -> Result<Answer, RegistryError> {
        self.client
            .send(method, url, fields)
            .await
            .map_err(|error| RegistryError::Unavailable(self.failed(&error.to_string())))
    }

    /// Returns what to send as `Authorization`. Only the registry that the user has named decides where the password goes.
    async fn sign_in(&self, fields: &HeaderMap, is_registry: bool) -> Result<HeaderValue, RegistryError> {
        let unauthorized = || RegistryError::Unauthorized(self.advice());
        let basic = self.login.as_ref().filter(|_| is_registry).and_then(|login| {
            let pair = format!("{}:{}", login.user, login.password);
            secret(&format!("Basic {}", data_encoding::BASE64.encode(pair.as_bytes())))
        });
        let mut challenges =
            fields.get_all(header::WWW_AUTHENTICATE).iter().filter_map(|value| value.to_str().ok());
        let Some(bearer) = challenges.find_map(|text| parameters(text, "bearer")) else {
            return basic.ok_or_else(unauthorized);
        };
        let url = token_url(&bearer, &self.reference.repository);
        let url = url.ok_or_else(|| self.unusable("it does not say where to sign in"))?;
        let fields = basic.map(|value| (header::AUTHORIZATION, value)).into_iter().collect();
        let answer = self.send(Method::GET, &url, fields).await?;
        if !answer.status.is_success() {
            return Err(self.failure(&answer));
        }
        let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        let token = ["token", "access_token"]
            .into_iter()
            .filter_map(|name| body[name].as_str())
            .find(|token| !token.is_empty());
        token
            .and_then(|token| secret(&format!("Bearer {token}")))
            .ok_or_else(|| self.unusable("it gives no valid token"))
    }

    fn failure(&self, answer: &Answer) -> RegistryError {
        let (status, message) = (answer.status, message(&answer.body));
        let answered = |more: &str| self.failed(&format!("it answered {status}{message}{more}"));
        match status {
            StatusCode::UNAUTHORIZED => RegistryError::Unauthorized(self.advice()),
            StatusCode::FORBIDDEN => RegistryError::Refused(format!("{}{message}", self.advice())),
            StatusCode::TOO_MANY_REQUESTS => {
                let wait = atoll_http_client::retry_after(&answer.fields, SystemTime::now());
                let when = wait.map_or_else(|| "later".to_owned(), |wait| format!("in {} s", wait.as_secs()));
                let or = if self.login.is_some() {
                    ""
                } else {
                    ", or give the image a `user`, who has a quota of their own"
                };
                RegistryError::Unavailable(answered(&format!("; deploy again {when}{or}")))
            }
            StatusCode::NOT_IMPLEMENTED => RegistryError::Refused(answered("")),
            _ if status.is_server_error() => RegistryError::Unavailable(answered("")),
            _ => RegistryError::Refused(answered("")),
        }
    }

    /// The registry's answer makes no sense.
    pub(super) fn unusable(&self, what: &str) -> RegistryError {
        RegistryError::Refused(self.failed(what))
    }

    fn failed(&self, what: &str) -> String {
        format!(
            "the registry {} can't say which image `{}` is: {what}",
            self.reference.shown_registry(),
            self.reference
        )
    }

    fn advice(&self) -> String {
        match &self.login {
            Some(login) => format!(
                "the registry {} does not let the user `{}` have `{}`: check the name, and the password in the secret `{}`",
                self.reference.shown_registry(),
                login.user,
                self.reference,
                login.secret
            ),
            None => format!(
                "`{}` does not exist, or is private: then write `image = {{ name = …, user = …, password = {{ secret = … }} }}`",
                self.reference
            ),
        }
    }
}

fn origin(url: &Uri) -> Origin {
    (url.host().unwrap_or_default().to_ascii_lowercase(), url.port_u16().unwrap_or(443))
}

/// The registry's own words in an error response, in parentheses; empty without any.
fn message(body: &[u8]) -> String {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let mut messages =
        body["errors"].as_array().into_iter().flatten().filter_map(|error| error["message"].as_str());
    let shown = |text: &str| text.trim().escape_debug().take(MESSAGE_CHARS_MAX).collect::<String>();
    messages.find(|text| !text.is_empty()).map(|text| format!(" ({})", shown(text))).unwrap_or_default()
}

/// Where a bearer challenge says that a token is to be had.
fn token_url(challenge: &[(String, String)], repository: &str) -> Option<Uri> {
    let value = |name: &str| {
        challenge
            .iter()
            .find(|(key, value)| key == name && !value.is_empty())
            .map(|(_, value)| value.as_str())
    };
    let (realm, own_scope) = (value("realm")?, format!("repository:{repository}:pull"));
    let scopes = value("scope").unwrap_or(&own_scope).split_whitespace().map(|scope| ("scope", scope));
    let pairs = value("service").map(|name| ("service", name)).into_iter().chain(scopes);
    let query: Vec<String> = pairs.map(|(name, value)| format!("{name}={}", escaped(value))).collect();
    let separator = if realm.contains('?') { '&' } else { '?' };
    format!("{realm}{separator}{}", query.join("&")).parse().ok()
}

fn secret(text: &str) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_str(text).ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// Where a redirect leads (RFC 3986, section 5.2).
fn target(from: &Uri, fields: &HeaderMap) -> Option<Uri> {
    let to = fields.get(header::LOCATION)?.to_str().ok()?;
    let (path, query) = to.split_at(to.find('?').unwrap_or(to.len()));
    if to.starts_with("//") {
        return format!("https:{to}").parse().ok();
    } else if path.contains("://") {
        return to.parse().ok();
    }
    let folder = if path.starts_with('/') { "" } else { from.path().rsplit_once('/')?.0 };
    let joined = if path.is_empty() {
        from.path().to_owned()
    } else {
        format!("{folder}/{}", path.strip_prefix('/').unwrap_or(path))
    };
    let mut segments = Vec::new();
    for segment in joined.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => segments.truncate(segments.len().saturating_sub(1)),
            _ => segments.push(segment),
        }
    }
    format!("https://{}/{}{query}", from.authority()?, segments.join("/")).parse().ok()
}

fn escaped(text: &str) -> String {
    let escape = |b: u8| match b {
        b if b.is_ascii_alphanumeric() || b"-._~".contains(&b) => char::from(b).to_string(),
        b => format!("%{b:02X}"),
    };
    text.bytes().map(escape).collect()
}

/// The parameters of the challenge with this scheme. One field may have several: `Basic realm="…", Bearer realm="…"`.
fn parameters(mut rest: &str, scheme: &str) -> Option<Vec<(String, String)>> {
    let mut found = None::<Vec<_>>;
    while let Some((before, after)) = rest.split_once('=') {
        let (value, next) = match after.trim_start().strip_prefix('"') {
            Some(quoted) => quoted.split_once('"')?,
            None => after.split_once(',').unwrap_or((after, "")),
        };
        let mut words = before.rsplit([' ', ',']).filter(|word| !word.is_empty());
        let name = words.next()?.to_ascii_lowercase();
        match words.next() {
            Some(_) if found.is_some() => break,
            Some(begins) if begins.eq_ignore_ascii_case(scheme) => found = Some(Vec::new()),
            _ => {}
        }
        if let Some(all) = &mut found {
            all.push((name, value.trim().to_owned()));
        }
        rest = next;
    }
    found
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn challenges_are_read() {
        let text = r#"Bearer realm="https://a.b/token",service="a,b", scope="repository:x:pull",error=none"#;
        let found = parameters(text, "bearer").unwrap();
        let found: Vec<(&str, &str)> = found.iter().map(|(a, b)| (a.as_str(), b.as_str())).collect();
        let scope = ("scope", "repository:x:pull");
        assert_eq!(found, [("realm", "https://a.b/token"), ("service", "a,b"), scope, ("error", "none")]);
        assert_eq!(parameters("Basic realm=\"x\"", "bearer"), None);
        for (challenge, query) in [
            (
                r#"Basic realm="x", Bearer realm="https://a.b/t", Other scope="y""#,
                "scope=repository%3Aa%2Fb%3Apull",
            ),
            (r#"Negotiate, bearer realm = "https://a.b/t",service="",scope="c d""#, "scope=c&scope=d"),
        ] {
            let url = token_url(&parameters(challenge, "bearer").unwrap(), "a/b").unwrap();
            assert_eq!(url.to_string(), format!("https://a.b/t?{query}"));
        }
    }

    #[test]
    fn redirects_may_be_relative() {
        let from: Uri = "https://a.b:5000/v2/x".parse().unwrap();
        let to = |to: &str| {
            let fields = [(header::LOCATION, HeaderValue::from_str(to).unwrap())].into_iter().collect();
            target(&from, &fields).map(|uri| uri.to_string())
        };
        assert_eq!(to("/y?z").as_deref(), Some("https://a.b:5000/y?z"));
        assert_eq!(to("https://c.d/y").as_deref(), Some("https://c.d/y"));
        assert_eq!(to("//c.d/y").as_deref(), Some("https://c.d/y"));
        assert_eq!(to("y?from=https://c.d/..").as_deref(), Some("https://a.b:5000/v2/y?from=https://c.d/.."));
        assert_eq!(to("../../y/./z").as_deref(), Some("https://a.b:5000/y/z"));
        assert_eq!(to("?y").as_deref(), Some("https://a.b:5000/v2/x?y"));
    }
}
