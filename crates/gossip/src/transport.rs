//! QUIC between nodes: one endpoint for all scopes, mutual TLS, and persistent connections.
//!
//! Membership packets travel as datagrams, prefixed with the scope's name. Records travel on streams.

mod frames;
mod links;
mod streams;

use crate::conflicts::{Process, Roster};
use crate::core::Core;
use crate::membership::{PACKET_BYTES_MAX, Peer};
use crate::protocol::{Datagram, Event, Target, Version};
use crate::scope::Scope;
use crate::stats::Stats;
use atoll_identity::{ClientAuth, Identity, MESH_SERVER_NAME, PeerIdentity, PeerPolicy, SpiffeKind};
use atoll_model::NodeName;
use atoll_process::drain::Drain;
use atoll_process::tasks::Tasks;
use atoll_routing::Backoff;
use atoll_wire::gossip;
use bytes::{BufMut, Bytes, BytesMut};
use links::{Link, Links};
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{Connection, Endpoint, IdleTimeout, TransportConfig, VarInt};
use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, mpsc};

const ALPN: &[u8] = b"atoll-gossip/1";
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// Connections have no keep-alive of their own: neighbors use theirs more often than this, and all others are to end.
pub(crate) const IDLE_TIMEOUT_MS: u32 = 20_000;
/// Marks a datagram of version 2, in the byte that has the length of the scope's name.
const VERSION_2: u8 = 0x80;
/// Maximum wait for unsent datagrams when the endpoint closes, and how often they are checked.
const UNSENT_MAX: Duration = Duration::from_millis(300);
const UNSENT_LOOK: Duration = Duration::from_millis(2);
/// Maximum bytes of datagrams that wait for a connection.
const DATAGRAMS_BYTES_MAX: usize = 256 << 10;
/// Maximum wait before an address that failed is tried again.
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// Maximum addresses whose failures are remembered.
const BACKOFFS_MAX: usize = 10_000;
/// Maximum pushes that wait for one connection. A peer that misses one notices the gap, and asks.
const PUSHES_MAX: usize = 32;
/// Maximum exchanges served at a time for all peers. Each may hold a message of up to 8 MiB.
const SERVED_MAX: usize = 16;
/// Maximum concurrent handshakes. Beyond that, a new peer must first prove that it can receive at its address.
const HANDSHAKES_MAX: usize = 64;

/// Why there is no connection to a peer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("it failed a moment ago")]
    BackingOff,
    #[error("connecting: {0}")]
    Connect(String),
    #[error("no answer within {DIAL_TIMEOUT:?}")]
    TimedOut,
    #[error("another node is there than was meant")]
    WrongPeer,
}

#[derive(Debug)]
struct DialBackoff {
    failures: u32,
    until: Instant,
}

/// The endpoint and its connections.
pub(crate) struct Transport {
    endpoint: Endpoint,
    identity: Identity,
    pub(crate) core: Arc<Core>,
    stats: Arc<Stats>,
    tasks: Tasks,
    drain: Drain,
    events: mpsc::Sender<(Arc<Peer>, Event)>,
    sender: gossip::Member,
    links: Links,
    /// What this node's membership knows about others.
    roster: Mutex<Roster>,
    backoffs: Mutex<HashMap<SocketAddr, DialBackoff>>,
    served: Arc<Semaphore>,
}

impl std::fmt::Debug for Transport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Transport").field("endpoint", &self.endpoint).finish_non_exhaustive()
    }
}

fn transport_config() -> Arc<TransportConfig> {
    let mut config = TransportConfig::default();
    config
        .max_concurrent_bidi_streams(VarInt::from_u32(16))
        .max_concurrent_uni_streams(VarInt::from_u32(1))
        .stream_receive_window(VarInt::from_u32(512 << 10))
        .receive_window(VarInt::from_u32(4 << 20))
        .send_window(4 << 20)
        .datagram_receive_buffer_size(Some(DATAGRAMS_BYTES_MAX))
        .datagram_send_buffer_size(DATAGRAMS_BYTES_MAX)
        .max_idle_timeout(Some(IdleTimeout::from(VarInt::from_u32(IDLE_TIMEOUT_MS))));
    Arc::new(config)
}

/// Opens the endpoint.
pub(crate) fn bind(identity: &Identity, listen: SocketAddr) -> std::io::Result<Endpoint> {
    let identity = identity.by_either_clock();
    let server = identity.server_config(&[ALPN], PeerPolicy::AnyNode, ClientAuth::Required);
    let server = QuicServerConfig::try_from(server).map_err(std::io::Error::other)?;
    let mut server = quinn::ServerConfig::with_crypto(Arc::new(server));
    server.transport_config(transport_config());
    server.max_incoming(256);
    let mut endpoint = Endpoint::server(server, listen)?;
    endpoint.set_default_client_config(client_config(&identity)?);
    Ok(endpoint)
}

fn client_config(identity: &Identity) -> std::io::Result<quinn::ClientConfig> {
    let client = identity.client_config(&[ALPN], PeerPolicy::AnyNode);
    let client = QuicClientConfig::try_from(client).map_err(std::io::Error::other)?;
    let mut client = quinn::ClientConfig::new(Arc::new(client));
    client.transport_config(transport_config());
    Ok(client)
}

/// The node that listens for gossip at an address; `None` if none proves its identity in time.
pub async fn node_at(identity: &Identity, address: SocketAddr) -> Option<NodeName> {
    let endpoint =
        Endpoint::client(SocketAddr::new(atoll_process::address::unspecified_like(address.ip()), 0)).ok()?;
    let config = client_config(&identity.by_either_clock()).ok()?;
    let connecting = endpoint.connect_with(config, address, MESH_SERVER_NAME).ok()?;
    let connection = tokio::time::timeout(DIAL_TIMEOUT, connecting).await.ok()?.ok()?;
    Some(peer_of(&identity_of(&connection)?)?.name)
}

fn identity_of(connection: &Connection) -> Option<PeerIdentity> {
    let chain =
        connection.peer_identity()?.downcast::<Vec<rustls::pki_types::CertificateDer<'static>>>().ok()?;
    Identity::peer_of(&chain).ok()
}

impl Transport {
    pub(crate) fn new(
        endpoint: Endpoint,
        identity: Identity,
        core: Arc<Core>,
        tasks: Tasks,
        drain: Drain,
        events: mpsc::Sender<(Arc<Peer>, Event)>,
        sender: gossip::Member,
    ) -> Arc<Self> {
        let stats = Arc::clone(&core.stats);
        Arc::new(Self {
            endpoint,
            identity,
            core,
            stats,
            tasks,
            drain,
            events,
            sender,
            links: Links::default(),
            roster: Mutex::default(),
            backoffs: Mutex::default(),
            served: Arc::new(Semaphore::new(SERVED_MAX)),
        })
    }

    pub(crate) fn roster(&self) -> MutexGuard<'_, Roster> {
        self.roster.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn backoffs(&self) -> MutexGuard<'_, HashMap<SocketAddr, DialBackoff>> {
        self.backoffs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Accepts connections until the endpoint is closed.
    pub(crate) async fn accept(self: Arc<Self>) {
        let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
        while let Some(incoming) = self.endpoint.accept().await {
            // Under load, a peer must prove that it can receive at its address before it costs a handshake.
            let place = Arc::clone(&handshakes).try_acquire_owned();
            if !incoming.remote_address_validated() && place.is_err() {
                let _unable = incoming.retry();
                continue;
            }
            let transport = Arc::clone(&self);
            self.tasks.spawn("gossip accept", async move {
                let _place = place;
                let from = incoming.remote_address();
                match tokio::time::timeout(DIAL_TIMEOUT, incoming).await {
                    Ok(Ok(connection)) => drop(transport.adopt(connection)),
                    Ok(Err(why)) => tracing::debug!(%from, "a peer was refused: {why}"),
                    Err(_) => tracing::debug!(%from, "a peer did not finish its handshake"),
                }
            });
        }
    }

    /// Closes all connections after their waiting datagrams are sent, because a closed connection sends nothing more.
    pub(crate) async fn close(&self) {
        let sent = async {
            while self.links.any_unsent() {
                tokio::time::sleep(UNSENT_LOOK).await;
            }
        };
        let _closed_all_the_same = tokio::time::timeout(UNSENT_MAX, sent).await;
        self.endpoint.close(VarInt::from_u32(0), b"closing");
        let _undelivered = tokio::time::timeout(Duration::from_millis(300), self.endpoint.wait_idle()).await;
        self.give_up_port();
    }

    /// Closes the socket although others still hold the endpoint, so that another process can listen on the port.
    fn give_up_port(&self) {
        // quinn also keeps the socket before the current one, so only the second change drops ours.
        for _ in 0..2 {
            let idle = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|idle| self.endpoint.rebind(idle));
            if let Err(error) = idle {
                tracing::warn!(%error, "cannot give up the port for gossip");
            }
        }
    }

    /// Returns a connection to the node at the address. If `expected` is given, it must be that node.
    pub(crate) async fn dial(
        self: &Arc<Self>,
        address: SocketAddr,
        expected: Option<&NodeName>,
    ) -> Result<Arc<Link>, DialError> {
        let existing = expected.map_or_else(|| self.links.at(address), |name| self.links.to(name, address));
        if let Some(link) = existing {
            return Ok(link);
        }
        let address = expected.map_or(address, |name| self.links.dialable(name, address));
        if self.backoffs().get(&address).is_some_and(|backoff| backoff.until > Instant::now()) {
            return Err(DialError::BackingOff);
        }
        // Set before the attempt, so that no other task dials at the same time.
        self.fail(address);
        let link = self.connect(address, expected).await;
        match &link {
            Ok(_) => {
                self.backoffs().remove(&address);
            }
            Err(why) => {
                self.stats.dials_failed.inc();
                tracing::debug!(%address, "no connection to a peer: {why}");
            }
        }
        link
    }

    fn fail(&self, address: SocketAddr) {
        let mut backoffs = self.backoffs();
        if backoffs.len() >= BACKOFFS_MAX {
            let now = Instant::now();
            backoffs.retain(|_, backoff| backoff.until > now);
        }
        let backoff =
            backoffs.entry(address).or_insert_with(|| DialBackoff { failures: 0, until: Instant::now() });
        let mut schedule = Backoff::new(Duration::from_millis(200), BACKOFF_MAX).after(backoff.failures);
        backoff.failures += 1;
        backoff.until = Instant::now() + schedule.next_wait(rand::random());
    }

    async fn connect(
        self: &Arc<Self>,
        address: SocketAddr,
        expected: Option<&NodeName>,
    ) -> Result<Arc<Link>, DialError> {
        let connecting = self
            .endpoint
            .connect(address, MESH_SERVER_NAME)
            .map_err(|why| DialError::Connect(why.to_string()))?;
        let connection = tokio::time::timeout(DIAL_TIMEOUT, connecting)
            .await
            .map_err(|_| DialError::TimedOut)?
            .map_err(|why| DialError::Connect(why.to_string()))?;
        let link = self.adopt(connection).ok_or(DialError::WrongPeer)?;
        if expected.is_some_and(|name| *name != link.peer.name) {
            return Err(DialError::WrongPeer);
        }
        Ok(link)
    }

    /// Identifies the peer of a new connection, and serves it until it ends.
    fn adopt(self: &Arc<Self>, connection: Connection) -> Option<Arc<Link>> {
        let refuse = |connection: &Connection, why: &str| {
            connection.close(VarInt::from_u32(1), why.as_bytes());
            tracing::debug!(from = %connection.remote_address(), "a connection was refused: {why}");
        };
        let Some((identity, peer)) =
            identity_of(&connection).and_then(|identity| Some((identity.clone(), peer_of(&identity)?)))
        else {
            refuse(&connection, "not a node");
            return None;
        };
        if peer.name == self.core.name {
            refuse(&connection, "the same node");
            return None;
        }
        let guard = match self.identity.connections().admit(&identity) {
            Ok(guard) => guard,
            Err(why) => {
                refuse(&connection, &why.to_string());
                return None;
            }
        };
        let (pushes, waiting) = mpsc::channel(PUSHES_MAX);
        let link = Arc::new(Link::new(connection, peer, identity, pushes));
        self.links.keep(&link);
        let (transport, served) = (Arc::clone(self), Arc::clone(&link));
        self.tasks.spawn("gossip link", async move {
            transport.stats.connections.inc();
            transport.serve(&served, guard, waiting).await;
            transport.stats.connections.dec();
            served.count(&transport.stats);
            transport.links.forget(&served);
        });
        Some(link)
    }

    /// Adds the traffic of open connections to the metrics.
    pub(crate) fn count_traffic(&self) {
        self.links.count(&self.stats);
    }

    /// Closes the connections to a node that was lost.
    pub(crate) fn cut(&self, name: &NodeName) {
        self.links.cut(name, &self.stats);
    }

    /// Closes the connections to a node's earlier processes, and lets the new one be dialed at once.
    pub(crate) fn restarted(&self, name: &NodeName, process: Process) {
        self.links.close_earlier(name, process);
        self.backoffs().remove(&process.address);
    }

    pub(crate) fn is_connected(&self, target: &Target) -> bool {
        target.name.as_ref().is_some_and(|name| self.links.to(name, target.address).is_some())
    }

    async fn serve(
        self: &Arc<Self>,
        link: &Arc<Link>,
        guard: atoll_identity::ConnectionGuard,
        pushes: mpsc::Receiver<Box<gossip::Exchange>>,
    ) {
        let mut sending = pin!(Self::send_pushes(link, pushes));
        let mut receiving = pin!(self.receive_pushes(link));
        let connection = &link.connection;
        loop {
            tokio::select! {
                biased;
                () = guard.cut() => {
                    connection.close(VarInt::from_u32(2), b"denied");
                    return;
                }
                () = self.drain.forced() => return,
                // Read datagrams before streams: a closed connection accepts no more streams, but may still hold the
                // datagram with which the peer left.
                datagram = connection.read_datagram() => {
                    let Ok(datagram) = datagram else { return };
                    self.receive(link, datagram);
                }
                stream = connection.accept_bi() => {
                    let Ok((send, receive)) = stream else { return };
                    let (transport, link) = (Arc::clone(self), Arc::clone(link));
                    // The number of tasks is bounded by the streams that a peer may open. Permits are awaited inside of
                    // the task, because this loop must close the connection as soon as its peer is denied.
                    self.tasks.spawn("gossip serve", async move { transport.serve_round(&link, send, receive).await });
                }
                _ = &mut sending => return connection.close(VarInt::from_u32(3), b"pushes failed"),
                _ = &mut receiving => return connection.close(VarInt::from_u32(3), b"pushes failed"),
            }
        }
    }

    fn receive(&self, link: &Link, datagram: Bytes) {
        match split_packet(datagram) {
            Some(datagram) => self.tell(link, Event::Packet(link.address(), datagram)),
            None => drop(self.stats.packets_refused.inc()),
        }
    }

    /// Passes an event to the driver, if it has room. Each event comes again.
    fn tell(&self, link: &Link, event: Event) {
        if self.events.try_send((Arc::clone(&link.peer), event)).is_err() {
            self.stats.packets_dropped.inc();
        }
    }

    /// Sends a membership packet.
    pub(crate) fn send_packet(self: &Arc<Self>, to: NodeName, address: SocketAddr, datagram: &Datagram) {
        let datagram = join_packet(datagram);
        self.over_link(to, address, move |link, stats| {
            if link.is_none_or(|link| link.connection.send_datagram(datagram).is_err()) {
                stats.packets_dropped.inc();
            }
        });
    }

    /// Sends news.
    pub(crate) fn push(self: &Arc<Self>, to: NodeName, address: SocketAddr, news: Box<gossip::Exchange>) {
        self.over_link(to, address, move |link, stats| {
            if link.is_none_or(|link| link.pushes.try_send(news).is_err()) {
                stats.pushes_dropped.inc();
            }
        });
    }

    /// Calls `send` with the connection to a node, or with none if it can't be opened.
    fn over_link(
        self: &Arc<Self>,
        to: NodeName,
        address: SocketAddr,
        send: impl FnOnce(Option<Arc<Link>>, &Stats) + Send + 'static,
    ) {
        if let Some(link) = self.links.to(&to, address) {
            return send(Some(link), &self.stats);
        }
        let transport = Arc::clone(self);
        self.tasks.spawn("gossip dial", async move {
            send(transport.dial(address, Some(&to)).await.ok(), &transport.stats);
        });
    }
}

fn peer_of(identity: &PeerIdentity) -> Option<Peer> {
    let SpiffeKind::Node { site, node } = identity.id.kind() else { return None };
    Some(Peer { name: node, site, region: identity.region.clone()?, roles: identity.roles })
}

fn join_packet(Datagram { scope, version, bytes: packet }: &Datagram) -> Bytes {
    let name = scope.as_str().as_bytes();
    let mut datagram = BytesMut::with_capacity(1 + name.len() + packet.len());
    datagram.put_u8(name.len() as u8 | if *version == Version::Two { VERSION_2 } else { 0 });
    datagram.put_slice(name);
    datagram.put_slice(packet);
    datagram.freeze()
}

pub(crate) fn split_packet(mut datagram: Bytes) -> Option<Datagram> {
    let first = *datagram.first()?;
    let version = if first & VERSION_2 == 0 { Version::One } else { Version::Two };
    let length = usize::from(first & !VERSION_2);
    if datagram.len() < 1 + length || datagram.len() > 1 + length + PACKET_BYTES_MAX {
        return None;
    }
    let packet = datagram.split_off(1 + length);
    let scope = Scope::parse(std::str::from_utf8(&datagram[1..]).ok()?).ok()?;
    Some(Datagram { scope, version, bytes: packet })
}
