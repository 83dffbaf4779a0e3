//! Explains which region a request goes to.

use super::choice::decide;
use super::flow::RegionSplits;
use super::known::{Gateway, RegionHealth};
use super::tunnel_states::TunnelStates;
use super::view::{RegionView, region_views};
use crate::forward::request::Destination;
use crate::forward::tunnel::TunnelState;
use atoll_model::RegionName;
use atoll_routing::region::Health;
use serde_json::{Value, json};
use std::sync::Arc;

/// Describes each region for a request to `to`, and the one that would be chosen. Uses the same functions as requests
/// do, but decides anew: the last choice and the refusals that a worker remembers are its own. `share_percent` is each
/// region's part of the latest requests.
#[must_use]
pub fn explain(
    states: &TunnelStates,
    shares: &RegionSplits,
    home: &RegionName,
    summaries: &[RegionHealth],
    among: &[RegionName],
    to: &Destination,
) -> Value {
    let cluster = &*to.text;
    let entries = states.sample();
    let tunnels: Vec<(&Gateway, Arc<TunnelState>)> =
        entries.iter().map(|entry| (&entry.gateway, entry.state.load_full())).collect();
    let views = region_views(&tunnels, summaries, cluster, among, to.stays());
    let decision = decide(&views, home, None, |_| false);
    let shares = shares.of(cluster);
    let region = |(view, verdict): (&RegionView, _)| {
        let share =
            shares.iter().find(|(region, _)| *region == view.region).map_or(0, |(_, percent)| *percent);
        let gateways = tunnels.iter().filter(|(gateway, _)| gateway.region == view.region);
        json!({
            "region": view.region,
            "health": text(view.health),
            "rtt_us": view.rtt.map(|rtt| u64::try_from(rtt.as_micros()).unwrap_or(u64::MAX)),
            "tunnel_up": view.tunnel_up,
            "draining": view.draining,
            "verdict": format!("{verdict}"),
            "share_percent": (!shares.is_empty()).then_some(share),
            "gateways": gateways.map(|(gateway, state)| gateway_of(gateway, state, cluster)).collect::<Vec<_>>(),
        })
    };
    let all: Vec<Value> = views.iter().zip(&decision.verdicts).map(region).collect();
    let unseen: Vec<&RegionName> =
        among.iter().filter(|region| !views.iter().any(|view| view.region == **region)).collect();
    let chosen = decision.chosen.and_then(|index| views.get(index)).map(|view| &view.region);
    let answer = if chosen.is_some() { "forwarded" } else { "no-region" };
    json!({
        "answer": answer,
        "chosen": chosen,
        "panic": decision.panic,
        "regions": all,
        "regions_without_gateway": unseen,
    })
}

fn gateway_of(gateway: &Gateway, state: &TunnelState, cluster: &str) -> Value {
    json!({
        "name": gateway.name,
        "address": gateway.address,
        "connected": state.connected,
        "degraded": state.degraded,
        "relay": state.relay,
        "draining": gateway.draining || state.draining,
        "rtt_us": state.rtt.map(|rtt| u64::try_from(rtt.as_micros()).unwrap_or(u64::MAX)),
        "healthy_instances": state.headroom.get(cluster).map(|told| told.healthy),
    })
}

const fn text(health: Health) -> &'static str {
    match health {
        Health::None => "none",
        Health::Some => "some",
        Health::Full => "full",
    }
}
