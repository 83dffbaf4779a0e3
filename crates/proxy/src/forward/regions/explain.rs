//! Explains which region a request goes to.

use super::choice::{decide, eligible};
use super::flow::{RegionSplit, RegionSplits};
use super::known::{Gateway, RegionHealth};
use super::tunnel_states::TunnelStates;
use super::view::{RegionView, region_views};
use crate::forward::request::Destination;
use crate::forward::tunnel::TunnelState;
use atoll_model::explanation::{GatewayStatus, RegionCandidate, RegionChoice, RouteExplanation};
use atoll_model::{Reason, RegionName};
use atoll_routing::region::{CandidateStatus, Health};
use std::sync::Arc;
use std::time::Duration;

/// Describes each region for a request to `to`, and the one that would be chosen. Uses the same functions as requests
/// do, but decides anew: the last choice and the refusals that a worker remembers are its own.
#[must_use]
pub fn explain(
    states: &TunnelStates,
    shares: &RegionSplits,
    home: &RegionName,
    summaries: &[RegionHealth],
    among: &[RegionName],
    to: &Destination,
) -> RegionChoice {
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
        RegionCandidate {
            region: view.region.to_string(),
            health: text(view.health).to_owned(),
            rtt_us: view.rtt.map(micros),
            tunnel_up: view.tunnel_up,
            relay: relays.get(view.region.as_str()).cloned(),
            draining: view.draining,
            verdict,
            policy_percent: part.unwrap_or(0).into(),
            share_percent: (!shares.is_empty()).then_some(share.into()),
            gateways: gateways.map(|(gateway, state)| gateway_of(gateway, state, cluster)).collect(),
        }
    };
    let unseen = among.iter().filter(|region| !views.iter().any(|view| view.region == **region));
    let chosen = parts.iter().rev().max_by_key(|(_, percent)| *percent).map(|(region, _)| region.to_string());
    RegionChoice {
        answer: if chosen.is_some() { RouteExplanation::FORWARDED } else { Reason::NoRegion.code() },
        chosen,
        panic: decision.panic,
        regions: views.iter().zip(&decision.verdicts).map(region).collect(),
        regions_without_gateway: unseen.map(ToString::to_string).collect(),
    }
}

fn gateway_of(gateway: &Gateway, state: &TunnelState, cluster: &str) -> GatewayStatus {
    GatewayStatus {
        name: gateway.name.to_string(),
        address: gateway.address.to_string(),
        connected: state.connected,
        degraded: state.degraded,
        relay: state.relay.as_ref().map(ToString::to_string),
        draining: gateway.draining || state.draining,
        rtt_us: state.rtt.map(micros),
        healthy_instances: state.headroom.get(cluster).map(|told| told.healthy.into()),
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

const fn text(health: Health) -> &'static str {
    match health {
        Health::None => "none",
        Health::Some => "some",
        Health::Full => "full",
    }
}
