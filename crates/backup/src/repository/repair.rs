//! Takes damaged and missing packs out of a repository's index, so that the next backup stores their content again.
//!
//! A damaged pack stays in the storage while an earlier backup needs it: that one may use only its intact blobs.

use super::{BackupError, Repository};
use crate::source::FirstReadError;
use crate::storage::{FileName, Range, RepositoryFileKind, Storage};
use atoll_bundle::Digest;
use bytes::Bytes;
use rustic_core::{OpenStatus, RepairIndexOptions, Repository as Restic};
use std::sync::Arc;

impl Repository {
    /// Downloads the whole repository.
    pub(super) fn repair(&self, restic: &Restic<OpenStatus>) -> Result<(), BackupError> {
        // Nothing can be decrypted of these, and the library stops at them. The index is rebuilt from the packs.
        for kind in [RepositoryFileKind::Index, RepositoryFileKind::Snapshots] {
            for file in self.scan(kind)?.damaged {
                tracing::warn!(file = file.path(), "removing a damaged file of a repository");
                self.storage.remove(&file).map_err(BackupError::Failed)?;
            }
        }
        let restic = self.without_damaged_packs()?.reopen(restic, FirstReadError::default())?;
        Ok(restic.repair_index(&RepairIndexOptions::default(), false)?)
    }

    /// A view in which damaged packs seem to be missing.
    pub(super) fn without_damaged_packs(&self) -> Result<Self, BackupError> {
        let hidden = self.scan(RepositoryFileKind::Data)?.damaged;
        Ok(Self {
            storage: Arc::new(WithoutFiles { storage: Arc::clone(&self.storage), hidden }),
            ..self.clone()
        })
    }

    /// Compares the files of a kind with their names, which are their hashes.
    pub(super) fn scan(&self, kind: RepositoryFileKind) -> Result<Scan, BackupError> {
        let mut scan = Scan::default();
        let listing = self.storage.list(kind).map_err(BackupError::Storage)?;
        for file in listing.iter().filter_map(|(id, _)| FileName::new(kind, id)) {
            let is_intact = || match self.storage.read(&file, None) {
                Ok(content) => Ok(Digest::of(&content).to_string() == file.id()),
                Err(cause) => Err(BackupError::Storage(format!("{}: {cause}", file.path()))),
            };
            // The second read rules out a fault on the way.
            if is_intact()? || is_intact()? {
                scan.intact += 1;
            } else {
                scan.damaged.push(file);
            }
        }
        Ok(scan)
    }
}

#[derive(Debug, Default)]
pub(super) struct Scan {
    pub intact: usize,
    pub damaged: Vec<FileName>,
}

/// A storage that neither lists nor writes some of its files.
#[derive(Debug)]
pub(super) struct WithoutFiles {
    pub storage: Arc<dyn Storage>,
    pub hidden: Vec<FileName>,
}

impl Storage for WithoutFiles {
    fn list(&self, kind: RepositoryFileKind) -> Result<Vec<(String, u64)>, String> {
        let mut files = self.storage.list(kind)?;
        files.retain(|(id, _)| self.hidden.iter().all(|file| file.id() != id));
        Ok(files)
    }

    fn read(&self, file: &FileName, range: Option<Range>) -> Result<Bytes, String> {
        self.storage.read(file, range)
    }

    fn write(&self, file: &FileName, content: Bytes) -> Result<(), String> {
        if self.hidden.contains(file) { Ok(()) } else { self.storage.write(file, content) }
    }

    fn remove(&self, file: &FileName) -> Result<(), String> {
        self.storage.remove(file)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::{Folder, ReadBack, Retention};
    use RepositoryFileKind::{Data, Index, Snapshots};
    use std::fs;
    use std::path::PathBuf;

    struct Fixture {
        folder: tempfile::TempDir,
        repository: Repository,
    }

    impl Fixture {
        fn new() -> Self {
            let folder = tempfile::tempdir().unwrap();
            fs::create_dir_all(folder.path().join("data/table")).unwrap();
            let rows = Vec::from_iter((0..20_000_u32).flat_map(u32::to_le_bytes));
            fs::write(folder.path().join("data/table/rows"), rows).unwrap();
            let storage = Arc::new(Folder::new(&folder.path().join("store")));
            Self { folder, repository: Repository { storage, password: "a".to_owned() } }
        }

        fn back_up(&self) -> Result<crate::StoredBackup, BackupError> {
            Ok(self
                .repository
                .back_up(&self.path("data"), &[], Retention::last(9), ReadBack::Sample)?
                .pop()
                .unwrap())
        }

        fn path(&self, name: &str) -> PathBuf {
            self.folder.path().join(name)
        }

        /// The files of a kind, the smallest first.
        fn files(&self, kind: RepositoryFileKind) -> Vec<PathBuf> {
            let mut files = self.repository.storage.list(kind).unwrap();
            files.sort_by_key(|(_, size)| *size);
            files
                .iter()
                .map(|(id, _)| self.path("store").join(FileName::new(kind, id).unwrap().path()))
                .collect()
        }

        fn restored(&self, id: &str, name: &str) -> Vec<u8> {
            let copy = tempfile::tempdir().unwrap();
            self.repository.restore(id, copy.path()).unwrap();
            fs::read(copy.path().join(name)).unwrap()
        }
    }

    fn flip(path: &PathBuf, position: usize) {
        let mut content = fs::read(path).unwrap();
        content[position] ^= 1;
        fs::write(path, content).unwrap();
    }

    #[test]
    fn a_backup_after_damage_can_be_restored() {
        let cases = [(Data, 0, false), (Data, 0, true), (Data, 1, false), (Snapshots, 0, false)];
        for ((kind, rank, is_removed), fixture) in cases.map(|case| (case, Fixture::new())) {
            // Only then do two backups share their lists of files, and so the damage.
            crate::source::wait_until_settled(&fixture.path("data/table/rows"));
            assert!(!fixture.back_up().unwrap().follows_repair);
            let file = &fixture.files(kind)[rank];
            if is_removed {
                fs::remove_file(file).unwrap()
            } else {
                flip(file, 40)
            }
            let backup = fixture.back_up().unwrap();
            let shares_lists =
                atoll_bundle::file_times::notes_mapped_writes(fs::File::open(fixture.path("data")).unwrap());
            assert_eq!(backup.follows_repair, shares_lists || (kind, rank) != (Data, 0), "{file:?}");
            assert_eq!(fixture.restored(&backup.id, "table/rows").len(), 80_000);
        }
    }

    #[test]
    fn a_damaged_index_costs_no_backup() {
        let fixture = Fixture::new();
        let first = fixture.back_up().unwrap();
        flip(&fixture.files(Index)[0], 40);
        assert_eq!(fixture.restored(&first.id, "table/rows").len(), 80_000);
        fixture.repository.verify(&fixture.back_up().unwrap().id).unwrap();
    }

    #[test]
    fn earlier_backups_keep_the_intact_blobs_of_a_damaged_pack() {
        let fixture = Fixture::new();
        ["data/deleted", "data/live"].iter().for_each(|name| fs::write(fixture.path(name), name).unwrap());
        fixture.back_up().unwrap();
        fs::remove_dir_all(fixture.path("data/table")).unwrap();
        let earlier = fixture.back_up().unwrap();
        fs::remove_file(fixture.path("data/deleted")).unwrap();
        flip(fixture.files(Data).last().unwrap(), 1_000);
        let newest = fixture.back_up().unwrap();
        assert_eq!(fixture.restored(&earlier.id, "deleted"), b"data/deleted");
        let finding = fixture.repository.verify(&newest.id).unwrap_err().to_string();
        assert!(
            finding.contains("is whole, but an earlier") && finding.contains(&earlier.id[..8]),
            "{finding}"
        );
    }
}
