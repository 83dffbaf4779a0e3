//! Reads files for packing on Windows.

use std::fs::{File, Metadata};
use std::io;
use std::os::windows::fs::MetadataExt;
use std::path::Path;

/// Metadata that changes whenever the file does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FileStamp {
    size: u64,
    created: u64,
    modified: u64,
}

impl FileStamp {
    pub(super) fn of(facts: &Metadata) -> Self {
        Self { size: facts.file_size(), created: facts.creation_time(), modified: facts.last_write_time() }
    }
}

/// Pipes have a namespace of their own here.
pub(super) fn is_unshareable(_facts: &Metadata) -> bool {
    false
}

pub(super) fn open(file: &Path) -> io::Result<File> {
    File::open(file)
}

/// A path as hosts write it; `None` if it is not Unicode.
pub(crate) fn with_slashes(path: &Path) -> Option<String> {
    path.to_str().map(|path| path.replace('\\', "/"))
}
