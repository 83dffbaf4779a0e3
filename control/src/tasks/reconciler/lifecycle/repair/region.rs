//! Control and simulated hosts on the nodes of gossip's simulator. Placements, reports and verdicts all travel by the
//! real protocol, and control's real observer reads them.

use crate::apps::Context;
use crate::config::Timing;
use crate::state::observer;
use crate::state::world::World;
use crate::tasks::reconciler::lifecycle::control::Control;
use crate::tasks::reconciler::lifecycle::hosts::{Host, Instance};
use crate::tasks::reconciler::plan::Action;
use atoll_gossip::Subscription;
use atoll_gossip::simulation::SimulatedRegion;
use atoll_model::Kind;
use atoll_wire::{Message, record};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub(super) const REGION: &str = "r0";
pub(super) const TICK_MS: u64 = 250;
/// The time from a node's start until its roles act. Meanwhile it is a member, with its reports from before.
const BOOT_MS: u64 = 2_000;
const START_DELAY_MS: u64 = 5_000;
const REPORTS: [Kind; 2] = [Kind::REGION_NODE, Kind::INSTANCE];

pub(super) struct Machine {
    pub host: Host,
    pub is_host: bool,
    /// Until when it boots or is paused.
    busy_until_ms: u64,
    subscription: Subscription,
    /// Its own placements, as gossip has delivered them, by key.
    placements: BTreeMap<Arc<str>, record::Placement>,
    /// What it has published, by instance.
    reports: BTreeMap<String, record::Instance>,
}

/// Node 0 is control.
pub(super) struct Region {
    pub gossip: SimulatedRegion,
    pub control: Control,
    pub machines: Vec<Machine>,
    pub world: Arc<World>,
    subscription: Subscription,
    /// The placements that control has published, by key.
    published: BTreeMap<String, Vec<u8>>,
    revision: u64,
}

impl Region {
    pub(super) async fn new(context: &Context, nodes: usize, control_is_host: bool, seed: u64) -> Self {
        let gossip = SimulatedRegion::new(nodes, seed);
        let names: Vec<_> = (0..nodes).map(|node| gossip.name(node).clone()).collect();
        let machine = |node: usize| Machine {
            host: Host { start_delay_ms: START_DELAY_MS, ..Host::default() },
            is_host: node > 0 || control_is_host,
            busy_until_ms: 0,
            subscription: gossip.subscribe(node, &[Kind::PLACEMENT]),
            placements: BTreeMap::new(),
            reports: BTreeMap::new(),
        };
        let mut region = Self {
            control: Control::new(context, REGION, &names, Timing::default()).await,
            machines: (0..nodes).map(machine).collect(),
            world: Arc::default(),
            subscription: gossip.subscribe(0, &REPORTS),
            published: BTreeMap::new(),
            revision: 0,
            gossip,
        };
        (0..nodes).for_each(|node| region.announce(node));
        region
    }

    /// The time since the start.
    pub(super) fn now_ms(&self) -> u64 {
        self.gossip.now().as_millis() as u64
    }

    /// Whether a node's roles act.
    pub(super) fn is_active(&self, node: usize) -> bool {
        !self.machines[node].host.is_down && self.now_ms() >= self.machines[node].busy_until_ms
    }

    /// The instances on the machines that are on, whatever control knows of them.
    pub(super) fn instances(&self) -> impl Iterator<Item = &Instance> {
        let hosts = self.machines.iter().map(|machine| &machine.host);
        hosts.filter(|host| !host.is_down).flat_map(|host| host.instances.values())
    }

    pub(super) fn pause(&mut self, node: usize, until_ms: u64) {
        self.gossip.pause(node, Duration::from_millis(until_ms));
        self.machines[node].busy_until_ms = until_ms.max(self.machines[node].busy_until_ms);
    }

    pub(super) fn set_power(&mut self, node: usize, is_on: bool) {
        let (now_ms, machine) = (self.now_ms(), &mut self.machines[node]);
        if std::mem::replace(&mut machine.host.is_down, !is_on) != is_on {
            return;
        }
        if !is_on {
            machine.host.turn_off();
            return self.gossip.turn_off(node);
        }
        self.gossip.turn_on(node);
        machine.busy_until_ms = machine.busy_until_ms.max(now_ms) + BOOT_MS;
        machine.subscription = self.gossip.subscribe(node, &[Kind::PLACEMENT]);
        machine.placements.clear();
        self.announce(node);
        if node == 0 {
            (self.world, self.subscription) = (Arc::default(), self.gossip.subscribe(0, &REPORTS));
            self.control.restart();
        }
    }

    /// Lets gossip run, and then hosts and control act once. Returns the reconciler's actions.
    pub(super) async fn tick(&mut self) -> Vec<Action> {
        self.gossip.run(Duration::from_millis(TICK_MS));
        self.control.context.now_ms += TICK_MS;
        for node in 0..self.machines.len() {
            if self.is_active(node) {
                self.step_host(node);
            }
        }
        if !self.is_active(0) {
            return Vec::new();
        }
        self.observe();
        let Some(actions) = self.control.reconcile(Arc::clone(&self.world)).await else { return Vec::new() };
        self.publish_placements();
        actions
    }

    fn announce(&mut self, node: usize) {
        if self.machines[node].is_host {
            let (key, facts) = (self.gossip.name(node).to_string(), record::NodeFacts::default());
            self.gossip.publish(node, Kind::REGION_NODE, &key, Some(facts.encode_to_vec().into()));
        }
    }

    fn step_host(&mut self, node: usize) {
        let (now_ms, prefix) = (self.now_ms(), format!("{}/", self.gossip.name(node)));
        let Machine { host, subscription, placements, reports, .. } = &mut self.machines[node];
        for entry in subscription.take().iter().filter(|entry| entry.key.starts_with(&prefix)) {
            match entry.deleted {
                true => placements.remove(&entry.key),
                false => placements.insert(Arc::clone(&entry.key), entry.decode().unwrap()),
            };
        }
        host.step(placements.values(), &self.control.store, now_ms);
        for (id, _) in reports.extract_if(.., |id, _| !host.instances.contains_key(id)) {
            self.gossip.publish(node, Kind::INSTANCE, &format!("{prefix}{id}"), None);
        }
        for (id, Instance { facts, .. }) in &host.instances {
            if reports.get(id) != Some(facts) {
                reports.insert(id.clone(), facts.clone());
                let body = facts.encode_to_vec().into();
                self.gossip.publish(node, Kind::INSTANCE, &format!("{prefix}{id}"), Some(body));
            }
        }
    }

    fn observe(&mut self) {
        let world = Arc::make_mut(&mut self.world);
        self.subscription.take().iter().for_each(|entry| observer::apply(world, entry));
        observer::set_alive(world, &self.gossip.members(0), self.gossip.name(0));
    }

    fn publish_placements(&mut self) {
        let records = self.control.store.desired_of(Kind::PLACEMENT).into_iter();
        let placements = records.filter_map(|record| Some((record.key, record.body?))).collect();
        let (before, after) = (std::mem::replace(&mut self.published, placements), &self.published);
        for key in before.keys().chain(after.keys()).filter(|key| before.get(*key) != after.get(*key)) {
            self.revision += 1;
            let body = after.get(key).cloned().map(Into::into);
            self.gossip.publish_desired(Kind::PLACEMENT, key.clone(), self.revision, body);
        }
    }
}
