//! Counts requests by their side of a release, so that an error of an edge counts against the revision that caused it.

use crate::Tally;
use crate::paths::Merge;
use atoll_wire::stats::TrackStats;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum rows of one service in a report. That holds all cohorts of several canaries that replace each other.
pub const TRACKS_MAX: usize = 64;

/// The side of a release to which a request was sent.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TrackKey {
    /// The canary's revision; `None`: any other revision.
    pub canary: Option<Arc<str>>,
    /// The client's cohort, if its revision was not drawn at random.
    pub cohort: Option<u32>,
}

impl TrackKey {
    /// Reads a row of a report.
    #[must_use]
    pub fn of(row: &TrackStats) -> Self {
        Self { canary: (!row.canary.is_empty()).then(|| row.canary.as_str().into()), cohort: row.cohort }
    }
}

/// The requests of one service since the last report.
#[derive(Debug, Default)]
pub struct TrackTallies(BTreeMap<TrackKey, Tally>);

impl TrackTallies {
    pub(crate) fn tally(&mut self, key: TrackKey) -> Option<&mut Tally> {
        (self.0.len() < TRACKS_MAX || self.0.contains_key(&key)).then(|| self.0.entry(key).or_default())
    }

    /// Adds a worker's rows.
    pub fn add(&mut self, rows: Vec<TrackStats>) {
        for row in rows {
            if let Some(tally) = self.tally(TrackKey::of(&row)) {
                tally.merge(&row.tally.into());
            }
        }
    }

    /// The rows of a report.
    #[must_use]
    pub fn into_rows(self) -> Vec<TrackStats> {
        let row = |(TrackKey { canary, cohort }, tally): (TrackKey, Tally)| TrackStats {
            canary: canary.as_deref().unwrap_or_default().to_owned(),
            cohort,
            tally: Some((&tally).into()),
        };
        self.0.into_iter().map(row).collect()
    }
}
