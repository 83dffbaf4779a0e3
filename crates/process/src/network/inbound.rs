//! Reaches a program that has a network identity as another machine would: at its own address, and from the caller's.

use super::{NetworkNamespace, PortBinding, SocketKind};
use socket2::SockRef;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use tokio::net::{TcpSocket, TcpStream, UdpSocket};

/// The source of the edges' HTTP requests, whose forwarding headers a server can trust.
pub const INGRESS_ADDRESS: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 3);
/// The source of connections and datagrams from the edges' ports, and of callers that name no address.
pub const ANONYMOUS_ADDRESS: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 4);
/// A program that listens only on `::1` sees its callers within the prefix of NAT64 (RFC 6052).
pub(super) const IPV6_SOURCES: Ipv6Addr = Ipv6Addr::new(0x64, 0xff9b, 0, 0, 0, 0, 0, 0);

/// The ends of inbound connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InboundRoute {
    /// The caller's address.
    pub source: Ipv4Addr,
    /// The instance's address.
    pub destination: Ipv4Addr,
}

impl InboundRoute {
    /// Tries the instance's address first: a server may tell its peers where it was reached, or serve more on loopback.
    pub(super) async fn connect(
        self,
        network: &NetworkNamespace,
        fallback: SocketAddr,
    ) -> io::Result<TcpStream> {
        let own = SocketAddr::from((self.destination, fallback.port()));
        match self.socket(network, false)?.connect(own).await {
            Err(cause) if cause.kind() == io::ErrorKind::ConnectionRefused && fallback != own => {
                self.socket(network, fallback.is_ipv6())?.connect(fallback).await
            }
            result => result,
        }
    }

    /// TPROXY delivers the replies to this socket, because it is transparent and connected.
    pub(super) async fn connect_udp(
        self,
        network: &NetworkNamespace,
        fallback: SocketAddr,
    ) -> io::Result<UdpSocket> {
        let socket = network.socket_of(SocketKind::Udp4)?;
        SockRef::from(&socket).set_ip_transparent_v4(true)?;
        rustix::net::bind(&socket, &SocketAddr::from((self.source, 0)))?;
        let socket = UdpSocket::from_std(socket.into())?;
        let own = SocketAddr::from((self.destination, fallback.port()));
        let is_loopback_only = fallback.ip() == Ipv4Addr::LOCALHOST
            && network.udp_binding(Some(self.destination), fallback.port()) == PortBinding::Loopback;
        socket.connect(if is_loopback_only { fallback } else { own }).await?;
        Ok(socket)
    }

    fn socket(self, network: &NetworkNamespace, is_ipv6: bool) -> io::Result<TcpSocket> {
        let socket = TcpSocket::from_std_stream(network.socket(is_ipv6)?.into());
        // The flag also applies to a socket of IPv6.
        SockRef::from(&socket).set_ip_transparent_v4(true)?;
        let source = match is_ipv6 {
            true => {
                IpAddr::from(Ipv6Addr::from_bits(IPV6_SOURCES.to_bits() | u128::from(self.source.to_bits())))
            }
            false => self.source.into(),
        };
        bind_source(&socket, source).map(|()| socket)
    }
}

/// Sets a socket's address, and lets `connect` choose the port. One that `bind` chooses is lost to all other
/// connections, also in `TIME_WAIT`.
///
/// # Errors
/// When the socket may not have that address.
pub fn bind_source(socket: &TcpSocket, source: IpAddr) -> io::Result<()> {
    nix::sys::socket::setsockopt(socket, nix::sys::socket::sockopt::IpBindAddressNoPort, &true)?;
    socket.bind((source, 0).into())
}
