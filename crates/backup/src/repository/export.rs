//! Writes a backup as a tar archive, without touching a disk.

use super::reader::BackupReader;
use super::{BackupError, Repository};
use bytes::{Buf, Bytes};
use rustic_core::repofile::Node;
use std::io::{self, Read, Write};
use tar::{EntryType, Header};

/// The chunker's maximum. A host has written the index, which could claim more.
const CHUNK_BYTES_MAX: u64 = 8 << 20;

/// An archive's policy for a file that can't be read to its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DamagePolicy {
    /// It ends there.
    Fail,
    /// It has the rest as `NAME.atoll-damaged`, with zeros for the lost parts. Each file is read twice for that.
    Salvage,
}

impl Repository {
    /// Writes the folders, files and symbolic links of a backup. Holes become zeros, and hard links become copies.
    ///
    /// # Errors
    /// There is no such backup, a part of it can't be read, or `output` fails. The archive is incomplete then.
    pub fn export(self, id: &str, policy: DamagePolicy, output: &mut dyn Write) -> Result<(), BackupError> {
        let reader = BackupReader::open(&self, id)?;
        // When it is dropped, the builder ends the archive, also an incomplete one.
        let mut archive = std::mem::ManuallyDrop::new(tar::Builder::new(output));
        for entry in reader.entries()? {
            let (mut path, node) = entry?;
            // No volume's name begins with a dot: those files are the host's.
            let is_of_host = path.as_os_str().as_encoded_bytes().starts_with(b".");
            let Some(mut header) = header_of(&node).filter(|_| !is_of_host) else { continue };
            let result = if node.is_symlink() {
                archive.append_link(&mut header, &path, node.node_type.to_link())
            } else {
                let chunks = reader.chunks(&node);
                let is_damaged = policy == DamagePolicy::Salvage
                    && !chunks
                        .as_ref()
                        .is_ok_and(|chunks| chunks.iter().all(|chunk| reader.read(chunk).is_ok()));
                if is_damaged {
                    path.as_mut_os_string().push(".atoll-damaged");
                }
                let chunks = if is_damaged { chunks.unwrap_or_default() } else { chunks? };
                // The size in the node is outdated if the file changed while it was read.
                header.set_size(chunks.iter().map(|chunk| chunk.length).sum());
                let chunks = chunks.iter().map(|chunk| match reader.read(chunk) {
                    Err(_) if is_damaged && chunk.length <= CHUNK_BYTES_MAX => {
                        Ok(vec![0; chunk.length as usize].into())
                    }
                    result => result,
                });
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
    header.set_mode(mode_of(node));
    header.set_uid(in_container(node.meta.uid));
    header.set_gid(in_container(node.meta.gid));
    header.set_mtime(node.meta.mtime.and_then(|time| u64::try_from(time.as_second()).ok()).unwrap_or(0));
    Some(header)
}

/// The permissions, with the sticky and set-group-ID bits of a folder. restic stores them in the file modes of Go.
fn mode_of(node: &Node) -> u32 {
    let mode = node.meta.mode.unwrap_or(0o700);
    let bits = [(1 << 20, 0o1000), (1 << 22, 0o2000)].into_iter();
    bits.filter(|(go, _)| node.is_dir() && mode & go != 0).fold(mode & 0o777, |mode, (_, unix)| mode | unix)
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

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::{Folder, ReadBack, Retention};
    use std::fs;
    use std::os::unix::fs::PermissionsExt;
    use std::sync::Arc;

    #[test]
    fn one_damaged_file_does_not_take_the_others() {
        let [data, store] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let repository =
            Repository { storage: Arc::new(Folder::new(store.path())), password: "a".to_owned() };
        ["a", "b"].iter().for_each(|name| fs::write(data.path().join(name), name).unwrap());
        let id =
            repository.back_up(data.path(), &[], Retention::last(1), ReadBack::Sample).unwrap().remove(0).id;
        let reader = BackupReader::open(&repository, &id).unwrap();
        let chunk = reader.chunks(&reader.node("a").unwrap()).unwrap()[0];
        let pack = store.path().join(crate::FileName::of(rustic_core::FileType::Pack, &chunk.pack).path());
        let mut content = fs::read(&pack).unwrap();
        content[chunk.range.offset as usize] ^= 1;
        fs::write(pack, content).unwrap();

        let mut archive = Vec::new();
        repository.export(&id, DamagePolicy::Salvage, &mut archive).unwrap();
        let mut archive = tar::Archive::new(&archive[..]);
        let files = archive.entries().unwrap().map(Result::unwrap).map(|entry| {
            let name = entry.path().unwrap().display().to_string();
            format!("{name}={}", io::read_to_string(entry).unwrap())
        });
        assert_eq!(Vec::from_iter(files), ["a.atoll-damaged=\0", "b=b"]);
    }

    #[test]
    fn only_folders_keep_their_special_bits() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name| folder.path().join(name);
        fs::create_dir_all(path("data/shared")).unwrap();
        fs::write(path("data/shared/program"), "").unwrap();
        for name in ["data/shared", "data/shared/program"] {
            fs::set_permissions(path(name), fs::Permissions::from_mode(0o3775)).unwrap();
        }
        let repository =
            Repository { storage: Arc::new(Folder::new(&path("store"))), password: "a".to_owned() };
        let id = repository
            .back_up(&path("data"), &[], Retention::last(1), ReadBack::Sample)
            .unwrap()
            .remove(0)
            .id;
        let mut archive = Vec::new();
        repository.export(&id, DamagePolicy::Fail, &mut archive).unwrap();
        let mut archive = tar::Archive::new(&archive[..]);
        let modes = archive.entries().unwrap().map(|entry| entry.unwrap().header().mode().unwrap());
        assert_eq!(Vec::from_iter(modes), [0o3775, 0o775]);
    }
}
