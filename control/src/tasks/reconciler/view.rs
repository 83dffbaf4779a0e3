//! The reconciler's view of desired state, the world and past observations, and of which services need a look.
//!
//! A service is *at rest* when it needs no step, and the passing of time does not change that. It gets a new look when
//! the store changed it, or when gossip reports a change of its instances or their hosts. All other services get a look
//! each time. A few at rest are re-read in turn, so that a missed change is found eventually.

use super::desired::DesiredState;
use super::memory::ObservationHistory;
use super::plan::{Action, DesiredService, Situation, is_at_rest, plan};
use crate::config::Timing;
use crate::state::store::Store;
use crate::state::store::objects::Deploy;
use crate::state::world::World;
use atoll_model::{AppName, ClusterName, NodeName, OrgName};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Services that are re-read in turn, though no change was reported.
const SWEEP: usize = 32;

/// What decisions rest on, and which services need one.
#[derive(Debug, Default)]
pub(super) struct View {
    pub(super) desired: DesiredState,
    pub(super) memory: ObservationHistory,
    pub(super) world: Arc<World>,
    /// Services that are not at rest.
    restless: BTreeSet<ClusterName>,
    /// How many services were planned for at the last look.
    pub(super) looked_at: usize,
}

impl View {
    /// Takes in what changed in the store and in the world.
    pub(super) fn update(&mut self, now_ms: u64, store: &Store, world: Arc<World>) {
        self.desired.sweep(store, SWEEP);
        self.update_without_sweep(now_ms, store, world);
    }

    pub(super) fn update_without_sweep(&mut self, now_ms: u64, store: &Store, world: Arc<World>) {
        self.looked_at = 0;
        self.desired.refresh(store);
        let before = std::mem::replace(&mut self.world, world);
        let mut touched = self.touched_by_world(&before);
        for host in self.memory.observe_hosts(now_ms, &self.world, self.desired.load.hosts()) {
            touched.extend(self.desired.on_host(&host).cloned());
        }
        self.desired.dirty.extend(touched);
        for id in self.desired.take_gone() {
            self.memory.forget(&id);
        }
        for service in self.desired.dirty.iter().flat_map(|name| self.desired.wanted(name)) {
            for placed in &service.placed {
                self.memory.observe_instance(now_ms, &self.world, &placed.placement);
            }
        }
    }

    /// Services with a change to their instances or hosts in the world.
    fn touched_by_world(&self, before: &Arc<World>) -> BTreeSet<ClusterName> {
        if Arc::ptr_eq(before, &self.world) {
            return BTreeSet::new();
        }
        let changed = self.world.instances.changed_since(&before.instances);
        let mut touched: BTreeSet<ClusterName> =
            changed.filter_map(|id| self.desired.instances.get(&id).cloned()).collect();
        let state = |world: &World, host: &NodeName| {
            let seen = world.nodes.get(host);
            seen.map(|seen| (world.is_alive(host), seen.takes_instances(), seen.region.clone()))
        };
        for host in self.desired.load.hosts().filter(|host| state(before, host) != state(&self.world, host)) {
            touched.extend(self.desired.on_host(host).cloned());
        }
        touched
    }

    /// Collects what decisions depend on.
    pub(super) fn situation<'a>(&'a self, timing: &'a Timing, now_ms: u64) -> Situation<'a> {
        Situation {
            world: &self.world,
            memory: &self.memory,
            removed_nodes: &self.desired.removed_nodes,
            drained_nodes: &self.desired.drained_nodes,
            timing,
            now_ms,
        }
    }

    /// Plans the next steps. Skips apps that are about to change, since their desired state is not known yet.
    pub(super) fn plan(
        &mut self,
        timing: &Timing,
        now_ms: u64,
        changing: &BTreeSet<(OrgName, AppName)>,
    ) -> Vec<Action> {
        self.memory.evict_hosts(now_ms, &self.world, timing.host_gone_ms);
        let mut names = std::mem::take(&mut self.desired.dirty);
        names.append(&mut self.restless);
        // A release command comes before new instances.
        let with_commands: Vec<&Deploy> =
            self.desired.deploys.values().filter(|deploy| deploy.is_preparing()).collect();
        let wait = |name: &&ClusterName| {
            let holds_back = |deploy: &&Deploy| {
                (&deploy.org, &deploy.app) == (&name.org, &name.app) && deploy.holds_back(&name.service)
            };
            with_commands.iter().any(holds_back)
                || (!changing.is_empty() && changing.contains(&(name.org.clone(), name.app.clone())))
        };
        let waiting: BTreeSet<ClusterName> = names.iter().filter(wait).cloned().collect();
        names.retain(|name| !waiting.contains(name));
        let services: Vec<&DesiredService> =
            names.iter().flat_map(|name| self.desired.wanted(name)).collect();
        let situation = self.situation(timing, now_ms);
        let actions = plan(services.iter().copied(), &self.desired.load, &situation);
        let restless = services.iter().filter(|service| !is_at_rest(service, &situation));
        let restless = restless.map(|service| service.cluster.clone()).collect();
        self.looked_at = services.len();
        self.restless = restless;
        self.restless.extend(waiting);
        actions
    }
}

#[cfg(test)]
mod tests;
