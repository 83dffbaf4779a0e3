//! Metrics of gossip, and rate-limited warnings.

use crate::authority::Rejection;
use atoll_process::metrics::Metrics;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct RefusalLabel {
    reason: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct ResultLabel {
    result: &'static str,
}

/// The metrics of a node's gossip.
#[derive(Debug)]
pub(crate) struct Stats {
    refused: Family<RefusalLabel, Counter>,
    exchanges: Family<ResultLabel, Counter>,
    pub(crate) records: Gauge,
    pub(crate) withheld: Gauge,
    pub(crate) changes: Counter,
    pub(crate) published: Counter,
    pub(crate) publish_dropped: Counter,
    pub(crate) members: Gauge,
    pub(crate) connections: Gauge,
    pub(crate) identity_conflicts: Gauge,
    pub(crate) accusations: Counter,
    pub(crate) disputed_accusers: Gauge,
    pub(crate) trouble: Gauge,
    pub(crate) pushes_dropped: Counter,
    pub(crate) dials_failed: Counter,
    pub(crate) bytes_sent: Counter,
    pub(crate) bytes_received: Counter,
    pub(crate) packets_dropped: Counter,
    pub(crate) packets_refused: Counter,
    pub(crate) disk_errors: Counter,
    quiet: Mutex<HashMap<&'static str, u64>>,
}

/// Minimum time between two log lines about the same thing, ms.
const WARN_EVERY_MS: u64 = 10_000;

impl Stats {
    pub(crate) fn new(metrics: &Metrics) -> Self {
        Self {
            refused: metrics
                .counters("atoll_gossip_records_refused", "Records that were not taken, by reason"),
            exchanges: metrics
                .counters("atoll_gossip_exchanges", "Exchanges of records with a peer, by result"),
            records: metrics.gauge("atoll_gossip_records", "Records held, deletions included"),
            withheld: metrics.gauge(
                "atoll_gossip_withheld",
                "Changes of desired state that wait for a trial or a confirmation",
            ),
            changes: metrics.counter("atoll_gossip_changes", "Changes that readers were told of"),
            published: metrics.counter("atoll_gossip_published", "Records that this node signed"),
            publish_dropped: metrics.counter(
                "atoll_gossip_publish_dropped",
                "Own records that could not be published: too large or too many",
            ),
            members: metrics
                .gauge("atoll_gossip_members", "Members alive, over all scopes, this node not counted"),
            connections: metrics.gauge("atoll_gossip_connections", "QUIC connections to peers"),
            identity_conflicts: metrics.gauge(
                "atoll_gossip_identity_conflicts",
                "Nodes whose identity two processes have, as far as this node hears",
            ),
            accusations: metrics
                .counter("atoll_gossip_accusations", "Members that did not answer this node's probes"),
            disputed_accusers: metrics
                .gauge("atoll_gossip_disputed_accusers", "Nodes that accuse members which others reach"),
            trouble: metrics.gauge(
                "atoll_gossip_local_trouble",
                "Signs that this node itself is slow or cut off, from 0 to 8",
            ),
            pushes_dropped: metrics
                .counter("atoll_gossip_pushes_dropped", "Pushes dropped for want of a connection or room"),
            dials_failed: metrics.counter("atoll_gossip_dials_failed", "Connections that could not be made"),
            bytes_sent: metrics
                .counter("atoll_gossip_sent_bytes", "Bytes of UDP payload sent, all connections"),
            bytes_received: metrics
                .counter("atoll_gossip_received_bytes", "Bytes of UDP payload received, all connections"),
            packets_dropped: metrics.counter(
                "atoll_gossip_packets_dropped",
                "Membership packets dropped for want of a connection or room",
            ),
            packets_refused: metrics.counter(
                "atoll_gossip_packets_refused",
                "Membership packets refused: not from who they say, or unreadable",
            ),
            disk_errors: metrics.counter("atoll_gossip_disk_errors", "Failed writes of records to disk"),
            quiet: Mutex::default(),
        }
    }

    /// Counts a rejected record. Returns true if a log line is due.
    pub(crate) fn refuse(&self, refusal: Rejection) -> bool {
        self.refused.get_or_create(&RefusalLabel { reason: refusal.label() }).inc();
        // Overlapping exchanges deliver a record twice, which is normal and not worth a log line.
        refusal != Rejection::Outdated && self.may_log(refusal.label())
    }

    pub(crate) fn exchange(&self, result: &'static str) {
        self.exchanges.get_or_create(&ResultLabel { result }).inc();
    }

    /// Whether a line about `what` may be logged now.
    pub(crate) fn may_log(&self, what: &'static str) -> bool {
        let now = atoll_process::clock::unix_ms();
        let mut quiet = self.quiet.lock().unwrap_or_else(PoisonError::into_inner);
        let until = quiet.entry(what).or_insert(0);
        let due = now >= *until || *until > now + 2 * WARN_EVERY_MS;
        if due {
            *until = now + WARN_EVERY_MS;
        }
        due
    }

    #[cfg(test)]
    pub(crate) fn refused(&self, refusal: Rejection) -> u64 {
        self.refused.get_or_create(&RefusalLabel { reason: refusal.label() }).get()
    }
}
