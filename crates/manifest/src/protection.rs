//! Parses what protects a `[[host]]`: `access`, `limit`, `firewall` and `adaptive`. [`crate::protection::auth`] parses `auth`.

pub(crate) mod auth;
pub(crate) mod filter;

use super::error::Problems;
use super::limits::read_size;
use super::route::{parsed, place, read_match};
use super::section::Section;
use super::tls::choice;
use crate::keys;
use atoll_model::duration::DURATION_MS_MAX;
use atoll_model::protection::{
    AccessRule, Adaptive, AuthRule, FilterRule, FirewallMode, FirewallRule, LimitRule, LimitScope, Protection,
};
use atoll_model::route::{RouteFault, RouteMatch};
use std::fmt;
use std::str::FromStr;
use toml::de::DeValue;

/// Most entries of a list.
const ENTRIES_MAX: usize = 256;

/// Reads the rules of a host. `siblings` are the app's services.
pub(super) fn read(host: &Section<'_, '_>, siblings: &[&str], problems: &mut Problems<'_>) -> Protection {
    let read_auth =
        |table: &Section<'_, '_>, problems: &mut Problems<'_>| Some(auth::read(table, siblings, problems));
    let adaptive = match host.get("adaptive").and_then(|value| value.get_ref().as_bool()) {
        Some(is_on) => is_on.then(Adaptive::default),
        None => checked(host.table("adaptive", problems), read_adaptive, Adaptive::faults, problems).pop(),
    };
    Protection {
        access: checked(host.tables("access", problems), read_access, AccessRule::faults, problems),
        limits: checked(host.tables("limit", problems), read_limit, LimitRule::faults, problems),
        auth: checked(host.tables("auth", problems), read_auth, AuthRule::faults, problems),
        firewall: checked(host.tables("firewall", problems), read_firewall, FirewallRule::faults, problems),
        filters: checked(host.tables("filter", problems), filter::read, FilterRule::faults, problems),
        adaptive,
    }
}

/// Reads a rule from each table, and reports its faults at their places.
fn checked<'a, 'i: 'a, R>(
    tables: impl IntoIterator<Item = Section<'a, 'i>>,
    read: impl Fn(&Section<'_, '_>, &mut Problems<'_>) -> Option<R>,
    faults: fn(&R) -> Vec<RouteFault>,
    problems: &mut Problems<'_>,
) -> Vec<R> {
    let rule = |table| {
        let rule = read(&table, problems)?;
        // What was not understood would look like missing.
        if problems.is_empty() {
            for (field, what) in faults(&rule) {
                let (at, key) = place(&table, &field);
                problems.add(at, &key, what);
            }
        }
        Some(rule)
    };
    tables.into_iter().filter_map(rule).collect()
}

fn read_access(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<AccessRule> {
    table.check_keys(keys::protection::ACCESS.names, problems);
    let (allow, deny) = (several(table, "allow", problems), several(table, "deny", problems));
    if let Some(at) = table.span_of("allow").filter(|_| allow.is_empty() && problems.is_empty()) {
        problems.add(at, &table.path_of("allow"), "`allow` is empty: name who may come in, or leave it out");
    }
    Some(AccessRule { matched: matched(table, problems), allow, deny })
}

fn read_limit(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<LimitRule> {
    table.check_keys(keys::protection::LIMIT.names, problems);
    let scopes = [("node", LimitScope::Node), ("region", LimitScope::Region), ("global", LimitScope::Global)];
    Some(LimitRule {
        name: parsed(table, "name", problems),
        matched: matched(table, problems),
        key: several(table, "key", problems),
        ipv6_prefix: number(table, "ipv6_prefix", 128, problems),
        burst: number(table, "burst", u32::MAX, problems),
        scope: choice(table, "scope", &scopes, problems).unwrap_or_default(),
        tarpit_ms: duration_ms(table, "tarpit", problems),
        dry_run: table.boolean("dry_run", problems).unwrap_or(false),
        rate: needed(table, "rate", "how many requests may come, such as \"50/s\"", problems)?,
    })
}

fn read_firewall(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<FirewallRule> {
    table.check_keys(keys::protection::FIREWALL.names, problems);
    let modes =
        [("block", FirewallMode::Block), ("detect", FirewallMode::Detect), ("off", FirewallMode::Off)];
    let default = FirewallRule::default();
    Some(FirewallRule {
        matched: matched(table, problems),
        mode: choice(table, "mode", &modes, problems).unwrap_or(default.mode),
        paranoia: number(table, "paranoia", 4, problems).unwrap_or(default.paranoia),
        threshold: number(table, "threshold", u32::MAX, problems).unwrap_or(default.threshold),
        except: several(table, "except", problems),
        body_bytes: read_size(table, "body", problems).unwrap_or(default.body_bytes),
        whole_body: table.boolean("whole_body", problems).unwrap_or(false),
    })
}

fn read_adaptive(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<Adaptive> {
    table.check_keys(keys::protection::ADAPTIVE.names, problems);
    let default = Adaptive::default();
    Some(Adaptive {
        learn_ms: duration_ms(table, "learn", problems).unwrap_or(default.learn_ms),
        factor: number(table, "factor", u32::MAX, problems).unwrap_or(default.factor),
        floor: parsed(table, "floor", problems).unwrap_or(default.floor),
        challenge: table.boolean("challenge", problems).unwrap_or(false),
        dry_run: table.boolean("dry_run", problems).unwrap_or(false),
    })
}

pub(super) fn matched(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> RouteMatch {
    table.table("match", problems).map(|table| read_match(&table, problems)).unwrap_or_default()
}

fn number<T: TryFrom<u32>>(
    table: &Section<'_, '_>,
    key: &str,
    most: u32,
    problems: &mut Problems<'_>,
) -> Option<T> {
    table.integer(key, 1, most, problems)?.0.try_into().ok()
}

pub(super) fn duration_ms(table: &Section<'_, '_>, key: &str, problems: &mut Problems<'_>) -> Option<u64> {
    table.get(key)?;
    table.duration_ms(key, 0, 0, DURATION_MS_MAX, problems)
}

/// Reads a string that must be there. `meaning` says what it is.
pub(super) fn needed<T: FromStr<Err: fmt::Display>>(
    table: &Section<'_, '_>,
    key: &str,
    meaning: &str,
    problems: &mut Problems<'_>,
) -> Option<T> {
    if table.get(key).is_none() {
        problems.add(table.span(), &table.path_of(key), format!("`{key}` is missing: {meaning}"));
    }
    parsed(table, key, problems)
}

/// Reads one value or a list. Numbers, `true` and `false` count as their text.
pub(super) fn several<T: FromStr<Err: fmt::Display>>(
    table: &Section<'_, '_>,
    key: &str,
    problems: &mut Problems<'_>,
) -> Vec<T> {
    let Some(value) = table.get(key) else { return Vec::new() };
    let items: Vec<_> = value.get_ref().as_array().map_or_else(|| vec![value], |all| all.iter().collect());
    if items.len() > ENTRIES_MAX {
        problems.add(value.span(), &table.path_of(key), format!("at most {ENTRIES_MAX} entries"));
        return Vec::new();
    }
    let read = items.into_iter().filter_map(|item| {
        let text = match item.get_ref() {
            DeValue::Integer(number) => number.to_string(),
            DeValue::Boolean(is_so) => is_so.to_string(),
            _ => table.text_of(key, item, problems)?,
        };
        text.parse()
            .map_err(|error: T::Err| problems.add(item.span(), &table.path_of(key), error.to_string()))
            .ok()
    });
    read.collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use crate::parse;
    use serde_json::{Value, json};
    use std::path::Path;

    fn read(rules: &str) -> Result<Value, String> {
        let text = format!(
            "manifest = 1\napp = \"shop\"\n[regions]\nfra = {{ min = 1 }}\n[service.web]\nrun = [\"a\"]\n[[host]]\n{rules}\n"
        );
        let manifest = parse(&text, "atoll.toml", Path::new("/")).map_err(|errors| errors[0].to_string())?;
        Ok(serde_json::to_value(&manifest.hosts[0].protection).unwrap())
    }

    #[test]
    fn short_forms_mean_what_the_long_ones_say() {
        let rules = r#"
            adaptive = false
            limit = [{ key = "header:X-Key", rate = "5/m" }]
            auth = [{ forward = "web", client_cert = true, jwt = { issuer = "https://a", audience = "b", claims = { ok = true } } }]"#;
        let expected = json!({
            "limits": [{ "key": ["header:x-key"], "rate": "5/m", "scope": "node" }],
            "auth": [{
                "forward": { "to": "web" }, "client_cert": ["*"],
                "jwt": { "issuer": "https://a", "audience": ["b"], "claims": { "ok": ["true"] } },
            }],
        });
        assert_eq!(read(rules), Ok(expected));
        assert_eq!(
            read("firewall = [{ except = [1, '2-3'] }]").unwrap()["firewall"][0]["except"],
            json!(["1", "2-3"])
        );
    }

    #[test]
    fn mistakes_are_named() {
        for (rules, error) in [
            ("limit = [{}]", "host.limit.rate: `rate` is missing"),
            ("limit = [{ rate = '1/s', key = 'ip' }]", "host.limit.key: `ip` is no key"),
            ("limit = [{ rate = '1/s', tarpit = '2m' }]", "host.limit.tarpit: a refusal is held back"),
            ("limit = [{ rate = '1/d', burst = 4000000000 }]", "host.limit.burst"),
            ("limit = [{ rate = '1/s', name = 'a\"b' }]", "host.limit.name"),
            ("limit = [{ rate = '1/s', match = { regex = '((a{99}){99}){99}' } }]", "host.limit.match.regex"),
            ("access = [{ allow = [], deny = 'a' }]", "`allow` is empty"),
            ("access = [{ deny = ['DE'] }]", "country:DE"),
            ("auth = [{ match = { path = '/a' } }]", "it names no way in"),
            ("auth = [{ open = true, forward = 'web' }]", "`forward` has no effect"),
            ("auth = [{ forward = 'wbe' }]", "`web`"),
            ("auth = [{ forward = { to = 'web', headers = ['Atoll-Cluster'] } }]", "belongs to the platform"),
            ("auth = [{ basic = {} }]", "host.auth.basic.secret: `secret` is missing"),
            ("auth = [{ jwt = { issuer = 'https://a' } }]", "`audience` is missing"),
            (
                "auth = [{ jwt = { issuer = 'http://a', audience = 'b' } }]",
                "host.auth.jwt.issuer: `http://a` is no URL",
            ),
            ("auth = [{ jwt = { issuer = 'http://localhost:1@a', audience = 'b' } }]", "is no URL"),
            ("firewall = [{ body = '2MiB' }]", "host.firewall.body: at most 1MiB"),
            ("adaptive = { factor = 1 }", "host.adaptive.factor"),
            ("domains = ['a.b:8443']\nauth = [{ forward = 'web' }]", "is for all ports"),
        ] {
            let found = read(rules).unwrap_err();
            assert!(found.contains(error), "{rules}: {found}");
        }
    }
}
