//! Keeps a release from being aborted in favor of a revision that fails more. Pure.

use super::canary::{Counts, DOUBTFUL_ERROR_RATE, FAILURES_MIN, ReleaseStep};
use std::collections::VecDeque;

/// The requests of a revision that show its present state.
const WINDOW_REQUESTS: u64 = 20;

/// A revision's last requests, however long ago they were: getting none is no recovery.
#[derive(Debug, Default)]
struct RecentRequests(VecDeque<Counts>);

impl RecentRequests {
    fn add(&mut self, counts: Counts) {
        self.0.extend((counts.requests > 0).then_some(counts));
        while self.0.iter().skip(1).map(|counts| counts.requests).sum::<u64>() >= WINDOW_REQUESTS {
            self.0.pop_front();
        }
    }

    fn sum(&self) -> Counts {
        let mut sum = Counts::default();
        self.0.iter().for_each(|counts| sum.add(counts));
        sum
    }
}

/// All server errors of both revisions' public requests, whoever has made them.
#[derive(Debug, Default)]
pub(super) struct FallbackHealth {
    new: Counts,
    old: RecentRequests,
}

impl FallbackHealth {
    pub(super) fn add(&mut self, new: &Counts, old: &Counts) {
        self.new.add(new);
        // Clients that choose their revision could keep a bad one alive.
        self.old.add(old.cohorts.values().fold(old.clone(), |rest, cohort| rest.minus(cohort)));
    }

    /// Whether the previous revision fails much more often than the new one.
    pub(super) fn is_worse(&self) -> bool {
        let old = self.old.sum();
        old.failures >= FAILURES_MIN && old.failed_share() >= self.new.failed_share() + DOUBTFUL_ERROR_RATE
    }

    pub(super) fn review(&self, step: ReleaseStep) -> ReleaseStep {
        let Counts { requests, failures, .. } = self.old.sum();
        match step {
            ReleaseStep::Abort(_) if self.is_worse() => ReleaseStep::Wait(format!(
                "it would be aborted, with {} of {} requests failed, but the previous revision has failed {failures} of its \
                 last {requests}",
                self.new.failures, self.new.requests
            )),
            // Its figures may leave out the way in which the previous revision fails.
            ReleaseStep::Wait(note) if !note.is_empty() && self.is_worse() => ReleaseStep::Wait(format!(
                "{note}; counting all errors, the previous revision has failed {failures} of its last {requests} requests"
            )),
            step => step,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_abort_waits_until_the_previous_revision_is_seen_to_work() {
        let counts = |requests, failures| Counts { requests, failures, ..Counts::default() };
        let mut health = FallbackHealth::default();
        let reports = [(100, 0), (20, 20), (0, 0), (1, 1), (1, 0), (20, 0), (20, 4)];
        let is_aborted = reports.map(|(requests, failures)| {
            health.add(&counts(100, 20), &counts(requests, failures));
            matches!(health.review(ReleaseStep::Abort(String::new())), ReleaseStep::Abort(_))
        });
        assert_eq!(is_aborted, [true, false, false, false, false, true, true]);
        health.add(&Counts::default(), &counts(20, 20));
        let step = health.review(ReleaseStep::Wait("it has errors".to_owned()));
        assert!(matches!(step, ReleaseStep::Wait(note) if note.ends_with("20 of its last 20 requests")));
    }
}
