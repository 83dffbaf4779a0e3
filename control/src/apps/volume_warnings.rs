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
    /// Whether a service goes on without that data. None does if its service is only removed.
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
    let prefix = format!("{org}/{}/", app.app);
    let mut running = change.list::<Placement>(&prefix);
    running.retain(|placement| placement.state == PlacementState::Run);
    // A service that gets volumes with this deploy: empty ones, or those that it had earlier.
    let is_starting = |name: &ServiceName| {
        app.services.get(name).is_some_and(|spec| !spec.volumes.is_empty())
            && running.iter().all(|one| one.cluster.service != *name || one.volumes.is_none())
    };
    let may_be_rename = app.services.keys().any(is_starting);
    let is_current = |set: &VolumeSet| {
        let is_used = running.iter().any(|one| one.volumes.as_ref() == Some(&set.id));
        // An app that was deleted may come back with other names.
        set.is_usable()
            && (is_used || is_starting(&set.cluster.service) || (running.is_empty() && may_be_rename))
    };
    let sets = change.list::<VolumeSet>(&prefix).into_iter().filter(is_current);
    sets.filter(|set| only.is_none_or(|only| *only == set.cluster.service))
        .filter_map(|set| {
            let next = app.services.get(&set.cluster.service);
            let needs_confirmation = !set.is_new && (next.is_some() || may_be_rename);
            let description = abandonment(&set, next).or_else(|| emptied_region(change, &set, next?))?;
            Some(Abandonment { description, needs_confirmation })
        })
        .collect()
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

/// Describes a region that moved volumes stand for now, and that the next specification lists beside theirs.
fn emptied_region(change: &Change<'_>, set: &VolumeSet, next: &ServiceSpec) -> Option<String> {
    let (home, region) = (set.manifest_region.as_ref()?, &set.region);
    let now = super::records::target_of(change, &change.get::<Service>(&set.cluster)?)?.spec;
    let is_added = next.regions.contains_key(region) && !now.regions.contains_key(region);
    (is_added && next.regions.contains_key(home)).then(|| {
        format!(
            "`{}` starts in {home} without its data, which has moved to {region}; to keep one set of volumes, list only \
             one of these regions",
            set.cluster.service
        )
    })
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
