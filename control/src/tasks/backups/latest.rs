//! Finds the backup with which a host compares its copy of some volumes (decision 108).

use super::repositories::{Repositories, StoreAge};
use crate::apps::recovery::is_rehearsal;
use crate::state::store::objects::{Backup, Backups, VolumeSet};
use crate::state::store::{Change, Store};
use atoll_wire::node::LatestBackup;

pub(crate) fn latest_backup(
    store: &Store,
    repositories: Option<&Repositories>,
    set: &VolumeSet,
) -> LatestBackup {
    // A scan stores its result first, so this must be read before the store. A rehearsal reads no lease.
    let is_scanned = repositories.filter(|_| !is_rehearsal(store)).is_none_or(|repositories| {
        *repositories.store_age.borrow() != StoreAge::Unknown && repositories.scanned().contains(&set.cluster)
    });
    LatestBackup { is_scanned, ..store.read(|store| latest_stored(store, repositories, set)) }
}

/// The same by the store alone, whether or not the storage was read.
pub(crate) fn latest_stored(
    store: &Change<'_>,
    repositories: Option<&Repositories>,
    set: &VolumeSet,
) -> LatestBackup {
    let prefix = format!("{}/", set.cluster);
    let all = store.list::<Backups>(&prefix);
    let own = all.iter().find(|backups| backups.set == set.id).and_then(Backups::latest);
    let moved_ms = || Some(repositories?.storage_move().as_ref()?.1.at_ms);
    let (newer, is_of_successor) = match repositories.map(|storage| *storage.store_age.borrow()) {
        Some(StoreAge::BeforeBackup) if let Some(newer) = of_successor(set, &store.list(&prefix), &all) => {
            (Some(newer), true)
        }
        // Volumes that were chosen or created since the change have no backups elsewhere.
        Some(StoreAge::BeforeMove) if Some(set.assigned_ms()) < moved_ms() => (None, true),
        _ => (own, false),
    };
    let id = newer.map(|backup| backup.id.clone()).unwrap_or_default();
    LatestBackup {
        generation: own.map_or(0, |backup| backup.generation),
        is_waived: set.waived_backup.as_ref() == Some(&id),
        is_of_successor,
        is_scanned: false,
        id,
    }
}

/// Volumes that are unknown or replaced get no backups. If they have a newer one, the service has used them since.
fn of_successor<'a>(set: &VolumeSet, siblings: &[VolumeSet], all: &'a [Backups]) -> Option<&'a Backup> {
    let is_candidate = |backups: &&Backups| {
        let known = siblings.iter().find(|other| other.id == backups.set);
        known.is_none_or(|other| {
            other.id == set.id || (other.replaced && other.home_region() == set.home_region())
        })
    };
    let newest =
        all.iter().filter(is_candidate).filter_map(|backups| Some((&backups.set, backups.kept.last()?)));
    let (id, backup) = newest.max_by_key(|(_, backup)| backup.at_ms)?;
    (*id != set.id && backup.at_ms > set.assigned_ms()).then_some(backup)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use atoll_model::ObjectId;

    #[test]
    fn a_switch_that_the_store_has_lost_shows_in_the_backups() {
        let (cluster, region, host) =
            ("acme/shop/db".parse().unwrap(), "cdg".parse().unwrap(), "cdg1-a".parse().unwrap());
        let set = |number| {
            VolumeSet::existing(ObjectId::from_parts(number, 0), (&cluster, &region, &host), Vec::new(), 10)
        };
        let replaced = || Some(VolumeSet { replaced: true, ..set(2) });
        for (case, other, [own_ms, other_ms], expected) in [
            ("a restore", None, [20, 30], true),
            ("a return to earlier volumes", replaced(), [20, 30], true),
            ("a restore that was undone", None, [40, 30], false),
            ("a switch that the store knows", replaced(), [1, 5], false),
            ("another instance", Some(set(2)), [20, 30], false),
        ] {
            let all = [(1, own_ms), (2, other_ms)]
                .map(|(number, at_ms)| Backups { kept: vec![Backup::at(at_ms)], ..Backups::of(set(number)) });
            let siblings = Vec::from_iter(other.into_iter().chain([set(1)]));
            assert_eq!(of_successor(&set(1), &siblings, &all).is_some(), expected, "{case}");
        }
    }
}
