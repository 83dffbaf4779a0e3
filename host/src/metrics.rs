//! Metrics `atoll_host_*`.

use crate::supervisor::State;
use atoll_process::Metrics;
use atoll_wire::sidecar::SidecarStatus;
use prometheus_client::encoding::{EncodeLabel, EncodeLabelSet, LabelSetEncoder};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use std::fmt;

/// The host's metrics.
#[derive(Debug, Clone)]
pub(crate) struct HostMetrics {
    pub instances: Family<StateLabel, Gauge>,
    pub starts: Counter,
    pub start_failures: Counter,
    /// Programs that ended without a request to stop.
    pub exits: Counter,
    /// Programs that had to be killed.
    pub kills: Counter,
    /// Processes adopted from an earlier run.
    pub adoptions: Counter,
    pub check_failures: Counter,
    pub sidecar_starts: Counter,
    /// Sidecars that ended without a request to stop.
    pub sidecar_exits: Counter,
    /// Rejected connections to the sidecars' socket.
    pub sidecar_refusals: Counter,
    pub shared_port_connections: Counter,
    pub shared_port_refusals: Counter,
    /// Removals of old output.
    pub log_trims: Counter,
    /// Failures to limit or index an output file.
    pub log_errors: Counter,
    pub state_errors: Counter,
    pub certificates: Counter,
    pub certificate_failures: Counter,
    /// Calls of instances, by the way that they took.
    pub calls: Family<CallLabel, Counter>,
    /// Mesh requests that sidecars rejected before they reached an instance.
    pub calls_refused: Counter,
    /// Connections, flows and names that sidecars have refused their instances.
    egress_refused: Counter,
    egress_certificates: Counter,
    name_evictions: Counter,
    /// The limits that sidecars have found from their instances' latency.
    concurrency_limits: Family<InstanceLabels, Gauge>,
    /// Requests that have found no room within those.
    concurrency_refused: Counter,
    /// Placements that the host rejected, such as those beyond its limit of instances.
    pub bad_placements: Counter,
    /// Open streams: commands beside instances, and connections to their ports.
    pub streams: Gauge,
    pub moved_bytes: Counter,
    pub volumes_full: Counter,
    pub evictions: Counter,
    pub backup_pauses: Counter,
}

impl HostMetrics {
    #[must_use]
    pub(crate) fn new(metrics: &Metrics) -> Self {
        let counter = |name, help| metrics.counter(name, help);
        Self {
            instances: metrics.gauges("atoll_host_instances", "Instances by state"),
            moved_bytes: counter("atoll_host_volume_moved_bytes", "Data sent or received for moves of volumes"),
            volumes_full: counter("atoll_host_volumes_full", "Programs killed because a volume exceeded its size"),
            evictions: counter("atoll_host_evictions", "Programs killed because the disk was nearly full"),
            backup_pauses: counter("atoll_host_backup_pauses", "Pauses of services for the snapshot of a backup"),
            starts: counter("atoll_host_program_starts", "Programs started"),
            start_failures: counter(
                "atoll_host_program_start_failures",
                "Programs that could not be started",
            ),
            exits: counter("atoll_host_program_exits", "Programs that ended without being asked to"),
            kills: counter("atoll_host_program_kills", "Processes that had to be killed"),
            adoptions: counter(
                "atoll_host_adoptions",
                "Processes taken over from an earlier run of the host",
            ),
            egress_refused: counter("atoll_host_egress_refused", "Connections, UDP flows and DNS queries of instances that were refused"),
            egress_certificates: counter(
                "atoll_host_egress_certificates",
                "Certificates that sidecars issued for TLS inspection. It keeps rising if their caches overflow",
            ),
            name_evictions: counter(
                "atoll_host_name_evictions",
                "Names of instances that sidecars evicted from their full caches",
            ),
            check_failures: counter("atoll_host_check_failures", "Checks that failed"),
            sidecar_starts: counter("atoll_host_sidecar_starts", "Sidecars started"),
            sidecar_exits: counter("atoll_host_sidecar_exits", "Sidecars that ended without being asked to"),
            sidecar_refusals: counter(
                "atoll_host_sidecar_refusals",
                "Connections to the sidecars' socket refused",
            ),
            shared_port_connections: counter("atoll_host_shared_port_connections", "Connections to the shared port that were passed to a sidecar"),
            shared_port_refusals: counter("atoll_host_shared_port_refusals", "Connections to the shared port that named no sidecar in time, or were too many"),
            log_trims: counter(
                "atoll_host_log_trims",
                "Times that the oldest part of an output file was let go",
            ),
            log_errors: counter("atoll_host_log_errors", "Output that could not be kept"),
            state_errors: counter("atoll_host_state_errors", "State files that could not be written"),
            certificates: counter("atoll_host_workload_certificates", "Workload certificates received"),
            certificate_failures: counter(
                "atoll_host_workload_certificate_failures",
                "Requests for a workload certificate that failed",
            ),
            calls: metrics.counters(
                "atoll_host_calls",
                "Calls of instances: answered near (in the region, sidecar to sidecar), by way of a gateway, or failed",
            ),
            calls_refused: counter(
                "atoll_host_calls_refused",
                "Requests of the mesh that sidecars did not let through to their instances",
            ),
            concurrency_limits: metrics.gauges(
                "atoll_host_concurrency_limit",
                "Requests that an instance with an adaptive limit gets at a time",
            ),
            concurrency_refused: counter(
                "atoll_host_concurrency_refused",
                "Requests that an instance's adaptive limit turned away, to another instance or with 503",
            ),
            bad_placements: counter("atoll_host_bad_placements", "Placements that could not be followed"),
            streams: metrics
                .gauge("atoll_host_streams", "Open streams between clients of control and instances"),
        }
    }

    /// Moves one instance from a state to another.
    pub(crate) fn moved(&self, from: Option<State>, to: Option<State>) {
        if let Some(state) = from {
            self.instances.get_or_create(&StateLabel(state)).dec();
        }
        if let Some(state) = to {
            self.instances.get_or_create(&StateLabel(state)).inc();
        }
    }
}

impl HostMetrics {
    /// Adds what a sidecar counted since its status `before`.
    pub(crate) fn called(&self, before: &SidecarStatus, now: &SidecarStatus) {
        let of = |how| self.calls.get_or_create(&CallLabel { how });
        of("near").inc_by(now.calls_near.saturating_sub(before.calls_near));
        of("gateway").inc_by(now.calls_by_gateway.saturating_sub(before.calls_by_gateway));
        of("failed").inc_by(now.calls_failed.saturating_sub(before.calls_failed));
        self.calls_refused.inc_by(now.calls_refused.saturating_sub(before.calls_refused));
        self.egress_refused.inc_by(now.egress_refused.saturating_sub(before.egress_refused));
        self.egress_certificates.inc_by(now.egress_certificates.saturating_sub(before.egress_certificates));
        self.name_evictions.inc_by(now.name_evictions.saturating_sub(before.name_evictions));
        self.concurrency_refused.inc_by(now.concurrency_refused.saturating_sub(before.concurrency_refused));
    }

    /// The gauge for an instance's adaptive limit.
    pub(crate) fn concurrency_limit(&self, service: String, instance_id: String) -> LimitGauge<'_> {
        LimitGauge { family: &self.concurrency_limits, labels: InstanceLabels { service, instance_id } }
    }
}

/// Shows an instance's adaptive limit until it is dropped.
#[derive(Debug)]
pub(crate) struct LimitGauge<'m> {
    family: &'m Family<InstanceLabels, Gauge>,
    labels: InstanceLabels,
}

impl LimitGauge<'_> {
    /// `0`: the instance has none.
    pub(crate) fn set(&self, limit: u32) {
        if limit == 0 {
            self.family.remove(&self.labels);
        } else {
            self.family.get_or_create(&self.labels).set(limit.into());
        }
    }
}

impl Drop for LimitGauge<'_> {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Prometheus itself sets the label `instance`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct InstanceLabels {
    service: String,
    instance_id: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct CallLabel {
    how: &'static str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct StateLabel(pub State);

impl EncodeLabelSet for StateLabel {
    fn encode(&self, encoder: &mut LabelSetEncoder<'_>) -> fmt::Result {
        ("state", self.0.as_str()).encode(encoder.encode_label())
    }
}
