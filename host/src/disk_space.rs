//! Measures the room on a file system against the platform's reserve.

use crate::capacity::disk_reserve_bytes;
use std::io;
use std::path::Path;

/// The room on a file system.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DiskSpace {
    pub total_bytes: u64,
    /// If inodes are scarcer than blocks, their free share of the total.
    pub free_bytes: u64,
}

/// How much of the platform's reserve is in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DiskPressure {
    None,
    /// Some: caches are evicted.
    Soft,
    /// More than half: instances are evicted too.
    Hard,
}

impl DiskSpace {
    pub(crate) fn of(folder: &Path) -> io::Result<Self> {
        let disk = rustix::fs::statvfs(folder)?;
        let total_bytes = disk.f_blocks.saturating_mul(disk.f_frsize);
        let by_inodes =
            (u128::from(disk.f_favail) * u128::from(total_bytes)).checked_div(disk.f_files.into());
        let by_inodes = by_inodes.and_then(|bytes| bytes.try_into().ok()).unwrap_or(u64::MAX);
        Ok(Self { total_bytes, free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize).min(by_inodes) })
    }

    pub(crate) fn reserve_bytes(self) -> u64 {
        disk_reserve_bytes(self.total_bytes)
    }

    pub(crate) fn pressure(self) -> DiskPressure {
        match self.reserve_bytes() {
            reserve if self.free_bytes < reserve / 2 => DiskPressure::Hard,
            reserve if self.free_bytes < reserve => DiskPressure::Soft,
            _ => DiskPressure::None,
        }
    }
}

impl DiskPressure {
    pub(crate) fn at(folder: &Path) -> Self {
        DiskSpace::of(folder).map_or(Self::None, DiskSpace::pressure)
    }
}
