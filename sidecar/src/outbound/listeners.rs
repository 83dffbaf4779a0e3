//! Loopback ports through which the instance reaches the services that it calls.

use super::connect;
use super::http::egress;
use super::http::{CallHandler, Caller, ProxyHandler};
use super::tcp;
use super::xds::{XdsHandler, XdsServer};
use crate::state::Locality;
use atoll_model::{ClusterName, Protocol};
use atoll_process::Drain;
use atoll_process::drain::{DrainTrigger, channel};
use atoll_proxy::http::exchange::ConnectionInfo;
use atoll_proxy::http::limits::STREAM_SILENCE_MAX;
use atoll_proxy::http::server::{HttpVersion, ServerLimits, serve_connection};
use atoll_proxy::net::listen::{ConnectionCap, ConnectionPermit, accept_loop, bind_alone, bind_socket};
use atoll_proxy::net::workers::spawn_task;
use atoll_proxy::{Handler, ProxyMetrics};
use atoll_routing::Backoff;
use atoll_wire::sidecar::SidecarState;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tracing::{debug, error, info, warn};

/// How long an idle connection of the instance is kept open. Closing it early makes a client's next request fail now
/// and then; the client's own pool closes it sooner.
const KEPT_MAX: Duration = Duration::from_secs(900);
/// Time limit for the first bytes, which distinguish HTTP/2 from HTTP/1.1.
const PREFACE_WAIT: Duration = Duration::from_secs(60);
/// Longest wait between two checks of an incomplete preface.
const PREFACE_LOOK_MAX: Duration = Duration::from_millis(100);
/// Preface of HTTP/2 with prior knowledge.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

#[derive(Debug, Clone, PartialEq, Eq)]
enum Purpose {
    Http(ClusterName),
    Tcp(ClusterName),
    Proxy,
    Xds,
}

/// An open port. Dropping it cuts its connections; [`close`] lets them finish.
#[derive(Debug)]
struct Listener {
    purpose: Purpose,
    trigger: DrainTrigger,
}

/// The wanted ports, and those that are open.
#[derive(Debug)]
pub(crate) struct Listeners {
    caller: Rc<Caller>,
    xds: Rc<XdsServer>,
    cap: ConnectionCap,
    limits: Rc<ServerLimits>,
    /// Where the ports are opened.
    place: Locality,
    wanted: BTreeMap<u16, Purpose>,
    open: BTreeMap<u16, Listener>,
}

impl Listeners {
    pub(crate) fn new(caller: Rc<Caller>, connections_max: usize) -> Self {
        let limits = ServerLimits {
            internal: false,
            h1_idle_timeout: KEPT_MAX,
            body_idle_timeout: STREAM_SILENCE_MAX,
            ..ServerLimits::sidecar()
        };
        let cap = ConnectionCap::new(connections_max);
        let (wanted, open) = (BTreeMap::new(), BTreeMap::new());
        Self {
            xds: XdsServer::new(Rc::clone(&caller)),
            caller,
            cap,
            limits: Rc::new(limits),
            place: Locality::default(),
            wanted,
            open,
        }
    }

    pub(crate) fn limits(&self) -> Rc<ServerLimits> {
        Rc::clone(&self.limits)
    }

    /// Opens and closes ports as the host's state demands.
    pub(crate) fn update(&mut self, state: &SidecarState) {
        self.xds.update(state);
        self.wanted = wanted(state);
        let (wanted, place) = (&self.wanted, Locality::of(state));
        // The ports of a container that has ended lead nowhere.
        let has_moved = self.place != place;
        self.place = place;
        let closed =
            self.open.extract_if(.., |port, open| has_moved || wanted.get(port) != Some(&open.purpose));
        for (_, listener) in closed.collect::<Vec<_>>() {
            close(listener, &self.caller.metrics);
        }
        self.open_missing();
    }

    /// Tries again to open the ports that could not be opened.
    pub(crate) fn open_missing(&mut self) {
        for (port, purpose) in &self.wanted {
            if self.open.contains_key(port) {
                continue;
            }
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, *port));
            let bound = match &self.place {
                Locality::Host => bind_alone(address),
                Locality::Container(network) => {
                    network.socket(false).and_then(|socket| bind_socket(socket, address))
                }
                Locality::Nowhere => return,
            };
            match bound {
                Ok(socket) => {
                    info!(port, ?purpose, "listening for calls of the instance");
                    let (trigger, drain) = channel();
                    self.accept(socket, purpose.clone(), drain);
                    self.open.insert(*port, Listener { purpose: purpose.clone(), trigger });
                }
                Err(error) => debug!(port, %error, "the port is taken"),
            }
        }
    }

    /// Ports that are open.
    pub(crate) fn open(&self) -> Vec<u32> {
        self.open.keys().copied().map(u32::from).collect()
    }

    /// Wanted ports that another process has taken.
    pub(crate) fn taken(&self) -> Vec<u32> {
        if self.place == Locality::Nowhere {
            return Vec::new();
        }
        self.wanted.keys().filter(|port| !self.open.contains_key(port)).copied().map(u32::from).collect()
    }

    /// Accepts no new connections. Calls in flight may finish until the drain is forced.
    pub(crate) fn drain(&self) {
        self.open.values().for_each(|listener| listener.trigger.start());
    }

    fn accept(&self, socket: std::net::TcpListener, purpose: Purpose, drain: Drain) {
        let (caller, limits) = (Rc::clone(&self.caller), Rc::clone(&self.limits));
        let (xds, during) = (Rc::clone(&self.xds), drain.clone());
        let on_connection = move |stream: TcpStream, peer: SocketAddr, permit: ConnectionPermit| {
            let (caller, limits) = (Rc::clone(&caller), Rc::clone(&limits));
            let (purpose, xds, drain) = (purpose.clone(), Rc::clone(&xds), during.clone());
            let metrics = caller.metrics.clone();
            spawn_task("call connection", &metrics, async move {
                match purpose {
                    Purpose::Tcp(cluster) => {
                        let target = cluster.into();
                        tokio::select! {
                            () = tcp::carry(&caller, &target, stream) => {}
                            () = drain.forced() => {}
                        }
                    }
                    Purpose::Http(cluster) => {
                        let handler = CallHandler { caller: Rc::clone(&caller), target: cluster.into() };
                        serve(stream, peer, handler, &limits, &caller.metrics, drain).await;
                    }
                    Purpose::Proxy if egress::is_connect(&stream).await => {
                        let tunnel = async {
                            let Some(service) = connect::service_of(&caller, &stream).await else {
                                return egress::tunnel(&caller, stream, &limits).await;
                            };
                            if let Some((stream, handler)) = connect::accept(&caller, stream, service).await {
                                serve(stream, peer, handler, &limits, &caller.metrics, drain.clone()).await;
                            }
                        };
                        tokio::select! {
                            () = Box::pin(tunnel) => {}
                            () = drain.forced() => {}
                        }
                    }
                    Purpose::Xds => {
                        Box::pin(serve(stream, peer, XdsHandler(xds), &limits, &caller.metrics, drain)).await;
                    }
                    Purpose::Proxy => {
                        let handler = ProxyHandler { caller: Rc::clone(&caller) };
                        serve(stream, peer, handler, &limits, &caller.metrics, drain).await;
                    }
                }
                drop(permit);
            });
        };
        let (cap, metrics) = (self.cap.clone(), self.caller.metrics.clone());
        spawn_task("accept calls", &self.caller.metrics, async move {
            if let Err(error) = accept_loop(socket, cap, metrics, drain, on_connection).await {
                error!(%error, "connections of the instance are no longer taken");
            }
        });
    }
}

/// Returns the purpose of each port. When two services want the same port, the first one gets it.
fn wanted(state: &SidecarState) -> BTreeMap<u16, Purpose> {
    let mut wanted = BTreeMap::new();
    let mut add = |port: u32, purpose: Purpose| match u16::try_from(port) {
        Ok(0) => {}
        Ok(port) => drop(wanted.entry(port).or_insert(purpose)),
        Err(_) => warn!(port, "no port"),
    };
    for call in &state.calls {
        if let Ok(cluster) = call.cluster.parse::<ClusterName>() {
            let is_tcp = Protocol::from_name(&call.protocol) == Some(Protocol::Tcp);
            add(call.port, if is_tcp { Purpose::Tcp(cluster) } else { Purpose::Http(cluster) });
        }
    }
    add(state.proxy_port, Purpose::Proxy);
    add(state.xds_port, Purpose::Xds);
    wanted
}

/// Closes a port and lets its connections finish: dropping the trigger at once would cut them.
fn close(listener: Listener, metrics: &ProxyMetrics) {
    listener.trigger.start();
    spawn_task("old calls", metrics, async move {
        tokio::time::sleep(STREAM_SILENCE_MAX).await;
        drop(listener);
    });
}

pub(super) async fn serve<H: Handler>(
    stream: TcpStream,
    peer: SocketAddr,
    handler: H,
    limits: &ServerLimits,
    metrics: &ProxyMetrics,
    drain: Drain,
) {
    let Ok(local) = stream.local_addr() else { return };
    let version = tokio::select! {
        version = tokio::time::timeout(PREFACE_WAIT, version_of(&stream)) => version,
        () = drain.draining() => return,
    };
    let Ok(Some(version)) = version else { return };
    let info = Arc::new(ConnectionInfo { peer, local, tls: None, identity: None });
    let end = serve_connection(stream, version, info, limits, Rc::new(handler), metrics, drain).await;
    debug!(?end, "a connection of the instance ended");
}

/// Finds out which HTTP version a client speaks by its first bytes, which stay unread. `None` when the client has gone.
async fn version_of(stream: &TcpStream) -> Option<HttpVersion> {
    let mut seen = [0; PREFACE.len()];
    let mut backoff = Backoff::new(Duration::from_millis(1), PREFACE_LOOK_MAX);
    let mut before = 0;
    loop {
        let count = stream.peek(&mut seen).await.ok().filter(|count| *count > 0)?;
        if !PREFACE.starts_with(&seen[..count]) {
            return Some(HttpVersion::H1);
        }
        if count == PREFACE.len() {
            return Some(HttpVersion::H2);
        }
        if count == before {
            // The bytes that are there already keep the socket readable, so nothing signals the arrival of the rest.
            tokio::time::sleep(backoff.without_jitter()).await;
        }
        before = count;
    }
}
