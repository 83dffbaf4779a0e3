//! Writes a backup as a tar archive, without touching a disk.

use super::reader::BackupReader;
use super::{BackupError, Repository};
use bytes::{Buf, Bytes};
use rustic_core::repofile::Node;
use std::io::{self, Read, Write};
use tar::{EntryType, Header};

impl Repository {
    /// Writes the folders, files and symbolic links of a backup. Holes become zeros, and hard links become copies.
    ///
    /// # Errors
    /// There is no such backup, a part of it can't be read, or `output` fails. The archive is incomplete then.
    pub fn export(self, id: &str, output: &mut dyn Write) -> Result<(), BackupError> {
        let reader = BackupReader::open(&self, id)?;
        // When it is dropped, the builder ends the archive, also an incomplete one.
        let mut archive = std::mem::ManuallyDrop::new(tar::Builder::new(output));
        for entry in reader.entries()? {
            let (path, node) = entry?;
            // No volume's name begins with a dot: those files are the host's.
            let is_of_host = path.as_os_str().as_encoded_bytes().starts_with(b".");
            let Some(mut header) = header_of(&node).filter(|_| !is_of_host) else { continue };
            let result = if node.is_symlink() {
                archive.append_link(&mut header, &path, node.node_type.to_link())
            } else {
                let chunks = reader.chunks(&node)?;
                // The size in the node is outdated if the file changed while it was read.
                header.set_size(chunks.iter().map(|chunk| chunk.length).sum());
                let chunks = chunks.iter().map(|chunk| reader.read(chunk));
                archive.append_data(&mut header, &path, ChunkReader { chunks, unread: Bytes::new() })
            };
            result.map_err(|cause| BackupError::Failed(format!("{}: {cause}", path.display())))?;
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
    header.set_uid(in_container(node.meta.uid));
    header.set_gid(in_container(node.meta.gid));
    header.set_mtime(node.meta.mtime.and_then(|time| u64::try_from(time.as_second()).ok()).unwrap_or(0));
    Some(header)
}

/// Hosts give containers ranges of 2¹⁶ ids, which start at multiples of that.
fn in_container(id: Option<u32>) -> u64 {
    u64::from(id.unwrap_or(0)) % (1 << 16)
}

struct ChunkReader<I> {
    chunks: I,
    unread: Bytes,
}

impl<I: Iterator<Item = Result<Bytes, BackupError>>> Read for ChunkReader<I> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            let Some(chunk) = self.chunks.next() else { return Ok(0) };
            self.unread = chunk.map_err(io::Error::other)?;
        }
        (&mut self.unread).reader().read(buffer)
    }
}
