//! Measures a folder in which a tenant writes.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The least size that a file counts with, so that the number of files is bounded too.
const FILE_BYTES_MIN: u64 = 4_096;

/// The bytes below a folder that changes meanwhile. Hard links share their file's size.
pub(crate) fn disk_usage(folder: &Path) -> u64 {
    changed_since(folder, 0)
}

/// The same for the entries that have changed since a time, in ms since 1970.
pub(crate) fn changed_since(folder: &Path, since_ms: u64) -> u64 {
    sum(folder, |entry| {
        let changed_ms = (entry.ctime() * 1_000 + entry.ctime_nsec() / 1_000_000).unsigned_abs();
        if changed_ms < since_ms { 0 } else { entry.blocks().saturating_mul(512).max(FILE_BYTES_MIN) }
    })
}

/// The same as in a disk image, which limits blocks and inodes apart. It has less than one inode for 2 KiB.
pub(crate) fn image_usage(folder: &Path) -> u64 {
    let mut entries = 0;
    let bytes = sum(folder, |entry| {
        entries += u64::from(entry.is_dir() || entry.nlink() == 1);
        entry.blocks().saturating_mul(512)
    });
    bytes.max(entries * FILE_BYTES_MIN / 2)
}

/// The bytes below a folder for reports, without what can't be reached.
pub(crate) fn readable_usage(folder: &Path) -> u64 {
    measure(folder).0
}

fn measure(folder: &Path) -> (u64, Coverage) {
    let mut bytes = 0_u64;
    let coverage = walk(folder, |_, metadata| {
        bytes = bytes
            .saturating_add((metadata.blocks().saturating_mul(512) / links(metadata)).max(FILE_BYTES_MIN));
    });
    (bytes, coverage)
}

fn sum(folder: &Path, mut bytes_of: impl FnMut(&fs::Metadata) -> u64) -> u64 {
    let mut bytes = 0_u64;
    match walk(folder, |_, metadata| bytes = bytes.saturating_add(bytes_of(metadata) / links(metadata))) {
        Coverage::Complete | Coverage::Unreadable => bytes,
        // Nothing may hide below a path that is too long to open.
        Coverage::TooDeep => u64::MAX,
    }
}

/// The bytes below a folder, or `None` if a part can't be read.
pub(crate) fn complete_usage(folder: &Path) -> Option<u64> {
    let (bytes, coverage) = measure(folder);
    (coverage == Coverage::Complete && folder.is_dir()).then_some(bytes)
}

fn links(metadata: &fs::Metadata) -> u64 {
    if metadata.is_dir() { 1 } else { metadata.nlink().max(1) }
}

/// How much of a tree a walk has seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Coverage {
    Complete,
    Unreadable,
    TooDeep,
}

/// Visits each entry below a folder. Symbolic links are not followed.
pub(crate) fn walk(folder: &Path, mut visit: impl FnMut(&fs::DirEntry, &fs::Metadata)) -> Coverage {
    let (mut folders, mut coverage) = (vec![folder.to_owned()], Coverage::Complete);
    while let Some(folder) = folders.pop() {
        let entries = fs::read_dir(&folder);
        coverage = coverage.max(match entries.as_ref().err().map(io::Error::kind) {
            None | Some(io::ErrorKind::NotFound) => Coverage::Complete,
            Some(io::ErrorKind::InvalidFilename) => Coverage::TooDeep,
            Some(_) => Coverage::Unreadable,
        });
        for entry in entries.into_iter().flatten().flatten() {
            let Ok(metadata) = entry.metadata() else { continue };
            visit(&entry, &metadata);
            folders.extend(metadata.is_dir().then(|| entry.path()));
        }
    }
    coverage
}

/// Whether a folder has more than empty files, folders and links, outside of some paths. What can't be read may.
pub(crate) fn has_data(folder: &Path, excluded: &[PathBuf]) -> bool {
    let mut folders = vec![folder.to_owned()];
    while let Some(parent) = folders.pop() {
        let entries = match parent.read_dir() {
            Ok(entries) => entries,
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => continue,
            Err(_) => return true,
        };
        for entry in entries.flatten().filter(|entry| !excluded.contains(&entry.path())) {
            match entry.metadata() {
                Ok(metadata) if metadata.is_dir() => folders.push(entry.path()),
                Ok(metadata) if metadata.is_file() && metadata.len() > 0 => return true,
                _ => {}
            }
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_count_and_links_are_not_followed() {
        let folder = tempfile::tempdir().unwrap();
        let top = folder.path();
        fs::create_dir(top.join("a")).unwrap();
        fs::write(top.join("a/data"), vec![1; 1 << 20]).unwrap();
        fs::hard_link(top.join("a/data"), top.join("same")).unwrap();
        fs::File::create(top.join("sparse")).unwrap().set_len(1 << 30).unwrap();
        std::os::unix::fs::symlink("/usr", top.join("link")).unwrap();
        let bytes = complete_usage(top).unwrap();
        assert!((1 << 20..(1 << 20) + (64 << 10)).contains(&bytes), "{bytes}");
        assert_eq!(complete_usage(&top.join("none")), None);
    }
}
