//! Metrics that the edge has in addition to those of every hop and of the cache.

use atoll_process::Metrics;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

/// What routes do besides forwarding.
#[derive(Debug)]
pub(crate) struct RouteMetrics {
    /// Copies that were sent.
    pub(crate) copies: Counter,
    /// Copies that were left out, because too many were under way.
    pub(crate) copies_left_out: Counter,
    /// Bodies that were not read ahead, because too much was held already.
    pub(crate) buffers_left_out: Counter,
    /// Requests whose instance has asked for a replay.
    pub(crate) replays: Counter,
}

/// What the ports for datagrams could not take.
#[derive(Debug)]
pub(crate) struct FlowMetrics {
    pub(crate) refused: Counter,
    pub(crate) ended_early: Counter,
    pub(crate) datagrams_dropped: Counter,
}

impl FlowMetrics {
    pub(crate) fn register(metrics: &Metrics) -> Self {
        Self {
            refused: metrics.counter(
                "atoll_edge_flows_refused",
                "Datagrams that began no flow because there were too many",
            ),
            ended_early: metrics.counter(
                "atoll_edge_flows_ended_early",
                "Flows that ended to make room, silent for longer than others",
            ),
            datagrams_dropped: metrics.counter(
                "atoll_edge_datagrams_dropped",
                "Datagrams that were dropped because a queue was full, or that could not be sent",
            ),
        }
    }
}

impl RouteMetrics {
    pub(crate) fn register(metrics: &Metrics) -> Self {
        Self {
            copies: metrics.counter("atoll_edge_copies", "Copies of requests that routes mirror"),
            replays: metrics.counter("atoll_edge_replays", "Requests whose instance has asked for a replay"),
            copies_left_out: metrics.counter(
                "atoll_edge_copies_left_out",
                "Requests that were not mirrored because too many copies were under way",
            ),
            buffers_left_out: metrics.counter(
                "atoll_edge_buffers_left_out",
                "Request bodies that were passed on as they arrived because too many were held in memory",
            ),
        }
    }
}

/// What protections do besides refusing; refusals are counted by their reasons.
#[derive(Debug)]
pub(crate) struct ProtectionMetrics {
    pub(crate) noted: Family<[(&'static str, &'static str); 1], Counter>,
    pub(crate) tarpit_full: Counter,
    pub(crate) counters_evicted: Counter,
    pub(crate) counters_unreported: Counter,
    pub(crate) reports: Counter,
    pub(crate) flooded_apps: Gauge,
    pub(crate) filter_memory: Gauge,
}

impl ProtectionMetrics {
    pub(crate) fn register(metrics: &Metrics) -> Self {
        Self {
            noted: metrics
                .counters("atoll_edge_not_enforced", "Requests that a dry run or `detect` has let pass"),
            tarpit_full: metrics
                .counter("atoll_edge_tarpit_full", "Refusals sent at once because too many were held back"),
            counters_evicted: metrics
                .counter("atoll_edge_limit_counters_evicted", "Counters of rate limits forgotten early"),
            counters_unreported: metrics.counter(
                "atoll_edge_limit_counters_unreported",
                "Counts of shared rate limits that no report had room for",
            ),
            reports: metrics
                .counter("atoll_edge_limit_reports", "Reports of other edges about shared rate limits"),
            filter_memory: metrics
                .gauge("atoll_edge_filter_memory_bytes", "Memory of the VMs of WebAssembly filters"),
            flooded_apps: metrics
                .gauge("atoll_edge_flooded_apps", "Apps whose adaptive defense sheds requests"),
        }
    }
}
