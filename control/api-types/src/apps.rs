//! Apps, their services, revisions and instances.

use crate::deploys::DeployStatus;
use crate::jobs::JobView;
use crate::states::{DeployState, InstanceState};
use atoll_doctor::external::RegionHealth;
use atoll_model::{HostSpec, ServiceSpec};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// An entry in the list of apps.
#[derive(Debug, Serialize, ToSchema)]
pub struct AppSummary {
    #[serde(flatten)]
    pub app: AppView,
    /// The running or last deploy.
    pub last_deploy: Option<DeploySummary>,
}

/// An app that has never run. It has the later one of its last build and its last deploy, or neither if it has
/// only a source.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct UndeployedApp {
    pub app: String,
    /// `/v1/jobs/{id}` has its output.
    pub build: Option<JobView>,
    /// It has failed.
    pub deploy: Option<DeployStatus>,
}

/// The outcome of a deploy, without its progress.
#[derive(Debug, Serialize, ToSchema)]
pub struct DeploySummary {
    /// `running`, `serving`, `done`, `rolled-back` or `failed`.
    #[schema(value_type = String)]
    pub state: DeployState,
    /// Whether the deploy removes the app.
    pub delete: bool,
    pub started_ms: u64,
    /// Null while it runs.
    pub ended_ms: Option<u64>,
}

/// An app, as lists show it.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct AppView {
    pub id: String,
    pub app: String,
    pub org: String,
    pub created_ms: u64,
    /// The id of the running or last deploy.
    pub deploy: String,
    pub services: Vec<String>,
    /// When it is removed, ms since 1970; null unless it is a preview.
    pub expires_ms: Option<u64>,
}

/// An app with its specification, in the form that a deploy accepts.
#[derive(Debug, Serialize, ToSchema)]
pub struct AppDetail {
    #[serde(flatten)]
    pub app: AppView,
    /// The desired revision of each service; null if the service should not run.
    #[schema(value_type = BTreeMap<String, Object>)]
    pub spec: BTreeMap<String, serde_json::Value>,
    /// The settings of its domains.
    pub hosts: Vec<HostSpec>,
}

/// A service.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct ServiceView {
    pub id: String,
    pub app: String,
    pub service: String,
    /// `org/app/service`.
    pub cluster: String,
    /// The revision that it should run now.
    pub revision: Option<String>,
    /// The revision's number; each deploy of the service counts it up.
    pub number: Option<u64>,
    /// The revision of the last successful deploy.
    pub last_good: Option<String>,
    pub public: bool,
    pub url: Option<String>,
    /// Wanted instances by region.
    pub regions: BTreeMap<String, RegionView>,
    /// The last time that one of its programs had to be killed.
    pub last_kill: Option<Kill>,
    /// For an external service: up to 32 addresses and faults in each region, problems first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub endpoints: Vec<ExternalEndpoint>,
    /// The jobs on unreachable hosts for which its schedule or its removal waits.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub warnings: Vec<String>,
}

impl ServiceView {
    /// A part of the warning that a service returns to a secret's previous value.
    pub const SECRET_UNDONE: &'static str = "a deploy with the present one was undone";
}

/// A service in a region.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct RegionView {
    pub min: u32,
    pub max: u32,
    /// Wanted instances: `min`, or what `atoll scale` asked for.
    pub wanted: u32,
    pub placed: usize,
    pub healthy: usize,
    /// Only for an external service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub external: Option<RegionHealth>,
}

/// A revision.
#[derive(Debug, Serialize, ToSchema)]
pub struct RevisionView {
    pub id: String,
    pub app: String,
    pub service: String,
    pub number: u64,
    pub created_ms: u64,
    /// The name of the token that deployed it.
    pub by: String,
    /// `running` (the service's desired revision), `previous` (available for a rollback) or `failed`.
    pub state: String,
    /// Fields that differ from the previous revision; empty for the oldest one that is kept.
    pub changed: Vec<String>,
    /// Whether it was rolled back, so that later rollbacks skip it.
    pub reverted: bool,
    #[schema(value_type = Object)]
    pub spec: ServiceSpec,
}

/// An instance: its placement, and what its host reports about it.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct InstanceView {
    pub id: String,
    pub app: String,
    pub service: String,
    pub revision: String,
    pub region: String,
    pub host: String,
    /// `placed` (its host has not reported it), `starting`, `healthy`, `unhealthy`, `draining`, `exited`,
    /// `stopped`, or `unknown` (its host is not alive).
    #[schema(value_type = String)]
    pub state: InstanceState,
    /// Whether it has stayed healthy for its service's `min_healthy_time`.
    #[serde(default)]
    pub available: Option<bool>,
    /// Whether it is being drained.
    pub draining: bool,
    pub placed_ms: u64,
    pub started_ms: Option<u64>,
    pub restarts: Option<u32>,
    pub pid: Option<u32>,
    pub sidecar_pid: Option<u32>,
    pub port: Option<u32>,
    pub sidecar_address: Option<String>,
    /// Why the instance is not healthy.
    pub detail: String,
    /// Whether its program is stopped until a request comes. Its state is `healthy` then.
    pub asleep: bool,
    /// Whether its program has exited with status 0, and its `restart` leaves it stopped. Its state is `healthy` then.
    #[serde(default)]
    pub completed: bool,
    /// What separates its program from others on the host: `container`, `vm`, `sandbox` (a user, files and limits of its own),
    /// `none`, or null if the host has not said.
    pub separated: Option<String>,
    /// Whether it has a private network, whose only way in and out is its sidecar; null if the host has not said.
    #[serde(default)]
    pub isolated: Option<bool>,
    pub last_exit: Option<ExitView>,
    /// Whether its host does not have the data of its volumes, so that it does not start.
    pub volumes_missing: bool,
    /// What its developer should know, such as a path whose files look persistent and are not.
    pub warnings: Vec<String>,
    /// The first paths at which it has databases or uploads outside its volumes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub ephemeral_data: Vec<String>,
    /// Set while the program keeps exiting: more than once, and again within the last minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub crashing: Option<CrashView>,
}

/// A program that keeps exiting.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct CrashView {
    /// How many times it was restarted.
    pub restarts: u32,
    /// How it exited last: `exit 3` or `signal 9`.
    pub ended: String,
    /// When it exited last, ms since 1970.
    pub at_ms: u64,
}

/// The last exit of a process.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct ExitView {
    pub status: i32,
    pub signal: i32,
    pub at_ms: u64,
    pub start_error: String,
    pub output_tail: String,
}

/// An address of an external service, or a fault of a source of addresses, as the gateways of a region see it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct ExternalEndpoint {
    pub region: String,
    /// The endpoint, file or catalog, as the manifest names it.
    pub endpoint: String,
    /// Null for a fault of the source, and for refused addresses that the manifest does not have itself.
    pub address: Option<String>,
    pub state: EndpointState,
    /// What is wrong. It may quote another server: show it as text.
    pub detail: String,
    /// Since when the source has this fault, or the address is stale; ms since 1970.
    pub since_ms: Option<u64>,
}

/// Of a source: `failed`, `pending` (it has not answered yet), `unknown` (no gateway reports it), `empty`, `warning`
/// (an entry is left out, or a setting is in doubt). Of an address: `refused` (the gateways may not connect there),
/// `unhealthy`, `stale` (in use although its source fails), `healthy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum EndpointState {
    Failed,
    Pending,
    #[default]
    Unknown,
    Empty,
    Warning,
    Refused,
    Unhealthy,
    Stale,
    Healthy,
}

/// The current state of an app.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct AppStatus {
    pub id: String,
    pub app: String,
    pub created_ms: u64,
    /// URLs of its public services.
    pub urls: Vec<String>,
    /// The running or last deploy.
    pub deploy: Option<DeployStatus>,
    pub services: Vec<ServiceView>,
    pub instances: Vec<InstanceView>,
    /// Every live edge.
    pub edges: Vec<EdgeView>,
    /// The latest failure of the app's own collector, for a minute and a half.
    pub collector_error: Option<CollectorFailure>,
    /// Whether an operator has suspended its organization.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub suspended: bool,
    /// Whether the app has volumes, and the platform has no bucket for their backups.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub lacks_bucket: bool,
    /// The reasons why instances can't start with their volumes, each after its service's name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub missing_volumes: Vec<String>,
    /// Describes each group of instances with volumes that has a member that is down, and no majority while another
    /// one is replaced.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub quorum_warnings: Vec<String>,
    /// How a restart could lose writes, by the name of the service.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(required = false)]
    pub restart_warnings: BTreeMap<String, Vec<String>>,
    /// The services whose instances may be members of a cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub clustered_services: Vec<String>,
}

/// Why telemetry has not arrived.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct CollectorFailure {
    pub endpoint: String,
    pub error: String,
    pub at_ms: u64,
}

/// An edge.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct EdgeView {
    pub node: String,
    pub site: String,
    pub http_address: String,
    pub https_address: String,
}

/// A program got SIGKILL, because it did not end within its `stop_timeout` after SIGTERM.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct Kill {
    pub instance: String,
    pub region: String,
    /// ms since 1970.
    pub at_ms: u64,
    /// The time that it was given.
    pub stop_timeout_ms: u64,
}
