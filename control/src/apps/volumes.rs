//! Gives volumes to instances, and takes them away.

use super::volume_order::{self, VolumeOrder};
use super::{effective_regions, records, volume_warnings};
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{
    Backup, Backups, Event, EventKind, EventLevel, LostVolumes, Node, Placement, PlacementState, Revision,
    Service, VolumeSet,
};
use crate::state::store::{Change, Store, StoreError};
use crate::state::timeline;
use crate::state::world::World;
use atoll_model::{ClusterName, NodeName, ObjectId, OrgName, RegionName, ServiceSpec};

/// Gives a new instance its volumes: `chosen`, or else new ones. Returns their id; `None` if it has none.
pub(crate) fn assign(
    change: &mut Change<'_>,
    place: (&ClusterName, &RegionName, &NodeName),
    chosen: Option<&ObjectId>,
    spec: &ServiceSpec,
    now_ms: u64,
) -> Result<Option<ObjectId>, StoreError> {
    if spec.volumes.is_empty() {
        return Ok(None);
    }
    let names = spec.volumes.iter().map(|volume| volume.name.clone()).collect();
    let ordinal = Some(volume_order::allocate_ordinal(change, place.0, place.1)?);
    let mut set = match chosen.and_then(|id| change.get::<VolumeSet>(&VolumeSet::tail(place.0, id))) {
        Some(chosen) => VolumeSet { names, used_ms: now_ms, ..chosen },
        None => {
            let id = ObjectId::from_parts(now_ms, rand::random());
            let service = change.get::<Service>(place.0);
            let manifest_region =
                service.and_then(|service| effective_regions::home_of(change, &service, spec, place.1));
            VolumeSet {
                is_new: true,
                ordinal,
                manifest_region,
                ..VolumeSet::existing(id, place, names, now_ms)
            }
        }
    };
    set.sizes.extend(spec.volumes.iter().map(|volume| (volume.name.clone(), volume.size_bytes)));
    set.note_mounts(&spec.volumes);
    change.put(&set)?;
    Ok(Some(set.id))
}

/// Raises the volume sizes of earlier revisions, once the volumes of `placement` are left to a single instance. Its
/// data may then outgrow the earlier sizes, with which a rollback would not start.
pub(crate) fn keep_growth(change: &mut Change<'_>, placement: &Placement) -> Result<(), StoreError> {
    let Some(id) = &placement.volumes else { return Ok(()) };
    let prefix = format!("{}/", placement.cluster);
    let mut users = users(change.list(&prefix), id);
    users.retain(|user| user.state == PlacementState::Run);
    let [user] = &users[..] else { return Ok(()) };
    let revisions = change.list::<Revision>(&prefix);
    let Some(latest) = revisions.iter().find(|revision| revision.id == user.revision) else { return Ok(()) };
    for earlier in revisions.iter().filter(|revision| revision.number < latest.number) {
        let mut raised = earlier.clone();
        for volume in raised.spec.volumes.iter_mut().filter(|volume| volume.size_bytes.is_some()) {
            let same = latest.spec.volumes.iter().find(|other| other.name == volume.name);
            volume.size_bytes = volume.size_bytes.max(same.and_then(|same| same.size_bytes));
        }
        if raised.spec != earlier.spec {
            change.put(&raised)?;
        }
    }
    Ok(())
}

/// Notes that an instance's volumes exist, and tells its host: a machine that replaces it must not create them again.
pub(crate) fn confirm(change: &mut Change<'_>, placement: &Placement) -> Result<(), StoreError> {
    let tail = placement.volumes.as_ref().map(|id| VolumeSet::tail(&placement.cluster, id));
    let Some(set) = tail.and_then(|tail| change.get::<VolumeSet>(&tail)) else { return Ok(()) };
    let users = users(change.list(&format!("{}/", set.cluster)), &set.id);
    change.put(&VolumeSet { is_new: false, ..set })?;
    users.iter().for_each(|user| records::republish(change, user));
    Ok(())
}

/// COMPAT(bc98f79): tells hosts that the volumes of instances that version 0.1 has placed exist.
pub(crate) fn upgrade_placements(change: &mut Change<'_>) {
    let placements = change.list::<Placement>("");
    placements.iter().filter(|one| one.volumes.is_some()).for_each(|one| records::republish(change, one));
}

/// The instances on some volumes: first the one that uses them, then any successor that waits for them.
pub(crate) fn users(mut placements: Vec<Placement>, set: &ObjectId) -> Vec<Placement> {
    placements.retain(|placement| placement.volumes.as_ref() == Some(set));
    placements.sort_by_key(|placement| placement.placed_ms);
    placements
}

/// Marks volumes, so that no instance gets them again. [`Removals`] then removes them.
pub(crate) fn give_up(change: &mut Change<'_>, set: VolumeSet) -> Result<(), StoreError> {
    change.put(&VolumeSet { removing: true, ..set })
}

/// Gives up all volumes of an app's services, as for a preview that is over.
pub(crate) fn give_up_all(change: &mut Change<'_>, prefix: &str) -> Result<(), StoreError> {
    let all: Vec<VolumeSet> = change.list::<VolumeSet>(prefix);
    all.into_iter().try_for_each(|set| give_up(change, set))
}

/// Notes that an instance no longer uses its volumes. Call it while that is still placed.
pub(crate) fn released(
    change: &mut Change<'_>,
    placement: &Placement,
    now_ms: u64,
) -> Result<(), StoreError> {
    let Placement { cluster, revision, volumes: Some(id), .. } = placement else { return Ok(()) };
    volume_order::pin(change, cluster)?;
    let Some(mut set) = change.get::<VolumeSet>(&VolumeSet::tail(cluster, id)) else { return Ok(()) };
    if let Some(warning) = volume_warnings::of_surplus(&VolumeOrder::read(change, cluster), &set) {
        let event = Event::of_service(cluster, now_ms, EventKind::Scale, EventLevel::Warning, &warning);
        timeline::append(change, &Event { region: Some(set.region.clone()), ..event })?;
    }
    if let Some(revision) = change.get::<Revision>(RevisionKey(cluster, revision)) {
        set.note_mounts(&revision.spec.volumes);
    }
    change.put(&VolumeSet { used_ms: now_ms, ..set })
}

/// Whether a recovery of the platform has not brought these volumes back yet.
pub(crate) fn is_lost(store: &Change<'_>, set: &VolumeSet) -> bool {
    store.get::<LostVolumes>(&VolumeSet::tail(&set.cluster, &set.id)).is_some()
}

/// Whether these lost volumes keep no instance waiting: they are surplus, or their service is not deployed.
pub(crate) fn is_unused(store: &Change<'_>, lost: &LostVolumes) -> bool {
    let order = VolumeOrder::read(store, &lost.cluster);
    order.spec.is_none() || order.is_surplus(&lost.set)
}

/// Why the data of some volumes is out of reach for good, unless somebody acts; `None` if it is not.
pub(crate) fn why_missing(
    store: &Store,
    world: &World,
    set: &VolumeSet,
    users: &[Placement],
) -> Option<String> {
    if let Some(lost) = store.get::<LostVolumes>(&VolumeSet::tail(&set.cluster, &set.id)) {
        let remark =
            if store.read(|store| is_unused(store, &lost)) { " (no instance needs them now)" } else { "" };
        return Some(lost.describe() + remark);
    }
    let host = store.get::<Node>(&format!("{}/{}", OrgName::default_org(), set.host));
    if host.as_ref().is_some_and(|host| host.removed) {
        return Some(format!("host {}, which has the data of volumes {}, was removed", set.host, set.id));
    }
    if let Some(host) = host.filter(|host| host.region != set.region) {
        return Some(format!(
            "host {}, which has the data, has left {} for {}: `atoll volumes move {} --to REGION` takes it \
             to another host",
            set.host, set.region, host.region, set.id
        ));
    }
    let seen = world.instances.get(&users.first()?.instance).filter(|seen| seen.lacks_volumes())?;
    Some(format!("host {}: {}", set.host, seen.facts.detail))
}

/// Whether one of these instances waits because its volumes are older than their backup.
pub(crate) fn is_outdated(world: &World, users: &[Placement]) -> bool {
    users
        .iter()
        .filter_map(|user| world.instances.get(&user.instance))
        .any(|seen| seen.has_outdated_volumes())
}

/// The newest backup of some volumes, among `all` of their service. Restored ones that have none yet use the one with
/// which they began: other backups have data that their owner has decided against.
pub(crate) fn newest_backup<'a>(set: &VolumeSet, all: &'a [Backups]) -> Option<(&'a Backups, &'a Backup)> {
    let present = all.iter().filter(|backups| !backups.removing);
    let kept =
        || present.clone().flat_map(|backups| backups.kept.iter().map(move |backup| (backups, backup)));
    let own = kept().rfind(|(backups, _)| backups.set == set.id);
    own.or_else(|| kept().find(|(_, backup)| set.source_backup.as_ref() == Some(&backup.id)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn volumes_come_back_from_their_own_backup_or_the_one_with_which_they_began() {
        let (cluster, region, host) =
            ("acme/shop/db".parse().unwrap(), "cdg".parse().unwrap(), "cdg1-a".parse().unwrap());
        let set = |number| {
            VolumeSet::existing(ObjectId::from_parts(number, 0), (&cluster, &region, &host), Vec::new(), 0)
        };
        let all = [(1, [10, 11]), (2, [20, 21])].map(|(number, times)| Backups {
            kept: times.map(Backup::at).into(),
            ..Backups::of(set(number))
        });
        for (number, source, expected) in
            [(2, Some("10"), Some(21)), (3, Some("10"), Some(10)), (3, Some("9"), None), (3, None, None)]
        {
            let set = VolumeSet {
                restored_of: Some(set(1).id),
                source_backup: source.map(Into::into),
                ..set(number)
            };
            assert_eq!(
                newest_backup(&set, &all).map(|(_, backup)| backup.at_ms),
                expected,
                "{number} {source:?}"
            );
        }
    }
}
