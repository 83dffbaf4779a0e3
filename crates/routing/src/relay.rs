//! Decides whether a gateway is reached directly, or through another gateway.

use std::time::Duration;

/// How long a relay has to connect and to be better, before the next one is tried.
const CONNECT_WITHIN: Duration = Duration::from_secs(3);
/// How long a relay must be faster than a direct path that works.
const STEADY_FOR: Duration = Duration::from_secs(10);
/// The pause between two relays that are tried beside a direct path that works, and beside a degraded one.
const TRIAL_INTERVAL: Duration = Duration::from_secs(120);
const DEGRADED_TRIAL_INTERVAL: Duration = Duration::from_secs(10);
/// A relay must save this much, and a quarter of the round trip. One that is in use stays while it saves half of that.
const GAIN_MIN: Duration = Duration::from_millis(20);

/// The state of one path to a gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PathState {
    /// It takes no requests.
    Down,
    /// It flaps, or loses many packets.
    Degraded,
    /// It works, with this round-trip time.
    Up(Duration),
}

impl PathState {
    /// Whether a relay in this state is worth its extra hop.
    #[must_use]
    pub fn beats(self, direct: Self, is_in_use: bool) -> bool {
        match (self, direct) {
            (Self::Up(relayed), Self::Up(direct)) => {
                direct.saturating_sub(relayed) > GAIN_MIN.max(direct / 4) / (1 + u32::from(is_in_use))
            }
            (Self::Up(_), _) | (Self::Degraded, Self::Down) => true,
            (Self::Degraded | Self::Down, _) => false,
        }
    }
}

/// The next action for the relayed tunnel to a gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RelayAction {
    /// Close the relayed tunnel, if there is one, and send requests directly.
    Close,
    /// Open one through the candidate with this number, modulo their count.
    Open(usize),
    /// Keep it, and send requests directly.
    Measure,
    /// Send requests through it.
    Use,
}

/// The choice of a path to one gateway. Times count from when the gateway became known.
#[derive(Debug, Default)]
pub struct RelayPolicy {
    opened: Duration,
    trials: usize,
    was_down: bool,
    better_since: Option<Duration>,
    is_in_use: bool,
}

impl RelayPolicy {
    /// Decides anew. `relayed` is `None` without such a tunnel.
    pub fn decide(&mut self, now: Duration, direct: PathState, relayed: Option<PathState>) -> RelayAction {
        let is_down = direct == PathState::Down;
        if is_down && !self.was_down {
            // An outage begins with the best candidate.
            self.trials = 0;
        }
        self.was_down = is_down;
        if relayed.is_some_and(|relayed| relayed.beats(direct, self.is_in_use)) {
            let is_steady = now >= *self.better_since.get_or_insert(now) + STEADY_FOR;
            self.is_in_use |= is_steady || !matches!(direct, PathState::Up(_));
            return if self.is_in_use { RelayAction::Use } else { RelayAction::Measure };
        }
        (self.better_since, self.is_in_use) = (None, false);
        let interval = match direct {
            PathState::Down => Duration::ZERO,
            PathState::Degraded => DEGRADED_TRIAL_INTERVAL,
            PathState::Up(_) => TRIAL_INTERVAL,
        };
        if relayed.is_some() && now < self.opened + CONNECT_WITHIN {
            RelayAction::Measure
        } else if now < self.opened + interval {
            RelayAction::Close
        } else {
            (self.opened, self.trials) = (now, self.trials + 1);
            RelayAction::Open(self.trials - 1)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::PathState::{Degraded, Down};
    use super::RelayAction::{Close, Measure, Open, Use};
    use super::*;

    const fn up(ms: u64) -> PathState {
        PathState::Up(Duration::from_millis(ms))
    }

    fn expect(steps: &[(u64, PathState, Option<PathState>, RelayAction)]) {
        let mut policy = RelayPolicy::default();
        for (second, direct, relayed, action) in steps {
            assert_eq!(
                policy.decide(Duration::from_secs(*second), *direct, *relayed),
                *action,
                "at {second} s"
            );
        }
    }

    #[test]
    fn relays_are_tried_in_turn_until_the_direct_path_is_steady() {
        expect(&[
            (1, up(80), None, Close),
            (2, Down, None, Open(0)),
            (4, Down, Some(Down), Measure),
            (5, Down, Some(Down), Open(1)),
            (6, Down, Some(up(200)), Use),
            (9, Degraded, Some(up(200)), Use),
            (14, up(80), Some(up(200)), Close),
            (15, Down, None, Open(0)),
        ]);
    }

    #[test]
    fn a_faster_relay_must_stay_faster() {
        expect(&[
            (120, up(200), None, Open(0)),
            (121, up(200), Some(up(100)), Measure),
            (125, up(200), Some(up(160)), Close),
            (240, up(200), None, Open(1)),
            (241, up(200), Some(up(100)), Measure),
            (251, up(200), Some(up(100)), Use),
            (252, up(200), Some(up(160)), Use),
            (253, up(200), Some(up(180)), Close),
        ]);
    }
}
