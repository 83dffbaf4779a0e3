//! Accepts HTTP/3 connections, and hands each one to a worker.
//!
//! One endpoint reads each UDP socket, because a client keeps its connection when its address changes: the kernel would
//! then choose another worker's socket.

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
use atoll_proxy::net::listen::ConnectionPermit;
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
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tracing::{debug, warn};

const ALPN: &[u8] = b"h3";
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum concurrent handshakes.
const HANDSHAKES_MAX: usize = 1_000;
/// Above this number, a client must first prove that it can receive at its address.
const UNPROVEN_MAX: usize = 100;
/// Connections that wait for their worker.
const WAITING_MAX: usize = 256;
/// At most one stateless reset is sent in this time.
const RESET_EVERY: Duration = Duration::from_millis(1);
/// How long the last packets may take to leave when the edge ends.
const LAST_PACKETS: Duration = Duration::from_millis(500);

/// A connection whose handshake is complete.
#[derive(Debug)]
pub(crate) struct AcceptedConnection {
    connection: Connection,
    permit: ConnectionPermit,
}

/// Where a worker gets its connections.
pub(crate) type Inbox = mpsc::Receiver<AcceptedConnection>;

/// Creates an inbox for each of `count` workers.
pub(crate) fn inboxes(count: usize) -> (Vec<mpsc::Sender<AcceptedConnection>>, Vec<Inbox>) {
    (0..count).map(|_| mpsc::channel(WAITING_MAX)).unzip()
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
pub(crate) async fn run(
    shared: Arc<EdgeState>,
    socket: UdpSocket,
    sockets: Sockets,
    workers: Vec<mpsc::Sender<AcceptedConnection>>,
) {
    let endpoint = match endpoint(&shared, socket, &sockets) {
        Ok(endpoint) => endpoint,
        Err(error) => return warn!(%error, "HTTP/3 is not served"),
    };
    accept(&shared, &endpoint, workers).await;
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

async fn accept(
    shared: &Arc<EdgeState>,
    endpoint: &Endpoint,
    workers: Vec<mpsc::Sender<AcceptedConnection>>,
) {
    let listening = shared.drain.listener();
    let mut handshakes = JoinSet::new();
    let mut turns = workers.iter().cycle();
    loop {
        tokio::select! {
            incoming = endpoint.accept() => {
                let Some(incoming) = incoming else { return };
                let is_unproven = incoming.may_retry() && !incoming.remote_address_validated();
                if is_unproven && handshakes.len() >= UNPROVEN_MAX {
                    // Fails only for a client that has proven its address.
                    let _proven = incoming.retry();
                    continue;
                }
                let permit = shared.capacity.connections.admit(&shared.metrics);
                let Some((permit, worker)) = permit.filter(|_| handshakes.len() < HANDSHAKES_MAX).zip(turns.next())
                else {
                    incoming.refuse();
                    continue;
                };
                handshakes.spawn(shake_hands(Arc::clone(shared), incoming, permit, worker.clone()));
            }
            Some(_ended) = handshakes.join_next() => {}
            () = shared.drain.draining() => break,
        }
    }
    drop(listening);
    // Clients that came before the drain get their first response.
    tokio::select! {
        () = async { while handshakes.join_next().await.is_some() {} } => {}
        () = shared.drain.forced() => {}
    }
}

async fn shake_hands(
    shared: Arc<EdgeState>,
    incoming: Incoming,
    permit: ConnectionPermit,
    worker: mpsc::Sender<AcceptedConnection>,
) {
    let peer = incoming.remote_address();
    let handshake = async { incoming.accept()?.await };
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await {
        // Fails when the worker has ended: dropping the connection closes it.
        Ok(Ok(connection)) => drop(worker.send(AcceptedConnection { connection, permit }).await),
        failed => {
            shared.metrics.handshake_errors.inc();
            let error = failed.err().map_or_else(|| "refused".to_owned(), |elapsed| elapsed.to_string());
            debug!(%peer, error, "no QUIC connection");
        }
    }
}

/// Serves a worker's connections until no more come.
pub(crate) async fn serve_all(
    worker: &Rc<Worker>,
    mut inbox: Inbox,
    local: SocketAddr,
    connections: &tokio_util::task::TaskTracker,
) {
    let drain = worker.shared.drain.clone();
    while let Some(AcceptedConnection { connection, permit }) = inbox.recv().await {
        let (worker, drain, token) = (Rc::clone(worker), drain.of_connection(), connections.token());
        atoll_proxy::net::workers::spawn_task(
            "HTTP/3 connection",
            &Rc::clone(&worker).shared.metrics,
            async move {
                serve(&worker, connection, local, drain).await;
                drop((permit, token));
            },
        );
    }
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
