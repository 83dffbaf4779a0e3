//! Lists backups from a repository's small files, for a reader that does not trust the host that wrote them.

use super::{BackupError, Repository, StoredBackup, kept};
use crate::source::FirstReadError;
use crate::storage::{FileName, Range, RepositoryFileKind, Storage};
use bytes::Bytes;
use std::sync::Arc;

/// The configuration, the keys and some snapshot files of a repository.
#[derive(Debug, Default)]
pub struct RepositoryMetadata(Vec<(FileName, Bytes)>);

impl RepositoryMetadata {
    /// Maximum size of one of these files. They have a few hundred bytes, and may be compressed.
    pub const FILE_BYTES_MAX: u64 = 4_096;

    /// Adds one of these files.
    pub fn add(&mut self, name: FileName, content: Bytes) {
        self.0.push((name, content));
    }

    /// Decrypts the snapshot files, and leaves damaged ones out. Blocks.
    ///
    /// # Errors
    /// The password does not open the repository.
    pub fn backups(self, password: String) -> Result<Vec<StoredBackup>, BackupError> {
        let ids = Vec::from_iter(self.files(RepositoryFileKind::Snapshots).map(|(id, _)| id));
        let repository = Repository { storage: Arc::new(self), password };
        let restic = repository.open(FirstReadError::default())?;
        Ok(ids
            .iter()
            .filter_map(|id| Some(kept(&restic.get_snapshot_from_str(id, |_| true).ok()?)))
            .collect())
    }

    fn files(&self, kind: RepositoryFileKind) -> impl Iterator<Item = (String, u64)> {
        let files = self.0.iter().filter(move |(name, _)| name.kind() == kind);
        files.map(|(name, content)| (name.id().to_owned(), content.len() as u64))
    }
}

impl Storage for RepositoryMetadata {
    fn list(&self, kind: RepositoryFileKind) -> Result<Vec<(String, u64)>, String> {
        Ok(self.files(kind).collect())
    }

    fn read(&self, file: &FileName, range: Option<Range>) -> Result<Bytes, String> {
        let entry = self.0.iter().find(|(name, _)| name == file && range.is_none());
        entry.map(|(_, content)| content.clone()).ok_or_else(|| format!("{} is missing", file.path()))
    }

    fn write(&self, file: &FileName, _content: Bytes) -> Result<(), String> {
        Err(format!("{} is read-only", file.path()))
    }

    fn remove(&self, file: &FileName) -> Result<(), String> {
        Err(format!("{} is read-only", file.path()))
    }
}
