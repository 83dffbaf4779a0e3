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

    /// Ends the handover if the program serves or its time is over. Returns whether it did.
    pub(super) fn settle(&mut self, now: Millis, serves: bool) -> bool {
        let ends = self.timeout().is_some_and(|until| serves || until <= now);
        if ends {
            *self = Self::Over;
        }
        ends
    }

    pub(super) fn timeout(self) -> Option<Millis> {
        match self {
            Self::Starting { until } => Some(until),
            Self::Over | Self::Preparing | Self::Waiting => None,
        }
    }

    /// Whether gateways may send requests, to be held.
    pub(super) fn takes_requests(self) -> bool {
        matches!(self, Self::Waiting | Self::Starting { .. })
    }
}
