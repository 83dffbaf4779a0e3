//! Starts a deploy, whatever has caused it: a manifest, a rollback, a secret or a release.

use super::fault::Fault;
use super::jobs::{self, JobParameters, JobRefusal};
use super::plan::PlannedChange;
use super::rejection::DeployRejection;
use super::{Context, host_names, object_id, previous_secrets, records, recovery, suspension};
use crate::state::caller::Caller;
use crate::state::store::keys::{AppKey, DeployKey};
use crate::state::store::objects::{
    App, Deploy, DeployState, PreviewData, Release, Rollback, Seeding, Service, ServiceChange,
};
use crate::state::store::{Change, StoreError};
use atoll_model::{
    AppName, ClusterName, HostSpec, InstanceId, ObjectId, RegionName, RevisionId, ServiceName,
};
use std::collections::{BTreeMap, BTreeSet};

/// Deploys that are kept for each app.
const DEPLOYS_KEPT: usize = 20;

/// The answer to an accepted deploy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StartedDeploy {
    /// The deploy's id.
    pub deploy: ObjectId,
    /// The revision that each service will run.
    pub revisions: BTreeMap<ServiceName, RevisionId>,
    /// Services that stay as they are: same revision, same instances.
    pub unchanged: Vec<ServiceName>,
    /// The unfinished deploy that this one replaces.
    pub replaces: Option<ObjectId>,
    /// The version of the desired state that contains the deploy.
    pub version: u64,
    /// Host names of the public services.
    pub domains: Vec<String>,
    /// The release commands that must succeed first: services and their jobs.
    pub waits_for: BTreeMap<ServiceName, InstanceId>,
    /// The services that start before the release commands, because these need them.
    pub starts_first: BTreeSet<ServiceName>,
    /// What a rollback changes.
    pub changes: Vec<PlannedChange>,
    /// What may not be as the caller expects.
    pub warnings: Vec<String>,
}

/// Starts the release commands of new revisions. The deploy waits for them.
fn start_commands(
    change: &mut Change<'_>,
    context: &Context,
    caller: &Caller,
    deploy: Deploy,
    commands: BTreeMap<ServiceName, RevisionId>,
) -> Result<Deploy, DeployRejection> {
    if commands.is_empty() {
        return Ok(deploy);
    }
    let mut waits_for = BTreeMap::new();
    for (service, revision) in commands {
        let (org, app) = (deploy.org.clone(), deploy.app.clone());
        let cluster = ClusterName { org, app, service: service.clone() };
        let is_held = deploy.needs.contains_key(&service);
        let wish = JobParameters {
            deploy: Some((deploy.id.clone(), revision)),
            is_held,
            ..JobParameters::default()
        };
        let job = jobs::start(change, context.now_ms, Some(caller), &cluster, wish);
        let job = job.map_err(|refusal| match refusal {
            JobRefusal::Store(error) => DeployRejection::Store(error),
            other => {
                let field = format!("services.{service}.release_command");
                DeployRejection::Invalid(vec![Fault { field, message: other.to_string() }])
            }
        })?;
        waits_for.insert(service, job.id);
    }
    let deploy = Deploy { waits_for, ..deploy };
    change.put(&deploy)?;
    Ok(deploy)
}

/// Requests new instances for the service, whatever revision they run. Returns the previous restart.
pub(super) fn restart(
    change: &mut Change<'_>,
    context: &Context,
    cluster: &str,
) -> Result<Option<ObjectId>, StoreError> {
    let Some(mut service) = change.get_raw::<Service>(cluster) else { return Ok(None) };
    let before = service.restart.replace(object_id(context.now_ms));
    change.put(&service)?;
    Ok(before)
}

/// Starts a deploy whose changes are in the store already, and publishes them to the nodes.
pub(super) fn begin(
    change: &mut Change<'_>,
    context: &Context,
    caller: &Caller,
    app: &AppName,
    mut work: DeployWork,
) -> Result<StartedDeploy, DeployRejection> {
    suspension::check(change, &caller.org)?;
    let commands = std::mem::take(&mut work.commands);
    let to = |(name, service): (&ServiceName, &ServiceChange)| Some((name.clone(), service.to.clone()?));
    let revisions: BTreeMap<ServiceName, RevisionId> = work.services.iter().filter_map(to).collect();
    let deploy = start(change, context, caller, app, work)?;
    let deploy = start_commands(change, context, caller, deploy, commands)?;
    let unchanged = revisions.keys().filter(|name| deploy.leaves_alone(name)).cloned().collect();
    records::publish(change, context, &caller.org, app)?;
    let domains = host_names::wanted_domains(change, &context.zone, &caller.org, app).into_values().collect();
    let version = change.revision();
    Ok(StartedDeploy {
        deploy: deploy.id,
        revisions,
        unchanged,
        replaces: None,
        version,
        domains,
        waits_for: deploy.waits_for,
        starts_first: deploy.starts_first,
        changes: Vec::new(),
        warnings: Vec::new(),
    })
}

/// What a deploy changes.
#[derive(Debug, Default)]
pub(super) struct DeployWork {
    /// The revision change of each service.
    pub(super) services: BTreeMap<ServiceName, ServiceChange>,
    /// Whether the app is removed.
    pub(super) delete: bool,
    /// Whether it only prepares the next deploy.
    pub(super) is_intermediate: bool,
    /// The previous scale of each service whose scale changes.
    pub(super) scale_before: BTreeMap<ServiceName, BTreeMap<RegionName, u32>>,
    /// The new hosts; `None` keeps the current ones.
    pub(super) hosts: Option<Vec<HostSpec>>,
    /// With `hosts`: those that replace them once the app's releases are promoted.
    pub(super) hosts_after_release: Option<Vec<HostSpec>>,
    /// The previous restart of each service that is restarted.
    pub(super) restart_before: BTreeMap<ServiceName, Option<ObjectId>>,
    /// The new revisions whose release commands come first.
    pub(super) commands: BTreeMap<ServiceName, RevisionId>,
    /// The services that each of these waits for.
    pub(super) needs: BTreeMap<ServiceName, BTreeSet<ServiceName>>,
    /// The services whose instances an undone deploy has begun to replace.
    pub(super) repairs: BTreeSet<ServiceName>,
    /// The new history; `None` keeps the current one.
    pub(super) history: Option<Vec<ObjectId>>,
    /// Set if earlier revisions are deployed.
    pub(super) rollback: Option<Rollback>,
    /// The release that takes over.
    pub(super) promotes: Option<Release>,
    /// Set if it is a new preview that gets another app's data.
    pub(super) seeding: Option<Seeding>,
}

/// Stores a deploy and makes it the app's running one.
#[tracing::instrument(name = "deploy", skip_all, fields(org = %caller.org, %app))]
pub(super) fn start(
    change: &mut Change<'_>,
    context: &Context,
    caller: &Caller,
    app: &AppName,
    work: DeployWork,
) -> Result<Deploy, StoreError> {
    let DeployWork {
        services,
        delete,
        is_intermediate,
        scale_before,
        hosts,
        hosts_after_release,
        restart_before,
        commands: _,
        needs,
        repairs,
        history,
        rollback,
        promotes,
        seeding,
    } = work;
    let org = &caller.org;
    let id = object_id(context.now_ms);
    let mut stored = change.get::<App>(AppKey(org, app)).unwrap_or_else(|| App {
        id: object_id(context.now_ms),
        org: org.clone(),
        app: app.clone(),
        created_ms: context.now_ms,
        deploy: id.clone(),
        past: Vec::new(),
        history: Some(Vec::new()),
        hosts: Vec::new(),
        hosts_after_release: None,
        undone_rules: Vec::new(),
        cookie_key: String::new(),
        expires_ms: None,
        data: seeding.as_ref().map(|seeding| PreviewData { from: seeding.from.clone(), is_ready: false }),
    });
    if stored.deploy != id {
        stored.past.push(std::mem::replace(&mut stored.deploy, id.clone()));
    }
    while stored.past.len() > DEPLOYS_KEPT {
        let oldest = stored.past.remove(0);
        change.remove::<Deploy>(DeployKey(org, &oldest));
    }
    if hosts.is_some() {
        stored.hosts_after_release = hosts_after_release;
    }
    let hosts_before =
        hosts.filter(|hosts| *hosts != stored.hosts).map(|hosts| std::mem::replace(&mut stored.hosts, hosts));
    let history_before = history.and_then(|history| stored.history.replace(history));
    change.put(&stored)?;
    tracing::info!(%app, deploy = %id, by = caller.name, delete, services = services.len(), "deploy accepted");
    let deploy = Deploy {
        id,
        org: org.clone(),
        app: app.clone(),
        state: DeployState::Running,
        delete,
        is_intermediate,
        services,
        started_ms: context.now_ms,
        state_ms: context.now_ms,
        version: 0,
        region_versions: BTreeMap::new(),
        cause: None,
        warnings: Vec::new(),
        output: Vec::new(),
        by: caller.name.clone(),
        source: None,
        scale_before,
        hosts_before,
        restart_before,
        waits_for: BTreeMap::new(),
        starts_first: needs.values().flatten().cloned().collect(),
        needs,
        repairs,
        history_before,
        rollback,
        promotes,
        seeding,
    };
    change.put(&deploy)?;
    previous_secrets::inherit(change, &deploy)?;
    recovery::map_regions(change, &deploy)?;
    Ok(deploy)
}
