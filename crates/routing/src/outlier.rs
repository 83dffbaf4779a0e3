//! Passive ejection: a caller avoids an instance for a while that it can't connect to, or whose responses are errors.

use crate::backoff::Backoff;
use std::time::Duration;

/// Consecutive connection failures that eject an instance.
pub const FAILURES_MAX: u32 = 2;
/// Length of the first ejection, before jitter.
pub const EJECTION_FIRST: Duration = Duration::from_secs(2);
/// Longest ejection after failed connections. They are tried again meanwhile.
pub const EJECTION_LONGEST: Duration = Duration::from_secs(10);
/// Longest ejection after errors, which only another request can prove wrong.
pub const ERRORS_LONGEST: Duration = Duration::from_secs(60);
/// After so many responses without an error, earlier ejections no longer lengthen the next one.
const FORGIVEN_AFTER: u32 = 100;

/// One caller's experience with one instance. Times are relative to a start that the caller chooses.
#[derive(Debug, Clone)]
pub struct Outlier {
    failures: u32,
    until: Duration,
    backoff: Backoff,
    errors: Errors,
}

/// What an instance's responses were.
#[derive(Debug, Clone)]
struct Errors {
    /// Errors since the last good response.
    in_a_row: u32,
    /// Good responses since the last error.
    good: u32,
    backoff: Backoff,
}

impl Default for Outlier {
    fn default() -> Self {
        Self {
            failures: 0,
            until: Duration::ZERO,
            backoff: Backoff::new(EJECTION_FIRST, EJECTION_LONGEST),
            errors: Errors { in_a_row: 0, good: 0, backoff: Backoff::new(EJECTION_FIRST, ERRORS_LONGEST) },
        }
    }
}

impl Outlier {
    /// Notes a failed connection. Returns for how long the instance is ejected, if this failure ejects it.
    pub fn connect_failed(&mut self, now: Duration, random: u64) -> Option<Duration> {
        if self.is_ejected(now) {
            return None;
        }
        self.failures = self.failures.saturating_add(1);
        if self.failures < FAILURES_MAX {
            return None;
        }
        let wait = self.backoff.next_wait(random);
        self.until = now + wait;
        // After the ejection, a single failure is enough to eject again.
        self.failures = FAILURES_MAX - 1;
        Some(wait)
    }

    /// Notes that a connection works: earlier failures are forgotten.
    pub fn connected(&mut self) {
        (self.failures, self.until) = (0, Duration::ZERO);
        self.backoff = Backoff::new(EJECTION_FIRST, EJECTION_LONGEST);
    }

    /// Notes a response. Returns whether it is the last of `most` errors in a row, for which the instance is to be
    /// ejected.
    pub fn responded(&mut self, failed: bool, most: u32) -> bool {
        let errors = &mut self.errors;
        if !failed {
            errors.in_a_row = 0;
            errors.good = errors.good.saturating_add(1);
            if errors.good == FORGIVEN_AFTER {
                errors.backoff = Backoff::new(EJECTION_FIRST, ERRORS_LONGEST);
            }
            return false;
        }
        errors.good = 0;
        errors.in_a_row = errors.in_a_row.saturating_add(1);
        errors.in_a_row >= most
    }

    /// Ejects the instance for its responses. Returns for how long: longer each time.
    pub fn eject(&mut self, now: Duration, most: u32, random: u64) -> Duration {
        let wait = self.errors.backoff.next_wait(random);
        self.until = self.until.max(now + wait);
        // After the ejection, a single error is enough to eject again.
        self.errors.in_a_row = most.saturating_sub(1);
        wait
    }

    /// Whether the instance is ejected at `now`.
    #[must_use]
    pub fn is_ejected(&self, now: Duration) -> bool {
        now < self.until
    }
}

/// Responses of one instance in a period.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    /// All of them.
    pub all: u32,
    /// Errors among them.
    pub errors: u32,
}

/// Returns the instances whose share of good responses is lower than the mean of the others by more than `sigmas`
/// standard deviations, and by `gap` at least. Only those with `least` responses count, and there must be three of them:
/// two can't say which one is odd.
///
/// An instance stays out of its own mean and deviation: among `n`, it would never be more than `sqrt(n - 1)` away.
pub fn unlike_the_others(
    tallies: &[Tally],
    sigmas: f64,
    gap: f64,
    least: u32,
) -> impl Iterator<Item = usize> {
    let share = |tally: &Tally| 1.0 - f64::from(tally.errors) / f64::from(tally.all.max(1));
    let counted = || tallies.iter().enumerate().filter(move |(_, tally)| tally.all >= least.max(1));
    let count = f64::from(u32::try_from(counted().count()).unwrap_or(u32::MAX));
    let sum: f64 = counted().map(|(_, tally)| share(tally)).sum();
    let squares: f64 = counted().map(|(_, tally)| share(tally).powi(2)).sum();
    let is_odd = move |tally: &Tally| {
        let (own, others) = (share(tally), count - 1.0);
        let mean = (sum - own) / others;
        let variance = (squares - own.powi(2)) / others - mean.powi(2);
        // A few others may agree more closely than chance lets this one agree with them.
        let by_chance = mean * (1.0 - mean) / f64::from(tally.all) * (1.0 + 1.0 / others);
        own < mean - (sigmas * variance.max(by_chance).max(0.0).sqrt()).max(gap) - 1e-9
    };
    counted().filter(move |(_, tally)| count >= 3.0 && is_odd(tally)).map(|(index, _)| index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn two_failures_eject_and_a_success_forgives() {
        let mut outlier = Outlier::default();
        assert_eq!(outlier.connect_failed(SECOND, 1), None);
        assert!(outlier.connect_failed(SECOND, 1).is_some());
        assert!(outlier.is_ejected(SECOND));
        assert!(!outlier.is_ejected(SECOND * 12));
        assert!(outlier.connect_failed(SECOND * 12, 1).is_some(), "one more is enough");
        outlier.connected();
        assert!(!outlier.is_ejected(SECOND * 12));
        assert_eq!(outlier.connect_failed(SECOND * 12, 1), None);
    }

    #[test]
    fn errors_in_a_row_eject_for_longer_each_time() {
        let mut outlier = Outlier::default();
        let fail = |outlier: &mut Outlier, times: u32| (0..times).map(|_| outlier.responded(true, 5)).last();
        assert_eq!(fail(&mut outlier, 4), Some(false));
        assert!(!outlier.responded(false, 5));
        assert_eq!((fail(&mut outlier, 4), fail(&mut outlier, 1)), (Some(false), Some(true)));
        let first = outlier.eject(SECOND, 5, u64::MAX);
        assert!(outlier.is_ejected(SECOND) && !outlier.is_ejected(SECOND + first));
        assert_eq!(fail(&mut outlier, 1), Some(true), "one more is enough");
        assert!(outlier.eject(SECOND * 9, 5, u64::MAX) > first);
        (0..FORGIVEN_AFTER).for_each(|_| assert!(!outlier.responded(false, 5)));
        assert_eq!(outlier.eject(SECOND * 99, 5, u64::MAX), first);
    }

    #[test]
    fn one_that_fails_more_than_the_others_stands_out() {
        let odd = |errors: &[u32], all| {
            let tallies: Vec<_> = errors.iter().map(|errors| Tally { all, errors: *errors }).collect();
            unlike_the_others(&tallies, 1.9, 0.05, 100).collect::<Vec<_>>()
        };
        assert_eq!(odd(&[1, 0, 2, 1, 40, 0], 200), [4]);
        assert_eq!(odd(&[0, 200, 0], 200), [1], "one of three");
        assert_eq!(odd(&[1, 0, 2, 60], 200), [3], "one of four");
        assert_eq!(odd(&[100, 100, 113], 200), [0_usize; 0], "chance explains it");
        assert_eq!(odd(&[0, 0, 0, 0, 2, 0], 200), [0_usize; 0], "a trifle");
        assert_eq!(odd(&[90, 90, 90, 90], 200), [0_usize; 0], "all fail alike");
        assert_eq!(odd(&[0, 0, 0, 0, 40, 0], 50), [0_usize; 0], "too few requests");
        assert_eq!(odd(&[0, 150], 200), [0_usize; 0], "two can't say which one is odd");
    }

    proptest! {
        #[test]
        fn an_ejection_lasts_one_to_ten_seconds(
            events in proptest::collection::vec((0_u64..5_000, any::<u64>(), 0_u8..4), 1..60),
        ) {
            let mut outlier = Outlier::default();
            let mut now = Duration::ZERO;
            for (wait_ms, random, what) in events {
                now += Duration::from_millis(wait_ms);
                if what == 0 {
                    outlier.connected();
                    prop_assert!(!outlier.is_ejected(now));
                } else if let Some(wait) = outlier.connect_failed(now, random) {
                    prop_assert!(wait >= SECOND && wait <= EJECTION_LONGEST);
                    prop_assert!(outlier.is_ejected(now) && !outlier.is_ejected(now + wait));
                }
            }
        }
    }
}
