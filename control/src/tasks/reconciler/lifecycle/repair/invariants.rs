//! The promises of decision 100. They are checked against what really runs, not against what control believes.

use super::region::{Region, TICK_MS};
use super::{App, POOL, apps};
use crate::state::store::objects::{Placement, PlacementState};
use crate::tasks::reconciler::plan::Action;
use atoll_wire::record::instance::State;
use std::collections::{BTreeMap, BTreeSet};

/// How long control may take to learn that an instance has ended with its machine.
const DETECTION_MS: u64 = 10_000;
const EVICTION_INTERVAL_MS: u64 = 10_000;

#[derive(Default)]
pub(super) struct Invariants {
    /// When each instance was last healthy.
    healthy_ms: BTreeMap<String, u64>,
    /// When the last instance of [`POOL`] was placed.
    placed_ms: Option<u64>,
}

impl Invariants {
    /// Checks a tick, in which the reconciler took these actions.
    pub(super) fn check(&mut self, region: &Region, actions: &[Action]) -> Result<(), String> {
        let healthy = region.instances().filter(|one| one.facts.state() == State::Healthy);
        self.healthy_ms.extend(healthy.map(|one| (one.placement.instance.clone(), region.now_ms())));
        for app in apps(region) {
            if app.is_exclusive() {
                check_one_copy(region, &app, !actions.is_empty())?;
            } else {
                self.check_replacements(region, &app, actions)?;
            }
        }
        self.check_eviction_rate(region, actions)
    }

    fn check_replacements(&self, region: &Region, app: &App, actions: &[Action]) -> Result<(), String> {
        let was_healthy = |placement: &Placement, within_ms: u64| {
            let last_ms = self.healthy_ms.get(placement.instance.as_str());
            placement.state == PlacementState::Run
                && last_ms.is_some_and(|ms| region.now_ms() - ms <= within_ms)
        };
        for action in actions {
            let (Action::Drain { placement, why, .. } | Action::Remove { placement, why }) = action else {
                continue;
            };
            // The revision of a failed deploy must go, whatever else serves.
            if placement.cluster.app.as_str() != app.name
                || !was_healthy(placement, 0)
                || *why == "its deploy failed"
            {
                continue;
            }
            let serving =
                placements(region, app.name).iter().filter(|other| was_healthy(other, DETECTION_MS)).count();
            if serving < app.count {
                return Err(format!(
                    "a healthy instance of {} is stopped without a replacement: {why}",
                    app.name
                ));
            }
        }
        Ok(())
    }

    /// Nobody deploys [`POOL`] again, so each later instance replaces one of an evicted host.
    fn check_eviction_rate(&mut self, region: &Region, actions: &[Action]) -> Result<(), String> {
        let is_new = |action: &&Action| matches!(action, Action::Place { cluster, .. } if cluster.app.as_str() == POOL);
        let (count, now_ms) = (actions.iter().filter(is_new).count(), region.now_ms());
        if count == 0 {
            return Ok(());
        }
        let Some(last_ms) = self.placed_ms.replace(now_ms) else { return Ok(()) };
        let mut lost: BTreeMap<_, usize> = BTreeMap::new();
        let removed = actions.iter().filter_map(|action| match action {
            Action::Remove { placement, .. } if placement.cluster.app.as_str() == POOL => Some(placement),
            _ => None,
        });
        for Placement { host, .. } in placements(region, POOL).iter().chain(removed) {
            *lost.entry(host.clone()).or_default() += usize::from(!region.world.is_alive(host));
        }
        // Control's clock gains a millisecond with each write, which can make up a tick.
        if now_ms - last_ms + TICK_MS < EVICTION_INTERVAL_MS || Some(count) > lost.into_values().max() {
            return Err(format!(
                "hosts are evicted too fast: {count} instances, {} ms after others",
                now_ms - last_ms
            ));
        }
        Ok(())
    }
}

fn placements(region: &Region, app: &str) -> Vec<Placement> {
    region.control.store.list(&format!("default/{app}/"))
}

fn check_one_copy(region: &Region, app: &App, has_changed: bool) -> Result<(), String> {
    let cluster = format!("default/{}/main", app.name);
    if region.instances().filter(|one| one.placement.cluster == cluster && one.is_running()).count() > 1 {
        return Err(format!("{} runs twice", app.name));
    }
    // A successor may wait beside its predecessor, for the lock of the same volumes.
    let place = |one: &Placement| (one.host.clone(), one.volumes.clone().ok_or_else(|| one.instance.clone()));
    if has_changed && placements(region, app.name).iter().map(place).collect::<BTreeSet<_>>().len() > 1 {
        return Err(format!("{} is placed twice", app.name));
    }
    Ok(())
}

/// Checks that control knows which hosts are on, and that these run what is wanted and nothing else.
pub(super) fn check_convergence(region: &Region) -> Result<(), String> {
    let hosts = region.machines.iter().enumerate().filter(|(_, machine)| machine.is_host);
    let is_on: BTreeMap<_, _> =
        hosts.map(|(node, machine)| (region.gossip.name(node), !machine.host.is_down)).collect();
    if let Some((host, _)) = is_on.iter().find(|(host, is_on)| region.world.is_alive(host) != **is_on) {
        return Err(format!("control is wrong about whether {host} is alive"));
    }
    if !region.control.view.desired.deploys.is_empty() {
        return Err("a deploy does not end".to_owned());
    }
    for app in apps(region) {
        let placed = placements(region, app.name);
        let is_stranded = placed.iter().any(|one| !is_on[&one.host]);
        if (app.is_exclusive() && is_stranded) || !is_on.values().any(|is_on| *is_on) {
            continue;
        }
        let cluster = format!("default/{}/main", app.name);
        let own = region.instances().filter(|one| one.placement.cluster == cluster);
        let states: Vec<State> = own.map(|one| one.facts.state()).collect();
        if placed.len() != app.count || states != vec![State::Healthy; app.count] {
            return Err(format!(
                "{} has {} placements, and its instances are {states:?}",
                app.name,
                placed.len()
            ));
        }
    }
    Ok(())
}
