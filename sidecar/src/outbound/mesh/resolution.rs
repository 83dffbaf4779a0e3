//! Resolves names for the instance's name server.
//!
//! Only their region knows the names of instances, and it may not answer. Servers such as Redis Sentinel stand still
//! during a query, and must fail over at just that time. So the last answer is served stale (RFC 8767) while the
//! lookup goes on.

use super::Mesh;
use super::lookup::NO_RESPONSE;
use crate::outbound::names::MeshName;
use atoll_model::{ClusterName, InstanceId};
use atoll_proxy::ProxyMetrics;
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::net::workers::spawn_task;
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Beyond this many names, the least recently used one is evicted.
const NAMES_MAX: usize = 1024;
/// How long a lookup may take before queries get a stale answer. That covers a round trip to most regions.
pub(crate) const STALE_ANSWER_DELAY: Duration = Duration::from_millis(300);
/// The same after a lookup of the name has failed, and for how long that counts.
const RECHECK_DELAY: Duration = Duration::from_millis(10);
const RECHECK_PERIOD: Duration = Duration::from_secs(5);

/// The answer to a query, before it is given an address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ResolvedName {
    /// For an instance, its full name in its present region.
    pub(crate) name: MeshName,
    /// Whether it is one instance, whose address is its service's.
    pub(crate) has_service_address: bool,
}

/// `Ok(None)`: there is no such name.
type Outcome = Result<Option<ResolvedName>, LocalReply>;

#[derive(Debug, Default)]
pub(crate) struct NameCache {
    entries: RefCell<HashMap<MeshName, Entry>>,
    pub(crate) evictions: Cell<u64>,
}

#[derive(Debug, Default)]
struct Entry {
    last_answer: Option<ResolvedName>,
    queried_at: Option<Instant>,
    failed_at: Option<Instant>,
    lookup: Option<PendingLookup>,
}

#[derive(Debug)]
struct PendingLookup {
    start: Instant,
    outcome: watch::Receiver<Option<Outcome>>,
}

impl Entry {
    fn has_failed(&self, now: Instant) -> bool {
        self.failed_at.is_some_and(|at| now < at + RECHECK_PERIOD)
    }

    /// How long a query waits for the lookup.
    fn query_timeout(&self, now: Instant) -> Duration {
        let age = self.lookup.as_ref().map_or(Duration::ZERO, |lookup| now - lookup.start);
        match self.last_answer {
            _ if self.has_failed(now) => RECHECK_DELAY,
            Some(_) => STALE_ANSWER_DELAY.saturating_sub(age),
            None => Duration::MAX,
        }
    }

    fn record(&mut self, outcome: &Outcome, now: Instant) {
        self.lookup = None;
        self.failed_at = outcome.is_err().then_some(now);
        if let Ok(answer) = outcome {
            self.last_answer.clone_from(answer);
        }
    }

    fn is_useful(&self, now: Instant) -> bool {
        self.last_answer.is_some() || self.lookup.is_some() || self.has_failed(now)
    }
}

impl NameCache {
    /// Gives a name an entry, unless all others have a pending lookup. Instances come and go, and the names that are
    /// still in use are those that an outage needs.
    fn admit(&self, name: &MeshName, now: Instant) -> bool {
        let mut entries = self.entries.borrow_mut();
        if entries.len() >= NAMES_MAX && !entries.contains_key(name) {
            let idle = entries.iter().filter(|(_, entry)| entry.lookup.is_none());
            let Some((oldest, _)) = idle.min_by_key(|(_, entry)| entry.queried_at) else { return false };
            let oldest = oldest.clone();
            entries.remove(&oldest);
            self.evictions.update(|count| count + 1);
        }
        entries.entry(name.clone()).or_default().queried_at = Some(now);
        true
    }

    fn record(&self, name: &MeshName, outcome: &Outcome) {
        let (mut entries, now) = (self.entries.borrow_mut(), Instant::now());
        let Some(entry) = entries.get_mut(name) else { return };
        entry.record(outcome, now);
        if !entry.is_useful(now) {
            entries.remove(name);
        }
    }
}

/// Whether a bare name is the hostname of a peer without volumes.
fn is_instance_id(name: &MeshName) -> bool {
    name.selector.is_none() && name.cluster.service.as_str().parse::<InstanceId>().is_ok()
}

impl Mesh {
    /// Resolves a name for an instance of the service `own`.
    pub(crate) async fn resolve(
        self: &Rc<Self>,
        own: &ClusterName,
        name: &MeshName,
        metrics: &ProxyMetrics,
    ) -> Outcome {
        // Every region knows the names of services.
        if (name.selector.is_none() && !is_instance_id(name)) || !self.names.admit(name, Instant::now()) {
            return self.locate(own, name).await;
        }
        let (mut lookup, timeout, stale) = {
            let mut entries = self.names.entries.borrow_mut();
            let entry = entries.entry(name.clone()).or_default();
            let lookup = entry.lookup.get_or_insert_with(|| {
                let (mesh, own, name) = (Rc::clone(self), own.clone(), name.clone());
                let (sender, receiver) = watch::channel(None);
                spawn_task("name lookup", metrics, async move {
                    let outcome = mesh.locate(&own, &name).await;
                    mesh.names.record(&name, &outcome);
                    sender.send_replace(Some(outcome));
                });
                PendingLookup { start: Instant::now(), outcome: receiver }
            });
            (lookup.outcome.clone(), entry.query_timeout(Instant::now()), entry.last_answer.clone())
        };
        let outcome = async { lookup.wait_for(Option::is_some).await.ok()?.clone() };
        let outcome = tokio::time::timeout(timeout, outcome).await.ok().flatten().unwrap_or(Err(NO_RESPONSE));
        outcome.or_else(|reply| stale.map(Some).ok_or(reply))
    }

    async fn locate(&self, own: &ClusterName, name: &MeshName) -> Outcome {
        let found = self.lookup(name).await;
        if let Ok(Some(status)) = &found {
            return Ok(Some(ResolvedName {
                name: name.clone(),
                has_service_address: status.has_service_address,
            }));
        }
        if found.is_ok() && is_instance_id(name) {
            let peer = self.find_instance(own, name.cluster.service.as_str()).await?;
            return Ok(peer.map(|name| ResolvedName { name, has_service_address: false }));
        }
        match self.lookup_moved(name).await? {
            Some((name, status)) => {
                Ok(Some(ResolvedName { name, has_service_address: status.has_service_address }))
            }
            None => found.map(|_| None),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_full_cache_keeps_the_names_in_use() {
        let name = |n: usize| MeshName::from(format!("acme/shop/s{n}").parse::<ClusterName>().unwrap());
        let (cache, mut now) = (NameCache::default(), Instant::now());
        for n in 1..NAMES_MAX + 10 {
            now += Duration::from_secs(1);
            assert!(cache.admit(&name(n), now) && cache.admit(&name(0), now));
        }
        let has = |n| cache.entries.borrow().contains_key(&name(n));
        assert_eq!([has(0), has(10), has(11)], [true, false, true]);
        assert_eq!((cache.entries.borrow().len(), cache.evictions.get()), (NAMES_MAX, 10));
    }

    #[test]
    fn queries_wait_less_while_lookups_fail() {
        let name = MeshName::from("acme/shop/db".parse::<ClusterName>().unwrap());
        let answer = Some(ResolvedName { name, has_service_address: false });
        let (now, mut entry) = (Instant::now(), Entry::default());
        for (outcome, timeout, has_answer) in [
            (Err(NO_RESPONSE), RECHECK_DELAY, false),
            (Ok(answer.clone()), STALE_ANSWER_DELAY, true),
            (Err(NO_RESPONSE), RECHECK_DELAY, true),
            (Ok(None), Duration::MAX, false),
        ] {
            entry.record(&outcome, now);
            assert_eq!((entry.query_timeout(now), entry.last_answer.is_some()), (timeout, has_answer));
            assert!(entry.query_timeout(now + RECHECK_PERIOD) > RECHECK_DELAY);
        }
        assert!(!entry.is_useful(now));

        entry.record(&Ok(answer), now);
        entry.lookup = Some(PendingLookup { start: now, outcome: watch::channel(None).1 });
        assert_eq!(
            entry.query_timeout(now + STALE_ANSWER_DELAY),
            Duration::ZERO,
            "only the first query waits"
        );
    }
}
