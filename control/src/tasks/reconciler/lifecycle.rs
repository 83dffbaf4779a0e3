//! The life of an app in seeded sequences of commands and faults. After each one, control and simulated hosts must agree
//! with a small model: in what serves, in the database's data, and in whether the command succeeded.
//!
//! `ATOLL_LIFECYCLE_SEEDS=0..5000` runs other sequences than the usual ones.
#![allow(clippy::unwrap_used, reason = "tests")]

mod control;
mod data;
mod guards;
mod hosts;
mod ordinals;
mod platform;
mod recoveries;
mod repair;

use crate::apps::release_commands::{self, ReleaseCommand};
use crate::apps::{self, Context, DeployRejection, RollbackTarget, drains, preview, records, secrets};
use crate::state::store::Store;
use crate::state::store::objects::{DrainMarker, DrainRequest, Placement, Secret, VolumeSet};
use atoll_model::{AppName, Kind};
use atoll_testkit::lifecycle::{Manifest, Model, Web};
use atoll_wire::record;
use control::Control;
use data::{Rename, RestoreOutcome};
use hosts::HOSTS;
use platform::{Platform, compile};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

const SEEDS: Range<u64> = 0..40;
const STEPS: usize = 16;
/// The ticks for which a deploy may leave the database away: the old program's end and the new one's start.
const HANDOVER_TICKS: u32 = 4;

#[derive(Debug, Clone, Copy)]
enum Event {
    /// Which of `web`, `db` and the route change, whether by a canary, and the service that then crashes.
    Deploy {
        web: bool,
        db: bool,
        route: bool,
        is_canary: bool,
        crashes: &'static str,
    },
    /// A deploy of `web` and the route, into which something comes after some ticks.
    Interrupted(u32, Interruption),
    Abort,
    Promote,
    Rollback,
    RollbackWeb,
    Scale(u32),
    SetSecret,
    Preview,
    /// Drains a host, or ends that.
    Drain(&'static str),
    /// A host goes down, or comes back.
    Outage(&'static str),
    /// A machine with an empty disk joins under a host's name.
    Replace(&'static str),
    /// `atoll volumes remove --lost`.
    GiveUpData,
    /// A deploy without `--leave-data`.
    Rename(Rename),
    /// `atoll backups restore --to HOST`.
    RestoreVolumes(&'static str, RestoreOutcome),
    Backup,
    Restore,
}

#[derive(Debug, Clone, Copy)]
enum Interruption {
    Rollback,
    Cancel,
    RestartOfControl,
}

fn event(random: &mut StdRng) -> Event {
    let host = HOSTS[random.random_range(0..HOSTS.len())];
    let (route, ticks) = (random.random_bool(0.4), random.random_range(0..10));
    let deploy = |web, db, is_canary, crashes| Event::Deploy {
        web,
        db,
        route: route || !(web || db),
        is_canary,
        crashes,
    };
    match random.random_range(0..34) {
        0..=2 => deploy(true, false, false, ""),
        3 => deploy(false, true, false, ""),
        4 => deploy(true, true, false, ""),
        5 => deploy(false, false, false, ""),
        6 => deploy(true, true, false, "web"),
        7 => deploy(false, true, false, "db"),
        8..=9 => deploy(true, false, true, ""),
        10 => Event::Interrupted(ticks, Interruption::Rollback),
        11 => Event::Interrupted(ticks, Interruption::Cancel),
        12 => Event::Interrupted(ticks, Interruption::RestartOfControl),
        13 => Event::Abort,
        14 => Event::Promote,
        15..=18 => Event::Rollback,
        19 => Event::RollbackWeb,
        20 => Event::Scale(random.random_range(1..=3)),
        21 => Event::SetSecret,
        22 => Event::Preview,
        23 => Event::Drain(host),
        24..=25 => Event::Outage(host),
        26 => Event::Replace(host),
        27 => Event::GiveUpData,
        28 => Event::Backup,
        29 => Event::Restore,
        30 => Event::Rename([Rename::Volume, Rename::Service, Rename::Region][random.random_range(0..3)]),
        31 => Event::RestoreVolumes(host, RestoreOutcome::Success),
        32 => Event::RestoreVolumes(host, RestoreOutcome::Failure),
        _ => Event::RestoreVolumes(host, RestoreOutcome::Late),
    }
}

fn shop() -> AppName {
    "shop".parse().unwrap()
}

struct Trial {
    platform: Platform,
    model: Model,
    /// The last number that was given to a version or a route.
    counter: u32,
    drained: BTreeSet<&'static str>,
    backup: (Store, Model),
}

impl Trial {
    async fn start(context: &Context) -> Self {
        let first = Manifest { web: Web { version: 1, is_canary: false }, db: 1, route: 1 };
        let platform = Platform::new(context).await;
        let backup = (platform.control.store.clone(), Model::new(first));
        let mut trial =
            Self { platform, model: Model::new(first), counter: 1, drained: BTreeSet::new(), backup };
        trial.submit(first, "").await;
        assert!(trial.platform.wait("shop").await);
        trial.happen(Event::Backup).await;
        trial
    }

    /// Whether the host with the database's data is up and still has it.
    fn has_data(&self) -> bool {
        let (host, volumes) = self.platform.data.as_ref().unwrap();
        let host = &self.platform.hosts.0[host];
        !host.is_down && host.disk.contains_key(volumes)
    }

    /// Whether the app can change to this.
    fn can_run(&self, new: Manifest) -> bool {
        let is_drained = self.platform.data.as_ref().is_some_and(|(host, _)| self.drained.contains(host));
        new.db == self.model.now.db || (self.has_data() && !is_drained)
    }

    /// Whether another host than this one takes instances.
    fn has_other_host(&self, name: &str) -> bool {
        self.platform
            .hosts
            .0
            .iter()
            .any(|(other, host)| *other != name && !host.is_down && !self.drained.contains(other))
    }

    fn edited(&mut self, web: Option<bool>, db: bool, route: bool) -> Manifest {
        self.counter += 1;
        let (old, next) = (self.model.manifest(), self.counter);
        let web = web.map_or(old.web, |is_canary| Web { version: next, is_canary });
        Manifest { web, db: if db { next } else { old.db }, route: if route { next } else { old.route } }
    }

    async fn submit(&mut self, new: Manifest, crashes: &str) {
        let app = compile("shop", new, crashes);
        self.platform
            .control
            .command(move |change, context, caller| {
                apps::accept(change, context, caller, &app, Default::default())
            })
            .await
            .unwrap();
        self.model.begin(new);
    }

    async fn deploy(&mut self, new: Manifest, crashes: &str) {
        let (succeeds, had_data) = (crashes.is_empty() && self.can_run(new), self.has_data());
        self.platform.outage = (0, 0);
        self.submit(new, crashes).await;
        assert_eq!(
            self.platform.wait("shop").await,
            succeeds,
            "{:?}",
            self.platform.control.deploy("shop").cause
        );
        if succeeds {
            self.model.deployed(new);
            self.check_pause(had_data);
            self.check_serving(false);
        }
    }

    async fn roll_back(&mut self, service: Option<&'static str>, expected: Option<Model>) {
        let accepted = self.platform.control.command(move |change, context, caller| {
            let service = service.map(|name| name.parse().unwrap());
            let plan = apps::plan_rollback(
                change,
                context,
                caller,
                &shop(),
                service.as_ref(),
                RollbackTarget::Previous,
            )?;
            apps::accept_rollback(change, context, caller, plan)
        });
        let accepted = accepted.await;
        assert_eq!(accepted.is_ok(), expected.is_some(), "{accepted:?}");
        let Some(expected) = expected else { return };
        let succeeds = self.can_run(expected.now);
        assert_eq!(
            self.platform.wait("shop").await,
            succeeds,
            "{:?}",
            self.platform.control.deploy("shop").cause
        );
        self.model.canary = None;
        if succeeds {
            self.model = expected;
            self.check_serving(false);
        }
    }

    async fn interrupt(&mut self, ticks: u32, by: Interruption) {
        let new = self.edited(Some(false), false, true);
        self.submit(new, "").await;
        for _ in 0..ticks {
            self.platform.tick().await;
        }
        match by {
            Interruption::Rollback => {
                self.model.deployed(new);
                self.roll_back(None, self.model.rolled_back()).await;
            }
            Interruption::Cancel => {
                let cancelled = self
                    .platform
                    .control
                    .command(|change, context, caller| apps::accept_cancel(change, context, caller, &shop()));
                if cancelled.await.is_err() {
                    self.model.deployed(new);
                }
            }
            Interruption::RestartOfControl => {
                self.platform.control.restart();
                assert!(self.platform.wait("shop").await);
                self.model.deployed(new);
            }
        }
    }

    async fn order(&mut self, order: ReleaseCommand) -> bool {
        let followed = self.platform.control.command(move |change, context, caller| {
            Ok(release_commands::follow(
                change,
                context,
                Some(caller),
                &"default/shop/web".parse().unwrap(),
                order,
            )
            .is_ok())
        });
        let is_followed = followed.await.unwrap();
        assert_eq!(is_followed, self.model.canary.is_some());
        is_followed
    }

    async fn preview(&mut self) {
        let mut app = compile("shop-pr", self.edited(Some(false), false, true), "");
        app.services.retain(|name, _| name.as_str() == "web");
        let accepted = self.platform.control.command(move |change, context, caller| {
            let app = preview::adapt(context, app);
            apps::accept(change, context, caller, &app, Default::default())
        });
        accepted.await.unwrap();
        assert!(self.platform.wait("shop-pr").await);
    }

    async fn drain(&mut self, host: &'static str) {
        let ends = self.drained.remove(host);
        if !ends && !self.has_other_host(host) {
            return;
        }
        self.drained.extend((!ends).then_some(host));
        let changed = self.platform.control.command(move |change, context, _| {
            let (what, fra) = (DrainMarker::Node(host.parse().unwrap()), "fra".parse().unwrap());
            match ends {
                true => assert!(drains::end(change, &what, &fra)),
                false => drop(drains::drain(
                    change,
                    DrainRequest { what, by: String::new(), since_ms: context.now_ms },
                    &fra,
                )?),
            }
            Ok(())
        });
        changed.await.unwrap();
    }

    async fn give_up_data(&mut self) {
        let id = self.platform.data.take().unwrap().1;
        let removed = self.platform.control.command(move |change, _, _| {
            let users =
                apps::volumes::users(change.list::<Placement>("default/shop/db/"), &id.parse().unwrap());
            users.iter().for_each(|user| records::displace(change, user));
            change.remove::<VolumeSet>(&format!("default/shop/db/{id}"));
            Ok::<_, DeployRejection>(())
        });
        removed.await.unwrap();
        self.platform.acknowledged = 0;
    }

    async fn happen(&mut self, event: Event) {
        match event {
            Event::Deploy { web, db, route, is_canary, crashes } => {
                let new = self.edited(web.then_some(is_canary), db, route);
                self.deploy(new, crashes).await;
            }
            Event::Interrupted(ticks, by) => self.interrupt(ticks, by).await,
            Event::Abort => {
                let expected = self.model.rolled_back_by_abort();
                self.order(ReleaseCommand::Abort("it is bad".to_owned())).await;
                self.model.canary = None;
                if let Some(expected) = expected {
                    assert!(self.platform.wait("shop").await);
                    self.model = expected;
                }
            }
            Event::Promote => {
                if self.order(ReleaseCommand::Promote).await {
                    assert!(self.platform.wait("shop").await);
                    self.model.promote();
                }
            }
            Event::Rollback => self.roll_back(None, self.model.rolled_back()).await,
            Event::RollbackWeb => self.roll_back(Some("web"), self.model.web_rolled_back()).await,
            Event::Scale(count) => {
                let scaled = self.platform.control.command(move |change, context, caller| {
                    let regions = [("fra".parse().unwrap(), Some(count))].into();
                    apps::accept_scale(change, context, caller, &shop(), &"web".parse().unwrap(), &regions)
                });
                scaled.await.unwrap();
                assert!(self.platform.wait("shop").await);
                self.model.scale = count as usize;
            }
            Event::SetSecret => {
                let set = self.platform.control.command(|change, context, caller| {
                    let values = [("key".parse().unwrap(), context.now_ms.to_string().into_bytes())].into();
                    Ok(secrets::set(change, context, caller, None, &values, true).unwrap())
                });
                set.await.unwrap();
                assert!(self.platform.wait("shop").await);
            }
            Event::Preview => self.preview().await,
            Event::Drain(host) => self.drain(host).await,
            Event::Outage(name) => {
                let may_fail = self.has_other_host(name);
                let host = self.platform.hosts.0.get_mut(name).unwrap();
                host.is_down = !host.is_down && may_fail;
            }
            Event::Replace(name) => drop(self.platform.hosts.0.insert(name, hosts::Host::default())),
            Event::GiveUpData if !self.has_data() => self.give_up_data().await,
            // A drain that comes back with the backup could leave no host.
            Event::Backup if self.drained.is_empty() => {
                self.platform.settle().await;
                self.backup =
                    (Store::volatile(Some(&self.platform.control.store)).unwrap(), self.model.clone());
            }
            Event::Restore => {
                let had_data = self.has_data();
                self.platform.outage = (0, 0);
                self.platform.restore_control(&self.backup.0).await;
                self.platform.cache = hosts::Cache::default();
                self.model = self.backup.1.clone();
                self.drained.clear();
                self.platform.settle().await;
                self.check_pause(had_data);
                // Later revisions were not rolled back: their responses keep their lifetime, as after a deploy.
                self.platform.cache = hosts::Cache::default();
            }
            Event::Rename(rename) => self.rename(rename).await,
            Event::RestoreVolumes(host, outcome) => self.restore_volumes(host, outcome).await,
            Event::GiveUpData | Event::Backup => {}
        }
        self.continue_restores().await;
        self.platform.settle().await;
        self.check_serving(true);
    }

    fn check_pause(&self, had_data: bool) {
        let ticks = self.platform.outage.0;
        assert!(!had_data || ticks <= HANDOVER_TICKS, "the database was away for {ticks} ticks");
    }

    /// Compares what serves with the model. When a command returns, instances that get no requests may still run.
    fn check_serving(&self, is_settled: bool) {
        let (Platform { control: Control { store, .. }, hosts, cache, .. }, model) =
            (&self.platform, &self.model);
        let clusters: BTreeMap<String, record::Cluster> =
            hosts::records(store, Kind::CLUSTER).into_iter().collect();
        let shares = &clusters["default/shop/web"].shares;
        let mut web = hosts.serving("web");
        web.retain(|(_, one)| {
            is_settled
                || !shares
                    .iter()
                    .any(|share| share.revision == one.placement.revision && share.hundredths == 0)
        });
        let expected: BTreeSet<u32> =
            model.canary.into_iter().chain([model.now.web]).map(|web| web.version).collect();
        assert_eq!(
            web.iter().map(|(_, one)| one.version()).collect::<BTreeSet<_>>(),
            expected,
            "versions of web"
        );
        let hosts_of_app = hosts::records::<record::VirtualHost>(store, Kind::VIRTUAL_HOST).into_iter();
        let routes =
            hosts_of_app.filter(|(_, host)| host.app == "shop").flat_map(|(_, host)| host.host_routes);
        let routes: String = routes.flat_map(|section| section.routes).collect();
        assert!(routes.contains(&format!("route-{}.", model.now.route)), "{routes}");
        let db: Vec<u32> = hosts.serving("db").iter().map(|(_, one)| one.version()).collect();
        assert_eq!(db, Vec::from_iter(self.has_data().then_some(model.now.db)), "version of db");
        if !is_settled {
            return;
        }
        assert_eq!(web.iter().filter(|(_, one)| one.version() == model.now.web.version).count(), model.scale);
        let secret = store.get::<Secret>("default/key").unwrap().version;
        assert!(
            web.iter().all(|(host, one)| one.secret == secret && !self.drained.contains(host)),
            "{web:#?}"
        );
        let is_allowed = |version: &u32| {
            expected.contains(version) || model.lineage.iter().any(|web| web.version == *version)
        };
        let stored = cache.versions(store);
        assert!(stored.iter().all(is_allowed), "the cache has responses of {stored:?}");
    }
}

/// Says which sequence has failed.
struct Story<E: std::fmt::Debug>(u64, Vec<E>);

impl<E: std::fmt::Debug> Drop for Story<E> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("seed {}: {:?}", self.0, self.1);
        }
    }
}

/// The seeds that an environment variable names.
fn seeds(variable: &str, default: Range<u64>) -> Range<u64> {
    std::env::var(variable).map_or(default, |range| {
        let (from, to) = range.split_once("..").expect("a range such as 0..5000");
        from.parse().unwrap()..to.parse().unwrap()
    })
}

#[tokio::test]
async fn control_agrees_with_the_model_after_every_step() {
    let real = crate::testing::Platform::start().await;
    for seed in seeds("ATOLL_LIFECYCLE_SEEDS", SEEDS) {
        let (mut random, mut story) = (StdRng::seed_from_u64(seed), Story(seed, Vec::new()));
        let mut trial = Trial::start(&real.parts.context).await;
        for _ in 0..STEPS {
            story.1.push(event(&mut random));
            trial.happen(story.1[story.1.len() - 1]).await;
        }
    }
}
