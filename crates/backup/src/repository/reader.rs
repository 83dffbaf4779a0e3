//! Reads the folders and the contents of one backup.

use super::read_ahead::{PackRange, ReadAhead};
use super::{BackupError, Repository};
use crate::source::FirstReadError;
use crate::storage::{FileName, Range};
use bytes::Bytes;
use rustic_core::repofile::{BlobType, Node, SnapshotFile};
use rustic_core::{DataId, FileType, Id, IndexedFullStatus, LsOptions, Repository as Restic};
use std::path::PathBuf;
use std::sync::Arc;

/// The chunker cuts a run of zeros into chunks of its minimum size, which all have this SHA-256.
const ZERO_CHUNK_ID: &str = "07854d2fef297a06ba81685e660c332de36d5d18d546927d30daad6d7fda1541";

/// A part of a file's content, and its place in the repository.
#[derive(Debug, Clone, Copy)]
pub(super) struct Chunk {
    pub id: DataId,
    /// Its size in the file.
    pub length: u64,
    pub pack: Id,
    pub range: Range,
}

impl Chunk {
    pub(super) fn is_hole(&self) -> bool {
        self.id.to_hex().as_str() == ZERO_CHUNK_ID
    }
}

pub(super) struct BackupReader {
    pub restic: Restic<IndexedFullStatus>,
    snapshot: SnapshotFile,
    storage: Arc<ReadAhead>,
    read_error: FirstReadError,
}

impl BackupReader {
    pub(super) fn open(repository: &Repository, id: &str) -> Result<Self, BackupError> {
        repository.check_exists(id)?;
        let storage = Arc::new(ReadAhead::new(Arc::clone(&repository.storage)));
        let repository = Repository { storage: Arc::<ReadAhead>::clone(&storage), ..repository.clone() };
        let read_error = FirstReadError::default();
        let restic = repository.open(read_error.clone())?;
        let snapshot = restic.get_snapshot_from_str(id, |_| true).map_err(|_| cause(&read_error))?;
        let restic = restic.to_indexed().map_err(|_| cause(&read_error))?;
        Ok(Self { restic, snapshot, storage, read_error })
    }

    pub(super) fn node(&self, path: &str) -> Result<Node, BackupError> {
        self.restic.node_from_snapshot_and_path(&self.snapshot, path).map_err(|_| cause(&self.read_error))
    }

    /// All folders and files, each folder before its entries.
    pub(super) fn entries(
        &self,
    ) -> Result<impl Iterator<Item = Result<(PathBuf, Node), BackupError>>, BackupError> {
        let error = |_| cause(&self.read_error);
        let root = self.node("")?;
        let entries = self.restic.ls(&root, &LsOptions::default()).map_err(error)?;
        Ok(entries.map(move |entry| entry.map_err(error)))
    }

    pub(super) fn chunks(&self, file: &Node) -> Result<Vec<Chunk>, BackupError> {
        let chunk = |id: &DataId| {
            let entry = self.restic.get_index_entry(id).map_err(|_| BackupError::Damaged)?;
            let range = Range { offset: entry.location.offset, length: entry.location.length };
            Ok(Chunk { id: *id, length: entry.data_length().into(), pack: *entry.pack, range })
        };
        file.content.iter().flatten().map(chunk).collect()
    }

    /// Downloads a part of a pack. Its chunks need no request until the result is dropped.
    pub(super) fn prefetch(&self, pack: &Id, range: Range) -> Result<Arc<PackRange>, BackupError> {
        let pack = FileName::of(FileType::Pack, pack);
        self.storage
            .prefetch(&pack, range)
            .map_err(|cause| BackupError::Storage(format!("{}: {cause}", pack.path())))
    }

    pub(super) fn read(&self, chunk: &Chunk) -> Result<Bytes, BackupError> {
        self.restic.cat_blob(BlobType::Data, chunk.id.to_hex().as_str()).map_err(|_| cause(&self.read_error))
    }
}

/// The library's errors have no types. If the storage has reported none, the content is at fault.
fn cause(read_error: &FirstReadError) -> BackupError {
    read_error.first().map_or(BackupError::Damaged, BackupError::Storage)
}
