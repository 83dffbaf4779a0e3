//! Services with volumes: an instance runs where its data is.
//!
//! An old instance is replaced by a successor on the same volumes, one at a time. The successor is placed first, and the
//! old one drains only when the host has everything that the successor needs. The host's lock lets only one of them run
//! its program. If a host is away, its instances wait for it: elsewhere they would begin without their data.

use super::turns::Turn;
use super::{Action, DesiredService, InRegion, PlannedLoad, Situation, Target};
use crate::apps::volume_order;
use crate::state::store::objects::{Placement, PlacementState, VolumeSet};
use atoll_model::{NodeName, ObjectId, RegionName};
use atoll_wire::record::instance::Volumes;
use std::collections::BTreeSet;

/// Places instances on the hosts with free volumes, and on others only if there are fewer volumes than instances. Returns
/// whether there were any to place.
pub(super) fn place_with_data(
    (service, target): (&DesiredService, &Target),
    (region, want): (&RegionName, usize),
    situation: &Situation<'_>,
    load: &mut PlannedLoad<'_>,
    actions: &mut Vec<Action>,
) -> bool {
    let used: BTreeSet<&ObjectId> =
        placements(service).filter_map(|placement| placement.volumes.as_ref()).collect();
    let here: Vec<&VolumeSet> = service.volumes.iter().filter(|set| set.region == *region).collect();
    let free = here.iter().take(want).filter(|set| !used.contains(&set.id));
    // An old instance is replaced with its own volumes, and one whose volumes are replaced stops first.
    let surplus = service.surplus_volumes();
    let near = placements(service).filter(|placement| placement.region == *region);
    let running = BTreeSet::from_iter(near.filter_map(|placement| placement.volumes.as_ref()))
        .difference(&surplus)
        .count();
    let missing = want.saturating_sub(running);
    let mut hosts: Vec<(NodeName, Option<ObjectId>)> = Vec::new();
    for set in free.take(missing) {
        if situation.can_repair_on(&set.host) && service.lost_volumes.iter().all(|lost| lost.set != set.id) {
            hosts.push((set.host.clone(), Some(set.id.clone())));
        }
    }
    let without_data = want.saturating_sub(here.len().max(running));
    // A service's first volumes are made where its instance is, so that they can get that one's files.
    let previous = sole_instance_without_volumes(service, region).filter(|_| without_data == 1 && want == 1);
    match previous.filter(|old| situation.hosts_for(service, region).any(|host| *host == old.host)) {
        Some(old) => hosts.push((old.host.clone(), None)),
        None => hosts
            .extend(load.choose_hosts(service, region, without_data).into_iter().map(|host| (host, None))),
    }
    let has_placed = !hosts.is_empty();
    actions.extend(hosts.into_iter().map(|(host, volumes)| Action::Place {
        cluster: service.cluster.clone(),
        revision: target.revision.clone(),
        region: region.clone(),
        host,
        volumes,
    }));
    has_placed
}

fn sole_instance_without_volumes<'a>(
    service: &'a DesiredService,
    region: &RegionName,
) -> Option<&'a Placement> {
    let mut running =
        placements(service).filter(|one| one.region == *region && one.state == PlacementState::Run);
    running.next().filter(|only| only.volumes.is_none() && running.next().is_none())
}

impl InRegion<'_> {
    /// Stops instances on surplus volumes once the others serve. Those of a failed deploy stop at once: they would take
    /// writes that the service then lacks.
    pub(super) fn drain_surplus(
        &self,
        service: &DesiredService,
        want: usize,
        situation: &Situation<'_>,
        actions: &mut Vec<Action>,
    ) {
        let is_healthy = |placement: &Placement| situation.memory.is_healthy(&placement.instance);
        let may_stop = |placement: &Placement| match &service.target {
            _ if service.condemned.contains(&placement.revision) || !is_healthy(placement) => true,
            Some(target) if target.is_run_by(placement) => self.new.iter().any(|kept| is_healthy(kept)),
            _ => self.settled(situation) >= want && self.is_proven(service, situation),
        };
        let stopped = self.surplus.iter().filter(|placement| may_stop(placement));
        actions.extend(stopped.map(|placement| Action::drain(placement, "more than wanted")));
    }

    /// Whether an instance is taking over its volumes, or is down and so comes first.
    pub(super) fn has_pause(&self, service: &DesiredService, situation: &Situation<'_>) -> bool {
        self.down(situation).chain(self.handovers(service, situation)).next().is_some()
    }

    /// The old instances that are not healthy, on hosts that can replace them.
    pub(super) fn down(&self, situation: &Situation<'_>) -> impl Iterator<Item = &Placement> {
        self.old.iter().copied().filter(|old| {
            old.volumes.is_some()
                && !situation.memory.is_healthy(&old.instance)
                && situation.hosts(&old.region).any(|host| *host == old.host)
        })
    }

    /// The new instances that are taking over their volumes. One that is lost, or has long failed, holds up no other member.
    pub(super) fn handovers(
        &self,
        service: &DesiredService,
        situation: &Situation<'_>,
    ) -> impl Iterator<Item = &Placement> {
        let grace_ms = service.target.as_ref().map_or(0, |target| target.grace_ms);
        let deadline_ms = situation.timing.healthy_deadline_ms.saturating_add(grace_ms);
        let is_taking_over = move |new: &&Placement| {
            let Some(set) = service.volumes.iter().find(|set| Some(&set.id) == new.volumes.as_ref()) else {
                return false;
            };
            let is_recent = situation.now_ms.saturating_sub(set.used_ms.max(new.placed_ms)) <= deadline_ms;
            situation.world.is_alive(&new.host)
                && !situation.is_proven(service, new)
                && (is_recent
                    || situation.memory.is_healthy(&new.instance)
                    || service.predecessors(new).next().is_some())
        };
        self.new.iter().copied().filter(is_taking_over)
    }

    /// Stops old instances whose successors are prepared, and places the next successor once the new ones run. A healthy
    /// instance gets one only in its region's turn.
    pub(super) fn replace_with_data(
        &self,
        service: &DesiredService,
        want: usize,
        turn: Turn,
        situation: &Situation<'_>,
        actions: &mut Vec<Action>,
    ) {
        let Some(target) = &service.target else { return };
        let is_usable =
            |old: &Placement| service.volumes.iter().any(|set| Some(&set.id) == old.volumes.as_ref());
        let mut left = Vec::new();
        for old in self.old.iter().copied() {
            let is_waiting = |new: &Placement| {
                situation
                    .world
                    .instances
                    .get(&new.instance)
                    .is_some_and(|seen| seen.facts.volumes() == Volumes::Prepared)
            };
            match self
                .new
                .iter()
                .find(|new| share_volumes(new, old) || (may_adopt_files(new, old) && is_waiting(new)))
            {
                Some(new)
                    if situation.memory.is_prepared(
                        &new.instance,
                        situation.now_ms,
                        situation.timing.settle_ms,
                    ) =>
                {
                    actions.push(Action::drain(old, "a new instance takes its place, and its data"));
                }
                Some(_) => {}
                None if old.volumes.is_some() && !is_usable(old) => {
                    actions.push(Action::drain(old, "its volumes are replaced"))
                }
                None => left.push(old),
            }
        }
        // Those that have just ended make room for the next ones.
        let is_busy = self.draining > 0 || !self.over.is_empty() || left.len() < self.old.len();
        let new_ones_run = self.settled(situation) == self.new.len() && self.is_proven(service, situation);
        let may_go_on = !is_busy && (self.new.is_empty() || new_ones_run);
        if self.new.len() >= want {
            actions
                .extend(left.iter().filter(|_| may_go_on).map(|old| Action::drain(old, "more than wanted")));
            return;
        }
        let is_healthy = |placement: &Placement| situation.memory.is_healthy(&placement.instance);
        let has_failed = |old: &Placement| service.condemned.contains(&old.revision) && !is_healthy(old);
        // Where no instance can start, the old one stays.
        let can_start = |old: &Placement| {
            let is_repair = service.condemned.contains(&old.revision) && situation.can_repair_on(&old.host);
            is_usable(old) && (is_repair || situation.hosts(&old.region).any(|host| *host == old.host))
        };
        let candidates = left
            .into_iter()
            .filter(|old| can_start(old) && (may_go_on || has_failed(old)) && turn.admits(old, situation));
        // Unhealthy ones lose nothing by the pause.
        let next = candidates.min_by_key(|old| (situation.memory.health_rank(&old.instance), &old.volumes));
        actions.extend(next.map(|old| Action::Place {
            cluster: service.cluster.clone(),
            revision: target.revision.clone(),
            region: old.region.clone(),
            host: old.host.clone(),
            volumes: old.volumes.clone(),
        }));
    }
}

/// Notes the volumes that their hosts have created.
pub(super) fn confirmations(service: &DesiredService, situation: &Situation<'_>) -> Vec<Action> {
    let has_created = |placement: &&Placement| {
        let facts = situation.world.instances.get(&placement.instance).map(|seen| &seen.facts);
        // COMPAT(bc98f79): a host of version 0.1 says only that the program runs.
        let has_run =
            facts.is_some_and(|facts| facts.pid != 0) || situation.memory.is_healthy(&placement.instance);
        has_run || facts.is_some_and(|facts| matches!(facts.volumes(), Volumes::Prepared | Volumes::Mounted))
    };
    let created =
        placements(service).filter(|placement| has_new_volumes(service, placement)).filter(has_created);
    created.map(|placement| Action::ConfirmVolumes { placement: placement.clone() }).collect()
}

/// Whether no host has reported the instance's volumes yet.
pub(super) fn has_new_volumes(service: &DesiredService, placement: &Placement) -> bool {
    service.volumes.iter().any(|set| set.is_new && Some(&set.id) == placement.volumes.as_ref())
}

/// Whether a successor that still waits is not needed: it is of another revision by now, or its predecessor may stay.
pub(super) fn is_superseded(
    service: &DesiredService,
    placement: &Placement,
    situation: &Situation<'_>,
) -> bool {
    let is_wanted = |one: &Placement| service.target.as_ref().is_some_and(|target| target.is_run_by(one));
    let seen = situation.world.instances.get(&placement.instance);
    let is_mounted = seen.is_some_and(|seen| seen.facts.volumes() == Volumes::Mounted);
    let mut running = service.predecessors(placement).filter(|other| other.state == PlacementState::Run);
    running.any(|other| !is_wanted(placement) || is_wanted(other)) && !is_mounted
}

/// Whether the service has one instance in all, before and after the change, and keeps its volumes.
pub(super) fn is_single(service: &DesiredService, target: &Target) -> bool {
    let mut placed = placements(service);
    let is_one = placed.next().is_none_or(|first| {
        first.volumes.is_some()
            && target.regions.get(&first.region) == Some(&1)
            && placed.all(|other| share_volumes(first, other))
    });
    target.has_volumes && target.regions.values().sum::<u32>() == 1 && is_one
}

impl DesiredService {
    /// The volumes that are beyond the target's number of instances.
    pub(crate) fn surplus_volumes(&self) -> BTreeSet<&ObjectId> {
        let target = self.target.iter().filter(|target| target.has_volumes);
        target
            .flat_map(|target| volume_order::surplus(&self.volumes, &target.regions))
            .map(|set| &set.id)
            .collect()
    }

    /// The earlier instances that this one may wait for: for their volumes, or for their files.
    pub(crate) fn predecessors<'a>(
        &'a self,
        placement: &'a Placement,
    ) -> impl Iterator<Item = &'a Placement> {
        let candidates = if placement.volumes.is_some() { &self.placed[..] } else { &[] };
        let is_earlier = |other: &Placement| {
            (other.placed_ms, &other.instance) < (placement.placed_ms, &placement.instance)
        };
        let candidates = candidates.iter().map(|placed| &placed.placement);
        candidates.filter(move |other| {
            (share_volumes(placement, other) || may_adopt_files(placement, other)) && is_earlier(other)
        })
    }
}

fn placements(service: &DesiredService) -> impl Iterator<Item = &Placement> {
    service.placed.iter().map(|placed| &placed.placement)
}

/// Whether a host may give a new instance's volumes the files of an old one that has none.
fn may_adopt_files(new: &Placement, old: &Placement) -> bool {
    new.volumes.is_some() && old.volumes.is_none() && new.host == old.host
}

fn share_volumes(one: &Placement, other: &Placement) -> bool {
    one.volumes.is_some() && one.volumes == other.volumes
}
