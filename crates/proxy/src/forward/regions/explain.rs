//! Explains which region a request goes to.

use super::choice::{decide, eligible};
use super::flow::{RegionSplit, RegionSplits};
use super::known::{Gateway, RegionHealth};
use super::tunnel_states::TunnelStates;
use super::view::{RegionView, region_views};
use crate::forward::request::Destination;
use crate::forward::tunnel::TunnelState;
use atoll_model::RegionName;
use atoll_routing::region::{CandidateStatus, Health};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// Describes each region for a request to `to`, and the one that would be chosen. Uses the same functions as requests
/// do, but decides anew: the last choice and the refusals that a worker remembers are its own. `policy_percent` is
/// each region's part by that decision, and `share_percent` its part of the latest requests.
#[must_use]
pub fn explain(
    states: &TunnelStates,
    shares: &RegionSplits,
    home: &RegionName,
    summaries: &[RegionHealth],
    among: &[RegionName],
    to: &Destination,
) -> Value {
    let (cluster, among) = (&*to.text, eligible(to, home, among));
    let entries = states.sample();
    let tunnels: Vec<(&Gateway, Arc<TunnelState>)> =
        entries.iter().map(|entry| (&entry.gateway, entry.state.load_full())).collect();
    let views = region_views(&tunnels, summaries, cluster, among, to.stays());
    let decision = decide(&views, home, None, |_| false);
    let mut split = RegionSplit::default();
    split.decide(&to.rules, home, &views, &decision, Duration::ZERO);
    let (parts, shares): (Vec<_>, _) = (split.percents().collect(), shares.of(cluster));
    let relays = states.relays();
    let region = |(view, verdict): (&RegionView, &CandidateStatus)| {
        let part = parts.iter().find(|(region, _)| *region == view.region).map(|(_, percent)| *percent);
        let is_nearest = decision.chosen.is_some_and(|index| views[index].region == view.region);
        let verdict = match (part, is_nearest) {
            (Some(_), false) => "chosen by the traffic policy".to_owned(),
            (None, true) => "the traffic policy sends requests elsewhere".to_owned(),
            _ => verdict.to_string(),
        };
        let share =
            shares.iter().find(|(region, _)| *region == view.region).map_or(0, |(_, percent)| *percent);
        let gateways = tunnels.iter().filter(|(gateway, _)| gateway.region == view.region);
        json!({
            "region": view.region,
            "health": text(view.health),
            "rtt_us": view.rtt.map(|rtt| u64::try_from(rtt.as_micros()).unwrap_or(u64::MAX)),
            "tunnel_up": view.tunnel_up,
            "relay": relays.get(view.region.as_str()),
            "draining": view.draining,
            "verdict": verdict,
            "policy_percent": part.unwrap_or(0),
            "share_percent": (!shares.is_empty()).then_some(share),
            "gateways": gateways.map(|(gateway, state)| gateway_of(gateway, state, cluster)).collect::<Vec<_>>(),
        })
    };
    let all: Vec<Value> = views.iter().zip(&decision.verdicts).map(region).collect();
    let unseen: Vec<&RegionName> =
        among.iter().filter(|region| !views.iter().any(|view| view.region == **region)).collect();
    let chosen = parts.iter().rev().max_by_key(|(_, percent)| *percent).map(|(region, _)| region);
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
