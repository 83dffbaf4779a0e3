//! Finds the instances that the scheduler would now put elsewhere. The reconciler replaces them as in a restart, so each
//! serves until its successor does.

use super::fencing;
use crate::scheduler::{Load, Requirements, Scheduler, Sibling, Workload};
use crate::state::store::keys::{AppKey, DeployKey, RevisionKey};
use crate::state::store::objects::{App, Deploy, Placement, PlacementState, Revision, Service};
use crate::state::store::{Change, StoreError};
use crate::state::world::{InstanceState, World};
use atoll_model::{ClusterName, NodeName, ObjectId, ServiceSpec};
use std::collections::BTreeMap;

/// Maximum moves of a round. Their instances start at the same time, mostly on one new host.
pub(crate) const MOVES_MAX: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct Round {
    /// At most one for each service.
    pub moves: Vec<(Placement, NodeName)>,
    /// Services with a move of an earlier round. They count twice on the hosts, so nothing is planned meanwhile.
    pub pending: Vec<ClusterName>,
    /// Their instances that have yet to leave, each with the host of its service's newest instance.
    pub pending_moves: Vec<(Placement, NodeName)>,
}

pub(crate) fn plan(store: &Change<'_>, world: &World) -> Round {
    let (load, mut schedulers, mut round) = (Load::read(store, |_| true), BTreeMap::new(), Round::default());
    let serves = |one: &Placement| {
        world.hears_from(&one.host)
            && world.instances.get(&one.instance).is_some_and(|seen| seen.state == InstanceState::Healthy)
    };
    let has_data = |one: &Placement| {
        world.instances.get(&one.instance).is_some_and(|seen| !seen.facts.ephemeral_data.is_empty())
    };
    for service in store.list::<Service>("") {
        let Some(spec) = movable_spec(store, &service) else { continue };
        let mut placements = store.list::<Placement>(&format!("{}/", service.cluster));
        placements.retain(|one| one.state == PlacementState::Run);
        if let Some(leaving) = placements.iter().find(|one| one.restart == marker() && serves(one)) {
            let newest = placements.iter().max_by_key(|one| one.placed_ms).unwrap_or(leaving);
            round.pending_moves.push((leaving.clone(), newest.host.clone()));
            round.pending.push(service.cluster);
            continue;
        }
        if round.moves.len() == MOVES_MAX
            || placements.iter().any(has_data)
            || !placements.iter().all(|one| serves(one) && one.restart == service.restart)
        {
            continue;
        }
        let requirements = Requirements::of(&spec);
        round.moves.extend(placements.iter().find_map(|one| {
            let others = placements.iter().filter(|other| other.instance != one.instance);
            let siblings = &Vec::from_iter(others.map(|other| Sibling { host: &other.host, replaced: None }));
            let scheduler = schedulers
                .entry(one.region.clone())
                .or_insert_with(|| Scheduler::new(world, &load, |_, node| node.region == one.region));
            let target =
                scheduler.improve(Workload { siblings, ..Workload::new(&requirements) }, &one.host)?;
            Some((one.clone(), target.clone()))
        }));
    }
    round.moves.retain(|_| round.pending.is_empty());
    round
}

/// A `restart` that no service has, which makes an instance old.
fn marker() -> Option<ObjectId> {
    Some(ObjectId::from_parts(0, 0))
}

pub(crate) fn start(change: &mut Change<'_>, round: &Round) -> Result<(), StoreError> {
    round.moves.iter().try_for_each(|(one, _)| change.put(&Placement { restart: marker(), ..one.clone() }))
}

/// Lets the instances of pending moves stay. Their successors are then more than wanted.
pub(crate) fn cancel(change: &mut Change<'_>, round: &Round) -> Result<(), StoreError> {
    for cluster in &round.pending {
        let restart = change.get::<Service>(cluster).and_then(|service| service.restart);
        for one in
            change.list::<Placement>(&format!("{cluster}/")).into_iter().filter(|one| one.restart == marker())
        {
            change.put(&Placement { restart: restart.clone(), ..one })?;
        }
    }
    Ok(())
}

/// The specification of a service with one revision at rest, whose instances can be replaced without a pause.
fn movable_spec(store: &Change<'_>, service: &Service) -> Option<ServiceSpec> {
    let ClusterName { org, app, .. } = &service.cluster;
    let deploy = store.get::<Deploy>(DeployKey(org, &store.get::<App>(AppKey(org, app))?.deploy));
    let is_at_rest = deploy.is_none_or(|deploy| deploy.state.is_final())
        && service.release.is_none()
        && service.kept.is_empty();
    let spec = store.get::<Revision>(RevisionKey(&service.cluster, service.target.as_ref()?))?.spec;
    // A program that may complete would do its work a second time.
    let is_stateless = spec.mounted_volumes().next().is_none() && spec.restart.is_always();
    (is_at_rest && is_stateless && !fencing::stops_first(&spec)).then_some(spec)
}
