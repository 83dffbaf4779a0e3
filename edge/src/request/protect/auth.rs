//! Authenticates a request by the ways in that its rule has, and tells the instance who has come.

mod forward;
pub(super) mod sign_in;

use super::check::{CheckContext, CheckResult, Refusal};
use crate::protection::auth::Auth;
use crate::protection::offload::NO_TURN;
use crate::protection::rules::{HostRules, Rule};
use crate::protection::secrets::ParsedSecret;
use crate::request::context::RequestContext;
use crate::request::plain::to_https;
use crate::tls::host_settings::VerifiedClient;
use atoll_auth::{COOKIE_PREFIX, SCOPED_COOKIE_PREFIX, TokenError, User, fits};
use atoll_model::protection::Claims;
use atoll_model::{Reason, SecretName};
use atoll_process::clock::unix_ms;
use atoll_proxy::Exchange;
use atoll_routing::condition::cookies;
use http::header::{AUTHORIZATION, COOKIE, HeaderMap, HeaderName, HeaderValue, WWW_AUTHENTICATE};
use std::pin::pin;
use std::sync::Arc;

/// Edges of every version remove `X-Forwarded-*` from what clients send.
pub(crate) const USER: HeaderName = HeaderName::from_static("x-forwarded-user");
pub(crate) const EMAIL: HeaderName = HeaderName::from_static("x-forwarded-email");
const METHOD: HeaderName = HeaderName::from_static("x-forwarded-auth");
const CLAIMS: HeaderName = HeaderName::from_static("x-forwarded-claims");
const API_KEY: HeaderName = HeaderName::from_static("x-api-key");

/// A request extension: who has come. Such a request bypasses the cache.
#[derive(Debug, Clone)]
pub(crate) struct AuthenticatedUser {
    /// The way in, by its key in the manifest.
    method: &'static str,
    pub(crate) user: Option<Arc<User>>,
    /// The field with a password or a key, which the instance need not see.
    credentials: Option<HeaderName>,
    /// What a service that has decided tells the instance.
    pub(crate) fields: HeaderMap,
}

impl AuthenticatedUser {
    pub(crate) fn by(method: &'static str, user: Option<Arc<User>>) -> Self {
        Self { method, user, credentials: None, fields: HeaderMap::new() }
    }

    pub(crate) fn hide_credentials(&self, fields: &mut HeaderMap) {
        self.credentials.iter().for_each(|name| drop(fields.remove(name)));
    }

    /// Tells the instance, once the client's own claims are removed.
    pub(crate) fn describe(self, fields: &mut HeaderMap) {
        self.hide_credentials(fields);
        fields.insert(METHOD, HeaderValue::from_static(self.method));
        if let Some(user) = &self.user {
            for (name, text) in
                [(USER, user.text("sub")), (EMAIL, user.text("email")), (CLAIMS, Some(user.encoded().into()))]
            {
                // Parsers drop white space around a value, which would make `admin ` another user.
                let value = text
                    .filter(|text| text.trim() == text)
                    .and_then(|text| HeaderValue::from_bytes(text.as_bytes()).ok());
                fields.extend(value.map(|value| (name, value)));
            }
        }
        fields.extend(self.fields);
    }
}

/// Authenticates a request; `None` if no rule wants that. One that can be read in several ways must satisfy the rules of all.
pub(crate) async fn authenticate(
    check: &CheckContext<'_>,
    rules: &HostRules,
    exchange: &Exchange,
    context: &mut RequestContext,
) -> CheckResult<Option<AuthenticatedUser>> {
    let (facts, mut first) = (check.facts(exchange), None);
    for rule in rules.auth.deciding(check.domain, &facts).filter(|rule| !rule.does.spec.open) {
        if exchange.connection.tls.is_none() {
            // No client is asked for credentials in the clear.
            let mut refusal = Refusal::new(Reason::Unauthenticated, &rule.name, "plain HTTP");
            refusal.response = to_https(&check.worker.shared, check.host.name(), exchange);
            return Err(refusal);
        }
        first = first.or(Some(Attempt { check, rules, rule, exchange }.run(context).await?));
    }
    Ok(first)
}

/// A request before one rule.
pub(crate) struct Attempt<'a> {
    pub(crate) check: &'a CheckContext<'a>,
    pub(crate) rules: &'a HostRules,
    pub(crate) rule: &'a Rule<Auth>,
    pub(crate) exchange: &'a Exchange,
}

/// What one way in says; `None` if the rule does not have it, or the request has no such credentials.
pub(crate) type MethodResult = CheckResult<Option<AuthenticatedUser>>;

impl Attempt<'_> {
    async fn run(&self, context: &mut RequestContext) -> CheckResult<AuthenticatedUser> {
        let mut gravest: Option<Box<Refusal>> = None;
        let is_grave = |refusal: &Refusal| refusal.reason != Some(Reason::Unauthenticated);
        let mut known = |tried: MethodResult| {
            tried.unwrap_or_else(|refusal| {
                gravest = gravest.take().filter(|earlier| is_grave(earlier)).or(Some(refusal));
                None
            })
        };
        let mut found = known(self.by_certificate()).or_else(|| known(self.by_key()));
        if found.is_none() {
            found = known(self.by_password().await);
        }
        if found.is_none() {
            found = known(context.await_authentication(pin!(self.by_token())).await)
                .or_else(|| known(sign_in::by_session(self)));
        }
        let Auth { spec, sign_in, .. } = &self.rule.does;
        match (found, &spec.forward, gravest, sign_in) {
            (Some(found), ..) => Ok(found),
            (_, Some(service), ..) => Box::pin(forward::ask(self, service, context)).await,
            (_, _, Some(refusal), _) if is_grave(&refusal) => Err(refusal),
            (.., Some(sign_in)) if is_navigation(self.exchange) => {
                Err(context.await_authentication(Box::pin(sign_in::begin(sign_in, self))).await?)
            }
            (_, _, refusal, _) => Err(self.challenge(refusal)),
        }
    }

    pub(crate) fn refusal(&self, reason: Reason, detail: impl Into<String>) -> Box<Refusal> {
        Refusal::new(reason, &self.rule.name, detail)
    }

    /// Reads a secret of the app.
    pub(crate) fn secret<'s, T>(
        &'s self,
        name: &SecretName,
        read: impl FnOnce(&'s ParsedSecret) -> Result<T, String>,
    ) -> CheckResult<T> {
        let found = self.check.snapshot.protection.secret(self.check.own, &self.rules.app.name, name);
        found.and_then(read).map_err(|why| self.refusal(Reason::CheckUnavailable, why))
    }

    /// Lets a verified user in who has the claims.
    pub(crate) fn with_claims(&self, method: &'static str, user: Arc<User>, wanted: &Claims) -> MethodResult {
        match user.lacks(wanted) {
            Some(name) => {
                let who = user.text("sub").unwrap_or_default();
                Err(self.refusal(
                    Reason::AccessDenied,
                    format!("the claim `{name}` of `{who:.100}` has no wanted value"),
                ))
            }
            None => Ok(Some(AuthenticatedUser::by(method, Some(user)))),
        }
    }

    /// What follows a scheme in `Authorization`.
    fn authorization(&self, scheme: &str) -> Option<&str> {
        let (named, rest) =
            only(self.exchange.request.headers().get_all(AUTHORIZATION))?.to_str().ok()?.split_once(' ')?;
        named.eq_ignore_ascii_case(scheme).then(|| rest.trim())
    }

    fn by_certificate(&self) -> MethodResult {
        let patterns = &self.rule.does.spec.client_cert;
        let client =
            self.exchange.request.extensions().get::<VerifiedClient>().filter(|_| !patterns.is_empty());
        let Some(subject) = client.and_then(|client| client.subject.as_deref()) else { return Ok(None) };
        if !patterns.iter().any(|pattern| fits(pattern, subject)) {
            return Err(
                self.refusal(Reason::AccessDenied, format!("`client_cert` does not have `{subject:.200}`"))
            );
        }
        Ok(Some(AuthenticatedUser::by("client_cert", Some(Arc::new(User::named(subject))))))
    }

    fn by_key(&self) -> MethodResult {
        let Some(spec) = &self.rule.does.spec.api_key else { return Ok(None) };
        let name = spec.header.as_ref().and_then(|name| name.parse().ok()).unwrap_or(API_KEY);
        let in_field =
            only(self.exchange.request.headers().get_all(&name)).map(|key| (key.as_bytes(), name.clone()));
        let bearer = self.authorization("bearer").map(|key| (key.as_bytes(), AUTHORIZATION));
        let found = if name == AUTHORIZATION {
            bearer.or(in_field)
        } else {
            in_field.or_else(|| bearer.filter(|_| spec.header.is_none()))
        };
        let Some((key, field)) = found else { return Ok(None) };
        let user = self.secret(&spec.secret, ParsedSecret::keys)?.find(key);
        let user = user.ok_or_else(|| self.refusal(Reason::Unauthenticated, "the API key is not known"))?;
        Ok(Some(AuthenticatedUser {
            credentials: Some(field),
            ..AuthenticatedUser::by("api_key", Some(user))
        }))
    }

    async fn by_password(&self) -> MethodResult {
        let Some((spec, pair)) = self.rule.does.spec.basic.as_ref().zip(self.authorization("basic")) else {
            return Ok(None);
        };
        let user = match self.secret(&spec.secret, ParsedSecret::passwords)?.check(pair) {
            atoll_auth::PasswordCheck::Done(user) => user,
            atoll_auth::PasswordCheck::Slow(slow) => {
                let checked = self.check.own.hashing.run(self.check.org, || slow.run()).await;
                checked.map_err(|reason| self.refusal(reason, NO_TURN))?
            }
        };
        let user =
            user.ok_or_else(|| self.refusal(Reason::Unauthenticated, "the name or the password is wrong"))?;
        Ok(Some(AuthenticatedUser {
            credentials: Some(AUTHORIZATION),
            ..AuthenticatedUser::by("basic", Some(user))
        }))
    }

    async fn by_token(&self) -> MethodResult {
        let Some((spec, issuer)) = self.rule.does.spec.jwt.as_ref().zip(self.rule.does.issuer.as_ref())
        else {
            return Ok(None);
        };
        let facts = self.check.facts(self.exchange);
        let in_cookie = spec.cookie.as_ref().and_then(|name| only(cookies(name, &facts)));
        let token = self.authorization("bearer").or_else(|| str::from_utf8(in_cookie.as_deref()?).ok());
        let Some(token) = token else { return Ok(None) };
        match issuer.verify(token, &spec.audience, unix_ms()).await {
            Ok(user) => {
                let verdict = self.with_claims("jwt", user, &spec.claims);
                verdict
                    .map_err(|refusal| refusal.with(WWW_AUTHENTICATE, "Bearer error=\"insufficient_scope\""))
            }
            Err(why @ TokenError::NoKeys(_)) => Err(self.refusal(Reason::CheckUnavailable, why.to_string())),
            Err(why) => {
                let told = format!("Bearer error=\"invalid_token\", error_description=\"{why}\"");
                Err(self
                    .refusal(Reason::Unauthenticated, format!("the token is refused: {why}"))
                    .with(WWW_AUTHENTICATE, told))
            }
        }
    }

    /// Names the ways in; a 401 needs at least one (RFC 9110, section 15.5.2).
    fn challenge(&self, refusal: Option<Box<Refusal>>) -> Box<Refusal> {
        let mut refusal = refusal.unwrap_or_else(|| self.refusal(Reason::Unauthenticated, "no credentials"));
        let (spec, app) = (&self.rule.does.spec, self.rules.app.name.rsplit('/').next().unwrap_or_default());
        if refusal.fields.is_empty() && (spec.basic.is_none() || spec.jwt.is_some() || spec.api_key.is_some())
        {
            refusal = refusal.with(WWW_AUTHENTICATE, format!("Bearer realm=\"{app}\""));
        }
        if let Some(basic) = &spec.basic {
            let realm = basic.realm.as_deref().unwrap_or(app);
            refusal = refusal.with(WWW_AUTHENTICATE, format!("Basic realm=\"{realm}\", charset=\"UTF-8\""));
            // Some clients look only at the first one.
            refusal.fields.reverse();
        }
        refusal
    }
}

/// The only value. Of several, the instance might read one that was not verified.
fn only<T>(values: impl IntoIterator<Item = T>) -> Option<T> {
    let mut values = values.into_iter();
    values.next().filter(|_| values.next().is_none())
}

/// Whether a browser asks for a page, so that it can be shown another one first.
pub(crate) fn is_navigation(exchange: &Exchange) -> bool {
    let has = |name, part| {
        exchange.request.headers().get(name).map(|value| value.to_str().is_ok_and(|text| text.contains(part)))
    };
    exchange.request.method() == http::Method::GET
        && has("sec-fetch-mode", "navigate").or_else(|| has("accept", "text/html")) == Some(true)
}

/// Removes the edge's own cookies, and the fields that only a deciding service may set. Also on paths that need no
/// credentials: the instance can't tell which do.
pub(crate) fn scrub(rules: &HostRules, domain: &str, fields: &mut HeaderMap) {
    for service in rules.auth.of(domain).filter_map(|rule| rule.does.spec.forward.as_ref()) {
        forward::remove_forged(&service.headers, fields);
    }
    let pairs = || {
        fields
            .get_all(COOKIE)
            .iter()
            .flat_map(|line| line.as_bytes().split(|b| *b == b';'))
            .map(<[u8]>::trim_ascii)
    };
    let is_own = |pair: &[u8]| {
        [COOKIE_PREFIX, SCOPED_COOKIE_PREFIX].iter().any(|prefix| pair.starts_with(prefix.as_bytes()))
    };
    if pairs().any(is_own) {
        let others =
            pairs().filter(|pair| !is_own(pair) && !pair.is_empty()).collect::<Vec<_>>().join(&b"; "[..]);
        fields.remove(COOKIE);
        fields.extend(
            HeaderValue::try_from(others).ok().filter(|line| !line.is_empty()).map(|line| (COOKIE, line)),
        );
    }
}
