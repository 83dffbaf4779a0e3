//! TLS connections of the node plane. A client may connect without a certificate in order to join.

use atoll_identity::{ConnectionGuard, CutStream, Identity, PeerIdentity};
use atoll_process::Drain;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, mpsc};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tonic::transport::server::Connected;

/// Maximum time for a handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum lifetime of a connection without a client certificate. Joining and recovering are quick, so such clients
/// can't occupy connections.
const ANONYMOUS_LIFE: Duration = Duration::from_secs(30);
/// How long connections may finish their calls after the drain has started.
const DRAIN_TIME: Duration = Duration::from_millis(500);
/// Maximum connections, including those in a handshake.
const CONNECTIONS_MAX: usize = 4096;

/// The other end of a connection. It has no identity before it has joined.
#[derive(Debug, Clone)]
pub(super) struct Peer {
    pub(super) identity: Option<Arc<PeerIdentity>>,
    pub(super) address: SocketAddr,
}

/// A TLS connection that is cut when its peer is denied, its peer's root is dropped, or control drains.
pub(super) struct MeshStream {
    stream: CutStream<TlsStream<TcpStream>>,
    peer: Peer,
    _permit: tokio::sync::OwnedSemaphorePermit,
}

impl std::fmt::Debug for MeshStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MeshStream").field("peer", &self.peer).finish_non_exhaustive()
    }
}

/// Resolves when open connections must end. Their streams last as long as nodes do, and a process that drains for its
/// edge's clients would keep these nodes from its successor.
pub(super) async fn closing(drain: Drain) {
    drain.draining().await;
    tokio::time::sleep(DRAIN_TIME).await;
}

/// Accepts connections until the drain starts.
pub(super) async fn accept(
    mut listener: impl crate::direct::Accept,
    config: Arc<rustls::ServerConfig>,
    identity: Identity,
    accepted: mpsc::Sender<io::Result<MeshStream>>,
    drain: Drain,
) {
    let acceptor = TlsAcceptor::from(config);
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let permit = tokio::select! {
            permit = places.clone().acquire_owned() => permit,
            () = drain.draining() => return,
        };
        let Ok(permit) = permit else { return };
        let connection = tokio::select! {
            connection = listener.accept() => connection,
            () = drain.draining() => return,
        };
        let (stream, address) = match connection {
            Ok(connection) => connection,
            Err(error) => {
                // The process is probably out of file descriptors: wait for other connections to end.
                tracing::warn!(%error, "the node plane could not accept a connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let (acceptor, identity, accepted) = (acceptor.clone(), identity.clone(), accepted.clone());
        let drain = drain.clone();
        tokio::spawn(async move {
            let handshake = tokio::time::timeout(
                HANDSHAKE_TIMEOUT,
                handshake(stream, address, acceptor, identity, drain),
            );
            match handshake.await {
                Ok(Ok((stream, peer))) => {
                    let stream = MeshStream { stream, peer, _permit: permit };
                    let _ended = accepted.send(Ok(stream)).await.is_err();
                }
                // Logged at debug level: anyone who can reach the port can cause it.
                Ok(Err(error)) => tracing::debug!(%address, %error, "a node plane handshake failed"),
                Err(_elapsed) => tracing::debug!(%address, "a node plane handshake took too long"),
            }
        });
    }
}

async fn handshake(
    stream: TcpStream,
    address: SocketAddr,
    acceptor: TlsAcceptor,
    identity: Identity,
    drain: Drain,
) -> io::Result<(CutStream<TlsStream<TcpStream>>, Peer)> {
    stream.set_nodelay(true)?;
    let tls = acceptor.accept(stream).await?;
    let Some(certificates) = tls.get_ref().1.peer_certificates().filter(|list| !list.is_empty()) else {
        let stream = CutStream::new(tls, tokio::time::sleep(ANONYMOUS_LIFE));
        return Ok((stream, Peer { identity: None, address }));
    };
    let peer = Identity::peer_of(certificates).map_err(io::Error::other)?;
    let guard: ConnectionGuard = identity.connections().admit(&peer).map_err(io::Error::other)?;
    let chain = certificates.to_vec();
    // Else whoever has a former root's key could go on asking for certificates under the new one.
    let cut = async move {
        tokio::select! {
            () = guard.cut() => {}
            () = closing(drain) => {}
            () = identity.trust().distrusts(&chain) => {}
        }
    };
    Ok((CutStream::new(tls, cut), Peer { identity: Some(Arc::new(peer)), address }))
}

impl Connected for MeshStream {
    type ConnectInfo = Peer;
    fn connect_info(&self) -> Peer {
        self.peer.clone()
    }
}

impl AsyncRead for MeshStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for MeshStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
