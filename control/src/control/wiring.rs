//! Starts the tasks of the control node that leads, and gives each what it needs.

use super::{Handles, upkeep};
use crate::api::{self, Api, Parts, ServerTls};
use crate::apps::Context;
use crate::apps::ci::Providers;
use crate::apps::recovery::is_rehearsal;
use crate::apps::regions::Regions;
use crate::artifacts::bundles::Bundles;
use crate::artifacts::git;
use crate::artifacts::images::Images;
use crate::config::Config;
use crate::direct::Listener;
use crate::domains::certificates::Certificates;
use crate::domains::domain_dns::DomainDns;
use crate::etcd::{EtcdNode, EtcdUpkeep};
use crate::events::EventRecorder;
use crate::health::alerts::{self, AlertState};
use crate::history::{Archive, History};
use crate::metrics::{
    AcmeMetrics, BackupMetrics, CaMetrics, ControlMetrics, EtcdMetrics, MoveMetrics, NodePlaneMetrics,
};
use crate::node_plane::{self, Admission, NodePlaneService};
use crate::people::{IdentityProvider, People};
use crate::settings::Settings;
use crate::state::admin_token::AdminTokenFile;
use crate::state::attach::AttachedNodes;
use crate::state::cluster_status::ClusterStatus;
use crate::state::observer;
use crate::state::steady_clock::SteadyClock;
use crate::state::store::seal::Sealer;
use crate::state::store::{DesiredFeed, Leader, Store};
use crate::state::traffic::{self, Traffic};
use crate::state::world::World;
use crate::tasks::acme::{Orders, RetryTriggers};
use crate::tasks::backups::control::ControlBackupLoop;
use crate::tasks::backups::{BackupCatalog, BackupLoop, Repositories};
use crate::tasks::ca::{CaKeys, CaUpkeep, LeadingCa};
use crate::tasks::catalog_export::Publication;
use crate::tasks::dns_updates::DnsUpdates;
use crate::tasks::jobs::Jobs;
use crate::tasks::publisher::{HeldRemovals, Publisher};
use crate::tasks::reconciler::Reconciler;
use crate::tasks::reconciler::progress::DeployStatuses;
use crate::tasks::recovery::RecoveryLoop;
use crate::tasks::sources::SourceSyncer;
use crate::tasks::volumes::{Removals, VolumeMoves};
use crate::usage::Accounts;
use atoll_dns::update::UpdateServer;
use atoll_process::{Drain, Tasks};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};

/// What `bind` has opened for the API and the tasks alike.
#[derive(Debug)]
pub(super) struct Resources {
    pub config: Arc<Config>,
    pub settings: Arc<Settings>,
    pub store: Store,
    pub bundles: Bundles,
    pub backups: Option<Repositories>,
    pub history: Archive,
    pub sealer: Sealer,
    pub certificates: Certificates,
    pub git: Option<git::Repositories>,
    pub provider: Option<IdentityProvider>,
}

impl Resources {
    /// Adds the state that is only in memory.
    pub(super) fn into_parts(
        self,
        handles: &Handles,
        keys: &CaKeys,
        world: watch::Receiver<Arc<World>>,
    ) -> Parts {
        let Self { config, settings, store, bundles, backups, history, sealer, certificates, git, provider } =
            self;
        let (attached, clock) = (AttachedNodes::default(), handles.identity.clock().clone());
        let (zone, regions) = (config.zone.as_str().into(), Regions::new(&config.regions, &store));
        Parts {
            context: Context {
                zone,
                https_port: config.public_https_port,
                regions,
                certificates,
                world: world.clone(),
                now_ms: 0,
            },
            metrics: ControlMetrics::new(&handles.metrics),
            traffic: Traffic::new(config.endpoint_segments_max, &handles.metrics),
            history: History::new(history, &handles.metrics),
            images: Images::new(Arc::clone(&config), &handles.metrics),
            alerting: AlertState::new(&config.alerts, &handles.metrics).into(),
            ci: Providers::new(&config, &handles.metrics),
            accounts: Accounts::new(config.usage, &handles.metrics),
            people: People::new(&config, store.clone(), sealer.clone(), provider, &handles.metrics),
            admin_token: AdminTokenFile::new(&handles.data_dir, sealer.clone()),
            dns: DomainDns::new(&config, world.clone()),
            ca: Arc::clone(&handles.mesh_ca),
            leading_ca: LeadingCa::new(
                keys.clone(),
                handles.name.clone(),
                clock,
                store.clone(),
                attached.clone(),
            ),
            nudges: RetryTriggers::default(),
            progresses: DeployStatuses::default(),
            held: HeldRemovals::default(),
            cluster: ClusterStatus::default(),
            store,
            world,
            attached,
            config,
            settings,
            sealer,
            bundles,
            backups,
            git,
            syncs: Default::default(),
        }
    }
}

pub(super) struct Wiring {
    /// Has all that tasks share with each other, too. Each task gets only its part.
    pub api: Api,
    pub handles: Handles,
    pub tasks: Tasks,
    pub drain: Drain,
}

impl Wiring {
    /// Reads gossip into the world, publishes the store, and keeps the CA by which both are signed.
    pub(super) fn spawn_gossip(
        &self,
        world: watch::Sender<Arc<World>>,
        feed: DesiredFeed,
        api_tls: Option<SocketAddr>,
    ) {
        let Self { api, handles, tasks, drain } = self;
        let observer = observer::run(
            handles.gossip.clone(),
            handles.name.clone(),
            api.attached.clone(),
            world,
            drain.clone(),
        );
        tasks.spawn_vital("control observer", observer);
        let (sign_again, signing_requests) = mpsc::channel(1);
        let ca = CaUpkeep {
            clock: self.steady_clock(),
            ca: api.leading_ca.clone(),
            gossip: handles.gossip.clone(),
            regions: api.context.regions.clone(),
            sign_again,
            api_tls,
            git: api.git.clone(),
            metrics: CaMetrics::new(&handles.metrics),
        };
        tasks.spawn_vital("mesh CA", ca.run(drain.clone()));
        let publisher = Publisher {
            sign_again: signing_requests,
            epoch: api.store.epoch(),
            store: api.store.clone(),
            feed,
            gossip: handles.gossip.clone(),
            held: api.held.clone(),
            metrics: api.metrics.clone(),
        };
        tasks.spawn_vital("control publisher", publisher.run(drain.clone()));
    }

    /// Instances, jobs and volumes.
    pub(super) fn spawn_workloads(&self) {
        let Self { api, handles, tasks, drain } = self;
        let (store, attached) = (|| api.store.clone(), || api.attached.clone());
        let reconciler = Reconciler {
            store: store(),
            world: api.world.clone(),
            attached: attached(),
            context: api.context.clone(),
            config: api.config.clone(),
            progresses: api.progresses.clone(),
            traffic: api.traffic.clone(),
            metrics: api.metrics.clone(),
        };
        tasks.spawn_vital("control reconciler", reconciler.run(drain.clone()));
        let jobs = Jobs {
            lease_status: api.lease_status(),
            clock: self.steady_clock(),
            store: store(),
            world: api.world.clone(),
            attached: attached(),
            context: api.context.clone(),
        };
        tasks.spawn_vital("control jobs", jobs.run(drain.clone()));
        tasks.spawn_vital(
            "control volumes",
            Removals { store: store(), attached: attached() }.run(drain.clone()),
        );
        let moves = VolumeMoves {
            store: store(),
            attached: attached(),
            world: api.world.clone(),
            context: api.context.clone(),
            settle: Duration::from_millis(api.config.timing.settle_ms),
            min_healthy_ms: api.config.timing.min_healthy_ms,
            metrics: MoveMetrics::new(&handles.metrics),
        };
        tasks.spawn_vital("control volume moves", moves.run(drain.clone()));
    }

    /// Backups of volumes and of control, and the recovery from them.
    pub(super) fn spawn_backups(&self, repositories: Repositories) {
        let Self { api, handles, tasks, drain } = self;
        let (store, world, attached) = (|| api.store.clone(), || api.world.clone(), || api.attached.clone());
        let catalog = BackupCatalog { store: store(), repositories: repositories.clone() };
        tasks.spawn_vital("control backup catalog", catalog.run(drain.clone()));
        let recovery = RecoveryLoop { store: store(), attached: attached(), context: api.context.clone() };
        tasks.spawn_vital("control recovery", recovery.run(drain.clone()));
        if !is_rehearsal(&api.store) {
            let (settings, present) = (Arc::clone(&api.settings), api.config.bucket_location());
            tasks.spawn_vital(
                "control's former buckets",
                crate::tasks::former_buckets::run(store(), settings, present, drain.clone()),
            );
        }
        let metrics = BackupMetrics::new(&handles.metrics);
        if let Some(location) = api.config.bucket_location().filter(|_| !is_rehearsal(&api.store)) {
            let of_control = ControlBackupLoop {
                store: store(),
                world: world(),
                repositories: repositories.clone(),
                location,
                file: Arc::clone(&api.settings.file),
                data_dir: handles.data_dir.clone(),
                trust_domain: api.ca.trust_domain().to_string(),
                place: (handles.site.clone(), handles.region.clone()),
                metrics: metrics.clone(),
            };
            tasks.spawn_vital("control's own backups", of_control.run(drain.clone()));
        }
        let backups = BackupLoop {
            store: store(),
            world: world(),
            attached: attached(),
            repositories,
            context: api.context.clone(),
            metrics,
        };
        tasks.spawn_vital("archives of logs", backups.clone().archive_logs(drain.clone()));
        tasks.spawn_vital("control backups", backups.run(drain.clone()));
    }

    /// What other systems learn of the apps' names: a name server, catalogs, and an ACME CA.
    pub(super) fn spawn_names(&self, dns_server: Option<UpdateServer>, publications: Vec<Publication>) {
        let Self { api, handles, tasks, drain } = self;
        if let (Some(update), Some(server)) = (&api.config.dns_update, dns_server) {
            tracing::info!(server = %update.server, zone = server.zone, "the platform's names are published there");
            let updates = DnsUpdates {
                server,
                zone: api.context.zone.trim_end_matches('.').to_ascii_lowercase(),
                store: api.store.clone(),
                world: api.world.clone(),
                errors: DnsUpdates::errors(&handles.metrics),
            };
            tasks.spawn_vital("DNS updates", updates.run(drain.clone()));
        }
        if !publications.is_empty() {
            let errors = Publication::errors(&handles.metrics);
            for publication in publications {
                let (port, errors) = (api.config.public_https_port, errors.clone());
                let export =
                    publication.run(api.store.clone(), api.world.clone(), port, errors, drain.clone());
                tasks.spawn_vital("published names", export);
            }
        }
        if let Some(acme) = &api.config.acme {
            let orders = Orders {
                store: api.store.clone(),
                world: api.world.clone(),
                context: api.context.clone(),
                config: Arc::new(acme.clone()),
                dns: api.dns.clone(),
                sealer: api.sealer.clone(),
                metrics: AcmeMetrics::new(&handles.metrics),
                started: Instant::now(),
                outside: api.config.dns_update.as_ref().map(|update| update.server),
                ca: Arc::default(),
            };
            tasks.spawn_vital("certificate orders", orders.run(api.nudges.clone(), drain.clone()));
        }
    }

    fn steady_clock(&self) -> SteadyClock {
        SteadyClock::new(self.handles.identity.clock().clone())
    }

    pub(super) fn spawn_upkeep(&self) {
        let Self { api, tasks, drain, .. } = self;
        let objects = upkeep::run(
            api.store.clone(),
            api.context.certificates.clone(),
            api.accounts.clone(),
            api.config.clone(),
            self.steady_clock(),
            drain.clone(),
        );
        tasks.spawn_vital("control upkeep", objects);
        let admin_token =
            api.admin_token.clone().watch(api.store.clone(), self.handles.name.to_string(), drain.clone());
        tasks.spawn_vital("admin token", admin_token);
        let files = upkeep::sweep_files(
            api.bundles.clone(),
            api.git.clone(),
            api.store.clone(),
            self.steady_clock(),
            drain.clone(),
        );
        tasks.spawn_vital("control bundles", files);
        if let Some(repositories) = api.git.clone() {
            let syncer = SourceSyncer {
                store: api.store.clone(),
                sealer: api.sealer.clone(),
                config: api.config.clone(),
                attached: api.attached.clone(),
                repositories,
                syncs: api.syncs.clone(),
            };
            tasks.spawn_vital("source syncs", syncer.run(drain.clone()));
        }
    }

    pub(super) fn spawn_health(&self) {
        let Self { api, handles, tasks, drain } = self;
        let file = handles.data_dir.join(traffic::FILE);
        tasks.spawn_vital(
            "request statistics",
            api.traffic.clone().run(api.store.clone(), file, drain.clone()),
        );
        tasks.spawn_vital("history", api.history.clone().run(api.store.clone(), drain.clone()));
        let events = EventRecorder::new(api.store.clone(), api.world.clone(), &handles.metrics);
        tasks.spawn_vital("events", events.run(handles.name.clone(), self.steady_clock(), drain.clone()));
        tasks.spawn_vital("alerts", alerts::run(api.sources(), Arc::clone(&api.alerting), drain.clone()));
    }

    pub(super) fn spawn_node_plane(&self, listener: Listener, keys: CaKeys) -> std::io::Result<()> {
        let Self { api, handles, tasks, drain } = self;
        let service = NodePlaneService::new(
            api.store.clone(),
            handles.mesh_ca.clone(),
            api.context.certificates.clone(),
            api.attached.clone(),
            api.context.regions.clone(),
            api.bundles.clone(),
            NodePlaneMetrics::new(&handles.metrics),
        )?
        .by_clock(handles.identity.clock().clone())
        .with_repositories(api.backups.clone())
        .counting(api.traffic.clone(), api.accounts.clone(), api.history.clone())
        .forwarding(self.spawn_public_api())
        .admitting(Admission {
            keys,
            config: Arc::clone(&api.settings.file),
            world: api.world.clone(),
        });
        tasks.spawn_vital(
            "node plane",
            node_plane::serve(listener, handles.identity.clone(), service, drain.clone()),
        );
        Ok(())
    }

    /// Serves the API under its public name, if it has one. Returns where its connections go.
    fn spawn_public_api(&self) -> Option<mpsc::Sender<tokio::io::DuplexStream>> {
        let refused = self.handles.metrics.counter(
            "atoll_control_public_connections_refused",
            "Connections to the API's public name that were closed because too many were open",
        );
        self.api.config.public_name.as_ref()?;
        let (sender, forwarded) = mpsc::channel(256);
        self.tasks.spawn_vital(
            "public API",
            api::serve_public(self.api.clone(), forwarded, refused, self.drain.clone()),
        );
        Some(sender)
    }

    /// Keeps the members of the control nodes' own etcd in step with those nodes. `replaced` is told if another one
    /// takes the store after it has moved there.
    pub(super) fn spawn_etcd(&self, node: EtcdNode, own: Leader, replaced: watch::Sender<bool>) {
        let Self { api, handles, tasks, drain } = self;
        let upkeep = EtcdUpkeep {
            node,
            own,
            platform: api.ca.state().platform(),
            store: api.store.clone(),
            status: api.cluster.clone(),
            replaced,
            metrics: EtcdMetrics::new(&handles.metrics),
        };
        tasks.spawn_vital("etcd members", upkeep.run(drain.clone()));
    }

    pub(super) fn spawn_api(&self, listener: TcpListener, tls: Option<Arc<ServerTls>>) {
        if let Some(tls) = tls.clone() {
            let names = upkeep::name_control_nodes(tls, self.api.world.clone(), self.drain.clone());
            self.tasks.spawn_vital("API names", names);
        }
        self.tasks.spawn_vital("API", api::serve(listener, tls, self.api.router(), self.drain.clone()));
    }
}
