//! The time by which control schedules and deletes: that of most nodes, without the steps of this machine's clock.

use atoll_identity::Clock;
use atoll_process::clock::unix_ms;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

/// Smaller steps are followed at once.
const STEP_MIN_MS: u64 = 10_000;
/// How long a step must last without being outvoted, before it is followed.
const CONFIRM_MS: u64 = 5 * 60_000;
/// As in cron(8), a clock that goes back by more than this was corrected, and times that it repeats count again.
const CORRECTION_MIN_MS: u64 = 3 * 3_600_000;

/// Whether the stored time of a past event is so far ahead that no schedule should wait for it.
pub(crate) const fn is_of_wrong_clock(stored_ms: u64, now_ms: u64) -> bool {
    stored_ms.saturating_sub(now_ms) > CORRECTION_MIN_MS
}

/// Follows the mesh's clock, and bridges its steps with the monotonic one. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct SteadyClock {
    mesh: Clock,
    start: Instant,
    /// With the mesh's correction at the last reading, ms.
    filter: Arc<Mutex<(StepFilter, i64)>>,
}

impl Default for SteadyClock {
    fn default() -> Self {
        Self::new(Clock::default())
    }
}

impl SteadyClock {
    pub(crate) fn new(mesh: Clock) -> Self {
        let filter = StepFilter { start_ms: mesh.now_ms(), step: None };
        Self { filter: Arc::new(Mutex::new((filter, mesh.correction_ms()))), mesh, start: Instant::now() }
    }

    /// The time for schedules, timeouts and new certificates, ms since 1970.
    pub(crate) fn now_ms(&self) -> u64 {
        let (filter, correction_ms) = &mut *self.filter.lock().unwrap_or_else(PoisonError::into_inner);
        let is_voted = std::mem::replace(correction_ms, self.mesh.correction_ms()) != *correction_ms;
        filter.read(
            u64::try_from(self.start.elapsed().as_millis()).unwrap_or(0),
            self.mesh.now_ms(),
            is_voted,
        )
    }

    /// The time for deletions. The machine's clock may have set the expiry, so that must have reached it, too.
    pub(crate) fn earliest_ms(&self) -> u64 {
        self.now_ms().min(unix_ms())
    }
}

#[derive(Debug)]
struct StepFilter {
    /// The wall time at which the monotonic clock was 0.
    start_ms: u64,
    /// The same after a step that is not followed yet, and the monotonic time of that step.
    step: Option<(u64, u64)>,
}

impl StepFilter {
    /// `is_voted`: the other nodes have just decided on `wall_ms`.
    fn read(&mut self, monotonic_ms: u64, wall_ms: u64, is_voted: bool) -> u64 {
        let start_ms = wall_ms.saturating_sub(monotonic_ms);
        let is_near = |other_ms: u64| start_ms.abs_diff(other_ms) < STEP_MIN_MS;
        let since_ms = self
            .step
            .filter(|(other_ms, _)| is_near(*other_ms))
            .map_or(monotonic_ms, |(_, since_ms)| since_ms);
        if is_voted || is_near(self.start_ms) || monotonic_ms - since_ms >= CONFIRM_MS {
            *self = Self { start_ms, step: None };
        } else {
            self.step = Some((start_ms, since_ms));
        }
        self.start_ms + monotonic_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_counts_only_if_it_lasts_or_is_voted_for() {
        const DAY_MS: u64 = 86_400_000;
        let mut filter = StepFilter { start_ms: 100 * DAY_MS, step: None };
        for (minute, wall_day, is_voted, day) in [
            (1, 130, false, 100),
            (2, 100, false, 100),
            (7, 130, false, 100),
            (11, 70, false, 100),
            (15, 70, false, 100),
            (16, 70, false, 70),
            (17, 100, true, 100),
        ] {
            let ms = minute * 60_000;
            assert_eq!(
                filter.read(ms, wall_day * DAY_MS + ms, is_voted),
                day * DAY_MS + ms,
                "minute {minute}"
            );
        }
    }
}
