//! `atoll explain` for requests that have happened: one by its id, or the latest of an app or a region.

use crate::api::{encode, query};
use crate::args::Global;
use crate::commands::api;
use crate::failure::Outcome;
use crate::out::{self, Column, Format, cell, millis};
use atoll_os::clock::unix_ms;
use serde_json::{Value, json};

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
        Format::Table => out::data(
            &each(&found["requests"]).map(|one| describe(one).join("\n")).collect::<Vec<_>>().join("\n\n"),
        ),
    }
    Ok(())
}

fn describe(request: &Value) -> Vec<String> {
    let [method, host, path, status, client, protocol, edge] =
        ["method", "host", "path", "status", "client", "protocol", "edge"].map(|key| cell(&request[key]));
    let mut lines = vec![
        format!(
            "{method} {host}{path}: {status} in {}, {} ago",
            millis(&request["duration_ms"]),
            ago(request)
        ),
        format!("  from      {client} over {protocol}, at {edge}"),
    ];
    for key in [
        "app", "service", "route", "cache", "replay", "region", "relay", "instance", "revision", "reason",
        "tries", "trace_id",
    ] {
        if request[key].as_str().is_some_and(|text| !text.is_empty()) || request[key].as_u64() > Some(1) {
            lines.push(format!("  {:<9} {}", key.trim_end_matches("_id"), cell(&request[key])));
        }
    }
    lines.push(String::new());
    let total: f64 = each(&request["hops"]).filter_map(|hop| hop["ms"].as_f64()).sum();
    for hop in each(&request["hops"]) {
        let width = (hop["ms"].as_f64().unwrap_or(0.0) / total * BAR_WIDTH).round().clamp(0.0, BAR_WIDTH);
        let line =
            format!("  {:<9} {:>9}  {}", cell(&hop["hop"]), millis(&hop["ms"]), "#".repeat(width as usize));
        lines.push(line.trim_end().to_owned());
    }
    lines.push(verdict(&request["verdict"]));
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
    out::data(&format!("The latest {} requests of {of}:\n", cell(&found["requests"])));
    let hop =
        |hop: &Value| json!({ "of": hop, "p50": millis(&hop["p50_ms"]), "p99": millis(&hop["p99_ms"]) });
    let columns = [
        Column("HOP", "of.hop"),
        Column("P50", "p50"),
        Column("P99", "p99"),
        Column("FAILED", "of.failures"),
        Column("SLOW", "of.slow"),
    ];
    out::table(&columns, &each(&found["hops"]).map(hop).collect::<Vec<_>>(), "");
    let example = |one: &Value| json!({ "of": one, "age": ago(one), "took": millis(&one["duration_ms"]) });
    let examples: Vec<_> = each(&found["examples"]).take(EXAMPLES_SHOWN).map(example).collect();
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
    out::data(&verdict(&found["verdict"]));
    if found["missing"].get(0).is_some() {
        out::note(&format!("note: without the requests of {}", cell(&found["missing"])));
    }
    Ok(())
}

fn verdict(verdict: &Value) -> String {
    let place = verdict["hop"].as_str().map(|hop| format!("Problem: {}. ", out::harmless(hop)));
    let advice = verdict["advice"].as_str().map(|advice| format!("\n{}", out::harmless(advice)));
    format!("\n{}{}{}", place.unwrap_or_default(), cell(&verdict["summary"]), advice.unwrap_or_default())
}

fn ago(request: &Value) -> String {
    out::age(unix_ms(), request["at_ms"].as_u64().unwrap_or(0))
}

fn each(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
