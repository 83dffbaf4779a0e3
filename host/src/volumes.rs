//! The folders of instances that stay on the host when the instance is replaced. One instance has them at a time, and
//! may [share](sharing) them.
//!
//! Each set of volumes has an identity on disk. Only a set that control calls new is created: any other that lacks its
//! identity has lost its data, and is neither given to a program nor backed up.

mod custody;
mod emptiness;
pub(crate) mod generation;
mod identity;
pub(crate) mod images;
pub(crate) mod sharing;
pub(crate) mod size;
pub(crate) mod stale_paths;

pub(crate) use identity::Identity;

use atoll_model::{ClusterName, InstanceId, ObjectId, ServiceSpec, Volume};
use atoll_process::files::{private_dir, write_atomic};
use atoll_wire::node::HostVolumes;
use std::collections::HashMap;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};
use tokio::sync::{Mutex as Lock, OwnedMutexGuard, watch};
use tokio_util::sync::CancellationToken;

/// The folder for a backup's dump, within the service's first volume.
pub(crate) const DUMP_FOLDER: &str = "atoll-dump";
/// Its name after a restore, so that the next backup leaves it to its owner.
pub(crate) const RESTORED_DUMP_FOLDER: &str = "atoll-restored-dump";
/// How often to look whether an instance has ended.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// COMPAT(bc98f79): a file in the data folder that says that the volumes of version 0.1 have got their identities.
const UPGRADED: &str = "volumes-have-identities";
/// Maximum sets that are reported to control.
const LISTED_MAX: usize = 4_096;

/// Why volumes can't be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VolumeError {
    /// The data is not on this host.
    #[error("the data of volumes {set} is not on this host ({cause})")]
    Missing { set: ObjectId, cause: String },
    /// The disk was rolled back, or is that of a clone.
    #[error("the volumes {set} {}, and `atoll volumes use {set}` goes on without it", newer_data(backup))]
    Outdated { set: ObjectId, backup: String },
    /// A backup of them would push out backups with data.
    #[error(
        "they are empty, and their backups are not: restore one, or remove them with `atoll backups remove {0}` if \
         the data is meant to be gone. Empty files, links and those in `backup.exclude` don't count"
    )]
    Emptied(ObjectId),
    /// A backup of them would have no volume.
    #[error("`exclude` leaves out every volume: remove a path from it, or write `backup = false`")]
    AllExcluded,
    /// This copy is not the valid one, or not yet.
    #[error("the volumes are being moved between hosts")]
    Moving,
    /// A copy can't be made there.
    #[error("{} is in the way: the operator has to look at it, and remove it", .0.display())]
    Occupied(PathBuf),
    /// A deploy has come between two passes of a move.
    #[error("the service has got another volume meanwhile")]
    Changed,
    /// The disk failed.
    #[error("cannot write to {}: {cause}", path.display())]
    Disk { path: PathBuf, cause: io::Error },
}

/// The volumes that an instance needs.
#[derive(Debug, Clone)]
pub(crate) struct Claim {
    pub set: ObjectId,
    pub cluster: ClusterName,
    pub volumes: Vec<Volume>,
    /// Whether the set has no data yet, and may be created.
    pub is_new: bool,
    pub access: VolumeAccess,
}

/// Who may use the folder of a volume. On the host, nobody else gets into the folder above.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VolumeAccess {
    /// Its owner alone: a program without a container.
    Owner,
    /// Any user: a read-only container can't change owners, and its image gives none.
    Anybody,
    /// Whom the image and its entrypoint choose.
    Container,
}

impl VolumeAccess {
    pub(crate) fn of(spec: &ServiceSpec) -> Self {
        match spec.image {
            None => Self::Owner,
            Some(_) if spec.is_legacy_container() => Self::Anybody,
            Some(_) => Self::Container,
        }
    }
}

/// The volumes of a host. Nothing is removed unless a person says so.
#[derive(Debug)]
pub(crate) struct Volumes {
    folder: PathBuf,
    upgraded: PathBuf,
    /// Whether sets with a size get disk images. Those that exist are mounted in any case.
    pub(crate) uses_images: bool,
    /// Held while an identity is read and changed: a backup and a new instance may do so at once.
    identities: Mutex<()>,
    /// The sets that an instance has used since the host's start.
    locks: Mutex<HashMap<ObjectId, Arc<Lock<()>>>>,
    /// Sets of instances whose program runs, until the host has taken these over.
    reserved: Mutex<HashMap<InstanceId, VolumeLock>>,
    /// Changes when a move lets programs use a copy, or forbids it.
    pub(crate) custody_changes: watch::Sender<()>,
    pub(crate) sharing: sharing::VolumeSharing,
    /// Cancels the work on a set when that is removed.
    removals: Mutex<HashMap<ObjectId, Weak<CancellationToken>>>,
}

/// Keeps a set for one instance until it is dropped.
#[derive(Debug)]
pub(crate) struct VolumeLock(#[expect(dead_code, reason = "held for its drop")] OwnedMutexGuard<()>);

impl Volumes {
    /// The volumes in a node's data folder.
    #[must_use]
    pub(crate) fn new(data_dir: &Path) -> Self {
        Self {
            folder: data_dir.join("volumes"),
            upgraded: data_dir.join(UPGRADED),
            uses_images: false,
            identities: Mutex::default(),
            locks: Mutex::default(),
            reserved: Mutex::default(),
            custody_changes: watch::Sender::default(),
            sharing: sharing::VolumeSharing::default(),
            removals: Mutex::default(),
        }
    }

    #[must_use]
    pub(crate) fn with_images(self, uses_images: bool) -> Self {
        Self { uses_images, ..self }
    }

    /// COMPAT(bc98f79): gives the volumes of version 0.1 their identities, once. A failure is logged, and the next use
    /// tries again. Blocks.
    pub(crate) fn upgrade(&self) {
        let _alone = self.identities.lock().unwrap_or_else(PoisonError::into_inner);
        let identify_all = || {
            for set in self.sets()? {
                let folder = self.folder_of(&set);
                if !folder.join(identity::FILE).exists()
                    && !self.is_moving(&set)
                    && !self.image_of(&set).exists()
                {
                    Identity { generation: None, ..Identity::of_folder(&set, &folder)? }.write(&folder)?;
                }
            }
            write_atomic(&self.upgraded, b"", 0o600)
        };
        if !self.upgraded.exists()
            && let Err(cause) = identify_all()
        {
            tracing::warn!(folder = %self.folder.display(), %cause, "volumes could not get their identities");
        }
    }

    /// Checks that the data is there, and creates the folders of volumes that never had one. Blocks.
    pub(crate) fn provide(&self, claim: &Claim) -> Result<(), VolumeError> {
        self.upgrade();
        let _alone = self.identities.lock().unwrap_or_else(PoisonError::into_inner);
        let folder = self.folder_of(&claim.set);
        self.attach(&claim.set).map_err(|cause| missing(&claim.set, cause.to_string()))?;
        if self.is_moving(&claim.set) {
            return Err(VolumeError::Moving);
        }
        let found = match claim.is_new && !folder.join(identity::FILE).exists() {
            true => None,
            false => Some(self.identity_of(&claim.set)?),
        };
        let mut names = found.as_ref().map(|found| found.names.clone()).unwrap_or_default();
        for volume in &claim.volumes {
            let path = self.path(&claim.set, volume);
            if !names.insert(volume.name.clone()) && !path.is_dir() {
                return Err(missing(&claim.set, format!("{} is gone", path.display())));
            }
            create(&path, claim.access)?;
        }
        let base = found.clone().unwrap_or_else(|| Identity::new(&claim.set));
        let mut identity = Identity { cluster: Some(claim.cluster.clone()), names, ..base };
        let is_known = found.as_ref() == Some(&identity);
        identity
            .sizes
            .extend(claim.volumes.iter().filter_map(|one| Some((one.name.clone(), one.size_bytes?))));
        match is_known {
            true => {
                // Volumes on a full or read-only disk can still be read.
                let _keeps_its_sizes = found.as_ref() != Some(&identity) && identity.write(&folder).is_err();
                let _keeps_its_time = identity::touch(&folder).is_err();
                Ok(())
            }
            false => identity.write(&folder).map_err(disk(&folder)),
        }
    }

    /// Whether a move keeps programs from using this host's copy.
    pub(crate) fn is_moving(&self, set: &ObjectId) -> bool {
        let folder = self.folder_of(set);
        custody::inactive_identity(&folder).is_some() && !folder.join(identity::FILE).exists()
    }

    /// The sets whose data is on this host. Blocks.
    pub(crate) fn list(&self) -> io::Result<Vec<HostVolumes>> {
        self.upgrade();
        let listed = |identity: Identity| HostVolumes {
            set: identity.set.to_string(),
            used_ms: identity::last_use_ms(&self.folder_of(&identity.set)).unwrap_or(0),
            cluster: identity.cluster.map(|cluster| cluster.to_string()).unwrap_or_default(),
            names: identity.names.iter().map(ToString::to_string).collect(),
        };
        Ok(self
            .sets()?
            .iter()
            .filter_map(|set| self.identity_of(set).ok())
            .take(LISTED_MAX)
            .map(listed)
            .collect())
    }

    fn sets(&self) -> io::Result<Vec<ObjectId>> {
        let entries = match std::fs::read_dir(&self.folder) {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?.collect::<io::Result<Vec<_>>>()?,
        };
        let folders = entries.iter().filter(|entry| entry.path().is_dir());
        Ok(folders.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect())
    }

    fn identity_of(&self, set: &ObjectId) -> Result<Identity, VolumeError> {
        let folder = self.folder_of(set);
        let file = folder.join(identity::FILE);
        match Identity::read(&folder) {
            Ok(Some(identity)) if identity.set == *set => Ok(identity),
            Ok(Some(other)) => Err(missing(set, format!("{} has volumes {}", folder.display(), other.set))),
            Ok(None) => Err(missing(set, format!("there is no {}", file.display()))),
            Err(cause) => Err(missing(set, format!("{} can't be read: {cause}", file.display()))),
        }
    }

    /// The folder with all volumes of a set.
    #[must_use]
    pub(crate) fn folder_of(&self, set: &ObjectId) -> PathBuf {
        self.folder.join(set.as_str())
    }

    /// The folder of a volume.
    #[must_use]
    pub(crate) fn path(&self, set: &ObjectId, volume: &Volume) -> PathBuf {
        self.folder_of(set).join(volume.name.as_str())
    }

    /// Takes the set, unless another instance uses it.
    #[must_use]
    pub(crate) fn try_hold(&self, set: &ObjectId) -> Option<VolumeLock> {
        self.lock_of(set).try_lock_owned().ok().map(VolumeLock)
    }

    /// Waits until no other instance uses the set.
    pub(crate) async fn hold(&self, set: &ObjectId) -> VolumeLock {
        VolumeLock(self.lock_of(set).lock_owned().await)
    }

    /// Keeps the set for an instance whose program has run on without the host. Must come before any other instance starts:
    /// control may have replaced this one meanwhile.
    pub(crate) fn reserve(&self, instance: &InstanceId, set: &ObjectId) {
        if let Ok(held) = self.lock_of(set).try_lock_owned() {
            let mut reserved = self.reserved.lock().unwrap_or_else(PoisonError::into_inner);
            reserved.insert(instance.clone(), VolumeLock(held));
        }
    }

    /// Returns what was reserved for an instance.
    #[must_use]
    pub(crate) fn take_over(&self, instance: &InstanceId) -> Option<VolumeLock> {
        self.reserved.lock().unwrap_or_else(PoisonError::into_inner).remove(instance)
    }

    /// Removes a set and all of its data. Waits for an instance that is about to end; blocks the thread.
    pub(crate) fn remove(&self, set: &ObjectId, patience: Duration) -> Result<(), String> {
        let begun = Instant::now();
        let _held = loop {
            match self.lock_of(set).try_lock_owned() {
                Ok(held) if self.sharing.revoke(set) => break held,
                _ if begun.elapsed() < patience => std::thread::sleep(LOOK_EVERY),
                _ => return Err("an instance uses it".to_owned()),
            }
        };
        self.removal_of(set).cancel();
        let folder = self.folder_of(set);
        self.remove_image(set).map_err(|cause| format!("cannot remove {}: {cause}", folder.display()))?;
        // Under another name first: what is removed by half must not be used again.
        let doomed = self.folder.join(format!("{set}.removed"));
        match std::fs::rename(&folder, &doomed) {
            Err(cause) if cause.kind() != io::ErrorKind::NotFound => {
                return Err(format!("cannot remove {}: {cause}", folder.display()));
            }
            _ => {}
        }
        match doomed.exists() {
            true => atoll_bundle::remove_tree(&doomed)
                .map_err(|cause| format!("cannot remove {}: {cause}", doomed.display())),
            false => Ok(()),
        }
    }

    /// A token that is cancelled when the set is removed. Whatever has its files open must then end, or they keep their space.
    pub(crate) fn removal_of(&self, set: &ObjectId) -> Arc<CancellationToken> {
        let mut removals = self.removals.lock().unwrap_or_else(PoisonError::into_inner);
        removals.retain(|_, token| token.upgrade().is_some_and(|token| !token.is_cancelled()));
        let token = removals.get(set).and_then(Weak::upgrade).unwrap_or_default();
        removals.insert(set.clone(), Arc::downgrade(&token));
        token
    }

    fn lock_of(&self, set: &ObjectId) -> Arc<Lock<()>> {
        let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
        locks.retain(|known, lock| known == set || Arc::strong_count(lock) > 1);
        Arc::clone(locks.entry(set.clone()).or_default())
    }
}

/// Reads the id of a set in a question of control.
pub(crate) fn id(text: &str) -> Result<ObjectId, String> {
    text.parse().map_err(|_| format!("`{}` is no id of volumes", text.escape_debug()))
}

/// Creates the folder of a volume, if it is missing.
pub(crate) fn create(path: &Path, access: VolumeAccess) -> Result<(), VolumeError> {
    if access != VolumeAccess::Container || !path.is_dir() {
        private_dir(path).map_err(disk(path))?;
    }
    if access != VolumeAccess::Owner {
        crate::sandbox::is_shared(path);
    }
    if access == VolumeAccess::Anybody {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o777)).map_err(disk(path))?;
    }
    Ok(())
}

/// Says where the newer data is. Control knows no `backup` in a storage that it can't read.
fn newer_data(backup: &str) -> String {
    match backup {
        "" => "may be older than their backups in a storage that the platform got after this server's snapshot: once the \
               operator sets that again, a restore brings the newer data back".to_owned(),
        _ => format!(
            "are older than the backup {backup:.8}, as after a rollback of the server's disk: `atoll backups restore \
             {backup:.8}` brings the newer data back"
        ),
    }
}

fn missing(set: &ObjectId, cause: String) -> VolumeError {
    VolumeError::Missing { set: set.clone(), cause }
}

fn disk(path: &Path) -> impl FnOnce(io::Error) -> VolumeError {
    move |cause| VolumeError::Disk { path: path.to_owned(), cause }
}

#[cfg(test)]
mod tests;
