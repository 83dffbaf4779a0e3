//! Keeps backups in a folder from filling its disk, which may also be that of control and of apps.

use rustix::io::Errno;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

/// An organization's allowance on a disk that is low, so that small backups go on after a neighbour has filled it.
const ALLOWANCE_BYTES: u64 = 64 << 20;

/// The bytes that each organization has written into the disk's reserve. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReserveUsage(Arc<Mutex<BTreeMap<String, u64>>>);

impl ReserveUsage {
    /// Counts a new pack. `spare_bytes` is the room outside of the reserve.
    pub(crate) fn admit(&self, repository: &str, bytes: u64, spare_bytes: u64) -> io::Result<()> {
        let mut usage = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if bytes < spare_bytes {
            usage.clear();
            return Ok(());
        }
        let used = usage.entry(repository.split('/').next().unwrap_or_default().to_owned()).or_default();
        if *used + bytes > ALLOWANCE_BYTES {
            // The host removes the packs of a backup that fails with this error number.
            return Err(io::Error::other(format!(
                "{}, apart from the platform's reserve: remove backups, or ask the operator for room",
                Errno::NOSPC
            )));
        }
        *used += bytes;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_organization_gets_a_little_of_the_reserve() {
        let usage = ReserveUsage::default();
        let admits = |(repository, spare_bytes)| usage.admit(repository, 40 << 20, spare_bytes).is_ok();
        let steps = [("red/a", 0), ("red/b", 0), ("blue/a", 0), ("red/a", 1 << 30), ("red/a", 0)];
        assert_eq!(steps.map(admits), [true, false, true, true, true]);
    }
}
