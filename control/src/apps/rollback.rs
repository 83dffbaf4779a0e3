//! Deploys what ran before: the whole app as a checkpoint has it, or an earlier revision of one service.

mod caveats;

use super::accept::{add_domains, effect_on, inherit, undone_deploy};
use super::effect::{self, Effect};
use super::host_names::is_manifest_2;
use super::plan::{PlannedChange, plan_changes};
use super::redeploy::{names, one, services_of};
use super::rejection::DeployRejection;
use super::routes::selected_by;
use super::start::{DeployWork, StartedDeploy, begin, restart};
use super::undo::make_way;
use super::{Context, exposures, history, node_support, release};
use crate::state::caller::Caller;
use crate::state::store::Change;
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{Checkpoint, Revision, Rollback, Service, ServiceChange};
use atoll_model::app::CompiledApp;
use atoll_model::{AppName, ClusterName, ObjectId, OrgName, RevisionId, ServiceName};
use std::collections::{BTreeMap, BTreeSet};

/// The revision to run again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RollbackTarget {
    /// The revision with this number.
    Number(u64),
    /// What ran before the last change that was not rolled back.
    Previous,
}

/// A rollback that has passed all checks.
#[derive(Debug)]
pub(crate) struct RollbackPlan {
    /// The app afterwards.
    pub app: CompiledApp,
    pub changes: Vec<PlannedChange>,
    /// What a rollback never restores, and has changed since.
    pub warnings: Vec<String>,
    revisions: BTreeMap<ServiceName, Revision>,
    /// For the whole app: the state to restore, and the history before it.
    checkpoint: Option<(Checkpoint, Vec<ObjectId>)>,
}

/// Finds what to go back to, and checks that all of it can be restored.
pub(crate) fn plan_rollback(
    change: &mut Change<'_>,
    context: &Context,
    caller: &Caller,
    app: &AppName,
    service: Option<&ServiceName>,
    which: RollbackTarget,
) -> Result<RollbackPlan, DeployRejection> {
    let org = &caller.org;
    let mut services = services_of(change, caller, app)?;
    history::migrate(change, org, app)?;
    let running = undone_deploy(change, org, app);
    // Whoever repeats the command while it is at work does not mean to go back twice.
    if let Some(running) =
        running.as_ref().filter(|running| running.rollback.is_some() && which == RollbackTarget::Previous)
    {
        return Err(DeployRejection::Running(running.id.clone()));
    }
    let mut plan = match (service, which) {
        (None, RollbackTarget::Previous) => {
            let is_changing = running.is_some_and(|running| running.history_before.is_some())
                || services.iter().any(|service| service.release.is_some());
            of_app(change, org, app, is_changing)?
        }
        (Some(name), _) => {
            services = vec![one(services, app, name)?];
            of_service(change, &services[0], which)?
        }
        (None, RollbackTarget::Number(_)) => match services.as_slice() {
            [only] => of_service(change, only, which)?,
            // Each service counts its own revisions.
            _ => return Err(DeployRejection::WhichService { app: app.clone(), services: names(&services) }),
        },
    };
    caveats::check_renamings(change, &context.zone, org, &plan.app)?;
    plan.changes = plan_changes(change, context, org, &plan.app)
        .map_err(|rejection| caveats::explain(&plan, rejection))?;
    plan.changes.retain(|planned| {
        let is_meant =
            plan.checkpoint.is_some() || plan.revisions.keys().any(|name| name.as_str() == planned.name);
        is_meant && planned.action != "keep"
    });
    plan.changes.extend(services.iter().filter_map(|service| ended_release(change, service, &plan.app)));
    plan.warnings = caveats::check(change, org, &plan)?;
    plan.warnings.extend(node_support::warnings(&context.world.borrow(), &plan.app));
    Ok(plan)
}

/// The change for a service's release, which a rollback to `app` ends.
fn ended_release(change: &Change<'_>, service: &Service, app: &CompiledApp) -> Option<PlannedChange> {
    let (name, id) = (&service.cluster.service, &service.release.as_ref()?.revision);
    let mut targets = app.hosts.iter().flat_map(|host| &host.routes).flat_map(|route| route.targets());
    let is_selected = |select| selected_by(change, &service.cluster, select).iter().any(|one| one.id == *id);
    let detail = match targets.any(|(to, select)| to == name && select.is_some_and(is_selected)) {
        true => "its new revision gets only the requests of the routes that select it",
        false => "its new revision gets no more requests",
    };
    let (action, object) = ("remove".to_owned(), "release".to_owned());
    Some(PlannedChange { action, object, name: name.to_string(), detail: detail.to_owned() })
}

/// Chooses the newest checkpoint that differs from the app, and has nothing that was rolled back. `is_changing`: the app
/// is on its way to a state that its services don't show yet.
fn of_app(
    change: &Change<'_>,
    org: &OrgName,
    app: &AppName,
    is_changing: bool,
) -> Result<RollbackPlan, DeployRejection> {
    let now = history::current(change, org, app, 0).filter(|_| !is_changing);
    let mut checkpoints = history::checkpoints(change, org, app);
    while let Some(checkpoint) = checkpoints.pop() {
        if now
            .as_ref()
            .is_some_and(|now| now.services == checkpoint.services && now.hosts == checkpoint.hosts)
        {
            continue;
        }
        let find = |(name, id): (&ServiceName, &RevisionId)| {
            let revision = change.get_raw::<Revision>(&format!("{org}/{app}/{name}/{id}"));
            revision.map(|revision| (name.clone(), revision)).ok_or_else(|| {
                DeployRejection::NotRestorable(format!(
                    "the revision that `{name}` had then is not kept any more: deploy that version's manifest, or roll \
                     back single services with `atoll rollback {app}/SERVICE`"
                ))
            })
        };
        let revisions: BTreeMap<_, _> = checkpoint.services.iter().map(find).collect::<Result<_, _>>()?;
        let released: Vec<_> =
            checkpoint.releases.iter().filter_map(|(name, id)| find((name, id)).ok()).collect();
        let mut all = revisions.values().chain(released.iter().map(|(_, revision)| revision));
        if all.any(|revision| revision.reverted || revision.failed) {
            continue;
        }
        let services =
            revisions.iter().map(|(name, revision)| (name.clone(), revision.spec.clone())).collect();
        let app = CompiledApp {
            app: app.clone(),
            services,
            hosts: checkpoint.hosts.clone(),
            generated_secrets: BTreeMap::new(),
        };
        let history = checkpoints.into_iter().map(|earlier| earlier.id).collect();
        let checkpoint = Some((checkpoint, history));
        return Ok(RollbackPlan { app, changes: Vec::new(), warnings: Vec::new(), revisions, checkpoint });
    }
    Err(DeployRejection::NoCheckpoint(app.clone()))
}

fn of_service(
    change: &Change<'_>,
    service: &Service,
    which: RollbackTarget,
) -> Result<RollbackPlan, DeployRejection> {
    let ClusterName { org, app, service: name } = &service.cluster;
    let revision = find(change, service, which)?;
    let services = [(name.clone(), revision.spec.clone())].into();
    let app = effect::only(
        change,
        org,
        &CompiledApp { app: app.clone(), services, hosts: Vec::new(), generated_secrets: BTreeMap::new() },
        name,
    )?;
    let revisions = [(name.clone(), revision)].into();
    Ok(RollbackPlan { app, changes: Vec::new(), warnings: Vec::new(), revisions, checkpoint: None })
}

fn find(change: &Change<'_>, service: &Service, which: RollbackTarget) -> Result<Revision, DeployRejection> {
    let kept = change.list::<Revision>(&format!("{}/", service.cluster));
    let name = service.cluster.service.clone();
    let numbers =
        || kept.iter().filter(|revision| !revision.failed).map(|revision| revision.number).collect();
    let running = kept.iter().find(|revision| Some(&revision.id) == service.target.as_ref());
    let found = match which {
        RollbackTarget::Number(number) => kept.iter().find(|revision| revision.number == number),
        // With a release under way, that is the revision that serves.
        RollbackTarget::Previous if service.release.is_some() => running,
        RollbackTarget::Previous => {
            let before = running.map_or(u64::MAX, |running| running.number);
            let usable = kept.iter().filter(|one| !one.failed && !one.reverted && one.number < before);
            usable.max_by_key(|revision| revision.number)
        }
    };
    match found {
        Some(revision) if revision.failed => {
            Err(DeployRejection::RevisionFailed { service: name, number: revision.number, known: numbers() })
        }
        Some(revision) => Ok(revision.clone()),
        None if which == RollbackTarget::Previous => {
            Err(DeployRejection::NoEarlierRevision { service: name, known: numbers() })
        }
        None => Err(DeployRejection::NoRevision { service: name, known: numbers() }),
    }
}

/// Accepts a rollback that was planned in the same change of the store.
pub(crate) fn accept_rollback(
    change: &mut Change<'_>,
    context: &Context,
    caller: &Caller,
    plan: RollbackPlan,
) -> Result<StartedDeploy, DeployRejection> {
    let (org, app) = (&caller.org, &plan.app.app);
    let undone = undone_deploy(change, org, app);
    let replaces = make_way(change, context, org, app)?;
    let before = history::current(change, org, app, context.now_ms);
    let mut names: BTreeSet<ServiceName> = plan.revisions.keys().cloned().collect();
    if plan.checkpoint.is_some() {
        let stored = change.list::<Service>(&format!("{org}/{app}/"));
        names.extend(stored.into_iter().map(|service| service.cluster.service));
    }
    let (mut work, mut rollback) = (DeployWork::default(), Rollback::default());
    // COMPAT(3a0bc0ae): before `manifest = 2`, routes stay until the earlier instances serve.
    if plan.checkpoint.is_some() && is_manifest_2(&plan.app.services) {
        rollback.withdrawn_ports = exposures::withdrawn_ports(change, org, &plan.app);
    }
    for name in names {
        let cluster = ClusterName { org: org.clone(), app: app.clone(), service: name };
        let is_failed = |revision: &Revision| {
            change.get::<Revision>(RevisionKey(&cluster, &revision.id)).is_some_and(|now| now.failed)
        };
        // It is the revision of the deploy that was just undone.
        if let Some(running) =
            replaces.as_ref().filter(|_| plan.revisions.get(&cluster.service).is_some_and(is_failed))
        {
            return Err(DeployRejection::Running(running.clone()));
        }
        restore_service(change, (context, caller), &plan, cluster, (&mut work, &mut rollback))?;
    }
    match (&plan.checkpoint, before) {
        (Some((checkpoint, history)), _) => {
            (work.hosts, work.history) = (Some(checkpoint.hosts.clone()), Some(history.clone()));
        }
        // Going forward again is a change like any other, which the next rollback takes back.
        (None, Some(before)) if !rollback.restored.is_empty() && rollback.reverted.is_empty() => {
            work.history = Some(history::push(change, &before)?);
        }
        (None, _) => {}
    }
    work.rollback = Some(rollback);
    inherit(change, context, undone, &mut work)?;
    let accepted = begin(change, context, caller, app, work)?;
    if plan.checkpoint.is_some() {
        add_domains(change, context, caller, &plan.app)?;
    }
    let RollbackPlan { changes, warnings, .. } = plan;
    Ok(StartedDeploy { replaces, version: change.revision(), changes, warnings, ..accepted })
}

/// Gives a service the revision of the plan. One that the plan lacks is removed when the others serve.
fn restore_service(
    change: &mut Change<'_>,
    (context, caller): (&Context, &Caller),
    plan: &RollbackPlan,
    cluster: ClusterName,
    (work, rollback): (&mut DeployWork, &mut Rollback),
) -> Result<(), DeployRejection> {
    let (name, tail) = (cluster.service.clone(), cluster.to_string());
    let revision = plan.revisions.get(&name);
    let effect =
        revision.map(|revision| effect_on(change, &caller.org, &plan.app, (&name, &revision.spec)).0);
    let to = revision.map(|revision| revision.id.clone());
    let kept = plan.checkpoint.iter().flat_map(|(checkpoint, _)| &checkpoint.kept);
    let restored: Vec<&RevisionId> = to.iter().chain(kept).collect();
    history::revert_newer(change, change.list(&format!("{tail}/")), &restored, rollback)?;
    let mut service =
        change.get_raw::<Service>(&tail).unwrap_or_else(|| super::new_service(cluster, context.now_ms));
    let from = service.target.clone();
    service.target = to.clone().or_else(|| from.clone());
    service.pages.retain(|pages| rollback.reverted.iter().all(|(_, id)| *id != pages.revision));
    let why = match revision {
        Some(revision) => format!("{} went back to revision {}", caller.name, revision.number),
        None => format!("{} rolled the app back", caller.name),
    };
    release::give_up(change, &mut service, context.now_ms, &why)?;
    change.put(&service)?;
    if let Some(Effect::Restart(_)) = effect {
        work.restart_before.insert(name.clone(), restart(change, context, &tail)?);
    }
    work.services.insert(name, ServiceChange { from, to });
    Ok(())
}
