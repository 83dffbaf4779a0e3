//! The past of an app: its metrics, and its events.

use crate::deploys::DeploySource;
use crate::states::EventLevel;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// An app's metrics over time.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct HistoryView {
    /// When the first point begins, ms since 1970.
    pub from_ms: u64,
    /// The time that each point covers.
    pub step_ms: u64,
    pub series: Vec<HistorySeries>,
}

/// The points of the whole selection, or of one of its services or regions.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct HistorySeries {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Null where nothing was recorded, as while control was down.
    pub points: Vec<Option<HistoryPoint>>,
}

/// What happened in one step.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct HistoryPoint {
    /// How much of the step was recorded. Divide counts by this for rates.
    pub observed_ms: u64,
    /// From clients and from other services.
    pub requests: u64,
    /// Responses with a status of 500 or above.
    pub errors: u64,
    pub cache_hits: u64,
    /// The time to the response's head; null without requests.
    pub p50_ms: Option<f64>,
    pub p99_ms: Option<f64>,
    /// The average of all instances together; null if none was measured.
    pub cpu_cores: Option<f64>,
    /// The peak of all instances together; null if none was measured.
    pub memory_bytes: Option<u64>,
}

/// An entry of an app's timeline.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct EventView {
    /// When it first happened, ms since 1970.
    pub at_ms: u64,
    /// When it last happened. Repetitions within ten minutes are one event.
    pub last_ms: u64,
    /// How often it was seen.
    pub count: u64,
    /// `deploy`, `rollback`, `restart`, `scale`, `delete`, `deploy-done`, `deploy-failed`, `release`, `crash`, `oom-kill`,
    /// `kill`, `health`, `failover`, `certificate`, `job`, `restore`, `move` or `control`.
    pub kind: String,
    /// `info`, `warning` or `error`.
    #[schema(value_type = String)]
    pub level: EventLevel,
    /// What happened, as text for people.
    pub message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// The instance or the job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deploy: Option<String>,
    /// The person or token that asked for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<DeploySource>,
}
