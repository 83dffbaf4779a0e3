//! Judges the nodes, and what they make up together.
//!
//! A cause is reported without its echoes: a gateway that is gone is not also one that no tunnel reaches.

mod control;
mod isolation;
mod network;
mod node;
mod room;

pub use control::{EtcdRole, EtcdSeat};
pub use network::{Probe, ProbedPort, examine_paths};

pub use node::PORT_RECORD_PREFIX;

use crate::finding::grade;
use crate::words::{counted, expiry, listed};
use crate::{Check, Finding, Report};
use atoll_model::{Role, Roles};
use atoll_wire::node::Health;
use atoll_wire::record::NodeFacts;
use std::collections::{BTreeMap, BTreeSet};

const DAY_MS: u64 = 86_400_000;

/// The platform, as control knows it.
#[derive(Debug, Clone, Default)]
pub struct Platform {
    pub now_ms: u64,
    /// Control's version.
    pub version: String,
    /// All that have joined and were not removed.
    pub nodes: Vec<Node>,
    /// Lifetime of a node's certificate.
    pub node_certificate_ms: u64,
    /// When the mesh CA's root expires.
    pub root_not_after_ms: u64,
    /// Removals that wait at control.
    pub held_removals: usize,
    /// Whether hosts with `network = "auto"` isolate instances.
    pub isolates_by_default: bool,
    /// One for each control node, if there are several and they run etcd themselves.
    pub etcd: Vec<EtcdSeat>,
    /// Whether a public CA issues the apps' certificates, so that the platform is meant for the internet.
    pub is_public: bool,
}

/// What control knows of a node, and what the node has answered.
#[derive(Debug, Clone)]
pub struct Node {
    pub name: String,
    pub region: String,
    pub roles: Roles,
    /// Whether an operator has drained it, and so may have stopped it on purpose.
    pub is_drained: bool,
    /// Instances that are placed on it.
    pub instances: u64,
    /// The sum of their `resources.memory`.
    pub reserved_memory_bytes: u64,
    /// What it last said by gossip.
    pub facts: NodeFacts,
    /// From the last check of its mesh certificates.
    pub certificate_problems: Vec<String>,
    pub contact: NodeQueryResult,
}

/// What came of asking a node.
#[derive(Debug, Clone, PartialEq)]
pub enum NodeQueryResult {
    /// Gossip does not reach it.
    Gone,
    /// It is alive and gave no answer, for this reason.
    Silent(String),
    /// Its version does not know the question.
    Outdated,
    /// Its answer, and how far its clock is ahead of control's.
    Answered { health: Box<Health>, ahead_ms: i64 },
}

impl Node {
    fn is_alive(&self) -> bool {
        self.contact != NodeQueryResult::Gone
    }

    fn health(&self) -> Option<&Health> {
        match &self.contact {
            NodeQueryResult::Answered { health, .. } => Some(health),
            _ => None,
        }
    }
}

impl Platform {
    /// Runs all checks of nodes and regions.
    #[must_use]
    pub fn examine(&self) -> Report {
        let usual_ahead_ms = self.usual_ahead_ms();
        let mut findings: Vec<_> =
            self.nodes.iter().flat_map(|node| node.examine(self, usual_ahead_ms)).collect();
        findings.extend(self.tunnels().chain(self.identities()).chain(self.disputes()));
        findings.extend(room::examine(&self.nodes));
        findings.extend(self.regions_without_gateway());
        findings.extend(self.etcd_members().chain(self.quorum()).chain(self.control_settings()));
        findings.extend(self.public_addresses());
        findings.extend([self.root(), self.held(), self.build()]);
        let unknown = self.nodes.iter().filter(|node| match node.contact {
            NodeQueryResult::Gone => !node.is_drained,
            NodeQueryResult::Silent(_) => true,
            NodeQueryResult::Outdated | NodeQueryResult::Answered { .. } => false,
        });
        Report { findings, unknown: unknown.map(|node| node.name.clone()).collect() }
    }

    fn alive(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.is_alive())
    }

    /// The median of the clocks, because control's may be the wrong one. In a tie, control is right.
    fn usual_ahead_ms(&self) -> i64 {
        let measured = self.nodes.iter().filter_map(|node| match node.contact {
            NodeQueryResult::Answered { ahead_ms, .. } => Some(ahead_ms),
            _ => None,
        });
        let mut all: Vec<i64> = measured.collect();
        all.sort_unstable();
        match all.len() {
            0..3 => 0,
            count => 0.clamp(all[(count - 1) / 2], all[count / 2]),
        }
    }

    fn build(&self) -> Finding {
        let nodes: Vec<_> =
            self.alive().filter(|node| node.facts.unoptimized).map(|node| &node.name).collect();
        if nodes.is_empty() {
            return Check::Build.pass("platform");
        }
        let summary = format!("the build on {} is not optimized", listed(&nodes));
        Check::Build.warning("platform", &summary, crate::UNOPTIMIZED_ADVICE)
    }

    fn tunnels(&self) -> impl Iterator<Item = Finding> {
        let cut_off = grouped(self.nodes.iter().flat_map(|node| {
            let gateways = node.health().into_iter().flat_map(|health| &health.unreachable_gateways);
            gateways.map(|gateway| (gateway, &node.name))
        }));
        self.alive().filter(|node| node.roles.has(Role::Gateway)).map(move |Node { name, facts, .. }| {
            let Some(nodes) = cut_off.get(name) else { return Check::Tunnel.pass(name) };
            let summary = format!("{} can't reach this gateway at {}", listed(nodes), facts.gateway_address);
            let advice = "let edges and gateways reach that TCP port, or correct `gateway.advertise`";
            Check::Tunnel.error(name, &summary, advice)
        })
    }

    /// A gateway that is gone has a finding of its own, unless it was drained.
    fn regions_without_gateway(&self) -> impl Iterator<Item = Finding> {
        let in_use = self.nodes.iter().filter(|node| node.instances > 0 && !node.is_drained);
        let regions: BTreeSet<_> = in_use.map(|host| &host.region).collect();
        regions.into_iter().filter_map(|region| {
            let gateways =
                || self.nodes.iter().filter(|node| node.region == *region && node.roles.has(Role::Gateway));
            let is_stopped =
                |node: &Node| if node.is_alive() { !node.facts.runs(Role::Gateway) } else { node.is_drained };
            let join =
                format!("join one: `atoll tokens create --role gateway --region {region} --site SITE`");
            let subject = format!("region {region}");
            match gateways().next() {
                None => Some(Check::Tunnel.warning(
                    &subject,
                    "it has no gateway, so edges can't reach its instances",
                    &join,
                )),
                Some(node) => gateways().all(is_stopped).then(|| {
                    let advice = format!("start the gateway of {}, or {join}", node.name);
                    Check::Tunnel.error(
                        &subject,
                        "none of its gateways runs, so edges can't reach its instances",
                        &advice,
                    )
                }),
            }
        })
    }

    fn identities(&self) -> impl Iterator<Item = Finding> {
        let conflicts = self.alive().flat_map(|node| &node.facts.identity_conflicts);
        let conflicts =
            grouped(conflicts.flat_map(|one| one.addresses.iter().map(|address| (&one.node, address))));
        self.alive().map(move |Node { name, .. }| {
            let Some(addresses) = conflicts.get(name) else { return Check::Identity.pass(name) };
            let summary = format!("several machines run as this node: {}", listed(addresses));
            Check::Identity.error(
                name,
                &summary,
                "stop the copy, empty its data folder, and join it under another name",
            )
        })
    }

    fn disputes(&self) -> impl Iterator<Item = Finding> {
        // Control is in every scope, and a stolen node could name anybody.
        let controls = self.alive().filter(|node| node.roles.has(Role::Control));
        let disputes =
            grouped(controls.flat_map(|node| &node.facts.disputes).map(|one| (&one.accuser, &one.accused)));
        self.alive().map(move |Node { name, .. }| {
            let Some(accused) = disputes.get(name) else { return Check::Gossip.pass(name) };
            let summary = format!("it gets no answer from {}, which other nodes reach", listed(accused));
            Check::Gossip.warning(
                name,
                &summary,
                "check its network: all nodes must reach each other's `gossip.listen` (UDP)",
            )
        })
    }

    fn root(&self) -> Finding {
        let left_ms = self.root_not_after_ms.saturating_sub(self.now_ms);
        let severity = grade(left_ms < 90 * DAY_MS, left_ms < 30 * DAY_MS);
        let summary = format!("the root {}", expiry(self.root_not_after_ms, self.now_ms));
        Check::MeshCertificate.graded(
            severity,
            "mesh CA",
            &summary,
            "replace it: `atoll ca rotate-root start`",
        )
    }

    fn held(&self) -> Finding {
        let holding: Vec<_> =
            self.alive().filter(|node| node.facts.held_removals > 0).map(|node| &node.name).collect();
        let (summary, advice) = match (self.held_removals, holding.is_empty()) {
            (0, true) => return Check::HeldRemovals.pass("platform"),
            (0, false) => (
                format!("many records have vanished at once, and are kept by {}", listed(&holding)),
                "if that was intended, remove them with `atoll gossip confirm`",
            ),
            (count, _) => (
                format!("nodes have {} that control's store lacks", counted(count, "record")),
                "review them with `atoll held`; then confirm their removal, or restore the store",
            ),
        };
        Check::HeldRemovals.warning("platform", &summary, advice)
    }
}

/// The distinct values of each key, in order.
fn grouped<T: Ord>(pairs: impl Iterator<Item = (T, T)>) -> BTreeMap<T, Vec<T>> {
    let mut groups = BTreeMap::<T, Vec<T>>::new();
    for (key, value) in pairs.collect::<BTreeSet<_>>() {
        groups.entry(key).or_default().push(value);
    }
    groups
}

#[cfg(test)]
mod tests;
