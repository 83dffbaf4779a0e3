//! The configuration of the role edge.

pub(crate) mod trusted;

use crate::observe::access_log::Field;
use atoll_model::{RegionName, Share};
use atoll_proxy::forward::tunnel::TunnelSettings;
use atoll_proxy::net::tcp_options::TcpOptions;
use atoll_wire::record::EdgeProtection;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::time::Duration;
use trusted::TrustedProxies;

/// The role's configuration.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// Addresses for plain HTTP, which redirects to HTTPS.
    pub http: Vec<SocketAddr>,
    /// Addresses for HTTPS over TCP.
    pub https: Vec<SocketAddr>,
    /// Whether HTTP/3 is served on the UDP ports of `https`, and announced.
    pub http3: bool,
    /// The congestion control of TCP connections from public addresses. Empty: the kernel's own choice.
    pub congestion_control: String,
    /// Networks to which domains and ports can be limited: the edge's own addresses in each, by the network's name.
    pub networks: BTreeMap<String, Vec<IpAddr>>,
    /// Settings for the connections of single listeners, by their address with the port.
    pub tcp: BTreeMap<SocketAddr, TcpOptions>,
    /// The HTTPS port in redirects; 0 means the port of the first `https` address.
    pub public_https_port: u16,
    /// Proxies in front of this edge, such as a load balancer. They name the client: in `X-Forwarded-For`, or in a
    /// PROXY header.
    pub trusted_proxies: TrustedProxies,
    /// Whether the trusted proxies begin each connection with a PROXY header.
    pub proxy_protocol: bool,
    /// Data-path workers; 0 means one for each core, at most 4.
    pub workers: usize,
    /// Access log: a file to append to, `-` for stdout, or nothing for none.
    pub access_log: Option<PathBuf>,
    /// The fields of the access log, in the file and for collectors; empty: all.
    pub access_log_fields: BTreeSet<Field>,
    /// The share of requests that is logged, besides failed and slow ones.
    pub access_log_sample: Share,
    /// How many requests are kept for `atoll explain`; about 400 bytes each.
    pub recent_requests_max: usize,
    /// Simulated round-trip time to each region's gateways, ms (`atoll dev --wan`).
    pub wan: BTreeMap<RegionName, u64>,
    /// Timers, relays and congestion control of the tunnels.
    pub tunnels: TunnelSettings,
    /// Maximum concurrent requests, over all workers. Each holds at most 64 KiB of its body for a retry, so 20,000
    /// concurrent uploads hold 1.3 GiB at worst.
    pub requests_max: usize,
    /// Maximum client connections, over all workers; about 40 KiB each with TLS.
    pub connections_max: usize,
    /// Maximum memory of the cache, in bytes, for stored responses and those in flight. 0 turns the cache off.
    pub cache_bytes_max: u64,
    /// Maximum length of a stored body, in bytes.
    pub cache_object_bytes_max: u64,
    /// Memory limit of the process, in bytes. Near it, the cache gives memory back. 0 means the limit of the cgroup or
    /// the machine.
    pub memory_limit_bytes: u64,
    /// Whether `Cache-Status` shows the cache key, for operators who want to know why a response is not found.
    pub cache_status_key: bool,
    /// Where other edges may ask for responses from this one's cache (TCP, mutual TLS). Without it they don't, and this
    /// edge asks none of them.
    pub peer_listen: Option<SocketAddr>,
    /// The address that other edges use to reach this one, if it is not `peer_listen`.
    pub peer_advertise: Option<SocketAddr>,
    /// The node's `labels`.
    #[serde(skip)]
    pub labels: BTreeMap<String, String>,
    /// Files in MaxMind's format with the countries and autonomous systems of addresses.
    pub geoip: Vec<PathBuf>,
    /// A file or folder with the firewall's rules; without it, those of Debian's `modsecurity-crs`.
    pub firewall_rules: Option<PathBuf>,
    /// Private networks in which apps may name identity providers.
    pub outside_networks: Vec<IpNet>,
    /// Whether they may name one on this machine, as in `atoll dev`.
    pub outside_loopback: bool,
    /// Addresses in these networks that they may not name.
    pub outside_refused: Vec<SocketAddr>,
    /// A file with CAs of identity providers, beside the machine's.
    pub outside_ca: Option<PathBuf>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            http: Vec::new(),
            https: Vec::new(),
            http3: true,
            congestion_control: "bbr".to_owned(),
            networks: BTreeMap::new(),
            tcp: BTreeMap::new(),
            public_https_port: 0,
            trusted_proxies: TrustedProxies::default(),
            proxy_protocol: false,
            workers: 0,
            access_log: None,
            access_log_fields: BTreeSet::new(),
            access_log_sample: Share::ALL,
            recent_requests_max: 32_768,
            wan: BTreeMap::new(),
            tunnels: TunnelSettings::default(),
            requests_max: 20_000,
            connections_max: 50_000,
            cache_bytes_max: 256 << 20,
            cache_object_bytes_max: 32 << 20,
            memory_limit_bytes: 0,
            cache_status_key: false,
            peer_listen: None,
            peer_advertise: None,
            labels: BTreeMap::new(),
            geoip: Vec::new(),
            firewall_rules: None,
            outside_networks: Vec::new(),
            outside_loopback: false,
            outside_refused: Vec::new(),
            outside_ca: None,
        }
    }
}

impl Config {
    /// Checks that the edge listens on its addresses in each network.
    ///
    /// # Errors
    /// What is wrong, and what to do.
    pub fn check_networks(&self) -> Result<(), String> {
        for (name, addresses) in &self.networks {
            if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-') {
                return Err(format!(
                    "`edge.networks` has the name {name:?}: use letters, digits and hyphens"
                ));
            }
            let listens =
                |ip: &IpAddr| self.https.iter().any(|on| on.ip() == *ip || on.ip().is_unspecified());
            if let Some(ip) = addresses.iter().find(|ip| !listens(ip)) {
                return Err(format!(
                    "`edge.networks.{name}` has {ip}, but the edge does not listen there: add it to `edge.https`"
                ));
            }
        }
        Ok(())
    }

    /// What the edge has for protections, so that control refuses apps that need more.
    #[must_use]
    pub fn protection(&self) -> EdgeProtection {
        EdgeProtection {
            firewall_rules: self.firewall_rules.is_some() || atoll_waf::RuleSet::is_installed(),
            geoip: !self.geoip.is_empty(),
        }
    }

    /// Applies what is configured for a listener.
    pub(crate) fn prepare(tcp: &BTreeMap<SocketAddr, TcpOptions>, sockets: &[TcpListener]) -> io::Result<()> {
        let Some(first) = sockets.first().filter(|_| !tcp.is_empty()) else { return Ok(()) };
        let Some(options) = tcp.get(&first.local_addr()?) else { return Ok(()) };
        sockets.iter().try_for_each(|socket| options.apply(socket))
    }

    /// The fields of the access log, in their order.
    pub(crate) fn logged_fields(&self) -> Vec<Field> {
        let chosen = &self.access_log_fields;
        Field::ALL.iter().copied().filter(|field| chosen.is_empty() || chosen.contains(field)).collect()
    }

    /// The simulated round-trip times.
    pub(crate) fn wan_delays(&self) -> BTreeMap<RegionName, Duration> {
        self.wan.iter().map(|(region, ms)| (region.clone(), Duration::from_millis(*ms))).collect()
    }
}
