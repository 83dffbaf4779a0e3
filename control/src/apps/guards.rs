//! The settings of domains that keep clients out: access and auth rules, client certificates, and filters that fail
//! closed. Code that came with one of them must not be served without it.

use crate::state::store::objects::Service;
use crate::state::store::{Change, StoreError};
use atoll_model::app::CompiledApp;
use atoll_model::protection::{AccessRule, AuthRule, FilterRule};
use atoll_model::tls::ClientAuth;
use atoll_model::{AppName, HostSpec, OrgName, Protection, ServiceName};

/// Whether `after` lacks a guard of `before`. A rule that has changed counts as lacking.
pub(super) fn lacks_any(after: &[HostSpec], before: &[HostSpec]) -> bool {
    before.iter().any(|old| {
        let new = || after.iter().filter(|new| new.domains == old.domains);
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
            || (client_of(old).is_some() && new().all(|new| client_of(new) != client_of(old)))
    })
}

/// An app's hosts, with those guards of `before` that no guard for the same requests replaces. A rule that asks a
/// service which the app no longer has would refuse everybody, and is left out.
pub(super) fn with_previous(app: &CompiledApp, before: &[HostSpec]) -> Vec<HostSpec> {
    let mut hosts = app.hosts.clone();
    for old in before {
        let new = || app.hosts.iter().filter(|new| new.domains == old.domains);
        let rules = || new().map(|new| &new.protection);
        let Protection { mut access, mut auth, mut filters, .. } = old.protection.clone();
        access.retain(|rule| rules().flat_map(|new| &new.access).all(|new| new.matched != rule.matched));
        auth.retain(|rule| {
            rule.forward.as_ref().is_none_or(|forward| app.services.contains_key(&forward.to))
                && rules().flat_map(|new| &new.auth).all(|new| new.matched != rule.matched)
        });
        // Open rules only make exceptions from the rules after them.
        auth.truncate(auth.iter().rposition(|rule| !rule.open).map_or(0, |last| last + 1));
        filters.retain(|filter| is_unreplaced(filter, rules().flat_map(|new| &new.filters)));
        let protection = Protection { access, auth, filters, ..Protection::default() };
        let client = client_of(old).filter(|_| new().all(|new| client_of(new).is_none()));
        if let Some(client) = client {
            match hosts.iter_mut().find(|host| host.domains == old.domains && host.tls.is_some()) {
                Some(host) => host.tls.iter_mut().for_each(|tls| tls.client = Some(client.clone())),
                None => {
                    let (domains, tls) = (old.domains.clone(), old.tls.clone());
                    hosts.insert(0, HostSpec { domains, tls, ..HostSpec::default() });
                }
            }
        }
        if !protection.is_empty() {
            hosts.push(HostSpec { domains: old.domains.clone(), protection, ..HostSpec::default() });
        }
    }
    hosts
}

/// The service of a forward-auth rule that [`with_previous`] can't keep, because the app no longer has it.
pub(super) fn missing_authorizer<'h>(app: &CompiledApp, before: &'h [HostSpec]) -> Option<&'h ServiceName> {
    before.iter().find_map(|old| {
        let new =
            || app.hosts.iter().filter(|new| new.domains == old.domains).flat_map(|new| &new.protection.auth);
        let removed = old.protection.auth.iter().filter(|rule| new().all(|new| new.matched != rule.matched));
        removed.filter_map(|rule| Some(&rule.forward.as_ref()?.to)).find(|to| !app.services.contains_key(*to))
    })
}

/// Names a guard of `before` that `after` replaces with a different one, which may let more clients in. Unlike a guard
/// that is removed, it does not stay in force for the previous code.
pub(super) fn replaced(after: &[HostSpec], before: &[HostSpec]) -> Option<String> {
    before.iter().find_map(|old| {
        let new = || after.iter().filter(|new| new.domains == old.domains);
        let (auth, filters) =
            (|| new().flat_map(|new| &new.protection.auth), || new().flat_map(|new| &new.protection.filters));
        let asks = |rule: &AuthRule| !rule.open;
        let is_changed = |rule: &&AuthRule| {
            !old.protection.auth.contains(rule)
                && old
                    .protection
                    .auth
                    .iter()
                    .any(|own| asks(own) && (rule.open || own.matched == rule.matched))
        };
        let is_moved = |filter: &&FilterRule| {
            !filter.fail_open
                && !is_unreplaced(filter, filters())
                && filters().all(|new| new.matched != filter.matched || new.fail_open)
        };
        let is_rewritten = |rule: &&AccessRule| {
            let mut same_path = old.protection.access.iter().filter(|own| own.matched == rule.matched);
            !old.protection.access.contains(rule) && same_path.next().is_some()
        };
        let access = new().flat_map(|new| &new.protection.access).find(is_rewritten);
        let has_other_clients = |own| new().filter_map(client_of).any(|client| client != own);
        (auth().find(is_changed).map(|rule| format!("the auth rule for `{}`", rule.matched.path_text())))
            .or_else(|| access.map(|rule| format!("the access rule for `{}`", rule.matched.path_text())))
            .or_else(|| {
                Some(format!("the filter `{}`", old.protection.filters.iter().find(is_moved)?.name()))
            })
            .or_else(|| client_of(old).is_some_and(has_other_clients).then(|| "`tls.client`".to_owned()))
    })
}

fn client_of(host: &HostSpec) -> Option<&ClientAuth> {
    host.tls.as_ref()?.client.as_ref()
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
            let services = json!({ "gate": atoll_model::ServiceSpec::default() });
            let mut app: CompiledApp =
                serde_json::from_value(json!({ "app": "a", "services": services })).unwrap();
            assert_eq!(with_previous(&app, &hosts), if is_guard { hosts.clone() } else { Vec::new() });
            app.hosts.clone_from(&hosts);
            assert_eq!(with_previous(&app, &hosts), hosts);
        }
        assert!(!lacks_any(&hosts(filter("b.wasm", false)), &hosts(filter("a.wasm", false))));
    }

    #[test]
    fn a_guard_that_may_be_loosened_is_named() {
        let hosts = |rules: &Value| vec![serde_json::from_value(json!({ "protection": rules })).unwrap()];
        let filter = |wasm, path| json!({ "filters": [{ "wasm": wasm, "match": { "path": path } }] });
        let [gate, other] = ["gate", "other"].map(|to| json!({ "forward": { "to": to } }));
        let open = json!({ "open": true, "match": { "path": "/x" } });
        for (before, after, expected) in [
            (filter("a.wasm", "/a"), filter("a.wasm", "/b"), Some("the filter `a`")),
            (filter("a.wasm", "/a"), filter("b.wasm", "/a"), None),
            (filter("a.wasm", "/a"), json!({}), None),
            (json!({ "auth": [gate] }), json!({ "auth": [open, gate] }), Some("the auth rule for `/x`")),
            (json!({ "auth": [gate] }), json!({ "auth": [other] }), Some("the auth rule for")),
            (json!({}), json!({ "auth": [open, gate] }), None),
        ] {
            let named = replaced(&hosts(&after), &hosts(&before));
            assert_eq!(named.is_some(), expected.is_some(), "{before} to {after}");
            assert!(named.unwrap_or_default().starts_with(expected.unwrap_or_default()));
            assert_eq!(replaced(&hosts(&after), &hosts(&after)), None);
        }
    }
}
