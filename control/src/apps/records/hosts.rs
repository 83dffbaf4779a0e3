//! The records of virtual hosts, and of the certificates that their domains have.

use crate::apps::{Context, guards, routes, suspension};
use crate::domains::certificates::client_ca::client_ca;
use crate::state::store::objects::{CertificateWish, Domain, Service, StoredCertificate};
use crate::state::store::{Change, Store, StoreError};
use atoll_acme::ChallengeKind;
use atoll_model::{
    AcmeChallenge, CacheRule, ClientAuthMode, ClusterName, HostSpec, HostTls, Kind, Protection, TlsVersion,
};
use atoll_wire::record;
use aws_lc_rs::digest::{SHA256, digest};
use std::collections::BTreeMap;

/// Domains in a virtual host's record, which gossip limits to 64 KiB. With more, a service has several records of half
/// as many on average.
const HOST_DOMAINS_MAX: usize = 51;

/// The key of a service's n-th virtual host. The first one is as in version 0.1, which had no other.
fn host_key(service: &Service, n: usize) -> String {
    if n == 0 { service.id.to_string() } else { format!("{}.{n}", service.id) }
}

/// Publishes a service's domains, in as many records as they need.
pub(super) fn virtual_hosts(
    change: &mut Change<'_>,
    service: &Service,
    domains: Vec<String>,
    is_default: bool,
    routes: &OfRoutes<'_>,
) -> u64 {
    let parts = split(domains);
    let (mut newest, count) = (0, parts.len());
    for (n, domains) in parts.into_iter().enumerate() {
        let key = host_key(service, n);
        newest = newest.max(virtual_host(change, service, &key, domains, is_default, routes));
    }
    forget_virtual_hosts(change, service, count);
    newest
}

/// Splits domains by their hash, so that a new one changes one part only.
fn split(domains: Vec<String>) -> Vec<Vec<String>> {
    if domains.len() <= HOST_DOMAINS_MAX {
        return vec![domains];
    }
    let count = domains.len().div_ceil(HOST_DOMAINS_MAX / 2).next_power_of_two();
    let mut parts = vec![Vec::new(); count];
    for domain in domains {
        if let Some(part) = parts.get_mut(part_of(&domain, count)) {
            part.push(domain);
        }
    }
    parts
}

/// Removes a service's virtual hosts from the n-th on.
pub(super) fn forget_virtual_hosts(change: &mut Change<'_>, service: &Service, from: usize) {
    for key in (from..).map(|n| host_key(service, n)) {
        if change.desired::<record::VirtualHost>(Kind::VIRTUAL_HOST, "", &key).is_none() {
            return;
        }
        change.undesire(Kind::VIRTUAL_HOST, "", &key);
    }
}

/// The version of the desired state with the virtual host that has a domain of the service.
#[must_use]
pub(crate) fn host_version(store: &Store, service: &Service, domain: &str) -> Option<u64> {
    let revision = |n| store.desired_revision(Kind::VIRTUAL_HOST, "", &host_key(service, n));
    let mut count = 1;
    while revision(count).is_some() {
        count *= 2;
    }
    revision(part_of(domain, count))
}

/// The virtual host of a domain, of `count` ones.
fn part_of(domain: &str, count: usize) -> usize {
    let hash = digest(&SHA256, domain.as_bytes());
    hash.as_ref().iter().take(4).fold(0, |hash, byte| hash << 8 | usize::from(*byte)) % count
}

fn virtual_host(
    change: &mut Change<'_>,
    service: &Service,
    key: &str,
    domains: Vec<String>,
    is_default: bool,
    OfRoutes { hosts, subsets, cookie_key, has_heuristic }: &OfRoutes<'_>,
) -> u64 {
    let cluster = &service.cluster;
    let host_routes = routes::host_routes(&hosts.routing, &domains);
    let has_routes = !host_routes.is_empty();
    let (protection, is_restricted) = protections(hosts, &domains);
    let (without_http3, tls) = (without_http3(hosts, &domains), tls_settings(hosts, &domains));
    let hosts = hosts.now.as_slice();
    let all =
        record::Route { name: "all".to_owned(), path_prefix: "/".to_owned(), cluster: cluster.to_string() };
    let mut body = record::VirtualHost {
        org: cluster.org.to_string(),
        app: cluster.app.to_string(),
        cache: cache_rules(hosts, &domains, *has_heuristic),
        without_http3,
        tls,
        plain_http: plain_http(hosts, &domains),
        advertise: advertised(hosts, &domains),
        extensions: record::HostExtensions::of(hosts, &domains),
        host_routes,
        // An app without routes has the same record as in version 0.1.
        subsets: if has_routes { subsets.to_vec() } else { Vec::new() },
        cookie_key: if has_routes || !protection.is_empty() { cookie_key.to_vec() } else { Vec::new() },
        domains,
        // Requests that no route takes go to the domain's service, if it has an address of its own.
        routes: is_default.then_some(all).into_iter().collect(),
        protection,
        restricted_routes: Vec::new(),
        is_of_control: false,
    };
    if is_restricted {
        std::mem::swap(&mut body.routes, &mut body.restricted_routes);
    }
    if suspension::is_suspended(change, &cluster.org) {
        // The names stay, for DNS and certificates. Routes and filters could respond without any instance.
        let record::VirtualHost { org, app, domains, tls, without_http3, advertise, .. } = body;
        body = record::VirtualHost { org, app, domains, tls, without_http3, advertise, ..Default::default() };
    }
    change.desire(Kind::VIRTUAL_HOST, "", key, &body)
}

/// The protections of these domains, and whether some clients must stay out. As with routes, hosts that name a domain come
/// first.
///
/// Both revisions serve during a deploy, and after one that was undone. The new rules apply at once, and the previous
/// ones still close what no new rule is about.
fn protections(hosts: &routes::Hosts, domains: &[String]) -> (Vec<record::HostProtection>, bool) {
    let (mut sections, mut is_restricted) = (Vec::new(), false);
    for (age, of) in hosts.by_deploy().enumerate() {
        let (of_all, of_named): (Vec<_>, Vec<_>) = of.iter().partition(|host| host.domains.is_empty());
        for host in of_named.into_iter().chain(of_all) {
            let mut rules = host.protection.clone();
            if age > 0 {
                let newer =
                    || hosts.by_deploy().take(age).flatten().flat_map(|host| &host.protection.filters);
                let Protection { access, auth, mut filters, .. } = rules;
                filters.retain(|filter| guards::is_unreplaced(filter, newer()));
                rules = Protection { access, auth, filters, ..Protection::default() };
            }
            let named: Vec<String> =
                host.domains.iter().filter(|domain| domains.contains(domain)).cloned().collect();
            if !rules.is_empty() && named.is_empty() == host.domains.is_empty() {
                is_restricted |=
                    rules.is_restricted() || rules.filters.iter().any(|filter| !filter.fail_open);
                // Every type in a rule can be written as JSON.
                sections.push(record::HostProtection {
                    domains: named,
                    rules: serde_json::to_string(&rules).unwrap_or_default(),
                });
            }
        }
    }
    (sections, is_restricted)
}

/// What the first host that says something decides for a domain.
fn setting<'h, T>(
    hosts: &'h [HostSpec],
    domain: &str,
    said: impl Fn(&'h HostSpec) -> Option<T>,
) -> Option<T> {
    let is_it = |own: &String| own == domain;
    let of_domain = |host: &&HostSpec| host.domains.is_empty() || host.domains.iter().any(is_it);
    hosts.iter().filter(of_domain).find_map(said)
}

/// What the virtual hosts of an app get from its routes.
pub(super) struct OfRoutes<'r> {
    pub(super) hosts: &'r routes::Hosts,
    pub(super) subsets: &'r [record::Subset],
    pub(super) cookie_key: &'r [u8],
    /// Whether edges guess lifetimes where no cache rule decides that.
    pub(super) has_heuristic: bool,
}

/// The domains on which plain HTTP is served.
fn plain_http(hosts: &[HostSpec], domains: &[String]) -> Vec<String> {
    let is_served = |domain: &&String| {
        setting(hosts, domain, |host| Some(host.plain_http).filter(|is_served| *is_served)).is_some()
    };
    domains.iter().filter(is_served).cloned().collect()
}

/// Where the domains are served that not all edges serve.
fn advertised(hosts: &[HostSpec], domains: &[String]) -> Vec<record::Advertise> {
    let mut all: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for domain in domains {
        if let Some(select) = setting(hosts, domain, |host| host.advertise.as_ref()) {
            all.entry(select.to_string()).or_default().push(domain.clone());
        }
    }
    all.into_iter().map(|(select, domains)| record::Advertise { domains, select }).collect()
}

/// The domains on which HTTP/3 is not announced.
fn without_http3(hosts: &routes::Hosts, domains: &[String]) -> Vec<String> {
    let is_off = |domain: &&String| {
        // Over QUIC, edges ask no client for a certificate.
        let asks = tls_of(hosts, domain).is_some_and(|tls| tls.client.is_some());
        asks || setting(&hosts.now, domain, |host| host.http3) == Some(false)
    };
    domains.iter().filter(is_off).cloned().collect()
}

/// A domain's TLS settings. Like an auth rule, a demand for client certificates lasts as long as its deploy's code.
fn tls_of<'h>(hosts: &'h routes::Hosts, domain: &str) -> Option<&'h HostTls> {
    let of = |hosts: &'h [HostSpec]| setting(hosts, domain, |host| host.tls.as_ref());
    hosts.by_deploy().filter_map(of).find(|tls| tls.client.is_some()).or_else(|| of(&hosts.now))
}

/// The TLS settings of these domains. Those that have the same ones are together.
fn tls_settings(hosts: &routes::Hosts, domains: &[String]) -> Vec<record::HostTls> {
    let mut all: Vec<record::HostTls> = Vec::new();
    for domain in domains {
        let Some(tls) = tls_of(hosts, domain) else { continue };
        let client = tls.client.as_ref();
        let settings = record::HostTls {
            domains: Vec::new(),
            tls13_only: tls.min == Some(TlsVersion::Tls13),
            client_ca: client.map(|client| required_ca(&client.ca)).unwrap_or_default(),
            client_optional: client.is_some_and(|client| client.mode == ClientAuthMode::Optional),
        };
        if settings == record::HostTls::default() {
            continue;
        }
        let is_same = |known: &&mut record::HostTls| {
            record::HostTls { domains: Vec::new(), ..(**known).clone() } == settings
        };
        match all.iter_mut().find(is_same) {
            Some(known) => known.domains.push(domain.clone()),
            None => all.push(record::HostTls { domains: vec![domain.clone()], ..settings }),
        }
    }
    all
}

/// No certificates would mean that no client is asked for one. So a text that can't be read goes to the edges as it is,
/// and they refuse the record.
fn required_ca(pem: &str) -> Vec<Vec<u8>> {
    client_ca(pem).unwrap_or_else(|_unreadable| vec![pem.as_bytes().to_vec()])
}

/// What the app's hosts say about a domain's certificates.
pub(super) fn certificate_wish(hosts: &[HostSpec], domain: &str) -> CertificateWish {
    let Some(tls) = setting(hosts, domain, |host| host.tls.as_ref()) else {
        return CertificateWish::default();
    };
    let way = tls.challenge.map(|challenge| match challenge {
        AcmeChallenge::Http01 => ChallengeKind::Http01,
        AcmeChallenge::TlsAlpn01 => ChallengeKind::TlsAlpn01,
        AcmeChallenge::Dns01 => ChallengeKind::Dns01,
    });
    CertificateWish { way, rsa: tls.rsa }
}

/// The cache rules for these domains, in order. Each rule lists the domains that it applies to.
fn cache_rules(hosts: &[HostSpec], domains: &[String], has_heuristic: bool) -> Vec<record::CacheRule> {
    let with_default = |rule: &CacheRule| {
        let default = (!has_heuristic && !rule.off).then_some(false);
        record::CacheRule::from(&CacheRule { heuristic: rule.heuristic.or(default), ..rule.clone() })
    };
    let mut rules = Vec::new();
    for host in hosts {
        let (mut of_host, every) = (host.domains.clone(), host.domains.is_empty());
        of_host.retain(|domain| domains.contains(domain));
        if every || !of_host.is_empty() {
            let rule = |rule| record::CacheRule { domains: of_host.clone(), ..rule };
            rules.extend(host.cache.iter().map(with_default).map(rule));
        }
    }
    let all_paths = "/**".parse().ok().filter(|_| !has_heuristic);
    rules.extend(all_paths.map(|path| with_default(&CacheRule::new(path))));
    rules
}

pub(super) fn certificate(
    change: &mut Change<'_>,
    context: &Context,
    service: &Service,
    name: &str,
    hosts: &[HostSpec],
) -> Result<u64, StoreError> {
    let tail = format!("{}/{name}", service.cluster.org);
    let mut domain = match change.get::<Domain>(&tail) {
        Some(domain) if domain.certificate.not_after_ms > context.now_ms => domain,
        _ => new_domain(change, context, &service.cluster, name)?,
    };
    // A domain can move to another service of its app.
    domain.cluster = service.cluster.clone();
    domain.wish = certificate_wish(hosts, name);
    change.put(&domain)?;
    Ok(certificate_version(change, &domain))
}

/// A name in the zone with the zone's certificate, or else with the one that it had before, or with one of the test CA.
fn new_domain(
    change: &mut Change<'_>,
    context: &Context,
    cluster: &ClusterName,
    name: &str,
) -> Result<Domain, StoreError> {
    let zone = context.certificates.of_zone(name, context.now_ms, |wildcard| change.get(wildcard));
    let domain = Domain::of_platform(cluster, name, StoredCertificate::default());
    if let Some(zone) = zone {
        return Ok(domain.sharing(&zone));
    }
    if let Some(restored) = context.certificates.restore(change, &domain, context.now_ms) {
        return Ok(restored);
    }
    let issued = context.certificates.issue(cluster, name, context.now_ms);
    issued.map_err(|error| StoreError::Broken(format!("no certificate for {name}: {error}")))
}

/// Publishes which certificate a domain has, for the edges.
pub(crate) fn certificate_version(change: &mut Change<'_>, domain: &Domain) -> u64 {
    let body = record::CertificateVersion {
        domain: domain.domain.clone(),
        fingerprint: domain.certificate.fingerprint.clone(),
        not_after_ms: domain.certificate.not_after_ms,
        rsa_fingerprint: domain.wanted_rsa().map(|rsa| rsa.fingerprint.clone()).unwrap_or_default(),
        site_fingerprints: domain
            .sites
            .iter()
            .map(|(site, certificate)| (site.to_string(), certificate.fingerprint.clone()))
            .collect(),
    };
    change.desire(Kind::CERTIFICATE, "", &domain.domain, &body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_ca_that_cannot_be_read_does_not_let_everybody_in() {
        let host = serde_json::json!({ "tls": { "client": { "ca": "no certificate" } } });
        let now = vec![serde_json::from_value(host).expect("a host")];
        let hosts = routes::Hosts { now, ..routes::Hosts::default() };
        let settings = tls_settings(&hosts, &["shop.example".to_owned()]);
        assert!(matches!(&settings[..], [tls] if !tls.client_ca.is_empty() && !tls.client_optional));
    }
}
