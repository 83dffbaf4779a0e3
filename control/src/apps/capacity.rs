//! Tries a change out on the scheduler before it is accepted, so that nothing is stopped for instances that find no
//! host. Only growth is refused: whatever runs can be deployed again.

use super::effective_regions::{self, InstanceCounts};
use super::fault::Fault;
use super::rejection::DeployRejection;
use super::volume_order;
use crate::scheduler::{
    Assignment, Load, Requirements, Reservation, Runtime, RuntimeNeed, Scheduler, Sibling, Workload,
};
use crate::state::store::Change;
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{Placement, PlacementState, PlatformDefaults, Revision, Service};
use crate::state::world::{NodeSeen, World};
use atoll_model::app::CompiledApp;
use atoll_model::size::format_size;
use atoll_model::{ClusterName, NodeName, OrgName, RegionName, Role, ServiceName, ServiceSpec};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum instances of a region that are tried. The request has not been validated yet.
const TRIED_MAX: u32 = 1_024;

/// The hosts that one service needs.
#[derive(Debug, PartialEq, Eq)]
struct Demand {
    cluster: ClusterName,
    requirements: Requirements,
    counts: InstanceCounts,
    /// Whether it has only jobs, which reserve nothing.
    is_transient: bool,
    has_volumes: bool,
    /// The service with whose volumes its instances stay.
    volume_owner: ClusterName,
}

impl Demand {
    fn new(store: &Change<'_>, cluster: &ClusterName, service: Option<&Service>, spec: &ServiceSpec) -> Self {
        let mut counts = match service {
            _ if spec.is_external() || spec.site.is_some() => InstanceCounts::new(),
            Some(service) => effective_regions::wanted(store, service, spec),
            None => {
                spec.regions.iter().map(|(region, scale)| (region.clone(), spec.bounds(*scale).0)).collect()
            }
        };
        let is_transient = spec.schedule.is_some();
        // A service that starts on demand needs a host then.
        let least = u32::from(is_transient || spec.is_scaled() || spec.sleep_after_ms.is_some());
        counts.values_mut().for_each(|count| *count = (*count).clamp(least, TRIED_MAX));
        // Validation has a better message for a missing feature.
        let requirements = Requirements { features: Vec::new(), ..Requirements::of(spec) };
        Self {
            cluster: cluster.clone(),
            requirements,
            counts,
            is_transient,
            has_volumes: spec.mounted_volumes().next().is_some(),
            volume_owner: spec.volume_owner(cluster),
        }
    }

    fn current(store: &Change<'_>, cluster: &ClusterName) -> Option<Self> {
        let service = store.get::<Service>(cluster)?;
        let revision = store.get::<Revision>(RevisionKey(cluster, service.current.as_ref()?))?;
        Some(Self::new(store, cluster, Some(&service), &revision.spec))
    }

    /// The part of each instance's reservation that needs room: all of it, or only the resources that grow.
    fn growth(&self, before: Option<&Self>, region: &RegionName) -> Reservation {
        let stays = |before: &&Self| {
            self.counts.get(region) <= before.counts.get(region)
                && before.is_transient == self.is_transient
                && (self.has_volumes || !self.selects_anew(Some(before)))
        };
        let wanted = self.requirements.reservation;
        let mut growth =
            before.filter(stays).map_or(wanted, |before| wanted.above(before.requirements.reservation));
        let total = |demand: &Self| {
            demand
                .requirements
                .reservation
                .memory_bytes
                .saturating_mul(demand.counts.get(region).map_or(0, |count| (*count).into()))
        };
        let is_split = |before: &Self| {
            !before.is_transient
                && self.counts.get(region) > before.counts.get(region)
                && total(self) <= total(before)
        };
        if before.is_some_and(is_split) {
            growth.memory_bytes = 0;
        }
        growth
    }

    fn selects_anew(&self, before: Option<&Self>) -> bool {
        let selector = &self.requirements.selector;
        selector.is_some() && before.is_none_or(|before| before.requirements.selector != *selector)
    }
}

/// Instances for which no host qualifies, or none has room.
struct Shortfall {
    has_host: bool,
    unmet_need: Option<RuntimeNeed>,
    message: String,
}

/// Checks a deploy of an app, or of `only` one service. Returns warnings.
pub(crate) fn check_deploy(
    store: &Change<'_>,
    world: &World,
    org: &OrgName,
    app: &CompiledApp,
    only: Option<&ServiceName>,
) -> Result<Vec<String>, DeployRejection> {
    let services = app.services.iter().filter(|(name, _)| only.is_none_or(|only| only == *name));
    let demands = services.map(|(name, spec)| {
        let cluster = ClusterName { org: org.clone(), app: app.app.clone(), service: name.clone() };
        Demand::new(store, &cluster, store.get(&cluster).as_ref(), spec)
    });
    let is_removed = |cluster: &ClusterName| {
        only.is_none()
            && (&cluster.org, &cluster.app) == (org, &app.app)
            && !app.services.contains_key(&cluster.service)
    };
    check(store, world, demands, is_removed)
}

/// Checks new numbers of instances. Returns warnings.
pub(crate) fn check_scale(
    store: &Change<'_>,
    world: &World,
    cluster: &ClusterName,
    regions: &BTreeMap<RegionName, Option<u32>>,
) -> Result<Vec<String>, DeployRejection> {
    let demand = store.get::<Service>(cluster).and_then(|mut service| {
        let revision = store.get::<Revision>(RevisionKey(cluster, service.target.as_ref()?))?;
        service.scale.extend(regions.iter().filter_map(|(region, count)| Some((region.clone(), (*count)?))));
        Some(Demand::new(store, cluster, Some(&service), &revision.spec))
    });
    check(store, world, demand.into_iter(), |_| false)
}

/// Says why no live host of a region meets a service's requirements; `None` if one does, or if there is none.
pub(crate) fn obstacle(world: &World, region: &RegionName, spec: &ServiceSpec) -> Option<String> {
    let mut scheduler = Scheduler::new(world, &Load::default(), |_, node| node.region == *region);
    let mut rejections = scheduler.place(Workload::new(&Requirements::of(spec))).err()?;
    rejections.add_unavailable(world, region);
    (!scheduler.is_empty()).then(|| format!("no host in {region} can run it: {rejections}"))
}

/// Says that an instance is on a host which its service does not select.
pub(crate) fn mismatch(world: &World, placement: &Placement, spec: &ServiceSpec) -> Option<String> {
    let requirements =
        Requirements { selector: Some(spec.host_selector.clone()?), ..Requirements::new(Runtime::Program) };
    let (host, node) =
        world.nodes.get_key_value(&placement.host).filter(|_| placement.state == PlacementState::Run)?;
    let why = requirements.check(world, host, node).err()?;
    let remedy =
        placement.volumes.as_ref().map_or_else(|| "restart".to_owned(), |set| format!("volumes move {set}"));
    Some(format!("an instance is on {host}, which {why}: change that, or run `atoll {remedy}`"))
}

fn check(
    store: &Change<'_>,
    world: &World,
    demands: impl Iterator<Item = Demand>,
    is_removed: impl Fn(&ClusterName) -> bool,
) -> Result<Vec<String>, DeployRejection> {
    let mut changes = Vec::from_iter(demands.map(|demand| (Demand::current(store, &demand.cluster), demand)));
    changes.retain(|(before, after)| before.as_ref() != Some(after));
    let asks = |demand: &Demand| {
        demand.requirements.reservation != Reservation::INSTANCE
            || demand.requirements.selector.is_some()
            || !demand.requirements.needs.is_empty()
    };
    if !changes.iter().any(|(_, demand)| asks(demand)) {
        return Ok(Vec::new());
    }
    let clusters = BTreeSet::from_iter(changes.iter().map(|(_, demand)| &demand.cluster));
    let mut load =
        Load::read(store, |Placement { cluster, .. }| !clusters.contains(cluster) && !is_removed(cluster));
    let mut trials = Vec::from_iter(changes.iter().flat_map(|(before, after)| {
        after.counts.keys().map(move |region| (after.growth(before.as_ref(), region), before, after, region))
    }));
    // Those that don't grow keep their room.
    trials.sort_by_key(|(growth, ..)| growth.memory_bytes > 0);
    let defaults: PlatformDefaults = store.get(PlatformDefaults::TAIL).unwrap_or_default();
    let (mut faults, mut warnings) = (Vec::new(), Vec::new());
    for (growth, before, demand, region) in trials {
        let Some(Shortfall { has_host, unmet_need, message }) =
            try_region(store, (world, &mut load), (demand, growth), region)
        else {
            continue;
        };
        let grows = growth != Reservation::default();
        let (is_refused, key) = match (has_host, unmet_need) {
            (true, _) => (grows && defaults.enforce_capacity, "resources"),
            (false, Some(need)) => {
                let is_new = before.as_ref().is_none_or(|before| !before.requirements.needs.contains(&need));
                (grows || is_new || demand.selects_anew(before.as_ref()), need.key())
            }
            (false, None) => (
                demand.selects_anew(before.as_ref()) || (grows && demand.requirements.selector.is_some()),
                "host_selector",
            ),
        };
        match is_refused {
            true => {
                faults.push(Fault { field: format!("services.{}.{key}", demand.cluster.service), message })
            }
            false => warnings.push(format!("`{}`: {message}", demand.cluster.service)),
        }
    }
    let uses_disk = changes
        .iter()
        .map(|(_, demand)| demand)
        .filter(|demand| demand.requirements.reservation.disk_bytes > 0);
    warnings.extend(uses_disk.filter_map(|demand| disk_warning(world, &load, &demand.cluster)));
    if faults.is_empty() { Ok(warnings) } else { Err(DeployRejection::Invalid(faults)) }
}

/// Names a host of the service whose disk is overcommitted. That is no refusal: many hosts allocate nothing in advance.
fn disk_warning(world: &World, load: &Load, cluster: &ClusterName) -> Option<String> {
    load.hosts().find_map(|host| {
        let total = world.nodes.get(host)?.facts.host_capacity?.disk_bytes;
        let reserved = load.reserved(host).disk_bytes;
        (reserved > total && load.services_on(host).any(|other| other == cluster)).then(|| {
            let [reserved, total] = [reserved, total].map(format_size);
            format!(
                "`{}`: the instances on {host} would reserve {reserved} of disk, and it has {total}: lower a size, or ask \
                 the operator for room",
                cluster.service
            )
        })
    })
}

/// Places a region's instances in `load`, and describes the first that does not fit. Hosts that are down are no
/// obstacle here: a deploy goes on without a lost region.
fn try_region(
    store: &Change<'_>,
    (world, load): (&World, &mut Load),
    (demand, growth): (&Demand, Reservation),
    region: &RegionName,
) -> Option<Shortfall> {
    let Demand { cluster, requirements, counts, is_transient, has_volumes, volume_owner } = demand;
    let (reservation, requirements) =
        (requirements.reservation, &Requirements { reservation: growth, ..requirements.clone() });
    let volumes = volume_order::sorted(store, volume_owner);
    let mut volumes = volumes.iter().filter(|set| set.region == *region && *has_volumes);
    let (count, mut siblings, mut shortfall) = (counts[region], Vec::new(), None);
    for number in 1..=count {
        let set = if requirements.shares_volumes { volumes.clone().next() } else { volumes.next() };
        let is_candidate = |name: &NodeName, node: &NodeSeen| {
            node.region == *region && set.is_none_or(|set| set.host == *name)
        };
        let mut scheduler = candidates(world, load, is_candidate);
        let assignment =
            scheduler.assign(Workload { siblings: &siblings, ..Workload::new(requirements) }).next();
        let fits = assignment.as_ref().is_some_and(|one| one.fits);
        if !scheduler.is_empty() && shortfall.is_none() && !fits {
            // The assignment has changed the reservations of `scheduler`.
            let mut rejections = candidates(world, load, is_candidate).rejections(requirements);
            if set.is_none() {
                rejections.add_unavailable(world, region);
            }
            let message = match set {
                Some(set) => format!(
                    "an instance stays with its volumes, and {rejections}; `atoll volumes move {} --to HOST` \
                     takes them elsewhere",
                    set.id
                ),
                None => format!(
                    "no host in {region} can take instance {number} of {count}: {rejections}. Change the service, or \
                     ask the operator for a host"
                ),
            };
            shortfall = Some(Shortfall {
                has_host: assignment.is_some(),
                unmet_need: rejections.unmet_need(),
                message,
            });
        }
        if let Some(Assignment { host, .. }) = assignment.filter(|_| !is_transient) {
            load.add(cluster, host, reservation);
            siblings.push(Sibling { host, replaced: None });
        }
        // Further instances would fare the same. So the hosts' room bounds the work, whatever the request asks for.
        if (set.is_none() || requirements.shares_volumes) && (!fits || *is_transient) {
            break;
        }
    }
    shortfall
}

/// Drained hosts count if there are no others: an instance would wait for the end of a drain.
fn candidates<'a>(
    world: &'a World,
    load: &Load,
    includes: impl Fn(&NodeName, &NodeSeen) -> bool,
) -> Scheduler<'a> {
    let undrained = Scheduler::new(world, load, &includes);
    match undrained.is_empty() {
        true => {
            Scheduler::of_nodes(world, load, |name, node| node.serves(Role::Host) && includes(name, node))
        }
        false => undrained,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn only_memory_that_grows_needs_room() {
        let region: RegionName = "ams".parse().unwrap();
        let demand = |(count, memory_bytes, cpu_millis)| Demand {
            cluster: "acme/shop/web".parse().unwrap(),
            volume_owner: "acme/shop/web".parse().unwrap(),
            requirements: Requirements {
                reservation: Reservation { memory_bytes, cpu_millis, ..Reservation::INSTANCE },
                ..Requirements::new(Runtime::Program)
            },
            counts: [(region.clone(), count)].into(),
            is_transient: false,
            has_volumes: false,
        };
        let before = demand((2, 100, 1));
        assert_eq!(before.growth(None, &region).memory_bytes, 100);
        for (case, after, expected) in [
            ("more CPU", (2, 100, 2), 0),
            ("fewer instances", (1, 100, 1), 0),
            ("more but smaller instances", (4, 50, 1), 0),
            ("more instances", (3, 100, 1), 100),
            ("one larger instance", (1, 150, 1), 150),
        ] {
            assert_eq!(demand(after).growth(Some(&before), &region).memory_bytes, expected, "{case}");
        }
    }
}
