//! Records what becomes of a request: response fields for the client, and an entry in the access log.

use crate::request::debug;
use crate::request::edits::{ResponseEdits, media_type};
use crate::request::pages::PageCookie;
use crate::shared::Shared;
use crate::views::Cluster;
use atoll_auth::User;
use atoll_cache::counts::AppCounts;
use atoll_cache::key::Key;
use atoll_cache::status::{CacheStatus, Forwarded, local_reply};
use atoll_model::{Hop, Reason};
use atoll_process::clock::unix_ms;
use atoll_proxy::access_log::AccessLogEntry;
use atoll_proxy::admission::Admission;
use atoll_proxy::answer::LocalReply;
use atoll_proxy::headers::{self, Hops};
use atoll_proxy::{Body, ByteCount, Exchange, Side, Tries, answer};
use atoll_routing::hosts::VirtualHost;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{Method, Response, Version};
use http_body::Body as _;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
const CACHE_STATUS: HeaderName = HeaderName::from_static("cache-status");
/// Maximum length of a client's field or path in an entry, in bytes.
const LOGGED_BYTES_MAX: usize = 1024;

/// A response of this edge itself, in place of an instance's. The request was not sent.
pub(crate) const fn edge_reply(reason: Reason) -> LocalReply {
    LocalReply { hop: Hop::Edge, reason, sent: false }
}

/// A request's log entry in the making. It is written when this is dropped: once the response's body is sent, or the client has
/// given up.
#[derive(Debug)]
pub(crate) struct RequestLog {
    /// `None` without an access log.
    entry: Option<Box<AccessLogEntry>>,
    request_id: HeaderValue,
    /// Why this platform responds itself, and which hop does.
    refused: Option<(Hop, Reason)>,
    /// The internal fields of the response, which say who made it.
    answered: HeaderMap,
    shared: Arc<Shared>,
    started: Instant,
    head_only: bool,
    /// Whether the client could use HTTP/3, and does not yet.
    may_upgrade: bool,
    tries: Rc<Tries>,
    cache: Option<CacheStatus>,
    /// The cache key, if the operator wants it shown.
    cache_key: Option<Key>,
    counts: Option<Arc<AppCounts>>,
    /// Counted only for the access log.
    uploaded: Option<ByteCount>,
    downloaded: Option<ByteCount>,
    /// What the app's route changes about the response.
    edits: Option<Box<ResponseEdits>>,
    /// What protections tell the client.
    fields: Vec<(HeaderName, HeaderValue)>,
    /// The request's way, if the response is to tell it.
    debug: Option<String>,
    /// Tells the browser which revision its page came from.
    page: Option<PageCookie>,
    /// The request's share of the edge's capacity, held until its whole response is sent.
    admission: Option<Admission>,
}

impl RequestLog {
    /// The internal fields that say how a response came about, for [`Self::note_answer`] and the cache.
    pub(crate) const INTERNAL_FIELDS: [HeaderName; 6] = [
        headers::REGION,
        headers::INSTANCE,
        headers::REVISION,
        headers::HOPS,
        headers::CACHE,
        headers::UNTIL_CLOSE,
    ];

    /// Begins a request's log entry, and gives the request its id.
    pub(crate) fn begin(shared: &Arc<Shared>, exchange: &mut Exchange) -> Box<Self> {
        let request_id = headers::keep_request_id(exchange.request.headers_mut(), rand::random());
        let uploaded = shared.access_log.as_ref().map(|_| exchange.request.body_mut().counted());
        let request = &exchange.request;
        let entry = shared.access_log.as_ref().map(|_| {
            Box::new(AccessLogEntry {
                time_ms: unix_ms(),
                request_id: request_id.to_str().unwrap_or("-").to_owned(),
                client_ip: shared.client_of(exchange).to_string(),
                protocol: protocol(request.version()),
                method: clipped(request.method().as_str()),
                host: clipped(exchange.host()),
                path: clipped(request.uri().path()),
                edge: shared.site.to_string(),
                user_agent: text(request.headers(), &header::USER_AGENT),
                ..AccessLogEntry::default()
            })
        });
        Box::new(Self {
            entry,
            request_id,
            refused: None,
            answered: HeaderMap::new(),
            shared: Arc::clone(shared),
            started: exchange.started,
            head_only: request.method() == Method::HEAD,
            may_upgrade: exchange.connection.tls.is_some() && request.version() < Version::HTTP_3,
            tries: Rc::default(),
            cache: None,
            cache_key: None,
            counts: None,
            uploaded,
            downloaded: None,
            edits: None,
            fields: Vec::new(),
            page: None,
            debug: None,
            admission: None,
        })
    }

    /// Notes that the request was admitted.
    pub(crate) fn admit(&mut self, admission: Admission) {
        self.admission = Some(admission);
    }

    /// Notes what the app's route changes about the response.
    pub(crate) fn note_edits(&mut self, edits: Option<Box<ResponseEdits>>) {
        self.edits = edits;
    }

    /// Notes fields for the response, whoever makes it.
    pub(crate) fn note_fields(&mut self, fields: impl IntoIterator<Item = (HeaderName, HeaderValue)>) {
        self.fields.extend(fields);
    }

    /// Notes what a protection objects to.
    pub(crate) fn note_protection(&mut self, text: impl FnOnce() -> String) {
        if let Some(entry) = &mut self.entry {
            entry.protection.push(clipped(&text()));
        }
    }

    /// Notes who the client is.
    pub(crate) fn note_user(&mut self, user: Option<&User>) {
        if let Some(entry) = &mut self.entry {
            entry.user = user.and_then(|user| user.text("sub")).map(|name| clipped(&name));
        }
    }

    /// Notes and counts why no instance responds.
    pub(crate) fn note_refusal(&mut self, LocalReply { hop, reason, .. }: LocalReply) {
        self.shared.metrics.failed(hop, reason);
        self.refused = Some((hop, reason));
    }

    pub(crate) fn request_id(&self) -> &str {
        self.request_id.to_str().unwrap_or("-")
    }

    /// Notes the request's way, which the response is to tell.
    pub(crate) fn note_debug(&mut self, way: Option<String>) {
        self.debug = way;
    }

    /// Notes that the response is a page whose revision the browser is to remember.
    pub(crate) fn note_page(&mut self, page: Option<PageCookie>) {
        self.page = page;
    }

    /// Notes the request's trace id. The trace fields must have been checked.
    pub(crate) fn note_trace(&mut self, headers: &HeaderMap) {
        if let Some(entry) = &mut self.entry {
            let parent = headers.get("traceparent").and_then(|value| value.to_str().ok());
            entry.trace_id = parent.and_then(|parent| parent.split('-').nth(1)).map(str::to_owned);
        }
    }

    pub(crate) fn note_cluster(&mut self, cluster: &Cluster) {
        if let Some(entry) = &mut self.entry {
            entry.cluster = Some(cluster.to.text.to_string());
        }
        self.counts = Some(Arc::clone(&cluster.counts));
    }

    /// Notes the virtual host, which may want no announcement of HTTP/3.
    pub(crate) fn note_host(&mut self, host: &VirtualHost, name: &str) {
        self.may_upgrade &= host.announces_http3(name);
    }

    /// Counts the attempts made for the request.
    pub(crate) fn tries(&self) -> &Rc<Tries> {
        &self.tries
    }

    /// Notes what the cache did.
    pub(crate) fn note_cache(&mut self, status: CacheStatus) {
        self.cache = Some(status);
    }

    /// Notes the cache key, if it is to be shown.
    pub(crate) fn note_key(&mut self, key: &Key) {
        if self.shared.shows_cache_keys {
            self.cache_key = Some(key.clone());
        }
    }

    /// Notes the internal fields of a response: who made it, and how long each hop took.
    pub(crate) fn note_answer(&mut self, hop_fields: HeaderMap) {
        self.answered = hop_fields;
    }

    fn answered(&self, name: &HeaderName) -> Option<&str> {
        self.answered.get(name).and_then(|value| value.to_str().ok())
    }

    /// Responds with an error page, in a format that `accept` allows.
    pub(crate) fn refuse(mut self: Box<Self>, refusal: LocalReply, accept: &HeaderMap) -> Response<Body> {
        let LocalReply { hop, reason, .. } = refusal;
        self.note_refusal(refusal);
        let mut page = answer::error_page(hop, reason, accept, self.request_id());
        let route = self.edits.as_ref().and_then(|edits| edits.route.as_ref());
        if let Some(own) = route.and_then(|route| route.error_page(reason.status())) {
            headers::set(page.headers_mut(), header::CONTENT_TYPE, media_type(own));
            *page.body_mut() = Body::full(own.to_owned());
        }
        self.answer(page)
    }

    /// Responds to a request that the server refused, and counted, before it reached a handler.
    pub(crate) fn refused_by_server(
        shared: &Arc<Shared>,
        mut exchange: Exchange,
        reason: Reason,
    ) -> Response<Body> {
        let mut log = Self::begin(shared, &mut exchange);
        let request_id = log.request_id.to_str().unwrap_or("-");
        let page = answer::error_page(Hop::Edge, reason, exchange.request.headers(), request_id);
        log.refused = Some((Hop::Edge, reason));
        log.answer(page)
    }

    /// Adds the fields that every response has, and follows the body to its end.
    pub(crate) fn answer(mut self: Box<Self>, mut response: Response<Body>) -> Response<Body> {
        if let Some(entry) = &mut self.entry {
            entry.status = response.status().as_u16();
            entry.head_us = Some(micros(self.started));
        }
        if self.head_only {
            response = without_content(response);
        }
        let fields = response.headers_mut();
        if let Some(edits) = &self.edits {
            edits.apply(fields);
        }
        for (name, value) in self.fields.drain(..) {
            fields.append(name, value);
        }
        if let Some(way) = &self.debug {
            let hops = [
                ("region", self.answered(&headers::REGION)),
                ("instance", self.answered(&headers::INSTANCE)),
                ("revision", self.answered(&headers::REVISION)),
            ];
            debug::answer(way, &hops, self.tries.used(), fields);
        }
        if let Some(page) = &self.page {
            page.apply(fields, self.answered(&headers::REVISION));
        }
        fields.insert(REQUEST_ID, self.request_id.clone());
        fields.insert(headers::EDGE, self.shared.site_value.clone());
        if let Some(region) = self.answered.get(headers::REGION) {
            fields.insert(headers::REGION, region.clone());
        }
        if let Some(alt_svc) = self.shared.alt_svc.as_ref().filter(|_| self.may_upgrade) {
            fields.insert(header::ALT_SVC, alt_svc.clone());
        }
        // Comes after the entries of caches nearer to the origin (RFC 9211, section 2).
        if let Some(status) = self.answered.get(headers::CACHE) {
            fields.append(CACHE_STATUS, status.clone());
        }
        let status = match self.refused {
            Some((_, reason)) => local_reply(reason.code()),
            None => {
                let status = self.cache.unwrap_or(CacheStatus::forwarded(Forwarded::Bypass));
                if let Some(entry) = &mut self.entry {
                    entry.cache = status.word();
                }
                status.to_value(self.cache_key.as_ref())
            }
        };
        fields.append(CACHE_STATUS, status);
        if let (Some(status), Some(counts)) = (&self.cache, &self.counts) {
            counts.count(status);
            self.shared.cache_metrics.count(status);
        }
        self.downloaded = self.shared.access_log.as_ref().map(|_| response.body_mut().counted());
        response.map(|body| body.holding_box(self))
    }
}

impl Drop for RequestLog {
    fn drop(&mut self) {
        let Some((mut entry, log)) = self.entry.take().zip(self.shared.access_log.as_ref()) else { return };
        entry.duration_us = micros(self.started);
        entry.tries = self.tries.used().into();
        entry.request_bytes = self.uploaded.as_ref().map_or(0, ByteCount::bytes);
        entry.region = text(&self.answered, &headers::REGION);
        entry.instance = text(&self.answered, &headers::INSTANCE);
        entry.revision = text(&self.answered, &headers::REVISION);
        let hops = self.answered(&headers::HOPS).map(Hops::parse).unwrap_or_default();
        (entry.gateway_us, entry.sidecar_us, entry.app_us) = (hops.gateway_us, hops.sidecar_us, hops.app_us);
        let client_gone = Some((Hop::Edge, Reason::ClientGone));
        let refused = match &self.downloaded {
            // Dropped before there was a response.
            None => {
                entry.status = Reason::ClientGone.status();
                client_gone
            }
            Some(count) => {
                entry.response_bytes = count.bytes();
                match count.failed() {
                    Some(Side::Upstream) if self.refused.is_none() => {
                        Some(count.blame().unwrap_or((Hop::Edge, Reason::TunnelLost)))
                    }
                    Some(Side::Client) => client_gone,
                    None if !count.ended() => client_gone,
                    _ => self.refused,
                }
            }
        };
        (entry.hop, entry.reason) = refused.map(|(hop, reason)| (hop.as_str(), reason.code())).unzip();
        log.write(*entry);
    }
}

/// The response to a HEAD: the same as to a GET, without the content.
fn without_content(mut response: Response<Body>) -> Response<Body> {
    if let Some(length) = response.body().size_hint().exact()
        && length > 0
        && !response.headers().contains_key(header::CONTENT_LENGTH)
    {
        response.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(length));
    }
    response.map(|_| Body::empty())
}

fn protocol(version: Version) -> &'static str {
    match version {
        Version::HTTP_10 => "HTTP/1.0",
        Version::HTTP_2 => "HTTP/2",
        Version::HTTP_3 => "HTTP/3",
        _ => "HTTP/1.1",
    }
}

fn text(headers: &HeaderMap, name: &HeaderName) -> Option<String> {
    headers.get(name).and_then(|value| value.to_str().ok()).map(clipped)
}

fn clipped(text: &str) -> String {
    let mut end = text.len().min(LOGGED_BYTES_MAX);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text[..end].to_owned()
}

fn micros(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_micros()).unwrap_or(u64::MAX)
}
