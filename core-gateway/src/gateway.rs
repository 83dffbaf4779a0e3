//! Binds and runs the gateway role.

use crate::config::Config;
use crate::discovery::logins::AskSecrets;
use crate::discovery::{self, Region};
use crate::external::{CatalogContext, EndpointTable, OwnCluster, Resolver, Trust};
use crate::inspect::Inspector;
use crate::metrics::{CallMetrics, DiscoveryMetrics};
use crate::records::{self, RecordWatcher};
use crate::shared::Shared;
use crate::summaries::{self, ChangedClusters};
use crate::usage::Usage;
use crate::views::Views;
use arc_swap::ArcSwap;
use atoll_gossip::{Gossip, Scope, Subscription};
use atoll_identity::{Identity, PeerPolicy};
use atoll_model::{Hop, NodeName, RegionName, Role, Roles};
use atoll_process::{Drain, ListenError, Metrics, Sockets, Tasks};
use atoll_proxy::ProxyMetrics;
use atoll_proxy::forward::instances::{EjectedInstances, EndpointLoads};
use atoll_proxy::forward::regions::{RegionSplits, TunnelFacts, TunnelStates};
use atoll_proxy::http::server::MeshAcceptor;
use atoll_proxy::net::admission::Admissions;
use atoll_proxy::net::listen::{ConnectionCap, bind_workers};
use atoll_proxy::net::overload::Overload;
use atoll_proxy::net::wan::check_congestion_control;
use atoll_proxy::net::workers::{self, until_forced};
use atoll_routing::guard::SsrfGuard;
use atoll_telemetry::Exporter;
use atoll_wire::node::FetchSecretsRequest;
use atoll_wire::node::node_plane_client::NodePlaneClient;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tonic::transport::Channel;
use tracing::{info, warn};

/// What the node provides to the role.
#[derive(Debug, Clone)]
pub struct Handles {
    /// Name of the node.
    pub name: NodeName,
    /// Region of the node.
    pub region: RegionName,
    /// Its availability zone within the region; empty: unknown.
    pub zone: String,
    /// Identity shown to edges, sidecars and other gateways.
    pub identity: Identity,
    /// Source of records, and destination of summaries.
    pub gossip: Gossip,
    /// Registry of the node's metrics.
    pub metrics: Metrics,
    /// Sends the gateway's spans to collectors.
    pub exporter: Exporter,
    /// Tells the role when to stop.
    pub drain: Drain,
    /// Spawns tasks on the control runtime.
    pub tasks: Tasks,
    /// Sockets that outlive a process of the node.
    pub sockets: Sockets,
    /// Connection to control.
    pub node_plane: Channel,
}

/// Longest wait for the secrets of a cluster. They are asked for again.
const SECRETS_WAIT: Duration = Duration::from_secs(10);

/// Why the role can't start.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// The address can't be listened on.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The worker threads can't be started.
    #[error("can't start the workers")]
    Workers(#[source] io::Error),
}

/// Entry point of the gateway role.
#[derive(Debug)]
pub struct Gateway;

/// A gateway whose socket is bound, and that serves nothing yet.
#[derive(Debug)]
pub struct BoundGateway {
    /// Address that tunnels and sidecars connect to.
    pub address: SocketAddr,
    node_plane: Channel,
    shared: Arc<Shared>,
    sockets: Vec<TcpListener>,
    tasks: Tasks,
    records: Subscription,
    gossip: Gossip,
}

impl Gateway {
    /// Binds the listener.
    ///
    /// # Errors
    /// When the address can't be listened on.
    pub fn bind(config: Config, handles: Handles) -> Result<BoundGateway, BindError> {
        bind(&config, handles)
    }
}

fn bind(config: &Config, parts: Handles) -> Result<BoundGateway, BindError> {
    let (address, sockets) = bind_workers(&parts.sockets, config.listen, workers::count(config.workers))
        .map_err(|cause| ListenError::new("the gateway", config.listen, cause))?;
    let records = parts.gossip.subscribe(&records::KINDS).in_region(&parts.region);
    let metrics = ProxyMetrics::register(&parts.metrics, "gateway");
    let wan = config.wan.iter().map(|(region, ms)| (region.clone(), Duration::from_millis(*ms)));
    let tunnel_facts = TunnelFacts {
        hop: Hop::Gateway,
        node: parts.name.clone(),
        region: parts.region.clone(),
        identity: parts.identity.clone(),
        wan: Arc::new(wan.collect()),
        metrics: metrics.clone(),
        shares: RegionSplits::default(),
        settings: config.tunnels.clone(),
    };
    check_congestion_control("gateway.tunnels.congestion_control", &config.tunnels.congestion_control);
    sockets.iter().for_each(|listener| tunnel_facts.wan_options().apply(listener));
    let overload = Overload::default();
    let guard = SsrfGuard {
        networks: config.outside_networks.clone(),
        loopback: config.outside_loopback,
        own: [&[address], &config.outside_refused[..]].concat(),
    };
    let access = CatalogContext {
        names: Resolver::new(&config.outside_resolvers, config.outside_files.clone()),
        guard,
        trust: Trust::new(config.outside_ca.as_deref()),
        own_cluster: OwnCluster { namespaces: config.outside_kubernetes.clone() },
        stale_max: Duration::from_millis(config.discovery_stale_ms),
    };
    let shared = Arc::new(Shared {
        name: parts.name,
        region: parts.region,
        zone: parts.zone,
        identity: parts.identity,
        views: Views::default(),
        reach: EjectedInstances::default(),
        usage: Usage::default(),
        access,
        outside: EndpointTable::default(),
        external_loads: EndpointLoads::default(),
        tunnels: TunnelStates::new(sockets.len()),
        tunnel_facts,
        metrics,
        resource: parts.exporter.resource("atoll-gateway"),
        exporter: parts.exporter,
        calls: CallMetrics::register(&parts.metrics),
        discovery: DiscoveryMetrics::register(&parts.metrics),
        connections: ConnectionCap::new(config.connections_max),
        sidecar_connections: Admissions::new(config.sidecar_connections_max),
        drain: parts.drain,
        apply_errors: ArcSwap::default(),
        admissions: Admissions::new(config.requests_max).unless(&overload),
        overload,
    });
    Ok(BoundGateway {
        address,
        node_plane: parts.node_plane,
        shared,
        sockets,
        tasks: parts.tasks,
        records,
        gossip: parts.gossip,
    })
}

impl BoundGateway {
    /// Returns a handle that answers questions about the gateway.
    #[must_use]
    pub fn inspector(&self) -> Inspector {
        Inspector { shared: Arc::clone(&self.shared) }
    }

    /// Serves until the drain is over: every connection has finished, or the drain was forced.
    ///
    /// # Errors
    /// When the workers can't be started.
    pub fn run(self) -> Pin<Box<dyn Future<Output = Result<(), BindError>> + Send>> {
        // Boxed here, so that the data path is compiled with this crate. The body of an `async fn` is compiled with its
        // caller, which is built for a quick start of the program.
        Box::pin(self.serve())
    }

    async fn serve(self) -> Result<(), BindError> {
        let Self { address, node_plane, shared, sockets, tasks, records, gossip } = self;
        info!(%address, workers = sockets.len(), "the gateway serves");
        let drain = shared.drain.clone();
        let touched = ChangedClusters::default();
        let mut records = RecordWatcher::new(records, Arc::clone(&shared), touched.clone());
        records.catch_up();
        tasks.spawn("gateway records", until_forced(drain.clone(), records.run()));
        let region = Region {
            gossip: gossip.clone(),
            own: shared.name.clone(),
            scope: Scope::Region(shared.region.clone()),
        };
        let ask = ask_secrets(node_plane);
        let outside = discovery::follow(Arc::clone(&shared), ask, region, touched.clone());
        tasks.spawn("endpoints outside", until_forced(drain.clone(), outside));
        let publish = summaries::publish(gossip, shared.region.clone(), Arc::clone(&shared), touched);
        tasks.spawn("gateway summaries", until_forced(drain.clone(), publish));
        let (overload, shown) = (shared.overload.clone(), shared.metrics.overload.clone());
        let follow = async move { overload.follow(0, shown).await };
        tasks.spawn("overload", until_forced(drain.clone(), follow));
        let tunnels = PeerPolicy::NodeWithAny(Roles::NONE.with(Role::Edge).with(Role::Gateway));
        let who = PeerPolicy::AnyOf(vec![tunnels, PeerPolicy::AnyWorkload]);
        let acceptor =
            MeshAcceptor::new(&shared.identity, who).with_wan_options(shared.tunnel_facts.wan_options());
        let run = move |worker: workers::Worker, socket| {
            crate::listen::run(Arc::clone(&shared), worker.index, acceptor.clone(), socket)
        };
        let workers = workers::spawn_each(sockets, "gateway", run).map_err(BindError::Workers)?;
        if !workers.drained(&drain).await {
            warn!("the gateway's workers did not all end well");
        }
        Ok(())
    }
}

/// Asks control for the secrets with which external endpoints are reached.
fn ask_secrets(channel: Channel) -> AskSecrets {
    Arc::new(move |cluster| {
        let mut client = NodePlaneClient::new(channel.clone());
        let request = FetchSecretsRequest { cluster: cluster.to_string(), ..FetchSecretsRequest::default() };
        Box::pin(async move {
            match tokio::time::timeout(SECRETS_WAIT, client.fetch_secrets(request)).await {
                Ok(Ok(reply)) => Ok(reply.into_inner().values),
                Ok(Err(status)) => Err(format!("control says: {}", status.message())),
                Err(_elapsed) => Err("control gives no answer".to_owned()),
            }
        })
    })
}
