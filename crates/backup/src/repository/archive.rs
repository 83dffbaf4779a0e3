//! Makes a backup, and removes those that have expired.

use super::staging::SnapshotStaging;
use super::{BackupError, GENERATION_TAG, REPAIR_TAG, ReadBack, Repository, Retention, StoredBackup, kept};
use crate::source::{BackupSource, FileVersions, FirstReadError, Inconsistency, Selection};
use crate::{Annotations, WriterPause};
use rustic_core::repofile::SnapshotFile;
use rustic_core::{
    BackupOptions, LimitOption, OpenStatus, ParentOptions, PruneOptions, Repository as Restic,
    SnapshotOptions,
};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Maximum passes over files in use. Each reads only what has changed since the one before, and so is less likely to
/// meet a change.
const PASSES_MAX: u32 = 4;

impl Repository {
    /// Backs up what is in `folder`, and then removes the expired backups. Returns those that are left, oldest first.
    /// Files that did not change are not read again. `exclude` has paths below `folder` that are left out.
    /// If reading it back reveals damage, the backup is made again without the damaged parts.
    ///
    /// # Errors
    /// A file or the storage can't be read or written. What was there before is still there.
    pub fn back_up(
        &self,
        folder: &Path,
        exclude: &[String],
        retention: Retention,
        read_back: ReadBack,
    ) -> Result<Vec<StoredBackup>, BackupError> {
        self.back_up_annotated(folder, &Annotations::default(), exclude, retention, read_back, None)
    }

    /// The same with annotations, which the backup keeps. With `pause`, files in use get a snapshot.
    ///
    /// # Errors
    /// As for [`Self::back_up`].
    pub fn back_up_annotated(
        &self,
        folder: &Path,
        annotations: &Annotations,
        exclude: &[String],
        retention: Retention,
        read_back: ReadBack,
        pause: Option<&WriterPause>,
    ) -> Result<Vec<StoredBackup>, BackupError> {
        let selection = Selection {
            folder,
            paths: &[folder.to_owned()],
            exclude,
            versions: Some(FileVersions::begin(folder)),
            annotations,
            pause,
        };
        self.archive(&selection, retention, read_back)
    }

    /// The same for those entries of `folder` that have one of these names. Their files must not change in place.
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
        if paths.is_empty() {
            return Err(BackupError::Unreadable(format!("{} has nothing to back up", folder.display())));
        }
        self.archive(
            &Selection {
                folder,
                paths: &paths,
                exclude: &[],
                versions: None,
                annotations: &Annotations::default(),
                pause: None,
            },
            retention,
            read_back,
        )
    }

    fn archive(
        &self,
        selection: &Selection<'_>,
        retention: Retention,
        read_back: ReadBack,
    ) -> Result<Vec<StoredBackup>, BackupError> {
        let restic = self.open_or_create()?;
        let result = match self.attempt(&restic, selection, read_back, false) {
            Err(BackupError::Storage(cause)) => {
                tracing::warn!(cause, "earlier backups are damaged; this one stores its parts again");
                self.repair(&restic).and_then(|()| self.attempt(&restic, selection, read_back, true))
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
        expire(&restic, retention, &result?, selection.annotations)
    }

    /// Returns the new backup's id. If it fails, the storage has no new snapshot.
    fn attempt(
        &self,
        restic: &Restic<OpenStatus>,
        selection: &Selection<'_>,
        read_back: ReadBack,
        follows_repair: bool,
    ) -> Result<String, BackupError> {
        let staging = Arc::new(SnapshotStaging::new(Arc::clone(&self.storage)));
        let staged = Self { storage: Arc::<SnapshotStaging>::clone(&staging), ..self.clone() };
        // The library trusts that the unchanged folders of the previous backup are still there.
        let parent = ParentOptions::default().force(follows_repair);
        let (mut snapshot, mut inconsistency) = staged.pass(restic, selection, parent, None)?;
        let mut repeat = |source| {
            let StoredBackup { id, added_bytes, .. } = kept(&snapshot);
            let parent = ParentOptions::default().parents(vec![id]);
            staged.pass(restic, selection, parent, source).map(|(next, inconsistency)| {
                snapshot = next;
                snapshot.summary.iter_mut().for_each(|summary| summary.data_added_packed += added_bytes);
                inconsistency
            })
        };
        for _ in 1..PASSES_MAX {
            if inconsistency.as_ref().is_some_and(Inconsistency::is_transient) {
                inconsistency = repeat(None)?;
            }
        }
        let pause = selection.pause.filter(|_| inconsistency.is_some());
        let warning = match pause.map(|pause| BackupSource::snapshot(selection, pause)) {
            Some(Ok(source)) => repeat(Some(source))?.map(|cause| cause.to_string()),
            Some(Err(error)) => inconsistency.map(|cause| format!("{cause}; no snapshot: {error}")),
            None => inconsistency.map(|cause| cause.to_string()),
        };
        snapshot.description = selection.annotations.warning(warning);
        self.check(restic, vec![snapshot.tree], read_back)?;
        if let Some(generation) = selection.annotations.generation {
            snapshot.tags.add(format!("{GENERATION_TAG}{generation}"));
        }
        selection.annotations.gap_tags().for_each(|tag| snapshot.tags.add(tag));
        if follows_repair {
            snapshot.tags.add(REPAIR_TAG.to_owned());
        }
        staged.reopen(restic, FirstReadError::default())?.save_snapshots(vec![snapshot])?;
        staging.commit_last().map_err(BackupError::Failed)
    }

    /// Stores the files that differ from those of the parent. Without a source, it reads them as they are.
    fn pass(
        &self,
        restic: &Restic<OpenStatus>,
        selection: &Selection<'_>,
        parent: ParentOptions,
        source: Option<BackupSource>,
    ) -> Result<(SnapshotFile, Option<Inconsistency>), BackupError> {
        let unsound = |error| BackupError::Storage(BackupError::from(error).to_string());
        let indexed = self.reopen(restic, FirstReadError::default())?.to_indexed_ids().map_err(unsound)?;
        indexed.get_all_snapshots().map_err(unsound)?;
        let source = source.map_or_else(|| BackupSource::new(selection), Ok)?;
        let options = BackupOptions::default().as_path(PathBuf::from("/")).no_scan(true).parent_opts(parent);
        // By default it has this process's arguments, which could make its file too large for control's listing.
        let snapshot = SnapshotOptions::default().host("atoll".to_owned()).command("atoll".to_owned());
        let snapshot = snapshot.to_snapshot()?;
        let snapshot = indexed.archive(&options, &source, snapshot, &[selection.folder.to_owned()])?;
        let inconsistency = source.finish().map_err(BackupError::Unreadable)?;
        Ok((snapshot, inconsistency.or_else(|| selection.pause.and_then(|_| source.find_related_changes()))))
    }
}

/// Removes the backups that `retention` does not keep. Returns the others, oldest first.
fn expire(
    restic: &Restic<OpenStatus>,
    retention: Retention,
    new_id: &str,
    annotations: &Annotations,
) -> Result<Vec<StoredBackup>, BackupError> {
    let mut all = restic.get_all_snapshots()?;
    all.sort_by_key(|snapshot| snapshot.time.timestamp());
    let mut keeps = retention.keeps();
    let last_without = |tag: String| Some(all.iter().rfind(|snapshot| !snapshot.tags.contains(&tag))?.id);
    let last_copies = Vec::from_iter(annotations.gap_tags().filter_map(last_without));
    // Backups from a clock that was ahead must not push out the new one.
    let (all, old): (Vec<_>, Vec<_>) = all.into_iter().rev().partition(|snapshot| {
        let backup = kept(snapshot);
        keeps((backup.at_ms, !backup.warning.is_empty()))
            || backup.id == new_id
            || last_copies.contains(&snapshot.id)
    });
    if !old.is_empty() {
        restic.delete_snapshots(&old.iter().map(|snapshot| snapshot.id).collect::<Vec<_>>())?;
        // An earlier backup may be incomplete, which its verification reports. The new one is whole.
        if let Err(error) = prune(restic, &PruneOptions::default()) {
            tracing::warn!(%error, "unused parts of backups stay for now");
        }
    }
    Ok(all.iter().rev().map(kept).collect())
}

/// Removes unused packs. It refuses while a backup lacks a part, which one of them might have.
fn prune(restic: &Restic<OpenStatus>, options: &PruneOptions) -> Result<(), BackupError> {
    Ok(restic.prune(options, restic.prune_plan(options)?)?)
}

#[cfg(test)]
mod tests;
