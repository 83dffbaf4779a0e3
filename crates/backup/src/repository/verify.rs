//! Reads a repository back, and checks it against its hashes. The library's own check panics on a busy machine, if its
//! threads take more than 100 ms to end.

use super::read_ahead::ReadAhead;
use super::{BackupError, Repository, workers};
use crate::source::FirstReadError;
use crate::storage::{FileName, Range, RepositoryFileKind};
use atoll_bundle::Digest;
use rustic_core::repofile::BlobType;
use rustic_core::{
    DataId, FileType, Id, IndexedFullStatus, OpenStatus, Repository as Restic, RusticError, TreeId,
};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

const SAMPLE_BYTES: u64 = 64 << 20;
/// Each worker holds one pack, and one decompressed chunk.
const WORKERS: usize = 4;

/// The part of a new backup that is read before it counts. Providers charge for downloads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadBack {
    /// Its folders, and the sizes of its packs.
    Structure,
    /// Also about 64 MiB of its contents, from packs that are drawn at random.
    Sample,
    /// Everything.
    All,
}

impl Repository {
    /// Checks that the backup `id` exists, and that every file of every backup can be read and decrypted.
    ///
    /// # Errors
    /// The first fault that it has found, and whether that backup has it.
    pub fn verify(&self, id: &str) -> Result<(), BackupError> {
        self.check_exists(id)?;
        let restic = self.open(FirstReadError::default())?;
        let all = restic.get_all_snapshots().map_err(|error| self.snapshot_fault(error));
        let trees = all.map(|all| all.iter().map(|snapshot| snapshot.tree).collect());
        let Err(fault) = trees.and_then(|trees| self.check(&restic, trees, ReadBack::All)) else {
            return Ok(());
        };
        let newest = restic.get_snapshot_from_str(id, |_| true).map_err(|error| self.snapshot_fault(error));
        Err(BackupError::Failed(
            match newest.and_then(|newest| self.check(&restic, vec![newest.tree], ReadBack::All)) {
                Ok(()) => {
                    let affected = self.affected_backups(&restic).unwrap_or_default().join(", ");
                    let list =
                        if affected.is_empty() { affected } else { format!(" (affected: {affected})") };
                    format!("backup {id:.8} is whole, but an earlier one is not: {fault}{list}")
                }
                Err(fault) => format!("{fault}; make a new backup, which stores damaged parts again"),
            },
        ))
    }

    /// Names a damaged snapshot file, of which the library reports only a failed decryption.
    fn snapshot_fault(&self, error: Box<RusticError>) -> BackupError {
        let damaged = self.scan(RepositoryFileKind::Snapshots).ok().and_then(|mut scan| scan.damaged.pop());
        damaged.map_or_else(
            || error.into(),
            |file| BackupError::Storage(format!("{}: it is damaged", file.path())),
        )
    }

    /// The short ids of the backups that need a missing or damaged pack. Downloads the whole repository.
    fn affected_backups(&self, restic: &Restic<OpenStatus>) -> Result<Vec<String>, BackupError> {
        let intact = self.without_damaged_packs()?;
        let mut snapshots = restic.get_all_snapshots()?;
        snapshots.retain(|snapshot| intact.check(restic, vec![snapshot.tree], ReadBack::Structure).is_err());
        Ok(snapshots.iter().map(|snapshot| format!("{:.8}", snapshot.id.to_hex().as_str())).collect())
    }

    /// Checks the backups with these root folders. A fault is a [`BackupError::Storage`].
    pub(super) fn check(
        &self,
        open: &Restic<OpenStatus>,
        trees: Vec<TreeId>,
        extent: ReadBack,
    ) -> Result<(), BackupError> {
        let storage = Arc::new(ReadAhead::new(Arc::clone(&self.storage)));
        let read_error = FirstReadError::default();
        let fault =
            |cause: &str| BackupError::Storage(read_error.first().unwrap_or_else(|| cause.to_owned()));
        let repository = Self { storage: Arc::<ReadAhead>::clone(&storage), ..self.clone() };
        let restic = repository
            .reopen(open, read_error.clone())?
            .to_indexed()
            .map_err(|_| fault("its index is damaged"))?;
        let sizes =
            BTreeMap::from_iter(self.storage.list(RepositoryFileKind::Data).map_err(BackupError::Failed)?);
        let mut budget_bytes = match extent {
            ReadBack::Structure => 0,
            ReadBack::Sample => SAMPLE_BYTES,
            ReadBack::All => u64::MAX,
        };
        let pack_fault = |pack: &FileName, cause: &str| fault(&format!("{}: {cause}", pack.path()));
        let mut selection = Vec::new();
        for (id, usage) in used_packs(&restic, trees).map_err(|cause| fault(&cause))? {
            let pack = FileName::of(FileType::Pack, &id);
            let fault = |cause: &str| pack_fault(&pack, cause);
            let size = *sizes.get(pack.id()).ok_or_else(|| fault("it is missing"))?;
            let length = u32::try_from(size)
                .ok()
                .filter(|size| *size > usage.end)
                .ok_or_else(|| fault("it is truncated"))?;
            if budget_bytes > 0 {
                budget_bytes = budget_bytes.saturating_sub(size);
                selection.push((pack, length, usage));
            }
        }
        workers::try_for_each(WORKERS, selection.into_iter(), |(pack, length, usage)| {
            let fault = |cause: &str| pack_fault(&pack, cause);
            let whole =
                storage.prefetch(&pack, Range { offset: 0, length }).map_err(|cause| fault(&cause))?;
            let is_intact = |chunk: &DataId| {
                let id = chunk.to_hex();
                restic
                    .cat_blob(BlobType::Data, id.as_str())
                    .is_ok_and(|content| Digest::of(&content).to_string() == id.as_str())
            };
            if Digest::of(&whole.content).to_string() != pack.id() || !usage.chunks.iter().all(is_intact) {
                return Err(fault("it is damaged"));
            }
            Ok(())
        })
    }
}

#[derive(Default)]
struct PackUsage {
    chunks: BTreeSet<DataId>,
    /// The offset after the last of them.
    end: u32,
}

/// The packs with the contents of all files below these folders, in a random order.
fn used_packs(
    restic: &Restic<IndexedFullStatus>,
    mut pending: Vec<TreeId>,
) -> Result<HashMap<Id, PackUsage>, String> {
    let (mut packs, mut seen) = (HashMap::<Id, PackUsage>::new(), BTreeSet::new());
    while let Some(tree) = pending.pop() {
        for node in restic.get_tree(&tree).map_err(|_| "its list of files is damaged")?.nodes {
            pending.extend(node.subtree.filter(|subtree| seen.insert(*subtree)));
            for id in node.content.iter().flatten() {
                let entry = restic
                    .get_index_entry(id)
                    .map_err(|_| format!("the file {:?} is incomplete", node.name))?;
                let usage = packs.entry(*entry.pack).or_default();
                usage.chunks.insert(*id);
                usage.end = usage.end.max(entry.location.offset.saturating_add(entry.location.length));
            }
        }
    }
    Ok(packs)
}
