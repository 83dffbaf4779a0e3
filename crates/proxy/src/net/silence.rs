//! How long a hop bears with a peer that sends nothing (decision 99).

use crate::metrics::ProxyMetrics;
use crate::net::admission::{Admission, Admissions};
use prometheus_client::metrics::gauge::Gauge;
use std::sync::LazyLock;
use std::time::Duration;

/// Most requests of a process that wait for a silent path.
const HELD_MAX: usize = 4096;
static HELD: LazyLock<Admissions> = LazyLock::new(|| Admissions::new(HELD_MAX));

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
pub(crate) struct HoldPermit {
    _admission: Admission,
    gauge: Gauge,
}

impl HoldPermit {
    /// Takes a place in the share of the organization of `cluster`. `None` if too many wait.
    pub(crate) fn take(cluster: &str, metrics: &ProxyMetrics) -> Option<Self> {
        Self::take_from(&HELD, cluster, metrics)
    }

    fn take_from(places: &Admissions, cluster: &str, metrics: &ProxyMetrics) -> Option<Self> {
        let org = cluster.split('/').next().unwrap_or_default();
        let Some(admission) = places.take_for(org) else {
            metrics.hold_overflows.inc();
            return None;
        };
        metrics.requests_held.inc();
        Some(Self { _admission: admission, gauge: metrics.requests_held.clone() })
    }
}

impl Drop for HoldPermit {
    fn drop(&mut self) {
        self.gauge.dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_organization_cannot_fill_the_queue() {
        let (places, metrics) = (Admissions::new(HELD_MAX), ProxyMetrics::unregistered());
        let take = |cluster| HoldPermit::take_from(&places, cluster, &metrics);
        let permits: Vec<_> = std::iter::from_fn(|| take("acme/shop/web")).collect();
        assert!(take("acme/blog/web").is_none() && take("globex/shop/web").is_some());
        assert_eq!((metrics.requests_held.get(), metrics.hold_overflows.get()), (3072, 2));
        drop(permits);
        assert_eq!(metrics.requests_held.get(), 0);
    }
}
