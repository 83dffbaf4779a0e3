//! Limits the retries of a service's requests to a share of them. A service that fails under load would otherwise get up
//! to three times that load.

use std::sync::atomic::{AtomicU32, Ordering};

/// Requests that pay for one retry: retries add 20 % at most.
const REQUESTS_A_RETRY: u32 = 5;
/// Most retries that can be saved up. As many requests may be in flight to an instance that crashes.
const SAVED_MAX: u32 = 1_000;

/// The retries that the requests to one service have paid for.
#[derive(Debug)]
pub struct RetryBudget(AtomicU32);

impl Default for RetryBudget {
    fn default() -> Self {
        Self(AtomicU32::new(SAVED_MAX * REQUESTS_A_RETRY))
    }
}

impl RetryBudget {
    /// Counts a request.
    pub fn deposit(&self) {
        // A full budget is only read, so that workers don't contend for it.
        let paid = self.0.load(Ordering::Relaxed);
        if paid < SAVED_MAX * REQUESTS_A_RETRY {
            // Lost when another worker deposits at the same time: the budget is an estimate.
            let _other = self.0.compare_exchange(paid, paid + 1, Ordering::Relaxed, Ordering::Relaxed);
        }
    }

    /// Pays for a retry. Returns whether it is allowed.
    pub fn withdraw(&self) -> bool {
        let pay = |paid: u32| paid.checked_sub(REQUESTS_A_RETRY);
        self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, pay).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_is_covered_and_a_lasting_failure_adds_a_fifth() {
        let budget = RetryBudget::default();
        let retries = |requests: u32| {
            (0..requests)
                .filter(|_| {
                    budget.deposit();
                    budget.withdraw()
                })
                .count()
        };
        assert_eq!(retries(1_000), 1_000);
        let lasting = retries(100_000);
        assert!((20_000..20_600).contains(&lasting), "{lasting}");
    }
}
