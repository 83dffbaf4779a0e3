//! How the edge's listeners treat the connections that they accept.

use crate::config::Config;
use crate::config::trusted::TrustedProxies;
use arc_swap::ArcSwap;
use atoll_proxy::net::listen::set_congestion_control;
use atoll_proxy::net::tcp_options::TcpOptions;
use atoll_proxy::net::wan::check_congestion_control;
use http::HeaderValue;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use tokio::net::TcpStream;

/// The settings of the listeners, and their errors.
#[derive(Debug)]
pub(crate) struct ListenerState {
    /// The port on which clients reach HTTPS.
    pub(crate) https_port: u16,
    /// For connections from public networks; empty: the kernel's default.
    congestion_control: String,
    pub(crate) tcp: BTreeMap<SocketAddr, TcpOptions>,
    /// Announces HTTP/3 to clients of earlier versions; `None` if it is not served.
    pub(crate) alt_svc: Option<HeaderValue>,
    pub(crate) trusted_proxies: TrustedProxies,
    /// Whether the trusted proxies send PROXY headers.
    pub(crate) proxy_protocol: bool,
    /// The first byte of the edge's QUIC connection ids.
    pub(crate) site_number: Option<u8>,
    /// Ports that could not be opened, and why.
    pub(crate) port_errors: ArcSwap<Vec<(String, String)>>,
}

impl ListenerState {
    /// `https` are the addresses that were bound.
    pub(crate) fn new(
        config: &Config,
        https: &[SocketAddr],
        serves_http3: bool,
        site_number: Option<u8>,
    ) -> Self {
        check_congestion_control("edge.congestion_control", &config.congestion_control);
        check_congestion_control("edge.tunnels.congestion_control", &config.tunnels.congestion_control);
        let https_port = match config.public_https_port {
            0 => https.first().map_or(443, SocketAddr::port),
            port => port,
        };
        // Clients that can't reach the port by UDP go on as before.
        let alt_svc = HeaderValue::try_from(format!("h3=\":{https_port}\"; ma=86400")).ok();
        Self {
            https_port,
            congestion_control: config.congestion_control.clone(),
            tcp: config.tcp.clone(),
            alt_svc: alt_svc.filter(|_| serves_http3),
            trusted_proxies: config.trusted_proxies.clone(),
            proxy_protocol: config.proxy_protocol,
            site_number,
            port_errors: ArcSwap::default(),
        }
    }

    /// Sets a new connection's congestion control. Private networks rarely lose packets, so the kernel's default
    /// will do there.
    pub(crate) fn prepare(&self, stream: &TcpStream, peer: IpAddr) {
        let has_own = || {
            let Ok(local) = stream.local_addr() else { return true };
            let is_from = |listener: &SocketAddr| {
                listener.port() == local.port()
                    && (listener.ip() == local.ip() || listener.ip().is_unspecified())
            };
            self.tcp
                .iter()
                .any(|(listener, options)| options.congestion_control.is_some() && is_from(listener))
        };
        if !self.congestion_control.is_empty() && !is_nearby(peer) && (self.tcp.is_empty() || !has_own()) {
            set_congestion_control(stream, &self.congestion_control);
        }
    }
}

/// Whether an address belongs to this machine or a private network.
fn is_nearby(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(v4) => v4.is_loopback() || v4.is_private() || v4.is_link_local(),
        IpAddr::V6(v6) => v6.is_loopback() || v6.is_unique_local() || v6.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn private_networks_are_nearby() {
        for (address, expected) in [
            ("127.0.0.1", true),
            ("10.1.2.3", true),
            ("::ffff:192.168.0.1", true),
            ("fd00::1", true),
            ("fe80::1", true),
            ("198.51.100.7", false),
            ("2001:db8::1", false),
        ] {
            assert_eq!(is_nearby(address.parse().unwrap()), expected, "{address}");
        }
    }
}
