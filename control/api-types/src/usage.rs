//! What apps have used.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What one app has used on one day.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct UsageView {
    /// `YYYY-MM-DD`, in UTC.
    pub day: String,
    pub org: String,
    pub app: String,
    /// CPU time of its instances, jobs and builds.
    pub cpu_ms: u64,
    /// Their resident memory, times how long they had it.
    pub memory_byte_seconds: u64,
    /// The disk space of its volumes, times how long they had it.
    pub storage_byte_seconds: u64,
    /// HTTP requests at edges.
    pub requests: u64,
    /// Bytes that edges have received from its clients: bodies, TCP and UDP.
    pub received_bytes: u64,
    /// Bytes that edges have sent to them.
    pub sent_bytes: u64,
}
