//! What every long-running process of Atoll needs: logs, metrics, an admin listener, tracked tasks, draining, signals,
//! files that are never half written, and text in the encodings that people save.
//!
//! Nothing here knows about requests, records or certificates.

pub mod admin;
pub mod deferred_env;
pub mod drain;
pub mod exit_record;
pub mod fair_share;
pub mod files;
pub mod hot_restart;
pub mod listen;
pub mod logging;
pub mod memory;
pub mod metrics;
pub mod network;
pub mod relay;
pub mod service;
pub mod shared_port;
pub mod signals;
pub mod sockets;
pub mod stat;
pub mod tasks;
pub mod usage;

pub use admin::Admin;
pub use atoll_os::{IS_OPTIMIZED, address, clock, text};
pub use drain::{Drain, DrainTrigger};
pub use listen::ListenError;
pub use metrics::Metrics;
pub use network::NetworkNamespace;
pub use sockets::Sockets;
pub use stat::Stat;
pub use tasks::Tasks;

/// If this process was started as one of the small helpers of an instance, does that work.
#[must_use]
pub fn run_helper_if_asked() -> Option<std::process::ExitCode> {
    relay::run_if_asked().or_else(network::launcher::run_if_asked).or_else(exit_record::run_if_asked)
}
