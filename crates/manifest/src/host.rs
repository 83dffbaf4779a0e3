//! Parses `[[host]]`: an app's settings for its domains.

use super::advertise;
use super::cache;
use super::error::{Position, Problems};
use super::protection;
use super::route::{Reader, RouteFile};
use super::section::Section;
use super::tls;
use crate::keys;
use atoll_model::cache::{CACHE_RULES_MAX, HOST_DOMAINS_MAX, HOSTS_MAX, HostSpec};
use atoll_model::domain::normalize_domain_and_port;
use atoll_model::route::ROUTES_MAX;

/// Keys that have no meaning for a port alone.
const NOT_BY_PORT: &[&str] = &[
    "advertise",
    "https",
    "http3",
    "tls",
    "cache",
    "access",
    "limit",
    "auth",
    "firewall",
    "filter",
    "adaptive",
];

/// The hosts of a manifest.
#[derive(Debug, Default)]
pub(super) struct Hosts {
    pub(super) specs: Vec<HostSpec>,
    /// The position of each host's domains.
    pub(super) positions: Vec<Position>,
    /// The position of each host's routes.
    pub(super) route_positions: Vec<Vec<Position>>,
    /// The files that routes name.
    pub(super) files: Vec<RouteFile>,
}

/// Parses every `[[host]]`. `siblings` are the app's services.
pub(super) fn read(root: &Section<'_, '_>, siblings: &[&str], problems: &mut Problems<'_>) -> Hosts {
    let tables = root.tables("host", problems);
    if tables.len() > HOSTS_MAX {
        problems.add(tables[HOSTS_MAX].span(), "host", format!("an app has at most {HOSTS_MAX} `[[host]]`"));
        return Hosts::default();
    }
    let (mut hosts, mut positions, mut rules) = (Vec::new(), Vec::new(), 0);
    let mut routes = Reader { siblings, files: Vec::new(), at: (0, 0) };
    let (mut routes_read, mut route_positions) = (0, Vec::new());
    for (number, table) in tables.into_iter().enumerate() {
        table.check_keys(keys::host::HOST.names, problems);
        let at = table.get("domains").map_or_else(|| table.span(), toml::Spanned::span);
        positions.push(problems.position(at.start));
        let domains = read_domains(&table, problems);
        let cache = table.tables("cache", problems);
        rules += cache.len();
        if let Some(rule) = cache.first().filter(|_| rules > CACHE_RULES_MAX) {
            let what = format!("an app has at most {CACHE_RULES_MAX} `[[host.cache]]`");
            problems.add(rule.span(), rule.path(), what);
            break;
        }
        let cache = cache.iter().filter_map(|rule| cache::read(rule, problems)).collect();
        let http3 = table.boolean("http3", problems);
        let tls = table.table("tls", problems).map(|table| tls::read(&table, &domains, problems));
        let own_routes = table.tables("route", problems);
        routes_read += own_routes.len();
        if let Some(route) = own_routes.first().filter(|_| routes_read > ROUTES_MAX) {
            problems.add(
                route.span(),
                route.path(),
                format!("an app has at most {ROUTES_MAX} `[[host.route]]`"),
            );
            break;
        }
        route_positions.push(own_routes.iter().map(|table| problems.position(table.span().start)).collect());
        let own_routes = own_routes.iter().enumerate().map(|(route, table)| {
            routes.at = (number, route);
            routes.read(table, problems)
        });
        let own_routes = own_routes.collect();
        let plain_http = read_https(&table, problems);
        check_ports(&table, &domains, problems);
        let advertise = advertise::read(&table, problems);
        let protection = protection::read(&table, siblings, problems);
        hosts.push(HostSpec {
            domains,
            advertise,
            cache,
            http3,
            tls,
            routes: own_routes,
            plain_http,
            protection,
        });
    }
    Hosts { specs: hosts, positions, route_positions, files: routes.files }
}

/// Reads whether plain HTTP is served.
fn read_https(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> bool {
    let Some((text, at)) = table.string("https", problems) else { return false };
    if text != "optional" && text != "required" {
        let what = "`https` is \"required\" (plain HTTP is redirected) or \"optional\" (it is served)";
        problems.add(at, &table.path_of("https"), what);
    }
    text == "optional"
}

/// Refuses settings that a port can't choose: TLS, caches, protections and redirects to HTTPS see only the host.
fn check_ports(table: &Section<'_, '_>, domains: &[String], problems: &mut Problems<'_>) {
    if !domains.iter().any(|domain| domain.contains(':')) {
        return;
    }
    for (key, at) in table.keys_with_spans().filter(|(key, _)| NOT_BY_PORT.contains(key)) {
        let what =
            format!("`{key}` is for all ports of a domain: put it into a `[[host]]` whose domains have none");
        problems.add(at, &table.path_of(key), what);
    }
}

/// A domain as DNS has it (IDNA), with its port if it has one.
fn to_ascii(text: &str) -> String {
    let (domain, port) = text.split_at(text.find(':').unwrap_or(text.len()));
    idna::domain_to_ascii(domain).map_or_else(|_| text.to_owned(), |domain| domain + port)
}

fn read_domains(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Vec<String> {
    let key = table.path_of("domains");
    let mut domains = Vec::new();
    for (text, at) in table.list::<String>("domains", HOST_DOMAINS_MAX, problems) {
        let shown: String = text.escape_debug().take(80).collect();
        match normalize_domain_and_port(&to_ascii(&text)) {
            Some(domain) if domains.contains(&domain) => {
                problems.add(at, &key, format!("`{domain}` is listed twice"));
            }
            Some(domain) => domains.push(domain),
            None => {
                let what = format!(
                    "`{shown}` is no domain; write a host name, or `*.` before one for one label more"
                );
                problems.add(at, &key, what);
            }
        }
    }
    if let Some(value) =
        table.get("domains").filter(|value| value.get_ref().as_array().is_some_and(|all| all.is_empty()))
    {
        problems.add(value.span(), &key, "`domains` is empty; leave it out to mean every domain of the app");
    }
    domains
}

#[cfg(test)]
mod tests;
