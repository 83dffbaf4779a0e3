//! Derives an instance's health from the results of its checks.

use super::Millis;

/// Limits for the time between checks until the first success. They come in quick succession at first: requests may wait
/// for the program.
const EAGER_MIN_MS: Millis = 10;
const EAGER_MAX_MS: Millis = 100;

/// When a check runs, and how its results count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Timing {
    /// Time between two checks.
    pub every_ms: Millis,
    /// Time after the start in which failures don't count.
    pub grace_ms: Millis,
    /// Consecutive successes until the check passes.
    pub up: u32,
    /// Consecutive failures until the check fails.
    pub down: u32,
}

/// A check that has failed once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CheckFailure {
    /// The fault, in one line.
    pub why: String,
    /// Whether the program gave no answer at all. One that reports a fault, as of its database, gains nothing by a restart.
    pub is_unanswered: bool,
}

#[derive(Debug)]
struct Check {
    /// `None` while a result is pending.
    due: Option<Millis>,
    ups: u32,
    downs: u32,
    passes: Option<bool>,
    error: String,
    unanswered_since: Option<Millis>,
}

/// The checks of a running program.
#[derive(Debug)]
pub(super) struct Health {
    since: Millis,
    /// The least grace time of all checks.
    grace_ms: Millis,
    healthy_since: Option<Millis>,
    was_healthy: bool,
    checks: Vec<Check>,
}

impl Health {
    pub(super) fn new(timings: &[Timing], now: Millis, healthy: bool) -> Self {
        let check = |_: &Timing| Check {
            due: Some(now),
            ups: 0,
            downs: 0,
            passes: healthy.then_some(true),
            error: String::new(),
            unanswered_since: None,
        };
        Self {
            since: now,
            grace_ms: 0,
            was_healthy: healthy,
            // Without checks, a running program is healthy.
            healthy_since: (healthy || timings.is_empty()).then_some(now),
            checks: timings.iter().map(check).collect(),
        }
    }

    /// Lets no failure count for this long, even if a check's own grace time is shorter.
    pub(super) fn with_grace(self, grace_ms: Millis) -> Self {
        Self { grace_ms, ..self }
    }

    /// Lets all checks count as failed until they pass, if `has_failed`.
    pub(super) fn with_failure(mut self, has_failed: bool) -> Self {
        self.checks.iter_mut().filter(|_| has_failed).for_each(|check| check.passes = Some(false));
        self
    }

    /// Notes whether the program was healthy before the host adopted it.
    pub(super) fn with_history(self, was_healthy: bool) -> Self {
        Self { was_healthy: self.was_healthy || was_healthy, ..self }
    }

    pub(super) const fn was_healthy(&self) -> bool {
        self.was_healthy
    }

    /// The checks to run now. Each is due again only after its result.
    pub(super) fn due(&mut self, now: Millis) -> Vec<usize> {
        let due = |(index, check): (usize, &mut Check)| {
            check.due.is_some_and(|at| at <= now).then(|| {
                check.due = None;
                index
            })
        };
        self.checks.iter_mut().enumerate().filter_map(due).collect()
    }

    pub(super) fn checked(
        &mut self,
        timings: &[Timing],
        now: Millis,
        index: usize,
        outcome: Result<(), CheckFailure>,
    ) {
        let (Some(check), Some(timing)) = (self.checks.get_mut(index), timings.get(index)) else { return };
        let in_grace = now < self.since + timing.grace_ms.max(self.grace_ms);
        let is_unanswered = outcome.as_ref().is_err_and(|failure| failure.is_unanswered);
        check.unanswered_since = is_unanswered.then(|| check.unanswered_since.unwrap_or(now));
        match outcome {
            Ok(()) => check.succeeded(timing),
            Err(failure) => check.failed(timing, failure.why, in_grace),
        }
        let eager_ms = ((now - self.since) / 4).clamp(EAGER_MIN_MS, EAGER_MAX_MS);
        let pause = if check.passes.is_none() { timing.every_ms.min(eager_ms) } else { timing.every_ms };
        check.due = Some(now + pause);
        match (self.passes(), self.healthy_since) {
            (true, None) => (self.healthy_since, self.was_healthy) = (Some(now), true),
            (false, Some(_)) => self.healthy_since = None,
            _ => {}
        }
    }

    /// Schedules a check again whose result does not count.
    pub(super) fn skipped(&mut self, timings: &[Timing], now: Millis, index: usize) {
        if let Some((check, timing)) = self.checks.get_mut(index).zip(timings.get(index)) {
            check.due = Some(now + timing.every_ms);
        }
    }

    pub(super) fn passes(&self) -> bool {
        self.verdict() == Some(true)
    }

    /// Whether all checks pass; `None` while it is too early to tell.
    pub(super) fn verdict(&self) -> Option<bool> {
        if self.checks.iter().any(|check| check.passes == Some(false)) {
            return Some(false);
        }
        self.checks.iter().all(|check| check.passes == Some(true)).then_some(true)
    }

    pub(super) fn healthy_for(&self, now: Millis) -> Millis {
        self.healthy_since.map_or(0, |since| now.saturating_sub(since))
    }

    /// How long a failing check has got no answer. `None` for a program that has not been healthy yet: it may be recovering
    /// its data, or waiting for another service.
    pub(super) fn unanswered_for(&self, now: Millis, index: usize) -> Option<Millis> {
        let check = self.checks.get(index).filter(|check| self.was_healthy && check.passes == Some(false))?;
        Some(now.saturating_sub(check.unanswered_since?))
    }

    pub(super) fn timeout(&self) -> Option<Millis> {
        self.checks.iter().filter_map(|check| check.due).min()
    }

    /// The last error of the first check that does not pass.
    pub(super) fn detail(&self) -> String {
        let bad = |wanted| self.checks.iter().find(|check| check.passes == wanted);
        bad(Some(false)).or_else(|| bad(None)).map_or_else(String::new, |check| check.error.clone())
    }
}

impl Check {
    fn succeeded(&mut self, timing: &Timing) {
        self.downs = 0;
        self.ups = self.ups.saturating_add(1);
        if self.ups >= timing.up {
            self.passes = Some(true);
            self.error.clear();
        }
    }

    fn failed(&mut self, timing: &Timing, why: String, in_grace: bool) {
        self.ups = 0;
        self.downs = self.downs.saturating_add(1);
        self.error = why;
        match self.passes {
            Some(true) if self.downs >= timing.down => self.passes = Some(false),
            // The grace time is over without a single success.
            None if !in_grace => self.passes = Some(false),
            Some(_) | None => {}
        }
    }
}
