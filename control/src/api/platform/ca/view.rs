//! The mesh CA as the API shows it.

use crate::api::Api;
use crate::api::states::rotation_phase;
use crate::state::store::objects::{Node, Revocation};
use crate::tasks::ca::survey::CertificateStatus;
use atoll_api_types::ca::{CaView, NodeCertificates, RevokedView};
use atoll_api_types::states::CertificateState;
use atoll_identity::material::pem_certificates;
use atoll_process::clock::unix_ms;

pub(super) fn ca_view(api: &Api) -> CaView {
    let (state, standings) = api.leading_ca.standings(unix_ms());
    let (status, lifetimes, other) = (api.ca.status(), api.ca.lifetimes(), state.other_root());
    let revoked = |Revocation { cluster, by, at_ms, denied, .. }| RevokedView {
        service: cluster.to_string(),
        by,
        at_ms,
        denied,
    };
    CaView {
        trust_domain: status.trust_domain,
        root_fingerprint: status.root_fingerprint,
        root_not_after_ms: status.root_not_after_ms,
        intermediate_fingerprint: status.intermediate_fingerprint,
        intermediate_not_after_ms: status.intermediate_not_after_ms,
        issued: status.issued,
        node_lifetime_s: lifetimes.node.as_secs(),
        workload_lifetime_s: lifetimes.workload.as_secs(),
        roots_pem: pem_certificates(&state.roots()),
        phase: rotation_phase(state.phase()),
        phase_since_ms: state.phase_since_ms(),
        other_root_not_after_ms: other.as_ref().map(|root| root.not_after_ms),
        other_root_fingerprint: other.map(|root| root.fingerprint),
        leader: api.leading_ca.own.to_string(),
        nodes: standings.into_iter().map(node_certificates).collect(),
        revoked: api.store.list("").into_iter().map(revoked).collect(),
    }
}

fn node_certificates((node, standing): (Node, CertificateStatus)) -> NodeCertificates {
    let reason = standing.obstacle(&[]);
    let state = match standing {
        CertificateStatus::Pending => CertificateState::Pending,
        CertificateStatus::Unreachable => CertificateState::Unreachable,
        CertificateStatus::Outdated => CertificateState::Outdated,
        CertificateStatus::Answered { .. } if standing.is_failing() => CertificateState::Failing,
        CertificateStatus::Answered { .. } if reason.is_some() => CertificateState::Waiting,
        CertificateStatus::Answered { .. } => CertificateState::Ok,
    };
    let (checked_ms, answer) = match standing {
        CertificateStatus::Answered { at_ms, answer } => (Some(at_ms), answer),
        _ => Default::default(),
    };
    NodeCertificates {
        name: node.name.to_string(),
        state,
        reason,
        waits_for: answer.stale_signers,
        checked_ms,
        handshakes: answer.handshakes,
    }
}
