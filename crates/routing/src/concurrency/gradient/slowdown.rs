//! Tells when requests have become slower than any queue at the instance could make them.

use std::time::Duration;

/// With fewer samples, a slow endpoint may not have been seen yet.
const SAMPLES_MIN: u32 = 50;
/// The longest latency fades by this factor with each sample: to a half in 700.
const FADE: f64 = 0.999;
/// An unexplained latency outweighs so many usual ones, and this score is a slowdown.
const WEIGHT: u32 = 8;
const SCORE_MIN: u32 = 3 * WEIGHT;

#[derive(Debug, Clone, Default)]
pub(super) struct SlowdownDetector {
    samples: u32,
    longest: Duration,
    score: u32,
    /// The end and the length of the first latency that counts in the score.
    first: Option<(Duration, Duration)>,
}

impl SlowdownDetector {
    /// Takes the latency of one of `concurrency` requests. At worst it has waited for each of the others.
    pub(super) fn sample(&mut self, now: Duration, took: Duration, concurrency: u32) -> bool {
        self.samples = self.samples.saturating_add(1);
        if self.samples > SAMPLES_MIN && took > self.longest * concurrency.saturating_add(1) {
            self.score = (self.score + WEIGHT).min(SCORE_MIN);
            // Requests that overlap may have met a single pause of the instance.
            return now.saturating_sub(took) >= self.first.get_or_insert((now, took)).0
                && self.score == SCORE_MIN;
        }
        self.score = self.score.saturating_sub(1);
        let rare = self.first.take_if(|_| self.score == 0).map_or(took, |(_, took)| took);
        self.longest = self.longest.mul_f64(FADE).max(rare);
        false
    }
}
