//! Says when a file's times prove that it has not changed. Backups and moves skip such files.
//!
//! A dirty page of a memory map takes further writes unnoticed, so the file must also have been synced since.

use std::os::fd::AsFd;
use std::time::Duration;

/// How old a file's last change must be, before its version is relied on. Times are coarse, and a write sets them before
/// its data is there.
pub const SETTLED_AFTER: Duration = Duration::from_secs(3);

/// Whether the file system notes a write through a memory map at once, if the page was clean: ext4, XFS and Btrfs do.
pub fn notes_mapped_writes(file: impl AsFd) -> bool {
    const MAGIC_NUMBERS: [u32; 3] = [0xef53, 0x5846_5342, 0x9123_683e];
    rustix::fs::fstatfs(file).is_ok_and(|disk| MAGIC_NUMBERS.contains(&(disk.f_type as u32)))
}
