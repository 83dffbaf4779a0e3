//! Chooses ports for the nodes of `atoll dev`.

use crate::failure::{Failure, Outcome};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{self, UnixDatagram};

/// The range is below the kernel's ports for outgoing connections, so that none of those takes the
/// port of a node that is being restarted.
const RANGE: std::ops::Range<u16> = 20_000..32_000;
/// Ports that are reserved together, so that a large platform needs few descriptors for them.
const BLOCK: u16 = 32;
/// Blocks that are tried for one port.
const TRIES: usize = 2_000;

/// Hands out each port once. Reuses the ports of the last start if they are free.
///
/// A port is free until its node listens, and again while the node restarts. So each `atoll dev` reserves the blocks of
/// its ports, and no other one picks from them until this value is dropped.
#[derive(Debug)]
pub(super) struct Ports {
    last: BTreeMap<String, SocketAddr>,
    given: BTreeMap<String, SocketAddr>,
    /// By their first ports. `None` where the system gives no socket for a reservation.
    blocks: BTreeMap<u16, Option<UnixDatagram>>,
    is_free: fn(SocketAddr) -> bool,
}

impl Ports {
    /// Starts with the last start's addresses, by purpose.
    pub(super) fn new(last: BTreeMap<String, SocketAddr>) -> Self {
        Self { last, given: BTreeMap::new(), blocks: BTreeMap::new(), is_free }
    }

    /// Takes every port for free. In a test process, a child that is just starting holds a copy of each probe's socket.
    #[cfg(test)]
    pub(super) fn all_free() -> Self {
        Self { is_free: |_| true, ..Self::new(BTreeMap::new()) }
    }

    /// Makes the chosen addresses the last start's. They stay reserved.
    pub(super) fn start_again(&mut self) {
        self.last = std::mem::take(&mut self.given);
    }

    /// Returns an address for a purpose that is free for TCP and UDP.
    pub(super) fn pick(&mut self, purpose: &str, ip: IpAddr) -> Outcome<SocketAddr> {
        let last =
            self.last.get(purpose).copied().filter(|address| address.ip() == ip && address.port() != 0);
        let is_given = |ports: &Self, address| ports.given.values().any(|given| *given == address);
        let kept =
            last.filter(|last| !is_given(self, *last) && self.reserve(last.port()) && (self.is_free)(*last));
        let address = kept.or_else(|| self.unused(ip));
        let address =
            address.ok_or_else(|| Failure::failed(format!("no free port on {ip} for {purpose}")))?;
        self.keep(purpose, address);
        Ok(address)
    }

    /// Finds a free port that no purpose has, or had at the last start.
    fn unused(&mut self, ip: IpAddr) -> Option<SocketAddr> {
        let own: Vec<u16> = self.blocks.keys().copied().filter(|first| RANGE.contains(first)).collect();
        let others = (0..TRIES).map(|_| block_of(rand::random_range(RANGE)));
        own.into_iter().chain(others).find_map(|first| {
            if !self.reserve(first) {
                return None;
            }
            let is_used =
                |port| self.given.values().chain(self.last.values()).any(|used| used.port() == port);
            let ports = (first..first + BLOCK).filter(|port| !is_used(*port));
            ports.map(|port| SocketAddr::new(ip, port)).find(|address| (self.is_free)(*address))
        })
    }

    /// Reserves the block of a port. Returns `false` if another `atoll dev` has it.
    ///
    /// An abstract socket belongs to the network namespace as ports do, and ends with its process.
    fn reserve(&mut self, port: u16) -> bool {
        let first = block_of(port);
        if self.blocks.contains_key(&first) {
            return true;
        }
        let name = net::SocketAddr::from_abstract_name(format!("atoll-dev-ports-{first}"));
        match name.and_then(|name| UnixDatagram::bind_addr(&name)) {
            Err(error) if error.kind() == ErrorKind::AddrInUse => false,
            socket => {
                self.blocks.insert(first, socket.ok());
                true
            }
        }
    }

    /// Returns the address that the user chose, or a free one for port 0. `flag` is the option that
    /// changes it.
    pub(super) fn fixed_or_pick(
        &mut self,
        purpose: &str,
        ip: IpAddr,
        port: u16,
        flag: &str,
    ) -> Outcome<SocketAddr> {
        if port == 0 {
            return self.pick(purpose, ip);
        }
        let address = SocketAddr::new(ip, port);
        if let Err(error) = TcpListener::bind(address) {
            let other = format!("choose another port with {flag} PORT ({flag} 0 picks a free one)");
            let fix = match error.kind() {
                ErrorKind::AddrInUse => format!("stop that program, or {other}"),
                _ => other,
            };
            let reason = atoll_process::listen::reason(&error);
            return Err(Failure::failed(format!("{address} can't be used: {reason}")).fix(fix));
        }
        self.keep(purpose, address);
        Ok(address)
    }

    /// Returns the chosen addresses, by purpose.
    pub(super) fn given(&self) -> &BTreeMap<String, SocketAddr> {
        &self.given
    }

    fn keep(&mut self, purpose: &str, address: SocketAddr) {
        self.given.insert(purpose.to_owned(), address);
    }
}

fn block_of(port: u16) -> u16 {
    port - port % BLOCK
}

/// Whether an address is free for TCP and UDP.
pub(super) fn is_free(address: SocketAddr) -> bool {
    TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use std::net::Ipv4Addr;

    const IP: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    #[test]
    fn the_last_port_is_kept_while_it_is_free() {
        let mut ports = Ports::all_free();
        let both = |ports: &mut Ports| {
            let both = ["a", "b"].map(|purpose| ports.pick(purpose, IP).unwrap());
            ports.start_again();
            both
        };
        let [a, b] = both(&mut ports);
        assert_ne!(a, b);
        assert_eq!(both(&mut ports), [a, b]);
        // Another program takes the first port of the block.
        ports.is_free = |address| address.port() % BLOCK != 0;
        let [other, kept] = both(&mut ports);
        assert!(other != a && other != b && kept == b, "{a} and {b} became {other} and {kept}");
    }

    /// Nothing listens yet, as between the choice of ports and the start of the nodes.
    #[test]
    fn platforms_that_start_together_share_no_port() {
        let mut platforms: Vec<Ports> = (0..8).map(|_| Ports::all_free()).collect();
        let mut all = std::collections::BTreeSet::new();
        for n in 0..100 {
            for ports in &mut platforms {
                assert!(all.insert(ports.pick(&n.to_string(), IP).unwrap()));
            }
        }
        // A copy of a data folder remembers the ports of the original.
        assert!(!all.contains(&Ports::new(platforms[0].given().clone()).pick("0", IP).unwrap()));
    }

    #[test]
    fn a_taken_port_names_itself_and_the_flag() {
        let holder = TcpListener::bind((IP, 0)).unwrap();
        let port = holder.local_addr().unwrap().port();
        let failure = Ports::all_free().fixed_or_pick("x", IP, port, "--https-port").unwrap_err();
        assert!(failure.what.contains(&format!("127.0.0.1:{port}")), "{failure}");
        assert!(failure.fix.unwrap().contains("--https-port"));
    }
}
