//! Nodes, sites, drains and join tokens.

use crate::states::{AnycastState, JoinTokenState, NodeState, SiteHealth};
use atoll_model::{NodeName, RegionName, Roles, SiteName};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;

/// The response field with the URLs of all live control nodes, if there are several.
pub const CONTROL_NODES_HEADER: &str = "atoll-control-nodes";

/// A node.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct NodeView {
    pub name: String,
    pub site: String,
    pub region: String,
    pub roles: Vec<String>,
    /// The node's state in one word: `alive`; `conflict` (two machines run with its identity); `drained` (by an
    /// operator); `draining` (it is stopping, or has not followed the operator yet); `stale` (it has not applied the
    /// latest desired state); `detached` (gossip reaches it, but it has no connection to control); `gone`
    /// (unreachable); `degraded` (it could not start a role, which `apply_errors` names); `removed`.
    #[schema(value_type = String)]
    pub state: NodeState,
    /// Whether gossip considers it alive.
    pub alive: bool,
    /// Whether it is connected to control.
    pub attached: bool,
    pub removed: bool,
    /// Whether it reports that it takes nothing new.
    pub draining: bool,
    /// Who drained it or its region; null if nobody did.
    pub drained: Option<DrainedBy>,
    /// The newest version of the desired state that it has applied.
    pub applied_version: u64,
    pub applied_ms: u64,
    /// The newest version of the desired state that it should apply.
    pub desired_version: u64,
    /// Whether it is not alive, or has not applied the newest desired state.
    pub stale: bool,
    /// Records that it failed to apply, and roles that it could not start (`role/NAME`).
    pub apply_errors: Vec<String>,
    pub gossip_address: String,
    pub gateway_address: String,
    pub edge_http_address: String,
    pub edge_https_address: String,
    pub admin_address: String,
    pub software_version: String,
    pub started_ms: u64,
    pub pid: u32,
    pub certificate_not_after_ms: u64,
    /// How far the clocks of most nodes are ahead of its own, ms; negative: behind; 0: close enough.
    pub clock_correction_ms: i64,
    /// When it last reported, by its own clock.
    pub written_ms: u64,
    /// The gossip addresses of machines that share its identity; empty if there is no conflict.
    pub identity_conflict: Vec<String>,
    /// In degrees; null if the node has no coordinates.
    pub latitude: Option<f64>,
    pub longitude: Option<f64>,
    /// The addresses that an edge shares with others; empty if there are none.
    pub anycast: Vec<AnycastView>,
    /// What `advertise` can select the node by, besides its site and region.
    pub labels: BTreeMap<String, String>,
    /// Null unless it has the role control.
    pub control: Option<ControlView>,
    /// Set for a host that reports its abilities.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<HostAbilities>,
    /// Absent without the role host, and for a host of an earlier version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capacity: Option<CapacityView>,
}

/// The abilities that a host has tried with its test image.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct HostAbilities {
    /// Whether it is still trying them.
    pub probing: bool,
    /// Whether it runs containers.
    pub containers: bool,
    /// Whether it builds Dockerfiles.
    pub image_builds: bool,
}

/// The resources of a host.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, ToSchema)]
pub struct CapacityView {
    /// The amounts that it has for apps.
    pub allocatable: ResourceAmounts,
    /// The sums of its instances' `resources`, and of the sizes of their volumes.
    pub reserved: ResourceAmounts,
    /// The use of the whole machine's memory, to within 3 points.
    pub memory_used_percent: u32,
    /// The same for its disk.
    pub disk_used_percent: u32,
}

/// Amounts of the resources that the scheduler counts.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, ToSchema)]
pub struct ResourceAmounts {
    pub memory_bytes: u64,
    pub cpu_millis: u64,
    pub disk_bytes: u64,
    pub instances: u64,
}

/// One round of moves that evens the hosts out.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct RebalancePlan {
    /// Empty if the hosts are even, or while `pending` is not.
    pub moves: Vec<InstanceMove>,
    /// The services whose instances from an earlier round are not replaced yet, as `org/app/service`.
    pub pending: Vec<String>,
    /// The moves of those services.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub pending_moves: Vec<InstanceMove>,
    /// The instances of the services that were asked for, or whose moves are pending or have just started, without those that drain.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub instances: Vec<InstanceLocation>,
}

/// The host of one of a service's instances.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct InstanceLocation {
    /// `org/app/service`
    pub cluster: String,
    pub host: String,
}

/// An instance that is replaced by one on another host.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct InstanceMove {
    pub instance: String,
    /// `org/app/service`
    pub cluster: String,
    pub from: String,
    /// The best host now. The scheduler chooses again when it places the new instance.
    pub to: String,
}

/// A node's role control.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct ControlView {
    /// Whether it is the leader, to which the others pass requests.
    pub leads: bool,
    /// Where it serves this API; empty if it has not said.
    pub api_address: String,
    /// Its part in the etcd that control nodes run: `voter`, `learner` or `waiting`; null if they run none.
    pub etcd: Option<String>,
    /// Why its member of that etcd does not work; null if it does.
    pub etcd_problem: Option<String>,
}

/// An anycast address, as an edge announces it.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct AnycastView {
    /// With the length of the announced prefix.
    pub address: String,
    /// `announced`; `backup`: by a route that routers take only if there is no other; or `withdrawn`.
    #[schema(value_type = String)]
    pub state: AnycastState,
    /// Why it is not announced by an ordinary route; null if it is.
    pub reason: Option<String>,
}

/// The operator's drain of a node.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct DrainedBy {
    pub by: String,
    pub since_ms: u64,
    /// Whether its whole region is drained.
    pub with_region: bool,
}

/// A site.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct SiteView {
    pub site: String,
    pub region: String,
    /// In degrees, as its nodes report; null if they have no coordinates.
    pub latitude: Option<f64>,
    pub longitude: Option<f64>,
    /// The roles of its nodes.
    pub roles: BTreeSet<String>,
    pub nodes: Vec<SiteNode>,
    /// `healthy` (every node is), `degraded`, `gone` (no node is reachable), `drained` (every node is), or `empty` (no
    /// node has joined).
    #[schema(value_type = String)]
    pub health: SiteHealth,
}

/// A node at a site.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct SiteNode {
    pub name: String,
    /// The node's state, as in `/v1/nodes`.
    #[schema(value_type = String)]
    pub state: NodeState,
    /// The addresses that it shares with other edges; empty if there are none.
    pub anycast: Vec<AnycastView>,
}

/// A node or region that an operator has drained.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct DrainView {
    /// `node` or `region`.
    pub kind: String,
    pub name: String,
    pub by: String,
    pub since_ms: u64,
    pub nodes: Vec<DrainedNode>,
}

/// A drained node.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct DrainedNode {
    pub name: String,
    pub region: String,
    pub roles: Vec<String>,
    pub alive: bool,
    /// Whether the node itself reports that it takes nothing new.
    pub heard: bool,
    /// Instances that are still moving to other hosts or finishing their open requests.
    pub moving: usize,
    /// Instances that can't move, because they have volumes or their region has no other host.
    pub stay: Vec<RemainingInstance>,
    /// Whether it is the last gateway of a region whose hosts go on running instances.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub last_gateway: bool,
    /// The latest move of each set of volumes, if that began on this node.
    pub volume_moves: Vec<crate::volumes::VolumeMoveView>,
    /// The edge's addresses if control does not manage the zone's DNS records, which then still lead to them.
    pub unmanaged_addresses: Vec<String>,
    /// Whether the node can be stopped: others serve what it served, except for what stays.
    pub safe: bool,
}

/// An instance that can't move.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[schema(as = Staying)]
pub struct RemainingInstance {
    /// Empty for volumes that have no instance.
    pub instance: String,
    /// `org/app/service`.
    pub cluster: String,
    /// Whether its service has healthy instances on hosts that are not drained.
    pub elsewhere: bool,
    /// The id of its volumes, which are on this host; null if it has none.
    pub volumes: Option<String>,
}

/// The answer to a request to drain, or to end a drain.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[schema(as = DrainAnswer)]
pub struct DrainResponse {
    pub kind: String,
    pub name: String,
    pub drained: bool,
    /// The region whose own drain keeps the node drained.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub with_region: Option<String>,
}

/// A request for a new join token.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = TokenWish)]
pub struct JoinTokenRequest {
    /// The roles that the node gets.
    #[schema(value_type = Vec<String>)]
    pub roles: Roles,
    /// The site where the node is.
    #[schema(value_type = String)]
    pub site: SiteName,
    /// The site's region; optional if control knows the site.
    #[schema(value_type = Option<String>)]
    pub region: Option<RegionName>,
    /// The only node name that may join with the token; any name by default.
    #[schema(value_type = Option<String>)]
    pub node: Option<NodeName>,
    /// How long the token is valid, ms; an hour by default.
    pub ttl_ms: Option<u64>,
}

/// A new token. It is shown only this once.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct NewToken {
    pub id: String,
    pub token: String,
    /// The token with control's addresses, for `atoll join`; null until control has announced them.
    pub addressed: Option<String>,
    pub expires_ms: u64,
}

/// A token that was removed.
#[derive(Debug, Serialize, ToSchema)]
pub struct TokenRemoved {
    pub id: String,
    pub removed: bool,
}

/// A token, without its secret.
#[derive(Debug, Serialize, ToSchema)]
pub struct TokenView {
    pub id: String,
    #[schema(value_type = Vec<String>)]
    pub roles: Roles,
    #[schema(value_type = String)]
    pub site: SiteName,
    #[schema(value_type = String)]
    pub region: RegionName,
    #[schema(value_type = Option<String>)]
    pub node: Option<NodeName>,
    pub created_ms: u64,
    pub expires_ms: u64,
    #[schema(value_type = Option<String>)]
    pub used_by: Option<NodeName>,
    /// `valid`, `used` or `expired`.
    #[schema(value_type = String)]
    pub state: JoinTokenState,
}

/// Whether the platform can serve requests.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Ready {
    /// Whether every region is warm.
    pub ready: bool,
    pub regions: BTreeMap<String, RegionReady>,
    /// Live edges that are connected to control, in any region.
    pub edges: usize,
    /// Removals that wait for a confirmation.
    pub held: usize,
}

/// The nodes that a region needs to serve requests, as far as control sees them: alive and not draining.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct RegionReady {
    pub warm: bool,
    pub edge: bool,
    pub gateway: bool,
    pub host: bool,
    /// Whether all of its hosts report that they have no container engine.
    pub lacks_container_engine: bool,
    /// Whether one of its hosts runs programs without private networks.
    pub lacks_private_networks: bool,
}

/// The fields of a [`TokenView`] that say whether a node has used it.
#[derive(Debug, Clone, Default, Deserialize)]
pub struct TokenUse {
    pub id: String,
    pub used_by: Option<String>,
    pub state: JoinTokenState,
}
