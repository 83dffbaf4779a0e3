//! Measures the resources that the host offers to control's scheduler.

use crate::config::Config;
use atoll_wire::record::HostCapacity;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::watch;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(15);
/// The least change of a use that is published: each one goes to all nodes of the region.
const STEP_PERCENT: u32 = 3;
/// The platform keeps a tenth of the memory and of the disk, within these bounds.
const MEMORY_RESERVE_BYTES: (u64, u64) = (256 << 20, 2 << 30);
const DISK_RESERVE_BYTES: (u64, u64) = (0, 5 << 30);

/// Measures the host now, and then regularly until the receiver is dropped.
pub fn watch(config: Config, data_dir: PathBuf) -> watch::Receiver<Option<HostCapacity>> {
    let (sender, receiver) = watch::channel(measure(&config, &data_dir, None));
    tokio::spawn(async move {
        while tokio::time::timeout(SAMPLE_INTERVAL, sender.closed()).await.is_err() {
            let (config, data_dir, previous) = (config.clone(), data_dir.clone(), *sender.borrow());
            let sample = tokio::task::spawn_blocking(move || measure(&config, &data_dir, previous)).await;
            sender.send_replace(sample.ok().flatten().or(previous));
        }
    });
    receiver
}

fn measure(config: &Config, data_dir: &Path, previous: Option<HostCapacity>) -> Option<HostCapacity> {
    let memory = atoll_process::memory::of_machine()?;
    // Volumes may have a disk of their own.
    let disk =
        rustix::fs::statvfs(data_dir.join("volumes")).or_else(|_| rustix::fs::statvfs(data_dir)).ok()?;
    let used_blocks = disk.f_blocks.saturating_sub(disk.f_bfree);
    Some(HostCapacity {
        memory_bytes: config
            .allocatable_memory_bytes
            .unwrap_or_else(|| tenant_memory_bytes(config, memory.limit)),
        cpu_millis: std::thread::available_parallelism().ok()?.get() as u64 * 1_000,
        disk_bytes: allocatable(disk.f_blocks.saturating_mul(disk.f_frsize), DISK_RESERVE_BYTES),
        instances_max: config.instances_max as u64,
        memory_used_percent: percent(
            memory.used,
            memory.limit,
            previous.map(|last| last.memory_used_percent),
        ),
        disk_used_percent: percent(
            used_blocks,
            used_blocks.saturating_add(disk.f_bavail),
            previous.map(|last| last.disk_used_percent),
        ),
    })
}

/// The part of a machine's memory that all instances together can use.
pub(crate) fn tenant_memory_bytes(config: &Config, total: u64) -> u64 {
    allocatable(total, config.memory_reserve_bytes.map_or(MEMORY_RESERVE_BYTES, |bytes| (bytes, bytes)))
}

/// The part of a disk that the platform keeps.
pub(crate) fn disk_reserve_bytes(total: u64) -> u64 {
    total - allocatable(total, DISK_RESERVE_BYTES)
}

fn allocatable(total: u64, (least, most): (u64, u64)) -> u64 {
    total.saturating_sub((total / 10).clamp(least, most))
}

fn percent(used: u64, total: u64, published: Option<u32>) -> u32 {
    let now = u32::try_from(u128::from(used) * 100 / u128::from(total.max(1))).unwrap_or(100);
    published.filter(|last| last.abs_diff(now) < STEP_PERCENT).unwrap_or(now)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_platform_keeps_a_reserve() {
        let mebibytes =
            [128, 1_024, 10_240, 65_536].map(|total| allocatable(total << 20, MEMORY_RESERVE_BYTES) >> 20);
        assert_eq!(mebibytes, [0, 768, 9_216, 63_488]);
    }

    #[test]
    fn small_changes_are_not_published() {
        assert_eq!([48, 52, 53].map(|used| percent(used, 100, Some(50))), [50, 50, 53]);
    }
}
