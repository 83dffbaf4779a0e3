//! Answers control's questions about volumes and their backups.

use super::HostView;
use crate::backups::hook;
use crate::backups::pause::Pause;
use crate::family::ProcessFamily;
use crate::instance::InstanceSnapshot;
use crate::procfs::is_alive;
use crate::program::INSTANCE_VARIABLE;
use crate::sandbox::vm::GUEST_BUSYBOX;
use crate::streams::ExecTarget;
use crate::supervisor::State;
use crate::volumes;
use atoll_backup::{Annotations, ArchiveFolder, DumpState, WriterPause};
use atoll_model::{BackupSpec, ObjectId};
use atoll_process::clock::unix_ms;
use atoll_wire::node::{ArchiveAnswer, ArchiveLog, BackUpVolumes, HostVolumes, KeptBackup, RestoreVolumes};
use std::fmt::Display;
use std::io;
use std::path::Path;
use std::sync::{Arc, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const START_TIMEOUT: Duration = Duration::from_secs(60);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(300);
const START_POLL_INTERVAL: Duration = Duration::from_millis(250);

impl HostView {
    /// Backs up an instance's volumes. Returns the backups that are kept. The error is for the app's developer.
    pub async fn back_up_volumes(&self, question: BackUpVolumes) -> Result<Vec<KeptBackup>, String> {
        let set = volumes::id(&question.set)?;
        let removal = self.volumes.removal_of(&set);
        let backup = removal.run_until_cancelled(Box::pin(self.back_up_set(set, question))).await;
        backup.unwrap_or_else(|| Err("the volumes were removed meanwhile".to_owned()))
    }

    async fn back_up_set(
        &self,
        set: ObjectId,
        mut question: BackUpVolumes,
    ) -> Result<Vec<KeptBackup>, String> {
        let (folder, volumes) = (self.volumes.folder_of(&set), Arc::clone(&self.volumes));
        let _not_moved = self.volume_streams.exclude_moves(&set).await;
        let (has_backups, latest) = (question.has_backups, question.latest.clone().unwrap_or_default());
        blocking({
            let (volumes, set, latest) = (Arc::clone(&volumes), set.clone(), latest.clone());
            move || volumes.check_generation(&set, &latest)
        })
        .await?;
        let earlier = open_archive(&folder, &question.archive).await?;
        let start = (
            unix_ms(),
            blocking(move || Ok::<_, String>(earlier.and_then(|archive| archive.position()))).await?,
        );
        // Outside of the backup's turn: a dump that waits for a lock must not hold up the backups of others.
        let instance = self.dumping_instance(&question).await?;
        let is_skipped = instance.is_none() && !question.before.is_empty();
        let dump_folder = match instance {
            Some(instance) => {
                let _is_no_growth = self.disk.begin_dump(&set);
                let result =
                    hook::run(&self.streams, (&self.volumes, &set), instance, &question.before).await;
                result.map_err(|error| format!("the command `before`: {error}"))?
            }
            None => None,
        };
        dump_folder.iter().try_for_each(|dump| dump.check_included(&folder, &question.exclude))?;
        let dump = match &dump_folder {
            Some(_) => DumpState::InOwnFolder,
            None if is_skipped => DumpState::Skipped,
            None => DumpState::Unknown,
        };
        self.flush_guest(&question.instance).await?;
        let archive = open_archive(&folder, &question.archive).await?;
        let archive =
            blocking(move || archive.map(|archive| continue_archive(archive, start)).transpose()).await?;
        question.exclude.extend(Some(question.archive.clone()).filter(|path| !path.is_empty()));
        let exclude = question.exclude.clone();
        let pause_ms = question.max_pause_ms.unwrap_or(BackupSpec::MAX_PAUSE_MS_DEFAULT);
        let pause = self.writer_pause(set.clone(), Duration::from_millis(pause_ms));
        let check = blocking(move || {
            volumes.check_for_backup(&set, has_backups, &exclude).map(|empty_volumes| Annotations {
                generation: volumes.next_generation(&set, &latest),
                dump,
                empty_volumes,
            })
        });
        self.backups.clone().back_up(folder, question, archive, pause, check).await
    }

    /// Pauses the instances that write to a set at that time, and says so in their output.
    fn writer_pause(&self, set: ObjectId, duration_max: Duration) -> WriterPause {
        let (board, pauses) = (Arc::clone(&self.board), self.metrics.backup_pauses.clone());
        let begin = move || {
            let writer = |InstanceSnapshot { saved, log, pause_end, .. }: &InstanceSnapshot| {
                let writes = saved.volumes.as_ref() == Some(&set)
                    || (saved.shared_volumes.as_ref() == Some(&set)
                        && saved.spec.shared_volumes.iter().any(|volume| !volume.read_only));
                let root =
                    saved.root_process().filter(|root| writes && is_alive(root.pid, root.start_time))?;
                Some((
                    ProcessFamily::new(root.pid, INSTANCE_VARIABLE, saved.instance.as_str()),
                    (Arc::clone(log), pause_end.clone()),
                ))
            };
            let (families, instances): (Vec<_>, Vec<_>) =
                board.lock().unwrap_or_else(PoisonError::into_inner).values().filter_map(writer).unzip();
            if families.is_empty() {
                return Err(io::Error::other("the host sees no process of the service"));
            }
            pauses.inc();
            instances.iter().for_each(|(_, end)| end.set(std::time::Instant::now() + duration_max));
            let on_end = move |duration: Duration| {
                let line =
                    format!("atoll: paused for {} ms, for a backup's snapshot\n", duration.as_millis());
                for (log, end) in instances {
                    end.set(std::time::Instant::now());
                    let _disk_is_full = log.append(&line).is_err();
                }
            };
            match Pause::begin(&families, duration_max, on_end) {
                Ok(pause) => Ok(Box::new(pause) as _),
                Err(cause) => Err(io::Error::new(
                    cause.kind(),
                    format!("the service's processes can't be paused: {cause}"),
                )),
            }
        };
        WriterPause { duration_max, begin: Box::new(begin) }
    }

    /// Moves the files of `backup.archive` to the storage.
    pub async fn archive_log(&self, question: ArchiveLog) -> Result<ArchiveAnswer, String> {
        let (set, volumes) = (volumes::id(&question.set)?, Arc::clone(&self.volumes));
        let (folder, latest) = (volumes.folder_of(&set), question.latest.clone().unwrap_or_default());
        blocking(move || volumes.check_generation(&set, &latest)).await?;
        let archive = open_archive(&folder, &question.archive).await?;
        let archive =
            blocking(move || Ok::<_, String>(archive.filter(|archive| archive.position().is_some()))).await?;
        let Some(archive) = archive else { return Ok(ArchiveAnswer { added_bytes: 0, needs_backup: true }) };
        let added_bytes = self.backups.clone().archive_log(archive, question).await?;
        Ok(ArchiveAnswer { added_bytes, needs_backup: false })
    }

    /// The instance beside which `before` runs, if there is both.
    async fn dumping_instance(&self, question: &BackUpVolumes) -> Result<Option<ExecTarget>, String> {
        if question.before.is_empty() {
            return Ok(None);
        }
        if !question.instance.is_empty() {
            self.await_start(&question.instance).await;
        }
        match self.running(&question.instance) {
            // The backup would have an outdated copy in place of the excluded files.
            Err(_) if !question.exclude.is_empty() => {
                Err("the service does not run, and its backup needs what `before` writes".to_owned())
            }
            // Without a program, its files are at rest.
            instance => Ok(instance.ok()),
        }
    }

    /// Has a microVM write out its cache, which the host does not see until then.
    async fn flush_guest(&self, instance: &str) -> Result<(), String> {
        let context = self.running(instance).ok().map(|target| target.surroundings);
        let Some(context) = context.filter(|context| context.enclosure.has_vm()) else { return Ok(()) };
        let sync = self.streams.spawn(context, [GUEST_BUSYBOX, "sync"].map(str::to_owned).into()).await?;
        match tokio::time::timeout(FLUSH_TIMEOUT, sync.wait()).await {
            Ok((exit, _)) if exit.status == 0 => Ok(()),
            _ if self.running(instance).is_err() => Ok(()),
            _ => Err("its virtual machine did not write its cached data: see `atoll logs`".to_owned()),
        }
    }

    /// Waits for an instance that is about to run, as after a reboot: its files would not be at rest for long.
    async fn await_start(&self, instance: &str) {
        let is_starting = || {
            let board = self.board.lock().unwrap_or_else(PoisonError::into_inner);
            let view = board.iter().find(|(id, _)| id.as_str() == instance).map(|(_, shown)| &shown.view);
            view.is_none_or(|view| {
                let awaits_volumes = view.state == State::Unhealthy && view.pid == 0;
                view.holding || awaits_volumes || matches!(view.state, State::Starting | State::Exited)
            })
        };
        let deadline = Instant::now() + START_TIMEOUT;
        while is_starting() && Instant::now() < deadline {
            sleep(START_POLL_INTERVAL).await;
        }
    }

    /// Writes the files of a backup into new volumes.
    pub async fn restore_volumes(&self, question: RestoreVolumes) -> Result<(), String> {
        if question.verify_only {
            return self.backups.clone().verify(question).await;
        }
        let set = volumes::id(&question.set)?;
        let volumes = Arc::clone(&self.volumes);
        // If somebody gives them up meanwhile, their removal waits.
        let _held = self.volumes.hold(&set).await;
        self.backups.clone().restore(Arc::clone(&volumes), set.clone(), question).await?;
        blocking(move || volumes.identify_restored(&set)).await
    }

    /// Lists the volumes whose data is on this host.
    pub async fn list_volumes(&self) -> Result<Vec<HostVolumes>, String> {
        let volumes = Arc::clone(&self.volumes);
        blocking(move || volumes.list()).await
    }
}

async fn open_archive(volumes: &Path, path: &str) -> Result<Option<ArchiveFolder>, String> {
    if path.is_empty() {
        return Ok(None);
    }
    let (volumes, path) = (volumes.to_owned(), path.to_owned());
    blocking(move || ArchiveFolder::open(&volumes, &path).map_err(|cause| format!("`{path}`: {cause}"))).await
}

/// Returns the time from which a backup needs the archive, given its start and the archive's position then. A folder that
/// is new since begins there too, so that no earlier backup continues with it. Blocks.
fn continue_archive(
    archive: ArchiveFolder,
    (start_ms, earlier_ms): (u64, Option<u64>),
) -> io::Result<(ArchiveFolder, u64)> {
    match earlier_ms.filter(|_| archive.position().is_some()) {
        Some(from_ms) => Ok((archive, from_ms)),
        None => archive.set_position(start_ms).map(|()| (archive, start_ms)),
    }
}

async fn blocking<T: Send + 'static, E: Display + Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, String> {
    let done = tokio::task::spawn_blocking(work).await.map_err(|cause| cause.to_string())?;
    done.map_err(|error| error.to_string())
}
