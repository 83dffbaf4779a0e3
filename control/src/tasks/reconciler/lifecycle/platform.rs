//! Control with simulated hosts and clients, in virtual time. Records reach all of them at once.

use super::control::{Control, compile_text};
use super::hosts::{Cache, HOSTS, Hosts, records};
use crate::apps::Context;
use crate::config::Timing;
use crate::state::store::objects::DeployState;
use crate::state::store::{Store, StoreError};
use crate::tasks::restore::{ObservedState, adopt};
use atoll_model::app::CompiledApp;
use atoll_model::{Kind, RegionName};
use atoll_testkit::lifecycle::Manifest;
use std::sync::Arc;

const TICK_MS: u64 = 250;
/// Longer than any wait of the reconciler or a host, but for the deadline of a deploy.
const QUIET_TICKS: u32 = 48;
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
    compile_text(&text)
}

#[derive(Debug)]
pub(super) struct Platform {
    pub control: Control,
    pub hosts: Hosts,
    pub cache: Cache,
    /// The writes that the database has acknowledged, and the host and volumes that took the last one.
    pub acknowledged: u64,
    pub data: Option<(&'static str, String)>,
    /// The volumes with older data that a user is waiting for.
    pub confirmed_volumes: Option<String>,
    /// The longest time without a database since it was reset, in ticks, and the time up to now.
    pub outage: (u32, u32),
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
        let hosts = HOSTS.map(|name| name.parse().unwrap());
        Self {
            control: Control::new(context, "fra", &hosts, timing).await,
            hosts: Hosts::new(),
            cache: Cache::default(),
            acknowledged: 0,
            data: None,
            confirmed_volumes: None,
            outage: (0, 0),
        }
    }

    /// Lets hosts, clients and control act once. Returns whether control has anything to do.
    pub(super) async fn tick(&mut self) -> bool {
        self.control.context.now_ms += TICK_MS;
        let world = self.hosts.step(&self.control.store, self.control.context.now_ms);
        self.write();
        self.cache.fill(&self.control.store, &self.hosts);
        self.control.reconcile(Arc::new(world)).await.is_some() || self.control.view.desired.is_busy()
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
        if self.confirmed_volumes.take_if(|confirmed| *confirmed == volumes).is_some() {
            self.acknowledged = *writes;
        }
        assert_eq!(*writes, self.acknowledged, "the database on {host} serves without its data");
        (*writes, self.acknowledged) = (*writes + 1, self.acknowledged + 1);
        self.data = Some((host, volumes));
    }

    /// Runs until the app's deploy has ended. Returns whether the command that waits for it succeeds.
    pub(super) async fn wait(&mut self, app: &str) -> bool {
        for _ in 0..TICKS_MAX {
            match self.control.deploy(app).state {
                state if state.is_final() => return state == DeployState::Done,
                _ => self.tick().await,
            };
        }
        panic!("the deploy does not end: {:#?}", self.control.deploy(app));
    }

    pub(super) async fn settle(&mut self) {
        let mut quiet = 0;
        for _ in 0..TICKS_MAX {
            quiet = if self.tick().await { 0 } else { quiet + 1 };
            if quiet == QUIET_TICKS {
                return;
            }
        }
        panic!("control does not come to rest: {:#?}", self.control.view.desired.services);
    }

    pub(super) async fn restore_control(&mut self, backup: &Store) {
        let fra: RegionName = "fra".parse().unwrap();
        let placements =
            records(&self.control.store, Kind::PLACEMENT).into_iter().map(|(_, body)| (fra.clone(), body));
        let remains = ObservedState {
            placements: placements.collect(),
            regions: [fra].into(),
            ..ObservedState::default()
        };
        self.control.store = Store::volatile(Some(backup)).unwrap();
        let context = self.control.context.clone();
        let adopted = self.control.store.change(move |change| adopt(change, &context, remains));
        let _: ((), u64) = adopted.await.map_err(|error: StoreError| error.to_string()).unwrap();
        self.control.restart();
    }
}
