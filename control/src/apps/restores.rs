//! The outcomes of a restore of volumes, as changes of the store. `tasks::backups` has the hosts do the work.

pub(crate) mod destination;

use super::{Context, records, seeding};
use crate::state::store::objects::{
    Backups, Event, EventKind, EventLevel, LostVolumes, Placement, PlacementState, RestoreInProgress,
    Service, VolumeLocation, VolumeSet,
};
use crate::state::store::{Change, StoreError};
use crate::state::timeline;
use atoll_model::{ObjectId, ServiceSpec};
use std::collections::BTreeMap;

/// A restore that has not begun so long after its request fails: the service may have newer data by then, and nobody
/// may be waiting any more.
const START_DEADLINE_MS: u64 = 120_000;
/// How long the volumes of a failed restore stay listed, so that a waiting client learns the cause.
const FAILURE_KEPT_MS: u64 = 60_000;

/// The next step of a restore that no host is working on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RestoreStep {
    Start,
    /// It has missed [`START_DEADLINE_MS`].
    Expire,
    /// It has failed, and its volumes are removed.
    Discard,
}

/// Creates the volumes into which a host writes one of these backups.
pub(crate) fn start(
    change: &mut Change<'_>,
    context: &Context,
    backups: Backups,
    backup: String,
    location: VolumeLocation,
) -> Result<VolumeSet, StoreError> {
    let id = ObjectId::from_parts(context.now_ms, rand::random());
    let place = (&backups.cluster, &location.region, &location.host);
    let set = VolumeSet {
        restoring: Some(RestoreInProgress { of: backups.set, source: None, backup, failure: String::new() }),
        manifest_region: location.manifest_region,
        ..VolumeSet::existing(id, place, backups.names, context.now_ms)
    };
    change.put(&set)?;
    if set.manifest_region.is_some() {
        records::publish(change, context, &set.cluster.org, &set.cluster.app)?;
    }
    Ok(set)
}

pub(crate) fn next_step(set: &VolumeSet, restore: &RestoreInProgress, now_ms: u64) -> Option<RestoreStep> {
    if restore.has_failed() {
        return (now_ms.abs_diff(set.used_ms) >= FAILURE_KEPT_MS).then_some(RestoreStep::Discard);
    }
    // A preview's volumes replace nothing, and its deploy has a deadline of its own.
    let is_late = restore.source.is_none() && now_ms.abs_diff(set.created_ms) > START_DEADLINE_MS;
    Some(if is_late { RestoreStep::Expire } else { RestoreStep::Start })
}

/// Ends the restore into these volumes: the service gets them, or keeps its present ones for good.
pub(crate) fn finish(
    change: &mut Change<'_>,
    set: &VolumeSet,
    result: Result<(), String>,
    now_ms: u64,
) -> Result<(), StoreError> {
    // Somebody may have given it up meanwhile.
    let current = change.get::<VolumeSet>(&VolumeSet::tail(&set.cluster, &set.id));
    let Some(set) = current.filter(|set| !set.removing) else { return Ok(()) };
    let Some(restore) = set.restoring.clone().filter(|restore| !restore.has_failed()) else { return Ok(()) };
    if restore.source.is_some() {
        return seeding::note_restore(change, set, result);
    }
    let (backup, id, host) = (&restore.backup, &set.id, &set.host);
    let (level, message) = match &result {
        Ok(()) => {
            (EventLevel::Info, format!("backup {backup:.8} is restored into the volumes {id} on {host}"))
        }
        Err(cause) => (EventLevel::Error, format!("backup {backup:.8} was not restored: {cause}")),
    };
    let event = Event::of_service(&set.cluster, now_ms, EventKind::Restore, level, &message);
    timeline::append(change, &Event { region: Some(set.region.clone()), ..event })?;
    match result {
        Ok(()) => take_over(
            change,
            VolumeSet { source_backup: Some(restore.backup), ..set },
            Some(&restore.of),
            now_ms,
        ),
        Err(failure) => {
            verify_soon(change, &Backups::tail(&set.cluster, &restore.of), now_ms)?;
            let restoring = Some(RestoreInProgress { failure, ..restore });
            change.put(&VolumeSet { restoring, used_ms: now_ms, ..set })
        }
    }
}

/// Asks for a verification of backups that could not be read. The next ones would share damage until the weekly one.
pub(crate) fn verify_soon(change: &mut Change<'_>, tail: &str, now_ms: u64) -> Result<(), StoreError> {
    let Some(mut backups) = change.get::<Backups>(tail) else { return Ok(()) };
    backups.verification.ask(now_ms);
    change.put(&backups)
}

/// Gives volumes to the instance that has `of`, or what came of the same ones, or else the youngest volumes of the region. It is
/// replaced for that, and its present volumes stay as `replaced`. Where no instance runs, the next one gets them.
pub(crate) fn take_over(
    change: &mut Change<'_>,
    new: VolumeSet,
    of: Option<&ObjectId>,
    now_ms: u64,
) -> Result<(), StoreError> {
    let cluster = new.cluster.clone();
    let sets: BTreeMap<ObjectId, VolumeSet> = change
        .list::<VolumeSet>(&format!("{cluster}/"))
        .into_iter()
        .map(|set| (set.id.clone(), set))
        .collect();
    // Restored ones count as those with which it began.
    let origin =
        |id: &ObjectId| sets.get(id).and_then(|set| set.restored_of.clone()).unwrap_or_else(|| id.clone());
    let lost = change.list::<LostVolumes>(&format!("{cluster}/"));
    // After a recovery, volumes that the store never knew, or a backup of them, are for lost ones of their region.
    let is_unknown = of.map_or_else(
        || lost.iter().all(|lost| origin(&lost.set) != origin(&new.id)),
        |id| !sets.contains_key(id),
    );
    let predecessor = lost.iter().map(|lost| &lost.set).filter(|_| is_unknown).find(|id| {
        sets.get(*id).is_some_and(|set| set.is_usable() && set.home_region() == new.home_region())
    });
    if lost.iter().any(|lost| lost.set == new.id && lost.conflict.is_some()) {
        change.remove::<LostVolumes>(&VolumeSet::tail(&cluster, &new.id));
    }
    let recovered = lost.iter().find(|lost| lost.attempt.as_ref() == Some(&new.id)).map(|lost| &lost.set);
    let own = origin(recovered.or(predecessor).or(of).unwrap_or(&new.id));
    let target = change.get::<Service>(&cluster).and_then(|service| records::target_of(change, &service));
    let spec = target.as_ref().map(|target| &target.spec);
    let is_near = |set: &VolumeSet| serve_same_region(set, &new, spec);
    let mut placed = change.list::<Placement>(&format!("{cluster}/"));
    placed.retain(|placement| {
        placement
            .volumes
            .as_ref()
            .is_some_and(|id| placement.region == new.region || sets.get(id).is_some_and(is_near))
    });
    let rank = |placement: &&Placement| {
        let id = placement.volumes.as_ref();
        let is_kin = id.is_some_and(|id| origin(id) == own);
        let created_ms = id.and_then(|id| sets.get(id)).map_or(0, |set| set.created_ms);
        (id == of, is_kin, placement.state == PlacementState::Run, created_ms)
    };
    // Volumes that come back in a recovery take their own place, and not that of another instance's.
    let was_lost = lost.iter().any(|lost| origin(&lost.set) == own);
    let may_yield =
        |placement: &&Placement| !was_lost || placement.volumes.as_ref().is_some_and(|id| origin(id) == own);
    let user = placed.iter().filter(may_yield).max_by_key(rank).cloned();
    // If the instance comes from another region, those that run here are left from an undone deploy.
    let is_relocation = user.as_ref().is_some_and(|user| user.region != new.region);
    let leftovers = placed.iter().filter(|placement| is_relocation && placement.region == new.region);
    let given_up =
        Vec::from_iter(user.iter().chain(leftovers).filter_map(|placement| placement.volumes.as_ref()));
    let is_used = |id: &ObjectId| placed.iter().any(|placement| placement.volumes.as_ref() == Some(id));
    for old in sets.values().filter(|old| old.id != new.id && old.is_usable()) {
        let serves_elsewhere = !is_near(old) && spec.is_none_or(|spec| old.is_in_region_of(spec));
        // Those of an earlier restore that nobody uses yet must not come to the next instance.
        if given_up.contains(&&old.id) || (origin(&old.id) == own && !is_used(&old.id) && !serves_elsewhere) {
            change.put(&VolumeSet { replaced: true, ..old.clone() })?;
        }
    }
    let restored_of = Some(own).filter(|own| *own != new.id);
    let chosen_ms = Some(now_ms);
    change.put(&VolumeSet {
        restoring: None,
        replaced: false,
        restored_of,
        chosen_ms,
        used_ms: now_ms,
        ..new
    })?;
    let users =
        placed.iter().filter(|placement| placement.volumes.as_ref().is_some_and(|id| given_up.contains(&id)));
    let mut running = users.filter(|placement| placement.state == PlacementState::Run);
    running.try_for_each(|placement| records::drain(change, placement.clone(), now_ms))
}

/// Whether two sets of volumes are for the same region of the manifest, wherever they are.
fn serve_same_region(one: &VolumeSet, other: &VolumeSet, spec: Option<&ServiceSpec>) -> bool {
    let is_listed = |set: &VolumeSet| spec.is_some_and(|spec| spec.regions.contains_key(&set.region));
    if is_listed(one) && is_listed(other) {
        return one.region == other.region;
    }
    [&one.region, one.home_region()]
        .iter()
        .any(|region| [&other.region, other.home_region()].contains(region))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_restore_starts_neither_late_nor_after_a_failure() {
        let (cluster, region, host) =
            ("acme/shop/db".parse().unwrap(), "cdg".parse().unwrap(), "cdg1-a".parse().unwrap());
        let set = VolumeSet::existing(ObjectId::from_parts(1, 1), (&cluster, &region, &host), Vec::new(), 0);
        for (failure, is_preview, now_ms, expected) in [
            ("", false, START_DEADLINE_MS, Some(RestoreStep::Start)),
            ("", false, START_DEADLINE_MS + 1, Some(RestoreStep::Expire)),
            ("", true, START_DEADLINE_MS + 1, Some(RestoreStep::Start)),
            ("the disk is full", false, 1, None),
            ("the disk is full", false, FAILURE_KEPT_MS, Some(RestoreStep::Discard)),
        ] {
            let restore = RestoreInProgress {
                of: set.id.clone(),
                source: is_preview.then(|| cluster.clone()),
                backup: String::new(),
                failure: failure.to_owned(),
            };
            assert_eq!(next_step(&set, &restore, now_ms), expected, "{restore:?} at {now_ms}");
        }
    }
}
