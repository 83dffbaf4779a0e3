//! `[edge.tunnels]` and `[gateway.tunnels]` of a node's configuration.

use crate::net::silence::SilenceTimers;
use crate::net::wan::DEFAULT_CONGESTION_CONTROL;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use std::time::Duration;

/// The timers, relays and congestion control of a role's tunnels.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TunnelSettings {
    /// See [`SilenceTimers::suspect`]. Pings are half a second apart.
    #[serde(deserialize_with = "within::<_, 1_000, 10_000>")]
    pub suspect_ms: u64,
    /// See [`SilenceTimers::dead`].
    #[serde(deserialize_with = "within::<_, 15_000, 600_000>")]
    pub dead_ms: u64,
    /// See [`SilenceTimers::hold`].
    #[serde(deserialize_with = "within::<_, 1_000, 60_000>")]
    pub hold_ms: u64,
    /// Whether tunnels may go through another gateway. A gateway also relays for others only then.
    pub relays: bool,
    /// The TCP congestion control of what this node sends. Empty: the kernel's own choice.
    pub congestion_control: String,
    /// Whether BBR's rate is capped while it builds a queue (decision 94).
    pub queue_limiter: bool,
}

impl Default for TunnelSettings {
    fn default() -> Self {
        let SilenceTimers { suspect, dead, hold } = SilenceTimers::default();
        let [suspect_ms, dead_ms, hold_ms] = [suspect, dead, hold].map(|time| time.as_millis() as u64);
        let congestion_control = DEFAULT_CONGESTION_CONTROL.to_owned();
        Self { suspect_ms, dead_ms, hold_ms, relays: true, congestion_control, queue_limiter: true }
    }
}

impl TunnelSettings {
    /// The timers of the tunnels' connections.
    #[must_use]
    pub fn timers(&self) -> SilenceTimers {
        let [suspect, dead, hold] = [self.suspect_ms, self.dead_ms, self.hold_ms].map(Duration::from_millis);
        SilenceTimers { suspect, dead, hold }
    }
}

fn within<'de, D: Deserializer<'de>, const MIN: u64, const MAX: u64>(
    deserializer: D,
) -> Result<u64, D::Error> {
    let ms = u64::deserialize(deserializer)?;
    (MIN..=MAX)
        .contains(&ms)
        .then_some(ms)
        .ok_or_else(|| D::Error::custom(format!("this time must be from {MIN} to {MAX} ms")))
}
