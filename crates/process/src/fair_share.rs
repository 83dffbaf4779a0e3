//! Shares a pool among organizations, so that a lone one can use most of it, and none can take all.
//!
//! [`admits`] is the rule, for pools that count by themselves. [`FairSemaphore`] applies it, and has a queue.

use crate::Metrics;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use tokio::sync::oneshot;

/// A tenant may hold this many times the permits that stay free: nine tenths of what the others leave.
const FREE_FACTOR: usize = 9;

/// Whether a tenant with `held` of the `in_use` permits gets another one. These are the dynamic thresholds of switches
/// with a shared buffer. The last permit is only for a tenant that has none.
#[must_use]
pub const fn admits(capacity: usize, in_use: usize, held: usize) -> bool {
    in_use < capacity && held <= (capacity - in_use - 1).saturating_mul(FREE_FACTOR)
}

type PoolLabel = [(&'static str, &'static str); 1];

/// All roles of a process share these families, since a name can be registered only once.
#[derive(Default)]
struct PoolMetrics {
    in_use: Family<PoolLabel, Gauge>,
    queued: Family<PoolLabel, Gauge>,
    refused: Family<PoolLabel, Counter>,
}

static METRICS: LazyLock<PoolMetrics> = LazyLock::new(PoolMetrics::default);

/// Registers the metrics of all pools of this process.
pub fn register_metrics(metrics: &Metrics) {
    metrics.register(
        "atoll_pool_in_use",
        "Permits in use of a pool that organizations share",
        METRICS.in_use.clone(),
    );
    metrics.register("atoll_pool_queued", "Work that waits for a permit of a pool", METRICS.queued.clone());
    metrics.register(
        "atoll_pool_refused",
        "Work that was refused a permit of a pool, or gave up waiting",
        METRICS.refused.clone(),
    );
}

/// A semaphore whose permits belong to tenants. A free permit goes to the waiting tenant that has the fewest, and
/// equals take turns. Clones share the permits.
#[derive(Debug, Clone)]
pub struct FairSemaphore(Arc<Pool>);

#[derive(Debug)]
struct Pool {
    capacity: usize,
    state: Mutex<PoolState>,
    in_use: Gauge,
    queued: Gauge,
    refused: Counter,
}

#[derive(Debug, Default)]
struct PoolState {
    /// Only those that hold a permit or wait for one.
    tenants: HashMap<Arc<str>, Tenant>,
    in_use: usize,
    /// Orders arrivals and releases.
    sequence: u64,
}

#[derive(Debug, Default)]
struct Tenant {
    held: usize,
    /// The sequence number of its last release, or else of its arrival.
    turn: u64,
    waiters: BTreeMap<u64, oneshot::Sender<()>>,
}

/// Returns its permit when it is dropped. While `acquire` waits, it stands for the place in the queue.
#[derive(Debug)]
pub struct FairPermit {
    pool: Arc<Pool>,
    tenant: Arc<str>,
    ticket: u64,
}

impl FairSemaphore {
    /// `name` is the label `pool` of its metrics.
    #[must_use]
    pub fn new(name: &'static str, capacity: usize) -> Self {
        let label = [("pool", name)];
        let in_use = METRICS.in_use.get_or_create(&label).clone();
        let queued = METRICS.queued.get_or_create(&label).clone();
        let refused = METRICS.refused.get_or_create(&label).clone();
        Self(Arc::new(Pool { capacity, state: Mutex::default(), in_use, queued, refused }))
    }

    /// Takes a permit, unless the tenant has its share already.
    #[must_use]
    pub fn try_acquire(&self, tenant: &str) -> Option<FairPermit> {
        let (permit, grant) = self.request(tenant);
        grant.is_none().then_some(permit)
    }

    /// Waits for a permit. Cancel-safe. The caller bounds the number of waiters.
    pub async fn acquire(&self, tenant: &str) -> FairPermit {
        let (permit, grant) = self.request(tenant);
        if let Some(grant) = grant {
            // The sender is dropped at the grant.
            let _closed = grant.await;
        }
        permit
    }

    fn request(&self, name: &str) -> (FairPermit, Option<oneshot::Receiver<()>>) {
        let (pool, name) = (&self.0, Arc::<str>::from(name));
        let mut state = pool.state();
        let PoolState { tenants, in_use, sequence } = &mut *state;
        *sequence += 1;
        let tenant = tenants
            .entry(Arc::clone(&name))
            .or_insert_with(|| Tenant { turn: *sequence, ..Tenant::default() });
        // This overtakes no waiter that could have the permit: each release serves all of those.
        let grant = if admits(pool.capacity, *in_use, tenant.held) {
            tenant.held += 1;
            *in_use += 1;
            pool.in_use.inc();
            None
        } else {
            let (sender, receiver) = oneshot::channel();
            tenant.waiters.insert(*sequence, sender);
            pool.queued.inc();
            Some(receiver)
        };
        (FairPermit { pool: Arc::clone(pool), tenant: name, ticket: *sequence }, grant)
    }
}

impl Pool {
    fn state(&self) -> MutexGuard<'_, PoolState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn serve_waiters(&self, PoolState { tenants, in_use, .. }: &mut PoolState) {
        loop {
            let waiting = tenants.values_mut().filter(|tenant| !tenant.waiters.is_empty());
            let next = waiting.min_by_key(|tenant| (tenant.held, tenant.turn));
            let Some(next) = next.filter(|next| admits(self.capacity, *in_use, next.held)) else { return };
            next.waiters.pop_first();
            next.held += 1;
            *in_use += 1;
            self.in_use.inc();
            self.queued.dec();
        }
    }
}

impl Drop for FairPermit {
    fn drop(&mut self) {
        let mut state = self.pool.state();
        let PoolState { tenants, in_use, sequence } = &mut *state;
        let Some(tenant) = tenants.get_mut(&self.tenant) else { return };
        if tenant.waiters.remove(&self.ticket).is_some() {
            self.pool.queued.dec();
            self.pool.refused.inc();
        } else {
            *sequence += 1;
            (tenant.held, tenant.turn) = (tenant.held - 1, *sequence);
            *in_use -= 1;
            self.pool.in_use.dec();
        }
        if tenant.held == 0 && tenant.waiters.is_empty() {
            tenants.remove(&self.tenant);
        }
        self.pool.serve_waiters(&mut state);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use std::task::{Context, Poll, Waker};

    fn saturate(pool: &FairSemaphore, tenant: &str) -> Vec<FairPermit> {
        std::iter::from_fn(|| pool.try_acquire(tenant)).collect()
    }

    #[test]
    fn a_lone_tenant_gets_most_of_any_pool_and_another_is_served() {
        for capacity in 2..300 {
            let pool = FairSemaphore::new("test", capacity);
            let permits = saturate(&pool, "heavy");
            assert!(permits.len() >= capacity * 9 / 10, "{} of {capacity}", permits.len());
            assert!(pool.try_acquire("light").is_some(), "{capacity}");
        }
    }

    #[test]
    fn busy_tenants_reach_equal_shares() {
        let pool = FairSemaphore::new("test", 100);
        let mut tenants = ["a", "b", "c"].map(|name| (name, saturate(&pool, name)));
        for round in 0..600 {
            tenants[round % 3].1.pop();
            tenants.iter_mut().for_each(|(name, permits)| permits.extend(saturate(&pool, name)));
        }
        let shares = tenants.map(|(_, permits)| permits.len());
        assert!(shares.iter().all(|share| share.abs_diff(33) <= FREE_FACTOR), "{shares:?}");
    }

    #[test]
    fn waiting_tenants_take_turns_and_cancelled_ones_leave_nothing() {
        let pool = FairSemaphore::new("test", 1);
        let mut context = Context::from_waker(Waker::noop());
        let mut running = pool.try_acquire("a");
        let mut queue =
            Vec::from(["x", "a", "a", "b", "b", "c", "a"].map(|name| Box::pin(pool.acquire(name))));
        assert!(queue.iter_mut().all(|waiter| waiter.as_mut().poll(&mut context).is_pending()));
        drop(queue.remove(0));
        let mut order = String::new();
        while queue.len() > 1 {
            drop(running.take());
            queue.retain_mut(|waiter| {
                let Poll::Ready(permit) = waiter.as_mut().poll(&mut context) else { return true };
                assert!(running.replace(permit).is_none());
                false
            });
            order += &running.as_ref().unwrap().tenant;
        }
        assert_eq!(order, "bcaba");
        // The last one is cancelled after its grant.
        drop((running, queue));
        let state = pool.0.state();
        assert_eq!((state.in_use, state.tenants.len()), (0, 0));
    }
}
