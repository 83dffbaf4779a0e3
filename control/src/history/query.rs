//! Turns one app's slices of segments into series of points. Pure.

use super::retention::{HOURS_OF_HOURS, HOURS_OF_MINUTES, by_hour};
use super::segment::{Amounts, HOUR_MS, MINUTE_MS, SegmentId, Slice};
use atoll_api_types::history::{HistoryPoint, HistorySeries, HistoryView};
use atoll_stats::Tally;
use atoll_stats::latency::round;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// Points of all series in one response.
const POINTS_MAX: usize = 50_000;
/// Hosts report four times a minute. A report in a shorter time than this would look like a spike of CPU.
const CPU_OBSERVED_MS_MIN: u64 = 30_000;

/// What gets a series of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Grouping {
    Service,
    Region,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct HistoryQuery {
    pub service: Option<String>,
    pub region: Option<String>,
    pub by: Option<Grouping>,
    /// Services that count commands. These appear only in a series of their service, so that no sum has two units.
    pub databases: BTreeSet<String>,
    pub since_ms: u64,
    pub until_ms: u64,
    /// Rounded up to the resolution that the whole range has.
    pub step_ms: u64,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum QueryError {
    #[error("the response would have more than {POINTS_MAX} points: choose a longer step or a shorter range")]
    TooLarge,
    #[error("too many queries of the history run at once: try again")]
    Busy,
    #[error("the history can't be read: {0}")]
    Disk(#[from] io::Error),
}

impl HistoryQuery {
    /// `read` gives the app's slice of a segment in `stored`, and `open` is that of the current minute.
    pub(super) fn run(
        &self,
        stored: &BTreeSet<SegmentId>,
        open: Slice,
        now_ms: u64,
        read: impl Fn(SegmentId) -> io::Result<Option<Slice>>,
    ) -> Result<HistoryView, QueryError> {
        let hours_ago = |hours: u32| (now_ms / HOUR_MS).saturating_sub(hours.into()) * HOUR_MS;
        let (since_ms, until_ms) =
            (self.since_ms.clamp(hours_ago(HOURS_OF_HOURS), now_ms), self.until_ms.min(now_ms));
        let hours = by_hour(stored.iter().copied());
        let has_minutes = since_ms >= hours_ago(HOURS_OF_MINUTES)
            && !hours.range((since_ms / HOUR_MS) as u32..).any(|(_, hour)| hour.has_lost_minutes());
        let step_ms = self.step_ms.clamp(1, u64::from(HOURS_OF_HOURS) * HOUR_MS);
        let step_ms = step_ms.next_multiple_of(if has_minutes { MINUTE_MS } else { HOUR_MS });
        // Steps begin at multiples of their length, so that a chart keeps its shape as time passes.
        let from_ms = since_ms - since_ms % step_ms;
        let steps = until_ms.checked_sub(from_ms).map_or(0, |range_ms| range_ms / step_ms + 1);
        let mut grid =
            Grid { from_ms, step_ms, observed_ms: vec![0; steps as usize], series: BTreeMap::new() };
        if self.by.is_none() {
            grid.series_of(String::new())?;
        }
        for (hour, segments) in hours {
            let ids = match step_ms.is_multiple_of(HOUR_MS) && !segments.needs_merge() {
                true => vec![SegmentId::Hour { hour, parts: segments.merged_parts }],
                false => segments.minutes,
            };
            for id in ids {
                if grid.step_of(id.start_ms()).is_some()
                    && let Some(slice) = read(id)?
                {
                    self.add(&mut grid, slice)?;
                }
            }
        }
        self.add(&mut grid, open)?;
        Ok(self.view(grid))
    }

    fn add(&self, grid: &mut Grid, slice: Slice) -> Result<(), QueryError> {
        let Some(step) = grid.step_of(slice.start_ms) else { return Ok(()) };
        grid.observed_ms[step] += u64::from(slice.observed_ms);
        let mut groups = BTreeMap::<String, Amounts>::new();
        for ((service, region), mut amounts) in slice.rows {
            if self.service.is_none()
                && self.by != Some(Grouping::Service)
                && self.databases.contains(&service)
            {
                amounts.tally = Tally::default();
            }
            let selects =
                |filter: &Option<String>, name: &String| filter.as_ref().is_none_or(|only| only == name);
            if selects(&self.service, &service) && selects(&self.region, &region) {
                let group = match self.by {
                    Some(Grouping::Service) => service,
                    Some(Grouping::Region) => region,
                    None => String::new(),
                };
                groups.entry(group).or_default().add_series(&amounts);
            }
        }
        for (group, amounts) in groups {
            grid.series_of(group)?[step].add_period(&amounts);
        }
        Ok(())
    }

    fn view(&self, Grid { from_ms, step_ms, observed_ms, series }: Grid) -> HistoryView {
        let series = series.into_iter().map(|(name, amounts)| HistorySeries {
            service: (self.by == Some(Grouping::Service)).then(|| name.clone()),
            region: (self.by == Some(Grouping::Region)).then_some(name),
            // Two control nodes may both have taken reports for a moment.
            points: amounts
                .into_iter()
                .zip(&observed_ms)
                .map(|(amounts, ms)| point(amounts, step_ms.min(*ms)))
                .collect(),
        });
        HistoryView { from_ms, step_ms, series: series.collect() }
    }
}

struct Grid {
    from_ms: u64,
    step_ms: u64,
    observed_ms: Vec<u64>,
    series: BTreeMap<String, Vec<Amounts>>,
}

impl Grid {
    fn step_of(&self, at_ms: u64) -> Option<usize> {
        let step = usize::try_from(at_ms.checked_sub(self.from_ms)? / self.step_ms).ok()?;
        (step < self.observed_ms.len()).then_some(step)
    }

    fn series_of(&mut self, group: String) -> Result<&mut Vec<Amounts>, QueryError> {
        let steps = self.observed_ms.len();
        if !self.series.contains_key(&group) && (self.series.len() + 1) * steps > POINTS_MAX {
            return Err(QueryError::TooLarge);
        }
        Ok(self.series.entry(group).or_insert_with(|| vec![Amounts::default(); steps]))
    }
}

fn point(Amounts { tally, cpu_ms, memory_bytes }: Amounts, observed_ms: u64) -> Option<HistoryPoint> {
    let has_cpu = memory_bytes.is_some() && observed_ms >= CPU_OBSERVED_MS_MIN;
    (observed_ms > 0).then(|| HistoryPoint {
        observed_ms,
        requests: tally.requests(),
        errors: tally.failures(),
        cache_hits: tally.cache_hits,
        p50_ms: tally.latency.percentile_ms(0.5),
        p99_ms: tally.latency.percentile_ms(0.99),
        cpu_cores: has_cpu.then(|| round(cpu_ms as f64 / observed_ms as f64)),
        memory_bytes,
    })
}
