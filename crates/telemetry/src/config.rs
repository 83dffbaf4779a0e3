//! `[telemetry]` of a node's configuration.

use atoll_model::{OtlpProtocol, Share, Signal};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::PathBuf;

/// The operator's collector, and what holds for apps that say nothing else.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// The collector's base URL.
    pub endpoint: Option<String>,
    /// How OTLP is carried.
    pub protocol: OtlpProtocol,
    /// A file with the requests' header fields.
    pub headers_file: Option<PathBuf>,
    /// A file with CAs of collectors, beside the machine's.
    pub ca: Option<PathBuf>,
    /// What the collector gets.
    pub signals: BTreeSet<Signal>,
    /// The share of requests that is traced, besides failed and slow ones.
    pub sample: Share,
    /// The time to the response's head from which a request is slow.
    pub slow_ms: u64,
    /// Whether an edge follows the `sampled` flag of a client's `traceparent`.
    pub parent_based: bool,
    /// Time between two exports of metrics.
    pub metrics_interval_ms: u64,
    /// What may wait for the collector, for each signal.
    pub queue_bytes_max: usize,
    /// Maximum label sets of `atoll_app_*`; each has about 22 series.
    pub app_series_max: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            endpoint: None,
            protocol: OtlpProtocol::default(),
            headers_file: None,
            ca: None,
            signals: Signal::all(),
            sample: Share::from_hundredths(100),
            slow_ms: 1_000,
            parent_based: true,
            metrics_interval_ms: 30_000,
            queue_bytes_max: 8 << 20,
            app_series_max: 2_000,
        }
    }
}

impl Config {
    /// Checks what needs no file.
    ///
    /// # Errors
    /// What is wrong, and what to do.
    pub fn check(&self) -> Result<(), String> {
        if let Some(endpoint) = &self.endpoint {
            self.protocol.check_endpoint(endpoint).map_err(|why| format!("`telemetry.endpoint`: {why}"))?;
        }
        if self.metrics_interval_ms < 1_000 {
            return Err("`telemetry.metrics_interval_ms` must be at least 1000".to_owned());
        }
        Ok(())
    }
}
