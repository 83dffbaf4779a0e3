//! One data-path worker: its sockets, its tunnels, and what its requests share.

use super::ports::WorkerSocket;
use super::proxy_protocol::client_behind;
use crate::request::plain::PlainConnection;
use crate::state::peers::EdgeConnections;

use super::{https, quic, tcp};
use crate::request::ClientRequests;
use crate::request::edges::EdgeConnection;
use crate::state::{EdgeState, Worker};
use atoll_identity::PeerPolicy;
use atoll_model::{Hop, Role, Roles};
use atoll_proxy::forward::regions::Regions;
use atoll_proxy::http::exchange::ConnectionInfo;
use atoll_proxy::http::server::{HttpVersion, MeshAcceptor, ServerLimits, serve_connection};
use atoll_proxy::net::listen::serve_all;
use atoll_proxy::net::workers::spawn_task;
use atoll_proxy::sample::LogSampler;
use std::net::{SocketAddr, TcpListener};
use std::rc::Rc;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio_util::task::TaskTracker;
use tracing::debug;

/// The listening sockets of one worker.
#[derive(Debug, Default)]
pub(crate) struct Listeners {
    pub(crate) http: Vec<TcpListener>,
    pub(crate) https: Vec<TcpListener>,
    /// Listeners for other edges.
    pub(crate) edges: Vec<TcpListener>,
    /// Connections over QUIC, for each address that they come in on.
    pub(crate) quic: Vec<quic::QuicListener>,
    /// Ports for services without HTTP, as they are opened.
    pub(crate) ports: Option<UnboundedReceiver<WorkerSocket>>,
}

/// Runs a worker until the drain is over and its connections have ended.
pub(crate) async fn run(shared: Arc<EdgeState>, index: usize, sockets: Listeners) {
    let worker = Rc::new(Worker {
        index,
        recorder: shared.observe.telemetry.stats.recorder(),
        regions: Regions::new(shared.tunnel_facts.clone()),
        peers: EdgeConnections::new(shared.site.name.clone(), shared.tunnel_facts.clone()),
        limits: ServerLimits { shedding: shared.capacity.connections.shedding(), ..ServerLimits::public() },
        copies: crate::request::mirror::pool(),
        buffered: Rc::default(),
        kept_for_replay: Rc::default(),
        filters: atoll_wasm::Runtime::default(),
        without_header: LogSampler::default(),
        refused: LogSampler::default(),
        shared,
    });
    let follower = Rc::clone(&worker);
    let follow = spawn_task("tunnels", &worker.shared.metrics, async move {
        let shared = &follower.shared;
        follower.regions.follow(shared.views.gateways(), &shared.tunnels, index).await;
    });
    let measured = worker.shared.capacity.overload.clone();
    let measure = spawn_task("delay", &worker.shared.metrics, async move { measured.measure().await });
    let sweep = spawn_task("idle filters", &worker.shared.metrics, sweep_filters(Rc::clone(&worker)));
    let connections = TaskTracker::new();
    let https = sockets.https.into_iter().map(|socket| (socket, true));
    let http = sockets.http.into_iter().map(|socket| (socket, false));
    let loops: Vec<_> =
        https.chain(http).map(|(socket, secure)| accept(&worker, socket, secure, &connections)).collect();
    let of_edges = sockets.edges.into_iter().map(|socket| accept_edges(&worker, socket, &connections));
    let over_quic = sockets.quic.into_iter().map(|listener| quic::serve_all(&worker, listener, &connections));
    let ports = sockets.ports.map(|ports| tcp::serve_ports(&worker, ports, &connections));
    futures_util::future::join4(
        futures_util::future::join_all(loops),
        futures_util::future::join_all(of_edges),
        futures_util::future::join_all(over_quic),
        futures_util::future::OptionFuture::from(ports),
    )
    .await;
    connections.close();
    connections.wait().await;
    follow.abort();
    measure.abort();
    sweep.abort();
}

async fn sweep_filters(worker: Rc<Worker>) {
    let mut before = 0;
    loop {
        tokio::time::sleep(std::time::Duration::from_secs(15)).await;
        let bytes = worker.filters.sweep(std::time::Instant::now()) as i64;
        worker.shared.protections.metrics.filter_memory.inc_by(bytes - std::mem::replace(&mut before, bytes));
    }
}

async fn accept(worker: &Rc<Worker>, socket: TcpListener, secure: bool, connections: &TaskTracker) {
    let shared = &worker.shared;
    let (cap, drain) = (shared.capacity.connections.clone(), shared.drain.clone());
    let serve = |mut stream: TcpStream, peer: SocketAddr| {
        let worker = Rc::clone(worker);
        async move {
            worker.shared.listeners.prepare(&stream, peer.ip());
            let Some(peer) = client_behind(&worker, &mut stream, peer).await else { return };
            if secure {
                https::serve(worker, stream, peer).await;
            } else {
                serve_plain(worker, stream, peer).await;
            }
        }
    };
    serve_all(socket, "client connection", cap, &shared.metrics, drain, connections, serve).await;
}

async fn accept_edges(worker: &Rc<Worker>, socket: TcpListener, connections: &TaskTracker) {
    let shared = &worker.shared;
    let policy = PeerPolicy::NodeWithAny(Roles::NONE.with(Role::Edge));
    let acceptor = MeshAcceptor::new(&shared.tunnel_facts.identity, policy);
    let (cap, drain) = (shared.capacity.edge_connections.clone(), shared.drain.clone());
    let serve = |stream, peer| serve_edge(Rc::clone(worker), acceptor.clone(), stream, peer);
    serve_all(socket, "edge connection", cap, &shared.metrics, drain, connections, serve).await;
}

async fn serve_edge(worker: Rc<Worker>, acceptor: MeshAcceptor, stream: TcpStream, peer: SocketAddr) {
    let shared = &worker.shared;
    let accepted = tokio::select! {
        accepted = acceptor.accept(stream, peer) => accepted,
        () = shared.drain.forced() => return,
    };
    let connection = match accepted {
        Ok(connection) => connection,
        Err(error) => {
            shared.metrics.handshake_errors.inc();
            return debug!(%peer, %error, "refused a connection: the peer is not an edge");
        }
    };
    let identity = Arc::clone(connection.peer());
    let limits = ServerLimits { hop: Hop::Edge, ..ServerLimits::tunnel() };
    let handler = Rc::new(EdgeConnection { worker: Rc::clone(&worker), peer: identity });
    let end = connection.serve(&limits, handler, &shared.metrics, shared.drain.clone()).await;
    debug!(%peer, ?end, "a connection of an edge ended");
}

async fn serve_plain(worker: Rc<Worker>, stream: TcpStream, peer: SocketAddr) {
    let Ok(local) = stream.local_addr() else { return };
    let info = Arc::new(ConnectionInfo { peer, local, tls: None, identity: None });
    let Ok(client) = worker.shared.connect(peer.ip()) else { return };
    let served = ClientRequests { worker: Rc::clone(&worker), certificate: None, client, verified: None };
    let handler = Rc::new(PlainConnection { worker: Rc::clone(&worker), served });
    let (metrics, drain) = (&worker.shared.metrics, worker.shared.drain.of_connection());
    let _how = serve_connection(stream, HttpVersion::H1, info, &worker.limits, handler, metrics, drain).await;
}
