//! Public TLS: chooses the certificate by server name, or refuses the handshake.

use super::{control_api, tcp};
use crate::request::ClientRequests;
use crate::state::Worker;
use crate::tls::certificates::Certificate;
use crate::tls::challenges::{ACME_TLS, is_validation};
use crate::tls::host_settings::{ClientAuth, VerifiedClient};
use atoll_model::Listener;
use atoll_proxy::http::exchange::{ConnectionInfo, TlsInfo};
use atoll_proxy::http::server::{HttpVersion, serve_connection};
use atoll_proxy::net::listen::prepare_for_priorities;
use atoll_proxy::net::read_ahead::ReadAhead;
use atoll_proxy::widen_writes;
use rustls::ServerConfig;
use rustls::server::{Acceptor, ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tracing::debug;

/// Timeout for the whole handshake, so that clients that open connections and send nothing are cut off.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// A fatal `unrecognized_name` alert as a record of its own (RFC 8446, section 6; RFC 6066, section 3).
const UNRECOGNIZED_NAME: [u8; 7] = [0x15, 3, 3, 0, 2, 2, 0x70];

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
enum HandshakeError {
    #[error("the client asks for no name, or for one that has no certificate here")]
    UnrecognizedName,
    #[error("a CA has validated a domain")]
    Validation,
    #[error("the handshake did not end in time")]
    Timeout,
    #[error("the handshake failed")]
    Io(#[from] io::Error),
}

/// Serves a connection from its first byte to its end.
pub(crate) async fn serve(worker: Rc<Worker>, stream: TcpStream, peer: SocketAddr) {
    let shared = Arc::clone(&worker.shared);
    let Ok(local) = stream.local_addr() else { return };
    let api_name = shared.views.load().api_name().cloned();
    // Before the names of apps, among which there may be a wildcard.
    if let Some(api_name) = api_name {
        let Ok(_client) = shared.connect(peer.ip()) else { return };
        let asks_for_api = tokio::select! {
            asks_for_api = Box::pin(tcp::asks_for(&stream, &api_name)) => asks_for_api,
            () = shared.drain.forced() => None,
        };
        match asks_for_api {
            Some(true) => return Box::pin(control_api::forward(&shared, stream, peer)).await,
            Some(false) => {}
            None => {
                shared.metrics.handshake_errors.inc();
                return;
            }
        }
    }
    let by_name = shared.views.load().ports.tcp.get(&Listener::HTTPS).cloned();
    if let Some(by_name) = by_name
        && let Some(rule) = Box::pin(tcp::by_name(&by_name, &shared.site.labels, &stream, local.ip())).await
    {
        // The service has the certificate for this name.
        return Box::pin(tcp::forward(&worker, &rule, stream, peer)).await;
    }
    let Ok(client) = shared.connect(peer.ip()) else { return };
    // Boxed: its memory is free again once the connection is established.
    let handshake = Box::pin(handshake(stream, &worker));
    let handshake = async {
        tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await.map_err(|_| HandshakeError::Timeout)?
    };
    let outcome = tokio::select! {
        outcome = handshake => outcome,
        () = shared.drain.forced() => return,
    };
    let Handshake { mut stream, certificate, server_name, client_auth } = match outcome {
        Ok(done) => done,
        Err(HandshakeError::Validation) => return,
        Err(error) => {
            shared.metrics.handshake_errors.inc();
            debug!(%peer, error = &error as &dyn std::error::Error, "no TLS connection");
            return;
        }
    };
    let (socket, tls) = stream.get_mut();
    let verified = client_auth
        .map(|by| VerifiedClient::new(by, tls.peer_certificates().and_then(|chain| chain.first())));
    let alpn = tls.alpn_protocol().map(<[u8]>::to_vec);
    let version = if alpn.as_deref() == Some(b"h2") { HttpVersion::H2 } else { HttpVersion::H1 };
    widen_writes(tls);
    if version == HttpVersion::H2 {
        prepare_for_priorities(socket.get_mut());
    }
    let tls = TlsInfo {
        server_name: Some(server_name),
        version: tls.protocol_version().and_then(|version| version.as_str()).map(str::to_owned),
        alpn,
    };
    let info = Arc::new(ConnectionInfo { peer, local, tls: Some(tls), identity: None });
    let handler = Rc::new(ClientRequests {
        worker: Rc::clone(&worker),
        certificate: Some(certificate),
        client,
        verified,
    });
    let (metrics, drain) = (&shared.metrics, shared.drain.of_connection());
    let _how = serve_connection(stream, version, info, &worker.limits, handler, metrics, drain).await;
}

/// The result of a handshake.
struct Handshake {
    /// Boxed: it has more than a KiB, and each future that it is passed to would have room for it.
    stream: Box<TlsStream<ReadAhead<TcpStream>>>,
    certificate: Arc<Certificate>,
    server_name: String,
    /// How the client was verified, if the domain asks for that.
    client_auth: Option<Arc<ClientAuth>>,
}

async fn handshake(stream: TcpStream, worker: &Worker) -> Result<Handshake, HandshakeError> {
    let shared = &worker.shared;
    let start = LazyConfigAcceptor::new(Acceptor::default(), ReadAhead::new(stream)).await?;
    let name = start.client_hello().server_name().map(str::to_ascii_lowercase);
    if is_validation(&start.client_hello()) {
        if let Some(shown) = name.and_then(|name| shared.tls.challenges.certificate(&name)) {
            let mut config = with_certificate(&shared.tls.base_config, shown);
            config.alpn_protocols = vec![ACME_TLS.to_vec()];
            // The CA needs nothing but the handshake.
            start.into_stream(Arc::new(config)).await?.shutdown().await?;
            return Err(HandshakeError::Validation);
        }
        return refuse(start.io).await;
    }
    let find = |name: String| Some((shared.tls.certificates.choose(&name, &start.client_hello())?, name));
    let Some((certificate, server_name)) = name.and_then(find) else { return refuse(start.io).await };
    let settings = shared.views.load().tls_of_server_name(&server_name).cloned();
    // Use exactly the certificate that was looked up: it decides later for which hosts the connection may be used.
    let key = Arc::clone(&certificate.key);
    let config = match &settings {
        None => with_certificate(&shared.tls.base_config, key),
        Some(settings) => {
            let mut config = with_certificate(&settings.config, key);
            // Sessions without a client's certificate can be resumed at every edge.
            if settings.client.is_none() {
                config.ticketer = Arc::clone(&shared.tls.base_config.ticketer);
            }
            config
        }
    };
    let stream = Box::new(start.into_stream(Arc::new(config)).await?);
    let client_auth = settings.and_then(|settings| settings.client.clone());
    Ok(Handshake { stream, certificate, server_name, client_auth })
}

async fn refuse<T>(mut stream: ReadAhead<TcpStream>) -> Result<T, HandshakeError> {
    // Best effort: the client may be gone already.
    let _sent = stream.write_all(&UNRECOGNIZED_NAME).await;
    let _closed = stream.shutdown().await;
    Err(HandshakeError::UnrecognizedName)
}

fn with_certificate(base: &ServerConfig, key: Arc<CertifiedKey>) -> ServerConfig {
    let mut config = base.clone();
    config.cert_resolver = Arc::new(FixedCertificate(key));
    config
}

#[derive(Debug)]
struct FixedCertificate(Arc<CertifiedKey>);

impl ResolvesServerCert for FixedCertificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0))
    }
}
