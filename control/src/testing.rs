//! What several tests of this crate need: a store with an API over it, without gossip.

use crate::api::{Api, Parts};
use crate::apps::Context;
use crate::artifacts::bundles::Bundles;
use crate::artifacts::images::Images;
use crate::config::BundlesConfig;
use crate::config::{Config, Timing};
use crate::domains::certificates::Certificates;
use crate::domains::domain_dns::DomainDns;
use crate::history::{Archive, History};
use crate::metrics::ControlMetrics;
use crate::state::admin_token::AdminTokenFile;
use crate::state::attach::AttachedNodes;
use crate::state::cluster_status::ClusterStatus;
use crate::state::store::Store;
use crate::state::store::objects::{Placement, PlacementState};
use crate::state::store::seal::Sealer;
use crate::state::world::{NodeSeen, ObservedInstance, World};
use crate::tasks::acme::RetryTriggers;
use crate::tasks::ca::{CaKeys, LeadingCa};
use crate::tasks::publisher::HeldRemovals;
use crate::tasks::reconciler::Reconciler;
use crate::tasks::reconciler::progress::DeployStatuses;
use atoll_identity::TrustDomain;
use atoll_mesh_ca::{Lifetimes, MeshCa};
use atoll_model::{Feature, Kind, NodeName, Role, Roles};
use atoll_process::Metrics;
use atoll_process::clock::unix_ms;
use atoll_process::drain::{self, Drain, DrainTrigger};
use atoll_wire::record::{self, NodeFacts, instance::State};
use bytes::Bytes;
use http::{Method, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

pub(crate) struct Platform {
    pub(crate) folder: tempfile::TempDir,
    pub(crate) store: Store,
    pub(crate) parts: Api,
    pub(crate) address: SocketAddr,
    pub(crate) token: String,
    pub(crate) world: watch::Sender<Arc<World>>,
    pub(crate) drain: Drain,
    _trigger: DrainTrigger,
}

pub(crate) fn mesh_ca(folder: &std::path::Path) -> Arc<MeshCa> {
    let trust_domain = TrustDomain::new("test.atoll").unwrap();
    Arc::new(
        MeshCa::open_or_create(&folder.join("ca"), trust_domain, Lifetimes::default(), unix_ms()).unwrap(),
    )
}

impl Platform {
    pub(crate) async fn start() -> Self {
        Self::with(|_config| {}).await
    }

    /// A platform with another configuration.
    pub(crate) async fn with(change: impl FnOnce(&mut Config)) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let (store, _feed) = Store::open(folder.path(), unix_ms()).unwrap();
        let sealer = Sealer::open_or_create(&folder.path().join("seal.key")).unwrap();
        let mut config = Config {
            regions: vec!["fra".parse().unwrap(), "was".parse().unwrap()],
            sites: [("fra1".parse().unwrap(), "fra".parse().unwrap())].into(),
            public_https_port: 8443,
            resolvers: vec![refusing_resolver()],
            timing: Timing {
                warm_up_ms: 0,
                settle_ms: 50,
                min_healthy_ms: 0,
                serve_deadline_ms: 5_000,
                ..Timing::default()
            },
            ..Config::default()
        };
        change(&mut config);
        let certificates = Certificates::open(&config, folder.path(), sealer.clone(), unix_ms()).unwrap();
        let admin_token = AdminTokenFile::new(folder.path(), sealer.clone());
        let token = admin_token.reconcile(&store, "fra1-control", unix_ms()).await.unwrap();
        let (world, world_out) = watch::channel(Arc::new(World::default()));
        let context = Context {
            world: world_out.clone(),
            zone: config.zone.as_str().into(),
            https_port: config.public_https_port,
            regions: crate::apps::regions::Regions::new(&config.regions, &store),
            certificates,
            now_ms: 0,
        };
        let dns = DomainDns::new(&config, world_out.clone());
        let config = Arc::new(config);
        let (ca, attached) = (mesh_ca(folder.path()), AttachedNodes::default());
        let keys = CaKeys::new(Arc::clone(&ca), sealer.clone(), folder.path());
        let (own, clock) = ("fra1-control".parse().unwrap(), atoll_identity::Clock::default());
        let settings = crate::settings::Settings::load(
            Config::clone(&config),
            folder.path(),
            store.clone(),
            sealer.clone(),
        );
        let parts = Api::new(Parts {
            settings: Arc::new(settings.unwrap().0),
            accounts: crate::usage::Accounts::default(),
            traffic: crate::state::traffic::Traffic::default(),
            history: History::new(Archive::new(folder.path(), &config, &Metrics::new()), &Metrics::new()),
            store: store.clone(),
            world: world_out,
            leading_ca: LeadingCa::new(keys, own, clock, store.clone(), attached.clone()),
            admin_token,
            attached,
            context,
            dns,
            nudges: RetryTriggers::default(),
            images: Images::new(config.clone(), &Metrics::new()),
            alerting: crate::health::alerts::AlertState::new(&config.alerts, &Metrics::new()).into(),
            people: crate::people::People::new(&config, store.clone(), sealer.clone(), None, &Metrics::new()),
            backups: config
                .backups
                .as_ref()
                .and_then(|backups| crate::tasks::backups::Repositories::open(backups, folder.path()).ok()),
            config,
            progresses: DeployStatuses::default(),
            sealer,
            ca,
            held: HeldRemovals::default(),
            bundles: Bundles::new(
                folder.path(),
                BundlesConfig { keep_free_bytes: 0, ..BundlesConfig::default() },
                &Metrics::new(),
            ),
            metrics: ControlMetrics::new(&Metrics::new()),
            ci: crate::apps::ci::Providers::new(&Config::default(), &Metrics::new()),
            git: None,
            syncs: Default::default(),
            cluster: ClusterStatus::default(),
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (trigger, drain) = drain::channel();
        tokio::spawn(crate::api::serve(listener, None, parts.router(), drain.clone()));
        Self { folder, store, parts, address, token, world, drain, _trigger: trigger }
    }

    /// Runs the reconciler, and hosts that behave as `behave` says; an edge `fra1-edge` while it is attached.
    pub(crate) fn reconcile(&self, behave: impl Fn(&Placement) -> record::Instance + Send + 'static) {
        let parts = &self.parts;
        let reconciler = Reconciler {
            store: self.store.clone(),
            world: parts.world.clone(),
            attached: parts.attached.clone(),
            context: parts.context.clone(),
            config: parts.config.clone(),
            progresses: parts.progresses.clone(),
            traffic: parts.traffic.clone(),
            metrics: parts.metrics.clone(),
        };
        tokio::spawn(reconciler.run(self.drain.clone()));
        let (store, world, attached) = (self.store.clone(), self.world.clone(), self.parts.attached.clone());
        tokio::spawn(async move {
            let (edge, edge_seen) = node("fra1-edge", "fra", Role::Edge);
            loop {
                let nodes =
                    [node("fra1-host", "fra", Role::Host), node("was1-host", "was", Role::Host)].into();
                let mut now = World { nodes, ..World::default() };
                if attached.is_attached(&edge) {
                    now.nodes.insert(edge.clone(), edge_seen.clone());
                }
                for placement in store.list::<Placement>("") {
                    let mut facts = behave(&placement);
                    if placement.state == PlacementState::Drain {
                        facts.set_state(State::Stopped);
                    }
                    let seen = ObservedInstance::from_record(
                        placement.host.clone(),
                        placement.region.as_str(),
                        facts,
                    );
                    now.instances.insert(&placement.instance, seen);
                }
                world.send_replace(Arc::new(now));
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
    }

    pub(crate) async fn call(
        &self,
        method: Method,
        path: &str,
        key: Option<&str>,
        body: Value,
    ) -> (u16, Value) {
        let mut request = Request::builder().method(method).uri(path);
        request = request.header("authorization", format!("Bearer {}", self.token));
        if let Some(key) = key {
            request = request.header("idempotency-key", key);
        }
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let response = self.send(request.body(Full::from(body)).unwrap()).await;
        let status = response.status().as_u16();
        let bytes = response.into_body().collect().await.unwrap().to_bytes();
        (status, serde_json::from_slice(&bytes).unwrap_or(Value::Null))
    }

    pub(crate) async fn get(&self, path: &str) -> (u16, Value) {
        self.call(Method::GET, path, None, Value::Null).await
    }

    /// Waits until the deploy that `answer` names has ended; gives its state.
    pub(crate) async fn ended(&self, answer: &Value) -> String {
        let path = format!("/v1/deploys/{}", answer["deploy"].as_str().unwrap_or_else(|| panic!("{answer}")));
        for _ in 0..1_000 {
            let (_, status) = self.get(&path).await;
            if !status["ended_ms"].is_null() {
                return status["state"].as_str().unwrap().to_owned();
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        panic!("the deploy does not end");
    }

    pub(crate) async fn send(&self, mut request: Request<Full<Bytes>>) -> Response<hyper::body::Incoming> {
        request.headers_mut().insert("host", "control".parse().unwrap());
        let stream = TcpStream::connect(self.address).await.unwrap();
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        sender.send_request(request).await.unwrap()
    }
}

pub(crate) fn node(name: &str, region: &str, role: Role) -> (NodeName, NodeSeen) {
    let seen = NodeSeen {
        roles: Roles::NONE.with(role),
        region: region.parse().unwrap(),
        alive: true,
        facts: NodeFacts {
            applied_version: u64::MAX,
            features: [Feature::VOLUME_SIZES.0, "network-identity", "program-disk-limit"]
                .map(str::to_owned)
                .into(),
            ..NodeFacts::default()
        },
        written_ms: 1,
        kind: if role == Role::Host { Kind::REGION_NODE } else { Kind::NODE },
    };
    (name.parse().unwrap(), seen)
}

pub(crate) fn healthy(_placement: &Placement) -> record::Instance {
    let mut facts = record::Instance::default();
    facts.set_state(State::Healthy);
    facts
}

/// An app `shop` with a public service `web`.
pub(crate) fn shop(regions: &[(&str, u32)]) -> Value {
    let regions: BTreeMap<&str, Value> =
        regions.iter().map(|(name, min)| (*name, serde_json::json!({ "min": min, "max": min }))).collect();
    serde_json::json!({ "app": "shop", "services": { "web": {
        "run": ["./web"], "working_dir": "/tmp", "env": {}, "labels": {}, "protocol": "http", "public": true,
        "drain_ms": 1000, "checks": [], "regions": regions } } })
}

/// Returns the address of a resolver that refuses every question. Tests ask no resolver of the machine, and one that is
/// silent would cost each lookup its time limit.
fn refusing_resolver() -> SocketAddr {
    static ADDRESS: std::sync::LazyLock<SocketAddr> = std::sync::LazyLock::new(|| {
        let socket = std::net::UdpSocket::bind(("127.0.0.1", 0)).unwrap();
        let address = socket.local_addr().unwrap();
        std::thread::spawn(move || {
            let mut message = [0; 1500];
            while let Ok((length, client)) = socket.recv_from(&mut message) {
                // The question itself, as a response with the code REFUSED (RFC 1035, section 4.1.1).
                (message[2], message[3]) = (message[2] | 0x80, 0x85);
                let _gone = socket.send_to(&message[..length], client);
            }
        });
        address
    });
    *ADDRESS
}
