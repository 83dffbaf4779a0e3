//! The life of a sidecar: get an identity, listen, serve, follow the host, drain, end.

use crate::config::Config;
use crate::host_link::keep_linked;
use crate::inbound::Inbound;
use crate::outbound::Outbound;
use crate::state::{apply_denied, apply_material, serving};
use crate::telemetry::Telemetry;
use atoll_identity::{Identity, PeerPolicy};
use atoll_model::{OrgName, RegionName, Role};
use atoll_process::drain::{Drain, DrainTrigger, channel};
use atoll_process::signals::Terminations;
use atoll_process::text::chain;
use atoll_process::{ListenError, Metrics};
use atoll_proxy::ProxyMetrics;
use atoll_proxy::http::server::{MeshAcceptor, ServerLimits};
use atoll_proxy::net::listen::{ConnectionCap, ConnectionPermit, accept_loop, bind_alone};
use atoll_proxy::net::workers::{self, spawn_task};
use atoll_proxy::sample::LogSampler;
use atoll_wire::sidecar::{SidecarState, SidecarStatus};
use std::cell::RefCell;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::time::Instant;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;
use tracing::{debug, error, info, warn};

/// Why a sidecar can't run.
#[derive(Debug, thiserror::Error)]
pub enum SidecarError {
    /// The address can't be listened on.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The runtime or the signal handlers can't be set up.
    #[error("the process can't be set up")]
    Setup(#[source] io::Error),
    /// The process had to end before the host had sent a usable state.
    #[error("ended before the host sent a state")]
    NoState,
}

/// Runs a sidecar on this thread until SIGTERM or SIGINT, and then until it has drained; a second
/// signal ends it at once.
///
/// # Errors
/// When it can't be set up.
pub fn run_process(config: Config) -> Result<(), SidecarError> {
    workers::runtime().map_err(SidecarError::Setup)?.block_on(async {
        let mut signals = Terminations::listen().map_err(SidecarError::Setup)?;
        let (trigger, drain) = channel();
        let deadline = config.drain_timeout;
        spawn_task("signals", &ProxyMetrics::unregistered(), async move {
            info!(signal = signals.next().await, "draining");
            trigger.start();
            tokio::select! {
                _ = signals.next() => {}
                () = tokio::time::sleep(deadline) => {}
            }
            trigger.force();
        });
        // The first use of the random generator takes 100 ms or more (aws-lc gathers entropy from the processor's
        // jitter). Without this, the first request would have to wait for it. If it fails, handshakes report the error.
        let _ready = atoll_identity::crypto_provider().secure_random.fill(&mut [0; 1]);
        let bound = Sidecar::bind(config, &Metrics::new(), drain.clone()).await?;
        bound.run(drain).await;
        Ok(())
    })
}

/// Entry point of a sidecar.
#[derive(Debug)]
pub struct Sidecar;

/// A sidecar that has its identity and listens.
#[derive(Debug)]
pub struct BoundSidecar {
    /// Address that accepts mutual TLS.
    pub address: SocketAddr,
    config: Config,
    listener: TcpListener,
    /// Connections from the host's shared port, until the sidecar runs.
    passed: Option<mpsc::Receiver<OwnedFd>>,
    identity: Identity,
    metrics: ProxyMetrics,
    states: watch::Receiver<Option<SidecarState>>,
    statuses: watch::Sender<SidecarStatus>,
    inbound: Rc<Inbound>,
    outbound: Outbound,
    peers: PeerPolicy,
    link: AbortHandle,
}

impl Sidecar {
    /// Links to the host, waits for a consistent state, and listens. Must be called where local tasks can be spawned. The link is
    /// kept up until the [`BoundSidecar`] has run.
    ///
    /// # Errors
    /// When the socket can't be opened, or when `drain` starts before there is a state.
    pub async fn bind(config: Config, metrics: &Metrics, drain: Drain) -> Result<BoundSidecar, SidecarError> {
        let registry = metrics;
        let metrics = ProxyMetrics::register(registry, "sidecar");
        let (state_sender, mut states) = watch::channel(None);
        let (statuses, status_receiver) = watch::channel(SidecarStatus {
            instance: config.instance.to_string(),
            pid: std::process::id(),
            takes_connections: true,
            ..SidecarStatus::default()
        });
        let (socket, instance) = (config.socket.clone(), config.instance.clone());
        let telemetry = Telemetry::new();
        let (pass, passed) = mpsc::channel(1);
        let unsent = Rc::clone(&telemetry);
        let link = spawn_task("host link", &metrics, async move {
            keep_linked(&socket, &instance, state_sender, pass, status_receiver, &unsent).await;
        })
        .abort_handle();
        let known = tokio::select! {
            known = first_state(&mut states) => known,
            () = drain.draining() => None,
        };
        let Some((identity, serving)) = known else {
            link.abort();
            return Err(SidecarError::NoState);
        };
        let wanted = SocketAddr::new(config.listen, 0);
        let listen_error = |cause| ListenError::new("the sidecar", wanted, cause);
        let listener = bind_alone(wanted).map_err(listen_error)?;
        let address = listener.local_addr().map_err(listen_error)?;
        info!(%address, id = %identity.own_id(), "listening");
        let (own, requests_max) = (serving.cluster.clone(), config.requests_max);
        let peers = peers(&serving.region, &own.org);
        let outbound =
            Outbound::new(&identity, own, requests_max, config.calls_max, registry, Rc::clone(&telemetry));
        let inbound =
            Rc::new(Inbound::new(serving, identity.own_id(), requests_max, metrics.clone(), telemetry));
        Ok(BoundSidecar {
            address,
            config,
            listener,
            passed: Some(passed),
            identity,
            metrics,
            states,
            statuses,
            inbound,
            outbound,
            peers,
            link,
        })
    }
}

async fn first_state(
    states: &mut watch::Receiver<Option<SidecarState>>,
) -> Option<(Identity, crate::state::InboundConfig)> {
    loop {
        states.changed().await.ok()?;
        // Marked as changed again below: whether the state asks for a drain is for the running sidecar to follow.
        let Some(state) = states.borrow_and_update().clone() else {
            continue;
        };
        match apply_material(None, &state).and_then(|made| Ok((made, serving(&state)?))) {
            Ok((Some(identity), serving)) => {
                apply_denied(&identity, &state);
                identity.clock().correct(state.clock_correction_ms);
                states.mark_changed();
                return Some((identity, serving));
            }
            Ok((None, _)) => {}
            Err(error) => error!(%error, "the host's state can't be used; waiting for another"),
        }
    }
}

/// Treats the connections that the host passes on like those of the own listener.
async fn take_passed(
    mut passed: mpsc::Receiver<OwnedFd>,
    cap: ConnectionCap,
    metrics: ProxyMetrics,
    on_connection: impl Fn(TcpStream, SocketAddr, ConnectionPermit),
) {
    let adopt = |socket: OwnedFd| {
        let stream = TcpStream::from_std(socket.into())?;
        stream.set_nodelay(true)?;
        io::Result::Ok((stream.peer_addr()?, stream))
    };
    while let Some(socket) = passed.recv().await {
        match (adopt(socket), cap.admit(&metrics)) {
            (Ok((peer, stream)), Some(permit)) => on_connection(stream, peer, permit),
            (Err(error), _) => debug!(%error, "a connection from the shared port is gone already"),
            (_, None) => {}
        }
    }
}

/// Allows connections from the gateways of this region, and from instances of this organization.
fn peers(region: &RegionName, org: &OrgName) -> PeerPolicy {
    let gateways = PeerPolicy::NodeOf(region.clone(), Role::Gateway);
    PeerPolicy::AnyOf(vec![gateways, PeerPolicy::WorkloadOf(org.clone())])
}

impl BoundSidecar {
    /// Serves until `drain` has started and nothing is in flight, or until it is forced.
    pub async fn run(mut self, drain: Drain) {
        let connections = Rc::new(RefCell::new(Epoch::new()));
        self.accept(Rc::clone(&connections));
        self.statuses.send_modify(|status| status.address = self.address.to_string());
        let mut ticks = tokio::time::interval(std::time::Duration::from_secs(1));
        let (mut phase, mut has_flows) = (Phase::Serving, true);
        loop {
            tokio::select! {
                changed = self.states.changed() => {
                    if changed.is_err() {
                        warn!("the task that listens to the host is gone; serving goes on");
                        drain.draining().await;
                    } else {
                        let wanted = self.follow();
                        phase = self.turn(phase, wanted || drain.is_draining(), &connections);
                    }
                }
                () = drain.draining(), if phase == Phase::Serving => {
                    phase = self.turn(phase, true, &connections);
                }
                () = lame_duck_over(&phase), if matches!(phase, Phase::LameDuck(_)) => {
                    self.inbound.set_draining(true);
                    connections.borrow().trigger.start();
                    phase = Phase::Finishing;
                }
                // The host ends a sidecar after its program, and flows never finish by themselves.
                () = drain.draining(), if phase == Phase::Finishing && has_flows => {
                    self.inbound.end_flows();
                    has_flows = false;
                }
                () = self.inbound.load.idle(), if phase == Phase::Finishing => {
                    phase = Phase::Drained;
                    info!("drained");
                }
                () = drain.forced() => {
                    connections.borrow().trigger.force();
                    break;
                }
                () = self.inbound.rest.changed() => {}
                _ = ticks.tick() => {
                    self.outbound.open_missing();
                    self.inbound.look();
                }
            }
            if drain.is_draining() {
                self.outbound.drain();
            }
            self.tell(&phase);
            let is_done = phase == Phase::Drained && self.outbound.in_flight() == 0;
            if is_done && drain.is_draining() {
                self.inbound.telemetry.filled.notify_one();
                // Gives the last frames time to leave, and the host time to read that the sidecar has drained.
                tokio::time::sleep(std::time::Duration::from_millis(50)).await;
                break;
            }
        }
        self.link.abort();
    }

    fn accept(&mut self, connections: Rc<RefCell<Epoch>>) {
        let Ok(listener) = self.listener.try_clone() else {
            error!("can't take connections: no file descriptor is left");
            return;
        };
        let acceptor = MeshAcceptor::new(&self.identity, self.peers.clone());
        let limits = Rc::new(ServerLimits { passes_fields: true, ..ServerLimits::sidecar() });
        let (inbound, metrics) = (Rc::clone(&self.inbound), self.metrics.clone());
        let own_id = self.identity.own_id();
        let strangers = Rc::new(LogSampler::default());
        let on_connection = move |stream: TcpStream, peer: SocketAddr, permit: ConnectionPermit| {
            let (acceptor, limits, strangers) = (acceptor.clone(), Rc::clone(&limits), Rc::clone(&strangers));
            let (inbound, counted) = (Rc::clone(&inbound), metrics.clone());
            let drain = connections.borrow().drain.clone();
            let own_id = own_id.clone();
            spawn_task("mesh connection", &metrics, async move {
                match acceptor.accept(stream, peer).await {
                    Ok(connection) => {
                        let end = connection.serve(&limits, inbound, &counted, drain).await;
                        debug!(?end, "a connection of the mesh ended");
                    }
                    Err(error) => {
                        counted.handshake_errors.inc();
                        if let Some(left_out) = strangers.take(Instant::now()) {
                            warn!(%peer, own = %own_id, error = chain(&error), left_out, "a connection was not let in");
                        }
                    }
                }
                drop(permit);
            });
        };
        let cap = ConnectionCap::new(self.config.connections_max);
        if let Some(passed) = self.passed.take() {
            let taking = take_passed(passed, cap.clone(), self.metrics.clone(), on_connection.clone());
            spawn_task("shared port", &self.metrics, taking);
        }
        let metrics = self.metrics.clone();
        // This drain never starts: while the sidecar drains, gateways can still connect, and get told so in HTTP.
        let (trigger, always) = channel();
        spawn_task("accept", &self.metrics, async move {
            if let Err(error) = accept_loop(listener, cap, metrics, always, on_connection).await {
                error!(%error, "connections are no longer taken");
            }
            drop(trigger);
        });
    }

    /// Applies the host's state as far as possible. Returns whether the state asks for a drain.
    fn follow(&mut self) -> bool {
        let Some(state) = self.states.borrow_and_update().clone() else {
            return false;
        };
        if let Err(error) = apply_material(Some(&self.identity), &state) {
            error!(error = chain(&error), "the new certificate can't be used; the old one stays");
        }
        apply_denied(&self.identity, &state);
        self.identity.clock().correct(state.clock_correction_ms);
        match serving(&state) {
            Ok(serving) => {
                self.inbound.update(serving);
                self.outbound.update(&state);
            }
            Err(error) => error!(error = chain(&error), "the host's state can't be used"),
        }
        state.draining
    }

    /// Starts a drain, or cancels one.
    fn turn(&self, phase: Phase, drain: bool, connections: &RefCell<Epoch>) -> Phase {
        match (drain, phase) {
            (true, Phase::Serving) => {
                info!("draining");
                Phase::LameDuck(tokio::time::Instant::now() + self.config.lame_duck)
            }
            (false, Phase::LameDuck(_)) => Phase::Serving,
            (false, Phase::Finishing | Phase::Drained) => {
                info!("the drain was taken back");
                self.inbound.set_draining(false);
                self.retire(connections.replace(Epoch::new()));
                Phase::Serving
            }
            (_, phase) => phase,
        }
    }

    /// Lets the connections of a cancelled drain finish.
    fn retire(&self, epoch: Epoch) {
        let load = Rc::clone(&self.inbound.load);
        spawn_task("old connections", &self.metrics, async move {
            // Dropping the trigger would cut them.
            load.idle().await;
            drop(epoch);
        });
    }

    fn tell(&self, phase: &Phase) {
        let in_flight = u32::try_from(self.inbound.load.in_flight()).unwrap_or(u32::MAX);
        let drained = *phase == Phase::Drained;
        self.statuses.send_if_modified(|status| {
            // The host does not act on every request that starts or ends, so the count is sent with the ticks.
            let (sleeps, wakes) = self.inbound.rest.demand();
            let news = (status.drained, status.sleeps, status.wakes) != (drained, sleeps, wakes);
            (status.sleeps, status.wakes) = (sleeps, wakes);
            let (present, busy_ms) = self.inbound.presence();
            let news = news || (wakes && present != status.present);
            (status.present, status.busy_ms) = (present, busy_ms);
            status.in_flight = in_flight;
            status.drained = drained;
            status.calls_refused = self.inbound.denied_requests();
            let counts = &self.inbound.outcomes.all.responses;
            status.latency = counts.latency();
            status.requests = status.latency.iter().sum();
            status.failures = counts.failures();
            status.stalls = self.inbound.outcomes.all.stalls();
            (status.concurrency_limit, status.concurrency_refused) = self.inbound.adaptive_limit();
            status.cohorts = self.inbound.outcomes.cohorts();
            self.outbound.tell(status) || news
        });
    }
}

/// Drain of the connections that were accepted since the last drain was cancelled.
#[derive(Debug)]
struct Epoch {
    trigger: DrainTrigger,
    drain: Drain,
}

impl Epoch {
    fn new() -> Self {
        let (trigger, drain) = channel();
        Self { trigger, drain }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Serving,
    /// Draining, but new requests are served until this time.
    LameDuck(tokio::time::Instant),
    Finishing,
    Drained,
}

async fn lame_duck_over(phase: &Phase) {
    if let Phase::LameDuck(until) = phase {
        tokio::time::sleep_until(*until).await;
    }
}
