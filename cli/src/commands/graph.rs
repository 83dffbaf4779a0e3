//! `atoll graph`: who calls whom, and where services connect to outside the platform.

use super::api;
use crate::api::query;
use crate::args::{Global, GraphArgs};
use crate::failure::{Failure, Outcome};
use crate::out::{self, Column, Format, cell, millis};
use atoll_api_types::decode;
use atoll_api_types::traffic::ConnectionEdge;
use serde_json::{Value, json};

const REQUEST_COLUMNS: [Column; 6] = [
    Column("CALLER", "caller"),
    Column("SERVICE", "service"),
    Column("REQ/S", "of.requests_per_s"),
    Column("5XX/S", "of.failures_per_s"),
    Column("P50", "p50"),
    Column("P99", "p99"),
];
const CONNECTION_COLUMNS: [Column; 9] = [
    Column("CALLER", "of.caller"),
    Column("DESTINATION", "of.destination"),
    Column("PROTOCOL", "of.protocol"),
    Column("ACTIVE", "of.active"),
    Column("OPENED", "of.opened"),
    Column("REFUSED", "of.refused"),
    Column("FAILED", "of.failed"),
    Column("SENT", "sent"),
    Column("RECEIVED", "received"),
];

pub(super) async fn run(args: GraphArgs, global: &Global) -> Outcome {
    if args.dot && global.output == Format::Json {
        return Err(Failure::usage("`--dot` and `-o json` are two formats")
            .fix("use `--dot` for Graphviz, or `-o json` for programs"));
    }
    let api = api(global)?;
    let Some(mut answer) =
        api.get_if_known(&format!("/v1/traffic{}", query(&[("app", args.app.clone())]))).await?
    else {
        if let Some(app) = &args.app {
            // Fails if it is the app that is unknown.
            api.get(&format!("/v1/apps/{}", crate::api::encode(app))).await?;
        }
        return Err(Failure::failed("control runs an earlier version, which has no service graph")
            .fix("have an operator upgrade control with `atoll upgrade FILE`"));
    };
    if answer["connections"].is_null() {
        out::note("control runs an earlier version, which counts no connections: upgrade it to see them");
    }
    if global.output == Format::Json {
        answer
            .as_object_mut()
            .into_iter()
            .for_each(|fields| fields.retain(|key, _| key != "sites" && key != "flows"));
        out::json(&answer);
        return Ok(());
    }
    let connections: Vec<ConnectionEdge> = decode(&answer["connections"])?;
    let requests = request_rows(&answer["graph"], &connections);
    if args.dot {
        dot_lines(&requests, &connections).iter().for_each(|line| out::data(line));
    } else {
        print_tables(&requests, &connections, answer["connections_since_ms"].as_u64().unwrap_or(0));
    }
    Ok(())
}

/// Leaves out the links whose requests are connections.
fn request_rows(graph: &Value, connections: &[ConnectionEdge]) -> Vec<Value> {
    let row = |edge: &Value| {
        let (caller, service) = (
            edge["caller"].as_str().unwrap_or("public"),
            format!("{}/{}", cell(&edge["app"]), cell(&edge["service"])),
        );
        let is_stream = connections
            .iter()
            .any(|link| link.caller == caller && link.destination == service && link.protocol != "http");
        let (p50, p99) = (millis(&edge["p50_ms"]), millis(&edge["p99_ms"]));
        (!is_stream)
            .then(|| json!({ "of": edge, "caller": caller, "service": service, "p50": p50, "p99": p99 }))
    };
    graph.as_array().into_iter().flatten().filter_map(row).collect()
}

fn print_tables(requests: &[Value], connections: &[ConnectionEdge], since_ms: u64) {
    if requests.is_empty() && connections.is_empty() {
        return out::note("there were no calls in the last hour; new ones show within seconds");
    }
    if !requests.is_empty() {
        out::data("Requests in the last 10 seconds:");
        out::table(&REQUEST_COLUMNS, requests, "");
    }
    if !connections.is_empty() {
        let gap = if requests.is_empty() { "" } else { "\n" };
        out::data(&format!("{gap}Connections since {}:", out::date(since_ms)));
        let row = |link: &ConnectionEdge| json!({ "of": link, "sent": size(link.sent_bytes), "received": size(link.received_bytes) });
        out::table(&CONNECTION_COLUMNS, &connections.iter().map(row).collect::<Vec<_>>(), "");
    }
}

fn dot_lines(requests: &[Value], connections: &[ConnectionEdge]) -> Vec<String> {
    let mut lines = vec!["digraph services {".to_owned(), "  rankdir=LR; node [shape=box];".to_owned()];
    for row in requests {
        let (caller, service, rate) =
            (cell(&row["caller"]), cell(&row["service"]), cell(&row["of"]["requests_per_s"]));
        lines.push(format!("  {caller:?} -> {service:?} [label=\"{rate}/s\"];"));
    }
    for link in connections {
        let ConnectionEdge { caller, destination, protocol, opened, refused, .. } = link;
        lines.extend(link.external.then(|| format!("  {destination:?} [style=dashed];")));
        let (label, color) = match (opened, refused) {
            (0, 1..) => (format!("{protocol}: {refused} refused"), "red"),
            (_, 0) => (format!("{protocol}: {}", transfer(link)), "black"),
            _ => (format!("{protocol}: {}, {refused} refused", transfer(link)), "red"),
        };
        lines.push(format!("  {caller:?} -> {destination:?} [label={label:?}, color={color}];"));
    }
    lines.push("}".to_owned());
    lines
}

fn transfer(link: &ConnectionEdge) -> String {
    format!("{} opened, {} sent, {} received", link.opened, size(link.sent_bytes), size(link.received_bytes))
}

fn size(bytes: u64) -> String {
    let units = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];
    match units.into_iter().find(|(_, shift)| bytes >> shift > 0) {
        Some((unit, shift)) => format!("{:.1} {unit}", bytes as f64 / (1_u64 << shift) as f64),
        None => format!("{bytes} B"),
    }
}
