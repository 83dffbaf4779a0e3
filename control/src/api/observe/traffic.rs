//! Where requests go at the moment: from edges to regions, and from service to service.

use crate::api::platform::sites;
use crate::api::{Api, Problem};
use crate::state::caller::Caller;
use crate::state::store::objects::App;
use crate::state::traffic::Rate;
use atoll_api_types::traffic::{ConnectionEdge, Flow, GraphEdge, MapSite, Rates, TrafficView};
use atoll_model::AppName;
use atoll_process::clock::unix_ms;
use atoll_stats::connections::Peer;
use atoll_stats::history::{HOUR_MS, hour_of};
use atoll_stats::latency::round;
use axum::extract::{Query, State};
use axum::{Extension, Json};
use serde::Deserialize;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Maximum edges of the graph in an answer: the busiest.
const CALLS_MAX: usize = 1000;

#[derive(Debug, Deserialize)]
pub(in crate::api) struct Options {
    app: Option<String>,
}

impl From<Rate> for Rates {
    fn from(Rate { requests, failures, latency }: Rate) -> Self {
        Self {
            requests_per_s: round(requests),
            failures_per_s: round(failures),
            p50_ms: latency.percentile_ms(0.5),
            p99_ms: latency.percentile_ms(0.99),
        }
    }
}

/// What the names of an app's clusters begin with; without an app, those of the caller's organization.
pub(in crate::api) fn prefix_of(api: &Api, caller: &Caller, app: Option<&str>) -> Result<String, Problem> {
    let Some(app) = app else { return Ok(format!("{}/", caller.org)) };
    let name = app.parse::<AppName>().ok().map(|app| format!("{}/{app}", caller.org));
    let known = name.filter(|name| api.store.get_raw::<App>(name).is_some());
    known
        .map(|name| name + "/")
        .ok_or_else(|| Problem::not_found(format!("there is no app `{}`", app.escape_debug())))
}

/// Where requests go at the moment, for a map and the service graph
#[utoipa::path(get, path = "/v1/traffic",
    params(("app" = Option<String>, Query, description = "only requests to this app, and its calls")),
    responses((status = 200, body = TrafficView), (status = 404, body = Problem)))]
pub(in crate::api) async fn show(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(options): Query<Options>,
) -> Result<Json<TrafficView>, Problem> {
    let (org, prefix, at_ms) =
        (format!("{}/", caller.org), prefix_of(&api, &caller, options.app.as_deref())?, unix_ms());
    let (mut flows, mut graph) = (BTreeMap::<_, Rate>::new(), Vec::new());
    for (cluster, from, link) in api.traffic.state().links(&org) {
        let is_asked = link.is_shown(at_ms) && (cluster.starts_with(&prefix) || from.starts_with(&prefix));
        let Some((app, service)) = cluster[org.len()..].split_once('/').filter(|_| is_asked) else {
            continue;
        };
        let mut rate = Rate::default();
        for (weight, sample) in link.live.weighted(at_ms) {
            rate.add(weight, &sample.tally);
            if from.is_empty() {
                flows
                    .entry((sample.site.clone(), sample.region.clone()))
                    .or_default()
                    .add(weight, &sample.tally);
            }
        }
        graph.push(GraphEdge {
            caller: from.strip_prefix(&org).map(str::to_owned),
            app: app.to_owned(),
            service: service.to_owned(),
            rates: rate.into(),
        });
    }
    if graph.len() > CALLS_MAX {
        graph.sort_by(|a, b| b.rates.requests_per_s.total_cmp(&a.rates.requests_per_s));
        graph.truncate(CALLS_MAX);
    }
    let world = api.world();
    let relay_of = |site: &str, region: &str| {
        let mut nodes = world.nodes.values().filter(|node| node.alive && node.facts.site == site);
        nodes.find_map(|node| node.facts.relays.get(region).cloned())
    };
    let flows = flows.into_iter().map(|((site, region), rate)| Flow {
        relay: relay_of(site.as_str(), &region),
        site: site.to_string(),
        region: Some(region).filter(|name| !name.is_empty()),
        rates: rate.into(),
    });
    let sites = sites::all(&api)
        .into_iter()
        .filter(|site| site.roles.iter().any(|role| role != "control"))
        .map(|site| MapSite {
            has_edge: site.roles.contains("edge"),
            has_gateway: site.roles.contains("gateway"),
            site: site.site,
            region: site.region,
            latitude: site.latitude,
            longitude: site.longitude,
            health: site.health,
        });
    let first_hour = hour_of(at_ms).saturating_sub(1);
    Ok(Json(TrafficView {
        at_ms,
        sites: sites.collect(),
        flows: flows.collect(),
        graph,
        connections: connection_edges(&api, (&org, &prefix), first_hour, at_ms),
        connections_since_ms: u64::from(first_hour) * HOUR_MS,
    }))
}

/// The connections from and to the services with `prefix`. `org` ends with a slash.
fn connection_edges(
    api: &Api,
    (org, prefix): (&str, &str),
    first_hour: u32,
    at_ms: u64,
) -> Vec<ConnectionEdge> {
    let short = |name: &str| name.strip_prefix(org).unwrap_or(name).to_owned();
    let mut edges = Vec::new();
    for (link, history) in api.traffic.state().connections.of_callers(org) {
        let Some(counts) = history.since(first_hour).filter(|_| link.touches(prefix)) else { continue };
        edges.push(ConnectionEdge {
            caller: short(&link.caller),
            destination: short(&link.peer.to_string()),
            external: !matches!(link.peer, Peer::Service(_)),
            protocol: link.protocol.as_str().to_owned(),
            active: history.active(at_ms),
            opened: counts.opened,
            refused: counts.refused,
            failed: counts.failed,
            sent_bytes: counts.sent_bytes,
            received_bytes: counts.received_bytes,
        });
    }
    if edges.len() > CALLS_MAX {
        // Refusals have no bytes, and are what people look for.
        edges.sort_by_key(|edge| {
            Reverse((edge.refused > 0, edge.sent_bytes.saturating_add(edge.received_bytes)))
        });
        edges.truncate(CALLS_MAX);
    }
    edges
}
