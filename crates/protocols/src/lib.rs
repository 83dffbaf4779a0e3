//! The protocols that a sidecar reads besides HTTP. Nothing here does I/O.

pub mod database;
pub mod xds;
