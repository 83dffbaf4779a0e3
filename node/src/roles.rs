//! The roles of a node, as its other parts see them. A role that can't start is absent until a retry succeeds.

mod bind;
mod launch;

pub(crate) use launch::{Launch, RunningRoles, bind_all};

use crate::config::NodeConfig;
use atoll_edge::Inspector;
use atoll_host::HostView;
use atoll_model::Role;
use atoll_process::admin::Parameters;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;

type StoreText = Box<dyn Fn() -> Vec<u8> + Send + Sync>;

/// What starts, or fails to start, by itself: a role, or the name server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Component {
    Role(Role),
    Dns,
}

impl Component {
    /// Those of a node, in the order in which they start.
    fn all_of(config: &NodeConfig) -> impl Iterator<Item = Self> {
        let roles = [Role::Control, Role::Gateway, Role::Host, Role::Edge].into_iter();
        roles
            .filter(|role| config.roles.has(*role))
            .map(Self::Role)
            .chain(config.dns.is_on().then_some(Self::Dns))
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Role(role) => role.as_str(),
            Self::Dns => "dns",
        }
    }

    /// Whether it goes on during a hot restart, and tries changes for other sites.
    pub(crate) fn is_data_path(self) -> bool {
        matches!(self, Self::Role(Role::Edge | Role::Gateway))
    }
}

/// What serves, and what does not.
#[derive(Debug, Clone, Default)]
pub(crate) struct Status {
    /// Only those of components that have started.
    pub addresses: Addresses,
    /// The components that could not start, with the last error.
    pub failures: BTreeMap<Component, String>,
}

/// Handles to the roles that have started. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Roles(Arc<Views>);

#[derive(Default)]
struct Views {
    edge: OnceLock<Inspector>,
    gateway: OnceLock<atoll_core_gateway::Inspector>,
    host: OnceLock<HostView>,
    store_text: OnceLock<StoreText>,
    status: watch::Sender<Status>,
}

impl Roles {
    pub(crate) fn status(&self) -> watch::Receiver<Status> {
        self.0.status.subscribe()
    }

    /// Control's store as text; empty unless this node leads.
    pub(crate) fn store_text(&self) -> Vec<u8> {
        self.0.store_text.get().map(|text| text()).unwrap_or_default()
    }

    pub(crate) fn host(&self) -> Option<&HostView> {
        self.0.host.get()
    }

    pub(crate) fn gateway(&self) -> Option<&atoll_core_gateway::Inspector> {
        self.0.gateway.get()
    }

    pub(crate) fn edge(&self) -> Option<&Inspector> {
        self.0.edge.get()
    }

    /// Waits until the edge has started.
    pub(crate) async fn started_edge(&self) -> Option<Inspector> {
        self.status().wait_for(|_| self.edge().is_some()).await.ok()?;
        self.edge().cloned()
    }

    /// Why a role is not ready, if it has started and is not.
    pub(crate) fn ready(&self, role: Role) -> Result<(), String> {
        match role {
            Role::Edge => self.edge().map_or(Ok(()), Inspector::ready),
            Role::Gateway => self.gateway().map_or(Ok(()), atoll_core_gateway::Inspector::ready),
            Role::Host | Role::Control => Ok(()),
        }
    }

    /// The desired state (`kind/key`) that could not be applied, and why.
    pub(crate) fn apply_errors(&self) -> impl Iterator<Item = (String, String)> {
        let edge = self.edge().into_iter().flat_map(Inspector::apply_errors);
        edge.chain(self.gateway().into_iter().flat_map(atoll_core_gateway::Inspector::apply_errors))
    }

    /// A role's part of `/state`; null while it has not started.
    pub(crate) fn state(&self, role: Role) -> serde_json::Value {
        let state = match role {
            Role::Edge => self.edge().map(Inspector::state),
            Role::Gateway => self.gateway().map(atoll_core_gateway::Inspector::state),
            Role::Host => self.host().map(HostView::state),
            Role::Control => None,
        };
        state.unwrap_or_default()
    }

    /// Answers `/explain?host=…&path=…` (edge) and `/explain?cluster=…` (gateway).
    pub(crate) fn explain(&self, asked: &Parameters) -> Option<Result<serde_json::Value, String>> {
        let Some((edge, host)) = self.edge().zip(asked.get("host")) else {
            return Some(Ok(self.gateway()?.explain(asked.get("cluster")?)));
        };
        let path = asked.get("path").map_or("/", String::as_str);
        Some(match path.starts_with('/') {
            true => Ok(serde_json::json!(edge.explain(host, path))),
            false => Err(format!("`path` must begin with a slash; {path:?} does not")),
        })
    }
}

/// The addresses of the node's roles.
#[derive(Debug, Clone, Default)]
pub(crate) struct Addresses {
    /// Tunnels from edges (TCP).
    pub gateway: Option<SocketAddr>,
    /// Requests from other edges (TCP).
    pub edge_peers: Option<SocketAddr>,
    /// Plain HTTP.
    pub edge_http: Option<SocketAddr>,
    /// HTTPS.
    pub edge_https: Option<SocketAddr>,
    /// Addresses at which clients reach the edge.
    pub public: Vec<IpAddr>,
    /// Addresses at which the node answers DNS queries.
    pub dns: Vec<IpAddr>,
    /// The port there.
    pub dns_port: u16,
}
