//! Keeps a node's ports across restarts if possible.
//!
//! A listener with port 0 first tries its last port, so that peers that know the old address find
//! the node without waiting for gossip.

use atoll_process::Sockets;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use tracing::warn;

/// Ports by purpose, saved in the data folder.
#[derive(Debug)]
pub(crate) struct Ports {
    path: PathBuf,
    known: SavedPorts,
    sockets: Sockets,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct SavedPorts(BTreeMap<String, u16>);

/// The protocol for which a port must be free.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transport {
    Tcp,
    Udp,
}

impl Ports {
    /// Reads the saved ports. An unreadable file counts as empty.
    pub(crate) fn load(data_dir: &Path, sockets: Sockets) -> Self {
        let path = data_dir.join("ports.json");
        Self { known: read(&path), path, sockets }
    }

    /// Returns `wanted`. Replaces port 0 by the last port for `purpose`, if that port is free or this process has inherited
    /// it.
    pub(crate) fn prefer(&self, purpose: &str, wanted: SocketAddr, transport: Transport) -> SocketAddr {
        let last = self.known.0.get(purpose).copied().filter(|_| wanted.port() == 0);
        match last.map(|port| SocketAddr::new(wanted.ip(), port)) {
            Some(address) if self.sockets.has_tcp(address) || is_free(address, transport) => address,
            _ => wanted,
        }
    }

    /// Saves the port for `purpose`.
    pub(crate) fn remember(&mut self, purpose: &str, address: SocketAddr) {
        // A role that starts late has a `Ports` of its own.
        self.known = read(&self.path);
        if self.known.0.insert(purpose.to_owned(), address.port()) == Some(address.port()) {
            return;
        }
        let saved = serde_json::to_vec(&self.known)
            .map_err(std::io::Error::from)
            .and_then(|bytes| atoll_process::files::write_atomic(&self.path, &bytes, 0o600));
        if let Err(cause) = saved {
            warn!(%cause, path = %self.path.display(), "cannot save the node's ports; they may change at the next start");
        }
    }
}

fn read(path: &Path) -> SavedPorts {
    std::fs::read(path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
}

fn is_free(address: SocketAddr, transport: Transport) -> bool {
    match transport {
        Transport::Tcp => TcpListener::bind(address).is_ok(),
        Transport::Udp => UdpSocket::bind(address).is_ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_kept_while_it_is_free() {
        let folder = tempfile::tempdir().unwrap();
        // On 127.0.0.1, any connection of another test could take the port meanwhile.
        let any: SocketAddr = "127.77.0.1:0".parse().unwrap();
        // It stays open, so that no listener on all addresses gets the port. A closed socket could also live on in a
        // child that another test has just forked.
        let holder = TcpListener::bind(any).unwrap();
        let taken = holder.local_addr().unwrap();
        let free = SocketAddr::from(([127, 77, 0, 2], taken.port()));
        for (name, address) in [("edge", taken), ("gateway", free)] {
            Ports::load(folder.path(), Sockets::default()).remember(name, address);
        }
        let ports = Ports::load(folder.path(), Sockets::default());
        assert_eq!(ports.prefer("edge", any, Transport::Tcp), any);
        assert_eq!(ports.prefer("gateway", SocketAddr::new(free.ip(), 0), Transport::Tcp), free);
        assert_eq!(ports.prefer("other", any, Transport::Tcp), any);
    }
}
