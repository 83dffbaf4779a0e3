//! The steps of a recovery from the bucket, as changes of the store. `tasks::recovery` takes them as hosts arrive.
//!
//! Lost volumes stay in the store until a restore has replaced them, so that their service never starts with empty ones.

use super::effective_regions::RegionMap;
use super::restores::destination::{self, DestinationError};
use super::volume_order::VolumeOrder;
use super::volumes::newest_backup;
use super::{Context, drains, jobs, nodes, records, restores, volume_order};
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{
    Backups, Deploy, DrainMarker, Job, LostVolumes, Node, Placement, Recovery, RestoreMarker, Revision,
    Service, VolumeLocation, VolumeSet,
};
use crate::state::store::{Change, Store, StoreError};
use crate::state::world::World;
use atoll_api_types::deploys::FailureCode;
use atoll_identity::TrustDomain;
use atoll_model::{NodeName, ObjectId, RegionName, Role};
use std::collections::BTreeSet;

/// Why volumes don't get their newest backup by themselves.
pub(crate) const NEWER_BACKUP: &str = "the service's newest backup is missing or damaged in the bucket, \
    which control reads every 30 s, or is of volumes that it got after control's last backup";

pub(crate) fn is_rehearsal(store: &Store) -> bool {
    store.get::<Recovery>(Recovery::TAIL).is_some_and(|recovery| recovery.is_rehearsal)
}

/// The platform's generation, for the bucket's lease.
pub(crate) fn generation(store: &Store) -> u64 {
    store.get::<Recovery>(Recovery::TAIL).map_or(0, |recovery| recovery.generation)
}

pub(crate) fn has_host(world: &World, region: &RegionName) -> bool {
    world.alive_with(Role::Host).any(|(_, seen)| seen.region == *region)
}

/// Removes all nodes but this one, and ends what they were doing.
pub(crate) fn begin(
    change: &mut Change<'_>,
    context: &Context,
    recovery: Recovery,
    (own, trust_domain): (&NodeName, &TrustDomain),
) -> Result<(), StoreError> {
    volume_order::pin_all(change)?;
    let mut members = change.list::<Node>("");
    members.retain(|node| !node.removed);
    for node in &members {
        context.regions.add(change, &node.region, context.now_ms);
        drains::end(change, &DrainMarker::Region(node.region.clone()), &node.region);
    }
    for node in members.into_iter().filter(|node| node.name != *own) {
        nodes::expel(change, node, trust_domain, &context.regions.all(), "the platform's recovery")?;
    }
    // A job that was still waiting at the backup may have run since.
    for job in change.list::<Job>("").iter().filter(|job| job.end.is_none()) {
        jobs::stop(
            change,
            context,
            job,
            FailureCode::NodeUnavailable,
            "the platform was restored from a backup; it may have done its work".to_owned(),
            Vec::new(),
        )?;
    }
    change.list::<Placement>("").iter().for_each(|placement| records::displace(change, placement));
    for set in change.list::<VolumeSet>("") {
        match set.removing || set.restoring.is_some() {
            true => change.remove::<VolumeSet>(&VolumeSet::tail(&set.cluster, &set.id)),
            false => change.put(&VolumeSet {
                is_new: false,
                latest_move: None,
                stale_copies: Vec::new(),
                ..set
            })?,
        }
    }
    // No other node is left that could say what runs.
    change.remove::<RestoreMarker>(RestoreMarker::TAIL);
    set_region_map(change, context, Recovery { has_begun: true, ..recovery })
}

/// The regions without a host for which others stand in.
pub(crate) fn region_map(store: &Change<'_>) -> RegionMap {
    store.get::<Recovery>(Recovery::TAIL).unwrap_or_default().region_map
}

/// Gives the services of a deploy the mappings that their new revisions need.
pub(super) fn map_regions(change: &mut Change<'_>, deploy: &Deploy) -> Result<(), StoreError> {
    for (lost, substitute) in region_map(change) {
        for mut service in change.list::<Service>(&format!("{}/{}/", deploy.org, deploy.app)) {
            let id = deploy.services.get(&service.cluster.service).and_then(|one| one.to.as_ref());
            let revision = id.and_then(|id| change.get::<Revision>(RevisionKey(&service.cluster, id)));
            if revision.is_some_and(|revision| revision.spec.regions.contains_key(&lost)) {
                service.region_map.insert(lost.clone(), substitute.clone());
                change.put(&service)?;
            }
        }
    }
    Ok(())
}

/// Stores a recovery, and gives each service its part of the region map.
pub(crate) fn set_region_map(
    change: &mut Change<'_>,
    context: &Context,
    recovery: Recovery,
) -> Result<(), StoreError> {
    let mut apps = BTreeSet::new();
    for service in change.list::<Service>("") {
        let listed =
            records::target_of(change, &service).map(|target| target.spec.regions).unwrap_or_default();
        let mut region_map = recovery.region_map.clone();
        region_map.retain(|lost, _| listed.contains_key(lost));
        // When a mapping ends, the records keep its region: instances serve there until their successors do.
        if region_map.iter().any(|(lost, substitute)| service.region_map.get(lost) != Some(substitute)) {
            apps.insert((service.cluster.org.clone(), service.cluster.app.clone()));
        }
        if region_map != service.region_map {
            change.put(&Service { region_map, ..service })?;
        }
    }
    for (org, app) in &apps {
        records::publish(change, context, org, app)?;
    }
    change.put(&recovery)
}

/// Warns of the data that has not come back whole: of marked or incomplete backups, which nobody has chosen in a recovery,
/// and of services that control's backup did not know.
pub(crate) fn warnings(store: &Change<'_>, recovery: &Recovery) -> Vec<String> {
    let mut sets = store.list::<VolumeSet>("");
    sets.retain(|set| set.is_usable() && set.chosen_ms > Some(recovery.backup_ms));
    let of_set = |set: &VolumeSet| {
        Some(format!("{} in {}: {}", set.cluster, set.region, restores::warning(store, set)?))
    };
    let mut unknown = store.list::<Backups>("");
    unknown.retain(|backups| {
        // A deploy gives the service empty volumes, which are not its data.
        let has_data = |set: &VolumeSet| set.id == backups.set || set.chosen_ms.is_some();
        backups.is_region_unknown
            && !store.list::<VolumeSet>(&format!("{}/", backups.cluster)).iter().any(has_data)
    });
    sets.iter().filter_map(of_set).chain(unknown.iter().filter_map(unknown_service_warning)).collect()
}

/// Says how a service that is younger than control's backup gets its data.
pub(crate) fn unknown_service_warning(backups: &Backups) -> Option<String> {
    Some(format!(
        "{} got its volumes after control's backup, so its data does not come back by itself: its owner runs `atoll \
         backups restore {:.8} --to REGION` with the region of its manifest, and deploys it",
        backups.cluster,
        backups.kept.last()?.id
    ))
}

/// How far lost volumes have come.
#[derive(Debug)]
pub(crate) enum VolumeProgress {
    /// Others have taken their place, or somebody has given them up.
    Done,
    NoBackup,
    /// See [`NEWER_BACKUP`].
    NewerBackup,
    /// No host can take them yet, for this reason.
    Waiting(String),
    /// This backup can be restored there.
    Ready(Box<Backups>, String, VolumeLocation),
    Restoring,
    Failed(String),
}

pub(crate) fn progress(
    store: &Change<'_>,
    world: &World,
    region_map: &RegionMap,
    lost: &LostVolumes,
) -> VolumeProgress {
    let prefix = format!("{}/", lost.cluster);
    let siblings = store.list::<VolumeSet>(&prefix);
    let find = |id: &ObjectId| siblings.iter().find(|set| set.id == *id && !set.removing);
    let Some(set) = find(&lost.set).filter(|set| set.is_usable()) else { return VolumeProgress::Done };
    if !lost.failure.is_empty() || lost.conflict.is_some() {
        return VolumeProgress::Failed(lost.cause());
    }
    if let Some(attempt) = &lost.attempt {
        return match find(attempt).and_then(|set| set.restoring.as_ref()) {
            Some(restore) if restore.has_failed() => VolumeProgress::Failed(restore.failure.clone()),
            Some(_) => VolumeProgress::Restoring,
            None => VolumeProgress::Failed("its restore was given up".to_owned()),
        };
    }
    let all = store.list::<Backups>(&prefix);
    let (backups, backup) = match newest_backup(set, &all) {
        Some((backups, backup)) if backup.at_ms >= lost.backup_ms => (backups, backup),
        None if lost.backup_ms == 0 => return VolumeProgress::NoBackup,
        _ => return VolumeProgress::NewerBackup,
    };
    // Surplus volumes wait for their own region: in another one, an instance would get them.
    let is_surplus = VolumeOrder::read(store, &set.cluster).is_surplus(&set.id);
    let substitute = region_map.get(&set.region).filter(|_| !is_surplus && !has_host(world, &set.region));
    // Volumes that were restored from a backup without a region know theirs.
    let backups = &match backups.is_region_unknown {
        true => Backups { set: backups.set.clone(), kept: backups.kept.clone(), ..Backups::of(set.clone()) },
        false => backups.clone(),
    };
    match destination::choose(store, world, backups, substitute.map(RegionName::as_str)) {
        // A restore that somebody has asked for comes first.
        Ok(_) if siblings.iter().any(VolumeSet::is_being_restored) => VolumeProgress::Restoring,
        Ok(location) => VolumeProgress::Ready(Box::new(backups.clone()), backup.id.clone(), location),
        Err(DestinationError::NoHost { wanted, .. }) => VolumeProgress::Waiting(format!(
            "{wanted} has no host that can run the service, until the operator adds one"
        )),
        Err(DestinationError::Region(_)) => VolumeProgress::Waiting(format!(
            "the service's instances can't all follow the mapping, so they wait until the operator adds a host in {}",
            set.region
        )),
        Err(error) => VolumeProgress::Waiting(error.to_string()),
    }
}
