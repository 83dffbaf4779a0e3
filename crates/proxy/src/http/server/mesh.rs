//! Accepts connections of mesh peers.

use super::driver::ConnectionEnd;
use super::limits::ServerLimits;
use super::serve::{HttpVersion, serve_connection, serve_mux};
use crate::http::exchange::{ConnectionInfo, Handler, TlsInfo};
use crate::metrics::ProxyMetrics;
use crate::net::framed_io::{spare_for_line, widen_writes};
use crate::net::listen::check_established;
use crate::net::paced::PacedStream;
use crate::net::poll_if_woken::seldom;
use crate::net::read_ahead::ReadAhead;
use crate::net::wan::WanOptions;
use atoll_identity::{
    AdmissionError, CertificateFault, ClientAuth, Clock, ConnectionGuard, Identity, PeerIdentity, PeerPolicy,
    SpiffeKind,
};
use atoll_process::Drain;
use atoll_process::drain::channel;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// Time limit for the whole TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Longest wait between two checks of a certificate's expiry: clocks may be corrected in between.
const LOOK_EVERY: Duration = Duration::from_secs(600);

/// Why a connection was refused.
#[derive(Debug, thiserror::Error)]
pub enum AcceptError {
    /// The TLS handshake failed, or the policy refused the peer's identity.
    #[error("the TLS handshake failed")]
    Tls(#[source] io::Error),
    /// The handshake took too long.
    #[error("the TLS handshake did not end in time")]
    Timeout,
    /// The peer's certificate can't be read.
    #[error("the peer's certificate is not one of the mesh")]
    Certificate(#[source] CertificateFault),
    /// The peer is on the deny-list, or has too many connections.
    #[error("the peer is not let in")]
    Denied(#[source] AdmissionError),
}

/// Accepts mutual-TLS connections as one identity, from peers that a policy allows: in Atoll's own framing, or over HTTP/2
/// from nodes of earlier versions.
#[derive(Clone)]
pub struct MeshAcceptor {
    identity: Identity,
    tls: TlsAcceptor,
    wan: WanOptions,
}

impl std::fmt::Debug for MeshAcceptor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MeshAcceptor").field("identity", &self.identity.own_id()).finish()
    }
}

/// A connection of a peer whose identity is verified.
#[derive(Debug)]
pub struct MeshConnection {
    stream: TlsStream<ReadAhead<PacedStream>>,
    guard: ConnectionGuard,
    info: Arc<ConnectionInfo>,
    peer: Arc<PeerIdentity>,
    clock: Clock,
    /// How long its handshake took.
    handshake: Duration,
}

impl MeshAcceptor {
    /// Creates an acceptor. It always shows the identity's current certificate: its configuration follows rotation.
    #[must_use]
    pub fn new(identity: &Identity, who: PeerPolicy) -> Self {
        Self::speaking(identity, who, &[atoll_mux::ALPN, b"h2"])
    }

    /// Like [`Self::new`], with these protocols alone (ALPN).
    #[must_use]
    pub fn speaking(identity: &Identity, who: PeerPolicy, protocols: &[&[u8]]) -> Self {
        let config = identity.server_config(protocols, who, ClientAuth::Required);
        Self { identity: identity.clone(), tls: TlsAcceptor::from(config), wan: WanOptions::default() }
    }

    /// Sets the queue limiter of connections from other sites. Their congestion control is that of the listener.
    #[must_use]
    pub fn with_wan_options(self, wan: WanOptions) -> Self {
        Self { wan, ..self }
    }

    /// Performs the TLS handshake.
    ///
    /// # Errors
    /// When the peer is refused, or does not finish the handshake in time.
    pub async fn accept(&self, stream: TcpStream, peer: SocketAddr) -> Result<MeshConnection, AcceptError> {
        let local = stream.local_addr().map_err(AcceptError::Tls)?;
        let began = Instant::now();
        let handshake = async {
            check_established(&stream)?;
            self.tls
                .accept_with(ReadAhead::new(PacedStream::new(stream, &self.wan)), |tls| widen_writes(tls))
                .await
        };
        let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake)
            .await
            .map_err(|_elapsed| AcceptError::Timeout)?
            .map_err(AcceptError::Tls)?;
        let (_, session) = stream.get_ref();
        let identity = Identity::peer_of(session.peer_certificates().unwrap_or_default())
            .map_err(AcceptError::Certificate)?;
        let guard = self.identity.connections().admit(&identity).map_err(AcceptError::Denied)?;
        let tls = TlsInfo {
            server_name: None,
            version: session.protocol_version().and_then(|v| v.as_str()).map(str::to_owned),
            alpn: session.alpn_protocol().map(<[u8]>::to_vec),
        };
        let identity = Arc::new(identity);
        let info =
            Arc::new(ConnectionInfo { peer, local, tls: Some(tls), identity: Some(Arc::clone(&identity)) });
        let clock = self.identity.clock().clone();
        Ok(MeshConnection { stream, guard, info, peer: identity, clock, handshake: began.elapsed() })
    }
}

impl MeshConnection {
    /// Identity of the peer.
    #[must_use]
    pub const fn peer(&self) -> &Arc<PeerIdentity> {
        &self.peer
    }

    /// Serves the connection to its end, or until its peer's identity is denied. Once an instance's certificate has
    /// expired, the connection drains: the instance must connect again with a current one. Nodes that have to go are
    /// denied instead.
    pub async fn serve<H: Handler>(
        self,
        limits: &ServerLimits,
        handler: Rc<H>,
        metrics: &ProxyMetrics,
        drain: Drain,
    ) -> ConnectionEnd {
        let (trigger, own) = channel();
        let is_mux = self.info.tls.as_ref().is_some_and(|tls| tls.alpn.as_deref() == Some(atoll_mux::ALPN));
        let served = async {
            match is_mux {
                true => {
                    let spare_window = spare_for_line(limits.spare_window, self.handshake);
                    let limits = ServerLimits { spare_window, ..limits.clone() };
                    serve_mux(self.stream, self.info, &limits, handler, metrics, own).await
                }
                false => {
                    let version = HttpVersion::H2;
                    serve_connection(self.stream, version, self.info, limits, handler, metrics, own).await
                }
            }
        };
        let drained = async {
            tokio::select! {
                () = drain.draining() => {}
                () = expired(&self.peer, &self.clock) => {}
            }
            trigger.start();
            drain.forced().await;
            trigger.force();
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            () = seldom(self.guard.cut()) => {
                metrics.connections_cut.inc();
                ConnectionEnd::Denied
            }
            () = seldom(drained) => ConnectionEnd::Forced,
            end = served => end,
        }
    }
}

/// Resolves once an instance's certificate has expired.
async fn expired(peer: &PeerIdentity, clock: &Clock) {
    if !matches!(peer.id.kind(), SpiffeKind::Workload(_)) {
        return std::future::pending().await;
    }
    // The last second counts as a whole, as it does in handshakes.
    let end_ms = peer.not_after_ms.saturating_add(1000);
    let left = || Duration::from_millis(end_ms.saturating_sub(clock.now_ms()));
    if left().is_zero() {
        // The handshake accepted it by another clock. This one may be wrong.
        tokio::time::sleep(LOOK_EVERY).await;
    }
    while !left().is_zero() {
        tokio::time::sleep(left().min(LOOK_EVERY)).await;
    }
}
