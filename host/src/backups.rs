//! Backs volumes up and restores them, when control asks for it. Control decides when, and where the files go.

pub(crate) mod dump_folder;
pub(crate) mod hook;
mod partial_dumps;
pub(crate) mod pause;

use crate::volumes::Volumes;
use crate::volumes::size::{self, SizeLimit};
use atoll_backup::{
    Annotations, ArchiveFolder, BackupError, ReadBack, RemoteRepository, Repository, Retention, WriterPause,
    in_background,
};
use atoll_model::{BackupSpec, ObjectId};
use atoll_process::clock::unix_ms;
use atoll_process::fair_share::FairSemaphore;
use atoll_wire::node::{ArchiveLog, BackUpVolumes, KeptBackup, RestoreVolumes};
use std::path::PathBuf;
use std::sync::Arc;
use tonic::transport::Channel;

/// Makes one backup at a time, and restores one at a time. Clones share the limit.
#[derive(Debug, Clone)]
pub(crate) struct Backups {
    node_plane: Channel,
    volume_bytes_max: Option<u64>,
    backing_up: FairSemaphore,
    restoring: FairSemaphore,
    archiving: FairSemaphore,
}

impl Backups {
    pub(crate) fn new(node_plane: Channel, volume_bytes_max: Option<u64>) -> Self {
        Self {
            node_plane,
            volume_bytes_max,
            backing_up: FairSemaphore::new("backups", 1),
            restoring: FairSemaphore::new("restores", 1),
            archiving: FairSemaphore::new("log-archives", 4),
        }
    }

    /// Backs up the volumes in `folder`. `check` says whether they are fit for a backup, and returns its annotations.
    /// `archive` has the log that continues the backup, from that time on. The backup ends soon after this future is dropped.
    pub(crate) async fn back_up(
        self,
        folder: PathBuf,
        question: BackUpVolumes,
        archive: Option<(ArchiveFolder, u64)>,
        pause: WriterPause,
        check: impl Future<Output = Result<Annotations, String>>,
    ) -> Result<Vec<KeptBackup>, String> {
        let keep = usize::try_from(question.keep).unwrap_or(usize::MAX);
        // With a dump, a warning about the files beside it says nothing about the backup's worth.
        let retention =
            Retention { unmarked: !BackupSpec::may_dump(&question.before), ..Retention::last(keep) };
        let _place = self.backing_up.acquire(&question.org).await;
        let annotations = check.await?;
        let read_back = if question.read_back_all { ReadBack::All } else { ReadBack::Sample };
        let kept = self.work(question.ticket, question.password, move |repository| {
            let kept = repository.back_up_annotated(
                &folder,
                &annotations,
                &question.exclude,
                retention,
                read_back,
                Some(&pause),
            )?;
            if let Some(((archive, from_ms), newest)) = archive.as_ref().zip(kept.last()) {
                repository.link_log(archive, *from_ms, newest)?;
            }
            if question.has_archive {
                repository.prune_log(&kept)?;
            }
            Ok(kept)
        });
        let kept = kept.await?.into_iter().map(|kept| KeptBackup {
            id: kept.id,
            at_ms: kept.at_ms,
            files: kept.files,
            bytes: kept.bytes,
            added_bytes: kept.added_bytes,
            follows_repair: kept.follows_repair,
            warning: kept.warning,
            generation: kept.generation,
        });
        Ok(kept.collect())
    }

    /// Moves a log's files to the storage, also while a backup runs. Returns the bytes that this has added there.
    pub(crate) async fn archive_log(
        self,
        folder: ArchiveFolder,
        question: ArchiveLog,
    ) -> Result<u64, String> {
        let _place = self.archiving.acquire(&question.org).await;
        self.work(question.ticket, question.password, move |repository| {
            repository.archive_log(&folder, unix_ms())
        })
        .await
    }

    /// Writes the files of a backup into a set that no instance uses.
    pub(crate) async fn restore(
        self,
        volumes: Arc<Volumes>,
        set: ObjectId,
        question: RestoreVolumes,
    ) -> Result<(), String> {
        let folder = volumes.folder_of(&set);
        let _place = self.restoring.acquire(&question.org).await;
        let limits = Vec::from_iter(question.volume_sizes.iter().filter_map(|(name, size_bytes)| {
            Some(SizeLimit {
                name: Some(name.parse().ok()?),
                folder: folder.join(name),
                size_bytes: Some(*size_bytes).filter(|bytes| *bytes > 0),
                host_bytes: self.volume_bytes_max,
                has_slack: volumes.uses_images,
                includes_dump: true,
            })
        }));
        self.work(question.ticket, question.password, move |repository| {
            let attempt = |image_bytes| {
                let result = volumes.create_empty(&set, image_bytes);
                result.map_err(|cause| {
                    BackupError::Failed(format!("cannot create {}: {cause}", folder.display()))
                })?;
                repository.restore(&question.backup, &folder)?;
                if question.until_ms > 0 {
                    repository.restore_log(&folder, question.backup_ms, question.until_ms)?;
                }
                dump_folder::keep_restored(&folder)
                    .map_err(|cause| BackupError::Failed(format!("cannot rename the dump: {cause}")))?;
                if question.discard_dump {
                    dump_folder::remove_restored(&folder)
                        .map_err(|cause| BackupError::Failed(format!("cannot remove the dump: {cause}")))?;
                }
                if volumes.image_of(&set).lacks_inodes() { Err(BackupError::DiskFull) } else { Ok(()) }
            };
            let result = match attempt(size::image_bytes(&limits)) {
                // Only the restored files tell whether they fit: their holes take no space.
                Err(BackupError::Full(..) | BackupError::DiskFull) if volumes.image_of(&set).exists() => {
                    attempt(None)
                }
                result => result,
            };
            let result = result.and_then(|()| check_fit(limits, volumes.image_of(&set).size_bytes()));
            // A part of a backup is of no use, and may have filled the disk. Control has any rest removed.
            result.inspect_err(|_| drop(volumes.clear(&set)))
        })
        .await
    }

    /// Reads a repository back. It takes a backup's turn, so that no restore waits for it.
    pub(crate) async fn verify(self, question: RestoreVolumes) -> Result<(), String> {
        let _place = self.backing_up.acquire(&question.org).await;
        self.work(question.ticket, question.password, move |repository| {
            repository.verify(&question.backup)?;
            if question.has_archive { repository.verify_log() } else { Ok(()) }
        })
        .await
    }

    async fn work<T: Send + 'static>(
        &self,
        ticket: u64,
        password: String,
        work: impl FnOnce(Repository) -> Result<T, BackupError> + Send + 'static,
    ) -> Result<T, String> {
        let node_plane = self.node_plane.clone();
        in_background(move |runtime, stop| {
            work(Repository {
                storage: Arc::new(RemoteRepository::new(node_plane, ticket, runtime, stop)),
                password,
            })
        })
        .await
    }
}

/// Checks that the service's volumes get the restored data, and can hold it, before its instance is stopped for them.
fn check_fit(volumes: Vec<SizeLimit>, image_bytes: Option<u64>) -> Result<(), BackupError> {
    if let Some(first) = volumes
        .iter()
        .find_map(|one| one.name.as_ref())
        .filter(|_| volumes.iter().all(|one| !one.folder.exists()))
    {
        return Err(BackupError::Failed(format!(
            "the backup has no volume `{first}`, so the service would start empty: deploy it with the volume's former name"
        )));
    }
    let full = size::unenforced(volumes, image_bytes).iter().find_map(|one| one.room().err());
    full.map_or(Ok(()), |full| {
        Err(BackupError::Failed(format!(
            "with the backup's data, {full}. Then repeat the restore, for which that deploy may wait"
        )))
    })
}
