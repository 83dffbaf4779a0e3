//! Reads packs in large ranges, and answers the library's reads of single blobs from them.

use crate::storage::{FileName, Range, RepositoryFileKind, Storage};
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// Small files and folders follow each other in a pack, and would otherwise take a request each.
const BLOCK_BYTES: u32 = 768 << 10;
/// Blocks overlap by this much, so that each small blob is within one.
const SMALL_BLOB_BYTES: u32 = 256 << 10;
const BLOCKS_MAX: usize = 16;

/// A part of a pack.
#[derive(Debug)]
pub(super) struct PackRange {
    pack: FileName,
    offset: u32,
    pub content: Bytes,
}

impl PackRange {
    fn get(&self, pack: &FileName, Range { offset, length }: Range) -> Option<Bytes> {
        let start = offset.checked_sub(self.offset).filter(|_| self.pack == *pack)? as usize;
        Some(self.content.slice_ref(self.content.get(start..)?.get(..length as usize)?))
    }
}

/// A read-only storage. As [`super::RepositoryMetadata`] does, it distrusts the keys that a host has written.
#[derive(Debug)]
pub(super) struct ReadAhead {
    storage: Arc<dyn Storage>,
    ranges: Mutex<Vec<Weak<PackRange>>>,
    /// The owner of the latest blocks, the newest first.
    blocks: Mutex<VecDeque<Arc<PackRange>>>,
}

impl ReadAhead {
    pub(super) fn new(storage: Arc<dyn Storage>) -> Self {
        Self { storage, ranges: Mutex::default(), blocks: Mutex::default() }
    }

    /// Downloads a range, which answers reads until the result is dropped.
    pub(super) fn prefetch(&self, pack: &FileName, range: Range) -> Result<Arc<PackRange>, String> {
        let content = self.storage.read(pack, Some(range))?;
        let range = Arc::new(PackRange { pack: pack.clone(), offset: range.offset, content });
        let mut ranges = self.ranges.lock().unwrap_or_else(PoisonError::into_inner);
        ranges.retain(|range| range.strong_count() > 0);
        ranges.push(Arc::downgrade(&range));
        Ok(range)
    }

    fn cached(&self, pack: &FileName, range: Range) -> Option<Bytes> {
        let ranges = self.ranges.lock().unwrap_or_else(PoisonError::into_inner);
        ranges.iter().find_map(|cached| cached.upgrade()?.get(pack, range))
    }
}

impl Storage for ReadAhead {
    fn list(&self, kind: RepositoryFileKind) -> Result<Vec<(String, u64)>, String> {
        self.storage.list(kind)
    }

    fn read(&self, file: &FileName, range: Option<Range>) -> Result<Bytes, String> {
        if let Some(content) = range.and_then(|range| self.cached(file, range)) {
            return Ok(content);
        }
        let Some(range) = range.filter(|range| range.length <= SMALL_BLOB_BYTES) else {
            return self.storage.read(file, range);
        };
        let offset = range.offset - range.offset % BLOCK_BYTES;
        let block = self.prefetch(file, Range { offset, length: BLOCK_BYTES + SMALL_BLOB_BYTES })?;
        let mut blocks = self.blocks.lock().unwrap_or_else(PoisonError::into_inner);
        blocks.truncate(BLOCKS_MAX - 1);
        blocks.push_front(block);
        blocks[0].get(file, range).ok_or_else(|| "it is truncated".to_owned())
    }

    fn write(&self, file: &FileName, _content: Bytes) -> Result<(), String> {
        Err(format!("{} is read-only", file.path()))
    }

    fn remove(&self, file: &FileName) -> Result<(), String> {
        Err(format!("{} is read-only", file.path()))
    }
}
