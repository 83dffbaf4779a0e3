//! `public_address`: one key for all the addresses that a node advertises.

use super::NodeConfig;
use atoll_model::Role;
use atoll_process::address::{self, is_private, unspecified_like};
use atoll_process::files;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

/// The ports between nodes, unless the configuration names others.
pub const NODE_PLANE_PORT: u16 = 7401;
/// See [`NODE_PLANE_PORT`].
pub const GOSSIP_PORT: u16 = 7402;
/// See [`NODE_PLANE_PORT`].
pub const GATEWAY_PORT: u16 = 7403;

/// The value of the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum PublicAddress {
    /// That of the default route; behind NAT, the one that control sees.
    Auto,
    /// One that the operator names.
    Fixed(IpAddr),
}

impl TryFrom<String> for PublicAddress {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match text.parse::<IpAddr>() {
            _ if text == "auto" => Ok(Self::Auto),
            Ok(ip) if !ip.is_unspecified() && !ip.is_multicast() => Ok(Self::Fixed(ip)),
            _ => Err("expected \"auto\", or the IP address at which this machine is reached".to_owned()),
        }
    }
}

impl From<PublicAddress> for String {
    fn from(address: PublicAddress) -> Self {
        match address {
            PublicAddress::Auto => "auto".to_owned(),
            PublicAddress::Fixed(ip) => ip.to_string(),
        }
    }
}

impl PublicAddress {
    /// Finds the address without asking anybody.
    pub(crate) fn detect(data_dir: &Path) -> Option<IpAddr> {
        let saved =
            std::fs::read_to_string(Self::file(data_dir)).ok().and_then(|text| text.trim().parse().ok());
        // The other nodes may have only the family with which this one has joined.
        choose(saved.map_or_else(address::of_default_route, address::of_same_family), saved)
    }

    /// The file that keeps what control has seen, for [`Self::Auto`].
    #[must_use]
    pub fn file(data_dir: &Path) -> PathBuf {
        data_dir.join("public-address")
    }

    pub(crate) fn save(data_dir: &Path, ip: IpAddr) -> std::io::Result<()> {
        files::keep(&Self::file(data_dir), format!("{ip}\n").as_bytes(), 0o600)
    }
}

fn choose(routed: Option<IpAddr>, saved: Option<IpAddr>) -> Option<IpAddr> {
    let public = |ip: &IpAddr| !is_private(*ip);
    routed.filter(public).or_else(|| saved.filter(public)).or(routed).or(saved)
}

/// Opens the listeners that are still at their defaults to other machines, and fills in what they advertise.
pub(super) fn apply(config: &mut NodeConfig) -> Result<(), String> {
    let public = match config.public_address {
        None => return Ok(()),
        Some(PublicAddress::Fixed(ip)) => ip,
        Some(PublicAddress::Auto) => PublicAddress::detect(&config.data_dir)
            .ok_or("`public_address` is \"auto\", but this machine has no default route: name its address")?,
    };
    config.public_ip = Some(public);
    let addresses = config.client_addresses(public);
    let any = unspecified_like(public);
    let open = |key: &str, listen: &mut SocketAddr, usual_port| {
        if *listen == super::loopback() {
            *listen = SocketAddr::new(any, usual_port);
        }
        match listen.port() == 0 || listen.ip().is_loopback() && !public.is_loopback() {
            true => {
                Err(format!("`{key}` is {listen}, which nobody reaches at `public_address`: remove the key"))
            }
            false => Ok(SocketAddr::new(public, listen.port())),
        }
    };
    let NodeConfig { gossip, gateway, edge, host, control, dns, anycast, roles, .. } = config;
    gossip.advertise.get_or_insert(open("gossip.listen", &mut gossip.listen, GOSSIP_PORT)?);
    if roles.has(Role::Gateway) {
        gateway.advertise.get_or_insert(open("gateway.listen", &mut gateway.listen, GATEWAY_PORT)?);
    }
    if let Some(listen) = edge.peer_listen {
        edge.peer_advertise.get_or_insert_with(|| SocketAddr::new(public, listen.port()));
    }
    if host.sidecar_listen == Ipv4Addr::LOCALHOST {
        host.sidecar_listen = any;
    }
    host.sidecar_advertise.get_or_insert(public);
    // Gossip uses only UDP.
    host.shared_port.get_or_insert_with(|| gossip.listen.port());
    if control.node_plane_listen == super::ControlConfig::default().node_plane_listen {
        control.node_plane_listen = SocketAddr::new(any, NODE_PLANE_PORT);
    }
    if dns.advertise.is_empty() && anycast.addresses.is_empty() {
        dns.advertise = addresses;
    }
    Ok(())
}

impl NodeConfig {
    /// The addresses for DNS records: `public`, and that of the other family if the edge listens there too.
    #[must_use]
    pub fn client_addresses(&self, public: IpAddr) -> Vec<IpAddr> {
        let serves = |ip: &IpAddr| {
            let has = |listeners: &[SocketAddr]| {
                listeners.iter().any(|listen| [*ip, unspecified_like(*ip)].contains(&listen.ip()))
            };
            has(&self.edge.https) && (self.dns.listen.is_empty() || has(&self.dns.listen))
        };
        [public].into_iter().chain(address::of_other_family(public).filter(serves)).collect()
    }

    /// Where this machine reaches its own listeners of the mesh, if one address fits them all.
    pub(crate) fn local_ip(&self) -> Option<IpAddr> {
        let all = [self.gateway.listen.ip(), self.host.sidecar_listen].into_iter();
        let all = all.chain(self.edge.peer_listen.map(|listen| listen.ip()));
        let mut specific = all.filter(|ip| !ip.is_unspecified() && !ip.is_loopback());
        let loopback =
            if self.public_ip?.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
        let local = specific.next().unwrap_or(loopback);
        specific.all(|ip| ip == local).then_some(local)
    }

    /// Where other nodes reach a listener of control.
    pub(crate) fn advertised(&self, listen: SocketAddr, gossip_ip: IpAddr) -> SocketAddr {
        let is_translated = self.public_ip.is_some() && !listen.ip().is_loopback();
        match listen.ip().is_unspecified() || is_translated {
            true => SocketAddr::new(gossip_ip, listen.port()),
            false => listen,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(more: &str) -> Result<NodeConfig, String> {
        let text = format!(
            "name = 'a'\nsite = 'fra1'\nregion = 'fra'\nroles = ['control', 'edge', 'gateway', 'host']\n\
             data_dir = '/nowhere'\npublic_address = '203.0.113.7'\nedge.https = ['0.0.0.0:443']\n{more}"
        );
        NodeConfig::parse(&text, Path::new("node.toml")).map_err(|error| error.to_string())
    }

    #[test]
    fn one_key_covers_every_role() {
        let config = parse("").unwrap();
        let text = |address: Option<SocketAddr>| address.unwrap().to_string();
        assert_eq!(config.gossip.listen.to_string(), "0.0.0.0:7402");
        assert_eq!(
            [text(config.gossip.advertise), text(config.gateway.advertise)],
            ["203.0.113.7:7402", "203.0.113.7:7403"]
        );
        assert_eq!(config.host.sidecar_advertise, config.public_ip);
        assert_eq!(text(config.host.shared_listen()), "0.0.0.0:7402");
        assert_eq!(config.dns.advertise, [config.public_ip.unwrap()]);
        let node_plane = config.advertised(config.control.node_plane_listen, config.public_ip.unwrap());
        assert_eq!(node_plane.to_string(), "203.0.113.7:7401");
        assert!(config.control.api_listen.ip().is_loopback(), "the API opens only if asked to");
        assert_eq!(config.local_ip(), Some(Ipv4Addr::LOCALHOST.into()));
    }

    #[test]
    fn keys_that_are_set_count() {
        let config =
            parse("gateway.listen = '10.0.0.10:8403'\nhost.sidecar_advertise = '10.0.0.10'").unwrap();
        assert_eq!(config.gateway.advertise.unwrap().to_string(), "203.0.113.7:8403");
        assert_eq!(config.host.sidecar_advertise, config.local_ip());
        assert!(parse("gossip.listen = '127.0.0.1:7402'").unwrap_err().contains("`gossip.listen`"));
    }

    #[test]
    fn what_control_has_seen_counts_only_behind_nat() {
        let chosen =
            |routed: &str, saved: &str| choose(routed.parse().ok(), saved.parse().ok()).unwrap().to_string();
        assert_eq!(chosen("198.51.100.2", "203.0.113.7"), "198.51.100.2");
        assert_eq!(chosen("10.0.0.10", "203.0.113.7"), "203.0.113.7");
        assert_eq!(chosen("10.0.0.11", "10.0.0.10"), "10.0.0.11");
        assert_eq!(chosen("", "10.0.0.10"), "10.0.0.10");
    }
}
