//! Control's store, commands and reconciler, with simulated hosts, in virtual time.

use super::hosts::{Cache, HOSTS, Hosts, records};
use crate::apps::{self, Caller, Context, DeployRejection};
use crate::config::Timing;
use crate::state::store::objects::{App, Deploy, DeployState, Node};
use crate::state::store::{Change, Store, StoreError};
use crate::tasks::reconciler::run::{Step, apply, running_step};
use crate::tasks::reconciler::view::View;
use crate::tasks::restore::{ObservedState, adopt};
use atoll_manifest::parse;
use atoll_model::app::CompiledApp;
use atoll_model::{Bundle, Kind, OrgName, RegionName, Role, Roles};
use atoll_testkit::lifecycle::Manifest;
use std::path::Path;
use std::sync::Arc;

const TICK_MS: u64 = 250;
/// Longer than any wait of the reconciler or a host, but for the deadline of a deploy.
const QUIET_TICKS: u32 = 12;
const TICKS_MAX: u32 = 400;

pub(super) fn compile(app: &str, manifest: Manifest, crashes: &str) -> CompiledApp {
    let Manifest { web, db, route } = manifest;
    let env = |service: &str| if service == crashes { ", CRASHES = \"1\"" } else { "" };
    let release =
        if web.is_canary { "release = { strategy = \"canary\", steps = [\"20% 1h\"] }" } else { "" };
    let text = format!(
        "manifest = 1\napp = \"{app}\"\n[regions]\nfra = {{ min = 1, max = 3 }}\n\
         [service.web]\nrun = [\"./web\"]\npublic = true\ndrain = \"1s\"\n{release}\n\
         env = {{ VERSION = \"{}\", KEY = {{ secret = \"key\" }}{} }}\n\
         [service.db]\nrun = [\"./db\"]\nprotocol = \"tcp\"\ndrain = \"1s\"\nenv = {{ VERSION = \"{db}\"{} }}\n\
         volume = [{{ name = \"data\" }}]\n\
         [[host]]\n[[host.route]]\nname = \"route-{route}.\"\nto = \"web\"\n",
        web.version,
        env("web"),
        env("db"),
    );
    let mut app = parse(&text, "atoll.toml", Path::new("/app")).unwrap().compile();
    for spec in app.services.values_mut() {
        (spec.bundle, spec.working_dir) = (Some(Bundle { digest: "a".repeat(64), size: 1 }), String::new());
    }
    app
}

#[derive(Debug)]
pub(super) struct Platform {
    pub store: Store,
    pub hosts: Hosts,
    pub cache: Cache,
    /// The writes that the database has acknowledged, and the host and volumes that took the last one.
    pub acknowledged: u64,
    pub data: Option<(&'static str, String)>,
    /// The longest time without a database since it was reset, in ticks, and the time up to now.
    pub outage: (u32, u32),
    view: View,
    context: Context,
    timing: Timing,
}

impl Platform {
    pub(super) async fn new(context: &Context) -> Self {
        let timing = Timing {
            healthy_deadline_ms: 5_000,
            settle_ms: 250,
            min_healthy_ms: 500,
            host_gone_ms: 1_000,
            ..Timing::default()
        };
        let platform = Self {
            store: Store::volatile(None).unwrap(),
            hosts: Hosts::new(),
            cache: Cache::default(),
            acknowledged: 0,
            data: None,
            outage: (0, 0),
            view: View::default(),
            context: Context { now_ms: atoll_process::clock::unix_ms(), ..context.clone() },
            timing,
        };
        let joined = platform.command(|change, context, caller| {
            for name in HOSTS {
                change.put(&Node {
                    org: OrgName::default_org(),
                    name: name.parse().unwrap(),
                    site: "fra1".parse().unwrap(),
                    region: "fra".parse().unwrap(),
                    roles: Roles::NONE.with(Role::Host),
                    epoch: 1,
                    joined_ms: 0,
                    removed: false,
                })?;
            }
            for name in ["key", "preview.key"] {
                let values = [(name.parse().unwrap(), b"first".to_vec())].into();
                apps::secrets::set(change, context, caller, None, &values, true).unwrap();
            }
            Ok(())
        });
        joined.await.unwrap();
        platform
    }

    /// Makes a change as the API does.
    pub(super) async fn command<T: Send + 'static>(
        &self,
        run: impl FnOnce(&mut Change<'_>, &Context, &Caller) -> Result<T, DeployRejection> + Send + 'static,
    ) -> Result<T, DeployRejection> {
        let (context, caller) = (self.context.clone(), Caller::platform(OrgName::default_org(), "test"));
        Ok(self.store.change(move |change| run(change, &context, &caller)).await?.0)
    }

    /// The app's running or last deploy.
    pub(super) fn deploy(&self, app: &str) -> Deploy {
        let app = self.store.get_raw::<App>(&format!("default/{app}")).unwrap();
        self.store.get_raw(&format!("default/{}", app.deploy)).unwrap()
    }

    /// Lets hosts, clients and control act once. Returns whether control has anything to do.
    pub(super) async fn tick(&mut self) -> bool {
        self.context.now_ms += TICK_MS;
        let now_ms = self.context.now_ms;
        let world = self.hosts.step(&self.store, now_ms);
        self.write();
        self.cache.fill(&self.store, &self.hosts);
        self.view.update_without_sweep(now_ms, &self.store, Arc::new(world));
        let (desired, situation) = (&self.view.desired, self.view.situation(&self.timing, now_ms));
        let step = |deploy: &Deploy| match deploy.state {
            // Edges apply records at once here.
            DeployState::Serving => Some(Step::Finish(deploy.org.clone(), deploy.id.clone())),
            _ => running_step(deploy, desired, &situation),
        };
        let (steps, changing): (Vec<Step>, _) = desired
            .deploys
            .values()
            .filter_map(|deploy| Some((step(deploy)?, (deploy.org.clone(), deploy.app.clone()))))
            .unzip();
        let actions = self.view.plan(&self.timing, now_ms, &changing);
        if steps.is_empty() && actions.is_empty() {
            return self.view.desired.is_busy();
        }
        let context = self.context.clone();
        self.store.change(move |change| apply(change, &context, steps, actions)).await.unwrap();
        // Ids and placements are ordered by their time.
        self.context.now_ms += 1;
        true
    }

    /// Writes to the database, which must have all that it has acknowledged.
    fn write(&mut self) {
        let serving = self.hosts.serving("db");
        assert!(serving.len() <= 1, "two databases serve: {serving:#?}");
        self.outage.1 = if serving.is_empty() { self.outage.1 + 1 } else { 0 };
        self.outage.0 = self.outage.0.max(self.outage.1);
        let Some((host, volumes)) = serving.first().map(|(host, db)| (*host, db.volumes().to_owned())) else {
            return;
        };
        let writes = self.hosts.0.get_mut(host).unwrap().disk.get_mut(&volumes).unwrap();
        assert_eq!(*writes, self.acknowledged, "the database on {host} serves without its data");
        (*writes, self.acknowledged) = (*writes + 1, self.acknowledged + 1);
        self.data = Some((host, volumes));
    }

    /// Runs until the app's deploy has ended. Returns whether the command that waits for it succeeds.
    pub(super) async fn wait(&mut self, app: &str) -> bool {
        for _ in 0..TICKS_MAX {
            match self.deploy(app).state {
                state if state.is_final() => return state == DeployState::Done,
                _ => self.tick().await,
            };
        }
        panic!("the deploy does not end: {:#?}", self.deploy(app));
    }

    pub(super) async fn settle(&mut self) {
        let mut quiet = 0;
        for _ in 0..TICKS_MAX {
            quiet = if self.tick().await { 0 } else { quiet + 1 };
            if quiet == QUIET_TICKS {
                return;
            }
        }
        panic!("control does not come to rest: {:#?}", self.view.desired.services);
    }

    /// Control forgets all that is not in the store.
    pub(super) fn restart_control(&mut self) {
        self.view = View::default();
    }

    pub(super) async fn restore_control(&mut self, backup: &Store) {
        let fra: RegionName = "fra".parse().unwrap();
        let placements =
            records(&self.store, Kind::PLACEMENT).into_iter().map(|(_, body)| (fra.clone(), body));
        let remains = ObservedState {
            placements: placements.collect(),
            regions: [fra].into(),
            ..ObservedState::default()
        };
        self.store = Store::volatile(Some(backup)).unwrap();
        let context = self.context.clone();
        let adopted = self.store.change(move |change| adopt(change, &context, remains));
        let _: ((), u64) = adopted.await.map_err(|error: StoreError| error.to_string()).unwrap();
        self.restart_control();
    }
}
