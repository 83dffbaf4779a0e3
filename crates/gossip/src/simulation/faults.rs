//! Draws faults from a seed while records are written, and checks what must hold after each step and in the end.

use super::invariants::{AFTERMATH, Invariants};
use super::network::{Layout, Partition};
use super::node::{Disk, Node, body_of};
use super::{Simulated, World, ms, setting};
use crate::core::DesiredChange;
use crate::planted::{PLANTED, Planted};
use crate::records::LogId;
use crate::scope::{Owner, Scope};
use atoll_model::Kind;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher;
use std::time::Duration;

/// Faults are drawn, and disks written, this often.
const TURN: Duration = ms(500);
/// The time after the last fault within which all must agree.
const HEALING_MAX: Duration = ms(60_000);
/// Writes and faults go to the first nodes only, so that they meet each other however many nodes there are.
const STAGE: usize = 24;
/// Node 0 is control, and nodes 0 and 1 are the seeds. The hostile ones follow.
const HOSTILE: [usize; 2] = [2, 3];

struct Run {
    world: World<Node>,
    layout: Layout,
    rng: StdRng,
    invariants: Invariants,
    disks: BTreeMap<usize, Disk>,
    disk_full_until: BTreeMap<usize, Duration>,
    restarts: BTreeMap<usize, Duration>,
    heals: Duration,
    /// Until when each link is cut, from its first node to its second.
    cut_links: BTreeMap<(usize, usize), Duration>,
    /// What each running process has last written, by node and key.
    written: BTreeMap<(usize, u64), u64>,
    updates: u64,
    epoch: u64,
    /// The faults so far, for the report.
    story: Vec<String>,
}

/// Runs a seed with faults for so many seconds. Returns a hash over all that was seen, or what went wrong.
fn simulate(nodes: usize, seconds: u32, seed: u64) -> Result<u64, String> {
    let mut run = Run::new(nodes, seed);
    let result = run.play(seconds);
    result.map(|()| run.invariants.trace.finish()).map_err(|what| {
        format!(
            "seed {seed}, {:?}, loss {}: {what}\n{}",
            run.layout,
            run.world.network.loss,
            run.story.join("\n")
        )
    })
}

impl Run {
    fn new(nodes: usize, seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let layout = if nodes <= 500 && rng.random() { Layout::region(nodes) } else { Layout::world(nodes) };
        let mut world = if nodes <= 100 { World::cold(layout, seed) } else { World::formed(layout, seed) };
        world.machines.iter_mut().for_each(|machine| machine.node.shows_logs = true);
        Self {
            world,
            layout,
            rng,
            invariants: Invariants::new(nodes),
            disks: BTreeMap::new(),
            disk_full_until: BTreeMap::new(),
            restarts: BTreeMap::new(),
            heals: Duration::ZERO,
            cut_links: BTreeMap::new(),
            written: BTreeMap::new(),
            updates: 0,
            epoch: 1,
            story: Vec::new(),
        }
    }

    fn play(&mut self, seconds: u32) -> Result<(), String> {
        (0..8).try_for_each(|_| self.turn())?;
        self.world.network.loss = *[0.0, 0.02, 0.1].choose(&mut self.rng).unwrap();
        // Their victim must have honest neighbors.
        let hostile = &HOSTILE[..self.rng.random_range(0..=HOSTILE.len().min(self.layout.nodes / 8))];
        let victim = self.layout.nodes - 1;
        hostile.iter().for_each(|node| self.world.node(*node).turn_hostile(vec![victim]));
        self.story.push(format!("hostile: {hostile:?}"));
        for _ in 0..2 * seconds {
            self.write();
            if self.rng.random_bool(0.3) {
                self.draw_fault();
            }
            self.turn()?;
        }
        // Two of them keep their victim refuting for ever, so that there is always something on its way.
        hostile.iter().skip(1).for_each(|node| self.world.node(*node).turn_hostile(vec![0]));
        let stalls = self.world.machines.iter().map(|machine| machine.ready);
        let last_fault = self
            .restarts
            .values()
            .chain(self.cut_links.values())
            .copied()
            .chain(stalls)
            .fold(self.heals, Duration::max);
        loop {
            self.turn()?;
            match (self.world.now > last_fault + TURN).then(|| self.agreement()) {
                Some(result) if result.is_ok() || self.world.now > last_fault + HEALING_MAX => return result,
                _ => {}
            }
        }
    }

    fn turn(&mut self) -> Result<(), String> {
        let now = self.world.now;
        if now >= self.heals {
            self.world.network.partition = Partition::default();
        }
        self.cut_links.retain(|_, until| now < *until);
        self.world.network.cut_links = self.cut_links.keys().copied().collect();
        for (index, _) in self.restarts.extract_if(.., |_, at| *at <= now) {
            let node = self.world.node(index);
            *node = Node::start(
                &node.platform,
                index,
                self.disks.get(&index),
                (node.clock_ms, now),
                self.rng.random(),
            );
            node.shows_logs = true;
            // Roles publish before their node has heard anybody.
            self.updates += 1;
            node.write(0, self.updates);
            self.written.insert((index, 0), self.updates);
            self.world.set_running(index, true);
            self.invariants.note_restart(index);
        }
        for (index, node) in self.world.running().take_while(|(index, _)| *index < STAGE) {
            if self.rng.random_bool(0.1) {
                node.core.collect(node.now_ms(now));
            }
            if self.disk_full_until.get(&index).is_none_or(|until| now >= *until) {
                self.disks.insert(index, node.disk());
            }
        }
        self.world.run(TURN, |now, node, seen| self.invariants.check(now, node, seen));
        self.invariants.broken.take().map_or(Ok(()), Err)
    }

    /// Draws a node, which is control only if there is no other.
    fn pick(&mut self) -> Option<usize> {
        let nodes = self.layout.nodes.min(STAGE);
        let index = self.rng.random_range(usize::from(nodes > 1)..nodes);
        self.world.machines[index].is_running.then_some(index)
    }

    /// Changes or deletes some records of a node, and some desired state.
    fn write(&mut self) {
        let Some(index) = self.pick() else { return };
        let mut desired = Vec::new();
        for _ in 0..3 {
            self.updates += 1;
            let (key, deletes) = (self.rng.random_range(0..6), self.rng.random_bool(0.3));
            let node = self.world.node(index);
            let scope = node.platform.scope.clone();
            if deletes {
                let (kind, name) = node.key(key);
                node.core.withdraw(kind, &scope, &name);
                self.written.remove(&(index, key));
            } else {
                node.write(key, self.updates);
                self.written.insert((index, key), self.updates);
            }
            let kind = if scope == Scope::Global { Kind::CLUSTER } else { Kind::PLACEMENT };
            let body = (!deletes).then(|| body_of(self.updates));
            desired.push(DesiredChange { kind, scope, key: key.to_string(), revision: self.updates, body });
        }
        self.epoch += u64::from(self.rng.random_bool(0.03));
        self.world.node(0).core.publish_desired(self.epoch, desired, 0).unwrap();
    }

    fn draw_fault(&mut self) {
        let Some(index) = self.pick() else { return };
        let now = self.world.now;
        let until = now + ms(self.rng.random_range(100..12_000));
        // The model of desired state has no restarts of control.
        let kinds = if index == 0 { 3 } else { 10 };
        let what = match self.rng.random_range(0..kinds) {
            0 => {
                self.world.machines[index].ready = until.max(self.world.machines[index].ready);
                self.invariants.note_trouble(index, until);
                "stalls"
            }
            1 => {
                self.disk_full_until.insert(index, until + AFTERMATH);
                "has a full disk"
            }
            2 => {
                self.world.node(index).clock_ms = self.rng.random_range(1_790_000_000_000..1_810_000_000_000);
                "has its clock set by months"
            }
            3 | 4 if now >= self.heals => {
                let Layout { nodes, regions } = self.layout;
                let every = if self.rng.random() { nodes } else { regions.max(3) };
                let cut_off: BTreeSet<usize> = (index % every..nodes).step_by(every).collect();
                self.invariants.note_partition(cut_off.clone(), until);
                self.world.network.partition = Partition { cut_off, one_way: self.rng.random() };
                self.heals = until;
                &format!("is cut off with each {every}th, one-way: {}", self.world.network.partition.one_way)
            }
            5 => {
                self.disks.remove(&index);
                self.kill(index, until);
                "is killed and loses its disk"
            }
            6 if self.rng.random_bool(0.3) => {
                self.kill(index, Duration::MAX);
                "dies"
            }
            8 | 9 => {
                let nodes = self.layout.nodes.min(STAGE);
                let (other, one_way) = ((index + self.rng.random_range(1..nodes)) % nodes, self.rng.random());
                let (from, to) = if self.rng.random() { (index, other) } else { (other, index) };
                self.cut_link((from, to), one_way, until);
                self.invariants.note_cut_link([from, to], until);
                &format!("loses the link from {from} to {to}, one-way: {one_way}")
            }
            _ => {
                self.kill(index, until);
                "is killed"
            }
        };
        self.story.push(format!("{now:?} to {until:?}: node {index} {what}"));
    }

    fn cut_link(&mut self, (from, to): (usize, usize), one_way: bool, until: Duration) {
        self.cut_links.insert((from, to), until);
        self.cut_links.extend((!one_way).then_some(((to, from), until)));
    }

    fn kill(&mut self, index: usize, until: Duration) {
        self.world.set_running(index, false);
        self.invariants.note_kill(index, until);
        self.written.retain(|(owner, _), _| *owner != index);
        self.restarts.extend((until != Duration::MAX).then_some((index, until)));
    }

    /// Checks that all know who is alive, and have what the living have written.
    fn agreement(&self) -> Result<(), String> {
        let control = &self.world.machines[0].node;
        let (scope, peers) = (&control.platform.scope, &control.platform.peers);
        let log_of =
            |owner: usize| LogId { owner: Owner::Node(peers[owner].name.clone()), scope: scope.clone() };
        let owners = self.world.running().take(STAGE).map(|(index, owner)| (log_of(index), owner));
        for (log, owner) in owners.chain([(LogId::desired(scope), control)]) {
            let truth = owner.describe(&log);
            if let Some((index, node)) = self.world.running().find(|(_, node)| node.describe(&log) != truth) {
                return Err(format!("in the end, node {index} has {:?}, not {truth:?}", node.describe(&log)));
            }
        }
        for (&(owner, key), update) in &self.written {
            let (kind, key) = self.world.machines[owner].node.key(key);
            let held = control.core.state().store.held(&log_of(owner), kind, &key).cloned();
            if held.is_none_or(|held| held.entry().body != body_of(*update)) {
                return Err(format!("in the end, {key} of node {owner} is not what it has written"));
            }
        }
        let living: BTreeSet<_> = self.world.running().map(|(index, _)| &peers[index].name).collect();
        for (index, node) in self.world.running().filter(|(_, node)| node.victims.is_empty()) {
            let alive =
                node.membership().members().filter(|(_, alive)| *alive).map(|(member, _)| &member.name);
            if !alive.eq(living.iter().copied().filter(|name| **name != peers[index].name)) {
                return Err(format!("in the end, node {index} is wrong about who is alive"));
            }
        }
        Ok(())
    }
}

#[test]
fn short_seeds_keep_the_invariants() {
    for (seed, nodes) in (0..).zip([2, 3, 5, 8, 16, 16, 24, 24, 40]) {
        simulate(nodes, 20, seed).unwrap_or_else(|what| panic!("{what}"));
    }
}

#[test]
fn platforms_of_one_to_five_nodes_keep_the_invariants() {
    for (seed, nodes) in (100..115).zip((1..=5).cycle()) {
        simulate(nodes, 30, seed).unwrap_or_else(|what| panic!("{what}"));
    }
}

#[test]
fn one_cut_link_alone_leads_to_no_verdict() {
    for (seed, nodes) in (0..6).zip((3..=5).cycle()) {
        let mut run = Run::new(nodes, seed);
        (0..8).try_for_each(|_| run.turn()).unwrap();
        // The invariants are not told of the cut, so they accept no verdict.
        run.cut_link((0, nodes - 1), seed % 2 == 0, Duration::MAX);
        (0..80).try_for_each(|_| run.turn()).unwrap_or_else(|what| panic!("seed {seed}: {what}"));
        assert_eq!(run.agreement(), Ok(()), "seed {seed}");
    }
}

#[test]
fn the_return_of_one_member_does_not_revive_a_dead_one() {
    for (seed, nodes) in (0..12).zip([3, 4, 5].into_iter().cycle()) {
        let mut run = Run::new(nodes, seed);
        let alive =
            |run: &Run| run.world.machines[0].node.membership().members().filter(|(_, alive)| *alive).count();
        (0..8).try_for_each(|_| run.turn()).unwrap();
        assert_eq!(alive(&run), nodes - 1);
        let restart = run.world.now + ms(40_000);
        (1..nodes).for_each(|node| run.kill(node, if node == 1 { restart } else { Duration::MAX }));
        while run.world.now < restart + ms(10_000) {
            run.turn().unwrap();
            assert!(run.world.now < restart || alive(&run) <= 1, "seed {seed}, at {:?}", run.world.now);
        }
        assert_eq!(alive(&run), 1, "seed {seed}");
    }
}

#[test]
fn a_seed_always_runs_the_same_way() {
    let [first, again, other] = [1, 1, 2].map(|seed| simulate(12, 10, seed).unwrap());
    assert!(first == again && first != other);
}

#[test]
fn planted_faults_are_found() {
    for (fault, (nodes, seconds), finding) in [
        (Planted::SealsUnchecked, (16, 8), "a state that its owner never had"),
        (Planted::OneAccuserIsEnough, (16, 8), "a healthy member is taken for dead"),
        (Planted::NoRefutation, (16, 8), "a healthy member is taken for dead"),
        (Planted::OwnPastIgnored, (16, 8), "in the end"),
        (Planted::ContactVoidsVerdicts, (3, 30), "a dead member is alive again"),
        (Planted::VerdictsLapseAtOnce, (4, 30), "a dead member is alive again"),
    ] {
        PLANTED.set(Some(fault));
        let finds = |seed: &u64| simulate(nodes, seconds, *seed).is_err_and(|what| what.contains(finding));
        let seed = (0..40).find(finds);
        PLANTED.set(None);
        assert_eq!(seed.map(|seed| simulate(nodes, seconds, seed).err()), Some(None), "{fault:?}");
    }
}

#[test]
#[ignore = "it runs for as long as it is told to"]
fn soak() {
    let (first, seconds) = (setting("ATOLL_SIM_SEED", 0), setting("ATOLL_SIM_SECONDS", 30));
    let mut failures = 0;
    for nodes in setting("ATOLL_SIM_NODES", "1,2,3,4,5,30,500".to_owned()).split(',') {
        let seeds = first..first + setting("ATOLL_SIM_SEEDS", 20);
        let failed = seeds.clone().filter_map(|seed| simulate(nodes.parse().unwrap(), seconds, seed).err());
        let failed = failed.inspect(|what| println!("{what}")).count();
        println!("{nodes} nodes, seeds {seeds:?}: {failed} failed");
        failures += failed;
    }
    assert_eq!(failures, 0);
}
