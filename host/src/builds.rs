//! The host's side of builds: their limits, their caches, and the way of their results to control. It trusts nothing that
//! the [builder](crate::builder) leaves behind.

mod caches;
mod environment;
mod upload;

use crate::builder::{BuilderOutcome, LIST_FILE, OUTCOME_FILE, WORK_FOLDER};
use crate::config::{BuildsConfig, Config};
use crate::disk::{DiskSpace, ephemeral};
use crate::folder_usage::disk_usage;
use atoll_bundle::{LIST_BYTES_MAX, List, ListError, open_below};
use atoll_model::build::BuildOrder;
use atoll_model::size::format_size;
use atoll_model::{ClusterName, InstanceId};
use atoll_process::Metrics;
use caches::BuildCaches;
use prometheus_client::metrics::counter::Counter;
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::transport::Channel;
use upload::BuildUpload;

/// The least time between two measurements of a build's files.
const MEASURE_EVERY: Duration = Duration::from_secs(3);
const FREE_SPACE_INTERVAL: Duration = Duration::from_millis(200);
const OUTCOME_BYTES_MAX: usize = 64 * 1024;
/// Maximum length of a failure's cause. It travels in a record.
const CAUSE_CHARS_MAX: usize = 600;

/// A build on this host.
#[derive(Debug, Clone)]
pub(crate) struct BuildJob {
    pub(crate) cluster: ClusterName,
    pub(crate) id: InstanceId,
    pub(crate) order: BuildOrder,
    /// The job's own folder, with its source and its temporary files.
    pub(crate) folder: PathBuf,
    /// The limit of that folder, and of its cache, if its organization has a quota of disk.
    pub(crate) limit_bytes: Option<u64>,
}

/// Why a build has no result. The messages are for the app's developer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BuildError {
    /// What the builder says.
    #[error("{0}")]
    Step(String),
    #[error("it ran for more than {} s, the host's limit (`host.builds.timeout_ms`)", .0 / 1_000)]
    Time(u64),
    #[error("it wrote more than {}, the host's limit (`host.builds.disk_bytes`)", format_size(*.0))]
    Disk(u64),
    #[error(
        "its cache has filled its {}, which is half of the organization's quota of disk: ask the operator for more",
        format_size(*.0)
    )]
    Quota(u64),
    #[error(
        "the host's disk is too full for it: ask the operator to make room, which `atoll doctor` helps to find"
    )]
    DiskFull,
    #[error("it needed more than {} of memory, the host's limit (`host.builds.memory_bytes`)", format_size(*.0))]
    Memory(u64),
    #[error("it was stopped")]
    Stopped,
    #[error("the builder ended without a result")]
    NoOutcome,
    #[error("its result can't be read: {0}")]
    Unreadable(#[from] io::Error),
    #[error("its result is refused: {0}")]
    List(#[from] ListError),
    #[error("control does not take its result: {0}")]
    Upload(String),
}

/// The builds of a host.
#[derive(Debug)]
pub(crate) struct Builds {
    pub(crate) caches: BuildCaches,
    config: BuildsConfig,
    keep_free_bytes: u64,
    /// The free space at which a large build ends: before instances are evicted.
    floor_bytes: u64,
    /// Whether disk images enforce the limit of a job, which is otherwise measured.
    has_images: bool,
    node_plane: Channel,
    succeeded: Counter,
    failed: Counter,
    over_limit: Counter,
}

impl Builds {
    pub(crate) fn new(config: &Config, data_dir: &Path, node_plane: Channel, metrics: &Metrics) -> Self {
        let evicted =
            metrics.counter("atoll_host_build_caches_evicted", "Caches of builds that were removed");
        let disk = DiskSpace::of(data_dir).ok();
        let is_default = config.builds.caches_bytes_max == BuildsConfig::default().caches_bytes_max;
        let share_bytes = disk.filter(|_| is_default).map_or(u64::MAX, |disk| disk.total_bytes / 4);
        let reserve_bytes = disk.filter(|_| config.hard_disk_limits).map_or(0, DiskSpace::reserve_bytes);
        Self {
            caches: BuildCaches::new(
                data_dir.join("builds"),
                config.builds.caches_bytes_max.min(share_bytes),
                evicted,
            ),
            config: config.builds.clone(),
            keep_free_bytes: config.bundles_keep_free_bytes.max(reserve_bytes / 4),
            floor_bytes: config.bundles_keep_free_bytes.max(reserve_bytes / 4 * 3),
            has_images: config.hard_disk_limits,
            node_plane,
            succeeded: metrics
                .counter("atoll_host_builds_succeeded", "Builds whose result control has taken"),
            failed: metrics.counter("atoll_host_builds_failed", "Builds that ended without a result"),
            over_limit: metrics
                .counter("atoll_host_builds_over_limit", "Builds that exceeded their time, disk or memory"),
        }
    }

    /// The operator's variables for a build.
    pub(crate) fn environment(&self, is_isolated: bool, has_sandbox: bool) -> BTreeMap<String, String> {
        let mut variables = environment::inherited(|name| std::env::var(name).ok(), is_isolated, has_sandbox);
        variables.extend(self.config.env.clone());
        environment::share_authorities(&mut variables);
        variables
    }

    /// Resolves once a running build exceeds a limit.
    pub(crate) async fn exceeded_limit(&self, job: &BuildJob) -> BuildError {
        let disk = async {
            let mut pause = MEASURE_EVERY;
            loop {
                tokio::time::sleep(pause).await;
                let began = Instant::now();
                let bytes = self.measure(job).await;
                if bytes > self.config.disk_bytes {
                    return BuildError::Disk(self.config.disk_bytes);
                }
                // The cache and the source have one limit each.
                if let Some(limit) = job.limit_bytes.filter(|limit| !self.has_images && bytes / 2 > *limit) {
                    return BuildError::Quota(limit);
                }
                pause = MEASURE_EVERY.max(began.elapsed() * 5);
            }
        };
        let full = async {
            while !self.fills_disk(job).await {
                tokio::time::sleep(FREE_SPACE_INTERVAL).await;
            }
            BuildError::DiskFull
        };
        let disk = async {
            tokio::select! {
                error = disk => error,
                error = full => error,
            }
        };
        let timeout_ms = self.config.timeout_ms;
        tokio::time::timeout(Duration::from_millis(timeout_ms), disk)
            .await
            .unwrap_or(BuildError::Time(timeout_ms))
    }

    async fn fills_disk(&self, job: &BuildJob) -> bool {
        let pending = self.caches.pending_bytes(&job.order) + ephemeral::image(&job.folder).pending_bytes();
        let Ok(disk) = DiskSpace::of(&job.folder) else { return false };
        let free_bytes = disk.free_bytes.saturating_sub(pending);
        // A small build is not what fills the disk, and the end of a large one beside it frees the room.
        free_bytes < self.keep_free_bytes / 4
            || (free_bytes < self.floor_bytes && self.measure(job).await + pending > self.keep_free_bytes / 2)
    }

    async fn measure(&self, job: &BuildJob) -> u64 {
        let (caches, job) = (self.caches.clone(), job.clone());
        let own = move |folder: &Path| {
            ephemeral::image(folder).allocated_bytes().unwrap_or_else(|| disk_usage(folder))
        };
        let measure = move || caches.measure(&job.order).saturating_add(own(&job.folder));
        tokio::task::spawn_blocking(measure).await.unwrap_or_default()
    }

    /// Uploads the result of a build whose processes have ended, and keeps its cache within bounds.
    pub(crate) async fn finish(
        self: &Arc<Self>,
        job: &BuildJob,
        exceeded: Option<BuildError>,
        exceeded_memory: Option<u64>,
    ) -> Result<(), BuildError> {
        let delivered = async {
            match (exceeded, exceeded_memory) {
                (Some(limit), _) => Err(limit),
                (None, Some(bytes)) => self.deliver(job).await.map_err(|_| BuildError::Memory(bytes)),
                (None, None) => self.deliver(job).await,
            }
        };
        let (delivered, bytes) = tokio::join!(delivered, self.measure(job));
        let is_full = atoll_process::files::blocking(|| self.caches.is_full(&job.order));
        let delivered = match (delivered, job.limit_bytes) {
            (Err(BuildError::Step(_) | BuildError::NoOutcome), Some(bytes)) if is_full => {
                Err(BuildError::Quota(bytes))
            }
            // Podman frees the space of a layer that did not fit.
            (Err(BuildError::Step(why)), Some(bytes)) if job.order.recipe.makes_image => {
                Err(BuildError::Step(format!(
                    "{why}. If it lacked space: a layer needs room twice, and the organization's quota of disk gives a build {}",
                    format_size(bytes)
                )))
            }
            (delivered, _) => delivered,
        };
        // The next build needs room beside the cache.
        let room_bytes = self.config.disk_bytes.min(job.limit_bytes.unwrap_or(u64::MAX));
        if is_full || bytes > room_bytes / 2 || matches!(delivered, Err(BuildError::DiskFull)) {
            let (caches, name) = (self.caches.clone(), job.order.cache.clone());
            let removed = tokio::task::spawn_blocking(move || {
                caches.discard(&name).and_then(|()| caches.remove_discarded())
            });
            if let Ok(Err(cause)) = removed.await {
                tracing::warn!(job = %job.id, %cause, "the cache of a build could not be removed");
            }
        }
        if let Err(
            BuildError::Time(_)
            | BuildError::Disk(_)
            | BuildError::Quota(_)
            | BuildError::DiskFull
            | BuildError::Memory(_),
        ) = delivered
        {
            self.over_limit.inc();
        }
        if delivered.is_ok() { &self.succeeded } else { &self.failed }.inc();
        delivered
    }

    async fn deliver(&self, job: &BuildJob) -> Result<(), BuildError> {
        let (folder, id) = (self.caches.folder(&job.order), job.id.clone());
        let work = folder.join(WORK_FOLDER);
        let memory_bytes = self.config.memory_bytes;
        let read = tokio::task::spawn_blocking(move || read_result(&folder, &id, memory_bytes)).await;
        let (outcome, list) = read.map_err(io::Error::other)??;
        let healthcheck = outcome.healthcheck.filter(|_| job.order.recipe.makes_image);
        BuildUpload::new(self.node_plane.clone(), job, healthcheck.as_ref()).run(&list, &work).await
    }
}

fn read_result(
    folder: &Path,
    job: &InstanceId,
    memory_bytes: u64,
) -> Result<(BuilderOutcome, List), BuildError> {
    let read = |name, bytes_max: usize| {
        let mut text = String::new();
        open_below(folder, name)?.take(bytes_max as u64).read_to_string(&mut text).map(|_| text)
    };
    let outcome =
        read(OUTCOME_FILE, OUTCOME_BYTES_MAX).ok().and_then(|text| serde_json::from_str(&text).ok());
    let outcome = outcome.filter(|outcome: &BuilderOutcome| outcome.job == job.as_str());
    let outcome = outcome.ok_or(BuildError::NoOutcome)?;
    if outcome.is_out_of_memory {
        return Err(BuildError::Memory(memory_bytes));
    }
    if let Some(why) = &outcome.error {
        return Err(BuildError::Step(why.chars().take(CAUSE_CHARS_MAX).collect()));
    }
    Ok((outcome, List::parse(&read(LIST_FILE, LIST_BYTES_MAX)?)?))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[tokio::test]
    async fn a_build_is_ended_for_its_time_and_its_disk_space() {
        let top = tempfile::tempdir().unwrap();
        let order = BuildOrder { cache: "a".to_owned(), ..BuildOrder::default() };
        let (cluster, id) = ("default/shop/atoll-build".parse().unwrap(), InstanceId::from_parts(1, 1));
        let job = BuildJob { cluster, id, order, folder: top.path().join("job"), limit_bytes: None };
        let with = |builds| {
            let nowhere = tonic::transport::Endpoint::from_static("http://127.0.0.1:1").connect_lazy();
            Arc::new(Builds::new(
                &Config { builds, ..Config::default() },
                top.path(),
                nowhere,
                &Metrics::default(),
            ))
        };
        let brief = with(BuildsConfig { timeout_ms: 1, ..BuildsConfig::default() });
        assert!(matches!(brief.exceeded_limit(&job).await, BuildError::Time(1)));
        let small = with(BuildsConfig { disk_bytes: 50_000, ..BuildsConfig::default() });
        let cache = small.caches.open(&job.order, None).unwrap();
        std::fs::write(cache.join("file"), vec![1; 100_000]).unwrap();
        let exceeded = small.exceeded_limit(&job).await;
        assert!(matches!(small.finish(&job, Some(exceeded), None).await, Err(BuildError::Disk(50_000))));
        assert!(!cache.exists() && small.over_limit.get() == 1);

        let (large, job) = (with(BuildsConfig::default()), BuildJob { limit_bytes: Some(1 << 20), ..job });
        let cache = large.caches.open(&job.order, None).unwrap();
        std::fs::write(cache.join("file"), vec![1; 3 << 20]).unwrap();
        assert!(matches!(large.exceeded_limit(&job).await, BuildError::Quota(0x10_0000)));
    }
}
