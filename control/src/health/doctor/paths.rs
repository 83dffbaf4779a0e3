//! Has nodes try each other's ports. Only on request: alerts open no connections.

use super::Sources;
use crate::state::world::{ControlAddresses, NodeSeen, World};
use atoll_doctor::Finding;
use atoll_doctor::platform::{Probe, ProbedPort, examine_paths};
use atoll_model::{NodeName, Role};
use atoll_wire::node::PathTarget;
use futures_util::future::join_all;
use rand::seq::SliceRandom;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// For each node. Of more ports, each examination takes another sample.
const TARGETS_MAX: usize = 32;
/// Longer than a node's probes take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(8);
const GATEWAY: &str = "the gateway";

pub(crate) async fn examine(sources: &Sources) -> Vec<Finding> {
    let world = sources.world.borrow().clone();
    let mut sidecars = BTreeMap::new();
    for (_, instance) in world.instances.iter() {
        let Ok(own) = instance.facts.sidecar_address.parse::<SocketAddr>() else { continue };
        let port = match u16::try_from(instance.facts.shared_port) {
            Ok(0) | Err(_) => (ProbedPort::SIDECAR, own),
            Ok(shared) => ("the sidecars' shared port", SocketAddr::new(own.ip(), shared)),
        };
        sidecars.insert(instance.host.clone(), port);
    }
    let alive = world.nodes.iter().filter(|(_, seen)| seen.alive);
    let asked = alive.map(|(name, seen)| ask(sources, name, targets(&world, &sidecars, name, seen)));
    examine_paths(&join_all(asked).await.concat())
}

async fn ask(sources: &Sources, node: &NodeName, ports: Vec<ProbedPort>) -> Vec<Probe> {
    if ports.is_empty() {
        return Vec::new();
    }
    let target = |port: &ProbedPort| PathTarget {
        address: port.address.to_string(),
        large: port.purpose == GATEWAY,
        quic: port.purpose == ProbedPort::GOSSIP,
    };
    // A node that does not answer has a finding of its own.
    let results =
        sources.attached.probe_paths(node, ports.iter().map(target).collect(), ANSWER_TIMEOUT).await;
    let results = results.unwrap_or_default();
    ports
        .into_iter()
        .zip(results.outcomes())
        .map(|(port, outcome)| Probe { from: node.to_string(), port, outcome })
        .collect()
}

/// Whether they gossip with each other. A blocked path between two nodes shows nowhere else, while a third relays.
fn share_a_scope(one: &NodeSeen, other: &NodeSeen) -> bool {
    let both =
        |roles: &[Role]| [one, other].iter().all(|node| roles.iter().any(|role| node.roles.has(*role)));
    one.roles.has(Role::Control)
        || other.roles.has(Role::Control)
        || both(&[Role::Edge, Role::Gateway])
        || one.region == other.region && both(&[Role::Gateway, Role::Host])
}

/// The ports on other machines that a node uses, and public ones, for which it stands in for a client.
fn targets(
    world: &World,
    sidecars: &BTreeMap<NodeName, (&'static str, SocketAddr)>,
    own: &NodeName,
    from: &NodeSeen,
) -> Vec<ProbedPort> {
    let ip_of =
        |seen: &NodeSeen| seen.facts.gossip_address.parse().ok().map(|address: SocketAddr| address.ip());
    let mut ports = Vec::new();
    for (name, to) in
        world.nodes.iter().filter(|(name, to)| *name != own && to.alive && ip_of(to) != ip_of(from))
    {
        let mut add = |purpose, address: Option<SocketAddr>| {
            let reachable =
                address.filter(|address| !address.ip().is_loopback() && !address.ip().is_unspecified());
            ports.extend(reachable.map(|address| ProbedPort { node: name.to_string(), purpose, address }));
        };
        let is_neighbor =
            to.region == from.region && (from.roles.has(Role::Gateway) || from.roles.has(Role::Host));
        if is_neighbor || from.roles.has(Role::Edge) || from.roles.has(Role::Gateway) {
            add(GATEWAY, to.facts.gateway_address.parse().ok());
        }
        if let Some(&(purpose, address)) = sidecars.get(name).filter(|_| is_neighbor) {
            add(purpose, Some(address));
        }
        if share_a_scope(from, to) {
            add(ProbedPort::GOSSIP, to.facts.gossip_address.parse().ok());
        }
        let control = ControlAddresses::of(&to.facts);
        add("the node plane", control.map(|control| control.node_plane));
        add("the API", control.map(|control| control.api).filter(|_| from.roles.has(Role::Control)));
        // An anycast address would lead to any edge.
        let public = to
            .facts
            .public_addresses
            .iter()
            .filter(|_| to.facts.anycast.is_empty() && from.roles.has(Role::Edge));
        let public: Option<IpAddr> =
            public.filter_map(|ip| ip.parse().ok()).find(|ip| Some(*ip) == ip_of(to));
        for (purpose, listener) in
            [("HTTP", &to.facts.edge_http_address), ("HTTPS", &to.facts.edge_https_address)]
        {
            let port = listener.parse().ok().map(|address: SocketAddr| address.port());
            add(purpose, public.zip(port).map(SocketAddr::from));
        }
    }
    ports.shuffle(&mut rand::rng());
    ports.truncate(TARGETS_MAX);
    ports
}
