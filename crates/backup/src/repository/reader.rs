//! Reads the folders and the contents of one backup.

use super::read_ahead::{PackRange, ReadAhead};
use super::repair::WithoutFiles;
use super::{BackupError, Repository};
use crate::source::FirstReadError;
use crate::storage::{FileName, Range, RepositoryFileKind};
use bytes::Bytes;
use rustic_core::repofile::{BlobType, Metadata, Node, NodeType};
use rustic_core::{DataId, FileType, Id, IndexedFullStatus, LsOptions, Repository as Restic, TreeId};
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};

/// The chunker cuts a run of zeros into chunks of its minimum size, which all have this SHA-256.
const ZERO_CHUNK_ID: &str = "07854d2fef297a06ba81685e660c332de36d5d18d546927d30daad6d7fda1541";
static RECURSIVE: LazyLock<LsOptions> = LazyLock::new(LsOptions::default);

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
    tree: TreeId,
    root: Node,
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
        let with_index = |restic| Self {
            restic,
            tree: snapshot.tree,
            root: Node {
                subtree: Some(snapshot.tree),
                ..Node::new_node("".as_ref(), NodeType::Dir, Metadata::default())
            },
            storage: Arc::clone(&storage),
            read_error: read_error.clone(),
        };
        let reader = repository.reopen(&restic, read_error.clone())?.to_indexed().map(with_index);
        if reader.as_ref().is_ok_and(Self::is_indexed) || read_error.first().is_some() {
            return reader.map_err(|_| cause(&read_error));
        }
        // The index is damaged or incomplete, or a repair has taken packs out of it. Each pack lists its blobs too.
        let hidden = repository.scan(RepositoryFileKind::Index)?.damaged;
        let storage = Arc::new(WithoutFiles { storage: repository.storage, hidden });
        let restic = Repository { storage, ..repository }.reopen(&restic, read_error.clone())?;
        restic.to_indexed_checked().map(with_index).or(reader).map_err(|_| cause(&read_error))
    }

    fn is_indexed(&self) -> bool {
        self.entries()
            .is_ok_and(|mut all| all.all(|entry| entry.is_ok_and(|(_, node)| self.chunks(&node).is_ok())))
    }

    pub(super) fn node(&self, path: &str) -> Result<Node, BackupError> {
        self.restic.node_from_path(self.tree, path.as_ref()).map_err(|_| cause(&self.read_error))
    }

    /// All folders and files, each folder before its entries.
    pub(super) fn entries(
        &self,
    ) -> Result<impl Iterator<Item = Result<(PathBuf, Node), BackupError>>, BackupError> {
        let error = |_| cause(&self.read_error);
        let entries = self.restic.ls(&self.root, &RECURSIVE).map_err(error)?;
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
