//! Measures a folder in which a tenant writes.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// What a file without content counts as, so that their number is bounded too.
const FILE_BYTES_MIN: u64 = 4_096;

/// The bytes below a folder that changes meanwhile. Hard links share their file's size.
pub(crate) fn disk_usage(folder: &Path) -> u64 {
    let (mut folders, mut bytes) = (vec![folder.to_owned()], 0_u64);
    while let Some(folder) = folders.pop() {
        let entries = match fs::read_dir(&folder) {
            // Nothing may hide below a path that is too long to open.
            Err(error) if error.kind() == io::ErrorKind::InvalidFilename => return u64::MAX,
            entries => entries.into_iter().flatten().flatten(),
        };
        for (facts, entry) in entries.filter_map(|entry| Some((entry.metadata().ok()?, entry))) {
            let links = if facts.is_dir() { 1 } else { facts.nlink().max(1) };
            bytes = bytes.saturating_add(facts.blocks().saturating_mul(512).max(FILE_BYTES_MIN) / links);
            folders.extend(facts.is_dir().then(|| entry.path()));
        }
    }
    bytes
}
