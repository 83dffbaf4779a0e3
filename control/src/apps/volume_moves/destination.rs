//! Decides whether volumes can move, and to which host.

use crate::scheduler::{Load, Rejections, Requirements, Scheduler, Sibling, Workload};
use crate::state::store::objects::{VolumeLocation, VolumeSet};
use crate::state::world::World;
use atoll_model::{NodeName, RegionName, ServiceSpec};
use std::collections::BTreeSet;

/// A host, as far as a move depends on it.
#[derive(Debug, Clone)]
pub(crate) struct CandidateHost {
    pub name: NodeName,
    pub region: RegionName,
    pub is_connected: bool,
    pub takes_instances: bool,
    pub moves_volumes: bool,
    pub has_engine: bool,
}

/// What is known about the volumes that are to move.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MoveSubject<'a> {
    pub set: &'a VolumeSet,
    /// The volumes that its service's instances get.
    pub siblings: &'a [VolumeSet],
    /// `None` if the service is not deployed.
    pub spec: Option<&'a ServiceSpec>,
}

/// Why volumes can't move.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MoveRefusal {
    #[error("they are being {0}: wait until that is over")]
    Busy(&'static str),
    #[error("they are older than a backup: choose between the two first, as `atoll volumes` says")]
    Outdated,
    #[error("host {0} is not connected to control")]
    Away(NodeName),
    #[error("host {0} runs an earlier version of Atoll, which can't move volumes: upgrade it first")]
    TooOld(NodeName),
    #[error("they are on host {0} already")]
    SameHost(NodeName),
    #[error("host {0} is drained, or takes no instances")]
    Drained(NodeName),
    #[error("host {0} has no container engine, which the service needs")]
    NoEngine(NodeName),
    #[error("no host there can run the service: {0}")]
    Rejected(Rejections),
    #[error("there is no host or region `{0}` with a live host")]
    Unknown(String),
    #[error("region {0} has no other host: add one, or name another region with `--to`")]
    Alone(RegionName),
    #[error("the service runs in region {0} too, or has other volumes there: choose another region")]
    RegionInUse(RegionName),
    #[error(
        "the service has several instances' volumes in region {0}, and only a single one can leave its region: \
         if that has no host, ask the operator to add one"
    )]
    Several(RegionName),
}

/// Chooses among the hosts that `to` names, or else among those of the volumes' region.
pub(crate) fn choose(
    subject: MoveSubject<'_>,
    hosts: &[CandidateHost],
    (world, load): (&World, &Load),
    to: Option<&str>,
) -> Result<VolumeLocation, MoveRefusal> {
    let set = subject.set;
    let busy = [
        (set.removing, "removed"),
        (set.restoring.is_some(), "restored"),
        (set.is_new, "created"),
        (set.active_move().is_some(), "moved"),
    ];
    if let Some((_, what)) = busy.into_iter().find(|(holds, _)| *holds) {
        return Err(MoveRefusal::Busy(what));
    }
    let source = hosts.iter().find(|host| host.name == set.host);
    source.ok_or_else(|| MoveRefusal::Away(set.host.clone())).and_then(can_transfer)?;
    let name = to.unwrap_or_else(|| set.region.as_str());
    let named: Vec<&CandidateHost> = match hosts.iter().find(|host| to == Some(host.name.as_str())) {
        Some(host) if host.name == set.host => return Err(MoveRefusal::SameHost(host.name.clone())),
        Some(host) => vec![host],
        None => hosts.iter().filter(|host| host.region.as_str() == name && host.name != set.host).collect(),
    };
    let able = BTreeSet::from_iter(
        named.iter().filter(|host| can_take(subject, host).is_ok()).map(|host| &host.name),
    );
    if able.is_empty() {
        named.iter().try_for_each(|host| can_take(subject, host))?;
        return Err(match name == set.region.as_str() {
            true => MoveRefusal::Alone(set.region.clone()),
            false => MoveRefusal::Unknown(name.escape_debug().to_string()),
        });
    }
    let others = Vec::from_iter(
        subject.siblings.iter().filter(|other| other.id != set.id).map(VolumeSet::next_location),
    );
    let siblings = &Vec::from_iter(others.iter().map(|other| Sibling { host: &other.host, replaced: None }));
    let is_host_named = able.iter().any(|host| to == Some(host.as_str()));
    let target = Scheduler::new(world, load, |name, _| able.contains(name))
        .place(Workload { siblings, ..Workload::new(&Requirements::of_volumes(subject.spec, is_host_named)) })
        .map_err(MoveRefusal::Rejected)?;
    location(subject, target.host, &target.node.region)
}

fn can_transfer(host: &CandidateHost) -> Result<(), MoveRefusal> {
    match (host.is_connected, host.moves_volumes) {
        (false, _) => Err(MoveRefusal::Away(host.name.clone())),
        (_, false) => Err(MoveRefusal::TooOld(host.name.clone())),
        _ => Ok(()),
    }
}

fn can_take(subject: MoveSubject<'_>, host: &CandidateHost) -> Result<(), MoveRefusal> {
    can_transfer(host)?;
    match (host.takes_instances, host.has_engine || subject.spec.is_none_or(|spec| spec.image.is_none())) {
        (false, _) => Err(MoveRefusal::Drained(host.name.clone())),
        (_, false) => Err(MoveRefusal::NoEngine(host.name.clone())),
        _ => Ok(()),
    }
}

/// Volumes that leave the region for which the manifest wants them take its instance along. Otherwise another one would
/// start there, without data.
pub(crate) fn location(
    subject: MoveSubject<'_>,
    host: &NodeName,
    target: &RegionName,
) -> Result<VolumeLocation, MoveRefusal> {
    let MoveSubject { set, siblings, spec } = subject;
    let at =
        |manifest_region| Ok(VolumeLocation { host: host.clone(), region: target.clone(), manifest_region });
    if *target == set.region {
        return at(set.manifest_region.clone());
    }
    let is_listed = |region: &RegionName| spec.is_some_and(|spec| spec.regions.contains_key(region));
    let home = set.manifest_region.as_ref().filter(|_| !is_listed(&set.region)).unwrap_or(&set.region);
    let joins_instances = siblings.iter().all(|other| other.id != set.id)
        && siblings.iter().any(|other| other.region == *target && other.home_region() == home);
    if set.replaced || joins_instances || (spec.is_some() && !is_listed(home)) {
        // No instance gets them where they are.
        return at(Some(home.clone()).filter(|home| *home != *target && !is_listed(target)));
    }
    let others_in = |region: &RegionName| {
        let mut others = siblings.iter().filter(|other| other.id != set.id);
        others.any(|other| other.region == *region || other.next_location().region == *region)
    };
    if others_in(&set.region) {
        return Err(MoveRefusal::Several(set.region.clone()));
    }
    if others_in(target) || (is_listed(target) && *target != *home) {
        return Err(MoveRefusal::RegionInUse(target.clone()));
    }
    at(Some(home.clone()).filter(|home| *home != *target))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use atoll_model::{ObjectId, Scale};

    fn host(name: &str) -> CandidateHost {
        CandidateHost {
            name: name.parse().unwrap(),
            region: name[..3].parse().unwrap(),
            is_connected: !name.ends_with("away"),
            takes_instances: !name.ends_with("drained"),
            moves_volumes: !name.ends_with("old"),
            has_engine: false,
        }
    }

    /// `HOST`, or `HOST:REGION` if they stand for that region of the manifest.
    fn set(number: usize, place: &str) -> VolumeSet {
        let (name, home) =
            place.split_once(':').map_or((place, None), |(name, home)| (name, home.parse().ok()));
        let (cluster, host) = ("default/shop/db".parse().unwrap(), host(name));
        let set = VolumeSet::existing(
            ObjectId::from_parts(number as u64, 1),
            (&cluster, &host.region, &host.name),
            Vec::new(),
            0,
        );
        VolumeSet { manifest_region: home, ..set }
    }

    #[test]
    fn a_host_is_chosen_or_the_obstacle_named() {
        let hosts = ["fra-old", "fra1", "fra2", "fra3", "fra-drained", "fra-away", "was1", "sin1"].map(host);
        let nodes = hosts.iter().map(|host| {
            crate::testing::node(host.name.as_str(), host.region.as_str(), atoll_model::Role::Host)
        });
        let (world, mut load) = (World { nodes: nodes.collect(), ..World::default() }, Load::default());
        load.add(&"acme/other/db".parse().unwrap(), &hosts[2].name, crate::scheduler::Reservation::INSTANCE);
        for (places, regions, to, expected) in [
            ("fra1", "fra", None, "fra3"),
            ("fra1 fra3", "fra", None, "fra2"),
            ("fra-drained", "fra", Some("fra2"), "fra2"),
            ("fra1", "fra", Some("fra1"), "already"),
            ("fra1", "fra", Some("fra-old"), "fra-old runs an earlier version"),
            ("fra-old", "fra", None, "fra-old runs an earlier version"),
            ("fra-away", "fra", None, "not connected"),
            ("fra1", "fra", Some("fra-drained"), "is drained"),
            ("fra1", "fra", Some("mars"), "no host or region `mars`"),
            ("was1", "was", None, "no other host"),
            ("fra1", "fra", Some("was"), "was1:fra"),
            ("fra1", "", Some("was"), "was1:fra"),
            ("was1:fra", "fra", Some("sin"), "sin1:fra"),
            ("was1:fra", "was", Some("sin"), "sin1:was"),
            ("was1:fra", "fra", Some("fra1"), "fra1"),
            ("fra1 was1", "was", Some("was"), "was1"),
            ("fra1", "fra was", Some("was"), "runs in region was too"),
            ("fra1 was1:sin", "fra sin", Some("was"), "runs in region was too"),
            ("fra1 fra2", "fra", Some("was"), "several"),
        ] {
            let siblings: Vec<VolumeSet> =
                places.split(' ').enumerate().map(|(at, place)| set(at, place)).collect();
            let listed =
                regions.split_whitespace().map(|name| (name.parse().unwrap(), Scale { min: 1, max: 1 }));
            let spec = (!regions.is_empty())
                .then_some(ServiceSpec { regions: listed.collect(), ..ServiceSpec::default() });
            match choose(
                MoveSubject { set: &siblings[0], siblings: &siblings, spec: spec.as_ref() },
                &hosts,
                (&world, &load),
                to,
            ) {
                Ok(location) => assert_eq!(location, set(0, expected).location(), "{places} to {to:?}"),
                Err(refusal) => assert!(
                    refusal.to_string().contains(expected) && expected.len() > 6,
                    "{places} to {to:?}: {refusal}"
                ),
            }
        }
    }
}
