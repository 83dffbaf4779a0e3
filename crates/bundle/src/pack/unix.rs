//! Reads files for packing on Linux and macOS.

use rustix::fs::OFlags;
use std::fs::{File, Metadata, OpenOptions};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

/// Metadata that changes whenever the file does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FileStamp {
    inode: u64,
    size: u64,
    modified: (i64, i64),
    changed: (i64, i64),
}

impl FileStamp {
    pub(super) fn of(facts: &Metadata) -> Self {
        Self {
            inode: facts.ino(),
            size: facts.size(),
            modified: (facts.mtime(), facts.mtime_nsec()),
            changed: (facts.ctime(), facts.ctime_nsec()),
        }
    }
}

/// Whether a path is a socket or a pipe, which is left out.
pub(super) fn is_unshareable(facts: &Metadata) -> bool {
    facts.file_type().is_socket() || facts.file_type().is_fifo()
}

pub(super) fn open(file: &Path) -> io::Result<File> {
    // A pipe that has replaced the file must not make us wait for its writer.
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK;
    OpenOptions::new().read(true).custom_flags(flags.bits().cast_signed()).open(file)
}

/// A path as hosts write it; `None` if it is not Unicode.
pub(crate) fn with_slashes(path: &Path) -> Option<String> {
    path.to_str().map(str::to_owned)
}
