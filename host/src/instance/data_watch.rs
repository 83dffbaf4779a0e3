//! Looks again and again for data that a running program keeps outside its volumes.

use super::Instance;
use crate::disk::ephemeral_data::EphemeralData;
use std::time::Duration;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep};

/// The pause between two searches doubles from the first of these to the second.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The longest pause is at least this many times as long as a search.
const PAUSE_FACTOR: u32 = 2_000;
/// An engine reports a start after the container has begun to write.
const CONTAINER_START_MS: u64 = 10_000;

/// The search for one run of a program. It ends with the first result, or when it is dropped.
#[derive(Debug, Default)]
pub(super) struct DataWatch {
    pub search: JoinSet<EphemeralData>,
    pub found: Option<EphemeralData>,
}

impl Instance {
    /// `start_ms` is the time of the program's start.
    pub(super) fn watch_data(&mut self, start_ms: u64) {
        self.inputs.data = DataWatch::default();
        let (folders, since_ms) = match () {
            () if self.saved.is_job || self.program.process.is_none() => return,
            () if self.has_image() => {
                (self.saved.container_folders.clone(), start_ms.saturating_sub(CONTAINER_START_MS))
            }
            () if self.saved.spec.bundle.is_some() => (vec![self.working_dir()], start_ms),
            // A folder of the host's own stays.
            () => return,
        };
        let mount_points = self.mount_points();
        self.inputs.data.search.spawn(async move {
            let mut pause = PAUSE_MIN;
            loop {
                sleep(pause).await;
                if let Some(path) = mount_points.replaced_link() {
                    return EphemeralData::in_place_of_link(path);
                }
                let (folders, start) = (folders.clone(), Instant::now());
                let search = move || folders.iter().find_map(|folder| EphemeralData::find(folder, since_ms));
                if let Ok(Some(data)) = spawn_blocking(search).await {
                    return data;
                }
                pause = (pause * 2).min(PAUSE_MAX.max(start.elapsed() * PAUSE_FACTOR));
            }
        });
    }

    /// The log keeps the warning after the data is gone.
    pub(super) async fn report_data(&mut self, data: EphemeralData) {
        self.append_output(format!("atoll: {}\n", data.warning())).await;
        self.inputs.data.found = Some(data);
        self.report().await;
    }
}
