//! The region's gateways, which reach the instances of other regions.

use atoll_identity::{Identity, PeerPolicy};
use atoll_model::{Hop, NodeName, Reason, Role};
use atoll_proxy::forward::regions::ask_gateway;
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::client::timeout_margin::TO_RELAY;
use atoll_proxy::http::client::{Failover, MeshConnector, MeshPeer, MeshPeerConfig};
use atoll_proxy::{AttemptCounter, Body, ProxyMetrics, UpstreamRequest};
use atoll_routing::endpoint::{self, EndpointState};
use atoll_routing::retry::{Delivery, RetryDecision};
use atoll_wire::sidecar;
use http::Response;
use std::cell::RefCell;
use std::net::SocketAddr;
use tracing::{debug, warn};

#[derive(Debug, Clone)]
struct Gateway {
    name: NodeName,
    peer: MeshPeer,
    draining: bool,
}

/// Connections to the region's gateways, opened on demand.
#[derive(Debug)]
pub(crate) struct Gateways {
    identity: Identity,
    metrics: ProxyMetrics,
    known: RefCell<Vec<Gateway>>,
}

impl Gateways {
    pub(crate) fn new(identity: Identity, metrics: ProxyMetrics) -> Self {
        Self { identity, metrics, known: RefCell::default() }
    }

    /// Applies the host's list of gateways. Connections to gateways that remain are kept.
    pub(crate) fn update(&self, told: &[sidecar::Gateway]) {
        let mut known = self.known.borrow_mut();
        let before = std::mem::take(&mut *known);
        for gateway in told {
            let named = (gateway.name.parse::<NodeName>(), gateway.address.parse::<SocketAddr>());
            let (Ok(name), Ok(address)) = named else {
                warn!(gateway = gateway.name, address = gateway.address, "a gateway that can't be named");
                continue;
            };
            let same = before.iter().find(|old| old.name == name && old.peer.address() == address);
            let peer = same.map_or_else(|| self.open(&name, address), |old| old.peer.clone());
            known.push(Gateway { name, peer, draining: gateway.draining });
        }
    }

    fn open(&self, name: &NodeName, address: SocketAddr) -> MeshPeer {
        // The peer must prove that it is this very gateway.
        let who = PeerPolicy::Node(name.clone(), Role::Gateway);
        let connector = MeshConnector::new(&self.identity, who);
        MeshPeer::open(MeshPeerConfig::near(address), connector, self.metrics.clone())
    }

    fn pick(&self, tried: &[NodeName]) -> Option<Gateway> {
        let known = self.known.borrow();
        let candidate = |gateway: &Gateway| {
            let state = match (gateway.draining, gateway.peer.last_error()) {
                (true, _) => EndpointState::Draining,
                (false, Some(_)) => EndpointState::Ejected,
                (false, None) => EndpointState::Healthy,
            };
            let load = u32::try_from(gateway.peer.in_flight()).unwrap_or(u32::MAX);
            endpoint::Candidate::new(state, load, tried.contains(&gateway.name))
        };
        let pick = endpoint::less_loaded(known.iter().map(candidate), rand::random())?;
        known.get(pick.index).cloned()
    }

    /// Forwards the request to a gateway, and to another one where that is allowed.
    ///
    /// # Errors
    /// The answer to give instead; without any gateway, that is `last`.
    pub(crate) async fn forward(
        &self,
        outgoing: &UpstreamRequest,
        tries: &AttemptCounter,
        mut last: LocalReply,
    ) -> Result<Response<Body>, LocalReply> {
        let mut tried = Vec::new();
        let mut sent_any = last.sent;
        while tries.left() > 0 {
            let Some(gateway) = self.pick(&tried) else { break };
            let Some(body) = outgoing.body.body() else { break };
            tried.push(gateway.name.clone());
            let failover = |delivery| {
                (delivery == Delivery::No || outgoing.may_fail_over(tries.left() - 1, true))
                    && self.pick(&tried).is_some()
            };
            let failed = match ask_gateway(
                Hop::Sidecar,
                TO_RELAY,
                outgoing,
                body,
                tries.left(),
                &gateway.peer,
                Failover(&failover),
            )
            .await
            {
                Ok(response) => {
                    outgoing.body.release();
                    return Ok(response);
                }
                Err(failed) => failed,
            };
            tries.spend(failed.tries);
            let answer = failed.answer;
            debug!(cluster = %outgoing.to.text, gateway = %gateway.name, hop = %answer.hop, reason = %answer.reason,
                   sent = answer.sent, "a try through a gateway failed");
            sent_any |= answer.sent;
            last = answer;
            // Another gateway calls the same instances. It can do better only when this gateway itself has failed.
            let gateway_failed = answer.hop == Hop::Sidecar && answer.reason == Reason::TunnelLost
                || (answer.hop == Hop::Gateway
                    && matches!(answer.reason, Reason::GatewayFull | Reason::Draining));
            let again = outgoing.after(answer.reason, sent_any, tries);
            if !gateway_failed || !matches!(again, RetryDecision::Again { same_too: true }) {
                break;
            }
        }
        Err(outgoing.or_client(Hop::Sidecar, LocalReply { sent: sent_any, ..last }))
    }
}
