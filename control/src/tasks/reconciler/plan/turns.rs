//! Services that may be the members of one cluster, such as `rabbit1` to `rabbit3`, take turns at a deploy or a restart.
//! Together they would lose their quorum, and RabbitMQ may not start again after that.

use super::{DesiredService, InRegion, Situation};
use crate::apps::quorum::ServerKind;
use crate::state::store::objects::{Placement, VolumeSet};
use atoll_model::{AppName, ClusterName, OrgName};
use std::collections::BTreeMap;

type GroupKey<'a> = (&'a OrgName, &'a AppName, &'a ServerKind);

/// The members of each group that are replacing an instance.
#[derive(Debug, Default)]
pub(super) struct Turns<'a>(BTreeMap<GroupKey<'a>, Group<'a>>);

#[derive(Debug, Default)]
struct Group<'a> {
    holders: Vec<&'a ClusterName>,
    pauses: Pauses,
}

/// The members of a group that don't run now.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Pauses {
    /// The start of the earliest unfinished handover, and the latest start of a program in one.
    handovers_ms: Option<(u64, u64)>,
    /// Whether a member that is to be replaced has no program.
    has_crash: bool,
}

impl Pauses {
    /// `started_ms` is the present time for a program that has not started.
    pub(super) fn add_handover(&mut self, placed_ms: u64, started_ms: u64) {
        let (first_ms, last_ms) = self.handovers_ms.unwrap_or((placed_ms, started_ms));
        self.handovers_ms = Some((first_ms.min(placed_ms), last_ms.max(started_ms)));
    }
}

/// What one service may replace now.
#[derive(Debug, Clone, Copy)]
pub(super) struct Turn {
    /// Whether no other member is down or being replaced.
    pub is_due: bool,
    pub pauses: Pauses,
}

impl Turn {
    /// An instance without a program loses nothing by its pause. One that only fails its checks may serve all the same, or
    /// be the last to have the data. If it has failed them since before the handovers, their new instances may need its
    /// successor for a quorum, so it waits for them only until they have run for a third of their deadline.
    pub(super) fn admits(self, old: &Placement, situation: &Situation<'_>) -> bool {
        if self.is_due || situation.memory.is_healthy(&old.instance) {
            return self.is_due;
        }
        let has_waited = |(first_ms, last_ms): (u64, u64)| {
            !situation.memory.has_lost_health_after(&old.instance, first_ms)
                && situation.now_ms.saturating_sub(last_ms) >= situation.timing.healthy_deadline_ms / 3
        };
        !has_program(old, situation) || self.pauses.handovers_ms.map_or(!self.pauses.has_crash, has_waited)
    }
}

pub(super) fn has_program(placement: &Placement, situation: &Situation<'_>) -> bool {
    situation.world.instances.get(&placement.instance).is_some_and(|seen| seen.facts.pid != 0)
}

impl<'a> Turns<'a> {
    /// Services that are at rest replace nothing, and may be missing.
    pub(super) fn new(services: &[&'a DesiredService], situation: &Situation<'_>) -> Self {
        let mut turns = Self::default();
        for (service, key) in services.iter().filter_map(|service| Some((*service, group_of(service)?))) {
            if service.volumes.iter().any(VolumeSet::is_switching) {
                turns.take(service, situation.now_ms);
            }
            for (region, want) in service.target.iter().flat_map(|target| &target.regions) {
                let here = InRegion::sort(service, region, *want, situation);
                if here.has_pause(service, situation) {
                    let group = turns.0.entry(key).or_default();
                    group.holders.push(&service.cluster);
                    group.pauses.has_crash |= here.down(situation).any(|old| !has_program(old, situation));
                    for new in here.handovers(service, situation) {
                        let age_ms = if has_program(new, situation) {
                            situation.memory.waited_for(new, situation.now_ms)
                        } else {
                            0
                        };
                        group.pauses.add_handover(new.placed_ms, situation.now_ms.saturating_sub(age_ms));
                    }
                }
            }
        }
        turns
    }

    pub(super) fn of(&self, service: &'a DesiredService) -> Turn {
        let group = group_of(service).and_then(|key| self.0.get(&key));
        Turn {
            is_due: group.is_none_or(|group| group.holders.iter().all(|holder| **holder == service.cluster)),
            pauses: group.map(|group| group.pauses).unwrap_or_default(),
        }
    }

    pub(super) fn take(&mut self, service: &'a DesiredService, now_ms: u64) {
        if let Some(key) = group_of(service) {
            let group = self.0.entry(key).or_default();
            group.holders.push(&service.cluster);
            group.pauses.add_handover(now_ms, now_ms);
        }
    }
}

/// The order in which services get their turns. An idle member is healthy, but its pause costs nothing. The member that has
/// failed first may be why the others fail.
pub(super) fn rank(service: &DesiredService, situation: &Situation<'_>) -> (bool, u64) {
    let Some(target) = service.target.as_ref().filter(|_| group_of(service).is_some()) else {
        return (true, u64::MAX);
    };
    let old = service.placed.iter().map(|placed| &placed.placement).filter(|one| !target.is_run_by(one));
    let health = old.map(|one| situation.memory.health_rank(&one.instance)).min();
    (!target.was_idle, health.unwrap_or(u64::MAX))
}

/// The strategy `immediate` is for members whose old and new revisions can't work together.
fn group_of(service: &DesiredService) -> Option<GroupKey<'_>> {
    let kind = service.target.as_ref().filter(|target| !target.stops_first)?.server_kind.as_ref()?;
    Some((&service.cluster.org, &service.cluster.app, kind))
}
