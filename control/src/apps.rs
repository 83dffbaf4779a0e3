//! Changes the store for a deploy: accepts it, completes it, undoes it, or removes the app.
//!
//! Every function runs inside one store change, so it applies as a whole or not at all.

pub(crate) mod accept;
pub(crate) mod again;
pub(crate) mod cancel;
pub(crate) mod domains;
pub(crate) mod drains;
pub(crate) mod edge_secrets;
pub(crate) mod effect;
pub(crate) mod jobs;
pub(crate) mod plan;
pub(crate) mod preview;
pub(crate) mod records;
pub(crate) mod release;
pub(crate) mod routes;
pub(crate) mod secrets;
pub(crate) mod validate;

pub(crate) use crate::caller::Caller;
pub(crate) use accept::{Accepted, DeployRejection, accept, accept_delete};
pub(crate) use again::{Which, accept_restart, accept_revision, accept_scale};
pub(crate) use cancel::accept_cancel;
pub(crate) use plan::{PlannedChange, plan_changes};

use crate::certificates::Certificates;
use crate::store::objects::{
    App, AppPurges, Cause, Deploy, DeployState, Job, KeptLine, Placement, Revision, Service,
};
use crate::store::{Change, StoreError};
use crate::volumes;
use atoll_model::{AppName, Kind, ObjectId, OrgName};
use std::sync::Arc;

/// What changes of apps need besides the store.
#[derive(Debug, Clone)]
pub(crate) struct Context {
    /// Apps answer at `<app>.<zone>`.
    pub zone: Arc<str>,
    /// Regions that an app may name.
    pub regions: Arc<[atoll_model::RegionName]>,
    /// Issues and seals certificates.
    pub certificates: Certificates,
    /// Current time, ms since 1970.
    pub now_ms: u64,
}

/// A new id for any kind of object.
#[must_use]
pub(crate) fn object_id(now_ms: u64) -> ObjectId {
    ObjectId::from_parts(now_ms, rand::random())
}

/// Makes the deployed revisions the app's current ones, once every instance is as wanted. Services that the app no
/// longer has are dropped. The reconciler asks the edges next.
pub(crate) fn promote(
    change: &mut Change<'_>,
    context: &Context,
    org: &OrgName,
    deploy: &ObjectId,
) -> Result<(), StoreError> {
    let Some(mut deploy) = running(change, org, deploy) else { return Ok(()) };
    for service in deploy.services.iter() {
        let tail = format!("{}/{}/{}", deploy.org, deploy.app, service.0);
        if let Some(mut stored) = change.get::<Service>(&tail) {
            if release::is_released(&stored, service.1.to.as_ref()) {
                release::begin_steps(&mut stored, context.now_ms);
            } else {
                if stored.current != service.1.to {
                    release::begin_pages(&mut stored, context.now_ms);
                }
                if service.1.to.is_none() {
                    // Nothing of a service stays that the app no longer has.
                    (stored.kept, stored.release) = (Vec::new(), None);
                    stored.pages.clear();
                }
                if stored.current != service.1.to {
                    stored.scheduled_ms = Some(context.now_ms);
                }
                stored.target.clone_from(&service.1.to);
                stored.current.clone_from(&service.1.to);
                forget_scale_out_of_bounds(change, &mut stored);
            }
            change.put(&stored)?;
        }
    }
    deploy.state = DeployState::Serving;
    deploy.state_ms = context.now_ms;
    // The app's new routes apply from now on: what they lead to serves.
    change.put(&deploy)?;
    let published = records::publish(change, context, &deploy.org, &deploy.app)?;
    (deploy.version, deploy.region_versions) = (published.global, published.regions);
    tracing::info!(app = %deploy.app, deploy = %deploy.id, version = deploy.version, "instances are as wanted");
    change.put(&deploy)
}

/// Drops a scale that the new revision's bounds don't allow, so that it can't come back with a later revision.
fn forget_scale_out_of_bounds(change: &Change<'_>, service: &mut Service) {
    if service.scale.is_empty() && service.needed.is_empty() {
        return;
    }
    let id = service.target.as_ref();
    let revision = id.and_then(|id| change.get::<Revision>(&Revision::tail(&service.cluster, id)));
    let regions = revision.map(|revision| revision.spec.regions).unwrap_or_default();
    service.needed.retain(|region, _| regions.contains_key(region));
    service.scale.retain(|region, count| {
        regions.get(region).is_some_and(|bounds| (bounds.min..=bounds.max).contains(count))
    });
}

/// Completes a deploy that succeeded.
pub(crate) fn finish(
    change: &mut Change<'_>,
    now_ms: u64,
    org: &OrgName,
    deploy: &ObjectId,
) -> Result<(), StoreError> {
    let Some(mut deploy) = running(change, org, deploy) else { return Ok(()) };
    deploy.state = DeployState::Done;
    deploy.state_ms = now_ms;
    tracing::info!(app = %deploy.app, deploy = %deploy.id, "deploy is done");
    change.put(&deploy)?;
    if deploy.delete {
        let latest = change.get::<App>(&format!("{}/{}", deploy.org, deploy.app));
        // Purge only if the app was not deployed again meanwhile.
        return match latest.filter(|app| app.deploy == deploy.id) {
            Some(_) => purge(change, &deploy.org, &deploy.app),
            None => Ok(()),
        };
    }
    collect(change, &deploy.org, &deploy.app)
}

/// Ends a deploy that failed. If instances were still being replaced, every service goes back to what it ran before.
pub(crate) fn fail(
    change: &mut Change<'_>,
    context: &Context,
    org: &OrgName,
    deploy: &ObjectId,
    cause: Cause,
    output: Vec<KeptLine>,
) -> Result<(), StoreError> {
    let Some(mut deploy) = running(change, org, deploy) else { return Ok(()) };
    let undo = deploy.state == DeployState::Running && !deploy.delete;
    tracing::warn!(
        app = %deploy.app, deploy = %deploy.id, undone = undo, cause = %cause.message,
        service = ?cause.service, region = ?cause.region, "deploy failed"
    );
    if undo {
        cancel::undo(change, &deploy)?;
        records::publish(change, context, &deploy.org, &deploy.app)?;
    }
    deploy.state = if undo { DeployState::RolledBack } else { DeployState::Failed };
    deploy.state_ms = context.now_ms;
    (deploy.cause, deploy.output) = (Some(cause), output);
    change.put(&deploy)?;
    collect(change, &deploy.org, &deploy.app)
}

fn running(change: &Change<'_>, org: &OrgName, deploy: &ObjectId) -> Option<Deploy> {
    change.get::<Deploy>(&format!("{org}/{deploy}")).filter(|deploy| !deploy.state.is_final())
}

/// Removes services that are neither wanted nor placed any more, and revisions that nothing uses. An app with nothing
/// left is removed too.
pub(crate) fn collect(change: &mut Change<'_>, org: &OrgName, app: &AppName) -> Result<(), StoreError> {
    let deploy = change.get::<App>(&format!("{org}/{app}")).map(|app| app.deploy);
    if deploy.is_none_or(|deploy| running(change, org, &deploy).is_some()) {
        return Ok(());
    }
    let prefix = format!("{org}/{app}/");
    let mut left = 0;
    for service in change.list::<Service>(&prefix) {
        let placed = change.list::<Placement>(&format!("{}/", service.cluster));
        let gone = service.target.is_none() && service.current.is_none() && placed.is_empty();
        let revisions = change.list::<Revision>(&format!("{}/", service.cluster));
        let jobs = change.list::<Job>(&format!("{}/", service.cluster));
        for revision in &revisions {
            let released = service.release.as_ref().map(|release| &release.revision);
            let wanted = [&service.target, &service.current].into_iter().flatten().chain(&service.kept);
            let used = wanted.chain(released).any(|id| *id == revision.id)
                || placed.iter().any(|placement| placement.revision == revision.id)
                || jobs.iter().any(|job| job.end.is_none() && job.revision == revision.id);
            if gone || (!used && is_old(&revisions, revision)) {
                change.remove::<Revision>(&Revision::tail(&service.cluster, &revision.id));
            }
        }
        if gone {
            jobs::forget(change, &format!("{}/", service.cluster));
            change.remove::<Service>(&service.cluster.to_string());
        } else {
            left += 1;
        }
    }
    if left == 0 {
        purge(change, org, app)?;
    }
    Ok(())
}

/// Revisions of a service that are kept for a rollback, besides those in use.
const REVISIONS_KEPT: usize = 10;
/// Failed revisions that are kept for inspection.
const FAILED_KEPT: usize = 3;

/// Whether a revision is beyond the number to keep. Failed ones are counted separately, so they can't push out those
/// that can run.
fn is_old(all: &[Revision], revision: &Revision) -> bool {
    let alike = all.iter().filter(|other| other.failed == revision.failed);
    let newer = alike.filter(|other| other.number > revision.number).count();
    newer >= if revision.failed { FAILED_KEPT } else { REVISIONS_KEPT }
}

/// Removes everything an app owns except its last deploy, which shows how the removal ended.
fn purge(change: &mut Change<'_>, org: &OrgName, app: &AppName) -> Result<(), StoreError> {
    let prefix = format!("{org}/{app}/");
    for service in change.list::<Service>(&prefix) {
        change.remove::<Service>(&service.cluster.to_string());
    }
    for revision in change.list::<Revision>(&prefix) {
        change.remove::<Revision>(&Revision::tail(&revision.cluster, &revision.id));
    }
    jobs::forget(change, &prefix);
    for domain in domains::of_app(change, org, app) {
        domains::forget(change, &domain);
    }
    change.remove::<AppPurges>(&format!("{org}/{app}"));
    change.undesire(Kind::PURGES, "", &format!("{org}/{app}"));
    if let Some(stored) = change.get::<App>(&format!("{org}/{app}")) {
        if stored.expires_ms.is_some() {
            // Nobody comes back to the data of a preview.
            volumes::give_up_all(change, &prefix)?;
        }
        for deploy in &stored.past {
            change.remove::<Deploy>(&format!("{org}/{deploy}"));
        }
        change.remove::<App>(&format!("{org}/{app}"));
        tracing::info!(%app, "app is gone");
    }
    Ok(())
}
