//! Decides how long the sidecar holds requests for an instance that takes over the volumes of another.
//!
//! The previous instance stops before this one's program starts. Meanwhile this one counts as healthy to gateways, so
//! that requests wait at its sidecar instead of failing.

use super::Millis;

/// The progress of a handover.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Handover {
    /// There is none, or it is over: the instance's state is that of its program.
    #[default]
    Over,
    /// The host fetches what the program needs. The instance gets no requests yet.
    Preparing,
    /// The instance waits for the volumes. That ends with the previous instance, whose time is bounded.
    Waiting,
    /// The program has been started. Requests are held also if it exits: a rollback's instance may still serve them.
    Starting { until: Millis },
    /// The program passes its checks, and only its cluster's members reach it. They must first tell it what it has missed,
    /// such as a failover. If it stops passing, the deadline of the start applies again.
    Rejoining { until: Millis, start_deadline: Millis },
}

impl Handover {
    pub(super) fn prepared(&mut self) {
        if *self == Self::Preparing {
            *self = Self::Waiting;
        }
    }

    /// Notes an attempt to start the program. Only the first one sets the deadline.
    pub(super) fn started(&mut self, until: Millis) {
        if matches!(self, Self::Preparing | Self::Waiting) {
            *self = Self::Starting { until };
        }
    }

    /// Ends the handover once the program has served its cluster for `rejoin_ms`, or its time is over. Returns whether it
    /// did.
    pub(super) fn settle(&mut self, now: Millis, serves: bool, rejoin_ms: Millis) -> bool {
        match *self {
            Self::Starting { until } if serves => {
                *self = Self::Rejoining { until: now + rejoin_ms, start_deadline: until };
            }
            Self::Rejoining { start_deadline, .. } if !serves => {
                *self = Self::Starting { until: start_deadline }
            }
            _ => {}
        }
        let ends = self.timeout().is_some_and(|until| until <= now);
        if ends {
            *self = Self::Over;
        }
        ends
    }

    pub(super) fn timeout(self) -> Option<Millis> {
        match self {
            Self::Starting { until } | Self::Rejoining { until, .. } => Some(until),
            Self::Over | Self::Preparing | Self::Waiting => None,
        }
    }

    /// Whether gateways may send requests, to be held.
    pub(super) fn takes_requests(self) -> bool {
        matches!(self, Self::Waiting | Self::Starting { .. } | Self::Rejoining { .. })
    }
}
