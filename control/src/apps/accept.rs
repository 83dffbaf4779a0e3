//! Accepts a deploy, or the removal of an app.

use super::domains::{self, Certificate, DomainAuthorization, DomainRefusal};
use super::effect::{Effect, effect, standing, starts_release};
use super::fault::Fault;
use super::jobs;
use super::pending::{free, replacing_instances, unfinished};
use super::previous_secrets::PreviousSecrets;
use super::records::undone_rules;
use super::rejection::DeployRejection;
use super::start::{DeployWork, StartedDeploy, begin, restart, start};
use super::start_order::Unavailable;
use super::undo::make_way;
use super::validate::all_faults;
use super::{Context, generated_secrets, guards, history, records, release, routes, start_order};
use crate::apps::quotas;
use crate::apps::removal_guard::must_confirm;
use crate::state::caller::Caller;
use crate::state::store::keys::{AppKey, RevisionKey};
use crate::state::store::objects::{
    App, Cause, Checkpoint, Deploy, DeployState, Domain, Release, Revision, Seeding, Service, ServiceChange,
    TokenRole,
};
use crate::state::store::{Change, StoreError};
use atoll_api_types::deploys::FailureCode;
use atoll_model::app::CompiledApp;
use atoll_model::{AppName, ClusterName, HostSpec, ObjectId, OrgName, RevisionId, ServiceName, ServiceSpec};
use std::collections::{BTreeMap, BTreeSet};

const GUARDS_STAY: &str = "the rules, filters or client certificates that this deploy removes stay in force until its \
    release is promoted; if they fail requests, run `atoll release promote` now";

/// The caller's choices for one deploy.
#[derive(Debug, Default)]
pub(crate) struct AcceptOptions {
    /// The number of services whose removal the caller has confirmed.
    pub confirmed_removals: Option<usize>,
    pub seeding: Option<Seeding>,
    /// The services whose release commands run also if they are unchanged.
    pub forced_commands: BTreeSet<ServiceName>,
    /// The services that get new instances if they run with a previous value of a secret.
    pub secret_restarts: BTreeSet<ServiceName>,
    /// Whether it only prepares the next deploy.
    pub is_intermediate: bool,
}

/// Accepts a deploy. The reconciler places its instances later.
pub(crate) fn accept(
    change: &mut Change<'_>,
    context: &Context,
    caller: &Caller,
    app: &CompiledApp,
    options: AcceptOptions,
) -> Result<StartedDeploy, DeployRejection> {
    let (
        org,
        AcceptOptions { confirmed_removals, seeding, forced_commands, secret_restarts, is_intermediate },
    ) = (&caller.org, options);
    check(change, context, org, app, confirmed_removals)?;
    generated_secrets::generate(change, context, caller, app)?;
    history::migrate(change, org, &app.app)?;
    let undone = undone_deploy(change, org, &app.app);
    let replaces = make_way(change, context, org, &app.app)?;
    let before = history::current(change, org, &app.app, context.now_ms);
    let services = change.list::<Service>(&format!("{org}/{}/", app.app));
    let is_superseded = |name| released_spec(change, org, app, name).as_ref() != app.services.get(name);
    let superseded = services.iter().filter(|service| is_superseded(&service.cluster.service));
    let releases = superseded.filter_map(|service| service.release.as_ref());
    let proven = history::before_releases(change, (org, &app.app), releases, context.now_ms);
    let mut changes = BTreeMap::new();
    for stored in &services {
        // Services that the deploy leaves out are removed only after the rest has settled: see `promote`.
        let gone = ServiceChange { from: stored.target.clone(), to: None };
        changes.insert(stored.cluster.service.clone(), gone);
    }
    let effects: Vec<_> = app.services.iter().map(|service| effect_on(change, org, app, service)).collect();
    let previous_secrets = PreviousSecrets::read(change, org);
    let unavailable = unavailable_services(change, org, app);
    let (mut restart_before, mut commands, mut warnings) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
    for ((name, spec), (effect, same)) in app.services.iter().zip(effects) {
        let service = changes.entry(name.clone()).or_insert(ServiceChange { from: None, to: None });
        let under_way = released_spec(change, org, app, name);
        service.to = match under_way {
            // The release goes on by itself.
            Some(known) if known == *spec => service.from.clone(),
            _ => {
                forget_release(change, context, org, app, name)?;
                match same {
                    true => service.from.clone(),
                    false => {
                        let replaces = effect == Effect::Replace;
                        Some(new_revision(change, context, caller, &app.app, (name, spec), replaces)?)
                    }
                }
            }
        };
        let is_new = service.to != service.from && matches!(effect, Effect::Create | Effect::Replace);
        let cluster = ClusterName { org: org.clone(), app: app.app.clone(), service: name.clone() };
        let previous = service.from.as_ref().and_then(|id| change.get::<Revision>(RevisionKey(&cluster, id)));
        let has_new_command = service.to != service.from
            && previous.is_some_and(|previous| previous.spec.release_command != spec.release_command);
        if !spec.release_command.is_empty() {
            // COMPAT(3a0bc0ae): before `manifest = 2`, a changed command waits for the next new instances.
            if is_new || (has_new_command && spec.network_identity) || forced_commands.contains(name) {
                commands.extend(service.to.clone().map(|revision| (name.clone(), revision)));
            } else if has_new_command {
                warnings.push(format!(
                    "the new release command of `{name}` does not run until a deploy gives it new instances; \
                     `manifest = 2` runs it at once"
                ));
            }
        }
        let needs_secrets = secret_restarts.contains(name) && previous_secrets.is_behind_any(&cluster);
        if needs_secrets || matches!(effect, Effect::Restart(_)) {
            restart_before.insert(name.clone(), restart(change, context, &cluster.to_string())?);
        }
    }
    let is_changed = changes.values().any(|service| service.from != service.to);
    let before = before.filter(|before| is_changed || before.hosts != app.hosts);
    let before = before.map(|before| return_to(change, before, proven)).transpose()?;
    let before = before.filter(|_| !history::is_intermediate(change, org, &app.app));
    let (hosts, hosts_after_release) = staged_hosts(change, org, app)?;
    warnings.extend(hosts_after_release.is_some().then(|| GUARDS_STAY.to_owned()));
    let with_command = commands.keys().cloned().collect();
    let needs = start_order::needs(org, app, &with_command, &unavailable);
    if let Some(fault) = start_order::deadlock(&needs, &with_command) {
        return Err(DeployRejection::Invalid(vec![fault]));
    }
    let is_released = |name: &&ServiceName| {
        let is_replaced = changes.get(*name).is_some_and(|one| one.from.is_some() && one.from != one.to);
        is_replaced && app.services.get(*name).is_some_and(|spec| spec.release.is_side_by_side())
    };
    warnings.extend(BTreeSet::from_iter(needs.values().flatten().filter(is_released)).into_iter().map(|name| {
        format!("release commands don't wait for the release of `{name}`, so their calls may reach its previous revision")
    }));
    let mut work = DeployWork {
        history: before.map(|before| history::push(change, &before)).transpose()?,
        needs,
        hosts: Some(hosts),
        hosts_after_release,
        services: changes,
        restart_before,
        commands,
        seeding,
        is_intermediate,
        ..DeployWork::default()
    };
    // An entry holds the command back, here until the data is there.
    for name in work.commands.keys().filter(|_| work.seeding.is_some()) {
        work.needs.entry(name.clone()).or_default();
    }
    inherit(change, context, undone, &mut work)?;
    let accepted = begin(change, context, caller, &app.app, work)?;
    add_domains(change, context, caller, app)?;
    Ok(StartedDeploy { replaces, warnings, version: change.revision(), ..accepted })
}

/// Chooses a deploy's checkpoint. If only the releases that it ends came with the app's hosts, those go with them, also
/// when the deploy fails.
fn return_to(
    change: &mut Change<'_>,
    now: Checkpoint,
    proven: Option<Checkpoint>,
) -> Result<Checkpoint, StoreError> {
    let Some(proven) = proven else { return Ok(now) };
    let stored = change.get::<App>(AppKey(&now.org, &now.app));
    if let Some(mut stored) = stored.filter(|_| proven.services == now.services) {
        let former = std::mem::replace(&mut stored.hosts, proven.hosts.clone());
        let mut instances = undone_rules::unwanted(change, &stored);
        instances.retain(|one| !undone_rules::runs_any(change, one, proven.revisions()));
        undone_rules::keep(change, &mut stored, (&former, instances), now.replaced_ms)?;
        change.put(&stored)?;
    }
    Ok(proven)
}

/// The hosts that a deploy applies, and those that must wait for its releases: the previous code keeps serving beside a
/// release, and alone if that ends in any other way than by its promotion.
fn staged_hosts(
    change: &Change<'_>,
    org: &OrgName,
    app: &CompiledApp,
) -> Result<(Vec<HostSpec>, Option<Vec<HostSpec>>), DeployRejection> {
    let services = change.list::<Service>(&format!("{org}/{}/", app.app));
    let stored = change.get::<App>(AppKey(org, &app.app));
    let before = stored.filter(|_| services.iter().any(|service| service.release.is_some()));
    let before = before.map(|stored| stored.hosts).unwrap_or_default();
    if let Some(service) = guards::missing_authorizer(app, &before) {
        return Err(DeployRejection::RemovesAuthorizer(service.clone()));
    }
    let hosts = guards::with_previous(app, &before);
    let later = (hosts != app.hosts).then(|| app.hosts.clone());
    Ok((hosts, later))
}

/// Finds the services that are new, that only get other `allow` rules, or that get a new volume.
fn unavailable_services(change: &Change<'_>, org: &OrgName, app: &CompiledApp) -> Unavailable {
    let mut unavailable = Unavailable::of_new(app);
    for (name, spec) in &app.services {
        let stored = change.get_raw::<Service>(&format!("{org}/{}/{name}", app.app));
        let Some(before) = stored.and_then(|service| standing(change, &service, None)) else { continue };
        if before.spec.allow == spec.allow || !before.spec.runs_like(spec) {
            unavailable.callees.remove(name);
        }
        if spec.volumes.iter().all(|new| before.spec.volumes.iter().any(|old| old.name == new.name)) {
            unavailable.owners.remove(name);
        }
    }
    unavailable
}

/// The deploy that a newer one is about to undo.
pub(super) fn undone_deploy(change: &Change<'_>, org: &OrgName, app: &AppName) -> Option<Deploy> {
    replacing_instances(change, org, &change.get::<App>(AppKey(org, app))?)
}

/// Gives a new deploy what the undone one leaves. Its restarts are still needed, since a secret may have changed, and the
/// instances that it has replaced must come back before the new deploy is done.
pub(super) fn inherit(
    change: &mut Change<'_>,
    context: &Context,
    undone: Option<Deploy>,
    work: &mut DeployWork,
) -> Result<(), StoreError> {
    let Some(undone) = undone else { return Ok(()) };
    for (name, service) in undone.services {
        let cluster = format!("{}/{}/{name}", undone.org, undone.app);
        let target = change.get_raw::<Service>(&cluster).and_then(|service| service.target);
        let is_restarted = undone.restart_before.contains_key(&name);
        let is_replaced = service.to.is_some() && service.to != service.from;
        if target.is_none() || !(is_restarted || is_replaced) {
            continue;
        }
        if is_restarted && !work.restart_before.contains_key(&name) {
            work.restart_before.insert(name.clone(), restart(change, context, &cluster)?);
        }
        work.repairs.extend(is_replaced.then(|| name.clone()));
        work.services.entry(name).or_insert_with(|| ServiceChange { from: target.clone(), to: target });
    }
    Ok(())
}

/// Adds the custom domains that the manifest names and that the app does not have yet. They wait for their proof,
/// unless an operator deploys.
pub(super) fn add_domains(
    change: &mut Change<'_>,
    context: &Context,
    caller: &Caller,
    app: &CompiledApp,
) -> Result<(), DeployRejection> {
    let right = if caller.role >= TokenRole::Operator {
        DomainAuthorization::Vouched
    } else {
        DomainAuthorization::None
    };
    let zone = format!(".{}", context.zone);
    let of_hosts = app.hosts.iter().enumerate().flat_map(|(i, host)| {
        let named = host.domains.iter().enumerate();
        named.map(move |(j, domain)| (format!("hosts[{i}].domains[{j}]"), routes::without_port(domain), None))
    });
    let of_listeners = app.services.iter().flat_map(|(name, spec)| {
        let named = spec.listeners.iter().flat_map(|listener| &listener.sni);
        named.map(move |domain| (format!("services.{name}.listeners"), domain.as_str(), Some(name)))
    });
    let named = of_hosts.chain(of_listeners);
    for (field, domain, service) in named.filter(|(_, domain, _)| !domain.ends_with(&zone)) {
        let known = change.get::<Domain>(&format!("{}/{domain}", caller.org));
        if known.is_some_and(|known| known.cluster.app == app.app) {
            continue;
        }
        let added = domains::add(
            change,
            context,
            caller,
            (domain, &app.app, service),
            Certificate::Managed(None),
            right,
        );
        added.map_err(|refusal| match refusal {
            DomainRefusal::Quota(over) => over.into(),
            DomainRefusal::Store(error) => DeployRejection::Store(error),
            other => DeployRejection::Invalid(vec![Fault { field, message: other.to_string() }]),
        })?;
    }
    Ok(())
}

/// Returns what happens to a service's instances, and whether its specification stays the same.
pub(super) fn effect_on(
    change: &Change<'_>,
    org: &OrgName,
    app: &CompiledApp,
    (name, spec): (&ServiceName, &ServiceSpec),
) -> (Effect, bool) {
    let stored = change.get_raw::<Service>(&format!("{org}/{}/{name}", app.app));
    let before = stored.and_then(|service| standing(change, &service, None)).map(|revision| revision.spec);
    (effect(change, org, app, (name, spec), before.as_ref()), before.as_ref() == Some(spec))
}

/// Accepts the removal of an app. The request names the app, so it needs no confirmation.
pub(crate) fn accept_delete(
    change: &mut Change<'_>,
    context: &Context,
    caller: &Caller,
    app: &AppName,
) -> Result<ObjectId, DeployRejection> {
    let org = &caller.org;
    let stored = change.get::<App>(AppKey(org, app)).ok_or_else(|| DeployRejection::NoApp(app.clone()))?;
    super::sources::forget(change, org, app);
    // The removal ends a running deploy: what that one placed is removed with the rest.
    if let Some(mut running) = unfinished(change, org, &stored.deploy) {
        if running.delete {
            return Ok(running.id);
        }
        jobs::cancel(change, &running)?;
        running.state = DeployState::Failed;
        running.state_ms = context.now_ms;
        running.cause = Some(Cause {
            code: FailureCode::Cancelled,
            message: "the app was deleted".to_owned(),
            ..Cause::default()
        });
        change.put(&running)?;
    }
    let mut changes = BTreeMap::new();
    for mut service in change.list::<Service>(&format!("{org}/{app}/")) {
        let from = service.target.take();
        service.current = None;
        (service.kept, service.release) = (Vec::new(), None);
        service.pages.clear();
        change.put(&service)?;
        changes.insert(service.cluster.service.clone(), ServiceChange { from, to: None });
    }
    let work =
        DeployWork { services: changes, delete: true, history: Some(Vec::new()), ..DeployWork::default() };
    let deploy = start(change, context, caller, app, work)?;
    records::publish(change, context, org, app)?;
    Ok(deploy.id)
}

fn check(
    change: &Change<'_>,
    context: &Context,
    org: &OrgName,
    app: &CompiledApp,
    confirmed: Option<usize>,
) -> Result<(), DeployRejection> {
    let faults = all_faults(change, context, org, app);
    if !faults.is_empty() {
        return Err(DeployRejection::Invalid(faults));
    }
    quotas::check_deploy(change, (org, &app.app), &app.services, Some(&app.hosts))?;
    if change.get::<App>(AppKey(org, &app.app)).is_none() {
        return free(change, org, &app.app);
    }
    let services = change.list::<Service>(&format!("{org}/{}/", app.app));
    let removed = services.iter().filter(|s| !app.services.contains_key(&s.cluster.service)).count();
    if must_confirm(removed, services.len(), confirmed == Some(removed)) {
        return Err(DeployRejection::MassRemoval { removed, total: services.len() });
    }
    Ok(())
}

/// What a service's release is about.
fn released_spec(
    change: &Change<'_>,
    org: &OrgName,
    app: &CompiledApp,
    name: &ServiceName,
) -> Option<ServiceSpec> {
    let service = change.get_raw::<Service>(&format!("{org}/{}/{name}", app.app))?;
    let revision =
        change.get::<Revision>(RevisionKey(&service.cluster, &service.release.as_ref()?.revision))?;
    Some(revision.spec)
}

/// Ends a release without a verdict, because the service is deployed anew.
fn forget_release(
    change: &mut Change<'_>,
    context: &Context,
    org: &OrgName,
    app: &CompiledApp,
    name: &ServiceName,
) -> Result<(), StoreError> {
    let service = change.get_raw::<Service>(&format!("{org}/{}/{name}", app.app));
    match service.filter(|service| service.release.is_some()) {
        Some(mut service) => {
            release::give_up(change, &mut service, context.now_ms, "a newer deploy has taken its place")?;
            change.put(&service)
        }
        None => Ok(()),
    }
}

fn new_revision(
    change: &mut Change<'_>,
    context: &Context,
    caller: &Caller,
    app: &AppName,
    (name, spec): (&ServiceName, &ServiceSpec),
    replaces: bool,
) -> Result<RevisionId, StoreError> {
    let cluster = ClusterName { org: caller.org.clone(), app: app.clone(), service: name.clone() };
    let revisions = change.list::<Revision>(&format!("{cluster}/"));
    let revision = Revision {
        id: RevisionId::from_parts(context.now_ms, rand::random()),
        cluster: cluster.clone(),
        number: revisions.iter().map(|revision| revision.number).max().unwrap_or(0) + 1,
        spec: spec.clone(),
        created_ms: context.now_ms,
        failed: false,
        reverted: false,
        public_ports: None,
        by: caller.name.clone(),
    };
    let stored = change.get::<Service>(&cluster);
    let mut service = stored.unwrap_or_else(|| super::new_service(cluster, context.now_ms));
    if replaces && starts_release(&service, spec) {
        // The previous revision stays the target until the new one takes over.
        service.release = Some(Release {
            revision: revision.id.clone(),
            started_ms: context.now_ms,
            step: None,
            step_ms: context.now_ms,
            paused: false,
            grows: false,
            note: String::new(),
        });
    } else {
        if replaces {
            super::revision_shares::keep_pages(&mut service, &spec.release);
        }
        service.target = Some(revision.id.clone());
    }
    change.put(&revision)?;
    change.put(&service)?;
    Ok(revision.id)
}
