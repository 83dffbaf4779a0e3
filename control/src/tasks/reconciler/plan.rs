//! Plans the next steps for every service and region.
//!
//! Replacement keeps capacity: at most one instance runs above the wanted count, and an old instance drains only after
//! a new one has settled. Before the first old one drains, a new one must have been healthy for some seconds. The same
//! rule covers a first deploy (no old instances, so all start at once), a scale-up, a rollback and the repair after a
//! host was lost.

mod data;
mod dependencies;
mod repair;
mod turns;

use super::memory::ObservationHistory;
use crate::apps::quorum::ServerKind;
use crate::config::Timing;
use crate::scheduler::{Load, Requirements, Reservation, Runtime, Scheduler, Sibling, Workload};
use crate::state::store::objects::{Job, LostVolumes, Placement, PlacementState, VolumeSet};
use crate::state::world::{InstanceState, NodeSeen, World};
use atoll_model::{ClusterName, NodeName, ObjectId, RegionName, RevisionId, Role, ServiceName};
use dependencies::Dependencies;
use repair::Repair;
use std::collections::{BTreeMap, BTreeSet};
use turns::{Turn, Turns};

/// A service, with its desired state and its placements.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DesiredService {
    pub cluster: ClusterName,
    /// What should run; `None`: nothing.
    pub target: Option<Target>,
    /// Revisions whose deploy failed. Their unhealthy instances are removed at once.
    pub condemned: BTreeSet<RevisionId>,
    /// Every placement of the service, whatever its revision.
    pub placed: Vec<PlacedInstance>,
    /// The service's usable volumes, in the order in which each region's instances get them.
    pub volumes: Vec<VolumeSet>,
    /// The volumes that await recovery. No instance gets them, since their data may be outdated.
    pub lost_volumes: Vec<LostVolumes>,
    /// The jobs that must end first: all of a service that is being removed, and the scheduled ones of a singleton.
    pub jobs: Vec<Job>,
}

/// The desired revision and instance counts of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    pub revision: RevisionId,
    /// Revisions whose instances count as well, because they run the same.
    pub alike: BTreeSet<RevisionId>,
    /// The last requested restart. Instances that were placed before it get replaced.
    pub restart: Option<ObjectId>,
    /// How long the first new instance must have been healthy, in ms; `None`: the platform's default.
    pub min_healthy_ms: Option<u64>,
    /// How long failed checks don't count after a start, in ms.
    pub grace_ms: u64,
    /// Whether old instances stop before new ones start.
    pub stops_first: bool,
    /// Whether it has a port and a network identity.
    pub is_server: bool,
    /// Whether it has volumes, and its port is not for HTTP.
    pub is_database: bool,
    /// The services of its app that are replaced before it.
    pub depends_on: Vec<ServiceName>,
    /// Whether instances have volumes, so that they run where their data is.
    pub has_volumes: bool,
    /// Whether the instances of all regions can form a cluster, so that only one with volumes may pause at a time.
    pub may_cluster: bool,
    /// It takes turns with the services of its app that have the same.
    pub server_kind: Option<ServerKind>,
    /// Whether one of its instances is [idle](crate::apps::quorum::is_idle).
    pub was_idle: bool,
    pub requirements: Requirements,
    /// The host of its shared volumes, once their owner has been placed.
    pub volume_host: Option<NodeName>,
    /// Wanted instances in each region.
    pub regions: BTreeMap<RegionName, u32>,
}

impl Target {
    /// Whether instances are containers.
    pub(crate) fn has_image(&self) -> bool {
        self.requirements.runtime == Runtime::Container
    }

    /// Whether an instance runs the desired revision and was placed after the last restart.
    #[must_use]
    pub(crate) fn is_run_by(&self, placement: &Placement) -> bool {
        let same = placement.revision == self.revision || self.alike.contains(&placement.revision);
        same && placement.restart == self.restart
    }
}

/// A placement, with the drain time of its revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PlacedInstance {
    pub placement: Placement,
    /// How long the instance may take to drain and to stop, in ms.
    pub drain_ms: u64,
    /// Empty once it drains.
    pub reservation: Reservation,
}

/// A change to the placements.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    /// Place a new instance.
    Place {
        cluster: ClusterName,
        revision: RevisionId,
        region: RegionName,
        host: NodeName,
        /// The volumes that it gets, perhaps from an instance that still runs; `None`: new ones, if it has any.
        volumes: Option<ObjectId>,
    },
    /// Note that the host of an instance has created its volumes. From now on they are never created again.
    ConfirmVolumes { placement: Placement },
    /// Drain an instance: it finishes its open requests.
    Drain {
        placement: Placement,
        /// The reason, for the log.
        why: &'static str,
        /// Whether the service has no instance from now on until the new ones serve.
        leaves_gap: bool,
    },
    /// Remove a placement whose instance has ended or must end.
    Remove {
        placement: Placement,
        /// The reason, for the log.
        why: &'static str,
    },
}

impl Action {
    /// Drains an instance whose requests others take.
    fn drain(placement: &Placement, why: &'static str) -> Self {
        Self::Drain { placement: placement.clone(), why, leaves_gap: false }
    }
}

/// Everything that a decision depends on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Situation<'a> {
    /// Nodes and instances, as gossip reports them.
    pub world: &'a World,
    /// What was observed over time.
    pub memory: &'a ObservationHistory,
    /// Nodes that were removed from the platform.
    pub removed_nodes: &'a BTreeSet<NodeName>,
    /// Nodes that an operator has drained: they get no new instances, and theirs move away.
    pub drained_nodes: &'a BTreeSet<NodeName>,
    /// Waits and deadlines.
    pub timing: &'a Timing,
    /// Current time, ms since 1970.
    pub now_ms: u64,
}

/// Plans the next steps for some services. `load` covers the placements of all services.
#[must_use]
pub(crate) fn plan<'a>(
    wanted: impl IntoIterator<Item = &'a DesiredService>,
    load: &Load,
    situation: &Situation<'_>,
) -> Vec<Action> {
    let mut load = PlannedLoad { now: load, situation: *situation, schedulers: BTreeMap::new() };
    let mut services = Vec::from_iter(wanted);
    services.sort_by_cached_key(|service| turns::rank(service, situation));
    let (mut turns, mut all) = (Turns::new(&services, situation), Vec::new());
    let dependencies = Dependencies::new(&services);
    for service in services {
        let mut actions = plan_service(service, turns.of(service), situation, &mut load);
        dependencies.postpone(service, situation, &mut actions);
        if actions.iter().any(|action| matches!(action, Action::Place { .. })) {
            turns.take(service, situation.now_ms);
        }
        all.extend(actions);
    }
    all
}

/// Whether a service is as wanted, so that it needs no look until something changes.
#[must_use]
pub(crate) fn is_at_rest(service: &DesiredService, situation: &Situation<'_>) -> bool {
    let Some(target) = &service.target else { return service.placed.is_empty() };
    let mut placed: BTreeMap<&RegionName, u32> = BTreeMap::new();
    let surplus = service.surplus_volumes();
    for PlacedInstance { placement, .. } in &service.placed {
        let stays = placement.state == PlacementState::Run
            && target.is_run_by(placement)
            && target.volume_host.as_ref().is_none_or(|host| *host == placement.host)
            && situation.is_settled(placement)
            && placement.volumes.as_ref().is_none_or(|id| !surplus.contains(id))
            && !data::has_new_volumes(service, placement)
            && situation.world.is_alive(&placement.host)
            && situation.memory.dead_for(&placement.host, situation.now_ms).is_none()
            && !situation.removed_nodes.contains(&placement.host)
            && !situation.drained_nodes.contains(&placement.host);
        if !stays {
            return false;
        }
        *placed.entry(&placement.region).or_default() += 1;
    }
    let wanted = target.regions.iter().filter(|(_, want)| **want > 0).map(|(region, want)| (region, *want));
    wanted.eq(placed)
}

fn plan_service(
    service: &DesiredService,
    mut turn: Turn,
    situation: &Situation<'_>,
    load: &mut PlannedLoad<'_>,
) -> Vec<Action> {
    if service.target.is_some() && service.volumes.iter().any(VolumeSet::is_switching) {
        return Vec::new();
    }
    let none = BTreeMap::new();
    let regions = service.target.as_ref().map_or(&none, |target| &target.regions);
    let all: BTreeSet<&RegionName> =
        regions.keys().chain(service.placed.iter().map(|placed| &placed.placement.region)).collect();
    let mut sorted: Vec<(&RegionName, u32, InRegion<'_>)> = all
        .into_iter()
        .map(|region| {
            let want = regions.get(region).copied().unwrap_or(0);
            (region, want, InRegion::sort(service, region, want, situation))
        })
        .collect();
    // A region is emptied only when the others can serve.
    let can_serve = |want: u32, here: &InRegion<'_>| {
        want == 0 || (here.settled(situation) >= want as usize && here.is_proven(service, situation))
    };
    let stops_first = stops_first(service);
    let may_leave = stops_first || sorted.iter().all(|(_, want, here)| can_serve(*want, here));
    // Of some programs, only one revision may run, in whatever region.
    let has_old = sorted.iter().any(|(_, want, here)| {
        !here.old.is_empty() || here.draining > 0 || (*want == 0 && !here.new.is_empty())
    });
    // After a restore in another region, the instance with the replaced data stops first, as it does within one.
    let is_relocating = service.volumes.iter().any(|set| set.restored_of.is_some())
        && sorted.iter().any(|(_, want, here)| *want == 0 && here.draining > 0);
    let must_wait = (stops_first && has_old) || is_relocating || !service.jobs.is_empty();
    // Without hosts for the new ones, the old ones stay.
    let has_hosts = regions.iter().all(|(region, want)| {
        *want == 0 || (situation.can_start(service, region) && !situation.lacks_engine(service, region))
    });
    let mut actions = data::confirmations(service, situation);
    let may_cluster = service.target.as_ref().is_some_and(|target| target.may_cluster);
    if may_cluster {
        sorted.sort_by_cached_key(|(_, _, here)| {
            here.down(situation)
                .map(|old| situation.memory.health_rank(&old.instance))
                .min()
                .unwrap_or(u64::MAX)
        });
    }
    let mut pausing = BTreeSet::from_iter(
        sorted
            .iter()
            .filter(|(_, _, here)| may_cluster && here.has_pause(service, situation))
            .map(|(region, ..)| *region),
    );
    for (region, want, here) in sorted {
        here.end_what_is_over(&mut actions);
        here.drain_surplus(service, want as usize, situation, &mut actions);
        if want == 0 {
            if may_leave {
                here.drain_all(&mut actions);
            }
            continue;
        }
        let has_volumes = service.target.as_ref().is_some_and(|target| target.has_volumes);
        let has_placed = match service.target.as_ref().filter(|_| !must_wait) {
            Some(target) if has_volumes => {
                let region = (region, want as usize);
                data::place_with_data((service, target), region, situation, load, &mut actions)
            }
            Some(target) => {
                here.place(service, target, region, want as usize, situation, load, &mut actions);
                false
            }
            None => false,
        };
        if has_volumes && !stops_first {
            let is_due = turn.is_due && pausing.iter().all(|other| *other == region);
            let (own_turn, count) = (Turn { is_due, ..turn }, actions.len());
            if !has_placed {
                here.replace_with_data(service, want as usize, own_turn, situation, &mut actions);
            }
            if may_cluster && (has_placed || actions.len() > count) {
                pausing.insert(region);
                turn.pauses.add_handover(situation.now_ms, situation.now_ms);
            }
        } else if stops_first {
            if has_hosts {
                here.stop_old(&mut actions);
            }
        } else {
            here.drain_old(service, want as usize, situation, &mut actions);
        }
        here.drain_excess(want as usize, situation, &mut actions);
    }
    actions
}

/// Whether old instances stop before new ones are placed. A single instance with volumes needs no such rule: its host
/// starts the next program only when the previous one has ended.
pub(super) fn stops_first(service: &DesiredService) -> bool {
    service.target.as_ref().is_some_and(|target| target.stops_first && !data::is_single(service, target))
}

/// A service's placements in one region.
#[derive(Debug, Default)]
struct InRegion<'a> {
    new: Vec<&'a Placement>,
    old: Vec<&'a Placement>,
    /// Instances on surplus volumes, of any revision. They get no successor.
    surplus: Vec<&'a Placement>,
    draining: usize,
    /// Instances that wait for volumes, and are not wanted any more. They count as draining.
    superseded: Vec<&'a Placement>,
    over: Vec<(&'a Placement, &'static str)>,
}

impl<'a> InRegion<'a> {
    fn sort(service: &'a DesiredService, region: &RegionName, want: u32, situation: &Situation<'_>) -> Self {
        let (mut here, mut lost) = (Self::default(), Vec::new());
        let target = service.target.as_ref();
        let stops_first = stops_first(service);
        let has_volumes = want > 0 && target.is_some_and(|target| target.has_volumes);
        let surplus = service.surplus_volumes();
        for placed in service.placed.iter().filter(|placed| placed.placement.region == *region) {
            let placement = &placed.placement;
            let healthy = situation.memory.is_healthy(&placement.instance);
            // Its sidecar may hold requests, which its successor can still serve.
            let hands_over = has_volumes && placement.volumes.is_some();
            let is_of_target = target.is_some_and(|target| target.is_run_by(placement));
            let repair = situation.repair(service, placement, want);
            if repair == Repair::Remove {
                here.over.push((placement, "its host is gone"));
            } else if repair == Repair::Replace {
                lost.push((placement, "its host is gone, and its replacement serves"));
            } else if placement.state == PlacementState::Drain {
                match situation.drained(service, placed).filter(|_| !situation.is_fenced(service, placement))
                {
                    Some(why) => here.over.push((placement, why)),
                    None => here.draining += 1,
                }
            } else if data::is_superseded(service, placement, situation) {
                here.superseded.push(placement);
                here.draining += 1;
            } else if service.condemned.contains(&placement.revision)
                && !healthy
                && !stops_first
                && !hands_over
            {
                here.over.push((placement, "its deploy failed"));
            } else if placement.volumes.as_ref().is_some_and(|id| surplus.contains(id))
                && (want > 0 || service.condemned.contains(&placement.revision))
                && (is_of_target || !stops_first)
            {
                here.surplus.push(placement);
            } else if is_of_target && !situation.moves(service, placement) {
                here.new.push(placement);
            } else {
                here.old.push(placement);
            }
        }
        // Control can't tell which of the lost instances still serve, so all stay until none is needed.
        if here.new.iter().filter(|placement| situation.can_replace(placement)).count() >= want as usize {
            here.over.extend(lost.into_iter().filter(|(placement, _)| situation.has_lost_streams(placement)));
        }
        here
    }

    fn settled(&self, situation: &Situation<'_>) -> usize {
        self.new.iter().filter(|placement| situation.is_settled(placement)).count()
    }

    fn is_proven(&self, service: &DesiredService, situation: &Situation<'_>) -> bool {
        self.new.iter().any(|placement| situation.is_proven(service, placement))
    }

    fn end_what_is_over(&self, actions: &mut Vec<Action>) {
        actions.extend(
            self.over.iter().map(|(placement, why)| Action::Remove { placement: (*placement).clone(), why }),
        );
        let why = "it will not take over the volumes";
        actions.extend(self.superseded.iter().map(|placement| Action::drain(placement, why)));
    }

    fn drain_all(&self, actions: &mut Vec<Action>) {
        for placement in self.new.iter().chain(&self.old) {
            actions.push(Action::drain(placement, "not wanted in this region"));
        }
    }

    #[expect(clippy::too_many_arguments, reason = "one decision, all of whose inputs are named")]
    fn place(
        &self,
        service: &DesiredService,
        target: &Target,
        region: &RegionName,
        want: usize,
        situation: &Situation<'_>,
        load: &mut PlannedLoad<'_>,
        actions: &mut Vec<Action>,
    ) {
        let missing = want.saturating_sub(self.new.len());
        // Draining instances still hold resources but can't serve: together they count as one at most.
        let running = self.new.len() + self.old.len() + self.draining.min(1);
        // If more old instances run than are wanted now, the replacement starts with one extra instance.
        let in_use = self.new.is_empty() || self.is_proven(service, situation);
        let begins = self.draining == 0 && self.settled(situation) == self.new.len() && in_use;
        let room = (want + 1).saturating_sub(running).max(usize::from(begins));
        for host in load.choose_hosts(service, region, missing.min(room)) {
            actions.push(Action::Place {
                cluster: service.cluster.clone(),
                revision: target.revision.clone(),
                region: region.clone(),
                host,
                volumes: None,
            });
        }
    }

    fn stop_old(&self, actions: &mut Vec<Action>) {
        let why = "it stops before the new ones start";
        let stop = |old: &&Placement| Action::Drain { placement: (*old).clone(), why, leaves_gap: true };
        actions.extend(self.old.iter().map(stop));
    }

    fn drain_old(
        &self,
        service: &DesiredService,
        want: usize,
        situation: &Situation<'_>,
        actions: &mut Vec<Action>,
    ) {
        let settled = self.settled(situation);
        let serves = |placement: &&Placement| situation.memory.is_healthy(&placement.instance);
        if settled == 0 || (self.old.iter().any(serves) && !self.is_proven(service, situation)) {
            return;
        }
        let drain = |placement: &Placement| {
            let moves =
                situation.moves(service, placement) && situation.drained_nodes.contains(&placement.host);
            let why = if moves { "its host is drained" } else { "a new instance takes its place" };
            Action::drain(placement, why)
        };
        if settled >= want {
            actions.extend(self.old.iter().map(|placement| drain(placement)));
            return;
        }
        if self.draining > 0 {
            return;
        }
        let (healthy, unhealthy): (Vec<_>, Vec<_>) =
            self.old.iter().copied().partition(|placement| situation.memory.is_healthy(&placement.instance));
        let next = unhealthy.first().or_else(|| healthy.first().filter(|_| settled + healthy.len() > want));
        if let Some(placement) = next {
            actions.push(drain(placement));
        }
    }

    /// Drains new instances above the wanted count: after a scale-down, or when a lost host came back.
    fn drain_excess(&self, want: usize, situation: &Situation<'_>, actions: &mut Vec<Action>) {
        let excess = self.new.len().saturating_sub(want);
        let mut candidates = self.new.clone();
        // Unhealthy first, then the youngest.
        candidates.sort_by_key(|placement| {
            (situation.memory.is_healthy(&placement.instance), std::cmp::Reverse(placement.placed_ms))
        });
        let kept = candidates.split_off(excess);
        let is_returning =
            |placement: &&Placement| situation.memory.is_returning(&placement.host, situation.now_ms);
        // The last report of a host that has just returned may be from before its reboot.
        if kept.iter().any(is_returning) {
            return;
        }
        // An instance that control does not hear from may be the only one that serves.
        let may_serve =
            |placement: &&Placement| is_returning(placement) || !situation.world.is_alive(&placement.host);
        if candidates.iter().any(may_serve) && !kept.iter().all(|placement| situation.can_replace(placement))
        {
            return;
        }
        for placement in candidates {
            actions.push(Action::drain(placement, "more than wanted"));
        }
    }
}

impl<'a> Situation<'a> {
    fn accepts(&self, region: &RegionName, name: &NodeName, node: &NodeSeen) -> bool {
        node.region == *region
            && node.takes_instances()
            && !self.removed_nodes.contains(name)
            && !self.drained_nodes.contains(name)
    }

    /// Hosts of a region that accept instances.
    pub(super) fn hosts(&self, region: &RegionName) -> impl Iterator<Item = &NodeName> {
        self.world
            .nodes
            .iter()
            .filter(move |(name, node)| self.accepts(region, name, node))
            .map(|(name, _)| name)
    }

    pub(super) fn scheduler(&self, region: &RegionName, load: &Load) -> Scheduler<'a> {
        Scheduler::new(self.world, load, |name, node| self.accepts(region, name, node))
    }

    /// Hosts of a region that accept instances, and meet the service's requirements.
    pub(super) fn hosts_for(
        &self,
        service: &DesiredService,
        region: &RegionName,
    ) -> impl Iterator<Item = &NodeName> {
        let volume_host = service.target.as_ref().and_then(|target| target.volume_host.as_ref());
        let pinned = volume_host.and_then(|host| self.world.nodes.get_key_value(host));
        let pinned = pinned
            .filter(|(host, node)| node.region == *region && self.can_repair_on(host))
            .map(|(host, _)| host);
        self.hosts(region).filter(move |_| volume_host.is_none()).chain(pinned).filter(move |host| {
            service
                .target
                .iter()
                .all(|target| target.requirements.check(self.world, host, &self.world.nodes[*host]).is_ok())
        })
    }

    /// Whether a region has a host for the service that can also fetch its secrets and files.
    pub(super) fn can_start(&self, service: &DesiredService, region: &RegionName) -> bool {
        self.hosts_for(service, region).any(|host| !self.world.detached.contains(host))
    }

    /// Whether a container could only go to hosts without an engine, which would report why.
    pub(super) fn lacks_engine(&self, service: &DesiredService, region: &RegionName) -> bool {
        service.target.as_ref().is_some_and(Target::has_image)
            && self.hosts_for(service, region).all(|host| self.world.lacks_engine(host))
    }

    /// Whether a missing or failed instance can be replaced on the host that has its volumes. A drain does not prevent
    /// that, since the instance has no other place.
    pub(super) fn can_repair_on(&self, host: &NodeName) -> bool {
        let is_open = |seen: &NodeSeen| match self.drained_nodes.contains(host) {
            true => seen.serves(Role::Host),
            false => seen.takes_instances(),
        };
        self.world.nodes.get(host).is_some_and(is_open) && !self.removed_nodes.contains(host)
    }

    /// Live hosts of a region that an operator has drained.
    pub(super) fn drained_hosts(&self, region: &RegionName) -> impl Iterator<Item = &NodeName> {
        let here = move |(name, seen): &(&NodeName, &NodeSeen)| {
            seen.region == *region
                && seen.alive
                && seen.roles.has(Role::Host)
                && self.drained_nodes.contains(*name)
        };
        self.world.nodes.iter().filter(here).map(|(name, _)| name)
    }

    /// Whether a placement should move: its shared volumes have, or its host is drained and the region has another.
    fn moves(&self, service: &DesiredService, placement: &Placement) -> bool {
        if let Some(host) = service.target.as_ref().and_then(|target| target.volume_host.as_ref()) {
            return *host != placement.host;
        }
        let can_move =
            placement.volumes.is_none() && self.hosts_for(service, &placement.region).next().is_some();
        can_move && self.drained_nodes.contains(&placement.host)
    }

    fn is_settled(&self, placement: &Placement) -> bool {
        self.memory.is_settled(&placement.instance, self.now_ms, self.timing.settle_ms)
    }

    /// Whether an instance has stayed healthy long enough to rule out an exit soon after its start. The first one of a
    /// region proves this for the others, which run the same.
    pub(super) fn is_proven(&self, service: &DesiredService, placement: &Placement) -> bool {
        let own = service.target.as_ref().and_then(|target| target.min_healthy_ms);
        let least_ms = own.unwrap_or(self.timing.min_healthy_ms);
        self.memory.is_settled(&placement.instance, self.now_ms, least_ms.max(self.timing.settle_ms))
    }

    /// Returns why a draining placement may be removed; `None` if it must stay.
    fn drained(&self, service: &DesiredService, placed: &PlacedInstance) -> Option<&'static str> {
        let placement = &placed.placement;
        let age = self.drain_age(service, placement);
        match self.world.instances.get(&placement.instance).map(|seen| seen.state) {
            Some(InstanceState::Stopped) => Some("it has stopped"),
            // The host does not know the instance (any more), and has had time to report it.
            None if age >= self.timing.settle_ms.saturating_mul(2) => Some("its host does not run it"),
            _ if age > placed.drain_ms.saturating_add(self.timing.drain_grace_ms) => {
                Some("it did not stop in time")
            }
            _ => None,
        }
    }
}

/// Counts every placement of these services.
#[cfg(test)]
pub(crate) fn load_of<'a>(wanted: impl IntoIterator<Item = &'a DesiredService>) -> Load {
    let mut load = Load::default();
    for placed in wanted.into_iter().flat_map(|service| &service.placed) {
        load.add(&placed.placement.cluster, &placed.placement.host, placed.reservation);
    }
    load
}

/// The load after the planned placements. A region gets its scheduler when it first needs one.
#[derive(Debug)]
struct PlannedLoad<'a> {
    now: &'a Load,
    situation: Situation<'a>,
    schedulers: BTreeMap<RegionName, Scheduler<'a>>,
}

impl PlannedLoad<'_> {
    /// Chooses the hosts for new instances, and counts the instances there.
    fn choose_hosts(&mut self, service: &DesiredService, region: &RegionName, count: usize) -> Vec<NodeName> {
        let Some(target) = service.target.as_ref().filter(|_| count > 0) else { return Vec::new() };
        if target.requirements.shares_volumes {
            let host = self.situation.hosts_for(service, region).find(|_| target.volume_host.is_some());
            return host.map(|host| vec![host.clone(); count]).unwrap_or_default();
        }
        let siblings =
            Vec::from_iter(service.placed.iter().map(|PlacedInstance { placement, reservation, .. }| {
                // One with volumes gets a successor on its host.
                let stays = placement.state == PlacementState::Run
                    && (target.is_run_by(placement) || placement.volumes.is_some());
                Sibling { host: &placement.host, replaced: (!stays).then_some(*reservation) }
            }));
        let scheduler = self
            .schedulers
            .entry(region.clone())
            .or_insert_with(|| self.situation.scheduler(region, self.now));
        let workload = Workload { siblings: &siblings, ..Workload::new(&target.requirements) };
        scheduler.assign(workload).take(count).map(|assignment| assignment.host.clone()).collect()
    }
}
