//! Asks the kernel's `sock_diag` for a socket option that `/proc` does not show.

use super::netlink::{IPV6, attributes, message, messages};
use rustix::net::{RecvFlags, SendFlags, recv, send};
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

/// Whether the IPv6 sockets of a UDP port all have `IPV6_V6ONLY`. `None` if there are none, or the kernel lacks
/// `udp_diag`. The first batch of replies is enough: only workers that share a port have more sockets.
pub(super) fn is_udp_ipv6_only(socket: &OwnedFd, port: u16) -> Option<bool> {
    let header = [[IPV6, IPPROTO_UDP, 0, 0], UNCONNECTED.to_ne_bytes()].concat();
    let request = [&header[..], &port.to_be_bytes(), &[0; ID_BYTES - 2]].concat();
    send(socket, &message(SOCK_DIAG_BY_FAMILY, DUMP, &request), SendFlags::empty()).ok()?;
    let mut buffer = [0; 8192];
    let (length, _) = recv(socket, &mut buffer, RecvFlags::empty()).ok()?;
    messages(&buffer[..length])
        .filter(|(kind, _)| *kind == SOCK_DIAG_BY_FAMILY)
        .filter_map(|(_, body)| body.get(REPLY_BYTES..))
        .map(|rest| attributes(rest).any(|(kind, value)| kind == INET_DIAG_SKV6ONLY && value == [1]))
        .reduce(|all, one| all && one)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::SocketKind;
    use socket2::{Domain, Socket, Type};
    use std::net::SocketAddr;

    #[test]
    fn the_kernel_tells_an_ipv6_only_socket_from_a_dual_stack_one() {
        let sockets = [true, false].map(|is_ipv6_only| {
            let socket = Socket::new(Domain::IPV6, Type::DGRAM, None).unwrap();
            socket.set_only_v6(is_ipv6_only).unwrap();
            socket.bind(&SocketAddr::from(([0_u16; 8], 0)).into()).unwrap();
            socket
        });
        let answers = sockets.each_ref().map(|socket| {
            let port = socket.local_addr().unwrap().as_socket().unwrap().port();
            is_udp_ipv6_only(&SocketKind::Diag.make().unwrap(), port)
        });
        assert_eq!(answers, [Some(true), Some(false)]);
    }
}
