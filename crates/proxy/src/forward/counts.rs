//! Statistics of a cluster or an instance: requests, failures and response times.

use atoll_stats::latency::{BUCKETS, bucket};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Into how many cohorts clients divide by their addresses. A release is judged with each of them left out in turn.
pub const COHORTS: usize = 8;

/// Counters since the process started, over all threads. They take memory (some 600 bytes) only once they are used.
#[derive(Debug, Default)]
pub struct Counts(OnceLock<Box<Cells>>);

#[derive(Debug)]
struct Cells {
    failures: AtomicU64,
    latency: [AtomicU64; BUCKETS],
}

impl Counts {
    /// Counts a response: the time to its head, and whether it was a failure (a status of 500 or above).
    pub fn answered(&self, took: Duration, failed: bool) {
        let none = || AtomicU64::new(0);
        let new = || Box::new(Cells { failures: none(), latency: std::array::from_fn(|_| none()) });
        let cells = self.0.get_or_init(new);
        cells.latency[bucket(took)].fetch_add(1, Ordering::Relaxed);
        if failed {
            cells.failures.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Turns a response that was counted as a success into a failure.
    pub fn broke_off(&self) {
        if let Some(cells) = self.0.get() {
            cells.failures.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Number of failures.
    #[must_use]
    pub fn failures(&self) -> u64 {
        self.0.get().map_or(0, |cells| cells.failures.load(Ordering::Relaxed))
    }

    /// Number of responses in each bucket; empty before the first response.
    #[must_use]
    pub fn latency(&self) -> Vec<u64> {
        let cells = self.0.get().map(|cells| &cells.latency);
        cells.into_iter().flatten().map(|count| count.load(Ordering::Relaxed)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_among_the_responses() {
        let counts = Counts::default();
        counts.answered(Duration::from_micros(250), true);
        counts.answered(Duration::from_micros(90), false);
        assert_eq!((counts.failures(), counts.latency().iter().sum::<u64>()), (1, 2));
    }
}
