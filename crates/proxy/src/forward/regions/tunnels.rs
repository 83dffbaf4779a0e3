//! One worker's tunnels: one to each gateway known from gossip, and what they report about the regions.

use super::flow::RegionSplits;
use super::known::{Gateway, Gateways, RegionHealth};
use super::tunnel_states::{TunnelEntry, TunnelStates};
use super::view::{RegionView, region_views};
use crate::forward::request::Destination;
use crate::forward::tunnel::{Tunnel, TunnelActivity, TunnelConfig, TunnelState};
use crate::http::client::{MeshConnector, MeshPeerConfig};
use crate::metrics::ProxyMetrics;
use atoll_identity::{Identity, PeerPolicy};
use atoll_model::{Hop, NodeName, RegionName, Role};
use atoll_routing::endpoint;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::info;

/// Interval at which a waiting request checks for a tunnel.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Settings that all tunnels of a role share.
#[derive(Debug, Clone)]
pub struct TunnelFacts {
    /// Hop that is named in answers made here.
    pub hop: Hop,
    /// Name of this node.
    pub node: NodeName,
    /// Region of this node.
    pub region: RegionName,
    /// Identity shown to gateways.
    pub identity: Identity,
    /// Simulated round-trip times to the regions' gateways.
    pub wan: Arc<BTreeMap<RegionName, Duration>>,
    /// Metrics of the role.
    pub metrics: ProxyMetrics,
    /// How requests divide among regions, for those who look.
    pub shares: RegionSplits,
}

#[derive(Debug)]
struct OpenTunnel {
    gateway: Gateway,
    tunnel: Tunnel,
}

/// One worker's open tunnels. Stays on its worker.
#[derive(Debug)]
pub(super) struct Tunnels {
    facts: TunnelFacts,
    open: RefCell<BTreeMap<NodeName, OpenTunnel>>,
    activity: TunnelActivity,
}

impl Tunnels {
    pub(super) fn new(facts: TunnelFacts) -> Self {
        Self { facts, open: RefCell::default(), activity: TunnelActivity::default() }
    }

    pub(super) fn facts(&self) -> &TunnelFacts {
        &self.facts
    }

    /// Opens and closes tunnels as gateways come and go. Runs as long as the worker.
    pub(super) async fn follow(&self, gateways: &Gateways, states: &TunnelStates, worker: usize) {
        let mut gateways = gateways.changes();
        loop {
            let named = Arc::clone(&gateways.borrow_and_update());
            self.adopt(&named);
            states.set(worker, self.entries());
            if gateways.changed().await.is_err() {
                return;
            }
        }
    }

    fn adopt(&self, named: &[Gateway]) {
        let mut open = self.open.borrow_mut();
        open.retain(|name, _| named.iter().any(|gateway| gateway.name == *name));
        for gateway in named {
            let same = |open: &OpenTunnel| {
                open.gateway.address == gateway.address && open.gateway.region == gateway.region
            };
            if let Some(known) = open.get_mut(&gateway.name).filter(|known| same(known)) {
                known.gateway = gateway.clone();
                continue;
            }
            info!(gateway = %gateway.name, region = %gateway.region, address = %gateway.address, "opening a tunnel");
            let tunnel = self.tunnel_to(gateway);
            open.insert(gateway.name.clone(), OpenTunnel { gateway: gateway.clone(), tunnel });
        }
    }

    fn tunnel_to(&self, gateway: &Gateway) -> Tunnel {
        let facts = &self.facts;
        let who = PeerPolicy::Node(gateway.name.clone(), Role::Gateway);
        let delay = facts.wan.get(&gateway.region).copied().unwrap_or_default();
        let connector = MeshConnector::new(&facts.identity, who).with_read_delay(delay);
        let config = TunnelConfig {
            peer: MeshPeerConfig {
                passes_fields: facts.hop == Hop::Gateway,
                ..MeshPeerConfig::far(gateway.address)
            },
            node: facts.node.to_string(),
            region: facts.region.to_string(),
            activity: self.activity.clone(),
        };
        Tunnel::open(config, connector, facts.metrics.clone())
    }

    fn entries(&self) -> Vec<TunnelEntry> {
        let post = |open: &OpenTunnel| TunnelEntry {
            gateway: open.gateway.clone(),
            state: open.tunnel.shared_state(),
        };
        self.open.borrow().values().map(post).collect()
    }

    /// Returns the state of `to` in each region that has a gateway and is among `regions` (all, if that is empty).
    pub(super) fn regions(
        &self,
        summaries: &[RegionHealth],
        to: &Destination,
        regions: &[RegionName],
    ) -> Vec<RegionView> {
        let open = self.open.borrow();
        let states = open.values().map(|open| (&open.gateway, open.tunnel.state()));
        let states: Vec<(&Gateway, Arc<TunnelState>)> = states.collect();
        region_views(&states, summaries, &to.text, regions, to.stays())
    }

    /// Waits until a tunnel to one of the regions is up again: for `within`, or longer while a gateway restarts. Returns
    /// false at once when one is already up, or when none is known: waiting would change nothing.
    pub(super) async fn come_up(&self, regions: &[RegionName], within: Duration) -> bool {
        let states = || -> Vec<Arc<TunnelState>> {
            let is_wanted = |open: &&OpenTunnel| {
                regions.is_empty() || regions.binary_search(&open.gateway.region).is_ok()
            };
            self.open.borrow().values().filter(is_wanted).map(|open| open.tunnel.state()).collect()
        };
        let is_up = || states().iter().any(|state| state.connected);
        if is_up() || states().is_empty() {
            return false;
        }
        let deadline = states()
            .iter()
            .filter_map(|state| state.restart_deadline())
            .fold(Instant::now() + within, Instant::max);
        while Instant::now() < deadline {
            tokio::time::sleep(LOOK_EVERY).await;
            if is_up() {
                return true;
            }
        }
        false
    }

    /// Picks the less loaded of two random tunnels to a region, and leaves out `tried` gateways. Also returns the state
    /// of its gateway: draining when no better one is left.
    pub(super) fn pick(
        &self,
        region: &RegionName,
        tried: &[NodeName],
        random: u64,
    ) -> Option<(NodeName, Tunnel, endpoint::EndpointState)> {
        self.activity.note_use();
        let open = self.open.borrow();
        let of_region = || open.values().filter(|open| open.gateway.region == *region);
        let candidate = |open: &OpenTunnel| {
            let state = match (open.tunnel.state().connected, open.gateway.draining) {
                (true, false) => endpoint::EndpointState::Healthy,
                (true, true) => endpoint::EndpointState::Draining,
                (false, _) => endpoint::EndpointState::Absent,
            };
            let load = u32::try_from(open.tunnel.peer().in_flight()).unwrap_or(u32::MAX);
            endpoint::Candidate::new(state, load, tried.contains(&open.gateway.name))
        };
        let pick = endpoint::less_loaded(of_region().map(candidate), random)?;
        let chosen = of_region().nth(pick.index)?;
        Some((chosen.gateway.name.clone(), chosen.tunnel.clone(), pick.state))
    }

    /// Whether the region has another gateway that can be called.
    pub(super) fn has_untried(&self, region: &RegionName, tried: &[NodeName]) -> bool {
        self.open.borrow().values().any(|open| {
            open.gateway.region == *region
                && open.tunnel.state().connected
                && !tried.contains(&open.gateway.name)
        })
    }
}
