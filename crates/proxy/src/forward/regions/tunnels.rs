//! One worker's tunnels: one to each gateway known from gossip, and what they report about the regions.

mod paths;

use super::flow::RegionSplits;
use super::known::{Gateway, Gateways, RegionHealth};
use super::tunnel_states::{TunnelEntry, TunnelStates};
use super::view::{RegionView, region_views};
use crate::forward::request::Destination;
use crate::forward::tunnel::{Tunnel, TunnelActivity, TunnelConfig, TunnelSettings, TunnelState, relay};
use crate::http::client::{MeshConnector, MeshPeerConfig};
use crate::metrics::ProxyMetrics;
use crate::net::silence::HoldPermit;
use crate::net::wan::WanOptions;
use atoll_identity::{Identity, PeerPolicy};
use atoll_model::{Hop, NodeName, RegionName, Role};
use atoll_routing::endpoint;
use paths::GatewayPaths;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tracing::info;

/// How long a request waits for a gateway that has closed its connections, or is dead.
const RECONNECT_WAIT: Duration = Duration::from_secs(1);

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
    /// Timers, relays and congestion control.
    pub settings: TunnelSettings,
}

impl TunnelFacts {
    /// The options of the tunnels' sockets.
    #[must_use]
    pub fn wan_options(&self) -> WanOptions {
        WanOptions {
            congestion_control: self.settings.congestion_control.as_str().into(),
            queue_limiter: self.settings.queue_limiter.then(|| self.metrics.tunnels_rate_capped.clone()),
        }
    }
}

/// One worker's open tunnels. Stays on its worker.
#[derive(Debug)]
pub(super) struct Tunnels {
    facts: TunnelFacts,
    open: RefCell<BTreeMap<NodeName, GatewayPaths>>,
    activity: TunnelActivity,
    /// Signals that a path may have come up.
    changed: Notify,
}

impl Tunnels {
    pub(super) fn new(facts: TunnelFacts) -> Self {
        Self { facts, open: RefCell::default(), activity: TunnelActivity::default(), changed: Notify::new() }
    }

    pub(super) fn facts(&self) -> &TunnelFacts {
        &self.facts
    }

    /// Opens and closes tunnels as gateways come and go. Runs as long as the worker.
    pub(super) async fn follow(&self, gateways: &Gateways, states: &TunnelStates, worker: usize) {
        let mut gateways = gateways.changes();
        gateways.mark_changed();
        let mut pause = Duration::ZERO;
        loop {
            tokio::select! {
                changed = gateways.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let named = Arc::clone(&gateways.borrow_and_update());
                    self.adopt(&named);
                }
                () = self.activity.changed() => {}
                () = tokio::time::sleep(pause) => {}
            }
            pause = self.choose_paths();
            states.set(worker, self.entries());
            self.changed.notify_waiters();
        }
    }

    fn adopt(&self, named: &[Gateway]) {
        let mut open = self.open.borrow_mut();
        open.retain(|name, _| named.iter().any(|gateway| gateway.name == *name));
        for gateway in named {
            let same = |open: &GatewayPaths| {
                open.gateway.address == gateway.address && open.gateway.region == gateway.region
            };
            if let Some(known) = open.get_mut(&gateway.name).filter(|known| same(known)) {
                known.gateway = gateway.clone();
                continue;
            }
            info!(gateway = %gateway.name, region = %gateway.region, address = %gateway.address, "opening a tunnel");
            let tunnel = self.tunnel_to(gateway, None);
            open.insert(gateway.name.clone(), GatewayPaths::new(gateway.clone(), tunnel));
        }
    }

    fn tunnel_to(&self, gateway: &Gateway, relay: Option<&GatewayPaths>) -> Tunnel {
        let facts = &self.facts;
        let who = PeerPolicy::Node(gateway.name.clone(), Role::Gateway);
        let delay = facts.wan.get(&gateway.region).copied().unwrap_or_default();
        let mut connector = MeshConnector::new(&facts.identity, who)
            .with_read_delay(delay)
            .with_wan_options(facts.wan_options());
        if let Some(relay) = relay {
            connector = connector.with_dialer(relay::dialer(
                relay.direct.peer().clone(),
                gateway.name.clone(),
                facts.metrics.clone(),
            ));
        }
        let config = TunnelConfig {
            peer: MeshPeerConfig {
                passes_fields: facts.hop == Hop::Gateway,
                timers: facts.settings.timers(),
                ..MeshPeerConfig::far(gateway.address)
            },
            node: facts.node.to_string(),
            region: facts.region.to_string(),
            activity: self.activity.clone(),
        };
        Tunnel::open_via(
            relay.map(|relay| (relay.gateway.name.clone(), relay.gateway.region.clone())),
            config,
            connector,
            facts.metrics.clone(),
        )
    }

    fn entries(&self) -> Vec<TunnelEntry> {
        let post = |open: &GatewayPaths| TunnelEntry {
            gateway: open.gateway.clone(),
            state: open.tunnel.shared_state(),
            direct: open.direct.shared_state(),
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

    /// Whether one of `regions` (any, if that is empty) has a tunnel that is up and meets `condition`.
    pub(super) fn any_up(
        &self,
        regions: &[RegionName],
        condition: impl Fn(&Gateway, &TunnelState) -> bool,
    ) -> bool {
        self.open.borrow().values().filter(|open| open.is_in(regions)).any(|open| {
            let state = open.tunnel.state();
            state.connected && condition(&open.gateway, &state)
        })
    }

    /// Waits until a tunnel to one of the regions is up again: for a moment, or longer while a gateway restarts. With
    /// `held_for`, also while one is suspect. Returns false at once when one is already up, or when none is known: waiting
    /// would change nothing.
    pub(super) async fn come_up(&self, regions: &[RegionName], held_for: Option<&Destination>) -> bool {
        let is_up = || self.any_up(regions, |_, _| true);
        if is_up() {
            return false;
        }
        let (began, permit) =
            (Instant::now(), held_for.and_then(|to| HoldPermit::take(&to.text, &self.facts.metrics)));
        let deadline_of = |open: &GatewayPaths| {
            let is_held = permit.is_some() && open.direct.peer().is_suspect();
            let wait = if is_held { self.facts.settings.timers().hold } else { RECONNECT_WAIT };
            open.restart_deadline().unwrap_or(began).max(began + wait)
        };
        let mut deadline = began;
        loop {
            // It never moves back: a gateway stops being suspect some round trips before its tunnel is up.
            deadline = self
                .open
                .borrow()
                .values()
                .filter(|open| open.is_in(regions))
                .map(deadline_of)
                .fold(deadline, Instant::max);
            if Instant::now() >= deadline {
                return false;
            }
            let _either = tokio::time::timeout_at(deadline.into(), self.changed.notified()).await;
            if is_up() {
                return true;
            }
        }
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
        let candidate = |open: &GatewayPaths| {
            let tunnel = open.tunnel.state();
            let state = match (tunnel.connected, open.gateway.draining) {
                (true, false) if tunnel.degraded => endpoint::EndpointState::Ejected,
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
