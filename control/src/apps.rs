//! Changes the store for a deploy: accepts it, completes it, undoes it, or removes the app.
//!
//! Every function runs inside one store change, so it applies as a whole or not at all.

pub(crate) mod accept;
pub(crate) mod addresses;
pub(crate) mod advertise;
pub(crate) mod aliases;
pub(crate) mod builds;
pub(crate) mod cancel;
pub(crate) mod capacity;
mod checkpoints;
pub(crate) mod ci;
pub(crate) mod closed_ports;
mod databases;
pub(crate) mod declared;
pub(crate) mod domain_ownership;
pub(crate) mod domains;
pub(crate) mod drains;
pub(crate) mod edge_secrets;
pub(crate) mod effect;
pub(crate) mod effective_regions;
mod exposures;
pub(crate) mod fault;
pub(crate) mod fencing;
pub(crate) mod filters;
pub(crate) mod gateway_selection;
mod generated_secrets;
mod guards;
pub(crate) mod history;
pub(crate) mod host_names;
mod interruptions;
pub(crate) mod jobs;
pub(crate) mod lost_volumes;
pub(crate) mod node_support;
pub(crate) mod nodes;
pub(crate) mod org_lifecycle;
mod over_quota;
pub(crate) mod pending;
pub(crate) mod plan;
pub(crate) mod preview;
pub(crate) mod previous_secrets;
mod public_ports;
pub(crate) mod purges;
pub(crate) mod quorum;
pub(crate) mod quotas;
pub(crate) mod rebalance;
mod record_size;
pub(crate) mod records;
pub(crate) mod recovery;
pub(crate) mod redeploy;
pub(crate) mod regions;
pub(crate) mod rejection;
pub(crate) mod release;
pub(crate) mod release_commands;
pub(crate) mod removal_guard;
pub(crate) mod restore_test;
pub(crate) mod restores;
pub(crate) mod revision_shares;
mod rollback;
pub(crate) mod routes;
pub(crate) mod rule_warnings;
pub(crate) mod secret_users;
pub(crate) mod secret_values;
pub(crate) mod secrets;
pub(crate) mod seeding;
pub(crate) mod sentinel;
pub(crate) mod sources;
mod start;
mod start_order;
pub(crate) mod suspension;
pub(crate) mod transitions;
pub(crate) mod undeployed;
mod undo;
pub(crate) mod validate;
pub(crate) mod variables;
pub(crate) mod volume_moves;
pub(crate) mod volume_order;
pub(crate) mod volume_warnings;
pub(crate) mod volumes;

pub(crate) use crate::state::caller::Caller;
pub(crate) use accept::{AcceptOptions, accept, accept_delete};
pub(crate) use cancel::accept_cancel;
pub(crate) use plan::plan_changes;
pub(crate) use redeploy::{accept_restart, accept_scale};
pub(crate) use rejection::DeployRejection;
pub(crate) use rollback::{RollbackTarget, accept_rollback, plan_rollback};
pub(crate) use start::StartedDeploy;

use crate::domains::certificates::Certificates;
use crate::state::store::keys::{AppKey, DeployKey, RevisionKey};
use crate::state::store::objects::{
    App, AppPurges, Cause, Deploy, DeployState, Job, KeptLine, Placement, Revision, Service, ServiceChange,
};
use crate::state::store::{Change, StoreError};
use crate::state::world::World;
use atoll_model::{AppName, ClusterName, Kind, ObjectId, OrgName, RevisionId, ServiceName};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::watch;

/// What changes of apps need besides the store.
#[derive(Debug, Clone)]
pub(crate) struct Context {
    /// Apps answer at `<app>.<zone>`.
    pub zone: Arc<str>,
    /// The port of their URLs.
    pub https_port: u16,
    /// Regions that an app may name.
    pub regions: regions::Regions,
    /// Issues and seals certificates.
    pub certificates: Certificates,
    /// The nodes, which must support what an app asks for.
    pub world: watch::Receiver<Arc<World>>,
    /// Current time, ms since 1970.
    pub now_ms: u64,
}

/// A new id for any kind of object.
#[must_use]
pub(crate) fn object_id(now_ms: u64) -> ObjectId {
    ObjectId::from_parts(now_ms, rand::random())
}

/// A service without a revision.
fn new_service(cluster: ClusterName, now_ms: u64) -> Service {
    Service {
        id: object_id(now_ms),
        cluster,
        target: None,
        current: None,
        scale: BTreeMap::new(),
        needed: BTreeMap::new(),
        restart: None,
        kept: Vec::new(),
        pages: Vec::new(),
        release: None,
        ended: None,
        scheduled_ms: None,
        region_map: Default::default(),
        withdraws_assets: None,
        last_kill: None,
    }
}

/// Stores the warnings of a running deploy, for the client that waits for its end.
pub(crate) fn warn(
    change: &mut Change<'_>,
    org: &OrgName,
    deploy: &ObjectId,
    warnings: Vec<String>,
) -> Result<(), StoreError> {
    running(change, org, deploy).map_or(Ok(()), |deploy| change.put(&Deploy { warnings, ..deploy }))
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
    let former_primary = host_names::former_primary(change, &deploy);
    for (name, service) in &deploy.services {
        if service.to.is_some() || former_primary.as_ref() != Some(name) {
            promote_service(change, &deploy, (name, service), context.now_ms)?;
        }
    }
    let hosts = change.get::<App>(AppKey(org, &deploy.app)).map(|app| app.hosts).unwrap_or_default();
    let removes_guards = deploy.hosts_before.as_ref().is_some_and(|before| guards::lacks_any(&hosts, before));
    if removes_guards {
        guards::withdraw_earlier_revisions(change, org, &deploy.app)?;
    }
    records::undone_rules::keep_for_remaining(change, &deploy, context.now_ms)?;
    deploy.state = DeployState::Serving;
    deploy.state_ms = context.now_ms;
    // The app's new routes and host names apply from now on: what they lead to serves.
    change.put(&deploy)?;
    let published = records::publish(change, context, &deploy.org, &deploy.app)?;
    let restricts_caching = host_names::converts_to_manifest_2(change, &deploy)
        || deploy
            .hosts_before
            .as_ref()
            .is_some_and(|before| heuristic_rules(before) != heuristic_rules(&hosts));
    let purged = purge_replaced(change, &deploy, removes_guards || restricts_caching, context.now_ms)?;
    (deploy.version, deploy.region_versions) = (published.global.max(purged), published.regions);
    tracing::info!(app = %deploy.app, deploy = %deploy.id, version = deploy.version, "instances are as wanted");
    change.put(&deploy)
}

fn promote_service(
    change: &mut Change<'_>,
    deploy: &Deploy,
    (name, ServiceChange { to, .. }): (&ServiceName, &ServiceChange),
    now_ms: u64,
) -> Result<(), StoreError> {
    let stored = change.get_raw::<Service>(&format!("{}/{}/{name}", deploy.org, deploy.app));
    let Some(mut stored) = stored else { return Ok(()) };
    if release::is_released(&stored, to.as_ref()) {
        release::begin_steps(&mut stored, now_ms);
        return change.put(&stored);
    }
    if stored.current != *to {
        release::begin_pages(&mut stored, now_ms);
        stored.scheduled_ms = Some(now_ms);
    }
    if to.is_none() {
        // Nothing of a service stays that the app no longer has.
        (stored.kept, stored.release) = (Vec::new(), None);
        stored.pages.clear();
    }
    stored.target.clone_from(to);
    stored.current.clone_from(to);
    forget_scale_out_of_bounds(change, &mut stored);
    change.put(&stored)
}

/// The cache rules that say whether edges guess lifetimes.
fn heuristic_rules(hosts: &[atoll_model::HostSpec]) -> Vec<&atoll_model::CacheRule> {
    hosts.iter().flat_map(|host| &host.cache).filter(|rule| rule.heuristic.is_some()).collect()
}

/// Purges what a rollback has taken back, and what a release has taken over from: its clients have had the new responses,
/// and must not return to the old ones. With `has_new_rules`, all responses go: they may be one user's, stored behind
/// a guard or by heuristics. Other deploys leave the cache alone. Returns the version that edges must have.
fn purge_replaced(
    change: &mut Change<'_>,
    deploy: &Deploy,
    has_new_rules: bool,
    now_ms: u64,
) -> Result<u64, StoreError> {
    let reverted = deploy.rollback.iter().flat_map(|rollback| &rollback.reverted);
    let mut revisions: Vec<RevisionId> = reverted.map(|(_, id)| id.clone()).collect();
    for (name, service) in deploy.services.iter().filter(|(_, service)| service.from != service.to) {
        let tail = format!("{}/{}/{name}", deploy.org, deploy.app);
        let ended = change.get_raw::<Service>(&tail).and_then(|stored| stored.ended);
        if deploy.rollback.is_none()
            && ended.is_some_and(|ended| ended.promoted && Some(ended.revision) == service.to)
        {
            let all = change.list::<Revision>(&format!("{tail}/")).into_iter().map(|revision| revision.id);
            revisions.extend(all.filter(|id| Some(id) != service.to.as_ref()));
        }
    }
    // Routes and cache rules decide what is stored under a URL, whichever revision made it.
    let all = has_new_rules || (deploy.rollback.is_some() && deploy.hosts_before.is_some());
    purges::of_revisions(change, (&deploy.org, &deploy.app), revisions, all, now_ms)
}

/// Drops a scale that the new revision's bounds don't allow, so that it can't come back with a later revision.
fn forget_scale_out_of_bounds(change: &Change<'_>, service: &mut Service) {
    if service.scale.is_empty() && service.needed.is_empty() {
        return;
    }
    let id = service.target.as_ref();
    let revision = id.and_then(|id| change.get::<Revision>(RevisionKey(&service.cluster, id)));
    let regions = revision.map(|revision| revision.spec.regions).unwrap_or_default();
    service.needed.retain(|region, _| regions.contains_key(region));
    service.scale.retain(|region, count| {
        regions.get(region).is_some_and(|bounds| (bounds.min..=bounds.max).contains(count))
    });
}

/// Completes a deploy that succeeded.
pub(crate) fn finish(
    change: &mut Change<'_>,
    context: &Context,
    org: &OrgName,
    deploy: &ObjectId,
) -> Result<(), StoreError> {
    let Some(mut deploy) = running(change, org, deploy) else { return Ok(()) };
    deploy.state = DeployState::Done;
    deploy.state_ms = context.now_ms;
    tracing::info!(app = %deploy.app, deploy = %deploy.id, "deploy is done");
    change.put(&deploy)?;
    if deploy.delete {
        let latest = change.get::<App>(AppKey(&deploy.org, &deploy.app));
        // Purge only if the app was not deployed again meanwhile.
        return match latest.filter(|app| app.deploy == deploy.id) {
            Some(_) => purge(change, &deploy.org, &deploy.app),
            None => Ok(()),
        };
    }
    end_handover(change, context, &deploy)?;
    collect(change, &deploy.org, &deploy.app)
}

/// Removes or closes the service that has served only until all edges knew its successor. The deploy has just ended.
fn end_handover(change: &mut Change<'_>, context: &Context, deploy: &Deploy) -> Result<(), StoreError> {
    let Some(name) = host_names::former_primary(change, deploy) else { return Ok(()) };
    let removal = deploy.services.get(&name).filter(|service| service.to.is_none());
    removal.map_or(Ok(()), |removal| promote_service(change, deploy, (&name, removal), context.now_ms))?;
    records::publish(change, context, &deploy.org, &deploy.app).map(drop)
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
        undo::undo(change, &deploy, context.now_ms)?;
        deploy.warnings = volume_warnings::of_undo(change, &deploy);
    }
    deploy.state = if undo { DeployState::RolledBack } else { DeployState::Failed };
    deploy.state_ms = context.now_ms;
    (deploy.cause, deploy.output) = (Some(cause), output);
    for service in change.list(&format!("{}/{}/", deploy.org, deploy.app)) {
        deploy.warnings.extend(records::private_instances::warning(change, &deploy, &service));
    }
    change.put(&deploy)?;
    if undo {
        records::publish(change, context, &deploy.org, &deploy.app)?;
        previous_secrets::unstage(change, &deploy)?;
        release_commands::after_undo(change, context, None, &deploy)?;
    } else {
        end_handover(change, context, &deploy)?;
    }
    collect(change, &deploy.org, &deploy.app)
}

fn running(change: &Change<'_>, org: &OrgName, deploy: &ObjectId) -> Option<Deploy> {
    change.get::<Deploy>(DeployKey(org, deploy)).filter(|deploy| !deploy.state.is_final())
}

/// Removes services that are neither wanted nor placed any more, and revisions that nothing uses. An app with nothing
/// left is removed too.
pub(crate) fn collect(change: &mut Change<'_>, org: &OrgName, app: &AppName) -> Result<(), StoreError> {
    let deploy = change.get::<App>(AppKey(org, app)).map(|app| app.deploy);
    if deploy.is_none_or(|deploy| running(change, org, &deploy).is_some()) {
        return Ok(());
    }
    let prefix = format!("{org}/{app}/");
    previous_secrets::collect(change, org, app)?;
    effective_regions::rehome_volumes(change, org, app)?;
    // What a rollback needs stays, also of services that the app no longer has.
    let mut used = history::collect(change, org, app);
    let mut left = BTreeSet::new();
    for service in change.list::<Service>(&prefix) {
        let of_service = format!("{}/", service.cluster);
        let placed = change.list::<Placement>(&of_service);
        let mut running_jobs = change.list::<Job>(&of_service);
        running_jobs.retain(Job::may_run);
        if service.is_removed() && placed.is_empty() && running_jobs.is_empty() {
            jobs::forget(change, &of_service);
            change.remove::<Service>(&service.cluster);
            continue;
        }
        let released = service.release.map(|release| release.revision);
        used.extend([service.target, service.current, released].into_iter().flatten().chain(service.kept));
        used.extend(placed.into_iter().map(|placement| placement.revision));
        used.extend(running_jobs.into_iter().map(|job| job.revision));
        left.insert(service.cluster);
    }
    let revisions = change.list::<Revision>(&prefix);
    for revision in revisions.iter().filter(|revision| !used.contains(&revision.id)) {
        if !left.contains(&revision.cluster) || is_old(&revisions, revision) {
            change.remove::<Revision>(RevisionKey(&revision.cluster, &revision.id));
        }
    }
    if left.is_empty() {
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
    let alike =
        all.iter().filter(|other| other.cluster == revision.cluster && other.failed == revision.failed);
    let newer = alike.filter(|other| other.number > revision.number).count();
    newer >= if revision.failed { FAILED_KEPT } else { REVISIONS_KEPT }
}

/// Removes what an app owns except its last deploy, which shows how the removal ended. Its secrets and builds stay unless
/// it was deleted: after a first deploy that failed, the next one needs them.
fn purge(change: &mut Change<'_>, org: &OrgName, app: &AppName) -> Result<(), StoreError> {
    let prefix = format!("{org}/{app}/");
    for service in change.list::<Service>(&prefix) {
        change.remove::<Service>(&service.cluster);
    }
    for revision in change.list::<Revision>(&prefix) {
        change.remove::<Revision>(RevisionKey(&revision.cluster, &revision.id));
    }
    let stored = change.get::<App>(AppKey(org, app));
    let removal = stored.as_ref().and_then(|stored| pending::removal(change, stored));
    for job in change.list::<Job>(&prefix).iter().filter(|job| job.build.is_none() || removal.is_some()) {
        jobs::remove(change, job);
    }
    history::forget(change, org, app);
    previous_secrets::collect(change, org, app)?;
    for domain in domain_ownership::of_app(change, org, app) {
        domain_ownership::retire(change, &domain)?;
    }
    change.remove::<AppPurges>(&format!("{org}/{app}"));
    change.undesire(Kind::PURGES, "", &format!("{org}/{app}"));
    if let Some(stored) = stored {
        if let Some(removal) = removal {
            secrets::forget_app(change, (org, app), stored.expires_ms.is_some(), removal.started_ms)?;
        }
        if stored.expires_ms.is_some() {
            // Nobody comes back to the data of a preview.
            volumes::give_up_all(change, &prefix)?;
            secrets::forget_generated(change, &stored);
        }
        for deploy in &stored.past {
            change.remove::<Deploy>(DeployKey(org, deploy));
        }
        crate::state::timeline::forget_instances(change, &format!("{org}/{app}/"));
        change.remove::<App>(AppKey(org, app));
        tracing::info!(%app, "app is gone");
    }
    Ok(())
}
