//! Repair under seeded faults, at default timing: the verdicts of the real membership protocol drive the reconciler.
//!
//! `ATOLL_REPAIR_SEEDS=0..500` runs other seeds than the usual ones.

mod invariants;
mod region;

use super::control::compile_text;
use crate::apps::Context;
use crate::tasks::reconciler::plan::Action;
use invariants::{Invariants, check_convergence};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use region::{REGION, Region, TICK_MS};
use std::ops::Range;

const SEEDS: Range<u64> = 7..14;
/// The sizes of the platforms, which the seeds take in turn.
const SIZES: [usize; 7] = [1, 2, 3, 4, 5, 6, 8];
/// The time by which the first deploys are done, and faults begin.
const CALM_MS: u64 = 16_000;
/// The time after the last fault within which the platform must have converged.
const HEALING_MAX_MS: u64 = 180_000;
const FOREVER: u64 = u64::MAX;
/// The app with an instance on each host.
const POOL: &str = "pool";

/// An app with one service.
struct App {
    name: &'static str,
    count: usize,
    /// The lines of its manifest that allow only one copy to run.
    exclusion: &'static str,
}

impl App {
    fn is_exclusive(&self) -> bool {
        !self.exclusion.is_empty()
    }
}

fn apps(region: &Region) -> [App; 4] {
    let hosts = region.machines.iter().filter(|machine| machine.is_host).count();
    [
        App { name: "web", count: 1, exclusion: "" },
        App { name: "singleton", count: 1, exclusion: "release = { strategy = \"immediate\" }" },
        App { name: "db", count: 1, exclusion: "volume = [{ name = \"data\" }]" },
        App { name: POOL, count: hosts, exclusion: "" },
    ]
}

#[derive(Debug, Clone)]
enum Fault {
    /// A node can't send to these.
    Cut(usize, Vec<usize>),
    /// A node and these can't reach each other.
    Partition(usize, Vec<usize>),
    Pause(usize),
    PowerLoss(usize),
    /// A new revision of every app but [`POOL`].
    Deploy,
}

/// Faults, each with its time in ms.
type Schedule = Vec<(Range<u64>, Fault)>;

fn draw_schedule(random: &mut StdRng, nodes: usize) -> Schedule {
    let (mut schedule, mut start) = (Schedule::new(), CALM_MS);
    for _ in 0..random.random_range(1..=4) {
        // Short faults race with the failure detector, and long ones with evictions and removals.
        let longest = *[10_000, 50_000, 100_000].choose(random).unwrap();
        let time = start..start + random.random_range(longest / 10..longest);
        let node = random.random_range(0..nodes);
        match random.random_range(0..8) {
            0..=2 => schedule.extend(draw_partition(random, nodes, &time)),
            3 if nodes > 1 => {
                let other = vec![(node + random.random_range(1..nodes)) % nodes];
                let kind = if random.random() { Fault::Cut } else { Fault::Partition };
                schedule.push((time.clone(), kind(node, other)));
            }
            4 => schedule.push((time.clone(), Fault::Pause(node))),
            5 if node > 0 => schedule.push((start..FOREVER, Fault::PowerLoss(node))),
            _ => schedule.push((time.clone(), Fault::PowerLoss(node))),
        }
        if random.random_bool(0.3) {
            let at = start - 2_000 + random.random_range(0..longest / 2);
            schedule.push((at..at, Fault::Deploy));
        }
        start = random.random_range(start..time.end + 5_000);
    }
    schedule
}

/// Cuts some or all nodes off from control's side. They come back one by one.
fn draw_partition(random: &mut StdRng, nodes: usize, time: &Range<u64>) -> Schedule {
    let share = *[0.3, 0.7, 1.0].choose(random).unwrap();
    let (far, near): (Vec<_>, Vec<_>) = (0..nodes).partition(|node| *node > 0 && random.random_bool(share));
    let is_split = random.random_bool(0.5);
    let cut_off = |node: &usize| {
        // Nodes that are still together return together, since each passes on the others' records.
        let others = if is_split { (0..nodes).filter(|other| other != node).collect() } else { near.clone() };
        (time.start..time.end + random.random_range(0..8_000), Fault::Partition(*node, others))
    };
    far.iter().map(cut_off).collect()
}

struct Trial {
    region: Region,
    schedule: Schedule,
    invariants: Invariants,
    /// The reconciler's actions, for the report.
    log: Vec<String>,
}

impl Trial {
    async fn play(&mut self, loss: f64) -> Result<(), String> {
        // Instances spread only over the hosts that control knows.
        self.run_until(2_000).await?;
        self.deploy(true).await;
        self.run_until(CALM_MS - 2_250).await?;
        self.region.gossip.set_loss(loss);
        let times = self.schedule.iter().flat_map(|(time, _)| [time.start, time.end]);
        let healed_ms = times.filter(|ms| *ms != FOREVER).max().unwrap_or(0);
        self.run_until(healed_ms + 10_000).await?;
        while let Err(why) = check_convergence(&self.region) {
            if self.region.now_ms() > healed_ms + HEALING_MAX_MS {
                return Err(format!("in the end, {why}"));
            }
            self.run_until(self.region.now_ms() + 2_000).await?;
        }
        Ok(())
    }

    async fn run_until(&mut self, until_ms: u64) -> Result<(), String> {
        while self.region.now_ms() < until_ms {
            self.inject_faults().await;
            let actions = self.region.tick().await;
            let now_ms = self.region.now_ms();
            self.log.extend(actions.iter().map(|action| format!("{now_ms}: {}", describe(action))));
            self.invariants.check(&self.region, &actions).map_err(|why| format!("at {now_ms}, {why}"))?;
        }
        Ok(())
    }

    async fn inject_faults(&mut self) {
        let now_ms = self.region.now_ms();
        let (mut links, mut off, mut deploys) = (Vec::new(), Vec::new(), false);
        for (time, fault) in &self.schedule {
            match fault {
                Fault::Deploy => deploys |= time.start / TICK_MS == now_ms / TICK_MS,
                _ if !time.contains(&now_ms) => {}
                Fault::Cut(node, others) => links.extend(others.iter().map(|other| (*node, *other))),
                Fault::Partition(node, others) => {
                    links.extend(others.iter().flat_map(|other| [(*node, *other), (*other, *node)]));
                }
                Fault::Pause(node) => self.region.pause(*node, time.end),
                Fault::PowerLoss(node) => off.push(*node),
            }
        }
        self.region.gossip.set_cut_links(links);
        (0..self.region.machines.len()).for_each(|node| self.region.set_power(node, !off.contains(&node)));
        if deploys && self.region.is_active(0) {
            self.deploy(false).await;
        }
    }

    async fn deploy(&mut self, is_first: bool) {
        let version = self.region.now_ms();
        for App { name, count, exclusion } in apps(&self.region) {
            let app = compile_text(&format!(
                "manifest = 1\napp = \"{name}\"\n[regions]\n{REGION} = {{ min = {count}, max = {count} }}\n\
                 [service.main]\nrun = [\"./main\"]\nprotocol = \"tcp\"\ndrain = \"1s\"\n\
                 env = {{ VERSION = \"{version}\" }}\n{exclusion}\n"
            ));
            if is_first || name != POOL {
                let result = self.region.control.command(move |change, context, caller| {
                    crate::apps::accept(change, context, caller, &app, Default::default()).map(drop)
                });
                // Control refuses a deploy while another one is under way.
                let result = result.await;
                assert!(result.is_ok() || !is_first, "{result:?}");
            }
        }
    }
}

fn describe(action: &Action) -> String {
    let (verb, placement, why) = match action {
        Action::Place { cluster, host, .. } => return format!("place {} on {host}", cluster.app),
        Action::ConfirmVolumes { placement } => ("confirm", placement, &"it has volumes"),
        Action::Drain { placement, why, .. } => ("drain", placement, why),
        Action::Remove { placement, why } => ("remove", placement, why),
    };
    format!("{verb} {} on {}: {why}", placement.cluster.app, placement.host)
}

async fn simulate(context: &Context, seed: u64) -> Result<(), String> {
    let (mut random, nodes) = (StdRng::seed_from_u64(seed), SIZES[seed as usize % SIZES.len()]);
    let (control_is_host, loss) =
        (nodes == 1 || random.random(), *[0.0, 0.0, 0.1].choose(&mut random).unwrap());
    let mut trial = Trial {
        region: Region::new(context, nodes, control_is_host, seed).await,
        schedule: draw_schedule(&mut random, nodes),
        invariants: Invariants::default(),
        log: Vec::new(),
    };
    trial.play(loss).await.map_err(|why| {
        let Trial { schedule, log, .. } = &trial;
        format!("seed {seed}, {nodes} nodes, loss {loss}: {why}\n{schedule:?}\n{}", log.join("\n"))
    })
}

#[tokio::test]
async fn repair_keeps_its_invariants_under_the_verdicts_of_gossip() {
    let real = crate::testing::Platform::start().await;
    let mut failures = Vec::new();
    for seed in super::seeds("ATOLL_REPAIR_SEEDS", SEEDS) {
        if let Err(report) = simulate(&real.parts.context, seed).await {
            println!("{report}\n");
            failures.push(seed);
        }
    }
    assert!(failures.is_empty(), "these seeds fail: {failures:?}");
}
