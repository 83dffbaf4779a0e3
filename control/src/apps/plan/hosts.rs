//! Lists what a deploy would change about an app's domains.

use atoll_model::{CacheRule, HostSpec, Protection, RouteSpec};
use std::collections::{BTreeMap, BTreeSet};

/// Rule changes that are listed for one host.
const SAID_MAX: usize = 10;

/// A host that would change.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct HostChange {
    pub(super) action: &'static str,
    /// The host's domains, as text.
    pub(super) name: String,
    pub(super) detail: String,
}

/// Compares two lists of hosts. Hosts with the same domains are matched in order of appearance.
pub(super) fn changes(old: &[HostSpec], new: &[HostSpec]) -> Vec<HostChange> {
    let mut before: BTreeMap<&[String], Vec<&HostSpec>> = BTreeMap::new();
    for host in old.iter().rev() {
        before.entry(&host.domains).or_default().push(host);
    }
    let mut changes = Vec::new();
    for host in new {
        let (action, detail) = match before.get_mut(host.domains.as_slice()).and_then(Vec::pop) {
            Some(old) if old == host => continue,
            Some(old) => ("replace", change(old, host)),
            None => ("create", counted(host)),
        };
        changes.push(HostChange { action, name: name(host), detail });
    }
    for host in before.into_values().flatten() {
        changes.push(HostChange { action: "remove", name: name(host), detail: counted(host) });
    }
    // Another order of the hosts changes which rule matches first.
    let is_moved = changes.is_empty() && old != new;
    changes.extend(is_moved.then(|| HostChange {
        action: "replace",
        name: new.iter().map(name).collect::<Vec<_>>().join("; "),
        detail: "their order".to_owned(),
    }));
    changes
}

fn change(old: &HostSpec, new: &HostSpec) -> String {
    // Lists every field, so that a new one does not compile until a plan names it.
    let HostSpec { domains: _, advertise, cache, routes, http3, tls, plain_http, protection } = new;
    let http3 = (old.http3 != *http3).then(|| "http3".to_owned());
    let rules = (old.cache != *cache).then(|| rules_change(&old.cache, cache));
    let tls = (old.tls != *tls).then(|| "tls".to_owned());
    let https = (old.plain_http != *plain_http).then(|| "https".to_owned());
    let routes = (old.routes != *routes).then(|| routes_change(&old.routes, routes));
    let advertise = (old.advertise != *advertise).then(|| "advertise".to_owned());
    advertise
        .into_iter()
        .chain(http3)
        .chain(tls)
        .chain(https)
        .chain(routes)
        .chain(rules)
        .chain(protections(&old.protection, protection))
        .collect::<Vec<_>>()
        .join("; ")
}

/// Names the kinds of protections that differ.
fn protections(old: &Protection, new: &Protection) -> impl Iterator<Item = String> {
    fn change<R: PartialEq>(key: &str, old: &[R], new: &[R]) -> Option<String> {
        (old != new).then(|| format!("{key}{}", if new.len() < old.len() { " removed" } else { "" }))
    }
    let Protection { access, limits, auth, firewall, adaptive } = new;
    [
        change("access", &old.access, access),
        change("limit", &old.limits, limits),
        change("auth", &old.auth, auth),
        change("firewall", &old.firewall, firewall),
        change("adaptive", old.adaptive.as_slice(), adaptive.as_slice()),
    ]
    .into_iter()
    .flatten()
}

fn name(host: &HostSpec) -> String {
    match host.domains.as_slice() {
        [] => "(every domain)".to_owned(),
        domains => domains.join(", "),
    }
}

fn counted(host: &HostSpec) -> String {
    let rules = match host.cache.len() {
        1 => "1 rule of the cache".to_owned(),
        rules => format!("{rules} rules of the cache"),
    };
    let rules =
        protections(&Protection::default(), &host.protection).fold(rules, |all, one| format!("{all}; {one}"));
    match host.routes.len() {
        0 => rules,
        1 => format!("1 route; {rules}"),
        routes => format!("{routes} routes; {rules}"),
    }
}

/// Describes how the routes differ, by name.
fn routes_change(old: &[RouteSpec], new: &[RouteSpec]) -> String {
    let named = |all: &[RouteSpec], name: &str| {
        all.iter().filter(|route| route.shown_name() == name).cloned().collect::<Vec<_>>()
    };
    let names: BTreeSet<&str> = old.iter().chain(new).map(RouteSpec::shown_name).collect();
    let change = |name: &&str| match (named(old, name), named(new, name)) {
        (before, after) if before == after => None,
        (before, _) if before.is_empty() => Some(format!("route {name} added")),
        (_, after) if after.is_empty() => Some(format!("route {name} removed")),
        _ => Some(format!("route {name}")),
    };
    let said: Vec<String> = names.iter().filter_map(change).collect();
    if said.is_empty() { "the order of the routes".to_owned() } else { listed(said) }
}

fn listed(mut said: Vec<String>) -> String {
    let more = said.len().saturating_sub(SAID_MAX);
    said.truncate(SAID_MAX);
    if more > 0 {
        said.push(format!("and {more} more"));
    }
    said.join("; ")
}

/// Describes how the rules differ, by path.
fn rules_change(old: &[CacheRule], new: &[CacheRule]) -> String {
    let mut before: BTreeMap<&str, Vec<&CacheRule>> = BTreeMap::new();
    for rule in old.iter().rev() {
        before.entry(rule.path.as_str()).or_default().push(rule);
    }
    let mut said = Vec::new();
    for rule in new {
        let path = rule.path.as_str();
        match before.get_mut(path).and_then(Vec::pop) {
            Some(old) if old == rule => {}
            Some(old) => said.push(format!("cache {path}: {}", changed_keys(old, rule).join(", "))),
            None => said.push(format!("cache {path} added")),
        }
    }
    said.extend(before.into_values().flatten().map(|rule| format!("cache {} removed", rule.path)));
    if said.is_empty() {
        return "the order of the rules of the cache".to_owned();
    }
    listed(said)
}

/// The manifest keys in which two rules differ.
fn changed_keys(old: &CacheRule, new: &CacheRule) -> Vec<&'static str> {
    let CacheRule {
        path: _,
        off,
        ttl_s,
        force,
        browser_ttl_s,
        query,
        sort_query,
        tags,
        show_tags,
        stale_while_revalidate_s,
        stale_if_error_s,
        tier,
        bypass,
        compress,
    } = new;
    let all = [
        ("off", old.off != *off),
        ("ttl", old.ttl_s != *ttl_s),
        ("force", old.force != *force),
        ("browser_ttl", old.browser_ttl_s != *browser_ttl_s),
        ("key", old.query != *query || old.sort_query != *sort_query),
        ("tags", old.tags != *tags || old.show_tags != *show_tags),
        ("stale_while_revalidate", old.stale_while_revalidate_s != *stale_while_revalidate_s),
        ("stale_if_error", old.stale_if_error_s != *stale_if_error_s),
        ("tier", old.tier != *tier),
        ("bypass", old.bypass != *bypass),
        ("compress", old.compress != *compress),
    ];
    all.into_iter().filter(|(_, differs)| *differs).map(|(key, _)| key).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn rule(path: &str, ttl_s: Option<u64>) -> CacheRule {
        CacheRule { ttl_s, ..CacheRule::new(path.parse().unwrap()) }
    }

    fn host(domains: &[&str], cache: &[CacheRule]) -> HostSpec {
        HostSpec {
            domains: domains.iter().map(ToString::to_string).collect(),
            cache: cache.to_vec(),
            ..HostSpec::default()
        }
    }

    fn said(old: &[HostSpec], new: &[HostSpec]) -> Vec<String> {
        let each = changes(old, new).into_iter();
        each.map(|change| format!("{} {}: {}", change.action, change.name, change.detail)).collect()
    }

    #[test]
    fn what_changes_is_said_by_path_and_key() {
        let a = host(&["a.b"], &[rule("/x/**", None), rule("/y", Some(1))]);
        let all = host(&[], &[rule("/", Some(1))]);
        assert_eq!(said(&[], std::slice::from_ref(&a)), ["create a.b: 2 rules of the cache"]);
        assert_eq!(
            said(&[a.clone(), all.clone()], std::slice::from_ref(&a)),
            ["remove (every domain): 1 rule of the cache"]
        );
        assert_eq!(said(std::slice::from_ref(&a), std::slice::from_ref(&a)), [""; 0]);
        let changed = host(&["a.b"], &[CacheRule { off: true, ..rule("/x/**", Some(2)) }, rule("/z", None)]);
        assert_eq!(
            said(std::slice::from_ref(&a), &[changed]),
            ["replace a.b: cache /x/**: off, ttl; cache /z added; cache /y removed"]
        );
        let turned = host(&["a.b"], &[rule("/y", Some(1)), rule("/x/**", None)]);
        assert_eq!(
            said(std::slice::from_ref(&a), &[turned]),
            ["replace a.b: the order of the rules of the cache"]
        );
        assert_eq!(said(&[a.clone(), all.clone()], &[all, a]), ["replace (every domain); a.b: their order"]);
    }
}
