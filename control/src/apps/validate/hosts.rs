//! Checks an app's hosts and their cache rules.

use super::Faults;
use crate::apps::fault::Fault;
use crate::apps::host_names::domain_of;
use crate::apps::{Context, routes};
use crate::domains::certificates::client_ca::check_client_ca;
use crate::domains::certificates::upload::own_domain;
use crate::state::store::Change;
use crate::state::store::keys::AppKey;
use crate::state::store::objects::App;
use atoll_model::app::CompiledApp;
use atoll_model::cache::{CACHE_RULES_MAX, HOST_DOMAINS_MAX, HOSTS_MAX};
use atoll_model::domain::normalize_domain_and_port;
use atoll_model::tls::CLIENT_CA_BYTES_MAX;
use atoll_model::{HostSpec, OrgName};
use atoll_wire::{Message, record};
use std::collections::BTreeSet;

/// Maximum bytes of cache rules in a virtual host's record. With the maximum number of custom domains, the record still
/// fits into the 64 KiB that gossip accepts.
const RULES_BYTES_MAX: usize = 24 * 1024;

/// Checks the hosts without a look into the store.
pub(super) fn check(hosts: &[HostSpec], faults: &mut Faults) {
    let rules: usize = hosts.iter().map(|host| host.cache.len()).sum();
    if hosts.len() > HOSTS_MAX {
        faults.add("hosts", format!("an app has at most {HOSTS_MAX} hosts"));
        return;
    }
    if rules > CACHE_RULES_MAX {
        faults.add("hosts", format!("an app has at most {CACHE_RULES_MAX} rules of the cache, not {rules}"));
        return;
    }
    for (i, host) in hosts.iter().enumerate() {
        let at = format!("hosts[{i}]");
        if host.domains.len() > HOST_DOMAINS_MAX {
            faults.add(format!("{at}.domains"), format!("a host names at most {HOST_DOMAINS_MAX} domains"));
        }
        for (j, domain) in host.domains.iter().enumerate().take(HOST_DOMAINS_MAX) {
            if normalize_domain_and_port(domain).as_ref() != Some(domain) {
                let shown: String = domain.escape_debug().take(80).collect();
                let what = format!("`{shown}` is no domain in lower case, without a dot at its end");
                faults.add(format!("{at}.domains[{j}]"), what);
            }
        }
        let client = host.tls.as_ref().and_then(|tls| tls.client.as_ref());
        if let Some(Err(error)) = client.map(|client| check_client_ca(&client.ca)) {
            faults.add(format!("{at}.tls.client.ca"), error.to_string());
        }
        for (j, rule) in host.cache.iter().enumerate() {
            for (field, error) in rule.errors() {
                faults.add(format!("{at}.cache[{j}].{field}"), error.to_string());
            }
        }
    }
    let ca_bytes: usize =
        hosts.iter().filter_map(|host| Some(host.tls.as_ref()?.client.as_ref()?.ca.len())).sum();
    if ca_bytes > CLIENT_CA_BYTES_MAX {
        faults.add(
            "hosts",
            format!("the CAs of clients have {ca_bytes} bytes; at most {CLIENT_CA_BYTES_MAX} fit"),
        );
    }
    let bytes = record_bytes(hosts);
    if bytes > RULES_BYTES_MAX {
        let (kib, most) = (bytes.div_ceil(1024), RULES_BYTES_MAX / 1024);
        let what = format!(
            "as edges get them, protections, routes and cache rules have {kib} KiB with their hosts' domains; at most {most} KiB fit: join some, or leave `domains` out"
        );
        faults.add("hosts", what);
    }
}

/// The size of the rules in a virtual host's record, in bytes.
fn record_bytes(hosts: &[HostSpec]) -> usize {
    let routes: usize = routes::host_routes(hosts, &[]).iter().map(|section| section.encoded_len() + 4).sum();
    let rules = hosts.iter().flat_map(|host| {
        host.cache.iter().map(|rule| record::CacheRule { domains: host.domains.clone(), ..rule.into() })
    });
    // Four bytes for each rule's tag and length.
    rules.map(|rule| rule.encoded_len() + 4).sum::<usize>() + routes + super::protection::record_bytes(hosts)
}

/// Rejects domains that the app has neither from the platform nor by `atoll domains add`, and that the platform can't get
/// a certificate for.
pub(super) fn unknown_domains(
    change: &Change<'_>,
    context: &Context,
    org: &OrgName,
    app: &CompiledApp,
) -> Vec<Fault> {
    let own =
        crate::apps::domain_ownership::of_app(change, org, &app.app).into_iter().filter(|domain| domain.own);
    let known: BTreeSet<String> = domain_of(&app.app, &app.services, &context.zone)
        .into_values()
        .chain(own.map(|own| own.domain))
        .collect();
    let is_new = change.get::<App>(AppKey(org, &app.app)).is_none();
    let mut faults = Faults::default();
    for (i, host) in app.hosts.iter().enumerate().take(HOSTS_MAX) {
        for (j, domain) in host.domains.iter().enumerate().take(HOST_DOMAINS_MAX) {
            let domain = &routes::without_port(domain).to_owned();
            let can_be_added = || {
                context.certificates.has_acme() && own_domain(domain, &context.zone).as_ref() == Ok(domain)
            };
            if !known.contains(domain) && !can_be_added() {
                faults.add(
                    format!("hosts[{i}].domains[{j}]"),
                    unknown(domain, &known, is_new, app, &context.zone),
                );
            }
        }
    }
    faults.0
}

fn unknown(domain: &str, known: &BTreeSet<String>, is_new: bool, app: &CompiledApp, zone: &str) -> String {
    let (shown, app) = (domain.escape_debug().take(253).collect::<String>(), &app.app);
    let has = match known.is_empty() {
        true => "it has none, as no service is public".to_owned(),
        false => format!("it has {}", known.iter().map(String::as_str).collect::<Vec<_>>().join(", ")),
    };
    let fix = if domain.ends_with(&format!(".{zone}")) {
        format!("names in {zone} come with the app's public services")
    } else {
        let first = if is_new { "deploy without it first, then " } else { "" };
        format!("{first}`atoll domains add {shown} --app {app} …` adds it")
    };
    format!("`{shown}` is no domain of this app; {has}; {fix}")
}
