//! Which copy of some volumes may be used, while they move between hosts.
//!
//! The name of the identity file says it. A rename changes it at once and for good, and a host of any version starts no
//! program on a folder without [`identity::FILE`]. Each step can be repeated. All of them block.

use super::identity::{self, Identity};
use super::{VolumeAccess, VolumeError, Volumes, create, disk, missing};
use crate::folder_usage::{self, Coverage};
use atoll_model::ObjectId;
use atoll_process::files::write_atomic;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{MutexGuard, PoisonError};

/// The identity of a copy that is being received, and of one that is complete.
const INCOMING: &str = ".incoming.json";
const RECEIVED: &str = ".received.json";
/// The identity of a copy that another host's may have replaced.
const FENCED: &str = ".fenced.json";
/// Exists until a program has been healthy on a copy that was received. Its time is that of the copy's completion.
const TRIAL: &str = ".trial";
/// Has the time of the first start on such a copy. Until then, the host may change the owners of its files.
const TRIAL_START: &str = ".trial-start";

/// The identity file of a copy that may not be used, if the folder has one.
pub(super) fn inactive_identity(folder: &Path) -> Option<&'static str> {
    [INCOMING, RECEIVED, FENCED].into_iter().find(|name| folder.join(name).exists())
}

/// Whether anything in the volumes of a set on trial has changed since it was received, or can't be read.
fn is_modified(folder: &Path) -> bool {
    let Ok(received) = fs::metadata(folder.join(TRIAL)).and_then(|trial| trial.modified()) else {
        return true;
    };
    // A program can set a file's modification time back, but not its change time.
    let changed = |metadata: &fs::Metadata| (metadata.ctime(), metadata.ctime_nsec());
    let start = fs::metadata(folder.join(TRIAL_START)).ok().map(|marker| changed(&marker));
    let mut is_modified = false;
    let coverage = folder_usage::walk(folder, |entry, metadata| {
        let is_data = metadata.is_dir() || entry.path().parent() != Some(folder);
        let is_rewritten = metadata.is_file() && start.is_some_and(|start| changed(metadata) > start);
        is_modified |= is_data && (is_rewritten || !metadata.modified().is_ok_and(|time| time <= received));
    });
    is_modified || coverage != Coverage::Complete
}

impl Volumes {
    /// The identity that a copy must have: with every folder that is there, even if no revision uses it any more.
    pub(crate) fn describe(&self, set: &ObjectId) -> Result<Identity, VolumeError> {
        self.upgrade();
        let (_alone, folder) = (self.alone(), self.folder_of(set));
        let mut identity = self.identity_of(set)?;
        identity.names.extend(Identity::of_folder(set, &folder).map_err(disk(&folder))?.names);
        Ok(Identity { image_bytes: self.image_of(set).size_bytes(), ..identity })
    }

    /// Makes the empty folder for a copy.
    pub(crate) fn begin_receiving(&self, identity: &Identity) -> Result<(), VolumeError> {
        self.upgrade();
        let folder = self.folder_of(&identity.set);
        self.attach(&identity.set).map_err(disk(&folder))?;
        if matches!(inactive_identity(&folder), Some(INCOMING | RECEIVED)) {
            self.discard(&identity.set)?;
        }
        let _alone = self.alone();
        if fs::read_dir(&folder).is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(VolumeError::Occupied(folder));
        }
        let json = serde_json::to_vec(identity).map_err(io::Error::from).map_err(disk(&folder))?;
        self.create_empty(&identity.set, identity.image_bytes)
            .and_then(|()| write_atomic(&folder.join(INCOMING), &json, 0o600))
            .map_err(disk(&folder))?;
        File::open(&self.folder).and_then(|above| above.sync_all()).map_err(disk(&folder))?;
        identity.names.iter().try_for_each(|name| create(&folder.join(name.as_str()), VolumeAccess::Owner))
    }

    /// Notes that the copy is complete and on the disk.
    pub(crate) fn finish_receiving(&self, set: &ObjectId) -> Result<(), VolumeError> {
        let (_alone, folder) = (self.alone(), self.folder_of(set));
        write_atomic(&folder.join(TRIAL), b"", 0o600).map_err(disk(&folder))?;
        self.rename_identity(set, INCOMING, RECEIVED)
    }

    /// Lets programs use a complete copy.
    pub(crate) fn activate(&self, set: &ObjectId) -> Result<(), VolumeError> {
        let _alone = self.alone();
        self.rename_identity(set, RECEIVED, identity::FILE)
    }

    /// Keeps programs from using this copy, also after a restart of the host. The caller has its lock.
    pub(crate) fn fence(&self, set: &ObjectId) -> Result<(), VolumeError> {
        let _alone = self.alone();
        self.rename_identity(set, identity::FILE, FENCED)
    }

    /// Undoes [`Self::fence`].
    pub(crate) fn reinstate(&self, set: &ObjectId) -> Result<(), VolumeError> {
        let _alone = self.alone();
        self.rename_identity(set, FENCED, identity::FILE)
    }

    /// Notes that a program has started. Returns whether this is a received copy on which none has been healthy yet.
    pub(crate) fn begin_trial(&self, set: &ObjectId) -> bool {
        let folder = self.folder_of(set);
        let is_on_trial = folder.join(TRIAL).exists();
        if is_on_trial {
            // On a full disk, the modification times must do.
            let _exists_or_has_no_room = File::create_new(folder.join(TRIAL_START)).is_err();
        }
        is_on_trial
    }

    /// Notes that clients may write to a received copy from now on.
    pub(crate) fn end_trial(&self, set: &ObjectId) -> Result<(), VolumeError> {
        let folder = self.folder_of(set);
        match fs::remove_file(folder.join(TRIAL)) {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => {}
            removed => removed.and_then(|()| File::open(&folder)?.sync_all()).map_err(disk(&folder))?,
        }
        let _was_none = fs::remove_file(folder.join(TRIAL_START)).is_err();
        Ok(())
    }

    /// Fences a received copy unless a program has served on it or changed it: one that never becomes healthy may still
    /// acknowledge writes, as a queue's consumer or a cluster's member does. Returns whether it did. The caller has its lock.
    pub(crate) fn recall(&self, set: &ObjectId) -> Result<bool, VolumeError> {
        let (_alone, folder) = (self.alone(), self.folder_of(set));
        if inactive_identity(&folder).is_some() {
            return Ok(true);
        }
        self.identity_of(set)?;
        match is_modified(&folder) {
            true => Ok(false),
            false => self.rename_identity(set, identity::FILE, FENCED).map(|()| true),
        }
    }

    /// Removes a copy that may not be used. Any other stays.
    pub(crate) fn discard(&self, set: &ObjectId) -> Result<(), VolumeError> {
        let (folder, doomed) = (self.folder_of(set), self.folder.join(format!("{set}.discarded")));
        atoll_bundle::remove_tree(&doomed).map_err(disk(&doomed))?;
        {
            let _alone = self.alone();
            if inactive_identity(&folder).is_some() && !folder.join(identity::FILE).exists() {
                let result = if self.image_of(set).exists() {
                    self.remove_image(set)
                } else {
                    fs::rename(&folder, &doomed)
                };
                result.map_err(disk(&folder))?;
            }
        }
        atoll_bundle::remove_tree(&doomed).map_err(disk(&doomed))
    }

    /// Turns a copy that may not be used into the volumes `new`.
    pub(crate) fn set_aside(&self, set: &ObjectId, new: &ObjectId) -> Result<(), VolumeError> {
        let (_alone, old_folder, folder) = (self.alone(), self.folder_of(set), self.folder_of(new));
        if inactive_identity(&old_folder).is_some() {
            self.rename(set, new).map_err(disk(&folder))?;
        }
        let Some(name) = inactive_identity(&folder) else { return self.identity_of(new).map(drop) };
        let rewrite = || {
            let identity: Identity = serde_json::from_slice(&fs::read(folder.join(name))?)?;
            write_atomic(
                &folder.join(name),
                &serde_json::to_vec(&Identity { set: new.clone(), ..identity })?,
                0o600,
            )
        };
        rewrite().map_err(disk(&folder))?;
        self.rename_identity(new, name, identity::FILE)
    }

    fn rename_identity(&self, set: &ObjectId, from: &str, to: &str) -> Result<(), VolumeError> {
        let folder = self.folder_of(set);
        let (from, to) = (folder.join(from), folder.join(to));
        match fs::rename(&from, &to) {
            Err(cause) if cause.kind() != io::ErrorKind::NotFound => return Err(disk(&folder)(cause)),
            Err(_) if !to.exists() => return Err(missing(set, format!("there is no {}", from.display()))),
            _ => File::open(&folder).and_then(|folder| folder.sync_all()).map_err(disk(&folder))?,
        }
        self.custody_changes.send_replace(());
        Ok(())
    }

    pub(super) fn alone(&self) -> MutexGuard<'_, ()> {
        self.identities.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::super::Claim;
    use super::*;
    use atoll_model::Volume;
    use std::time::SystemTime;

    fn claim(set: u64, is_new: bool) -> Claim {
        Claim {
            set: ObjectId::from_parts(set, 1),
            cluster: "default/shop/db".parse().unwrap(),
            volumes: vec![Volume::named("data".parse().unwrap())],
            is_new,
            access: VolumeAccess::Owner,
        }
    }

    #[test]
    fn at_most_one_copy_can_be_used_at_each_step() {
        let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [source, target] = [0, 1].map(|host| Volumes::new(folders[host].path()));
        let (set, aside) = (claim(1, false).set, claim(2, false));
        let usable = || [&source, &target].map(|host| host.provide(&claim(1, false)).is_ok());
        source.provide(&claim(1, true)).unwrap();
        let identity = source.describe(&set).unwrap();
        assert!(matches!(source.begin_receiving(&identity), Err(VolumeError::Occupied(_))));
        target.begin_receiving(&identity).unwrap();
        assert!(target.activate(&set).is_err(), "it is not complete");
        assert!(
            matches!(target.provide(&claim(1, true)), Err(VolumeError::Moving))
                && target.list().unwrap().is_empty()
        );
        let steps: [(&dyn Fn() -> Result<(), VolumeError>, _); 9] = [
            (&|| source.discard(&set), [true, false]),
            (&|| source.fence(&set), [false, false]),
            (&|| target.finish_receiving(&set), [false, false]),
            (&|| target.activate(&set), [false, true]),
            (&|| target.recall(&set).map(|is_recalled| assert!(is_recalled)), [false, false]),
            (&|| source.reinstate(&set), [true, false]),
            (&|| target.set_aside(&set, &aside.set), [true, false]),
            (&|| target.provide(&aside), [true, false]),
            (&|| target.discard(&set), [true, false]),
        ];
        for (number, (step, expected)) in steps.into_iter().enumerate() {
            step().and_then(|()| step()).unwrap();
            assert_eq!(usable(), expected, "step {number}");
        }

        target.begin_receiving(&identity).unwrap();
        source.fence(&set).and_then(|()| target.finish_receiving(&set)).unwrap();
        target.activate(&set).unwrap();
        let file = File::create(target.folder_of(&set).join("data/row")).unwrap();
        file.set_modified(SystemTime::now() + std::time::Duration::from_secs(1)).unwrap();
        assert!(!target.recall(&set).unwrap(), "the program may have acknowledged that write");
        target.end_trial(&set).unwrap();
        assert!(!target.recall(&set).unwrap(), "clients may have written to it");
        source.discard(&set).unwrap();
        assert!(!source.folder_of(&set).exists() && usable() == [false, true]);
        assert!(matches!(source.recall(&set), Err(VolumeError::Missing { .. })));
    }
}
