//! What a node tells about its requests: OTLP to collectors, series by app to Prometheus, statistics to control.
//!
//! Roles only append to bounded queues and tables. Nothing here makes a request wait, and what does not fit is counted.
//! Sidecars don't use this crate: their host passes their spans and counts on.

mod app_lanes;
mod calls;
mod client;
mod config;
mod connections;
mod exporter;
mod lane;
mod metrics;
mod owner;
mod queue;
mod report;
mod resource;
mod resource_usage;
mod series;
mod stats;
mod upkeep;
mod usage;

pub use config::Config;
pub use exporter::{Exporter, NodeFacts, Subject};
pub use resource::Resource;
pub use stats::{Recorder, Stats};
pub use upkeep::Upkeep;
pub use usage::{UsageReporter, UsageSource};

use std::sync::{Mutex, MutexGuard, PoisonError};

/// What roles get from their node. The default exports nothing.
#[derive(Debug, Clone, Default)]
pub struct Telemetry {
    /// Takes spans and log records.
    pub exporter: Exporter,
    /// Takes counts of requests.
    pub stats: Stats,
    /// Accounts for what apps use.
    pub usage: Option<UsageReporter>,
}

/// Telemetry is worth keeping also after a panic.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
