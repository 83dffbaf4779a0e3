//! Warns of `auth` rules that would apply before the service that they ask.

use crate::state::store::Change;
use crate::state::store::objects::Service;
use atoll_model::OrgName;
use atoll_model::app::CompiledApp;
use std::collections::BTreeSet;

/// Warns of `forward` to a service that does not run yet, in an app that has clients already.
pub(crate) fn missing_authorizers(change: &Change<'_>, org: &OrgName, app: &CompiledApp) -> Vec<String> {
    let services = change.list::<Service>(&format!("{org}/{}/", app.app));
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
