//! Asks the kernel's `sock_diag` for the socket options that `/proc` does not show.

use super::netlink::{IPV4, IPV6, attributes, message, messages};
use rustix::net::{RecvFlags, SendFlags, recv, send};
use std::net::IpAddr;
use std::os::fd::OwnedFd;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// `NLM_F_REQUEST | NLM_F_DUMP`.
const DUMP: u16 = 0x301;
const IPPROTO_UDP: u8 = 17;
/// The mask for `TCP_CLOSE`, which is the state of a UDP socket without a peer.
const UNCONNECTED: u32 = 1 << 7;
const INET_DIAG_SKV6ONLY: u16 = 11;
/// The sizes of `inet_diag_sockid` and `inet_diag_msg`.
const ID_BYTES: usize = 48;
const REPLY_BYTES: usize = 72;
/// The offsets of `idiag_src` and `idiag_if` in `inet_diag_msg`.
const ADDRESS_OFFSET: usize = 8;
const DEVICE_OFFSET: usize = 40;
/// The index of `lo` in every namespace.
const LOOPBACK_INDEX: u32 = 1;

/// The options of a UDP socket that limit what it receives.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct UdpOptions {
    /// Whether it has `IPV6_V6ONLY`.
    pub is_ipv6_only: bool,
    /// Whether `SO_BINDTODEVICE` ties it to `lo`.
    pub is_loopback_only: bool,
}

/// The options of the unconnected UDP sockets at an address; empty if the kernel lacks `udp_diag`. The first batch of
/// replies is enough: only workers that share a port have more sockets.
pub(super) fn udp_options(socket: &OwnedFd, address: IpAddr, port: u16) -> Option<Vec<UdpOptions>> {
    let (family, octets) = match address {
        IpAddr::V4(address) => (IPV4, address.octets().to_vec()),
        IpAddr::V6(address) => (IPV6, address.octets().to_vec()),
    };
    let header = [[family, IPPROTO_UDP, 0, 0], UNCONNECTED.to_ne_bytes()].concat();
    let request = [&header[..], &port.to_be_bytes(), &[0; ID_BYTES - 2]].concat();
    send(socket, &message(SOCK_DIAG_BY_FAMILY, DUMP, &request), SendFlags::empty()).ok()?;
    let mut buffer = [0; 8192];
    let (length, _) = recv(socket, &mut buffer, RecvFlags::empty()).ok()?;
    let options = |body: &[u8]| {
        let (reply, rest) = body.split_at_checked(REPLY_BYTES)?;
        reply[ADDRESS_OFFSET..].starts_with(&octets).then(|| UdpOptions {
            is_ipv6_only: attributes(rest).any(|(kind, value)| kind == INET_DIAG_SKV6ONLY && value == [1]),
            is_loopback_only: reply[DEVICE_OFFSET..].starts_with(&LOOPBACK_INDEX.to_ne_bytes()),
        })
    };
    let replies = messages(&buffer[..length]).filter(|(kind, _)| *kind == SOCK_DIAG_BY_FAMILY);
    Some(replies.filter_map(|(_, body)| options(body)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::SocketKind;
    use socket2::{Domain, Socket, Type};
    use std::net::SocketAddr;

    #[test]
    fn the_kernel_reports_the_options_of_a_socket() {
        for (address, is_ipv6_only, is_loopback_only) in [
            ("[::]:0", true, false),
            ("[::]:0", false, false),
            ("[::]:0", false, true),
            ("0.0.0.0:0", false, false),
            ("0.0.0.0:0", false, true),
        ] {
            let address: SocketAddr = address.parse().unwrap();
            let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None).unwrap();
            if address.is_ipv6() {
                socket.set_only_v6(is_ipv6_only).unwrap();
            }
            socket.bind_device(is_loopback_only.then_some(b"lo")).unwrap();
            socket.bind(&address.into()).unwrap();
            let port = socket.local_addr().unwrap().as_socket().unwrap().port();
            let options = udp_options(&SocketKind::Diag.make().unwrap(), address.ip(), port);
            assert_eq!(options.unwrap(), [UdpOptions { is_ipv6_only, is_loopback_only }], "{address}");
        }
    }
}
