//! Windows has no file modes: a file inherits the access list of its folder, which is private in a user's profile.

use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, Read};
use std::path::Path;

/// Creates a folder, and those above it.
pub fn private_dir(path: &Path) -> io::Result<()> {
    std::fs::create_dir_all(path)
}

/// The permission bits that come closest to a file's attributes.
#[must_use]
pub fn mode(metadata: &Metadata) -> u32 {
    if metadata.permissions().readonly() { 0o444 } else { 0o644 }
}

/// Whether a host should be able to run this file: it is a script or a Linux program.
#[must_use]
pub fn is_executable(path: &Path, _metadata: &Metadata) -> bool {
    let mut magic = [0; 4];
    File::open(path).and_then(|mut file| file.read_exact(&mut magic)).is_ok()
        && (magic.starts_with(b"#!") || magic == *b"\x7fELF")
}

/// Creates a file that must not exist yet.
pub fn create_new(path: &Path, _mode: u32) -> io::Result<File> {
    File::create_new(path)
}

/// A folder can't be opened as a file here; NTFS journals the rename.
pub(super) fn sync_folder(_folder: &Path) -> io::Result<()> {
    Ok(())
}

pub(super) fn private_options() -> OpenOptions {
    OpenOptions::new()
}
