//! Identifies the caller by a bearer token and checks its permission. The store keeps only the tokens' SHA-256.

mod scope;
mod suspension;

pub(super) use crate::state::tokens::{hash, new_token};
pub(super) use scope::{check_invitation, has_app};

use super::operation::{Operation, RequiredRole};
use super::{Api, Problem};
use crate::state::caller::{AuditedRequest, Caller};
use crate::state::store::objects::{ApiToken, ClientKind};
use crate::state::store::{Change, Store};
use atoll_api_types::browser::websocket_bearer;
use atoll_model::OrgName;
use atoll_process::clock::unix_ms;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use data_encoding::HEXLOWER;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use std::sync::Arc;
use std::time::Duration;

/// Maximum time for a call, except for uploads.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(25);
const TOKEN_TEXT_MAX: usize = 256;
const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
const REQUEST_ID_BYTES_MAX: usize = 128;
/// Maximum length of an object's name in logs.
const OBJECT_BYTES_MAX: usize = 256;

/// Runs before every handler: checks the token, its role and the query parameters, and passes the caller on to the
/// handler.
#[tracing::instrument(name = "api", skip_all, fields(method = %operation.method, route = operation.template, request_id))]
pub(super) async fn guard(
    State((api, operation)): State<(Api, Arc<Operation>)>,
    mut request: Request,
    next: Next,
) -> Response {
    let id = request_id(request.headers());
    tracing::Span::current().record("request_id", &id);
    let mut response = match admit(&api, &operation, &request, &id) {
        Ok(None) => answer(request, next, longest(&operation)).await,
        Ok(Some(caller)) => {
            request.extensions_mut().insert(caller.clone());
            let response = answer(request, next, longest(&operation)).await;
            // Handlers check more: whether the caller may use another organization or create a token of a higher role.
            if response.status() == StatusCode::FORBIDDEN {
                forbidden(&api, &operation, &caller);
            }
            if operation.method != Method::GET && response.status().is_success() {
                super::audit_calls::unless_settled(&api, &caller, response.status()).await;
            }
            response
        }
        Err(refused) => refused.into_response(),
    };
    if let Ok(id) = HeaderValue::from_str(&id) {
        response.headers_mut().insert(REQUEST_ID, id);
    }
    response
}

fn admit(api: &Api, operation: &Operation, request: &Request, id: &str) -> Result<Option<Caller>, Problem> {
    let caller = match operation.least.role() {
        None => None,
        Some(role) => {
            let caller = caller(api, operation, request, id).ok_or_else(|| {
                api.metrics.unauthorized.inc();
                Problem::unauthorized()
            })?;
            if caller.role < role {
                forbidden(api, operation, &caller);
                return Err(Problem::role_needed(role, &caller.name, caller.role));
            }
            if !scope::allows(&api.store, &caller, operation, request.uri().query().unwrap_or_default()) {
                forbidden(api, operation, &caller);
                return Err(Problem::not_of_app(&caller.name, &caller.apps));
            }
            suspension::check(&api.store, &caller.org, operation)?;
            Some(caller)
        }
    };
    api.metrics.requests.inc();
    known_parameters(operation, request.uri().query().unwrap_or_default())?;
    check_not_replaced(api, operation)?;
    Ok(caller)
}

/// Refuses changes that would have no effect where the apps now run. The settings can still name another bucket.
fn check_not_replaced(api: &Api, operation: &Operation) -> Result<(), Problem> {
    let is_change = operation.method != Method::GET
        && !matches!(operation.least, RequiredRole::Anyone | RequiredRole::Read)
        && operation.template != "/v1/platform/settings";
    let message = is_change.then(|| api.lease_status().replacement()).flatten();
    message
        .map_or(Ok(()), |message| Err(Problem::conflict("replaced", "This platform was replaced", message)))
}

fn forbidden(api: &Api, operation: &Operation, caller: &Caller) {
    api.metrics.forbidden.inc();
    let (method, path) = (&operation.method, &operation.template);
    let (by, token, object) = (&caller.name, &caller.token, &caller.asked.object);
    let (role, least, request_id) =
        (caller.role.as_str(), operation.least.as_str(), &caller.asked.request_id);
    tracing::warn!(
        %method, path, object, org = %caller.org, by, token, role, least, request_id,
        "a request was refused: the token's role may not do it"
    );
}

/// Rejects unknown query parameters, so that a caller notices a typo.
fn known_parameters(operation: &Operation, query: &str) -> Result<(), Problem> {
    let names = query.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split('=').next());
    for name in names.flatten() {
        if operation.query.iter().any(|known| known == name) {
            continue;
        }
        let known = match operation.query.as_slice() {
            [] => "there are none here".to_owned(),
            known => format!("there are {}", known.join(", ")),
        };
        let name: String = name.chars().take(64).collect();
        let detail = format!("there is no query parameter `{}`; {known}", name.escape_debug());
        return Err(Problem::new(
            StatusCode::BAD_REQUEST,
            "unknown-parameter",
            "Unknown query parameter",
            detail,
        ));
    }
    Ok(())
}

/// Maximum time until the request's body is read and the answer begins. The upload of a bundle's file gets more time;
/// its handler gives up when no bytes arrive.
fn longest(operation: &Operation) -> Duration {
    if operation.template == super::operation::CONTENT_PATH {
        super::operation::UPLOAD_TIMEOUT
    } else {
        ANSWER_TIMEOUT
    }
}

/// Bounds the time until the answer begins. A stream may continue after that without limit.
async fn answer(request: Request, next: Next, longest: Duration) -> Response {
    match tokio::time::timeout(longest, next.run(request)).await {
        Ok(response) => response,
        Err(_elapsed) => {
            let detail = "the request took too long: its body did not arrive, or the store is stuck";
            Problem::new(StatusCode::REQUEST_TIMEOUT, "timeout", "The request took too long", detail)
                .into_response()
        }
    }
}

fn caller(api: &Api, operation: &Operation, request: &Request, id: &str) -> Option<Caller> {
    let text = bearer(request.headers()).filter(|text| text.len() <= TOKEN_TEXT_MAX)?;
    let stored = token_of(api, text)
        .filter(|token| token.client == ClientKind::Program || scope::is_of_dashboard(operation))?;
    let (object, app) = named(&operation.template, request.uri().path());
    let asked = AuditedRequest::new(
        id.to_owned(),
        operation.method.to_string(),
        operation.template.clone(),
        object,
        app,
    );
    Some(Caller::of(&stored, Arc::new(asked)))
}

fn bearer(headers: &HeaderMap) -> Option<&str> {
    let Some(value) = headers.get(header::AUTHORIZATION) else {
        return websocket_bearer(headers.get(header::SEC_WEBSOCKET_PROTOCOL)?.to_str().ok()?);
    };
    let (scheme, text) = value.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| text.trim())
}

/// The stored token, if it is valid. Notes its use.
pub(super) fn token_of(api: &Api, text: &str) -> Option<ApiToken> {
    // Tokens are looked up by hash, so timing reveals nothing about them.
    let stored = api.store.get::<ApiToken>(&format!("{}/{}", org_of(text)?, hash(text.as_bytes())))?;
    let now_ms = unix_ms();
    if has_ended(&stored, now_ms) {
        return None;
    }
    api.uses.note(&api.store, &stored, now_ms);
    Some(stored)
}

/// Extracts the organization from `atoll_<organization>_<secret>`. The first tokens had no organization in them; they
/// belong to the default one.
fn org_of(token: &str) -> Option<OrgName> {
    match token.strip_prefix("atoll_").and_then(|rest| rest.split_once('_')) {
        Some((org, _secret)) => org.parse().ok(),
        None => Some(OrgName::default_org()),
    }
}

/// Returns the values of the path's parameters, and which of them is an app.
fn named(template: &str, path: &str) -> (String, Option<String>) {
    let (mut object, mut app) = (String::new(), None);
    for (pattern, segment) in template.split('/').zip(path.split('/')) {
        let Some(name) = pattern.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')) else { continue };
        let segment: String = segment.chars().take(OBJECT_BYTES_MAX).collect();
        if !object.is_empty() {
            object.push('/');
        }
        object.push_str(&segment);
        if name == "app" {
            app = Some(segment);
        }
    }
    (object, app)
}

fn request_id(headers: &HeaderMap) -> String {
    let allowed = |b: u8| b.is_ascii_alphanumeric() || b"._-".contains(&b);
    let own = headers.get(&REQUEST_ID).and_then(|value| value.to_str().ok());
    let good = |id: &&str| (1..=REQUEST_ID_BYTES_MAX).contains(&id.len()) && id.bytes().all(allowed);
    own.filter(good).map_or_else(|| HEXLOWER.encode(&rand::random::<[u8; 16]>()), str::to_owned)
}

fn has_ended(token: &ApiToken, now_ms: u64) -> bool {
    token.expires_ms.is_some_and(|expires_ms| now_ms >= expires_ms)
}

/// Whether a caller's token is still valid. Streams check this repeatedly: the token may be revoked while they run, and
/// a new organization may have taken over the name.
pub(super) fn is_good(store: &Store, caller: &Caller) -> bool {
    if let Some(session) = &caller.session {
        return crate::people::sessions::is_live(store, &caller.org, session, caller.role, unix_ms());
    }
    let stored = store.get::<ApiToken>(&format!("{}/{}", caller.org, caller.hash));
    stored.is_some_and(|token| !has_ended(&token, unix_ms()))
}

/// Checks the caller's token again inside the change, since it may have been revoked after the request began.
pub(super) fn still_valid(change: &Change<'_>, caller: &Caller) -> Result<(), Problem> {
    let stored = change.get::<ApiToken>(&format!("{}/{}", caller.org, caller.hash));
    match stored.filter(|token| !has_ended(token, unix_ms())) {
        Some(_) => Ok(()),
        None => Err(Problem::unauthorized()),
    }
}
