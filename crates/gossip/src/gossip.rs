//! The handle to a node's gossip.

use crate::authority::Rejection;
use crate::batch::BatchSigner;
use crate::conflicts::IdentityConflict;
use crate::core::{Core, DesiredChange, PublishError};
use crate::driver::{Driver, DriverStop, Findings};
use crate::gate::HoldReason;
use crate::hub::Subscription;
use crate::members::Members;
use crate::membership::{DetectorTiming, Dispute, Member};
use crate::persist::{Disk, LOST_SKIP, Writer};
use crate::protocol::{ProtocolConfig, Version};
use crate::quarantine::Quarantine;
use crate::records::Limits;
use crate::scope::{Entry, Scope};
use crate::stats::Stats;
use crate::sync_status::SyncStatus;
use crate::transport::{self, Transport};
use atoll_identity::{Identity, RecordIdentity, RecordSigner, SpiffeKind};
use atoll_model::{Kind, NodeName, Role, SiteName};
use atoll_process::ListenError;
use atoll_process::clock::unix_ms;
use atoll_process::drain::Drain;
use atoll_process::metrics::Metrics;
use atoll_process::tasks::Tasks;
use atoll_wire::Message;
use atoll_wire::record::RecordCertificate;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};

/// Queue capacity for the transport's events on their way to the driver.
const EVENTS_MAX: usize = 1024;
/// How long publications are collected into a batch.
pub(crate) const GATHER: Duration = Duration::from_millis(3);
/// How often old deletions are removed.
const COLLECT_EVERY: Duration = Duration::from_secs(60);
/// Maximum time for leaving the membership.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// The configuration of a node's gossip.
#[derive(Debug)]
pub struct Config {
    /// This node's name, as in its certificates.
    pub name: NodeName,
    /// The scopes in which the node takes part.
    pub scopes: Vec<Scope>,
    /// The UDP address to listen on; port 0 picks a free one.
    pub listen: SocketAddr,
    /// The address that peers are told; `None`: the listening address.
    pub advertise: Option<SocketAddr>,
    /// Addresses to try when no peers are known.
    pub seeds: Vec<SocketAddr>,
    /// The folder for records.
    pub data_dir: PathBuf,
    /// The node's record key and certificate, issued when it joined.
    pub record: RecordIdentity,
    /// Time between exchanges with a neighbor in each scope.
    pub interval: Duration,
    /// The timing with which lost members are detected.
    pub pace: DetectorTiming,
    /// Whether the node talks to no peer before [`Gossip::connect`]. A process that fails before then is never taken
    /// for alive, however often it is restarted.
    pub defers_connect: bool,
}

impl Config {
    /// Creates a configuration with the default interval (200 ms) and pace, and without seeds.
    #[must_use]
    pub fn new(
        name: NodeName,
        scopes: Vec<Scope>,
        listen: SocketAddr,
        data_dir: impl Into<PathBuf>,
        record: RecordIdentity,
    ) -> Self {
        Self {
            name,
            scopes,
            listen,
            advertise: None,
            seeds: Vec::new(),
            data_dir: data_dir.into(),
            record,
            interval: Duration::from_millis(200),
            pace: DetectorTiming::default(),
            defers_connect: false,
        }
    }
}

/// Why gossip could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The address can't be listened on.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The data folder could not be created, or a thread not be started.
    #[error("gossip can't use {}: {source}", path.display())]
    DataDir {
        /// The folder's path.
        path: PathBuf,
        /// The system's error.
        source: std::io::Error,
    },
    /// Peers could not connect to the advertised address, such as `0.0.0.0`.
    #[error("gossip would tell peers the address {0}, which they can't reach: advertise one that they can")]
    Advertised(SocketAddr),
    /// The TLS identity does not belong to this node.
    #[error("the certificate is not one of node {0}; join the node again")]
    Identity(NodeName),
    /// Peers would reject the record certificate.
    #[error("the record certificate can't be used: {0}; join the node again")]
    RecordCertificate(Rejection),
    /// The node's roles and region don't permit this scope.
    #[error("this node's roles and region do not admit it to the scope: {0}")]
    Scope(Scope),
}

/// The handle. Clones share one gossip, which runs until it is closed or its drain is forced.
#[derive(Clone, Debug)]
pub struct Gossip(Arc<Shared>);

struct Shared {
    core: Arc<Core>,
    address: SocketAddr,
    advertised: SocketAddr,
    members: watch::Receiver<Arc<Members>>,
    findings: watch::Receiver<Findings>,
    standing: Arc<SyncStatus>,
    quarantine: Arc<Quarantine>,
    transport: Arc<Transport>,
    stop: Arc<DriverStop>,
    may_connect: watch::Sender<bool>,
    driven: Mutex<Option<oneshot::Receiver<()>>>,
    writer: Mutex<Option<Writer>>,
    tasks: Tasks,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gossip")
            .field("core", &self.core)
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

impl Gossip {
    /// Loads the stored records, then opens the endpoint and looks for peers. Gossip's tasks run on the runtime that
    /// calls this.
    pub async fn start(
        config: Config,
        identity: Identity,
        metrics: &Metrics,
        drain: Drain,
    ) -> Result<Self, StartError> {
        let own = identity.own();
        let SpiffeKind::Node { site, node } = own.id.kind() else {
            return Err(StartError::Identity(config.name));
        };
        let region = own.region.clone().filter(|_| node == config.name);
        let Some(region) = region else { return Err(StartError::Identity(config.name)) };
        if let Some(scope) = config.scopes.iter().find(|scope| !scope.admits(own.roles, Some(&region))) {
            return Err(StartError::Scope(scope.clone()));
        }
        let stats = Arc::new(Stats::new(metrics));
        let (core, writer, generation) =
            load(&config.data_dir, &config.name, config.scopes, config.record, &identity, stats).await?;
        let listen_error = |cause| ListenError::new("gossip (UDP)", config.listen, cause);
        let endpoint = transport::bind(&identity, config.listen).map_err(listen_error)?;
        let address = endpoint.local_addr().map_err(listen_error)?;
        let advertised = config.advertise.unwrap_or(address);
        if advertised.ip().is_unspecified() || advertised.port() == 0 {
            return Err(StartError::Advertised(advertised));
        }
        let member =
            Member { name: config.name, address: advertised, generation, site, region, roles: own.roles };
        let sender = atoll_wire::gossip::Member {
            name: member.name.as_str().to_owned(),
            address: advertised.to_string(),
            generation,
            // Set when a message is sent.
            now_ms: 0,
            protocol: Version::Two as u32,
        };
        let quarantine = Quarantine::open(&config.data_dir)
            .map_err(|source| StartError::DataDir { path: config.data_dir, source })?;
        let tasks = Tasks::new(Handle::current());
        let (events, inbox) = mpsc::channel(EVENTS_MAX);
        let transport = Transport::new(
            endpoint,
            identity,
            Arc::clone(&core),
            tasks.clone(),
            drain.clone(),
            events,
            sender,
        );
        let (members_in, members) = watch::channel(Arc::new(Members::default()));
        let (findings_in, findings) = watch::channel(Findings::default());
        let plan =
            ProtocolConfig { own: member, seeds: config.seeds, interval: config.interval, pace: config.pace };
        // A control node publishes desired state itself, so nobody has to tell it.
        let knew = own.roles.has(Role::Control) || core.desired_version(&Scope::Global) != (0, 0);
        let standing = Arc::new(SyncStatus::new(knew, own.roles));
        let driver =
            Driver::new(Arc::clone(&transport), plan, members_in, findings_in, Arc::clone(&standing));
        let stop = Arc::new(DriverStop::default());
        let may_connect = watch::Sender::new(!config.defers_connect);
        tasks.spawn_vital(
            "gossip accept",
            once_allowed(may_connect.subscribe(), Arc::clone(&transport).accept()),
        );
        let (over, driven) = oneshot::channel();
        let driving =
            once_allowed(may_connect.subscribe(), driver.run(inbox, drain.clone(), Arc::clone(&stop)));
        tasks.spawn_vital("gossip driver", async move {
            driving.await;
            // This fails only if nobody waits for the driver any more.
            let _closed = over.send(()).is_err();
        });
        tasks.spawn_vital("gossip sign", sign(Arc::clone(&core), drain.clone()));
        tasks.spawn_vital("gossip collect", collect(Arc::clone(&core), drain.clone()));
        let staging =
            crate::staging::run(Arc::clone(&core), Arc::clone(&quarantine), members.clone(), drain.clone());
        tasks.spawn_vital("gossip staging", staging);
        let gossip = Self(Arc::new(Shared {
            core,
            address,
            advertised,
            members,
            findings,
            standing,
            quarantine,
            transport,
            stop,
            may_connect,
            driven: Mutex::new(Some(driven)),
            writer: Mutex::new(Some(writer)),
            tasks: tasks.clone(),
        }));
        let at_end = gossip.clone();
        tasks.spawn("gossip end", async move {
            drain.forced().await;
            at_end.close().await;
        });
        Ok(gossip)
    }

    /// Starts to talk to peers, if [`Config::defers_connect`] has put that off.
    pub fn connect(&self) {
        self.0.may_connect.send_replace(true);
    }

    /// Says whether other sites may wait for this node to try changes. They must not while its edge or gateway is down.
    pub fn set_tries_changes(&self, tries: bool) {
        self.0.core.tries_changes.store(tries, Ordering::Relaxed);
        self.0.core.review.notify_one();
    }

    /// The UDP address where it listens.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.0.address
    }

    /// The address that peers are told.
    #[must_use]
    pub fn advertised_addr(&self) -> SocketAddr {
        self.0.advertised
    }

    /// Nodes whose identity is used by two processes, as far as this node has noticed.
    #[must_use]
    pub fn identity_conflicts(&self) -> Vec<IdentityConflict> {
        self.0.findings.borrow().conflicts.clone()
    }

    /// Nodes that accuse members which others reach, each with one of these.
    #[must_use]
    pub fn disputes(&self) -> Vec<Dispute> {
        self.0.findings.borrow().disputes.clone()
    }

    /// Publishes a record of this node, which stays until it is replaced or withdrawn. Returns at once; the record is
    /// signed within milliseconds. Publishing the same body again creates no new version. Records that can't be
    /// published (too long, too many, or not this node's to write) are logged and counted.
    pub fn publish(&self, kind: Kind, scope: &Scope, key: &str, body: &impl Message) {
        self.0.core.publish(kind, scope, key, body.encode_to_vec().into());
    }

    /// Withdraws a record of this node, even if an earlier run published it.
    pub fn withdraw(&self, kind: Kind, scope: &Scope, key: &str) {
        self.0.core.withdraw(kind, scope, key);
    }

    /// Publishes desired state, on a node with the role control. Changes must come in the order of the store's
    /// revisions, with all changes of a revision in one call. Records that were published already are skipped, so
    /// everything can be published again after a restart. The first call with a higher epoch replaces all records of
    /// earlier epochs in the scopes that it contains, so it must hold all records of these scopes.
    pub async fn publish_desired(&self, epoch: u64, changes: Vec<DesiredChange>) -> Result<(), PublishError> {
        let core = Arc::clone(&self.0.core);
        let published = tokio::task::spawn_blocking(move || core.publish_desired(epoch, changes, unix_ms()));
        match published.await {
            Ok(result) => result,
            Err(panicked) => std::panic::resume_unwind(panicked.into_panic()),
        }
    }

    /// Signs with another record certificate of the same node and epoch from now on, and signs the node's own records
    /// again. Desired state is signed again by publishing it under a new epoch.
    pub fn renew_record_identity(&self, record: RecordIdentity) -> Result<(), Rejection> {
        self.0.core.renew(record.into())
    }

    /// The certificates by which the held records are signed. Reads all records.
    #[must_use]
    pub fn record_chains(&self) -> Vec<(Arc<RecordSigner>, Arc<RecordCertificate>)> {
        self.0.core.signers_in_use().into_iter().map(|known| (known.signer, known.certificate)).collect()
    }

    /// Verifies all known record certificates again, after a root has lost its trust. Those that fail sign nothing new,
    /// and the records of their nodes are dropped. Blocks for a signature check or two per node.
    pub fn recheck_signers(&self) {
        self.0.core.recheck_signers();
    }

    /// The live entries of a kind, sorted by scope and key.
    #[must_use]
    pub fn entries(&self, kind: Kind) -> Vec<Arc<Entry>> {
        self.0.core.entries(kind)
    }

    /// Finds a live entry. If several owners use the key (as for summaries), returns one of them.
    #[must_use]
    pub fn get(&self, kind: Kind, scope: &Scope, key: &str) -> Option<Arc<Entry>> {
        self.0.core.find(kind, scope, key)
    }

    /// Subscribes to some kinds. Delivers the existing entries first, then changes. A slow subscriber delays nobody
    /// else.
    #[must_use]
    pub fn subscribe(&self, kinds: &[Kind]) -> Subscription {
        let mut subscription = self.0.core.subscribe(kinds);
        subscription.applier = self.0.quarantine.applier();
        subscription
    }

    /// The number of live entries of a kind.
    #[must_use]
    pub fn count(&self, kind: Kind) -> usize {
        self.0.core.state().shown(kind).count()
    }

    /// The live entries of a kind as they were published, whether or not this node's readers see them yet.
    #[must_use]
    pub fn published(&self, kind: Kind) -> Vec<Arc<Entry>> {
        let records: Vec<_> = self.0.core.state().store.live(kind).cloned().collect();
        records.iter().map(|record| record.entry()).collect()
    }

    /// The records (`kind/key`) that appliers have failed on or set aside, each with the reason.
    #[must_use]
    pub fn apply_errors(&self) -> Vec<(String, String)> {
        let failures = self.0.quarantine.failures(&Kind::KNOWN).into_iter();
        failures.map(|one| (format!("{}/{}", Kind(one.kind).name(), one.key), one.error)).collect()
    }

    /// Why readers don't see the newest change of a record of the global scope, if they don't.
    #[must_use]
    pub fn hold_on(&self, kind: Kind, key: &str) -> Option<HoldReason> {
        self.0
            .core
            .state()
            .gate
            .withheld
            .get(&(kind, Scope::Global, key.into()))
            .map(|held| held.hold.clone())
    }

    /// The number of removals that wait for a confirmation at this node.
    #[must_use]
    pub fn held_removals(&self) -> usize {
        self.0.core.state().gate.withheld.values().filter(|held| held.hold == HoldReason::Removal).count()
    }

    /// The site whose nodes with this role try changes first; `None` if changes are not staged, or no such node is alive.
    #[must_use]
    pub fn first_site(&self, role: Role) -> Option<SiteName> {
        let members = Arc::clone(&self.0.members.borrow());
        self.0.core.state().gate.trials.first_site(&members, role)
    }

    /// The revision up to which readers were given the scope's desired state: that of [`Self::desired_version`], unless
    /// a change waits for its trial.
    #[must_use]
    pub fn applied_version(&self, scope: &Scope) -> u64 {
        let held = self.desired_version(scope);
        let waits_after = self.0.core.state().gate.waits_after().filter(|_| *scope == Scope::Global);
        waits_after.map_or(held, |position| position.min(held)).1
    }

    /// Follows the live members, by scope.
    #[must_use]
    pub fn members(&self) -> watch::Receiver<Arc<Members>> {
        self.0.members.clone()
    }

    /// Whether this node was cut off or suspended, is back, and still has to catch up. False while it is cut off, since
    /// nobody could update it then. The value stays current for as long as gossip runs.
    #[must_use]
    pub fn behind(&self) -> Arc<AtomicBool> {
        self.0.standing.behind()
    }

    /// Whether this node can rely on its records. That is so if it had desired state on disk, is a control node, or has
    /// completed an exchange since its start. Before that, a missing record may just not have arrived.
    #[must_use]
    pub fn is_informed(&self) -> bool {
        self.0.standing.is_informed()
    }

    /// The desired state that this node holds in the scope, as the store's (epoch, revision): everything up to there
    /// has arrived. (0, 0) if there is none. The revision is 0 while a node whose disk has lost records receives
    /// everything again; its other records stay visible meanwhile.
    #[must_use]
    pub fn desired_version(&self, scope: &Scope) -> (u64, u64) {
        self.0.core.desired_version(scope)
    }

    /// The scopes in which this node takes part.
    #[must_use]
    pub fn scopes(&self) -> Arc<[Scope]> {
        self.0.core.scopes()
    }

    /// Takes part in the scope of one more region, until the process ends. Only control nodes are admitted to those of
    /// other regions.
    pub fn join_region(&self, region: atoll_model::RegionName) {
        self.0.core.join(Scope::Region(region));
    }

    /// Waits until a part of gossip ends, and returns its name. Before [`Self::close`] and outside of a drain, this
    /// means a panic. The node should then exit, because its users would rely on outdated records. Cancel-safe.
    pub async fn broken(&self) -> &'static str {
        self.0.tasks.vital_end().await
    }

    /// Closes as [`Self::close`] does, but stays a member: another process runs the node next.
    pub async fn close_for_successor(&self) {
        self.0.stop.stays_member.store(true, Ordering::Relaxed);
        self.close().await;
    }

    /// Signs and announces waiting records, leaves the membership, writes the rest to disk, and closes the endpoint.
    /// Subscriptions end. Can be called more than once.
    pub async fn close(&self) {
        let shared = &self.0;
        while shared.core.flush(unix_ms()) {}
        shared.stop.now.notify_one();
        // So that the tasks that still wait for it see the end.
        self.connect();
        let driven = shared.driven.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(driven) = driven {
            let _gave_up = tokio::time::timeout(CLOSE_TIMEOUT, driven).await;
        }
        shared.transport.close().await;
        shared.core.close();
        let writer = shared.writer.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(mut writer) = writer {
            shared.quarantine.close();
            let _ended = tokio::task::spawn_blocking(move || writer.finish()).await;
        }
    }
}

/// Prepares everything that needs no network. Runs on a blocking thread, since it reads and verifies all records.
async fn load(
    dir: &std::path::Path,
    name: &NodeName,
    scopes: Vec<Scope>,
    record: RecordIdentity,
    identity: &Identity,
    stats: Arc<Stats>,
) -> Result<(Arc<Core>, Writer, u64), StartError> {
    let (path, name, check) = (dir.to_owned(), name.clone(), Box::new(identity.clone()));
    let in_dir = dir.to_owned();
    let loaded = tokio::task::spawn_blocking(move || {
        let failed = |source| StartError::DataDir { path: path.clone(), source };
        atoll_process::files::private_dir(&path).map_err(failed)?;
        let now = unix_ms();
        let (mut disk, kept) = Disk::open(&path, Arc::clone(&stats), now);
        let next = disk.counters().next_version();
        let generation = disk.counters().generation();
        let signer = BatchSigner::from(record);
        let core = Core::new(name, scopes, signer, check, stats, Limits::default(), next.unwrap_or(1))
            .map_err(StartError::RecordCertificate)?;
        let held = core.restore(kept, |each| disk.read_records(each), now);
        if next.is_none() && held > 0 {
            core.skip_versions_to(core.last_version() + LOST_SKIP);
        }
        disk.reserve(&core);
        tracing::info!(records = held, "read the records that were kept on disk");
        let core = Arc::new(core);
        let writer = Writer::spawn(disk, Arc::clone(&core)).map_err(failed)?;
        Ok((core, writer, generation))
    });
    match loaded.await {
        Ok(result) => result,
        Err(why) => Err(StartError::DataDir { path: in_dir, source: std::io::Error::other(why) }),
    }
}

async fn once_allowed(mut is_allowed: watch::Receiver<bool>, work: impl Future<Output = ()>) {
    if is_allowed.wait_for(|is_allowed| *is_allowed).await.is_ok() {
        work.await;
    }
}

async fn sign(core: Arc<Core>, drain: Drain) {
    loop {
        tokio::select! {
            () = drain.forced() => return,
            () = core.unsigned.notified() => {}
        }
        tokio::time::sleep(GATHER).await;
        while core.flush(unix_ms()) {
            tokio::task::yield_now().await;
        }
    }
}

async fn collect(core: Arc<Core>, drain: Drain) {
    loop {
        tokio::select! {
            () = drain.forced() => return,
            () = tokio::time::sleep(COLLECT_EVERY) => {}
        }
        let core = Arc::clone(&core);
        if tokio::task::spawn_blocking(move || core.collect(unix_ms())).await.is_err() {
            return;
        }
    }
}
