//! Runs work that takes milliseconds beside the workers: bcrypt, and the firewall's rules.

use atoll_model::Reason;
use atoll_process::fair_share::FairSemaphore;
use atoll_routing::limit::counter_of;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// How long a request waits for its turn. It holds a place at the edge meanwhile, which bounds the queue.
const WAIT_MAX: Duration = Duration::from_secs(3);
const LANES: usize = 256;
/// How long work may hold up a worker, to save the hand-off to a thread: about as long as a TLS handshake does.
const INLINE_TIME_MAX: Duration = Duration::from_micros(300);
/// After work that took longer, this many jobs of its lane go straight to a thread. So a flood of slow jobs costs the
/// workers about 10 µs each.
const INLINE_BACKOFF_JOBS: u32 = 32;

/// Organizations take turns at the threads. So a flood at one delays the others by a few jobs, and not by its whole queue.
#[derive(Debug)]
pub(crate) struct Offload {
    threads: FairSemaphore,
    /// For each lane of organizations, the jobs until the next one is tried on a worker.
    backoffs: Vec<AtomicU32>,
}

impl Offload {
    pub(crate) fn new(workers: usize) -> Self {
        let backoffs = (0..LANES).map(|_| AtomicU32::new(0)).collect();
        Self { threads: FairSemaphore::new("edge-checks", workers + 1), backoffs }
    }

    /// Tries work on this thread. It gets a time, after which it must give up. `None` means that it is for [`Self::run`].
    pub(crate) fn try_inline<T>(&self, org: &str, work: impl FnOnce(Duration) -> Option<T>) -> Option<T> {
        let backoff = &self.backoffs[counter_of(0, org.as_bytes()) as usize % LANES];
        if backoff.try_update(Ordering::Relaxed, Ordering::Relaxed, |jobs| jobs.checked_sub(1)).is_ok() {
            return None;
        }
        let output = work(INLINE_TIME_MAX);
        if output.is_none() {
            backoff.store(INLINE_BACKOFF_JOBS, Ordering::Relaxed);
        }
        output
    }

    pub(crate) async fn run<T: Send + 'static>(
        &self,
        org: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Reason> {
        let turn =
            tokio::time::timeout(WAIT_MAX, self.threads.acquire(org)).await.map_err(|_| Reason::EdgeFull)?;
        // The work keeps its turn when the client leaves.
        let job = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            work()
        });
        job.await.map_err(|_| Reason::Internal)
    }
}

/// What is logged if [`Offload::run`] fails.
pub(crate) const NO_TURN: &str = "the edge has no CPU time for the check";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_work_keeps_only_its_organization_off_the_workers_for_a_while() {
        let offload = Offload::new(1);
        let is_inline = |org| offload.try_inline(org, |_| Some(())).is_some();
        assert!(is_inline("slow"));
        assert_eq!(offload.try_inline("slow", |_| None::<()>), None);
        assert!((0..INLINE_BACKOFF_JOBS).all(|_| !is_inline("slow") && is_inline("other")));
        assert!(is_inline("slow"));
    }
}
