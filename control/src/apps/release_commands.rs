//! Pauses, advances, promotes and aborts a release.

use super::pending::unfinished;
use super::rejection::DeployRejection;
use super::release::{publish, revision};
use super::revision_shares::keep_pages;
use super::rollback::{RollbackTarget, accept_rollback, plan_rollback};
use super::start::{DeployWork, begin};
use super::{Caller, Context, collect, history, purges};
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{App, Deploy, EndedRelease, Release, Service, ServiceChange};
use crate::state::store::{Change, StoreError};
use atoll_model::{ClusterName, ObjectId};

/// A command of a person, or of the canary analysis.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ReleaseCommand {
    /// Its step lasts until somebody resumes it.
    Pause,
    Resume,
    /// The instances for the next step start.
    Advance,
    /// They serve: the next step begins.
    Begin,
    /// The new revision takes over.
    Promote,
    /// The new revision gets no more requests.
    Abort(String),
    /// It goes on; this is what it waits for.
    Note(String),
}

/// Why an order can't be followed.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum ReleaseCommandError {
    #[error("no release of {0} is under way")]
    None(ClusterName),
    #[error(transparent)]
    Deploy(#[from] DeployRejection),
}

/// Changes a release. `by`: who wants it; `None` for the judge.
pub(crate) fn follow(
    change: &mut Change<'_>,
    context: &Context,
    by: Option<&Caller>,
    cluster: &ClusterName,
    order: ReleaseCommand,
) -> Result<(), ReleaseCommandError> {
    let none = || ReleaseCommandError::None(cluster.clone());
    let mut service = change.get::<Service>(cluster).ok_or_else(none)?;
    let release = service.release.as_mut().ok_or_else(none)?;
    match order {
        ReleaseCommand::Pause => release.paused = true,
        ReleaseCommand::Resume => release.paused = false,
        ReleaseCommand::Note(note) => {
            release.note = note;
            return change.put(&service).map_err(|error| ReleaseCommandError::Deploy(error.into()));
        }
        ReleaseCommand::Advance => release.grows = true,
        ReleaseCommand::Begin => {
            release.grows = false;
            release.step = release.step.map(|step| step + 1);
            release.step_ms = context.now_ms;
            release.note.clear();
            tracing::info!(%cluster, revision = %release.revision, step = ?release.step, "a release goes on");
        }
        ReleaseCommand::Promote => {
            return promote(change, context, by, service).map_err(ReleaseCommandError::Deploy);
        }
        ReleaseCommand::Abort(why) => {
            return abort(change, context, by, service, why).map_err(ReleaseCommandError::Deploy);
        }
    }
    change.put(&service).map_err(DeployRejection::from)?;
    publish(change, context, cluster).map_err(|error| ReleaseCommandError::Deploy(error.into()))
}

/// Deploys the new revision everywhere.
fn promote(
    change: &mut Change<'_>,
    context: &Context,
    by: Option<&Caller>,
    mut service: Service,
) -> Result<(), DeployRejection> {
    let ClusterName { org, app, service: name } = service.cluster.clone();
    let stored = change.get::<App>(AppKey(&org, &app));
    if let Some(running) = stored.as_ref().and_then(|stored| unfinished(change, &org, &stored.deploy)) {
        return Err(DeployRejection::Running(running.id));
    }
    let Some(release) = service.release.take() else { return Ok(()) };
    tracing::info!(cluster = %service.cluster, revision = %release.revision, "a release takes over");
    if let Some(revision) = revision(change, &service, &release.revision) {
        keep_pages(&mut service, &revision.spec.release);
    }
    let from = service.target.replace(release.revision.clone());
    service.ended = Some(EndedRelease {
        revision: release.revision.clone(),
        ended_ms: context.now_ms,
        promoted: true,
        why: String::new(),
    });
    change.put(&service)?;
    let change_of = ServiceChange { from, to: Some(release.revision.clone()) };
    let is_last =
        change.list::<Service>(&format!("{org}/{app}/")).iter().all(|other| other.release.is_none());
    let hosts = stored.and_then(|stored| stored.hosts_after_release).filter(|_| is_last);
    let work = DeployWork {
        services: [(name, change_of)].into(),
        hosts,
        promotes: Some(release),
        ..DeployWork::default()
    };
    let caller = by.cloned().unwrap_or_else(|| Caller::platform(org.clone(), "release"));
    begin(change, context, &caller, &app, work).map(|_| ())
}

fn abort(
    change: &mut Change<'_>,
    context: &Context,
    by: Option<&Caller>,
    service: Service,
    why: String,
) -> Result<(), DeployRejection> {
    let (cluster, Some(release)) = (service.cluster.clone(), service.release.clone()) else { return Ok(()) };
    end(change, context, service, why)?;
    roll_back_settings(change, context, by, &cluster, &release)
}

/// Completes the undoing of a deploy. A promotion that is undone ends its release like an abort.
pub(super) fn after_undo(
    change: &mut Change<'_>,
    context: &Context,
    by: Option<&Caller>,
    deploy: &Deploy,
) -> Result<(), StoreError> {
    let Some((release, service)) = deploy.promotes.as_ref().zip(deploy.services.keys().next().cloned())
    else {
        return Ok(());
    };
    let cluster = ClusterName { org: deploy.org.clone(), app: deploy.app.clone(), service };
    match roll_back_settings(change, context, by, &cluster, release) {
        Err(DeployRejection::Store(error)) => return Err(error),
        Err(refusal) => tracing::warn!(%cluster, %refusal, "the settings of an undone release stay"),
        Ok(()) => {}
    }
    Ok(())
}

/// Rolls the whole app back if the deploy of an ended release has also changed the domains' settings: these apply to
/// all requests, and the deploy's other services may rely on them.
fn roll_back_settings(
    change: &mut Change<'_>,
    context: &Context,
    by: Option<&Caller>,
    cluster: &ClusterName,
    release: &Release,
) -> Result<(), DeployRejection> {
    let ClusterName { org, app, .. } = cluster;
    if history::with_other_hosts(change, org, app, release).is_none() {
        return Ok(());
    }
    let caller = by.cloned().unwrap_or_else(|| Caller::platform(org.clone(), "release"));
    let plan = history::before_last_deploy(change, (org, app), release)
        .map(|_| plan_rollback(change, context, &caller, app, None, RollbackTarget::Previous));
    let outcome = match plan {
        Some(Ok(plan)) => {
            let started = accept_rollback(change, context, &caller, plan)?;
            if let Some(mut deploy) = unfinished(change, org, &started.deploy) {
                deploy.rollback.iter_mut().for_each(|rollback| rollback.is_final = true);
                change.put(&deploy)?;
            }
            "its deploy changed the domains' settings too, so the whole app is rolled back".to_owned()
        }
        Some(Err(refusal)) => {
            format!("the domains keep the settings of its deploy, which can't be rolled back: {refusal}")
        }
        None => {
            "the domains keep the settings of its deploy, because another deploy has followed: if these fail \
             requests, deploy a manifest without them"
                .to_owned()
        }
    };
    let Some(mut service) = change.get::<Service>(cluster) else { return Ok(()) };
    service.ended.iter_mut().for_each(|ended| ended.why = format!("{}; {outcome}", ended.why));
    Ok(change.put(&service)?)
}

/// Takes the new revision's requests away. The previous revision has been running all the time.
fn end(
    change: &mut Change<'_>,
    context: &Context,
    mut service: Service,
    why: String,
) -> Result<(), StoreError> {
    let Some(release) = service.release.take() else { return Ok(()) };
    let ClusterName { org, app, service: name } = service.cluster.clone();
    let stored = change.get::<App>(AppKey(&org, &app));
    if let Some(stored) = stored.clone() {
        // The previous code stays, and with it its guards.
        change.put(&App { hosts_after_release: None, ..stored })?;
    }
    if let Some(mut deploy) = stored.and_then(|stored| unfinished(change, &org, &stored.deploy))
        && let Some(changed) =
            deploy.services.get_mut(&name).filter(|changed| changed.to.as_ref() == Some(&release.revision))
    {
        // The deploy that began the release goes on without this service.
        changed.to.clone_from(&changed.from);
        change.put(&deploy)?;
    }
    tracing::warn!(cluster = %service.cluster, revision = %release.revision, why, "a release was ended");
    if let Some(mut revision) = revision(change, &service, &release.revision) {
        revision.failed = true;
        change.put(&revision)?;
    }
    let (revision, ended_ms) = (release.revision, context.now_ms);
    purges::of_revisions(change, (&org, &app), vec![revision.clone()], false, ended_ms)?;
    service.ended = Some(EndedRelease { revision, ended_ms, promoted: false, why });
    change.put(&service)?;
    publish(change, context, &service.cluster)?;
    collect(change, &org, &app)
}

/// Id of the unfinished deploy that keeps a release from taking over.
#[must_use]
pub(crate) const fn waits_for(refusal: &ReleaseCommandError) -> Option<&ObjectId> {
    match refusal {
        ReleaseCommandError::Deploy(DeployRejection::Running(deploy)) => Some(deploy),
        _ => None,
    }
}
