//! The simulator's interface for other crates' tests, which run their roles on its nodes.

use super::World;
use super::network::Layout;
use super::node::{Disk, Node};
use crate::core::DesiredChange;
use crate::hub::Subscription;
use crate::members::Members;
use atoll_model::{Kind, NodeName};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;

/// The hosts of the region `r0`, in virtual time. Nodes are named by their index, and node 0 is also control.
pub struct SimulatedRegion {
    world: World<Node>,
    seed: u64,
    /// The disks of the nodes that are off.
    disks: BTreeMap<usize, Disk>,
}

impl std::fmt::Debug for SimulatedRegion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SimulatedRegion").field("now", &self.world.now).finish_non_exhaustive()
    }
}

impl SimulatedRegion {
    /// Starts nodes that know only their seeds.
    #[must_use]
    pub fn new(nodes: usize, seed: u64) -> Self {
        Self { world: World::cold(Layout::region(nodes), seed), seed, disks: BTreeMap::new() }
    }

    /// Lets time pass.
    pub fn run(&mut self, time: Duration) {
        self.world.run(time, |_, _, _| {});
    }

    /// The time since the start.
    #[must_use]
    pub fn now(&self) -> Duration {
        self.world.now
    }

    /// A node's name.
    #[must_use]
    pub fn name(&self, node: usize) -> &NodeName {
        &self.node(node).core.name
    }

    /// The members that are alive by a node's verdicts.
    #[must_use]
    pub fn members(&self, node: usize) -> Members {
        self.node(node).members()
    }

    /// Follows a node's records until it is turned off.
    #[must_use]
    pub fn subscribe(&self, node: usize, kinds: &[Kind]) -> Subscription {
        self.node(node).core.subscribe(kinds)
    }

    /// Publishes a record of a node, or withdraws it if there is no body.
    pub fn publish(&mut self, node: usize, kind: Kind, key: &str, body: Option<Bytes>) {
        let Node { core, platform, .. } = self.world.node(node);
        match body {
            Some(body) => core.publish(kind, &platform.scope, key, body),
            None => core.withdraw(kind, &platform.scope, key),
        }
    }

    /// Publishes a change of desired state at control.
    pub fn publish_desired(&mut self, kind: Kind, key: String, revision: u64, body: Option<Bytes>) {
        let now_ms = self.node(0).now_ms(self.now());
        let Node { core, platform, .. } = self.world.node(0);
        let scope = platform.scope.clone();
        core.publish_desired(1, vec![DesiredChange { kind, scope, key, revision, body }], now_ms).unwrap();
    }

    /// Sets the share of packets that are lost.
    pub fn set_loss(&mut self, loss: f64) {
        self.world.network.loss = loss;
    }

    /// Sets the links that drop all packets, each from its first node to its second.
    pub fn set_cut_links(&mut self, links: impl IntoIterator<Item = (usize, usize)>) {
        self.world.network.cut_links = links.into_iter().collect();
    }

    /// Pauses a node. Its messages wait for it.
    pub fn pause(&mut self, node: usize, until: Duration) {
        let ready = &mut self.world.machines[node].ready;
        *ready = until.max(*ready);
    }

    /// Ends a node without a goodbye.
    pub fn turn_off(&mut self, node: usize) {
        self.disks.insert(node, self.node(node).disk());
        self.world.set_running(node, false);
    }

    /// Starts a node that is off from its disk.
    pub fn turn_on(&mut self, node: usize) {
        let (disk, now) = (self.disks.remove(&node), self.now());
        let process = self.world.node(node);
        let seed = self.seed ^ now.as_millis() as u64;
        *process = Node::start(&process.platform, node, disk.as_ref(), (process.clock_ms, now), seed);
        self.world.set_running(node, true);
    }

    fn node(&self, index: usize) -> &Node {
        &self.world.machines[index].node
    }
}
