//! Writes the contents of a backup's files, in bounded memory. The library's own restore holds twenty packs at a time,
//! each decompressed as a whole.

use super::reader::{BackupReader, Chunk};
use super::{BackupError, workers};
use crate::storage::Range;
use rustix::fs::{Advice, fadvise};
use std::fs::File;
use std::io;
use std::num::NonZero;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;

/// Each worker holds one range of a pack, and one decompressed chunk of at most 8 MiB.
const WORKERS: usize = 8;
const RANGE_BYTES_MAX: u32 = 4 << 20;
/// Unused bytes between two chunks that are cheaper than another request.
const GAP_BYTES_MAX: u32 = 256 << 10;
/// The number of chunks that are sorted by their packs together.
const BATCH_MAX: usize = 65_536;
/// Smaller chunks wait for the final sync, which merges their writes.
const WRITEBACK_BYTES_MIN: usize = 256 << 10;

struct ChunkWrite {
    chunk: Chunk,
    path: Arc<Path>,
    position: u64,
}

pub(super) struct ContentWriter<'a> {
    reader: &'a BackupReader,
    batch: Vec<ChunkWrite>,
}

impl<'a> ContentWriter<'a> {
    pub(super) const fn new(reader: &'a BackupReader) -> Self {
        Self { reader, batch: Vec::new() }
    }

    /// Creates a file, unless an interrupted restore has finished it. It has its content after [`Self::flush`].
    pub(super) fn add(&mut self, path: &Path, chunks: Vec<Chunk>) -> Result<(), BackupError> {
        let size = chunks.iter().map(|chunk| chunk.length).sum();
        if let Ok(metadata) = path.symlink_metadata() {
            if metadata.is_file() && metadata.len() == size && has_content(path, &chunks) {
                return Ok(());
            }
            remove(path)?;
        }
        let file = File::options().write(true).create_new(true).mode(0o600).open(path);
        file.and_then(|file| file.set_len(size)).map_err(BackupError::of_write(path))?;
        let (path, mut position) = (Arc::from(path), 0);
        for chunk in chunks {
            self.batch.extend((!chunk.is_hole()).then(|| ChunkWrite {
                chunk,
                path: Arc::clone(&path),
                position,
            }));
            position += chunk.length;
            if self.batch.len() >= BATCH_MAX {
                self.flush()?;
            }
        }
        Ok(())
    }

    pub(super) fn flush(&mut self) -> Result<(), BackupError> {
        let mut batch = std::mem::take(&mut self.batch);
        batch.sort_by_key(|write| (write.chunk.pack, write.chunk.range.offset));
        let runs = batch.chunk_by(|one, next| share_request(&one.chunk, &next.chunk));
        workers::try_for_each(WORKERS, runs, |run| self.write_run(run))
    }

    fn write_run(&self, run: &[ChunkWrite]) -> Result<(), BackupError> {
        let (first, last) = (run[0].chunk, run[run.len() - 1].chunk);
        let length = (last.range.offset - first.range.offset).saturating_add(last.range.length);
        let _range = self.reader.prefetch(&first.pack, Range { length, ..first.range })?;
        for copies in run.chunk_by(|one, next| one.chunk.id == next.chunk.id) {
            let content = self.reader.read(&copies[0].chunk)?;
            for ChunkWrite { path, position, .. } in copies {
                write_chunk(path, &content, *position).map_err(BackupError::of_write(path))?;
            }
        }
        Ok(())
    }
}

fn write_chunk(path: &Path, content: &[u8], position: u64) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    atoll_bundle::write_sparse_at(&file, content, position)?;
    if content.len() >= WRITEBACK_BYTES_MIN {
        // Linux starts the writeback of this range. Otherwise the disk is idle until gigabytes are dirty.
        let _is_synced_later = fadvise(&file, position, NonZero::new(content.len() as u64), Advice::DontNeed);
    }
    Ok(())
}

fn share_request(one: &Chunk, next: &Chunk) -> bool {
    one.pack == next.pack
        && one.range.offset / RANGE_BYTES_MAX == next.range.offset / RANGE_BYTES_MAX
        && (next.range.offset - one.range.offset).saturating_sub(one.range.length) <= GAP_BYTES_MAX
}

fn has_content(path: &Path, chunks: &[Chunk]) -> bool {
    File::open(path).is_ok_and(|mut file| {
        chunks.iter().all(|chunk| chunk.id.blob_matches_reader(chunk.length, &mut file))
    })
}

/// Removes whatever is at `path`, and follows no link.
pub(super) fn remove(path: &Path) -> Result<(), BackupError> {
    let Ok(metadata) = path.symlink_metadata() else { return Ok(()) };
    let result = if metadata.is_dir() { atoll_bundle::remove_tree(path) } else { std::fs::remove_file(path) };
    result.map_err(BackupError::of_write(path))
}
