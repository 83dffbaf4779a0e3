//! Keeps backups of emptied volumes from replacing those with their data.

use super::{DUMP_FOLDER, Identity, RESTORED_DUMP_FOLDER, VolumeError, Volumes, disk};
use crate::folder_usage::has_data;
use atoll_model::{ObjectId, VolumeName};
use atoll_process::clock::unix_ms;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::PoisonError;

/// How long backups are marked after a volume was found empty. A program's new files would hide the loss.
const MARKED_MS: u64 = 14 * 86_400_000;

impl Volumes {
    /// Notes the volumes that have lost their data, before a start or a backup. Blocks.
    pub(crate) fn note_emptied(&self, set: &ObjectId) -> Result<(), VolumeError> {
        let (folder, expected) = (self.folder_of(set), self.identity_of(set)?.with_data);
        let emptied = &expected - &with_own_data(&folder, &expected);
        if emptied.is_empty() {
            return Ok(());
        }
        let _alone = self.identities.lock().unwrap_or_else(PoisonError::into_inner);
        let mut identity = self.identity_of(set)?;
        identity.emptied_ms.extend(emptied.into_iter().map(|name| (name, unix_ms())));
        identity.update(&folder).map_err(disk(&folder))
    }

    /// Returns the volumes whose data a backup would lack. It is refused only if it would replace data with nothing at
    /// all: one emptied volume must not stop the backups of the others. Blocks.
    pub(crate) fn check_for_backup(
        &self,
        set: &ObjectId,
        has_backups: bool,
        exclude: &[String],
    ) -> Result<Vec<String>, VolumeError> {
        self.upgrade();
        let _is_full = self.note_emptied(set).is_err();
        let (folder, mut names) = (self.folder_of(set), self.identity_of(set)?.names);
        names.retain(|name| exclude.iter().all(|path| path != name.as_str()));
        if names.is_empty() && !exclude.is_empty() {
            return Err(VolumeError::AllExcluded);
        }
        let excluded = Vec::from_iter(exclude.iter().map(|path| folder.join(path)));
        let included = with_data(&folder, &names, &excluded);
        let mut complete = with_own_data(&folder, &included);
        // Beside other data, such as a dump, a volume with only excluded files is intended.
        let left_out = if included.is_empty() { with_data(&folder, &names, &[]) } else { BTreeSet::new() };

        let _alone = self.identities.lock().unwrap_or_else(PoisonError::into_inner);
        let before = self.identity_of(set)?;
        let mut now = Identity {
            had_files: before.has_files(&folder),
            had_data: !included.is_empty(),
            ..before.clone()
        };
        if has_backups && ((before.had_files && !now.had_files) || (before.had_data && !now.had_data)) {
            return Err(VolumeError::Emptied(set.clone()));
        }
        // The owner has removed the backups, and with them the earlier data.
        if before.had_data && !has_backups {
            now.with_data.clear();
            now.emptied_ms.clear();
        }
        now.with_data.extend(complete.iter().cloned());
        now.emptied_ms.retain(|_, at_ms| unix_ms().saturating_sub(*at_ms) < MARKED_MS);
        complete.retain(|name| !now.emptied_ms.contains_key(name));
        if now != before
            && let Err(cause) = now.update(&folder)
            // A full volume must still be backed up. The next backup stores its identity.
            && cause.kind() != io::ErrorKind::StorageFull
        {
            return Err(disk(&folder)(cause));
        }
        let is_lacking = |name: &&VolumeName| now.with_data.contains(*name) || left_out.contains(*name);
        Ok(names.difference(&complete).filter(is_lacking).map(ToString::to_string).collect())
    }

    /// Gives restored volumes their identity. Blocks.
    pub(crate) fn identify_restored(&self, set: &ObjectId) -> Result<(), VolumeError> {
        let folder = self.folder_of(set);
        let identity = Identity::of_folder(set, &folder).map_err(disk(&folder))?;
        let identity = Identity { with_data: with_own_data(&folder, &identity.names), ..identity };
        let _alone = self.identities.lock().unwrap_or_else(PoisonError::into_inner);
        identity.write(&folder).map_err(disk(&folder))
    }
}

fn with_data(folder: &Path, names: &BTreeSet<VolumeName>, excluded: &[PathBuf]) -> BTreeSet<VolumeName> {
    names.iter().filter(|name| has_data(&folder.join(name.as_str()), excluded)).cloned().collect()
}

/// Dumps don't count here: that of an empty database is no empty file.
fn with_own_data(folder: &Path, names: &BTreeSet<VolumeName>) -> BTreeSet<VolumeName> {
    let dumps_of = |name: &VolumeName| {
        [DUMP_FOLDER, RESTORED_DUMP_FOLDER].map(|dump| folder.join(name.as_str()).join(dump))
    };
    with_data(folder, names, &Vec::from_iter(names.iter().flat_map(dumps_of)))
}
