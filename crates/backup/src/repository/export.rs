//! Writes a backup as a tar archive, without touching a disk.

use super::metadata::{KEYS_MAX, is_affordable};
use super::{BackupError, Repository};
use crate::source::FirstReadError;
use crate::storage::{FileName, Range, RepositoryFileKind, Storage};
use bytes::{Buf, Bytes};
use rustic_core::repofile::{BlobType, Node};
use rustic_core::{BlobId, Credentials, LsOptions};
use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::sync::{Arc, Mutex, PoisonError};
use tar::{EntryType, Header};

/// Small files follow each other in a pack, and would otherwise take a request each.
const READ_AHEAD_BYTES: u32 = 1 << 20;
const CACHED_RANGES_MAX: usize = 16;

impl Repository {
    /// Writes the folders, files and symbolic links of a backup. Holes become zeros, and hard links become copies.
    ///
    /// # Errors
    /// There is no such backup, a part of it can't be read, or `output` fails. The archive is incomplete then.
    pub fn export(self, id: &str, output: &mut dyn Write) -> Result<(), BackupError> {
        self.check_exists(id)?;
        let storage = Arc::new(ReadAhead { storage: self.storage, ranges: Mutex::default() });
        let read_error = FirstReadError::default();
        let credentials = Credentials::password(&self.password);
        let repository = Self { storage, ..self }.connect(read_error.clone())?.open(&credentials)?;
        let snapshot = repository.get_snapshot_from_str(id, |_| true)?;
        let repository = repository.to_indexed()?;
        // When it is dropped, the builder ends the archive, also an incomplete one.
        let mut archive = std::mem::ManuallyDrop::new(tar::Builder::new(output));
        for entry in
            repository.ls(&repository.node_from_snapshot_and_path(&snapshot, "")?, &LsOptions::default())?
        {
            let (path, node) = entry?;
            // No volume's name begins with a dot: those files are the host's.
            let is_of_host = path.as_os_str().as_encoded_bytes().starts_with(b".");
            let Some(mut header) = header_of(&node).filter(|_| !is_of_host) else { continue };
            let result = if node.is_symlink() {
                archive.append_link(&mut header, &path, node.node_type.to_link())
            } else {
                let ids = node.content.iter().flatten();
                // The size in the node is outdated if the file changed while it was read.
                let lengths = ids
                    .clone()
                    .map(|id| repository.get_index_entry(id).map(|entry| u64::from(entry.data_length())));
                header.set_size(lengths.sum::<Result<u64, _>>()?);
                let cause = |_| read_error.first().unwrap_or_else(|| "it is damaged".to_owned());
                let chunks = ids
                    .map(|id| repository.get_blob_cached(&BlobId::from(**id), BlobType::Data).map_err(cause));
                archive.append_data(&mut header, &path, ChunkReader { chunks, unread: Bytes::new() })
            };
            result.map_err(|cause| BackupError::Storage(format!("{}: {cause}", path.display())))?;
        }
        archive
            .finish()
            .and_then(|()| archive.get_mut().flush())
            .map_err(|cause| BackupError::Failed(cause.to_string()))
    }
}

/// `None` for sockets, pipes and devices, which have no data.
fn header_of(node: &Node) -> Option<Header> {
    let mut header = Header::new_gnu();
    header.set_entry_type(match () {
        () if node.is_dir() => EntryType::Directory,
        () if node.is_file() => EntryType::Regular,
        () if node.is_symlink() => EntryType::Symlink,
        () => return None,
    });
    header.set_size(0);
    header.set_mode(node.meta.mode.unwrap_or(0o700) & 0o777);
    header.set_uid(node.meta.uid.unwrap_or(0).into());
    header.set_gid(node.meta.gid.unwrap_or(0).into());
    header.set_mtime(node.meta.mtime.and_then(|time| u64::try_from(time.as_second()).ok()).unwrap_or(0));
    Some(header)
}

struct ChunkReader<I> {
    chunks: I,
    unread: Bytes,
}

impl<I: Iterator<Item = Result<Bytes, String>>> Read for ChunkReader<I> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            let Some(chunk) = self.chunks.next() else { return Ok(0) };
            self.unread = chunk.map_err(io::Error::other)?;
        }
        (&mut self.unread).reader().read(buffer)
    }
}

/// A read-only storage. As [`super::RepositoryMetadata`] does, it distrusts the keys that a host has written.
#[derive(Debug)]
struct ReadAhead {
    storage: Arc<dyn Storage>,
    /// Parts of packs with their offsets, the newest first.
    ranges: Mutex<VecDeque<(FileName, u32, Bytes)>>,
}

impl Storage for ReadAhead {
    fn list(&self, kind: RepositoryFileKind) -> Result<Vec<(String, u64)>, String> {
        let mut files = self.storage.list(kind)?;
        files.truncate(if kind == RepositoryFileKind::Keys { KEYS_MAX } else { usize::MAX });
        Ok(files)
    }

    fn read(&self, file: &FileName, range: Option<Range>) -> Result<Bytes, String> {
        let Some(Range { offset, length }) = range.filter(|range| range.length < READ_AHEAD_BYTES / 4) else {
            let content = self.storage.read(file, range)?;
            let is_refused = file.kind() == RepositoryFileKind::Keys && !is_affordable(&content);
            return if is_refused { Err(format!("{} is damaged", file.path())) } else { Ok(content) };
        };
        let part_of = |(name, start, content): &(FileName, u32, Bytes)| {
            let rest = content.get(offset.checked_sub(*start).filter(|_| name == file)? as usize..)?;
            rest.get(..length as usize).map(Bytes::copy_from_slice)
        };
        let mut ranges = self.ranges.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(part) = ranges.iter().find_map(part_of) {
            return Ok(part);
        }
        let content = self.storage.read(file, Some(Range { offset, length: READ_AHEAD_BYTES }))?;
        ranges.truncate(CACHED_RANGES_MAX - 1);
        ranges.push_front((file.clone(), offset, content));
        part_of(&ranges[0]).ok_or_else(|| "it is truncated".to_owned())
    }

    fn write(&self, file: &FileName, _content: Bytes) -> Result<(), String> {
        Err(format!("{} is read-only", file.path()))
    }

    fn remove(&self, file: &FileName) -> Result<(), String> {
        Err(format!("{} is read-only", file.path()))
    }
}
