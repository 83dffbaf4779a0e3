//! Deploys, plans, rollbacks and staged releases.

use crate::protection::LimitBound;
use crate::states::{DeployState, ReleaseState};
use crate::volumes::BackupView;
use atoll_model::{RegionName, ServiceName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The answer to an accepted deploy.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[schema(as = Accepted)]
pub struct AcceptedDeploy {
    /// The deploy's id.
    pub deploy: String,
    /// The revision that each service will run.
    pub revisions: BTreeMap<String, String>,
    /// Services that stay as they are: same revision, same instances.
    pub unchanged: Vec<String>,
    /// The unfinished deploy that this one replaces.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaces: Option<String>,
    /// The version of the desired state that contains the deploy.
    pub version: u64,
    /// Host names of the public services.
    pub domains: Vec<String>,
    /// The release commands that must succeed first: services and their jobs.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(required = false)]
    pub waits_for: BTreeMap<String, String>,
    /// The services that start before the release commands, because these need them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub starts_first: Vec<String>,
    /// The backups that a preview gets before anything starts.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub restores: Vec<BackupView>,
    /// What a rollback changes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub changes: Vec<PlannedChange>,
    /// What may not be as the caller expects.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub warnings: Vec<String>,
}

/// The status of a deploy.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct DeployStatus {
    /// The deploy's id.
    pub id: String,
    /// The app that it changes.
    pub app: String,
    /// `running`, `serving`, `done`, `rolled-back` or `failed`.
    #[schema(value_type = String)]
    pub state: DeployState,
    /// Whether the deploy removes the app.
    pub delete: bool,
    /// When it was accepted, ms since 1970.
    pub started_ms: u64,
    /// When it ended, ms since 1970; null while it runs.
    pub ended_ms: Option<u64>,
    /// The version of the desired state that edges must have before the deploy is done.
    pub version: u64,
    /// The new revision of each service; null if the service is removed.
    pub services: BTreeMap<String, Option<String>>,
    /// Instance counts by region and service.
    pub regions: BTreeMap<String, BTreeMap<String, Counts>>,
    /// Whether each live edge serves the deploy, but for those that `advertise` leaves out.
    pub edges: BTreeMap<String, EdgeStatus>,
    /// URLs of the public services.
    pub urls: Vec<String>,
    /// Why the deploy failed.
    #[schema(value_type = Option<Object>)]
    pub cause: Option<Cause>,
    /// The warnings that came up while it ran.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub warnings: Vec<String>,
    /// The person or token that asked for it.
    pub by: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<DeploySource>,
}

/// The commit that was deployed, as the client describes it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeploySource {
    /// Its hash, followed by `-dirty` if tracked files had other changes.
    pub commit: String,
    #[serde(default)]
    #[schema(required)]
    pub author: String,
    /// The first line of its message.
    #[serde(default)]
    #[schema(required)]
    pub message: String,
}

impl DeploySource {
    /// The header field that has it, as JSON. An earlier control would refuse it in the query or the body.
    pub const HEADER: &'static str = "atoll-source";

    /// Cuts each text to what control keeps.
    #[must_use]
    pub fn shortened(&self) -> Self {
        let cut = |text: &str| text.chars().filter(|c| !c.is_control()).take(200).collect();
        Self {
            commit: cut(&self.commit),
            author: cut(&self.author),
            message: cut(self.message.lines().next().unwrap_or_default()),
        }
    }
}

/// The kind of a deploy's or a job's failure. Later versions add codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FailureCode {
    /// Somebody cancelled the deploy, deleted the app, or started a newer deploy.
    Cancelled,
    /// A build has failed, before control got the deploy.
    Build,
    ReleaseCommand,
    ScrubCommand,
    /// A preview's backup was not restored.
    Restore,
    /// A region has no host for the instance.
    NoHost,
    /// A node does not answer, is drained, or has not applied the change.
    NodeUnavailable,
    /// The host's container engine is missing or broken.
    ContainerEngine,
    /// The image can't be pulled or loaded.
    Image,
    /// The program can't be executed.
    Program,
    OutOfMemory,
    /// A service's program ended again and again, or a job's with an error.
    Exited,
    /// The program runs, and fails its checks.
    Unhealthy,
    /// Its filters or authentication failed most requests at the edges.
    EdgeErrors,
    /// Another cause, or control is of an earlier version.
    #[default]
    #[serde(other)]
    Unknown,
}

/// Why a deploy failed.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Cause {
    /// The kind of failure, for programs.
    #[serde(default)]
    pub code: FailureCode,
    /// The reason, in one sentence.
    pub message: String,
    /// The service that failed, if one did.
    pub service: Option<String>,
    /// The region in which it failed.
    pub region: Option<String>,
    /// The instance that failed.
    pub instance: Option<String>,
    /// The exit status of its last process, if that was not ended by a signal.
    pub exit_status: Option<i32>,
    /// The signal that ended its last process.
    pub signal: Option<i32>,
    /// The last lines that it wrote.
    pub output: Vec<String>,
    /// Services whose previous instances had been stopped to make room. They are started again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stopped: Vec<String>,
}

/// The changes that a deploy would make.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct Plan {
    pub changes: Vec<PlannedChange>,
    /// How exactly the app's rate limits would hold.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub limits: Vec<LimitBound>,
    /// Names of the app that no rule protects, although its other domains have rules.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub unprotected: Vec<String>,
    /// What may not be as the caller expects.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub warnings: Vec<String>,
    /// What would have become of recent traffic. Left out if no `egress` list, `[[allow]]` rule or route changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub traffic: Option<crate::policy::TrafficImpact>,
}

/// The deploy that removes an app.
#[derive(Debug, Serialize, ToSchema)]
pub struct Removal {
    pub deploy: String,
}

/// A change that a deploy would make.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct PlannedChange {
    /// `create`; `replace`; `update` (instances keep running); `restart` (the same specification, in new instances);
    /// `remove`; or `keep` (a service that does not change, or a setting that differs from the manifest and stays).
    pub action: String,
    /// The kind of object: `app`, `service`, `host`, `domain` or `scale`.
    pub object: String,
    /// The object's name.
    pub name: String,
    /// The details, as text for people.
    pub detail: String,
}

/// Instance counts of one service in one region, for the revision that is being deployed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct Counts {
    /// Instances that should run.
    pub wanted: u32,
    /// Instances placed on a host.
    pub placed: u32,
    /// Instances whose process has been started.
    pub starting: u32,
    /// Healthy instances.
    pub healthy: u32,
    /// Instances of older revisions that still take requests.
    pub old: u32,
    /// Whether the instances are healthy, but the first one must still prove that it stays so.
    pub watched: bool,
    /// An instance that is not healthy yet, and why.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<AwaitedInstance>,
}

/// An instance that a deploy waits for.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[schema(as = Waiting)]
pub struct AwaitedInstance {
    /// The instance's id.
    pub instance: String,
    /// What its host reports about it.
    pub why: String,
}

/// Whether an edge serves a deploy.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct EdgeStatus {
    /// True once the edge serves every domain of the app.
    pub serves: bool,
    /// Why it does not serve them yet; empty if it does.
    pub detail: String,
}

/// What to go back to. Without `service` and `revision`: the whole app, as it was before its last deploy.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = RollbackWish)]
pub struct RollbackRequest {
    /// The service to roll back; required with `revision` if the app has several.
    #[schema(value_type = Option<String>)]
    #[serde(default)]
    pub service: Option<ServiceName>,
    /// The revision's number. Default: the newest one before the current revision that neither failed nor was rolled back.
    #[serde(default)]
    pub revision: Option<u64>,
    /// Only say what would change.
    // Not in the query, where an older control would ignore it and roll back.
    #[serde(default)]
    pub dry_run: bool,
}

/// The services to restart.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = RestartWish)]
pub struct RestartRequest {
    /// A single service; by default, every service of the app.
    #[schema(value_type = Option<String>)]
    #[serde(default)]
    pub service: Option<ServiceName>,
}

/// The deploy that was cancelled.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Cancelled)]
pub struct CancelledDeploy {
    pub deploy: String,
}

/// The wanted number of instances.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = ScaleWish)]
pub struct ScaleRequest {
    /// By region; null restores the manifest's `min`. Regions that are left out stay as they are.
    #[schema(value_type = BTreeMap<String, Option<u32>>)]
    pub regions: BTreeMap<RegionName, Option<u32>>,
}

/// A release, or how the last one ended.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct ReleaseView {
    pub app: String,
    pub service: String,
    /// `starting`, `running`, `paused`, `promoted` or `aborted`.
    #[schema(value_type = String)]
    pub state: ReleaseState,
    pub revision: String,
    /// The revision's number; null if it is not kept any more.
    pub number: Option<u64>,
    /// The share of the requests that it gets.
    pub share: String,
    /// The number of its step, from 1, and how many there are.
    pub step: Option<usize>,
    pub steps: usize,
    /// When the step began, or the release ended, ms since 1970.
    pub since_ms: u64,
    /// What it waits for, or why it was ended.
    pub note: String,
}

/// What is to happen with a release.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    /// The current step lasts until the release is resumed.
    Pause,
    Resume,
    /// The new revision takes over now.
    Promote,
    /// The previous revision gets all requests again.
    Abort,
}

/// What is to happen with a release.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = ReleaseWish)]
pub struct ReleaseRequest {
    pub action: Action,
}
