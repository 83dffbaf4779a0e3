//! Lists what a deploy would change about an app's domains.

use super::diff::changed_keys;
use atoll_model::{CacheRule, HostSpec, Protection, RouteSpec};
use std::collections::{BTreeMap, BTreeSet};

/// Rule changes that are listed for one host.
const LISTED_MAX: usize = 10;

/// The order in which keys are listed, by their fields. A new field needs an entry only if its key has another name.
const HOST_KEYS: &[(&str, &str)] = &[
    ("advertise", "advertise"),
    ("http3", "http3"),
    ("tls", "tls"),
    ("plain_http", "https"),
    ("routes", "route"),
    ("cache", "cache"),
];
const CACHE_KEYS: &[(&str, &str)] = &[
    ("off", "off"),
    ("ttl_s", "ttl"),
    ("force", "force"),
    ("browser_ttl_s", "browser_ttl"),
    ("query", "key"),
    ("sort_query", "key"),
    ("tags", "tags"),
    ("show_tags", "tags"),
    ("stale_while_revalidate_s", "stale_while_revalidate"),
    ("stale_if_error_s", "stale_if_error"),
    ("tier", "tier"),
    ("bypass", "bypass"),
    ("compress", "compress"),
    ("heuristic", "heuristic"),
];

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
    let describe = |key: String| match key.as_str() {
        "route" => routes_change(&old.routes, &new.routes),
        "cache" => rules_change(&old.cache, &new.cache),
        "protection" => protections(&old.protection, &new.protection).collect::<Vec<_>>().join("; "),
        _ => key,
    };
    changed_keys(old, new, HOST_KEYS).into_iter().map(describe).collect::<Vec<_>>().join("; ")
}

/// Names the kinds of protections that differ.
fn protections(old: &Protection, new: &Protection) -> impl Iterator<Item = String> {
    fn change<R: PartialEq>(key: &str, old: &[R], new: &[R]) -> Option<String> {
        (old != new).then(|| format!("{key}{}", if new.len() < old.len() { " removed" } else { "" }))
    }
    let Protection { access, limits, auth, firewall, adaptive, filters } = new;
    [
        change("access", &old.access, access),
        change("limit", &old.limits, limits),
        change("auth", &old.auth, auth),
        change("firewall", &old.firewall, firewall),
        change("filter", &old.filters, filters),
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
    let rules = match host.tls.as_ref().is_some_and(|tls| tls.client.is_some()) {
        true => format!("{rules}; client certificates"),
        false => rules,
    };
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
    let changes: Vec<String> = names.iter().filter_map(change).collect();
    if changes.is_empty() { "the order of the routes".to_owned() } else { listed(changes) }
}

fn listed(mut changes: Vec<String>) -> String {
    let more = changes.len().saturating_sub(LISTED_MAX);
    changes.truncate(LISTED_MAX);
    if more > 0 {
        changes.push(format!("and {more} more"));
    }
    changes.join("; ")
}

/// Describes how the rules differ, by path.
fn rules_change(old: &[CacheRule], new: &[CacheRule]) -> String {
    let mut before: BTreeMap<&str, Vec<&CacheRule>> = BTreeMap::new();
    for rule in old.iter().rev() {
        before.entry(rule.path.as_str()).or_default().push(rule);
    }
    let mut changes = Vec::new();
    for rule in new {
        let path = rule.path.as_str();
        match before.get_mut(path).and_then(Vec::pop) {
            Some(old) if old == rule => {}
            Some(old) => {
                changes.push(format!("cache {path}: {}", changed_keys(old, rule, CACHE_KEYS).join(", ")))
            }
            None => changes.push(format!("cache {path} added")),
        }
    }
    changes.extend(before.into_values().flatten().map(|rule| format!("cache {} removed", rule.path)));
    if changes.is_empty() {
        return "the order of the rules of the cache".to_owned();
    }
    listed(changes)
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
    fn keys_have_their_names_in_the_manifest() {
        let old = host(&[], &[rule("/", None)]);
        let rule = CacheRule { sort_query: true, show_tags: true, compress: false, ..rule("/", Some(1)) };
        let new = HostSpec { plain_http: true, http3: Some(false), ..host(&[], &[rule]) };
        assert_eq!(
            said(&[old], &[new]),
            ["replace (every domain): http3; https; cache /: ttl, key, tags, compress"]
        );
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
