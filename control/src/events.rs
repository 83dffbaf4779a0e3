//! Writes the timelines of apps (decision 85).
//!
//! No other part reports events. They are derived from changes of the store and of the [`World`], and carry the times
//! found there. A new leader derives the recent ones again, and so adds what the previous one has missed.

mod deploys;
mod instances;
mod objects;
mod outages;

use crate::state::steady_clock::SteadyClock;
use crate::state::store::objects::{App, Event, EventKind, EventLevel, Org, Outages};
use crate::state::store::{Change, Store, StoreError};
use crate::state::timeline;
use crate::state::world::World;
use atoll_model::{NodeName, OrgName};
use atoll_process::clock::unix_ms;
use atoll_process::{Drain, Metrics};
use instances::InstanceWatcher;
use objects::ObjectWatcher;
use outages::OutageWatcher;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

const LOOK_EVERY: Duration = Duration::from_millis(250);
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// Events that wait for the store, and that one change writes.
const QUEUED_MAX: usize = 30_000;
const WRITTEN_AT_ONCE: usize = 100;
/// Timelines are swept after this time, or after so many events.
const SWEEP_EVERY: Duration = Duration::from_secs(600);
const SWEEP_AFTER_EVENTS: usize = 10_000;
/// What is older when it is found is not added: it is probably there, or has had its time.
const BACKFILL_MS: u64 = 24 * 3_600_000;

#[derive(Debug)]
pub(crate) struct EventRecorder {
    store: Store,
    world: watch::Receiver<Arc<World>>,
    objects: ObjectWatcher,
    instances: InstanceWatcher,
    outages: OutageWatcher,
    queue: VecDeque<Event>,
    stored: Gauge,
    dropped: Counter,
}

impl EventRecorder {
    pub(crate) fn new(store: Store, world: watch::Receiver<Arc<World>>, metrics: &Metrics) -> Self {
        Self {
            objects: ObjectWatcher::default(),
            instances: InstanceWatcher::default(),
            outages: OutageWatcher::new(store.get(Outages::TAIL).unwrap_or_default(), unix_ms()),
            queue: VecDeque::new(),
            stored: metrics
                .gauge("atoll_control_events", "Events in the timelines of all apps, at the last sweep"),
            dropped: metrics.counter(
                "atoll_control_events_dropped",
                "Events that were lost because too many waited for the store",
            ),
            store,
            world,
        }
    }

    /// Records until the drain starts. `leader` is this node.
    pub(crate) async fn run(mut self, leader: NodeName, clock: SteadyClock, drain: Drain) {
        let message = format!("control has started on {leader}; no history is recorded while it is down");
        self.queue.push_back(Event::new(
            Event::PLATFORM.to_owned(),
            unix_ms(),
            EventKind::Control,
            EventLevel::Info,
            &message,
        ));
        let (mut pause, mut next_sweep, mut written) = (LOOK_EVERY, Instant::now(), 0);
        while tokio::time::timeout(pause, drain.draining()).await.is_err() {
            // The first look reads every service.
            let Ok(recorder) = tokio::task::spawn_blocking(move || self.look(unix_ms())).await else {
                return;
            };
            self = recorder;
            match self.write().await {
                Ok(count) => (pause, written) = (LOOK_EVERY, written + count),
                Err(error) => {
                    tracing::warn!(%error, waiting = self.queue.len(), "events could not be stored; trying again");
                    pause = RETRY_AFTER;
                }
            }
            if Instant::now() >= next_sweep || written >= SWEEP_AFTER_EVENTS {
                (next_sweep, written) = (Instant::now() + SWEEP_EVERY, 0);
                match timeline::sweep(&self.store, clock.earliest_ms()).await {
                    Ok(count) => drop(self.stored.set(count as i64)),
                    Err(error) => tracing::warn!(%error, "old events could not be removed"),
                }
            }
        }
    }

    fn look(mut self, now_ms: u64) -> Self {
        let world = Arc::clone(&self.world.borrow());
        let mut found = self.instances.look(&world, now_ms);
        found.extend(self.outages.look(&world, now_ms));
        // A lost host's records may be of apps that are gone.
        found.retain(|event| self.store.get_raw::<App>(&event.timeline).is_some());
        found.extend(self.objects.look(&self.store, now_ms));
        found.retain(|event| {
            now_ms.saturating_sub(event.at_ms) < BACKFILL_MS
                && self.store.get::<Event>(&event.tail()).is_none()
        });
        let room = QUEUED_MAX.saturating_sub(self.queue.len());
        self.dropped.inc_by(found.len().saturating_sub(room) as u64);
        self.queue.extend(found.into_iter().take(room));
        self
    }

    /// Stores the next events, and returns their number.
    async fn write(&mut self) -> Result<usize, StoreError> {
        let events: Vec<Event> = self.queue.iter().take(WRITTEN_AT_ONCE).cloned().collect();
        let count = events.len();
        // Only with the last of their events.
        let is_due = count == self.queue.len()
            && self.store.get::<Outages>(Outages::TAIL).unwrap_or_default() != self.outages.recorded;
        let outages = is_due.then(|| self.outages.recorded.clone());
        if count > 0 || is_due {
            let write = move |change: &mut Change<'_>| {
                for event in &events {
                    if has_owner(change, event) {
                        timeline::append(change, event)?;
                    }
                }
                outages.iter().try_for_each(|outages| change.put(outages))
            };
            self.store.change(write).await?;
            self.queue.drain(..count);
        }
        Ok(count)
    }
}

/// A later organization of the same name must not find the events of one that was just removed.
fn has_owner(change: &Change<'_>, event: &Event) -> bool {
    let org = atoll_stats::org_of(&event.timeline);
    event.timeline == Event::PLATFORM
        || org == OrgName::default_org().as_str()
        || change.get::<Org>(org).is_some_and(|org| org.created_ms <= event.at_ms)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;
