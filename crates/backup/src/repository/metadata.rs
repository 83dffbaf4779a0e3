//! Lists backups from a repository's small files, for a reader that does not trust the host that wrote them.

use super::{BackupError, Repository, StoredBackup, kept};
use crate::source::FirstReadError;
use crate::storage::{FileName, Range, RepositoryFileKind, Storage};
use bytes::Bytes;
use rustic_core::Credentials;
use std::sync::Arc;

/// Maximum product of scrypt's N, r and p: four times that of our keys, and at most 512 MiB of memory.
const SCRYPT_COST_MAX: u64 = 1 << 22;
pub(super) const KEYS_MAX: usize = 4;

/// The configuration, the keys and some snapshot files of a repository.
#[derive(Debug, Default)]
pub struct RepositoryMetadata(Vec<(FileName, Bytes)>);

impl RepositoryMetadata {
    /// Maximum size of one of these files. They have a few hundred bytes, and may be compressed.
    pub const FILE_BYTES_MAX: u64 = 4_096;

    /// Adds a file, unless it is a key that would take too long to try.
    pub fn add(&mut self, name: FileName, content: Bytes) {
        let keys = RepositoryFileKind::Keys;
        if name.kind() != keys || (self.files(keys).count() < KEYS_MAX && is_affordable(&content)) {
            self.0.push((name, content));
        }
    }

    /// Decrypts the snapshot files, and leaves damaged ones out. Blocks.
    ///
    /// # Errors
    /// The password does not open the repository.
    pub fn backups(self, password: String) -> Result<Vec<StoredBackup>, BackupError> {
        let ids = Vec::from_iter(self.files(RepositoryFileKind::Snapshots).map(|(id, _)| id));
        let credentials = Credentials::password(&password);
        let repository = Repository { storage: Arc::new(self), password };
        let restic = repository.connect(FirstReadError::default())?.open(&credentials)?;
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

pub(super) fn is_affordable(key: &[u8]) -> bool {
    scrypt_cost(key).is_some_and(|cost| cost <= SCRYPT_COST_MAX)
}

fn scrypt_cost(key: &[u8]) -> Option<u64> {
    let key: serde_json::Value = serde_json::from_slice(key).ok()?;
    ["N", "r", "p"].into_iter().try_fold(1, |cost: u64, name| cost.checked_mul(key[name].as_u64()?.max(1)))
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

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_key_that_would_exhaust_the_reader_is_not_tried() {
        for (n, expected) in [(1_u64 << 17, 1), (1 << 30, 0), (u64::MAX, 0)] {
            let mut metadata = RepositoryMetadata::default();
            let name = FileName::new(RepositoryFileKind::Keys, &"ab".repeat(32)).unwrap();
            metadata.add(name, format!(r#"{{"N": {n}, "r": 8, "p": 1}}"#).into());
            assert_eq!(metadata.0.len(), expected, "{n}");
        }
    }
}
