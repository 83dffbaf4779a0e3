//! What a pass has read: the tree of files, with a hash of each block.

use crate::attributes::Attributes;
use crate::message::{BLOCK_BYTES, Message};
use atoll_bundle::{Digest, Hasher};
use rustix::fs::Stat;
use std::collections::BTreeMap;

/// The limits of an index. Its hashes take 0.5 MiB for each GiB, and an entry takes about 300 bytes.
pub(crate) const BLOCKS_MAX: (u64, &str) = (1 << 25, "1 TiB");
pub(crate) const ENTRIES_MAX: (u64, &str) = (2_000_000, "2 million files");
/// Each level holds a file descriptor.
pub(crate) const DEPTH_MAX: (usize, &str) = (128, "128 levels of folders");

static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

/// Half of a block's SHA-256. The default stands for zeros of any length, which is what a file has where nothing was written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct BlockHash([u8; 16]);

impl BlockHash {
    pub(crate) fn of(block: &[u8]) -> Self {
        let mut hash = Self::default();
        if ZEROS.get(..block.len()) != Some(block) {
            hash.0.copy_from_slice(&Digest::of(block).as_bytes()[..16]);
        }
        hash
    }
}

/// The entries of a folder, by name.
pub(crate) type Entries = BTreeMap<Vec<u8>, Entry>;

#[derive(Debug)]
pub(crate) enum Entry {
    Folder(Entries, Attributes),
    File(FileEntry),
    Symlink(Vec<u8>, Attributes),
    /// Another name of the file at this path, which comes earlier in the tree.
    HardLink(Vec<u8>),
    Fifo(Attributes),
}

#[derive(Debug, Default)]
pub(crate) struct FileEntry {
    pub(crate) size: u64,
    pub(crate) blocks: Vec<BlockHash>,
    pub(crate) attributes: Attributes,
    /// Set if any later write changes it, so that the file need not be read while it is the same.
    pub(crate) version: Option<FileVersion>,
}

/// What the file system says about a file's last change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileVersion {
    inode: u64,
    size: i64,
    /// Unlike the time of modification, programs can't set it.
    changed: (i64, u64),
}

impl FileVersion {
    pub(crate) const fn of(stat: &Stat) -> Self {
        Self { inode: stat.st_ino, size: stat.st_size, changed: (stat.st_ctime, stat.st_ctime_nsec) }
    }
}

/// A digest of all that a copy must have.
pub(crate) fn digest(entries: &Entries) -> Digest {
    let mut hasher = Hasher::new();
    add(entries, &mut hasher, &mut Vec::new());
    hasher.finish()
}

fn add(entries: &Entries, hasher: &mut Hasher, buffer: &mut Vec<u8>) {
    for (name, entry) in entries {
        let name = name.clone();
        match entry {
            Entry::Folder(below, attributes) => {
                Message::Enter { name }.encode(buffer);
                add(below, hasher, buffer);
                Message::Leave { attributes: attributes.clone() }.encode(buffer);
            }
            Entry::File(file) => {
                Message::Open { name }.encode(buffer);
                Message::Close { size: file.size, attributes: file.attributes.clone() }.encode(buffer);
                hasher.update(&std::mem::take(buffer));
                file.blocks.iter().for_each(|block| hasher.update(&block.0));
            }
            Entry::Symlink(target, attributes) => {
                Message::Symlink { name, target: target.clone(), attributes: attributes.clone() }
                    .encode(buffer);
            }
            Entry::HardLink(path) => Message::HardLink { name, path: path.clone() }.encode(buffer),
            Entry::Fifo(attributes) => Message::Fifo { name, attributes: attributes.clone() }.encode(buffer),
        }
    }
    hasher.update(&std::mem::take(buffer));
}
