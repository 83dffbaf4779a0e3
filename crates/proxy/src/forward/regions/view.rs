//! State of a cluster in each region, from tunnels and from gossip.

use super::known::{Gateway, RegionHealth};
use crate::forward::tunnel::TunnelState;
use atoll_model::{NodeName, RegionName};
use atoll_routing::region::Health;
use std::sync::Arc;
use std::time::Duration;

/// What the tunnels to one region's gateways report about a cluster there.
#[derive(Debug)]
pub(super) struct RegionView {
    pub(super) region: RegionName,
    /// Shortest round trip of the region's tunnels.
    pub(super) rtt: Option<Duration>,
    /// Whether all of those tunnels are too new to be sure of it.
    pub(super) provisional: bool,
    /// Health of the cluster in this region.
    pub(super) health: Health,
    /// Whether one of the region's gateways can be reached.
    pub(super) tunnel_up: bool,
    /// Whether all reachable gateways are shutting down.
    pub(super) draining: bool,
    /// Whether the links to all of them flap, or lose many packets.
    pub(super) degraded: bool,
    /// Healthy instances, and requests in flight to them, if a gateway has reported them.
    pub(super) load: Option<(u32, u32)>,
}

/// Returns the state of `cluster` in each of `regions` (all, if that is empty) that has a tunnel. If `stays`, unhealthy
/// instances serve as well as others.
pub(super) fn region_views(
    tunnels: &[(&Gateway, Arc<TunnelState>)],
    summaries: &[RegionHealth],
    cluster: &str,
    regions: &[RegionName],
    stays: bool,
) -> Vec<RegionView> {
    let wanted = |region: &RegionName| regions.is_empty() || regions.binary_search(region).is_ok();
    let mut views: Vec<RegionView> = Vec::new();
    for (gateway, _) in tunnels.iter().filter(|(gateway, _)| wanted(&gateway.region)) {
        if views.iter().any(|view| view.region == gateway.region) {
            continue;
        }
        let of_region = tunnels.iter().filter(|(other, _)| other.region == gateway.region);
        let of_region: Vec<_> = of_region.map(|(gateway, state)| (*gateway, &**state)).collect();
        let mut view = region_view(&gateway.region, &of_region, cluster, summaries);
        if stays {
            view.health = view.health.max(Health::Some);
        }
        views.push(view);
    }
    views
}

fn region_view(
    region: &RegionName,
    gateways: &[(&Gateway, &TunnelState)],
    cluster: &str,
    summaries: &[RegionHealth],
) -> RegionView {
    let up = || gateways.iter().filter(|(_, state)| state.connected);
    // A tunnel's headroom is 100 ms old at most and first-hand, so it outranks the region's summary.
    let told = || up().filter_map(|(_, state)| state.headroom.get(cluster));
    let headroom = told().map(|headroom| headroom.healthy).max();
    // Each gateway counts its own requests.
    let in_flight = told().fold(0_u32, |sum, headroom| sum.saturating_add(headroom.in_flight));
    let is_up = |name: &NodeName| up().any(|(gateway, _)| gateway.name == *name);
    let of_region = || summaries.iter().filter(|summary| summary.region == *region);
    // A summary that a dead gateway has left behind counts only when no live gateway reports one.
    let summary = of_region()
        .filter(|summary| is_up(&summary.reported_by))
        .map(|summary| summary.health)
        .max()
        .or_else(|| of_region().map(|summary| summary.health).max())
        .unwrap_or(Health::None);
    let health = match headroom {
        None => summary,
        Some(0) => Health::None,
        Some(_) => summary.max(Health::Some),
    };
    let rtts = up().filter_map(|(_, state)| state.rtt).min();
    let draining = up().next().is_some() && up().all(|(gateway, _)| gateway.draining);
    RegionView {
        region: region.clone(),
        rtt: rtts,
        provisional: up().all(|(_, state)| state.is_rtt_provisional),
        health,
        tunnel_up: up().next().is_some(),
        draining,
        degraded: up().all(|(_, state)| state.degraded),
        load: headroom.map(|healthy| (healthy, in_flight)),
    }
}

#[cfg(test)]
mod tests;
