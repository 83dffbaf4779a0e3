//! Chooses hosts for instances, jobs, builds, restores and moves: it filters them, and takes the best score.
//!
//! A host that lacks room stays a candidate of last resort, and the [`Assignment`] says so. Deploys refuse that, and
//! repairs accept it (decision 109). A choice does no I/O, and reads no clock.

mod filter;
mod load;
mod runtime_needs;
#[cfg(test)]
mod tests;

pub(crate) use filter::{Rejections, Requirements, Runtime};
pub(crate) use load::{Load, Reservation};
pub(crate) use runtime_needs::RuntimeNeed;

use crate::state::world::{NodeSeen, World};
use atoll_model::NodeName;
use atoll_wire::record::HostCapacity;
use std::collections::BTreeMap;

/// Each instance counts with this much more memory, so that those without `resources` follow the hosts' sizes too.
const INSTANCE_BYTES: f64 = (64 << 20) as f64;
/// A host whose memory or disk is this full gets work only if no other has room.
const PRESSURE_PERCENT: u32 = 90;

/// Work that needs hosts.
#[derive(Clone, Copy)]
pub(crate) struct Workload<'a> {
    pub requirements: &'a Requirements,
    /// The instances that its service has already.
    pub siblings: &'a [Sibling<'a>],
    /// Ranks the hosts that have room, the lowest first.
    pub affinity: Option<&'a dyn Fn(&NodeName) -> u64>,
}

impl<'a> Workload<'a> {
    pub(crate) const fn new(requirements: &'a Requirements) -> Self {
        Self { requirements, siblings: &[], affinity: None }
    }
}

/// An existing instance of the same service, from which new ones are spread.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sibling<'a> {
    pub host: &'a NodeName,
    /// Its reservation, if it is being replaced. A service that fills a host must still be able to roll there.
    pub replaced: Option<Reservation>,
}

/// The chosen host.
#[derive(Debug)]
pub(crate) struct Assignment<'a> {
    pub host: &'a NodeName,
    pub node: &'a NodeSeen,
    /// False if the host is overcommitted now.
    pub fits: bool,
}

/// Some hosts, with their reservations after the choices so far.
#[derive(Debug)]
pub(crate) struct Scheduler<'a> {
    world: &'a World,
    /// Sorted by name, for the binary search in `index_of`.
    hosts: Vec<Host<'a>>,
    zone_count: usize,
}

#[derive(Debug)]
struct Host<'a> {
    name: &'a NodeName,
    node: &'a NodeSeen,
    zone: usize,
    is_detached: bool,
    /// `None` for a host of an earlier version, on which everything fits.
    capacity: Option<HostCapacity>,
    /// The reciprocals of its memory, CPU and disk.
    scale: [f64; 3],
    reserved: Reservation,
}

/// A service's instances on one host.
#[derive(Debug, Clone, Copy, Default)]
struct Presence {
    current: u32,
    replaced: Reservation,
}

/// A service's instances by the indexes of hosts and zones.
struct Spread {
    hosts: Vec<Presence>,
    zones: Vec<u32>,
}

/// Lower is better, and earlier fields decide.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Score {
    is_detached: bool,
    lacks_room: bool,
    is_under_pressure: bool,
    affinity: u64,
    siblings_in_zone: u32,
    siblings_on_host: u32,
    /// The largest reserved part of any resource, in millionths.
    dominant_share: u32,
    instances: u64,
    replaced_on_host: u64,
}

impl<'a> Scheduler<'a> {
    /// Takes the live, undrained hosts that `includes` accepts.
    pub(crate) fn new(
        world: &'a World,
        load: &Load,
        includes: impl Fn(&NodeName, &NodeSeen) -> bool,
    ) -> Self {
        Self::of_nodes(world, load, |name, node| node.takes_instances() && includes(name, node))
    }

    /// Takes exactly the nodes that `includes` accepts.
    pub(crate) fn of_nodes(
        world: &'a World,
        load: &Load,
        includes: impl Fn(&NodeName, &NodeSeen) -> bool,
    ) -> Self {
        let nodes = Vec::from_iter(world.nodes.iter().filter(|(name, node)| includes(name, node)));
        // COMPAT(3a0bc0ae): a host that reports no capacity is scored as the smallest of the others.
        let smallest = nodes
            .iter()
            .filter_map(|(_, node)| node.facts.host_capacity)
            .min_by_key(|size| size.memory_bytes);
        let mut zones = BTreeMap::new();
        let hosts = Vec::from_iter(nodes.into_iter().map(|(name, node)| {
            let (capacity, next_zone) = (node.facts.host_capacity, zones.len());
            let size = capacity.or(smallest).unwrap_or_default();
            Host {
                name,
                node,
                zone: *zones.entry(&node.facts.availability_zone).or_insert(next_zone),
                is_detached: world.detached.contains(name),
                capacity,
                scale: [size.memory_bytes, size.cpu_millis, size.disk_bytes]
                    .map(|total| 1.0 / total.max(1) as f64),
                reserved: load.reserved(name),
            }
        }));
        Self { world, hosts, zone_count: zones.len() }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.hosts.is_empty()
    }

    /// Assigns one copy of the workload for each item that is taken, and reserves its resources. There is no item if no
    /// host meets its requirements.
    pub(crate) fn assign(&mut self, workload: Workload<'_>) -> impl Iterator<Item = Assignment<'a>> {
        let (eligible, mut spread) = (self.eligible(workload.requirements), self.spread(workload.siblings));
        std::iter::from_fn(move || {
            let (score, index) =
                eligible.iter().map(|index| (self.score(*index, &workload, &spread), *index)).min()?;
            let host = &mut self.hosts[index];
            host.reserved += workload.requirements.reservation;
            spread.hosts[index].current += 1;
            spread.zones[host.zone] += 1;
            Some(Assignment { host: host.name, node: host.node, fits: !score.lacks_room })
        })
    }

    /// Assigns a single copy.
    pub(crate) fn place(&mut self, workload: Workload<'_>) -> Result<Assignment<'a>, Rejections> {
        let assignment = self.assign(workload).next();
        assignment.ok_or_else(|| self.rejections(workload.requirements))
    }

    /// Moves the reservation of an instance on `from` to a strictly better host with room, if there is one.
    pub(crate) fn improve(&mut self, workload: Workload<'_>, from: &NodeName) -> Option<&'a NodeName> {
        let (source, reservation) = (self.index_of(from)?, workload.requirements.reservation);
        self.hosts[source].reserved -= reservation;
        let (eligible, spread) = (self.eligible(workload.requirements), self.spread(workload.siblings));
        let scores =
            eligible.into_iter().map(|index| (self.score(index, &workload, &spread), index != source, index));
        let best = scores.min().filter(|(score, ..)| !score.lacks_room && !score.is_detached);
        let target = best.map_or(source, |(.., index)| index);
        self.hosts[target].reserved += reservation;
        (target != source).then_some(self.hosts[target].name)
    }

    /// Why hosts can't take a further copy, or have no room for it.
    pub(crate) fn rejections(&self, requirements: &Requirements) -> Rejections {
        let rejection = |host: &Host<'_>| {
            let room = || filter::check_room(host.capacity.as_ref(), host.reserved, requirements.reservation);
            Some((
                host.name.clone(),
                requirements.check(self.world, host.name, host.node).and_then(|()| room()).err()?,
            ))
        };
        Rejections(self.hosts.iter().filter_map(rejection).collect())
    }

    fn index_of(&self, name: &NodeName) -> Option<usize> {
        self.hosts.binary_search_by_key(&name, |host| host.name).ok()
    }

    fn eligible(&self, requirements: &Requirements) -> Vec<usize> {
        let hosts = self.hosts.iter().enumerate();
        hosts
            .filter(|(_, host)| requirements.check(self.world, host.name, host.node).is_ok())
            .map(|(index, _)| index)
            .collect()
    }

    fn spread(&self, siblings: &[Sibling<'_>]) -> Spread {
        let mut spread =
            Spread { hosts: vec![Presence::default(); self.hosts.len()], zones: vec![0; self.zone_count] };
        for (index, sibling) in
            siblings.iter().filter_map(|sibling| Some((self.index_of(sibling.host)?, sibling)))
        {
            match sibling.replaced {
                Some(reservation) => spread.hosts[index].replaced += reservation,
                None => {
                    spread.hosts[index].current += 1;
                    spread.zones[self.hosts[index].zone] += 1;
                }
            }
        }
        spread
    }

    fn score(&self, index: usize, workload: &Workload<'_>, spread: &Spread) -> Score {
        let (host, presence, wanted) =
            (&self.hosts[index], spread.hosts[index], workload.requirements.reservation);
        let mut reserved = host.reserved;
        reserved -= presence.replaced;
        let lacks_room = filter::check_room(host.capacity.as_ref(), reserved, wanted).is_err();
        reserved += wanted;
        let memory = reserved.memory_bytes as f64 + reserved.instances as f64 * INSTANCE_BYTES;
        let share = (memory * host.scale[0])
            .max(reserved.cpu_millis as f64 * host.scale[1])
            .max(reserved.disk_bytes as f64 * host.scale[2]);
        // Volumes take their `size` at once. The disk may also have some that no instance reserves.
        let disk_percent = (wanted.disk_bytes as f64 * host.scale[2] * 100.0) as u32;
        Score {
            is_detached: host.is_detached,
            lacks_room,
            is_under_pressure: host.capacity.is_some_and(|now| {
                now.memory_used_percent.max(now.disk_used_percent.saturating_add(disk_percent))
                    >= PRESSURE_PERCENT
            }),
            affinity: workload.affinity.map_or(0, |rank| rank(host.name)),
            siblings_in_zone: spread.zones[host.zone],
            siblings_on_host: presence.current,
            dominant_share: (share * 1e6) as u32,
            instances: reserved.instances,
            replaced_on_host: presence.replaced.instances,
        }
    }
}
