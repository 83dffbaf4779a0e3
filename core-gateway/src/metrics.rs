//! Metrics that the gateway has in addition to those of every hop.

use atoll_process::Metrics;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;

/// The names of these fields are those of the labels, which queries depend on.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CallLabels {
    from: &'static str,
    served_by: &'static str,
}

/// Counts calls between services. Clones share the counters.
#[derive(Debug, Clone)]
pub(crate) struct CallMetrics(Family<CallLabels, Counter>);

impl CallMetrics {
    pub(crate) fn register(metrics: &Metrics) -> Self {
        Self(metrics.counters(
            "atoll_gateway_calls",
            "Calls of services, by who brought them (sidecar, gateway) and who answered (own_region, other_region, nobody)",
        ))
    }

    pub(crate) fn count(&self, from_gateway: bool, served_by: &'static str) {
        let from = if from_gateway { "gateway" } else { "sidecar" };
        self.0.get_or_create(&CallLabels { from, served_by }).inc();
    }
}
