//! The path of a request through the gateway: identify the caller → authorize → admit → forward → record.

use crate::calls::{UpstreamResponse, forward_call};
use crate::downstream::{Downstream, Peer};
use crate::external;
use crate::summaries::healthy;
use crate::views::Cluster;
use crate::worker::Worker;
use atoll_identity::PeerIdentity;
use atoll_model::{Hop, NodeName, Reason};
use atoll_proxy::forward::database::DatabaseConnection;
use atoll_proxy::forward::instances::{self, InstanceFilter, forward};
use atoll_proxy::forward::regions;
use atoll_proxy::forward::tunnel::{ControlStream, is_control_stream, relay, serve_control_stream};
use atoll_proxy::http::answer::{self, LocalReply};
use atoll_proxy::http::exchange::Handler;
use atoll_proxy::http::headers::{self, HopTimings, printable, set};
use atoll_proxy::http::trace::HopSpan;
use atoll_proxy::in_place::boxed;
use atoll_proxy::{AttemptCounter, Body, Destination, Exchange, LoggedRequest, UpstreamRequest};
use atoll_wire::tunnel::ClusterHeadroom;
use http::Response;
use http::header::{HeaderMap, HeaderName, HeaderValue};
use std::cell::RefCell;
use std::collections::HashMap;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};
use tracing::{debug, warn};

/// How often a connection notes that it uses a cluster.
const NOTE_EVERY: Duration = Duration::from_secs(5);
/// Most clusters for which a connection remembers its last note.
const NOTED_MAX: usize = 1024;

/// One connection of an edge, a gateway or a sidecar.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) worker: Rc<Worker>,
    pub(crate) peer: Arc<PeerIdentity>,
    pub(crate) who: Peer,
    pub(crate) noted: RefCell<HashMap<String, Instant>>,
}

/// Counts a request in flight to a cluster until it is dropped.
#[derive(Debug)]
struct InFlight(Arc<AtomicU32>);

impl InFlight {
    fn new(cluster: &Cluster) -> Self {
        cluster.in_flight.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(&cluster.in_flight))
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

pub(crate) const fn unsent(reason: Reason) -> LocalReply {
    LocalReply { hop: Hop::Gateway, reason, sent: false }
}

impl Handler for Connection {
    #[expect(clippy::manual_async_fn, reason = "see `in_place`")]
    fn handle(&self, mut exchange: Exchange) -> impl Future<Output = Response<Body>> {
        async move {
            if let Some(node) = self.who.node().filter(|_| is_control_stream(&exchange)) {
                return serve_control_stream(exchange, self.control_stream(node));
            }
            let started = exchange.started;
            let tries = tries_of(exchange.request.headers());
            match self.serve(&mut exchange, &tries).await {
                Ok(response) => response,
                Err(made) => {
                    self.refuse(made, &tries, &LoggedRequest::of(exchange.request.headers()), started)
                }
            }
        }
    }
}

impl Connection {
    /// Takes the exchange by reference, because each future that has it makes all around it larger. After a failure, it
    /// has the request's fields.
    async fn serve(
        &self,
        exchange: &mut Exchange,
        tries: &AttemptCounter,
    ) -> Result<Response<Body>, LocalReply> {
        let started = exchange.started;
        let (downstream, cluster) = match self.authorize(exchange.request.headers()) {
            Ok(authorized) => authorized,
            // Relays and lookups name no cluster to call, so that other requests pay nothing for them.
            Err(_) if relay::target_of(exchange).is_some() => return Ok(boxed(|| self.relay(exchange)).await),
            Err(reason) => {
                if !exchange.request.headers().contains_key(headers::LOOKUP) {
                    return Err(unsent(reason));
                }
                return boxed(|| self.look_up(exchange, tries)).await;
            }
        };
        if exchange.request.headers().contains_key(headers::EGRESS) {
            // Boxed, because few requests need its room.
            return boxed(|| self.leave(exchange, &downstream, &cluster, tries)).await;
        }
        let span =
            self.worker.shared.exporter.continue_trace(&self.worker.shared.resource, &cluster.to, exchange);
        let mut answered = self.forward_request(exchange, &downstream, &cluster, tries).await;
        HopSpan::follow(span, &mut answered, tries.used());
        let status = match &answered {
            Ok(response) => response.status().as_u16(),
            Err(made) => made.reason.status(),
        };
        cluster.counts.answered(started.elapsed(), status >= 500);
        answered
    }

    async fn forward_request(
        &self,
        exchange: &mut Exchange,
        downstream: &Downstream,
        cluster: &Arc<Cluster>,
        tries: &AttemptCounter,
    ) -> Result<Response<Body>, LocalReply> {
        let (started, shared) = (exchange.started, &self.worker.shared);
        let admission = match downstream {
            Downstream::Client => shared.admissions.take(),
            Downstream::Service { caller, .. } => shared.admissions.take_for(&caller.to_string()),
        };
        let admission =
            shared.admissions.charge(admission, cluster.to.org_slot).ok_or(unsent(Reason::GatewayFull))?;
        let in_flight = InFlight::new(cluster);
        if let Some(node) = self.who.node() {
            self.note_use(node, &cluster.to.text);
        }
        let database = DatabaseConnection::follow(&mut exchange.request, &cluster.to.rules);
        let outgoing = self.prepare(exchange, downstream, &cluster.to).with_revisions();
        outgoing.has_one_region.set(cluster.regions.len() == 1);
        let attempts = pin!(async {
            if let Some(outside) =
                cluster.outside.as_ref().filter(|_| cluster.regions.contains(&shared.region))
            {
                outside.authorize(downstream.as_caller(), &outgoing.head).map_err(unsent)?;
                let reachable = shared.outside.reachable(&cluster.to.text);
                let (points, trust) = reachable.ok_or(unsent(Reason::NoInstance))?;
                let service = self.worker.outside.service(&cluster.to, outside.protocol, points, &trust);
                let answered = boxed(|| service.forward(&outgoing, tries)).await?;
                let key = external::INSTANCE.into();
                return Ok(UpstreamResponse::OwnRegion(instances::InstanceResponse { key, ..answered }));
            }
            match downstream {
                // A replay to one instance.
                Downstream::Client if outgoing.head.headers.contains_key(headers::SELECTOR) => {
                    boxed(|| forward_call(&self.worker, cluster, &outgoing, true, tries)).await
                }
                Downstream::Client => {
                    let endpoints = || shared.views.load().endpoints.get(&cluster.to.text).cloned();
                    let answered =
                        forward(&self.worker.sidecars, endpoints, InstanceFilter::All, &outgoing, tries)
                            .await;
                    answered.map(UpstreamResponse::OwnRegion)
                }
                Downstream::Service { from_gateway, .. } => {
                    self.call(cluster, &outgoing, *from_gateway, tries).await
                }
            }
        });
        let answered = match outgoing.within_limits(Hop::Gateway, attempts).await {
            Ok(answered) => answered,
            Err(made) => {
                *exchange.request.headers_mut() = outgoing.head.headers.clone();
                return Err(made);
            }
        };
        let mut response = outgoing.limited(self.finish(answered, tries, started));
        if let Some(database) = database {
            response = response.map(|body| database.download(body, shared.drain.clone()));
        }
        Ok(response.map(|body| body.holding((admission, in_flight))))
    }

    fn authorize(&self, fields: &HeaderMap) -> Result<(Downstream, Arc<Cluster>), Reason> {
        let shared = &self.worker.shared;
        let downstream = self.who.identify_caller(shared.identity.trust().trust_domain(), fields)?;
        let asked = fields.get(headers::CLUSTER).and_then(|value| value.to_str().ok()).unwrap_or("");
        let cluster = downstream.authorize(asked, shared.views.load().clusters.get(asked))?;
        Ok((downstream, cluster))
    }

    async fn call(
        &self,
        cluster: &Cluster,
        outgoing: &UpstreamRequest,
        from_gateway: bool,
        tries: &AttemptCounter,
    ) -> Result<UpstreamResponse, LocalReply> {
        let answered = forward_call(&self.worker, cluster, outgoing, from_gateway, tries).await;
        let served_by = match &answered {
            Ok(UpstreamResponse::OwnRegion(_)) => "own_region",
            Ok(UpstreamResponse::OtherRegion(_)) => "other_region",
            Err(_) => "nobody",
        };
        self.worker.shared.calls.count(from_gateway, served_by);
        answered
    }

    fn note_use(&self, node: &NodeName, cluster: &str) {
        let now = Instant::now();
        let mut noted = self.noted.borrow_mut();
        if noted.get(cluster).is_some_and(|at| now.duration_since(*at) < NOTE_EVERY) {
            return;
        }
        if noted.len() >= NOTED_MAX {
            noted.clear();
        }
        noted.insert(cluster.to_owned(), now);
        self.worker.shared.usage.note(node, cluster, now);
    }

    /// Prepares the request for the next hop. Of the internal fields, only known ones are kept, and the gateway itself
    /// names the caller.
    pub(crate) fn prepare(
        &self,
        exchange: &mut Exchange,
        downstream: &Downstream,
        to: &Arc<Destination>,
    ) -> UpstreamRequest {
        let (mut head, body) = std::mem::take(&mut exchange.request).into_parts();
        let fields = &mut head.headers;
        let kept: &[HeaderName] = match downstream {
            Downstream::Client => &[
                headers::EDGE,
                headers::CLIENT_IP,
                headers::PATH,
                headers::PROTOCOL,
                headers::UPGRADE,
                headers::LAST_RESORT,
                headers::LIMITS,
                headers::RETRY,
                headers::REVISIONS,
                headers::AFFINITY,
                headers::TRACE,
                headers::PIN,
                headers::COHORT,
                headers::MIRROR,
                headers::PORT,
                headers::SELECTOR,
                headers::REPLAY_SOURCE,
            ],
            Downstream::Service { .. } => &[
                headers::PROTOCOL,
                headers::UPGRADE,
                headers::LAST_RESORT,
                headers::TRACE,
                headers::REVISIONS,
                headers::PORT,
                headers::SELECTOR,
                headers::CALLER_ADDRESS,
            ],
        };
        headers::strip_internal_except(fields, kept);
        if let Downstream::Service { id, .. } = downstream {
            fields.insert(headers::CALLER, id.clone());
        }
        fields.insert(headers::CLUSTER, to.value.clone());
        fields.insert(headers::REGION, self.worker.region.clone());
        UpstreamRequest::new(head, body, Arc::clone(to), exchange.interim.clone())
    }

    pub(crate) fn finish(
        &self,
        answered: UpstreamResponse,
        tries: &AttemptCounter,
        started: Instant,
    ) -> Response<Body> {
        match answered {
            UpstreamResponse::OwnRegion(instances::InstanceResponse { mut response, key }) => {
                let fields = response.headers_mut();
                self.set_facts(fields, self.worker.region.clone(), tries, started);
                if !fields.contains_key(headers::INSTANCE) {
                    let instance = key.split_once('/').map_or(&*key, |(_host, instance)| instance);
                    set(fields, headers::INSTANCE, instance);
                }
                response
            }
            UpstreamResponse::OtherRegion(regions::RegionResponse { mut response, region }) => {
                let region = HeaderValue::from_str(region.as_str()).unwrap_or(HeaderValue::from_static("-"));
                self.set_facts(response.headers_mut(), region, tries, started);
                response
            }
        }
    }

    fn refuse(
        &self,
        made: LocalReply,
        tries: &AttemptCounter,
        asked: &LoggedRequest,
        started: Instant,
    ) -> Response<Body> {
        let LocalReply { hop, reason, sent } = made;
        self.worker.shared.metrics.failed(hop, reason);
        self.log(made, tries, asked);
        let mut response = answer::internal(hop, reason, sent);
        self.set_facts(response.headers_mut(), self.worker.region.clone(), tries, started);
        response
    }

    /// Warns only of failures at this hop. Those of a sidecar are logged there, those of a client at the edge.
    fn log(
        &self,
        LocalReply { hop, reason, sent }: LocalReply,
        tries: &AttemptCounter,
        asked: &LoggedRequest,
    ) {
        let tries = tries.used();
        let quiet = hop != Hop::Gateway || reason == Reason::ClientGone;
        let sampled = if quiet { None } else { self.worker.failures.take(Instant::now()) };
        let (cluster, request_id) =
            (printable(asked.cluster.as_ref(), 130), printable(asked.request_id.as_ref(), 130));
        let caller = asked.caller.as_ref().map(|caller| printable(Some(caller), 130));
        match sampled {
            Some(left_out) => {
                warn!(%reason, request_id, cluster, caller, peer = %self.peer.id, own = %self.worker.own_id,
                                    sent, tries, left_out, "a request failed here")
            }
            None => {
                debug!(%hop, %reason, request_id, cluster, peer = %self.peer.id, sent, tries, "no answer")
            }
        }
    }

    fn set_facts(
        &self,
        fields: &mut HeaderMap,
        region: HeaderValue,
        tries: &AttemptCounter,
        started: Instant,
    ) {
        let hops = HopTimings::of(fields);
        let gateway_us = u64::try_from(started.elapsed().as_micros()).ok();
        fields.insert(headers::HOPS, HopTimings { gateway_us, ..hops }.to_value());
        fields.insert(headers::TRIES_USED, headers::number(tries.used().into()));
        fields.insert(headers::REGION, region);
    }

    fn control_stream(&self, node: &NodeName) -> ControlStream {
        let (shared, node) = (Arc::clone(&self.worker.shared), node.clone());
        let headroom = move || {
            let snapshot = shared.views.load();
            let used = shared.usage.of(&node, Instant::now());
            let of_cluster = |name: &Arc<str>| {
                let in_flight = snapshot.clusters.get(name).map(|c| c.in_flight.load(Ordering::Relaxed));
                ClusterHeadroom {
                    cluster: name.to_string(),
                    healthy: healthy(&shared, &snapshot, name),
                    in_flight: in_flight.unwrap_or(0),
                }
            };
            used.iter().map(of_cluster).collect()
        };
        let shared = &self.worker.shared;
        ControlStream {
            node: shared.name.to_string(),
            region: shared.region.to_string(),
            headroom: Rc::new(headroom),
            drain: shared.drain.clone(),
            metrics: shared.metrics.clone(),
        }
    }
}

/// Number of tries that the hop before allows; one if it does not say.
fn tries_of(fields: &HeaderMap) -> AttemptCounter {
    let tries = fields.get(headers::TRIES).and_then(|value| value.to_str().ok());
    AttemptCounter::new(tries.and_then(|tries| tries.parse().ok()).unwrap_or(1))
}
