//! Binds and runs the role.

use crate::config::Config;
use crate::inspect::Inspector;
use crate::state::cache::CacheState;
use crate::state::capacity::Capacity;
use crate::state::control_api::{ControlApi, NodePlaneDialer};
use crate::state::listeners::ListenerState;
use crate::state::observability::Observability;
use crate::state::site::Site;
use crate::tls::TlsState;

use crate::listen::ports::PortBinder;
use crate::listen::quic;
use crate::listen::worker::{self, Listeners};
use crate::observe::access_log::{AccessLog, Field};
use crate::protection::{self, Protections};
use crate::state::records::{self, RecordWatcher};
use crate::state::sites::SiteLoader;
use crate::state::views::Views;
use crate::state::{EdgeState, limit_usage};
use crate::tls::certificates::{CertificateWriter, Certificates, DesiredCertificates, Fetcher, SealedError};
use arc_swap::ArcSwap;
use atoll_cache::{Cache, pressure};
use atoll_gossip::{Gossip, Subscription};
use atoll_identity::Identity;
use atoll_model::{Hop, NodeName, RegionName, SiteName};
use atoll_process::clock::unix_ms;
use atoll_process::{Drain, ListenError, Metrics, Sockets, Tasks, memory};
use atoll_proxy::ProxyMetrics;
use atoll_proxy::forward::regions::{RegionSplits, TunnelFacts, TunnelStates};
use atoll_proxy::net::listen::{bind_udp, bind_workers};
use atoll_proxy::net::tcp_options::TcpOptions;
use atoll_proxy::net::workers::{self, until_forced};
use atoll_telemetry::Telemetry;
use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::unbounded_channel;
use tonic::transport::Channel;
use tracing::{info, warn};

/// What the node hands to the role.
#[derive(Debug, Clone)]
pub struct Handles {
    /// The node.
    pub name: NodeName,
    /// Its site.
    pub site: SiteName,
    /// Its region.
    pub region: RegionName,
    /// Where sealed certificates are kept.
    pub data_dir: PathBuf,
    /// The node's identity, for tunnels.
    pub identity: Identity,
    /// The source of records.
    pub gossip: Gossip,
    /// The node's metrics.
    pub metrics: Metrics,
    /// Takes spans, access logs and counts.
    pub telemetry: Telemetry,
    /// Says when to stop.
    pub drain: Drain,
    /// Says when another process takes over the node's folder: nothing may be written there from then on.
    pub released: Drain,
    /// Spawns on the control runtime.
    pub tasks: Tasks,
    /// The node plane over mutual TLS. It reconnects by itself.
    pub node_plane: Channel,
    /// Further connections to it, for clients of the API's public name.
    pub node_plane_dialer: NodePlaneDialer,
    /// Sockets that outlive a process of the node.
    pub sockets: Sockets,
    /// The first byte of the edge's QUIC connection ids, by which its site's other edges pass packets on.
    pub site_number: Option<u8>,
}

/// Why the role can't start.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// The address can't be listened on.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The access log can't be written.
    #[error("can't write the access log {path}")]
    AccessLog {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The certificates on disk can't be used.
    #[error(transparent)]
    Certificates(#[from] SealedError),
    /// The folder of static sites can't be used.
    #[error("can't use the folder `sites` in the data folder")]
    Sites(#[source] io::Error),
    /// A GeoIP database or the firewall's rules can't be used.
    #[error("{0}")]
    Protection(String),
    /// The TLS library can't be set up.
    #[error("can't set up TLS")]
    Tls(#[from] rustls::Error),
    /// The worker threads can't be started.
    #[error("can't start the workers")]
    Workers(#[source] io::Error),
}

/// How often the room for recent requests is divided anew.
const SWEEP_EVERY: Duration = Duration::from_secs(2);

/// The role edge.
#[derive(Debug)]
pub struct Edge;

/// An edge whose sockets are bound, and that serves nothing yet.
#[derive(Debug)]
pub struct BoundEdge {
    /// Where plain HTTP is served.
    pub http: Vec<SocketAddr>,
    /// Where HTTPS is served.
    pub https: Vec<SocketAddr>,
    /// The address that other edges use to reach this one, if it shares its cache.
    pub peers: Option<SocketAddr>,
    shared: Arc<EdgeState>,
    sockets: Vec<Listeners>,
    /// Sockets for HTTP/3, with their addresses.
    udp: Vec<(SocketAddr, UdpSocket)>,
    tasks: Tasks,
    records: Subscription,
    fetcher: Fetcher,
    keeper: CertificateWriter,
    sites: SiteLoader,
    cache_memory: CacheMemory,
    released: Drain,
    open: Sockets,
}

/// The cache's memory limits.
#[derive(Debug, Clone, Copy)]
struct CacheMemory {
    /// The cache's maximum, in bytes.
    bytes_max: u64,
    /// The memory limit of the process, in bytes; 0 to find it out.
    limit: u64,
}

impl Edge {
    /// Binds the listeners and loads what is kept on disk. Blocks on the disk for moments.
    ///
    /// # Errors
    /// Why the role can't start. Nothing is left behind.
    pub fn bind(config: Config, handles: Handles) -> Result<BoundEdge, BindError> {
        bind(config, handles)
    }

    /// Checks the files that the configuration names, as [`Self::bind`] does, and changes nothing.
    ///
    /// # Errors
    /// Why the role could not start.
    pub fn check(config: &Config) -> Result<(), BindError> {
        if let Some(path) = config.access_log.as_deref().filter(|path| *path != Path::new("-")) {
            let checked = atoll_process::files::check_writable_file(path);
            checked.map_err(|source| BindError::AccessLog { path: path.to_owned(), source })?;
        }
        Protections::check(config).map_err(BindError::Protection)
    }
}

fn bind(config: Config, handles: Handles) -> Result<BoundEdge, BindError> {
    let count = workers::count(config.workers);
    let mut sockets: Vec<Listeners> = (0..count).map(|_| Listeners::default()).collect();
    let http =
        listen(&handles.sockets, &config.http, &config.tcp, &mut sockets, |sockets| &mut sockets.http)?;
    let https =
        listen(&handles.sockets, &config.https, &config.tcp, &mut sockets, |sockets| &mut sockets.https)?;
    let udp: Vec<_> = if config.http3 {
        https.iter().filter_map(|address| bind_quic(&handles.sockets, address)).collect()
    } else {
        Vec::new()
    };
    let peers = config.peer_listen.as_slice();
    let peers = listen(&handles.sockets, peers, &config.tcp, &mut sockets, |sockets| &mut sockets.edges)?
        .first()
        .copied();
    let peers = peers.map(|bound| config.peer_advertise.unwrap_or(bound));
    let metrics = ProxyMetrics::register(&handles.metrics, "edge");
    let access_log = config
        .access_log
        .as_deref()
        .map(|path| open_log(path, config.logged_fields(), &metrics))
        .transpose()?;
    let (certificates, journal) = Certificates::load(&handles.data_dir)?;
    let protections = Protections::open(&config, handles.region.clone(), &handles.data_dir, &handles.metrics);
    let fetch = atoll_bundle_replica::fetch_from(handles.node_plane.clone());
    let sites = SiteLoader::open(&handles.data_dir, fetch, &handles.metrics).map_err(BindError::Sites)?;
    let shared = Arc::new(EdgeState {
        protections: Arc::new(protections.map_err(BindError::Protection)?),
        site: Site::new(&config, &handles.region, handles.site),
        listeners: ListenerState::new(&config, &https, !udp.is_empty(), handles.site_number),
        tls: TlsState::open(certificates.clone(), &handles.data_dir)?,
        capacity: Capacity::new(&config),
        observe: Observability::new(&config, count, access_log, handles.telemetry, &handles.metrics),
        cache: CacheState::new(&config, &handles.gossip, &handles.metrics),
        control_api: ControlApi::new(handles.node_plane_dialer, &handles.metrics),
        gossip: handles.gossip,
        views: Views::default(),
        apply_errors: ArcSwap::default(),
        tunnels: TunnelStates::new(count),
        tunnel_facts: TunnelFacts {
            hop: Hop::Edge,
            node: handles.name,
            region: handles.region,
            identity: handles.identity,
            wan: Arc::new(config.wan_delays()),
            metrics: metrics.clone(),
            shares: RegionSplits::default(),
            settings: config.tunnels.clone(),
        },
        metrics,
        drain: handles.drain,
    });
    let changed = shared.tls.changed_domains.clone();
    let records = shared.gossip.subscribe(&records::KINDS);
    let keeper = CertificateWriter { certificates: certificates.clone(), changed: changed.clone(), journal };
    let cache_memory = CacheMemory { bytes_max: config.cache_bytes_max, limit: config.memory_limit_bytes };
    let wanted = DesiredCertificates::default();
    let fetcher = Fetcher { wanted, loaded: certificates, changed, node_plane: handles.node_plane };
    Ok(BoundEdge {
        http,
        https,
        peers,
        shared,
        sockets,
        udp,
        tasks: handles.tasks,
        records,
        fetcher,
        keeper,
        sites,
        cache_memory,
        released: handles.released,
        open: handles.sockets,
    })
}

impl BoundEdge {
    /// Returns the handle that answers questions about the running edge.
    #[must_use]
    pub fn inspector(&self) -> Inspector {
        Inspector { shared: Arc::clone(&self.shared) }
    }

    /// Serves until the drain is over: every connection has finished, or the drain was forced.
    ///
    /// # Errors
    /// The workers can't be started.
    pub fn run(self) -> Pin<Box<dyn Future<Output = Result<(), BindError>> + Send>> {
        let wanted = self.fetcher.wanted.clone();
        let mut records = RecordWatcher::new(self.records, Arc::clone(&self.shared), wanted);
        records.catch_up();
        // At once, because the node soon closes the sockets of the process before that nobody has taken.
        let (mut sockets, mut workers) = (self.sockets, Vec::new());
        for worker in &mut sockets {
            // It has one entry for each port that is opened.
            let (sender, ports) = unbounded_channel();
            worker.ports = Some(ports);
            workers.push(sender);
        }
        let addresses = self.https.iter().map(SocketAddr::ip).collect();
        let mut ports = PortBinder::new(Arc::clone(&self.shared), addresses, self.open.clone(), workers);
        ports.update();
        let serving = ServingEdge {
            http: self.http,
            https: self.https,
            peers: self.peers,
            shared: self.shared,
            sockets,
            ports,
            udp: self.udp,
            tasks: self.tasks,
            records,
            fetcher: self.fetcher,
            keeper: self.keeper,
            sites: self.sites,
            cache_memory: self.cache_memory,
            released: self.released,
            open: self.open,
        };
        // Boxed here, so that the data path is compiled with this crate. The body of an `async fn` is compiled with its
        // caller, which is built for a quick start of the program.
        Box::pin(serving.serve())
    }
}

/// An edge that has read the records that it knows.
struct ServingEdge {
    http: Vec<SocketAddr>,
    https: Vec<SocketAddr>,
    peers: Option<SocketAddr>,
    shared: Arc<EdgeState>,
    sockets: Vec<Listeners>,
    ports: PortBinder,
    udp: Vec<(SocketAddr, UdpSocket)>,
    tasks: Tasks,
    records: RecordWatcher,
    fetcher: Fetcher,
    keeper: CertificateWriter,
    sites: SiteLoader,
    cache_memory: CacheMemory,
    released: Drain,
    open: Sockets,
}

impl ServingEdge {
    async fn serve(self) -> Result<(), BindError> {
        let Self {
            shared,
            mut sockets,
            ports,
            udp,
            tasks,
            records,
            fetcher,
            keeper,
            sites,
            http,
            https,
            peers,
            cache_memory,
            released,
            open,
        } = self;
        info!(
            ?http,
            ?https,
            ?peers,
            workers = sockets.len(),
            certificates = shared.tls.certificates.len(),
            "the edge serves"
        );
        let drain = shared.drain.clone();
        tasks.spawn("edge ports", until_forced(drain.clone(), ports.run()));
        tasks.spawn("edge records", until_forced(drain.clone(), records.run()));
        tasks.spawn("recent requests", until_forced(drain.clone(), sweep_recent(Arc::clone(&shared))));
        protection::maintain(&shared.protections, fetcher.node_plane.clone(), &tasks, &released);
        tasks.spawn(
            "edge rate limits",
            until_forced(released.clone(), limit_usage::share(Arc::clone(&shared))),
        );
        let (ticket_keys, node_plane) = (shared.tls.ticket_keys.clone(), fetcher.node_plane.clone());
        let follow = async move { ticket_keys.follow(node_plane).await };
        tasks.spawn("edge ticket keys", until_forced(released.clone(), follow));
        let modules = Arc::clone(&shared.protections.modules);
        tasks.spawn(
            "edge filter modules",
            until_forced(released.clone(), Arc::clone(&modules).run(sites.bundles())),
        );
        tasks.spawn(
            "edge sites",
            until_forced(released.clone(), sites.run(Arc::clone(&shared.views.sites), modules)),
        );
        tasks.spawn("edge certificates", until_forced(released.clone(), fetcher.run()));
        tasks.spawn("edge certificates on disk", until_forced(released, keeper.run()));
        if let Some(cache) = shared.cache.store.clone() {
            let keep = maintain_cache(Arc::clone(&shared), cache, cache_memory);
            tasks.spawn("cache memory", until_forced(drain.clone(), keep));
        }
        let (overload, shown) = (shared.capacity.overload.clone(), shared.metrics.overload.clone());
        let follow = async move { overload.follow(cache_memory.limit, shown).await };
        tasks.spawn("overload", until_forced(drain.clone(), follow));
        for (index, (address, socket)) in udp.into_iter().enumerate() {
            let mut listeners = quic::listeners(address, socket, open.clone(), sockets.len());
            // Different workers read the sockets of IPv4 and IPv6.
            listeners.rotate_right(index % sockets.len());
            sockets.iter_mut().zip(listeners).for_each(|(worker, listener)| worker.quic.push(listener));
        }
        let run =
            move |worker: workers::Worker, sockets| worker::run(Arc::clone(&shared), worker.index, sockets);
        let workers = workers::spawn_each(sockets, "edge", run).map_err(BindError::Workers)?;
        if !workers.drained(&drain).await {
            warn!("the edge's workers did not all end well");
        }
        Ok(())
    }
}

async fn sweep_recent(shared: Arc<EdgeState>) {
    loop {
        tokio::time::sleep(SWEEP_EVERY).await;
        shared.observe.recent_count.set(shared.observe.recent.sweep(unix_ms()) as i64);
    }
}

/// Adapts the cache to the available memory and updates its metrics; never returns. Once another process serves, the
/// memory is for that one's cache: this process may live on for long, for the sake of a few WebSockets.
async fn maintain_cache(shared: Arc<EdgeState>, cache: Arc<Cache>, memory: CacheMemory) {
    let index = &cache.index;
    let apply = |bytes| index.set_capacity(bytes);
    let adapt = async {
        tokio::select! {
            () = pressure::follow(memory.bytes_max, memory.limit, apply, || index.capacity_in_use()) => {}
            () = shared.drain.draining() => if shared.drain.has_successor() {
                apply(0);
                memory::return_freed().await;
            },
        }
    };
    tokio::join!(adapt, shared.cache.metrics.follow(&cache));
}

fn listen(
    open: &Sockets,
    addresses: &[SocketAddr],
    tcp: &BTreeMap<SocketAddr, TcpOptions>,
    workers: &mut [Listeners],
    place: impl Fn(&mut Listeners) -> &mut Vec<TcpListener>,
) -> Result<Vec<SocketAddr>, BindError> {
    let mut bound = Vec::new();
    for address in addresses {
        let bind = || {
            let (local, sockets) = bind_workers(open, *address, workers.len())?;
            Config::prepare(tcp, &sockets)?;
            Ok((local, sockets))
        };
        let (local, sockets) = bind().map_err(|cause| ListenError::new("the edge", *address, cause))?;
        for (worker, socket) in workers.iter_mut().zip(sockets) {
            place(worker).push(socket);
        }
        bound.push(local);
    }
    Ok(bound)
}

/// Binds the UDP port beside a TCP port. HTTP/3 is an offer: without it, clients use the earlier versions.
fn bind_quic(sockets: &Sockets, address: &SocketAddr) -> Option<(SocketAddr, UdpSocket)> {
    match bind_udp(sockets, *address) {
        Ok(socket) => Some((*address, socket)),
        Err(cause) => {
            let error = ListenError::new("HTTP/3 (UDP)", *address, cause);
            warn!(%error, "HTTP/3 is not served at this address");
            None
        }
    }
}

fn open_log(path: &Path, fields: Vec<Field>, metrics: &ProxyMetrics) -> Result<AccessLog, BindError> {
    let failed = |source| BindError::AccessLog { path: path.to_owned(), source };
    let log = if path == Path::new("-") {
        AccessLog::start(io::stdout(), fields, metrics.clone())
    } else {
        let file = std::fs::OpenOptions::new().create(true).append(true).open(path).map_err(failed)?;
        AccessLog::start(file, fields, metrics.clone())
    };
    log.map_err(failed)
}
