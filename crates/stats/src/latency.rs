//! Histograms of response times. All hops use the same buckets, so that their counts can be added.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Number of buckets: four for each doubling, from 100 µs to 26 s. Each is 19 % wide. The first one includes faster
/// responses, the last one slower responses.
pub const BUCKETS: usize = 73;
const FIRST_MS: f64 = 0.1;

/// The bucket of a time.
#[must_use]
pub fn bucket(took: Duration) -> usize {
    let doublings = (took.as_secs_f64() * 1e3 / FIRST_MS).max(1.0).log2();
    ((doublings * 4.0) as usize).min(BUCKETS - 1)
}

/// The time at which a bucket ends, ms.
#[must_use]
pub fn end_ms(bucket: usize) -> f64 {
    FIRST_MS * ((bucket as f64 + 1.0) / 4.0).exp2()
}

/// The time that `share` of the responses stayed below, ms: the middle of its bucket. `None` without responses.
#[must_use]
pub fn percentile_ms(counts: &[u64], share: f64) -> Option<f64> {
    let wanted = (counts.iter().map(|count| *count as f64).sum::<f64>() * share).ceil().max(1.0);
    let mut seen = 0.0;
    let bucket = counts.iter().position(|count| {
        seen += *count as f64;
        seen >= wanted
    })?;
    Some(FIRST_MS * ((bucket as f64 + 0.5) / 4.0).exp2())
}

/// Rounds to three decimal places: figures from these buckets are no more precise.
#[must_use]
pub fn round(number: f64) -> f64 {
    (number * 1000.0).round() / 1000.0
}

/// A histogram. It ends with the slowest bucket that is used.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Latency(Vec<u64>);

impl Latency {
    /// Counts responses in a bucket.
    pub fn add(&mut self, bucket: usize, count: u64) {
        let bucket = bucket.min(BUCKETS - 1);
        if bucket >= self.0.len() {
            self.0.resize(bucket + 1, 0);
        }
        self.0[bucket] = self.0[bucket].saturating_add(count);
    }

    /// Adds another histogram's responses.
    pub fn merge(&mut self, other: &Self) {
        other.0.iter().enumerate().rev().for_each(|(bucket, count)| self.add(bucket, *count));
    }

    /// The responses in each bucket, from the first.
    #[must_use]
    pub fn counts(&self) -> &[u64] {
        &self.0
    }

    /// See [`percentile_ms`].
    #[must_use]
    pub fn percentile_ms(&self, share: f64) -> Option<f64> {
        percentile_ms(&self.0, share).map(round)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_fall_into_their_buckets() {
        let of = |us: u64| bucket(Duration::from_micros(us));
        assert_eq!([of(0), of(100), of(118), of(119), of(200), of(400)], [0, 0, 0, 1, 4, 8]);
        assert_eq!(of(60_000_000), BUCKETS - 1);
        assert_eq!(end_ms(of(399)), 0.4);
    }

    proptest::proptest! {
        #[test]
        fn a_percentile_is_off_by_a_tenth_at_most(mut times in proptest::collection::vec(100_u64..26_000_000, 1..200)) {
            let mut latency = Latency::default();
            times.iter().for_each(|us| latency.add(bucket(Duration::from_micros(*us)), 1));
            times.sort_unstable();
            let exact = times[times.len().div_ceil(2) - 1] as f64 / 1e3;
            assert!((latency.percentile_ms(0.5).unwrap() / exact - 1.0).abs() < 0.1);
        }
    }
}
