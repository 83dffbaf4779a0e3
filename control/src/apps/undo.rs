//! Undoes an unfinished deploy that has failed, or that is cancelled or replaced.

use super::pending::unfinished;
use super::records::undone_rules;
use super::rejection::DeployRejection;
use super::{Context, effective_regions, guards, history, jobs, purge_replaced, purges, release};
use crate::state::store::keys::{AppKey, RevisionKey};
use crate::state::store::objects::{App, Cause, Deploy, DeployState, Revision, Service};
use crate::state::store::{Change, StoreError};
use atoll_api_types::deploys::FailureCode;
use atoll_model::{AppName, HostSpec, ObjectId, OrgName, RevisionId};

/// Makes way for a newer deploy by undoing the unfinished one. An app's removal can't be undone.
pub(super) fn make_way(
    change: &mut Change<'_>,
    context: &Context,
    org: &OrgName,
    app: &AppName,
) -> Result<Option<ObjectId>, DeployRejection> {
    let stored = change.get::<App>(AppKey(org, app));
    if stored.as_ref().is_some_and(|stored| stored.unscrubbed_source().is_some()) {
        // The newer deploy would serve that data.
        return Err(DeployRejection::Unscrubbed(app.clone()));
    }
    let Some(mut running) = stored.and_then(|stored| unfinished(change, org, &stored.deploy)) else {
        return Ok(None);
    };
    if running.delete {
        return Err(DeployRejection::Removing(running.id));
    }
    match running.state {
        DeployState::Running if running.promotes.is_some() => keep_changes(change, &running, context.now_ms)?,
        DeployState::Running => undo(change, &running, context.now_ms)?,
        _ => {}
    }
    let was_serving = running.state == DeployState::Serving;
    effective_regions::rehome_volumes(change, org, app)?;
    tracing::info!(%app, deploy = %running.id, "a newer deploy takes its place");
    running.state = DeployState::Failed;
    running.state_ms = context.now_ms;
    let message = "a newer deploy has taken its place".to_owned();
    running.cause = Some(Cause { code: FailureCode::Cancelled, message, ..Cause::default() });
    change.put(&running)?;
    if was_serving {
        super::end_handover(change, context, &running)?;
    }
    Ok(Some(running.id))
}

/// Restores the desired state of every service and domain from before the deploy.
pub(super) fn undo(change: &mut Change<'_>, deploy: &Deploy, now_ms: u64) -> Result<(), StoreError> {
    jobs::cancel(change, deploy)?;
    if deploy.is_irreversible() {
        return keep_changes(change, deploy, now_ms);
    }
    for (name, service) in &deploy.services {
        let tail = format!("{}/{}/{name}", deploy.org, deploy.app);
        let Some(mut stored) = change.get_raw::<Service>(&tail) else { continue };
        if release::is_released(&stored, service.to.as_ref()) {
            stored.release = None;
        }
        if service.to != service.from
            && let Some(ended) =
                stored.ended.as_mut().filter(|ended| Some(&ended.revision) == service.to.as_ref())
        {
            (ended.promoted, ended.ended_ms) = (false, now_ms);
            "its promotion failed or was cancelled".clone_into(&mut ended.why);
        }
        stored.pages.retain(|pages| Some(&pages.revision) != service.from.as_ref());
        stored.target.clone_from(&service.from);
        if deploy.state == DeployState::Serving {
            // The deploy had been promoted already.
            stored.current.clone_from(&service.from);
        }
        if let Some(scale) = deploy.scale_before.get(name) {
            stored.scale.clone_from(scale);
        }
        if let Some(restart) = deploy.restart_before.get(name) {
            stored.restart.clone_from(restart);
        }
        // An earlier revision has proven itself: that it can't start now may have any cause.
        if service.to != service.from && deploy.rollback.is_none() {
            condemn(change, &stored, service.to.as_ref())?;
        }
        change.put(&stored)?;
    }
    let app = (&deploy.org, &deploy.app);
    if let Some(rollback) = &deploy.rollback {
        history::set_reverted(change, app, &rollback.reverted, false)?;
        history::set_reverted(change, app, &rollback.restored, true)?;
    }
    let Some(mut stored) = change.get::<App>(AppKey(&deploy.org, &deploy.app)) else {
        return Ok(());
    };
    let changed = deploy.services.values().filter(|service| service.to != service.from);
    let revisions = changed.filter_map(|service| service.to.clone()).collect();
    let purges_all =
        deploy.hosts_before.as_ref().is_some_and(|before| has_applied(deploy, before, &stored.hosts));
    purges::of_revisions(change, app, revisions, purges_all, deploy.state_ms)?;
    stored.hosts_after_release = None;
    if let Some(before) = &deploy.hosts_before {
        let undone = std::mem::replace(&mut stored.hosts, before.clone());
        let mut instances = undone_rules::unwanted(change, &stored);
        let brought = || deploy.services.values().filter_map(|service| service.to.as_ref());
        instances.retain(|one| undone_rules::runs_any(change, one, brought()));
        undone_rules::keep(change, &mut stored, (&undone, instances), now_ms)?;
    }
    if let Some(before) = &deploy.history_before {
        stored.history = Some(before.clone());
    }
    change.put(&stored)
}

/// Ends a deploy without undoing it. Its instances are still replaced, and those that go keep their rules until then.
fn keep_changes(change: &mut Change<'_>, deploy: &Deploy, now_ms: u64) -> Result<(), StoreError> {
    for (name, service) in deploy.services.iter().filter(|(_, one)| one.to.is_some() && one.to != one.from) {
        if let Some(mut stored) = change.get_raw::<Service>(&format!("{}/{}/{name}", deploy.org, deploy.app))
        {
            release::begin_pages(&mut stored, now_ms);
            change.put(&Service { current: service.to.clone(), ..stored })?;
        }
    }
    purge_replaced(change, deploy, deploy.hosts_before.is_some(), now_ms)?;
    let app = (&deploy.org, &deploy.app);
    let (Some(mut stored), Some(before)) = (change.get::<App>(AppKey(app.0, app.1)), &deploy.hosts_before)
    else {
        return Ok(());
    };
    let instances = undone_rules::unwanted(change, &stored);
    undone_rules::keep(change, &mut stored, (before, instances), now_ms)?;
    change.put(&stored)?;
    guards::withdraw_earlier_revisions(change, app.0, app.1)
}

/// Whether a deploy's hosts have decided what edges stored. Cache rules apply at once, routes when its instances serve.
fn has_applied(deploy: &Deploy, before: &[HostSpec], new: &[HostSpec]) -> bool {
    let rules = |hosts: &[HostSpec]| hosts.iter().flat_map(|host| host.cache.clone()).collect::<Vec<_>>();
    deploy.state == DeployState::Serving || rules(before) != rules(new)
}

fn condemn(change: &mut Change<'_>, service: &Service, id: Option<&RevisionId>) -> Result<(), StoreError> {
    let revision = id.and_then(|id| change.get::<Revision>(RevisionKey(&service.cluster, id)));
    match revision {
        Some(mut revision) => {
            revision.failed = true;
            change.put(&revision)
        }
        None => Ok(()),
    }
}
