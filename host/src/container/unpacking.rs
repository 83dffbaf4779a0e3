//! Ends the transfer of an image before it fills the disk. A layer of 10 MB can unpack to 10 GB, and engines have no limit.

use super::error::TransferError;
use crate::disk_space::{DiskPressure, DiskSpace};
use crate::family;
use atoll_process::stat::pids;
use rustix::process::{Signal, geteuid};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;
use tokio::task::spawn_blocking;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// For how many intervals an unpacker may still start after the request has ended.
const KILL_ROUNDS: u32 = 20;
/// The names under which podman runs itself to unpack a layer.
const UNPACKERS: [&[u8]; 2] = [b"storage-untar", b"storage-applyLayer"];

/// Runs a transfer while the disk with the data folder has room for it.
pub(super) async fn within_disk<T>(
    data_dir: &Path,
    transfer: impl Future<Output = Result<T, TransferError>>,
) -> Result<T, TransferError> {
    let Some(start) = measure(data_dir).await else { return transfer.await };
    let fills_disk = async {
        while measure(data_dir).await.is_none_or(|now| now.free_bytes >= floor_bytes(start)) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        result = transfer => return result,
        () = fills_disk => {}
    }
    // Docker stops when the request ends. Podman would finish its layer.
    for _ in 0..KILL_ROUNDS {
        let data_dir = data_dir.to_owned();
        let _is_repeated = spawn_blocking(move || kill_unpackers(&data_dir)).await;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(TransferError::DiskFull)
}

/// The free space at which a transfer ends: halfway to the eviction of instances. A small image still fits on a disk that
/// is lower than that.
fn floor_bytes(start: DiskSpace) -> u64 {
    match start.pressure() {
        DiskPressure::Hard => start.free_bytes / 4 * 3,
        _ => u64::midpoint(start.reserve_bytes() / 2, start.reserve_bytes().min(start.free_bytes)),
    }
}

async fn measure(data_dir: &Path) -> Option<DiskSpace> {
    let data_dir = data_dir.to_owned();
    spawn_blocking(move || DiskSpace::of(&data_dir).ok()).await.ok()?
}

/// Kills the engine's unpackers that write to this disk. Each has its layer's folder as its root. Those of builds have
/// other users.
fn kill_unpackers(data_dir: &Path) {
    let Ok(disk) = data_dir.metadata().map(|metadata| metadata.dev()) else { return };
    for pid in pids() {
        let process = Path::new("/proc").join(pid.to_string());
        let command = fs::read(process.join("cmdline")).unwrap_or_default();
        if command.split(|byte| *byte == 0).next().is_some_and(|name| UNPACKERS.contains(&name))
            && process.metadata().is_ok_and(|metadata| metadata.uid() == geteuid().as_raw())
            && process.join("root").metadata().is_ok_and(|root| root.dev() == disk)
        {
            family::send(pid, Signal::KILL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_does_not_cause_evictions() {
        let floors =
            [900, 60, 40].map(|free_bytes| floor_bytes(DiskSpace { total_bytes: 1_000, free_bytes }));
        assert_eq!(floors, [75, 55, 30]);
    }
}
