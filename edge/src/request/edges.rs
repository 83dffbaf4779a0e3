//! Requests from other edges, which this edge answers from its cache or with one fetch for all of them.

use super::edge_reply;
use super::origin::{REFUSED, RegionalOrigin, asker_of, last_purge_of};
use super::route::{RouteDecision, RouteMatch, RouteTarget, decide, unknown_host};
use crate::state::Worker;
use atoll_cache::answer::RequestView;
use atoll_cache::encoding::accepted::AcceptedCodings;
use atoll_cache::fetch::{CacheRequest, Origin, OriginResponse};
use atoll_cache::is_for_cache;
use atoll_cache::serve::{CacheResponse, quick, respond};
use atoll_identity::{PeerIdentity, SpiffeKind};
use atoll_model::{Reason, Role};
use atoll_process::clock::unix_ms;
use atoll_proxy::http::answer::{self, LocalReply};
use atoll_proxy::http::exchange::Handler;
use atoll_proxy::http::headers;
use atoll_proxy::http::trace::HopSpan;
use atoll_proxy::net::admission::Admission;
use atoll_proxy::{Body, Exchange};
use atoll_routing::hosts::normalize_host;
use atoll_routing::tier::TierRequester;
use http::Response;
use http::header::{HeaderMap, HeaderValue};
use std::rc::Rc;
use std::sync::Arc;

/// A connection from another edge.
#[derive(Debug)]
pub(crate) struct EdgeConnection {
    pub(crate) worker: Rc<Worker>,
    pub(crate) peer: Arc<PeerIdentity>,
}

impl Handler for EdgeConnection {
    async fn handle(&self, exchange: Exchange) -> Response<Body> {
        match self.serve(exchange).await {
            Ok(response) => response,
            Err(refusal) => answer::internal(refusal.hop, refusal.reason, refusal.sent),
        }
    }
}

impl EdgeConnection {
    /// Serves another edge's request. The asking edge has prepared the head for an instance, because only it knows the
    /// client.
    async fn serve(&self, mut exchange: Exchange) -> Result<Response<Body>, LocalReply> {
        let shared = &self.worker.shared;
        let asker =
            asker_of(exchange.request.headers()).filter(|asker| self.may_ask(*asker)).ok_or(REFUSED)?;
        if !is_for_cache(&exchange.request) {
            return Err(REFUSED);
        }
        let host = normalize_host(exchange.authority()).ok_or(REFUSED)?.into_owned();
        let decision = {
            let snapshot = shared.views.load();
            let host = snapshot.hosts.resolve(&host).ok_or_else(|| unknown_host(shared))?;
            decide(shared, &snapshot, &host, &exchange)?
        };
        let RouteDecision::Forward(routed) = decision else { return Err(REFUSED) };
        if routed.page.is_some() || !routed.route_match.as_ref().is_none_or(RouteMatch::is_plain) {
            return Err(REFUSED);
        }
        let span = shared.observe.telemetry.exporter.continue_trace(
            &shared.observe.resource,
            &routed.cluster.to,
            &mut exchange,
        );
        let mut answered = self.respond(exchange, &host, routed, asker).await;
        HopSpan::follow(span, &mut answered, 1);
        answered
    }

    async fn respond(
        &self,
        exchange: Exchange,
        host: &str,
        routed: RouteTarget,
        asker: TierRequester,
    ) -> Result<Response<Body>, LocalReply> {
        let shared = &self.worker.shared;
        let cache = shared.cache.store.as_ref().ok_or(REFUSED)?;
        let their_last_purge = last_purge_of(exchange.request.headers()).unwrap_or(u64::MAX);
        let admissions = &shared.capacity.admissions;
        let admission = admissions
            .charge(admissions.take(), routed.cluster.to.org_slot)
            .ok_or_else(|| edge_reply(Reason::EdgeFull))?;
        let (key, resource) = routed.resource(&exchange, host);
        // The asking edge knows of a purge that this edge has not applied. It may name the response that is stored
        // here.
        let is_behind = cache.purges.load().last_of(&resource.app) < their_last_purge;
        let view = RequestView {
            method: exchange.request.method(),
            headers: exchange.request.headers(),
            accepted: AcceptedCodings::NONE,
            rule: routed.rule.as_deref(),
            is_edge: true,
            now_ms: unix_ms(),
        };
        if !is_behind && let Some(served) = quick(cache, &key, view) {
            return Ok(cached_response(served, admission));
        }
        let interim = exchange.interim;
        let mut head = exchange.request.into_parts().0;
        for name in [headers::TIER, headers::PURGED, headers::TRIES, headers::PATH] {
            head.headers.remove(name);
        }
        headers::set(&mut head.headers, headers::CLUSTER, &routed.cluster.to.text);
        routed.announce_revisions(&mut head.headers);
        let origin = RegionalOrigin::new(&self.worker, &routed, Rc::default(), asker, interim);
        if is_behind {
            let OriginResponse { response, hop_fields, .. } = origin.fetch(head).await?;
            return Ok(internal_response(response, &hop_fields, None, admission));
        }
        let cache_request = CacheRequest {
            head,
            resource,
            key,
            rule: routed.rule,
            accepted: AcceptedCodings::NONE,
            is_edge: true,
        };
        Ok(cached_response(respond(cache, &origin, cache_request, &shared.metrics).await?, admission))
    }

    /// Whether the peer may send such a request: any edge may use this one as a shield, but only edges of the same site
    /// may use it as their own location's cache.
    fn may_ask(&self, asker: TierRequester) -> bool {
        let here = matches!(self.peer.id.kind(), SpiffeKind::Node { site, .. } if site == self.worker.shared.site.name);
        self.peer.roles.has(Role::Edge) && (asker == TierRequester::Far || here)
    }
}

fn cached_response(served: CacheResponse, admission: Admission) -> Response<Body> {
    let cache_status = served.status.to_value_of("Atoll-Edge", None);
    internal_response(served.response, &served.hop_fields, Some(cache_status), admission)
}

/// Builds the response for the asking edge, with the fields that say who served it and what the cache did.
fn internal_response(
    response: Response<Body>,
    hop_fields: &HeaderMap,
    cache_status: Option<HeaderValue>,
    admission: Admission,
) -> Response<Body> {
    let mut response = response.map(|body| body.holding(admission));
    response.headers_mut().extend(hop_fields.iter().map(|(name, value)| (name.clone(), value.clone())));
    if let Some(cache_status) = cache_status {
        response.headers_mut().insert(headers::CACHE, cache_status);
    }
    response
}
