//! Takes a node's statistics, as far as it may speak for them.

use super::placed::placed_on;
use super::secrets::collector_of;
use crate::history::History;
use crate::state::store::Store;
use crate::state::store::objects::{Node, Service};
use crate::state::traffic::Traffic;
use atoll_model::{ClusterName, RegionName, RevisionId, Role};
use atoll_stats::connections::{ConnectionLink, Peer};
use atoll_stats::tracks::TRACKS_MAX;
use atoll_wire::stats::report::What;
use atoll_wire::stats::{LinkStats, Report, ReportReply};
use tonic::{Status, Streaming};

pub(super) async fn take(
    store: &Store,
    traffic: &Traffic,
    history: Option<&History>,
    node: &Node,
    mut reports: Streaming<Report>,
) -> Result<ReportReply, Status> {
    let mut rows = 0;
    while let Some(Report { what, interval_ms }) = reports.message().await? {
        match what {
            Some(What::Link(mut link)) if may_report(store, node, &link) => {
                link.routes
                    .retain(|route| route.region.is_empty() || route.region.parse::<RegionName>().is_ok());
                link.tracks.truncate(if link.caller.is_empty() && node.roles.has(Role::Edge) {
                    TRACKS_MAX
                } else {
                    0
                });
                link.tracks
                    .retain(|track| track.canary.is_empty() || track.canary.parse::<RevisionId>().is_ok());
                rows += (link.routes.len() + link.endpoints.len() + link.tracks.len()) as u64;
                if let Some(history) = history {
                    history.add_requests(&node.region, &link);
                }
                traffic.add(&node.site, link, interval_ms);
            }
            Some(What::Resources(stats)) => {
                if let Some(history) = history.filter(|_| may_report_resources(store, node, &stats.cluster)) {
                    rows += 1;
                    history.add_resources(&node.name, &node.region, &stats);
                }
            }
            Some(What::Connections(stats)) => {
                let link =
                    ConnectionLink::of(&stats).filter(|link| may_report_connections(store, node, link));
                if let Some(link) = link {
                    rows += 1;
                    traffic.add_connections(&node.name, link, &stats, interval_ms);
                }
            }
            Some(What::CollectorError(error)) => {
                if let Ok(cluster) = error.cluster.parse()
                    && collector_of(store, node, &cluster, &error.endpoint).is_some()
                {
                    traffic.note_collector(&cluster, error);
                }
            }
            _ => {}
        }
        tokio::task::coop::consume_budget().await;
    }
    Ok(ReportReply { pause_ms: traffic.pause_ms(&node.name, rows) })
}

/// Edges report public requests and replays, and hosts the calls and database commands of their instances.
fn may_report(store: &Store, node: &Node, link: &LinkStats) -> bool {
    let Some(called) = store.get_raw::<Service>(&link.cluster) else { return false };
    let has_commands = link
        .endpoints
        .iter()
        .any(|endpoint| atoll_model::AppProtocol::from_method(&endpoint.method).is_some());
    if has_commands && !placed_on(store, node, &called.cluster).is_empty() {
        return link.caller.is_empty()
            || store
                .get_raw::<Service>(&link.caller)
                .is_some_and(|caller| caller.cluster.org == called.cluster.org);
    }
    if link.caller.is_empty() {
        return node.roles.has(Role::Edge);
    }
    let is_here = |caller: ClusterName| {
        caller.org == called.cluster.org
            && (node.roles.has(Role::Edge) || !placed_on(store, node, &caller).is_empty())
    };
    link.caller.parse().is_ok_and(is_here)
}

/// Hosts report the connections of what is placed on them.
fn may_report_connections(store: &Store, node: &Node, link: &ConnectionLink) -> bool {
    let Ok(caller) = link.caller.parse::<ClusterName>() else { return false };
    let is_known = match &link.peer {
        Peer::Service(name) => {
            store.get_raw::<Service>(name).is_some_and(|called| called.cluster.org == caller.org)
        }
        Peer::External { .. } | Peer::Other => true,
    };
    is_known && !placed_on(store, node, &caller).is_empty()
}

/// Hosts report the services that are placed on them. Builds belong to none.
fn may_report_resources(store: &Store, node: &Node, cluster: &str) -> bool {
    store
        .get_raw::<Service>(cluster)
        .is_some_and(|service| !placed_on(store, node, &service.cluster).is_empty())
}
