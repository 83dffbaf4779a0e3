//! The proxy beside an instance. Inbound, it accepts mutual TLS from the region's gateways and from sidecars of its
//! organization, checks the caller and its permission, and forwards plain HTTP or bytes to the instance on loopback.
//! Outbound, it listens on loopback for each service that the instance calls, and forwards the call to an instance of
//! that service: within this region directly, otherwise through a gateway.
//!
//! Runs on one thread. It gets its whole state from its host over a unix socket, and keeps serving with the last state
//! while the host is away.

mod config;
mod host_link;
mod inbound;
mod outbound;
mod refusals;
mod sidecar;
mod state;
mod telemetry;

pub use config::Config;
pub use sidecar::{BoundSidecar, Sidecar, SidecarError, run_process};

/// Names the sources of this build. `atoll` runs `atoll-sidecar` only if that says the same.
pub const BUILD: &str = env!("ATOLL_SIDECAR_BUILD");
