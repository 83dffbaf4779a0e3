//! Says when a service would go on without the data in its volumes.

use super::rejection::DeployRejection;
use crate::state::store::Change;
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{
    Placement, PlacementState, PlatformDefaults, Revision, Service, VolumeSet,
};
use atoll_model::app::CompiledApp;
use atoll_model::{OrgName, ServiceName, ServiceSpec};

/// Volumes whose data a deploy leaves behind.
struct Abandonment {
    description: String,
    /// Whether a service goes on without that data. It does not if a service or a region is only removed.
    needs_confirmation: bool,
}

/// Warns of volumes that a deploy leaves behind. With `only`, just that service is deployed.
pub(crate) fn of_deploy(
    change: &Change<'_>,
    org: &OrgName,
    app: &CompiledApp,
    only: Option<&ServiceName>,
) -> Vec<String> {
    abandonments(change, org, app, only).into_iter().map(|one| one.description).collect()
}

/// Refuses a deploy after which a service would run without its data. Earlier platforms only warn.
pub(crate) fn check_unconfirmed(
    change: &Change<'_>,
    org: &OrgName,
    app: &CompiledApp,
) -> Result<(), DeployRejection> {
    let defaults: PlatformDefaults = change.get(PlatformDefaults::TAIL).unwrap_or_default();
    match abandonments(change, org, app, None).into_iter().find(|one| one.needs_confirmation) {
        Some(first) if defaults.confirm_left_data => Err(DeployRejection::LeavesData(first.description)),
        _ => Ok(()),
    }
}

fn abandonments(
    change: &Change<'_>,
    org: &OrgName,
    app: &CompiledApp,
    only: Option<&ServiceName>,
) -> Vec<Abandonment> {
    let sets = current_volumes(change, org, app);
    let has_new_region = |(name, spec): (&ServiceName, &ServiceSpec)| {
        let own = || sets.iter().filter(|set| set.cluster.service == *name);
        spec.regions
            .keys()
            .any(|region| own().all(|set| set.region != *region && set.home_region() != region))
    };
    let starts_empty =
        |service: (&ServiceName, &ServiceSpec)| !service.1.volumes.is_empty() && has_new_region(service);
    let of_set = |set: &VolumeSet| {
        let (name, next) = (&set.cluster.service, app.services.get(&set.cluster.service));
        let needs_confirmation = match next {
            None => app.services.iter().any(starts_empty),
            Some(next) => set.is_in_region_of(next) || has_new_region((name, next)),
        };
        Some(Abandonment {
            description: abandonment(set, next)?,
            needs_confirmation: needs_confirmation && !set.is_new,
        })
    };
    sets.iter()
        .filter(|set| only.is_none_or(|only| *only == set.cluster.service))
        .filter_map(of_set)
        .collect()
}

/// The volumes that have an app's data: those in use, and for a service that comes back, those that wait for it.
fn current_volumes(change: &Change<'_>, org: &OrgName, app: &CompiledApp) -> Vec<VolumeSet> {
    let prefix = format!("{org}/{}/", app.app);
    let placements = change.list::<Placement>(&prefix);
    let mut sets = change.list::<VolumeSet>(&prefix);
    sets.retain(|set| {
        let running =
            || placements.iter().filter(|one| one.cluster == set.cluster && one.state == PlacementState::Run);
        let wants_volumes =
            app.services.get(&set.cluster.service).is_some_and(|spec| !spec.volumes.is_empty());
        let is_used = running().any(|one| one.volumes.as_ref() == Some(&set.id));
        set.is_usable() && (is_used || (wants_volumes && running().next().is_none()))
    });
    sets
}

/// Describes the data that the service's next specification does not use; `None` if it uses all.
fn abandonment(set: &VolumeSet, next: Option<&ServiceSpec>) -> Option<String> {
    let VolumeSet { id, region, host, .. } = set;
    let service = &set.cluster.service;
    let Some(next) = next else {
        return Some(format!(
            "`{service}` is removed. Its data stays in the volumes {id} on {host}, and no service of another \
             name gets it"
        ));
    };
    if !set.is_in_region_of(next) {
        return Some(format!(
            "`{service}` leaves {region} without its data, which stays in the volumes {id} on {host}; in a region \
             where it has no volumes, it starts with empty ones. To take the data along, deploy it in {region}, and \
             run `atoll volumes move {id} --to REGION` before you change the region; if {host} is lost, run \
             `atoll backups restore BACKUP --to REGION`"
        ));
    }
    let dropped = set.names.iter().find(|name| next.volumes.iter().all(|volume| volume.name != **name))?;
    Some(format!(
        "`{service}` no longer gets the data of its volume `{dropped}`, which stays in {id} on {host}; a volume with \
         another name starts empty"
    ))
}

/// Why no instance of their service would get these volumes; `None` if one would, or if the service is gone.
pub(crate) fn of_attachment(change: &Change<'_>, set: &VolumeSet) -> Option<String> {
    let target = change.get::<Service>(&set.cluster)?.target?;
    let Revision { spec, .. } = change.get(RevisionKey(&set.cluster, &target))?;
    let (service, region) = (&set.cluster.service, &set.region);
    match () {
        () if spec.volumes.is_empty() => {
            Some(format!("`{service}` has no volumes now, so no instance gets these"))
        }
        () if !set.is_in_region_of(&spec) => Some(format!(
            "`{service}` does not run in {region} now, so no instance gets these volumes until its manifest \
             lists that region; `atoll backups restore BACKUP --to REGION` puts a backup where it runs"
        )),
        () => None,
    }
}
