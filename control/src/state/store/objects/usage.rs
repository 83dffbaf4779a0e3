//! What apps have used, and which reports of nodes are in it.

use atoll_model::{AppName, NodeName, OrgName};
use atoll_wire::stats::UsageAmounts;
use serde::{Deserialize, Serialize};

/// What one app has used on one day.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DailyUsage {
    /// Days since 1970, in UTC.
    pub day: u32,
    pub org: OrgName,
    pub app: AppName,
    #[serde(with = "StoredAmounts")]
    pub amounts: UsageAmounts,
}

/// The names are short, since there are many rows, and all are in memory.
#[derive(Serialize, Deserialize)]
#[serde(remote = "UsageAmounts")]
struct StoredAmounts {
    #[serde(rename = "cpu")]
    cpu_ms: u64,
    #[serde(rename = "memory")]
    memory_byte_seconds: u64,
    #[serde(rename = "storage")]
    storage_byte_seconds: u64,
    requests: u64,
    #[serde(rename = "in")]
    received_bytes: u64,
    #[serde(rename = "out")]
    sent_bytes: u64,
}

impl DailyUsage {
    /// The beginning of a day's keys. They sort by day.
    #[must_use]
    pub(crate) fn of_day(day: u32) -> String {
        format!("{day:07}/")
    }

    #[must_use]
    pub(crate) fn tail(&self) -> String {
        format!("{}{}/{}", Self::of_day(self.day), self.org, self.app)
    }
}

/// The latest batches of one of a node's ledgers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UsageCursor {
    pub node: NodeName,
    pub ledger: String,
    /// Their ids, oldest first.
    pub batches: Vec<u64>,
    /// The day of the newest.
    pub day: u32,
}

impl UsageCursor {
    #[must_use]
    pub(crate) fn tail(&self) -> String {
        format!("{}/{}", self.node, self.ledger)
    }
}
