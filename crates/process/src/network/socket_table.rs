//! Reads a namespace's listening sockets from `/proc`, where no handshake can tell.

use super::NetworkNamespace;
use std::net::Ipv4Addr;

const TCP_LISTEN: &str = "0A";

/// The addresses at which a port receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PortBinding {
    /// No socket has the port.
    Unbound,
    /// Its sockets are bound only to 127.0.0.1.
    Loopback,
    /// A socket is bound to another address, or to all.
    Open,
}

impl NetworkNamespace {
    /// The binding of a UDP port. Sockets on `::1` don't count, because the mesh delivers no datagrams there.
    #[must_use]
    pub fn udp_binding(&self, port: u16) -> PortBinding {
        binding(&self.table("udp"), port, None)
    }

    /// The binding of a TCP port's listeners.
    #[must_use]
    pub fn tcp_binding(&self, port: u16) -> PortBinding {
        binding(&self.table("tcp"), port, Some(TCP_LISTEN))
    }

    fn table(&self, protocol: &str) -> String {
        let read = |suffix| std::fs::read_to_string(format!("/proc/{}/net/{protocol}{suffix}", self.pid));
        read("").unwrap_or_default() + &read("6").unwrap_or_default()
    }
}

fn binding(table: &str, port: u16, state: Option<&str>) -> PortBinding {
    let (port, loopback) = (format!(":{port:04X}"), u32::from_ne_bytes(Ipv4Addr::LOCALHOST.octets()));
    let ipv6_loopback = format!("{:032X}", u32::from_ne_bytes([0, 0, 0, 1]));
    let addresses = Vec::from_iter(table.lines().filter_map(|line| {
        let mut fields = line.split_whitespace();
        let address = fields.nth(1)?.strip_suffix(&port)?;
        let counts = match state {
            Some(_) => fields.nth(1) == state,
            None => address != ipv6_loopback,
        };
        counts.then_some(address)
    }));
    match addresses.iter().all(|address| address.ends_with(&format!("{loopback:08X}"))) {
        _ if addresses.is_empty() => PortBinding::Unbound,
        true => PortBinding::Loopback,
        false => PortBinding::Open,
    }
}

#[cfg(all(test, target_endian = "little"))]
mod tests {
    use super::*;

    #[test]
    fn a_udp_socket_on_the_ipv6_loopback_does_not_count() {
        let line = |address: &str| format!("0: {address}:0035 00000000:0000 07\n");
        let [ipv6, ipv4, all] = ["00000000000000000000000001000000", "0100007F", "00000000"].map(line);
        assert_eq!(
            ["", &ipv4, &all].map(|other| binding(&format!("{ipv6}{other}"), 53, None)),
            [PortBinding::Unbound, PortBinding::Loopback, PortBinding::Open]
        );
    }
}
