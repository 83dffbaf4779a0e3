//! Tries the addresses of a configuration. Those that the running node holds count as free: a restart takes them over.

use crate::config::NodeConfig;
use crate::ports::Transport;
use atoll_model::Role;
use atoll_process::ListenError;
use rustix::net::{self, AddressFamily, SocketType, sockopt};
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

/// An address of the configuration, with its key.
type Listener = (&'static str, SocketAddr, Transport);

pub(super) fn check(config: &NodeConfig) -> Vec<ListenError> {
    let node = RunningNode::find(&config.data_dir);
    // They stay open until the end, so that two keys with one port collide.
    let mut open = Vec::new();
    let mut inherited = BTreeSet::new();
    let mut errors = Vec::new();
    for (key, address, transport) in listeners(config) {
        let is_shared = config.anycast.addresses.iter().any(|shared| shared.ip() == address.ip());
        match bind(address, transport) {
            Ok(socket) => open.push(socket),
            // `atoll anycast` adds the address.
            Err(cause) if cause.kind() == ErrorKind::AddrNotAvailable && is_shared => {}
            Err(cause)
                if cause.kind() == ErrorKind::AddrInUse
                    && node.holds(address.port(), transport)
                    && inherited.insert((address, transport == Transport::Tcp)) => {}
            Err(cause) => errors.push(ListenError::new(key, address, cause)),
        }
    }
    errors
}

/// Leaves out HTTP/3, without which an edge starts too.
fn listeners(config: &NodeConfig) -> Vec<Listener> {
    let mut tcp = vec![("`admin.listen`", config.admin.listen)];
    let mut add = |key, addresses: &[SocketAddr]| tcp.extend(addresses.iter().map(|address| (key, *address)));
    add("`admin.health_listen`", config.admin.health_listen.as_slice());
    add("`dns.listen`", &config.dns.listen);
    for role in config.roles.iter() {
        match role {
            Role::Control => {
                add("`control.api_listen`", &[config.control.api_listen]);
                add("`control.node_plane_listen`", &[config.control.node_plane_listen]);
            }
            Role::Edge => {
                add("`edge.http`", &config.edge.http);
                add("`edge.https`", &config.edge.https);
                add("`edge.peer_listen`", config.edge.peer_listen.as_slice());
            }
            Role::Gateway => add("`gateway.listen`", &[config.gateway.listen]),
            Role::Host => {
                add("`host.sidecar_listen`", &[SocketAddr::new(config.host.sidecar_listen, 0)]);
                add("`host.shared_port`", config.host.shared_listen().as_slice());
            }
        }
    }
    let dns = config.dns.listen.iter().map(|address| ("`dns.listen` (UDP)", *address));
    let udp = dns.chain([("`gossip.listen` (UDP)", config.gossip.listen)]);
    let tcp = tcp.into_iter().map(|(key, address)| (key, address, Transport::Tcp));
    tcp.chain(udp.map(|(key, address)| (key, address, Transport::Udp))).collect()
}

/// Binds as the roles do: `[::]` leaves `0.0.0.0` to another socket.
fn bind(address: SocketAddr, transport: Transport) -> io::Result<OwnedFd> {
    let family = if address.is_ipv6() { AddressFamily::INET6 } else { AddressFamily::INET };
    let is_tcp = transport == Transport::Tcp;
    let socket = net::socket(family, if is_tcp { SocketType::STREAM } else { SocketType::DGRAM }, None)?;
    if address.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, true)?;
    }
    // Connections in TIME_WAIT are no obstacle.
    sockopt::set_socket_reuseaddr(&socket, is_tcp)?;
    net::bind(&socket, &address)?;
    if is_tcp {
        net::listen(&socket, 1)?;
    }
    Ok(socket)
}

/// The process that has the lock of the data folder.
enum RunningNode {
    None,
    /// Another user's, whose sockets can't be read.
    Hidden,
    /// With the targets of its descriptors.
    Visible(BTreeSet<PathBuf>),
}

impl RunningNode {
    fn find(data_dir: &Path) -> Self {
        let Ok(lock) = data_dir.join("lock").canonicalize() else { return Self::None };
        let pid = fs::read_to_string(&lock).ok().and_then(|text| text.trim().parse::<u32>().ok());
        let descriptors = match pid.map(|pid| fs::read_dir(format!("/proc/{pid}/fd"))) {
            Some(Ok(descriptors)) => descriptors,
            Some(Err(cause)) if cause.kind() == ErrorKind::PermissionDenied => return Self::Hidden,
            _ => return Self::None,
        };
        let targets: BTreeSet<_> =
            descriptors.flatten().flat_map(|entry| fs::read_link(entry.path())).collect();
        // After a reboot, another process may have the pid.
        if targets.contains(&lock) { Self::Visible(targets) } else { Self::None }
    }

    fn holds(&self, port: u16, transport: Transport) -> bool {
        let Self::Visible(targets) = self else { return matches!(self, Self::Hidden) };
        let name = if transport == Transport::Tcp { "tcp" } else { "udp" };
        let port = format!(":{port:04X}");
        // The second and the tenth column are the local address and the inode: proc_net(5).
        let is_held = |line: &str| match line.split_ascii_whitespace().collect::<Vec<_>>()[..] {
            [_, local, _, _, _, _, _, _, _, inode, ..] if local.ends_with(&port) => {
                targets.contains(Path::new(&format!("socket:[{inode}]")))
            }
            _ => false,
        };
        let tables = ["", "6"].map(|family| fs::read_to_string(format!("/proc/net/{name}{family}")));
        tables.iter().flatten().any(|table| table.lines().any(is_held))
    }
}
