//! Reads a namespace's listening sockets, where no handshake can tell.

use super::socket_diag::{self, Listener, TCP, Transport, UDP};
use super::{NetworkNamespace, SocketKind};
use std::net::{IpAddr, Ipv4Addr};

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// The addresses at which a UDP port receives the mesh's datagrams. Those use IPv4, and go to the instance's address or
/// to 127.0.0.1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PortBinding {
    /// No socket would receive them.
    Unbound,
    /// A socket receives them only at 127.0.0.1.
    Loopback,
    /// A socket is bound to the instance's address, or to all.
    Open,
}

impl PortBinding {
    /// The binding of a port in the text of `/proc/net/udp` and `udp6`, which does not show the sockets' options.
    #[must_use]
    pub fn in_table(table: &str, own: Ipv4Addr, port: u16) -> Self {
        Self::of(&listeners_in(table, UDP, port), Some(own))
    }

    fn of(listeners: &[Listener], own: Option<Ipv4Addr>) -> Self {
        let is_open = |listener: &Listener| {
            let has_address =
                listener.address.is_unspecified() || own.is_some_and(|own| listener.address == own);
            // Datagrams for the instance's own address arrive at `eth0`.
            has_address && !listener.is_ipv6_only && !(listener.is_loopback_only && own.is_some())
        };
        match listeners.iter().any(is_open) {
            true => Self::Open,
            false if listeners.iter().any(|listener| listener.address == LOOPBACK) => Self::Loopback,
            false => Self::Unbound,
        }
    }
}

impl NetworkNamespace {
    /// The binding of a UDP port. `own` is the instance's address, if it has a network identity.
    #[must_use]
    pub fn udp_binding(&self, own: Option<Ipv4Addr>, port: u16) -> PortBinding {
        PortBinding::of(&self.listeners(UDP, port), own)
    }

    /// Whether a socket listens at a TCP port, on any address.
    #[must_use]
    pub fn has_tcp_listener(&self, port: u16) -> bool {
        !self.listeners(TCP, port).is_empty()
    }

    fn listeners(&self, transport: Transport, port: u16) -> Vec<Listener> {
        let socket = self.socket_of(SocketKind::Diag);
        socket.and_then(|socket| socket_diag::listeners(&socket, transport, port)).unwrap_or_else(|_| {
            let read = |suffix| {
                std::fs::read_to_string(format!("/proc/{}/net/{}{suffix}", self.pid, transport.name))
                    .unwrap_or_default()
            };
            listeners_in(&(read("") + &read("6")), transport, port)
        })
    }
}

fn listeners_in(table: &str, transport: Transport, port: u16) -> Vec<Listener> {
    let (port, state) = (format!(":{port:04X}"), format!("{:02X}", transport.listening_state));
    let listener_of = |line: &str| {
        let mut fields = line.split_whitespace();
        let address = parse_address(fields.nth(1)?.strip_suffix(&port)?)?;
        (fields.nth(1)? == state).then_some(Listener::at(address))
    };
    table.lines().filter_map(listener_of).collect()
}

/// The kernel prints an address as words of 32 bits, each in the processor's byte order.
fn parse_address(hex: &str) -> Option<IpAddr> {
    let word =
        |index: usize| u32::from_str_radix(hex.get(index * 8..index * 8 + 8)?, 16).ok().map(u32::to_ne_bytes);
    if hex.len() == 8 {
        return word(0).map(IpAddr::from);
    }
    let octets = <[u8; 16]>::try_from([word(0)?, word(1)?, word(2)?, word(3)?].as_flattened()).ok()?;
    Some(IpAddr::from(octets).to_canonical())
}

#[cfg(all(test, target_endian = "little"))]
mod tests {
    use super::*;

    #[test]
    fn only_sockets_that_the_mesh_reaches_count() {
        let own = Ipv4Addr::new(198, 18, 0, 5);
        let line = |address: &str| format!("0: {address}:0035 00000000:0000 07\n");
        let unreachable = ["00000000000000000000000001000000", "0200007F", "010012C6", "0200", "é200007F"]
            .map(line)
            .concat()
            + "0: 050012C6:0035 060012C6:0035 01\n";
        for (address, expected) in [
            ("", PortBinding::Unbound),
            ("0100007F", PortBinding::Loopback),
            ("0000000000000000FFFF00000100007F", PortBinding::Loopback),
            ("00000000", PortBinding::Open),
            ("050012C6", PortBinding::Open),
            ("00000000000000000000000000000000", PortBinding::Open),
        ] {
            let table = format!("{unreachable}{}", line(address));
            assert_eq!(PortBinding::in_table(&table, own, 53), expected, "{address}");
            assert_eq!(PortBinding::in_table(&table, own, 54), PortBinding::Unbound);
        }
    }
}
