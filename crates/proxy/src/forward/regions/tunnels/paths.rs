//! The direct and the relayed tunnel to each gateway. [`RelayPolicy`] decides between them.

use super::Tunnels;
use crate::forward::regions::known::Gateway;
use crate::forward::tunnel::Tunnel;
use atoll_model::{NodeName, RegionName};
use atoll_routing::relay::{PathState, RelayAction, RelayPolicy};
use prometheus_client::metrics::gauge::Gauge;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tracing::info;

/// How often paths are compared while any tunnel is down or relayed, and otherwise.
const BUSY_INTERVAL: Duration = Duration::from_millis(250);
const CALM_INTERVAL: Duration = Duration::from_secs(5);

type AllPaths = BTreeMap<NodeName, GatewayPaths>;

/// One worker's tunnels to one gateway.
#[derive(Debug)]
pub(super) struct GatewayPaths {
    pub(super) gateway: Gateway,
    /// The one that takes requests.
    pub(super) tunnel: Tunnel,
    pub(super) direct: Tunnel,
    relayed: Option<Tunnel>,
    /// The metric that counts this gateway while its requests are relayed.
    counted_in: Option<Gauge>,
    policy: RelayPolicy,
    opened: Instant,
}

impl Drop for GatewayPaths {
    fn drop(&mut self) {
        self.count(None);
    }
}

impl GatewayPaths {
    pub(super) fn new(gateway: Gateway, direct: Tunnel) -> Self {
        let (tunnel, policy) = (direct.clone(), RelayPolicy::default());
        Self { gateway, tunnel, direct, relayed: None, counted_in: None, policy, opened: Instant::now() }
    }

    /// `regions` is sorted; empty stands for all.
    pub(super) fn is_in(&self, regions: &[RegionName]) -> bool {
        regions.is_empty() || regions.binary_search(&self.gateway.region).is_ok()
    }

    /// Until when a gateway that has drained may be back with a new process.
    pub(super) fn restart_deadline(&self) -> Option<Instant> {
        self.relayed.iter().chain([&self.direct]).filter_map(|tunnel| tunnel.state().restart_deadline()).max()
    }

    /// Whether the direct tunnel is only starting, or its gateway is leaving. No relay would do better.
    fn is_pending(&self) -> bool {
        let peer = self.direct.peer();
        let has_failed = peer.is_suspect() || peer.last_error().is_some();
        self.relayed.is_none() && (self.gateway.draining || !self.direct.state().connected && !has_failed)
    }

    fn count(&mut self, gauge: Option<&Gauge>) {
        gauge.map(Gauge::inc);
        std::mem::replace(&mut self.counted_in, gauge.cloned()).as_ref().map(Gauge::dec);
    }
}

fn state_of(tunnel: &Tunnel) -> PathState {
    let state = tunnel.state();
    match state.rtt.filter(|_| state.connected) {
        None => PathState::Down,
        Some(_) if state.degraded => PathState::Degraded,
        Some(rtt) => PathState::Up(rtt),
    }
}

impl Tunnels {
    /// Opens, uses and closes relayed tunnels. Their streams outlive them. Returns when to do so again.
    pub(super) fn choose_paths(&self) -> Duration {
        if !self.facts.settings.relays {
            return CALM_INTERVAL;
        }
        let mut all = self.open.borrow_mut();
        let names: Vec<NodeName> = all.keys().cloned().collect();
        for name in names {
            // Taken out, so that it can change while the others are read.
            let Some(mut paths) = all.remove(&name) else { continue };
            if !paths.is_pending() {
                self.choose_path(&mut paths, &all);
            }
            all.insert(name, paths);
        }
        let is_busy = all.values().any(|paths| paths.relayed.is_some() || !paths.direct.state().connected);
        if is_busy { BUSY_INTERVAL } else { CALM_INTERVAL }
    }

    fn choose_path(&self, paths: &mut GatewayPaths, others: &AllPaths) {
        // A relay that drains would end the tunnel's streams with its process.
        paths.relayed.take_if(|tunnel| {
            let relay = tunnel.state().relay.as_ref().and_then(|name| others.get(name));
            relay.is_none_or(|relay| !relay.direct.state().connected)
        });
        let direct = state_of(&paths.direct);
        let action =
            paths.policy.decide(paths.opened.elapsed(), direct, paths.relayed.as_ref().map(state_of));
        match action {
            RelayAction::Close => paths.relayed = None,
            RelayAction::Open(number) => {
                let relays = self.relays_for(&paths.gateway, direct, others);
                let relay = number.checked_rem(relays.len()).map(|index| relays[index]);
                paths.relayed = relay.map(|relay| self.tunnel_to(&paths.gateway, Some(relay)));
            }
            RelayAction::Measure | RelayAction::Use => {}
        }
        let relayed = paths.relayed.clone().filter(|_| action == RelayAction::Use);
        if relayed.is_some() != paths.counted_in.is_some() {
            let relay =
                relayed.as_ref().and_then(|tunnel| tunnel.state().relay.as_ref().map(NodeName::to_string));
            info!(gateway = %paths.gateway.name, relay, ?direct, "the path to a gateway has changed");
            paths.count(relayed.is_some().then_some(&self.facts.metrics.tunnels_relayed));
        }
        paths.tunnel = relayed.unwrap_or_else(|| paths.direct.clone());
    }

    /// The gateways through which `target` might be reached better, the most promising first.
    fn relays_for<'a>(
        &self,
        target: &Gateway,
        direct: PathState,
        others: &'a AllPaths,
    ) -> Vec<&'a GatewayPaths> {
        let is_better = |other: &&GatewayPaths| {
            (!other.gateway.draining || direct == PathState::Down)
                && state_of(&other.direct).beats(direct, false)
        };
        let mut relays: Vec<_> = others.values().filter(is_better).collect();
        let is_unused = direct != PathState::Down && self.activity.is_idle(tokio::time::Instant::now());
        // Another gateway of the target's region takes the requests itself.
        if is_unused || relays.iter().any(|other| other.gateway.region == target.region) {
            return Vec::new();
        }
        relays.retain(|relay| relay.gateway.name != self.facts.node);
        // A gateway of the own region probably has the same broken link.
        relays.sort_by_key(|relay| {
            (relay.gateway.draining, relay.gateway.region == self.facts.region, relay.direct.state().rtt)
        });
        relays
    }
}
