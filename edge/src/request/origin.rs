//! The origin behind the cache: the regions, possibly behind another edge's cache.

use super::context::RequestContext;
use super::route::{RouteMatch, RouteTarget};
use super::{edge_reply, query, replay};
use crate::state::Worker;
use crate::state::views::{Cluster, Snapshot};
use atoll_cache::fetch::{Origin, OriginResponse};
use atoll_cache::key::Key;
use atoll_cache::status::CacheStatus;
use atoll_model::{Hop, Reason, RegionName, Tier};
use atoll_proxy::forward::request::RegionAffinity;
use atoll_proxy::http::answer::{self, LocalReply};
use atoll_proxy::http::client::timeout_margin;
use atoll_proxy::http::headers;
use atoll_proxy::http::upgrade::Upgrade;
use atoll_proxy::in_place::boxed;
use atoll_proxy::{AttemptCounter, Body, Downstream, UpstreamRequest};
use atoll_routing::routes::Subset;
use atoll_routing::tier::{self, NextTier, TierRequester};
use bytes::Bytes;
use http::header::{CACHE_CONTROL, HeaderMap, HeaderValue, SET_COOKIE, VARY};
use http::{Method, Request, Response, request};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use tracing::debug;

/// A service's instances in all regions, possibly behind the caches of other edges.
#[derive(Debug, Clone)]
pub(crate) struct RegionalOrigin {
    pub(crate) worker: Rc<Worker>,
    pub(crate) cluster: Arc<Cluster>,
    /// The revisions that may serve it, with their regions; `None`: all.
    subset: Option<Arc<Subset>>,
    affinity: Option<Rc<RegionAffinity>>,
    /// The only region that may serve it.
    region: Option<RegionName>,
    /// Whether only edges that know the app's routes can be asked.
    needs_routes: bool,
    /// Whether a response is stored whichever revision made it. A canary may not run in the nearest region yet, and its
    /// share of the requests must not go past the cache for that.
    stores_any_revision: bool,
    /// Counts the attempts made for the client's request.
    pub(crate) tries: Rc<AttemptCounter>,
    /// Which other edges may be asked before the regions.
    pub(crate) tier: Tier,
    /// Who sent the request to this edge.
    pub(crate) asker: TierRequester,
    /// Passes interim (1xx) responses back.
    pub(crate) interim: Downstream,
    /// The body, if the client's request is a QUERY.
    pub(crate) query: Option<Bytes>,
}

impl RegionalOrigin {
    /// Creates the origin of a routed request without a body. Other edges are asked only about what all of them would
    /// route the same for every client.
    pub(crate) fn new(
        worker: &Rc<Worker>,
        routed: &RouteTarget,
        tries: Rc<AttemptCounter>,
        asker: TierRequester,
        interim: Downstream,
    ) -> Self {
        let is_plain = routed.page.is_none()
            && !routed.is_for_canary()
            && routed.filter_variant.is_none()
            && routed.route_match.as_ref().is_none_or(RouteMatch::is_plain);
        let tier = routed.rule.as_ref().map_or_else(Tier::default, |rule| rule.tier);
        Self {
            worker: Rc::clone(worker),
            cluster: Arc::clone(&routed.cluster),
            subset: routed.route_match.as_ref().and_then(|route_match| route_match.subset.clone()),
            affinity: routed.affinity().map(Rc::new),
            region: routed.only_region().cloned(),
            tries,
            tier: if is_plain { tier } else { Tier::None },
            needs_routes: routed.route_match.is_some(),
            stores_any_revision: routed.is_for_canary(),
            asker,
            interim,
            query: None,
        }
    }

    /// Creates the origin of a request that the edge itself makes.
    pub(crate) fn of_cluster(worker: &Rc<Worker>, cluster: &Arc<Cluster>) -> Self {
        Self {
            worker: Rc::clone(worker),
            cluster: Arc::clone(cluster),
            subset: None,
            affinity: None,
            region: None,
            tries: Rc::default(),
            tier: Tier::None,
            needs_routes: false,
            stores_any_revision: false,
            asker: TierRequester::Client,
            interim: Downstream::default(),
            query: None,
        }
    }

    /// Prepares a request for [`Self::forward`].
    #[inline(always)]
    pub(super) fn outgoing(&self, head: request::Parts, body: Body) -> UpstreamRequest {
        let mut outgoing =
            UpstreamRequest::new(head, body, Arc::clone(&self.cluster.to), self.interim.clone());
        outgoing.affinity.clone_from(&self.affinity);
        replay::keep_body(&self.worker, &self.cluster, &outgoing);
        outgoing
    }

    /// Forwards the request to the regions.
    pub(crate) async fn forward(&self, outgoing: &UpstreamRequest) -> Result<OriginResponse, LocalReply> {
        let to = &self.cluster.to;
        let regions = self.subset.as_ref().map_or(&*self.cluster.regions, |subset| &subset.regions);
        let summaries = || self.worker.shared.views.load().summaries.of(&to.text).cloned();
        let forward = || self.worker.regions.forward(summaries, regions, outgoing, &self.tries);
        if regions.len() == 1 || self.region.is_some() {
            outgoing.turn_to_last_resort();
        }
        let attempts = pin!(async {
            if let Some(region) = &self.region {
                outgoing.has_one_region.set(true);
                return boxed(|| self.worker.regions.forward_to(region, outgoing, &self.tries)).await;
            }
            match forward().await {
                // No region has room. The request may wait in the nearest one.
                Err(made) if made.is_full() && outgoing.turn_to_last_resort() => forward().await,
                answered => answered,
            }
        });
        let mut response = outgoing.within_limits(Hop::Edge, attempts).await?.response;
        if replay::directive_of(response.headers()).is_some() {
            let replaying =
                boxed(|| replay::replay(&self.worker, &self.cluster, outgoing, response, &self.tries));
            let response = outgoing.within_limits(Hop::Edge, pin!(replaying)).await?;
            return Ok(marked_as_replayed(split_internal_fields(outgoing.limited(response))));
        }
        let pin = self.affinity.as_ref().and_then(|_| response.headers_mut().remove(headers::PIN));
        let mut fetched = split_internal_fields(outgoing.limited(response));
        if let Some(pin) = pin {
            fetched.hop_fields.insert(headers::PIN, pin);
        }
        let is_stand_in = outgoing.head.headers.get(headers::REVISIONS).is_some_and(|wanted| {
            let revision = fetched.hop_fields.get(headers::REVISION).map(HeaderValue::as_bytes);
            revision
                .is_some_and(|revision| !wanted.as_bytes().split(|b| *b == b',').any(|one| one == revision))
        });
        Ok(OriginResponse { is_stand_in: is_stand_in && !self.stores_any_revision, ..fetched })
    }

    /// Asks another edge. Returns `None` if there is none to ask or it gave no usable response; the regions are asked
    /// then.
    async fn ask_edge(
        &self,
        head: &request::Parts,
        position: u64,
        last_purge: u64,
    ) -> Option<Result<OriginResponse, LocalReply>> {
        let peers = &self.worker.peers;
        let snapshot = Arc::clone(&*self.worker.shared.views.load());
        let NextTier { edge, as_asker } = self.next_edge(&snapshot, position)?;
        let edge = snapshot.edges.iter().find(|known| known.name == *edge)?;
        let changed = self.worker.shared.cache.store.as_ref().map(|cache| &cache.changed);
        let change = changed.and_then(|changed| changed.of(position));
        let mut head = head.clone();
        if change.is_some() {
            // Its stored response may predate a change that was made through this edge.
            head.headers.append(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        }
        head.headers.insert(headers::TIER, HeaderValue::from_static(asker_name(as_asker)));
        head.headers.insert(headers::PURGED, HeaderValue::from(last_purge));
        let request = Request::from_parts(head, Body::empty());
        let response_timeout = self.cluster.to.rules.limits.response() + timeout_margin::TO_RELAY;
        let counts = &self.worker.shared.cache.metrics;
        match peers.ask(&snapshot.edges, edge, request, response_timeout, &self.interim).await {
            Err(error) => {
                debug!(edge = %edge.name, %error, "another edge did not answer: the region is asked");
                counts.tier_failed.inc();
                None
            }
            Ok(response) => match answer::read_internal(response.headers()) {
                // It refused before the request was sent to an instance. Its reason need not apply to this edge.
                Some(refusal) if !refusal.sent => {
                    debug!(edge = %edge.name, reason = %refusal.reason, "another edge refused: the region is asked");
                    counts.tier_failed.inc();
                    None
                }
                Some(refusal) => {
                    self.tries.spend(1);
                    Some(Err(refusal))
                }
                None => {
                    counts.tier_answered.inc();
                    // The other edge stores this response in place of its old one. If there is `Vary`, other variants
                    // may still be old.
                    let keeps = last_purge_of(response.headers()).is_some()
                        && !response.status().is_server_error()
                        && !response.headers().contains_key(VARY);
                    if let Some((changed, change)) = changed.zip(change).filter(|_| keeps) {
                        changed.forget(position, change);
                    }
                    Some(Ok(split_fields_of_edge(response)))
                }
            },
        }
    }

    fn next_edge<'a>(
        &'a self,
        snapshot: &'a Snapshot,
        position: u64,
    ) -> Option<NextTier<&'a atoll_model::NodeName>> {
        if snapshot.edges.is_empty() || self.tier == Tier::None || !self.cluster.shareable.is_worth_asking() {
            return None;
        }
        let peers = &self.worker.peers;
        let edges = snapshot
            .edges
            .iter()
            .filter(|edge| peers.can_be_asked(edge) && (edge.knows_routes || !self.needs_routes))
            .map(|edge| edge.at());
        tier::next(peers.local_edge(), edges, position, self.tier, self.asker, &self.cluster.regions)
    }
}

impl Origin for RegionalOrigin {
    #[inline(always)]
    fn fetch(&self, mut head: request::Parts) -> impl Future<Output = Result<OriginResponse, LocalReply>> {
        let body = self.query.clone().map_or_else(Body::empty, |body| {
            head.method = Method::from_bytes(query::METHOD.as_bytes()).unwrap_or_default();
            Body::full(body)
        });
        let outgoing = self.outgoing(head, body);
        async move { self.forward(&outgoing).await }
    }

    async fn fetch_shared(
        &self,
        head: request::Parts,
        key: &Key,
        last_purge: u64,
    ) -> Result<OriginResponse, LocalReply> {
        if self.query.is_none()
            && let Some(answered) = self.ask_edge(&head, key.ring_position(), last_purge).await
        {
            return answered;
        }
        self.fetch(head).await
    }

    fn learn(&self, shared: bool) {
        self.cluster.shareable.learn(shared);
    }
}

/// The asker's name in requests between edges.
pub(crate) const fn asker_name(asker: TierRequester) -> &'static str {
    match asker {
        TierRequester::Client => "client",
        TierRequester::Location => "location",
        TierRequester::Far => "far",
    }
}

/// Reads the asker from a request of another edge.
pub(crate) fn asker_of(fields: &HeaderMap) -> Option<TierRequester> {
    let name = fields.get(headers::TIER)?;
    [TierRequester::Location, TierRequester::Far].into_iter().find(|asker| name == asker_name(*asker))
}

/// Reads the sender's last applied purge from a request or response between edges.
pub(crate) fn last_purge_of(fields: &HeaderMap) -> Option<u64> {
    fields.get(headers::PURGED)?.to_str().ok()?.parse().ok()
}

/// Splits the hops' internal fields from the instance's response.
fn split_internal_fields(mut response: Response<Body>) -> OriginResponse {
    Upgrade::complete(&mut response);
    let fields = response.headers_mut();
    let mut hop_fields = HeaderMap::new();
    for name in RequestContext::INTERNAL_FIELDS {
        if let Some(value) = fields.remove(&name) {
            hop_fields.insert(name, value);
        }
    }
    headers::strip_hop_by_hop(fields);
    headers::strip_internal_from_answer(fields);
    OriginResponse { response, hop_fields, last_purge: None, from_edge: false, is_stand_in: false }
}

fn split_fields_of_edge(mut response: Response<Body>) -> OriginResponse {
    let last_purge = last_purge_of(response.headers());
    if response.headers().get(headers::CACHE).is_some_and(CacheStatus::is_of_another_request) {
        // COMPAT(bc98f79): edges of version 0.1 store some responses together with the cookie that they set.
        response.headers_mut().remove(SET_COOKIE);
    }
    let is_replayed = response.headers().contains_key(headers::REPLAY_SOURCE);
    let fetched = OriginResponse { last_purge, from_edge: true, ..split_internal_fields(response) };
    if is_replayed { marked_as_replayed(fetched) } else { fetched }
}

/// Keeps a response out of all caches: the instance decides for each request whether it is replayed.
fn marked_as_replayed(mut fetched: OriginResponse) -> OriginResponse {
    fetched.hop_fields.insert(headers::REPLAY_SOURCE, HeaderValue::from_static("1"));
    fetched
}

/// The response to a request that no edge would send like that.
pub(crate) const REFUSED: LocalReply = edge_reply(Reason::BadRequest);
