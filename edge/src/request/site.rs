//! Answers requests for static sites. The cache has their files by digest, so a deploy keeps what it has not changed.

mod disk;

use super::context::RequestContext;
use super::edits::RequestEdits;
use super::route::RouteTarget;
use super::{ClientRequests, edge_reply};
use crate::state::sites::{ServedSite, SiteSlot};
use atoll_cache::answer::RequestView;
use atoll_cache::encoding::accepted::AcceptedCodings;
use atoll_cache::fetch::{CacheRequest, Origin};
use atoll_cache::key::Key;
use atoll_cache::object::Resource;
use atoll_cache::rfc9111::app_rules;
use atoll_cache::serve::{quick_for_client, respond};
use atoll_model::Reason;
use atoll_process::clock::unix_ms;
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::headers::{CDN_CACHE_CONTROL, CheckedFields};
use atoll_proxy::{Body, Exchange};
use atoll_site::{Resolution, SiteFile, SiteRequest};
use disk::DiskOrigin;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{Method, Request, Response, StatusCode};
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::time::Duration;

/// How long a request waits for the first revision of a site.
const LOAD_WAIT: Duration = Duration::from_secs(10);
/// The request's fields that choose what it gets of a file.
static SELECTING: [HeaderName; 4] =
    [header::RANGE, header::IF_RANGE, header::IF_NONE_MATCH, header::IF_MATCH];
/// Browsers ask again each time, with the entity tag, so that they see a deploy at once.
const REVALIDATE: HeaderValue = HeaderValue::from_static("no-cache");

impl ClientRequests {
    /// Responds if that needs no waiting.
    pub(super) fn site_fast_path(
        &self,
        slot: &SiteSlot,
        exchange: &Exchange,
        routed: &RouteTarget,
        context: &mut RequestContext,
    ) -> Option<Response<Body>> {
        let (served, now_ms) = (slot.served.load(), unix_ms());
        let served = served.as_deref()?;
        let (request, target) = (&exchange.request, site_request(&exchange.request, exchange));
        let (status, response) = match resolve(served, request.method(), target, now_ms) {
            Break(response) => (StatusCode::OK, response),
            Continue((status, file)) => {
                let none = HeaderMap::new();
                let view = RequestView {
                    method: request.method(),
                    headers: if status == StatusCode::OK { request.headers() } else { &none },
                    accepted: accepted_codings(served, target),
                    rule: None,
                    is_edge: false,
                    now_ms,
                };
                let cache = self.worker.shared.cache.store.as_ref()?;
                let hit = quick_for_client(cache, &key(routed, file), view, set_common_fields)?;
                context.note_cache(hit.status);
                if status == StatusCode::OK && routed.rule.is_none() && !served.site.has_header_rules() {
                    return Some(hit.response);
                }
                (status, hit.response)
            }
        };
        Some(finish(response, status, served, target, routed))
    }

    /// Responds from the disk, through the cache if the file is small.
    pub(super) async fn site_slow_path(
        &self,
        slot: &Arc<SiteSlot>,
        exchange: &mut Exchange,
        (routed, edits): (&RouteTarget, Option<Box<RequestEdits>>),
        context: &mut RequestContext,
    ) -> Result<Response<Body>, LocalReply> {
        let (mut head, body) = std::mem::take(&mut exchange.request).into_parts();
        if let Some(edits) = edits {
            edits.finish(&mut head)?;
        }
        let request = Request::from_parts(head, body);
        let served = tokio::time::timeout(LOAD_WAIT, slot.loaded()).await.ok().flatten();
        let served = served.ok_or(edge_reply(Reason::SiteUnavailable))?;
        let target = site_request(&request, exchange);
        let (status, file) = match resolve(&served, request.method(), target, unix_ms()) {
            Break(response) => return Ok(finish(response, StatusCode::OK, &served, target, routed)),
            Continue(found) => found,
        };
        // Cookies, credentials and cache directives make no difference to a file.
        let (mut head, ()) = Request::new(()).into_parts();
        for name in SELECTING.iter().filter(|_| status == StatusCode::OK) {
            head.headers
                .extend(request.headers().get_all(name).iter().map(|value| (name.clone(), value.clone())));
        }
        let origin =
            DiskOrigin { slot: Arc::clone(slot), bundles: Arc::clone(&served.bundles), file: file.clone() };
        let shared = &self.worker.shared;
        let mut response = match shared.cache.store.as_ref().filter(|_| file.size <= disk::WHOLE_BYTES_MAX) {
            None => origin.fetch(head).await?.response,
            Some(cache) => {
                let (app, nowhere) = (Arc::clone(&routed.cluster.app), Arc::<str>::default());
                let resource = Resource {
                    app,
                    host: Arc::clone(&nowhere),
                    authority: nowhere,
                    target: target.path.into(),
                };
                let accepted = accepted_codings(&served, target);
                let wanted = CacheRequest {
                    head,
                    resource,
                    key: key(routed, file),
                    rule: None,
                    accepted,
                    is_edge: false,
                };
                let cached = respond(cache, &origin, wanted, &shared.metrics).await?;
                context.note_cache(cached.status);
                cached.response
            }
        };
        response.headers_mut().remove(CDN_CACHE_CONTROL);
        Ok(finish(response, status, &served, target, routed))
    }
}

fn site_request<'a>(request: &'a Request<Body>, exchange: &Exchange) -> SiteRequest<'a> {
    let (uri, is_secure) = (request.uri(), exchange.connection.tls.is_some());
    SiteRequest { path: uri.path(), query: uri.query(), headers: request.headers(), is_secure }
}

/// A file that is compressed already must not be compressed again.
fn accepted_codings(served: &ServedSite, request: SiteRequest<'_>) -> AcceptedCodings {
    if served.site.sets_coding(request) {
        AcceptedCodings::NONE
    } else {
        AcceptedCodings::of(request.headers)
    }
}

/// Finds the request's file and its status, or else makes the response.
fn resolve<'a>(
    served: &'a ServedSite,
    method: &Method,
    request: SiteRequest<'_>,
    now_ms: u64,
) -> ControlFlow<Response<Body>, (StatusCode, &'a SiteFile)> {
    let reply = |status, name, value, text: &'static str| {
        let mut response = Response::new(Body::full(text));
        *response.status_mut() = status;
        response.headers_mut().insert::<HeaderName>(name, value);
        Break(response)
    };
    if !matches!(*method, Method::GET | Method::HEAD) {
        return reply(
            StatusCode::METHOD_NOT_ALLOWED,
            header::ALLOW,
            HeaderValue::from_static("GET, HEAD"),
            "",
        );
    }
    match served.resolve(request, now_ms) {
        Resolution::File(status, file) => Continue((status, file)),
        Resolution::Redirect(status, location) => reply(status, header::LOCATION, location, ""),
        Resolution::NotFound => {
            let text = HeaderValue::from_static("text/plain; charset=utf-8");
            reply(StatusCode::NOT_FOUND, header::CONTENT_TYPE, text, "Not found\n")
        }
    }
}

fn key(routed: &RouteTarget, file: &SiteFile) -> Key {
    Key::of_parts(&[
        b"site",
        routed.cluster.to.text.as_bytes(),
        file.content_type.as_bytes(),
        file.digest.as_bytes(),
    ])
}

/// Adds what depends on the path, not on the file.
fn finish(
    mut response: Response<Body>,
    status: StatusCode,
    served: &ServedSite,
    request: SiteRequest<'_>,
    routed: &RouteTarget,
) -> Response<Body> {
    CheckedFields::expand(&mut response);
    if status != StatusCode::OK {
        *response.status_mut() = status;
        response.headers_mut().remove(header::ETAG);
    }
    let is_error = response.status().is_client_error();
    let fields = response.headers_mut();
    set_common_fields(fields);
    served.site.apply_headers(request, fields);
    app_rules::set_browser_ttl(fields, routed.rule.as_deref());
    if is_error {
        // A rule for `/assets/*` must not make a browser remember for a year that one was missing.
        fields.insert(header::CACHE_CONTROL, REVALIDATE);
        // Nor does the error page have the missing file's coding.
        if served.site.sets_coding(request) {
            fields.remove(header::CONTENT_ENCODING);
        }
    }
    response
}

fn set_common_fields(fields: &mut HeaderMap) {
    // The file is as fresh as the revision, however long the cache has had it.
    fields.remove(header::AGE);
    fields.remove(header::DATE);
    fields.insert(header::CACHE_CONTROL, REVALIDATE);
    fields.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
}
