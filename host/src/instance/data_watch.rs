//! Looks again and again for data that a program keeps outside its volumes, and retains that when the program ends.

use super::Instance;
use crate::disk::ephemeral::{self, EphemeralStorage};
use crate::disk::ephemeral_data::{EphemeralData, FINAL_ENTRIES_MAX, WrittenFiles};
use crate::disk::image::{DiskImage, Provisioning};
use crate::disk::retention::{Retention, RetentionRequest};
use crate::disk::writable::measure;
use std::time::Duration;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep};

/// The pause between two searches doubles from the first of these to the second.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The longest pause is at least this many times as long as a search.
const PAUSE_FACTOR: u32 = 2_000;
/// Maximum findings that are reported: the instance's record is small.
const REPORTED_MAX: usize = 4;

/// The search for one run of a program. It ends when it is dropped.
#[derive(Debug, Default)]
pub(super) struct DataWatch {
    /// Ends with the next finding.
    pub search: JoinSet<EphemeralData>,
    pub found: Vec<EphemeralData>,
    is_draining: bool,
}

/// The last search of a run that has ended, and the copy of what it finds.
pub(super) struct FinalSearch {
    retention: Retention,
    request: RetentionRequest,
    found: Vec<EphemeralData>,
    image: DiskImage,
}

impl FinalSearch {
    /// Returns the lines for the program's output. Blocks.
    pub(super) fn run(mut self) -> Vec<String> {
        // After an error, only a new mount makes its files readable again. Nothing has mounted it since a reboot.
        let _is_read_as_it_is = self.image.has_failed() && self.image.unmount().is_err();
        if self.image.exists()
            && let Err(cause) = self.image.mount(Provisioning::Thin)
        {
            return vec![format!(
                "what it wrote outside its volumes is lost, because its disk image can't be read: {cause}"
            )];
        }
        let RetentionRequest { folders, started_ms, data_paths, .. } = &mut self.request;
        data_paths.retain(|path| {
            measure(folders, path.as_ref()).is_ok_and(|usage| usage.modified_ms >= *started_ms)
        });
        let files = WrittenFiles::search(&self.request.folders, self.request.started_ms, FINAL_ENTRIES_MAX);
        self.request.is_partial = files.is_partial;
        self.found.extend(files.data);
        self.request.other_files = files.others;
        self.request.data_paths.extend(self.found.iter().flat_map(EphemeralData::paths));
        self.retention.retain(&self.request)
    }
}

impl Instance {
    /// `start_ms` is the time before the program's start. An adopted program keeps the one that was saved.
    pub(super) fn watch_data(&mut self, start_ms: u64) {
        self.inputs.data = DataWatch::default();
        self.supervisor.set_has_ephemeral_data(false);
        // A folder of the host's own stays.
        let loses_files = self.has_image() || self.saved.spec.bundle.is_some();
        if loses_files && !self.saved.is_job && self.program.process.is_some() {
            self.saved.files_since_ms.get_or_insert(start_ms);
            self.search_data();
        }
    }

    /// Looks at once when the instance begins to drain, so that its deploy hears of the latest writes.
    pub(super) fn search_data_at_drain(&mut self) {
        if self.supervisor.is_draining() && !std::mem::replace(&mut self.inputs.data.is_draining, true) {
            self.inputs.data.search = JoinSet::new();
            self.search_data();
        }
    }

    fn search_data(&mut self) {
        let known = self.inputs.data.found.clone();
        let Some(since_ms) = self.saved.files_since_ms.filter(|_| known.len() < REPORTED_MAX) else { return };
        let (folders, mount_points) = (self.context.writable_folders(&self.saved), self.mount_points());
        let mut pause = if self.inputs.data.is_draining { Duration::ZERO } else { PAUSE_MIN };
        self.inputs.data.search.spawn(async move {
            loop {
                sleep(pause).await;
                let (folders, start) = (folders.clone(), Instant::now());
                let found = spawn_blocking(move || EphemeralData::find(&folders, since_ms)).await;
                let link = mount_points.replaced_link().map(EphemeralData::in_place_of_link);
                let mut all = link.into_iter().chain(found.unwrap_or_default());
                if let Some(data) = all.find(|data| !known.iter().any(|known| known.contains(&data.path))) {
                    return data;
                }
                pause = (pause * 2).clamp(PAUSE_MIN, PAUSE_MAX.max(start.elapsed() * PAUSE_FACTOR));
            }
        });
    }

    /// The log keeps the warning after the data is gone.
    pub(super) async fn report_data(&mut self, data: EphemeralData) {
        self.append_output(format!("atoll: {}\n", data.warning())).await;
        self.inputs.data.found.push(data);
        // COMPAT(3a0bc0ae): with `manifest = 1`, it sleeps nevertheless.
        self.supervisor.set_has_ephemeral_data(self.saved.spec.network_identity);
        self.search_data();
        self.report().await;
    }

    /// Ends the watch of a program that has ended; `None` if it has no files to look at.
    pub(super) fn final_search(&mut self) -> Option<FinalSearch> {
        let request = RetentionRequest {
            started_ms: self.saved.files_since_ms.take()?,
            cluster: self.saved.cluster.clone(),
            instance: self.saved.instance.clone(),
            folders: self.context.writable_folders(&self.saved),
            temporary: EphemeralStorage::new(&self.folder, &self.saved).temporary(),
            claimed_paths: self.claimed_paths(),
            // An image declares these as `VOLUME`, whatever their files look like.
            data_paths: self.saved.ephemeral_paths.clone(),
            other_files: Vec::new(),
            is_partial: false,
            is_eviction: self.context.storage.disk.is_evicting(&self.saved.instance),
        };
        let found = std::mem::take(&mut self.inputs.data).found;
        Some(FinalSearch {
            retention: self.context.storage.retention.clone(),
            request,
            found,
            image: ephemeral::image(&self.folder),
        })
    }

    /// Retains the files of a program that has ended while the host was away.
    pub(super) async fn retain_abandoned_data(&mut self) {
        if self.program.process.is_none()
            && let Some(search) = self.final_search()
        {
            self.note_retention(spawn_blocking(|| search.run()).await.unwrap_or_default()).await;
        }
    }

    pub(super) async fn note_retention(&mut self, lines: Vec<String>) {
        for line in lines {
            self.append_output(format!("atoll: {line}\n")).await;
        }
    }
}
