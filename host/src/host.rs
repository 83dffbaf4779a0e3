//! The host role of a node: receives placements through gossip, and reports instances the same way.

mod backups;
mod certificates;
mod denials;
mod disk_pressure;
mod node_plane;
mod placements;
mod probe;
mod retained_data;
mod shares;
mod streams;
mod sweep;
mod usage;

pub use probe::{ImageSupport, ProbeResult};

use crate::backups::Backups;
use crate::builds::Builds;
use crate::config::Config;
use crate::container::Containers;
use crate::disk::monitor::DiskMonitor;
use crate::disk::retention::Retention;
use crate::fleet::{self, Fleet, RemovalState};
use crate::instance::{
    HostContext, InstanceSnapshot, Location, Mesh, Report, Reporter, Reporting, Runtime, Storage,
};
use crate::logs::{self, Janitor, RetiredLogs};
use crate::metrics::HostMetrics;
use crate::moves::VolumeStreams;
use crate::network::{self, NetworkError};
use crate::ports::Ports;
use crate::program::{base_environment, open_to_all};
use crate::region::{self, Region};
use crate::runtime_class::RuntimeClass;
use crate::sandbox::Sandboxes;
use crate::sidecars::Sidecars;
use crate::streams::Streams;
use crate::volumes::generation::RollbackGuard;
use crate::volumes::{self, Volumes};
use crate::workload::Workloads;
use atoll_bundle_replica::Bundles;
use atoll_gossip::{Gossip, Scope};
use atoll_identity::Identity;
use atoll_model::{InstanceId, Kind, NodeName, RegionName, SiteName};
use atoll_process::files::private_dir;
use atoll_process::{Drain, ListenError, Metrics, Sockets};
use atoll_telemetry::Telemetry;
use atoll_wire::node::{LogLines, ReadLogs};
use atoll_wire::record::HostFeatures;
use atoll_wire::sidecar::Denied;
use futures_util::future::OptionFuture;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::{mpsc, watch};
use tokio_stream::Stream;
use tonic::transport::Channel;

/// Queue capacity for orders.
const ORDERS: usize = 256;

/// How long the removal of volumes waits for their instance to end.
const REMOVE_PATIENCE: Duration = Duration::from_secs(30);

/// What the node provides to its host role.
#[derive(Debug, Clone)]
pub struct Handles {
    pub name: NodeName,
    pub site: SiteName,
    pub region: RegionName,
    /// The availability zone within the region; empty: unknown.
    pub zone: String,
    /// The node's data folder. The host keeps `instances/`, `workloads/`, `bundles/` and `run/` in it.
    pub data_dir: PathBuf,
    /// The node's identity; the roots it trusts are also given to sidecars.
    pub identity: Identity,
    /// Delivers placements, and carries the reports about instances.
    pub gossip: Gossip,
    /// The registry for the host's metrics.
    pub metrics: Metrics,
    /// Keeps the shared port open during a hot restart.
    pub sockets: Sockets,
    /// Takes the sidecars' spans and counts, and the instances' output.
    pub telemetry: Telemetry,
    /// The connection to control's node plane, for workload certificates and bundles.
    pub node_plane: Channel,
    /// Whether an operator has removed the node.
    pub removal: watch::Receiver<RemovalState>,
    /// The program `atoll`: it starts what runs in sandboxes and containers, and the commands of `atoll exec`.
    pub launcher: PathBuf,
    /// The command that starts a sidecar, such as `["/path/atoll", "sidecar"]`; `--socket PATH --instance ID` is added.
    pub sidecar_command: Vec<String>,
    /// A program that runs [`atoll_process::relay`], for the output of programs, and
    /// [`atoll_process::network::launcher`].
    pub relay_program: PathBuf,
}

/// Why the host can't start.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// A folder could not be created, or its permissions not be restricted.
    #[error("the host cannot use the folder {}", path.display())]
    Folder {
        /// The folder's path.
        path: PathBuf,
        /// The system's error.
        #[source]
        source: io::Error,
    },
    /// The socket for sidecars could not be opened.
    #[error("the host cannot listen for sidecars below {}", data_dir.display())]
    Socket {
        /// The node's data folder.
        data_dir: PathBuf,
        /// The system's error.
        #[source]
        source: io::Error,
    },
    /// The shared port could not be opened.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// Programs can't be separated as the configuration demands.
    #[error("the host cannot prepare sandboxes")]
    Sandbox(#[source] io::Error),
    /// Instances can't be isolated as the configuration demands.
    #[error("the host cannot give instances their own networks")]
    Network(#[from] NetworkError),
    /// The thread that limits output files could not be started.
    #[error("the host cannot start a thread")]
    Thread(#[source] io::Error),
    /// [`Handles::sidecar_command`] is empty.
    #[error("no command for sidecars is given")]
    NoSidecar,
}

/// The host role. [`Host::bind`] starts it.
#[derive(Debug)]
pub struct Host;

impl Host {
    /// Checks what the configuration asks of the machine, as [`Self::bind`] does, and changes nothing.
    ///
    /// # Errors
    /// Why the role could not start.
    pub fn check(config: &Config, data_dir: &Path) -> Result<(), BindError> {
        network::check(config)?;
        Sandboxes::check(config, data_dir).map_err(BindError::Sandbox)
    }

    /// Creates the folders and the sidecars' socket. Starts or adopts nothing before [`BoundHost::run`].
    pub fn bind(config: Config, handles: Handles) -> Result<BoundHost, BindError> {
        if handles.sidecar_command.is_empty() {
            return Err(BindError::NoSidecar);
        }
        let network = network::NetworkSupport::detect(&config, &handles.relay_program)?;
        let workloads = handles.data_dir.join("workloads");
        for path in [&crate::state::instances_dir(&handles.data_dir), &workloads] {
            private_dir(path).map_err(|source| BindError::Folder { path: path.clone(), source })?;
        }
        let metrics = HostMetrics::new(&handles.metrics);
        let denied = watch::Sender::new(Vec::new());
        let (sidecars, listener) = Sidecars::bind(&handles.data_dir, metrics.clone())
            .map_err(|source| BindError::Socket { data_dir: handles.data_dir.clone(), source })?;
        let listen = |address| {
            let listener = handles.sockets.listen(address).and_then(TcpListener::from_std);
            listener.map_err(|cause| ListenError::new("`host.shared_port`", address, cause))
        };
        let shared_listener = config.shared_listen().map(listen).transpose()?;
        let fetch = atoll_bundle_replica::fetch_from(handles.node_plane.clone());
        let bundles =
            Bundles::open(&handles.data_dir, "host", config.bundles_keep_free_bytes, fetch, &handles.metrics)
                .map_err(|source| BindError::Folder { path: handles.data_dir.join("bundles"), source })?;
        let clock = handles.identity.clock().clone();
        let ask_secrets = node_plane::ask_secrets(handles.node_plane.clone());
        let fetch_latest_backup = node_plane::fetch_latest_backup(handles.node_plane.clone());
        let streams = Streams::new(handles.node_plane.clone(), handles.launcher.clone(), metrics.clone());
        let backups = Backups::new(handles.node_plane.clone(), config.volume_bytes_max);
        let builds = Builds::new(&config, &handles.data_dir, handles.node_plane.clone(), &handles.metrics);
        let issue = node_plane::issue(handles.node_plane, handles.identity);
        let volumes = Arc::new(Volumes::new(&handles.data_dir).with_images(config.hard_disk_limits));
        let volume_streams =
            VolumeStreams::new(Arc::clone(&volumes), config.bundles_keep_free_bytes, metrics.clone());
        let retired_logs =
            RetiredLogs::new(&handles.data_dir, config.retired_log_bytes_max, &handles.metrics);
        let containers = Arc::new(Containers::new(&config, &handles.data_dir));
        let sandboxes =
            Sandboxes::open(&config, &handles.data_dir, &handles.launcher).map_err(BindError::Sandbox)?;
        let sandboxes = Arc::new(sandboxes);
        let mut base_environment = base_environment();
        if sandboxes.is_on {
            // Programs have users of their own, to whom the folders of the host's user are closed.
            base_environment.entry("PATH".to_owned()).and_modify(|path| *path = open_to_all(path));
        }
        let context = HostContext {
            config,
            location: Location { region: handles.region.clone(), site: handles.site, zone: handles.zone },
            runtime: Runtime {
                base_environment,
                launcher: handles.launcher,
                network: network.clone(),
                helper_program: handles.relay_program.clone(),
                ports: Ports::default(),
                containers: Arc::clone(&containers),
                sandboxes: Arc::clone(&sandboxes),
            },
            storage: Storage {
                retention: Retention::new(&handles.data_dir, &handles.metrics),
                data_dir: handles.data_dir,
                bundles: Arc::new(bundles),
                builds: Arc::new(builds),
                volumes: Arc::clone(&volumes),
                volume_streams: volume_streams.clone(),
                disk: Arc::default(),
                rollback_guard: RollbackGuard::new(Arc::clone(&volumes), fetch_latest_backup),
                ask_secrets,
            },
            mesh: Mesh {
                sidecar_command: handles.sidecar_command,
                sidecars,
                workloads: Arc::new(Workloads::new(workloads, issue, metrics.clone(), clock)),
                denied: denied.subscribe(),
                neighbourhood: Arc::<Region>::default(),
            },
            reporting: Reporting {
                reporter: reporter(
                    handles.gossip.clone(),
                    handles.name.clone(),
                    Scope::Region(handles.region),
                ),
                board: Arc::default(),
                ended_programs: Default::default(),
                telemetry: handles.telemetry,
                retired_logs: retired_logs.clone(),
                janitor: Janitor::start(metrics.clone(), Some(handles.relay_program))
                    .map_err(BindError::Thread)?,
                metrics,
            },
        };
        let (board, socket) = (Arc::clone(&context.reporting.board), context.mesh.sidecars.path().to_owned());
        let workloads = Arc::clone(&context.mesh.workloads);
        let view = HostView {
            metrics: context.reporting.metrics.clone(),
            disk: Arc::clone(&context.storage.disk),
            retention: context.storage.retention.clone(),
            board,
            retired_logs,
            socket,
            volumes,
            volume_streams,
            streams,
            backups,
            sandboxes,
            network,
            workloads,
            containers,
            image_support: watch::Sender::new(probe::before_probe(&context)),
        };
        Ok(BoundHost {
            context: Arc::new(context),
            name: handles.name,
            gossip: handles.gossip,
            listener,
            shared_listener,
            view,
            denied,
            removal: handles.removal,
        })
    }
}

/// A host that is ready to run.
pub struct BoundHost {
    context: Arc<HostContext>,
    name: NodeName,
    gossip: Gossip,
    listener: UnixListener,
    shared_listener: Option<TcpListener>,
    view: HostView,
    denied: watch::Sender<Vec<Denied>>,
    removal: watch::Receiver<RemovalState>,
}

impl fmt::Debug for BoundHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bound").field("name", &self.name).finish_non_exhaustive()
    }
}

impl BoundHost {
    /// A handle to the host's state. It works before and during [`Self::run`].
    #[must_use]
    pub fn view(&self) -> HostView {
        self.view.clone()
    }

    /// Adopts the instances of an earlier run, then follows placements until the drain starts. After that, instances
    /// and sidecars keep running, unless `stop_instances_on_exit` is set and no other process runs the host next, so
    /// that `leaving` has started: then all of them end.
    ///
    /// # Errors
    /// The folder of instances can't be read.
    pub async fn run(self, drain: Drain, leaving: Drain) -> io::Result<()> {
        if fleet::has_booted(&self.context.storage.data_dir)? {
            // The placements on the disk may be from before the node was removed.
            let mut removal = self.removal.clone();
            tokio::select! {
                _known = removal.wait_for(|state| *state != RemovalState::Unknown) => {}
                () = drain.draining() => return Ok(()),
            }
        }
        let subscribe =
            |kinds: &[Kind]| self.gossip.subscribe(kinds).in_region(&self.context.location.region);
        let mut subscription = subscribe(&[Kind::PLACEMENT, Kind::JOB]);
        let known = placements::known(&mut subscription, &self.name).await;
        let mut of_region = subscribe(&region::KINDS);
        let neighbourhood = Arc::clone(&self.context.mesh.neighbourhood);
        neighbourhood.begin(&mut of_region).await;
        let fleet = Fleet::open(Arc::clone(&self.context), known, self.removal)?;
        placements::withdraw_stale(&self.gossip, &self.name, &self.view);
        let (orders, inbox) = mpsc::channel(ORDERS);
        let sidecars = Arc::clone(&self.context.mesh.sidecars).serve(self.listener);
        let (routes, metrics) =
            (self.context.mesh.sidecars.routes.clone(), self.context.reporting.metrics.clone());
        let shared_port =
            OptionFuture::from(self.shared_listener.map(|listener| routes.serve(listener, metrics)));
        let denials = denials::follow(subscribe(&denials::KINDS), self.denied);
        let sweeping = sweep::run(Arc::clone(&self.context));
        let following = placements::follow(subscription, self.name, orders);
        let (stop_counting, stopped) = atoll_process::drain::channel();
        let serving = async {
            tokio::select! {
                () = fleet.run(inbox, drain, leaving) => {}
                () = sidecars => {}
                Some(()) = shared_port => {}
                () = following => {}
                () = denials => {}
                () = sweeping => {}
                () = Box::pin(disk_pressure::run(Arc::clone(&self.context))) => {}
                () = Box::pin(shares::run(Arc::clone(&self.context))) => {}
                () = Box::pin(probe::run(&self.context, &self.view.image_support)) => {}
                () = neighbourhood.keep(of_region) => {}
            }
            stop_counting.force();
        };
        tokio::join!(serving, crate::accounting::run(Arc::clone(&self.context), stopped));
        Ok(())
    }
}

fn reporter(gossip: Gossip, name: NodeName, scope: Scope) -> Reporter {
    Arc::new(move |report| match report {
        Report::Instance(kind, record) => {
            let key = format!("{name}/{}", record.instance);
            gossip.publish(kind, &scope, &key, &*record);
        }
        Report::Withdraw(kind, instance) => gossip.withdraw(kind, &scope, &format!("{name}/{instance}")),
    })
}

/// A view of the host's state. Clones are cheap and share it.
#[derive(Debug, Clone)]
pub struct HostView {
    metrics: HostMetrics,
    disk: Arc<DiskMonitor>,
    retention: Retention,
    board: Arc<Mutex<BTreeMap<InstanceId, InstanceSnapshot>>>,
    retired_logs: RetiredLogs,
    socket: PathBuf,
    volumes: Arc<Volumes>,
    volume_streams: VolumeStreams,
    streams: Streams,
    backups: Backups,
    sandboxes: Arc<Sandboxes>,
    network: network::NetworkSupport,
    workloads: Arc<Workloads>,
    containers: Arc<Containers>,
    image_support: watch::Sender<ImageSupport>,
}

impl HostView {
    /// The results of the host's latest probe.
    #[must_use]
    pub fn image_support(&self) -> ImageSupport {
        self.image_support.borrow().clone()
    }

    /// Checks that the container engine answers now. If not, the host stops announcing it, and probes it again.
    pub async fn check_engine(&self) -> Result<(), String> {
        probe::check_engine(&self.containers, &self.image_support).await
    }

    /// Removes an instance's volumes, with their data. The error says why that can't be.
    ///
    /// # Errors
    /// An instance uses them, or a file can't be removed.
    pub fn remove_volumes(&self, set: &str) -> Result<(), String> {
        let id = volumes::id(set)?;
        self.volumes.remove(&id, REMOVE_PATIENCE)
    }

    /// The services that take most of the data folder's disk, with their bytes.
    #[must_use]
    pub fn disk_users(&self) -> Vec<(String, u64)> {
        self.disk.users()
    }

    /// Whether instances get networks of their own.
    #[must_use]
    pub fn network(&self) -> atoll_wire::node::HostNetwork {
        self.network.report()
    }

    /// The features that the host announces to control's scheduler.
    #[must_use]
    pub fn features(&self, runs_builds: bool) -> HostFeatures {
        let images = self.image_support();
        let program_vms = self.sandboxes.offers_vms && self.network.isolates(true);
        let may_have_engine = matches!(images.containers, ProbeResult::Passed | ProbeResult::Pending);
        HostFeatures {
            container_engine: images.containers == ProbeResult::Passed,
            volume_moves: true,
            builds: runs_builds,
            image_builds: images.builds == ProbeResult::Passed,
            probes_builder: images.builds == ProbeResult::Pending,
            probes_engine: images.containers == ProbeResult::Pending,
            program_vms,
            image_vms: program_vms && may_have_engine && !images.shares_user_ids,
            lacks_limits: self.sandboxes.lacks_limits,
            forces_vms: self.sandboxes.default_class() == RuntimeClass::MicroVm,
        }
    }

    /// Whether programs without a container get a sandbox.
    #[must_use]
    pub fn has_sandboxes(&self) -> bool {
        self.sandboxes.is_on
    }

    /// The host's state as JSON, for `/state`.
    #[must_use]
    pub fn state(&self) -> Value {
        let board = self.board.lock().unwrap_or_else(PoisonError::into_inner);
        let instances: Vec<Value> = board.values().map(shown).collect();
        let isolation = self.sandboxes.default_class().name();
        json!({ "isolation": isolation, "sidecar_socket": self.socket, "images": self.image_support(), "instances": instances })
    }

    /// Streams the requested lines of an instance's output. With `follow`, new lines follow until the instance is
    /// removed or the stream dropped. The stream ends after an error. Returns `None` if this host does not have
    /// the output.
    #[must_use]
    pub fn read_logs(
        &self,
        question: ReadLogs,
    ) -> Option<impl Stream<Item = io::Result<LogLines>> + Send + Unpin + use<>> {
        let instance: InstanceId = question.instance.parse().ok()?;
        let board = self.board.lock().unwrap_or_else(PoisonError::into_inner);
        let running = board.get(&instance).map(|shown| Arc::clone(&shown.log));
        drop(board);
        Some(logs::read(&running.or_else(|| self.retired_logs.open(&instance))?, question))
    }

    pub(crate) fn knows(&self, instance: &str) -> bool {
        let board = self.board.lock().unwrap_or_else(PoisonError::into_inner);
        board.keys().any(|known| known.as_str() == instance)
    }
}

fn shown(shown: &InstanceSnapshot) -> Value {
    json!({
        "instance": shown.saved.instance,
        "cluster": shown.saved.cluster.to_string(),
        "revision": shown.saved.revision,
        "run": shown.saved.spec.run,
        "working_dir": shown.saved.spec.working_dir,
        "bundle": shown.saved.spec.bundle.as_ref().map(|bundle| &bundle.digest),
        "network": if shown.saved.is_isolated { "isolated" } else { "shared" },
        "log": shown.log.path(),
        "requests": shown.sidecar.borrow().requests,
        "now": shown.view,
    })
}
