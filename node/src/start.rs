//! Starts a node from its configuration: identity, gossip, roles, admin interface.

use crate::NodeArgs;
use crate::address_change;
use crate::admin::admin;
use crate::anycast;
use crate::attach;
use crate::certificates::{self, Certificates};
use crate::clone_guard;
use crate::config::{NodeConfig, PublicAddress};
use crate::context::{DataPath, NodeContext, RestartRequests};
use crate::denials;
use crate::drains;
use crate::facts;
use crate::health::HealthReader;
use crate::identity::{self, Membership};
use crate::ports::{Ports, Transport};
use crate::reload::{self, LiveConfig};
use crate::renewal::{self, Issuer, Renewal};
use crate::roles::{self, Launch, RunningRoles};
use anyhow::Context;
use atoll_gossip::{Gossip, Scope};
use atoll_identity::{Identity, RecordIdentity, TrustDomain};
use atoll_mesh_ca::{Lifetimes, MeshCa};
use atoll_model::Role;
use atoll_process::clock::unix_ms;
use atoll_process::drain::{self, Drain, DrainTrigger};
use atoll_process::signals::Hangups;
use atoll_process::{ListenError, Metrics, Sockets, Tasks, address};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tonic::transport::Channel;
use tracing::info;

pub(crate) struct StartedNode {
    pub live: LiveConfig,
    /// Announces that the node is about to drain.
    pub leaving: DrainTrigger,
    /// Ends everything but the data path.
    pub trigger: DrainTrigger,
    /// Ends the data path.
    pub data_path: Arc<DrainTrigger>,
    pub running: RunningRoles,
    pub tasks: Tasks,
    pub data_path_tasks: Tasks,
    pub gossip: Gossip,
    pub restart: RestartRequests,
    /// How the edge announces the addresses that it shares with others.
    pub anycast: watch::Receiver<Vec<atoll_anycast::State>>,
    /// Whether no earlier process of the node accepts connections. Until then the node is not ready.
    pub alone: Arc<AtomicBool>,
    /// Whether every role is ready.
    pub is_ready: Box<dyn Fn() -> bool + Send + Sync>,
}

/// Starts all parts, each after those that it depends on. `replaces`: an earlier process of the node still serves.
pub(crate) async fn start(
    args: NodeArgs,
    config: NodeConfig,
    hangups: Hangups,
    sockets: Sockets,
    replaces: bool,
) -> anyhow::Result<StartedNode> {
    let (trigger, drain) = drain::channel();
    let (data_path_trigger, data_path_drain) = drain::channel();
    let data_path_trigger = Arc::new(data_path_trigger);
    let (leaving_trigger, leaving) = drain::channel();
    if let Some((public, local)) =
        config.public_ip.filter(|ip| !atoll_process::network::is_local(*ip)).zip(config.local_ip())
    {
        address::set_translation(public, local);
    }
    let mut ports = Ports::load(&config.data_dir, sockets.clone());
    let ca = if config.roles.has(Role::Control) { Some(open_ca(&config).await?) } else { None };
    let data_path = DataPath { drain: data_path_drain, tasks: Tasks::new(Handle::current()) };
    let (context, record) =
        join(config, ca.as_deref(), &mut ports, drain.clone(), data_path, sockets.clone(), replaces).await?;
    let NodeContext { config, gossip, tasks, .. } = &context;
    if replaces {
        // The node serves all the time, so others must not miss it.
        gossip.connect();
    }

    tasks.spawn_vital("denials", denials::follow(gossip.clone(), context.identity.clone(), drain.clone()));
    let (drain_requested, following) = drains::follow(gossip, config, drain.clone());
    tasks.spawn_vital("drain requests", following);

    let launch = roles::bind_all(&context, ca.clone(), replaces).await?;
    let roles = launch.roles.clone();
    let admin_listener = listen_admin(config, &ports, &sockets)?;
    let admin_address = admin_listener.local_addr()?;
    // For the next start, if the system chose them.
    ports.remember("gossip", gossip.local_addr());
    ports.remember("admin", admin_address);

    let live = LiveConfig::new(config.clone());
    let reload = reload::run(args.config, live.clone(), hangups, context.metrics.clone(), drain.clone());
    tasks.spawn_vital("reload", reload);
    let renewal = spawn_renewal(&context, ca, record, &launch.node_plane);
    let stops = anycast::Phases {
        data_path: Arc::clone(&data_path_trigger),
        leaving: leaving.clone(),
        drain_requested: drain_requested.clone(),
    };
    let anycast = anycast::start(&context, &roles, stops);
    let phases = facts::Phases {
        leaving: leaving.clone(),
        drain_requested: drain_requested.clone(),
        drain: drain.clone(),
        anycast: anycast.clone(),
    };
    let (known, identity) = (gossip.clone(), context.identity.clone());
    let facts = facts::run(live.clone(), admin_address, known, identity, roles.clone(), phases);
    tasks.spawn_vital("facts", facts);
    spawn_attach(&context, renewal, &launch);
    if config.public_address == Some(PublicAddress::Auto) {
        tasks.spawn_vital(
            "address",
            address_change::follow(context.clone(), launch.control_addresses.clone()),
        );
    }
    let started = context.metrics.gauge("atoll_node_started_ms", "When this process started, ms since 1970");
    started.set(i64::try_from(unix_ms()).unwrap_or(i64::MAX));
    let alone = Arc::new(AtomicBool::new(false));
    let is_alone = Arc::clone(&alone);
    let mut admin = admin(&context, &roles, &leaving, drain_requested).ready_check("restart", move || {
        match is_alone.load(Ordering::Acquire) {
            true => Ok(()),
            false => Err("the node's earlier process still accepts connections".to_owned()),
        }
    });
    if let Some(address) = config.admin.health_listen {
        let listener = sockets.listen(address).and_then(TcpListener::from_std);
        let listener = listener.map_err(|cause| ListenError::new("`admin.health_listen`", address, cause))?;
        admin = admin.health_on(listener);
    }
    let socket = config.data_dir.join("admin.sock");
    tasks.spawn_vital("admin", admin.serve(admin_listener, Some(socket), drain));
    let is_ready = Box::new(move || Role::ALL.into_iter().all(|role| roles.ready(role).is_ok()));
    // Only now, so that a node that fails at every start is taken for gone.
    gossip.connect();
    let running = launch.run(&leaving);
    // What is left belongs to addresses that are no longer configured.
    sockets.close_unused();
    info!(node = %config.name, "running");
    let NodeContext { gossip, tasks, data_path, restart, .. } = context;
    Ok(StartedNode {
        live,
        leaving: leaving_trigger,
        trigger,
        data_path: data_path_trigger,
        running,
        tasks,
        data_path_tasks: data_path.tasks,
        gossip,
        restart,
        anycast,
        alone,
        is_ready,
    })
}

/// Gets an identity, from the node's own CA or from control, and joins gossip with it.
async fn join(
    config: NodeConfig,
    ca: Option<&MeshCa>,
    ports: &mut Ports,
    drain: Drain,
    data_path: DataPath,
    sockets: Sockets,
    replaces: bool,
) -> anyhow::Result<(NodeContext, RecordIdentity)> {
    let metrics = Metrics::new();
    atoll_process::fair_share::register_metrics(&metrics);
    let Membership { identity, record } = match ca {
        Some(ca) => identity::from_own_ca(&config, ca)?,
        None => identity::from_control(&config).await?,
    };
    if !replaces {
        clone_guard::check(&config, &identity).await?;
    }
    let gossip = start_gossip(&config, ports, record.clone(), &identity, &metrics, &drain).await?;
    clone_guard::save_address(&config, gossip.advertised_addr());
    let tasks = Tasks::new(Handle::current());
    let (restart, removal) = (RestartRequests::default(), watch::Sender::default());
    Ok((
        NodeContext { config, identity, gossip, metrics, drain, tasks, data_path, sockets, restart, removal },
        record,
    ))
}

fn listen_admin(config: &NodeConfig, ports: &Ports, sockets: &Sockets) -> anyhow::Result<TcpListener> {
    let address = ports.prefer("admin", config.admin.listen, Transport::Tcp);
    Ok(sockets
        .listen(address)
        .and_then(TcpListener::from_std)
        .map_err(|cause| ListenError::new("`admin.listen`", address, cause))?)
}

/// Starts the renewal of the node's certificate.
fn spawn_renewal(
    context: &NodeContext,
    ca: Option<Arc<MeshCa>>,
    record: RecordIdentity,
    node_plane: &Channel,
) -> Arc<Renewal> {
    let NodeContext { config, identity, metrics, drain, tasks, .. } = context;
    let issuer = match ca {
        Some(ca) => Issuer::Own(ca),
        None => Issuer::Control(node_plane.clone()),
    };
    let counters = renewal::Counters {
        renewed: metrics.counter("atoll_node_certificate_renewals", "Renewals of the node's certificate"),
        failed: metrics.counter(
            "atoll_node_certificate_renewal_errors",
            "Failed renewals of the node's certificate; they are retried",
        ),
        unsaved: metrics.counter(
            "atoll_node_certificate_disk_errors",
            "Failures to save the node's certificate to disk; the node uses it anyway",
        ),
    };
    let (config, own, gossip) = (config.clone(), identity.clone(), context.gossip.clone());
    let renewal = Arc::new(Renewal { config, own, gossip, issuer, counters, record: record.into() });
    tasks.spawn_vital("renewal", Arc::clone(&renewal).run(drain.clone()));
    renewal
}

/// Starts the connection on which control asks.
fn spawn_attach(context: &NodeContext, renewal: Arc<Renewal>, launch: &Launch) {
    let NodeContext { drain, tasks, .. } = context;
    let failed = Arc::default();
    tasks.spawn_vital(
        "missed rotations",
        certificates::catch_up(Arc::clone(&renewal), Arc::clone(&failed), drain.clone()),
    );
    if context.config.roles.has(Role::Host) {
        let following =
            crate::removal::follow(context.clone(), launch.control_addresses.clone(), Arc::clone(&failed));
        tasks.spawn_vital("removal", following);
    }
    let roles = launch.roles.clone();
    let certificates =
        Arc::new(Certificates { renewal, control: launch.control_addresses.clone(), roles: roles.clone() });
    let health = Arc::new(HealthReader::new(&context.config, &roles));
    let answers = move || crate::answers::QuestionHandlers {
        health: Some(Arc::clone(&health)),
        certificates: Some(Arc::clone(&certificates)),
        ..crate::answers::of_roles(roles.edge(), roles.host(), roles.gateway().cloned())
    };
    tasks.spawn_vital("attach", attach::run(launch.node_plane.clone(), answers, failed, drain.clone()));
}

/// Opens a control node's CA. A new node gets that of the platform if it has a join token, and else makes one.
async fn open_ca(config: &NodeConfig) -> anyhow::Result<Arc<MeshCa>> {
    if identity::joins_as_control(config)? {
        identity::join(config, false).await?;
    }
    let trust_domain = TrustDomain::new(&config.ca.trust_domain)
        .with_context(|| format!("`ca.trust_domain` = {:?}", config.ca.trust_domain))?;
    let lifetimes = Lifetimes {
        node: Duration::from_secs(config.ca.node_certificate_s),
        workload: Duration::from_secs(config.ca.workload_certificate_s),
        ..Lifetimes::default()
    };
    Ok(Arc::new(atoll_control::open_ca(&config.data_dir, trust_domain, lifetimes, unix_ms())?))
}

async fn start_gossip(
    config: &NodeConfig,
    ports: &mut Ports,
    record: RecordIdentity,
    identity: &Identity,
    metrics: &Metrics,
    drain: &Drain,
) -> anyhow::Result<Gossip> {
    let listen = ports.prefer("gossip", config.gossip.listen, Transport::Udp);
    let dir = config.data_dir.join(identity::GOSSIP_FOLDER);
    let mut gossip = atoll_gossip::Config::new(config.name.clone(), scopes(config), listen, dir, record);
    gossip.advertise = config.gossip.advertise;
    gossip.defers_connect = true;
    gossip.seeds = config.gossip.seeds.clone();
    gossip.interval = Duration::from_millis(config.gossip.interval_ms.max(10));
    Ok(Gossip::start(gossip, identity.clone(), metrics, drain.clone()).await?)
}

/// Returns the gossip scopes that the node's roles may join. Control reads those of all regions.
fn scopes(config: &NodeConfig) -> Vec<Scope> {
    let mut regions = vec![config.region.clone()];
    if config.roles.has(Role::Control) {
        regions.extend(config.control.regions.iter().cloned());
    }
    regions.sort();
    regions.dedup();
    let all = std::iter::once(Scope::Global).chain(regions.into_iter().map(Scope::Region));
    all.filter(|scope| scope.admits(config.roles, Some(&config.region))).collect()
}
