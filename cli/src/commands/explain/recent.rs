//! `atoll explain` for requests that have happened: one by its id, or the latest of an app or a region.

use crate::api::{encode, query};
use crate::args::Global;
use crate::commands::api;
use crate::failure::Outcome;
use crate::out::{self, Column, Format, cell};
use atoll_api_types::decode;
use atoll_api_types::traffic::{Diagnosis, FoundRequests, HopView, RecentRequest, Verdict};
use atoll_os::clock::unix_ms;
use serde_json::json;

const BAR_WIDTH: f64 = 30.0;
const EXAMPLES_SHOWN: usize = 5;

pub(super) async fn request(id: &str, app: Option<String>, global: &Global) -> Outcome {
    let found = api(global)?.get(&format!("/v1/requests/{}{}", encode(id), query(&[("app", app)]))).await;
    let found = found.map_err(|failure| match id.contains('.') {
        true => failure.fix(format!("if you mean an address, write https://{}/", out::harmless(id))),
        false => failure,
    })?;
    match global.output {
        Format::Json => out::json(&found),
        Format::Table => {
            let FoundRequests { requests, .. } = decode(&found)?;
            out::data(&requests.iter().map(|one| describe(one).join("\n")).collect::<Vec<_>>().join("\n\n"));
        }
    }
    Ok(())
}

fn describe(request: &RecentRequest) -> Vec<String> {
    let RecentRequest { method, host, path, status, client, protocol, edge, .. } = request;
    let [method, host, path, client, protocol, edge] = [method, host, path, client, protocol, edge].map(cell);
    let took = millis(Some(request.duration_ms));
    let mut lines = vec![
        format!("{method} {host}{path}: {status} in {took}, {} ago", ago(request)),
        format!("  from      {client} over {protocol}, at {edge}"),
    ];
    let (app, tries) = (Some(request.app.clone()), (request.tries > 1).then(|| request.tries.to_string()));
    for (label, value) in [
        ("app", &app),
        ("service", &request.service),
        ("route", &request.route),
        ("cache", &request.cache),
        ("replay", &request.replay),
        ("region", &request.region),
        ("relay", &request.relay),
        ("instance", &request.instance),
        ("revision", &request.revision),
        ("reason", &request.reason),
        ("tries", &tries),
        ("trace", &request.trace_id),
    ] {
        lines.extend(
            value.iter().filter(|text| !text.is_empty()).map(|text| format!("  {label:<9} {}", cell(text))),
        );
    }
    lines.push(String::new());
    let total: f64 = request.hops.iter().map(|hop| hop.ms).sum();
    for hop in &request.hops {
        let bar = "#".repeat((hop.ms / total * BAR_WIDTH).round().clamp(0.0, BAR_WIDTH) as usize);
        let line = format!("  {:<9} {:>9}  {bar}", cell(&hop.hop), millis(Some(hop.ms)));
        lines.push(line.trim_end().to_owned());
    }
    lines.push(verdict(&request.verdict));
    lines
}

pub(super) async fn diagnosis(app: Option<String>, region: Option<String>, global: &Global) -> Outcome {
    let of = app.as_deref().map_or_else(|| "all apps".to_owned(), out::harmless);
    let found =
        api(global)?.get(&format!("/v1/diagnosis{}", query(&[("app", app), ("region", region)]))).await?;
    if global.output == Format::Json {
        out::json(&found);
        return Ok(());
    }
    let found: Diagnosis = decode(&found)?;
    out::data(&format!("The latest {} requests of {of}:\n", found.requests));
    let hop = |hop: &HopView| json!({ "of": hop, "p50": millis(hop.p50_ms), "p99": millis(hop.p99_ms) });
    let columns = [
        Column("HOP", "of.hop"),
        Column("P50", "p50"),
        Column("P99", "p99"),
        Column("FAILED", "of.failures"),
        Column("SLOW", "of.slow"),
    ];
    out::table(&columns, &found.hops.iter().map(hop).collect::<Vec<_>>(), "");
    let example =
        |one: &RecentRequest| json!({ "of": one, "age": ago(one), "took": millis(Some(one.duration_ms)) });
    let examples: Vec<_> = found.examples.iter().take(EXAMPLES_SHOWN).map(example).collect();
    if !examples.is_empty() {
        out::data("");
        let columns = [
            Column("REQUEST", "of.id"),
            Column("AGE", "age"),
            Column("STATUS", "of.status"),
            Column("TOOK", "took"),
            Column("AT", "of.verdict.hop"),
            Column("PATH", "of.path"),
        ];
        out::table(&columns, &examples, "");
    }
    out::data(&verdict(&found.verdict));
    if !found.missing.is_empty() {
        out::note(&format!("note: without the requests of {}", cell(&found.missing)));
    }
    Ok(())
}

fn verdict(verdict: &Verdict) -> String {
    let place = verdict.hop.map(|hop| format!("Problem: {}. ", cell(&hop)));
    let advice = verdict.advice.as_ref().map(|advice| format!("\n{}", out::harmless(advice)));
    format!("\n{}{}{}", place.unwrap_or_default(), cell(&verdict.summary), advice.unwrap_or_default())
}

fn ago(request: &RecentRequest) -> String {
    out::age(unix_ms(), request.at_ms)
}

fn millis(ms: Option<f64>) -> String {
    out::millis(&ms.into())
}
