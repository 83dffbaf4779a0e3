//! Derives the `egress` lists and `[[allow]]` rules that cover an app's traffic.

use super::observed::{ObservedCalls, ObservedTraffic, short_name};
use super::templates::{as_authorized, pattern_of};
use atoll_api_types::policy::{PolicySuggestion, SuggestedAllow, SuggestedEgress, SuggestedEgressRule};
use atoll_model::app::CompiledApp;
use atoll_model::external::{EGRESS_MAX, EgressRule};
use atoll_model::mesh::{ENTRIES_MAX, RULES_MAX};
use atoll_model::{ClusterName, HttpPermit, OrgName, ServiceSpec};
use atoll_stats::connections::Peer;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

pub(crate) fn suggest(org: &OrgName, app: &CompiledApp, traffic: &ObservedTraffic) -> PolicySuggestion {
    let mut suggestion = PolicySuggestion { window: traffic.window, ..PolicySuggestion::default() };
    let PolicySuggestion { egress, allow, notes, .. } = &mut suggestion;
    for (name, spec) in &app.services {
        let service = ClusterName { org: org.clone(), app: app.app.clone(), service: name.clone() };
        let rules = egress_rules(&service, spec, traffic, notes);
        if !rules.is_empty() {
            notes.extend(traffic.late_egress_note(&service));
            egress.push(SuggestedEgress { service: name.to_string(), rules });
        }
        let rules = allow_rules(&service, traffic);
        if spec.protocol.accepts_connections() {
            allow.extend(rules);
        } else if rules.iter().any(|rule| rule.refused > 0) {
            notes.push(format!("calls to `{name}` were refused, but `[[allow]]` can't name a service that takes no connections"));
        }
    }
    if allow.len() > RULES_MAX {
        notes.push(format!("an app can have at most {RULES_MAX} `[[allow]]` rules: merge some of these"));
    }
    let outgoing = traffic.calls.iter().filter(|calls| calls.service.app != app.app);
    for service in outgoing.map(|calls| &calls.service).collect::<BTreeSet<_>>() {
        notes.push(format!(
            "the app calls {}, whose own manifest has to allow that: see `atoll policy suggest {}`",
            short_name(service),
            service.app
        ));
    }
    suggestion
}

fn egress_rules(
    service: &ClusterName,
    spec: &ServiceSpec,
    traffic: &ObservedTraffic,
    notes: &mut Vec<String>,
) -> Vec<SuggestedEgressRule> {
    let has_port = |name: &str| {
        traffic
            .egress_of(service)
            .any(|(link, _)| matches!(&link.peer, Peer::External { host, port: 1.. } if host == name))
    };
    let (mut by_rule, mut is_complete) = (BTreeMap::<String, SuggestedEgressRule>::new(), true);
    for (link, counts) in traffic.egress_of(service) {
        if matches!(&link.peer, Peer::External { host, port: 0 } if has_port(host)) {
            continue;
        }
        let Some((rule, note)) = egress_rule(&link.peer, spec) else {
            is_complete = false;
            continue;
        };
        let new =
            || SuggestedEgressRule { rule: rule.to_string(), note: note.to_owned(), ..Default::default() };
        let entry = by_rule.entry(rule.to_string()).or_insert_with(new);
        entry.allowed = entry.allowed.saturating_add(counts.opened).saturating_add(counts.failed);
        entry.refused = entry.refused.saturating_add(counts.refused);
    }
    let (name, mut rules) = (&service.service, by_rule.into_values().collect::<Vec<_>>());
    if !is_complete {
        notes.push(format!(
            "`{name}` has destinations that are not listed: they were too many, or no valid names"
        ));
    }
    if rules.len() > EGRESS_MAX {
        notes.push(format!(
            "`{name}` has {} destinations, and only the {EGRESS_MAX} busiest are listed: cover the others with wildcards or networks",
            rules.len()
        ));
        rules.sort_by_key(|rule| Reverse((rule.allowed, rule.refused)));
        rules.truncate(EGRESS_MAX);
    }
    rules
}

/// The rule for a destination, with a note for the reader.
fn egress_rule(peer: &Peer, spec: &ServiceSpec) -> Option<(EgressRule, &'static str)> {
    let Peer::External { host, port } = peer else { return None };
    if *port == 0 {
        return Some((
            format!("{host}:*").parse().ok()?,
            "only its name was looked up: replace * with the port",
        ));
    }
    if let Some(rule) = spec.egress_inspected.iter().find(|rule| rule.to.allows(host, *port)) {
        return Some((rule.to.clone(), "keep your own entry: it has `http` or `inspect`"));
    }
    // A rule for port 80 would send in plain text what the sidecar has encrypted so far.
    match spec.egress.iter().find(|rule| rule.allows(host, *port)).filter(|rule| rule.tls_port().is_some()) {
        Some(rule) => Some((rule.clone(), "keep your own entry if it adds a secret")),
        None => Some((peer.to_string().parse().ok()?, "")),
    }
}

/// Callers that have made the same requests share a rule.
fn allow_rules(service: &ClusterName, traffic: &ObservedTraffic) -> Vec<SuggestedAllow> {
    let mut by_caller = BTreeMap::<&ClusterName, Vec<&ObservedCalls>>::new();
    for calls in traffic.calls.iter().filter(|calls| calls.service == *service) {
        calls.caller.iter().for_each(|caller| by_caller.entry(caller).or_default().push(calls));
    }
    let (mut rules, peer) = (Vec::<SuggestedAllow>::new(), Peer::Service(service.to_string()));
    for (caller, calls) in by_caller {
        let (name, (http, note)) = (caller.to_string(), http_permits(&calls));
        let links = traffic.connections.iter().filter(|(link, _)| link.caller == name && link.peer == peer);
        let refused = links.map(|(_, counts)| counts.refused).fold(0, u64::saturating_add);
        let from = if caller.app == service.app { caller.service.to_string() } else { name };
        // A caller that was refused stays apart, so that the reader can leave it out.
        let is_same = |rule: &&mut SuggestedAllow| {
            (rule.refused, refused) == (0, 0) && rule.http == http && rule.from.len() < ENTRIES_MAX
        };
        match rules.iter_mut().find(is_same) {
            Some(rule) => rule.from.push(from),
            None => rules.push(SuggestedAllow {
                from: vec![from],
                to: service.service.to_string(),
                http,
                refused,
                note: note.to_owned(),
            }),
        }
    }
    rules
}

/// The `http` list that covers the calls, with a note for the reader. An empty list allows everything.
fn http_permits(calls: &[&ObservedCalls]) -> (Vec<String>, &'static str) {
    if calls.iter().any(|calls| calls.is_stream()) {
        return (Vec::new(), "");
    }
    // Nearly every caller starts before its service once. That must not open all paths to it.
    let (failed, answered): (Vec<&ObservedCalls>, Vec<_>) =
        calls.iter().partition(|calls| calls.template.is_empty() && calls.failures == calls.count);
    let (calls, note) = if failed.is_empty() || answered.is_empty() {
        (calls, "")
    } else {
        (&answered[..], "some calls got no response from the service, and their paths are not known")
    };
    let method = |calls: &ObservedCalls| calls.known_method().unwrap_or("*");
    let unknown: BTreeSet<_> =
        calls.iter().filter(|calls| calls.template.is_empty()).map(|calls| method(calls)).collect();
    let permit = |calls: &&ObservedCalls| {
        let template = as_authorized(&calls.template)?;
        let template = if unknown.contains(method(calls)) { "" } else { &template };
        Some(format!("{} {}", method(calls), pattern_of(template)))
    };
    let Some(permits) = calls.iter().map(permit).collect::<Option<BTreeSet<String>>>() else {
        return (Vec::new(), "an `http` list would refuse its paths with `//`, `;` or an escaped slash");
    };
    if permits.len() > ENTRIES_MAX || permits.iter().any(|permit| permit.parse::<HttpPermit>().is_err()) {
        return (Vec::new(), "its paths are too many for a rule, or have no pattern");
    }
    let note = if unknown.is_empty() {
        note
    } else {
        "/** stands for paths that were not recorded, such as refused ones: narrow it"
    };
    (permits.into_iter().collect(), note)
}

#[cfg(test)]
mod tests {
    use super::super::observed::fixtures::{shop, traffic};
    use super::*;

    fn of(web_keys: &str, traffic: &ObservedTraffic) -> PolicySuggestion {
        suggest(&"o".parse().unwrap(), &shop(web_keys, ""), traffic)
    }

    #[test]
    fn egress_covers_refusals_and_keeps_tls_origination() {
        let destinations = [
            ("a.example", 0, true),
            ("a.example", 443, false),
            ("b.example", 0, true),
            ("pay.example", 80, false),
            ("fd00::5", 25, true),
            ("*.com", 443, true),
        ];
        let suggestion = of("egress = [\"https://pay.example\"]", &traffic(&[], &destinations));
        let rules: Vec<_> =
            suggestion.egress[0].rules.iter().map(|rule| (&*rule.rule, rule.refused)).collect();
        assert_eq!(
            rules,
            [("[fd00::5]:25", 1), ("a.example:443", 0), ("b.example:*", 1), ("https://pay.example", 0)]
        );
        assert!(suggestion.notes[0].contains("not listed"));
    }

    #[test]
    fn a_list_stays_within_its_limit_and_says_so() {
        let destinations: Vec<_> = (1..=70).map(|port| ("a.example", port, false)).collect();
        let suggestion = of("", &traffic(&[], &destinations));
        assert_eq!(suggestion.egress[0].rules.len(), EGRESS_MAX);
        assert!(suggestion.notes[0].contains("70 destinations"));
    }

    #[test]
    fn paths_are_read_as_sidecars_authorize_them() {
        let http = |call| of("", &traffic(&[call], &[])).allow.remove(0).http;
        assert_eq!(http("shop/web api GET /old/../new"), ["GET /new"]);
        assert_eq!(http("shop/web api GET /files/\u{202e}x"), ["GET /files/*"]);
        assert!(http("shop/web api GET /files/a%2Fb").is_empty());
    }

    #[test]
    fn calls_that_never_reached_the_service_widen_no_rule() {
        let mut seen = traffic(&["shop/web api GET", "shop/web api GET /users"], &[]);
        seen.calls[0].failures = 1;
        assert_eq!(of("", &seen).allow[0].http, ["GET /users"]);
        seen.calls.pop();
        assert_eq!(of("", &seen).allow[0].http, ["GET /**"]);
    }

    #[test]
    fn allow_rules_are_as_narrow_as_the_templates() {
        let calls = [
            "public web GET /",
            "shop/web api GET /users/{id}",
            "shop/web api POST /orders",
            "shop/web api POST",
            "shop/web db CONNECT",
            "billing/worker db CONNECT",
            "billing/worker api GET /a//b",
        ];
        let rules = of("", &traffic(&calls, &[])).allow;
        let rules: Vec<_> =
            rules.iter().map(|rule| format!("{} {} {:?}", rule.from.join(","), rule.to, rule.http)).collect();
        assert_eq!(
            rules,
            [
                "o/billing/worker api []",
                r#"web api ["GET /users/*", "POST /**"]"#,
                "o/billing/worker,web db []"
            ]
        );
    }
}
