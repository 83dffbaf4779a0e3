//! Reports shortages that a program survives, and may hide: failed writes, workers that the kernel has killed, and data
//! that is still in a dump.

use super::Instance;
use crate::disk::{DiskPressure, DiskSpace, ephemeral};
use crate::runtime_class::RuntimeClass;
use crate::supervisor::Event;
use crate::volumes::RESTORED_DUMP_FOLDER;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(5);
/// Lower than the level at which a backup's dump is stopped, so that its remains cause a warning too.
const FULL_PERCENT: u64 = 85;

/// The shortages of the running program.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Shortages {
    has_full_volumes: bool,
    has_read_only_volumes: bool,
    /// Whether the image of its volumes has holes, for which the host's disk has no room.
    lacks_reservation: bool,
    /// Whether the image with its files outside of volumes is read-only after an error.
    has_read_only_files: bool,
    has_restored_dump: bool,
    oom_kills: u64,
}

impl Shortages {
    pub(super) fn warnings(self) -> impl Iterator<Item = String> {
        let volumes = || {
            let files = if self.has_restored_dump { "the restored dump once it is loaded" } else { "files" };
            format!(
                "its volumes are over {FULL_PERCENT} % full: delete {files}, or raise their `size` and deploy"
            )
        };
        let dump = || {
            format!(
                "a restore has put a dump into `{RESTORED_DUMP_FOLDER}` of its volume, and has not loaded it: if the backup was marked or lacks the database's own files, drop its databases and load the dump; then delete the folder"
            )
        };
        let image = match (self.has_read_only_volumes, self.lacks_reservation) {
            (true, _) => Some(
                "an error of the host's disk has made its volumes read-only; it restarts when that disk has room",
            ),
            (false, true) => Some(
                "the host's disk can't reserve the `size` of its volumes, so writes may fail: tell the operator",
            ),
            (false, false) => None,
        };
        let files =
            "an error of the host's disk has made its files read-only; it restarts when that disk has room";
        [
            image.map(str::to_owned),
            self.has_read_only_files.then(|| files.to_owned()),
            self.has_full_volumes.then(volumes),
            self.has_restored_dump.then(dump),
            self.oom_warning(),
        ]
        .into_iter()
        .flatten()
    }

    fn oom_warning(self) -> Option<String> {
        let count = self.oom_kills;
        (count > 0).then(|| {
            format!("the kernel has killed {count} of its processes for lack of memory: set or raise `resources.memory`")
        })
    }
}

impl Instance {
    pub(super) async fn check_resources(&mut self) {
        let (store, set) = (Arc::clone(&self.context.storage.volumes), self.saved.volumes.clone());
        let (cgroups, instance) = (self.cgroups(), self.saved.instance.clone());
        let class = self.saved.runtime_class();
        let container_pid =
            self.saved.root_process().filter(|_| class == RuntimeClass::Container).map(|first| first.pid);
        let has_cgroup = class != RuntimeClass::Process;
        let (volumes, folder) = (self.volume_limits(), self.folder.clone());
        let measurement = spawn_blocking(move || {
            let image =
                set.as_ref().map(|set| store.image_of(set)).filter(|image| image.size_bytes().is_some());
            let space = image.as_ref().and_then(|image| DiskSpace::of(&image.folder).ok());
            let own_image = ephemeral::image(&folder);
            let shortages = Shortages {
                has_full_volumes: space
                    .is_some_and(|space| space.free_bytes < space.total_bytes / 100 * (100 - FULL_PERCENT)),
                lacks_reservation: set.is_some_and(|set| store.reallocate(&set).is_err()),
                has_read_only_volumes: image.is_some_and(|image| image.has_failed()),
                has_read_only_files: own_image.has_failed(),
                has_restored_dump: volumes
                    .iter()
                    .any(|volume| volume.folder.join(RESTORED_DUMP_FOLDER).symlink_metadata().is_ok()),
                oom_kills: cgroups.oom_kills(&instance, container_pid),
            };
            (
                shortages,
                space.is_some() || own_image.exists(),
                DiskPressure::at(&folder) != DiskPressure::None,
            )
        });
        let (shortages, has_image, has_disk_pressure) = measurement.await.unwrap_or_default();
        let Shortages { has_read_only_volumes, lacks_reservation, has_read_only_files, oom_kills, .. } =
            shortages;
        let repeats =
            has_image || shortages.has_restored_dump || (has_cgroup && self.program.process.is_some());
        self.inputs.resource_check = repeats.then(|| Instant::now() + INTERVAL);
        // Below the reserve, its files could not be retained.
        let repairs_files = has_read_only_files && !has_disk_pressure && !self.saved.is_job;
        if ((has_read_only_volumes && !lacks_reservation) || repairs_files) && self.program.process.is_some()
        {
            let what = if repairs_files { "files" } else { "volumes" };
            let cause = format!("stopped, because an error of the host's disk has made its {what} read-only");
            self.tasks.spawn(async { Event::Restart(cause) });
        }
        let previous = std::mem::replace(&mut self.inputs.shortages, shortages);
        if let Some(warning) = shortages.oom_warning().filter(|_| oom_kills > previous.oom_kills) {
            self.append_output(format!("atoll: {warning}\n")).await;
        }
        if previous != shortages {
            self.report().await;
        }
    }
}
