//! The called services, and forwarding a request to one of their instances: within this region directly to its sidecar,
//! otherwise through a gateway.

use super::gateways::Gateways;
use atoll_identity::Identity;
use atoll_model::{ClusterName, Hop, Protocol, Reason};
use atoll_proxy::forward::instances::{self, EjectedInstances, InstanceFilter, Sidecars};
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::headers;
use atoll_proxy::{
    AttemptCounter, Body, ClusterRules, Destination, Downstream, ProxyMetrics, UpstreamRequest,
};
use atoll_routing::endpoint::EndpointState;
use atoll_routing::placed::{Endpoint, Endpoints};
use atoll_routing::retry::RetryDecision;
use atoll_wire::sidecar::{self, SidecarState};
use http::{Request, Response};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tracing::warn;

/// Most services called by name whose instances are requested from the host. Calls of others go through a gateway.
const WANTS_MAX: usize = 64;
/// Longest wait for a gateway to say what it knows of a service.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// A called service and its known instances.
#[derive(Debug, Clone)]
pub(crate) struct CalledService {
    pub(crate) to: Arc<Destination>,
    endpoints: Arc<Endpoints>,
    /// `None` if the host does not know it.
    protocol: Option<Protocol>,
    port: u32,
}

/// A service that exists.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ServiceStatus {
    pub(crate) protocol: Protocol,
    /// Whether any region has a healthy instance.
    pub(crate) is_healthy: bool,
    /// 0: its manifest names none.
    port: u32,
}

impl ServiceStatus {
    /// Whether callers reach it at this port. URLs need none for an HTTP service.
    pub(crate) fn has_port(&self, port: u16) -> bool {
        self.port == 0 || self.port == u32::from(port) || (self.protocol.is_http() && port == 80)
    }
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
            counts: Counts::default(),
        }
    }

    /// Applies the host's state.
    pub(crate) fn update(&self, state: &SidecarState) {
        self.gateways.update(&state.gateways);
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

    /// Finds a service in any region. A gateway is asked only if no instance of this region is known to be healthy.
    ///
    /// # Errors
    /// No gateway has answered, and the host does not know the service.
    pub(crate) async fn lookup(&self, cluster: &ClusterName) -> Result<Option<ServiceStatus>, LocalReply> {
        let near = self.called.borrow().get(cluster).and_then(|called| {
            let is_healthy =
                called.endpoints.all.iter().any(|endpoint| endpoint.state == EndpointState::Healthy);
            Some(ServiceStatus { protocol: called.protocol?, is_healthy, port: called.port })
        });
        if near.is_some_and(|near| near.is_healthy) {
            return Ok(near);
        }
        let found = self.ask_gateway(cluster).await;
        // Names that don't exist must not use up what the host looks up.
        if !matches!(found, Ok(None)) {
            self.called(cluster);
        }
        found.or_else(|reply| near.map(Some).ok_or(reply))
    }

    async fn ask_gateway(&self, cluster: &ClusterName) -> Result<Option<ServiceStatus>, LocalReply> {
        let lost = LocalReply { hop: Hop::Sidecar, reason: Reason::TunnelLost, sent: false };
        let request =
            Request::get("/").header("host", host_of(cluster)).header(headers::LOOKUP, cluster.to_string());
        let (head, body) = request.body(Body::empty()).map_err(|_| lost)?.into_parts();
        let to = Arc::new(Destination::new(cluster.clone(), ClusterRules::default()));
        let outgoing = UpstreamRequest::new(head, body, to, Downstream::default());
        let response =
            tokio::time::timeout(LOOKUP_TIMEOUT, self.leave(&outgoing)).await.map_err(|_| lost)??;
        let said = response.headers().get(headers::LOOKUP).and_then(|said| said.to_str().ok()).ok_or(lost)?;
        let [protocol, port, health] = said.split(' ').take(3).collect::<Vec<_>>()[..] else {
            return Ok(None);
        };
        let known = Protocol::from_name(protocol).zip(port.parse().ok());
        Ok(known.map(|(protocol, port)| ServiceStatus { protocol, port, is_healthy: health == "healthy" }))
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
        outgoing: &UpstreamRequest,
        tries: &AttemptCounter,
    ) -> Result<Response<Body>, LocalReply> {
        let attempts = pin!(async {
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
        protocol: Protocol::from_name(&call.protocol),
        port: call.service_port,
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
        address: told.address.parse().ok()?,
        state,
        asleep: told.asleep,
        zone: zone.into(),
    })
}

/// Returns the service that a mesh name, `SERVICE.APP.internal`, refers to; `None` for any other name.
pub(crate) fn cluster_of(host: &str, own: &ClusterName) -> Option<ClusterName> {
    let host = host.to_ascii_lowercase();
    let name = host.strip_suffix('.').unwrap_or(&host).strip_suffix(".internal")?;
    let (service, app) = name.split_once('.')?;
    Some(ClusterName { org: own.org.clone(), app: app.parse().ok()?, service: service.parse().ok()? })
}

/// Returns the mesh name of a service.
pub(crate) fn host_of(cluster: &ClusterName) -> String {
    format!("{}.{}.internal", cluster.service, cluster.app)
}

/// Shared by everything that handles a call.
pub(crate) type SharedMesh = Rc<Mesh>;

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn only_names_of_the_mesh_name_services() {
        let own: ClusterName = "acme/shop/web".parse().unwrap();
        let of = |host: &str| cluster_of(host, &own).map(|cluster| cluster.to_string());
        assert_eq!(of("api.shop.internal").as_deref(), Some("acme/shop/api"));
        assert_eq!(of("API.Billing.INTERNAL.").as_deref(), Some("acme/billing/api"));
        assert_eq!(host_of(&"acme/shop/api".parse().unwrap()), "api.shop.internal");
        for host in [
            "example.com",
            "internal",
            "shop.internal",
            "a.b.c.internal",
            "api.shop.internal.evil",
            "..internal",
            "a..internal",
        ] {
            assert_eq!(of(host), None, "{host}");
        }
    }
}
