//! Alerts, and the findings of `atoll doctor`.

use crate::states::FindingSeverity;
use atoll_doctor::Finding;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The alerts that fire, and where they go.
#[derive(Debug, Serialize, ToSchema)]
pub struct AlertsView {
    /// Worst first.
    pub alerts: Vec<AlertView>,
    pub receivers: Vec<ReceiverView>,
}

/// A problem that has lasted, with its worst severity so far.
#[derive(Debug, Serialize, ToSchema)]
pub struct AlertView {
    #[serde(flatten)]
    pub finding: Finding,
    /// When it was first seen, ms since 1970.
    pub since_ms: u64,
    /// Whether there are receivers, and all of them have it.
    pub delivered: bool,
}

/// A place to which alerts go.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct ReceiverView {
    /// `webhook` or `mail`.
    pub name: String,
    /// Why the last delivery failed; null if it did not.
    pub error: Option<String>,
}

/// How a test message was delivered.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[schema(as = AlertsTested)]
pub struct AlertTestResponse {
    pub receivers: Vec<ReceiverView>,
}

/// The result of an examination.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Examination)]
pub struct DoctorReport {
    /// Control's version.
    pub version: String,
    /// The problems, worst first; then one finding for each check that found none.
    pub findings: Vec<Finding>,
}

/// Doctor's report as a client reads it.
#[derive(Debug, Clone, Default, Deserialize)]
pub struct ReportView {
    pub findings: Vec<FindingView>,
}

/// A [`Finding`] as a client reads it: a later control has more checks than this version knows.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct FindingView {
    pub check: String,
    pub severity: FindingSeverity,
    pub subject: String,
    pub summary: String,
    pub advice: Option<String>,
}
