//! Chooses the host to which a backup is restored.

use crate::apps::volume_moves::destination::{MoveRefusal, MoveSubject, location};
use crate::apps::volume_order::VolumeOrder;
use crate::scheduler::{Assignment, Load, Rejections, Requirements, Scheduler, Workload};
use crate::state::store::Change;
use crate::state::store::objects::{Backups, Recovery, VolumeLocation, VolumeSet};
use crate::state::world::World;
use atoll_model::{NodeName, RegionName, Role};
use std::collections::BTreeSet;

/// Why no host can take a backup.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DestinationError {
    #[error(
        "`{wanted}` has no live host that could take the data: one that is not drained, and can run the service. {}",
        alternatives(regions)
    )]
    NoHost { wanted: String, regions: BTreeSet<String> },
    #[error(
        "control has found this backup in the storage, and does not know its region: name that with `--to`"
    )]
    UnknownRegion,
    #[error(
        "no instance needs the data of these volumes, and their region {0} has no live host; `atoll backups \
         download` gets their files"
    )]
    Surplus(RegionName),
    #[error(
        "no host there can run the service: {0}. Its owner can name one with `atoll backups restore ID --to HOST`"
    )]
    Rejected(Rejections),
    #[error(transparent)]
    Region(#[from] MoveRefusal),
}

fn alternatives(regions: &BTreeSet<String>) -> String {
    match Vec::from_iter(regions.iter().map(String::as_str)).join(", ").as_str() {
        "" => "No other region can take the data, so ask the operator to add a host".to_owned(),
        names => format!("Name another region with `--to`: {names}"),
    }
}

/// Chooses among the hosts that `to` names, or else among those of the region where the data is now.
pub(crate) fn choose(
    change: &Change<'_>,
    world: &World,
    backups: &Backups,
    to: Option<&str>,
) -> Result<VolumeLocation, DestinationError> {
    let order = VolumeOrder::read(change, &backups.cluster);
    let only_region = order
        .sets
        .first()
        .map(|set| &set.region)
        .filter(|first| order.sets.iter().all(|set| set.region == **first));
    let to = to.or_else(|| only_region.filter(|_| backups.is_region_unknown).map(RegionName::as_str));
    if backups.is_region_unknown && to.is_none() {
        return Err(DestinationError::UnknownRegion);
    }
    // After a recovery, another region may stand for the one that is named.
    let region_map = change.get::<Recovery>(Recovery::TAIL).unwrap_or_default().region_map;
    let mapping = region_map.iter().find(|(lost, _)| {
        to == Some(lost.as_str()) && world.alive_with(Role::Host).all(|(_, seen)| seen.region != **lost)
    });
    let to = mapping.map(|(_, substitute)| substitute.as_str()).or(to);
    let (siblings, spec) = (Vec::from_iter(order.active().cloned()), order.spec.as_ref());
    let set = present_volumes(change, backups, &order);
    let hosts = Vec::from_iter(world.alive_with(Role::Host).filter(|(name, seen)| {
        let can_run = match spec {
            // The instance that serves now would be stopped for one that can't start.
            Some(spec) => spec.image.is_none() || !world.lacks_engine(name),
            // A service that is gone may come back as a container.
            None => !world.is_unfit(name, true),
        };
        can_run && seen.takes_instances() && world.hears_from(name) && !world.detached.contains(*name)
    }));
    let subject = MoveSubject { set: &set, siblings: &siblings, spec };
    let wanted = to.unwrap_or_else(|| set.region.as_str());
    let is_host = hosts.iter().any(|(name, _)| to == Some(name.as_str()));
    let load = Load::read(change, |placement| placement.volumes.as_ref() != Some(&set.id));
    let mut scheduler = Scheduler::new(world, &load, |name, node| {
        wanted == if is_host { name.as_str() } else { node.region.as_str() }
            && hosts.binary_search_by_key(&name, |(name, _)| name).is_ok()
    });
    if scheduler.is_empty() {
        // In another region, it would replace live data, so that is no advice.
        if to.is_none() && order.is_surplus(&set.id) {
            return Err(DestinationError::Surplus(set.region));
        }
        let possible = hosts.iter().filter(|(name, seen)| {
            backups.is_region_unknown || location(subject, name, &seen.region).is_ok()
        });
        let regions = possible.map(|(_, seen)| seen.region.to_string()).collect();
        return Err(DestinationError::NoHost { wanted: wanted.escape_debug().to_string(), regions });
    }
    let requirements = Requirements::of_volumes(spec, is_host);
    let rank = |host: &NodeName| match *host == set.host {
        true => 0,
        false => 1 + u64::from(siblings.iter().any(|sibling| sibling.host == *host)),
    };
    let Assignment { host, node: seen, .. } = scheduler
        .place(Workload { affinity: Some(&rank), ..Workload::new(&requirements) })
        .map_err(DestinationError::Rejected)?;
    if backups.is_region_unknown {
        let there = siblings.iter().find(|set| set.region == seen.region);
        let manifest_region =
            mapping.map(|(lost, _)| lost.clone()).or_else(|| there?.manifest_region.clone());
        return Ok(VolumeLocation { host: host.clone(), region: seen.region.clone(), manifest_region });
    }
    Ok(location(subject, host, &seen.region)?)
}

/// The volumes whose place the restored ones take: those of the backup, or their successors. If there are none, a
/// description of the former.
fn present_volumes(store: &Change<'_>, backups: &Backups, order: &VolumeOrder) -> VolumeSet {
    let place = (&backups.cluster, &backups.region, &backups.host);
    let former = VolumeSet {
        manifest_region: backups.manifest_region.clone(),
        ..VolumeSet::existing(backups.set.clone(), place, Vec::new(), 0)
    };
    let stored = store.get::<VolumeSet>(&VolumeSet::tail(&backups.cluster, &backups.set));
    let origin = stored.as_ref().unwrap_or(&former).origin();
    let successor = order
        .sets
        .iter()
        .filter(|set| set.origin() == origin)
        .max_by_key(|set| (set.id == backups.set, set.used_ms));
    successor
        .or_else(|| order.active().rfind(|set| set.home_region() == former.home_region()))
        .or_else(|| order.active().rfind(|set| set.region == former.region))
        .cloned()
        .unwrap_or(former)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::testing::{Platform, node};

    #[tokio::test]
    async fn a_backup_without_a_region_follows_a_mapping() {
        let (platform, (host, seen)) = (Platform::start().await, node("ams1-a", "ams", Role::Host));
        let (cluster, lost) = ("acme/shop/db".parse().unwrap(), "syd".parse::<RegionName>().unwrap());
        let recovery =
            Recovery { region_map: [(lost.clone(), seen.region.clone())].into(), ..Recovery::default() };
        platform.store.change(move |change| change.put(&recovery)).await.unwrap();
        let set = VolumeSet::existing(crate::apps::object_id(1), (&cluster, &lost, &host), Vec::new(), 0);
        let backups = Backups { is_region_unknown: true, ..Backups::of(set) };
        let world = World { nodes: [(host, seen)].into(), ..World::default() };
        let home = |to| {
            platform.store.read(|store| choose(store, &world, &backups, to)).map(|at| at.manifest_region)
        };
        assert!(matches!(home(None), Err(DestinationError::UnknownRegion)));
        assert_eq!([home(Some("syd")).unwrap(), home(Some("ams")).unwrap()], [Some(lost), None]);
    }
}
