//! `/hooks/ORG/APP`: the webhook of an app's repository. Its payload is never parsed: a valid signature only makes control
//! ask the repository for the branch's newest commit. So a replayed or late delivery deploys nothing old.

use crate::api::Api;
use crate::apps::sources;
use crate::artifacts::git::credentials::webhook_secret;
use crate::state::store::StoreError;
use crate::state::store::objects::{AppSource, SyncTrigger};
use atoll_model::{AppName, OrgName};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;
use axum::body::Body;
use axum::extract::{Path, State};
use data_encoding::HEXLOWER_PERMISSIVE;
use futures_util::StreamExt;
use http::{HeaderMap, StatusCode};
use std::time::Duration;

/// GitHub's limit for a payload.
const BODY_BYTES_MAX: usize = 25 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

pub(in crate::api) async fn receive(
    State(api): State<Api>,
    Path((org, app)): Path<(String, String)>,
    headers: HeaderMap,
    body: Body,
) -> (StatusCode, &'static str) {
    let tail = org.parse::<OrgName>().ok().zip(app.parse::<AppName>().ok());
    let tail = tail.map(|(org, app)| AppSource::tail(&org, &app)).unwrap_or_default();
    let source = api.store.get::<AppSource>(&tail).filter(|source| source.spec.url.is_some());
    // An unknown app gets the same answer after the same work.
    let secret = source.as_ref().map(|source| webhook_secret(&api.sealer, source)).unwrap_or_default();
    let is_signed = tokio::time::timeout(BODY_TIMEOUT, is_signed(&secret, &headers, body)).await == Ok(true);
    let Some(source) = source.filter(|_| is_signed) else {
        api.metrics.unauthorized.inc();
        return (StatusCode::UNAUTHORIZED, "the URL or the secret is wrong: `atoll source` shows both\n");
    };
    if api.git.is_none() || api.lease_status().replacement().is_some() {
        return (StatusCode::CONFLICT, "this platform no longer deploys from repositories\n");
    }
    let queued = api.store.change(move |change| {
        let stored = change.get::<AppSource>(&tail).filter(|stored| stored.id == source.id);
        stored.map(|stored| sources::queue(change, stored, SyncTrigger::Webhook)).transpose()
    });
    match queued.await {
        Ok(_) => {
            api.syncs.notify();
            (StatusCode::ACCEPTED, "queued: `atoll source` shows the result\n")
        }
        Err::<_, StoreError>(error) => {
            tracing::warn!(org, app, %error, "a webhook could not be queued");
            (StatusCode::SERVICE_UNAVAILABLE, "control can't store this now: deliver it again\n")
        }
    }
}

/// GitHub, Gitea and Forgejo sign the body with HMAC-SHA256. GitLab sends the secret itself.
async fn is_signed(secret: &str, headers: &HeaderMap, body: Body) -> bool {
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let mut mac = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()));
    let (mut chunks, mut bytes) = (body.into_data_stream(), 0);
    while let Some(chunk) = chunks.next().await {
        let Some(chunk) = chunk.ok().filter(|chunk| bytes + chunk.len() <= BODY_BYTES_MAX) else {
            return false;
        };
        bytes += chunk.len();
        mac.update(&chunk);
    }
    if let Some(token) = header("x-gitlab-token") {
        return verify_slices_are_equal(token.as_bytes(), secret.as_bytes()).is_ok();
    }
    let signature = header("x-hub-signature-256").and_then(|value| value.strip_prefix("sha256="));
    let signature = signature.or_else(|| header("x-gitea-signature"));
    let signature = signature.and_then(|hex| HEXLOWER_PERMISSIVE.decode(hex.as_bytes()).ok());
    signature.is_some_and(|signature| verify_slices_are_equal(&signature, mac.sign().as_ref()).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of GitHub's guide "Validating webhook deliveries".
    const SECRET: &str = "It's a Secret to Everybody";
    const SIGNATURE: &str = "757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";

    #[tokio::test]
    async fn each_provider_s_signature_is_checked() {
        for (name, value, body, expected) in [
            ("x-hub-signature-256", format!("sha256={SIGNATURE}"), "Hello, World!", true),
            ("x-hub-signature-256", format!("sha256={SIGNATURE}"), "Hello, World?", false),
            ("x-hub-signature-256", "sha256=".to_owned(), "Hello, World!", false),
            ("x-gitea-signature", SIGNATURE.to_owned(), "Hello, World!", true),
            ("x-gitlab-token", SECRET.to_owned(), "{}", true),
            ("x-gitlab-token", String::new(), "{}", false),
            ("x-other", SECRET.to_owned(), "{}", false),
        ] {
            let headers = HeaderMap::from_iter(name.parse().ok().zip(value.parse().ok()));
            assert_eq!(is_signed(SECRET, &headers, Body::from(body)).await, expected, "{name} {value}");
        }
    }
}
