//! Gets an instance its volumes: checks that their data is there, waits for the previous instance, and gives them back.

use super::Instance;
use crate::backups::dump_folder;
use crate::supervisor::{Event, View};
use crate::volumes::generation::RollbackGuard;
use crate::volumes::images::FolderId;
use crate::volumes::{Claim, VolumeAccess, VolumeError, VolumeLock, Volumes};
use atoll_bundle_replica::ProgressReporter;
use atoll_wire::node::LatestBackup;
use atoll_wire::record::instance::Volumes as VolumeState;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// How often to look for missing data: its disk may be mounted late, or an operator may copy it back.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The steps by which one start of the program gets its volumes.
pub(super) struct MountProgress {
    volumes: Arc<Volumes>,
    guard: RollbackGuard,
    claim: Claim,
    /// Whether the instance has the volumes from an earlier start.
    is_held: bool,
    state: watch::Sender<VolumeState>,
}

impl MountProgress {
    /// Waits until the volumes' data is on this host, or on its way. Returns whether it can be used.
    pub(super) async fn find(&self, say: &ProgressReporter) -> Result<bool, String> {
        self.repair()
            .await
            .map_err(|cause| format!("its volumes are read-only, and can't be mounted again: {cause}"))?;
        self.provide(say, self.guard.latest_backup(&self.claim, false).await).await
    }

    /// Mounts an image again that an I/O error has made read-only, unless another instance has it.
    async fn repair(&self) -> io::Result<()> {
        let (volumes, set) = (Arc::clone(&self.volumes), self.claim.set.clone());
        let image = volumes.image_of(&set);
        if !tokio::task::spawn_blocking(move || image.has_failed()).await? {
            return Ok(());
        }
        let lock = volumes.try_hold(&set);
        if lock.is_none() && !self.is_held {
            return Ok(());
        }
        volumes.sharing.recall(&set).await;
        tokio::task::spawn_blocking(move || {
            let _lock = lock;
            volumes.remount(&set)
        })
        .await?
    }

    async fn provide(&self, say: &ProgressReporter, mut latest: LatestBackup) -> Result<bool, String> {
        let is_usable = loop {
            let (volumes, claim) = (Arc::clone(&self.volumes), self.claim.clone());
            let provide = move || {
                volumes.provide(&claim).and_then(|()| volumes.check_generation(&claim.set, &latest)).inspect(
                    |_| {
                        // A program must start on a full disk too.
                        let _is_not_noted = volumes.note_emptied(&claim.set).is_err();
                    },
                )
            };
            let provided = tokio::task::spawn_blocking(provide).await;
            match provided.map_err(|cause| cause.to_string())? {
                Ok(()) => break true,
                Err(VolumeError::Moving) => break false,
                Err(error @ VolumeError::Missing { .. }) => {
                    self.enter(VolumeState::Missing, say, error.to_string())
                }
                Err(error @ VolumeError::Outdated { .. }) => {
                    self.enter(VolumeState::Outdated, say, error.to_string())
                }
                Err(error) => return Err(error.to_string()),
            }
            tokio::time::sleep(LOOK_EVERY).await;
            latest = self.guard.latest_backup(&self.claim, true).await;
        };
        if matches!(*self.state.borrow(), VolumeState::Missing | VolumeState::Outdated) {
            self.enter(first_state(self.is_held), say, String::new());
        }
        Ok(is_usable)
    }

    pub(super) fn folder_id(&self) -> Option<FolderId> {
        self.volumes.folder_id(&self.claim.set)
    }

    pub(super) fn image_bytes(&self) -> Option<u64> {
        self.volumes.image_of(&self.claim.set).size_bytes()
    }

    /// Takes the volumes if neither an instance nor a move has them.
    pub(super) fn try_lock(&self) -> Option<VolumeLock> {
        self.volumes.try_hold(&self.claim.set).filter(|_| !self.is_moving())
    }

    pub(super) fn is_moving(&self) -> bool {
        self.volumes.is_moving(&self.claim.set)
    }

    /// Waits until the previous instance has ended. Returns the lock, unless the instance has it already.
    pub(super) async fn lock(&self, say: &ProgressReporter) -> Result<Option<VolumeLock>, String> {
        if self.is_held {
            return Ok(None);
        }
        let mut custody_changes = self.volumes.custody_changes.subscribe();
        loop {
            let lock = match self.volumes.try_hold(&self.claim.set) {
                Some(lock) => lock,
                None => {
                    self.report_prepared(
                        say,
                        "it is ready, and waits for the previous instance to give up the volumes",
                    );
                    self.volumes.hold(&self.claim.set).await
                }
            };
            // Only what is found under the lock stays as it is. Requests wait now, so control is not asked again.
            if self.provide(say, LatestBackup::default()).await? {
                self.enter(VolumeState::Mounted, say, String::new());
                return Ok(Some(lock));
            }
            drop(lock);
            self.enter(
                VolumeState::Prepared,
                say,
                format!("it is ready, and waits: {}", VolumeError::Moving),
            );
            let _changed = tokio::time::timeout(LOOK_EVERY, custody_changes.changed()).await;
        }
    }

    /// Lets control stop the previous instance.
    pub(super) fn report_prepared(&self, say: &ProgressReporter, detail: &str) {
        self.enter(VolumeState::Prepared, say, detail.to_owned());
    }

    fn enter(&self, state: VolumeState, say: &ProgressReporter, detail: String) {
        self.state.send_if_modified(|before| std::mem::replace(before, state) != state);
        say.send_if_modified(|before| std::mem::replace(before, detail.clone()) != detail);
    }
}

const fn first_state(is_held: bool) -> VolumeState {
    if is_held { VolumeState::Mounted } else { VolumeState::Preparing }
}

impl Instance {
    /// The steps that get the volumes, and their progress; `None` if the instance has none that outlive it.
    pub(super) fn mounting(&self) -> Option<(MountProgress, watch::Receiver<VolumeState>)> {
        let claim = Claim {
            set: self.saved.volumes.clone()?,
            cluster: self.saved.cluster.clone(),
            volumes: self.saved.spec.volumes.clone(),
            is_new: self.saved.has_new_volumes,
            access: VolumeAccess::of(&self.saved.spec),
        };
        let is_held = self.inputs.volumes.is_some();
        let (state, progress) = watch::channel(first_state(is_held));
        Some((
            MountProgress {
                volumes: Arc::clone(&self.context.storage.volumes),
                guard: self.context.storage.rollback_guard.clone(),
                claim,
                is_held,
                state,
            },
            progress,
        ))
    }

    /// Whether the program can't start because the data of its volumes is not on this host.
    pub(super) fn lacks_volumes(&self) -> bool {
        matches!(self.volume_progress(), Some(VolumeState::Missing | VolumeState::Outdated))
    }

    /// Stops a program whose volumes turn out to be outdated. It may have started while control was away.
    pub(super) fn watch_volume_generation(&mut self) {
        let Some(set) = self.saved.volumes.clone().filter(|_| self.program.process.is_some()) else { return };
        let (guard, cluster) = (self.context.storage.rollback_guard.clone(), self.saved.cluster.clone());
        let stop = CancellationToken::new();
        self.program.volume_watch = Some(stop.clone().drop_guard());
        self.tasks.spawn(async move {
            let error = stop.run_until_cancelled(guard.outdated(&cluster, &set)).await;
            error.map_or(Event::Tick, |error| Event::Restart(format!("stopped, because {error}")))
        });
    }

    /// What control is told about the volumes.
    pub(super) fn volume_state(&self, view: &View) -> VolumeState {
        match self.volume_progress() {
            _ if self.saved.volumes.is_none() => VolumeState::Unreported,
            // Control would stop the previous instance before requests can wait here.
            Some(VolumeState::Prepared) if self.supervisor.takes_over() && !view.holding => {
                VolumeState::Preparing
            }
            Some(state) => state,
            None => first_state(self.inputs.volumes.is_some()),
        }
    }

    /// Finds out whether its program runs on trial. If so, the sidecar holds requests, and no service shares the volumes.
    pub(super) fn begin_volume_trial(&mut self) {
        let volumes = &self.context.storage.volumes;
        self.inputs.is_on_trial = self.saved.volumes.as_ref().is_some_and(|set| volumes.begin_trial(set));
        self.tell_sidecar();
    }

    /// Notes on the disk that a move can't be undone any more, before the first request reaches the program.
    pub(super) async fn end_volume_trial(&mut self) {
        let serves = self.inputs.is_on_trial && self.supervisor.is_ready();
        let Some(set) = self.saved.volumes.clone().filter(|_| serves) else { return };
        let volumes = Arc::clone(&self.context.storage.volumes);
        match tokio::task::spawn_blocking(move || volumes.end_trial(&set)).await {
            Ok(Err(error)) => {
                tracing::warn!(instance = %self.saved.instance, %error, "volumes stay on trial")
            }
            _ => {
                self.inputs.is_on_trial = false;
                self.tell_sidecar();
                self.offer_volumes();
            }
        }
    }

    /// Only a preview's scrub command is a job with volumes. A dump in those still has the real app's data.
    pub(super) async fn remove_unscrubbed_dump(&mut self) -> io::Result<()> {
        let Some(set) = self.saved.volumes.as_ref().filter(|_| self.saved.is_job) else { return Ok(()) };
        let folder = self.context.storage.volumes.folder_of(set);
        if tokio::task::spawn_blocking(move || dump_folder::remove_restored(&folder)).await?? {
            self.append_output(
                "atoll: the restored dump is removed, since it has the real app's data\n".to_owned(),
            )
            .await;
        }
        Ok(())
    }

    /// Gives up the volumes as soon as the program has ended for good, so that its successor does not wait for control.
    pub(super) async fn release_volumes(&mut self) {
        let is_idle = self.program.process.is_none() && self.inputs.preparing.is_none();
        self.inputs.lease.take_if(|_| is_idle);
        if self.lacks_volumes() {
            self.revoke_leases();
        }
        if !is_idle || !self.supervisor.is_draining() || self.inputs.volumes.is_none() {
            return;
        }
        // A container may have outlived its carrier.
        self.context.remove_container(&self.saved).await;
        self.revoke_leases_without_successor();
        self.inputs.volumes = None;
    }
}
