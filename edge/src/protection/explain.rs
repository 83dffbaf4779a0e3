//! Explains what the protections would do with a request. Nothing is counted, and no credentials are verified.

use super::addresses::{Client, objection};
use super::filters::Filter;
use super::firewall::Firewall;
use super::rules::HostRules;
use super::{Protections, Tables};
use atoll_model::Reason;
use atoll_model::explanation::RuleVerdict;
use atoll_model::protection::{LimitRule, LimitScope};
use atoll_routing::hosts::VirtualHost;
use atoll_routing::sample::SampleRequest;
use http::header::{ACCEPT, HeaderMap, HeaderName, HeaderValue, USER_AGENT};

fn step(rule: &str, (verdict, refuses): (impl Into<String>, Option<Reason>)) -> RuleVerdict {
    let refuses = refuses.map(|reason| reason.code().to_owned());
    RuleVerdict { rule: rule.to_owned(), verdict: verdict.into(), refuses }
}

/// The rules that apply. The request must have its client's tags.
pub(crate) fn explain(
    tables: &Tables,
    own: &Protections,
    found: &VirtualHost,
    request: &SampleRequest,
) -> Vec<RuleVerdict> {
    let denial = Client::new(tables, own, found.org(), request.client)
        .denial()
        .filter(|_| !request.client.is_unspecified());
    let mut steps = Vec::from_iter(denial.map(|why| step("addresses", (why, Some(Reason::AddressDenied)))));
    if let Some(rules) = tables.hosts.get(&found.id) {
        of_rules(rules, own, found.domain_of(&request.host), request, &mut steps);
    }
    let quota = tables
        .quotas
        .get(found.org())
        .map(|quota| format!("counts against the organization's {}", quota.rate));
    steps.extend(quota.map(|verdict| step("quota", (verdict, None))));
    steps
}

fn of_rules(
    rules: &HostRules,
    own: &Protections,
    domain: &str,
    request: &SampleRequest,
    steps: &mut Vec<RuleVerdict>,
) {
    steps.extend(rules.access.matching(domain, request).map(|rule| match objection(&rule.does, request) {
        _ if request.client.is_unspecified() => {
            step(&rule.name, ("depends on the client; name one with `--client`", None))
        }
        Some(why) => step(&rule.name, (why, Some(Reason::AddressDenied))),
        None => step(&rule.name, ("lets the client pass", None)),
    }));
    steps.extend(
        rules
            .limits
            .matching(domain, request)
            .map(|rule| step(&rule.name, (of_limit(&rule.does.spec), None))),
    );
    steps.extend(
        rules
            .adaptive
            .of(domain)
            .take(1)
            .map(|rule| step(&rule.name, (rule.does.1.status().phase.as_str(), None))),
    );
    steps.extend(rules.auth.deciding(domain, request).map(
        |rule| match rule.does.spec.methods().as_slice() {
            [] => step(&rule.name, ("open", None)),
            methods => step(&rule.name, (format!("needs {}", methods.join(" or ")), None)),
        },
    ));
    steps.extend(
        rules
            .firewall
            .deciding(domain, request)
            .map(|rule| step(&rule.name, of_firewall(&rule.does, own, request))),
    );
    steps.extend(rules.filters.matching(domain, request).map(|rule| step(&rule.name, of_filter(&rule.does))));
}

fn of_filter(filter: &Filter) -> (String, Option<Reason>) {
    let digest = filter.spec.bundle.as_ref().map_or("", |bundle| &bundle.digest);
    let mode = if filter.spec.fail_open { "open" } else { "closed" };
    match filter.module.get() {
        Ok(_) => {
            (format!("runs module {digest:.12}, which may change or answer the request; fails {mode}"), None)
        }
        Err(why) => (why, None),
    }
}

fn of_limit(spec: &LimitRule) -> String {
    let keys: Vec<String> = spec.key.iter().map(ToString::to_string).collect();
    let key = if keys.is_empty() { "client_ip".to_owned() } else { keys.join(" and ") };
    let place = match spec.scope {
        LimitScope::Node => "at this edge",
        LimitScope::Region => "in this region",
        LimitScope::Global => "at all edges",
    };
    let dry = if spec.dry_run { ", as a dry run" } else { "" };
    format!("counts by {key} against {} with a burst of {} {place}{dry}", spec.rate, spec.burst())
}

fn of_firewall(firewall: &Firewall, own: &Protections, sample: &SampleRequest) -> (String, Option<Reason>) {
    if !firewall.is_on() {
        return ("off".to_owned(), None);
    }
    let field = |(name, value): &(String, Vec<u8>)| {
        HeaderName::try_from(name).ok().zip(HeaderValue::from_bytes(value).ok())
    };
    let mut headers: HeaderMap = sample.headers.iter().filter_map(field).collect();
    // Every client sends these, and rules object to their absence.
    headers.entry(USER_AGENT).or_insert_with(|| HeaderValue::from_static("atoll"));
    headers.entry(ACCEPT).or_insert_with(|| HeaderValue::from_static("*/*"));
    let target = if sample.query.is_empty() {
        sample.path.clone()
    } else {
        format!("{}?{}", sample.path, sample.query)
    };
    let request = atoll_waf::Request {
        method: &sample.method.parse().unwrap_or_default(),
        version: http::Version::HTTP_2,
        authority: &sample.host,
        target: &target,
        headers: &headers,
        client: sample.client,
        body: &[],
        is_body_whole: true,
    };
    let refuses = |reason| firewall.blocks().then_some(reason);
    match own.firewall.loaded().map(|rules| firewall.objection(rules, &request)) {
        Ok(None) => ("finds no attack".to_owned(), None),
        Ok(Some(why)) => (why, refuses(Reason::FirewallBlocked)),
        Err(why) => (why, refuses(Reason::CheckUnavailable)),
    }
}
