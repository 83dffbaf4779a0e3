//! Bundles: registers their contents, and receives the files that control does not have yet.

use crate::api::{Api, Problem};
use crate::apps::DeployRejection;
use crate::apps::fault::Fault;
use crate::artifacts::bundles::{BundleError, Bundles};
use crate::state::caller::Caller;
use atoll_api_types::bundles::{BatchView, BundleRequest, BundleView, ContentView};
use atoll_bundle::{BYTES_MAX, Digest, List, StoreError};
use atoll_model::app::CompiledApp;
use atoll_model::site::StaticSite;
use atoll_model::{Feature, HostSpec, OrgName, Role};
use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use futures_util::future::join_all;
use http::StatusCode;
use std::collections::HashSet;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum size of a bundle's description. The list itself has at most 48 MiB; JSON takes more.
const BODY_BYTES_MAX: usize = 64 << 20;
/// Ends before the timeout of the deploy's request.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(20);

impl From<BundleError> for Problem {
    fn from(error: BundleError) -> Self {
        let detail = error.to_string();
        match error {
            BundleError::Store(StoreError::Mismatch { .. }) => Self::new(
                StatusCode::UNPROCESSABLE_ENTITY,
                "content-mismatch",
                "The content is another one",
                detail,
            ),
            BundleError::Size { .. } => Self::invalid("entries", detail),
            BundleError::Store(StoreError::TooLarge(_)) => {
                Self::new(StatusCode::PAYLOAD_TOO_LARGE, "too-large", "The request is too large", detail)
            }
            BundleError::Store(StoreError::Full) => crate::state::store::StoreError::Full.into(),
            BundleError::OrgFull(_) => Self::new(
                StatusCode::INSUFFICIENT_STORAGE,
                "bundles-full",
                "The organization's bundles are full",
                detail,
            ),
            BundleError::Broken => Self::bad_request(detail),
            BundleError::Busy => Self::new(StatusCode::SERVICE_UNAVAILABLE, "busy", "Try again", detail),
            BundleError::Store(StoreError::Io(_)) => {
                tracing::error!(%error, "a bundle could not be kept");
                Self::internal("control's disk failed; its log says more")
            }
        }
    }
}

fn for_uploads(api: &Api, org: &OrgName) -> Bundles {
    api.bundles.within(crate::apps::quotas::of(api.store.get(org.as_str())).bundle_bytes)
}

/// Offers a bundle: returns the missing files, and makes the bundle deployable once none are missing
#[utoipa::path(post, path = "/v1/bundles",
    request_body(content = BundleRequest),
    responses((status = 200, body = BundleView, description = "with nothing missing it can be deployed"),
        (status = 422, body = Problem), (status = 507, body = Problem)))]
pub(in crate::api) async fn offer(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    body: Body,
) -> Result<Response, Problem> {
    let _place = api.bundles.place(&caller.org).await?;
    let body = axum::body::to_bytes(body, BODY_BYTES_MAX).await.map_err(|error| {
        let detail = format!("a bundle is described in at most {} MiB: {error}", BODY_BYTES_MAX >> 20);
        Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "too-large", "The request is too large", detail)
    })?;
    let _turn = api.bundles.check_place(&caller.org).await?;
    let (bundles, org) = (for_uploads(&api, &caller.org), caller.org.clone());
    let view = blocking(move || {
        let request: BundleRequest = crate::api::changes::decode(&body)?;
        let list =
            List::new(request.entries).map_err(|error| Problem::invalid("entries", error.to_string()))?;
        let offer = bundles.offer_evicting(&api.store, &org, &list)?;
        let missing = offer.missing.iter().map(Digest::to_string).collect();
        Ok(BundleView { digest: offer.digest.to_string(), size: list.size(), missing, takes_batches: true })
    })
    .await?;
    if !view.missing.is_empty() {
        // Files are missing, so nothing has changed and there is nothing to log.
        caller.asked.settle();
    }
    Ok(Json(view).into_response())
}

/// Uploads a file of a bundle, named by its SHA-256
#[utoipa::path(put, path = "/v1/blobs/{sha256}",
    params(("sha256" = String, Path, description = "of the body; 64 hexadecimal digits in lower case")),
    request_body(content = Vec<u8>, content_type = "application/octet-stream"),
    responses((status = 200, body = ContentView), (status = 422, body = Problem, description = "the body is another content"),
        (status = 413, body = Problem, description = "it has more than 4 GiB"), (status = 507, body = Problem)))]
pub(in crate::api) async fn upload(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(sha256): Path<String>,
    headers: http::HeaderMap,
    body: Body,
) -> Result<Json<ContentView>, Problem> {
    // The upload is part of a deploy, which is logged; by itself it changes nothing visible.
    caller.asked.settle();
    let digest: Digest = sha256
        .parse()
        .map_err(|error: atoll_bundle::DigestError| Problem::invalid("sha256", error.to_string()))?;
    let announced =
        headers.get(http::header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    if announced.is_some_and(|bytes: u64| bytes > BYTES_MAX) {
        return Err(BundleError::Store(StoreError::TooLarge(BYTES_MAX)).into());
    }
    let size = for_uploads(&api, &caller.org).receive(&caller.org, digest, body.into_data_stream()).await?;
    Ok(Json(ContentView { sha256, size }))
}

/// Uploads many files of a bundle: for each a line `SHA256 SIZE`, and then its bytes
#[utoipa::path(post, path = "/v1/blobs",
    request_body(content = Vec<u8>, content_type = "application/octet-stream"),
    responses((status = 200, body = BatchView), (status = 400, body = Problem, description = "the body is no whole batch"),
        (status = 422, body = Problem, description = "a file is another content"),
        (status = 413, body = Problem, description = "it has more than a bundle may have"), (status = 507, body = Problem)))]
pub(in crate::api) async fn upload_batch(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    body: Body,
) -> Result<Json<BatchView>, Problem> {
    caller.asked.settle();
    let (files, size) =
        for_uploads(&api, &caller.org).receive_batch(&caller.org, body.into_data_stream()).await?;
    Ok(Json(BatchView { files, size }))
}

/// Lists the files of a bundle, such as the result of a build
#[utoipa::path(get, path = "/v1/bundles/{digest}", params(("digest" = String, Path,)),
    responses((status = 200, body = BundleRequest), (status = 404, body = Problem)))]
pub(in crate::api) async fn show(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(digest): Path<String>,
) -> Result<Response, Problem> {
    let _turn = api.bundles.check_place(&caller.org).await?;
    let bundles = api.bundles.clone();
    blocking(move || {
        let list = digest.parse().ok().and_then(|digest| bundles.list(&caller.org, &digest));
        let list = list.ok_or_else(|| Problem::not_found("there is no such bundle"))?;
        Ok(Json(BundleRequest { entries: list.entries().to_vec() }).into_response())
    })
    .await
}

/// Rejects an app whose bundles were not uploaded by its organization, or whose static sites can't be served.
pub(in crate::api) async fn check(api: &Api, org: &OrgName, app: &CompiledApp) -> Result<(), Problem> {
    let named: Vec<_> = app
        .services
        .iter()
        .filter_map(|(name, spec)| Some((name.clone(), spec.bundle.clone()?, spec.site)))
        .collect();
    if named.is_empty() {
        return Ok(());
    }
    let (bundles, org) = (api.bundles.clone(), org.clone());
    blocking(move || {
        let fault = |(name, bundle, site): (_, _, Option<StaticSite>)| {
            if let Some(message) = bundles.fault(&org, &bundle) {
                return Some(Fault { field: format!("services.{name}.bundle"), message });
            }
            let message = bundles.site_fault(&org, &bundle, site?.spa)?;
            Some(Fault { field: format!("services.{name}.static"), message })
        };
        let faults: Vec<Fault> = named.into_iter().filter_map(fault).collect();
        if faults.is_empty() { Ok(()) } else { Err(DeployRejection::Invalid(faults).into()) }
    })
    .await
}

/// Waits until a second control node has the app's bundles, if one is alive. Returns a warning if it does not get them
/// in time: a follower with a full disk must not stop all deploys.
pub(in crate::api) async fn replicate(
    api: &Api,
    org: &OrgName,
    app: &CompiledApp,
    request_start: Instant,
) -> Option<String> {
    let world = api.world();
    // COMPAT(3a0bc0ae): earlier followers copy bundles, but don't confirm that.
    let followers =
        world.alive_with(Role::Control).filter(|(_, seen)| seen.facts.has(Feature::BUNDLE_CONFIRMATION));
    let followers =
        Vec::from_iter(followers.map(|(name, _)| name.clone()).filter(|name| *name != api.leading_ca.own));
    if followers.is_empty() {
        return None;
    }
    let bundles = app.services.values().filter_map(|spec| spec.bundle.as_ref());
    let bundles = bundles.chain(app.hosts.iter().flat_map(HostSpec::modules));
    let digests: HashSet<Digest> = bundles.filter_map(|bundle| bundle.digest.parse().ok()).collect();
    let copies =
        join_all(digests.into_iter().map(|digest| api.bundles.wait_for_copy(org, digest, followers.clone())));
    let results = tokio::time::timeout_at(request_start + REPLICATION_TIMEOUT, copies).await;
    results.ok().is_none_or(|results| results.contains(&false)).then(|| {
        format!(
            "no second control node has this deploy's files yet: if {} is lost before they are copied, deploy again",
            api.leading_ca.own
        )
    })
}

/// Sets an organization's uploads aside, within the change that creates or removes the organization. A later
/// organization of the same name never finds them, even if control stops in between.
pub(in crate::api) fn set_aside(bundles: &Bundles, org: &OrgName) -> Result<(), Problem> {
    bundles.set_aside(org).map_err(|error| BundleError::from(error).into())
}

/// Removes uploads that were set aside. A later sweep retries what fails now.
pub(in crate::api) async fn clear(api: &Api) {
    let bundles = api.bundles.clone();
    if let Ok(Err(error)) = tokio::task::spawn_blocking(move || bundles.clear()).await {
        tracing::warn!(%error, "bundles of an organization that is gone could not be removed");
    }
}

/// Runs disk access and hashing on a thread that may block.
pub(in crate::api) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|_panicked| Problem::internal("control failed; its log says why"))?
}
