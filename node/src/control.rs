//! The role control. With the store in etcd, one control node leads. The others wait for that, and serve in their other
//! roles meanwhile.

mod runtime;

use crate::context::NodeContext;
use crate::node_plane::{self, ControlAddresses};
use anyhow::Context;
use atoll_control::{BoundControl, Control, Ending, Handles};
use atoll_mesh_ca::MeshCa;
use atoll_model::Role;
use atoll_process::Drain;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use runtime::ControlRuntime;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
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
    text: watch::Sender<Option<StoreText>>,
    runtime: ControlRuntime,
    context: Box<NodeContext>,
    ca: Arc<MeshCa>,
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
            mesh_ca: Arc::clone(&ca),
            sockets: context.sockets.clone(),
            reach: |addresses, identity| node_plane::channel(ControlAddresses::fixed(addresses), identity),
            standby,
        };
        let runtime = ControlRuntime::start().context("cannot start the threads of the role control")?;
        let (mut binding, (listens, has_sockets)) =
            (Box::pin(Control::bind(config.control.clone(), handles)), oneshot::channel());
        let binding = runtime.spawn(async move {
            // Its first step takes the inherited sockets, or fails to listen.
            if let Some(bound) = (&mut binding).now_or_never() {
                return bound;
            }
            let _nobody_waits = listens.send(());
            binding.await
        });
        let mut binding = async { binding.await?.context("the role control cannot start") }.boxed();
        let has_other_roles = config.roles.iter().any(|role| role != Role::Control);
        let may_go_on = has_other_roles
            && !config.control.store.is_empty()
            && config.control.node_plane_listen.port() != 0;
        // That etcd finds its peers by gossip, which starts after this.
        let has_own_etcd = config.control.store.is_empty() && atoll_control::has_own_etcd(&config.data_dir);
        let (node_plane, bound) = tokio::select! {
            biased;
            bound = &mut binding => {
                let bound = bound?;
                (bound.node_plane_addr, std::future::ready(Ok(bound)).boxed())
            }
            Ok(()) = has_sockets, if has_own_etcd => (config.control.node_plane_listen, binding),
            node_plane = another_leads(&mut stands_by) => (node_plane, binding),
            () = tokio::time::sleep(ETCD_WAIT), if may_go_on => {
                warn!("the role control still waits for etcd; the node's other roles start meanwhile");
                (config.control.node_plane_listen, binding)
            }
        };
        Ok(Self {
            node_plane,
            bound,
            text: watch::Sender::new(None),
            runtime,
            context: Box::new(context),
            ca,
        })
    }

    /// Gives the store as text; nothing while another node leads.
    pub(crate) fn store_text(&self) -> impl Fn() -> Vec<u8> + Send + Sync + 'static {
        let text = self.text.subscribe();
        move || text.borrow().as_ref().map(|text| text()).unwrap_or_default()
    }

    /// Serves until the drain starts. Returns why it ended.
    pub(crate) async fn run(mut self, drain: Drain) -> String {
        loop {
            match self.lead(&drain).await {
                Ok(Ending::Replaced) => {}
                Ok(Ending::Stopped) => {
                    self.runtime.detach();
                    return "the role control ended".to_owned();
                }
                Err(error) => return format!("the role control failed: {error:#}"),
            }
            let restart = self.context.restart.clone();
            let follower = tokio::select! {
                () = drain.draining() => return "the role control ended".to_owned(),
                follower = self.step_down() => follower,
            };
            match follower {
                Ok(follower) => self = follower,
                Err(error) => {
                    warn!(error = format!("{error:#}"), "control can't step down within this process");
                    restart.request("another control node has taken over the store");
                    drain.draining().await;
                    return "the role control ended".to_owned();
                }
            }
        }
    }

    /// Waits until this node leads, and serves for as long as it does.
    async fn lead(&mut self, drain: &Drain) -> anyhow::Result<Ending> {
        let bound = tokio::select! {
            () = drain.draining() => return Ok(Ending::Stopped),
            bound = &mut self.bound => bound?,
        };
        self.text.send_replace(Some(Box::new(bound.store_text())));
        let requests = &self.context.restart;
        let restart = bound.restart_needed().then(|()| {
            requests.request("the platform's settings have changed");
            std::future::pending()
        });
        tokio::select! {
            ending = self.runtime.spawn(bound.run(drain.clone())) => Ok(ending?),
            never = restart => never,
        }
    }

    /// Starts the role anew as a follower. The node's other roles go on.
    async fn step_down(self) -> anyhow::Result<Self> {
        let Self { text, runtime, context, ca, .. } = self;
        let listeners = [context.config.control.api_listen, context.config.control.node_plane_listen];
        anyhow::ensure!(listeners.iter().all(|address| address.port() != 0), "its ports would change");
        text.send_replace(None);
        runtime.end().await;
        context.metrics.clear();
        context.sockets.forget_owned();
        Ok(Self { text, ..Self::bind(*context, ca).await? })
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
