//! Adds up the reports of the current minute. Pure.

use super::segment::{Amounts, AppHash, MINUTE_MS, SERIES_MAX, Segment, Slice};
use atoll_model::NodeName;
use atoll_stats::paths::Merge;
use atoll_stats::{Tally, has_room, org_of};
use atoll_wire::stats::ResourceStats;
use std::collections::BTreeMap;

#[derive(Debug)]
pub(super) struct OpenMinute {
    begun_ms: u64,
    /// By `org/app/service` and region.
    rows: BTreeMap<(String, String), OpenRow>,
    rows_by_org: BTreeMap<String, usize>,
}

#[derive(Debug, Clone, Default)]
struct OpenRow {
    tally: Tally,
    cpu_ms: u64,
    /// The peak on each host.
    memory_bytes: Vec<(NodeName, u64)>,
}

impl From<OpenRow> for Amounts {
    fn from(OpenRow { tally, cpu_ms, memory_bytes }: OpenRow) -> Self {
        let memory_bytes = memory_bytes.into_iter().map(|(_, bytes)| bytes).reduce(u64::saturating_add);
        Self { tally, cpu_ms, memory_bytes }
    }
}

impl OpenMinute {
    pub(super) const fn new(begun_ms: u64) -> Self {
        Self { begun_ms, rows: BTreeMap::new(), rows_by_org: BTreeMap::new() }
    }

    /// Minutes since 1970.
    pub(super) const fn number(&self) -> u32 {
        (self.begun_ms / MINUTE_MS) as u32
    }

    pub(super) fn series(&self) -> usize {
        self.rows.len()
    }

    /// Returns whether the series has found room.
    pub(super) fn add_requests(&mut self, cluster: &str, region: &str, tally: &Tally) -> bool {
        self.row(cluster, region).map(|row| row.tally.merge(tally)).is_some()
    }

    /// Returns whether the series has found room.
    pub(super) fn add_resources(&mut self, host: &NodeName, region: &str, stats: &ResourceStats) -> bool {
        let Some(row) = self.row(&stats.cluster, region) else { return false };
        row.cpu_ms = row.cpu_ms.saturating_add(stats.cpu_ms);
        match row.memory_bytes.iter_mut().find(|(known, _)| known == host) {
            Some((_, peak)) => *peak = stats.memory_bytes.max(*peak),
            None => row.memory_bytes.push((host.clone(), stats.memory_bytes)),
        }
        true
    }

    fn row(&mut self, cluster: &str, region: &str) -> Option<&mut OpenRow> {
        let key = (cluster.to_owned(), region.to_owned());
        if !self.rows.contains_key(&key) {
            let own = self.rows_by_org.entry(org_of(cluster).to_owned()).or_default();
            has_room(self.rows.len(), *own, SERIES_MAX).then_some(())?;
            *own += 1;
        }
        Some(self.rows.entry(key).or_default())
    }

    fn observed_ms(&self, now_ms: u64) -> u32 {
        now_ms.saturating_sub(self.begun_ms).min(MINUTE_MS - self.begun_ms % MINUTE_MS) as u32
    }

    /// What `org/app` has so far.
    pub(super) fn slice(&self, app: &str, now_ms: u64) -> Slice {
        let prefix = format!("{app}/");
        let rows =
            self.rows.range((prefix.clone(), String::new())..).map_while(|((cluster, region), row)| {
                Some(((cluster.strip_prefix(&prefix)?.to_owned(), region.clone()), row.clone().into()))
            });
        Slice {
            start_ms: u64::from(self.number()) * MINUTE_MS,
            observed_ms: self.observed_ms(now_ms),
            rows: rows.collect(),
        }
    }

    /// `hash_of` finds `org/app`, unless that was deleted.
    pub(super) fn seal(self, now_ms: u64, hash_of: impl Fn(&str) -> Option<AppHash>) -> Segment {
        let (observed_ms, mut last) = (self.observed_ms(now_ms), (String::new(), None));
        let rows = self.rows.into_iter().filter_map(|((cluster, region), row)| {
            let (app, service) = cluster.rsplit_once('/')?;
            if last.0 != app {
                last = (app.to_owned(), hash_of(app));
            }
            Some(((last.1?, (service.to_owned(), region)), row.into()))
        });
        Segment { observed_ms, rows: rows.collect() }
    }
}
