//! The room that a disk has for copies.

use std::io;
use std::path::Path;

/// Copies leave a tenth of the disk free, but at most this much.
const RESERVE_BYTES_MAX: u64 = 5 << 30;

/// The bytes that copies may take on the disk of `path`.
pub(crate) fn spare_bytes(path: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(path)?;
    let reserve = (disk.f_blocks.saturating_mul(disk.f_frsize) / 10).min(RESERVE_BYTES_MAX);
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize).saturating_sub(reserve))
}
