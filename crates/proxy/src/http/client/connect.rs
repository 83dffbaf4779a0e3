//! Connects to mesh peers over mutual TLS.

use crate::net::delay::DelayedIo;
use crate::net::framed_io::widen_writes;
use crate::net::paced::PacedStream;
use crate::net::read_ahead::ReadAhead;
use crate::net::sever::{SeverHandle, SeverableIo, severable};
use crate::net::wan::WanOptions;
use atoll_identity::identity::mesh_server_name;
use atoll_identity::{AdmissionError, ConnectionGuard, Identity, PeerIdentity, PeerPolicy};
use futures_util::future::LocalBoxFuture;
use std::io;
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::DuplexStream;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

/// Why no connection was made.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The TCP connection failed.
    #[error("can't connect to {address}")]
    Tcp {
        /// Address of the peer.
        address: SocketAddr,
        /// Error of the socket.
        #[source]
        cause: io::Error,
    },
    /// The TLS handshake failed, or the policy refused the peer's identity.
    #[error("the TLS handshake with {address} failed")]
    Tls {
        /// Address of the peer.
        address: SocketAddr,
        /// Error of the handshake.
        #[source]
        cause: io::Error,
    },
    /// The peer's certificate holds no identity of the mesh.
    #[error("{address} has no identity that is let in")]
    Peer {
        /// Address of the peer.
        address: SocketAddr,
    },
    /// The peer's identity is denied, or it has too many connections.
    #[error("{address} is not let in")]
    Denied {
        /// Address of the peer.
        address: SocketAddr,
        /// Which of the two.
        #[source]
        cause: AdmissionError,
    },
    /// The HTTP/2 handshake failed.
    #[error("{address} does not speak HTTP/2")]
    Http {
        /// Address of the peer.
        address: SocketAddr,
        /// Error of the handshake.
        #[source]
        cause: h2::Error,
    },
    /// The peer does not follow Atoll's own protocol.
    #[error("{address} does not speak Atoll's protocol")]
    Mux {
        /// Address of the peer.
        address: SocketAddr,
        /// Error of the connection.
        #[source]
        cause: io::Error,
    },
    /// No connection was ready in time.
    #[error("no connection to {address} within {} ms", .within.as_millis())]
    Timeout {
        /// Address of the peer.
        address: SocketAddr,
        /// Time limit for TCP, TLS and HTTP/2 together.
        within: Duration,
    },
}

impl ConnectError {
    /// Whether the peer's machine has said nothing, as during an outage of the network.
    pub(super) fn is_silence(&self) -> bool {
        use io::ErrorKind::{HostUnreachable, NetworkUnreachable, TimedOut};
        matches!(self, Self::Timeout { .. })
            || matches!(self, Self::Tcp { cause, .. } if matches!(cause.kind(), HostUnreachable | NetworkUnreachable | TimedOut))
    }
}

/// Opens a byte stream to the peer, in place of a TCP connection.
pub(crate) type Dialer = Rc<dyn Fn() -> LocalBoxFuture<'static, io::Result<DuplexStream>>>;

/// Makes mutual-TLS connections as one identity, to peers that a policy allows.
#[derive(Clone)]
pub struct MeshConnector {
    identity: Identity,
    tls: TlsConnector,
    read_delay: Duration,
    dialer: Option<Dialer>,
    wan: WanOptions,
}

impl std::fmt::Debug for MeshConnector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MeshConnector").field("identity", &self.identity.own_id()).finish()
    }
}

pub(crate) type MeshStream = SeverableIo<TlsStream<DelayedIo<ReadAhead<Either<PacedStream, DuplexStream>>>>>;

pub(crate) struct ConnectedStream {
    pub(crate) stream: MeshStream,
    pub(crate) handle: SeverHandle,
    pub(crate) guard: ConnectionGuard,
    pub(crate) peer: Arc<PeerIdentity>,
    /// Whether Atoll's own framing was agreed on, and not HTTP/2.
    pub(crate) speaks_mux: bool,
}

impl MeshConnector {
    /// Creates a connector that speaks Atoll's own framing, or HTTP/2 with nodes of earlier versions. It always shows
    /// the identity's current certificate: its configuration follows rotation.
    #[must_use]
    pub fn new(identity: &Identity, who: PeerPolicy) -> Self {
        let tls = TlsConnector::from(identity.client_config(&[atoll_mux::ALPN, b"h2"], who));
        Self {
            identity: identity.clone(),
            tls,
            read_delay: Duration::ZERO,
            dialer: None,
            wan: WanOptions::default(),
        }
    }

    /// Delays all reads, to simulate distance. `delay` is a whole round trip.
    #[must_use]
    pub fn with_read_delay(mut self, delay: Duration) -> Self {
        self.read_delay = delay;
        self
    }

    /// Sets the options of connections to other sites.
    pub(crate) fn with_wan_options(self, wan: WanOptions) -> Self {
        Self { wan, ..self }
    }

    /// Reaches the peer through `dialer`. TLS still runs from end to end.
    pub(crate) fn with_dialer(self, dialer: Dialer) -> Self {
        Self { dialer: Some(dialer), ..self }
    }

    pub(crate) async fn connect(
        &self,
        address: SocketAddr,
        shared_port: Option<NonZeroU16>,
        is_long: bool,
    ) -> Result<ConnectedStream, ConnectError> {
        let transport = match &self.dialer {
            Some(dial) => dial().await.map(Either::Right),
            None => connect_tcp(address, shared_port, is_long.then_some(&self.wan))
                .await
                .map(|tcp| Either::Left(PacedStream::new(tcp, &self.wan))),
        };
        let transport = transport.map_err(|cause| ConnectError::Tcp { address, cause })?;
        let io = DelayedIo::new(ReadAhead::new(transport), self.read_delay);
        let tls = self
            .tls
            .connect_with(mesh_server_name(), io, |tls| widen_writes(tls))
            .await
            .map_err(|cause| ConnectError::Tls { address, cause })?;
        let speaks_mux = tls.get_ref().1.alpn_protocol() == Some(atoll_mux::ALPN);
        let certificates = tls.get_ref().1.peer_certificates().unwrap_or_default();
        let peer = Identity::peer_of(certificates).map_err(|_fault| ConnectError::Peer { address })?;
        let guard = self
            .identity
            .connections()
            .admit(&peer)
            .map_err(|cause| ConnectError::Denied { address, cause })?;
        let (stream, handle) = severable(tls);
        Ok(ConnectedStream { stream, handle, guard, peer: Arc::new(peer), speaks_mux })
    }
}

/// Opens a TCP connection to another node. `wan` is set if that is at another site.
pub(crate) async fn connect_tcp(
    address: SocketAddr,
    shared_port: Option<NonZeroU16>,
    wan: Option<&WanOptions>,
) -> io::Result<TcpStream> {
    let direct = atoll_process::address::without_hairpin(address);
    let tcp = match shared_port.filter(|_| !atoll_process::network::is_local(direct.ip())) {
        Some(port) => atoll_process::shared_port::connect(direct, port).await?,
        None => TcpStream::connect(direct).await?,
    };
    tcp.set_nodelay(true)?;
    if let Some(wan) = wan {
        wan.apply(&tcp);
    }
    Ok(tcp)
}
