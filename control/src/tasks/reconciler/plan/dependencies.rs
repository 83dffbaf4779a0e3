//! A service is replaced after its dependencies (decision 128). Otherwise its new instances are refused while a server is
//! between two programs, or connect to the program that is about to stop. Many then exit, which fails the deploy.

use super::turns::has_program;
use super::{Action, DesiredService, Situation, Target, stops_first};
use crate::state::store::objects::{Placement, PlacementState, VolumeSet};
use atoll_model::{AppName, OrgName, ServiceName};
use std::collections::{BTreeMap, BTreeSet};

/// The services of each app that are not at rest.
#[derive(Debug)]
pub(super) struct Dependencies<'a>(BTreeMap<(&'a OrgName, &'a AppName), Vec<Sibling<'a>>>);

type Sibling<'a> = (&'a DesiredService, &'a Target);

/// How sure it is that one service needs another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Dependency {
    /// It is in `depends_on`.
    Declared,
    /// It is a server that pauses.
    Assumed,
}

impl<'a> Dependencies<'a> {
    pub(super) fn new(services: &[&'a DesiredService]) -> Self {
        let mut apps = BTreeMap::<_, Vec<_>>::new();
        for (service, target) in services.iter().filter_map(|one| Some((*one, one.target.as_ref()?))) {
            apps.entry((&service.cluster.org, &service.cluster.app)).or_default().push((service, target));
        }
        Self(apps)
    }

    /// Removes the actions that begin to replace or to add a service, while one of its dependencies is being replaced. A replacement
    /// that has begun goes on.
    pub(super) fn postpone(
        &self,
        service: &DesiredService,
        situation: &Situation<'_>,
        actions: &mut Vec<Action>,
    ) {
        let begins =
            |action: &Action| matches!(action, Action::Place { .. } | Action::Drain { leaves_gap: true, .. });
        let siblings = self.0.get(&(&service.cluster.org, &service.cluster.app));
        if let Some((siblings, target)) = siblings.zip(service.target.as_ref())
            && actions.iter().any(begins)
            && running(service).all(|one| !target.is_run_by(one))
            && must_wait((service, target), siblings, situation)
        {
            actions.retain(|action| !begins(action));
        }
    }
}

fn running(service: &DesiredService) -> impl Iterator<Item = &Placement> {
    service.placed.iter().map(|placed| &placed.placement).filter(|one| one.state == PlacementState::Run)
}

fn must_wait((service, target): Sibling<'_>, siblings: &[Sibling<'_>], situation: &Situation<'_>) -> bool {
    let name = &service.cluster.service;
    // An assumption must not close a cycle, nor delay a repair.
    let is_client = !pauses((service, target))
        && siblings.iter().all(|(_, other)| !other.depends_on.contains(name))
        && running(service).all(|one| situation.memory.is_healthy(&one.instance));
    siblings.iter().copied().any(|(other, its)| {
        let dependency = match target.depends_on.contains(&other.cluster.service) {
            // The members of a cluster take turns instead.
            true if is_same_cluster(target, its) || needs(its, name, siblings) => return false,
            true => Dependency::Declared,
            false if is_client && pauses((other, its)) && (its.is_database || !target.has_volumes) => {
                Dependency::Assumed
            }
            false => return false,
        };
        let mut members =
            siblings.iter().filter(|(one, peer)| one.cluster == other.cluster || is_same_cluster(its, peer));
        is_being_replaced((other, its), situation)
            && !members.any(|member| is_stuck(*member, dependency, situation))
    })
}

fn is_same_cluster(one: &Target, other: &Target) -> bool {
    one.server_kind.is_some() && one.server_kind == other.server_kind
}

/// Whether a service depends on another, directly or not. Deploys of single services can leave a cycle.
fn needs(target: &Target, name: &ServiceName, siblings: &[Sibling<'_>]) -> bool {
    let (mut found, mut open) = (BTreeSet::new(), Vec::from_iter(&target.depends_on));
    while let Some(next) = open.pop() {
        if found.insert(next) {
            let named = siblings.iter().filter(|(one, _)| one.cluster.service == *next);
            open.extend(named.flat_map(|(_, its)| &its.depends_on));
        }
    }
    found.contains(name)
}

/// Whether it is a server whose program stops before the next one starts. A service that shares volumes does so only for
/// their sake, and is more often a client.
fn pauses((service, target): Sibling<'_>) -> bool {
    target.is_server && target.volume_host.is_none() && (target.is_database || stops_first(service))
}

/// Whether an old instance is left, or a new one starts. A replacement that can't go on, as for lack of a host, holds nobody up.
fn is_being_replaced((service, target): Sibling<'_>, situation: &Situation<'_>) -> bool {
    let can_be_replaced = |old: &Placement| {
        situation.can_start(service, &old.region)
            && !situation.lacks_engine(service, &old.region)
            && (old.volumes.is_none() || situation.hosts(&old.region).any(|host| *host == old.host))
    };
    let is_pending = |one: &Placement| match one.state {
        PlacementState::Run if target.is_run_by(one) => !situation.is_settled(one),
        PlacementState::Run => can_be_replaced(one),
        PlacementState::Drain => stops_first(service) && can_be_replaced(one),
    };
    let mut placements = service.placed.iter().map(|placed| &placed.placement);
    let lacks_owner = target.requirements.shares_volumes && target.volume_host.is_none();
    !lacks_owner
        && service.jobs.is_empty()
        && !service.volumes.iter().any(VolumeSet::is_switching)
        && placements.any(|one| situation.world.is_alive(&one.host) && is_pending(one))
}

/// Whether a new instance has exited or is late. It is late before its deadline, since it may need the change of a service
/// that waits for it.
fn is_stuck((service, target): Sibling<'_>, dependency: Dependency, situation: &Situation<'_>) -> bool {
    let deadline_ms = situation.timing.healthy_deadline_ms;
    running(service).filter(|one| target.is_run_by(one) && !situation.is_settled(one)).any(|new| {
        let has_exited =
            situation.world.instances.get(&new.instance).is_some_and(|seen| seen.facts.last_exit.is_some());
        let patience_ms = match dependency {
            Dependency::Assumed if has_program(new, situation) => deadline_ms / 3,
            Dependency::Assumed => deadline_ms,
            Dependency::Declared => deadline_ms.max(target.grace_ms) / 3 * 2,
        };
        // The drain of its predecessor has a limit of its own.
        let is_next = service.predecessors(new).any(|old| old.state == PlacementState::Drain);
        has_exited || (!is_next && situation.memory.waited_for(new, situation.now_ms) > patience_ms)
    })
}
