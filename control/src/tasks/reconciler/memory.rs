//! Remembers what only observation over time can tell: since when an instance is healthy, or a host dead.

use crate::state::store::objects::Placement;
use crate::state::world::{InstanceState, ObservedInstance, World};
use atoll_model::{InstanceId, NodeName, RegionName, Role};
use atoll_wire::record::instance::Volumes;
use std::collections::{BTreeMap, BTreeSet};

/// How long an instance may be on its way to its first start.
const STEPS_MS_MAX: u64 = 3_600_000;
/// Least time between the evictions of two hosts of a region, as in Kubernetes.
const EVICTION_INTERVAL_MS: u64 = 10_000;
/// How long a host that has returned may take to report its instances.
const RETURNING_MS: u64 = 5_000;
const STARTED: &str = "it has started";

/// Observations over time. Lost when the process ends; bounded by the number of placements.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ObservationHistory {
    /// The first observation. Whatever happened earlier was not seen.
    started_ms: Option<u64>,
    healthy_since: BTreeMap<InstanceId, u64>,
    /// When an instance last stopped being healthy.
    healthy_until: BTreeMap<InstanceId, u64>,
    /// Since when an instance needs nothing more than that the previous one gives up its volumes.
    prepared_since: BTreeMap<InstanceId, u64>,
    /// The last process seen of each instance: its pid and restart count.
    runs: BTreeMap<InstanceId, (u32, u32)>,
    dead_since: BTreeMap<NodeName, u64>,
    /// When each host that was dead has returned.
    returned: BTreeMap<NodeName, u64>,
    /// The dead hosts whose instances may be replaced, and since when.
    evicted_since: BTreeMap<NodeName, u64>,
    /// The last eviction in each region; `None` stands for hosts without a record.
    last_evictions: BTreeMap<Option<RegionName>, u64>,
    /// The regions of dead hosts in which no host is alive.
    lost_regions: BTreeSet<RegionName>,
    exits: BTreeMap<InstanceId, Exits>,
    /// What each instance did last on its way to its first start, and since when.
    steps: BTreeMap<InstanceId, (String, u64)>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Exits {
    last_at_ms: u64,
    count: u32,
}

impl ObservationHistory {
    /// Records which hosts are alive; returns those that changed.
    pub(crate) fn observe_hosts<'a>(
        &mut self,
        now_ms: u64,
        world: &World,
        hosts: impl Iterator<Item = &'a NodeName>,
    ) -> Vec<NodeName> {
        self.started_ms.get_or_insert(now_ms);
        let hosts: BTreeSet<&NodeName> = hosts.collect();
        let mut changed = Vec::new();
        self.dead_since.retain(|host, _| {
            let dead = hosts.contains(host) && !world.is_alive(host);
            if !dead {
                changed.push(host.clone());
            }
            dead
        });
        self.returned.retain(|host, _| hosts.contains(host));
        self.returned.extend(changed.iter().map(|host| (host.clone(), now_ms)));
        for host in hosts {
            if !world.is_alive(host) && !self.dead_since.contains_key(host) {
                self.dead_since.insert(host.clone(), now_ms);
                changed.push(host.clone());
            }
        }
        changed.extend(self.restart_timers_of_healed_regions(now_ms, world));
        self.evicted_since.retain(|host, _| !changed.contains(host));
        changed
    }

    /// Evicts the hosts that have been dead for `gone_ms`, one of a region at a time. Hosts that fail together have more
    /// likely lost a switch than their instances, and the others can't start all of those at once.
    pub(crate) fn evict_hosts(&mut self, now_ms: u64, world: &World, gone_ms: u64) {
        let is_due = |(host, since): &(&NodeName, &u64)| {
            now_ms.saturating_sub(**since) > gone_ms && !self.evicted_since.contains_key(*host)
        };
        let due: BTreeSet<_> =
            self.dead_since.iter().filter(is_due).map(|(host, since)| (since, host)).collect();
        for (_, host) in due {
            let region = world.nodes.get(host).map(|node| node.region.clone());
            let last_ms = self.last_evictions.get(&region);
            if last_ms.is_none_or(|last_ms| now_ms.saturating_sub(*last_ms) >= EVICTION_INTERVAL_MS) {
                self.last_evictions.insert(region, now_ms);
                self.evicted_since.insert(host.clone(), now_ms);
            }
        }
    }

    /// How long ago the host was evicted, in ms; `None` if it is alive or still waited for.
    #[must_use]
    pub(crate) fn evicted_for(&self, host: &NodeName, now_ms: u64) -> Option<u64> {
        self.evicted_since.get(host).map(|since| now_ms.saturating_sub(*since))
    }

    /// Whether the host was dead until a moment ago.
    #[must_use]
    pub(crate) fn is_returning(&self, host: &NodeName, now_ms: u64) -> bool {
        self.returned_for(host, now_ms).is_some_and(|ms| ms < RETURNING_MS)
    }

    /// How long ago the host last returned, in ms; `None` if it was not seen dead.
    #[must_use]
    pub(crate) fn returned_for(&self, host: &NodeName, now_ms: u64) -> Option<u64> {
        self.returned.get(host).map(|since| now_ms.saturating_sub(*since))
    }

    /// After a partition, a region's hosts return one by one. If their timers ran on, the first one would make the
    /// healthy instances of all others replaceable. Returns the hosts whose timers start again.
    fn restart_timers_of_healed_regions(&mut self, now_ms: u64, world: &World) -> Vec<NodeName> {
        let lost_before = std::mem::take(&mut self.lost_regions);
        let mut hosts = Vec::new();
        if self.dead_since.is_empty() {
            return hosts;
        }
        let live_regions: BTreeSet<_> = world.alive_with(Role::Host).map(|(_, node)| &node.region).collect();
        for (host, since) in &mut self.dead_since {
            let Some(node) = world.nodes.get(host) else { continue };
            if !live_regions.contains(&node.region) {
                self.lost_regions.insert(node.region.clone());
            } else if lost_before.contains(&node.region) {
                *since = now_ms;
                hosts.push(host.clone());
            }
        }
        hosts
    }

    /// Drops an instance whose placement was removed.
    pub(crate) fn forget(&mut self, id: &InstanceId) {
        self.healthy_since.remove(id);
        self.healthy_until.remove(id);
        self.prepared_since.remove(id);
        self.runs.remove(id);
        self.exits.remove(id);
        self.steps.remove(id);
    }

    /// Records an instance's state. Call it after [`Self::observe_hosts`], when the instance or its host changed.
    pub(crate) fn observe_instance(&mut self, now_ms: u64, world: &World, placement: &Placement) {
        let id = &placement.instance;
        let seen = world.instances.get(id);
        // A process that exited and restarted between two looks must become healthy again.
        let run = seen.map_or((0, 0), |seen| (seen.facts.pid, seen.facts.restarts));
        if self.runs.insert(id.clone(), run).is_some_and(|before| before != run) {
            self.healthy_since.remove(id);
        }
        let healthy =
            seen.is_some_and(|seen| seen.state == InstanceState::Healthy && seen.host == placement.host);
        if healthy && !self.dead_since.contains_key(&placement.host) {
            self.healthy_since.entry(id.clone()).or_insert(now_ms);
        } else if self.healthy_since.remove(id).is_some() {
            self.healthy_until.insert(id.clone(), now_ms);
        }
        if placement.volumes.is_some()
            && seen.is_some_and(is_prepared)
            && !self.dead_since.contains_key(&placement.host)
        {
            self.prepared_since.entry(id.clone()).or_insert(now_ms);
        } else {
            self.prepared_since.remove(id);
        }
        let is_first =
            |seen: &&ObservedInstance| seen.state == InstanceState::Starting && seen.facts.restarts == 0;
        if let Some(seen) = seen.filter(is_first) {
            let step = if seen.facts.pid == 0 { seen.facts.detail.as_str() } else { STARTED };
            let is_known = self.steps.get(id).map_or(step.is_empty(), |(known, _)| known == step);
            if !is_known {
                self.steps.insert(id.clone(), (step.to_owned(), now_ms));
            }
        }
        if let Some(exit) = seen.and_then(|seen| seen.facts.last_exit.as_ref()) {
            let exits = self.exits.entry(id.clone()).or_default();
            if exits.last_at_ms != exit.at_ms || exits.count == 0 {
                *exits = Exits { last_at_ms: exit.at_ms, count: exits.count.saturating_add(1) };
            }
        }
    }

    /// Adjusts to a wall clock that was set by `by_ms` and now reads `now_ms`. Observed ages stay as they were; for
    /// stored times the watch starts over, so that no deadline passes unseen.
    pub(crate) fn clock_was_set(&mut self, now_ms: u64, by_ms: i64) {
        self.started_ms = Some(now_ms);
        let steps = self.steps.values_mut().map(|(_, since)| since);
        let states = [&mut self.healthy_since, &mut self.healthy_until, &mut self.prepared_since];
        let states = states.into_iter().flat_map(BTreeMap::values_mut);
        let hosts = [&mut self.dead_since, &mut self.returned, &mut self.evicted_since];
        let hosts = hosts.into_iter().flat_map(BTreeMap::values_mut).chain(self.last_evictions.values_mut());
        for since in states.chain(hosts).chain(steps) {
            *since = since.saturating_add_signed(by_ms);
        }
    }

    /// How long control has watched something that began at `since_ms`. A deadline that passed while control was down
    /// does not count as missed.
    #[must_use]
    pub(crate) fn watched_for(&self, since_ms: u64, now_ms: u64) -> u64 {
        now_ms.saturating_sub(since_ms.max(self.started_ms.unwrap_or(now_ms)))
    }

    /// How long control has waited for a new instance, since it was placed, its files made progress, or its program started.
    #[must_use]
    pub(crate) fn waited_for(&self, placement: &Placement, now_ms: u64) -> u64 {
        let moved_ms = self.steps.get(&placement.instance).map_or(0, |(_, since)| *since);
        let latest_ms = placement.placed_ms.saturating_add(STEPS_MS_MAX);
        self.watched_for(moved_ms.clamp(placement.placed_ms, latest_ms), now_ms)
    }

    /// Whether the instance is healthy and its host alive.
    #[must_use]
    pub(crate) fn is_healthy(&self, id: &InstanceId) -> bool {
        self.healthy_since.contains_key(id)
    }

    /// Orders instances: first the one that has been unhealthy longest, and the healthy ones last.
    #[must_use]
    pub(crate) fn health_rank(&self, id: &InstanceId) -> u64 {
        if self.is_healthy(id) { u64::MAX } else { self.healthy_until.get(id).copied().unwrap_or(0) }
    }

    /// Whether the instance's process has stopped being healthy after this time.
    #[must_use]
    pub(crate) fn has_lost_health_after(&self, id: &InstanceId, time_ms: u64) -> bool {
        self.healthy_until.get(id).is_some_and(|until_ms| *until_ms > time_ms)
    }

    /// Whether the instance has been healthy for `settle_ms` without a restart: by then gossip has reached every node.
    #[must_use]
    pub(crate) fn is_settled(&self, id: &InstanceId, now_ms: u64, settle_ms: u64) -> bool {
        self.healthy_since.get(id).is_some_and(|since| now_ms.saturating_sub(*since) >= settle_ms)
    }

    /// Whether the instance has been ready to take over volumes for `settle_ms`: by then every gateway lets requests
    /// wait for it.
    #[must_use]
    pub(crate) fn is_prepared(&self, id: &InstanceId, now_ms: u64, settle_ms: u64) -> bool {
        self.prepared_since.get(id).is_some_and(|since| now_ms.saturating_sub(*since) >= settle_ms)
    }

    /// How long the host has been dead, in ms; `None` while it is alive.
    #[must_use]
    pub(crate) fn dead_for(&self, host: &NodeName, now_ms: u64) -> Option<u64> {
        self.dead_since.get(host).map(|since| now_ms.saturating_sub(*since))
    }

    /// How many times the instance's process was seen to exit.
    #[must_use]
    pub(crate) fn exits(&self, id: &InstanceId) -> u32 {
        self.exits.get(id).map_or(0, |exits| exits.count)
    }
}

fn is_prepared(seen: &ObservedInstance) -> bool {
    match seen.facts.volumes() {
        Volumes::Prepared | Volumes::Mounted => true,
        // COMPAT(bc98f79): a host of version 0.1 fetches files only once it has the volumes, so there is
        // nothing to wait for.
        Volumes::Unreported => matches!(seen.state, InstanceState::Starting | InstanceState::Healthy),
        Volumes::Preparing | Volumes::Missing | Volumes::Outdated => seen.state == InstanceState::Healthy,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::state::store::objects::PlacementState;
    use atoll_model::RevisionId;

    #[test]
    fn a_clock_that_is_set_makes_nobody_late() {
        let hour_ms = 3_600_000;
        let placement = Placement {
            instance: InstanceId::from_parts(1, 1),
            cluster: "default/shop/web".parse().unwrap(),
            revision: RevisionId::from_parts(1, 1),
            region: "fra".parse().unwrap(),
            host: "fra1-host".parse().unwrap(),
            state: PlacementState::Run,
            placed_ms: 10 * hour_ms,
            state_ms: 10 * hour_ms,
            restart: None,
            volumes: None,
        };
        for (now_ms, by_ms) in
            [(11 * hour_ms + 5_000, hour_ms as i64), (9 * hour_ms + 5_000, -(hour_ms as i64))]
        {
            let mut memory = ObservationHistory::default();
            memory.observe_hosts(10 * hour_ms, &World::default(), std::iter::once(&placement.host));
            memory.clock_was_set(now_ms, by_ms);
            memory.observe_hosts(now_ms, &World::default(), std::iter::once(&placement.host));
            assert_eq!(memory.dead_for(&placement.host, now_ms), Some(5_000));
            assert_eq!(memory.watched_for(placement.placed_ms, now_ms), 0);
        }
    }
}
