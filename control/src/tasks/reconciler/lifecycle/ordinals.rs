//! A database with several instances and regions, in seeded sequences of commands. After each one, it must run on the
//! volumes that a small model names, and must warn of all others.
//!
//! `ATOLL_ORDINAL_SEEDS=0..5000` runs other sequences than the usual ones.

use super::control::{Control, compile_text};
use super::hosts::{Host, records};
use super::{Story, seeds, shop};
use crate::apps::recovery::{self, VolumeProgress};
use crate::apps::restores::{self, destination};
use crate::apps::volume_order::VolumeOrder;
use crate::apps::{self, Context, volume_warnings};
use crate::config::Timing;
use crate::state::store::objects::{
    Backup, Backups, DeployState, LostVolumes, PlatformDefaults, VolumeLocation, VolumeSet,
};
use crate::state::world::{ObservedInstance, World};
use crate::testing::node;
use atoll_model::{Kind, Role};
use atoll_wire::record::{self, instance::State};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Each has a host of its name. Manifests list only the first two.
const REGIONS: [&str; 3] = ["fra", "was", "sin"];
const DATABASE: &str = "default/shop/db";
const TICKS_MAX: usize = 600;

/// The instances in the manifest's regions.
type Counts = [usize; 2];

/// Volumes are named by a number, which counts through the candidates.
#[derive(Debug, Clone, Copy)]
enum Command {
    Deploy {
        counts: Counts,
        is_immediate: bool,
    },
    /// With `then_use`, somebody switches the first region's volumes before the deploy's instances have stopped.
    CancelledDeploy {
        counts: Counts,
        ticks: u32,
        then_use: bool,
    },
    Restart,
    DeleteAndDeploy,
    Restore(usize),
    /// Restores the first region's only instance into the third, or back.
    Relocate,
    UseSurplus(usize),
    /// A leader of an earlier version has stored the first volumes.
    DropOrdinal,
}

fn draw(random: &mut StdRng) -> Command {
    let counts = [[1, 1, 2, 3][random.random_range(0..4)], random.random_range(0..=2)];
    match random.random_range(0..14) {
        0..=3 => Command::Deploy { counts, is_immediate: random.random() },
        4..=5 => {
            Command::CancelledDeploy { counts, ticks: random.random_range(0..40), then_use: random.random() }
        }
        6 => Command::Restart,
        7 => Command::DeleteAndDeploy,
        8..=9 => Command::Restore(random.random_range(0..6)),
        10 => Command::Relocate,
        11..=12 => Command::UseSurplus(random.random_range(0..6)),
        _ => Command::DropOrdinal,
    }
}

struct Trial {
    control: Control,
    hosts: [Host; 3],
    world: Arc<World>,
    version: u32,
    counts: Counts,
    /// The model: the ids of each region's usable volumes, in their order.
    volumes: [Vec<String>; 2],
    known: BTreeSet<String>,
}

impl Trial {
    async fn start(context: &Context) -> Self {
        let timing = Timing { settle_ms: 250, min_healthy_ms: 500, ..Timing::default() };
        let control = Control::new(context, "fra", &[], timing).await;
        let prepared = control.command(|change, context, _| {
            REGIONS
                .iter()
                .for_each(|region| context.regions.add(change, &region.parse().unwrap(), context.now_ms));
            Ok(change.put(&PlatformDefaults { confirm_left_data: true, ..PlatformDefaults::default() })?)
        });
        prepared.await.unwrap();
        let (hosts, world, version, counts, volumes, known) = Default::default();
        let mut trial = Self { control, hosts, world, version, counts, volumes, known };
        trial.run(Command::Deploy { counts: [1, 0], is_immediate: false }).await;
        trial
    }

    /// Returns whether control has anything to do.
    async fn tick(&mut self) -> bool {
        self.control.context.now_ms += 250;
        let (store, mut world) = (&self.control.store, World::default());
        let placements = records::<record::Placement>(store, Kind::PLACEMENT);
        for (region, host) in REGIONS.into_iter().zip(&mut self.hosts) {
            let own = placements.iter().map(|(_, placement)| placement).filter(|one| one.host == region);
            host.step(own, store, self.control.context.now_ms);
            let (name, seen) = node(region, region, Role::Host);
            for (id, instance) in &host.instances {
                let observed = ObservedInstance::from_record(name.clone(), region, instance.facts.clone());
                world.instances.insert(&id.parse().unwrap(), observed);
            }
            world.nodes.insert(name, seen);
        }
        self.world = Arc::new(world);
        let has_acted = self.control.reconcile(Arc::clone(&self.world)).await.is_some();
        let mut created = self.control.store.list::<VolumeSet>("");
        created.retain(|set| self.known.insert(set.id.to_string()));
        created.sort_by_key(|set| set.ordinal);
        for set in created {
            self.volumes[usize::from(set.region.as_str() == "was")].push(set.id.to_string());
        }
        has_acted || self.control.view.desired.is_busy()
    }

    async fn settle(&mut self) {
        let mut quiet = 0;
        for _ in 0..TICKS_MAX {
            quiet = if self.tick().await { 0 } else { quiet + 1 };
            if quiet == 20 {
                return;
            }
        }
        panic!("control does not come to rest: {:#?}", self.control.view.desired.services);
    }

    /// Returns whether the deploy has needed `--leave-data`.
    async fn submit(&mut self, counts: Counts, is_immediate: bool) -> bool {
        self.version += 1;
        let listed = REGIONS.iter().zip(counts).filter(|(_, count)| *count > 0);
        let regions = Vec::from_iter(listed.map(|(region, count)| format!("regions.{region}.min = {count}")))
            .join("\n");
        let app = compile_text(&format!(
            "manifest = 1\napp = \"shop\"\n{regions}\n[service.db]\nrun = [\"./db\"]\nprotocol = \"tcp\"\n\
             env.VERSION = \"{}\"\nrelease.strategy = \"{}\"\nvolume = [{{ name = \"data\" }}]\n",
            self.version,
            if is_immediate { "immediate" } else { "rolling" }
        ));
        let accepted = self.control.command(move |change, context, caller| {
            let is_refused = volume_warnings::check_unconfirmed(change, &caller.org, &app).is_err();
            apps::accept(change, context, caller, &app, Default::default()).map(|_| is_refused)
        });
        accepted.await.unwrap()
    }

    fn stored(&self, id: &str) -> VolumeSet {
        self.control.store.get::<VolumeSet>(&format!("{DATABASE}/{id}")).unwrap()
    }

    /// The regions and ordinals of all usable volumes.
    fn places(&self) -> Vec<(usize, usize)> {
        (0..2)
            .flat_map(|region| (0..self.volumes[region].len()).map(move |ordinal| (region, ordinal)))
            .collect()
    }

    async fn restore(&mut self, (region, ordinal): (usize, usize), to: Option<&'static str>) {
        let (backups, world) =
            (Backups::of(self.stored(&self.volumes[region][ordinal])), Arc::clone(&self.world));
        let restored = self.control.command(move |change, context, _| {
            let location = destination::choose(change, &world, &backups, to).unwrap();
            let set = restores::start(change, context, backups, "backup".to_owned(), location)?;
            Ok(restores::finish(change, &set, Ok(()), context.now_ms).map(|()| set)?)
        });
        let set = restored.await.unwrap();
        let host = REGIONS.iter().position(|name| *name == set.host.as_str()).unwrap();
        self.hosts[host].disk.insert(set.id.to_string(), 0);
        self.known.insert(set.id.to_string());
        self.volumes[region][ordinal] = set.id.to_string();
    }

    async fn use_surplus(&mut self, number: usize) {
        let mut places = self.places();
        places.retain(|&(region, ordinal)| {
            (1..=ordinal).contains(&self.counts[region])
                && !self.stored(&self.volumes[region][ordinal]).is_new
        });
        let Some(&(region, ordinal)) = places.iter().cycle().nth(number) else { return };
        let id = self.volumes[region].remove(ordinal);
        let set = self.stored(&id);
        self.volumes[region][self.counts[region] - 1] = id;
        self.control
            .command(|change, context, _| Ok(restores::take_over(change, set, None, context.now_ms)?))
            .await
            .unwrap()
            .unwrap();
    }

    async fn cancel(&mut self, counts: Counts, ticks: u32) {
        self.submit(counts, false).await;
        for _ in 0..ticks {
            self.tick().await;
        }
        if self
            .control
            .command(|change, context, caller| apps::accept_cancel(change, context, caller, &shop()))
            .await
            .is_err()
        {
            self.counts = counts;
            return;
        }
        let warnings = self.control.deploy("shop").warnings.concat();
        assert!(
            self.serving().iter().all(|id| self.expected().contains(id) || warnings.contains(id)),
            "{warnings}"
        );
    }

    async fn run(&mut self, command: Command) {
        match command {
            Command::Deploy { counts, is_immediate } => {
                let leaves_data = (0..2).any(|region| counts[region] < self.counts[region]);
                assert_eq!(self.submit(counts, is_immediate).await, leaves_data);
                self.counts = counts;
                self.settle().await;
                assert_eq!(self.control.deploy("shop").state, DeployState::Done);
            }
            Command::CancelledDeploy { counts, ticks, then_use } => {
                self.cancel(counts, ticks).await;
                if then_use {
                    self.use_surplus(0).await;
                }
            }
            Command::Restart => {
                self.control
                    .command(|change, context, caller| {
                        apps::accept_restart(change, context, caller, &shop(), None)
                    })
                    .await
                    .unwrap();
            }
            Command::DeleteAndDeploy => {
                self.control
                    .command(|change, context, caller| apps::accept_delete(change, context, caller, &shop()))
                    .await
                    .unwrap();
                self.settle().await;
                self.submit(self.counts, false).await;
            }
            Command::Restore(number) => {
                self.restore(self.places().into_iter().cycle().nth(number).unwrap(), None).await
            }
            Command::Relocate if self.counts[0] == 1 => {
                let is_home = self.stored(&self.volumes[0][0]).manifest_region.is_none();
                self.restore((0, 0), Some(if is_home { "sin" } else { "fra" })).await;
                self.volumes[0].truncate(1);
            }
            Command::UseSurplus(number) => self.use_surplus(number).await,
            // Earlier versions know no order among the volumes in use, nor among the others.
            Command::DropOrdinal if self.counts[0] == 1 && self.volumes[0].len() <= 2 => {
                let set = VolumeSet { ordinal: None, ..self.stored(&self.volumes[0][0]) };
                self.control.command(move |change, _, _| Ok(change.put(&set)?)).await.unwrap();
            }
            Command::Relocate | Command::DropOrdinal => {}
        }
        self.settle().await;
        assert_eq!(self.serving(), self.expected(), "{:#?}", self.control.store.list::<VolumeSet>(""));
        let order = self.control.store.read(|store| VolumeOrder::read(store, &DATABASE.parse().unwrap()));
        assert_eq!(order.sets.len(), self.places().len());
        for set in order.sets.iter().filter(|set| !set.is_new) {
            assert_ne!(
                volume_warnings::of_surplus(&order, set).is_some(),
                self.expected().contains(set.id.as_str())
            );
        }
    }

    fn serving(&self) -> BTreeSet<String> {
        let instances = self.hosts.iter().flat_map(|host| host.instances.values());
        instances
            .filter(|one| one.facts.state() == State::Healthy)
            .map(|one| one.volumes().to_owned())
            .collect()
    }

    fn expected(&self) -> BTreeSet<String> {
        self.volumes.iter().zip(self.counts).flat_map(|(ids, count)| ids[..count].to_vec()).collect()
    }
}

#[tokio::test]
async fn instances_run_on_the_first_volumes_of_their_region() {
    let real = crate::testing::Platform::start().await;
    for seed in seeds("ATOLL_ORDINAL_SEEDS", 0..20) {
        let (mut random, mut story) = (StdRng::seed_from_u64(seed), Story(seed, Vec::new()));
        let mut trial = Trial::start(&real.parts.context).await;
        for _ in 0..12 {
            story.1.push(draw(&mut random));
            trial.run(story.1[story.1.len() - 1]).await;
            super::recoveries::check(&trial.control, REGIONS, DATABASE).await;
        }
    }
}

#[tokio::test]
async fn a_recovery_never_maps_surplus_volumes_onto_live_ones() {
    let real = crate::testing::Platform::start().await;
    let mut trial = Trial::start(&real.parts.context).await;
    for counts in [[1, 1], [1, 0]] {
        trial.run(Command::Deploy { counts, is_immediate: false }).await;
    }
    let [live, left] = [0, 1].map(|region| trial.stored(&trial.volumes[region][0]));
    let mut world = World::default();
    let (name, seen) = node("fra", "fra", Role::Host);
    world.nodes.insert(name, seen);
    let attempt = trial.control.command(move |change, context, _| {
        let lost = LostVolumes::of(&left, 1);
        let kept = vec![Backup::at(1)];
        let backups = Backups { kept, ..Backups::of(left.clone()) };
        change.put(&backups)?;
        let progress =
            recovery::progress(change, &world, &[(left.region.clone(), live.region.clone())].into(), &lost);
        // This restore began while the service still ran in the lost region.
        let location = VolumeLocation { manifest_region: Some(left.region), ..live.location() };
        let new = restores::start(change, context, backups, String::new(), location)?;
        change.put(&LostVolumes { attempt: Some(new.id.clone()), ..lost })?;
        restores::finish(change, &new, Ok(()), context.now_ms)?;
        Ok((progress, new.id.to_string()))
    });
    let (progress, id) = attempt.await.unwrap();
    assert!(matches!(progress, VolumeProgress::Waiting(_)), "{progress:?}");
    assert!(trial.stored(&id).restoring.unwrap().has_failed());
    trial.known.insert(id);
    trial.run(Command::Restart).await;
}

#[tokio::test]
async fn one_of_several_instances_cannot_follow_volumes_to_another_region() {
    let real = crate::testing::Platform::start().await;
    let mut trial = Trial::start(&real.parts.context).await;
    let first = trial.volumes[0][0].clone();
    trial.run(Command::Relocate).await;
    trial.run(Command::Deploy { counts: [2, 0], is_immediate: false }).await;
    let set = trial.stored(&first);
    let result = trial
        .control
        .command(|change, context, _| Ok(restores::take_over(change, set, None, context.now_ms)?));
    assert!(result.await.unwrap().unwrap_err().to_string().contains("several instances in sin"));
    trial.run(Command::Restart).await;
}
