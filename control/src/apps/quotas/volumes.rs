//! The quota of volumes, and their default size. Volumes count until they are removed, since they outlive their service.

use super::{OverQuota, most_instances};
use crate::apps::over_quota::mebibytes;
use crate::apps::{records, volume_order};
use crate::state::store::Change;
use crate::state::store::objects::{Backups, Node, Revision, Service, VolumeSet};
use atoll_model::app::CompiledApp;
use atoll_model::{AppName, ClusterName, OrgName, ServiceName, ServiceSpec, VolumeName};
use std::collections::{BTreeMap, BTreeSet};

type VolumeSizes = BTreeMap<VolumeName, Option<u64>>;

/// The bytes that count against an organization's quota.
pub(crate) fn used(store: &Change<'_>, org: &OrgName) -> u64 {
    used_with(store, org, &BTreeMap::new())
}

pub(super) fn count_unsized(spec: &ServiceSpec) -> u64 {
    most_instances(spec) * spec.volumes.iter().filter(|volume| volume.size_bytes.is_none()).count() as u64
}

pub(super) fn check_deploy(
    store: &Change<'_>,
    (org, app): (&OrgName, &AppName),
    specs: &BTreeMap<ServiceName, ServiceSpec>,
    most: u64,
) -> Result<(), OverQuota> {
    let cluster =
        |name: &ServiceName| ClusterName { org: org.clone(), app: app.clone(), service: name.clone() };
    let wanted = used_with(store, org, &specs.iter().map(|(name, spec)| (cluster(name), spec)).collect());
    if wanted > most && wanted > used(store, org) {
        return Err(OverQuota::Volumes { org: org.to_string(), most, wanted });
    }
    Ok(())
}

/// Checks a restore whose new volumes are in the store. Each instance may have one copy beyond the quota, so that a
/// full quota never keeps its data from coming back.
pub(crate) fn check_restore(store: &Change<'_>, cluster: &ClusterName) -> Result<(), OverQuota> {
    let Some(most) = super::of(store.get(cluster.org.as_str())).volume_bytes else { return Ok(()) };
    let mut sets = store.list::<VolumeSet>(&format!("{cluster}/"));
    sets.retain(|set| !is_gone(store, set));
    let copies = sets.iter().filter(|set| (set.replaced && !set.removing) || set.is_being_restored()).count();
    let wanted = used(store, &cluster.org);
    if wanted > most && copies > sets.iter().filter(|set| set.is_usable()).count().max(1) {
        return Err(OverQuota::Volumes { org: cluster.org.to_string(), most, wanted });
    }
    Ok(())
}

/// The sizes that count for a restore of these backups. It also brings back the volumes that have left the manifest.
pub(crate) fn restored_sizes(store: &Change<'_>, backups: &Backups) -> VolumeSizes {
    let original = store.get::<VolumeSet>(&VolumeSet::tail(&backups.cluster, &backups.set));
    original.map_or_else(|| existing_sizes(store, &backups.cluster), |set| set.sizes)
}

/// Gives the organization's default `size` to new volumes without one, and returns a warning for each. Those that
/// exist keep the size that they have, or none.
pub(crate) fn apply_default(store: &Change<'_>, org: &OrgName, app: &mut CompiledApp) -> Vec<String> {
    let Some(default) = super::of(store.get(org.as_str())).default_volume_bytes else { return Vec::new() };
    let mut warnings = Vec::new();
    for (name, spec) in &mut app.services {
        let cluster = ClusterName { org: org.clone(), app: app.app.clone(), service: name.clone() };
        let existing = existing_sizes(store, &cluster);
        for volume in spec.volumes.iter_mut().filter(|volume| volume.size_bytes.is_none()) {
            volume.size_bytes = existing.get(&volume.name).copied().unwrap_or_else(|| {
                let size = mebibytes(default);
                warnings.push(format!(
                    "the volume `{}` of `{name}` gets the organization's default `size` of {size}",
                    volume.name
                ));
                Some(default)
            });
        }
    }
    warnings
}

/// The volumes of a service that may have data. Later sources are more exact, and override earlier ones.
fn existing_sizes(store: &Change<'_>, cluster: &ClusterName) -> VolumeSizes {
    let prefix = format!("{cluster}/");
    let mut sets = store.list::<VolumeSet>(&prefix);
    sets.retain(|set| !set.removing);
    sets.sort_by_key(|set| (set.is_usable(), set.used_ms));
    let backups = store.list::<Backups>(&prefix).into_iter().flat_map(|backups| backups.names);
    let revisions = if sets.is_empty() { Vec::new() } else { store.list::<Revision>(&prefix) };
    let earlier = revisions.iter().filter(|one| !one.failed).flat_map(|one| sizes_of(&one.spec).into_keys());
    let names = backups.chain(earlier).chain(sets.iter().flat_map(|set| set.names.clone()));
    let mut sizes = VolumeSizes::from_iter(names.map(|name| (name, None)));
    sizes.extend(sets.into_iter().flat_map(|set| set.sizes));
    sizes.extend(target_spec(store, cluster).iter().flat_map(sizes_of));
    sizes
}

/// The usage once some services have these specifications.
fn used_with(store: &Change<'_>, org: &OrgName, specs: &BTreeMap<ClusterName, &ServiceSpec>) -> u64 {
    let prefix = format!("{org}/");
    let mut clusters = BTreeSet::from_iter(specs.keys().cloned());
    clusters.extend(store.list::<Service>(&prefix).into_iter().map(|service| service.cluster));
    clusters.extend(store.list::<VolumeSet>(&prefix).into_iter().map(|set| set.cluster));
    let bytes = clusters.iter().map(|cluster| match specs.get(cluster) {
        Some(spec) => used_by(store, cluster, spec),
        None => used_by(store, cluster, &target_spec(store, cluster).unwrap_or_default()),
    });
    bytes.fold(0, u64::saturating_add)
}

/// The volumes of as many instances as a service may have, and the data that none of those would get.
fn used_by(store: &Change<'_>, cluster: &ClusterName, spec: &ServiceSpec) -> u64 {
    let total = |sizes: &VolumeSizes| sizes.values().flatten().copied().fold(0, u64::saturating_add);
    let (sizes, instances) = (sizes_of(spec), most_instances(spec));
    let usable = volume_order::sorted(store, cluster).into_iter().filter(|set| set.is_in_region_of(spec));
    let attached = BTreeSet::from_iter(usable.zip(0..instances).map(|(set, _)| set.id));
    let mut sets = store.list::<VolumeSet>(&format!("{cluster}/"));
    // A preview's restore is for one of its instances, and a failed one leaves no data.
    sets.retain(|set| {
        !set.removing && set.restoring.iter().all(|restore| restore.source.is_none() && !restore.has_failed())
    });
    sets.retain(|set| !is_gone(store, set));
    let detached = sets.into_iter().map(|mut set| {
        if attached.contains(&set.id) {
            set.sizes.retain(|name, _| !sizes.contains_key(name));
        } else if set.sizes.is_empty() {
            return total(&sizes);
        }
        total(&set.sizes)
    });
    detached.fold(total(&sizes).saturating_mul(instances), u64::saturating_add)
}

/// Whether replaced volumes have left the platform with their host, as the originals have after a recovery.
fn is_gone(store: &Change<'_>, set: &VolumeSet) -> bool {
    let host = || store.get::<Node>(&format!("{}/{}", OrgName::default_org(), set.host));
    set.replaced && host().is_some_and(|node| node.removed)
}

fn sizes_of(spec: &ServiceSpec) -> VolumeSizes {
    spec.volumes.iter().map(|volume| (volume.name.clone(), volume.size_bytes)).collect()
}

fn target_spec(store: &Change<'_>, cluster: &ClusterName) -> Option<ServiceSpec> {
    Some(records::target_of(store, &store.get(cluster)?)?.spec)
}
