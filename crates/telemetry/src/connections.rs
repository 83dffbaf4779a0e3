//! Counts of connections that wait for control.

use atoll_stats::connections::{ConnectionLink, Peer};
use atoll_stats::paths::Merge;
use atoll_wire::stats::{ConnectionCounts, ConnectionStats};
use std::collections::BTreeMap;

/// Maximum links of one caller in a report, so that one program can't crowd out the others.
const LINKS_MAX: usize = 1024;

/// The sum of what the sidecars of a host have counted, by caller.
#[derive(Debug, Default)]
pub(crate) struct PendingConnections(BTreeMap<String, BTreeMap<ConnectionLink, PendingLink>>);

#[derive(Debug, Default)]
struct PendingLink {
    counts: ConnectionCounts,
    /// The latest number of open connections, by instance.
    active: BTreeMap<String, u64>,
}

impl PendingConnections {
    pub(crate) fn add(&mut self, instance: &str, stats: ConnectionStats) {
        let Some(mut link) = ConnectionLink::of(&stats) else { return };
        let links = self.0.entry(stats.caller).or_default();
        if links.len() >= LINKS_MAX && !links.contains_key(&link) {
            link.peer = Peer::Other;
        }
        let pending = links.entry(link).or_default();
        pending.counts.merge(&stats.counts.unwrap_or_default());
        pending.active.insert(instance.to_owned(), stats.active);
    }

    pub(crate) fn take(&mut self) -> Vec<ConnectionStats> {
        let report = |(link, pending): (ConnectionLink, PendingLink)| {
            link.report(Some(pending.counts), pending.active.into_values().fold(0, u64::saturating_add))
        };
        std::mem::take(&mut self.0).into_values().flatten().map(report).collect()
    }
}
