//! Says when a service would go on without the data in its volumes.

use crate::state::store::Change;
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{Placement, Revision, Service, VolumeSet};
use atoll_model::app::CompiledApp;
use atoll_model::{OrgName, ServiceName, ServiceSpec};

/// Warns of volumes in use that a deploy leaves behind. With `only`, just that service is deployed.
pub(crate) fn of_deploy(
    change: &Change<'_>,
    org: &OrgName,
    app: &CompiledApp,
    only: Option<&ServiceName>,
) -> Vec<String> {
    let prefix = format!("{org}/{}/", app.app);
    let placements = change.list::<Placement>(&prefix);
    let is_used = |set: &VolumeSet| placements.iter().any(|one| one.volumes.as_ref() == Some(&set.id));
    let sets = change.list::<VolumeSet>(&prefix).into_iter().filter(is_used);
    sets.filter(|set| only.is_none_or(|only| *only == set.cluster.service))
        .filter_map(|set| abandonment(&set, app.services.get(&set.cluster.service)))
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
             run `atoll volumes move {id} --to REGION` before you change the region"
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
