//! The called services, and forwarding a request to one of their instances: within this region directly to its sidecar,
//! otherwise through a gateway.

mod lookup;
mod ports;
mod resolution;

pub(crate) use lookup::ServicePort;
pub(crate) use resolution::{ResolvedName, STALE_ANSWER_DELAY};

use super::gateways::Gateways;
use atoll_identity::Identity;
use atoll_model::{AppName, ClusterName, Hop, InstanceSelector, Reason};
use atoll_proxy::forward::instances::{self, EjectedInstances, InstanceFilter, Sidecars};
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::headers;
use atoll_proxy::in_place::boxed;
use atoll_proxy::{AttemptCounter, Body, ClusterRules, Destination, ProxyMetrics, UpstreamRequest};
use atoll_routing::endpoint::EndpointState;
use atoll_routing::placed::{Endpoint, Endpoints};
use atoll_routing::retry::RetryDecision;
use atoll_wire::sidecar::{self, SidecarState};
use http::Response;
use lookup::ServicePorts;
use ports::PortCache;
use resolution::NameCache;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use tracing::warn;

/// Most services called by name whose instances are requested from the host. Calls of others go through a gateway.
const WANTS_MAX: usize = 64;

/// A called service and its known instances.
#[derive(Debug, Clone)]
pub(crate) struct CalledService {
    pub(crate) to: Arc<Destination>,
    endpoints: Arc<Endpoints>,
    /// `None` if the host does not know it.
    ports: Option<Rc<ServicePorts>>,
}

/// Outcomes of calls since the start.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    /// Calls served by an instance of this region without a gateway.
    pub(crate) near: Cell<u64>,
    /// Calls served through a gateway.
    pub(crate) by_gateway: Cell<u64>,
    /// Calls that no instance has served.
    pub(crate) failed: Cell<u64>,
}

/// The mesh as this sidecar sees it.
#[derive(Debug)]
pub(crate) struct Mesh {
    sidecars: Sidecars,
    gateways: Gateways,
    called: RefCell<BTreeMap<ClusterName, CalledService>>,
    wants: RefCell<BTreeSet<String>>,
    region: RefCell<String>,
    /// The app of the instance, if that has a network identity.
    identity_app: RefCell<Option<AppName>>,
    ports: PortCache,
    pub(crate) names: NameCache,
    pub(crate) counts: Counts,
}

impl Mesh {
    pub(crate) fn new(identity: &Identity, metrics: &ProxyMetrics) -> Self {
        let ejected = EjectedInstances::default();
        Self {
            sidecars: Sidecars::new(Hop::Sidecar, identity.clone(), metrics.clone(), ejected),
            gateways: Gateways::new(identity.clone(), metrics.clone()),
            called: RefCell::default(),
            wants: RefCell::default(),
            region: RefCell::default(),
            identity_app: RefCell::default(),
            ports: PortCache::default(),
            names: NameCache::default(),
            counts: Counts::default(),
        }
    }

    /// Applies the host's state.
    pub(crate) fn update(&self, state: &SidecarState) {
        self.gateways.update(&state.gateways);
        self.region.borrow_mut().clone_from(&state.region);
        let own = crate::state::own_address(state).and_then(|_| state.cluster.parse::<ClusterName>().ok());
        self.identity_app.replace(own.map(|own| own.app));
        self.sidecars.set_zone(&state.zone);
        let before = self.called.borrow();
        let named = state.calls.iter().filter_map(|call| match call.cluster.parse::<ClusterName>() {
            Ok(cluster) => Some((cluster.clone(), called(before.get(&cluster), cluster, call))),
            Err(error) => {
                warn!(cluster = call.cluster, %error, "a call of a service that can't be named");
                None
            }
        });
        let called: BTreeMap<ClusterName, CalledService> = named.collect();
        drop(before);
        self.sidecars.keep(|cluster, key, address| {
            let is_it = |endpoint: &&Endpoint| *endpoint.key == *key && endpoint.address == address;
            called.get(cluster).is_some_and(|called| called.endpoints.all.iter().any(|e| is_it(&e)))
        });
        *self.called.borrow_mut() = called;
    }

    /// Returns what is known of a service. A service that the host has not mentioned is requested from the host from
    /// now on.
    pub(crate) fn called(&self, cluster: &ClusterName) -> CalledService {
        if let Some(called) = self.called.borrow().get(cluster) {
            return called.clone();
        }
        let mut wants = self.wants.borrow_mut();
        if wants.len() < WANTS_MAX {
            wants.insert(cluster.to_string());
        }
        called(None, cluster.clone(), &sidecar::Call::default())
    }

    fn is_near(&self, selector: &InstanceSelector) -> bool {
        selector.region.as_str() == *self.region.borrow()
    }

    /// Services that were called by name and that the host has to look up.
    pub(crate) fn wants(&self) -> Vec<String> {
        self.wants.borrow().iter().cloned().collect()
    }

    /// Forwards until an instance has responded, or no further try is allowed.
    ///
    /// # Errors
    /// The answer to give instead.
    pub(crate) async fn forward(
        &self,
        called: &CalledService,
        selector: Option<&InstanceSelector>,
        outgoing: &UpstreamRequest,
        tries: &AttemptCounter,
    ) -> Result<Response<Body>, LocalReply> {
        let attempts = pin!(async {
            if let Some(selector) = selector {
                // Boxed, because few calls need its room.
                return boxed(|| self.tried_selected(called, selector, outgoing, tries)).await;
            }
            match self.tried(called, outgoing, tries).await {
                // No region has room. The request may wait for an instance of this one.
                Err(made) if made.is_full() && outgoing.turn_to_last_resort() => {
                    self.tried(called, outgoing, tries).await
                }
                answered => answered,
            }
        });
        let answered = outgoing.within_limits(Hop::Sidecar, attempts).await;
        if answered.is_err() {
            self.counts.failed.set(self.counts.failed.get() + 1);
        }
        answered.map(|response| outgoing.limited(response))
    }

    /// Sends a request to an external host by way of a gateway.
    ///
    /// # Errors
    /// The answer to give instead.
    pub(crate) async fn leave(&self, outgoing: &UpstreamRequest) -> Result<Response<Body>, LocalReply> {
        let (tries, nobody) = (
            AttemptCounter::default(),
            LocalReply { hop: Hop::Sidecar, reason: Reason::TunnelLost, sent: false },
        );
        let attempts = pin!(self.gateways.forward(outgoing, &tries, nobody));
        let answered = outgoing.within_limits(Hop::Sidecar, attempts).await;
        answered.map(|response| outgoing.limited(response))
    }

    async fn tried(
        &self,
        called: &CalledService,
        outgoing: &UpstreamRequest,
        tries: &AttemptCounter,
    ) -> Result<Response<Body>, LocalReply> {
        let endpoints = || Some(Arc::clone(&called.endpoints));
        let near = |instances| instances::forward(&self.sidecars, endpoints, instances, outgoing, tries);
        let mut made = match near(InstanceFilter::Healthy).await {
            Ok(answered) => return Ok(self.answered_near(answered.response)),
            Err(made) => made,
        };
        if may_go_on(&made, outgoing, tries) {
            made = match self.gateways.forward(outgoing, tries, made).await {
                Ok(response) => {
                    self.counts.by_gateway.set(self.counts.by_gateway.get() + 1);
                    return Ok(response);
                }
                Err(made) => made,
            };
        }
        // No region has a healthy instance. One that fails its checks, or is draining, is better than none.
        let nobody =
            !made.sent && matches!(made.reason, Reason::NoInstance | Reason::NoRegion | Reason::TunnelLost);
        if nobody
            && tries.left() > 0
            && let Ok(answered) = near(InstanceFilter::Poor).await
        {
            return Ok(self.answered_near(answered.response));
        }
        Err(made)
    }

    /// Such a call never fails over, and has nowhere else to find room: it waits for its instances at once.
    async fn tried_selected(
        &self,
        called: &CalledService,
        selector: &InstanceSelector,
        outgoing: &UpstreamRequest,
        tries: &AttemptCounter,
    ) -> Result<Response<Body>, LocalReply> {
        outgoing.turn_to_last_resort();
        let mut made = LocalReply { hop: Hop::Sidecar, reason: Reason::NoInstance, sent: false };
        if self.is_near(selector) {
            let (endpoints, filter) = (|| Some(Arc::clone(&called.endpoints)), InstanceFilter::of(selector));
            made = match instances::forward(&self.sidecars, endpoints, filter, outgoing, tries).await {
                Ok(answered) => return Ok(self.answered_near(answered.response)),
                // The host may not have told about the service yet.
                Err(made) if made.reason == Reason::NoInstance && !made.sent => made,
                Err(made) => return Err(made),
            };
        }
        let response = self.gateways.forward(outgoing, tries, made).await?;
        if !response.headers().contains_key(headers::SELECTOR) {
            warn!(%selector, "a gateway has ignored the region of a call: it needs an upgrade");
            return Err(LocalReply { sent: true, ..made });
        }
        self.counts.by_gateway.set(self.counts.by_gateway.get() + 1);
        Ok(response)
    }

    fn answered_near(&self, response: Response<Body>) -> Response<Body> {
        self.counts.near.set(self.counts.near.get() + 1);
        response
    }
}

/// Whether a gateway may be tried, which may reach the same instance again.
fn may_go_on(made: &LocalReply, outgoing: &UpstreamRequest, tries: &AttemptCounter) -> bool {
    matches!(outgoing.after(made.reason, made.sent, tries), RetryDecision::Again { same_too: true })
}

fn called(known: Option<&CalledService>, cluster: ClusterName, call: &sidecar::Call) -> CalledService {
    let limits = atoll_wire::request_limits(call.response_timeout_ms, call.limits.as_ref());
    let shares = atoll_wire::shares_of(&call.shares).map(|(revision, share)| (revision.into(), share));
    let balance = atoll_wire::balance_of(call.balance.as_ref());
    let rules = ClusterRules { limits, shares: shares.collect(), balance, ..ClusterRules::default() };
    let all: Vec<Endpoint> = call.endpoints.iter().filter_map(endpoint).collect();
    let endpoints = match known.filter(|known| known.endpoints.all == all) {
        Some(known) => Arc::clone(&known.endpoints),
        None => Arc::new(Endpoints { all, expected: 0 }),
    };
    CalledService {
        to: Destination::renewed(known.map(|known| &known.to), cluster, rules),
        endpoints,
        ports: ServicePorts::new(&call.protocol, call.service_port, &call.ports),
    }
}

fn endpoint(told: &sidecar::Endpoint) -> Option<Endpoint> {
    use sidecar::endpoint::State as Told;
    let state = match told.state() {
        Told::Absent => EndpointState::Absent,
        Told::Healthy => EndpointState::Healthy,
        Told::Unhealthy => EndpointState::Unhealthy,
        Told::Draining => EndpointState::Draining,
    };
    let (key, revision, zone) = (told.key.as_str(), told.revision.as_str(), told.zone.as_str());
    Some(Endpoint {
        key: key.into(),
        revision: revision.into(),
        hostname: told.hostname.as_str().into(),
        // The gateways are asked for it.
        hostname_region: None,
        has_service_address: told.has_service_address,
        address: told.address.parse().ok()?,
        shared_port: u16::try_from(told.shared_port).ok().and_then(std::num::NonZero::new),
        state,
        asleep: told.asleep,
        zone: zone.into(),
    })
}

/// Shared by everything that handles a call.
pub(crate) type SharedMesh = Rc<Mesh>;
