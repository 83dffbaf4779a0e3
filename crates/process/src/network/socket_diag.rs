//! Asks the kernel's `sock_diag` for the sockets that listen at a port. Unlike `/proc`, it shows their options, and
//! leaves out the sockets of connections and flows, which can be thousands. It can also abort connections.

use super::netlink::{ACKED, IPV4, IPV6, attributes, dump, message, request};
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const SOCK_DESTROY: u16 = 21;
const INET_DIAG_SKV6ONLY: u16 = 11;
/// The sizes of `inet_diag_sockid` and `inet_diag_msg`.
const ID_BYTES: usize = 48;
const REPLY_BYTES: usize = 72;
/// The offsets of `idiag_src` and `idiag_if` in `inet_diag_msg`.
const ADDRESS_OFFSET: usize = 8;
const DEVICE_OFFSET: usize = 40;
/// The offset of its `inet_diag_sockid`.
const ID_OFFSET: usize = 4;
/// The TCP states that wait for the peer's data or FIN: `ESTABLISHED`, `SYN_SENT`, `FIN_WAIT1` and `FIN_WAIT2`.
const OPEN_STATES: u32 = 1 << 1 | 1 << 2 | 1 << 4 | 1 << 5;
/// The index of `lo` in every namespace.
const LOOPBACK_INDEX: u32 = 1;

/// A transport protocol, as the kernel's tables of sockets know it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Transport {
    /// Its file in `/proc/net`.
    pub name: &'static str,
    number: u8,
    /// The state of a socket that receives from any peer.
    pub listening_state: u8,
}

/// The state is `TCP_LISTEN`.
pub(super) const TCP: Transport = Transport { name: "tcp", number: 6, listening_state: 10 };
/// The state is `TCP_CLOSE`: a connected socket receives only its peer's datagrams.
pub(super) const UDP: Transport = Transport { name: "udp", number: 17, listening_state: 7 };

/// A socket without a peer, and the options that limit what it receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Listener {
    pub address: IpAddr,
    /// Whether it has `IPV6_V6ONLY`.
    pub is_ipv6_only: bool,
    /// Whether `SO_BINDTODEVICE` ties it to `lo`.
    pub is_loopback_only: bool,
}

impl Listener {
    /// A socket with the kernel's default options.
    pub(super) const fn at(address: IpAddr) -> Self {
        Self { address, is_ipv6_only: false, is_loopback_only: false }
    }

    fn parse(body: &[u8]) -> Option<Self> {
        let (reply, options) = body.split_at_checked(REPLY_BYTES)?;
        let address = match reply[0] {
            IPV4 => IpAddr::from(*reply[ADDRESS_OFFSET..].first_chunk::<4>()?),
            _ => IpAddr::from(*reply[ADDRESS_OFFSET..].first_chunk::<16>()?).to_canonical(),
        };
        Some(Self {
            address,
            is_ipv6_only: attributes(options).any(|(kind, value)| kind == INET_DIAG_SKV6ONLY && value == [1]),
            is_loopback_only: reply[DEVICE_OFFSET..].starts_with(&LOOPBACK_INDEX.to_ne_bytes()),
        })
    }
}

/// Fails if the kernel lacks `tcp_diag` or `udp_diag`.
pub(super) fn listeners(socket: &OwnedFd, transport: Transport, port: u16) -> io::Result<Vec<Listener>> {
    let mut listeners = Vec::new();
    for family in [IPV4, IPV6] {
        let header =
            [[family, transport.number, 0, 0], (1u32 << transport.listening_state).to_ne_bytes()].concat();
        let request = [&header[..], &port.to_be_bytes(), &[0; ID_BYTES - 2]].concat();
        dump(socket, SOCK_DIAG_BY_FAMILY, &request, |body| listeners.extend(Listener::parse(body)))?;
    }
    Ok(listeners)
}

/// Aborts each TCP connection over IPv4 whose peer has not closed it. Fails without `CONFIG_INET_DIAG_DESTROY`.
pub(super) fn abort_connections(socket: &OwnedFd) -> io::Result<()> {
    let header = [[IPV4, TCP.number, 0, 0], OPEN_STATES.to_ne_bytes()].concat();
    let mut requests = Vec::new();
    dump(socket, SOCK_DIAG_BY_FAMILY, &[&header[..], &[0; ID_BYTES]].concat(), |body| {
        requests.extend(body.get(ID_OFFSET..ID_OFFSET + ID_BYTES).map(|id| [&header[..], id].concat()));
    })?;
    for body in requests {
        match request(socket, &message(SOCK_DESTROY, ACKED, &body), 1) {
            // It has been closed meanwhile.
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => {}
            result => result?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::SocketKind;
    use socket2::{Domain, Socket, Type};
    use std::net::SocketAddr;

    fn port_of(socket: &Socket) -> u16 {
        socket.local_addr().unwrap().as_socket().unwrap().port()
    }

    /// Other processes may have the same port at other addresses.
    fn listeners_at(address: IpAddr, port: u16) -> Vec<Listener> {
        let listeners = listeners(&SocketKind::Diag.make().unwrap(), UDP, port).unwrap();
        listeners.into_iter().filter(|listener| listener.address == address).collect()
    }

    #[test]
    fn the_kernel_reports_the_options_of_a_socket() {
        for (address, is_ipv6_only, is_loopback_only) in [
            ("[::]:0", true, false),
            ("[::]:0", false, false),
            ("[::]:0", false, true),
            ("[::ffff:127.0.0.1]:0", false, false),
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
            let expected = Listener { address: address.ip().to_canonical(), is_ipv6_only, is_loopback_only };
            assert_eq!(listeners_at(expected.address, port_of(&socket)), [expected]);
        }
    }

    #[test]
    fn every_batch_is_read_and_connected_sockets_are_left_out() {
        let mut address: SocketAddr = "127.0.0.9:0".parse().unwrap();
        let sockets = Vec::from_iter((0..300).map(|_| {
            let socket = Socket::new(Domain::IPV4, Type::DGRAM, None).unwrap();
            socket.set_reuse_port(true).unwrap();
            socket.bind(&address.into()).unwrap();
            address.set_port(port_of(&socket));
            socket
        }));
        sockets[..100].iter().for_each(|socket| socket.connect(&address.into()).unwrap());
        assert_eq!(listeners_at(address.ip(), address.port()).len(), 200);
    }

    #[test]
    fn a_tcp_port_has_a_listener_only_while_it_accepts() {
        let address = IpAddr::from([127, 0, 0, 9]);
        let server = std::net::TcpListener::bind((address, 0)).unwrap();
        let port = server.local_addr().unwrap().port();
        let _other_port = std::net::TcpListener::bind((address, 0)).unwrap();
        let _connection = (std::net::TcpStream::connect((address, port)).unwrap(), server.accept().unwrap());
        let count = || {
            let all = listeners(&SocketKind::Diag.make().unwrap(), TCP, port).unwrap();
            all.iter().filter(|listener| listener.address == address).count()
        };
        assert_eq!(count(), 1);
        // A process that another test is starting may hold a copy of the descriptor.
        socket2::SockRef::from(&server).shutdown(std::net::Shutdown::Read).unwrap();
        assert_eq!(count(), 0);
    }

    #[test]
    fn a_protocol_without_a_module_is_an_error() {
        let request = [&[IPV4, 253, 0, 0][..], &[0; 4 + ID_BYTES]].concat();
        assert!(dump(&SocketKind::Diag.make().unwrap(), SOCK_DIAG_BY_FAMILY, &request, |_| {}).is_err());
    }
}
