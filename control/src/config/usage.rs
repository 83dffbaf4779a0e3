//! `[control.usage]`

use serde::{Deserialize, Serialize};

/// How often nodes report what apps use, and how much of it is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct UsageConfig {
    /// The time between two reports of a node. With very many nodes, it is longer.
    pub interval_ms: u64,
    /// The days that are kept, with today.
    pub days: u32,
    /// Maximum pairs of app and day. Beyond that, the oldest days go.
    pub rows_max: usize,
}

impl Default for UsageConfig {
    fn default() -> Self {
        Self { interval_ms: 60_000, days: 400, rows_max: 100_000 }
    }
}

impl UsageConfig {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn check(&self) -> Result<(), String> {
        if !(200..=3_600_000).contains(&self.interval_ms) {
            return Err("`control.usage.interval_ms` must be between 200 and an hour".to_owned());
        }
        if !(2..=3_660).contains(&self.days) || self.rows_max == 0 {
            return Err("`control.usage` must keep 2 to 3660 `days`, and at least one row".to_owned());
        }
        Ok(())
    }
}
