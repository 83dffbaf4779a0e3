//! Calls to one particular control node, on the port of the node plane.
//!
//! A follower passes that port's connections on to the leader, with TLS intact. Those that begin with [`PREFACE`] stay
//! at the node instead: TLS follows, and then one byte that names the [`Call`]. So etcd needs no port of its own.

use atoll_identity::{ClientAuth, CutStream, Identity, PeerIdentity, PeerPolicy, mesh_server_name};
use atoll_model::Role;
use atoll_process::Drain;
use atoll_process::clock::unix_ms;
use rustls::ClientConfig;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

/// No TLS record begins with it.
const PREFACE: u8 = b'D';
/// Until a connection has said what it wants.
const OPEN_WITHIN: Duration = Duration::from_secs(5);
const OPENING_MAX: usize = 4096;
const DIAL_BACK_WITHIN: Duration = Duration::from_millis(2_500);
const PORTS_MAX: u8 = 8;
const QUEUE_MAX: usize = 64;
const REPLY_BYTES_MAX: u64 = 4096;

/// What a direct connection is for. Those for etcd are for control nodes only.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Call {
    /// Answered with a [`Reflection`].
    Reflect = b'r',
    /// From any node: a count and so many ports follow. Answered with those at which the caller can't be reached.
    DialBack = b'd',
    EtcdPeer = b'p',
    EtcdClient = b'c',
    EtcdStatus = b's',
}

/// What a control node sees of a caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reflection {
    /// The caller's address, after any NAT.
    pub address: IpAddr,
    /// The control node's time, ms since 1970.
    pub now_ms: u64,
}

/// A call of another control node. The stream is cut when that node is removed.
pub(crate) type DirectCall = (Call, CutStream<server::TlsStream<TcpStream>>);

/// Where connections for the leader come from.
pub(crate) trait Accept: Send {
    /// Cancel-safe.
    fn accept(&mut self) -> impl Future<Output = io::Result<(TcpStream, SocketAddr)>> + Send;
}

impl Accept for TcpListener {
    async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        Self::accept(self).await
    }
}

/// The connections that are not direct calls.
#[derive(Debug)]
pub(crate) struct Listener(mpsc::Receiver<(TcpStream, SocketAddr)>);

impl Accept for Listener {
    async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        match self.0.recv().await {
            Some(connection) => Ok(connection),
            // The node drains.
            None => std::future::pending().await,
        }
    }
}

/// Separates direct calls from the other connections, until the drain starts or the returned listener is dropped.
pub(crate) fn split(
    socket: TcpListener,
    identity: Identity,
    drain: Drain,
) -> (Listener, mpsc::Receiver<DirectCall>) {
    let ((others, listener), (direct, calls)) = (mpsc::channel(QUEUE_MAX), mpsc::channel(QUEUE_MAX));
    // With the roots: a node that has not joined yet knows only their fingerprint.
    let tls = identity.server_config_with_roots(&[], PeerPolicy::AnyNode, ClientAuth::Optional);
    let splitter = Arc::new(Splitter { tls: tls.into(), identity, others, direct });
    tokio::spawn(async move {
        tokio::select! {
            () = drain.draining() => {}
            () = splitter.others.closed() => {}
            () = Arc::clone(&splitter).accept(socket) => {}
        }
    });
    (Listener(listener), calls)
}

struct Splitter {
    tls: TlsAcceptor,
    identity: Identity,
    others: mpsc::Sender<(TcpStream, SocketAddr)>,
    direct: mpsc::Sender<DirectCall>,
}

impl Splitter {
    async fn accept(self: Arc<Self>, socket: TcpListener) {
        let opening = Arc::new(Semaphore::new(OPENING_MAX));
        while let Ok(permit) = Arc::clone(&opening).acquire_owned().await {
            match TcpListener::accept(&socket).await {
                Ok((stream, address)) => {
                    let splitter = Arc::clone(&self);
                    tokio::spawn(async move {
                        // Anyone who reaches the port can cause this.
                        if let Err(error) = in_time(splitter.open(stream, address)).await {
                            tracing::debug!(%address, %error, "a connection to the node plane was not opened");
                        }
                        drop(permit);
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "the node plane could not accept a connection");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }

    async fn open(&self, mut stream: TcpStream, address: SocketAddr) -> io::Result<()> {
        let mut first = [0];
        stream.peek(&mut first).await?;
        if first != [PREFACE] {
            return self.others.send((stream, address)).await.map_err(|_| io::ErrorKind::BrokenPipe.into());
        }
        stream.read_u8().await?;
        stream.set_nodelay(true)?;
        let mut stream = self.tls.accept(stream).await?;
        let byte = stream.read_u8().await?;
        let calls = [Call::Reflect, Call::DialBack, Call::EtcdPeer, Call::EtcdClient, Call::EtcdStatus];
        let call = calls.into_iter().find(|call| *call as u8 == byte).ok_or(io::ErrorKind::Unsupported)?;
        if call == Call::Reflect {
            return reply(stream, &Reflection { address: address.ip().to_canonical(), now_ms: unix_ms() })
                .await;
        }
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
        let peer: PeerIdentity = Identity::peer_of(&chain).map_err(io::Error::other)?;
        if call == Call::DialBack {
            return dial_back(stream, address.ip()).await;
        }
        if !peer.roles.has(Role::Control) {
            tracing::warn!(peer = %peer.id, "refused etcd to a node that is no control node");
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        let (guard, identity) =
            (self.identity.connections().admit(&peer).map_err(io::Error::other)?, self.identity.clone());
        let cut = async move {
            tokio::select! {
                () = guard.cut() => {}
                () = identity.trust().distrusts(&chain) => {}
            }
        };
        self.direct
            .send((call, CutStream::new(stream, cut)))
            .await
            .map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

/// Connects only to the caller's own address, so that nobody can aim it elsewhere.
async fn dial_back(mut stream: server::TlsStream<TcpStream>, caller: IpAddr) -> io::Result<()> {
    let mut ports = Vec::new();
    for _ in 0..stream.read_u8().await?.min(PORTS_MAX) {
        ports.push(stream.read_u16().await?);
    }
    let closed = ports.into_iter().map(async |port| {
        let connected = timeout(DIAL_BACK_WITHIN, TcpStream::connect((caller, port))).await;
        (!matches!(connected, Ok(Ok(_)))).then_some(port)
    });
    let closed: Vec<u16> = futures_util::future::join_all(closed).await.into_iter().flatten().collect();
    reply(stream, &closed).await
}

/// Has a control node connect to TCP ports of this machine, and returns those at which it can't.
///
/// # Errors
/// As for [`reflect`].
pub async fn closed_ports(
    address: SocketAddr,
    tls: Arc<ClientConfig>,
    ports: &[u16],
) -> io::Result<Vec<u16>> {
    let ports = &ports[..ports.len().min(PORTS_MAX.into())];
    let request = Vec::from_iter(
        [ports.len() as u8].into_iter().chain(ports.iter().flat_map(|port| port.to_be_bytes())),
    );
    let mut stream = call(address, tls, Call::DialBack).await?;
    stream.write_all(&request).await?;
    stream.flush().await?;
    read_reply(stream).await
}

pub(crate) async fn reply(mut stream: impl AsyncWrite + Unpin, message: &impl Serialize) -> io::Result<()> {
    let text = serde_json::to_vec(message)?;
    in_time(async {
        stream.write_all(&text).await?;
        stream.shutdown().await
    })
    .await
}

/// Opens a direct connection.
pub(crate) async fn call(
    address: SocketAddr,
    tls: Arc<ClientConfig>,
    call: Call,
) -> io::Result<client::TlsStream<TcpStream>> {
    in_time(async {
        let mut stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        stream.write_u8(PREFACE).await?;
        let mut stream = TlsConnector::from(tls).connect(mesh_server_name(), stream).await?;
        stream.write_u8(call as u8).await?;
        stream.flush().await?;
        Ok(stream)
    })
    .await
}

pub(crate) async fn read_reply<T: DeserializeOwned>(
    stream: impl tokio::io::AsyncRead + Unpin,
) -> io::Result<T> {
    let mut text = Vec::new();
    in_time(stream.take(REPLY_BYTES_MAX).read_to_end(&mut text)).await?;
    Ok(serde_json::from_slice(&text)?)
}

/// Asks a control node from which address this machine connects, and for the time.
///
/// # Errors
/// It can't be reached, is not the one that `tls` trusts, or is of an earlier version.
pub async fn reflect(address: SocketAddr, tls: Arc<ClientConfig>) -> io::Result<Reflection> {
    read_reply(call(address, tls, Call::Reflect).await?).await
}

async fn in_time<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(OPEN_WITHIN, work).await.map_err(|_| io::ErrorKind::TimedOut)?
}
