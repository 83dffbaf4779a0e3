//! The roles of a node. All are bound before any of them runs.

use super::attach::Answers;
use super::context::{ApplyErrors, NodeContext};
use super::control::ControlRole;
use super::dns::{self, Dns};
use super::facts::Addresses;
use super::node_plane;
use super::ports::{Ports, Transport};
use super::sidecar_program;
use super::telemetry;
use anyhow::Context;
use atoll_core_gateway::Gateway;
use atoll_edge::{Edge, Inspector};
use atoll_host::{Host, HostView};
use atoll_mesh_ca::MeshCa;
use atoll_model::Role;
use atoll_process::Drain;
use atoll_process::admin::Parameters;
use atoll_routing::sample::SampleRequest;
use atoll_telemetry::Telemetry;
use atoll_wire::node::ask_cache::What;
use atoll_wire::node::control_message::Ask;
use atoll_wire::node::node_message::Answer;
use atoll_wire::node::{AskCache, BackupAnswer, CacheField, CanServe, ProcessStats, ServeAnswer, Stats};
use futures_util::{FutureExt, StreamExt};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::task::JoinSet;
use tonic::transport::Channel;
use tracing::error;

type ReadyCheck = Box<dyn Fn() -> Result<(), String> + Send + Sync>;
type View = Box<dyn Fn() -> serde_json::Value + Send + Sync>;
/// Answers one kind of question of `/explain`.
type Explainer = Box<dyn Fn(&Parameters) -> Option<Result<serde_json::Value, String>> + Send + Sync>;

/// Bound roles that do not serve yet.
pub(super) struct Roles {
    pub addresses: Addresses,
    /// The channel to control's node plane.
    pub node_plane: Channel,
    /// Where that channel leads.
    pub control_addresses: Vec<SocketAddr>,
    /// Answers to control's questions.
    pub answers: Answers,
    drain: Drain,
    control: Option<ControlRole>,
    gateway: Option<atoll_core_gateway::Bound>,
    edge: Option<atoll_edge::Bound>,
    host: Option<atoll_host::Bound>,
    dns: Option<Dns>,
    edge_inspector: Option<Inspector>,
    gateway_view: Option<atoll_core_gateway::Inspector>,
    host_view: Option<HostView>,
}

/// Binds every role of the node.
pub(super) async fn bind(
    context: &NodeContext,
    ca: Option<Arc<MeshCa>>,
    ports: &mut Ports,
) -> anyhow::Result<Roles> {
    let config = &context.config;
    let control = match ca {
        Some(ca) => Some(ControlRole::bind(context, ca).await?),
        None => None,
    };
    let control_addresses =
        control.as_ref().map_or_else(|| config.join.control.clone(), |control| vec![control.node_plane]);
    let node_plane = node_plane::channel(control_addresses.clone(), &context.identity);
    let telemetry = telemetry::start(context, node_plane.clone())?;
    let gateway = if config.roles.has(Role::Gateway) {
        Some(bind_gateway(context, ports, &telemetry, node_plane.clone())?)
    } else {
        None
    };
    let host = if config.roles.has(Role::Host) {
        Some(bind_host(context, &telemetry, node_plane.clone())?)
    } else {
        None
    };
    let edge = if config.roles.has(Role::Edge) {
        Some(bind_edge(context, &telemetry, node_plane.clone())?)
    } else {
        None
    };
    let (edge_inspector, host_view) =
        (edge.as_ref().map(atoll_edge::Bound::inspector), host.as_ref().map(atoll_host::Bound::view));
    let dns = Dns::bind(context, node_plane.clone())?;
    let addresses = Addresses {
        gateway: gateway.as_ref().map(|gateway| config.gateway.advertise.unwrap_or(gateway.address)),
        edge_http: edge.as_ref().and_then(|edge| edge.http.first().copied()),
        edge_https: edge.as_ref().and_then(|edge| edge.https.first().copied()),
        edge_peers: edge.as_ref().and_then(|edge| edge.peers),
        public: edge.as_ref().map(|edge| dns::advertised_edge(config, &edge.https)).unwrap_or_default(),
        dns: dns.as_ref().map(|dns| dns::advertised(config, dns.addresses())).unwrap_or_default(),
        dns_port: dns
            .as_ref()
            .and_then(|dns| dns.addresses().first().map(SocketAddr::port))
            .unwrap_or_default(),
        admin: None,
    };
    Ok(Roles {
        addresses,
        node_plane,
        control_addresses,
        answers: answers(
            edge_inspector.as_ref(),
            host_view.as_ref(),
            gateway.as_ref().map(atoll_core_gateway::Bound::inspector),
        ),
        drain: context.drain.clone(),
        control,
        gateway_view: gateway.as_ref().map(atoll_core_gateway::Bound::inspector),
        gateway,
        edge,
        host,
        dns,
        edge_inspector,
        host_view,
    })
}

fn bind_gateway(
    context: &NodeContext,
    ports: &Ports,
    telemetry: &Telemetry,
    node_plane: Channel,
) -> anyhow::Result<atoll_core_gateway::Bound> {
    let config = &context.config;
    let mut gateway = config.gateway.clone();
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
    Gateway::bind(gateway, handles).context("the role gateway cannot start")
}

fn bind_host(
    context: &NodeContext,
    telemetry: &Telemetry,
    node_plane: Channel,
) -> anyhow::Result<atoll_host::Bound> {
    let config = &context.config;
    let executable =
        std::env::current_exe().context("cannot find the atoll executable, which sidecars run from")?;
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
        node_plane,
        launcher: executable.clone(),
        sidecar_command: vec![
            sidecar_program::beside(&executable).to_string_lossy().into_owned(),
            "sidecar".to_owned(),
            "--listen".to_owned(),
            config.host.sidecar_listen.to_string(),
        ],
    };
    Host::bind(config.host.clone(), handles).context("the role host cannot start")
}

fn bind_edge(
    context: &NodeContext,
    telemetry: &Telemetry,
    node_plane: Channel,
) -> anyhow::Result<atoll_edge::Bound> {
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
    };
    Edge::bind(config.edge.clone(), handles).context(match config.anycast.addresses.as_slice() {
        [] => "the role edge cannot start",
        _ => "the role edge cannot start (this machine has the addresses of `[anycast]` once `atoll anycast` runs)",
    })
}

fn answers(
    edge_inspector: Option<&Inspector>,
    host: Option<&HostView>,
    gateway: Option<atoll_core_gateway::Inspector>,
) -> Answers {
    let mut answers = Answers::default();
    if edge_inspector.is_none() && host.is_none() && gateway.is_none() {
        // Of a node that has only the role control, only the certificates are of interest.
        return answers;
    }
    let of_host = host.cloned();
    answers.counts = Some(Arc::new(move |question| {
        let own = atoll_process::usage::of_self();
        Stats {
            clusters: gateway.as_ref().map(|gateway| gateway.counts(&question.prefix)).unwrap_or_default(),
            instances: of_host.as_ref().map(|host| host.usage(&question.prefix)).unwrap_or_default(),
            node: Some(ProcessStats { cpu_ms: own.cpu_ms, memory_bytes: own.memory_bytes }),
        }
    }));
    if let Some(edge_inspector) = edge_inspector.cloned() {
        let edge = edge_inspector.clone();
        answers.purged = Some(Arc::new(move |question| edge.has_purged(&question.app, question.seq)));
        let edge = edge_inspector.clone();
        answers.cache = Some(Arc::new(move |question: &AskCache| look_into_cache(&edge, question)));
        answers.serves = Some(Arc::new(move |question: &CanServe| {
            edge_inspector.can_serve(&question.domain, question.version, question.placed_nowhere)?;
            match question.fingerprint.as_str() {
                "" => Ok(()),
                wanted => edge_inspector.has_certificate(&question.domain, wanted),
            }
        }));
    }
    if let Some(host) = host.cloned() {
        let volumes = host.clone();
        answers.remove_volumes = Some(Arc::new(move |question| volumes.remove_volumes(&question.set)));
        let backups = host.clone();
        answers.backup = Some(Arc::new(move |ask| {
            let host = backups.clone();
            async move {
                match ask {
                    Ask::BackUpVolumes(question) => match host.back_up_volumes(question).await {
                        Ok(kept) => Answer::Backup(BackupAnswer { kept }),
                        Err(why) => Answer::Error(why),
                    },
                    Ask::RestoreVolumes(question) => {
                        let why_not = host.restore_volumes(question).await.err();
                        let (serves, why_not) = (why_not.is_none(), why_not.unwrap_or_default());
                        Answer::Serve(ServeAnswer { serves, why_not })
                    }
                    Ask::ListVolumes(_) => match host.list_volumes().await {
                        Ok(sets) => Answer::Volumes(atoll_wire::node::VolumesAnswer { sets }),
                        Err(why) => Answer::Error(why),
                    },
                    _ => Answer::Error("this is about no backup".to_owned()),
                }
            }
            .boxed()
        }));
        let streams = host.clone();
        answers.open_stream = Some(Arc::new(move |question| {
            let host = streams.clone();
            async move { host.open_stream(question).await }.boxed()
        }));
        answers.read_log = Some(Arc::new(move |question| {
            let why = format!("the instance {} is not on this host", question.instance);
            match host.read_logs(question) {
                Some(answers) => answers.map(|answer| answer.map_err(|cause| cause.to_string())).boxed(),
                None => futures_util::stream::iter([Err(why)]).boxed(),
            }
        }));
    }
    answers
}

fn look_into_cache(edge: &Inspector, question: &AskCache) -> Result<String, String> {
    let said = match &question.what {
        Some(What::Stats(of)) => {
            let app = (!of.app.is_empty()).then_some(of.app.as_str());
            edge.cache_stats(&of.org, app)
        }
        Some(What::Explain(asked)) => {
            let fields = asked.fields.iter().map(|field| (field.name.clone(), field.value.clone()));
            edge.cache_explain(&asked.app, &asked.host, &asked.target, &fields.collect::<Vec<_>>())
        }
        Some(What::Recent(asked)) => serde_json::json!(edge.recent(asked)),
        Some(What::Protection(asked)) => edge.protection(&asked.app),
        Some(What::Request(asked)) => {
            let request = SampleRequest::get(&asked.host, &asked.target).map_err(|why| why.to_string())?;
            let request = SampleRequest { method: asked.method.clone(), ..request };
            let add =
                |request: SampleRequest, field: &CacheField| request.with_header(&field.name, &field.value);
            let request = asked.fields.iter().fold(request, add);
            let client = asked.client.parse().unwrap_or(request.client);
            edge.explain_of(&asked.app, &asked.host, SampleRequest { client, ..request })
        }
        None => return Err("this node does not know the question".to_owned()),
    };
    Ok(said.to_string())
}

impl Roles {
    /// Gives control's store as text, if the node has that role.
    pub(super) fn store_text(&self) -> Option<impl Fn() -> Vec<u8> + Send + Sync + 'static> {
        self.control.as_ref().map(ControlRole::store_text)
    }

    /// The host, if the node has one.
    pub(super) fn host(&self) -> Option<&HostView> {
        self.host_view.as_ref()
    }

    /// The gateway, if the node has one.
    pub(super) fn gateway(&self) -> Option<&atoll_core_gateway::Inspector> {
        self.gateway_view.as_ref()
    }

    /// The edge, if the node has one.
    pub(super) fn edge(&self) -> Option<&Inspector> {
        self.edge_inspector.as_ref()
    }

    /// Returns the roles' checks for `/readyz`.
    pub(super) fn ready_checks(&self) -> Vec<(&'static str, ReadyCheck)> {
        let mut checks: Vec<(&'static str, ReadyCheck)> = Vec::new();
        if let Some(edge_inspector) = self.edge_inspector.clone() {
            checks.push(("edge", Box::new(move || edge_inspector.ready())));
        }
        if let Some(view) = self.gateway_view.clone() {
            checks.push(("gateway", Box::new(move || view.ready())));
        }
        checks
    }

    /// Returns a function that lists the desired state that could not be applied.
    pub(super) fn apply_errors(&self) -> ApplyErrors {
        let (edge, gateway) = (self.edge_inspector.clone(), self.gateway_view.clone());
        Box::new(move || {
            let edge = edge.iter().flat_map(|edge| edge.apply_errors());
            edge.chain(gateway.iter().flat_map(|gateway| gateway.apply_errors())).collect()
        })
    }

    /// Returns the roles' parts of `/state`.
    pub(super) fn views(&self) -> Vec<(&'static str, View)> {
        let mut views: Vec<(&'static str, View)> = Vec::new();
        if let Some(edge_inspector) = self.edge_inspector.clone() {
            views.push(("edge", Box::new(move || edge_inspector.state())));
        }
        if let Some(view) = self.gateway_view.clone() {
            views.push(("gateway", Box::new(move || view.state())));
        }
        if let Some(view) = self.host_view.clone() {
            views.push(("host", Box::new(move || view.state())));
        }
        views
    }

    /// Returns the handlers of `/explain?host=…&path=…` (edge) and `/explain?cluster=…` (gateway).
    pub(super) fn explainers(&self) -> Vec<Explainer> {
        let mut explainers: Vec<Explainer> = Vec::new();
        if let Some(edge_inspector) = self.edge_inspector.clone() {
            explainers.push(Box::new(move |asked| {
                let host = asked.get("host")?;
                let path = asked.get("path").map_or("/", String::as_str);
                Some(match path.starts_with('/') {
                    true => Ok(edge_inspector.explain(host, path)),
                    false => Err(format!("`path` must begin with a slash; {path:?} does not")),
                })
            }));
        }
        if let Some(view) = self.gateway_view.clone() {
            explainers.push(Box::new(move |asked| Some(Ok(view.explain(asked.get("cluster")?)))));
        }
        explainers
    }

    /// Starts to serve requests.
    pub(super) fn run(self, leaving: Drain) -> Running {
        let (mut single, mut data_path) = (JoinSet::new(), JoinSet::new());
        let drain = self.drain;
        if let Some(control) = self.control {
            let drain = drain.clone();
            single.spawn(control.run(drain));
        }
        if let Some(gateway) = self.gateway {
            data_path.spawn(async move { ended("gateway", gateway.run().await) });
        }
        if let Some(host) = self.host {
            let drain = drain.clone();
            single.spawn(async move { ended("host", host.run(drain, leaving).await) });
        }
        if let Some(edge) = self.edge {
            // Now, so that it takes the sockets of the process before.
            let edge = edge.run();
            data_path.spawn(async move { ended("edge", edge.await) });
        }
        if let Some(dns) = self.dns {
            dns.run();
        }
        Running { single, data_path }
    }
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

pub(super) struct Running {
    /// The roles that only one process of the node may run.
    single: JoinSet<String>,
    /// The edge and the gateway.
    data_path: JoinSet<String>,
}

impl Running {
    /// Waits for the first role to end. Before the drain, a role ends only if it fails.
    /// Cancel-safe.
    pub(super) async fn first_end(&mut self) -> String {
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
    pub(super) async fn single_ended(&mut self) {
        while self.single.join_next().await.is_some() {}
    }

    /// Waits until all roles have ended. Cancel-safe.
    pub(super) async fn all_ended(&mut self) {
        self.single_ended().await;
        while self.data_path.join_next().await.is_some() {}
    }
}
