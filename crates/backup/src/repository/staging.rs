//! Holds new snapshot files back until their backup has passed its checks.
//!
//! The storage's list of snapshots is the list of backups. The library writes a snapshot as soon as it has read the files,
//! so a crash could leave one there that lacks files, or its warning.

use crate::storage::{FileName, Range, RepositoryFileKind, Storage};
use bytes::Bytes;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A view of a storage in which written snapshot files stay in memory.
#[derive(Debug)]
pub(super) struct SnapshotStaging {
    storage: Arc<dyn Storage>,
    staged: Mutex<Vec<(FileName, Bytes)>>,
}

impl SnapshotStaging {
    pub(super) fn new(storage: Arc<dyn Storage>) -> Self {
        Self { storage, staged: Mutex::default() }
    }

    /// Writes the last snapshot file to the storage, and returns its id.
    pub(super) fn commit_last(&self) -> Result<String, String> {
        let (file, content) = self.staged().pop().ok_or("the backup has no snapshot")?;
        self.storage.write(&file, content).map(|()| file.id().to_owned())
    }

    fn staged(&self) -> MutexGuard<'_, Vec<(FileName, Bytes)>> {
        self.staged.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Storage for SnapshotStaging {
    fn list(&self, kind: RepositoryFileKind) -> Result<Vec<(String, u64)>, String> {
        let mut files = self.storage.list(kind)?;
        let staged = self.staged();
        let of_kind = staged.iter().filter(|(file, _)| file.kind() == kind);
        files.extend(of_kind.map(|(file, content)| (file.id().to_owned(), content.len() as u64)));
        Ok(files)
    }

    fn read(&self, file: &FileName, range: Option<Range>) -> Result<Bytes, String> {
        let content = self.staged().iter().find(|(name, _)| name == file).map(|(_, content)| content.clone());
        content.filter(|_| range.is_none()).map_or_else(|| self.storage.read(file, range), Ok)
    }

    fn write(&self, file: &FileName, content: Bytes) -> Result<(), String> {
        if file.kind() != RepositoryFileKind::Snapshots {
            return self.storage.write(file, content);
        }
        self.staged().push((file.clone(), content));
        Ok(())
    }

    fn remove(&self, file: &FileName) -> Result<(), String> {
        self.storage.remove(file)
    }
}
