//! Decides which of a service's volumes its instances get (decision 106).
//!
//! The usable volumes of a region have ordinals, as a `StatefulSet`'s do. With `n` instances there, the service runs on
//! the first `n`. The others are surplus: they keep their data until it has more instances.

use super::effective_regions::{self, InstanceCounts};
use super::records;
use crate::state::store::objects::{
    Event, EventKind, EventLevel, Placement, PlacementState, Service, VolumeSet,
};
use crate::state::store::{Change, StoreError};
use crate::state::timeline;
use atoll_model::{ClusterName, ObjectId, RegionName, ServiceSpec};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The usable volumes of a service.
#[derive(Debug)]
pub(crate) struct VolumeOrder {
    /// Sorted within each region.
    pub sets: Vec<VolumeSet>,
    /// `None` if the service is not deployed. No volumes are surplus then.
    pub spec: Option<ServiceSpec>,
    service: Option<Service>,
    ordinals: BTreeMap<ObjectId, u32>,
    surplus: BTreeSet<ObjectId>,
}

impl VolumeOrder {
    pub(crate) fn read(store: &Change<'_>, cluster: &ClusterName) -> Self {
        let service = store.get::<Service>(cluster);
        let spec =
            service.as_ref().and_then(|service| records::target_of(store, service)).map(|target| target.spec);
        let sets = sorted(store, cluster);
        let ordinals = numbered(&sets).map(|(ordinal, set)| (set.id.clone(), ordinal)).collect();
        let order = Self { sets, ordinals, spec, service, surplus: BTreeSet::new() };
        Self {
            surplus: order.spec.as_ref().map(|spec| order.surplus_with(spec)).unwrap_or_default(),
            ..order
        }
    }

    pub(crate) fn is_surplus(&self, id: &ObjectId) -> bool {
        self.surplus.contains(id)
    }

    /// The volumes that instances have, or get when they start.
    pub(crate) fn active(&self) -> impl DoubleEndedIterator<Item = &VolumeSet> {
        self.sets.iter().filter(|set| !self.is_surplus(&set.id))
    }

    pub(crate) fn surplus(&self) -> impl Iterator<Item = &VolumeSet> {
        self.sets.iter().filter(|set| self.is_surplus(&set.id))
    }

    /// The number of instances that their region needs for one to get these volumes; `None` if they are not usable.
    pub(crate) fn instances_needed(&self, id: &ObjectId) -> Option<u32> {
        self.ordinals.get(id).map(|ordinal| ordinal + 1)
    }

    /// The volumes that no instance would get with this specification.
    pub(crate) fn surplus_with(&self, spec: &ServiceSpec) -> BTreeSet<ObjectId> {
        surplus(&self.sets, &self.counts(spec)).map(|set| set.id.clone()).collect()
    }

    /// The instances with volumes that this specification means, while the service is awake.
    pub(crate) fn counts(&self, spec: &ServiceSpec) -> InstanceCounts {
        let regions = spec.regions.iter().filter(|_| !spec.volumes.is_empty());
        let counts = regions.map(|(region, scale)| {
            let wanted = self.service.as_ref().map_or(0, |service| service.wanted(region, spec));
            (region.clone(), wanted.max(scale.min).max(1))
        });
        let map = self.service.as_ref().map(|service| service.region_map.clone()).unwrap_or_default();
        effective_regions::relocate(counts.collect(), &map, spec, &self.sets)
    }

    /// Retires the surplus volumes of these regions, so that they can't come first when others leave or arrive.
    pub(crate) fn retire_surplus(
        &self,
        change: &mut Change<'_>,
        regions: &[&RegionName],
        now_ms: u64,
    ) -> Result<(), StoreError> {
        let mut sets = self.surplus().filter(|set| regions.contains(&&set.region));
        sets.try_for_each(|set| retire(change, set, now_ms))
    }
}

/// Marks surplus volumes as replaced. An event says so, since the command that has caused it named other ones.
pub(super) fn retire(change: &mut Change<'_>, set: &VolumeSet, now_ms: u64) -> Result<(), StoreError> {
    let message = format!(
        "the free volumes {} on {} are now `replaced`: no further instance gets them, and they get no more backups",
        set.id, set.host
    );
    let event = Event::of_service(&set.cluster, now_ms, EventKind::Scale, EventLevel::Warning, &message);
    timeline::append(change, &Event { region: Some(set.region.clone()), ..event })?;
    change.put(&VolumeSet { replaced: true, ..set.clone() })
}

/// The usable volumes of a service, in the order in which each region's instances get them.
pub(crate) fn sorted(store: &Change<'_>, cluster: &ClusterName) -> Vec<VolumeSet> {
    let prefix = format!("{cluster}/");
    let mut sets = store.list::<VolumeSet>(&prefix);
    sets.retain(VolumeSet::is_usable);
    // COMPAT(3a0bc0ae): it drops the ordinal of all volumes that it changes, so those of their neighbors may be stale.
    let unnumbered =
        BTreeSet::from_iter(sets.iter().filter(|set| set.ordinal.is_none()).map(|set| set.region.clone()));
    let placements = if unnumbered.is_empty() { Vec::new() } else { store.list::<Placement>(&prefix) };
    let last_use = |set: &VolumeSet| {
        let users = placements.iter().filter(|one| one.volumes.as_ref() == Some(&set.id));
        let is_running = users.map(|one| one.state == PlacementState::Run).max();
        (is_running, is_running.is_none().then_some(set.used_ms))
    };
    sets.sort_by_cached_key(|set| {
        let by_use = unnumbered.contains(&set.region).then(|| Reverse(last_use(set)));
        (by_use, set.ordinal.filter(|_| by_use.is_none()), set.origin().clone())
    });
    sets
}

/// The surplus volumes for these instance counts. `sets` must be sorted.
pub(crate) fn surplus<'a>(
    sets: &'a [VolumeSet],
    counts: &InstanceCounts,
) -> impl Iterator<Item = &'a VolumeSet> {
    let beyond =
        numbered(sets).filter(|(ordinal, set)| counts.get(&set.region).is_none_or(|count| ordinal >= count));
    beyond.map(|(_, set)| set)
}

fn numbered(sets: &[VolumeSet]) -> impl Iterator<Item = (u32, &VolumeSet)> {
    let mut last = BTreeMap::new();
    sets.iter()
        .map(move |set| (*last.entry(&set.region).and_modify(|ordinal| *ordinal += 1).or_insert(0), set))
}

/// Stores all usable volumes of a service, with the ordinals of this order.
pub(super) fn save(change: &mut Change<'_>, sets: &[VolumeSet]) -> Result<(), StoreError> {
    for (ordinal, set) in numbered(sets) {
        let set = VolumeSet { ordinal: Some(ordinal), ..set.clone() };
        if change.get::<VolumeSet>(&VolumeSet::tail(&set.cluster, &set.id)).as_ref() != Some(&set) {
            change.put(&set)?;
        }
    }
    Ok(())
}

/// Stores a service's present order. Call it before its placements change, from which the order may still be derived.
pub(crate) fn pin(change: &mut Change<'_>, cluster: &ClusterName) -> Result<(), StoreError> {
    let sets = sorted(change, cluster);
    save(change, &sets)
}

pub(crate) fn pin_all(change: &mut Change<'_>) -> Result<(), StoreError> {
    services(change, "").iter().try_for_each(|cluster| pin(change, cluster))
}

/// Corrects the order of a restored store: volumes that run have the services' latest data.
pub(crate) fn put_running_first(change: &mut Change<'_>) -> Result<(), StoreError> {
    let running = change.list::<Placement>("").into_iter().filter(|one| one.state == PlacementState::Run);
    let in_use = BTreeSet::from_iter(running.filter_map(|one| one.volumes));
    services(change, "").iter().try_for_each(|cluster| {
        let mut sets = sorted(change, cluster);
        sets.sort_by_key(|set| !in_use.contains(&set.id));
        save(change, &sets)
    })
}

/// The services with volumes whose names start with `prefix`, also those that are not deployed.
pub(crate) fn services(store: &Change<'_>, prefix: &str) -> BTreeSet<ClusterName> {
    store.list::<VolumeSet>(prefix).into_iter().map(|set| set.cluster).collect()
}

/// Stores the present order, and returns the ordinal that puts further volumes behind all that a region has.
pub(crate) fn allocate_ordinal(
    change: &mut Change<'_>,
    cluster: &ClusterName,
    region: &RegionName,
) -> Result<u32, StoreError> {
    let sets = sorted(change, cluster);
    save(change, &sets)?;
    Ok(numbered(&sets).filter(|(_, set)| set.region == *region).last().map_or(0, |(ordinal, _)| ordinal + 1))
}
