//! Suspends and resumes organizations.
//!
//! Services keep their revisions, instance counts and volumes. The reconciler, the job loop and the records for edges
//! read the [`Suspension`], and leave the organization out for as long as it is active.

use super::pending::unfinished;
use super::suspension::CAUSE;
use super::{Context, fencing, jobs, records};
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{App, Cause, Job, Placement, Service, Suspension};
use crate::state::store::{Change, StoreError};
use crate::state::world::{InstanceState, World};
use atoll_api_types::deploys::FailureCode;
use atoll_model::{AppName, NodeName, OrgName, Role};
use std::collections::BTreeMap;

/// Cancels deploys and jobs, and withdraws the apps from the edges. The reconciler then drains the instances.
pub(crate) fn suspend(change: &mut Change<'_>, context: &Context, org: &OrgName) -> Result<(), StoreError> {
    let prefix = format!("{org}/");
    for app in change.list::<App>(&prefix) {
        cancel_deploys(change, context, org, &app.app)?;
    }
    for job in change.list::<Job>(&prefix) {
        jobs::stop(change, context, &job, FailureCode::Cancelled, CAUSE.to_owned(), Vec::new())?;
    }
    let version = change.get::<Suspension>(org.as_str()).map_or(0, |earlier| earlier.version);
    let suspension = Suspension { org: org.clone(), version, resumed_ms: None };
    change.put(&suspension)?;
    let version = publish(change, context, org)?.max(version);
    change.put(&Suspension { version, ..suspension })
}

/// Ends a suspension, if there is one.
pub(crate) fn resume(change: &mut Change<'_>, context: &Context, org: &OrgName) -> Result<(), StoreError> {
    let Some(suspension) = change.get(org.as_str()).filter(Suspension::is_active) else { return Ok(()) };
    change.put(&Suspension { resumed_ms: Some(context.now_ms), ..suspension })?;
    for mut service in change.list::<Service>(&format!("{org}/")) {
        // No job makes up for the missed ones, and time without requests proves nothing about a canary.
        service.scheduled_ms = Some(context.now_ms);
        service.release.iter_mut().for_each(|release| release.step_ms = context.now_ms);
        change.put(&service)?;
    }
    publish(change, context, org).map(drop)
}

/// Describes the nodes that have not confirmed a suspension yet.
pub(crate) fn pending(store: &Change<'_>, world: &World, suspension: &Suspension) -> Vec<String> {
    let prefix = format!("{}/", suspension.org);
    // The store does not wait for the end of a build.
    let is_reported = |job: &Job| {
        world.jobs.get(&job.id).is_some_and(|seen| {
            world.hears_from(&seen.host)
                && !matches!(seen.state, InstanceState::Exited | InstanceState::Stopped)
        })
    };
    let jobs = store.list::<Job>(&prefix).into_iter().filter(|job| job.may_run() || is_reported(job));
    let instances = store.list::<Placement>(&prefix).into_iter().map(|placement| placement.host);
    let mut counts = BTreeMap::<NodeName, usize>::new();
    for host in instances.chain(jobs.filter_map(|job| Some(job.place?.host))) {
        *counts.entry(host).or_default() += 1;
    }
    let hosts = counts.iter().map(|(host, count)| match world.hears_from(host) {
        true => format!("host {host} is stopping {count} of its instances and jobs"),
        false => fencing::unconfirmed_stop(host),
    });
    let edges =
        world.alive_with(Role::Edge).filter(|(_, seen)| seen.facts.applied_version < suspension.version);
    hosts.chain(edges.map(|(edge, _)| format!("edge {edge} may still serve its apps"))).collect()
}

/// A cancelled promotion can start a rollback, which must end too. A removal goes on.
fn cancel_deploys(
    change: &mut Change<'_>,
    context: &Context,
    org: &OrgName,
    app: &AppName,
) -> Result<(), StoreError> {
    while let Some(stored) = change.get::<App>(AppKey(org, app))
        && let Some(deploy) = unfinished(change, org, &stored.deploy).filter(|deploy| !deploy.delete)
    {
        let cause = Cause { code: FailureCode::Cancelled, message: CAUSE.to_owned(), ..Cause::default() };
        super::fail(change, context, org, &deploy.id, cause, Vec::new())?;
    }
    Ok(())
}

/// Returns the version that edges must have.
fn publish(change: &mut Change<'_>, context: &Context, org: &OrgName) -> Result<u64, StoreError> {
    let apps = change.list::<App>(&format!("{org}/"));
    apps.iter()
        .try_fold(0, |version, app| Ok(records::publish(change, context, org, &app.app)?.global.max(version)))
}
