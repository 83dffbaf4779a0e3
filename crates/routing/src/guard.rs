//! Says which addresses a tenant's settings may lead to. A name is resolved first, and each address is checked: what a
//! name says today, it may not say tomorrow.

use ipnet::IpNet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Metadata services of clouds that are not at a link-local address: those of Azure, Alibaba Cloud, AWS and Google Cloud.
const METADATA_SERVICES: [IpAddr; 4] = [
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
];

/// What the operator allows besides the internet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SsrfGuard {
    /// Private networks that tenants may reach.
    pub networks: Vec<IpNet>,
    /// Whether they may reach this machine, as in `atoll dev`.
    pub loopback: bool,
    /// The platform's own addresses.
    pub own: Vec<SocketAddr>,
}

/// Why an address is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SsrfDenial {
    /// It is this machine's own.
    Loopback,
    /// It is in a network that is not the internet, and the operator does not allow it.
    Private,
    /// Machines there can't be told from one another, or it is a service of the machine's own surroundings, such as a
    /// cloud's metadata.
    LinkLocal,
    /// Nothing can be reached there.
    Unusable,
    /// It belongs to the platform.
    Platform,
}

impl fmt::Display for SsrfDenial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Loopback => "it is the gateway's own machine",
            Self::Private => {
                "it is in a private network: the operator can allow that with `gateway.outside_networks`"
            }
            Self::LinkLocal => "link-local addresses and metadata services are never allowed",
            Self::Unusable => "nothing can be reached there",
            Self::Platform => "it belongs to the platform",
        })
    }
}

impl SsrfGuard {
    /// Checks an address right before it is connected to.
    ///
    /// # Errors
    /// Why it is refused.
    pub fn check(&self, address: SocketAddr) -> Result<(), SsrfDenial> {
        let ip = plain(address.ip());
        let is_own = |own: &SocketAddr| {
            let is_there = plain(own.ip()) == ip || (own.ip().is_unspecified() && ip.is_loopback());
            own.port() == address.port() && is_there
        };
        if self.own.iter().any(is_own) {
            return Err(SsrfDenial::Platform);
        }
        match kind(ip) {
            Some(SsrfDenial::Loopback) if self.loopback => Ok(()),
            Some(SsrfDenial::Private) if self.networks.iter().any(|network| network.contains(&ip)) => Ok(()),
            Some(SsrfDenial::Unusable) if self.names_documentation_address(ip) => Ok(()),
            Some(refused) => Err(refused),
            None => Ok(()),
        }
    }

    /// Closed networks put their package caches at addresses for documentation (RFC 5737). The operator must name the
    /// range itself: a larger network does not include it.
    fn names_documentation_address(&self, ip: IpAddr) -> bool {
        matches!(ip, IpAddr::V4(ip) if ip.is_documentation())
            && self.networks.iter().any(|network| network.prefix_len() >= 24 && network.contains(&ip))
    }
}

impl SsrfGuard {
    /// Returns those of some addresses that may be connected to, and why one of the others is refused.
    #[must_use]
    pub fn sort(&self, found: impl IntoIterator<Item = SocketAddr>) -> (Vec<SocketAddr>, Option<SsrfDenial>) {
        let mut refused = None;
        let may = |address: &SocketAddr| self.check(*address).inspect_err(|why| refused = Some(*why)).is_ok();
        (found.into_iter().filter(may).collect(), refused)
    }
}

/// The address that packets really go to: some IPv6 addresses contain one of IPv4 (RFC 4291, 6052, 3056).
fn plain(ip: IpAddr) -> IpAddr {
    let IpAddr::V6(v6) = ip.to_canonical() else { return ip.to_canonical() };
    let [first, second, rest @ .., _, _] = v6.segments();
    let [.., a, b, c, d] = v6.octets();
    match (first, second) {
        (0x64, 0xff9b) if rest == [0; 4] => Ipv4Addr::new(a, b, c, d).into(),
        (0x2002, _) => Ipv4Addr::from(u32::from(v6.segments()[1]) << 16 | u32::from(v6.segments()[2])).into(),
        _ => v6.into(),
    }
}

/// Why an address is not one of the internet; `None` if it is (RFC 6890).
fn kind(ip: IpAddr) -> Option<SsrfDenial> {
    match ip {
        _ if METADATA_SERVICES.contains(&ip) => Some(SsrfDenial::LinkLocal),
        IpAddr::V4(ip) => {
            let [a, b, c, _] = ip.octets();
            Some(match (a, b, c) {
                (127, ..) => SsrfDenial::Loopback,
                (169, 254, _) => SsrfDenial::LinkLocal,
                (10, ..) | (192, 168, _) | (172, 16..=31, _) | (100, 64..=127, _) | (198, 18..=19, _) => {
                    SsrfDenial::Private
                }
                (0 | 224..=255, ..) | (192, 0, 0 | 2) | (198, 51, 100) | (203, 0, 113) => {
                    SsrfDenial::Unusable
                }
                _ => return None,
            })
        }
        IpAddr::V6(ip) => {
            let [first, second, ..] = ip.segments();
            Some(match first {
                _ if ip == Ipv6Addr::LOCALHOST => SsrfDenial::Loopback,
                0xfe80..=0xfebf => SsrfDenial::LinkLocal,
                // Site-local addresses were the private ones before RFC 4193.
                0xfc00..=0xfdff | 0xfec0..=0xfeff => SsrfDenial::Private,
                // Teredo, benchmarks and other assignments; documentation.
                0x2001 if second < 0x200 || second == 0xdb8 => SsrfDenial::Unusable,
                0x3fff if second < 0x1000 => SsrfDenial::Unusable,
                0x2000..=0x3fff => return None,
                _ => SsrfDenial::Unusable,
            })
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn what_manifests_refuse_is_never_allowed() {
        let networks = ["0.0.0.0/0", "::/0"].map(|network| network.parse().unwrap()).into();
        let guard = SsrfGuard { networks, loopback: true, own: Vec::new() };
        let unreachable =
            atoll_model::egress::UNREACHABLE_NETWORKS.map(|text| text.parse::<IpNet>().unwrap());
        assert!(METADATA_SERVICES.iter().all(|ip| unreachable.contains(&IpNet::from(*ip))));
        for network in unreachable {
            for ip in [network.network(), network.broadcast()] {
                assert!(guard.check(SocketAddr::new(ip, 80)).is_err(), "{ip}");
            }
        }
    }

    #[test]
    fn an_address_for_documentation_is_allowed_only_by_its_own_range() {
        let networks = ["203.0.113.0/24", "192.0.0.0/24"].map(|network| network.parse().unwrap()).into();
        let guard = SsrfGuard { networks, ..SsrfGuard::default() };
        let allowed = ["203.0.113.8:443", "192.0.2.8:443", "192.0.0.8:443"];
        assert_eq!(
            allowed.map(|address| guard.check(address.parse().unwrap()).is_ok()),
            [true, false, false]
        );
    }

    #[test]
    fn only_the_internet_is_open_unless_the_operator_says_more() {
        let (none, some) = (
            SsrfGuard::default(),
            SsrfGuard {
                networks: vec!["10.1.0.0/16".parse().unwrap(), "fd00::/8".parse().unwrap()],
                loopback: true,
                own: vec![
                    "127.0.0.1:7400".parse().unwrap(),
                    "0.0.0.0:7402".parse().unwrap(),
                    "203.0.114.9:7403".parse().unwrap(),
                ],
            },
        );
        for (address, plain, opened) in [
            ("93.184.216.34:443", Ok(()), Ok(())),
            ("[2606:2800:220:1::1]:443", Ok(()), Ok(())),
            ("127.0.0.1:5432", Err(SsrfDenial::Loopback), Ok(())),
            ("[::1]:5432", Err(SsrfDenial::Loopback), Ok(())),
            ("[::ffff:127.0.0.1]:5432", Err(SsrfDenial::Loopback), Ok(())),
            ("127.0.0.1:7400", Err(SsrfDenial::Loopback), Err(SsrfDenial::Platform)),
            ("[::ffff:127.0.0.1]:7400", Err(SsrfDenial::Loopback), Err(SsrfDenial::Platform)),
            ("127.9.9.9:7402", Err(SsrfDenial::Loopback), Err(SsrfDenial::Platform)),
            ("203.0.114.9:7403", Ok(()), Err(SsrfDenial::Platform)),
            ("10.1.0.5:5432", Err(SsrfDenial::Private), Ok(())),
            ("10.2.0.5:5432", Err(SsrfDenial::Private), Err(SsrfDenial::Private)),
            ("100.64.0.1:80", Err(SsrfDenial::Private), Err(SsrfDenial::Private)),
            ("[fd12::1]:80", Err(SsrfDenial::Private), Ok(())),
            ("169.254.169.254:80", Err(SsrfDenial::LinkLocal), Err(SsrfDenial::LinkLocal)),
            ("168.63.129.16:80", Err(SsrfDenial::LinkLocal), Err(SsrfDenial::LinkLocal)),
            ("100.100.100.200:80", Err(SsrfDenial::LinkLocal), Err(SsrfDenial::LinkLocal)),
            ("[fd00:ec2::254]:80", Err(SsrfDenial::LinkLocal), Err(SsrfDenial::LinkLocal)),
            ("[fd20:ce::254]:80", Err(SsrfDenial::LinkLocal), Err(SsrfDenial::LinkLocal)),
            ("[64:ff9b::a9fe:a9fe]:80", Err(SsrfDenial::LinkLocal), Err(SsrfDenial::LinkLocal)),
            ("[2002:a9fe:a9fe::1]:80", Err(SsrfDenial::LinkLocal), Err(SsrfDenial::LinkLocal)),
            ("[64:ff9b::101:101]:443", Ok(()), Ok(())),
            ("[64:ff9b:1::101:101]:443", Err(SsrfDenial::Unusable), Err(SsrfDenial::Unusable)),
            ("[2001:0:a9fe::1]:80", Err(SsrfDenial::Unusable), Err(SsrfDenial::Unusable)),
            ("[3fff::1]:80", Err(SsrfDenial::Unusable), Err(SsrfDenial::Unusable)),
            ("[fe80::1]:80", Err(SsrfDenial::LinkLocal), Err(SsrfDenial::LinkLocal)),
            ("0.0.0.0:80", Err(SsrfDenial::Unusable), Err(SsrfDenial::Unusable)),
            ("[::]:80", Err(SsrfDenial::Unusable), Err(SsrfDenial::Unusable)),
            ("224.0.0.1:80", Err(SsrfDenial::Unusable), Err(SsrfDenial::Unusable)),
            ("[ff02::1]:80", Err(SsrfDenial::Unusable), Err(SsrfDenial::Unusable)),
        ] {
            let asked: SocketAddr = address.parse().unwrap();
            assert_eq!((none.check(asked), some.check(asked)), (plain, opened), "{address}");
        }
    }
}
