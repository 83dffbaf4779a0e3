//! Reads a namespace's listening sockets from `/proc`, where no handshake can tell.

use super::{NetworkNamespace, SocketKind, socket_diag};
use std::net::{IpAddr, Ipv4Addr};

const TCP_LISTEN: &str = "0A";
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
    /// The binding of a port in the text of `/proc/net/udp` and `udp6`. A socket on `[::]` counts as dual-stack.
    #[must_use]
    pub fn in_table(table: &str, own: Ipv4Addr, port: u16) -> Self {
        Self::of(&local_addresses(table, port, None), Some(own), || true)
    }

    fn of(addresses: &[IpAddr], own: Option<Ipv4Addr>, is_dual_stack: impl FnOnce() -> bool) -> Self {
        let is_open = own.into_iter().chain([Ipv4Addr::UNSPECIFIED]).any(|ip| addresses.contains(&ip.into()))
            || (addresses.iter().any(IpAddr::is_unspecified) && is_dual_stack());
        match is_open {
            true => Self::Open,
            false if addresses.contains(&LOOPBACK) => Self::Loopback,
            false => Self::Unbound,
        }
    }
}

impl NetworkNamespace {
    /// The binding of a UDP port. `own` is the instance's address, if it has a network identity.
    #[must_use]
    pub fn udp_binding(&self, own: Option<Ipv4Addr>, port: u16) -> PortBinding {
        PortBinding::of(&local_addresses(&self.table("udp"), port, None), own, || self.is_dual_stack(port))
    }

    /// Whether the binding is [`PortBinding::Loopback`]. Each new flow asks, so this avoids `sock_diag` where it can.
    pub(super) fn is_udp_loopback_only(&self, own: Ipv4Addr, port: u16) -> bool {
        let addresses = local_addresses(&self.table("udp"), port, None);
        addresses.contains(&LOOPBACK)
            && PortBinding::of(&addresses, Some(own), || self.is_dual_stack(port)) == PortBinding::Loopback
    }

    /// Whether a socket listens at a TCP port, on any address.
    #[must_use]
    pub fn has_tcp_listener(&self, port: u16) -> bool {
        !local_addresses(&self.table("tcp"), port, Some(TCP_LISTEN)).is_empty()
    }

    /// Whether a UDP socket on `[::]` receives IPv4 too. That is the kernel's default, so it holds in doubt.
    fn is_dual_stack(&self, port: u16) -> bool {
        let socket = self.socket_of(SocketKind::Diag).ok();
        socket.and_then(|socket| socket_diag::is_udp_ipv6_only(&socket, port)) != Some(true)
    }

    fn table(&self, protocol: &str) -> String {
        let read = |suffix| std::fs::read_to_string(format!("/proc/{}/net/{protocol}{suffix}", self.pid));
        read("").unwrap_or_default() + &read("6").unwrap_or_default()
    }
}

fn local_addresses(table: &str, port: u16, state: Option<&str>) -> Vec<IpAddr> {
    let port = format!(":{port:04X}");
    let address_of = |line: &str| {
        let mut fields = line.split_whitespace();
        let address = parse_address(fields.nth(1)?.strip_suffix(&port)?)?;
        (state.is_none() || fields.nth(1) == state).then_some(address)
    };
    table.lines().filter_map(address_of).collect()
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
            .concat();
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
