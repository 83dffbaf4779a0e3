//! Runs changes. One store transaction holds the change, its entry in the audit log, and the answer that is kept for
//! the idempotency key.

use super::auth::{hash, still_valid};
use super::{Api, Problem};
use crate::apps::Caller;
use crate::state::store::objects::Idempotency;
use crate::state::store::{Change, StoreError};
use atoll_model::OrgName;
use atoll_process::clock::unix_ms;
use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;

const KEY_HEADER: &str = "idempotency-key";
const KEY_BYTES_MAX: usize = 128;
const KEPT_MS: u64 = 24 * 3_600 * 1_000;
/// Maximum answers that are kept. Beyond that, the organization with the most loses its oldest.
const KEPT_MAX: usize = 10_000;

/// A request for a change. Method, URI and body distinguish a repetition from another request with the same idempotency
/// key.
#[derive(Debug)]
pub(super) struct ChangeRequest {
    pub(super) caller: Caller,
    pub(super) method: Method,
    pub(super) body: Bytes,
    pub(super) headers: HeaderMap,
    uri: Uri,
    /// Whether the body has a secret.
    has_secret: bool,
}

impl ChangeRequest {
    /// Says that the body has a secret. Not even its hash is stored then, since short secrets can be guessed from it.
    pub(super) fn with_secret(self) -> Self {
        Self { has_secret: true, ..self }
    }
}

impl<S: Send + Sync> FromRequest<S> for ChangeRequest {
    type Rejection = Response;

    async fn from_request(request: Request, state: &S) -> Result<Self, Response> {
        let (mut parts, body) = request.into_parts();
        let caller = Extension::<Caller>::from_request_parts(&mut parts, state).await;
        let Extension(caller) = caller.map_err(IntoResponse::into_response)?;
        let (method, headers, uri) = (parts.method.clone(), parts.headers.clone(), parts.uri.clone());
        let body = Bytes::from_request(Request::from_parts(parts, body), state).await;
        let body = body.map_err(IntoResponse::into_response)?;
        Ok(Self { caller, method, body, headers, uri, has_secret: false })
    }
}

/// Runs a change, or returns the answer that is kept for its idempotency key.
pub(super) async fn change<T: Serialize>(
    api: &Api,
    request: ChangeRequest,
    run: impl FnOnce(&mut Change<'_>) -> Result<(StatusCode, T), Problem> + Send + 'static,
) -> Result<Response, Problem> {
    let mutation: Mutation = Box::new(|change| {
        let (status, value) = run(change)?;
        Ok((status, serde_json::to_value(&value).map_err(damaged)?))
    });
    commit(api, request, mutation).await
}

/// A handler's change and its response. It is boxed so that [`commit`] is compiled once, and not for each handler.
type Mutation = Box<dyn FnOnce(&mut Change<'_>) -> Result<(StatusCode, serde_json::Value), Problem> + Send>;

fn damaged(error: serde_json::Error) -> StoreError {
    StoreError::Damaged(error.to_string())
}

async fn commit(api: &Api, request: ChangeRequest, run: Mutation) -> Result<Response, Problem> {
    let key = key(&request.headers)?;
    let has_secret = request.has_secret;
    // What tells requests apart is stored, or else is needed to open the answer.
    let (print, hidden_print) = match (fingerprint(&request), has_secret) {
        (print, false) => (print, String::new()),
        (print, true) => (String::new(), format!(" {print}")),
    };
    let (sealer, caller) = (api.sealer.clone(), request.caller);
    let asked = caller.asked.clone();
    let done = api.store.change(move |change| {
        still_valid(change, &caller)?;
        let Some(key) = key else { return make(change, &caller, run) };
        let org = caller.org.clone();
        // Answers can contain a secret, so they are kept for the token that asked, not for the whole organization.
        let key = format!("{}/{key}", caller.token);
        let purpose = format!("idempotency {org}/{key}{hidden_print}");
        let now_ms = unix_ms();
        let kept = change.get::<Idempotency>(&format!("{org}/{key}")).filter(|kept| kept.expires_ms > now_ms);
        if let Some(kept) = kept {
            if kept.request != print {
                return Err(reused());
            }
            let body = sealer.unseal(&purpose, &kept.sealed_body).map_err(|error| match has_secret {
                true => reused(),
                false => Problem::internal(error.to_string()),
            })?;
            let status = StatusCode::from_u16(kept.status).unwrap_or(StatusCode::OK);
            return Ok((status, body));
        }
        let (status, body) = make(change, &caller, run)?;
        let sealed_body =
            sealer.seal(&purpose, &body).map_err(|error| Problem::internal(error.to_string()))?;
        make_room(change, now_ms);
        let (status_code, expires_ms) = (status.as_u16(), now_ms + KEPT_MS);
        change.put(&Idempotency {
            org,
            key,
            request: print,
            status: status_code,
            sealed_body,
            expires_ms,
        })?;
        Ok((status, body))
    });
    let ((status, body), _revision) = done.await.inspect_err(|problem| {
        if problem.status().is_server_error() {
            api.metrics.store_errors.inc();
        }
    })?;
    // The audit log has an entry, written now or with the first answer.
    asked.settle();
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(response)
}

/// Applies the change and writes its entry in the audit log.
fn make(change: &mut Change<'_>, caller: &Caller, run: Mutation) -> Result<(StatusCode, Vec<u8>), Problem> {
    let (status, value) = run(change)?;
    super::audit_calls::of_call(change, caller, status, &value)?;
    Ok((status, value.to_string().into_bytes()))
}

/// Parses a JSON body. The error says where it is wrong.
pub(super) fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    serde_json::from_slice(body).map_err(|error| match error.classify() {
        serde_json::error::Category::Data => Problem::invalid("body", error.to_string()),
        _ => Problem::bad_request(format!("the body is no JSON: {error}")),
    })
}

/// Removes expired answers.
pub(super) fn sweep(change: &mut Change<'_>, now_ms: u64) {
    for kept in change.list::<Idempotency>("").into_iter().filter(|kept| kept.expires_ms <= now_ms) {
        change.remove::<Idempotency>(&format!("{}/{}", kept.org, kept.key));
    }
}

fn make_room(change: &mut Change<'_>, now_ms: u64) {
    if change.count::<Idempotency>() < KEPT_MAX {
        return;
    }
    sweep(change, now_ms);
    let all = change.list::<Idempotency>("");
    if all.len() < KEPT_MAX {
        return;
    }
    // Removes answers of the organization with the most, so that one busy client can't make the repetitions of others
    // run twice.
    let mut by_org = BTreeMap::<&OrgName, Vec<&Idempotency>>::new();
    for kept in &all {
        by_org.entry(&kept.org).or_default().push(kept);
    }
    let mut most = by_org.into_values().max_by_key(Vec::len).unwrap_or_default();
    most.sort_by_key(|kept| kept.expires_ms);
    for kept in most.iter().take(KEPT_MAX / 10) {
        change.remove::<Idempotency>(&format!("{}/{}", kept.org, kept.key));
    }
}

fn key(headers: &HeaderMap) -> Result<Option<String>, Problem> {
    let Some(value) = headers.get(KEY_HEADER) else { return Ok(None) };
    let allowed = |b: u8| b.is_ascii_alphanumeric() || b"-_.:".contains(&b);
    match value.to_str() {
        Ok(key) if !key.is_empty() && key.len() <= KEY_BYTES_MAX && key.bytes().all(allowed) => {
            Ok(Some(key.to_owned()))
        }
        _ => Err(Problem::bad_request(format!(
            "an Idempotency-Key has 1 to {KEY_BYTES_MAX} of the characters A-Z a-z 0-9 - _ . :"
        ))),
    }
}

fn fingerprint(request: &ChangeRequest) -> String {
    let head = format!("{} {}\n", request.method, request.uri);
    hash(&[head.as_bytes(), &request.body].concat())
}

fn reused() -> Problem {
    Problem::new(
        StatusCode::UNPROCESSABLE_ENTITY,
        "idempotency-key-reused",
        "The idempotency key was used",
        "this Idempotency-Key came with another request before: use a new one for each change",
    )
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::state::store::Store;

    #[tokio::test]
    async fn who_asks_much_pushes_out_own_answers() {
        let folder = tempfile::tempdir().unwrap();
        let (store, _feed) = Store::open(folder.path(), 1).unwrap();
        let kept = |org: &str, n: usize| Idempotency {
            org: org.parse().unwrap(),
            key: format!("token/{n:05}"),
            request: String::new(),
            status: 200,
            sealed_body: String::new(),
            expires_ms: 1_000 + n as u64,
        };
        let filled = store.change(move |change| {
            change.put(&kept("few", 0))?;
            (1..KEPT_MAX).try_for_each(|n| change.put(&kept("much", n)))?;
            make_room(change, 10);
            Ok::<_, StoreError>(())
        });
        filled.await.unwrap();
        assert_eq!(store.tails::<Idempotency>("few/").len(), 1, "it is the oldest of all");
        let much = store.tails::<Idempotency>("much/");
        assert_eq!((much.len(), much[0].as_str()), (KEPT_MAX - 1 - KEPT_MAX / 10, "much/token/01001"));
    }
}
