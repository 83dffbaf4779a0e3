//! What edges and hosts report about requests: the rates of the moment, and the endpoints' hours of the last week.
//!
//! None of it is in the store. It is large, changes all the time, and its loss breaks nothing.

mod connections;
mod file;
mod live;
mod state;

pub(crate) use live::{Rate, ReportedRequests, RequestCounts};
pub(crate) use state::State;

use crate::state::store::Store;
use crate::state::store::objects::Service;
use atoll_model::{AppName, ClusterName, NodeName, OrgName, ServiceName, SiteName};
use atoll_process::clock::unix_ms;
use atoll_process::{Drain, Metrics};
use atoll_stats::connections::ConnectionLink;
use atoll_stats::history::hour_of;
use atoll_wire::stats::{CollectorError, ConnectionStats, LinkStats};
use connections::ConnectionSample;
use live::LiveRates;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::task::spawn_blocking;

/// The file in the data folder.
pub(crate) const FILE: &str = "stats.pb";
const TICK: Duration = Duration::from_secs(10);
const SAVE_EVERY_TICKS: u64 = 60;
/// Rows of reports that control wants to get in a second, from all nodes together.
const ROWS_PER_S: u64 = 20_000;

/// An app, or one of its services.
pub(crate) type ClientScope<'a> = (&'a OrgName, &'a AppName, Option<&'a ServiceName>);

/// Clones share the statistics.
#[derive(Debug, Clone, Default)]
pub(crate) struct Traffic {
    state: Arc<Mutex<State>>,
    size: Gauge,
    untemplated: Counter,
    overflow: Counter,
}

impl Traffic {
    /// Keeps templates with at most `segments_max` segments in all.
    pub(crate) fn new(segments_max: usize, metrics: &Metrics) -> Self {
        Self {
            state: Arc::new(Mutex::new(State::new(segments_max))),
            size: metrics
                .gauge("atoll_control_endpoint_segments", "Segments of the path templates that are kept"),
            untemplated: metrics.counter(
                "atoll_control_endpoint_refusals",
                "Reported endpoints that met control.endpoint_segments_max",
            ),
            overflow: metrics.counter(
                "atoll_control_destination_overflow",
                "Reports of connections whose destination has no entry of its own in the service graph",
            ),
        }
    }

    /// Readers copy what they need, and compute after they have let go.
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the counts of one link over `interval_ms`.
    pub(crate) fn add(&self, site: &SiteName, link: LinkStats, interval_ms: u64) {
        self.untemplated.inc_by(self.state().add(site, link, interval_ms, unix_ms()));
    }

    /// Takes the connections of one link over `interval_ms`.
    pub(crate) fn add_connections(
        &self,
        node: &NodeName,
        link: ConnectionLink,
        stats: &ConnectionStats,
        interval_ms: u64,
    ) {
        let counts = stats.counts.unwrap_or_default();
        let sample = ConnectionSample { node, counts, active: stats.active, at_ms: unix_ms(), interval_ms };
        if !self.state().connections.add(link, &sample) {
            self.overflow.inc();
        }
    }

    pub(crate) fn note_collector(&self, cluster: &ClusterName, error: CollectorError) {
        self.state().note_collector(cluster, error, unix_ms());
    }

    /// The pause for a node that has sent `rows`, by which each node gets the same part of control's time.
    pub(crate) fn pause_ms(&self, node: &NodeName, rows: u64) -> u64 {
        rows.saturating_mul(self.state().note_reporter(node, unix_ms())).saturating_mul(1000) / ROWS_PER_S
    }

    /// The requests and failures of each service in the last five minutes.
    pub(crate) fn recent(&self, now_ms: u64) -> Vec<(ClusterName, u64, u64)> {
        self.state().recent(now_ms)
    }

    /// The requests of clients in the last five minutes, in periods of a few seconds, the oldest first.
    pub(crate) fn of_clients(&self, scope: ClientScope<'_>) -> Vec<RequestCounts> {
        self.sum_clients(scope, LiveRates::sum_periods).into_values().collect()
    }

    /// The requests of clients in those reports of the last seconds whose interval began after `from_ms`.
    pub(crate) fn of_clients_since(&self, scope: ClientScope<'_>, from_ms: u64) -> RequestCounts {
        self.sum_clients(scope, |live, sum: &mut RequestCounts| {
            live.since(from_ms).for_each(|counts| sum.add(counts))
        })
    }

    /// The requests of clients in those reports of the last seconds that arrived in `period_ms`.
    pub(crate) fn reported(&self, scope: ClientScope<'_>, period_ms: Range<u64>) -> ReportedRequests {
        self.sum_clients(scope, |live, sum| live.sum_reports(&period_ms, sum))
    }

    fn sum_clients<T: Default>(
        &self,
        (org, app, service): ClientScope<'_>,
        add: impl Fn(&LiveRates, &mut T),
    ) -> T {
        let (prefix, state, mut sum) = (format!("{org}/{app}/"), self.state(), T::default());
        let is_meant =
            |cluster: &str| service.is_none_or(|name| cluster.strip_prefix(&prefix) == Some(name.as_str()));
        for (.., link) in
            state.links(&prefix).filter(|(cluster, caller, _)| caller.is_empty() && is_meant(cluster))
        {
            add(&link.live, &mut sum);
        }
        sum
    }

    /// Loads the file, forgets what is old or gone, and saves now and then and at the drain.
    pub(crate) async fn run(self, store: Store, path: PathBuf, drain: Drain) {
        let blocking = |work: fn(&Self, &Store, &std::path::Path)| {
            let (traffic, store, path) = (self.clone(), store.clone(), path.clone());
            async move { drop(spawn_blocking(move || work(&traffic, &store, &path)).await) }
        };
        blocking(|traffic, _, path| file::load(traffic, path)).await;
        for tick in 1_u64.. {
            tokio::select! {
                () = tokio::time::sleep(TICK) => {}
                () = drain.draining() => break,
            }
            blocking(|traffic, store, _| traffic.sweep(store)).await;
            if tick % SAVE_EVERY_TICKS == 0 {
                blocking(|traffic, _, path| file::save(traffic, path)).await;
            }
        }
        blocking(|traffic, _, path| file::save(traffic, path)).await;
    }

    /// Forgets a removed organization at once: the next sweep could come after another one has taken its name.
    pub(crate) fn forget_org(&self, org: &OrgName) {
        let (mut state, prefix) = (self.state(), format!("{org}/"));
        let mut gone = state.services();
        gone.retain(|name| name.starts_with(&prefix));
        self.size.set(state.sweep(&gone, unix_ms()) as i64);
    }

    fn sweep(&self, store: &Store) {
        let (now_ms, mut gone) = (unix_ms(), self.state().services());
        gone.retain(|name| store.get_raw::<Service>(name).is_none());
        let mut state = self.state();
        state.observe(hour_of(now_ms), TICK.as_secs() as u32);
        self.size.set(state.sweep(&gone, now_ms) as i64);
    }
}
