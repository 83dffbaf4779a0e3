//! Services that may be the members of one cluster, such as `rabbit1` to `rabbit3`, take turns at a deploy or a restart.
//! Together they would lose their quorum, and RabbitMQ may not start again after that.

use super::{DesiredService, InRegion, Situation};
use crate::apps::quorum::ServerKind;
use crate::state::store::objects::Placement;
use atoll_model::{AppName, ClusterName, OrgName};
use std::collections::BTreeMap;

type GroupKey<'a> = (&'a OrgName, &'a AppName, &'a ServerKind);

/// The members of each group that are replacing an instance.
#[derive(Debug, Default)]
pub(super) struct Turns<'a>(BTreeMap<GroupKey<'a>, Group<'a>>);

#[derive(Debug, Default)]
struct Group<'a> {
    holders: Vec<&'a ClusterName>,
    handover_start_ms: Option<u64>,
}

/// What one service may replace now.
#[derive(Debug, Clone, Copy)]
pub(super) struct Turn {
    /// Whether no other member is down or being replaced.
    pub is_due: bool,
    /// The start of the group's first handover that has not ended.
    pub handover_start_ms: Option<u64>,
}

impl Turn {
    /// An unhealthy instance loses nothing by its pause, so it needs no turn. But one that was healthy when another member's
    /// handover began may only lack its quorum, and be the last to have the data.
    pub(super) fn admits(self, old: &Placement, situation: &Situation<'_>) -> bool {
        let (memory, id) = (situation.memory, &old.instance);
        let was_healthy =
            self.handover_start_ms.is_some_and(|start_ms| memory.has_lost_health_after(id, start_ms));
        self.is_due || !(memory.is_healthy(id) || was_healthy)
    }
}

impl<'a> Turns<'a> {
    /// Services that are at rest replace nothing, and may be missing.
    pub(super) fn new(services: &[&'a DesiredService], situation: &Situation<'_>) -> Self {
        let mut turns = Self::default();
        for (service, key) in services.iter().filter_map(|service| Some((*service, group_of(service)?))) {
            for (region, want) in service.target.iter().flat_map(|target| &target.regions) {
                let here = InRegion::sort(service, region, *want, situation);
                if here.has_pause(service, situation) {
                    let group = turns.0.entry(key).or_default();
                    group.holders.push(&service.cluster);
                    let starts = [group.handover_start_ms, here.handover_start_ms(service, situation)];
                    group.handover_start_ms = starts.into_iter().flatten().min();
                }
            }
        }
        turns
    }

    pub(super) fn of(&self, service: &'a DesiredService) -> Turn {
        let group = group_of(service).and_then(|key| self.0.get(&key));
        Turn {
            is_due: group.is_none_or(|group| group.holders.iter().all(|holder| **holder == service.cluster)),
            handover_start_ms: group.and_then(|group| group.handover_start_ms),
        }
    }

    pub(super) fn take(&mut self, service: &'a DesiredService) {
        if let Some(key) = group_of(service) {
            self.0.entry(key).or_default().holders.push(&service.cluster);
        }
    }
}

/// The strategy `immediate` is for members whose old and new revisions can't work together.
fn group_of(service: &DesiredService) -> Option<GroupKey<'_>> {
    let kind = service.target.as_ref().filter(|target| !target.stops_first)?.server_kind.as_ref()?;
    Some((&service.cluster.org, &service.cluster.app, kind))
}
