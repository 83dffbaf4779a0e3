//! Measures a folder in which a tenant writes.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// What a file without content counts as, so that their number is bounded too.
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

fn sum(folder: &Path, mut bytes_of: impl FnMut(&fs::Metadata) -> u64) -> u64 {
    let (mut folders, mut bytes) = (vec![folder.to_owned()], 0_u64);
    while let Some(folder) = folders.pop() {
        let entries = match fs::read_dir(&folder) {
            // Nothing may hide below a path that is too long to open.
            Err(error) if error.kind() == io::ErrorKind::InvalidFilename => return u64::MAX,
            entries => entries.into_iter().flatten().flatten(),
        };
        for (facts, entry) in entries.filter_map(|entry| Some((entry.metadata().ok()?, entry))) {
            let links = if facts.is_dir() { 1 } else { facts.nlink().max(1) };
            bytes = bytes.saturating_add(bytes_of(&facts) / links);
            folders.extend(facts.is_dir().then(|| entry.path()));
        }
    }
    bytes
}

/// The files on a device that are deleted but still open, such as a rotated log: their bytes by the control groups
/// of the processes that have them.
pub(crate) fn deleted_files(device: u64) -> BTreeMap<String, u64> {
    let (mut files, list) =
        (BTreeMap::new(), |folder: &Path| fs::read_dir(folder).into_iter().flatten().flatten());
    for process in list(Path::new("/proc")) {
        let Ok(pid) = process.file_name().to_string_lossy().parse::<u32>() else { continue };
        let open = list(&process.path().join("fd")).filter_map(|entry| fs::metadata(entry.path()).ok());
        let deleted = open.filter(|file| file.nlink() == 0 && file.dev() == device);
        files.extend(deleted.map(|file| (file.ino(), (pid, file.blocks() * 512))));
    }
    let mut totals = BTreeMap::new();
    for (pid, bytes) in files.into_values() {
        *totals.entry(fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default()).or_default() +=
            bytes;
    }
    totals
}
