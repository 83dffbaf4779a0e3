//! The CPU time and memory of a host's services, which wait for control.

use atoll_wire::stats::ResourceStats;
use std::collections::BTreeMap;

/// Reports follow the wall clock, so that each minute of the history gets as many.
const PERIOD_MS: u64 = 15_000;

/// One row for each service that has run here in the current period.
#[derive(Debug, Default)]
pub(crate) struct PendingResources {
    services: BTreeMap<String, ResourceStats>,
    period: u64,
}

impl PendingResources {
    pub(crate) fn add(&mut self, sample: ResourceStats) {
        let merge = |known: &mut ResourceStats| {
            known.cpu_ms = known.cpu_ms.saturating_add(sample.cpu_ms);
            known.memory_bytes = known.memory_bytes.max(sample.memory_bytes);
        };
        self.services.entry(sample.cluster.clone()).and_modify(merge).or_insert(sample);
    }

    /// Takes the rows out, once in each period.
    pub(crate) fn take(&mut self, now_ms: u64) -> Vec<ResourceStats> {
        let period = now_ms / PERIOD_MS;
        if std::mem::replace(&mut self.period, period) == period {
            return Vec::new();
        }
        std::mem::take(&mut self.services).into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_has_all_cpu_time_and_the_peak_of_memory() {
        let sample =
            |cpu_ms, memory_bytes| ResourceStats { cluster: "o/a/web".to_owned(), cpu_ms, memory_bytes };
        let mut pending = PendingResources::default();
        pending.add(sample(5, 900));
        assert_eq!(pending.take(PERIOD_MS - 1), []);
        pending.add(sample(7, 100));
        assert_eq!(pending.take(PERIOD_MS), [sample(12, 900)]);
        assert_eq!(pending.take(2 * PERIOD_MS), []);
    }
}
