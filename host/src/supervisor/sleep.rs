//! Decides whether the program of an instance that may sleep has to run.
//!
//! The sidecar holds requests once there were none for long, counts that, and says so. Only then is the program stopped, so
//! that no request meets a program that is about to end.

use serde::{Deserialize, Serialize};

/// What the sidecar says about the requests to the instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Demand {
    /// How many times it has begun to hold requests.
    pub sleeps: u64,
    /// Whether requests wait.
    pub wakes: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Phase {
    #[default]
    Awake,
    /// The program was stopped, or is about to end.
    Asleep,
    /// The program starts for the requests that wait.
    Waking,
}

/// The sleep of one instance. It is kept over a restart of the host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Sleep {
    phase: Phase,
    /// The newest [`Demand::sleeps`] that is over: the sidecar passes requests on.
    woken: u64,
    #[serde(skip)]
    demand: Demand,
}

impl Sleep {
    pub(super) fn hear(&mut self, demand: Demand) {
        self.demand = demand;
    }

    /// Whether the program has to run. The instance goes to sleep, or begins to wake, with this call. An unhealthy one
    /// may not sleep, for example: nobody would see its fault.
    pub(super) fn needs_program(&mut self, may_sleep: bool) -> bool {
        let is_over = !self.demand.wakes && self.demand.sleeps > self.woken;
        self.phase = match self.phase {
            Phase::Awake if is_over && may_sleep => Phase::Asleep,
            Phase::Asleep if self.demand.wakes => Phase::Waking,
            same => same,
        };
        self.phase != Phase::Asleep
    }

    /// Notes that the program can serve, or won't in this start. Returns whether the sidecar has to hear it.
    pub(super) fn wake(&mut self) -> bool {
        let before = (self.phase, self.woken);
        self.phase = Phase::Awake;
        self.woken = self.woken.max(self.demand.sleeps);
        before != (self.phase, self.woken)
    }

    /// Whether the sidecar holds all requests.
    #[must_use]
    pub(crate) fn is_asleep(&self) -> bool {
        self.phase != Phase::Awake
    }

    pub(super) fn is_waking(&self) -> bool {
        self.phase == Phase::Waking
    }

    /// The newest [`Demand::sleeps`] that is over.
    #[must_use]
    pub(crate) fn woken(&self) -> u64 {
        self.woken
    }
}
