//! Tunnels from an edge, or from another region's gateway, to a gateway: HTTP/2 connections with a control stream beside
//! the requests. That stream measures the round trip, detects a silent peer, and carries headroom and drain.

mod activity;
mod client;
mod frames;
pub mod relay;
mod rtt;
mod server;
mod settings;

pub use activity::TunnelActivity;
pub use client::{Tunnel, TunnelConfig, TunnelState};
pub use server::{ControlStream, is_control_stream, serve_control_stream};
pub use settings::TunnelSettings;

/// Path of the request that opens a control stream.
pub const CONTROL_PATH: &str = "/atoll/tunnel";
/// Authority of the request that opens a control stream.
pub const CONTROL_AUTHORITY: &str = "mesh.atoll";
/// Version of the control stream's frames.
pub const WIRE_VERSION: u32 = 1;
