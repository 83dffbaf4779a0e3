//! Answers control's questions about volumes and their backups.

use super::HostView;
use crate::backups::hook;
use crate::sandbox::vm::GUEST_BUSYBOX;
use crate::streams::ExecTarget;
use crate::supervisor::State;
use crate::volumes;
use atoll_backup::{Annotations, DumpState};
use atoll_wire::node::{BackUpVolumes, HostVolumes, KeptBackup, RestoreVolumes};
use std::fmt::Display;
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
        let (folder, volumes) = (self.volumes.folder_of(&set), Arc::clone(&self.volumes));
        let _not_moved = self.volume_streams.exclude_moves(&set).await;
        let (has_backups, latest) = (question.has_backups, question.latest.clone().unwrap_or_default());
        blocking({
            let (volumes, set, latest) = (Arc::clone(&volumes), set.clone(), latest.clone());
            move || volumes.check_generation(&set, &latest)
        })
        .await?;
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
        let exclude = question.exclude.clone();
        let check = blocking(move || {
            volumes.check_for_backup(&set, has_backups, &exclude).map(|empty_volumes| Annotations {
                generation: volumes.next_generation(&set, &latest),
                dump,
                empty_volumes,
            })
        });
        self.backups.clone().back_up(folder, question, check).await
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

    /// Has a microVM write its memory-mapped files, which the host does not see until then.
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

async fn blocking<T: Send + 'static, E: Display + Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, String> {
    let done = tokio::task::spawn_blocking(work).await.map_err(|cause| cause.to_string())?;
    done.map_err(|error| error.to_string())
}
