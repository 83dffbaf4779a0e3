//! One mesh peer, reached over a few connections that reconnect by themselves.

pub(super) mod slot;

use super::attempt::{Attempt, Failover};
use super::connect::MeshConnector;
use super::connection::Connection;
use super::error::{SendError, SendFault};
use super::head::SendTimeouts;
use super::mesh_peer::slot::{Phase, Slot, keep_connected};
use crate::http::body::Body;
use crate::http::downstream::Downstream;
use crate::http::headers::CLUSTER;
use crate::http::limits::{MESH_STREAMS_MAX, WAN_WINDOW_BYTES};
use crate::metrics::ProxyMetrics;
use crate::net::silence::{HoldPermit, SilenceTimers};
use crate::net::workers::spawn_task;
use atoll_identity::PeerIdentity;
use atoll_routing::retry::Delivery;
use http::{Request, Response};
use std::cell::Cell;
use std::fmt;
use std::future::Future;
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::Instant;

/// Largest flow-control window that HTTP/2 allows.
pub(crate) const CONNECTION_WINDOW_MAX: u32 = (1 << 31) - 1;

/// How to reach a mesh peer.
#[derive(Debug, Clone)]
pub struct MeshPeerConfig {
    /// Address of the peer.
    pub address: SocketAddr,
    /// Used instead of the port of `address` if that is on another machine. See [`atoll_process::shared_port`].
    pub shared_port: Option<NonZeroU16>,
    /// Number of connections from this worker.
    pub connections: usize,
    /// Time limit until a connection takes requests: for TCP, TLS and the peer's settings together.
    pub connect_timeout: Duration,
    /// First wait after a failure. Doubles up to `backoff_max`; each wait lasts between half and all of it, at random.
    pub backoff_min: Duration,
    /// Longest wait after a failure.
    pub backoff_max: Duration,
    /// Whether to connect at once, and again whenever a connection ends. Otherwise, the first request connects.
    pub warm: bool,
    /// The window of a response, unless its client allows less (decision 55).
    pub stream_window: u32,
    /// How much the windows of a connection's streams may grow for a high-latency link, all in all.
    pub spare_window: u32,
    /// Most streams on one connection, if the peer accepts as many.
    pub streams_max: usize,
    /// Whether this hop passes on responses without reading the fields that hops don't decide by.
    pub passes_fields: bool,
    /// Interval of keep-alive pings on a silent connection without requests. With requests, it is half a second at
    /// most.
    pub keep_alive: Duration,
    /// Timeouts for a peer that does not answer pings.
    pub timers: SilenceTimers,
}

impl MeshPeerConfig {
    /// Most unread bytes of all responses on one connection. Leaves room for every stream: otherwise, a few stalled
    /// readers would hold up all others.
    pub(crate) fn connection_window(&self) -> u32 {
        let streams = u32::try_from(self.streams_max).unwrap_or(u32::MAX);
        self.stream_window.saturating_mul(streams).min(CONNECTION_WINDOW_MAX)
    }

    /// Defaults for a peer in the same region: one connection, opened on demand.
    #[must_use]
    pub fn near(address: SocketAddr) -> Self {
        Self {
            address,
            shared_port: None,
            connections: 1,
            connect_timeout: Duration::from_secs(1),
            backoff_min: Duration::from_millis(50),
            backoff_max: Duration::from_secs(2),
            warm: false,
            stream_window: 128 * 1024,
            spare_window: 0,
            streams_max: MESH_STREAMS_MAX as usize,
            passes_fields: false,
            keep_alive: Duration::from_secs(5),
            timers: SilenceTimers::default(),
        }
    }

    /// Defaults for a tunnel to another site: connections that are always open, with windows for a long fat link.
    #[must_use]
    pub fn far(address: SocketAddr) -> Self {
        Self {
            connections: 2,
            connect_timeout: Duration::from_secs(3),
            backoff_max: Duration::from_secs(1),
            warm: true,
            stream_window: 512 * 1024,
            spare_window: WAN_WINDOW_BYTES,
            ..Self::near(address)
        }
    }
}

/// Runs beside each connection, from its start. When it returns, the connection is cut, unless it is suspect.
pub type ConnectionHook = Rc<dyn Fn(PeerConnection) -> Pin<Box<dyn Future<Output = ()>>>>;

/// One connection of a peer, as its hook gets it.
#[derive(Debug, Clone)]
pub struct PeerConnection {
    /// Number of the connection among those of the peer, from 0.
    pub index: usize,
    /// Identity of the peer.
    pub peer: Arc<PeerIdentity>,
    pub(crate) connection: Connection,
}

impl PeerConnection {
    /// Number of requests in flight on this connection, without those of hooks.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.connection.occupancy().streams()
    }

    /// Bytes that have arrived on it, for any stream.
    #[must_use]
    pub fn received(&self) -> u64 {
        self.connection.occupancy().received.get()
    }

    /// Bytes that have passed on it, in both directions.
    pub(crate) fn transferred(&self) -> u64 {
        self.received() + self.connection.occupancy().written.get()
    }

    /// Has the connection replaced because the peer is silent. Its streams go on.
    pub(crate) fn suspect(&self) {
        self.connection.occupancy().suspect();
    }

    /// Stops taking new requests.
    pub fn retire(&self) {
        self.connection.occupancy().retire();
    }

    /// Sends a request of the hook itself. It is not counted and has no timeout: its stream may last as long as the
    /// connection.
    ///
    /// # Errors
    /// As [`MeshPeer::send`].
    pub async fn send(&self, request: Request<Body>) -> Result<Response<Body>, SendError> {
        self.connection.send_own(request).await
    }
}

/// A mesh peer. Clones share its connections, which end with the last clone. Stays on its worker.
#[derive(Clone)]
pub struct MeshPeer(Rc<Shared>);

struct Shared {
    inner: Rc<Inner>,
    tasks: Vec<AbortHandle>,
}

pub(crate) struct Inner {
    pub(crate) config: MeshPeerConfig,
    pub(crate) connector: MeshConnector,
    pub(crate) metrics: ProxyMetrics,
    pub(crate) hook: Option<ConnectionHook>,
    pub(crate) slots: Vec<Slot>,
    /// Whether the last handle was dropped.
    pub(crate) closing: Cell<bool>,
    /// Number of connection attempts that have failed.
    pub(crate) failures: Cell<u64>,
    /// Since when the peer has neither accepted nor refused anything.
    pub(crate) silent_since: Cell<Option<Instant>>,
    /// Signals a change of a slot's phase, or of `closing`.
    pub(crate) changed: Notify,
    /// Signals that a request needs a connection.
    pub(crate) wanted: Notify,
}

impl fmt::Debug for MeshPeer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MeshPeer")
            .field("address", &self.0.inner.config.address)
            .field("connected", &self.connected())
            .field("in_flight", &self.in_flight())
            .finish()
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
        // A connection ends once no handle to it is left.
        self.inner.slots.iter().for_each(Slot::abandon);
        // Streams in flight may finish; hooks end now.
        self.inner.closing.set(true);
        self.inner.changed.notify_waiters();
    }
}

impl MeshPeer {
    /// Creates a peer. Must be called on a worker.
    #[must_use]
    pub fn open(config: MeshPeerConfig, connector: MeshConnector, metrics: ProxyMetrics) -> Self {
        Self::open_with_hook(config, connector, metrics, None)
    }

    /// Creates a peer with a hook that runs beside each connection. Must be called on a worker.
    #[must_use]
    pub fn open_with_hook(
        config: MeshPeerConfig,
        connector: MeshConnector,
        metrics: ProxyMetrics,
        hook: Option<ConnectionHook>,
    ) -> Self {
        let slots = (0..config.connections.max(1)).map(|_| Slot::default()).collect();
        let inner = Rc::new(Inner {
            config,
            connector,
            metrics,
            hook,
            slots,
            closing: Cell::new(false),
            failures: Cell::new(0),
            silent_since: Cell::new(None),
            changed: Notify::new(),
            wanted: Notify::new(),
        });
        let tasks = (0..inner.slots.len())
            .map(|index| {
                let task = keep_connected(Rc::clone(&inner), index);
                spawn_task("peer connection", &inner.metrics, task).abort_handle()
            })
            .collect();
        Self(Rc::new(Shared { inner, tasks }))
    }

    /// Address of the peer.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.0.inner.config.address
    }

    /// See [`MeshPeerConfig::shared_port`].
    #[must_use]
    pub fn shared_port(&self) -> Option<NonZeroU16> {
        self.0.inner.config.shared_port
    }

    /// Number of connections that take requests.
    #[must_use]
    pub fn connected(&self) -> usize {
        self.0.inner.slots.iter().filter(|slot| slot.is_open()).count()
    }

    /// Number of requests in flight, over all connections.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.0.inner.slots.iter().map(Slot::in_flight).sum()
    }

    /// Number of connection attempts that have failed so far. Each counts once, however many requests waited for it.
    #[must_use]
    pub fn failures(&self) -> u64 {
        self.0.inner.failures.get()
    }

    /// Error of the last failed connection attempt; `None` once one has succeeded.
    #[must_use]
    pub fn last_error(&self) -> Option<String> {
        self.0.inner.slots.iter().find_map(Slot::last_error)
    }

    /// Whether the peer is silent, and not yet for so long that it counts as dead.
    pub(crate) fn is_suspect(&self) -> bool {
        let inner = &self.0.inner;
        inner.silent_since.get().is_some_and(|since| since.elapsed() < inner.config.timers.dead)
    }

    /// Lets an unsent request wait for a silent peer while it has no other path. Returns whether the peer is back.
    async fn hold(&self, attempt: &Attempt<'_>) -> bool {
        let (inner, failover) = (&self.0.inner, attempt.failover);
        let cluster =
            attempt.head.headers.get(CLUSTER).and_then(|name| name.to_str().ok()).unwrap_or_default();
        // The slot's own attempt may time out a moment after the request's wait for it.
        let is_late = || inner.silent_since.get().is_none() && inner.slots.iter().any(Slot::is_first_attempt);
        let (deadline, mut permit) = (Instant::now() + inner.config.timers.hold, None);
        while (self.is_suspect() || is_late()) && !failover.0(Delivery::No) && Instant::now() < deadline {
            permit = permit.or_else(|| HoldPermit::take(cluster, &inner.metrics));
            if permit.is_none() {
                break;
            }
            if self.ready(Failover::CHECK_INTERVAL).await {
                return true;
            }
        }
        self.connected() > 0
    }

    /// Waits for a connection; false when there is none after `within`.
    pub async fn ready(&self, within: Duration) -> bool {
        let connected = async {
            loop {
                let changed = self.0.inner.changed.notified();
                if self.connected() > 0 {
                    return;
                }
                self.0.inner.wanted.notify_waiters();
                changed.await;
            }
        };
        tokio::time::timeout(within, connected).await.is_ok()
    }

    /// Sends a request (in the form of [`Exchange`](crate::http::exchange::Exchange)), passes interim responses to `interim`,
    /// and waits for the response head. Dropping the future, or the response body before its end, resets the stream.
    ///
    /// # Errors
    /// [`SendError::sent`] says whether the peer may have processed the request.
    pub async fn send(
        &self,
        request: Request<Body>,
        timeouts: SendTimeouts,
        interim: &Downstream,
    ) -> Result<Response<Body>, SendError> {
        let (head, body) = request.into_parts();
        self.forward(Attempt::new(&head, body), timeouts, interim).await
    }

    /// Like [`Self::send`], without a copy of a head that the caller keeps.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn forward(
        &self,
        mut attempt: Attempt<'_>,
        timeouts: SendTimeouts,
        interim: &Downstream,
    ) -> Result<Response<Body>, SendError> {
        let upload = attempt.count_upload();
        for _ in 0..=self.0.inner.slots.len() {
            let connection = match self.pick().await {
                Ok(connection) => connection,
                // Boxed, because few requests need its room.
                Err((SendFault::Connect, _)) if Box::pin(self.hold(&attempt)).await => continue,
                Err((fault, detail)) => return Err(SendError::unsent(fault, detail, attempt.take_request())),
            };
            match connection.send(&mut attempt, timeouts, upload.as_ref(), interim).await {
                Err(SendError { request: Some(unsent), .. }) => attempt.body = unsent.into_body(),
                answered => return answered,
            }
        }
        Err(SendError::unsent(
            SendFault::Refused,
            "the peer's connections are closing",
            attempt.take_request(),
        ))
    }

    /// Picks the open connection with the least load. Waits for one that is being opened.
    async fn pick(&self) -> Result<Connection, (SendFault, String)> {
        let inner = &self.0.inner;
        let is_full = |connection: &Connection| {
            let occupancy = connection.occupancy();
            occupancy.streams() >= occupancy.streams_max().min(inner.config.streams_max)
        };
        let mut deadline = None;
        loop {
            let open = inner.slots.iter().filter_map(Slot::candidate);
            if let Some(found) = open.min_by_key(|connection| (is_full(connection), connection.load())) {
                if !is_full(&found) {
                    return Ok(found);
                }
                return Err((SendFault::Full, "every connection has its most streams".to_owned()));
            }
            let coming =
                |slot: &Slot| matches!(slot.phase(), Phase::Idle | Phase::Connecting) || slot.is_lost();
            if !inner.slots.iter().any(coming) {
                let retired = inner.slots.iter().any(Slot::is_retired);
                let fault = if retired { SendFault::Refused } else { SendFault::Connect };
                let why = if retired { "the peer is shutting down" } else { "no connection" };
                return Err((fault, self.last_error().unwrap_or_else(|| why.to_owned())));
            }
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + inner.config.connect_timeout);
            let changed = inner.changed.notified();
            inner.wanted.notify_waiters();
            if tokio::time::timeout_at(deadline, changed).await.is_err() {
                return Err((SendFault::Connect, "no connection in time".to_owned()));
            }
        }
    }
}
