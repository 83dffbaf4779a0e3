//! The role control. With the store in etcd, one control node leads. The others wait for that, and serve in their other
//! roles meanwhile.

use crate::context::{NodeContext, RestartRequests};
use crate::node_plane::{self, ControlAddresses};
use anyhow::Context;
use atoll_control::{BoundControl, Control, Ending, Handles};
use atoll_mesh_ca::MeshCa;
use atoll_model::Role;
use atoll_process::Drain;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tracing::warn;

/// How long the node's other roles wait for etcd to say who leads.
const ETCD_WAIT: Duration = Duration::from_secs(5);

type StoreText = Box<dyn Fn() -> Vec<u8> + Send + Sync>;

/// The role control, which leads or waits for it.
pub(crate) struct ControlRole {
    /// Where this node reaches the node plane of the control node that leads.
    pub node_plane: SocketAddr,
    bound: BoxFuture<'static, anyhow::Result<BoundControl>>,
    /// Set while this node leads.
    text: Arc<OnceLock<StoreText>>,
    restart: RestartRequests,
}

impl ControlRole {
    /// Returns once this node leads, or another one does, or etcd has kept the node's other roles waiting for too long.
    pub(crate) async fn bind(context: NodeContext, ca: Arc<MeshCa>) -> anyhow::Result<Self> {
        let config = &context.config;
        let (standby, mut stands_by) = watch::channel(None);
        let handles = Handles {
            name: config.name.clone(),
            site: config.site.clone(),
            region: config.region.clone(),
            data_dir: config.data_dir.clone(),
            identity: context.identity.clone(),
            gossip: context.gossip.clone(),
            metrics: context.metrics.clone(),
            drain: context.drain.clone(),
            trust_domain: ca.trust_domain().clone(),
            mesh_ca: ca,
            sockets: context.sockets.clone(),
            reach: |addresses, identity| node_plane::channel(ControlAddresses::fixed(addresses), identity),
            standby,
        };
        let binding = Control::bind(config.control.clone(), handles);
        let mut binding = async { binding.await.context("the role control cannot start") }.boxed();
        let (text, restart) = (Arc::default(), context.restart.clone());
        let has_other_roles = config.roles.iter().any(|role| role != Role::Control);
        let may_go_on = has_other_roles
            && !config.control.store.is_empty()
            && config.control.node_plane_listen.port() != 0;
        // That etcd finds its peers by gossip, which starts after this.
        let has_own_etcd = config.control.store.is_empty() && atoll_control::has_own_etcd(&config.data_dir);
        tokio::select! {
            biased;
            bound = &mut binding => {
                let bound = bound?;
                let node_plane = bound.node_plane_addr;
                Ok(Self { node_plane, bound: std::future::ready(Ok(bound)).boxed(), text, restart })
            }
            () = std::future::ready(()), if has_own_etcd => {
                Ok(Self { node_plane: config.control.node_plane_listen, bound: binding, text, restart })
            }
            node_plane = another_leads(&mut stands_by) => Ok(Self { node_plane, bound: binding, text, restart }),
            () = tokio::time::sleep(ETCD_WAIT), if may_go_on => {
                warn!("the role control still waits for etcd; the node's other roles start meanwhile");
                Ok(Self { node_plane: config.control.node_plane_listen, bound: binding, text, restart })
            }
        }
    }

    /// Gives the store as text; nothing while another node leads.
    pub(crate) fn store_text(&self) -> impl Fn() -> Vec<u8> + Send + Sync + 'static {
        let text = Arc::clone(&self.text);
        move || text.get().map(|text| text()).unwrap_or_default()
    }

    /// Serves until the drain starts. Returns why it ended.
    pub(crate) async fn run(self, drain: Drain) -> String {
        let bound = tokio::select! {
            () = drain.draining() => return "the role control ended".to_owned(),
            bound = self.bound => bound,
        };
        match bound {
            Ok(bound) => {
                let _set_once = self.text.set(Box::new(bound.store_text()));
                let restart = bound.restart_needed().then(|()| {
                    self.restart.request("the platform's settings have changed");
                    std::future::pending()
                });
                let ending = tokio::select! {
                    ending = bound.run(drain.clone()) => ending,
                    never = restart => never,
                };
                if ending == Ending::Replaced {
                    self.restart.request("another control node has taken over the store");
                    drain.draining().await;
                }
                "the role control ended".to_owned()
            }
            Err(error) => format!("the role control failed: {error:#}"),
        }
    }
}

/// Returns the own address of the node plane once another control node leads.
async fn another_leads(standby: &mut watch::Receiver<Option<SocketAddr>>) -> SocketAddr {
    let known = standby.wait_for(Option::is_some).await.ok().and_then(|address| *address);
    match known {
        Some(address) => address,
        // The sender goes with the binding, which has ended then.
        None => std::future::pending().await,
    }
}
