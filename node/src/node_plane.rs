//! The node's channel to control's node plane, over mutual TLS. It reconnects by itself and tries
//! control's addresses in turn.

use atoll_gossip::{Gossip, Members};
use atoll_identity::{ConnectionGuard, CutStream, Identity, PeerPolicy, mesh_server_name};
use atoll_model::{Role, Roles};
use http::Uri;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use std::collections::BTreeSet;
use std::fmt;
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// Where control's node plane may be: at the configured addresses, or where gossip finds control nodes.
#[derive(Debug, Clone)]
pub(crate) struct ControlAddresses {
    configured: Arc<[SocketAddr]>,
    members: Option<watch::Receiver<Arc<Members>>>,
}

impl ControlAddresses {
    pub(crate) fn fixed(addresses: Vec<SocketAddr>) -> Self {
        Self { configured: addresses.into(), members: None }
    }

    pub(crate) fn following(addresses: Vec<SocketAddr>, gossip: &Gossip) -> Self {
        Self { configured: addresses.into(), members: Some(gossip.members()) }
    }

    /// The most promising first.
    pub(crate) fn candidates(&self) -> Vec<SocketAddr> {
        let members = self.members.as_ref().map(|members| Arc::clone(&members.borrow())).unwrap_or_default();
        let control = members.by_scope.values().flatten().filter(|member| member.roles.has(Role::Control));
        candidates(&self.configured, &control.map(|member| member.address.ip()).collect())
    }
}

/// Hosts get no records of control nodes, only their gossip addresses. So those are taken to use a configured port.
fn candidates(configured: &[SocketAddr], alive: &BTreeSet<IpAddr>) -> Vec<SocketAddr> {
    let (confirmed, doubtful): (Vec<_>, Vec<_>) =
        configured.iter().partition(|address| alive.contains(&address.ip()));
    let unknown = alive.iter().filter(|ip| configured.iter().all(|address| address.ip() != **ip));
    let found = unknown.filter_map(|ip| Some(SocketAddr::new(*ip, configured.first()?.port())));
    confirmed.into_iter().chain(found).chain(doubtful).collect()
}

/// Creates a channel that authenticates with the current certificate of `identity`.
pub(crate) fn channel(addresses: ControlAddresses, identity: &Identity) -> Channel {
    let policy = PeerPolicy::NodeWithAny(Roles::NONE.with(Role::Control));
    let tls = identity.client_config(&[b"h2"], policy);
    lazy(Connector::new(addresses, tls, Some(identity.clone())))
}

/// Creates a channel without a client certificate, for joining and recovery.
pub(crate) fn anonymous_channel(addresses: Vec<SocketAddr>, tls: Arc<ClientConfig>) -> Channel {
    lazy(Connector::new(ControlAddresses::fixed(addresses), tls, None))
}

fn lazy(connector: Connector) -> Channel {
    // The URI is a placeholder: the connector knows the addresses, and TLS checks the SPIFFE id.
    Endpoint::from_static("http://mesh.atoll")
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .keep_alive_while_idle(true)
        .max_frame_size(atoll_streams::BULK_FRAME)
        .initial_stream_window_size(atoll_streams::BULK_WINDOW)
        .initial_connection_window_size(2 * atoll_streams::BULK_WINDOW)
        .connect_with_connector_lazy(connector)
}

/// A connection that is closed when control is denied.
type Connection = CutStream<TlsStream<TcpStream>>;

#[derive(Clone)]
struct Connector {
    addresses: ControlAddresses,
    next: Arc<AtomicUsize>,
    tls: TlsConnector,
    /// Registers connections, so that those of denied peers are closed. `None` before the node has
    /// an identity.
    identity: Option<Identity>,
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

impl Connector {
    fn new(addresses: ControlAddresses, tls: Arc<ClientConfig>, identity: Option<Identity>) -> Self {
        Self { addresses, next: Arc::default(), tls: tls.into(), identity }
    }

    async fn connect(self) -> io::Result<Connection> {
        let turn = self.next.fetch_add(1, Ordering::Relaxed);
        let addresses = self.addresses.candidates();
        let address = addresses
            .get(turn % addresses.len().max(1))
            .ok_or_else(|| io::Error::other("`join.control` names no control node"))?;
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let stream = self.tls.connect(mesh_server_name(), stream).await?;
        // The next connection begins with those that are known to be alive.
        if self.addresses.members.is_some() {
            self.next.store(0, Ordering::Relaxed);
        }
        match &self.identity {
            Some(identity) => {
                let guard = admit(identity, &stream)?;
                Ok(CutStream::guarded(stream, guard))
            }
            None => Ok(CutStream::uncut(stream)),
        }
    }
}

fn admit(identity: &Identity, stream: &TlsStream<TcpStream>) -> io::Result<ConnectionGuard> {
    let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let peer = Identity::peer_of(certificates).map_err(io::Error::other)?;
    identity.connections().admit(&peer).map_err(io::Error::other)
}

impl tower_service::Service<Uri> for Connector {
    type Response = TokioIo<Connection>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<TokioIo<Connection>>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move {
            let connected = tokio::time::timeout(CONNECT_TIMEOUT, connector.connect()).await;
            connected.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?.map(TokioIo::new)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn live_control_nodes_come_before_configured_ones_that_are_gone() {
        let configured = ["192.0.2.1:7401", "192.0.2.2:8401"].map(|text| text.parse().unwrap());
        let with = |alive: &[&str]| {
            let found = candidates(&configured, &alive.iter().map(|ip| ip.parse().unwrap()).collect());
            Vec::from_iter(found.iter().map(ToString::to_string)).join(" ")
        };
        assert_eq!(with(&[]), "192.0.2.1:7401 192.0.2.2:8401");
        assert_eq!(with(&["192.0.2.2", "192.0.2.9"]), "192.0.2.2:8401 192.0.2.9:7401 192.0.2.1:7401");
    }
}
