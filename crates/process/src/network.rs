//! Makes sockets in the network namespace of another process.
//!
//! A socket belongs for good to the namespace in which it was made, whoever uses it. One thread of this process enters
//! namespaces and makes them; all other threads stay where they are. Without the right to do so, a [`helper`] does it.

pub mod capture;
mod helper;
pub mod inbound;
pub mod launcher;
mod netlink;
mod routes;
mod socket_diag;
mod socket_table;

pub use socket_table::PortBinding;

use crate::Stat;
use helper::Helper;
use inbound::InboundRoute;
use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, netlink as families, socket_with};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use tokio::net::{TcpSocket, TcpStream, UdpSocket};

/// Queue capacity of the thread. Those who ask wait.
const QUEUE: usize = 64;

type Work = Box<dyn FnOnce() + Send>;

/// The network namespace of a process. It exists as long as this value.
#[derive(Debug, Clone)]
pub struct NetworkNamespace {
    file: Arc<File>,
    /// The namespace's device and inode.
    id: (u64, u64),
    pid: u32,
    helper: Arc<Helper>,
    route: Option<InboundRoute>,
}

impl PartialEq for NetworkNamespace {
    fn eq(&self, other: &Self) -> bool {
        (self.id, self.route) == (other.id, other.route)
    }
}

impl Eq for NetworkNamespace {}

impl NetworkNamespace {
    /// Opens the network of the process with this pid and start time.
    ///
    /// # Errors
    /// When there is no such process, or this one may not look at it.
    pub fn of_process(pid: u32, start_time: u64) -> io::Result<Self> {
        let file = File::open(format!("/proc/{pid}/ns/net"))?;
        // Checked last: from here on, the file keeps the namespace, whatever becomes of the pid.
        if Stat::of(pid).is_none_or(|stat| stat.start_time != start_time) {
            return Err(io::Error::new(io::ErrorKind::NotFound, "the process has ended"));
        }
        let facts = file.metadata()?;
        Ok(Self {
            id: (facts.dev(), facts.ino()),
            file: Arc::new(file),
            helper: Helper::of_process(pid, start_time),
            pid,
            route: None,
        })
    }

    /// Makes its connections take this route. The address that they are given is then only a fallback.
    #[must_use]
    pub fn with_route(self, route: Option<InboundRoute>) -> Self {
        Self { route, ..self }
    }

    /// Makes a TCP socket in this network. It does not block.
    ///
    /// # Errors
    /// When the namespace can't be entered.
    pub fn socket(&self, is_ipv6: bool) -> io::Result<OwnedFd> {
        self.socket_of(if is_ipv6 { SocketKind::Tcp6 } else { SocketKind::Tcp4 })
    }

    /// Leads all traffic that leaves this network to the returned sockets. `identity` is the instance's own address.
    /// Connections to `loopback_ports` of 127.0.0.1 are captured too.
    ///
    /// # Errors
    /// When the namespace can't be entered, the kernel lacks something, or the sockets are open already.
    pub fn capture(
        &self,
        identity: Option<Ipv4Addr>,
        loopback_ports: &[u16],
    ) -> io::Result<capture::CaptureSockets> {
        self.check_is_foreign()?;
        // Each connection takes two descriptors here, and the usual soft limit is 1024.
        let files = getrlimit(Resource::Nofile);
        let _fewer = setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }).is_err();
        capture::install(|kind| self.socket_of(kind), identity, loopback_ports)
    }

    /// Aborts the open TCP connections in this network, whose peers have vanished.
    ///
    /// # Errors
    /// When the namespace can't be entered, or the kernel lacks `CONFIG_INET_DIAG_DESTROY`.
    pub fn abort_connections(&self) -> io::Result<()> {
        self.check_is_foreign()?;
        socket_diag::abort_connections(&self.socket_of(SocketKind::Diag)?)
    }

    /// Refuses the network of this process: a change there could cut this machine off.
    fn check_is_foreign(&self) -> io::Result<()> {
        let own = std::fs::metadata("/proc/self/ns/net")?;
        match self.id == (own.dev(), own.ino()) {
            true => Err(io::Error::other("it is the host's own network")),
            false => Ok(()),
        }
    }

    fn socket_of(&self, kind: SocketKind) -> io::Result<OwnedFd> {
        if self.helper.is_running() {
            return self.helper.socket(kind);
        }
        match self.enter(kind) {
            Err(cause) if cause.kind() == io::ErrorKind::PermissionDenied => self.helper.socket(kind),
            made => made,
        }
    }

    fn enter(&self, kind: SocketKind) -> io::Result<OwnedFd> {
        static THREAD: OnceLock<Option<SyncSender<Work>>> = OnceLock::new();
        let gone = || io::Error::other("the thread that makes sockets could not be started");
        let thread = THREAD.get_or_init(|| start().ok()).as_ref().ok_or_else(gone)?;
        let (answer, answered) = sync_channel(1);
        let file = Arc::clone(&self.file);
        let work = move || {
            let entered = move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network));
            // Who asked waits for it.
            let _given_up = answer.send(entered.map_err(io::Error::from).and_then(|()| kind.make()));
        };
        thread.send(Box::new(work)).map_err(|_| gone())?;
        answered.recv().map_err(|_| gone())?
    }

    /// Connects to an address of this network.
    ///
    /// # Errors
    /// When the namespace can't be entered, or nobody accepts there.
    pub async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        if let Some(route) = self.route {
            return Box::pin(route.connect(self, address)).await;
        }
        let socket = self.socket(address.is_ipv6())?;
        TcpSocket::from_std_stream(socket.into()).connect(address).await
    }
}

/// What a socket is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SocketKind {
    Tcp4,
    Tcp6,
    Udp4,
    Raw4,
    Route,
    Netfilter,
    Diag,
}

impl SocketKind {
    fn make(self) -> io::Result<OwnedFd> {
        let (family, kind, protocol) = match self {
            Self::Tcp4 => (AddressFamily::INET, SocketType::STREAM, None),
            Self::Tcp6 => (AddressFamily::INET6, SocketType::STREAM, None),
            Self::Udp4 => (AddressFamily::INET, SocketType::DGRAM, None),
            Self::Raw4 => (AddressFamily::INET, SocketType::RAW, Some(ipproto::RAW)),
            Self::Route => (AddressFamily::NETLINK, SocketType::RAW, None),
            Self::Netfilter => (AddressFamily::NETLINK, SocketType::RAW, Some(families::NETFILTER)),
            Self::Diag => (AddressFamily::NETLINK, SocketType::RAW, Some(families::SOCK_DIAG)),
        };
        Ok(socket_with(family, kind, SocketFlags::NONBLOCK | SocketFlags::CLOEXEC, protocol)?)
    }
}

/// Opens a UDP socket at `source` that exchanges datagrams with one address, in another network if one is given.
///
/// # Errors
/// When the namespace can't be entered, or there is no way to the address.
pub async fn connect_udp(
    network: Option<&NetworkNamespace>,
    source: Ipv4Addr,
    address: SocketAddr,
) -> io::Result<UdpSocket> {
    let socket = match network {
        Some(network @ NetworkNamespace { route: Some(route), .. }) => {
            return route.connect_udp(network, address).await;
        }
        Some(network) => network.socket_of(SocketKind::Udp4)?,
        None => SocketKind::Udp4.make()?,
    };
    rustix::net::bind(&socket, &SocketAddr::from((source, 0)))?;
    let socket = UdpSocket::from_std(socket.into())?;
    socket.connect(address).await?;
    Ok(socket)
}

/// Connects to an address, in another network if one is given.
///
/// # Errors
/// As those of [`NetworkNamespace::connect`].
pub async fn connect(network: Option<&NetworkNamespace>, address: SocketAddr) -> io::Result<TcpStream> {
    match network {
        Some(network) => network.connect(address).await,
        None => TcpStream::connect(address).await,
    }
}

/// Whether this machine has the address, or that can't be told.
#[must_use]
pub fn is_local(ip: IpAddr) -> bool {
    if std::net::UdpSocket::bind((ip, 0)).is_err_and(|cause| cause.kind() == io::ErrorKind::AddrNotAvailable)
    {
        return false;
    }
    // Machines with keepalived often let any address be bound.
    let setting = format!("/proc/sys/net/{}/ip_nonlocal_bind", if ip.is_ipv4() { "ipv4" } else { "ipv6" });
    if !std::fs::read_to_string(setting).is_ok_and(|text| text.trim() == "1") {
        return true;
    }
    let Ok(interfaces) = nix::ifaddrs::getifaddrs() else { return true };
    interfaces.filter_map(|interface| interface.address).any(|address| {
        address.as_sockaddr_in().is_some_and(|v4| v4.ip() == ip)
            || address.as_sockaddr_in6().is_some_and(|v6| v6.ip() == ip)
    })
}

fn start() -> io::Result<SyncSender<Work>> {
    let (sender, inbox) = sync_channel::<Work>(QUEUE);
    let run = move || inbox.into_iter().for_each(|work| work());
    std::thread::Builder::new().name("container network".to_owned()).spawn(run)?;
    Ok(sender)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn only_this_machine_s_addresses_are_local() {
        assert!(is_local(Ipv4Addr::LOCALHOST.into()) && !is_local(Ipv4Addr::new(192, 0, 2, 201).into()));
    }

    #[tokio::test]
    async fn sockets_are_made_in_the_network_of_a_process() {
        // Without the right to enter a namespace, a helper would make the sockets, and its program would be this test.
        atoll_testkit::require!("namespaces");
        let own = std::process::id();
        let started = Stat::of(own).unwrap().start_time;
        assert!(NetworkNamespace::of_process(own, started + 1).is_err(), "another process with the same pid");
        let network = NetworkNamespace::of_process(own, started).unwrap();
        assert_eq!(network, network.clone());
        network.enter(SocketKind::Tcp6).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        assert_eq!(network.connect(address).await.unwrap().peer_addr().unwrap(), address);
        assert_eq!(connect(None, address).await.unwrap().peer_addr().unwrap(), address);
        for network in [None, Some(&network)] {
            let listener = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            let source = Ipv4Addr::new(127, 0, 0, 6);
            let socket = connect_udp(network, source, listener.local_addr().unwrap()).await.unwrap();
            assert_eq!(socket.local_addr().unwrap().ip(), source);
            socket.send(b"hello").await.unwrap();
            let from = listener.recv_from(&mut [0; 8]).await.unwrap();
            assert_eq!(from, (5, socket.local_addr().unwrap()));
        }
    }
}
