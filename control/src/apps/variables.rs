//! The variables of an app, which outlast its deploys. Each is one of the app's secrets, and every deploy writes their
//! names into its revisions (decision 120).

use super::databases::is_stock_database;
use super::redeploy::at_rest;
use super::secrets::{self, SecretRefusal};
use super::{AcceptOptions, Caller, Context, DeployRejection, StartedDeploy, accept, records};
use crate::state::store::Change;
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{App, Revision, Secret};
use atoll_model::app::CompiledApp;
use atoll_model::variable::variable_of_secret;
use atoll_model::{AppName, OrgName, SecretName, ServiceName, ServiceSpec};
use std::collections::{BTreeMap, BTreeSet};

/// The variables to set and to unset in one change, by the names of their secrets.
#[derive(Default)]
pub(crate) struct VariableEdit {
    pub set: BTreeMap<SecretName, Vec<u8>>,
    pub unset: BTreeSet<SecretName>,
    /// The services that get those of `set`. `None` keeps each variable's earlier choice.
    pub services: Option<BTreeSet<ServiceName>>,
}

pub(crate) fn of_app(change: &Change<'_>, org: &OrgName, app: &AppName) -> Vec<Secret> {
    let mut secrets = change.list::<Secret>(&format!("{org}/{app}/"));
    secrets.retain(|secret| secret.variable_for.is_some());
    secrets
}

/// The secrets of the variables that a service gets. A database gets only those that name it: it needs none of the app's
/// keys, and a restart would interrupt it.
pub(super) fn names_for(variables: &[Secret], service: &ServiceName, spec: &ServiceSpec) -> Vec<SecretName> {
    let applies = |services: &BTreeSet<ServiceName>| {
        let is_chosen =
            if services.is_empty() { !is_stock_database(spec) } else { services.contains(service) };
        is_chosen && spec.site.is_none() && !spec.is_external()
    };
    let chosen = variables.iter().filter(|secret| secret.variable_for.as_ref().is_some_and(applies));
    chosen.map(|secret| secret.name.clone()).collect()
}

/// Gives each service its variables. Returns warnings.
pub(crate) fn apply(change: &Change<'_>, org: &OrgName, app: &mut CompiledApp) -> Vec<String> {
    let (variables, mut warnings) = (of_app(change, org, &app.app), Vec::new());
    for (service, spec) in &mut app.services {
        spec.app_variables = names_for(&variables, service, spec);
        let own = spec.env.keys().chain(spec.templates.keys()).chain(spec.secrets.keys());
        let overridden = Vec::from_iter(own.map(String::as_str).filter(|name| spec.has_app_variable(name)));
        if !overridden.is_empty() {
            warnings.push(format!(
                "`{service}` gets the app's variables in place of its manifest's {}; `atoll env unset` returns to those",
                overridden.join(", ")
            ));
        }
    }
    let is_used = |name: &&SecretName| app.services.values().any(|spec| spec.app_variables.contains(name));
    let unused = variables.iter().map(|secret| &secret.name).filter(|name| !is_used(name));
    let unused = Vec::from_iter(unused.map(variable_of_secret));
    if !unused.is_empty() {
        warnings.push(format!(
            "no service gets {}: name one with `atoll env set --service`, or use `build.args` for a static site",
            unused.join(", ")
        ));
    }
    warnings
}

/// Stores the edit. Running instances stay as they are.
pub(crate) fn edit(
    change: &mut Change<'_>,
    context: &Context,
    caller: &Caller,
    app: &AppName,
    edit: &VariableEdit,
) -> Result<(), SecretRefusal> {
    for secret in secrets::set(change, context, caller, Some(app), &edit.set, false)?.secrets {
        let services = edit.services.clone().or_else(|| secret.variable_for.clone());
        change.put(&Secret { variable_for: Some(services.unwrap_or_default()), ..secret })?;
    }
    let revisions = change.list::<Revision>(&format!("{}/{app}/", caller.org));
    let references = revisions.iter().flat_map(|revision| revision.spec.secret_references());
    let needed: BTreeSet<&SecretName> = references.map(|(_, name)| name).collect();
    for name in &edit.unset {
        let stored = change.get::<Secret>(&Secret::tail(&caller.org, Some(app), name));
        let variable = stored.filter(|secret| secret.variable_for.is_some());
        let variable =
            variable.ok_or_else(|| SecretRefusal::NoVariable(variable_of_secret(name).to_owned()))?;
        change.put(&Secret { variable_for: None, ..variable })?;
        // Running instances and rollbacks need the value, and the data of a deleted app may need it.
        if !needed.contains(name) && !variable.outlived_app {
            match secrets::remove(change, context, caller, Some(app), name) {
                Ok(_) | Err(SecretRefusal::InUse { .. } | SecretRefusal::OfPreview(_)) => {}
                Err(refusal) => return Err(refusal),
            }
        }
    }
    Ok(())
}

/// Deploys what the app runs with its present variables, which would end a release. `None` if it has no services yet.
pub(crate) fn redeploy(
    change: &mut Change<'_>,
    context: &Context,
    caller: &Caller,
    app: &AppName,
    edit: &VariableEdit,
) -> Result<Option<StartedDeploy>, DeployRejection> {
    let Some(stored) = change.get::<App>(AppKey(&caller.org, app)) else { return Ok(None) };
    let mut services = BTreeMap::new();
    for service in at_rest(change, caller, app)? {
        let name = service.cluster.service.clone();
        services.extend(records::target_of(change, &service).map(|revision| (name, revision.spec)));
    }
    if services.is_empty() {
        return Ok(None);
    }
    if let Some(unknown) = edit.services.iter().flatten().find(|name| !services.contains_key(*name)) {
        let known = services.keys().map(ToString::to_string).collect();
        return Err(DeployRejection::NoService { app: app.clone(), service: unknown.clone(), known });
    }
    let mut compiled =
        CompiledApp { app: app.clone(), services, hosts: stored.hosts, generated_secrets: BTreeMap::new() };
    let warnings = apply(change, &caller.org, &mut compiled);
    // Other changes of values may be waiting for this deploy too.
    let affected = compiled.services.iter().filter(|(_, spec)| !spec.app_variables.is_empty());
    let secret_restarts = affected.map(|(name, _)| name.clone()).collect();
    let options = AcceptOptions { secret_restarts, ..AcceptOptions::default() };
    let mut started = accept(change, context, caller, &compiled, options)?;
    started.warnings.extend(warnings);
    Ok(Some(started))
}
