//! Judges addresses, and the paths between nodes.

use super::{Node, Platform, grouped};
use crate::words::listed;
use crate::{Check, Finding};
use atoll_os::address::is_private;
use atoll_wire::node::path_results::Outcome;
use std::net::{IpAddr, SocketAddr};

/// A port of a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProbedPort {
    pub node: String,
    /// What it is for, such as `the gateway`.
    pub purpose: &'static str,
    pub address: SocketAddr,
}

/// What one node has found at another one's port.
#[derive(Debug, Clone)]
pub struct Probe {
    pub from: String,
    pub port: ProbedPort,
    pub outcome: Outcome,
}

/// Names each port that some node can't use.
#[must_use]
pub fn examine_paths(probes: &[Probe]) -> Vec<Finding> {
    let mut ports: Vec<&ProbedPort> = probes.iter().map(|probe| &probe.port).collect();
    ports.sort();
    ports.dedup();
    let examine = |port: &ProbedPort| {
        let ProbedPort { node, purpose, address } = port;
        let at_port = probes.iter().filter(|probe| probe.port == *port);
        let by_outcome = grouped(at_port.map(|probe| (probe.outcome.as_str_name(), probe.from.as_str())));
        let with = |outcome: Outcome| by_outcome.get(outcome.as_str_name()).map(|nodes| listed(nodes));
        let closed = match (with(Outcome::TimedOut), with(Outcome::Refused)) {
            (Some(nodes), _) => {
                let summary = format!("connections from {nodes} to {purpose} at {address} time out");
                let advice = match *purpose {
                    SIDECARS => {
                        format!(
                            "set `host.shared_port` on {node}, or allow all its TCP ports for its region's nodes"
                        )
                    }
                    _ => format!(
                        "allow {} port {} of {node} in its firewall and the provider's",
                        if *purpose == ProbedPort::GOSSIP { "UDP" } else { "TCP" },
                        address.port()
                    ),
                };
                Check::Firewall.error(node, &summary, &advice)
            }
            (None, Some(nodes)) if *purpose != SIDECARS => {
                let summary = format!("connections from {nodes} to {purpose} at {address} are refused");
                Check::Firewall.error(
                    node,
                    &summary,
                    "check its firewall, and that its `public_address` leads to it",
                )
            }
            _ => Check::Firewall.pass(node),
        };
        let large = with(Outcome::BlackHole).map_or_else(
            || Check::PathMtu.pass(node),
            |nodes| {
                let summary =
                    format!("small packets from {nodes} reach {address}, and full-sized ones are lost");
                let advice =
                    "let ICMP \"fragmentation needed\" pass on that path, or lower the MTU of both machines";
                Check::PathMtu.error(node, &summary, advice)
            },
        );
        [closed, large]
    };
    ports.into_iter().flat_map(examine).collect()
}

/// An instance may have stopped since its port was chosen, so a refusal means nothing.
const SIDECARS: &str = ProbedPort::SIDECAR;

impl ProbedPort {
    /// The purpose of an instance's port.
    pub const SIDECAR: &'static str = "a sidecar";
    /// The purpose of the only UDP port.
    pub const GOSSIP: &'static str = "gossip";
}

impl Platform {
    /// A platform whose addresses are all private is taken to be meant for that network.
    pub(super) fn public_addresses(&self) -> Vec<Finding> {
        let in_dns = |node: &Node| -> Vec<IpAddr> {
            node.facts
                .public_addresses
                .iter()
                .chain(&node.facts.dns_addresses)
                .filter_map(|ip| ip.parse().ok())
                .collect()
        };
        let of_gossip =
            |node: &Node| node.facts.gossip_address.parse().ok().map(|address: SocketAddr| address.ip());
        let is_public = self.is_public
            || self
                .alive()
                .flat_map(|node| in_dns(node).into_iter().chain(of_gossip(node)))
                .any(|ip| !is_private(ip));
        let examine = |node: &Node| {
            let addresses = in_dns(node);
            Some(match addresses.iter().find(|ip| is_public && is_private(**ip)) {
                Some(ip) => Check::PublicAddress.warning(
                    &node.name,
                    &format!(
                        "it gives the private address {ip} to DNS, which clients on the internet can't reach"
                    ),
                    "set `public_address` in its configuration",
                ),
                None if addresses.is_empty() => return None,
                None => Check::PublicAddress.pass(&node.name),
            })
        };
        self.alive().filter_map(examine).collect()
    }
}
