//! The quota of backups. It refuses new ones, and never removes any.

use super::OverQuota;
use crate::state::store::Change;
use crate::state::store::objects::{Backups, VolumeSet};
use atoll_model::OrgName;

/// The bytes that count against an organization's quota. A deferred removal waits for a backup, so it must make room.
pub(crate) fn used(store: &Change<'_>, org: &OrgName) -> u64 {
    let all = store.list::<Backups>(&format!("{org}/"));
    let repositories = all.iter().filter(|backups| !backups.removing && !backups.is_removal_deferred);
    let archives = repositories.clone().filter_map(|backups| backups.archive_bytes);
    let backups = repositories.flat_map(|backups| backups.kept.iter().enumerate());
    backups
        .map(|(index, backup)| if index == 0 { backup.bytes } else { backup.added_bytes })
        .chain(archives)
        .fold(0, u64::saturating_add)
}

/// Checks that a log may be archived further.
pub(crate) fn check_archive(store: &Change<'_>, org: &OrgName) -> Result<(), OverQuota> {
    let Some(most) = super::of(store.get(org.as_str())).backup_bytes else { return Ok(()) };
    let used = used(store, org);
    if used < most { Ok(()) } else { Err(OverQuota::Backups { org: org.to_string(), most, used }) }
}

/// Checks a backup after which `keep` are left. Only a backup applies a lower `keep`, so that one is always allowed.
/// So is one that replaces the only backup, since nothing else could make that smaller.
pub(crate) fn check(store: &Change<'_>, set: &VolumeSet, keep: u32) -> Result<(), OverQuota> {
    let org = &set.cluster.org;
    let Some(most) = super::of(store.get(org.as_str())).backup_bytes else { return Ok(()) };
    let (used, own) = (used(store, org), store.get::<Backups>(&Backups::tail(&set.cluster, &set.id)));
    if used < most
        || own.is_some_and(|own| own.kept.len() > keep as usize || (keep, own.kept.len()) == (1, 1))
    {
        return Ok(());
    }
    Err(OverQuota::Backups { org: org.to_string(), most, used })
}
