//! Makes a backup, and removes those that have expired.

use super::{BackupError, REPAIR_TAG, ReadBack, Repository, Retention, StoredBackup, kept};
use crate::source::{BackupSource, ConcurrentWrites, FirstReadError};
use rustic_core::repofile::SnapshotFile;
use rustic_core::{
    BackupOptions, LimitOption, OpenStatus, ParentOptions, PruneOptions, Repository as Restic,
    SnapshotOptions,
};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

impl Repository {
    /// Backs up what is in `folder`, and then removes all but the newest backups. Returns those that are left, oldest first.
    /// Files that did not change are not read again. `exclude` has paths below `folder` that are left out.
    /// If reading it back reveals damage, the backup is made again without the damaged parts.
    ///
    /// # Errors
    /// A file or the storage can't be read or written. What was there before is still there.
    pub fn back_up(
        &self,
        folder: &Path,
        exclude: &[String],
        keep: usize,
        read_back: ReadBack,
    ) -> Result<Vec<StoredBackup>, BackupError> {
        self.archive(folder, &[folder.to_owned()], exclude, Retention { last: keep, daily: 0 }, read_back)
    }

    /// The same for those entries of `folder` that have one of these names.
    ///
    /// # Errors
    /// As for [`Self::back_up`].
    pub fn back_up_entries(
        &self,
        folder: &Path,
        names: &[&str],
        retention: Retention,
        read_back: ReadBack,
    ) -> Result<Vec<StoredBackup>, BackupError> {
        let mut paths = Vec::new();
        for path in names.iter().map(|name| folder.join(name)) {
            if path.is_symlink() {
                return Err(BackupError::Unreadable(format!(
                    "{} is a link: use a bind mount",
                    path.display()
                )));
            }
            paths.extend(path.try_exists().unwrap_or(true).then_some(path));
        }
        paths.sort();
        match paths.is_empty() {
            true => Err(BackupError::Unreadable(format!("{} has nothing to back up", folder.display()))),
            false => self.archive(folder, &paths, &[], retention, read_back),
        }
    }

    fn archive(
        &self,
        folder: &Path,
        paths: &[PathBuf],
        exclude: &[String],
        retention: Retention,
        read_back: ReadBack,
    ) -> Result<Vec<StoredBackup>, BackupError> {
        let restic = self.open_or_create()?;
        let attempt = |follows_repair: bool| {
            let unsound = |error| BackupError::Storage(BackupError::from(error).to_string());
            let indexed =
                self.reopen(&restic, FirstReadError::default())?.to_indexed_ids().map_err(unsound)?;
            indexed.get_all_snapshots().map_err(unsound)?;
            let unreadable = FirstReadError::default();
            // Only control backs up single entries, and it changes none of their files in place.
            let writes =
                (paths == [folder]).then(|| Arc::new(ConcurrentWrites::new(folder, SystemTime::now())));
            let source = BackupSource::new(folder, paths, exclude, unreadable.clone(), writes.clone())?;
            // The library trusts that the unchanged folders of the previous backup are still there.
            let parent = ParentOptions::default().force(follows_repair);
            let options =
                BackupOptions::default().as_path(PathBuf::from("/")).no_scan(true).parent_opts(parent);
            let snapshot = SnapshotOptions::default().host("atoll".to_owned());
            let snapshot = if follows_repair { snapshot.add_tags(REPAIR_TAG)? } else { snapshot };
            let made = indexed.archive(&options, &source, snapshot.to_snapshot()?, &[folder.to_owned()])?;
            drop(indexed);
            let made = match writes.and_then(|writes| writes.warning()) {
                Some(warning) => describe(&restic, &made, warning)?,
                None => made,
            };
            let result = match unreadable.first() {
                Some(what) => Err(BackupError::Unreadable(what)),
                None => self.check(&restic, vec![made.tree], read_back),
            };
            if result.is_err() {
                restic.delete_snapshots(&[made.id])?;
            }
            result.map(|()| made)
        };
        let result = match attempt(false) {
            Err(BackupError::Storage(cause)) => {
                tracing::warn!(cause, "earlier backups are damaged; this one stores its parts again");
                self.repair(&restic).and_then(|()| attempt(true))
            }
            result => result,
        };
        if result.as_ref().is_err_and(BackupError::is_storage_full) {
            // Its packs would keep all other backups out. After other failures, the next attempt goes on with them.
            let options = PruneOptions::default().instant_delete(true).max_repack(LimitOption::Percentage(0));
            if let Err(error) = prune(&restic, &options) {
                tracing::warn!(%error, "the parts of a failed backup stay for now");
            }
        }
        let made = result?;
        let mut all = restic.get_all_snapshots()?;
        all.sort_by_key(|snapshot| snapshot.time.timestamp());
        let mut keeps = retention.keeps();
        // Backups from a clock that was ahead must not push out the new one.
        let (all, old): (Vec<_>, Vec<_>) =
            all.into_iter().rev().partition(|snapshot| keeps(kept(snapshot).at_ms) || snapshot.id == made.id);
        if !old.is_empty() {
            restic.delete_snapshots(&old.iter().map(|snapshot| snapshot.id).collect::<Vec<_>>())?;
            // An earlier backup may be incomplete, which its verification reports. The new one is whole.
            if let Err(error) = prune(&restic, &PruneOptions::default()) {
                tracing::warn!(%error, "unused parts of backups stay for now");
            }
        }
        Ok(all.iter().rev().map(kept).collect())
    }
}

/// Replaces a snapshot with one that has this description. Its id changes, which is the hash of its file.
fn describe(
    restic: &Restic<OpenStatus>,
    snapshot: &SnapshotFile,
    text: String,
) -> Result<SnapshotFile, BackupError> {
    let saved = restic.save_snapshots(vec![SnapshotFile { description: Some(text), ..snapshot.clone() }]);
    restic.delete_snapshots(&[snapshot.id]).and(saved)?;
    let replacement = restic
        .get_all_snapshots()?
        .into_iter()
        .find(|other| other.tree == snapshot.tree && other.description.is_some());
    replacement.ok_or_else(|| BackupError::Failed("the storage does not list the new backup".to_owned()))
}

/// Removes unused packs. It refuses while a backup lacks a part, which one of them might have.
fn prune(restic: &Restic<OpenStatus>, options: &PruneOptions) -> Result<(), BackupError> {
    Ok(restic.prune(options, restic.prune_plan(options)?)?)
}
