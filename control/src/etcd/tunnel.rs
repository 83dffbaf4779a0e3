//! Carries etcd's connections between control nodes.

use super::roster::{MemberName, Roster};
use crate::direct::{self, Call, DirectCall};
use crate::state::world::ControlAddresses;
use atoll_gossip::{Gossip, Scope};
use atoll_identity::{CutStream, Identity, PeerPolicy};
use atoll_model::{Kind, NodeName, Role};
use atoll_process::files::listen_private;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_rustls::client::TlsStream;
use tokio_util::task::AbortOnDropHandle;

/// For each socket. etcd keeps about six connections to a peer.
const CONNECTIONS_MAX: usize = 128;
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// What a control node says of its member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MemberStatus {
    pub(super) epoch: u64,
    /// Why it does not run etcd, or could not.
    pub(super) problem: Option<String>,
}

#[derive(Debug)]
pub(super) struct Tunnels {
    pub(super) own: MemberName,
    pub(super) identity: Identity,
    pub(super) gossip: Gossip,
    /// etcd's folder.
    pub(super) folder: PathBuf,
    pub(super) roster: watch::Receiver<Option<Roster>>,
}

impl Tunnels {
    /// Returns a short path, since that of a socket has at most 107 bytes. It is valid while the file is open.
    fn short_path(&self, socket: &str) -> io::Result<(File, PathBuf)> {
        let folder = File::open(&self.folder)?;
        let path = PathBuf::from(format!("/proc/self/fd/{}/{socket}", folder.as_raw_fd()));
        Ok((folder, path))
    }

    async fn connect_own(&self, socket: &str) -> io::Result<UnixStream> {
        let (_folder, path) = self.short_path(socket)?;
        UnixStream::connect(path).await
    }

    fn address_of(&self, node: &NodeName) -> Option<SocketAddr> {
        let facts = self.gossip.get(Kind::NODE, &Scope::Global, node.as_str())?.decode().ok()?;
        Some(ControlAddresses::of(&facts)?.node_plane)
    }

    pub(super) fn is_alive(&self, node: &NodeName) -> bool {
        *node == self.own.node || self.gossip.members().borrow().find(node).is_some()
    }

    pub(super) async fn call(
        &self,
        node: &NodeName,
        call: Call,
    ) -> io::Result<CutStream<TlsStream<TcpStream>>> {
        let address =
            self.address_of(node).ok_or_else(|| io::Error::other("gossip has not brought its address"))?;
        let tls = self.identity.client_config(&[], PeerPolicy::Node(node.clone(), Role::Control));
        let stream = direct::call(address, tls, call).await;
        let stream =
            stream.map_err(|error| io::Error::new(error.kind(), format!("{address} (TCP): {error}")))?;
        let peer = Identity::peer_of(stream.get_ref().1.peer_certificates().unwrap_or_default());
        let guard = self.identity.connections().admit(&peer.map_err(io::Error::other)?);
        Ok(CutStream::guarded(stream, guard.map_err(io::Error::other)?))
    }

    /// Ends when a node is lost or has moved. Its connections would hang until TCP gives up.
    async fn lost(&self, node: &NodeName) {
        let (address, mut was_alive) = (self.address_of(node), false);
        loop {
            let is_alive = self.is_alive(node);
            if was_alive && !is_alive || self.address_of(node) != address {
                return;
            }
            was_alive |= is_alive;
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Serves a call of another control node.
    pub(super) async fn serve(
        self: Arc<Self>,
        (call, mut stream): DirectCall,
        status: MemberStatus,
    ) -> io::Result<()> {
        let socket = match call {
            Call::EtcdPeer => self.own.peer_socket(),
            Call::EtcdClient => self.own.client_socket(),
            Call::EtcdStatus => return direct::reply(stream, &status).await,
            Call::Reflect | Call::DialBack => return Ok(()),
        };
        copy_bidirectional(&mut stream, &mut self.connect_own(&socket).await?).await.map(drop)
    }

    /// Stands for another member in this one's folder, until the handle is dropped.
    pub(super) fn listen_for_peer(self: &Arc<Self>, peer: &MemberName) -> io::Result<AbortOnDropHandle<()>> {
        let (tunnels, node) = (Arc::clone(self), peer.node.clone());
        self.listen(&peer.peer_socket(), move |mut stream| {
            let (tunnels, node) = (Arc::clone(&tunnels), node.clone());
            async move {
                let mut remote = tunnels.call(&node, Call::EtcdPeer).await?;
                tokio::select! {
                    copied = copy_bidirectional(&mut stream, &mut remote) => copied.map(drop),
                    () = tunnels.lost(&node) => Ok(()),
                }
            }
        })
    }

    /// Leads this node's own clients to a voter, until the handle is dropped.
    pub(super) fn listen_for_clients(self: &Arc<Self>) -> io::Result<AbortOnDropHandle<()>> {
        let tunnels = Arc::clone(self);
        self.listen(super::roster::CLIENT_SOCKET, move |stream| Arc::clone(&tunnels).to_voter(stream))
    }

    /// The own member, if it votes and runs. A learner serves no clients.
    async fn own_voter(&self) -> Option<UnixStream> {
        let own = self.roster.borrow().as_ref().and_then(|roster| roster.find(&self.own).cloned());
        own.filter(|member| !member.learner)?;
        self.connect_own(&self.own.client_socket()).await.ok()
    }

    async fn to_voter(self: Arc<Self>, mut stream: UnixStream) -> io::Result<()> {
        if let Some(mut own) = self.own_voter().await {
            return copy_bidirectional(&mut stream, &mut own).await.map(drop);
        }
        let mut voters = self.roster.borrow().clone().unwrap_or_default().members;
        voters.retain(|member| !member.learner && member.name != self.own);
        // At random: the one that was chosen before may have no etcd running.
        voters.sort_by_cached_key(|member| (!self.is_alive(&member.name.node), rand::random::<u8>()));
        let node = &voters.first().ok_or(io::ErrorKind::NotConnected)?.name.node;
        let mut remote = self.call(node, Call::EtcdClient).await?;
        let own_votes = async {
            while self.own_voter().await.is_none() {
                tokio::time::sleep(LOOK_EVERY).await;
            }
        };
        tokio::select! {
            copied = copy_bidirectional(&mut stream, &mut remote) => copied.map(drop),
            () = self.lost(node) => Ok(()),
            () = own_votes => Ok(()),
        }
    }

    fn listen<F>(
        &self,
        socket: &str,
        serve: impl Fn(UnixStream) -> F + Send + 'static,
    ) -> io::Result<AbortOnDropHandle<()>>
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        let (_folder, path) = self.short_path(socket)?;
        let listener = listen_private(&path)?;
        Ok(AbortOnDropHandle::new(tokio::spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                tokio::select! {
                    accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                        Ok((stream, _)) => drop(connections.spawn(serve(stream))),
                        Err(_out_of_descriptors) => tokio::time::sleep(LOOK_EVERY).await,
                    },
                    // etcd and its client connect again, and doctor names the node.
                    Some(ended) = connections.join_next() => if let Ok(Err(error)) = ended {
                        tracing::debug!(%error, "a connection of etcd has failed");
                    },
                }
            }
        })))
    }
}
