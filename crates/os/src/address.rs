//! This machine's addresses: the one that it sends from, and the public one that 1:1 NAT gives it.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::OnceLock;

/// A fact about the machine, so it is the same for all roles of the process.
static TRANSLATED: OnceLock<(IpAddr, IpAddr)> = OnceLock::new();

/// The source address of the default route, IPv4 first. Sends no packet.
#[must_use]
pub fn of_default_route() -> Option<IpAddr> {
    source_address(false).or_else(|| source_address(true))
}

/// The source address of the default route in the family of `ip`.
#[must_use]
pub fn of_same_family(ip: IpAddr) -> Option<IpAddr> {
    source_address(ip.is_ipv6())
}

/// The second public address of a dual-stack machine whose first one is `public`.
#[must_use]
pub fn of_other_family(public: IpAddr) -> Option<IpAddr> {
    source_address(public.is_ipv4()).filter(|other| !is_private(public) && !is_private(*other))
}

fn source_address(is_ipv6: bool) -> Option<IpAddr> {
    // Reserved for documentation, so no network has a route of its own to them.
    let far = if is_ipv6 {
        IpAddr::from([0x2001, 0xdb8, 0xffff, 0, 0, 0, 0, 1])
    } else {
        IpAddr::from([203, 0, 113, 254])
    };
    let socket = UdpSocket::bind((unspecified_like(far), 0)).ok()?;
    socket.connect((far, 9)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// `0.0.0.0` or `::`, whichever is of the same family.
#[must_use]
pub const fn unspecified_like(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    }
}

/// Whether the internet does not route it: RFC 1918, RFC 6598, RFC 4193, link-local and loopback.
#[must_use]
pub const fn is_private(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        IpAddr::V4(ip) => {
            let is_shared = ip.octets()[0] == 100 && ip.octets()[1] & 0xc0 == 64;
            ip.is_private() || ip.is_link_local() || ip.is_loopback() || is_shared
        }
        IpAddr::V6(ip) => ip.is_unique_local() || ip.is_unicast_link_local() || ip.is_loopback(),
    }
}

/// Says that NAT leads `public` to this machine, whose listeners are also reached at `local`. Only the first call counts.
pub fn set_translation(public: IpAddr, local: IpAddr) {
    TRANSLATED.get_or_init(|| (public, local));
}

/// Where to connect for an address that a node advertises. Connections to this machine's own public address stay on it:
/// not every NAT supports hairpinning, and the provider's firewall would see them.
#[must_use]
pub fn without_hairpin(address: SocketAddr) -> SocketAddr {
    match TRANSLATED.get() {
        Some((public, local)) if *public == address.ip() => SocketAddr::new(*local, address.port()),
        _ => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_addresses_are_told_from_public_ones() {
        for ip in ["10.0.0.10", "172.31.0.1", "192.168.1.1", "100.64.0.1", "100.127.9.9", "fd00::1", "::1"] {
            assert!(is_private(ip.parse().unwrap()), "{ip}");
        }
        for ip in ["100.128.0.1", "172.32.0.1", "203.0.113.7", "2001:db8::1", "::ffff:198.51.100.1"] {
            assert!(!is_private(ip.parse().unwrap()), "{ip}");
        }
    }

    #[test]
    fn only_the_own_public_address_is_replaced() {
        set_translation("203.0.113.7".parse().unwrap(), Ipv4Addr::LOCALHOST.into());
        let to = |address: &str| without_hairpin(address.parse().unwrap()).to_string();
        assert_eq!(to("203.0.113.7:7403"), "127.0.0.1:7403");
        assert_eq!(to("203.0.113.8:7403"), "203.0.113.8:7403");
    }
}
