//! Accepts HTTP/3 connections, and hands each one to a worker.
//!
//! One endpoint reads each UDP socket, because a client keeps its connection when its address changes: the kernel would
//! then choose another worker's socket. The endpoint runs on one of the workers and only dispatches packets. A connection's
//! handshake, encryption and timers run on the worker that has its requests.

mod socket;

use crate::request::ClientRequests;
use crate::state::{EdgeState, Worker};
use crate::tls::certificates::Certificates;
use crate::tls::reset_key::ResetKey;
use crate::tls::tickets::Purpose;
use atoll_identity::crypto_provider;
use atoll_process::{Drain, Sockets};
use atoll_proxy::http::exchange::{ConnectionInfo, TlsInfo};
use atoll_proxy::http::server::{ServerLimits, serve_http3, transport_config};
use atoll_proxy::net::handshake_throttle::HandshakeThrottle;
use atoll_proxy::net::listen::ConnectionPermit;
use atoll_proxy::net::workers::spawn_task;
use aws_lc_rs::hmac;
use quinn::crypto::rustls::{HandshakeData, QuicServerConfig};
use quinn::{Connection, Endpoint, EndpointConfig, Incoming, ServerConfig, TokioRuntime, VarInt};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use socket::{ConnectionIds, IdOwner, SharedSocket};
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::task::TaskTracker;
use tracing::{debug, warn};

const ALPN: &[u8] = b"h3";
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum concurrent handshakes.
const HANDSHAKES_MAX: usize = 1_000;
/// Above this number, a client must first prove that it can receive at its address.
const UNPROVEN_MAX: usize = 100;
/// At most one stateless reset is sent in this time.
const RESET_EVERY: Duration = Duration::from_millis(1);
/// How long the last packets may take to leave when the edge ends.
const LAST_PACKETS: Duration = Duration::from_millis(500);

/// An admitted connection whose handshake has not begun.
#[derive(Debug)]
struct NewConnection {
    incoming: Box<Incoming>,
    permit: ConnectionPermit,
    handshake: OwnedSemaphorePermit,
}

/// A worker's part in serving one UDP socket.
#[derive(Debug)]
pub(crate) struct QuicListener {
    local: SocketAddr,
    inbox: mpsc::Receiver<NewConnection>,
    /// Set for the worker that reads the socket.
    dispatcher: Option<Dispatcher>,
}

#[derive(Debug)]
struct Dispatcher {
    socket: UdpSocket,
    sockets: Sockets,
    workers: Vec<mpsc::Sender<NewConnection>>,
}

/// Creates a listener for each of `count` workers. The first one reads the socket.
pub(crate) fn listeners(
    local: SocketAddr,
    socket: UdpSocket,
    sockets: Sockets,
    count: usize,
) -> Vec<QuicListener> {
    let (workers, inboxes): (_, Vec<_>) = (0..count).map(|_| mpsc::channel(HANDSHAKES_MAX)).unzip();
    let mut dispatcher = Some(Dispatcher { socket, sockets, workers });
    inboxes.into_iter().map(|inbox| QuicListener { local, inbox, dispatcher: dispatcher.take() }).collect()
}

/// Why HTTP/3 can't be served.
#[derive(Debug, thiserror::Error)]
enum EndpointError {
    #[error(transparent)]
    Tls(#[from] rustls::Error),
    #[error(transparent)]
    Crypto(#[from] quinn::crypto::rustls::NoInitialCipherSuite),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Accepts connections on `socket` until the drain starts. Then waits until all have ended, or the drain is forced.
/// The inboxes stay open until then, so that no worker ends before its connections have sent their last packets.
async fn dispatch(shared: Arc<EdgeState>, Dispatcher { socket, sockets, workers }: Dispatcher) {
    let endpoint = match endpoint(&shared, socket, &sockets) {
        Ok(endpoint) => endpoint,
        Err(error) => return warn!(%error, "HTTP/3 is not served"),
    };
    accept(&shared, &endpoint, &workers).await;
    tokio::select! {
        () = endpoint.wait_idle() => {}
        () = shared.drain.forced() => {
            endpoint.close(VarInt::from_u32(0), b"");
            let _sent = tokio::time::timeout(LAST_PACKETS, endpoint.wait_idle()).await;
        }
    }
}

fn endpoint(shared: &EdgeState, socket: UdpSocket, sockets: &Sockets) -> Result<Endpoint, EndpointError> {
    let mut tls = rustls::ServerConfig::builder_with_provider(crypto_provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(ByName(shared.tls.certificates.clone())));
    tls.alpn_protocols = vec![ALPN.to_vec()];
    tls.ticketer = shared.tls.ticket_keys.tickets(Purpose::Quic);
    let mut config = ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(tls)?));
    config.transport_config(Arc::new(transport_config(&ServerLimits::public())));
    config.max_incoming(HANDSHAKES_MAX);
    Ok(open(config, socket, sockets, &shared.tls.quic_reset_key, shared.listeners.site_number)?)
}

fn open(
    config: ServerConfig,
    socket: UdpSocket,
    sockets: &Sockets,
    reset_key: &ResetKey,
    edge: Option<u8>,
) -> io::Result<Endpoint> {
    let ids = IdOwner::new(edge);
    let socket = Arc::new(SharedSocket::new(socket, ids, sockets)?);
    let mut endpoint = EndpointConfig::new(Arc::new(hmac::Key::new(hmac::HMAC_SHA256, &reset_key.0)));
    endpoint.cid_generator(move || Box::new(ConnectionIds(ids)));
    endpoint.min_reset_interval(RESET_EVERY);
    Endpoint::new_with_abstract_socket(endpoint, Some(config), socket, Arc::new(TokioRuntime))
}

async fn accept(shared: &EdgeState, endpoint: &Endpoint, workers: &[mpsc::Sender<NewConnection>]) {
    let listening = shared.drain.listener();
    let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    let mut turns = workers.iter().cycle();
    loop {
        let incoming = tokio::select! {
            incoming = endpoint.accept() => incoming,
            () = shared.drain.draining() => break,
        };
        let Some(incoming) = incoming else { return };
        let is_unproven = incoming.may_retry() && !incoming.remote_address_validated();
        if is_unproven && HANDSHAKES_MAX - handshakes.available_permits() >= UNPROVEN_MAX {
            // Fails only for a client that has proven its address.
            let _proven = incoming.retry();
            continue;
        }
        let permit = shared.capacity.connections.admit(&shared.metrics);
        match (permit, Arc::clone(&handshakes).try_acquire_owned(), turns.next()) {
            // Fails when the worker has ended: dropping the connection refuses it.
            (Some(permit), Ok(handshake), Some(worker)) => {
                drop(worker.try_send(NewConnection { incoming: Box::new(incoming), permit, handshake }));
            }
            _ => incoming.refuse(),
        }
    }
    drop(listening);
    // Clients that came before the drain get their first response.
    tokio::select! {
        _all = handshakes.acquire_many(HANDSHAKES_MAX as u32) => {}
        () = shared.drain.forced() => {}
    }
}

/// Serves a worker's connections until the endpoint has ended.
pub(crate) async fn serve_all(worker: &Rc<Worker>, listener: QuicListener, connections: &TaskTracker) {
    let (QuicListener { local, mut inbox, dispatcher }, shared) = (listener, &worker.shared);
    if let Some(dispatcher) = dispatcher {
        spawn_task("QUIC endpoint", &shared.metrics, dispatch(Arc::clone(shared), dispatcher));
    }
    let throttle = HandshakeThrottle::default();
    while let Some(NewConnection { incoming, permit, handshake }) = inbox.recv().await {
        let (worker, throttle, token) = (Rc::clone(worker), throttle.clone(), connections.token());
        spawn_task("HTTP/3 connection", &shared.metrics, async move {
            let connection = throttle.serve(Box::pin(shake_hands(&worker.shared, *incoming)).as_mut()).await;
            drop(handshake);
            if let Some(connection) = connection {
                serve(&worker, connection, local, worker.shared.drain.of_connection()).await;
            }
            drop((permit, token));
        });
    }
}

/// quinn starts the connection's driver on the runtime that calls this.
async fn shake_hands(shared: &EdgeState, incoming: Incoming) -> Option<Connection> {
    let peer = incoming.remote_address();
    let handshake = async { incoming.accept()?.await };
    let error = match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await {
        Ok(Ok(connection)) => return Some(connection),
        Ok(Err(error)) => error.to_string(),
        Err(elapsed) => elapsed.to_string(),
    };
    shared.metrics.handshake_errors.inc();
    debug!(%peer, error, "no QUIC connection");
    None
}

async fn serve(worker: &Rc<Worker>, connection: Connection, local: SocketAddr, drain: Drain) {
    let data = connection.handshake_data().and_then(|data| data.downcast::<HandshakeData>().ok());
    let Some(name) = data.and_then(|data| data.server_name).map(|name| name.to_ascii_lowercase()) else {
        return;
    };
    let Some(certificate) = worker.shared.tls.certificates.find(&name) else { return };
    // The client is to be asked for a certificate, which this handshake has not done.
    if worker.shared.views.load().tls_of_server_name(&name).is_some_and(|tls| tls.client.is_some()) {
        return connection.close(VarInt::from_u32(0), b"this host is not served over HTTP/3");
    }
    let tls =
        TlsInfo { server_name: Some(name), version: Some("TLSv1_3".to_owned()), alpn: Some(ALPN.to_vec()) };
    let peer = connection.remote_address();
    let Ok(client) = worker.shared.connect(peer.ip()) else { return };
    // The edge's own address may be any of several: hosts can be limited to some.
    let local = SocketAddr::new(connection.local_ip().unwrap_or_else(|| local.ip()), local.port());
    let info = Arc::new(ConnectionInfo { peer, local, tls: Some(tls), identity: None });
    let handler = Rc::new(ClientRequests {
        worker: Rc::clone(worker),
        certificate: Some(certificate),
        client,
        verified: None,
    });
    let end = serve_http3(connection, info, &worker.limits, handler, &worker.shared.metrics, drain).await;
    debug!(%peer, ?end, "an HTTP/3 connection ended");
}

/// Chooses the certificate by server name. Without one, the handshake fails.
#[derive(Debug)]
struct ByName(Certificates);

impl ResolvesServerCert for ByName {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let certificate = self.0.find(&hello.server_name()?.to_ascii_lowercase())?;
        Some(Arc::clone(&certificate.key))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use quinn::{ClientConfig, ConnectionError};
    use rcgen::{CertifiedKey as Generated, generate_simple_self_signed};
    use rustls::RootCertStore;
    use tokio::runtime::Builder;

    #[test]
    fn clients_of_a_killed_process_learn_that_their_connection_is_gone() {
        let folder = tempfile::tempdir().unwrap();
        let Generated { cert, signing_key } = generate_simple_self_signed(["a.example".to_owned()]).unwrap();
        let start = |address: &str| {
            let key = rustls::pki_types::PrivatePkcs8KeyDer::from(signing_key.serialize_der()).into();
            let config = ServerConfig::with_single_cert(vec![cert.der().clone()], key).unwrap();
            let socket = UdpSocket::bind(address).unwrap();
            socket.set_nonblocking(true).unwrap();
            open(config, socket, &Sockets::default(), &ResetKey::open_or_create(folder.path()), None).unwrap()
        };
        let runtime = || Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let (clients, first, second) = (runtime(), runtime(), runtime());
        let server = first.block_on(async { start("127.0.0.1:0") });
        let address = server.local_addr().unwrap();
        first.spawn(async move {
            let _open = server.accept().await.unwrap().await.unwrap();
            std::future::pending::<()>().await;
        });
        let connection = clients.block_on(async {
            let mut roots = RootCertStore::empty();
            roots.add(cert.der().clone()).unwrap();
            let client = Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
            let config = ClientConfig::with_root_certificates(Arc::new(roots)).unwrap();
            client.connect_with(config, address, "a.example").unwrap().await.unwrap()
        });
        // Its tasks end without another packet, as at SIGKILL.
        first.shutdown_timeout(Duration::from_secs(5));
        let _server = second.block_on(async { start(&address.to_string()) });
        clients.block_on(async {
            // An acknowledgement may have been enough for the client to learn it.
            if let Ok(mut stream) = connection.open_uni().await {
                let _sent = stream.write_all(&[0; 1_000]).await;
            }
            assert_eq!(connection.closed().await, ConnectionError::Reset);
        });
    }
}
