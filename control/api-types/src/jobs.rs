//! One-off and scheduled jobs.

use crate::states::JobState;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A job and its state, without its output.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct JobView {
    pub id: String,
    pub app: String,
    pub service: String,
    /// The revision's number; null if it is not kept any more.
    pub revision: Option<u64>,
    pub run: Vec<String>,
    /// `waiting`, `running`, `done` or `failed`.
    #[schema(value_type = String)]
    pub state: JobState,
    /// The region where it runs; null until a host has taken it.
    pub region: Option<String>,
    /// The name of the token that started it; empty for a schedule.
    pub by: String,
    /// The time of its schedule, ms since 1970.
    pub due_ms: Option<u64>,
    pub created_ms: u64,
    pub ended_ms: Option<u64>,
    /// Its exit status; null while it runs, and if a signal ended it.
    pub status: Option<i32>,
    /// The signal that ended it.
    pub signal: Option<i32>,
    /// Why it has no exit status.
    pub why: String,
    /// The kind of its failure, with the codes of a deploy's cause. Absent unless it has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub code: Option<crate::deploys::FailureCode>,
    /// Whether it was stopped, and its host has not confirmed yet that the program has ended. Its state is `failed`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stopping: bool,
    /// Whether it runs or is stopping, and control has lost contact with its host.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub host_lost: bool,
    /// Why it waits for a host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queued: Option<String>,
    /// What it has made, if it is a build that is done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<atoll_model::build::BuildResult>,
}

/// A job with its last lines.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct JobReport {
    #[serde(flatten, deserialize_with = "crate::decode::flattened")]
    pub job: JobView,
    /// Its last lines, at most 100. Empty while it runs: `/v1/logs` has them then.
    #[serde(default)]
    #[schema(required = true)]
    pub output: Vec<JobLine>,
}

/// A line that a job wrote.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct JobLine {
    /// When it was written, ms since 1970.
    pub at_ms: u64,
    pub line: String,
}

/// What to run.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewJob {
    /// The program and its arguments. Without it, the service's own command runs.
    #[serde(default)]
    #[schema(max_items = 256)]
    pub run: Vec<String>,
    /// The region; any of the service's by default.
    pub region: Option<String>,
}
