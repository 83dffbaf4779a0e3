//! Metrics `atoll_control_*`.

use atoll_process::Metrics;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

/// Metrics of the node plane.
#[derive(Debug, Clone)]
pub(crate) struct NodePlaneMetrics {
    pub joined: Counter,
    pub renewed: Counter,
    /// Expired certificates that were replaced.
    pub recovered: Counter,
    pub workloads: Counter,
    pub refused: Counter,
}

impl NodePlaneMetrics {
    #[must_use]
    pub(crate) fn new(metrics: &Metrics) -> Self {
        Self {
            joined: metrics.counter("atoll_control_nodes_joined", "Nodes that joined"),
            renewed: metrics.counter("atoll_control_nodes_renewed", "Node certificates renewed"),
            recovered: metrics
                .counter("atoll_control_nodes_recovered", "Expired node certificates exchanged"),
            workloads: metrics.counter("atoll_control_workloads_issued", "Workload certificates issued"),
            refused: metrics.counter("atoll_control_node_plane_refused", "Calls of the node plane refused"),
        }
    }
}

/// Metrics of the mesh CA.
#[derive(Debug, Clone)]
pub(crate) struct CaMetrics {
    pub failing: Gauge,
    pub root_not_after: Gauge,
}

impl CaMetrics {
    #[must_use]
    pub(crate) fn new(metrics: &Metrics) -> Self {
        Self {
            failing: metrics.gauge(
                "atoll_control_ca_nodes_failing",
                "Nodes with a mesh certificate that fails, or will within a day",
            ),
            root_not_after: metrics.gauge(
                "atoll_control_ca_root_not_after_seconds",
                "When the mesh CA's root expires, since 1970",
            ),
        }
    }
}

/// Metrics of orders at the ACME CA.
#[derive(Debug, Clone)]
pub(crate) struct AcmeMetrics {
    pub issued: Counter,
    pub failed: Counter,
    /// Attempts that waited for room in the CA's rate limits.
    pub deferred: Counter,
    /// Certificates that should have been renewed long ago.
    pub overdue: Gauge,
    /// Domains whose certificate will be ordered or renewed.
    pub waiting: Gauge,
}

impl AcmeMetrics {
    #[must_use]
    pub(crate) fn new(metrics: &Metrics) -> Self {
        Self {
            issued: metrics.counter("atoll_control_acme_issued", "Certificates that the ACME CA issued"),
            failed: metrics
                .counter("atoll_control_acme_failed", "Orders that did not end with a certificate"),
            deferred: metrics.counter(
                "atoll_control_acme_deferred",
                "Orders that were put off to stay within the CA's rate limits",
            ),
            overdue: metrics.gauge(
                "atoll_control_acme_overdue",
                "Certificates near their end that the ACME CA has not renewed",
            ),
            waiting: metrics.gauge(
                "atoll_control_acme_domains",
                "Domains with certificates of the ACME CA, or waiting for one",
            ),
        }
    }
}

/// Metrics of backups.
#[derive(Debug, Clone)]
pub(crate) struct BackupMetrics {
    pub made: Counter,
    pub failed: Counter,
    pub control_backup_s: Gauge,
}

impl BackupMetrics {
    #[must_use]
    pub(crate) fn new(metrics: &Metrics) -> Self {
        Self {
            made: metrics.counter("atoll_control_backups_made", "Backups of volumes made"),
            failed: metrics.counter("atoll_control_backups_failed", "Backups of volumes that failed"),
            control_backup_s: metrics.gauge(
                "atoll_control_last_backup_timestamp_seconds",
                "When this process last backed control up to the bucket, seconds since 1970",
            ),
        }
    }
}

/// Metrics of moves of volumes.
#[derive(Debug, Clone)]
pub(crate) struct MoveMetrics {
    pub active: Gauge,
    pub done: Counter,
    pub failed: Counter,
    pub relayed_bytes: Counter,
}

impl MoveMetrics {
    #[must_use]
    pub(crate) fn new(metrics: &Metrics) -> Self {
        Self {
            active: metrics
                .gauge("atoll_control_volume_moves", "Moves of volumes that are under way or queued"),
            done: metrics.counter("atoll_control_volume_moves_done", "Moves of volumes that succeeded"),
            failed: metrics.counter(
                "atoll_control_volume_moves_failed",
                "Moves of volumes that failed or were cancelled",
            ),
            relayed_bytes: metrics.counter(
                "atoll_control_volume_relayed_bytes",
                "Data relayed between hosts for moves of volumes",
            ),
        }
    }
}

/// Metrics of the API, the store and the reconciler.
#[derive(Debug, Clone)]
pub(crate) struct ControlMetrics {
    pub requests: Counter,
    /// API requests without a valid token.
    pub unauthorized: Counter,
    /// API requests that the token's role does not permit.
    pub forbidden: Counter,
    pub deploys: Counter,
    pub deploys_failed: Counter,
    pub store_errors: Counter,
    /// The store's newest revision.
    pub revision: Gauge,
    /// Instances placed.
    pub placements: Gauge,
    /// Desired records held back until an operator confirms their removal.
    pub held: Gauge,
    /// Connected nodes.
    pub attached: Gauge,
    /// Open streams to instances.
    pub streams: Gauge,
    pub streams_opened: Counter,
    /// Streams that could not be opened.
    pub streams_failed: Counter,
    /// Services that the reconciler examined. Grows with the number of changes, not with the size of the platform.
    pub services_looked_at: Counter,
}

impl ControlMetrics {
    #[must_use]
    pub(crate) fn new(metrics: &Metrics) -> Self {
        Self {
            requests: metrics.counter("atoll_control_api_requests", "API requests answered"),
            unauthorized: metrics
                .counter("atoll_control_api_unauthorized", "API requests without a valid token"),
            forbidden: metrics
                .counter("atoll_control_api_forbidden", "API requests that the token's role may not make"),
            deploys: metrics.counter("atoll_control_deploys_accepted", "Deploys accepted"),
            deploys_failed: metrics.counter("atoll_control_deploys_failed", "Deploys that failed"),
            store_errors: metrics.counter("atoll_control_store_errors", "Changes that could not be stored"),
            revision: metrics.gauge("atoll_control_store_revision", "Newest revision of the store"),
            placements: metrics.gauge("atoll_control_placements", "Instances placed"),
            held: metrics.gauge("atoll_control_removals_held", "Removals held back until confirmed"),
            attached: metrics.gauge("atoll_control_nodes_attached", "Nodes with an open line to control"),
            streams: metrics.gauge("atoll_control_streams", "Open streams between clients and instances"),
            streams_opened: metrics
                .counter("atoll_control_streams_opened", "Streams opened between clients and instances"),
            streams_failed: metrics
                .counter("atoll_control_streams_failed", "Streams to instances that could not be opened"),
            services_looked_at: metrics
                .counter("atoll_control_services_looked_at", "Services that the reconciler looked at"),
        }
    }
}

/// Metrics of the etcd that control nodes run.
#[derive(Debug, Clone)]
pub(crate) struct EtcdMetrics {
    pub voters: Gauge,
    pub failing: Gauge,
}

impl EtcdMetrics {
    #[must_use]
    pub(crate) fn new(metrics: &Metrics) -> Self {
        Self {
            voters: metrics
                .gauge("atoll_control_etcd_voters", "Voting members of the control nodes' own etcd"),
            failing: metrics
                .gauge("atoll_control_etcd_failing", "Control nodes whose member of that etcd does not work"),
        }
    }
}
