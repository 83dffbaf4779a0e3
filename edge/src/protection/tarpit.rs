//! Delays refusals, with a fair share for each organization.

use atoll_process::fair_share::FairSemaphore;

/// Maximum refusals that are held back at a time. Further ones are sent at once.
const DELAYS_MAX: usize = 4_096;

#[derive(Debug)]
pub(crate) struct Tarpit(FairSemaphore);

impl Tarpit {
    pub(crate) fn new(connections_max: usize) -> Self {
        Self(FairSemaphore::new("tarpit", DELAYS_MAX.min(connections_max / 10)))
    }

    /// Waits for `delay`. Returns false at once if the organization has its share.
    pub(crate) async fn hold(&self, org: &str, delay: impl Future) -> bool {
        let Some(_permit) = self.0.try_acquire(org) else { return false };
        delay.await;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::{Context, Waker};

    #[test]
    fn one_organization_saturates_it_and_another_is_served() {
        let tarpit = Tarpit::new(1_000);
        let hold = |org| {
            let mut delay = Box::pin(tarpit.hold(org, std::future::pending::<()>()));
            delay.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending().then_some(delay)
        };
        let delays = Vec::from_iter(std::iter::from_fn(|| hold("heavy")));
        assert_eq!(delays.len(), 90);
        assert!(hold("light").is_some());
    }
}
