//! How large the records of a service would be, since gossip has a limit.

use super::REVISIONS_KEPT;
use atoll_model::names::NAME_BYTES_MAX;
use atoll_model::{AllowRule, CallTarget, Protocol, RevisionId, ServiceSpec};
use atoll_wire::Message;
use atoll_wire::record;

/// Maximum bytes of a record that come from the specification. Gossip accepts 64 KiB; names and ids take up the rest.
pub(super) const RECORD_BYTES_MAX: usize = 62 * 1024;

/// The length of the longest `org/app/service`.
const CLUSTER_BYTES_MAX: usize = 3 * NAME_BYTES_MAX + 2;

/// The maximum size of a placement's record for this specification, in bytes.
pub(super) fn placement_bytes(spec: &ServiceSpec) -> usize {
    let call = |target: &CallTarget| record::Call {
        variable: target.variable(),
        cluster: "x".repeat(CLUSTER_BYTES_MAX),
        protocol: Protocol::Http2.as_str().to_owned(),
    };
    record::Spec { calls: spec.calls.iter().map(call).collect(), ..spec.into() }.encoded_len()
}

/// The maximum size of the record that says who may call the service, in bytes.
pub(super) fn policy_bytes(spec: &ServiceSpec) -> usize {
    let rule = |rule: &AllowRule| record::AllowRule {
        from: rule.from.iter().map(|_| "x".repeat(CLUSTER_BYTES_MAX)).collect(),
        http: rule.http.iter().map(ToString::to_string).collect(),
        grpc: rule.grpc.iter().map(ToString::to_string).collect(),
    };
    let allow = spec.allow.iter().map(rule).collect();
    let policy = record::RegionCluster { allow, ..record::RegionCluster::default() };
    record::RegionCluster { private_ports: most_private_ports(spec), ..policy }.encoded_len()
}

/// Each port of the service, for each revision that control may keep: its history, and as many for routes and releases.
fn most_private_ports(spec: &ServiceSpec) -> Vec<record::PrivatePort> {
    let revisions = if spec.is_manifest_2() { 2 * REVISIONS_KEPT } else { 0 };
    let names = spec.ports.keys().map(ToString::to_string).chain([String::new()]);
    let port = |port| record::PrivatePort { revision: RevisionId::from_parts(0, 0).to_string(), port };
    std::iter::repeat_n(names, revisions).flatten().map(port).collect()
}
