//! Warns of `auth` and `access` rules that would apply at another time than the instances that they depend on.

use crate::state::store::Store;
use crate::state::store::keys::{AppKey, RevisionKey};
use crate::state::store::objects::{App, Revision, Service};
use atoll_model::app::CompiledApp;
use atoll_model::{HostSpec, OrgName};
use std::collections::BTreeSet;

/// The warnings for a deploy of a whole app.
pub(super) fn of_deploy(store: &Store, org: &OrgName, app: &CompiledApp) -> Vec<String> {
    missing_authorizers(store, org, app).into_iter().chain(rules_with_new_code(store, org, app)).collect()
}

/// Warns if new code comes with new rules for who may come in. A failure takes the rules back at once, and the
/// instances only later.
fn rules_with_new_code(store: &Store, org: &OrgName, app: &CompiledApp) -> Option<String> {
    let stored = store.get::<App>(AppKey(org, &app.app))?;
    let is_new = |host: &HostSpec| {
        let before =
            || stored.hosts.iter().filter(|old| old.domains == host.domains).map(|old| &old.protection);
        host.protection.auth.iter().any(|rule| !rule.open && before().all(|old| !old.auth.contains(rule)))
            || host.protection.access.iter().any(|rule| before().all(|old| !old.access.contains(rule)))
    };
    let is_replaced = |service: &Service| {
        let running =
            service.current.as_ref().and_then(|id| store.get::<Revision>(RevisionKey(&service.cluster, id)));
        running
            .zip(app.services.get(&service.cluster.service))
            .is_some_and(|(old, new)| !old.spec.runs_like(new))
    };
    let replaces = || store.list::<Service>(&format!("{org}/{}/", app.app)).iter().any(is_replaced);
    (app.hosts.iter().any(is_new) && replaces()).then(|| {
        "this deploy has new code and new `auth` or `access` rules. If it fails or is cancelled, the rules are \
         taken back at once, while the new code serves until the previous instances are back; to be safe, deploy \
         the rules first"
            .to_owned()
    })
}

/// Warns of `forward` to a service that does not run yet, in an app that has clients already.
fn missing_authorizers(store: &Store, org: &OrgName, app: &CompiledApp) -> Vec<String> {
    let services = store.list::<Service>(&format!("{org}/{}/", app.app));
    let running: BTreeSet<_> =
        services.iter().filter(|one| one.current.is_some()).map(|one| &one.cluster.service).collect();
    let rules = app.hosts.iter().flat_map(|host| &host.protection.auth);
    let asked: BTreeSet<_> = rules.filter_map(|rule| Some(&rule.forward.as_ref()?.to)).collect();
    let warning = |service| {
        format!(
            "`{service}` does not run yet, so the requests that it decides about get 503 until it does; to avoid that, \
             deploy it before its `[[host.auth]]`"
        )
    };
    asked.difference(&running).filter(|_| !running.is_empty()).map(warning).collect()
}
