//! Shows the workers' tunnels to other threads: for readiness, `explain` and `/state`.

use super::known::Gateway;
use crate::forward::tunnel::TunnelState;
use arc_swap::ArcSwap;
use std::collections::BTreeMap;
use std::sync::Arc;

/// One tunnel of one worker.
#[derive(Debug, Clone)]
pub struct TunnelEntry {
    /// Gateway at the other end.
    pub gateway: Gateway,
    /// Current state of the tunnel that takes the requests.
    pub state: Arc<ArcSwap<TunnelState>>,
    /// The same of the direct tunnel.
    pub direct: Arc<ArcSwap<TunnelState>>,
}

/// Holds the list of tunnels of each worker. Clones share it.
#[derive(Debug, Clone)]
pub struct TunnelStates(Arc<[ArcSwap<Vec<TunnelEntry>>]>);

impl TunnelStates {
    /// Creates the lists for this many workers.
    #[must_use]
    pub fn new(workers: usize) -> Self {
        Self((0..workers).map(|_| ArcSwap::default()).collect())
    }

    pub(crate) fn set(&self, worker: usize, tunnels: Vec<TunnelEntry>) {
        if let Some(list) = self.0.get(worker) {
            list.store(Arc::new(tunnels));
        }
    }

    /// Number of workers without a tunnel that takes requests.
    #[must_use]
    pub fn workers_without(&self) -> usize {
        let lacks =
            |list: &&ArcSwap<Vec<TunnelEntry>>| !list.load().iter().any(|entry| entry.state.load().connected);
        self.0.iter().filter(lacks).count()
    }

    /// Returns the first worker's tunnels. Those of other workers differ only for moments.
    #[must_use]
    pub fn sample(&self) -> Arc<Vec<TunnelEntry>> {
        self.0.first().map(ArcSwap::load_full).unwrap_or_default()
    }

    /// Names the gateways to which there should be a direct tunnel, and is none.
    #[must_use]
    pub fn unreachable(&self) -> Vec<String> {
        let is_down = |entry: &&TunnelEntry| !entry.gateway.draining && !entry.direct.load().connected;
        self.sample().iter().filter(is_down).map(|entry| entry.gateway.name.to_string()).collect()
    }

    /// Names the regions whose tunnels all go through a relay, each with the relay's region.
    #[must_use]
    pub fn relays(&self) -> BTreeMap<String, String> {
        let entries = self.sample();
        let relay_of = |entry: &TunnelEntry| {
            let relay = entry.state.load().relay.clone()?;
            Some(entries.iter().find(|other| other.gateway.name == relay)?.gateway.region.to_string())
        };
        let (mut relays, mut direct) = (BTreeMap::new(), Vec::new());
        for entry in entries.iter().filter(|entry| entry.state.load().connected) {
            let region = entry.gateway.region.to_string();
            match relay_of(entry) {
                Some(relay) => drop(relays.insert(region, relay)),
                None => direct.push(region),
            }
        }
        relays.retain(|region, _| !direct.contains(region));
        relays
    }

    /// Describes the tunnels for `/state`.
    #[must_use]
    pub fn state(&self) -> serde_json::Value {
        let tunnel = |entry: &TunnelEntry| {
            let state = entry.state.load();
            serde_json::json!({
                "gateway": entry.gateway.name,
                "region": entry.gateway.region,
                "connected": state.connected,
                "degraded": state.degraded,
                "relay": state.relay,
                "draining": state.draining,
                "rtt_us": state.rtt.map(|rtt| u64::try_from(rtt.as_micros()).unwrap_or(u64::MAX)),
            })
        };
        self.sample().iter().map(tunnel).collect()
    }
}
