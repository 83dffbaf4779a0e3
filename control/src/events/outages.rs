//! Events from lost hosts and regions, for each service that has instances there. Pure.

use crate::state::store::objects::{Event, EventKind, EventLevel, Outage, Outages};
use crate::state::world::{InstanceState, ObservedInstance, World};
use atoll_model::{RegionName, Role};
use std::collections::{BTreeMap, BTreeSet};

/// A control node that has just started has not heard from the others yet.
const WARM_UP_MS: u64 = 10_000;
/// The nodes of a region are lost, and come back, a moment apart.
const SETTLE_MS: u64 = 3_000;

#[derive(Debug)]
pub(super) struct OutageWatcher {
    pub recorded: Outages,
    started_ms: u64,
    /// Outages that have begun or ended and are not recorded yet, with the time of that.
    pending: BTreeMap<Outage, u64>,
}

impl OutageWatcher {
    pub(super) const fn new(recorded: Outages, started_ms: u64) -> Self {
        Self { recorded, started_ms, pending: BTreeMap::new() }
    }

    pub(super) fn look(&mut self, world: &World, now_ms: u64) -> Vec<Event> {
        let current = outages(world);
        let changed = current.symmetric_difference(&self.recorded.open);
        self.pending = changed
            .map(|outage| (outage.clone(), self.pending.get(outage).map_or(now_ms, |ms| *ms)))
            .collect();
        let is_warm = now_ms.abs_diff(self.started_ms) >= WARM_UP_MS;
        let mut events = Vec::new();
        for (outage, at_ms) in
            self.pending.extract_if(.., |_, at_ms| is_warm && now_ms.abs_diff(*at_ms) >= SETTLE_MS)
        {
            events.extend(describe(world, &current, &outage, at_ms));
            if !self.recorded.open.remove(&outage) {
                self.recorded.open.insert(outage);
            }
        }
        events
    }
}

/// A region is lost with its last gateway or its last host. That covers its hosts.
fn outages(world: &World) -> BTreeSet<Outage> {
    let mut lost = BTreeSet::<&RegionName>::new();
    for role in [Role::Gateway, Role::Host] {
        let serving: BTreeSet<_> = world.alive_with(role).map(|(_, seen)| &seen.region).collect();
        let known = world.nodes.values().filter(|seen| seen.roles.has(role)).map(|seen| &seen.region);
        lost.extend(known.filter(|region| !serving.contains(region)));
    }
    let hosts = world.nodes.iter().filter(|(_, seen)| {
        seen.roles.has(Role::Host) && !seen.serves(Role::Host) && !lost.contains(&seen.region)
    });
    hosts
        .map(|(name, _)| Outage::Host(name.clone()))
        .chain(lost.iter().map(|region| Outage::Region((*region).clone())))
        .collect()
}

fn affects(outage: &Outage, instance: &ObservedInstance) -> bool {
    match outage {
        Outage::Region(region) => region.as_str() == instance.region,
        Outage::Host(host) => *host == instance.host,
    }
}

fn describe(world: &World, current: &BTreeSet<Outage>, outage: &Outage, at_ms: u64) -> Vec<Event> {
    let (mut affected, mut healthy) = (BTreeMap::new(), BTreeMap::<&str, BTreeSet<&str>>::new());
    let has_begun = current.contains(outage);
    for (_, instance) in world.instances.iter() {
        let is_reachable =
            world.is_alive(&instance.host) && !current.iter().any(|other| affects(other, instance));
        // An outage also ends when its node is removed, or becomes a part of its region's.
        if affects(outage, instance) && (has_begun || is_reachable) {
            affected.insert(instance.facts.cluster.as_str(), &instance.region);
        }
        if is_reachable && instance.state == InstanceState::Healthy {
            healthy.entry(&instance.facts.cluster).or_default().insert(&instance.region);
        }
    }
    let subject = match outage {
        Outage::Region(region) => format!("region {region}"),
        Outage::Host(host) => format!("host {host}"),
    };
    let event = |(cluster, region): (&str, &String)| {
        let (level, message) = match healthy.remove(cluster).map(Vec::from_iter) {
            _ if !has_begun => (EventLevel::Info, format!("{subject} is back")),
            Some(regions) => (
                EventLevel::Warning,
                format!("{subject} is unreachable; healthy instances remain in {}", regions.join(", ")),
            ),
            None => (EventLevel::Error, format!("{subject} is unreachable, and no healthy instance remains")),
        };
        let event = Event::of_service(&cluster.parse().ok()?, at_ms, EventKind::Failover, level, &message);
        Some(Event { region: region.parse().ok(), ..event })
    };
    affected.into_iter().filter_map(event).collect()
}
