//! Gathers the counts of an edge's workers and of a host's sidecars.

use crate::calls::CallTables;
use crate::connections::PendingConnections;
use crate::lock;
use crate::report::PendingReport;
use crate::resource_usage::PendingResources;
use crate::series::Series;
use atoll_process::Metrics;
use atoll_process::clock::unix_ms;
use atoll_stats::tracks::TrackKey;
use atoll_stats::usage::{self, Ledger, UsageTable, day_of};
use atoll_stats::{CountedRequest, Table};
use atoll_wire::stats::{ConnectionStats, LinkStats, ResourceStats, UsageAmounts};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::counter::Counter;
use std::sync::{Arc, Mutex};

/// The size of a worker's table: about 8 MiB if it is full.
const TABLE_SIZE_MAX: usize = 32_768;

/// A node's request statistics. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Stats(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    tables: Mutex<Vec<Arc<Mutex<Table>>>>,
    usage: Mutex<Vec<Arc<Mutex<UsageTable>>>>,
    calls: Mutex<Vec<Arc<Mutex<CallTables>>>>,
    series: Mutex<Series>,
    series_max: usize,
    pending: Mutex<PendingReport>,
    connections: Mutex<PendingConnections>,
    resources: Mutex<PendingResources>,
    overflow: Counter,
    dropped: Counter,
}

/// One worker's table. Only the collection, every other second, competes for its lock.
#[derive(Debug)]
pub struct Recorder {
    table: Arc<Mutex<Table>>,
    usage: Arc<Mutex<UsageTable>>,
    calls: Arc<Mutex<CallTables>>,
    dropped: Counter,
}

impl Recorder {
    /// Counts what a request or a connection that has ended has used.
    #[inline]
    pub fn count_usage(&self, cluster: &str, amounts: &UsageAmounts) {
        let mut table = lock(&self.usage);
        match table.get_mut(cluster) {
            Some(sum) => usage::add(sum, amounts),
            None => drop(table.insert(cluster.into(), *amounts)),
        }
    }

    /// Counts a request that the edge has made for a service, such as a replay.
    pub fn count_call(&self, caller: &str, request: &CountedRequest<'_>) {
        if !lock(&self.calls).count(caller, request) {
            self.dropped.inc();
        }
    }

    /// Counts a request in the table, or as dropped.
    #[inline]
    pub fn count(&self, request: &CountedRequest<'_>) {
        if !lock(&self.table).count(request) {
            self.dropped.inc();
        }
    }

    /// See [`Table::count_late_error`].
    pub fn count_late_error(&self, cluster: &str, region_and_route: (&str, &str), track: Option<TrackKey>) {
        lock(&self.table).count_late_error(cluster, region_and_route, track);
    }
}

impl Stats {
    /// Shows at most `series_max` label sets among the node's metrics.
    #[must_use]
    pub fn register(metrics: &Metrics, series_max: usize) -> Self {
        let stats = Self(Arc::new(Inner {
            series_max,
            overflow: metrics.counter(
                "atoll_app_series_overflow",
                "Requests counted as app _other, beyond telemetry.app_series_max",
            ),
            dropped: metrics
                .counter("atoll_node_stats_dropped", "Requests that are missing in control's statistics"),
            ..Inner::default()
        }));
        metrics.register_collector(stats.clone());
        stats
    }

    /// Makes a table for a worker.
    #[must_use]
    pub fn recorder(&self) -> Recorder {
        let table = Arc::new(Mutex::new(Table::new(TABLE_SIZE_MAX)));
        lock(&self.0.tables).push(Arc::clone(&table));
        let usage = Arc::default();
        lock(&self.0.usage).push(Arc::clone(&usage));
        let calls = Arc::default();
        lock(&self.0.calls).push(Arc::clone(&calls));
        Recorder { table, usage, calls, dropped: self.0.dropped.clone() }
    }

    /// Moves the usage that the workers have counted into a ledger.
    pub fn take_usage(&self, ledger: &mut Ledger, now_ms: u64) {
        for table in lock(&self.0.usage).iter() {
            let counted = std::mem::take(&mut *lock(table));
            counted.iter().for_each(|(cluster, amounts)| ledger.add(day_of(now_ms), cluster, amounts));
        }
    }

    /// Adds what another table has counted.
    pub fn add(&self, link: LinkStats) {
        self.0.overflow.inc_by(lock(&self.0.series).add(&link, self.0.series_max, unix_ms()));
        self.lost(lock(&self.0.pending).add(link));
    }

    /// Adds what the sidecar of an instance has counted.
    pub fn add_connections(&self, instance: &str, link: ConnectionStats) {
        lock(&self.0.connections).add(instance, link);
    }

    /// Adds a sample of what the host's services use.
    pub fn add_resources(&self, services: Vec<ResourceStats>) {
        let mut pending = lock(&self.0.resources);
        services.into_iter().for_each(|service| pending.add(service));
    }

    pub(crate) fn take_resources(&self) -> Vec<ResourceStats> {
        lock(&self.0.resources).take(unix_ms())
    }

    pub(crate) fn take_connections(&self) -> Vec<ConnectionStats> {
        lock(&self.0.connections).take()
    }

    pub(crate) fn lost(&self, requests: u64) {
        self.0.dropped.inc_by(requests);
    }

    /// Empties the workers' tables.
    pub(crate) fn collect(&self) {
        let now_ms = unix_ms();
        for table in lock(&self.0.tables).iter() {
            let links = lock(table).take(now_ms);
            links.into_iter().for_each(|link| self.add(link));
        }
        for tables in lock(&self.0.calls).iter() {
            let links = lock(tables).take(now_ms);
            links.into_iter().for_each(|link| self.add(link));
        }
        lock(&self.0.series).expire(now_ms);
    }

    pub(crate) fn take_pending(&self) -> PendingReport {
        std::mem::take(&mut lock(&self.0.pending))
    }

    pub(crate) fn series(&self) -> Series {
        self.collect();
        lock(&self.0.series).clone()
    }
}

impl Collector for Stats {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        self.series().encode(encoder)
    }
}
