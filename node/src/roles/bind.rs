//! Binds one component of a node. An attempt that fails leaves no socket and no metric behind.

use super::Component;
use crate::context::NodeContext;
use crate::control::ControlRole;
use crate::dns::Dns;
use crate::ports::{Ports, Transport};
use crate::sidecar_program;
use anyhow::Context;
use atoll_core_gateway::Gateway;
use atoll_edge::Edge;
use atoll_host::Host;
use atoll_mesh_ca::MeshCa;
use atoll_model::Role;
use atoll_process::Metrics;
use atoll_telemetry::Telemetry;
use std::sync::Arc;
use tokio::task::block_in_place;
use tonic::transport::Channel;

/// A component whose sockets are open, and that serves nothing yet.
pub(super) enum BoundComponent {
    Control(ControlRole),
    Gateway(Box<atoll_core_gateway::BoundGateway>),
    Host(Box<atoll_host::BoundHost>),
    Edge(Box<atoll_edge::BoundEdge>),
    Dns(Box<Dns>),
}

/// What components are made from.
pub(super) struct Binder {
    pub context: NodeContext,
    pub ca: Option<Arc<MeshCa>>,
    pub telemetry: Telemetry,
    pub node_plane: Channel,
    pub dialer: atoll_edge::NodePlaneDialer,
}

impl Binder {
    pub(super) async fn bind(&self, component: Component) -> anyhow::Result<BoundComponent> {
        attempt(&self.context, component, |context| self.bind_in(context, component)).await
    }

    async fn bind_in(&self, context: NodeContext, component: Component) -> anyhow::Result<BoundComponent> {
        let (telemetry, node_plane) = (&self.telemetry, self.node_plane.clone());
        // Roles read files and start programs here, and the runtime has only two threads.
        Ok(match component {
            Component::Role(Role::Control) => {
                let ca = self.ca.clone().context("the role control has no CA")?;
                BoundComponent::Control(ControlRole::bind(context, ca).await?)
            }
            Component::Role(Role::Gateway) => BoundComponent::Gateway(
                block_in_place(|| bind_gateway(&context, telemetry, node_plane))?.into(),
            ),
            Component::Role(Role::Host) => {
                BoundComponent::Host(block_in_place(|| bind_host(&context, telemetry, node_plane))?.into())
            }
            Component::Role(Role::Edge) => BoundComponent::Edge(
                block_in_place(|| bind_edge(&context, telemetry, node_plane, self.dialer.clone()))?.into(),
            ),
            Component::Dns => BoundComponent::Dns(Dns::bind(&context, node_plane)?.into()),
        })
    }
}

/// Runs `bind` with sockets and metrics that the node keeps only if it succeeds.
pub(super) async fn attempt<T, F: Future<Output = anyhow::Result<T>>>(
    node: &NodeContext,
    component: Component,
    bind: impl FnOnce(NodeContext) -> F,
) -> anyhow::Result<T> {
    let (metrics, sockets) = (Metrics::new(), node.sockets.owned_by(component.name()));
    let bound =
        bind(NodeContext { metrics: metrics.clone(), sockets: sockets.clone(), ..node.clone() }).await;
    match &bound {
        Ok(_) => node.metrics.include(metrics),
        Err(_) => sockets.forget_owned(),
    }
    bound
}

fn bind_gateway(
    context: &NodeContext,
    telemetry: &Telemetry,
    node_plane: Channel,
) -> anyhow::Result<atoll_core_gateway::BoundGateway> {
    let config = &context.config;
    let mut gateway = config.gateway.clone();
    let mut ports = Ports::load(&config.data_dir, context.sockets.clone());
    gateway.listen = ports.prefer("gateway", gateway.listen, Transport::Tcp);
    let handles = atoll_core_gateway::Handles {
        exporter: telemetry.exporter.clone(),
        name: config.name.clone(),
        region: config.region.clone(),
        zone: config.availability_zone.clone(),
        identity: context.identity.clone(),
        gossip: context.gossip.clone(),
        metrics: context.metrics.clone(),
        drain: context.data_path.drain.clone(),
        tasks: context.data_path.tasks.clone(),
        sockets: context.sockets.clone(),
        node_plane,
    };
    let bound = Gateway::bind(gateway, handles).context("the role gateway cannot start")?;
    ports.remember("gateway", bound.address);
    Ok(bound)
}

fn bind_host(
    context: &NodeContext,
    telemetry: &Telemetry,
    node_plane: Channel,
) -> anyhow::Result<atoll_host::BoundHost> {
    let config = &context.config;
    let executable =
        std::env::current_exe().context("cannot find the atoll executable, which sidecars run from")?;
    let small_program = sidecar_program::beside(&executable);
    let handles = atoll_host::Handles {
        telemetry: telemetry.clone(),
        name: config.name.clone(),
        site: config.site.clone(),
        region: config.region.clone(),
        zone: config.availability_zone.clone(),
        data_dir: config.data_dir.clone(),
        identity: context.identity.clone(),
        gossip: context.gossip.clone(),
        metrics: context.metrics.clone(),
        sockets: context.sockets.clone(),
        node_plane,
        removal: context.removal.subscribe(),
        launcher: executable,
        sidecar_command: vec![
            small_program.to_string_lossy().into_owned(),
            "sidecar".to_owned(),
            "--listen".to_owned(),
            config.host.sidecar_listen.to_string(),
        ],
        relay_program: small_program,
    };
    // An allowed private network may have the node's own address.
    let mut host = config.host.clone();
    host.egress_refused.extend(std::iter::once(config.admin.listen).chain(config.admin.health_listen));
    Host::bind(host, handles).context("the role host cannot start")
}

fn bind_edge(
    context: &NodeContext,
    telemetry: &Telemetry,
    node_plane: Channel,
    node_plane_dialer: atoll_edge::NodePlaneDialer,
) -> anyhow::Result<atoll_edge::BoundEdge> {
    let config = &context.config;
    let handles = atoll_edge::Handles {
        telemetry: telemetry.clone(),
        name: config.name.clone(),
        site: config.site.clone(),
        region: config.region.clone(),
        site_number: config.anycast.site_edge().number(),
        data_dir: config.data_dir.clone(),
        identity: context.identity.clone(),
        gossip: context.gossip.clone(),
        metrics: context.metrics.clone(),
        drain: context.data_path.drain.clone(),
        released: context.drain.clone(),
        tasks: context.data_path.tasks.clone(),
        sockets: context.sockets.clone(),
        node_plane,
        node_plane_dialer,
    };
    Edge::bind(config.edge.clone(), handles).context(match config.anycast.addresses.as_slice() {
        [] => "the role edge cannot start",
        _ => "the role edge cannot start (this machine has the addresses of `[anycast]` once `atoll anycast` runs)",
    })
}
