//! Settings of the gateway role.

use atoll_model::RegionName;
use atoll_proxy::forward::tunnel::TunnelSettings;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

/// Configuration of the role.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// TCP address that tunnels and sidecars connect to.
    pub listen: SocketAddr,
    /// Address at which others reach the gateway; `None` means `listen`.
    pub advertise: Option<SocketAddr>,
    /// Number of data-path workers; 0 means one for each core, at most 4.
    pub workers: usize,
    /// Most requests at a time, over all workers. Each holds at most 64 KiB of its body for a retry. Once only a
    /// quarter is left, a service that holds a 64th of the total gets no more for its calls.
    pub requests_max: usize,
    /// Most connections at a time. Each worker of an edge, and of another region's gateway, has a few.
    pub connections_max: usize,
    /// How many of the connections may come from sidecars, which have one or two each; the rest is left to tunnels.
    /// Shared among the services as requests are.
    pub sidecar_connections_max: usize,
    /// Private networks that external services may be in. Others are only reached on the internet.
    pub outside_networks: Vec<IpNet>,
    /// Whether they may also be on this machine (`atoll dev`), except at `outside_refused`.
    pub outside_loopback: bool,
    /// Folder with files that list endpoints. None: there are no such files.
    pub outside_files: Option<PathBuf>,
    /// File with the CAs (PEM) of endpoints with `https://`. None: those that the machine trusts.
    pub outside_ca: Option<PathBuf>,
    /// Namespaces whose services tenants may look up with the gateway's own account, if it runs in a Kubernetes
    /// cluster.
    pub outside_kubernetes: Vec<String>,
    /// DNS servers that their names are asked of. Empty: the machine's.
    pub outside_resolvers: Vec<SocketAddr>,
    /// Addresses of the platform.
    pub outside_refused: Vec<SocketAddr>,
    /// How long the last addresses of an external service are used while its service discovery fails.
    pub discovery_stale_ms: u64,
    /// Simulated round-trip time to each region's gateways, in ms (`atoll dev --wan`).
    pub wan: BTreeMap<RegionName, u64>,
    /// Timers and relays of the tunnels.
    pub tunnels: TunnelSettings,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            listen: (Ipv4Addr::LOCALHOST, 0).into(),
            advertise: None,
            workers: 0,
            requests_max: 20_000,
            connections_max: 10_000,
            sidecar_connections_max: 8_000,
            outside_networks: Vec::new(),
            outside_loopback: false,
            outside_files: None,
            outside_ca: None,
            outside_kubernetes: Vec::new(),
            outside_resolvers: Vec::new(),
            outside_refused: Vec::new(),
            discovery_stale_ms: 3_600_000,
            wan: BTreeMap::new(),
            tunnels: TunnelSettings::default(),
        }
    }
}
