//! Sets up a network namespace without a link to others, so that all its outbound traffic arrives at sockets that
//! another process holds.
//!
//! Every IPv4 address is routed to `lo`. Datagrams go to one socket by TPROXY. The SYN of a connection is dropped, and
//! copied to a netlink socket: its holder sends it again with a mark once the destination has accepted, and only then
//! does TPROXY lead it to the listener. So `connect` succeeds only where it would without a proxy.

use super::netlink::{ACKED, APPEND, CREATE, IPV4, attribute, be32, message, nested, request, text};
use super::{SocketKind, routes};
use rustix::net::{bind, listen};
use socket2::SockRef;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::OwnedFd;

/// The address of an instance without a network identity. Without one beside 127.0.0.1, `getaddrinfo` with
/// `AI_ADDRCONFIG` finds nothing.
const SHARED_ADDRESS: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 1);
/// The name server in the instance's `resolv.conf`.
pub const RESOLVER_ADDRESS: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 2);
/// systemd-resolved's address. When it replaces `resolv.conf`, the kernel removes the instance's mount of that file.
pub const STUB_RESOLVER_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 53);
/// Docker's name server, which configurations of nginx name.
pub const DOCKER_RESOLVER_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
/// Where TPROXY delivers. No program can bind this port on all addresses, so it is one that none uses.
const CAPTURE: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(127, 0, 0, 54), 1);
/// Marks a SYN that may reach the listener.
const ADMITTED: u32 = 1;
/// Marks a SYN for 127.0.0.1 that goes to the program after all.
const BYPASS: u32 = 2;
const BACKLOG: i32 = 4096;
const RECEIVE_BUFFER_BYTES: usize = 1 << 20;
/// Enough for the headers of IP and TCP with all their options.
const SYN_BYTES: u32 = 128;
const TABLE: &str = "atoll";
const CHAIN: &str = "capture";

/// The sockets at which a namespace's outbound traffic arrives. None of them blocks.
#[derive(Debug)]
pub struct CaptureSockets {
    /// Receives a copy of each SYN: see [`logged_packets`].
    pub syn_log: OwnedFd,
    /// Accepts the connections whose SYN was sent again. Their local address is the original destination.
    pub listener: std::net::TcpListener,
    /// Receives all datagrams, each with its original destination.
    pub datagrams: std::net::UdpSocket,
    /// Sends whole IP packets into the namespace. A SYN from here reaches the listener.
    pub injector: OwnedFd,
    /// The same, but a SYN to a captured port of 127.0.0.1 reaches the program. `None` without such ports.
    pub bypass_injector: Option<OwnedFd>,
}

/// Sets the namespace up in which `socket` makes sockets. It may have been set up before. `identity` is the
/// instance's own address, if it has one.
pub(super) fn install(
    socket: impl Fn(SocketKind) -> io::Result<OwnedFd>,
    identity: Option<Ipv4Addr>,
    loopback_ports: &[u16],
) -> io::Result<CaptureSockets> {
    let step =
        |what: &'static str| move |cause: io::Error| io::Error::new(cause.kind(), format!("{what}: {cause}"));
    routes::install(&socket(SocketKind::Route)?, identity.unwrap_or(SHARED_ADDRESS), identity.is_some())
        .map_err(step("its routes"))?;
    let syn_log = socket(SocketKind::Netfilter)?;
    let (batch, count) = rules(identity, loopback_ports);
    request(&syn_log, &batch, count)
        .map_err(step("its nftables rules, which need nft_tproxy and nft_log"))?;
    request(&syn_log, &subscription(), 1).map_err(step("nfnetlink_log"))?;
    SockRef::from(&syn_log).set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;

    let listener = socket(SocketKind::Tcp4)?;
    SockRef::from(&listener).set_ip_transparent_v4(true).map_err(step("IP_TRANSPARENT"))?;
    SockRef::from(&listener).set_reuse_address(true)?;
    bind(&listener, &CAPTURE)?;
    listen(&listener, BACKLOG)?;
    let datagrams = socket(SocketKind::Udp4)?;
    SockRef::from(&datagrams).set_ip_transparent_v4(true)?;
    SockRef::from(&datagrams).set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
    nix::sys::socket::setsockopt(&datagrams, nix::sys::socket::sockopt::Ipv4OrigDstAddr, &true)?;
    bind(&datagrams, &CAPTURE)?;
    let injector = |mark| {
        let raw = socket(SocketKind::Raw4).map_err(step("a raw socket"))?;
        SockRef::from(&raw).set_mark(mark).map(|()| raw)
    };
    Ok(CaptureSockets {
        syn_log,
        listener: listener.into(),
        datagrams: datagrams.into(),
        injector: injector(ADMITTED)?,
        bypass_injector: loopback_ports.first().map(|_| injector(BYPASS)).transpose()?,
    })
}

/// Receives a datagram at [`CaptureSockets::datagrams`]. Returns its length, source and original destination.
///
/// # Errors
/// When there is none.
pub fn receive_datagram(
    socket: &impl std::os::fd::AsRawFd,
    buffer: &mut [u8],
) -> io::Result<(usize, SocketAddrV4, SocketAddrV4)> {
    use nix::sys::socket::{ControlMessageOwned, MsgFlags, SockaddrIn, recvmsg};
    let (mut control, mut parts) = ([0; 64], [io::IoSliceMut::new(buffer)]);
    let received =
        recvmsg::<SockaddrIn>(socket.as_raw_fd(), &mut parts, Some(&mut control), MsgFlags::empty())?;
    let destination = received.cmsgs()?.find_map(|message| match message {
        ControlMessageOwned::Ipv4OrigDstAddr(address) => Some(SockaddrIn::from(address)),
        _ => None,
    });
    let (source, destination) = received.address.zip(destination).ok_or(io::ErrorKind::InvalidData)?;
    Ok((received.bytes, source.into(), destination.into()))
}

/// The IP packets in what was read from [`CaptureSockets::syn_log`].
pub fn logged_packets(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    const PACKET: u16 = 4 << 8;
    const NFULA_PAYLOAD: u16 = 9;
    let packets = super::netlink::messages(bytes).filter(|(kind, _)| *kind == PACKET);
    let attributes =
        packets.flat_map(|(_, body)| super::netlink::attributes(body.get(4..).unwrap_or_default()));
    attributes.filter(|(kind, _)| *kind == NFULA_PAYLOAD).map(|(_, packet)| packet)
}

/// Asks for the packets of log group 0, each at once.
fn subscription() -> Vec<u8> {
    let mode = [&SYN_BYTES.to_be_bytes()[..], &[2, 0]].concat();
    let settings = [&[0; 4][..], &attribute(1, &[1]), &attribute(2, &mode), &be32(5, 1)].concat();
    message(4 << 8 | 1, ACKED, &settings)
}

/// One transaction that replaces the table, and the number of its acknowledgements. The numbers are those of
/// `linux/netfilter/nf_tables.h`.
///
/// ```text
/// chain capture {
///     type filter hook prerouting priority mangle; policy drop
///     meta l4proto tcp tcp flags & (syn | ack) != syn accept
///     ip daddr 127.0.0.1 tcp dport LOOPBACK_PORT meta mark 0 log group 0 drop
///     ip daddr 127.0.0.1 tcp dport LOOPBACK_PORT meta mark 1 tproxy to 127.0.0.54:1 accept
///     ip daddr 127.0.0.0/8 ip daddr != { 127.0.0.53, 127.0.0.11 } accept
///     ip daddr OWN_ADDRESS accept
///     meta l4proto tcp meta mark 0 log group 0 drop
///     tproxy to 127.0.0.54:1 accept
/// }
/// ```
fn rules(identity: Option<Ipv4Addr>, loopback_ports: &[u16]) -> (Vec<u8>, usize) {
    let expression = |name: &str, parts: &[Vec<u8>]| nested(1, &[text(1, name), nested(2, parts)]);
    let data = |kind, value: &[u8]| nested(kind, &[attribute(1, value)]);
    let compare = |op, value: &[u8]| expression("cmp", &[be32(1, 1), be32(2, op), data(3, value)]);
    let (equals, differs) = (|value: &[u8]| compare(0, value), |value: &[u8]| compare(1, value));
    let payload = |base, offset, length| {
        expression("payload", &[be32(1, 1), be32(2, base), be32(3, offset), be32(4, length)])
    };
    let meta = |key| expression("meta", &[be32(1, 1), be32(2, key)]);
    let load = |register, value: &[u8]| expression("immediate", &[be32(1, register), data(2, value)]);
    let verdict = |code| expression("immediate", &[be32(1, 0), nested(2, &[nested(2, &[be32(1, code)])])]);
    let (accept, drop, is_tcp) = (verdict(1), verdict(0), [meta(16), equals(&[6])].concat());
    let destination = |bytes| payload(1, 16, bytes);
    let syn_and_ack =
        expression("bitwise", &[be32(1, 1), be32(2, 1), be32(3, 1), data(4, &[0x12]), data(5, &[0])]);
    let has_mark = |mark: u32| [meta(3), equals(&mark.to_ne_bytes())].concat();
    let log_and_drop = [has_mark(0), expression("log", &[attribute(1, &[0, 0])]), drop].concat();
    let divert = [
        load(1, &CAPTURE.ip().octets()),
        load(2, &CAPTURE.port().to_be_bytes()),
        expression("tproxy", &[be32(1, IPV4.into()), be32(2, 1), be32(3, 2)]),
        accept.clone(),
    ]
    .concat();
    let mut all =
        vec![vec![is_tcp.clone(), payload(2, 13, 1), syn_and_ack, differs(&[0x02]), accept.clone()]];
    for port in loopback_ports {
        let address = [destination(4), equals(&Ipv4Addr::LOCALHOST.octets())].concat();
        let matches = [is_tcp.clone(), address, payload(2, 2, 2), equals(&port.to_be_bytes())].concat();
        all.push(vec![matches.clone(), log_and_drop.clone()]);
        all.push(vec![matches, has_mark(ADMITTED), divert.clone()]);
    }
    all.extend([
        vec![
            destination(1),
            equals(&[127]),
            destination(4),
            differs(&STUB_RESOLVER_ADDRESS.octets()),
            identity.map(|_| differs(&DOCKER_RESOLVER_ADDRESS.octets())).unwrap_or_default(),
            accept.clone(),
        ],
        vec![destination(4), equals(&identity.unwrap_or(SHARED_ADDRESS).octets()), accept],
        vec![is_tcp, log_and_drop],
        vec![divert],
    ]);
    let command = |kind: u16, flags, parts: &[Vec<u8>]| {
        message(10 << 8 | kind, flags, &[vec![IPV4, 0, 0, 0], text(1, TABLE), parts.concat()].concat())
    };
    let hook = nested(4, &[be32(1, 0), attribute(2, &(-150_i32).to_be_bytes())]);
    // Only a table that exists can be deleted.
    let mut commands = vec![command(0, CREATE, &[]), command(2, ACKED, &[]), command(0, CREATE, &[])];
    commands.push(command(3, CREATE, &[text(3, CHAIN), hook, be32(5, 0), text(7, "filter")]));
    commands.extend(all.iter().map(|rule| command(6, APPEND, &[text(2, CHAIN), nested(4, rule)])));
    let boundary = |kind| message(kind, 1, &[0, 0, 0, 10]);
    ([boundary(16), commands.concat(), boundary(17)].concat(), commands.len())
}
