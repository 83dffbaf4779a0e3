//! The parts of a node that every role uses.

use crate::config::NodeConfig;
use atoll_gossip::Gossip;
use atoll_identity::Identity;
use atoll_process::{Drain, Metrics, Sockets, Tasks};
use tokio::sync::watch;

#[derive(Clone)]
pub(crate) struct NodeContext {
    pub config: NodeConfig,
    pub identity: Identity,
    pub gossip: Gossip,
    pub metrics: Metrics,
    /// Ends everything that only one process of the node may run.
    pub drain: Drain,
    pub tasks: Tasks,
    /// The roles that go on during a hot restart.
    pub data_path: DataPath,
    pub sockets: Sockets,
    pub restart: RestartRequests,
    /// Whether an operator has removed the node. Followed only for a host.
    pub removal: watch::Sender<atoll_host::RemovalState>,
}

/// How a part of the node asks for a hot restart. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct RestartRequests(watch::Sender<Option<&'static str>>);

impl RestartRequests {
    pub(crate) fn request(&self, why: &'static str) {
        self.0.send_replace(Some(why));
    }

    /// Waits for a request, and returns its reason. Cancel-safe.
    pub(crate) async fn next(&self) -> &'static str {
        self.0.subscribe().wait_for(Option::is_some).await.ok().and_then(|why| *why).unwrap_or_default()
    }
}

/// What ends the edge and the gateway, and runs their tasks.
#[derive(Clone)]
pub(crate) struct DataPath {
    pub drain: Drain,
    pub tasks: Tasks,
}
