//! The settings of domains that keep clients out: access and auth rules, client certificates, and filters that fail
//! closed. Code that came with one of them must not be served without it.

use crate::state::store::objects::Service;
use crate::state::store::{Change, StoreError};
use atoll_model::protection::FilterRule;
use atoll_model::{AppName, HostSpec, OrgName};

/// Whether `after` lacks a guard of `before`. A rule that has changed counts as lacking.
pub(super) fn lacks_any(after: &[HostSpec], before: &[HostSpec]) -> bool {
    before.iter().any(|old| {
        let new = || after.iter().filter(|new| new.domains == old.domains);
        let client = |host: &HostSpec| host.tls.as_ref().and_then(|tls| tls.client.clone());
        let rules = &old.protection;
        rules.access.iter().any(|rule| new().all(|new| !new.protection.access.contains(rule)))
            || rules
                .auth
                .iter()
                .any(|rule| !rule.open && new().all(|new| !new.protection.auth.contains(rule)))
            || rules
                .filters
                .iter()
                .any(|one| is_unreplaced(one, new().flat_map(|new| &new.protection.filters)))
            || (client(old).is_some() && new().all(|new| client(new) != client(old)))
    })
}

/// Whether a filter may keep clients out, and none of `newer` takes its place.
pub(super) fn is_unreplaced<'f>(
    filter: &FilterRule,
    mut newer: impl Iterator<Item = &'f FilterRule>,
) -> bool {
    !filter.fail_open && newer.all(|new| new.name() != filter.name() && new.matched != filter.matched)
}

/// Stops serving an app's earlier revisions to open pages, because a guard that they had is gone.
pub(super) fn withdraw_earlier_revisions(
    change: &mut Change<'_>,
    org: &OrgName,
    app: &AppName,
) -> Result<(), StoreError> {
    for service in change.list::<Service>(&format!("{org}/{app}/")) {
        change.put(&Service { pages: Vec::new(), withdraws_assets: service.current.clone(), ..service })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn only_the_loss_of_a_guard_counts() {
        let hosts = |host: Value| vec![serde_json::from_value::<HostSpec>(host).unwrap()];
        let filter =
            |wasm, open| json!({ "protection": { "filters": [{ "wasm": wasm, "fail_open": open }] } });
        for (host, is_guard) in [
            (json!({ "protection": { "auth": [{ "forward": { "to": "gate" } }] } }), true),
            (json!({ "protection": { "auth": [{ "open": true }] } }), false),
            (json!({ "tls": { "client": { "ca": "pem" } } }), true),
            (json!({ "tls": { "rsa": true } }), false),
            (filter("a.wasm", false), true),
            (filter("a.wasm", true), false),
        ] {
            let hosts = hosts(host);
            assert_eq!(lacks_any(&[], &hosts), is_guard, "{hosts:?}");
            assert!(!lacks_any(&hosts, &hosts) && !lacks_any(&hosts, &[]));
        }
        assert!(!lacks_any(&hosts(filter("b.wasm", false)), &hosts(filter("a.wasm", false))));
    }
}
