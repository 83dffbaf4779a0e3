//! How long a hop bears with a peer that sends nothing (decision 99).

use crate::metrics::ProxyMetrics;
use prometheus_client::metrics::gauge::Gauge;
use std::time::Duration;

/// Most requests of a role that wait for a silent path.
const HELD_MAX: i64 = 4096;

/// The timers of connections between hops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SilenceTimers {
    /// The silence after which a connection takes no more requests.
    pub suspect: Duration,
    /// The silence after which its streams end.
    pub dead: Duration,
    /// How long an unsent request waits if there is no other path.
    pub hold: Duration,
}

impl Default for SilenceTimers {
    fn default() -> Self {
        // TCP doubles its retransmission timeout, so an outage of 45 s can silence a connection for twice as long.
        Self {
            suspect: Duration::from_millis(1500),
            dead: Duration::from_secs(90),
            hold: Duration::from_secs(10),
        }
    }
}

/// A request's place among those that wait for a silent path.
#[derive(Debug)]
pub(crate) struct HoldPermit(Gauge);

impl HoldPermit {
    /// `None` if too many wait.
    pub(crate) fn take(metrics: &ProxyMetrics) -> Option<Self> {
        let is_full = metrics.requests_held.inc() >= HELD_MAX;
        metrics.hold_overflows.inc_by(is_full.into());
        Some(Self(metrics.requests_held.clone())).filter(|_| !is_full)
    }
}

impl Drop for HoldPermit {
    fn drop(&mut self) {
        self.0.dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_queue_is_bounded_and_counted() {
        let metrics = ProxyMetrics::unregistered();
        let permits: Vec<_> = (0..HELD_MAX + 2).filter_map(|_| HoldPermit::take(&metrics)).collect();
        assert_eq!((metrics.requests_held.get(), metrics.hold_overflows.get()), (HELD_MAX, 2));
        drop(permits);
        assert_eq!(metrics.requests_held.get(), 0);
    }
}
