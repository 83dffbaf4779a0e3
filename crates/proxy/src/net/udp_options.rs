//! Options of UDP sockets that no library has by name.

use nix::sys::socket::{setsockopt, sockopt};
use nix::{getsockopt_impl, libc, setsockopt_impl, sockopt_impl};
use std::io;
use std::net::UdpSocket;

sockopt_impl!(Ipv4MtuDiscover, Both, libc::IPPROTO_IP, libc::IP_MTU_DISCOVER, libc::c_int);
sockopt_impl!(Ipv6MtuDiscover, Both, libc::IPPROTO_IPV6, libc::IPV6_MTU_DISCOVER, libc::c_int);

/// Restores the kernel's default of fragmenting datagrams that exceed the path MTU. quinn turns it off for its sockets,
/// because QUIC discovers the MTU by itself.
///
/// # Errors
/// When the kernel refuses an option.
pub fn allow_fragmentation(socket: &UdpSocket) -> io::Result<()> {
    setsockopt(socket, Ipv4MtuDiscover, &libc::IP_PMTUDISC_WANT)?;
    if socket.local_addr()?.is_ipv6() {
        setsockopt(socket, Ipv6MtuDiscover, &libc::IPV6_PMTUDISC_WANT)?;
        setsockopt(socket, sockopt::Ipv6DontFrag, &false)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use nix::sys::socket::getsockopt;

    #[test]
    fn a_socket_of_quinn_fragments_again() {
        // Not every machine has IPv6, whose largest datagram exceeds even the MTU of loopback.
        let (socket, bytes) = UdpSocket::bind("[::1]:0")
            .map_or_else(|_| (UdpSocket::bind("127.0.0.1:0").unwrap(), 65_507), |socket| (socket, 65_527));
        quinn::udp::UdpSocketState::new((&socket).into()).unwrap();
        allow_fragmentation(&socket).unwrap();
        assert_eq!(getsockopt(&socket, Ipv4MtuDiscover), Ok(libc::IP_PMTUDISC_WANT));
        assert_eq!(socket.send_to(&vec![0; bytes], socket.local_addr().unwrap()).unwrap(), bytes);
    }
}
