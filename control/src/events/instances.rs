//! Events from what hosts report about instances: crashes, OOM kills and health. Pure.

use crate::state::store::objects::{Event, EventKind, EventLevel};
use crate::state::world::{InstanceState, Instances, ObservedInstance, World};
use atoll_model::InstanceId;
use atoll_wire::record::Exit;
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(super) struct InstanceWatcher {
    before: Instances,
    /// Those that have not been healthy since they failed.
    failing: BTreeSet<InstanceId>,
}

impl InstanceWatcher {
    pub(super) fn look(&mut self, world: &World, now_ms: u64) -> Vec<Event> {
        let (before, mut events) = (std::mem::replace(&mut self.before, world.instances.clone()), Vec::new());
        for id in world.instances.changed_since(&before) {
            let Some(seen) = world.instances.get(&id) else {
                self.failing.remove(&id);
                continue;
            };
            let mut add = |at_ms, kind, level, message: &str| {
                let Ok(cluster) = seen.facts.cluster.parse() else { return };
                let event = Event::of_service(&cluster, at_ms, kind, level, message);
                events.push(Event { region: seen.region.parse().ok(), instance: Some(id.clone()), ..event });
            };
            let before = before.get(&id);
            let exit_ms = |seen: &ObservedInstance| seen.facts.last_exit.as_ref().map(|exit| exit.at_ms);
            let exit =
                seen.facts.last_exit.as_ref().filter(|exit| before.and_then(exit_ms) != Some(exit.at_ms));
            if seen.is_completed() {
                self.failing.remove(&id);
                if exit.is_some() && before.is_some() {
                    add(now_ms, EventKind::Health, EventLevel::Info, "completed");
                }
                continue;
            }
            if let Some(exit) = exit {
                let (kind, message) = describe(exit);
                // The host's clock may be ahead, and an event of the future would never expire.
                add(
                    if exit.at_ms > now_ms + 60_000 { now_ms } else { exit.at_ms },
                    kind,
                    EventLevel::Error,
                    &message,
                );
            }
            let is_unhealthy = seen.state == InstanceState::Unhealthy;
            if is_unhealthy && before.is_some_and(|before| before.state != InstanceState::Unhealthy) {
                add(
                    now_ms,
                    EventKind::Health,
                    EventLevel::Warning,
                    &format!("unhealthy: {}", seen.facts.detail),
                );
            }
            // Of an instance that is healthy at the first look, it is not known when it recovered.
            if is_unhealthy || exit.is_some() && (before.is_some() || seen.state != InstanceState::Healthy) {
                self.failing.insert(id.clone());
            }
            if seen.state == InstanceState::Healthy && self.failing.remove(&id) {
                add(now_ms, EventKind::Health, EventLevel::Info, "healthy again");
            }
        }
        events
    }
}

fn describe(exit: &Exit) -> (EventKind, String) {
    match () {
        () if !exit.oom_kill.is_empty() => (EventKind::OomKill, format!("out of memory: {}", exit.oom_kill)),
        () if !exit.eviction.is_empty() => (EventKind::Crash, exit.eviction.clone()),
        () if !exit.start_error.is_empty() => {
            (EventKind::Crash, format!("could not start: {}", exit.start_error))
        }
        () => (EventKind::Crash, ending(exit.status, exit.signal)),
    }
}

/// How a program ended, without a subject.
pub(super) fn ending(status: i32, signal: i32) -> String {
    match (status, signal) {
        (..0, 0) => "ended with an unknown status".to_owned(),
        (_, 0) => format!("exited with status {status}"),
        _ => format!("was ended by signal {signal}"),
    }
}
