//! Assembles and runs the control role.

mod election;
mod upkeep;
mod wiring;

use crate::api::{Api, ServerTls};
use crate::apps::recovery::is_rehearsal;
use crate::apps::{Context, records};
use crate::artifacts::bundles::Bundles;
use crate::artifacts::git;
use crate::config::Config;
use crate::direct;
use crate::domains::certificates::Certificates;
use crate::etcd::{self, EtcdNode};
use crate::history::Archive;
use crate::people::IdentityProvider;
use crate::settings::Settings;
use crate::state::admin_token::AdminTokenFile;
use crate::state::steady_clock::SteadyClock;
use crate::state::store::objects::{Node, PlatformDefaults, SealedCa};
use crate::state::store::seal::Sealer;
use crate::state::store::{CaReader, DesiredFeed, Store, StoreError};
use crate::state::world::World;
use crate::tasks::backups::Repositories;
use crate::tasks::ca::{CaKeys, SEAL_KEY_FILE};
use crate::tasks::catalog_export::Publication;
use crate::tasks::dns_updates::{self};
use crate::tasks::recovery;
use crate::tasks::restore;
use atoll_dns::update::UpdateServer;
use atoll_gossip::Gossip;
use atoll_identity::{Identity, TrustDomain};
use atoll_mesh_ca::MeshCa;
use atoll_model::{NodeName, OrgName, RegionName, SiteName};
use atoll_process::clock::unix_ms;
use atoll_process::{Drain, ListenError, Metrics, Sockets, Tasks};
use election::Listeners;
use rustls::pki_types::ServerName;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::Channel;
use wiring::{Resources, Wiring};

/// Maximum time for the parts to end.
const END_TIMEOUT: Duration = Duration::from_secs(3);

/// What the node provides to its control role.
#[derive(Debug)]
pub struct Handles {
    /// The node's name.
    pub name: NodeName,
    /// Its site.
    pub site: SiteName,
    /// Its region.
    pub region: RegionName,
    /// The folder with the store, the tokens and the public CA.
    pub data_dir: PathBuf,
    /// The node's mesh identity.
    pub identity: Identity,
    /// The node's gossip, joined to the global scope and to every region's.
    pub gossip: Gossip,
    /// The registry for control's metrics.
    pub metrics: Metrics,
    /// Signals when to stop.
    pub drain: Drain,
    /// The mesh CA.
    pub mesh_ca: Arc<MeshCa>,
    /// The trust domain of all identities.
    pub trust_domain: TrustDomain,
    /// Sockets that outlive a process of the node.
    pub sockets: Sockets,
    /// Opens a channel to the node plane of other control nodes.
    pub reach: fn(Vec<SocketAddr>, &Identity) -> Channel,
    /// Told the address of this node's own node plane once another control node leads.
    pub standby: watch::Sender<Option<SocketAddr>>,
}

/// Why control can't start.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// The store could not be opened.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A listener could not be opened.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// Other control nodes can't reach a listener.
    #[error(
        "`{key}` is {address}, where other control nodes can't reach it: with the store in etcd, let it listen at an \
         address of the network between them"
    )]
    Unreachable {
        /// The key of the configuration.
        key: &'static str,
        /// Where it listens.
        address: SocketAddr,
    },
    /// All nodes refuse this one, so it must not lead.
    #[error("this control node was revoked: empty its data folder, and join it again with a new token")]
    Revoked,
    /// A file in the data folder or a certificate could not be prepared.
    #[error("control cannot prepare {what}: {source}")]
    Prepare {
        /// What could not be prepared.
        what: &'static str,
        /// The underlying error.
        source: io::Error,
    },
}

/// The control role. [`Control::bind`] starts it.
#[derive(Debug)]
pub struct Control;

/// Control with its store open and its sockets bound.
#[derive(Debug)]
pub struct BoundControl {
    /// Where the API listens.
    pub api_addr: SocketAddr,
    /// Where nodes reach control.
    pub node_plane_addr: SocketAddr,
    /// The admin token; the file `admin-token` holds it too.
    pub admin_token: String,
    listeners: Listeners,
    parts: BoundParts,
    _regions: AbortOnDropHandle<()>,
}

#[derive(Debug)]
struct BoundParts {
    shared: Resources,
    handles: Handles,
    feed: DesiredFeed,
    keys: CaKeys,
    tls: Option<Arc<ServerTls>>,
    /// Where the platform's names are published as well.
    dns_server: Option<UpdateServer>,
    publications: Vec<Publication>,
    /// Whether another control node has the store by now.
    replaced: Option<watch::Receiver<bool>>,
    /// `None` with an etcd that the operator runs.
    etcd: Option<EtcdNode>,
}

/// Why the role has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// The node drains, or a part of control has failed.
    Stopped,
    /// Another control node leads. This one can follow it once its tasks are dropped, and it is bound again.
    Replaced,
}

impl Control {
    /// Checks the files and settings that [`Self::bind`] needs, and changes nothing. `node_ip` is the address that the
    /// node advertises in gossip. Does not contact etcd.
    ///
    /// # Errors
    /// Why the role could not start, or could not write backups.
    pub fn check(config: &Config, data_dir: &Path, node_ip: IpAddr) -> Result<(), BindError> {
        let prepare = |what| move |source| BindError::Prepare { what, source };
        if !config.store.is_empty() || etcd::has_store(data_dir) {
            reachable("control.api_listen", config.api_listen, node_ip)?;
            reachable("control.node_plane_listen", config.node_plane_listen, node_ip)?;
        }
        if !config.store.is_empty() {
            CaReader::new(&config.store, &config.etcd)?;
        }
        if let Some(update) = &config.dns_update {
            dns_updates::server(update, &config.zone).map_err(prepare("the key for updates of DNS"))?;
        }
        if let Some(publish) = &config.publish {
            Publication::open(publish).map_err(prepare("where `control.publish` leads"))?;
        }
        if let Some(backups) = &config.backups {
            let checked = Repositories::check(backups, data_dir).map_err(io::Error::other);
            checked.map_err(prepare("the place for backups"))?;
        }
        open_provider(config, &PlatformDefaults::default())?;
        config.git.then(git::check_version).transpose().map_err(prepare("what `git push` needs"))?;
        Ok(())
    }

    /// Opens or creates the store, and binds both listeners. Serves nothing yet. With the store in etcd, it passes
    /// connections on until this node leads.
    pub async fn bind(config: Config, handles: Handles) -> Result<BoundControl, BindError> {
        let now_ms = unix_ms();
        let prepare = |what| move |source| BindError::Prepare { what, source };
        let dir = &handles.data_dir;
        atoll_process::files::private_dir(dir).map_err(prepare("its data folder"))?;
        let is_in_file = config.store.is_empty() && !etcd::has_store(dir);
        let here = is_in_file.then(|| Store::open(dir, now_ms)).transpose()?;
        let api_socket = listen(&handles.sockets, "the API", config.api_listen)?;
        let node_plane_socket = listen(&handles.sockets, "the node plane", config.node_plane_listen)?;
        let api_addr = local_addr("the API", &api_socket, config.api_listen)?;
        let node_plane_addr = local_addr("the node plane", &node_plane_socket, config.node_plane_listen)?;
        let bundles = Bundles::new(dir, config.bundles, &handles.metrics);
        let history = Archive::new(dir, &config, &handles.metrics)
            .with_clock(SteadyClock::new(handles.identity.clock().clone()));
        let sealer = Sealer::open_or_create(&dir.join(SEAL_KEY_FILE)).map_err(prepare("its sealing key"))?;
        let keys = CaKeys::new(Arc::clone(&handles.mesh_ca), sealer.clone(), dir);
        let (node_plane, calls) =
            direct::split(node_plane_socket, handles.identity.clone(), handles.drain.clone());
        let mut listeners = Listeners { api: api_socket, node_plane, api_addr, node_plane_addr };
        let regions = AbortOnDropHandle::new(tokio::spawn(upkeep::join_regions(handles.gossip.clone())));
        let etcd = config.store.is_empty().then(|| {
            EtcdNode::start(
                dir,
                handles.name.clone(),
                handles.identity.clone(),
                handles.gossip.clone(),
                calls,
            )
        });
        let etcd = etcd.transpose().map_err(prepare("its member of etcd"))?;
        let (store, feed, replaced) = match here {
            Some((store, feed)) => (store, feed, None),
            None => {
                election::wait_to_lead(&config, &handles, &mut listeners, &bundles, &history, &keys).await?
            }
        };
        let now_ms = unix_ms();
        if let Some(stored) = store.get(SealedCa::TAIL) {
            keys.follow(stored).await;
        }
        let (mut settings, config) = Settings::load(config, dir, store.clone(), sealer.clone())
            .map_err(prepare("the stored settings"))?;
        // Name servers, catalogs, the CA and those on call must hear only from the real platform.
        let config = match is_rehearsal(&store) {
            true => {
                Config { dns_update: None, publish: None, acme: None, alerts: Default::default(), ..config }
            }
            false => config,
        };
        settings.restarts = handles.sockets.may_have_successor();
        let certificates =
            Certificates::open(&config, dir, sealer.clone(), now_ms).map_err(prepare("the public CA"))?;
        PlatformDefaults::initialize(&store).await?;
        let provider = open_provider(&config, &store.get(PlatformDefaults::TAIL).unwrap_or_default())?;
        let admin_token = AdminTokenFile::new(dir, sealer.clone())
            .reconcile(&store, handles.name.as_str(), now_ms)
            .await
            .map_err(prepare("the admin token"))?;
        register_self(&store, &handles, now_ms).await?;
        let tls = match api_addr.ip().is_loopback() {
            true => None,
            false => Some(
                ServerTls::new(
                    handles.mesh_ca.clone(),
                    api_names(&config, api_addr, handles.gossip.advertised_addr().ip()),
                    SteadyClock::new(handles.identity.clock().clone()),
                )
                .map_err(prepare("the API's certificate"))?,
            ),
        };
        let dns_server = config.dns_update.as_ref().map(|update| dns_updates::server(update, &config.zone));
        let dns_server = dns_server.transpose().map_err(prepare("the key for updates of DNS"))?;
        let publications = config.publish.as_ref().map(Publication::open).transpose();
        let publications =
            publications.map_err(prepare("where `control.publish` leads"))?.unwrap_or_default();
        let repositories =
            config.backups.as_ref().map(|backups| Repositories::open(backups, dir)).transpose();
        let repositories =
            repositories.map_err(io::Error::other).map_err(prepare("the place for backups"))?;
        let roots =
            tls.as_ref().map(|_| atoll_identity::material::pem_certificates(&handles.mesh_ca.roots()));
        let git = config.git.then(|| git::Repositories::open(dir, api_addr, roots)).transpose();
        let git = git.map_err(prepare("what `git push` needs"))?;
        let shared = Resources {
            config: Arc::new(config),
            settings: Arc::new(settings),
            store,
            bundles,
            backups: repositories,
            history,
            sealer,
            certificates,
            git,
            provider,
        };
        let parts = BoundParts { shared, handles, feed, keys, tls, dns_server, publications, replaced, etcd };
        Ok(BoundControl { api_addr, node_plane_addr, admin_token, listeners, parts, _regions: regions })
    }
}

impl BoundControl {
    /// Returns a function that gives the store as text, for backups.
    pub fn store_text(&self) -> impl Fn() -> Vec<u8> + Send + Sync + 'static {
        let store = self.parts.shared.store.clone();
        move || crate::archive::text_of(&store)
    }

    /// Resolves once the node should restart, because the platform's settings have changed.
    pub fn restart_needed(&self) -> impl Future<Output = ()> + Send + use<> {
        let settings = Arc::clone(&self.parts.shared.settings);
        async move { settings.restart_needed().await }
    }

    /// Serves until `drain` starts, then ends open connections.
    pub async fn run(self, drain: Drain) -> Ending {
        let Self { api_addr, listeners, parts, _regions, .. } = self;
        let BoundParts { handles, feed, keys, tls, dns_server, publications, replaced, shared, etcd } = parts;
        let (store, gossip) = (shared.store.clone(), handles.gossip.clone());
        let (world_in, world) = watch::channel(Arc::new(World::default()));
        let api = Api::new(shared.into_parts(&handles, &keys, world));
        api.context.regions.all().iter().for_each(|region| gossip.join_region(region.clone()));
        if let Err(error) =
            recovery::begin(&store, &gossip, &api.context, (&handles.name, api.ca.trust_domain())).await
        {
            tracing::error!(%error, "the recovery could not begin");
            store.close().await;
            return Ending::Stopped;
        }
        tokio::select! {
            () = restore::reconcile(&store, &gossip, &api.context, &handles.name) => {}
            () = drain.draining() => {
                store.close().await;
                return Ending::Stopped;
            }
        }
        bring_up_to_date(&store, &api.context).await;
        let own = listeners.advertised(&handles);
        let role = Wiring { api, handles, tasks: Tasks::new(Handle::current()), drain };
        role.spawn_gossip(world_in, feed, tls.as_ref().map(|_| api_addr));
        role.spawn_workloads();
        if let Some(repositories) = &role.api.backups {
            role.spawn_backups(repositories.clone());
        }
        role.spawn_names(dns_server, publications);
        role.spawn_upkeep();
        role.spawn_health();
        let (moved_on, replaced_after_move) = watch::channel(false);
        if let Some(etcd) = etcd {
            role.spawn_etcd(etcd, own, moved_on);
        }
        if let Err(error) = role.spawn_node_plane(listeners.node_plane, keys) {
            tracing::error!(%error, "the node plane could not be started");
            return Ending::Stopped;
        }
        role.spawn_api(listeners.api, tls);
        tokio::select! {
            biased;
            () = role.drain.draining() => {}
            // A failed part ends the whole role: a restart is safer than running without it, and nodes keep working
            // meanwhile.
            part = role.tasks.vital_end() => tracing::error!(part, "a part of control ended; the role control ends"),
            () = has_been_replaced(replaced.unwrap_or(replaced_after_move)) => {
                tracing::warn!("another control node has taken over the store; this one steps down");
                store.close().await;
                return Ending::Replaced;
            }
        }
        if !role.tasks.finished(END_TIMEOUT).await {
            tracing::warn!("some of control had not ended in time");
        }
        store.close().await;
        Ending::Stopped
    }
}

fn open_provider(
    config: &Config,
    defaults: &PlatformDefaults,
) -> Result<Option<IdentityProvider>, BindError> {
    let provider = config.oidc.as_ref().map(|oidc| IdentityProvider::open(oidc, !defaults.optional_consent));
    provider.transpose().map_err(|source| BindError::Prepare { what: "`control.oidc`", source })
}

/// Resolves once another control node has the store.
async fn has_been_replaced(mut replaced: watch::Receiver<bool>) {
    // The sender ends with the store.
    if replaced.wait_for(|replaced| *replaced).await.is_err() {
        std::future::pending().await
    }
}

/// Publishes records that a store of an earlier version lacks.
async fn bring_up_to_date(store: &Store, context: &Context) {
    let context = context.clone();
    let published = store.change(move |change| {
        records::publish_region_clusters(change, &context);
        crate::apps::volumes::upgrade_placements(change);
        Ok::<_, StoreError>(())
    });
    if let Err(error) = published.await {
        tracing::error!(%error, "the records of an earlier version's store could not be upgraded");
    }
}

/// Lists the control node among the nodes, since it need not have joined with a token.
async fn register_self(store: &Store, handles: &Handles, now_ms: u64) -> Result<(), BindError> {
    let own = handles.identity.own();
    let org = OrgName::default_org();
    let before = store.get::<Node>(&format!("{org}/{}", handles.name));
    if before.as_ref().is_some_and(|before| before.removed) {
        return Err(BindError::Revoked);
    }
    let node = Node {
        org,
        name: handles.name.clone(),
        site: handles.site.clone(),
        region: handles.region.clone(),
        roles: own.roles,
        epoch: own.epoch.unwrap_or(0),
        joined_ms: before.as_ref().map_or(now_ms, |before| before.joined_ms),
        removed: false,
    };
    if before.as_ref() == Some(&node) {
        return Ok(());
    }
    Ok(store.change(move |change| change.put(&node)).await.map(|_| ())?)
}

fn listen(sockets: &Sockets, what: &'static str, address: SocketAddr) -> Result<TcpListener, BindError> {
    let listener = sockets.listen(address).and_then(TcpListener::from_std);
    Ok(listener.map_err(|cause| ListenError::new(what, address, cause))?)
}

fn local_addr(
    what: &'static str,
    listener: &TcpListener,
    address: SocketAddr,
) -> Result<SocketAddr, BindError> {
    Ok(listener.local_addr().map_err(|cause| ListenError::new(what, address, cause))?)
}

/// Where other control nodes reach a listener. They reach the node itself at `node`.
fn reachable(key: &'static str, address: SocketAddr, node: IpAddr) -> Result<SocketAddr, BindError> {
    match address.ip() {
        ip if ip.is_unspecified() => Ok(SocketAddr::new(node, address.port())),
        // They would connect to themselves.
        ip if ip.is_loopback() && !node.is_loopback() => Err(BindError::Unreachable { key, address }),
        _ => Ok(address),
    }
}

/// The names and addresses in the API's certificate.
fn api_names(config: &Config, address: SocketAddr, advertised: IpAddr) -> Vec<ServerName<'static>> {
    let listed = config.api_names.iter().filter_map(|name| {
        let parsed = ServerName::try_from(name.clone());
        parsed
            .inspect_err(|_| tracing::warn!(name, "not a host name; left out of the API's certificate"))
            .ok()
    });
    let own = (!address.ip().is_unspecified()).then(|| ServerName::from(address.ip()));
    let advertised = (advertised != address.ip()).then(|| ServerName::from(advertised));
    listed.chain(own).chain(advertised).chain(ServerName::try_from("localhost")).collect()
}

#[cfg(test)]
mod tests;
