//! Replays an app's traffic against changed `egress` lists, `[[allow]]` rules and routes.

mod access;
mod routes;
#[cfg(test)]
mod tests;
mod verdict;

use super::observed::{ObservedCalls, ObservedTraffic, short_name};
use atoll_api_types::policy::{AffectedTraffic, TrafficImpact};
use atoll_model::app::CompiledApp;
use atoll_model::external::EgressRule;
use atoll_model::{ClusterName, OrgName, ServiceSpec};
use atoll_stats::connections::ConnectionLink;
use atoll_wire::stats::ConnectionCounts;
use routes::RouteChange;
use std::cmp::Reverse;
use verdict::{Effect, Verdict};

const AFFECTED_MAX: usize = 100;

/// Whether there is anything to replay the traffic against.
pub(crate) fn changes_rules(old: &CompiledApp, new: &CompiledApp) -> bool {
    any_service(old, new, |old, new| {
        changes_egress(old, new) || old.egress_fields != new.egress_fields || old.allow != new.allow
    }) || old.services.keys().any(|name| !new.services.contains_key(name))
        || RouteChange::between(old, new).is_some()
}

fn changes_egress(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    old.egress != new.egress || old.egress_inspected != new.egress_inspected
}

pub(crate) fn impact_of(
    org: &OrgName,
    old: &CompiledApp,
    new: &CompiledApp,
    traffic: &ObservedTraffic,
) -> TrafficImpact {
    let mut impact = TrafficImpact { window: traffic.window, ..TrafficImpact::default() };
    if let Some(routes) = RouteChange::between(old, new) {
        let public = traffic.calls.iter().filter(|calls| calls.caller.is_none() && !calls.is_stream());
        let rows = public.map(|calls| routes.judge(calls).map(|verdict| affected_calls(calls, verdict)));
        record(&mut impact, rows, "the routes are not checked: no public requests were counted");
    }
    for (name, before) in &old.services {
        let service = ClusterName { org: org.clone(), app: old.app.clone(), service: name.clone() };
        let Some(after) = new.services.get(name) else {
            let stays =
                |caller: &ClusterName| caller.app != new.app || new.services.contains_key(&caller.service);
            let calls = traffic.calls.iter().filter(|calls| calls.service == service);
            let rows = calls.filter(|calls| calls.caller.as_ref().is_some_and(stays)).map(|calls| {
                let verdict =
                    Verdict { effect: Effect::Refused, detail: "the service is removed".to_owned() };
                Some(affected_calls(calls, verdict))
            });
            record(&mut impact, rows, &format!("`{name}` is removed: no calls to it were counted"));
            continue;
        };
        impact
            .notes
            .extend(loosened_egress(before, after).map(|change| format!("`egress` of `{name}`: {change}")));
        if before.allow != after.allow {
            let rows = traffic.calls.iter().filter(|calls| calls.service == service).filter_map(|calls| {
                let verdict = access::judge_calls(&before.allow, &after.allow, calls.caller.as_ref()?, calls);
                Some(verdict.map(|verdict| affected_calls(calls, verdict)))
            });
            let unchecked = format!("`[[allow]]` of `{name}` is not checked: no calls to it were counted");
            record(&mut impact, rows, &unchecked);
        }
        if changes_egress(before, after) {
            let links = traffic.egress_of(&service).filter(|(_, counts)| !access::was_always_refused(counts));
            let rows = links.map(|(link, counts)| {
                let verdict = access::judge_egress(before, after, link)?;
                Some(affected_connections(&service, link, counts, verdict))
            });
            let unchecked =
                format!("`egress` of `{name}` is not checked: no external connections were counted");
            record(&mut impact, rows, &unchecked);
            impact.notes.extend(traffic.late_egress_note(&service));
        }
    }
    if any_service(old, new, changes_egress) {
        impact.notes.push(
            "without a private network, only connections through the forward proxy are counted".to_owned(),
        );
    }
    impact.affected.sort_by_key(|row| (row.effect == Effect::Unknown.as_str(), Reverse(row.count)));
    if impact.affected.len() > AFFECTED_MAX {
        impact.notes.push(format!("{} more are not listed", impact.affected.len() - AFFECTED_MAX));
        impact.affected.truncate(AFFECTED_MAX);
    }
    impact
}

/// The changes of egress rules that refuse nothing, and so show in no count.
fn loosened_egress<'a>(old: &'a ServiceSpec, new: &'a ServiceSpec) -> impl Iterator<Item = String> + 'a {
    let is_unlimited = |to: &EgressRule| match new.egress_inspected.iter().find(|rule| rule.to == *to) {
        Some(rule) => !rule.is_limited(),
        None => new.egress.is_empty() || new.egress.contains(to),
    };
    let limits = old.egress_inspected.iter().filter(move |rule| rule.is_limited() && is_unlimited(&rule.to));
    let secrets = old
        .egress_fields
        .iter()
        .filter(|old| !new.egress_fields.iter().any(|new| (&new.to, &new.field) == (&old.to, &old.field)));
    let is_opened = !old.egress.is_empty() && new.egress.is_empty();
    (is_opened.then(|| "without the list, every destination is allowed".to_owned()).into_iter())
        .chain(limits.map(|rule| format!("{} loses its `http` limits", rule.to)))
        .chain(
            secrets
                .map(|field| format!("requests to {} no longer get the secret `{}`", field.to, field.secret)),
        )
}

fn any_service(
    old: &CompiledApp,
    new: &CompiledApp,
    differs: fn(&ServiceSpec, &ServiceSpec) -> bool,
) -> bool {
    old.services.iter().any(|(name, old)| new.services.get(name).is_some_and(|new| differs(old, new)))
}

/// Adds the results for one changed rule. A rule without traffic gets a note, so that it does not look harmless.
fn record(impact: &mut TrafficImpact, rows: impl Iterator<Item = Option<AffectedTraffic>>, unchecked: &str) {
    let checked_before = impact.checked;
    for row in rows {
        impact.checked += 1;
        impact.affected.extend(row);
    }
    if impact.checked == checked_before {
        impact.notes.push(unchecked.to_owned());
    }
}

fn affected_connections(
    service: &ClusterName,
    link: &ConnectionLink,
    counts: &ConnectionCounts,
    verdict: Verdict,
) -> AffectedTraffic {
    AffectedTraffic {
        effect: verdict.effect.as_str().to_owned(),
        caller: short_name(service),
        destination: link.peer.to_string(),
        request: link.protocol.as_str().to_owned(),
        count: counts.opened.saturating_add(counts.failed).max(1),
        detail: verdict.detail,
    }
}

fn affected_calls(calls: &ObservedCalls, verdict: Verdict) -> AffectedTraffic {
    AffectedTraffic {
        effect: verdict.effect.as_str().to_owned(),
        caller: calls.caller.as_ref().map_or_else(|| "public".to_owned(), short_name),
        destination: short_name(&calls.service),
        request: match calls.template.as_str() {
            _ if calls.is_stream() => "connection".to_owned(),
            "" => format!("{} (other)", calls.method),
            template => format!("{} {template}", calls.method),
        },
        count: calls.count,
        detail: verdict.detail,
    }
}
