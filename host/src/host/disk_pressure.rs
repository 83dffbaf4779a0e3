//! Measures what apps have on the host's disk, and carries out [evictions](crate::disk::eviction).

use crate::disk::deleted_files::DeletedFiles;
use crate::disk::ephemeral::EphemeralStorage;
use crate::disk::eviction::{EphemeralGrowth, VolumeGrowth};
use crate::disk::monitor::VolumeUsage;
use crate::disk::{DiskPressure, DiskSpace};
use crate::folder_usage::{disk_usage, readable_usage};
use crate::instance::HostContext;
use crate::state::InstanceRecord;
use atoll_model::size::format_size;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The least time between two measurements, and how many times longer than one the pause is at least.
const IDLE_PAUSE: (Duration, u32) = (Duration::from_secs(5), 200);
const PRESSURE_PAUSE: (Duration, u32) = (Duration::from_secs(1), 20);
/// How long an evicted program's files may take to go, before another is chosen.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(10);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs until it is dropped.
pub(super) async fn run(context: Arc<HostContext>) {
    let (monitor, mut growth) = (&context.storage.disk, VolumeGrowth::default());
    let mut ephemeral = EphemeralGrowth::default();
    loop {
        let (start, before) = (Instant::now(), disk_space(&context).await);
        if before.pressure() > DiskPressure::None {
            monitor.pressure.notify_one();
        }
        if before.pressure() < DiskPressure::Hard {
            monitor.release_holds();
        }
        if check(&context, &mut ephemeral, &mut growth).await {
            continue;
        }
        let (least, factor) =
            if before.pressure() == DiskPressure::None { IDLE_PAUSE } else { PRESSURE_PAUSE };
        let deadline = Instant::now() + least.max(start.elapsed() * factor);
        while Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
            let now = disk_space(&context).await;
            let is_filling =
                now.pressure() == DiskPressure::Hard && now.free_bytes < before.free_bytes / 8 * 7;
            if is_filling || now.pressure() != before.pressure() {
                break;
            }
        }
    }
}

/// Measures, and returns whether it has evicted a program. Ephemeral files come first, because their space comes back.
async fn check(
    context: &Arc<HostContext>,
    ephemeral: &mut EphemeralGrowth,
    growth: &mut VolumeGrowth,
) -> bool {
    let must_evict =
        |space: &DiskSpace| context.config.hard_disk_limits && space.pressure() == DiskPressure::Hard;
    let writers = blocking(context, measure_writers).await.unwrap_or_default();
    let space = disk_space(context).await;
    let by_org = Vec::from_iter(writers.iter().map(|(record, bytes)| (&record.cluster.org, *bytes)));
    if let Some(index) = ephemeral.victim(&by_org, space).filter(|_| must_evict(&space)) {
        let (victim, size) = (&writers[index].0, format_size(writers[index].1));
        let cause = format!(
            "it was evicted: the host's disk is nearly full, and it had written {size} outside its volumes, which are \
             removed. Write logs to standard output, and data to a volume"
        );
        evict(context, victim, cause).await;
        // The kernel frees the space of an image or of a large file in the background.
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        while must_evict(&disk_space(context).await) && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        return true;
    }
    let dumps = context.storage.disk.take_dumps();
    let Some(volumes) = blocking(context, measure_volumes).await.flatten() else { return false };
    let mut users = writers.clone();
    let add_images = move |context: &HostContext| {
        for (record, bytes) in &mut users {
            let storage = EphemeralStorage::new(&context.folder_of(&record.instance), record);
            *bytes = bytes.saturating_add(storage.reserved_bytes());
        }
        users
    };
    context.storage.disk.publish(&blocking(context, add_images).await.unwrap_or_default(), &volumes);
    let space = disk_space(context).await;
    let folders = volumes.iter().filter(|volume| volume.is_on_data_disk && volume.image_bytes.is_none());
    let sizes = BTreeMap::from_iter(folders.clone().map(|volume| (volume.set.clone(), volume.data_bytes)));
    dumps.iter().for_each(|set| growth.excuse_dump(set, space));
    growth.observe(&sizes, space.pressure());
    // An instance that only shares the volumes counts while their owner does not run.
    let mut owners = BTreeMap::from_iter(
        writers.iter().filter_map(|(record, _)| Some((record.shared_volumes.as_ref()?, record))),
    );
    owners.extend(writers.iter().filter_map(|(record, _)| Some((record.volumes.as_ref()?, record))));
    let mut by_org = BTreeMap::<_, BTreeMap<_, _>>::new();
    for volume in folders.filter(|_| must_evict(&space)) {
        by_org
            .entry(volume.cluster.split('/').next())
            .or_default()
            .insert(volume.set.clone(), volume.data_bytes);
    }
    let orgs = Vec::from_iter(by_org.into_values());
    let Some((set, bytes)) = growth.evict(&orgs, |set| owners.contains_key(set), space) else { return false };
    let cause = format!(
        "it was evicted: the host's disk is nearly full, and its volumes have grown by {}. They keep their data. It \
         starts when the disk has room; to delete data, start it with `atoll restart`",
        format_size(bytes)
    );
    context.storage.disk.hold(&owners[&set].instance, cause.clone());
    evict(context, owners[&set], cause).await;
    true
}

async fn evict(context: &HostContext, victim: &InstanceRecord, cause: String) {
    tracing::warn!(instance = %victim.instance, cluster = %victim.cluster, cause, "evicting a program");
    context.reporting.metrics.evictions.inc();
    let end = context.storage.disk.begin_eviction(&victim.instance, cause);
    let _is_stuck =
        timeout(EVICTION_TIMEOUT, async { tokio::join!(context.kill_program(victim), end) }).await;
    // The instance has yet to report its end.
    sleep(POLL_INTERVAL).await;
}

/// The running programs, each with the bytes that its end would free.
fn measure_writers(context: &HostContext) -> Vec<(InstanceRecord, u64)> {
    let disk = device(&context.storage.data_dir);
    let is_tight = DiskPressure::at(&context.storage.data_dir) > DiskPressure::None;
    let deleted = disk.filter(|_| is_tight).map(DeletedFiles::find).unwrap_or_default();
    Vec::from_iter(context.running_instances().into_iter().map(|record| {
        let own = EphemeralStorage::new(&context.folder_of(&record.instance), &record).written_bytes(&record);
        let layers = record.container_folders.iter().filter(|folder| device(folder) == disk);
        let nameless = disk.map(|disk| deleted.bytes_of(&record, disk, layers.clone().next().is_some()));
        let bytes = layers.map(|folder| disk_usage(folder)).chain(nameless).fold(own, u64::saturating_add);
        (record, bytes)
    }))
}

fn measure_volumes(context: &HostContext) -> Option<Vec<VolumeUsage>> {
    let volumes = &context.storage.volumes;
    let sets =
        volumes.list().inspect_err(|cause| tracing::debug!(%cause, "the volumes can't be measured")).ok()?;
    let usages = sets.into_iter().filter(|entry| !entry.cluster.is_empty()).filter_map(|entry| {
        let set = entry.set.parse().ok()?;
        let image = volumes.image_of(&set);
        // Volumes without an instance keep their reservation too. An instance warns of a failure.
        let _has_no_room = volumes.reallocate(&set).is_err();
        Some(VolumeUsage {
            set,
            cluster: entry.cluster,
            image_bytes: image.size_bytes(),
            is_on_data_disk: device(&image.file).or_else(|| device(&image.folder))
                == device(&context.storage.data_dir),
            data_bytes: readable_usage(&image.folder),
        })
    });
    Some(usages.collect())
}

/// A disk that can't be read counts as one without pressure.
async fn disk_space(context: &Arc<HostContext>) -> DiskSpace {
    let space = blocking(context, |context| DiskSpace::of(&context.storage.data_dir).ok()).await;
    space.flatten().unwrap_or(DiskSpace { total_bytes: 0, free_bytes: 0 })
}

async fn blocking<T: Send + 'static>(
    context: &Arc<HostContext>,
    work: impl FnOnce(&HostContext) -> T + Send + 'static,
) -> Option<T> {
    let context = Arc::clone(context);
    spawn_blocking(move || work(&context)).await.ok()
}

fn device(path: &Path) -> Option<u64> {
    path.metadata().ok().map(|metadata| metadata.dev())
}
