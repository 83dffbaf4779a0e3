//! Requests, CPU and memory of each service and region: by the minute for two days, by the hour for 30 (decision 85).
//!
//! Only the current minute is in memory. At its end it becomes a *segment*, a file that never changes. The minutes of a
//! past hour are merged into one more. Control nodes copy the segments that they lack.

mod archive;
mod minute;
mod query;
pub(crate) mod replication;
mod retention;
mod segment;

pub(crate) use archive::Archive;
pub(crate) use query::{Grouping, HistoryQuery, QueryError};

use crate::state::store::Store;
use crate::state::store::objects::App;
use atoll_api_types::history::HistoryView;
use atoll_model::{NodeName, RegionName};
use atoll_process::clock::unix_ms;
use atoll_process::fair_share::FairSemaphore;
use atoll_process::{Drain, Metrics};
use atoll_wire::stats::{LinkStats, ResourceStats};
use minute::OpenMinute;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use segment::{AppHash, MINUTE_MS, SegmentId};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::task::spawn_blocking;

/// Queries that read segments at a time. Others wait for so long.
const QUERIES_MAX: usize = 4;
const QUERY_WAIT: Duration = Duration::from_secs(10);

/// The history at the control node that leads. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct History {
    pub archive: Archive,
    open: Arc<Mutex<OpenMinute>>,
    /// Held while a minute is on its way from memory to disk, so that a query finds it in exactly one of them.
    sealing: Arc<Mutex<()>>,
    queries: FairSemaphore,
    series: Gauge,
    dropped: Counter,
}

impl History {
    pub(crate) fn new(archive: Archive, metrics: &Metrics) -> Self {
        Self {
            archive,
            open: Arc::new(Mutex::new(OpenMinute::new(unix_ms()))),
            sealing: Arc::default(),
            queries: FairSemaphore::new("history-queries", QUERIES_MAX),
            series: metrics.gauge(
                "atoll_control_history_series",
                "Pairs of service and region in the history's last minute",
            ),
            dropped: metrics.counter(
                "atoll_control_history_dropped",
                "Reported rows that met the history's limit of series",
            ),
        }
    }

    /// Takes a link's requests. Those that went to no region count in the region of the node that reports them.
    pub(crate) fn add_requests(&self, reporter: &RegionName, link: &LinkStats) {
        let mut open = lock(&self.open);
        for route in &link.routes {
            let region = if route.region.is_empty() { reporter.as_str() } else { &route.region };
            if !open.add_requests(&link.cluster, region, &route.tally.clone().into()) {
                self.dropped.inc();
            }
        }
    }

    pub(crate) fn add_resources(&self, host: &NodeName, region: &RegionName, stats: &ResourceStats) {
        if !lock(&self.open).add_resources(host, region.as_str(), stats) {
            self.dropped.inc();
        }
    }

    pub(crate) async fn query(&self, app: &App, query: HistoryQuery) -> Result<HistoryView, QueryError> {
        let turn = tokio::time::timeout(QUERY_WAIT, self.queries.acquire(app.org.as_str())).await;
        let turn = turn.map_err(|_elapsed| QueryError::Busy)?;
        let (history, name, hash) = (self.clone(), format!("{}/{}", app.org, app.app), AppHash::of(&app.id));
        let read = move || {
            let (_turn, sealing, now_ms) = (turn, lock(&history.sealing), unix_ms());
            let (stored, open) = (history.archive.list()?, lock(&history.open).slice(&name, now_ms));
            drop(sealing);
            query.run(&stored, open, now_ms, |id| history.archive.slice(id, hash))
        };
        spawn_blocking(read).await.map_err(io::Error::other)?
    }

    /// Writes each minute at its end, and the current one at the drain.
    pub(crate) async fn run(self, store: Store, drain: Drain) {
        let mut compaction = None::<tokio::task::JoinHandle<()>>;
        loop {
            let left = Duration::from_millis(MINUTE_MS - unix_ms() % MINUTE_MS);
            let is_last = tokio::time::timeout(left, drain.draining()).await.is_ok();
            let (history, store) = (self.clone(), store.clone());
            let _panic_is_logged = spawn_blocking(move || history.seal(&store, unix_ms())).await;
            if is_last {
                return;
            }
            if compaction.as_ref().is_none_or(|running| running.is_finished()) {
                let archive = self.archive.clone();
                compaction = Some(spawn_blocking(move || archive.compact(archive.clock.earliest_ms())));
            }
        }
    }

    fn seal(&self, store: &Store, now_ms: u64) {
        let _sealing = lock(&self.sealing);
        let minute = std::mem::replace(&mut *lock(&self.open), OpenMinute::new(now_ms));
        self.series.set(minute.series() as i64);
        let id = SegmentId::Minute { minute: minute.number(), writer: rand::random() };
        let segment = minute.seal(now_ms, |app| Some(AppHash::of(&store.get_raw::<App>(app)?.id)));
        if let Err(error) = self.archive.write(id, &segment.encode()) {
            self.archive.note_error("a minute is missing in the history", &error);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;
