//! Starts the components of a node. One that can't start is retried while the others serve.

use super::bind::{Binder, BoundComponent, attempt};
use super::{Component, Roles};
use crate::context::NodeContext;
use crate::control::ControlRole;
use crate::node_plane::ControlAddresses;
use crate::{dns, node_plane, telemetry};
use atoll_gossip::Scope;
use atoll_mesh_ca::MeshCa;
use atoll_model::{Kind, Role};
use atoll_process::{Drain, service};
use atoll_routing::Backoff;
use atoll_wire::record::NodeFacts;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tonic::transport::Channel;
use tracing::{error, info, warn};

const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(10);

/// The result of the first attempt at each component. None serves yet.
pub(crate) struct Launch {
    pub roles: Roles,
    /// The channel to control's node plane.
    pub node_plane: Channel,
    /// Where that channel leads.
    pub control_addresses: ControlAddresses,
    binder: Arc<Binder>,
    attempts: Vec<(Component, anyhow::Result<BoundComponent>)>,
}

/// Binds every component. Fails if no role can start, or if this process `replaces` one that serves a role of the data
/// path which this one can't: that process then goes on.
pub(crate) async fn bind_all(
    context: &NodeContext,
    ca: Option<Arc<MeshCa>>,
    replaces: bool,
) -> anyhow::Result<Launch> {
    let config = &context.config;
    let mut attempts = Vec::new();
    let mut control_addresses = ControlAddresses::following(config.join.control.clone(), &context.gossip);
    // Control comes first, because the other roles connect to it.
    if let Some(ca) = ca.clone() {
        let component = Component::Role(Role::Control);
        let bound = attempt(context, component, |context| ControlRole::bind(context, ca)).await;
        let own = bound.as_ref().map_or(config.control.node_plane_listen, |role| role.node_plane);
        control_addresses = ControlAddresses::fixed(vec![own]);
        attempts.push((component, bound.map(BoundComponent::Control)));
    }
    let node_plane = node_plane::channel(control_addresses.clone(), &context.identity);
    let (addresses, identity) = (control_addresses.clone(), context.identity.clone());
    let dialer =
        atoll_edge::NodePlaneDialer(Arc::new(move || node_plane::channel(addresses.clone(), &identity)));
    let telemetry = telemetry::start(context, node_plane.clone())?;
    let binder =
        Arc::new(Binder { dialer, context: context.clone(), ca, telemetry, node_plane: node_plane.clone() });
    for component in Component::all_of(config).filter(|one| *one != Component::Role(Role::Control)) {
        attempts.push((component, binder.bind(component).await));
    }
    let has_role = attempts.iter().any(|(component, bound)| *component != Component::Dns && bound.is_ok());
    let is_fatal = |component: Component| match component {
        _ if !has_role => true,
        // The other roles could not find it later.
        Component::Role(Role::Control) => config.control.node_plane_listen.port() == 0,
        _ => replaces && component.is_data_path() && has_served(context, component),
    };
    let fatal = attempts.iter().position(|(component, bound)| bound.is_err() && is_fatal(*component));
    if let Some((_, Err(error))) = fatal.map(|index| attempts.remove(index)) {
        return Err(error);
    }
    let roles = Roles::default();
    for (component, bound) in &attempts {
        match bound {
            Ok(bound) => note_success(&roles, context, *component, bound),
            Err(error) => note_failure(&roles, context, *component, error),
        }
    }
    Ok(Launch { roles, node_plane, control_addresses, binder, attempts })
}

/// Whether the node's earlier process had started an edge or a gateway, by the record that it left.
fn has_served(context: &NodeContext, component: Component) -> bool {
    let entry = context.gossip.get(Kind::NODE, &Scope::Global, context.config.name.as_str());
    let facts = entry.and_then(|entry| entry.decode::<NodeFacts>().ok());
    facts.is_none_or(|facts| !atoll_doctor::roles::has_failed(&facts, component.name()))
}

fn note_success(roles: &Roles, context: &NodeContext, component: Component, bound: &BoundComponent) {
    let (views, config) = (&roles.0, &context.config);
    views.status.send_modify(|status| {
        let addresses = &mut status.addresses;
        match bound {
            BoundComponent::Control(control) => drop(views.store_text.set(Box::new(control.store_text()))),
            BoundComponent::Gateway(gateway) => {
                addresses.gateway = Some(config.gateway.advertise.unwrap_or(gateway.address));
                views.gateway.get_or_init(|| gateway.inspector());
            }
            BoundComponent::Host(host) => {
                if !views.host.get_or_init(|| host.view()).has_sandboxes() && config.roles.has(Role::Control) {
                    warn!(
                        "programs on this node have no sandbox, so they can read control's token and keys: run it as \
                         root (the unit atoll-node does), or move the role host to another machine"
                    );
                }
            }
            BoundComponent::Edge(edge) => {
                (addresses.edge_http, addresses.edge_https) = (edge.http.first().copied(), edge.https.first().copied());
                addresses.edge_peers = edge.peers;
                addresses.public = dns::advertised_edge(config, &edge.https);
                views.edge.get_or_init(|| edge.inspector());
            }
            BoundComponent::Dns(server) => {
                addresses.dns = dns::advertised(config, server.addresses());
                addresses.dns_port = server.addresses().first().map_or(0, SocketAddr::port);
            }
        }
        status.failures.remove(&component);
    });
    announce_failures(roles, context);
}

fn note_failure(roles: &Roles, context: &NodeContext, component: Component, error: &anyhow::Error) {
    let error = format!("{error:#}");
    let is_new = roles.0.status.send_if_modified(|status| {
        status.failures.insert(component, error.clone()).is_none_or(|before| before != error)
    });
    if is_new {
        error!(error, role = component.name(), "a role can't start; it is retried while the others serve");
        announce_failures(roles, context);
    }
}

fn announce_failures(roles: &Roles, context: &NodeContext) {
    let status = roles.0.status.borrow();
    context.gossip.set_tries_changes(!status.failures.keys().any(|component| component.is_data_path()));
    service::status(
        &status.failures.values().map(|error| error.replace('\n', " ")).collect::<Vec<_>>().join("; "),
    );
}

impl Launch {
    /// Starts to serve requests, and to retry what could not start.
    pub(crate) fn run(self, leaving: &Drain) -> RunningRoles {
        let (mut single, mut data_path) = (JoinSet::new(), JoinSet::new());
        for (component, bound) in self.attempts {
            let serving = match bound {
                Ok(bound) => serve(bound, self.binder.context.drain.clone(), leaving.clone()),
                Err(_) => {
                    retry(Arc::clone(&self.binder), self.roles.clone(), component, leaving.clone()).boxed()
                }
            };
            if component.is_data_path() { &mut data_path } else { &mut single }.spawn(serving);
        }
        RunningRoles { single, data_path }
    }
}

/// Starts a component. The future ends with it, and says why.
fn serve(bound: BoundComponent, drain: Drain, leaving: Drain) -> BoxFuture<'static, String> {
    match bound {
        BoundComponent::Control(control) => control.run(drain).boxed(),
        BoundComponent::Gateway(gateway) => gateway.run().map(|result| ended("gateway", result)).boxed(),
        BoundComponent::Host(host) => host.run(drain, leaving).map(|result| ended("host", result)).boxed(),
        // `run` takes the sockets of the process before at once.
        BoundComponent::Edge(edge) => edge.run().map(|result| ended("edge", result)).boxed(),
        BoundComponent::Dns(dns) => {
            dns.run();
            // Its tasks are among the node's vital ones.
            async move { drain.draining().map(|()| "DNS ended".to_owned()).await }.boxed()
        }
    }
}

async fn retry(binder: Arc<Binder>, roles: Roles, component: Component, leaving: Drain) -> String {
    let context = &binder.context;
    let attempts = async {
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        loop {
            tokio::time::sleep(backoff.without_jitter()).await;
            match binder.bind(component).await {
                Ok(bound) => return bound,
                Err(error) => note_failure(&roles, context, component, &error),
            }
        }
    };
    let bound = tokio::select! {
        biased;
        () = context.drain.draining() => return format!("the role {} never started", component.name()),
        bound = attempts => bound,
    };
    info!(role = component.name(), "the role has started");
    note_success(&roles, context, component, &bound);
    serve(bound, context.drain.clone(), leaving).await
}

fn ended<E: Into<anyhow::Error>>(role: &'static str, result: Result<(), E>) -> String {
    match result {
        Ok(()) => format!("the role {role} ended"),
        Err(cause) => {
            let cause: anyhow::Error = cause.into();
            format!("the role {role} failed: {cause:#}")
        }
    }
}

pub(crate) struct RunningRoles {
    /// The roles that only one process of the node may run.
    single: JoinSet<String>,
    /// The edge and the gateway.
    data_path: JoinSet<String>,
}

impl RunningRoles {
    /// Waits for the first role to end. Before the drain, a role ends only if it fails.
    /// Cancel-safe.
    pub(crate) async fn first_end(&mut self) -> String {
        let first = tokio::select! {
            Some(ended) = self.single.join_next() => Some(ended),
            Some(ended) = self.data_path.join_next() => Some(ended),
            else => None,
        };
        match first {
            Some(Ok(why)) => {
                error!(why, "a role ended; the node stops");
                why
            }
            Some(Err(cause)) => {
                error!(%cause, "a role panicked; the node stops");
                "a role panicked".to_owned()
            }
            None => std::future::pending().await,
        }
    }

    /// Waits until the roles that only one process may run have ended. Cancel-safe.
    pub(crate) async fn single_ended(&mut self) {
        while self.single.join_next().await.is_some() {}
    }

    /// Waits until all roles have ended. Cancel-safe.
    pub(crate) async fn all_ended(&mut self) {
        self.single_ended().await;
        while self.data_path.join_next().await.is_some() {}
    }
}
