//! Gives a new volume the files that the previous instance has written at its path (decision 123).
//!
//! The previous instance stops first, and its files are [retained](crate::disk::retention). A marker beside the volume
//! names both instances until the copy is complete, since an image's files or a part of the copy make it look used.

use super::volumes::MountProgress;
use super::{HostContext, Instance};
use crate::disk::ephemeral_data::with_journals;
use crate::disk::writable::measure;
use crate::state::InstanceRecord;
use crate::supervisor::State;
use atoll_bundle::is_database_file;
use atoll_bundle_replica::ProgressReporter;
use atoll_model::size::format_size;
use atoll_model::{InstanceId, Volume};
use atoll_process::files::write_atomic;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError};
use std::time::Duration;
use tokio::task::spawn_blocking;

const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// The volumes of an instance that may get files of a previous one.
#[derive(Clone)]
pub(super) struct Adoption {
    context: Arc<HostContext>,
    successor: InstanceRecord,
    /// Each with its folder on the host.
    volumes: Vec<(Volume, PathBuf)>,
}

impl Instance {
    pub(super) fn adoption(&self) -> Option<Adoption> {
        let volumes =
            self.saved.spec.volumes.iter().map(|volume| (volume.clone(), self.volume_folder(volume)));
        self.saved.adopts_files.then(|| Adoption {
            context: Arc::clone(&self.context),
            successor: self.saved.clone(),
            volumes: volumes.collect(),
        })
    }

    /// The paths at which other instances of its service on this host have volumes that it lacks.
    pub(super) fn claimed_paths(&self) -> Vec<String> {
        let board = self.context.reporting.board.lock().unwrap_or_else(PoisonError::into_inner);
        let records = board.values().map(|shown| &shown.saved);
        let paths = records.flat_map(|other| {
            other.spec.volumes.iter().filter_map(|volume| claimed_path(other, volume, &self.saved))
        });
        paths.flat_map(|path| with_journals(&path, is_database_file(&path))).collect()
    }
}

/// The path of a successor's volume, if the previous instance has its own files there.
fn claimed_path(successor: &InstanceRecord, volume: &Volume, previous: &InstanceRecord) -> Option<String> {
    let path_of = |volume: &Volume| match previous.spec.image {
        Some(_) => Some(volume.path_in_container()),
        None => volume.path_in_app().map(str::to_owned),
    };
    let follows = successor.adopts_files
        && previous.cluster == successor.cluster
        && previous.instance != successor.instance
        && previous.spec.image.is_some() == successor.spec.image.is_some()
        && (previous.volumes.is_none() || previous.volumes == successor.volumes);
    let path = path_of(volume).filter(|_| follows)?;
    let is_mounted = |own: Volume| path_of(&own).is_some_and(|own| Path::new(&path).starts_with(own));
    (!previous.spec.mounted_volumes().any(is_mounted)).then_some(path)
}

fn marker_of(volume: &Path) -> PathBuf {
    volume.with_file_name(format!(".{}.adoption", volume.file_name().unwrap_or_default().to_string_lossy()))
}

impl Adoption {
    /// Marks the unused volumes at whose path a running instance has written. Fails while that one still serves, if its
    /// files would not fit.
    pub(super) async fn plan(&self) -> Result<(), String> {
        self.for_each(|adoption, volume, folder| adoption.mark(volume, folder)).await
    }

    fn mark(&self, volume: &Volume, folder: &Path) -> io::Result<()> {
        if !marker_of(folder).exists() && folder.read_dir()?.next().is_some() {
            return Ok(());
        }
        for previous in self.context.running_instances() {
            let Some((path, since_ms)) =
                claimed_path(&self.successor, volume, &previous).zip(previous.files_since_ms)
            else {
                continue;
            };
            let (folders, is_file) = (self.context.writable_folders(&previous), is_database_file(&path));
            let usage = measure(&folders, path.as_ref())?;
            let is_written =
                |path: &String| measure(&folders, path.as_ref()).is_ok_and(|one| one.modified_ms >= since_ms);
            if usage.modified_ms < since_ms && !with_journals(&path, is_file)[1..].iter().any(is_written) {
                continue;
            }
            if usage.has_folder == is_file {
                return Err(io::Error::other(format!(
                    "`{path}` must be a folder, or outside a container a file that ends in .db, .sqlite or .sqlite3"
                )));
            }
            if volume.size_bytes.is_some_and(|size| size < usage.bytes) {
                return Err(io::Error::other(format!(
                    "they take {}: raise its `size`",
                    format_size(usage.bytes)
                )));
            }
            // The archive, and the copy in the volume.
            self.context.storage.retention.check_room(usage.bytes.saturating_mul(2))?;
            let marker = format!("{} {} {path}", self.successor.instance, previous.instance);
            return write_atomic(&marker_of(folder), marker.as_bytes(), 0o600);
        }
        Ok(())
    }

    /// The instance and the path whose files a volume is to get. A marker of an earlier deploy names none.
    fn source(&self, folder: &Path) -> Option<(InstanceId, String)> {
        let marker = fs::read_to_string(marker_of(folder)).ok()?;
        let (previous, path) =
            marker.strip_prefix(self.successor.instance.as_str())?.trim_start().split_once(' ')?;
        Some((previous.parse().ok()?, path.to_owned()))
    }

    /// Waits until those instances have stopped for good, which control orders once this one is prepared.
    pub(super) async fn await_previous(&self, mounting: &MountProgress, say: &ProgressReporter) {
        let has_stopped = |instance: &InstanceId| {
            let board = self.context.reporting.board.lock().unwrap_or_else(PoisonError::into_inner);
            board.get(instance).is_none_or(|shown| {
                matches!(shown.view.state, State::Draining | State::Stopped)
                    && shown.saved.files_since_ms.is_none()
            })
        };
        for (previous, _) in self.volumes.iter().filter_map(|(_, folder)| self.source(folder)) {
            while !has_stopped(&previous) {
                mounting
                    .report_prepared(say, "it is ready, and waits for the files of the previous instance");
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Fills the marked volumes, which this instance has locked.
    pub(super) async fn finish(&self) -> Result<(), String> {
        self.for_each(|adoption, _, folder| {
            if let Some((previous, path)) = adoption.source(folder) {
                if !adoption.context.storage.retention.adopt(&previous, &path, folder)? {
                    return Err(io::Error::other(format!("they are gone; `atoll logs {previous}` says why")));
                }
                crate::sandbox::is_shared(folder);
            }
            match fs::remove_file(marker_of(folder)) {
                Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(()),
                // After a power cut, the marker would have the copy repeated over newer data.
                removed => removed.and_then(|()| fs::File::open(folder.join(".."))?.sync_all()),
            }
        })
        .await
    }

    async fn for_each(&self, step: fn(&Self, &Volume, &Path) -> io::Result<()>) -> Result<(), String> {
        let adoption = self.clone();
        let steps = move || {
            adoption.volumes.iter().try_for_each(|(volume, folder)| {
                step(&adoption, volume, folder).map_err(|cause| {
                    format!(
                        "the volume `{}` can't get the files of the previous instance: {cause}",
                        volume.name
                    )
                })
            })
        };
        spawn_blocking(steps).await.map_err(|cause| cause.to_string())?
    }
}
