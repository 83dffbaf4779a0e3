//! Makes the next backup read each file whose times may hide a change.
//!
//! The library skips a file that has the size and the times that it had in the previous backup. A restore does not set
//! the change time, so its last digits can stand for more.

use atoll_bundle::file_times::{SETTLED_AFTER, notes_mapped_writes};
use rustic_core::jiff::Timestamp;
use rustic_core::repofile::Metadata;
use std::path::Path;
use std::time::{Duration, SystemTime};

const OFFSET_NANOS_MAX: u64 = 100_000_000;

/// Syncs the folder's file system, which cleans the pages of memory maps with one flush of the disk. Returns whether the
/// next write to each then changes its file's times.
pub(super) fn clean_mapped_pages(folder: &Path) -> bool {
    std::fs::File::open(folder)
        .is_ok_and(|folder| notes_mapped_writes(&folder) && rustix::fs::syncfs(&folder).is_ok())
}

/// The versions of files in one backup, over all of its passes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FileVersions {
    /// Files that have last changed before this time get new times at any further write.
    settled_before: SystemTime,
    /// Differs between backups.
    nonce: u64,
}

impl FileVersions {
    /// Syncs the folder's file system.
    pub(crate) fn begin(folder: &Path) -> Self {
        let now = SystemTime::now();
        let is_reliable = clean_mapped_pages(folder);
        Self {
            settled_before: if is_reliable { now - SETTLED_AFTER } else { SystemTime::UNIX_EPOCH },
            nonce: std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), now),
        }
    }

    /// Whether a file with this change time gets another at any further write.
    pub(super) fn is_settled(&self, changed: SystemTime) -> bool {
        changed < self.settled_before
    }

    /// Adds the inode to the change time, since the library ignores that, and the nonce unless the file has settled.
    /// Backups of earlier releases have neither, so none of their contents is trusted.
    pub(super) fn stamp(&self, file: &mut Metadata) {
        let Some(changed) = file.ctime.map(SystemTime::from) else { return };
        let nonce = if self.is_settled(changed) { 0 } else { self.nonce };
        let offset = Duration::from_nanos(1 + (file.inode ^ nonce) % OFFSET_NANOS_MAX);
        file.ctime = Timestamp::try_from(changed + offset).ok().or(file.ctime);
    }
}
