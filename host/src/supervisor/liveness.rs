//! Decides when a program that has stopped answering its checks is restarted.

use super::Millis;
use super::health::Health;

/// The time doubles so often at most.
const DOUBLINGS_MAX: u32 = 4;
/// After this long in good health, the time starts over.
const SETTLED_MS: Millis = 10 * 60_000;

#[derive(Debug, Default)]
pub(super) struct Liveness {
    /// How long a check may get no answer; `None`: for ever.
    pub(super) timeout_ms: Option<Millis>,
    restarts_in_row: u32,
    /// Why the program is being stopped, if it is for this.
    pub(super) cause: Option<String>,
}

impl Liveness {
    /// Takes the result of a check. Returns whether to restart the program.
    pub(super) fn has_failed(&mut self, now: Millis, health: &Health, check: usize) -> bool {
        if health.healthy_for(now) >= SETTLED_MS {
            self.restarts_in_row = 0;
        }
        let limit_ms = self.timeout_ms.map(|ms| ms.saturating_mul(1 << self.restarts_in_row));
        let exceeded =
            health.unanswered_for(now, check).filter(|ms| limit_ms.is_some_and(|limit_ms| *ms >= limit_ms));
        let Some(silent_ms) = exceeded else { return false };
        self.restarts_in_row = DOUBLINGS_MAX.min(self.restarts_in_row + 1);
        self.cause = Some(format!(
            "restarted, because a check got no answer for {} s: {}",
            silent_ms / 1000,
            health.detail()
        ));
        true
    }
}
