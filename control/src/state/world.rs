//! The current state of nodes and instances, as they report it: a snapshot that is replaced on each change.

use atoll_api_types::deploys::FailureCode;
use atoll_model::{InstanceId, NodeName, RegionName, Role, Roles};
use atoll_routing::ShardedMap;
use atoll_wire::record::{self, NodeFacts, exit::StartFailure};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A snapshot. It holds what gossip has delivered here, which may be outdated and is not stored.
#[derive(Debug, Clone, Default)]
pub(crate) struct World {
    /// Instances, as their hosts report them.
    pub instances: Instances,
    /// Jobs, as their hosts report them.
    pub jobs: Instances,
    /// The endpoints of external services, as gateways report them, by `region/org/app/service`.
    pub endpoints: ShardedMap<Arc<EndpointReport>>,
    /// Nodes, as they report themselves.
    pub nodes: BTreeMap<NodeName, NodeSeen>,
    /// Hosts that other regions reach, but control does not. Reports of instances stay within a region's scope, so no
    /// other region passes them on.
    pub cut_off: BTreeSet<NodeName>,
    /// Live hosts without a working connection to control. Gossip brings them placements, but no secrets or files.
    pub detached: BTreeSet<NodeName>,
}

/// The code of an exit that counts as a failure.
pub(crate) fn failure_code(exit: &record::Exit) -> FailureCode {
    if exit.start_error.is_empty() {
        return if exit.oom_kill.is_empty() { FailureCode::Exited } else { FailureCode::OutOfMemory };
    }
    match exit.start_failure() {
        StartFailure::Program => FailureCode::Program,
        StartFailure::Image => FailureCode::Image,
        StartFailure::Engine => FailureCode::ContainerEngine,
        StartFailure::Other => FailureCode::Unknown,
    }
}

impl World {
    /// Whether any node answers DNS queries for the platform's zone.
    pub(crate) fn serves_dns(&self) -> bool {
        self.nodes.values().any(|seen| !seen.facts.dns_addresses.is_empty())
    }

    /// The addresses at which clients reach the live edges that take new ones, in order.
    #[must_use]
    pub(crate) fn edge_addresses(&self) -> Vec<IpAddr> {
        let edges = self.nodes.values().filter(|seen| seen.serves(Role::Edge));
        let addresses = edges.filter(|seen| !seen.facts.draining).flat_map(|seen| seen.facts.public_ips());
        let addresses: BTreeSet<IpAddr> = addresses.collect();
        addresses.into_iter().collect()
    }
}

/// What a gateway says about the endpoints of an external service.
#[derive(Debug, Clone)]
pub(crate) struct EndpointReport {
    pub gateway: NodeName,
    pub state: record::OutsideState,
}

/// Instances by id. Copies, single changes and the comparison of two copies are all cheap.
#[derive(Debug, Clone, Default)]
pub(crate) struct Instances(ShardedMap<Arc<ObservedInstance>>);

impl Instances {
    #[must_use]
    pub(crate) fn get(&self, id: &InstanceId) -> Option<&ObservedInstance> {
        self.0.get(id.as_str()).map(|seen| &**seen)
    }

    pub(crate) fn insert(&mut self, id: &InstanceId, seen: ObservedInstance) {
        self.0.insert(id.as_str(), Arc::new(seen));
    }

    pub(crate) fn remove(&mut self, id: &InstanceId) {
        self.0.remove(id.as_str());
    }

    /// All instances with their ids, in arbitrary order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &ObservedInstance)> {
        self.0.iter().map(|(id, seen)| (id, &**seen))
    }

    /// Instances whose state differs from that in `before`.
    pub(crate) fn changed_since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = InstanceId> + 'a {
        let differing = self.0.differing(&before.0, Arc::ptr_eq);
        differing.into_iter().filter_map(|id| id.parse().ok())
    }
}

/// The state of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InstanceState {
    /// Its process runs, but its checks have not passed yet.
    Starting,
    /// It can serve requests.
    Healthy,
    /// It can't serve requests.
    Unhealthy,
    /// It finishes its open requests.
    Draining,
    /// Its process has ended, and the host will restart it.
    Exited,
    /// It has ended for good.
    Stopped,
}

/// An instance, as its host reports it.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ObservedInstance {
    /// The reporting host.
    pub host: NodeName,
    /// The host's region.
    pub region: String,
    pub state: InstanceState,
    /// The full record.
    pub facts: record::Instance,
    /// When this node first saw the program's present run in this state; `None` counts as long ago.
    since: Option<Instant>,
}

/// A node, as it reports itself.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct NodeSeen {
    /// From the certificate that signed the record.
    pub roles: Roles,
    /// From the same certificate.
    pub region: RegionName,
    /// Whether gossip considers it alive.
    pub alive: bool,
    /// The full record.
    pub facts: NodeFacts,
    /// When it was written, by the node's clock, ms since 1970.
    pub written_ms: u64,
    /// The kind of its record, which tells the scope that it came through.
    pub kind: atoll_model::Kind,
}

impl ObservedInstance {
    /// Reads the body of an `Instance` record.
    #[must_use]
    pub(crate) fn from_record(host: NodeName, region: &str, mut facts: record::Instance) -> Self {
        use record::instance::State;
        facts.asleep &= !facts.holding;
        let state = match facts.state() {
            // It is healthy only to gateways, so that requests wait for it.
            State::Healthy if facts.holding && facts.pid == 0 && facts.last_exit.is_some() => {
                InstanceState::Exited
            }
            State::Healthy if facts.holding => InstanceState::Starting,
            State::Starting => InstanceState::Starting,
            State::Healthy => InstanceState::Healthy,
            State::Unhealthy => InstanceState::Unhealthy,
            State::Draining => InstanceState::Draining,
            State::Exited => InstanceState::Exited,
            State::Stopped => InstanceState::Stopped,
        };
        Self { host, region: region.to_owned(), state, facts, since: None }
    }

    /// Dates a report that arrives `now`, and replaces `previous`.
    #[must_use]
    pub(crate) fn following(self, previous: Option<&Self>, now: Instant) -> Self {
        let run = |report: &Self| (report.state, report.facts.restarts);
        let same = previous.filter(|previous| run(previous) == run(&self));
        Self { since: same.map_or(Some(now), |previous| previous.since), ..self }
    }

    /// Whether it has stayed healthy for its `min_healthy_time`. A program without checks is healthy as soon as it runs,
    /// also one that is about to exit.
    pub(crate) fn is_available(&self, min_healthy_ms: u64, now: Instant) -> bool {
        self.state == InstanceState::Healthy
            && self.since.is_none_or(|since| now - since >= Duration::from_millis(min_healthy_ms))
    }

    /// Whether its program has exited with status 0, and is not restarted.
    pub(crate) fn is_completed(&self) -> bool {
        self.facts.terminal && self.facts.last_exit.as_ref().is_some_and(|exit| exit.status == 0)
    }

    /// Whether its program has failed, and is not restarted.
    pub(crate) fn has_failed_permanently(&self) -> bool {
        self.facts.terminal && !self.is_completed()
    }

    /// Whether its host does not have the data of its volumes, so that it does not start.
    #[must_use]
    pub(crate) fn lacks_volumes(&self) -> bool {
        self.facts.volumes() == record::instance::Volumes::Missing || self.has_outdated_volumes()
    }

    /// Whether its host's copy of the volumes is older than one of their backups.
    pub(crate) fn has_outdated_volumes(&self) -> bool {
        self.facts.volumes() == record::instance::Volumes::Outdated
    }
}

impl NodeSeen {
    /// Whether the node is alive, has the role, and could start it.
    #[must_use]
    pub(crate) fn serves(&self, role: Role) -> bool {
        self.alive && self.roles.has(role) && !self.has_failed(role)
    }

    /// Whether the node reports that it could not start the role.
    #[must_use]
    pub(crate) fn has_failed(&self, role: Role) -> bool {
        atoll_doctor::roles::has_failed(&self.facts, role.as_str())
    }

    /// Whether its container engine works, or is still being tested. Hosts of version 0.1 report no features.
    #[must_use]
    pub(crate) fn may_have_engine(&self) -> bool {
        self.facts.host_features.is_none_or(|host| host.container_engine || host.probes_engine)
    }

    /// Whether new instances may be placed here.
    #[must_use]
    pub(crate) fn takes_instances(&self) -> bool {
        self.serves(Role::Host) && !self.facts.draining
    }
}

impl World {
    /// Whether a host is alive. One that could not start that role looks after no instance, whatever else its node does.
    #[must_use]
    pub(crate) fn is_alive(&self, host: &NodeName) -> bool {
        self.nodes.get(host).is_some_and(|seen| seen.alive && !seen.has_failed(Role::Host))
    }

    /// Whether what a host has reported of its instances is current.
    #[must_use]
    pub(crate) fn hears_from(&self, host: &NodeName) -> bool {
        self.is_alive(host) && !self.cut_off.contains(host)
    }

    /// Whether a host has not seen its container engine work. Hosts of version 0.1 report no features.
    #[must_use]
    pub(crate) fn lacks_engine(&self, host: &NodeName) -> bool {
        self.nodes
            .get(host)
            .and_then(|seen| seen.facts.host_features)
            .is_some_and(|host| !host.container_engine)
    }

    /// Whether a region has a live host, and all of its hosts have found that they can't run containers.
    #[must_use]
    pub(crate) fn region_lacks_engine(&self, region: &RegionName) -> bool {
        let hosts =
            || self.nodes.values().filter(|seen| seen.region == *region && seen.roles.has(Role::Host));
        hosts().any(|seen| seen.alive) && !hosts().any(NodeSeen::may_have_engine)
    }

    /// Whether a container must wait for another host of the region, even one that is drained, restarting or away. In a
    /// region without any engine, it goes to a host that then reports the cause.
    #[must_use]
    pub(crate) fn is_unfit(&self, host: &NodeName, has_image: bool) -> bool {
        let Some(own) = self.nodes.get(host).filter(|_| has_image && self.lacks_engine(host)) else {
            return false;
        };
        self.nodes.iter().any(|(name, other)| {
            name != host
                && other.region == own.region
                && other.roles.has(Role::Host)
                && other.may_have_engine()
        })
    }

    /// Whether gossip considers the node alive.
    #[must_use]
    pub(crate) fn is_member(&self, node: &NodeName) -> bool {
        self.nodes.get(node).is_some_and(|seen| seen.alive)
    }

    /// The control nodes that say where they listen, whether or not they are alive.
    pub(crate) fn control_nodes(&self) -> impl Iterator<Item = (&NodeName, ControlAddresses)> {
        let controls = self.nodes.iter().filter(|(_, seen)| seen.roles.has(Role::Control));
        controls.filter_map(|(name, seen)| Some((name, ControlAddresses::of(&seen.facts)?)))
    }

    /// The nodes that serve in a role.
    pub(crate) fn alive_with(&self, role: Role) -> impl Iterator<Item = (&NodeName, &NodeSeen)> {
        self.nodes.iter().filter(move |(_, seen)| seen.serves(role))
    }
}

/// Where others reach a control node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ControlAddresses {
    pub api: std::net::SocketAddr,
    pub node_plane: std::net::SocketAddr,
}

impl ControlAddresses {
    pub(crate) fn of(facts: &NodeFacts) -> Option<Self> {
        let control = facts.control.as_ref()?;
        Some(Self {
            api: control.api_address.parse().ok()?,
            node_plane: control.node_plane_address.parse().ok()?,
        })
    }
}
