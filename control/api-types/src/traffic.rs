//! Request rates, latencies and resource usage.

use crate::states::{InstanceState, SiteHealth};
use atoll_stats::diagnosis::Place;
pub use atoll_stats::diagnosis::{RecentRequest, Verdict};
use atoll_stats::unusual::Unusual;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// One update.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[schema(as = Turn)]
pub struct TopSample {
    /// When it was taken, ms since 1970.
    pub at_ms: u64,
    pub services: Vec<ServiceTop>,
    /// The commands of databases, the most frequent first.
    #[serde(default)]
    pub commands: Vec<CommandTop>,
    pub instances: Vec<InstanceTop>,
    /// Nodes with any role besides control; only for operators.
    pub nodes: Vec<NodeTop>,
    /// What did not answer this time: nodes for operators, regions for others.
    pub missing: Vec<MissingSample>,
}

/// A service in a region. Figures that were not measured are left out.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct ServiceTop {
    pub app: String,
    pub service: String,
    pub region: String,
    /// Instances placed in the region.
    pub instances: u32,
    /// Healthy instances among them.
    pub healthy: u32,
    /// Requests through the region's gateways. Direct calls between sidecars are not counted.
    pub requests_per_s: Option<f64>,
    /// Requests that were answered with a status of 500 or above.
    pub failures_per_s: Option<f64>,
    pub in_flight: Option<u64>,
    /// The median time until the gateway had the response's head.
    pub p50_ms: Option<f64>,
    pub p99_ms: Option<f64>,
    /// CPUs in use by the instances, sidecars included.
    pub cpu: Option<f64>,
    /// Resident memory of the instances, sidecars included.
    pub memory_bytes: Option<u64>,
}

/// A command of a database, in all regions, over the last ten seconds.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct CommandTop {
    pub app: String,
    pub service: String,
    pub command: String,
    pub requests_per_s: f64,
    /// Errors of clients and of the server.
    pub errors_per_s: f64,
    pub p50_ms: Option<f64>,
    pub p99_ms: Option<f64>,
}

/// An instance.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct InstanceTop {
    pub instance: String,
    pub app: String,
    pub service: String,
    pub region: String,
    pub host: String,
    #[schema(value_type = String)]
    pub state: InstanceState,
    pub program: Option<Load>,
    pub sidecar: Option<Load>,
}

/// The process of a node.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct NodeTop {
    #[serde(default)]
    #[schema(required = true)]
    pub node: String,
    #[serde(default)]
    #[schema(required = true)]
    pub region: String,
    #[serde(default)]
    #[schema(required = true)]
    pub roles: Vec<String>,
    #[serde(flatten, deserialize_with = "crate::decode::flattened")]
    pub load: Load,
}

/// A node that did not answer, or the region of such a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, ToSchema)]
#[schema(as = Missing)]
pub struct MissingSample {
    /// The node's name; only for operators.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    pub region: String,
    pub detail: String,
}

/// The load of a process.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize, ToSchema)]
pub struct Load {
    /// CPUs in use: 0.5 is half of one.
    pub cpu: f64,
    /// Resident memory, bytes.
    pub memory_bytes: u64,
}

/// The requests of the last ten seconds.
#[derive(Debug, Serialize, ToSchema)]
pub struct TrafficView {
    pub at_ms: u64,
    pub sites: Vec<MapSite>,
    pub flows: Vec<Flow>,
    /// The 1000 busiest pairs of caller and service that had requests in the last hour.
    pub graph: Vec<GraphEdge>,
    /// The 1000 busiest links with TCP, UDP, external destinations or refused calls.
    pub connections: Vec<ConnectionEdge>,
    /// Since when `connections` are counted, ms since 1970: the start of the previous hour.
    pub connections_since_ms: u64,
}

/// The connections of a service to one destination, as its sidecars see them.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct ConnectionEdge {
    /// `app/service`.
    pub caller: String,
    /// `app/service`; `host:port`; a name whose lookup was refused; or `(other)` for those without an entry.
    pub destination: String,
    /// Whether the destination is outside the platform.
    pub external: bool,
    /// `tcp`, `udp`, `http` (counts requests) or `dns` (counts lookups).
    pub protocol: String,
    /// Connections or UDP flows that are open now.
    pub active: u64,
    pub opened: u64,
    /// Attempts that `egress`, `[[allow]]` or the operator did not allow.
    pub refused: u64,
    /// Attempts that failed for another reason.
    pub failed: u64,
    /// Payload from the caller, also on connections that are still open.
    pub sent_bytes: u64,
    pub received_bytes: u64,
}

/// A site that serves requests.
#[derive(Debug, Serialize, ToSchema)]
pub struct MapSite {
    pub site: String,
    pub region: String,
    pub latitude: Option<f64>,
    pub longitude: Option<f64>,
    /// As in `/v1/sites`.
    #[schema(value_type = String)]
    pub health: SiteHealth,
    pub has_edge: bool,
    pub has_gateway: bool,
}

/// Public requests from the edges of a site to a region.
#[derive(Debug, Serialize, ToSchema)]
pub struct Flow {
    pub site: String,
    /// Null for those that the edges answered themselves.
    pub region: Option<String>,
    /// The region through which an edge of the site reaches `region`; null if the path is direct.
    pub relay: Option<String>,
    #[serde(flatten)]
    pub rates: Rates,
}

/// Requests to a service, as its callers see them.
#[derive(Debug, Serialize, ToSchema)]
pub struct GraphEdge {
    /// `app/service`; null for public requests.
    pub caller: Option<String>,
    pub app: String,
    pub service: String,
    #[serde(flatten)]
    pub rates: Rates,
}

#[derive(Debug, Serialize, ToSchema)]
pub struct Rates {
    pub requests_per_s: f64,
    /// Responses with a status of 500 or above.
    pub failures_per_s: f64,
    /// The median time to the response's head.
    pub p50_ms: Option<f64>,
    pub p99_ms: Option<f64>,
}

#[derive(Debug, Serialize, ToSchema)]
pub struct Endpoints {
    /// The busiest first.
    pub endpoints: Vec<EndpointView>,
}

/// The requests with one method and one path template.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct EndpointView {
    pub service: String,
    /// `CONNECT` for connections to a service without HTTP; `_OTHER` for unknown methods.
    pub method: String,
    /// Such as `/users/{id}`; `(other)` for paths that the app has never accepted.
    pub path: String,
    /// Each `public` or `app/service`.
    pub callers: Vec<String>,
    pub requests: u64,
    /// Responses from 1xx to 5xx.
    #[serde(skip)]
    pub classes: [u64; 5],
    /// Responses with a status from 400 to 499.
    pub client_errors: u64,
    /// Responses with a status of 500 or above.
    pub failures: u64,
    /// The mean over the hours since the endpoint's first request.
    pub requests_per_s: f64,
    /// The median time to the response's head.
    pub p50_ms: Option<f64>,
    pub p90_ms: Option<f64>,
    pub p99_ms: Option<f64>,
    /// The distribution of that time, without empty buckets.
    pub latency: Vec<LatencyBucket>,
    /// How this hour differs from the same hour of earlier days.
    pub unusual: Vec<Unusual>,
}

/// Responses that took at most `le_ms`, and at least 84 % of that.
#[derive(Debug, Serialize, ToSchema)]
pub struct LatencyBucket {
    pub le_ms: f64,
    pub requests: u64,
}

/// The requests with an id.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct FoundRequests {
    /// Newest first. There are several if a client has used its own id again.
    pub requests: Vec<RecentRequest>,
    /// Edges that did not answer.
    pub missing: Vec<String>,
}

/// Where the problem is, by the latest requests of the last five minutes.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Diagnosis {
    /// How many were looked at.
    pub requests: u64,
    pub failures: u64,
    pub slow: u64,
    pub verdict: Verdict,
    pub hops: Vec<HopView>,
    /// Failed and slow requests, newest first.
    pub examples: Vec<RecentRequest>,
    /// Edges that did not answer.
    pub missing: Vec<String>,
}

/// The requests at one place.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct HopView {
    pub hop: Place,
    /// The median of their time there, without the places behind it.
    pub p50_ms: Option<f64>,
    pub p99_ms: Option<f64>,
    pub failures: u64,
    /// Slow requests that have spent most of their time there.
    pub slow: u64,
}
