//! Keeps folders within a limit that no disk image enforces.
//!
//! Few file systems have quotas for folders, so they are measured, as a container's own files are. A walk is slow and
//! a look at the disk's free space is not: the look decides when to walk before it is time.

use super::{Identity, VolumeError, Volumes};
use crate::disk::image::slack_bytes;
use crate::folder_usage::{disk_usage, image_usage, readable_usage};
use atoll_model::size::format_size;
use atoll_model::{ObjectId, VolumeName};
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::Instant;

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The least time between two walks while the free space says that the volumes fit. Others may free what they take.
const WALK_EVERY: Duration = Duration::from_secs(5);
/// The pause is at least this many times as long as the walk: while they seem to fit, and while they don't.
const PAUSE_FACTORS: (u32, u32) = (50, 2);
/// The least extra room for a dump, which goes on until the next measurement.
const DUMP_BYTES_MIN: u64 = 256 << 20;

/// The limit of one volume.
#[derive(Debug, Clone)]
pub(crate) struct SizeLimit {
    /// `None` for the folder with a program's own files.
    pub name: Option<VolumeName>,
    pub folder: PathBuf,
    /// Its own `size`, and the host's limit for all volumes.
    pub size_bytes: Option<u64>,
    pub host_bytes: Option<u64>,
    /// Whether a `size` allows as much as a disk image of it holds, because the data may come from a full one.
    pub has_slack: bool,
    /// Whether the dump of a backup must fit too. That stops the dump; a program is never killed for it.
    pub includes_dump: bool,
}

/// A volume that holds more than it may. The message is for the app's developer.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) struct VolumeFull {
    name: Option<VolumeName>,
    used_bytes: u64,
    limit_bytes: u64,
    is_own: bool,
}

impl fmt::Display for VolumeFull {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [used, limit] = [self.used_bytes, self.limit_bytes].map(format_size);
        let Some(name) = &self.name else {
            return write!(
                f,
                "its folder and /tmp have {used}, more than its `resources.disk` of {limit}. Raise that, or add a volume"
            );
        };
        write!(f, "volume `{name}` is full: it has {used}, more than ")?;
        match self.is_own {
            true => write!(f, "its `size` of {limit}. Raise that in atoll.toml, and deploy"),
            false => write!(
                f,
                "the host's limit of {limit} (`host.volume_bytes_max`). Ask the operator to raise that"
            ),
        }
    }
}

/// The size of the disk image for a set with these volumes; `None` unless each has a `size`.
pub(crate) fn image_bytes(volumes: &[SizeLimit]) -> Option<u64> {
    let sum = volumes
        .iter()
        .try_fold(0_u64, |sum, volume| sum.checked_add(volume.size_bytes.and_then(|_| volume.bytes())?));
    sum.filter(|bytes| *bytes > 0)
}

/// The size that a set's image should have, given its present one. Volumes that have left the manifest stay in it: they
/// keep their part, and get room for their data. Blocks.
pub(crate) fn wanted_image_bytes(volumes: &[SizeLimit], current_bytes: Option<u64>) -> Option<u64> {
    let (declared, folder) = (image_bytes(volumes)?, volumes.first()?.folder.parent()?);
    let Ok(Some(Identity { mut names, sizes, .. })) = Identity::read(folder) else { return Some(declared) };
    names.retain(|name| volumes.iter().all(|volume| volume.name.as_ref() != Some(name)));
    let with_parts =
        names.iter().filter_map(|name| sizes.get(name).copied()).fold(declared, u64::saturating_add);
    // Whole MiB, so that a copy of the same data needs no further resize.
    let data = names.iter().map(|name| readable_usage(&folder.join(name.as_str())) >> 20 << 20);
    Some(data.fold(declared, u64::saturating_add).max(with_parts.min(current_bytes.unwrap_or(0))))
}

/// The limits that must be measured, given the size of their disk image. On a host with images, only the sum of several
/// volumes' sizes counts, since they share one. Blocks.
pub(crate) fn unenforced(mut limits: Vec<SizeLimit>, current_bytes: Option<u64>) -> Vec<SizeLimit> {
    let enforced = current_bytes.filter(|_| current_bytes <= wanted_image_bytes(&limits, current_bytes));
    let sum = image_bytes(&limits).filter(|_| limits.len() > 1 && current_bytes.is_none());
    for limit in &mut limits {
        limit.size_bytes = enforced.or_else(|| sum.filter(|_| limit.has_slack)).or(limit.size_bytes);
    }
    limits.retain(|limit| limit.bytes().is_some_and(|bytes| current_bytes.is_none_or(|image| bytes < image)));
    limits
}

impl SizeLimit {
    /// `None` if it has no limit.
    pub(crate) fn bytes(&self) -> Option<u64> {
        self.size_bytes.into_iter().chain(self.host_bytes).min()
    }

    /// The bytes that can still be written. Blocks.
    pub(crate) fn room(&self) -> Result<u64, VolumeFull> {
        let limit_bytes = self.bytes().unwrap_or(u64::MAX);
        let (used_bytes, slack) = match self.has_slack && self.size_bytes.is_some() {
            true => (image_usage(&self.folder), slack_bytes(limit_bytes)),
            false => (disk_usage(&self.folder), 0),
        };
        let is_own = self.size_bytes == Some(limit_bytes);
        let extra = slack.saturating_add(self.dump_bytes().unwrap_or(0));
        limit_bytes.saturating_add(extra).checked_sub(used_bytes).ok_or_else(|| VolumeFull {
            name: self.name.clone(),
            used_bytes,
            limit_bytes,
            is_own,
        })
    }

    /// The extra room for a dump. A lowered limit has none, so that its deploy fails unless everything fits. Blocks.
    fn dump_bytes(&self) -> Option<u64> {
        let (name, limit) = (self.name.as_ref().filter(|_| !self.includes_dump)?, self.bytes()?);
        let identity = Identity::read(self.folder.parent()?).ok()??;
        (*identity.dump_limits.get(name)? <= limit).then(|| limit.max(DUMP_BYTES_MIN))
    }
}

impl Volumes {
    /// Gives volumes with these limits extra room for a dump. Blocks.
    pub(crate) fn allow_dumps(&self, set: &ObjectId, limits: &[SizeLimit]) -> Result<(), VolumeError> {
        let _alone = self.alone();
        let (identity, folder) = (self.identity_of(set)?, self.folder_of(set));
        let dump_limits = limits.iter().filter_map(|limit| limit.name.clone().zip(limit.bytes())).collect();
        if limits.is_empty() || identity.dump_limits == dump_limits {
            return Ok(());
        }
        Identity { dump_limits, ..identity }.update(&folder).map_err(super::disk(&folder))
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
                name: "data".parse().ok(),
                folder: folder.path().to_owned(),
                size_bytes,
                host_bytes,
                has_slack: false,
                includes_dump: false,
            }]
        };
        let two = [limit(Some(1), None), limit(Some(2), None)].concat();
        assert_eq!(
            [None, Some(2), Some(3), Some(4)].map(|image| unenforced(two.clone(), image).len()),
            [2, 0, 0, 2]
        );
        let [of_image] = limit(Some(1 << 20), None).map(|limit| SizeLimit { has_slack: true, ..limit });
        assert_eq!(of_image.room().unwrap(), 128 << 10);
        assert_eq!(room(&limit(Some(3 << 20), Some(4 << 20))).await.unwrap(), 1 << 20);
        assert!(exceeded(&limit(Some(1 << 20), Some(4 << 20))).await.to_string().contains("its `size` of 1"));
        assert!(
            exceeded(&limit(Some(4 << 20), Some(1 << 20)))
                .await
                .to_string()
                .contains("host.volume_bytes_max")
        );
        for (empty_files, fits) in [(500, true), (2_000, false)] {
            (0..empty_files)
                .for_each(|name| std::fs::write(folder.path().join(name.to_string()), "").unwrap());
            assert_eq!(of_image.room().is_ok(), fits);
        }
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
