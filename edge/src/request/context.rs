//! Records what becomes of a request: response fields for the client, counts, a span, and an entry in the access log.

mod finish;

use super::debug;
use super::edits::{ResponseEdits, media_type};
use crate::observe::access_log::Notes;
use crate::observe::record::Texts;
use crate::state::Worker;
use crate::state::views::Cluster;
use crate::state::views::pages::PageCookie;
use atoll_auth::User;
use atoll_cache::key::Key;
use atoll_cache::status::{CacheStatus, ForwardReason, local_reply};
use atoll_model::{Hop, Reason, RegionName};
use atoll_proxy::http::answer;
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::headers::{self, CheckedFields, REQUEST_ID};
use atoll_proxy::http::trace::{Span, TraceContext, clipped};
use atoll_proxy::net::admission::Admission;
use atoll_proxy::{AttemptCounter, Body, ByteCount, Exchange};
use atoll_routing::hosts::{HostMatch, VirtualHost};
use atoll_routing::routes::Route;
use atoll_stats::diagnosis::EdgeTimings;
use atoll_stats::tracks::TrackKey;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{Method, Response, Version};
use http_body::Body as _;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

const CACHE_STATUS: HeaderName = HeaderName::from_static("cache-status");

/// The state of one request, from its head to the end of its response. The request is logged when this is dropped: once
/// the response's body is sent, or the client has given up.
#[derive(Debug)]
pub(crate) struct RequestContext {
    worker: Rc<Worker>,
    request: RequestInfo,
    routing: RoutingInfo,
    source: ResponseSource,
    additions: ResponseAdditions,
    log: RequestLog,
    /// The request's share of the edge's capacity, held until its whole response is sent.
    admission: Option<Admission>,
    /// A digest of the fields that filters have changed, until the request is routed.
    pub(super) filter_variant: Option<Arc<str>>,
}

/// What is known when the request arrives.
#[derive(Debug)]
struct RequestInfo {
    id: HeaderValue,
    client: IpAddr,
    version: Version,
    is_secure: bool,
    head_only: bool,
    started: Instant,
}

/// Where the request was routed.
#[derive(Debug, Default)]
struct RoutingInfo {
    cluster: Option<Arc<Cluster>>,
    /// Names the app's owner if the request is routed to none of its services.
    virtual_host: Option<Arc<VirtualHost>>,
    route: Option<Arc<str>>,
    /// The app's limit for the whole request, once that is forwarded.
    total: Option<Duration>,
    /// Its side of a release, once it is forwarded.
    track: Option<TrackKey>,
}

/// How the response came about.
#[derive(Debug, Default)]
struct ResponseSource {
    tries: Rc<AttemptCounter>,
    cache: Option<CacheStatus>,
    /// The internal fields of the response, which say who made it.
    hop_fields: HeaderMap,
    /// Why this platform responds itself, and which hop does.
    refused: Option<(Hop, Reason)>,
    /// Whether a filter has chosen the response's status.
    is_from_filter: bool,
    /// Whether it was handed to the cache, which may let it wait for another request.
    awaits_cache: bool,
    /// Whether it waits for a forward-auth service or an identity provider.
    awaits_authentication: bool,
}

/// What the edge adds to the response.
#[derive(Debug, Default)]
struct ResponseAdditions {
    /// What the app's route changes.
    edits: Option<Box<ResponseEdits>>,
    /// The fields of protections.
    fields: Vec<(HeaderName, HeaderValue)>,
    /// Describes the request's route, if the client has sent a signed debug field.
    debug: Option<String>,
    /// Tells the browser which revision its page came from.
    page: Option<PageCookie>,
    /// Whether the client could use HTTP/3, and does not yet.
    may_upgrade: bool,
    /// The cache key, if the operator wants it shown.
    cache_key: Option<Key>,
}

/// What is collected for the access log, the span and the record of recent requests.
#[derive(Debug)]
struct RequestLog {
    texts: Texts,
    notes: Option<Box<Notes>>,
    /// The client's `traceparent`.
    parent: Option<TraceContext>,
    /// `None` if no collector wants it.
    span: Option<Span>,
    head: Option<Head>,
    /// `None` without a body.
    uploaded: Option<ByteCount>,
    /// Whether the response has a body that is still arriving, and that its client wants as a whole.
    awaits_document: bool,
    downloaded: Option<ByteCount>,
}

/// What is known when the response begins.
#[derive(Debug)]
struct Head {
    status: u16,
    measured: EdgeTimings,
    region: Option<RegionName>,
    /// Whether an instance made the response, now or before it was cached.
    is_from_app: bool,
    found_no_tunnel: bool,
    replay_target: Option<Arc<str>>,
    relay: Option<RegionName>,
}

impl RequestContext {
    /// The internal fields that say how a response came about, for [`Self::note_answer`] and the cache.
    pub(crate) const INTERNAL_FIELDS: [HeaderName; 6] = [
        headers::REGION,
        headers::INSTANCE,
        headers::REVISION,
        headers::HOPS,
        headers::CACHE,
        headers::UNTIL_CLOSE,
    ];

    /// Begins a request's context, and gives the request its id.
    pub(crate) fn begin(worker: &Rc<Worker>, exchange: &mut Exchange) -> Box<Self> {
        let request_id = headers::keep_request_id(exchange.request.headers_mut(), rand::random());
        let body = exchange.request.body_mut();
        let uploaded = (!body.is_end_stream()).then(|| body.counted());
        let request = &exchange.request;
        let is_secure = exchange.connection.tls.is_some();
        let id = request_id.to_str().unwrap_or("-");
        let mut context = Box::new(Self {
            log: RequestLog {
                texts: Texts::new([id, request.method().as_str(), exchange.host(), request.uri().path()]),
                notes: None,
                parent: TraceContext::of_client(request.headers()),
                span: None,
                head: None,
                uploaded,
                awaits_document: false,
                downloaded: None,
            },
            request: RequestInfo {
                id: request_id,
                client: worker.shared.client_of(exchange),
                version: request.version(),
                is_secure,
                head_only: request.method() == Method::HEAD,
                started: exchange.started,
            },
            routing: RoutingInfo::default(),
            source: ResponseSource::default(),
            additions: ResponseAdditions {
                may_upgrade: is_secure && request.version() < Version::HTTP_3,
                ..ResponseAdditions::default()
            },
            worker: Rc::clone(worker),
            admission: None,
            filter_variant: None,
        });
        context.note_user_agent(request.headers());
        context
    }

    fn note_user_agent(&mut self, fields: &HeaderMap) {
        if self.is_logged()
            && let Some(agent) = fields.get(header::USER_AGENT).and_then(|value| value.to_str().ok())
        {
            self.log
                .notes
                .get_or_insert_default()
                .user_agent
                .get_or_insert_with(|| clipped(agent).to_owned());
        }
    }

    /// Notes that the request was admitted.
    pub(crate) fn admit(&mut self, admission: Admission) {
        self.admission = Some(admission);
    }

    /// Notes what the app's route changes about the response.
    pub(crate) fn note_edits(&mut self, edits: Option<Box<ResponseEdits>>) {
        self.additions.edits = edits;
    }

    /// Notes fields for the response, whoever makes it.
    pub(crate) fn note_fields(&mut self, fields: impl IntoIterator<Item = (HeaderName, HeaderValue)>) {
        self.additions.fields.extend(fields);
    }

    /// Notes what a protection objects to.
    pub(crate) fn note_protection(&mut self, text: &str) {
        self.log.notes.get_or_insert_default().protection.push(clipped(text).to_owned());
    }

    /// Notes who the client is.
    pub(crate) fn note_user(&mut self, user: Option<&User>) {
        if let Some(name) = user.and_then(|user| user.text("sub")) {
            self.log.notes.get_or_insert_default().user = Some(clipped(&name).to_owned());
        }
    }

    /// Notes and counts why no instance responds.
    pub(crate) fn note_refusal(&mut self, LocalReply { hop, reason, .. }: LocalReply) {
        self.worker.shared.metrics.failed(hop, reason);
        self.source.refused = Some((hop, reason));
    }

    pub(crate) const fn client(&self) -> IpAddr {
        self.request.client
    }

    pub(crate) fn request_id(&self) -> &str {
        self.request.id.to_str().unwrap_or("-")
    }

    /// Notes the description of the request's route, for the response's debug field.
    pub(crate) fn note_debug(&mut self, route: Option<String>) {
        self.additions.debug = route;
    }

    /// Notes that the response is a page whose revision the browser is to remember.
    pub(crate) fn note_page(&mut self, page: Option<PageCookie>) {
        self.additions.page = page;
    }

    /// Names the edge's span as the parent in a request that is forwarded.
    pub(crate) fn pass_trace_on(&self, fields: &mut HeaderMap) {
        if let Some(span) = &self.log.span {
            let parent = span.context.to_value();
            // The instance gets this one if no later hop traces.
            fields.insert(headers::TRACEPARENT, parent.clone());
            fields.insert(headers::TRACE, parent);
        }
    }

    /// Notes the route of the app that takes the request.
    pub(crate) fn note_route(&mut self, route: &Route) {
        self.routing.route = Some(Arc::clone(&route.name));
    }

    /// Notes that a filter has chosen the response's status.
    pub(crate) const fn note_filter_reply(&mut self) {
        self.source.is_from_filter = true;
    }

    /// Notes how long the app allows the whole exchange to take.
    pub(crate) const fn note_total(&mut self, total: Option<Duration>) {
        self.routing.total = total;
    }

    /// Notes the side of a release to which the request is sent.
    pub(crate) fn note_track(&mut self, track: TrackKey) {
        self.routing.track = Some(track);
    }

    /// Notes the service, whose app may have a collector of its own.
    pub(crate) fn note_cluster(&mut self, cluster: &Arc<Cluster>, fields: &HeaderMap) {
        self.routing.cluster = Some(Arc::clone(cluster));
        if self.spec().is_some() {
            self.note_user_agent(fields);
        }
        self.start_span();
    }

    /// Notes the virtual host of a request that reaches none of its services.
    pub(crate) fn note_owner(&mut self, virtual_host: &Arc<VirtualHost>) {
        self.routing.virtual_host = Some(Arc::clone(virtual_host));
    }

    /// Notes the virtual host, which may want no announcement of HTTP/3.
    pub(crate) fn note_host(&mut self, host: &HostMatch<'_>) {
        self.additions.may_upgrade &= host.announces_http3();
    }

    /// Counts the attempts made for the request.
    pub(crate) fn tries(&self) -> &Rc<AttemptCounter> {
        &self.source.tries
    }

    /// Notes what the cache did.
    pub(crate) fn note_cache(&mut self, status: CacheStatus) {
        self.source.cache = Some(status);
    }

    /// Notes the cache key, if it is to be shown.
    pub(crate) fn note_key(&mut self, key: &Key) {
        if self.worker.shared.cache.shows_keys {
            self.additions.cache_key = Some(key.clone());
        }
    }

    /// Notes the internal fields of a response: who made it, and how long each hop took.
    pub(crate) fn note_answer(&mut self, hop_fields: HeaderMap) {
        self.source.hop_fields = hop_fields;
    }

    pub(super) const fn note_cache_wait(&mut self) {
        self.source.awaits_cache = true;
    }

    /// Waits for a server that decides about the request, so that a client which gives up meanwhile counts against it.
    pub(crate) async fn await_authentication<T>(&mut self, answer: impl Future<Output = T>) -> T {
        self.source.awaits_authentication = true;
        let answer = answer.await;
        self.source.awaits_authentication = false;
        answer
    }

    fn cache_status(&self) -> CacheStatus {
        self.source.cache.unwrap_or(CacheStatus::forwarded(ForwardReason::Bypass))
    }

    fn hop_field(&self, name: &HeaderName) -> Option<&str> {
        self.source.hop_fields.get(name).and_then(|value| value.to_str().ok())
    }

    /// Responds with an error page, in a format that `accept` allows.
    pub(crate) fn refuse(mut self: Box<Self>, refusal: LocalReply, accept: &HeaderMap) -> Response<Body> {
        let LocalReply { hop, reason, .. } = refusal;
        self.note_refusal(refusal);
        let mut page = answer::error_page(hop, reason, accept, self.request_id());
        let route = self.additions.edits.as_ref().and_then(|edits| edits.route.as_ref());
        if let Some(own) = route.and_then(|route| route.error_page(reason.status())) {
            headers::set(page.headers_mut(), header::CONTENT_TYPE, media_type(own));
            *page.body_mut() = Body::full(own.to_owned());
        }
        self.answer(page)
    }

    /// Responds to a request that the server refused, and counted, before it reached a handler.
    pub(crate) fn refused_by_server(
        worker: &Rc<Worker>,
        mut exchange: Exchange,
        reason: Reason,
    ) -> Response<Body> {
        let mut context = Self::begin(worker, &mut exchange);
        let request_id = context.request_id();
        let page = answer::error_page(Hop::Edge, reason, exchange.request.headers(), request_id);
        context.source.refused = Some((Hop::Edge, reason));
        context.answer(page)
    }

    /// Adds the fields that every response has, and follows the body to its end.
    pub(crate) fn answer(mut self: Box<Self>, mut response: Response<Body>) -> Response<Body> {
        self.log.head = Some(self.note_head(response.status().as_u16()));
        if self.request.head_only {
            response = without_content(response);
        }
        self.log.awaits_document = !response.body().is_buffered() && finish::is_document(response.headers());
        let ResponseAdditions { edits, debug, page, .. } = &self.additions;
        if edits.is_some() || debug.is_some() || page.is_some() {
            CheckedFields::expand(&mut response);
        }
        let fields = response.headers_mut();
        if let Some(edits) = &self.additions.edits {
            edits.apply(fields, &self.source.hop_fields);
        }
        for (name, value) in self.additions.fields.drain(..) {
            fields.append(name, value);
        }
        if let Some(route) = &self.additions.debug {
            let hops = [
                ("region", self.hop_field(&headers::REGION)),
                ("instance", self.hop_field(&headers::INSTANCE)),
                ("revision", self.hop_field(&headers::REVISION)),
            ];
            debug::answer(route, &hops, self.source.tries.used(), fields);
        }
        if let Some(page) = &self.additions.page {
            page.apply(fields, self.hop_field(&headers::REVISION));
        }
        fields.insert(REQUEST_ID, self.request.id.clone());
        fields.insert(headers::EDGE, self.worker.shared.site.header_value.clone());
        if let Some(region) = self.source.hop_fields.get(headers::REGION) {
            fields.insert(headers::REGION, region.clone());
        }
        if let Some(alt_svc) =
            self.worker.shared.listeners.alt_svc.as_ref().filter(|_| self.additions.may_upgrade)
        {
            fields.insert(header::ALT_SVC, alt_svc.clone());
        }
        // Comes after the entries of caches nearer to the origin (RFC 9211, section 2).
        if let Some(status) = self.source.hop_fields.get(headers::CACHE) {
            fields.append(CACHE_STATUS, status.clone());
        }
        let status = match self.source.refused {
            Some((_, reason)) => local_reply(reason.code()),
            None => self.cache_status().to_value(self.additions.cache_key.as_ref()),
        };
        fields.append(CACHE_STATUS, status);
        if let (Some(status), Some(cluster)) = (&self.source.cache, &self.routing.cluster) {
            cluster.counts.count(status);
            self.worker.shared.cache.metrics.count(status);
        }
        self.log.downloaded = Some(response.body_mut().counted());
        response.map(|body| body.holding_box(self))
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
