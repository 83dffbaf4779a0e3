//! The logs and metrics of one filter, from all workers.

use serde::Serialize;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

const LINES_MAX: usize = 20;
const LINE_BYTES_MAX: usize = 400;
const METRICS_MAX: usize = 32;
const METRIC_NAME_BYTES_MAX: usize = 100;

/// A filter's latest lines, and the values of its metrics.
#[derive(Debug, Default)]
pub struct Telemetry {
    lines: Mutex<VecDeque<LogLine>>,
    metrics: Mutex<Vec<Metric>>,
}

/// A line of a filter's log.
#[derive(Debug, Clone, Serialize)]
pub struct LogLine {
    /// In ms since 1970.
    pub at_ms: u64,
    /// `info`, `warn` or `error`.
    pub level: &'static str,
    /// As the filter wrote it, perhaps cut short.
    pub text: String,
}

#[derive(Debug)]
pub(crate) struct Metric {
    name: String,
    pub(crate) value: i64,
    /// Set for a histogram, whose value is the sum.
    pub(crate) count: Option<i64>,
}

impl Telemetry {
    /// The oldest first.
    #[must_use]
    pub fn lines(&self) -> Vec<LogLine> {
        lock(&self.lines).iter().cloned().collect()
    }

    /// Names and values. A histogram has `NAME_sum` and `NAME_count`.
    #[must_use]
    pub fn metrics(&self) -> BTreeMap<String, i64> {
        let series = |Metric { name, value, count }: &Metric| match count {
            Some(count) => vec![(format!("{name}_sum"), *value), (format!("{name}_count"), *count)],
            None => vec![(name.clone(), *value)],
        };
        lock(&self.metrics).iter().flat_map(series).collect()
    }

    pub(crate) fn log(&self, line: LogLine) {
        let mut lines = lock(&self.lines);
        if lines.len() >= LINES_MAX {
            lines.pop_front();
        }
        lines.push_back(line);
    }

    /// Returns the metric's id; `None` if there are too many.
    pub(crate) fn define(&self, name: &[u8], is_histogram: bool) -> Option<u32> {
        let plain = |byte: &u8| {
            if byte.is_ascii_alphanumeric() || b".-".contains(byte) { char::from(*byte) } else { '_' }
        };
        let name: String = name.iter().take(METRIC_NAME_BYTES_MAX).map(plain).collect();
        let mut metrics = lock(&self.metrics);
        let id = metrics.iter().position(|metric| metric.name == name).unwrap_or(metrics.len());
        if id == metrics.len() && id < METRICS_MAX {
            metrics.push(Metric { name, value: 0, count: is_histogram.then_some(0) });
        }
        (id < METRICS_MAX).then_some(id as u32)
    }

    pub(crate) fn with_metric<R>(&self, id: u32, change: impl FnOnce(&mut Metric) -> R) -> Option<R> {
        lock(&self.metrics).get_mut(id as usize).map(change)
    }
}

pub(crate) fn clipped(text: &[u8]) -> String {
    String::from_utf8_lossy(&text[..text.len().min(LINE_BYTES_MAX)]).trim_end().to_owned()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
