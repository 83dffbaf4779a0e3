//! A request's path through the edge: normalize → identify → protect → route → edit → admit → cache → forward → log.

mod buffer;
mod context;
pub(crate) mod debug;
pub(crate) mod denial;
pub(crate) mod edges;
mod edits;
mod events;
mod forward;
mod identify;
pub(crate) mod mirror;
mod normalize;
mod origin;
pub(crate) mod plain;
mod protect;
mod query;
mod read_your_writes;
mod replay;
pub(crate) mod route;
mod site;
mod sticky;

use crate::state::clients::ClientConnection;
use crate::state::views::{Cluster, Snapshot};
use crate::state::{EdgeState, Worker};
use crate::tls::certificates::Certificate;
use crate::tls::host_settings::VerifiedClient;
use atoll_cache::Cache;
use atoll_cache::answer::RequestView;
use atoll_cache::encoding::accepted::AcceptedCodings;
use atoll_cache::key::Key;
use atoll_cache::serve::quick_for_client;
use atoll_model::{CacheRule, Hop, Reason};
use atoll_process::clock::unix_ms;
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::exchange::Handler;
use atoll_proxy::http::headers::{self, ClientFacts};
use atoll_proxy::in_place::boxed;
use atoll_proxy::net::admission::{Admission, OrgSlot};
use atoll_proxy::{Body, Exchange};
use atoll_routing::hosts::HostMatch;
use bytes::Bytes;
use context::RequestContext;
use edits::RequestEdits;
use http::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use http::{Request, Response, StatusCode, Version};
use normalize::{has_own_spelling, normalize_path, normalize_query};
use protect::auth::AuthenticatedUser;
use route::{RequestFacts, RouteDecision, RouteMatch, RouteTarget, unknown_host};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The requests of one client's connection.
#[derive(Debug)]
pub(crate) struct ClientRequests {
    pub(crate) worker: Rc<Worker>,
    /// The certificate of the handshake. It decides for which hosts the connection may be used; `None` for plain HTTP.
    pub(crate) certificate: Option<Arc<Certificate>>,
    /// `None` for a trusted proxy's.
    pub(crate) client: Option<ClientConnection>,
    /// What the handshake has shown about the client, if its domain asks for that.
    pub(crate) verified: Option<VerifiedClient>,
}

impl Handler for ClientRequests {
    fn refused(&self, exchange: Exchange, reason: Reason) -> Option<Response<Body>> {
        Some(RequestContext::refused_by_server(&self.worker, exchange, reason))
    }

    fn handle(&self, exchange: Exchange) -> impl Future<Output = Response<Body>> {
        self.serve(exchange, Self::fast_path)
    }
}

/// What a request's route does with it.
enum RouteAction {
    /// It goes to a service, with these changes.
    Forward(RouteTarget, Option<Box<RequestEdits>>),
    /// The edge responds: with a redirect, a fixed response, or the response to a preflight.
    Respond(Response<Body>),
}

/// The result of the steps that never wait.
enum FastPath {
    /// The cache had a response, or the route is one.
    Done(Response<Body>),
    /// The request waits for the cache or for an instance.
    Pending(PendingRequest),
    /// A protection refuses the request, or has to wait before it can tell.
    Stopped(Box<protect::Interception>),
}

/// A routed request that the fast path could not answer.
struct PendingRequest {
    host: String,
    routed: RouteTarget,
    /// `None` if the request bypasses the cache, unless it is a QUERY: its key needs the body.
    lookup: Option<CacheLookup>,
    /// What the route changes on the way to the instance.
    edits: Option<Box<RequestEdits>>,
    /// How long the request waits, because the route wants it.
    delay: Option<Duration>,
}

/// What the cache looks a response up by.
struct CacheLookup {
    key: Key,
    /// The content codings that the client accepts.
    accepted: AcceptedCodings,
    /// The request's body, if it is a QUERY.
    query: Option<Bytes>,
}

impl ClientRequests {
    /// Serves a request. `fast_path` takes the steps that never wait.
    #[expect(clippy::manual_async_fn, reason = "see `in_place`")]
    fn serve(
        &self,
        mut exchange: Exchange,
        fast_path: impl FnOnce(&Self, &mut Exchange, &mut RequestContext) -> Result<FastPath, LocalReply>,
    ) -> impl Future<Output = Response<Body>> {
        async move {
            let mut context = RequestContext::begin(&self.worker, &mut exchange);
            match fast_path(self, &mut exchange, &mut context) {
                Ok(FastPath::Done(response)) => context.answer(response),
                // Boxed to keep this future small: most requests are answered above, and futures are copied around.
                Ok(FastPath::Pending(pending)) => {
                    boxed(|| self.slow_path(&mut exchange, pending, context)).await
                }
                Ok(FastPath::Stopped(stopped)) => {
                    boxed(|| self.protected_path(exchange, *stopped, context)).await
                }
                Err(refusal) => context.refuse(refusal, exchange.request.headers()),
            }
        }
    }

    /// Normalizes the request, and resolves its host in the snapshot by which all later steps decide.
    fn fast_path(
        &self,
        exchange: &mut Exchange,
        context: &mut RequestContext,
    ) -> Result<FastPath, LocalReply> {
        normalize_path(&mut exchange.request)?;
        let snapshot = self.worker.shared.views.load();
        let host = self.identify(&snapshot, exchange)?;
        self.screen_and_route(&snapshot, host, exchange, context)
    }

    /// Checks that the host is served on this connection, applies its protections, and goes on to the route.
    #[inline(always)]
    fn screen_and_route(
        &self,
        snapshot: &Arc<Snapshot>,
        host: HostMatch<'_>,
        exchange: &mut Exchange,
        context: &mut RequestContext,
    ) -> Result<FastPath, LocalReply> {
        let shared = &self.worker.shared;
        self.verify(snapshot, &host, exchange)?;
        if !snapshot.is_served_at(&host, &shared.site.labels, exchange.connection.local.ip()) {
            return Err(unknown_host(shared));
        }
        if !snapshot.protection.is_empty()
            && let Some(stopped) = self.screen(snapshot, &host, exchange, context)
        {
            return Ok(FastPath::Stopped(stopped));
        }
        self.route(snapshot, host, exchange, context)
    }

    /// Takes a place among the edge's concurrent requests.
    fn admit(&self, org: OrgSlot) -> Result<Admission, LocalReply> {
        let admissions = &self.worker.shared.capacity.admissions;
        let admission = match &self.client {
            Some(client) => admissions.take_from(&client.requests),
            None => admissions.take(),
        };
        admissions.charge(admission, org).ok_or(edge_reply(Reason::EdgeFull))
    }

    /// Routes and admits the request, and responds if the cache has a fresh response.
    fn route(
        &self,
        snapshot: &Snapshot,
        host: HostMatch<'_>,
        exchange: &mut Exchange,
        context: &mut RequestContext,
    ) -> Result<FastPath, LocalReply> {
        let shared = &self.worker.shared;
        let (routed, edits) = match self.decide(snapshot, &host, exchange, context)? {
            RouteAction::Forward(routed, edits) => (routed, edits),
            RouteAction::Respond(response) => return Ok(FastPath::Done(response)),
        };
        let fault = routed.route_match.as_ref().and_then(RouteMatch::fault);
        if let Some(status) = fault.and_then(|fault| fault.abort) {
            return Ok(FastPath::Done(aborted(status)));
        }
        let delay = fault.and_then(|fault| fault.delay_ms).map(Duration::from_millis);
        context.note_host(&host);
        context.admit(self.admit(routed.cluster.to.org_slot)?);
        if let Some(slot) = routed.cluster.site.as_ref().filter(|_| edits.is_none() && delay.is_none())
            && let Some(response) = self.site_fast_path(slot, exchange, &routed, context)
        {
            return Ok(FastPath::Done(response));
        }
        let may_cache = routed.cluster.site.is_none()
            && !is_personal(&exchange.request)
            && exchange.connection.tls.is_some()
            && routed.may_cache(&RequestFacts::of(shared, exchange, &host));
        let Some(cache) = shared.cache.store.as_ref().filter(|_| may_cache) else {
            return Ok(FastPath::Pending(PendingRequest {
                host: host.into_name(),
                routed,
                lookup: None,
                edits,
                delay,
            }));
        };
        let rule = routed.rule.as_deref();
        normalize_query(exchange.request.uri_mut(), rule)?;
        let key = routed.key(exchange);
        context.note_key(&key);
        let lookup =
            CacheLookup { key, accepted: AcceptedCodings::of(exchange.request.headers()), query: None };
        if delay.is_none()
            && let Some(response) = self.cached(cache, exchange, rule, &lookup, context)
        {
            return Ok(FastPath::Done(response));
        }
        let lookup = (!has_own_spelling(&exchange.request)).then_some(lookup);
        Ok(FastPath::Pending(PendingRequest { host: host.into_name(), routed, lookup, edits, delay }))
    }

    /// Decides where the request goes, and applies what its route changes.
    fn decide(
        &self,
        snapshot: &Snapshot,
        host: &HostMatch<'_>,
        exchange: &mut Exchange,
        context: &mut RequestContext,
    ) -> Result<RouteAction, LocalReply> {
        let shared = &self.worker.shared;
        let decided = route::decide(shared, snapshot, host, exchange)?;
        let fields = exchange.request.headers();
        if fields.contains_key(debug::FIELD) {
            context.note_debug(debug::describe(host.virtual_host(), fields, &decided));
        }
        let facts = RequestFacts::of(shared, exchange, host);
        let mut routed = match decided {
            RouteDecision::Answer(route) => {
                context.note_owner(host.virtual_host());
                context.note_route(&route);
                let (response, edits) = edits::answer(&route, &facts);
                let preflight = edits::answer_preflight(&route, &facts);
                context.note_edits(edits.response.filter(|_| preflight.is_none()));
                return Ok(RouteAction::Respond(preflight.unwrap_or(response)));
            }
            RouteDecision::Forward(routed) => routed,
        };
        routed.choose_track(facts.client);
        routed.filter_variant = context.filter_variant.take();
        context.note_cluster(&routed.cluster, fields);
        let is_secure = exchange.connection.tls.is_some();
        if let Some(pages) = &routed.cluster.pages {
            context.note_page(pages.cookie_for(&facts, is_secure));
        }
        let Some(route_match) = &routed.route_match else { return Ok(RouteAction::Forward(routed, None)) };
        context.note_route(&route_match.route);
        if let Some(response) = edits::answer_preflight(&route_match.route, &facts) {
            return Ok(RouteAction::Respond(response));
        }
        let edits = edits::of_match((&routed, route_match), &facts, exchange.authority(), is_secure);
        context.note_edits(edits.response);
        if let Some(tries) = route_match.tries() {
            context.tries().limit(tries);
        }
        if let Some(edits) = &edits.request {
            edits.apply_fields(exchange.request.headers_mut());
        }
        Ok(RouteAction::Forward(routed, edits.request))
    }

    /// Returns a fresh response from the cache, if that needs no waiting.
    fn cached(
        &self,
        cache: &Arc<Cache>,
        exchange: &Exchange,
        rule: Option<&CacheRule>,
        lookup: &CacheLookup,
        context: &mut RequestContext,
    ) -> Option<Response<Body>> {
        let view = RequestView {
            method: exchange.request.method(),
            headers: exchange.request.headers(),
            accepted: lookup.accepted,
            rule,
            is_edge: false,
            now_ms: unix_ms(),
        };
        let served = quick_for_client(cache, &lookup.key, view, |_| {})?;
        context.note_cache(served.status);
        Some(served.response)
    }
}

/// Removes the fields that clients may not set, and adds the edge's own.
pub(crate) fn describe_client(
    shared: &EdgeState,
    client: ClientFacts<'_>,
    version: Version,
    cluster: &Cluster,
    fields: &mut HeaderMap,
) -> Result<(), LocalReply> {
    headers::strip_hop_by_hop(fields);
    headers::strip_internal(fields);
    headers::strip_forwarded(fields);
    headers::keep_trace_context(fields);
    headers::add_via(fields, version);
    headers::add_cdn_loop(fields).map_err(|_| edge_reply(Reason::Loop))?;
    let address = headers::set_forwarded(fields, client);
    fields.extend(address.map(|address| (headers::CLIENT_IP, address)));
    fields.insert(headers::EDGE, shared.site.header_value.clone());
    fields.insert(headers::CLUSTER, cluster.to.value.clone());
    Ok(())
}

/// Whether the instance is told who the client is. Its response may then be for that client alone.
fn is_personal(request: &Request<Body>) -> bool {
    request.extensions().get::<VerifiedClient>().is_some()
        || request.extensions().get::<AuthenticatedUser>().is_some()
}

/// The response to a request that the route refuses on purpose.
fn aborted(status: u16) -> Response<Body> {
    let mut response = Response::new(Body::full(
        "The app's route refuses this request on purpose, to try out its clients.\n",
    ));
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::SERVICE_UNAVAILABLE);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}

/// A response of this edge itself, in place of an instance's. The request was not sent.
pub(crate) const fn edge_reply(reason: Reason) -> LocalReply {
    LocalReply { hop: Hop::Edge, reason, sent: false }
}
