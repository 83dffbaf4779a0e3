//! Keeps volumes within their `size`.
//!
//! Few file systems have quotas for folders, so volumes are measured, as a container's own files are. A walk is slow and
//! a look at the disk's free space is not: the look decides when to walk before it is time.

use crate::disk_usage::disk_usage;
use atoll_model::VolumeName;
use atoll_model::size::format_size;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::Instant;

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The least time between two walks while the free space says that the volumes fit. Others may free what they take.
const WALK_EVERY: Duration = Duration::from_secs(5);
/// The pause is at least this many times as long as the walk: while they seem to fit, and while they don't.
const PAUSE_FACTORS: (u32, u32) = (50, 2);

/// The limit of one volume.
#[derive(Debug, Clone)]
pub(crate) struct SizeLimit {
    pub name: VolumeName,
    pub folder: PathBuf,
    /// Its own `size`, and the host's limit for all volumes.
    pub size_bytes: Option<u64>,
    pub host_bytes: Option<u64>,
}

/// A volume that holds more than it may. The message is for the app's developer.
#[derive(Debug, Clone, thiserror::Error)]
#[error("volume `{name}` is full: it has {}, more than {}", format_size(*used_bytes), remedy(*limit_bytes, *is_own))]
pub(crate) struct VolumeFull {
    name: VolumeName,
    used_bytes: u64,
    limit_bytes: u64,
    is_own: bool,
}

fn remedy(limit_bytes: u64, is_own: bool) -> String {
    let limit = format_size(limit_bytes);
    match is_own {
        true => format!("its `size` of {limit}. Raise that in atoll.toml, and deploy"),
        false => {
            format!("the host's limit of {limit} (`host.volume_bytes_max`). Ask the operator to raise that")
        }
    }
}

impl SizeLimit {
    /// `None` if it has no limit.
    pub(crate) fn bytes(&self) -> Option<u64> {
        self.size_bytes.into_iter().chain(self.host_bytes).min()
    }

    /// The bytes that can still be written. Blocks.
    pub(crate) fn room(&self) -> Result<u64, VolumeFull> {
        let limit_bytes = self.bytes().unwrap_or(u64::MAX);
        let used_bytes = disk_usage(&self.folder);
        let is_own = self.size_bytes == Some(limit_bytes);
        limit_bytes.checked_sub(used_bytes).ok_or_else(|| VolumeFull {
            name: self.name.clone(),
            used_bytes,
            limit_bytes,
            is_own,
        })
    }
}

/// How much can be written before any of the volumes is full.
pub(crate) async fn room(limits: &[SizeLimit]) -> Result<u64, VolumeFull> {
    if limits.is_empty() {
        return Ok(u64::MAX);
    }
    let limits = limits.to_vec();
    let least = move || limits.iter().try_fold(u64::MAX, |least, limit| Ok(limit.room()?.min(least)));
    tokio::task::spawn_blocking(least).await.unwrap_or(Ok(u64::MAX))
}

/// Returns once one of the volumes is full.
pub(crate) async fn exceeded(limits: &[SizeLimit]) -> VolumeFull {
    loop {
        let free = || limits.iter().map(|limit| free_bytes(&limit.folder));
        let (began, free_before) = (Instant::now(), free().collect::<Vec<_>>());
        let room = match room(limits).await {
            Ok(room) => room,
            Err(full) => return full,
        };
        let (walk, measured) = (began.elapsed(), Instant::now());
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let taken = free().zip(&free_before).map(|(now, before)| before.saturating_sub(now)).max();
            if is_due(measured.elapsed(), walk, taken.unwrap_or(0) > room) {
                break;
            }
        }
    }
}

/// Whether to measure again, so long after a walk that took so long.
fn is_due(since: Duration, walk: Duration, may_be_full: bool) -> bool {
    since >= if may_be_full { walk * PAUSE_FACTORS.1 } else { WALK_EVERY.max(walk * PAUSE_FACTORS.0) }
}

fn free_bytes(folder: &Path) -> u64 {
    rustix::fs::statvfs(folder).map_or(0, |disk| disk.f_bfree.saturating_mul(disk.f_frsize))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[tokio::test]
    async fn the_lower_limit_applies_and_is_named() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("rows"), vec![1; 2 << 20]).unwrap();
        let limit = |size_bytes, host_bytes| {
            [SizeLimit {
                name: "data".parse().unwrap(),
                folder: folder.path().to_owned(),
                size_bytes,
                host_bytes,
            }]
        };
        assert_eq!(room(&limit(Some(3 << 20), Some(4 << 20))).await.unwrap(), 1 << 20);
        assert!(exceeded(&limit(Some(1 << 20), Some(4 << 20))).await.to_string().contains("its `size` of 1"));
        assert!(
            exceeded(&limit(Some(4 << 20), Some(1 << 20)))
                .await
                .to_string()
                .contains("host.volume_bytes_max")
        );
    }

    #[test]
    fn a_walk_comes_early_if_the_disk_has_lost_more_than_the_room() {
        let ms = Duration::from_millis;
        for (since, walk, may_be_full, expected) in [
            (100, 1, true, true),
            (100, 1, false, false),
            (5_000, 1, false, true),
            (9_000, 1_000, false, false),
            (1_000, 1_000, true, false),
        ] {
            assert_eq!(is_due(ms(since), ms(walk), may_be_full), expected, "{since} {walk} {may_be_full}");
        }
    }
}
