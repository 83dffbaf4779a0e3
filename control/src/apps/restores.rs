//! The outcomes of a restore of volumes, as changes of the store. `tasks::backups` has the hosts do the work.

use super::records;
use crate::state::store::objects::{Placement, PlacementState, VolumeSet};
use crate::state::store::{Change, StoreError};
use atoll_model::ObjectId;
use std::collections::BTreeMap;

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
    let own = origin(of.unwrap_or(&new.id));
    // Volumes that were moved still stand for the region from which they came.
    let home = |set: &VolumeSet| set.manifest_region.clone().unwrap_or_else(|| set.region.clone());
    let is_near = |placement: &Placement| {
        let has_same_home = |id| sets.get(id).is_some_and(|set| home(set) == home(&new));
        placement.volumes.as_ref().is_some_and(|id| placement.region == new.region || has_same_home(id))
    };
    let placed: Vec<Placement> =
        change.list::<Placement>(&format!("{cluster}/")).into_iter().filter(is_near).collect();
    let rank = |placement: &&Placement| {
        let id = placement.volumes.as_ref();
        let is_kin = id.is_some_and(|id| origin(id) == own);
        let created_ms = id.and_then(|id| sets.get(id)).map_or(0, |set| set.created_ms);
        (id == of, is_kin, placement.state == PlacementState::Run, created_ms)
    };
    let user = placed.iter().max_by_key(rank).cloned();
    let given_up = user.as_ref().and_then(|placement| placement.volumes.as_ref());
    let is_used = |id: &ObjectId| placed.iter().any(|placement| placement.volumes.as_ref() == Some(id));
    for old in sets.values().filter(|old| old.id != new.id && old.is_usable()) {
        // Those of an earlier restore that nobody uses yet must not come to the next instance.
        if Some(&old.id) == given_up || (origin(&old.id) == own && !is_used(&old.id)) {
            change.put(&VolumeSet { replaced: true, ..old.clone() })?;
        }
    }
    let restored_of = Some(own).filter(|own| *own != new.id);
    change.put(&VolumeSet { restoring: None, replaced: false, restored_of, used_ms: now_ms, ..new })?;
    let users = given_up.map(|id| crate::apps::volumes::users(placed.clone(), id)).unwrap_or_default();
    let mut running = users.into_iter().filter(|placement| placement.state == PlacementState::Run);
    running.try_for_each(|placement| records::drain(change, placement, now_ms))
}
