//! Congestion control of the TCP connections between sites.

use crate::net::listen::{limit_unsent_bytes, set_congestion_control};
use prometheus_client::metrics::gauge::Gauge;
use socket2::{Domain, SockRef, Socket, Type};
use std::os::fd::AsFd;
use std::sync::Arc;
use tracing::warn;

/// BBR goes on at the line's pace when packets get lost, where CUBIC slows down to a hundredth.
pub const DEFAULT_CONGESTION_CONTROL: &str = "bbr";

/// The options of sockets on high-latency links.
#[derive(Debug, Clone)]
pub struct WanOptions {
    /// The algorithm's name in the kernel. Empty: the kernel's own choice.
    pub congestion_control: Arc<str>,
    /// Counts the connections whose rate the queue limiter caps. `None` turns the limiter off.
    pub queue_limiter: Option<Gauge>,
}

impl Default for WanOptions {
    fn default() -> Self {
        Self { congestion_control: DEFAULT_CONGESTION_CONTROL.into(), queue_limiter: Some(Gauge::default()) }
    }
}

impl WanOptions {
    /// Prepares a socket, or all that a listener will accept. A kernel without the algorithm keeps its own choice.
    pub fn apply<S: AsFd>(&self, socket: &S) {
        if !self.congestion_control.is_empty() {
            set_congestion_control(socket, &self.congestion_control);
        }
        limit_unsent_bytes(socket);
    }
}

/// Warns if the kernel refuses an algorithm that the operator has chosen in `key`.
pub fn check_congestion_control(key: &str, name: &str) {
    if name.is_empty() || name == DEFAULT_CONGESTION_CONTROL {
        return;
    }
    let Ok(socket) = Socket::new(Domain::IPV4, Type::STREAM, None) else { return };
    if let Err(error) = SockRef::from(&socket).set_tcp_congestion(name.as_bytes()) {
        warn!(name, %error, "`{key}` has no effect: choose one of `sysctl net.ipv4.tcp_allowed_congestion_control`");
    }
}
