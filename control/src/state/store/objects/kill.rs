//! Programs that did not end in time.

use super::Placement;
use crate::state::world::World;
use atoll_model::{InstanceId, RegionName};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A program got SIGKILL, because it did not end within its `stop_timeout` after SIGTERM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Kill {
    pub instance: InstanceId,
    pub region: RegionName,
    /// ms since 1970.
    pub at_ms: u64,
    /// The time that it was given.
    pub stop_timeout_ms: u64,
}

impl Kill {
    /// The last kill that an instance's host reports.
    #[must_use]
    pub(crate) fn of(placement: &Placement, world: &World) -> Option<Self> {
        let kill = world.instances.get(&placement.instance)?.facts.last_kill.as_ref()?;
        let (instance, region) = (placement.instance.clone(), placement.region.clone());
        Some(Self { instance, region, at_ms: kill.at_ms, stop_timeout_ms: kill.stop_timeout_ms })
    }

    /// The line that its host has written into the instance's output, which is removed with the instance.
    #[must_use]
    pub(crate) fn log_line(&self) -> String {
        let seconds = Duration::from_millis(self.stop_timeout_ms).as_secs_f64();
        format!(
            "atoll: killed with SIGKILL, {seconds} s after the stop signal; `stop_timeout` gives the program more time"
        )
    }
}
