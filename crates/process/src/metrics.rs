//! One registry of metrics for each process, in Prometheus' text format.
//!
//! Names are `atoll_<component>_<noun>_<unit>`; the encoder appends `_total` to counters. Labels are
//! closed sets: never a host name, a path or an address. `atoll_app_*` has the names of apps, and a bound.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode_registry;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Metric, Registry};
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::{Arc, Mutex, PoisonError};

/// The registry. Clones share it. Keep the handles that `counter` and the other methods return: the registry is locked
/// only to register and to encode.
#[derive(Debug, Clone, Default)]
pub struct Metrics(Arc<Mutex<Registries>>);

#[derive(Debug, Default)]
struct Registries {
    own: Registry,
    included: Vec<Metrics>,
}

impl Metrics {
    /// Creates an empty registry.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Registers any metric under its full name.
    pub fn register(&self, name: &str, help: &str, metric: impl Metric) {
        // The manual's reference is generated from these events: `encode` leaves out families without samples.
        tracing::trace!(metric = name, kind = metric.metric_type().as_str(), help, "registered a metric");
        self.0.lock().unwrap_or_else(PoisonError::into_inner).own.register(name, help, metric);
    }

    /// Registers metrics that are computed when they are read.
    pub fn register_collector(&self, collector: impl Collector) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).own.register_collector(Box::new(collector));
    }

    /// Registers a counter; `_total` is appended to `name`.
    #[must_use]
    pub fn counter(&self, name: &str, help: &str) -> Counter {
        let metric = Counter::default();
        self.register(name, help, metric.clone());
        metric
    }

    /// Registers a gauge.
    #[must_use]
    pub fn gauge(&self, name: &str, help: &str) -> Gauge {
        let metric = Gauge::default();
        self.register(name, help, metric.clone());
        metric
    }

    /// Registers counters with labels. Where a label is known beforehand, look its counter up once and keep it.
    #[must_use]
    pub fn counters<L>(&self, name: &str, help: &str) -> Family<L, Counter>
    where
        L: EncodeLabelSet + Clone + Hash + Eq + Debug + Send + Sync + 'static,
    {
        let metric = Family::<L, Counter>::default();
        self.register(name, help, metric.clone());
        metric
    }

    /// Registers gauges with labels.
    #[must_use]
    pub fn gauges<L>(&self, name: &str, help: &str) -> Family<L, Gauge>
    where
        L: EncodeLabelSet + Clone + Hash + Eq + Debug + Send + Sync + 'static,
    {
        let metric = Family::<L, Gauge>::default();
        self.register(name, help, metric.clone());
        metric
    }

    /// Registers a histogram of seconds, from 100 µs to 26 s in powers of two.
    #[must_use]
    pub fn seconds(&self, name: &str, help: &str) -> Histogram {
        let metric = Histogram::new(exponential_buckets(0.0001, 2.0, 19));
        self.register(name, help, metric.clone());
        metric
    }

    /// Returns all metrics as text (OpenMetrics).
    #[must_use]
    pub fn encode(&self) -> String {
        let mut text = String::new();
        self.encode_into(&mut text);
        text.push_str(
            "# EOF
",
        );
        text
    }

    fn encode_into(&self, text: &mut String) {
        let registries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Writing to a String fails only when a metric's own formatter does.
        let _incomplete = encode_registry(text, &registries.own).is_err();
        registries.included.iter().for_each(|included| included.encode_into(text));
    }

    /// Removes all metrics, for a part that starts anew and registers them again.
    pub fn clear(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Registries::default();
    }

    /// Shows the metrics of another registry too. A part that may fail to start registers in one of its own, so that
    /// its next attempt adds no duplicates.
    pub fn include(&self, other: Self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).included.push(other);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_encoded() {
        let metrics = Metrics::new();
        let counter = metrics.counter("atoll_test_things", "Things");
        counter.inc();
        assert!(metrics.encode().contains("atoll_test_things_total 1"));
    }
}
