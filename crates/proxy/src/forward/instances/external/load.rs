//! Applies a service's `concurrency` to its external endpoints, which have no sidecar to do that.

use atoll_model::Concurrency;
use std::collections::HashMap;
use std::pin::pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::Notify;

/// The loads of all endpoints, over all workers of a gateway. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct EndpointLoads(Arc<Mutex<HashMap<String, Weak<EndpointLoad>>>>);

impl EndpointLoads {
    pub(super) fn of(&self, cluster: &str, key: &str) -> Arc<EndpointLoad> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() == all.capacity() {
            all.retain(|_, load| load.strong_count() > 0);
        }
        let known = all.entry(format!("{cluster} {key}")).or_default();
        known.upgrade().unwrap_or_else(|| {
            let load = Arc::default();
            *known = Arc::downgrade(&load);
            load
        })
    }
}

/// The requests that one endpoint has from this gateway, and those that wait for it.
#[derive(Debug, Default)]
pub(super) struct EndpointLoad {
    in_flight: AtomicU32,
    waiting: AtomicU32,
    freed: Notify,
}

/// Counts a request in flight until it is dropped.
#[derive(Debug)]
pub(super) struct InFlight(Arc<EndpointLoad>);

/// Counts a waiting request until it is dropped.
struct Waiter<'l>(&'l AtomicU32);

impl EndpointLoad {
    /// Admits a request; `None` if there is no room. A last resort may go above the soft limit, and wait at the hard one.
    pub(super) async fn admit(
        self: &Arc<Self>,
        limits: Concurrency,
        is_last_resort: bool,
    ) -> Option<InFlight> {
        let limit = limits.soft.filter(|_| !is_last_resort).or(limits.hard).unwrap_or(u32::MAX);
        let take = || increment_below(&self.in_flight, limit).then(|| InFlight(Arc::clone(self)));
        if let Some(admitted) = take() {
            return Some(admitted);
        }
        if !is_last_resort || !increment_below(&self.waiting, limits.queue_max) {
            return None;
        }
        let _waiter = Waiter(&self.waiting);
        let turn = async {
            loop {
                let mut freed = pin!(self.freed.notified());
                freed.as_mut().enable();
                if let Some(admitted) = take() {
                    return admitted;
                }
                freed.await;
            }
        };
        tokio::time::timeout(Duration::from_millis(limits.queue_wait_ms), turn).await.ok()
    }
}

fn increment_below(count: &AtomicU32, limit: u32) -> bool {
    count.try_update(Ordering::AcqRel, Ordering::Acquire, |count| (count < limit).then(|| count + 1)).is_ok()
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Ordering::AcqRel);
        self.0.freed.notify_one();
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn workers_share_the_limits_and_the_queue() {
        let loads = EndpointLoads::default();
        let (load, same) = (loads.of("a/b/c", "x"), loads.of("a/b/c", "x"));
        let limits =
            Concurrency { soft: Some(1), hard: Some(2), queue_max: 1, queue_wait_ms: 10_000, auto: false };
        let first = load.admit(limits, false).await;
        assert!(first.is_some() && same.admit(limits, false).await.is_none(), "the soft limit");
        let second = same.admit(limits, true).await;
        assert!(second.is_some() && loads.of("a/b/d", "x").admit(limits, false).await.is_some());
        let (third, ()) = tokio::join!(load.admit(limits, true), async {
            tokio::task::yield_now().await;
            assert!(same.admit(limits, true).await.is_none(), "the queue is full");
            drop(first);
        });
        assert!(third.is_some());
    }
}
