//! Checks the services that mount another one's volumes against that owner.

use super::Faults;
use crate::apps::fault::Fault;
use crate::apps::fencing::stops_first;
use crate::state::store::Change;
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{Revision, Service};
use atoll_model::app::CompiledApp;
use atoll_model::{OrgName, ServiceSpec};

pub(super) fn check(app: &CompiledApp, faults: &mut Faults) {
    for (name, spec) in &app.services {
        let Some(from) = spec.shared_volumes.first().map(|shared| &shared.from) else { continue };
        let fault = app
            .services
            .get(from)
            .map_or(Some("the app has no such service"), |owner| spec.volume_owner_fault(owner));
        if let Some(fault) = fault {
            faults.add(
                format!("services.{name}.volumes"),
                format!("it can't mount volumes of `{from}`: {fault}"),
            );
        }
    }
}

/// Refuses to rename a service that must be a volume's only writer: the new one would start before the old one stops.
pub(super) fn renamed_writers(change: &Change<'_>, org: &OrgName, app: &CompiledApp) -> Vec<Fault> {
    let stored = change.list::<Service>(&format!("{org}/{}/", app.app));
    let deployed = || stored.iter().filter(|service| service.target.is_some());
    let dropped = deployed().filter(|service| !app.services.contains_key(&service.cluster.service));
    let faults = dropped.filter_map(|Service { cluster, target, .. }| {
        let old = change.get::<Revision>(RevisionKey(cluster, target.as_ref()?))?.spec;
        let overlaps = |new: &ServiceSpec| {
            let mut pairs = new.sole_writes().flat_map(|one| old.sole_writes().map(move |other| (one, other)));
            stops_first(new) && pairs.any(|(one, other)| (&one.from, &one.name) == (&other.from, &other.name))
        };
        let (added, _) = app.services.iter().find(|(name, new)| {
            overlaps(new) && deployed().all(|service| service.cluster.service != **name)
        })?;
        let message = format!(
            "`{added}` would write the shared volume before `{0}` has stopped: remove `{0}` in one deploy, and add \
             `{added}` once `atoll status` no longer lists it",
            cluster.service
        );
        Some(Fault { field: format!("services.{added}.volumes"), message })
    });
    faults.collect()
}
