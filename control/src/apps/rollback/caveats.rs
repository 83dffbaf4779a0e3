//! Finds what a rollback can't bring back: code that was never uploaded, values of secrets, and migrated data.

use super::RollbackPlan;
use crate::apps::host_names::{detours, is_manifest_2};
use crate::apps::records::target_of;
use crate::apps::rejection::DeployRejection;
use crate::apps::variables;
use crate::apps::{exposures, public_ports, rule_warnings};
use crate::state::store::Change;
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{App, Revision, Secret, Service};
use atoll_model::app::CompiledApp;
use atoll_model::variable::variable_of_secret;
use atoll_model::{OrgName, ReleaseSpec, SecretName, ServiceSpec};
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
        let present =
            variables::names_for(&variables::of_app(change, org, &plan.app.app), name, &revision.spec);
        let earlier = BTreeSet::from_iter(&revision.spec.app_variables);
        let changed = &earlier ^ &BTreeSet::from_iter(&present);
        if !changed.is_empty() {
            warnings.push(format!(
                "{name} runs without the changes of `atoll env` to {} until the next deploy",
                Vec::from_iter(changed.into_iter().map(variable_of_secret)).join(", ")
            ));
        }
        let has_migrated = |other: &Revision| {
            !other.reverted && !other.spec.release_command.is_empty() && !other.spec.runs_like(&revision.spec)
        };
        if newer.iter().any(has_migrated) {
            warnings.push(format!(
                "what the release command of {name} has done since revision {} is not undone",
                revision.number
            ));
        }
    }
    let newer = |name: &SecretName| {
        let secret = Secret::of_app(org, &plan.app.app, name, |tail| change.get_raw(tail));
        // The deploy of a Compose file sets its secrets just before it replaces the revision.
        let uses = |revision: &&Revision| revision.spec.secret_references().any(|(_, used)| used == name);
        let created_ms = plan.revisions.values().filter(uses).map(|revision| revision.created_ms).max();
        secret.filter(|secret| created_ms.or(replaced_ms).is_some_and(|since_ms| secret.set_ms > since_ms))
    };
    for Secret { name, app, .. } in secrets_of(plan).into_iter().filter_map(newer) {
        let scope = app.map(|app| format!(" --app {app}")).unwrap_or_default();
        warnings.push(format!("the secret `{name}` was set since, and keeps its new value: `atoll secrets set {name}{scope}` changes it"));
    }
    let only = plan.revisions.keys().next().filter(|_| plan.checkpoint.is_none());
    warnings.extend(crate::apps::volume_warnings::of_deploy(change, org, &plan.app, only));
    // A rollback starts no release, whatever the revisions' strategy.
    let mut rolling = plan.app.clone();
    rolling.services.values_mut().for_each(|spec| spec.release = ReleaseSpec::default());
    warnings.extend(rule_warnings::of_deploy(change, org, &rolling, only));
    warnings.extend(check_exposure(change, &rolling, org, only.and_then(|name| plan.revisions.get(name)))?);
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

/// Refuses to put a revision that was never public behind the routes, which a rollback of it `alone` leaves. Such a
/// rollback must not give the app's address away either.
///
/// COMPAT(3a0bc0ae): `manifest = 1` only gets warnings.
fn check_exposure(
    change: &Change<'_>,
    app: &CompiledApp,
    org: &OrgName,
    alone: Option<&Revision>,
) -> Result<Vec<String>, DeployRejection> {
    let Some(revision) = alone else {
        return Ok(match is_manifest_2(&app.services) {
            true => exposures::of_rollback(change, org, app),
            false => exposures::of_deploy(change, org, app, None),
        });
    };
    let target = change.get::<Service>(&revision.cluster).and_then(|service| target_of(change, &service));
    let is_replaced = target.is_none_or(|target| !target.spec.runs_like(&revision.spec));
    let port = public_ports::never_public(change, revision, (&revision.spec, &app.hosts));
    let exposure = port.filter(|_| is_replaced).map(|port| {
        format!(
            "a route leads visitors to {port}, which was private while revision {} ran. Remove the route first, or roll \
             the whole app back with `atoll rollback {}`",
            revision.number, app.app
        )
    });
    let why = match (exposure, detours::of_rollback(change, org, app, &revision.cluster.service)) {
        (Some(why), _) | (None, Err(why)) => why,
        (None, Ok(notice)) => return Ok(Vec::from_iter(notice)),
    };
    if is_manifest_2(&app.services) { Err(DeployRejection::NotRestorable(why)) } else { Ok(vec![why]) }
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
