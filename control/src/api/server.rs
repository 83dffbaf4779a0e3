//! The API's listener: plain HTTP on loopback, HTTPS elsewhere. Has limits that axum's own server lacks.

use crate::state::steady_clock::SteadyClock;
use atoll_identity::{TlsKey, crypto_provider};
use atoll_mesh_ca::MeshCa;
use atoll_process::Drain;
use atoll_process::fair_share::FairSemaphore;
use axum::Router;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use rustls::pki_types::ServerName;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::{Notify, Semaphore};
use tokio_rustls::TlsAcceptor;

const CONNECTIONS_MAX: usize = 1024;
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// After so long without a new request, a connection ends as soon as its responses have.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Apps can set cookies for their whole zone, which browsers then send to a public name in it.
const HEADER_BYTES_MAX: u32 = 64 * 1024;
/// How long open requests may continue after the drain has started. Streams end then.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The API's certificate, issued by the mesh CA and renewed after half its lifetime, or when the CA has changed.
#[derive(Debug)]
pub(crate) struct ServerTls {
    ca: Arc<MeshCa>,
    names: Vec<ServerName<'static>>,
    /// The addresses of other control nodes.
    others: Mutex<BTreeSet<IpAddr>>,
    /// With the time in which it is used, ms since 1970.
    current: Mutex<Option<(Arc<CertifiedKey>, Range<u64>)>>,
    clock: SteadyClock,
}

impl ServerTls {
    /// Creates the TLS setup for these server names and issues the first certificate.
    pub(crate) fn new(
        ca: Arc<MeshCa>,
        names: Vec<ServerName<'static>>,
        clock: SteadyClock,
    ) -> io::Result<Arc<Self>> {
        let tls = Self { ca, names, others: Mutex::default(), current: Mutex::new(None), clock };
        tls.issue(tls.clock.now_ms())?;
        Ok(Arc::new(tls))
    }

    /// Has the next handshake get a certificate that names these addresses too.
    pub(crate) fn set_other_addresses(&self, addresses: BTreeSet<IpAddr>) {
        let mut others = self.others.lock().unwrap_or_else(PoisonError::into_inner);
        if *others != addresses {
            *others = addresses;
            if let Some((_, used_ms)) = &mut *self.current.lock().unwrap_or_else(PoisonError::into_inner) {
                *used_ms = 0..0;
            }
        }
    }

    fn issue(&self, now_ms: u64) -> io::Result<Arc<CertifiedKey>> {
        let key = TlsKey::generate().map_err(io::Error::other)?;
        let csr = key.csr().map_err(io::Error::other)?;
        // Held until the certificate is in place, so that a change meanwhile is not lost.
        let others = self.others.lock().unwrap_or_else(PoisonError::into_inner);
        let more = others.iter().map(|ip| ServerName::from(*ip)).filter(|name| !self.names.contains(name));
        let names: Vec<_> = self.names.iter().cloned().chain(more).collect();
        let mut chain = self.ca.issue_server(&names, &csr, now_ms).map_err(io::Error::other)?;
        // Somebody with an invitation knows only the root's fingerprint.
        chain.push(self.ca.state().root().clone());
        let key = crypto_provider()
            .key_provider
            .load_private_key(key.to_pkcs8().into())
            .map_err(io::Error::other)?;
        let certified = Arc::new(CertifiedKey::new(chain, key));
        let life_ms = u64::try_from(self.ca.lifetimes().server.as_millis()).unwrap_or(u64::MAX);
        let renew_ms = now_ms.saturating_add(life_ms / 2);
        *self.current.lock().unwrap_or_else(PoisonError::into_inner) =
            Some((certified.clone(), now_ms..renew_ms));
        Ok(certified)
    }

    fn config(self: &Arc<Self>) -> Arc<rustls::ServerConfig> {
        let mut config = rustls::ServerConfig::builder_with_provider(crypto_provider())
            .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])
            .expect("the provider has cipher suites for both versions")
            .with_no_client_auth()
            .with_cert_resolver(self.clone());
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Arc::new(config)
    }
}

impl ResolvesServerCert for ServerTls {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let now_ms = self.clock.now_ms();
        let current = self.current.lock().unwrap_or_else(PoisonError::into_inner).clone();
        match current {
            // One from the future was issued by a clock that has been corrected since.
            Some((certified, used_ms))
                if used_ms.contains(&now_ms)
                    && certified.cert.get(1) == Some(self.ca.state().intermediate()) =>
            {
                Some(certified)
            }
            current => match self.issue(now_ms) {
                Ok(certified) => Some(certified),
                Err(error) => {
                    tracing::error!(%error, "the API's certificate could not be renewed");
                    current.map(|(certified, _)| certified)
                }
            },
        }
    }
}

/// Serves until the drain starts, then gives open requests [`DRAIN_TIMEOUT`] to finish.
pub(crate) async fn serve(listener: TcpListener, tls: Option<Arc<ServerTls>>, router: Router, drain: Drain) {
    let acceptor = tls.map(|tls| TlsAcceptor::from(tls.config()));
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let clients = FairSemaphore::new("api-connections", CONNECTIONS_MAX);
    loop {
        let Ok(permit) = places.clone().acquire_owned().await else { return };
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = drain.draining() => break,
        };
        let (stream, address) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "the API could not accept a connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let client = IpAddr::from(atoll_routing::limit::client_network(address.ip(), None));
        let Some(share) = clients.try_acquire(&client.to_string()) else { continue };
        let (acceptor, router, drain) = (acceptor.clone(), router.clone(), drain.clone());
        tokio::spawn(async move {
            let _permits = (share, permit);
            let Some(acceptor) = acceptor else { return connection(stream, router, drain).await };
            match tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await {
                Ok(Ok(stream)) => connection(stream, router, drain).await,
                Ok(Err(error)) => tracing::debug!(%address, %error, "an API handshake failed"),
                Err(_elapsed) => tracing::debug!(%address, "an API handshake took too long"),
            }
        });
    }
    // Every connection holds a permit: once all permits are back, all connections have ended.
    let all = u32::try_from(CONNECTIONS_MAX).unwrap_or(u32::MAX);
    let _timed_out = tokio::time::timeout(DRAIN_TIMEOUT, places.acquire_many(all)).await.is_err();
}

pub(super) async fn connection(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    router: Router,
    drain: Drain,
) {
    serve_within((HEAD_TIMEOUT, IDLE_TIMEOUT), stream, router, drain).await;
}

async fn serve_within(
    (head_timeout, idle_timeout): (Duration, Duration),
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    router: Router,
    drain: Drain,
) {
    let mut builder = Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(head_timeout);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(64)
        .max_header_list_size(HEADER_BYTES_MAX)
        .keep_alive_interval(Some(Duration::from_secs(20)))
        .keep_alive_timeout(Duration::from_secs(10));
    let requests = Arc::new(Notify::new());
    let (service, arrivals) = (TowerToHyperService::new(router), Arc::clone(&requests));
    let service = service_fn(move |request| {
        arrivals.notify_one();
        service.call(request)
    });
    let serving = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
    tokio::pin!(serving);
    // hyper's own timeout begins only once it knows the protocol, and HTTP/2 has none.
    let mut is_new = true;
    let ended = loop {
        tokio::select! {
            biased;
            ended = serving.as_mut() => break ended,
            () = drain.draining() => {
                serving.as_mut().graceful_shutdown();
                break tokio::time::timeout(DRAIN_TIMEOUT, serving).await.unwrap_or(Ok(()));
            }
            () = requests.notified() => is_new = false,
            () = tokio::time::sleep(head_timeout), if is_new => return,
            () = tokio::time::sleep(idle_timeout) => serving.as_mut().graceful_shutdown(),
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "an API connection broke");
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::{sleep, timeout};

    #[tokio::test]
    async fn silent_connections_end_and_slow_responses_do_not() {
        const LIMIT: Duration = Duration::from_millis(50);
        let (_trigger, drain) = atoll_process::drain::channel();
        let router = Router::new().fallback(async || sleep(4 * LIMIT).await);
        for request in ["", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "GET / HTTP/1.1\r\nhost: a\r\n\r\n"] {
            let ((mut client, server), mut response) = (tokio::io::duplex(4_096), Vec::new());
            client.write_all(request.as_bytes()).await.unwrap();
            timeout(HEAD_TIMEOUT, serve_within((LIMIT, LIMIT), server, router.clone(), drain.clone()))
                .await
                .unwrap();
            client.read_to_end(&mut response).await.unwrap();
            assert_eq!(response.starts_with(b"HTTP/1.1 200"), request.starts_with("GET"));
        }
    }
}
