//! Finds what a rollback can't bring back: code that was never uploaded, values of secrets, and migrated data.

use super::RollbackPlan;
use crate::apps::effect::DeployRequest;
use crate::apps::host_names::{detours, is_manifest_2, protections};
use crate::apps::public_ports::{self, Side};
use crate::apps::records::target_of;
use crate::apps::rejection::DeployRejection;
use crate::apps::variables;
use crate::apps::{exposures, guards, interruptions, rule_warnings};
use crate::state::store::Change;
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{App, Revision, Secret, Service};
use atoll_model::app::CompiledApp;
use atoll_model::variable::variable_of_secret;
use atoll_model::{ClusterName, OrgName, Protocol, ReleaseSpec, SecretName, ServiceSpec};
use std::collections::BTreeSet;

/// Refuses a rollback that would start other code than it names. Returns warnings about the rest.
pub(super) fn check(
    change: &Change<'_>,
    org: &OrgName,
    plan: &RollbackPlan,
) -> Result<Vec<String>, DeployRejection> {
    let mut warnings = Vec::new();
    let mut replaced_ms = plan.checkpoint.as_ref().map(|(checkpoint, _)| checkpoint.replaced_ms);
    for (name, revision) in &plan.revisions {
        let mut newer = change.list::<Revision>(&format!("{}/", revision.cluster));
        newer.retain(|other| other.number > revision.number);
        newer.sort_by_key(|other| other.number);
        replaced_ms = replaced_ms.or_else(|| newer.first().map(|next| next.created_ms));
        let starts_instances = plan.changes.iter().any(|planned| {
            planned.object == "service" && planned.name == name.as_str() && planned.action != "update"
        });
        if starts_instances && runs_in_folder(&revision.spec) {
            warnings.push(folder_warning(revision, &newer)?);
        }
        warnings.extend(changed_variables(change, revision));
        warnings.extend(changed_allow_rules(change, revision));
        warnings.extend(kept_migration(revision, &newer));
    }
    warnings.extend(newer_secrets(change, org, plan, replaced_ms));
    warnings.extend(closed_ports(change, org, &plan.app));
    let only = plan.revisions.keys().next().filter(|_| plan.checkpoint.is_none());
    warnings.extend(crate::apps::volume_warnings::of_deploy(change, org, &plan.app, only));
    // A rollback starts no release, whatever the revisions' strategy.
    let mut rolling = plan.app.clone();
    rolling.services.values_mut().for_each(|spec| spec.release = ReleaseSpec::default());
    warnings.extend(rule_warnings::of_deploy(change, org, &rolling, only));
    warnings.extend(match only.and_then(|name| plan.revisions.get(name)) {
        Some(revision) => check_alone(change, org, &plan.app, revision)?,
        None if is_manifest_2(&rolling.services) => exposures::of_rollback(change, org, &rolling),
        None => {
            let mut found = exposures::of_deploy(change, org, DeployRequest::whole(&rolling));
            found.extend(interruptions::kept_predecessor(change, org, &plan.app, None));
            found
        }
    });
    let app = &plan.app.app;
    let stored = change.get::<App>(AppKey(org, app));
    let alone = stored.as_ref().zip(only.and_then(|name| plan.revisions.get(name)));
    warnings
        .extend(alone.and_then(|(stored, revision)| rule_warnings::of_revision(change, stored, revision)));
    let has_hosts = stored.is_some_and(|stored| !stored.hosts.is_empty());
    if plan.checkpoint.is_none() && has_hosts {
        warnings.push(format!("routes, cache rules and protections stay as they are; `atoll rollback {app}` restores the whole app"));
    }
    Ok(warnings)
}

fn changed_variables(change: &Change<'_>, revision: &Revision) -> Option<String> {
    let ClusterName { org, app, service: name } = &revision.cluster;
    let present = variables::names_for(&variables::of_app(change, org, app), name, &revision.spec);
    let changed = &BTreeSet::from_iter(&revision.spec.app_variables) ^ &BTreeSet::from_iter(&present);
    (!changed.is_empty()).then(|| {
        format!(
            "{name} runs without the changes of `atoll env` to {} until the next deploy",
            Vec::from_iter(changed.into_iter().map(variable_of_secret)).join(", ")
        )
    })
}

fn changed_allow_rules(change: &Change<'_>, revision: &Revision) -> Option<String> {
    let (name, present) = (&revision.cluster.service, replaced_by(change, revision)?.spec.allow);
    // The loss of all rules gets the same warning as in a deploy.
    (!present.is_empty() && !revision.spec.allow.is_empty() && present != revision.spec.allow)
        .then(|| format!("{name} gets the `[[allow]]` rules of revision {} back", revision.number))
}

fn kept_migration(revision: &Revision, newer: &[Revision]) -> Option<String> {
    let has_migrated = |other: &Revision| {
        !other.reverted && !other.spec.release_command.is_empty() && !other.spec.runs_like(&revision.spec)
    };
    newer.iter().any(has_migrated).then(|| {
        format!(
            "what the release command of {} has done since revision {} is not undone",
            revision.cluster.service, revision.number
        )
    })
}

/// `replaced_ms` is when the restored version was replaced.
fn newer_secrets(
    change: &Change<'_>,
    org: &OrgName,
    plan: &RollbackPlan,
    replaced_ms: Option<u64>,
) -> Vec<String> {
    let newer = |name: &SecretName| {
        let secret = Secret::of_app(org, &plan.app.app, name, |tail| change.get_raw(tail));
        // The deploy of a Compose file sets its secrets just before it replaces the revision.
        let uses = |revision: &&Revision| revision.spec.secret_references().any(|(_, used)| used == name);
        let created_ms = plan.revisions.values().filter(uses).map(|revision| revision.created_ms).max();
        secret.filter(|secret| created_ms.or(replaced_ms).is_some_and(|since_ms| secret.set_ms > since_ms))
    };
    let warning = |Secret { name, app, .. }| {
        let scope = app.map(|app| format!(" --app {app}")).unwrap_or_default();
        format!(
            "the secret `{name}` was set since, and keeps its new value: `atoll secrets set {name}{scope}` changes it"
        )
    };
    secrets_of(plan).into_iter().filter_map(newer).map(warning).collect()
}

/// The revision that a rollback to `revision` replaces.
fn replaced_by(change: &Change<'_>, revision: &Revision) -> Option<Revision> {
    target_of(change, &change.get::<Service>(&revision.cluster)?)
}

/// Refuses to put a revision that was never public behind the routes, which a rollback of it alone leaves. Such a
/// rollback must not move the app's address either, or make the service public.
///
/// COMPAT(3a0bc0ae): `manifest = 1` only gets warnings.
fn check_alone(
    change: &Change<'_>,
    org: &OrgName,
    app: &CompiledApp,
    revision: &Revision,
) -> Result<Vec<String>, DeployRejection> {
    let target = replaced_by(change, revision);
    let is_replaced = target.as_ref().is_none_or(|target| !target.spec.runs_like(&revision.spec));
    let port = public_ports::never_public(change, revision, (&revision.spec, &app.hosts));
    let exposure = port.filter(|_| is_replaced).map(|port| {
        format!(
            "a route leads visitors to {port}, which was private while revision {} ran. Remove the route first, or roll \
             the whole app back with `atoll rollback {}`",
            revision.number, app.app
        )
    });
    let name = &revision.cluster.service;
    let detour = detours::of_rollback(change, org, app, name);
    // An app's only service has nobody to take the address from, or to give it to.
    let (notice, detour) = if app.services.len() == 1 { (detour, None) } else { (None, detour) };
    // The hosts that restricted it may have gone with its name, and only a rollback of the app restores them.
    let opens = is_manifest_2(&app.services)
        && revision.spec.public
        && target.is_none_or(|target| !target.spec.public);
    let opening = opens
        .then(|| format!("that revision makes `{name}` public, without the `[[host]]` that it had then"));
    let advise = |what| {
        format!(
            "{what}. Roll the whole app back with `atoll rollback {}`, or deploy that version's manifest",
            app.app
        )
    };
    let refusal = exposure
        .or_else(|| {
            detour
                .or(opening)
                .or_else(|| unguarded(change, app, revision).filter(|_| is_replaced))
                .map(advise)
        })
        .or_else(|| interruptions::kept_predecessor(change, org, app, Some(name)));
    let Some(why) = refusal else { return Ok(Vec::from_iter(notice)) };
    if is_manifest_2(&app.services) { Err(DeployRejection::NotRestorable(why)) } else { Ok(vec![why]) }
}

/// Describes code that visitors would reach without the guards behind which it ran last. For `manifest = 1`,
/// [`rule_warnings::of_revision`] warns of it.
fn unguarded(change: &Change<'_>, app: &CompiledApp, revision: &Revision) -> Option<String> {
    let Revision { cluster: ClusterName { org, service: name, .. }, spec, number, .. } = revision;
    // Visitors reach a private service through its callers.
    let is_visited = spec.protocols().any(Protocol::is_http)
        && app
            .services
            .iter()
            .any(|(name, spec)| !Side { spec, hosts: &app.hosts }.reachable_ports(name).is_empty());
    let stored =
        change.get::<App>(AppKey(org, &app.app)).filter(|_| is_visited && is_manifest_2(&app.services))?;
    let former = rule_warnings::former_hosts(change, &stored, revision);
    guards::lacks_any(&app.hosts, former.last()?)
        .then(|| format!("revision {number} of `{name}` came with protections that the app no longer has"))
}

/// Refuses a rollback that moves a service away from its protections, in words for somebody who has named no manifest.
pub(super) fn check_renamings(
    change: &Change<'_>,
    zone: &str,
    org: &OrgName,
    app: &CompiledApp,
) -> Result<(), DeployRejection> {
    let renamings = protections::left_behind(change, zone, org, app);
    renamings.first().filter(|_| is_manifest_2(&app.services)).map_or(Ok(()), |renaming| {
        let advice = renaming.advice();
        Err(DeployRejection::NotRestorable(format!(
            "deploy the earlier version's manifest instead, because {advice}"
        )))
    })
}

/// Explains the rejection of a rollback that leaves the app's hosts as they are, if those no longer fit its services.
pub(super) fn explain(plan: &RollbackPlan, rejection: DeployRejection) -> DeployRejection {
    let is_alone = plan.checkpoint.is_none() && is_manifest_2(&plan.app.services);
    let DeployRejection::Invalid(faults) = &rejection else { return rejection };
    match faults.iter().find(|fault| is_alone && fault.field.starts_with("hosts")) {
        Some(fault) => DeployRejection::NotRestorable(format!(
            "the app's `[[host]]` does not fit that revision ({}). Roll the whole app back with `atoll rollback {}`",
            fault.message, plan.app.app
        )),
        None => rejection,
    }
}

/// Names the ports of the edges that are open now, and not after the rollback to `app`.
fn closed_ports(change: &Change<'_>, org: &OrgName, app: &CompiledApp) -> BTreeSet<String> {
    let services = change.list::<Service>(&format!("{org}/{}/", app.app));
    let open =
        services.iter().filter_map(|service| target_of(change, service)).flat_map(|it| it.spec.listeners);
    let restored = Vec::from_iter(app.services.values().flat_map(|spec| &spec.listeners));
    open.filter(|one| restored.iter().all(|other| (other.port, other.udp) != (one.port, one.udp)))
        .map(|one| format!("{} port {} of the edges closes", if one.udp { "UDP" } else { "TCP" }, one.port))
        .collect()
}

fn runs_in_folder(spec: &ServiceSpec) -> bool {
    spec.bundle.is_none() && spec.image.is_none() && !spec.is_external()
}

/// The newest revision with the same command shows what its files hold now.
fn folder_warning(revision: &Revision, newer: &[Revision]) -> Result<String, DeployRejection> {
    let (name, ServiceSpec { working_dir, run, program, .. }) = (&revision.cluster.service, &revision.spec);
    let is_same_command =
        |other: &&Revision| other.spec.working_dir == *working_dir && other.spec.run == *run;
    match newer.iter().rev().find(is_same_command) {
        Some(last) if last.spec.program != *program => Err(DeployRejection::NotRestorable(format!(
            "revision {} of `{name}` has no `files`, and its program in {working_dir} has changed since: check out the \
             earlier code and deploy it. With `files` in the manifest, Atoll keeps the code of each revision",
            revision.number
        ))),
        _ => Ok(format!("{name} has no `files`: it starts with what is in {working_dir} now")),
    }
}

fn secrets_of(plan: &RollbackPlan) -> BTreeSet<&SecretName> {
    let of_services = plan.revisions.values().flat_map(|Revision { spec, .. }| spec.secret_references());
    let hosts = plan.checkpoint.iter().flat_map(|(checkpoint, _)| &checkpoint.hosts);
    let of_edges = hosts.flat_map(|host| host.protection.secrets()).map(|(name, _)| name);
    of_services.map(|(_, name)| name).chain(of_edges).collect()
}
