//! Says whether a host can run some work, and why not.

use super::load::Reservation;
use super::runtime_needs::RuntimeNeed;
use crate::state::world::{NodeSeen, World};
use atoll_model::size::format_size;
use atoll_model::spec::keys;
use atoll_model::{Feature, NodeName, RegionName, Role, Selector, ServiceSpec};
use atoll_wire::record::HostCapacity;
use std::collections::BTreeMap;
use std::fmt;

/// Maximum hosts that a message names.
const LISTED_MAX: usize = 10;

/// The demands of one instance, job or build on its host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Requirements {
    pub runtime: Runtime,
    pub reservation: Reservation,
    pub selector: Option<Selector>,
    /// The host features that its settings need. A host of an earlier version may have joined since the deploy.
    pub features: Vec<Feature>,
    pub needs: Vec<RuntimeNeed>,
    /// Whether its instances go to the host of another service's volumes, so that there is nothing to choose.
    pub shares_volumes: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Runtime {
    Program,
    Container,
    Build,
    ImageBuild,
}

/// Why a host does not get some work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rejection {
    #[error("is down")]
    Down,
    #[error("is drained")]
    Drained,
    #[error("does not match `host_selector`")]
    Selector,
    #[error("runs an earlier version of Atoll, without `{0}`")]
    Feature(&'static str),
    #[error("has no container engine")]
    NoEngine,
    #[error("runs no such builds")]
    NoBuilder,
    #[error(transparent)]
    Runtime(RuntimeNeed),
    #[error("has {} of memory left, not {}", format_size(*free), format_size(*wanted))]
    Memory { free: u64, wanted: u64 },
    #[error("has {} CPUs, not {}", total / 1_000, *wanted as f64 / 1e3)]
    Cpu { total: u64, wanted: u64 },
    #[error("has {} of disk, not {}", format_size(*total), format_size(*wanted))]
    Disk { total: u64, wanted: u64 },
    #[error("has its limit of {0} instances")]
    Instances(u64),
}

/// The reason of each host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rejections(pub Vec<(NodeName, Rejection)>);

impl Rejections {
    /// The first setting that a host's runtime can't carry out.
    pub(crate) fn unmet_need(&self) -> Option<RuntimeNeed> {
        self.0.iter().find_map(|(_, why)| if let Rejection::Runtime(need) = why { Some(*need) } else { None })
    }

    /// Adds the region's hosts that no scheduler considers.
    pub(crate) fn add_unavailable(&mut self, world: &World, region: &RegionName) {
        let hosts = world.nodes.iter().filter(|(_, node)| {
            node.region == *region && node.roles.has(Role::Host) && !node.takes_instances()
        });
        self.0.extend(hosts.map(|(name, node)| {
            (name.clone(), if node.serves(Role::Host) { Rejection::Drained } else { Rejection::Down })
        }));
    }
}

impl fmt::Display for Rejections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let listed =
            Vec::from_iter(self.0.iter().take(LISTED_MAX).map(|(host, why)| format!("{host} {why}")));
        match self.0.len() - listed.len() {
            _ if listed.is_empty() => f.write_str("none is alive and undrained"),
            0 => f.write_str(&listed.join("; ")),
            more => write!(f, "{}; and {more} more", listed.join("; ")),
        }
    }
}

impl Requirements {
    pub(crate) const fn new(runtime: Runtime) -> Self {
        Self {
            runtime,
            reservation: Reservation::INSTANCE,
            selector: None,
            features: Vec::new(),
            needs: Vec::new(),
            shares_volumes: false,
        }
    }

    pub(crate) fn of(spec: &ServiceSpec) -> Self {
        let needs = keys::all().flat_map(|key| key.needs);
        let of_hosts = needs.filter(|need| need.scope.roles().contains(&Role::Host) && (need.is_used)(spec));
        Self {
            runtime: if spec.image.is_some() { Runtime::Container } else { Runtime::Program },
            reservation: Reservation::of(spec),
            selector: spec.host_selector.clone(),
            features: of_hosts.map(|need| need.feature).collect(),
            needs: RuntimeNeed::of(spec),
            shares_volumes: !spec.shared_volumes.is_empty(),
        }
    }

    /// A service's requirements, or those of a plain program if it is not deployed.
    pub(crate) fn of_optional(spec: Option<&ServiceSpec>) -> Self {
        spec.map_or_else(|| Self::new(Runtime::Program), Self::of)
    }

    /// The requirements for a move or a restore. A host that the owner names need not match the selector, which can
    /// change only once the volumes are there.
    pub(crate) fn of_volumes(spec: Option<&ServiceSpec>, is_host_named: bool) -> Self {
        let all = Self::of_optional(spec);
        Self { selector: all.selector.filter(|_| !is_host_named), ..all }
    }

    /// Checks all but the host's room.
    pub(crate) fn check(&self, world: &World, name: &NodeName, node: &NodeSeen) -> Result<(), Rejection> {
        if self.selector.as_ref().is_some_and(|selector| !selector.selects(&labels(name, node))) {
            return Err(Rejection::Selector);
        }
        if let Some(feature) = self.features.iter().find(|feature| !node.facts.has(**feature)) {
            return Err(Rejection::Feature(feature.0));
        }
        if let Some(need) = self.needs.iter().find(|need| !need.is_met_by(&node.facts)) {
            return Err(Rejection::Runtime(*need));
        }
        let features = || node.facts.host_features.unwrap_or_default();
        match self.runtime {
            Runtime::Container if !features().container_engine && world.is_unfit(name, true) => {
                Err(Rejection::NoEngine)
            }
            Runtime::Build if !features().builds => Err(Rejection::NoBuilder),
            Runtime::ImageBuild if !features().image_builds && !features().probes_builder => {
                Err(Rejection::NoBuilder)
            }
            Runtime::Program | Runtime::Container | Runtime::Build | Runtime::ImageBuild => Ok(()),
        }
    }
}

/// The operator's labels of a host, over those that every host has.
fn labels(name: &NodeName, NodeSeen { region, facts, .. }: &NodeSeen) -> BTreeMap<String, String> {
    let built_in = [
        ("host", name.as_str()),
        ("region", region.as_str()),
        ("site", &facts.site),
        ("zone", &facts.availability_zone),
        ("arch", &facts.processor),
    ];
    let known = built_in.into_iter().filter(|(_, value)| !value.is_empty());
    known.map(|(label, value)| (label.to_owned(), value.to_owned())).chain(facts.labels.clone()).collect()
}

/// Memory is added up, since a lack of it kills programs. CPUs and disks are shared, and must suffice for each alone.
pub(super) fn check_room(
    capacity: Option<&HostCapacity>,
    reserved: Reservation,
    wanted: Reservation,
) -> Result<(), Rejection> {
    let Some(capacity) = capacity else { return Ok(()) };
    let free = capacity.memory_bytes.saturating_sub(reserved.memory_bytes);
    match () {
        () if wanted.memory_bytes > free => Err(Rejection::Memory { free, wanted: wanted.memory_bytes }),
        () if wanted.cpu_millis > capacity.cpu_millis => {
            Err(Rejection::Cpu { total: capacity.cpu_millis, wanted: wanted.cpu_millis })
        }
        () if wanted.disk_bytes > capacity.disk_bytes => {
            Err(Rejection::Disk { total: capacity.disk_bytes, wanted: wanted.disk_bytes })
        }
        () if reserved.instances >= capacity.instances_max => {
            Err(Rejection::Instances(capacity.instances_max))
        }
        () => Ok(()),
    }
}
