//! A node's connections, by peer.

use super::DATAGRAMS_BYTES_MAX;
use crate::conflicts::Process;
use crate::membership::Peer;
use crate::scope::Scope;
use crate::stats::Stats;
use atoll_identity::PeerIdentity;
use atoll_model::NodeName;
use atoll_wire::gossip::Exchange;
use quinn::{Connection, VarInt};
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, mpsc};

/// Maximum exchanges served at a time for one peer, so that a slow or malicious one does not delay others.
const SERVED_OF_PEER_MAX: usize = 4;

/// A connection is silent after this time. A watched member sends a packet every second.
const SILENT_MAX: Duration = Duration::from_secs(3);
/// Maximum bytes that quinn reserves for each datagram. SWIM's goodbyes are longer than this.
const DATAGRAM_OVERHEAD: usize = 64;

/// A connection to an authenticated peer.
#[derive(Debug)]
pub(crate) struct Link {
    pub(super) connection: Connection,
    pub(crate) peer: Arc<Peer>,
    /// The identity in its certificate, verified at `since`.
    pub(super) identity: PeerIdentity,
    pub(super) since: Instant,
    /// The peer's process, once it has introduced itself.
    process: OnceLock<Process>,
    /// Limits the exchanges that are served for this peer at a time.
    pub(super) served: Arc<Semaphore>,
    pub(super) pushes: mpsc::Sender<Box<Exchange>>,
    counted: Mutex<ReportedTraffic>,
}

/// The bytes that the metrics include already, and when the last increase in received bytes was seen.
#[derive(Debug)]
struct ReportedTraffic {
    sent: u64,
    received: u64,
    heard: Instant,
}

impl Link {
    pub(super) fn new(
        connection: Connection,
        peer: Peer,
        identity: PeerIdentity,
        pushes: mpsc::Sender<Box<Exchange>>,
    ) -> Self {
        Self {
            connection,
            peer: Arc::new(peer),
            identity,
            since: Instant::now(),
            process: OnceLock::new(),
            served: Arc::new(Semaphore::new(SERVED_OF_PEER_MAX)),
            pushes,
            counted: Mutex::new(ReportedTraffic { sent: 0, received: 0, heard: Instant::now() }),
        }
    }

    /// The address under which this connection is found again.
    pub(super) fn address(&self) -> SocketAddr {
        self.process
            .get()
            .map_or_else(|| canonical(self.connection.remote_address()), |process| process.address)
    }

    fn is_open(&self) -> bool {
        self.connection.close_reason().is_none()
    }

    /// Whether the connection may lead to the process at this address. Two processes can share a node's identity.
    fn may_lead_to(&self, address: SocketAddr) -> bool {
        self.process.get().is_none_or(|process| process.address == address)
    }

    /// Adds the bytes since the last call to the metrics.
    pub(super) fn count(&self, stats: &Stats) {
        let now = self.connection.stats();
        let (sent, received) = (now.udp_tx.bytes, now.udp_rx.bytes);
        let mut counted = self.counted.lock().unwrap_or_else(PoisonError::into_inner);
        stats.bytes_sent.inc_by(sent.saturating_sub(counted.sent));
        stats.bytes_received.inc_by(received.saturating_sub(counted.received));
        let heard = if received > counted.received { Instant::now() } else { counted.heard };
        *counted = ReportedTraffic { sent, received, heard };
    }

    /// Whether the connection has been silent for longer than a live peer would be.
    fn is_silent(&self) -> bool {
        self.counted.lock().unwrap_or_else(PoisonError::into_inner).heard.elapsed() > SILENT_MAX
    }

    /// The scopes among these that the peer may access.
    pub(super) fn permitted(&self, scopes: &[Scope]) -> Vec<Scope> {
        let admits = |scope: &&Scope| scope.admits(self.peer.roles, Some(&self.peer.region));
        scopes.iter().filter(admits).cloned().collect()
    }
}

/// Two nodes can dial each other at the same time. One connection in each direction is kept, and the newer one is used.
#[derive(Debug, Default)]
struct Pair {
    newest: Option<Arc<Link>>,
    other: Option<Arc<Link>>,
}

impl Pair {
    fn open(&self) -> impl Iterator<Item = &Arc<Link>> {
        [&self.newest, &self.other].into_iter().flatten().filter(|link| link.is_open())
    }
}

/// All connections. The locks are held for lookups, never across an await.
#[derive(Debug, Default)]
pub(super) struct Links {
    pairs: Mutex<HashMap<NodeName, Pair>>,
    /// COMPAT(7e089ae): the source addresses of nodes that report no usable address: earlier versions
    /// may send `0.0.0.0`.
    came_from: Mutex<HashMap<NodeName, IpAddr>>,
}

impl Links {
    fn lock(&self) -> MutexGuard<'_, HashMap<NodeName, Pair>> {
        self.pairs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Finds a connection to the node at its known address.
    pub(super) fn to(&self, name: &NodeName, address: SocketAddr) -> Option<Arc<Link>> {
        self.lock().get(name)?.open().find(|link| link.may_lead_to(address)).cloned()
    }

    /// Finds a connection to any node at the address.
    pub(super) fn at(&self, address: SocketAddr) -> Option<Arc<Link>> {
        let links = self.lock();
        let remote = |link: &Link| canonical(link.connection.remote_address());
        links.values().flat_map(Pair::open).find(|link| remote(link) == address).cloned()
    }

    /// Records the address and generation that the peer reported.
    pub(super) fn introduced(&self, link: &Link, process: Process) -> Process {
        if process.address.ip().is_unspecified() {
            let from = canonical(link.connection.remote_address()).ip();
            let mut came_from = self.came_from.lock().unwrap_or_else(PoisonError::into_inner);
            came_from.insert(link.peer.name.clone(), from);
        }
        if link.process.set(process).is_ok() {
            self.close_earlier(&link.peer.name, process);
        }
        link.process.get().copied().unwrap_or(process)
    }

    /// Closes connections to an earlier process at the same address. It was restarted and no longer knows them.
    pub(super) fn close_earlier(&self, name: &NodeName, now: Process) {
        let is_earlier =
            |process: &&Process| process.address == now.address && process.generation < now.generation;
        let links = self.lock();
        for link in links.get(name).into_iter().flat_map(Pair::open) {
            if link.process.get().filter(is_earlier).is_some() {
                link.connection.close(VarInt::from_u32(0), b"restarted");
            }
        }
    }

    /// The address for dialing a node that reports `address`.
    pub(super) fn dialable(&self, name: &NodeName, mut address: SocketAddr) -> SocketAddr {
        if address.ip().is_unspecified() {
            let came_from = self.came_from.lock().unwrap_or_else(PoisonError::into_inner);
            came_from.get(name).into_iter().for_each(|ip| address.set_ip(*ip));
        }
        address
    }

    pub(super) fn keep(&self, link: &Arc<Link>) {
        let mut links = self.lock();
        let pair = links.entry(link.peer.name.clone()).or_default();
        let before = pair.newest.replace(Arc::clone(link));
        if let Some(oldest) = std::mem::replace(&mut pair.other, before) {
            oldest.connection.close(VarInt::from_u32(0), b"replaced");
        }
    }

    pub(super) fn forget(&self, link: &Arc<Link>) {
        let mut links = self.lock();
        let Some(pair) = links.get_mut(&link.peer.name) else { return };
        if pair.newest.as_ref().is_some_and(|newest| Arc::ptr_eq(newest, link)) {
            pair.newest = pair.other.take();
        } else if pair.other.as_ref().is_some_and(|other| Arc::ptr_eq(other, link)) {
            pair.other = None;
        }
        if pair.newest.is_none() {
            links.remove(&link.peer.name);
        }
    }

    /// Closes the connections to a lost node, so that the next attempt opens a new one. Connections that still receive
    /// data stay open: the node is only slow, and new handshakes with all others would slow it down further.
    pub(super) fn cut(&self, name: &NodeName, stats: &Stats) {
        let links = self.lock();
        let Some(pair) = links.get(name) else { return };
        for link in pair.open() {
            link.count(stats);
            if link.is_silent() {
                link.connection.close(VarInt::from_u32(0), b"lost");
            }
        }
    }

    /// Whether datagrams are waiting to be sent.
    pub(super) fn any_unsent(&self) -> bool {
        let waits = |link: &Arc<Link>| {
            link.connection.datagram_send_buffer_space() + DATAGRAM_OVERHEAD < DATAGRAMS_BYTES_MAX
        };
        self.lock().values().flat_map(Pair::open).any(waits)
    }

    pub(super) fn count(&self, stats: &Stats) {
        self.lock()
            .values()
            .flat_map(|pair| [&pair.newest, &pair.other])
            .flatten()
            .for_each(|link| link.count(stats));
    }
}

/// Converts IPv4-mapped addresses: a dual-stack socket reports peers as `::ffff:192.0.2.1`.
pub(super) fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}
