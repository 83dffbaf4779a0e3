//! No code serves without its guards, however commands overlap. Unlike the model's sequences, these don't wait for a
//! deploy to end.
//!
//! `ATOLL_GUARD_SEEDS=0..5000` runs other sequences than the usual ones.

use super::hosts::records;
use super::platform::{Platform, compile};
use super::{Story, seeds, shop};
use crate::apps::release_commands::{self, ReleaseCommand};
use crate::apps::{self, RollbackTarget};
use crate::state::store::objects::App;
use atoll_model::Kind;
use atoll_testkit::lifecycle::{Manifest, Web};
use atoll_wire::record::{self, placement};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

const SEEDS: Range<u64> = 0..40;
const COMMANDS: usize = 14;

#[derive(Debug, Clone, Copy)]
enum Command {
    /// Which of `web`, `db` and the guard change, whether by a canary, and the service that then crashes.
    Deploy {
        web: bool,
        db: bool,
        guard: bool,
        is_canary: bool,
        crashes: &'static str,
    },
    Cancel,
    Abort,
    Promote,
    Rollback,
    Restart,
}

fn command(random: &mut StdRng) -> Command {
    match random.random_range(0..16) {
        0..=7 => Command::Deploy {
            web: random.random_bool(0.8),
            db: random.random_bool(0.3),
            guard: random.random_bool(0.7),
            is_canary: random.random_bool(0.5),
            crashes: ["", "", "", "web", "db"][random.random_range(0..5)],
        },
        8 => Command::Cancel,
        9..=10 => Command::Abort,
        11..=12 => Command::Promote,
        13..=14 => Command::Rollback,
        _ => Command::Restart,
    }
}

fn guard_path(number: u32) -> String {
    format!("/guard/{number}/")
}

struct Trial {
    platform: Platform,
    /// The last manifest. The number of its route is that of its only guard too.
    manifest: Manifest,
    counter: u32,
    /// The guards that each version of `web` has been in a manifest with.
    guards: BTreeMap<u32, BTreeSet<u32>>,
}

impl Trial {
    async fn submit(&mut self, crashes: &str) {
        let Manifest { web, route, .. } = self.manifest;
        let mut app = compile("shop", self.manifest, crashes);
        let rule = json!({ "match": { "path": guard_path(route) }, "allow": ["192.0.2.0/24"] });
        app.hosts[0].protection.access.push(serde_json::from_value(rule).unwrap());
        let control = &self.platform.control;
        let accepted = control.command(move |change, context, caller| {
            apps::accept(change, context, caller, &app, Default::default())
        });
        accepted.await.unwrap();
        self.guards.entry(web.version).or_default().insert(route);
    }

    /// Gives a command. All but deploys may be refused.
    async fn give(&mut self, command: Command) {
        if let Command::Deploy { web, db, guard, is_canary, crashes } = command {
            self.counter += 1;
            let (old, next) = (self.manifest, self.counter);
            self.manifest = Manifest {
                web: if web { Web { version: next, is_canary } } else { old.web },
                db: if db { next } else { old.db },
                route: if guard { next } else { old.route },
            };
            return self.submit(crashes).await;
        }
        let given = self.platform.control.command(move |change, context, caller| {
            let order = match command {
                Command::Cancel => return apps::accept_cancel(change, context, caller, &shop()).map(drop),
                Command::Restart => {
                    return apps::accept_restart(change, context, caller, &shop(), None).map(drop);
                }
                Command::Rollback => {
                    let plan = apps::plan_rollback(
                        change,
                        context,
                        caller,
                        &shop(),
                        None,
                        RollbackTarget::Previous,
                    )?;
                    return apps::accept_rollback(change, context, caller, plan).map(drop);
                }
                Command::Promote => ReleaseCommand::Promote,
                _ => ReleaseCommand::Abort("it is bad".to_owned()),
            };
            let web = "default/shop/web".parse().unwrap();
            let _refusal = release_commands::follow(change, context, Some(caller), &web, order);
            Ok(())
        });
        let _refusal = given.await;
    }

    async fn run(&mut self, ticks: u32) {
        self.check();
        for _ in 0..ticks {
            self.platform.tick().await;
            self.check();
        }
    }

    /// Checks each instance that gateways would send a new request to.
    fn check(&self) {
        let store = &self.platform.control.store;
        let sections = records::<record::VirtualHost>(store, Kind::VIRTUAL_HOST);
        let rules: String =
            sections.into_iter().flat_map(|(_, host)| host.protection).map(|one| one.rules).collect();
        let clusters: BTreeMap<_, record::Cluster> = records(store, Kind::CLUSTER).into_iter().collect();
        let placements: BTreeMap<_, _> = records::<record::Placement>(store, Kind::PLACEMENT)
            .into_iter()
            .map(|(_, one)| (one.instance.clone(), one.state()))
            .collect();
        for (_, instance) in self.platform.hosts.serving("web") {
            let record::Placement { instance: id, revision, .. } = &instance.placement;
            let mut shares = clusters["default/shop/web"].shares.iter();
            let is_unused = shares.any(|share| share.revision == *revision && share.hundredths == 0)
                || placements.get(id) != Some(&placement::State::Run);
            let (version, own) = (instance.version(), &self.guards[&instance.version()]);
            assert!(
                is_unused || own.iter().any(|guard| rules.contains(&guard_path(*guard))),
                "version {version} serves without any of the guards {own:?}: {rules}"
            );
        }
    }

    async fn start(context: &apps::Context) -> Self {
        let manifest = Manifest { web: Web { version: 1, is_canary: false }, db: 1, route: 1 };
        let mut trial =
            Self { platform: Platform::new(context).await, manifest, counter: 1, guards: BTreeMap::new() };
        trial.submit("").await;
        assert!(trial.platform.wait("shop").await);
        trial
    }
}

#[tokio::test]
async fn no_code_serves_without_its_guards() {
    let real = crate::testing::Platform::start().await;
    for seed in seeds("ATOLL_GUARD_SEEDS", SEEDS) {
        let (mut random, mut story) = (StdRng::seed_from_u64(seed), Story(seed, Vec::new()));
        let mut trial = Trial::start(&real.parts.context).await;
        for _ in 0..COMMANDS {
            let (command, ticks) = (command(&mut random), [0, 2, 4, 6, 8, 12, 30][random.random_range(0..7)]);
            story.1.push((command, ticks));
            trial.give(command).await;
            trial.run(ticks).await;
        }
        trial.platform.settle().await;
        trial.check();
        let app = trial.platform.control.store.get_raw::<App>("default/shop").unwrap();
        assert!(app.undone_rules.is_empty(), "rules outlast their code: {:?}", app.undone_rules);
    }
}

#[tokio::test]
async fn a_deploy_that_fails_does_not_undo_the_promotion_before_it() {
    let real = crate::testing::Platform::start().await;
    let mut trial = Trial::start(&real.parts.context).await;
    trial.give(Command::Deploy { web: true, db: false, guard: true, is_canary: true, crashes: "" }).await;
    assert!(trial.platform.wait("shop").await);
    trial.give(Command::Promote).await;
    trial.give(Command::Deploy { web: false, db: true, guard: false, is_canary: true, crashes: "db" }).await;
    assert!(!trial.platform.wait("shop").await);
    trial.platform.settle().await;
    let serving = trial.platform.hosts.serving("web");
    assert_eq!(serving.iter().map(|(_, one)| one.version()).collect::<Vec<_>>(), [2]);
}

#[tokio::test]
async fn a_promotion_that_is_cancelled_takes_the_routes_of_its_release_back() {
    let real = crate::testing::Platform::start().await;
    for ticks in 0..3 {
        let mut trial = Trial::start(&real.parts.context).await;
        let hosts =
            |trial: &Trial| trial.platform.control.store.get_raw::<App>("default/shop").unwrap().hosts;
        let before = hosts(&trial);
        trial.give(Command::Deploy { web: true, db: false, guard: true, is_canary: true, crashes: "" }).await;
        assert!(trial.platform.wait("shop").await);
        trial.give(Command::Promote).await;
        trial.run(ticks).await;
        let is_running = !trial.platform.control.deploy("shop").state.is_final();
        trial.give(Command::Cancel).await;
        trial.run(40).await;
        assert!(is_running && hosts(&trial) == before, "after {ticks} ticks: {:?}", hosts(&trial));
    }
}
