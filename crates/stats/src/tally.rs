//! Responses by status class and time.

use crate::latency::{self, BUCKETS, Latency};
use crate::paths::Merge;
use atoll_wire::stats;
use std::time::Duration;

/// Counts responses, and the time to their heads.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tally {
    /// From `1xx` to `5xx`.
    pub classes: [u64; 5],
    /// The distribution of the times.
    pub latency: Latency,
    /// The sum of the times.
    pub sum_us: u64,
    /// Responses from an edge's cache. Not counted for endpoints.
    pub cache_hits: u64,
    /// Errors that an edge has made because of the app's settings. Not counted for endpoints.
    pub edge_errors: u64,
}

impl Tally {
    /// Counts one response.
    pub fn count(&mut self, status: u16, took: Duration) {
        self.count_in(latency::bucket(took), status, took);
    }

    /// Counts responses that are alike.
    pub fn count_many(&mut self, status: u16, took: Duration, count: u64) {
        self.classes[usize::from(status / 100).clamp(1, 5) - 1] += count;
        self.latency.add(latency::bucket(took), count);
        let took_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.sum_us = self.sum_us.saturating_add(took_us.saturating_mul(count));
    }

    pub(crate) fn count_in(&mut self, bucket: usize, status: u16, took: Duration) {
        self.classes[usize::from(status / 100).clamp(1, 5) - 1] += 1;
        self.latency.add(bucket, 1);
        self.sum_us = self.sum_us.saturating_add(u64::try_from(took.as_micros()).unwrap_or(u64::MAX));
    }

    /// Responses of all classes.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.classes.into_iter().fold(0, u64::saturating_add)
    }

    /// Responses with a status from 400 to 499.
    #[must_use]
    pub const fn client_errors(&self) -> u64 {
        self.classes[3]
    }

    /// Responses with a status of 500 or above.
    #[must_use]
    pub const fn failures(&self) -> u64 {
        self.classes[4]
    }
}

impl Merge for Tally {
    fn merge(&mut self, other: &Self) {
        for (own, more) in self.classes.iter_mut().zip(other.classes) {
            *own = own.saturating_add(more);
        }
        self.latency.merge(&other.latency);
        self.sum_us = self.sum_us.saturating_add(other.sum_us);
        self.cache_hits = self.cache_hits.saturating_add(other.cache_hits);
        self.edge_errors = self.edge_errors.saturating_add(other.edge_errors);
    }
}

impl From<&Tally> for stats::Tally {
    fn from(tally: &Tally) -> Self {
        let counts = tally.latency.counts();
        let first = counts.iter().position(|count| *count > 0).unwrap_or(counts.len());
        Self {
            classes: tally.classes.to_vec(),
            latency: counts[first..].to_vec(),
            first_bucket: first as u32,
            sum_us: tally.sum_us,
            cache_hits: tally.cache_hits,
            edge_errors: tally.edge_errors,
        }
    }
}

impl From<Option<stats::Tally>> for Tally {
    fn from(sent: Option<stats::Tally>) -> Self {
        let sent = sent.unwrap_or_default();
        let mut tally = Self {
            sum_us: sent.sum_us,
            cache_hits: sent.cache_hits,
            edge_errors: sent.edge_errors,
            ..Self::default()
        };
        tally.classes.iter_mut().zip(sent.classes).for_each(|(own, count)| *own = count);
        for (bucket, count) in (sent.first_bucket as usize..BUCKETS).zip(sent.latency).rev() {
            tally.latency.add(bucket, count);
        }
        tally
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn parts_that_were_sent_add_up_to_the_whole(responses: Vec<(u16, u32, bool)>) {
            let (mut whole, mut parts) = (Tally::default(), [Tally::default(), Tally::default()]);
            for (status, us, part) in responses {
                let took = Duration::from_micros((us >> (us % 32)).into());
                whole.count(status % 700, took);
                parts[usize::from(part)].count(status % 700, took);
            }
            let mut sum = Tally::default();
            parts.iter().for_each(|part| sum.merge(&Some(part.into()).into()));
            assert_eq!(sum, whole);
        }
    }
}
