//! The resources that placements have reserved on each host.

use crate::state::store::Change;
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{Placement, PlacementState, Revision};
use atoll_model::{ClusterName, NodeName, ServiceSpec};
use std::collections::BTreeMap;
use std::ops::{AddAssign, SubAssign};

/// The sum of some instances' `resources`, and of the sizes of their volumes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Reservation {
    pub memory_bytes: u64,
    pub cpu_millis: u64,
    pub disk_bytes: u64,
    pub instances: u64,
}

impl Reservation {
    /// The reservation of an instance without limits.
    pub(crate) const INSTANCE: Self = Self { memory_bytes: 0, cpu_millis: 0, disk_bytes: 0, instances: 1 };

    pub(crate) fn of(spec: &ServiceSpec) -> Self {
        Self {
            memory_bytes: spec.resources.memory_bytes.unwrap_or(0),
            cpu_millis: spec.resources.cpu_millis.map_or(0, u64::from),
            disk_bytes: spec
                .volumes
                .iter()
                .filter_map(|volume| volume.size_bytes)
                .fold(spec.container.disk_bytes.unwrap_or(0), u64::saturating_add),
            instances: 1,
        }
    }

    /// Keeps the resources of which it has more than `other`.
    pub(crate) fn above(mut self, other: Self) -> Self {
        self.combine(other, |own, other| if own > other { own } else { 0 });
        self
    }

    fn combine(&mut self, other: Self, operation: impl Fn(u64, u64) -> u64) {
        self.memory_bytes = operation(self.memory_bytes, other.memory_bytes);
        self.cpu_millis = operation(self.cpu_millis, other.cpu_millis);
        self.disk_bytes = operation(self.disk_bytes, other.disk_bytes);
        self.instances = operation(self.instances, other.instances);
    }
}

impl AddAssign for Reservation {
    fn add_assign(&mut self, other: Self) {
        self.combine(other, u64::saturating_add);
    }
}

impl SubAssign for Reservation {
    fn sub_assign(&mut self, other: Self) {
        self.combine(other, u64::saturating_sub);
    }
}

/// Reservations and services by host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Load(BTreeMap<NodeName, HostLoad>);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct HostLoad {
    reserved: Reservation,
    services: BTreeMap<ClusterName, usize>,
}

impl Load {
    /// Adds up the running placements that `includes` accepts. It reads all of them; the reconciler keeps its own sum.
    pub(crate) fn read(store: &Change<'_>, includes: impl Fn(&Placement) -> bool) -> Self {
        let (mut load, mut revisions) = (Self::default(), BTreeMap::new());
        let placements = store.list::<Placement>("");
        for Placement { cluster, revision, host, .. } in
            placements.iter().filter(|one| one.state == PlacementState::Run && includes(one))
        {
            let reservation = revisions.entry(revision).or_insert_with(|| {
                let revision = store.get::<Revision>(RevisionKey(cluster, revision));
                revision.map_or(Reservation::INSTANCE, |revision| Reservation::of(&revision.spec))
            });
            load.add(cluster, host, *reservation);
        }
        load
    }

    pub(crate) fn add(&mut self, cluster: &ClusterName, host: &NodeName, reservation: Reservation) {
        let host = self.0.entry(host.clone()).or_default();
        host.reserved += reservation;
        *host.services.entry(cluster.clone()).or_default() += 1;
    }

    pub(crate) fn remove(&mut self, cluster: &ClusterName, name: &NodeName, reservation: Reservation) {
        let Some(host) = self.0.get_mut(name) else { return };
        host.reserved -= reservation;
        match host.services.get_mut(cluster) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(host.services.remove(cluster)),
        }
        if host.services.is_empty() {
            self.0.remove(name);
        }
    }

    pub(crate) fn reserved(&self, host: &NodeName) -> Reservation {
        self.0.get(host).map(|host| host.reserved).unwrap_or_default()
    }

    /// Hosts with at least one instance.
    pub(crate) fn hosts(&self) -> impl Iterator<Item = &NodeName> + Clone {
        self.0.keys()
    }

    /// The services that a host has instances of.
    pub(crate) fn services_on(&self, host: &NodeName) -> impl Iterator<Item = &ClusterName> {
        self.0.get(host).into_iter().flat_map(|host| host.services.keys())
    }
}
