//! The state of gossip, and staged rollouts of records.

use atoll_model::SiteName;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use utoipa::ToSchema;

/// The state of gossip, as control sees it.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct GossipView {
    #[schema(value_type = StagingPolicy)]
    pub staging: StagingView,
    /// The sites whose edges or gateways try changes first at the moment.
    pub first_sites: BTreeSet<String>,
    /// Records that a node can't apply, or has set aside.
    pub failures: Vec<FailureView>,
    /// Nodes that keep many records which have vanished, until that is confirmed.
    pub held_removals: Vec<HeldRemovals>,
    /// Nodes that accuse a member which others reach.
    pub disputes: BTreeSet<DisputeView>,
}

/// How changes of virtual hosts and clusters reach the sites.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Staging)]
pub struct StagingPolicy {
    /// Whether one site tries them before the others get them.
    pub staged: bool,
    /// That site, while its nodes are alive; null: the first one by name.
    #[schema(value_type = Option<String>)]
    pub first_site: Option<SiteName>,
}

/// A [`StagingPolicy`] as the CLI reads it: the site's name is not validated.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct StagingView {
    pub staged: bool,
    pub first_site: Option<String>,
}

/// A record that a node can't apply.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct FailureView {
    pub node: String,
    /// Its kind and key.
    pub record: String,
    pub error: String,
}

/// Removals that wait at a node.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct HeldRemovals {
    pub node: String,
    pub count: u64,
}

/// An accusation that nobody confirms.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, ToSchema)]
pub struct DisputeView {
    pub accuser: String,
    pub accused: String,
}

/// A confirmation of all changes so far.
#[derive(Debug, Serialize, ToSchema)]
pub struct Confirmation {
    pub confirmed_ms: u64,
}
