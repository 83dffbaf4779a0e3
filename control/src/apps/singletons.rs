//! Explains why a singleton is not replaced while its host is away.

use crate::state::store::Store;
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{Placement, Revision, Service};
use atoll_model::release::Strategy;

/// Whether only one copy of a service may run, and no lock on volumes sees to that.
pub(crate) const fn is_singleton(stops_first: bool, has_volumes: bool, wanted: u32) -> bool {
    stops_first && !has_volumes && wanted == 1
}

/// Whether a placement's service is a singleton, by its target revision.
pub(crate) fn is_of_singleton(store: &Store, Placement { cluster, .. }: &Placement) -> bool {
    let Some(service) = store.get::<Service>(cluster) else { return false };
    let revision = service.target.as_ref().and_then(|id| store.get::<Revision>(RevisionKey(cluster, id)));
    revision.is_some_and(|Revision { spec, .. }| {
        let wanted = spec.regions.keys().map(|region| service.wanted(region, &spec)).sum();
        is_singleton(spec.release.strategy == Strategy::Immediate, !spec.volumes.is_empty(), wanted)
    })
}

/// Says why a singleton is not replaced, and what to do.
pub(crate) fn fenced(placement: &Placement) -> String {
    format!(
        "only one copy may run, and control has lost contact with host {0}, which may still run it: bring that back, or make \
         sure that it stays off and run `atoll nodes remove {0}`",
        placement.host
    )
}
