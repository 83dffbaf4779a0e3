//! Decides where a service runs: in its manifest's regions, unless its volumes have moved, or a recovery has mapped one
//! region to another.

use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{Backups, Revision, Service, VolumeSet};
use crate::state::store::{Change, StoreError};
use atoll_model::{AppName, ClusterName, OrgName, RegionName, ServiceSpec};
use std::collections::BTreeMap;

pub(crate) type InstanceCounts = BTreeMap<RegionName, u32>;
pub(crate) type RegionMap = BTreeMap<RegionName, RegionName>;

/// The instances that a service should have in each region.
pub(crate) fn wanted(store: &Change<'_>, service: &Service, spec: &ServiceSpec) -> InstanceCounts {
    let is_suspended = super::suspension::is_suspended(store, &service.cluster.org);
    let count = |region| if is_suspended { 0 } else { service.wanted(region, spec) };
    let counts = spec.regions.keys().map(|region| (region.clone(), count(region))).collect();
    relocate(counts, &service.region_map, spec, &usable_volumes(store, &spec.volume_owner(&service.cluster)))
}

/// The manifest's region for which instances and new volumes in `region` stand, if that is another one.
pub(super) fn home_of(
    store: &Change<'_>,
    service: &Service,
    spec: &ServiceSpec,
    region: &RegionName,
) -> Option<RegionName> {
    let substitutes =
        substitutes(&service.region_map, spec, &usable_volumes(store, &spec.volume_owner(&service.cluster)));
    substitutes.into_iter().find(|(_, substitute)| substitute == region).map(|(home, _)| home)
}

/// Gives moved volumes to the region that they are in, once an app runs both there and in their earlier one. They would
/// otherwise displace the newer data of that region later. Call it only when no deploy can be undone.
pub(super) fn rehome_volumes(
    change: &mut Change<'_>,
    org: &OrgName,
    app: &AppName,
) -> Result<(), StoreError> {
    let prefix = format!("{org}/{app}/");
    let runs_in_both = |store: &Change<'_>, cluster: &ClusterName, region: RegionName, home| {
        let current =
            || store.get::<Revision>(RevisionKey(cluster, &store.get::<Service>(cluster)?.current?));
        current()
            .is_some_and(|current| [region, home].iter().all(|one| current.spec.regions.contains_key(one)))
    };
    for mut set in change.list::<VolumeSet>(&prefix) {
        if set
            .manifest_region
            .take()
            .is_some_and(|home| runs_in_both(change, &set.cluster, set.region.clone(), home))
        {
            change.put(&set)?;
        }
    }
    for mut backups in change.list::<Backups>(&prefix) {
        let home = backups.manifest_region.take();
        if home.is_some_and(|home| runs_in_both(change, &backups.cluster, backups.region.clone(), home)) {
            change.put(&backups)?;
        }
    }
    Ok(())
}

fn usable_volumes(store: &Change<'_>, cluster: &ClusterName) -> Vec<VolumeSet> {
    store.list(&format!("{cluster}/")).into_iter().filter(VolumeSet::is_usable).collect()
}

/// Moves the counts of the manifest's regions to those that stand in for them.
pub(crate) fn relocate(
    mut counts: InstanceCounts,
    map: &RegionMap,
    spec: &ServiceSpec,
    volumes: &[VolumeSet],
) -> InstanceCounts {
    for (home, substitute) in substitutes(map, spec, volumes) {
        let Some(count) = counts.remove(&home) else { continue };
        // Requests wake a service only in the regions of its manifest.
        let least = u32::from(spec.sleep_after_ms.is_some() && !spec.regions.contains_key(&substitute));
        let there = counts.entry(substitute).or_default();
        *there = count.max(least).max(*there);
    }
    counts
}

/// A service with volumes follows those. The map applies only between two regions that have none of them, so that no
/// instance starts empty while its data is elsewhere.
fn substitutes(map: &RegionMap, spec: &ServiceSpec, volumes: &[VolumeSet]) -> RegionMap {
    if spec.mounted_volumes().next().is_none() {
        return map.clone();
    }
    let is_empty =
        |region: &RegionName| volumes.iter().all(|set| set.region != *region && set.home_region() != region);
    // The choice between two substitutes must not change with the ordinals.
    let by_age = BTreeMap::from_iter(volumes.iter().map(|set| (&set.id, set)));
    let moved = by_age.into_values().filter_map(|set| Some((set.manifest_region.as_ref()?, &set.region)));
    let mapped = map.iter().filter(|(home, substitute)| is_empty(home) && is_empty(substitute));
    let mut substitutes = RegionMap::new();
    for (home, substitute) in moved.chain(mapped) {
        let is_taken =
            spec.regions.contains_key(substitute) || substitutes.values().any(|one| one == substitute);
        if spec.regions.contains_key(home) && !is_taken {
            substitutes.entry(home.clone()).or_insert_with(|| substitute.clone());
        }
    }
    substitutes
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use atoll_model::{ObjectId, Scale};

    #[test]
    fn a_service_with_volumes_follows_the_map_only_while_it_has_no_data() {
        let region = |name: &str| name.parse::<RegionName>().unwrap();
        let spec = ServiceSpec {
            regions: [(region("was"), Scale { min: 1, max: 1 })].into(),
            volumes: serde_json::from_str(r#"[{"name": "data"}]"#).unwrap(),
            ..ServiceSpec::default()
        };
        let (cluster, host) = ("acme/shop/db".parse().unwrap(), "cdg1-a".parse().unwrap());
        let set = |(at, home): (&str, Option<&str>)| VolumeSet {
            manifest_region: home.map(region),
            ..VolumeSet::existing(ObjectId::from_parts(1, 1), (&cluster, &region(at), &host), Vec::new(), 0)
        };
        let map = RegionMap::from([(region("was"), region("cdg"))]);
        for (case, volumes, expected) in [
            ("new, or given up", None, "cdg"),
            ("not restored yet", Some(("was", None)), "was"),
            ("restored", Some(("cdg", Some("was"))), "cdg"),
            ("moved elsewhere", Some(("sin", Some("was"))), "sin"),
            ("left from an earlier manifest", Some(("cdg", None)), "was"),
        ] {
            let counts = relocate([(region("was"), 1)].into(), &map, &spec, volumes.map(set).as_slice());
            assert_eq!(counts, [(region(expected), 1)].into(), "{case}");
        }
    }
}
