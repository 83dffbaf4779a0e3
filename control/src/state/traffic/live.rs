//! The requests of one link in the last seconds and minutes.

use atoll_model::SiteName;
use atoll_stats::tracks::TrackKey;
use atoll_stats::{Latency, Tally};
use atoll_wire::stats::TrackStats;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

/// The time over which rates are taken.
pub(super) const WINDOW_MS: u64 = 10_000;
/// Nodes report at least once a minute, unless they have stalled.
pub(super) const INTERVAL_MS_MAX: u64 = 120_000;
const SAMPLES_MAX: usize = 16_384;
const MINUTE_MS: u64 = 60_000;
const MINUTES_KEPT: u64 = 5;
/// Short enough to tell the time before and after an incident from the incident.
const PERIOD_MS: u64 = 4_000;

/// Requests in a second.
#[derive(Debug, Clone, Default)]
pub(crate) struct Rate {
    pub requests: f64,
    pub failures: f64,
    pub latency: Latency,
}

impl Rate {
    pub(crate) fn add(&mut self, weight: f64, tally: &Tally) {
        self.requests += weight * tally.requests() as f64;
        self.failures += weight * tally.failures() as f64;
        self.latency.merge(&tally.latency);
    }
}

/// What one node has reported about one region.
#[derive(Debug)]
pub(crate) struct Sample {
    pub site: SiteName,
    /// Empty if no region was asked.
    pub region: String,
    pub tally: Tally,
    pub at_ms: u64,
    pub interval_ms: u64,
}

impl Sample {
    /// Spreads the requests over the time until the node's next report. Rates are then steady, however reports and
    /// readers fall together.
    fn weight(&self, now_ms: u64) -> f64 {
        let overlap_ms = (self.at_ms + self.interval_ms)
            .min(now_ms)
            .saturating_sub(self.at_ms.max(now_ms.saturating_sub(WINDOW_MS)));
        overlap_ms as f64 / self.interval_ms as f64 / (WINDOW_MS as f64 / 1e3)
    }
}

/// Requests, and the failed ones among them.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RequestCounts {
    pub requests: u64,
    pub failures: u64,
    /// The failures that the edges have made because of the app's settings.
    pub edge_errors: u64,
}

impl RequestCounts {
    fn of(tally: &Tally) -> Self {
        Self { requests: tally.requests(), failures: tally.failures(), edge_errors: tally.edge_errors }
    }

    pub(crate) const fn add(&mut self, other: Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.failures = self.failures.saturating_add(other.failures);
        self.edge_errors = self.edge_errors.saturating_add(other.edge_errors);
    }
}

/// The requests of clients in some reports.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReportedRequests {
    pub all: RequestCounts,
    /// The part of them that was sent to either side of a release.
    pub tracks: BTreeMap<TrackKey, RequestCounts>,
}

#[derive(Debug, Default)]
pub(crate) struct LiveRates {
    samples: VecDeque<Sample>,
    /// By the minute since 1970.
    minutes: BTreeMap<u64, RequestCounts>,
    /// The same by [`PERIOD_MS`], only for the requests of clients.
    periods: BTreeMap<u64, RequestCounts>,
    /// The requests of the last seconds by their side of a release, each with the time of its report.
    tracks: VecDeque<(u64, TrackKey, RequestCounts)>,
    /// When the link had requests last.
    pub used_ms: u64,
}

impl LiveRates {
    pub(super) fn add(&mut self, sample: Sample) {
        let counts = RequestCounts::of(&sample.tally);
        self.minutes.entry(sample.at_ms / MINUTE_MS).or_default().add(counts);
        self.used_ms = sample.at_ms;
        if self.samples.len() >= SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples
            .push_back(Sample { interval_ms: sample.interval_ms.clamp(1, INTERVAL_MS_MAX), ..sample });
    }

    /// Adds a sample of clients' requests, with which deploys are compared.
    pub(super) fn add_public(&mut self, sample: Sample) {
        self.periods.entry(sample.at_ms / PERIOD_MS).or_default().add(RequestCounts::of(&sample.tally));
        self.add(sample);
    }

    pub(super) fn sum_periods(&self, sum: &mut BTreeMap<u64, RequestCounts>) {
        self.periods.iter().for_each(|(period, counts)| sum.entry(*period).or_default().add(*counts));
    }

    pub(super) fn add_track(&mut self, row: TrackStats, at_ms: u64) {
        if self.tracks.len() >= SAMPLES_MAX {
            self.tracks.pop_front();
        }
        self.tracks.push_back((at_ms, TrackKey::of(&row), RequestCounts::of(&row.tally.into())));
    }

    /// Adds the reports that arrived in `period_ms` to `sum`.
    pub(super) fn sum_reports(&self, period_ms: &Range<u64>, sum: &mut ReportedRequests) {
        let samples = self.samples.iter().filter(|sample| period_ms.contains(&sample.at_ms));
        samples.for_each(|sample| sum.all.add(RequestCounts::of(&sample.tally)));
        for (_, key, counts) in self.tracks.iter().filter(|(at_ms, ..)| period_ms.contains(at_ms)) {
            sum.tracks.entry(key.clone()).or_default().add(*counts);
        }
    }

    /// The samples of the last seconds, each with the weight that makes a rate of it.
    pub(crate) fn weighted(&self, now_ms: u64) -> impl Iterator<Item = (f64, &Sample)> {
        self.samples
            .iter()
            .map(move |sample| (sample.weight(now_ms), sample))
            .filter(|(weight, _)| *weight > 0.0)
    }

    /// The counts of the samples whose interval began after `from_ms`.
    pub(super) fn since(&self, from_ms: u64) -> impl Iterator<Item = RequestCounts> {
        let samples =
            self.samples.iter().filter(move |one| one.at_ms.saturating_sub(one.interval_ms) >= from_ms);
        samples.map(|sample| RequestCounts::of(&sample.tally))
    }

    pub(super) fn minutes(&self, now_ms: u64) -> impl Iterator<Item = RequestCounts> {
        self.minutes.range((now_ms / MINUTE_MS + 1).saturating_sub(MINUTES_KEPT)..).map(|(_, counts)| *counts)
    }

    pub(super) fn expire(&mut self, now_ms: u64) {
        self.samples.retain(|sample| now_ms.abs_diff(sample.at_ms) < sample.interval_ms + WINDOW_MS);
        self.samples.shrink_to(2 * self.samples.len());
        let oldest_ms = self.samples.iter().map(|sample| sample.at_ms).min().unwrap_or(u64::MAX);
        self.tracks.retain(|(at_ms, ..)| *at_ms >= oldest_ms);
        self.tracks.shrink_to(2 * self.tracks.len());
        self.periods.retain(|period, _| (period * PERIOD_MS).abs_diff(now_ms) < MINUTES_KEPT * MINUTE_MS);
        self.minutes.retain(|minute, _| minute.abs_diff(now_ms / MINUTE_MS) < MINUTES_KEPT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_steady_load_has_a_steady_rate_at_any_interval() {
        for interval_ms in [2_000, 3_700, 60_000] {
            let (mut live, site) = (LiveRates::default(), "fra1".parse::<SiteName>().unwrap());
            for at_ms in (0..200_000).step_by(100) {
                if at_ms % interval_ms == 0 {
                    let tally = Tally { classes: [0, interval_ms / 10, 0, 0, 0], ..Tally::default() };
                    live.add(Sample { site: site.clone(), region: String::new(), tally, at_ms, interval_ms });
                }
                live.expire(at_ms);
                let mut rate = Rate::default();
                live.weighted(at_ms).for_each(|(weight, sample)| rate.add(weight, &sample.tally));
                assert!(at_ms < WINDOW_MS || (rate.requests - 100.0).abs() < 1e-6, "{rate:?} at {at_ms}");
            }
            assert_eq!((live.weighted(300_000).count(), live.minutes(600_000).count()), (0, 0));
        }
    }
}
