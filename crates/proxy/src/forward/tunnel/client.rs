//! The end of a tunnel that sends requests.

use super::activity::TunnelActivity;
use super::frames::{FrameReader, FrameWriter, frame_body};
use super::rtt::Rtt;
use super::{CONTROL_AUTHORITY, CONTROL_PATH, WIRE_VERSION};
use crate::http::body::Body;
use crate::http::client::{
    ConnectionHook, MeshConnector, MeshPeer, MeshPeerConfig, PeerConnection, SendError, SendTimeouts,
};
use crate::http::downstream::Downstream;
use crate::metrics::ProxyMetrics;
use arc_swap::ArcSwap;
use atoll_model::{NodeName, RegionName};
use atoll_routing::link::LinkHealth;
use atoll_wire::tunnel::{ClusterHeadroom, Headroom, Hello, Ping, frame::Frame};
use http::{Method, Request, Response, header};
use std::collections::{HashMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior};
use tracing::{debug, info, warn};

/// Interval of the checks on a connection.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Pings at every second check.
const PING_AFTER: u32 = 2;
/// The pause after a pong while the worker is idle. Each edge has connections to each gateway, so the cost of an idle
/// one counts many times. After five seconds, the keep-alives of both ends would ping instead.
const IDLE_PAUSE_MS: u32 = 4000;
/// With more bytes than this on its connection meanwhile, a pong may be late because of them.
const QUIET_BYTES_MAX: u64 = 16 * 1024;
/// A new connection takes requests after four round trips: TCP, TLS, the control stream and a ping. One is to spare.
const RECONNECT_ROUND_TRIPS: u32 = 5;
/// A gateway that drains may be making a hot restart, and its next process gets all connections at once.
const RESTART_TIME: Duration = Duration::from_secs(3);
const PINGS_OUT_MAX: usize = 16;
/// Most clusters whose headroom is kept. The size limit of frames allows about as many.
const CLUSTERS_MAX: usize = 4096;

/// Settings of a tunnel.
#[derive(Debug, Clone)]
pub struct TunnelConfig {
    /// How to reach the gateway. [`MeshPeerConfig::far`] has the defaults.
    pub peer: MeshPeerConfig,
    /// Name of this node, for the gateway's log.
    pub node: String,
    /// Region of this node, for the gateway's log.
    pub region: String,
    /// Shared by the tunnels of a worker. Whoever picks one for a request notes that here.
    pub activity: TunnelActivity,
}

/// State of a tunnel at one moment.
#[derive(Debug, Clone, Default)]
pub struct TunnelState {
    /// Whether at least one connection is open, its control stream answers, and it takes requests.
    pub connected: bool,
    /// When the newest connection began to take requests.
    pub connected_at: Option<std::time::Instant>,
    /// Whether the link flaps, or loses many packets.
    pub degraded: bool,
    /// The gateway that carries the tunnel's bytes; `None` for a direct tunnel.
    pub relay: Option<NodeName>,
    /// Shortest round trip of the last ten seconds, over all connections. Keeps its last value while there is no
    /// connection; `None` before the first.
    pub rtt: Option<Duration>,
    /// Whether that time rests on the first few pings.
    pub is_rtt_provisional: bool,
    /// Whether the gateway is shutting down.
    pub draining: bool,
    /// When it last said so.
    pub drained_at: Option<std::time::Instant>,
    /// Headroom by cluster, as the gateway has last reported it.
    pub headroom: Arc<HashMap<String, ClusterHeadroom>>,
}

impl TunnelState {
    /// Until when a gateway that has drained may be back with a new process.
    pub(crate) fn restart_deadline(&self) -> Option<std::time::Instant> {
        Some(self.drained_at? + RESTART_TIME + self.rtt.unwrap_or_default() * RECONNECT_ROUND_TRIPS)
    }

    fn is_same(&self, other: &Self) -> bool {
        let rest = |state: &Self| {
            (state.connected, state.connected_at, state.degraded, state.rtt, state.draining, state.drained_at)
        };
        rest(self) == rest(other)
            && self.is_rtt_provisional == other.is_rtt_provisional
            && Arc::ptr_eq(&self.headroom, &other.headroom)
    }
}

/// A tunnel of one worker to one gateway. Clones share it. Stays on its worker.
#[derive(Debug, Clone)]
pub struct Tunnel {
    peer: MeshPeer,
    state: Arc<ArcSwap<TunnelState>>,
    relay_region: Option<Rc<RegionName>>,
}

impl Tunnel {
    /// Connects at once, and reconnects with backoff whenever a connection is lost. Must be called on a worker.
    #[must_use]
    pub fn open(config: TunnelConfig, connector: MeshConnector, metrics: ProxyMetrics) -> Self {
        Self::open_via(None, config, connector, metrics)
    }

    /// Like [`Self::open`], with a connector that goes through `relay`.
    pub(crate) fn open_via(
        relay: Option<(NodeName, RegionName)>,
        config: TunnelConfig,
        connector: MeshConnector,
        metrics: ProxyMetrics,
    ) -> Self {
        let (relay, relay_region) = relay.unzip();
        let state = Arc::new(ArcSwap::from_pointee(TunnelState { relay, ..TunnelState::default() }));
        let shared = Rc::new(Shared {
            node: config.node,
            region: config.region,
            activity: config.activity,
            live: std::cell::RefCell::default(),
            rtt: std::cell::RefCell::default(),
            health: std::cell::RefCell::default(),
            opened: Instant::now(),
            suspect_after: config.peer.timers.suspect,
            state: Arc::clone(&state),
        });
        let hook: ConnectionHook = Rc::new(move |connection| {
            let shared = Rc::clone(&shared);
            Box::pin(async move { control(shared, connection).await })
        });
        let peer = MeshPeer::open_with_hook(config.peer, connector, metrics, Some(hook));
        Self { peer, state, relay_region: relay_region.map(Rc::new) }
    }

    /// Returns the current state.
    #[must_use]
    pub fn state(&self) -> Arc<TunnelState> {
        self.state.load_full()
    }

    /// Returns a handle to the state for other threads.
    #[must_use]
    pub fn shared_state(&self) -> Arc<ArcSwap<TunnelState>> {
        Arc::clone(&self.state)
    }

    /// The region of the gateway that carries its bytes; `None` for a direct tunnel.
    pub(crate) fn relay_region(&self) -> Option<&RegionName> {
        self.relay_region.as_deref()
    }

    /// Connections to the gateway.
    #[must_use]
    pub fn peer(&self) -> &MeshPeer {
        &self.peer
    }

    /// Sends a request through the tunnel.
    ///
    /// # Errors
    /// As [`MeshPeer::send`].
    pub async fn send(
        &self,
        request: Request<Body>,
        timeouts: SendTimeouts,
        interim: &Downstream,
    ) -> Result<Response<Body>, SendError> {
        self.peer.send(request, timeouts, interim).await
    }
}

struct Shared {
    node: String,
    region: String,
    activity: TunnelActivity,
    /// Connections whose control stream answers: random id → whether the connection drains.
    live: std::cell::RefCell<HashMap<u64, bool>>,
    /// Belongs to the path, so all connections share it: a new one on a busy path would start without a good sample.
    rtt: std::cell::RefCell<Rtt>,
    health: std::cell::RefCell<LinkHealth>,
    opened: Instant,
    suspect_after: Duration,
    state: Arc<ArcSwap<TunnelState>>,
}

impl Shared {
    fn update(&self, change: impl FnOnce(&mut TunnelState)) {
        let mut next = TunnelState::clone(&self.state.load());
        let live = self.live.borrow();
        next.connected = live.values().any(|draining| !draining);
        next.draining = !live.is_empty() && !next.connected;
        next.degraded = self.health.borrow().is_degraded(self.opened.elapsed());
        change(&mut next);
        if next.connected != self.state.load().connected {
            self.activity.note_change();
        }
        if !next.is_same(&self.state.load()) {
            self.state.store(Arc::new(next));
        }
    }
}

/// Removes the connection from the state, however its control stream ends.
struct ConnectionRegistration {
    shared: Rc<Shared>,
    id: u64,
}

impl ConnectionRegistration {
    /// Returns whether the connection is new.
    fn set(&self, draining: bool) -> bool {
        self.shared.live.borrow_mut().insert(self.id, draining).is_none()
    }
}

impl Drop for ConnectionRegistration {
    fn drop(&mut self) {
        self.shared.live.borrow_mut().remove(&self.id);
        self.shared.update(|_| {});
    }
}

/// Runs the control stream of a connection. When it returns, the connection is cut, unless it is suspect.
async fn control(shared: Rc<Shared>, connection: PeerConnection) {
    let gateway = connection.peer.id.to_string();
    let (writer, body) = frame_body();
    writer.write(Frame::Hello(Hello {
        version_min: WIRE_VERSION,
        version_max: WIRE_VERSION,
        node: shared.node.clone(),
        region: shared.region.clone(),
    }));
    let mut request = Request::new(body);
    *request.method_mut() = Method::POST;
    *request.uri_mut() = http::Uri::from_static(CONTROL_PATH);
    let authority = http::HeaderValue::from_static(CONTROL_AUTHORITY);
    request.headers_mut().insert(header::HOST, authority);
    let answer = tokio::time::timeout(Duration::from_secs(5), connection.send(request)).await;
    let response = match answer {
        Ok(Ok(response)) if response.status().is_success() => response,
        Ok(Ok(response)) => {
            warn!(gateway, status = %response.status(), "the gateway refuses the tunnel");
            return;
        }
        Ok(Err(error)) => {
            debug!(gateway, %error, "the tunnel broke before its control stream answered");
            return;
        }
        Err(_elapsed) => {
            warn!(gateway, "the gateway does not answer the tunnel's control stream");
            // It may have taken requests already.
            return connection.suspect();
        }
    };
    let mut session = Session {
        live: ConnectionRegistration { shared: Rc::clone(&shared), id: rand::random() },
        shared,
        connection,
        writer,
        out: VecDeque::new(),
        nonce: 0,
        silence: IdleTimeout::new(Instant::now()),
        received: 0,
        draining: false,
        may_pause: false,
    };
    let why = session.run(FrameReader::new(response.into_body())).await;
    info!(gateway, why, "a tunnel connection takes no more requests");
}

struct Session {
    live: ConnectionRegistration,
    shared: Rc<Shared>,
    connection: PeerConnection,
    writer: FrameWriter,
    /// Unanswered pings, oldest first: the nonce, the time, and the connection's count of bytes.
    out: VecDeque<(u64, Instant, u64)>,
    nonce: u64,
    silence: IdleTimeout,
    /// The connection's count of bytes at the last sign of life.
    received: u64,
    draining: bool,
    /// Whether the last ping has announced a pause.
    may_pause: bool,
}

/// Measures how long the gateway has been silent while this thread was listening. When the thread itself was held up,
/// pongs wait in the socket: that time says nothing about the gateway.
struct IdleTimeout {
    last: Instant,
    total: Duration,
}

impl IdleTimeout {
    fn new(now: Instant) -> Self {
        Self { last: now, total: Duration::ZERO }
    }

    fn broken(&mut self, now: Instant) {
        *self = Self::new(now);
    }

    /// Must be called every [`LOOK_EVERY`]. A late call counts as one in time.
    fn at_tick(&mut self, now: Instant) -> Duration {
        self.total += now.saturating_duration_since(self.last).min(LOOK_EVERY);
        self.last = now;
        self.total
    }
}

impl Session {
    /// Runs until the connection is of no more use, and returns the reason.
    async fn run(&mut self, mut frames: FrameReader) -> &'static str {
        let mut ticks = tokio::time::interval(LOOK_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut looks = 0_u32;
        let mut is_paused = false;
        let activity = self.shared.activity.clone();
        loop {
            if self.draining && is_paused {
                ticks.reset_immediately();
            } else if self.may_pause && self.out.is_empty() && !self.draining {
                (self.may_pause, is_paused) = (false, true);
                ticks.reset_after(Duration::from_millis(IDLE_PAUSE_MS.into()));
            }
            tokio::select! {
                // Frames first: after a pause of this thread, the pongs have already arrived.
                biased;
                frame = frames.next() => match frame {
                    Ok(Some(frame)) => self.take(frame),
                    Ok(None) => return "the gateway closed the control stream",
                    Err(error) => {
                        debug!(%error, "the control stream broke");
                        return "the control stream broke";
                    }
                },
                () = activity.resumed(), if is_paused => {
                    ticks.reset();
                    (is_paused, looks) = (false, 1);
                    self.end_pause();
                }
                _ = ticks.tick() => {
                    if is_paused {
                        (is_paused, looks) = (false, 1);
                        self.end_pause();
                        continue;
                    }
                    if let Some(why) = self.check() {
                        return why;
                    }
                    looks = looks.wrapping_add(1);
                    if looks % PING_AFTER == 1 {
                        self.ping();
                    }
                }
            }
        }
    }

    /// Returns why the connection is of no more use, if it is not.
    fn check(&mut self) -> Option<&'static str> {
        // On a congested link, the pong waits behind the data that arrives.
        if self.connection.received() != self.received {
            self.note_sign_of_life(Instant::now());
        }
        if self.silence.at_tick(Instant::now()) > self.shared.suspect_after
            || self.connection.connection.occupancy().is_suspect()
        {
            self.connection.suspect();
            if self.shared.live.borrow().keys().all(|id| *id == self.live.id) {
                self.shared.health.borrow_mut().on_silence(self.shared.opened.elapsed());
            }
            return Some("the gateway does not answer pings");
        }
        if self.connection.in_flight() > 0 {
            self.shared.activity.note_use();
            return None;
        }
        self.draining.then_some("the gateway drains and nothing is in flight")
    }

    fn end_pause(&mut self) {
        // The gateway was asked nothing, so its silence counts from now.
        self.note_sign_of_life(Instant::now());
        self.ping();
    }

    fn note_sign_of_life(&mut self, now: Instant) {
        self.silence.broken(now);
        self.received = self.connection.received();
    }

    fn ping(&mut self) {
        self.nonce += 1;
        if self.out.len() == PINGS_OUT_MAX {
            self.out.pop_front();
        }
        let is_idle = self.shared.activity.is_idle(Instant::now());
        let pause_ms = if is_idle { IDLE_PAUSE_MS } else { 0 };
        if self.writer.write(Frame::Ping(Ping { nonce: self.nonce, pause_ms })) {
            self.may_pause = is_idle;
            self.out.push_back((self.nonce, Instant::now(), self.connection.transferred()));
        }
    }

    fn take(&mut self, frame: Frame) {
        match frame {
            Frame::Pong(Ping { nonce, .. }) => {
                let Some(at) = self.out.iter().position(|(sent, ..)| *sent == nonce) else {
                    return;
                };
                let Some((_, sent, transferred)) = self.out.drain(..=at).next_back() else {
                    return;
                };
                let now = Instant::now();
                self.note_sign_of_life(now);
                let rtt = self.shared.rtt.borrow_mut().add(now, now - sent);
                let was_quiet = self.connection.transferred() - transferred <= QUIET_BYTES_MAX;
                let delay = was_quiet.then(|| (now - sent).saturating_sub(rtt));
                self.shared.health.borrow_mut().on_pong(now - self.shared.opened, delay);
                let connected_at = self.live.set(self.draining).then(|| now.into_std());
                self.shared.update(|state| {
                    state.rtt = Some(rtt);
                    state.is_rtt_provisional = self.shared.rtt.borrow().is_provisional();
                    state.connected_at = connected_at.or(state.connected_at);
                });
            }
            Frame::Headroom(Headroom { clusters }) => {
                let headroom =
                    clusters.into_iter().take(CLUSTERS_MAX).map(|c| (c.cluster.clone(), c)).collect();
                self.shared.update(|state| state.headroom = Arc::new(headroom));
            }
            Frame::Drain(_) => {
                self.draining = true;
                self.connection.retire();
                self.live.set(true);
                self.shared.update(|state| state.drained_at = Some(std::time::Instant::now()));
            }
            Frame::Ping(ping) => {
                self.writer.write(Frame::Pong(ping));
            }
            Frame::Hello(hello) => {
                debug!(node = hello.node, region = hello.region, "a tunnel is up");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_far_gateway_has_time_to_restart_and_a_dead_one_has_none() {
        let (now, rtt) = (std::time::Instant::now(), Duration::from_millis(300));
        let dead = TunnelState { rtt: Some(rtt), ..TunnelState::default() };
        assert_eq!(dead.restart_deadline(), None);
        assert!(
            TunnelState { drained_at: Some(now), ..dead }.restart_deadline()
                > Some(now + RESTART_TIME + rtt * 4)
        );
    }

    #[test]
    fn a_thread_that_was_held_up_does_not_blame_the_gateway() {
        let start = Instant::now();
        let mut silence = IdleTimeout::new(start);
        assert!(silence.at_tick(start + Duration::from_secs(10)) <= LOOK_EVERY);
        let mut now = start + Duration::from_secs(10);
        while silence.at_tick(now) <= crate::net::silence::SilenceTimers::default().suspect {
            now += LOOK_EVERY;
            assert!(now < start + Duration::from_secs(12), "real silence is noticed");
        }
        silence.broken(now);
        assert!(silence.at_tick(now + LOOK_EVERY) <= LOOK_EVERY);
    }
}
