//! The mesh's certificate authority.

use crate::states::{CertificateState, RotationPhase};
use atoll_model::{ClusterName, NodeName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The mesh CA. Fingerprints are SHA-256 in hex, times are ms since 1970.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct CaView {
    pub trust_domain: String,
    /// The root that issues.
    pub root_fingerprint: String,
    pub root_not_after_ms: u64,
    pub intermediate_fingerprint: String,
    pub intermediate_not_after_ms: u64,
    /// What the control node that leads has issued, by kind.
    pub issued: BTreeMap<String, u64>,
    pub node_lifetime_s: u64,
    pub workload_lifetime_s: u64,
    /// All trusted roots.
    pub roots_pem: String,
    /// `idle`: there is one root; `trusting`: there are two, and the old one issues; `issuing`: the new one does.
    #[schema(value_type = String)]
    pub phase: RotationPhase,
    pub phase_since_ms: u64,
    /// The root that is trusted and does not issue; null unless the root is being rotated.
    pub other_root_fingerprint: Option<String>,
    pub other_root_not_after_ms: Option<u64>,
    /// The control node that leads.
    pub leader: String,
    pub nodes: Vec<NodeCertificates>,
    pub revoked: Vec<RevokedView>,
}

/// The last check of a node's certificates, those of its sidecars included.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct NodeCertificates {
    pub name: String,
    /// `ok`; `pending` (it is being asked); `waiting` (for records under the new root); `failing`; `unreachable`;
    /// `outdated` (its version can't check).
    #[schema(value_type = String)]
    pub state: CertificateState,
    /// Why it is not `ok`.
    pub reason: Option<String>,
    /// The nodes whose records it is `waiting` for; `control` stands for desired state.
    pub waits_for: Vec<String>,
    pub checked_ms: Option<u64>,
    pub handshakes: u32,
}

/// A service whose earlier certificates are revoked.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct RevokedView {
    pub service: String,
    pub by: String,
    pub at_ms: u64,
    /// False while its hosts get new ones.
    pub denied: bool,
}

/// The roots that clients of the API should trust.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct CaRoots {
    pub roots_pem: String,
}

/// The CA after a step. `GET /v1/ca` shows how nodes follow.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[schema(as = StepTaken)]
pub struct RotationResponse {
    #[schema(value_type = String)]
    pub phase: RotationPhase,
    pub root_fingerprint: String,
    pub intermediate_fingerprint: String,
    pub roots_pem: String,
}

/// Whose certificates to revoke: one of the two.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = RevokeWish)]
pub struct RevokeRequest {
    /// A node. It is removed, and the certificates of the services that are placed on it are revoked too.
    #[schema(value_type = Option<String>)]
    pub node: Option<NodeName>,
    /// A service, as `org/app/service`.
    #[schema(value_type = Option<String>)]
    pub service: Option<ClusterName>,
}

/// Whose certificates were revoked.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct CertificatesRevoked {
    pub node: Option<String>,
    pub services: Vec<String>,
}
