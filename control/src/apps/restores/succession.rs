//! Decides whose place restored or chosen volumes take.

use crate::apps::records;
use crate::apps::volume_order::{self, VolumeOrder};
use crate::apps::volumes::is_lost;
use crate::state::store::objects::{LostVolumes, Placement, PlacementState, PlatformDefaults, VolumeSet};
use crate::state::store::{Change, StoreError};
use atoll_model::{ObjectId, ServiceSpec};

/// Gives `new` the ordinal of the volumes with the same origin, or else that of the region's last instance. Those stay as
/// `replaced`, and their instance stops. `of` names the volumes whose backup `new` has just got. The inner error
/// says why nothing was changed.
pub(crate) fn take_over(
    change: &mut Change<'_>,
    new: VolumeSet,
    of: Option<&ObjectId>,
    now_ms: u64,
) -> Result<Result<(), String>, StoreError> {
    let order = VolumeOrder::read(change, &new.cluster);
    if let Err(refusal) = check_recovery(change, &order, &new) {
        return Ok(Err(refusal));
    }
    let Lineage { origin, was_lost } = lineage(change, &order, &new, of);
    let defaults: PlatformDefaults = change.get(PlatformDefaults::TAIL).unwrap_or_default();
    // COMPAT(3a0bc0ae): on its platforms, an instance gets even the backup of surplus volumes.
    let may_stay_surplus = of.is_some() && (was_lost || defaults.confirm_left_data);
    let is_near = |set: &&VolumeSet| set.id != new.id && serve_same_region(set, &new, order.spec.as_ref());
    let kin = order
        .sets
        .iter()
        .filter(is_near)
        .filter(|set| *set.origin() == origin && (may_stay_surplus || !order.is_surplus(&set.id)));
    let is_usable = order.sets.iter().any(|set| set.id == new.id);
    let has_place = is_usable && (was_lost || (order.spec.is_some() && !order.is_surplus(&new.id)));
    // The backups of several instances of another region must not all go to the same one.
    let is_from_elsewhere = order.surplus().any(|set| *set.origin() == origin && set.region != new.region);
    let last = || {
        let candidates = order.active().filter(is_near).filter(|_| !has_place && order.spec.is_some());
        candidates.max_by_key(|set| is_from_elsewhere && set.restored_of.is_none())
    };
    let recovered = recovered_by(change, &new).and_then(|id| order.sets.iter().find(|set| set.id == id));
    let predecessor = recovered.or_else(|| kin.min_by_key(|set| Some(&set.id) != of)).or_else(last);

    let place = predecessor.map(|set| &set.id).or_else(|| has_place.then_some(&new.id));
    let mut sets = order.sets.clone();
    sets.retain(|set| set.id != new.id || place == Some(&new.id));
    let successor = VolumeSet {
        restoring: None,
        replaced: false,
        restored_of: Some(origin.clone()).filter(|origin| *origin != new.id),
        chosen_ms: Some(now_ms),
        used_ms: now_ms,
        ..new.clone()
    };
    match sets.iter_mut().find(|set| Some(&set.id) == place) {
        Some(set) => *set = successor,
        None => sets.insert(0, successor),
    }
    let remote = predecessor.filter(|set| set.region != new.region);
    let former_region = remote.filter(|set| !order.is_surplus(&set.id)).map(|set| &set.region);
    if let Some(region) = former_region
        && order.active().filter(|set| set.region == *region).count() > 1
    {
        return Ok(Err(format!(
            "the service has several instances in {region}, and only a single one can follow its data to {}",
            new.region
        )));
    }
    // In another region, volumes come first if an instance follows them, and otherwise last.
    if remote.is_some() {
        sets.sort_by_key(|set| (set.id == new.id) != former_region.is_some());
    }
    // Surplus volumes would bring the replaced data back, or come first in a region that the instance leaves or enters.
    let is_outdated = |set: &VolumeSet| {
        // A recovery still has to bring these back, or to name them.
        let is_awaited = set.manifest_region.is_none() && is_lost(change, set);
        let is_in_the_way = former_region.is_some_and(|former| [former, &new.region].contains(&&set.region));
        *set.origin() == origin || (is_in_the_way && !is_awaited)
    };
    let outdated = Vec::from_iter(
        sets.extract_if(.., |set| set.id != new.id && order.is_surplus(&set.id) && is_outdated(set)),
    );
    volume_order::save(change, &sets)?;
    let tail = VolumeSet::tail(&new.cluster, &new.id);
    if change.get::<LostVolumes>(&tail).is_some_and(|lost| lost.conflict.is_some()) {
        change.remove::<LostVolumes>(&tail);
    }
    predecessor.into_iter().chain(&outdated).try_for_each(|old| replace(change, old, now_ms)).map(Ok)
}

/// The lost volumes for which a recovery has begun the restore into `new`.
fn recovered_by(store: &Change<'_>, new: &VolumeSet) -> Option<ObjectId> {
    let lost = store.list::<LostVolumes>(&format!("{}/", new.cluster));
    lost.into_iter().find(|lost| lost.attempt.as_ref() == Some(&new.id)).map(|lost| lost.set)
}

/// Nobody confirms the restores of a recovery, so each may only take the place of its own lost volumes.
fn check_recovery(store: &Change<'_>, order: &VolumeOrder, new: &VolumeSet) -> Result<(), String> {
    let Some(id) = recovered_by(store, new) else { return Ok(()) };
    let may_relocate = !order.is_surplus(&id) && order.active().all(|set| set.region != new.region);
    match order.sets.iter().any(|set| set.id == id && (set.region == new.region || may_relocate)) {
        true => Ok(()),
        false => Err("the service has changed meanwhile, and keeps its present volumes".to_owned()),
    }
}

fn replace(change: &mut Change<'_>, old: &VolumeSet, now_ms: u64) -> Result<(), StoreError> {
    change.put(&VolumeSet { replaced: true, ..old.clone() })?;
    let mut users = change.list::<Placement>(&format!("{}/", old.cluster));
    users.retain(|user| user.state == PlacementState::Run && user.volumes.as_ref() == Some(&old.id));
    users.into_iter().try_for_each(|user| records::drain(change, user, now_ms))
}

/// The data that some volumes continue.
struct Lineage {
    /// See [`VolumeSet::origin`].
    origin: ObjectId,
    /// Whether a recovery of the platform waits for it.
    was_lost: bool,
}

fn lineage(store: &Change<'_>, order: &VolumeOrder, new: &VolumeSet, of: Option<&ObjectId>) -> Lineage {
    let stored = |id: &ObjectId| store.get::<VolumeSet>(&VolumeSet::tail(&new.cluster, id));
    let origin_of = |id: &ObjectId| stored(id).map_or_else(|| id.clone(), |set| set.origin().clone());
    let lost = store.list::<LostVolumes>(&format!("{}/", new.cluster));
    let is_missed = |origin: &ObjectId| lost.iter().any(|lost| origin_of(&lost.set) == *origin);
    let recovered = recovered_by(store, new);
    // After a recovery, volumes that the store never knew, or a backup of them, are for lost ones of their region.
    let is_unknown = of.map_or_else(|| !is_missed(new.origin()), |id| stored(id).is_none());
    let awaited = order.active().find(|set| {
        is_unknown && set.home_region() == new.home_region() && lost.iter().any(|lost| lost.set == set.id)
    });
    let origin =
        origin_of(recovered.as_ref().or_else(|| awaited.map(|set| &set.id)).or(of).unwrap_or(&new.id));
    Lineage { was_lost: is_missed(&origin), origin }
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
