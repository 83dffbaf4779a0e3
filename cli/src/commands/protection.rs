//! `atoll protection`, and what `atoll plan` says about protections.

use super::api;
use super::support::named_or_here;
use crate::api::decode_all;
use crate::api::encode;
use crate::args::{Global, ProtectionArgs};
use crate::failure::Outcome;
use crate::out::{self, Column, Format, cell};
use atoll_api_types::deploys::Plan;
use atoll_api_types::protection::{EdgeProtectionView, LimitBound};
use atoll_os::clock::unix_ms;
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Requests that are shown for each rule.
const RECENT_SHOWN: usize = 3;
/// Lines that are shown of each filter's log.
const LINES_SHOWN: usize = 20;

pub(super) async fn run(args: ProtectionArgs, global: &Global) -> Outcome {
    let edges =
        api(global)?.list(&format!("/v1/apps/{}/protection", encode(&named_or_here(args.app)?))).await?;
    if global.output == Format::Json {
        out::json(&Value::Array(edges));
        return Ok(());
    }
    let edges: Vec<EdgeProtectionView> = decode_all(&edges)?;
    let mut rules = BTreeMap::<&str, Vec<&Value>>::new();
    for (name, tally) in
        edges.iter().filter_map(|edge| edge.protection.as_ref()?["rules"].as_object()).flatten()
    {
        rules.entry(name).or_default().push(tally);
    }
    let row = |(name, tallies): (&&str, &Vec<&Value>)| {
        let sum =
            |key: &str| tallies.iter().filter_map(|tally| tally[key].as_u64()).fold(0, u64::saturating_add);
        json!({ "rule": name, "refused": sum("refused"), "noted": sum("noted") })
    };
    let columns = [Column("RULE", "rule"), Column("REFUSED", "refused"), Column("NOT ENFORCED", "noted")];
    out::table(
        &columns,
        &rules.iter().map(row).collect::<Vec<_>>(),
        "no rule has objected to a request since the edges started",
    );
    for (name, tallies) in &rules {
        out::data(&format!("\n{}", out::harmless(name)));
        let mut recent: Vec<&Value> =
            tallies.iter().filter_map(|tally| tally["recent"].as_array()).flatten().collect();
        recent.sort_by_key(|event| Reverse(event["at_ms"].as_u64()));
        for event in recent.into_iter().take(RECENT_SHOWN) {
            let ago = out::age(unix_ms(), event["at_ms"].as_u64().unwrap_or(0));
            out::data(&format!(
                "  {ago} ago, {}, {}: {}",
                cell(&event["client"]),
                cell(&event["request"]),
                cell(&event["detail"])
            ));
        }
    }
    show_filters(&edges);
    let of_edges: Vec<String> = edges.iter().filter_map(of_edge).collect();
    if !of_edges.is_empty() {
        out::data(&format!("\n{}", of_edges.join("\n")));
    }
    Ok(())
}

/// Prints each filter's metrics, summed over the edges, and its latest lines.
fn show_filters(edges: &[EdgeProtectionView]) {
    let mut filters = BTreeMap::<&str, (BTreeMap<&str, i64>, Vec<&Value>)>::new();
    for (name, filter) in
        edges.iter().filter_map(|edge| edge.protection.as_ref()?["filters"].as_object()).flatten()
    {
        let (metrics, lines) = filters.entry(name).or_default();
        for (metric, value) in filter["metrics"].as_object().into_iter().flatten() {
            let sum = metrics.entry(metric).or_default();
            *sum = sum.saturating_add(value.as_i64().unwrap_or(0));
        }
        lines.extend(filter["log"].as_array().into_iter().flatten());
    }
    for (name, (metrics, mut lines)) in
        filters.into_iter().filter(|(_, (metrics, lines))| metrics.len() + lines.len() > 0)
    {
        out::data(&format!("\nmetrics and log of the filter {}", out::harmless(name)));
        metrics.iter().for_each(|(metric, sum)| out::data(&format!("  {} = {sum}", out::harmless(metric))));
        lines.sort_by_key(|line| line["at_ms"].as_u64());
        for line in &lines[lines.len().saturating_sub(LINES_SHOWN)..] {
            let ago = out::age(unix_ms(), line["at_ms"].as_u64().unwrap_or(0));
            out::data(&format!("  {ago} ago, {}: {}", cell(&line["level"]), cell(&line["text"])));
        }
    }
}

/// Says why an edge is not counted, or what its adaptive defense does.
fn of_edge(edge: &EdgeProtectionView) -> Option<String> {
    let name = cell(&edge.edge);
    if edge.why_not.is_some() {
        return Some(format!("{name} is not counted: {}", cell(&edge.why_not)));
    }
    let adaptive = &edge.protection.as_ref()?["adaptive"];
    let phase = out::harmless(adaptive["phase"].as_str()?);
    let [rate, usual, limit] =
        ["rate", "usual_rate", "limit"].map(|key| adaptive[key].as_f64().unwrap_or(0.0));
    let unusual = adaptive["unusual"]
        .get(0)
        .map(|_| format!("; unusual: {}", cell(&adaptive["unusual"])))
        .unwrap_or_default();
    Some(format!(
        "{name} is {phase}: {rate:.0}/s now, usually up to {usual:.0}/s, a flood above {limit:.0}/s{unusual}"
    ))
}

/// Says how exactly a plan's limits hold, and which names no rule protects.
pub(super) fn of_plan(plan: &Plan) -> Vec<String> {
    let limits = plan.limits.iter().map(|limit| {
        let LimitBound { burst, separate, edges, overshoot, .. } = limit;
        let (name, rate) = (cell(&limit.name), cell(&limit.rate));
        let place = match limit.scope.as_str() {
            "node" => format!("at each edge by itself (now {separate})"),
            "region" => format!("in each region by itself (now {separate})"),
            _ => "at all edges together".to_owned(),
        };
        let over = (limit.overshoot != 0)
            .then(|| format!("; {edges} edges can overshoot it by at most {overshoot} requests"));
        format!("limit {name}: {rate} with a burst of {burst} {place}{}", over.unwrap_or_default())
    });
    let open = plan.unprotected.iter().map(|domain| {
        format!("the app also answers at {}, without the rules of its other domains: name it in `domains`, or leave `domains` out", cell(domain))
    });
    limits.chain(open).collect()
}
