//! Carries the outbound traffic of an instance with a network of its own: DNS, TCP and UDP.

mod addresses;
mod bodies;
mod connections;
mod flows;
mod identity;
mod packet;
mod resolver;

use super::http::Caller;
use super::http::egress::HOST_NAME;
use super::names::MeshName;
use addresses::{AddressBook, Target};
use atoll_process::NetworkNamespace;
use atoll_process::network::capture::{DOCKER_RESOLVER_ADDRESS, RESOLVER_ADDRESS, STUB_RESOLVER_ADDRESS};
use atoll_proxy::http::server::ServerLimits;
use atoll_proxy::net::listen::ConnectionCap;
use atoll_proxy::net::workers::spawn_task;
use atoll_routing::instance_address::is_instance_address;
use atoll_wire::sidecar::{SidecarState, SidecarStatus};
use identity::NetworkIdentity;
use std::cell::RefCell;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::rc::Rc;
use tokio::task::AbortHandle;
use tracing::{debug, error};

/// Most TCP connections and UDP flows of an instance at once, those that are being opened included.
const CONNECTIONS_MAX: usize = 8192;
/// Most DNS queries over UDP at once.
const QUERIES_MAX: usize = 256;
const DNS_PORT: u16 = 53;

/// The source and the destination of a connection or a flow.
type FlowKey = (SocketAddrV4, SocketAddrV4);

/// Follows the network of the instance's current program.
#[derive(Debug)]
pub(super) struct Capture {
    caller: Rc<Caller>,
    limits: Rc<ServerLimits>,
    /// The first process of the network; 0: there is none.
    pid: u32,
    /// Why its network could not be set up.
    error: Option<String>,
    tasks: Vec<AbortHandle>,
    /// The network, if its program runs in a microVM.
    guest_network: Option<NetworkNamespace>,
}

/// What the tasks of one network share.
#[derive(Debug)]
struct CapturedNetwork {
    caller: Rc<Caller>,
    limits: Rc<ServerLimits>,
    own_name: Option<MeshName>,
    identity: Option<NetworkIdentity>,
    addresses: RefCell<AddressBook>,
    connections: ConnectionCap,
    queries: ConnectionCap,
    /// A raw socket, which the standard library's type for datagrams can use.
    injector: UdpSocket,
    /// Sends a SYN to the program's own listener. `None` unless ports of 127.0.0.1 lead to the host.
    bypass_injector: Option<UdpSocket>,
    namespace: NetworkNamespace,
}

/// What an address stands for.
#[derive(Debug)]
enum OriginalDestination {
    Resolver,
    Target(Target),
}

impl Capture {
    pub(super) fn new(caller: Rc<Caller>, limits: Rc<ServerLimits>) -> Self {
        Self { caller, limits, pid: 0, error: None, tasks: Vec::new(), guest_network: None }
    }

    /// Applies the host's state. Each start of the program has a new network.
    pub(super) fn update(&mut self, state: &SidecarState) {
        let (Some(network), Some(first)) = (&state.network, state.container) else { return };
        if first.pid == self.pid {
            return;
        }
        self.tasks.drain(..).for_each(|task| task.abort());
        // A guest that is gone sends no FIN, so its callers and the services that it has called would wait forever.
        if let Some(Err(cause)) = self.guest_network.take().map(|network| network.abort_connections()) {
            error!(pid = self.pid, %cause, "the connections of a microVM that has ended stay open");
        }
        (self.pid, self.error) = (first.pid, None);
        if first.pid == 0 {
            return;
        }
        let identity = NetworkIdentity::of(state);
        let addresses = AddressBook::load(network.names_file.as_ref(), &self.caller.own, identity.is_some());
        let selector = format!("{}.{}", state.hostname, state.region).parse().ok();
        let own_name = selector.map(|selector| MeshName::from(self.caller.own.clone()).with(selector));
        let loopback_ports =
            Vec::from_iter(network.loopback_ports.iter().filter_map(|port| u16::try_from(*port).ok()));
        let namespace = NetworkNamespace::of_process(first.pid, first.start_time);
        // Without an identity, QEMU itself has the sockets.
        self.guest_network =
            namespace.as_ref().ok().filter(|_| network.is_microvm && identity.is_some()).cloned();
        if let Err(cause) = namespace
            .and_then(|namespace| self.start(namespace, own_name, identity, addresses, &loopback_ports))
        {
            error!(pid = first.pid, %cause, "the instance's network can't be set up");
            self.error = Some(cause.to_string());
        }
    }

    fn start(
        &mut self,
        namespace: NetworkNamespace,
        own_name: Option<MeshName>,
        identity: Option<NetworkIdentity>,
        addresses: AddressBook,
        loopback_ports: &[u16],
    ) -> io::Result<()> {
        let sockets =
            namespace.capture(identity.as_ref().map(|identity| identity.address), loopback_ports)?;
        let network = Rc::new(CapturedNetwork {
            caller: Rc::clone(&self.caller),
            limits: Rc::clone(&self.limits),
            own_name,
            identity,
            addresses: RefCell::new(addresses),
            connections: ConnectionCap::new(CONNECTIONS_MAX),
            queries: ConnectionCap::new(QUERIES_MAX),
            injector: sockets.injector.into(),
            bypass_injector: sockets.bypass_injector.map(Into::into),
            namespace,
        });
        let syn_log = tokio::net::UdpSocket::from_std(sockets.syn_log.into())?;
        let listener = tokio::net::TcpListener::from_std(sockets.listener)?;
        let datagrams = tokio::net::UdpSocket::from_std(sockets.datagrams)?;
        let (tcp, metrics) =
            (connections::serve(Rc::clone(&network), syn_log, listener), &self.caller.metrics);
        self.tasks.push(spawn_task("captured connections", metrics, tcp).abort_handle());
        self.tasks
            .push(spawn_task("captured datagrams", metrics, flows::serve(network, datagrams)).abort_handle());
        Ok(())
    }

    /// Updates the status for the host. Returns whether there is news.
    pub(super) fn tell(&self, status: &mut SidecarStatus) -> bool {
        status.network_error = self.error.clone().unwrap_or_default();
        std::mem::replace(&mut status.network_pid, self.pid) != self.pid
    }
}

impl CapturedNetwork {
    /// Learns which instance or service has an address that the program knows from a peer. Returns false if it leads nowhere.
    async fn locate(&self, address: Ipv4Addr) -> bool {
        if !is_instance_address(address) || self.addresses.borrow().target(address).is_some() {
            return true;
        }
        let Some(_permit) = self.queries.admit(&self.caller.metrics) else { return false };
        match Box::pin(self.caller.mesh.find_instance(&self.caller.own, &address.to_string())).await {
            Ok(Some(name)) => self.addresses.borrow_mut().add(address, Target::Service(name)),
            // COMPAT(3a0bc0ae): there, it is an address outside the platform.
            Ok(None) | Err(_) => self.identity.is_none(),
        }
    }

    fn destination(&self, address: SocketAddrV4) -> OriginalDestination {
        if address.port() == DNS_PORT
            && [RESOLVER_ADDRESS, STUB_RESOLVER_ADDRESS, DOCKER_RESOLVER_ADDRESS].contains(address.ip())
        {
            return OriginalDestination::Resolver;
        }
        if *address.ip() == Ipv4Addr::LOCALHOST {
            return OriginalDestination::Target(Target::Host(HOST_NAME.to_owned()));
        }
        let named = self.addresses.borrow().target(*address.ip()).cloned();
        OriginalDestination::Target(named.unwrap_or_else(|| Target::Host(address.ip().to_string())))
    }

    /// Passes a connection to 127.0.0.1 on to the program, if that listens there. Returns whether it has.
    fn bypass(&self, syn: &packet::Syn) -> bool {
        let (ip, port) = (*syn.destination.ip(), syn.destination.port());
        let is_own = |_: &&UdpSocket| ip == Ipv4Addr::LOCALHOST && self.namespace.has_tcp_listener(port);
        // The client repeats a SYN that is lost.
        self.bypass_injector
            .as_ref()
            .filter(is_own)
            .map(|socket| socket.send_to(&syn.replay(), (ip, 0)))
            .is_some()
    }

    /// Sends an IP packet into the network. One that is lost is sent again by its protocol, or was a datagram.
    fn inject(&self, packet: &[u8]) {
        let Some(to) = packet::destination(packet) else { return };
        if let Err(error) = self.injector.send_to(packet, (to, 0)) {
            debug!(%error, "a packet for the instance was dropped");
        }
    }
}
