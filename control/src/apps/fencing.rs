//! Fencing: singletons, schedules and removals wait for an unreachable host, which may still run them (decision 100).

use super::jobs;
use crate::state::store::Store;
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{Job, Placement, Revision, Service};
use crate::state::world::World;
use atoll_model::app::CompiledApp;
use atoll_model::release::Strategy;
use atoll_model::{NodeName, OrgName, ServiceName, ServiceSpec};

/// Whether what a service ran before must have stopped before this revision starts.
pub(crate) fn stops_first(spec: &ServiceSpec) -> bool {
    spec.release.strategy == Strategy::Immediate || spec.schedule.is_some()
}

/// Whether the instances of this revision wait for the jobs of an earlier one with a schedule, which are stopped.
pub(crate) fn replaces_schedule(spec: &ServiceSpec) -> bool {
    stops_first(spec) && spec.schedule.is_none()
}

/// Whether only one copy of a service may run, and no lock on volumes sees to that. One that is scaled to zero counts
/// too, since it may be scaled up again.
pub(crate) const fn is_singleton(stops_first: bool, has_lock: bool, wanted: u32) -> bool {
    stops_first && !has_lock && wanted <= 1
}

/// Why a placement stays although its host is unreachable; `None` if it is not fenced.
pub(crate) fn of_placement(store: &Store, world: &World, placement: &Placement) -> Option<String> {
    let Placement { cluster, host, .. } = placement;
    let service = (!world.hears_from(host)).then(|| store.get::<Service>(cluster))??;
    let Some(target) = &service.target else { return Some(unconfirmed_stop(host)) };
    let Revision { spec, .. } = store.get(RevisionKey(cluster, target))?;
    let wanted = spec.regions.keys().map(|region| service.wanted(region, &spec)).sum();
    is_singleton(stops_first(&spec), !spec.volumes.is_empty() && placement.volumes.is_some(), wanted)
        .then(|| singleton(host))
}

/// Whether a job is a run of a scheduled service, whoever has started it.
pub(crate) fn is_of_schedule(store: &Store, job: &Job) -> bool {
    let revision = || store.get::<Revision>(RevisionKey(&job.cluster, &job.revision));
    job.due_ms.is_some()
        || (job.runs_service_command() && revision().is_some_and(|revision| revision.spec.schedule.is_some()))
}

/// The unreachable host for which a job's schedule waits, since the next run could overlap with this one.
pub(crate) fn of_schedule(store: &Store, world: &World, job: &Job) -> Option<NodeName> {
    jobs::lost_host(store, world, job).filter(|_| is_of_schedule(store, job))
}

/// Warns if a deploy seems to rename a singleton or a scheduled service. Only services of one name wait for each other.
pub(crate) fn rename_warning(store: &Store, org: &OrgName, app: &CompiledApp) -> Option<String> {
    let stored = store.list::<Service>(&format!("{org}/{}/", app.app));
    let is_new = |name: &ServiceName| stored.iter().all(|service| service.cluster.service != *name);
    let (added, _) = app.services.iter().find(|(name, spec)| stops_first(spec) && is_new(name))?;
    let mut dropped = stored.iter().filter(|service| !app.services.contains_key(&service.cluster.service));
    let dropped = dropped.find(|Service { cluster, target, .. }| {
        let revision = target.as_ref().and_then(|id| store.get::<Revision>(RevisionKey(cluster, id)));
        revision.is_some_and(|revision| stops_first(&revision.spec))
    })?;
    Some(format!(
        "`{added}` starts before `{0}` stops; if they must not overlap, remove `{0}` in one deploy, and add `{added}` \
         once `atoll status` no longer lists it",
        dropped.cluster.service
    ))
}

/// Says why a singleton is not replaced, and what to do.
pub(crate) fn singleton(host: &NodeName) -> String {
    format!("only one copy may run, and {}", unconfirmed_stop(host))
}

/// Says why a program does not count as stopped, and what to do.
pub(crate) fn unconfirmed_stop(host: &NodeName) -> String {
    format!(
        "control has lost contact with host {host}, which may still run it: bring that back, or make sure that it stays \
         off and run `atoll nodes remove {host}`"
    )
}
