//! A server that stops before its successor starts refuses calls in between. New instances of the app's other services wait
//! for the end of that gap: many programs exit at their start if they are refused, which would fail the deploy.

use super::turns::has_program;
use super::{Action, DesiredService, Situation, stops_first};
use crate::state::store::objects::{Placement, PlacementState};
use atoll_model::{AppName, OrgName};
use std::collections::BTreeSet;

/// The apps in which a server has such a gap, or is about to.
#[derive(Debug)]
pub(super) struct Gaps<'a>(BTreeSet<(&'a OrgName, &'a AppName)>);

impl<'a> Gaps<'a> {
    pub(super) fn new(services: &[&'a DesiredService], situation: &Situation<'_>) -> Self {
        let with_gap = services.iter().filter(|service| has_gap(service, situation));
        Self(with_gap.map(|service| (&service.cluster.org, &service.cluster.app)).collect())
    }

    /// Removes the actions that begin to replace a healthy service. A repair, and a replacement that has begun, go on. So
    /// does a service with volumes: the server's new version may need its change, as that of a database's password.
    pub(super) fn postpone(
        &self,
        service: &DesiredService,
        situation: &Situation<'_>,
        actions: &mut Vec<Action>,
    ) {
        let is_in_app = self.0.contains(&(&service.cluster.org, &service.cluster.app));
        let Some(target) = service.target.as_ref().filter(|_| is_in_app && !leaves_gaps(service)) else {
            return;
        };
        if target.has_volumes {
            return;
        }
        let is_untouched =
            |one: &Placement| !target.is_run_by(one) && situation.memory.is_healthy(&one.instance);
        let placements = service.placed.iter().map(|placed| &placed.placement);
        let mut running = placements.filter(|one| one.state == PlacementState::Run).peekable();
        if running.peek().is_some() && running.all(is_untouched) {
            actions.retain(|action| {
                !matches!(action, Action::Place { .. } | Action::Drain { leaves_gap: true, .. })
            });
        }
    }
}

/// A service that shares volumes stops first only for their sake, and is more often a client than a server.
fn leaves_gaps(service: &DesiredService) -> bool {
    stops_first(service)
        && service.target.as_ref().is_some_and(|target| target.is_server && target.volume_host.is_none())
}

/// A gap that can't end for lack of a host holds nobody up. Nor does a new program that has exited, or has run for a third of
/// its deadline without health: it may need the new version of a service that waits for it.
fn has_gap(service: &DesiredService, situation: &Situation<'_>) -> bool {
    let Some(target) = service.target.as_ref().filter(|_| leaves_gaps(service)) else { return false };
    let (now_ms, deadline_ms) = (situation.now_ms, situation.timing.healthy_deadline_ms);
    let is_starting = |new: &Placement| {
        let has_exited =
            situation.world.instances.get(&new.instance).is_some_and(|seen| seen.facts.last_exit.is_some());
        let is_late = now_ms.saturating_sub(new.placed_ms) > deadline_ms
            || (has_program(new, situation) && situation.memory.waited_for(new, now_ms) > deadline_ms / 3);
        !situation.is_settled(new) && !has_exited && !is_late
    };
    let is_pending = |one: &Placement| match one.state == PlacementState::Run && target.is_run_by(one) {
        true => is_starting(one),
        false => situation.can_start(service, &one.region) && !situation.lacks_engine(service, &one.region),
    };
    let mut placements = service.placed.iter().map(|placed| &placed.placement);
    placements.any(|one| situation.world.is_alive(&one.host) && is_pending(one))
}
