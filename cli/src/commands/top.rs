//! `atoll top`

use super::{api, interrupted};
use crate::api::{Api, Event, EventReader, encode};
use crate::args::{Global, TopArgs};
use crate::failure::{Exit, Failure, Outcome};
use crate::out::{self, Column, Format, Keys, Paint};
use atoll_api_types::decode;
use atoll_api_types::traffic::{CommandTop, InstanceTop, NodeTop, ServiceTop, TopSample};
use atoll_model::duration::parse_duration_ms;
use serde_json::{Value, json};

/// Intervals that control accepts.
const INTERVAL_MS: std::ops::RangeInclusive<u64> = 1_000..=60_000;
/// Switches to the alternate screen without a cursor, and back.
const SCREEN: (&str, &str) = ("\x1b[?1049h\x1b[?25l", "\x1b[?25h\x1b[?1049l");
/// Moves to the upper left corner and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[J";

const SERVICES: [Column; 11] = [
    Column("APP", "app"),
    Column("SERVICE", "service"),
    Column("REGION", "region"),
    Column("HEALTHY", "healthy_of"),
    Column("REQ/S", "requests"),
    Column("ERR/S", "failures"),
    Column("IN FLIGHT", "in_flight"),
    Column("P50", "p50"),
    Column("P99", "p99"),
    Column("CPU", "cpu_share"),
    Column("MEMORY", "memory"),
];
const COMMANDS: [Column; 7] = [
    Column("APP", "app"),
    Column("SERVICE", "service"),
    Column("COMMAND", "command"),
    Column("REQ/S", "requests"),
    Column("ERR/S", "errors"),
    Column("P50", "p50"),
    Column("P99", "p99"),
];
/// The most frequent commands that the table shows.
const COMMANDS_SHOWN: usize = 10;
const INSTANCES: [Column; 8] = [
    Column("INSTANCE", "instance"),
    Column("SERVICE", "name"),
    Column("REGION", "region"),
    Column("HOST", "host"),
    Column("STATE", "state"),
    Column("CPU", "cpu_share"),
    Column("MEMORY", "memory"),
    Column("SIDECAR", "sidecar_memory"),
];
const NODES: [Column; 5] = [
    Column("NODE", "node"),
    Column("REGION", "region"),
    Column("ROLES", "roles"),
    Column("CPU", "cpu_share"),
    Column("MEMORY", "memory"),
];

pub(super) async fn run(args: TopArgs, global: &Global) -> Outcome {
    let interval_ms = interval_ms(&args.interval)?;
    let api = api(global)?;
    let app = args.app.as_ref().map(|app| format!("&app={}", encode(app))).unwrap_or_default();
    let path = format!("/v1/top?interval_ms={interval_ms}{app}");
    tokio::select! {
        ended = watch(&api, &path, &args, global.output) => api.check_token_after(ended).await,
        _ = tokio::signal::ctrl_c() => Err(interrupted()),
    }
}

fn interval_ms(text: &str) -> Outcome<u64> {
    let ms =
        parse_duration_ms(text).map_err(|error| Failure::usage(error.to_string()).place("--interval"))?;
    match INTERVAL_MS.contains(&ms) {
        true => Ok(ms),
        false => Err(Failure::usage(format!("`{}` is not valid here; write 1s to 60s", out::harmless(text)))
            .place("--interval")),
    }
}

async fn watch(api: &Api, path: &str, args: &TopArgs, format: Format) -> Outcome {
    let mut events = api.events(path).await?;
    let on_screen = out::size().is_some() && !args.once && format == Format::Table;
    if !on_screen {
        out::note(&out::for_stderr(Paint::Dim, &format!("measuring for {}", args.interval)));
        loop {
            let turn = next(&mut events).await?;
            match format {
                Format::Json if args.once => out::json(&turn),
                Format::Json => out::json_line(&turn),
                Format::Table => out::data(&format!("{}\n", text(&decode(&turn)?, args))),
            }
            if args.once || out::stdout_gone() {
                return Ok(());
            }
        }
    }
    let (_screen, mut keys) = (Screen::open(), Keys::take());
    out::raw(&format!("{CLEAR}measuring for {}…  (press q to quit)\n", args.interval));
    loop {
        let turn = tokio::select! {
            turn = next(&mut events) => turn?,
            () = keys.wait_for(b'q') => return Ok(()),
        };
        let rows = out::size().map_or(24, |(_, rows)| rows);
        let text = text(&decode(&turn)?, args);
        let lines: Vec<&str> = text.lines().take(rows.saturating_sub(2)).collect();
        let foot = out::for_stdout(Paint::Dim, "press q to quit");
        out::raw(&format!("{CLEAR}{}\n\n{foot}", lines.join("\n")));
        if out::stdout_gone() {
            return Ok(());
        }
    }
}

async fn next(events: &mut EventReader) -> Outcome<Value> {
    while let Some(Event { name, data, .. }) = events.next().await? {
        if name == "top" {
            return serde_json::from_str(&data).map_err(|error| {
                Failure::failed(format!("the API sent an event that is not valid JSON: {error}"))
            });
        }
    }
    Err(Failure::new(Exit::Unreachable, "control closed the stream"))
}

/// Shows the alternate screen until it is dropped.
struct Screen;

impl Screen {
    fn open() -> Self {
        out::raw(SCREEN.0);
        Self
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        out::raw(SCREEN.1);
    }
}

fn text(turn: &TopSample, args: &TopArgs) -> String {
    let mut parts = Vec::new();
    let services: Vec<Value> = turn.services.iter().map(service_row).collect();
    parts.push(match services.as_slice() {
        [] => "no instances".to_owned(),
        services => out::table_text(&SERVICES, services),
    });
    if !turn.commands.is_empty() {
        let commands: Vec<Value> = turn.commands.iter().take(COMMANDS_SHOWN).map(command_row).collect();
        parts.push(out::table_text(&COMMANDS, &commands));
    }
    if args.instances && !turn.instances.is_empty() {
        let instances: Vec<Value> = turn.instances.iter().map(instance_row).collect();
        parts.push(out::table_text(&INSTANCES, &instances));
    }
    if !turn.nodes.is_empty() && args.app.is_none() {
        let nodes: Vec<Value> = turn.nodes.iter().map(node_row).collect();
        parts.push(out::table_text(&NODES, &nodes));
    }
    for missing in &turn.missing {
        let what = out::harmless(missing.node.as_ref().unwrap_or(&missing.region));
        parts.push(format!("not measured: {what} ({})", out::harmless(&missing.detail)));
    }
    parts.join("\n\n")
}

fn service_row(service: &ServiceTop) -> Value {
    let mut row = with_load(json!(service), service.cpu, service.memory_bytes);
    row["healthy_of"] = format!("{}/{}", service.healthy, service.instances).into();
    row["requests"] = service.requests_per_s.map(|rate| format!("{rate:.1}")).into();
    row["failures"] = service.failures_per_s.map(|rate| format!("{rate:.1}")).into();
    row["p50"] = out::millis(&service.p50_ms.into()).into();
    row["p99"] = out::millis(&service.p99_ms.into()).into();
    row
}

fn command_row(command: &CommandTop) -> Value {
    let mut row = json!(command);
    row["requests"] = format!("{:.1}", command.requests_per_s).into();
    row["errors"] = format!("{:.1}", command.errors_per_s).into();
    row["p50"] = out::millis(&command.p50_ms.into()).into();
    row["p99"] = out::millis(&command.p99_ms.into()).into();
    row
}

fn instance_row(instance: &InstanceTop) -> Value {
    let program = instance.program.as_ref();
    let mut row =
        with_load(json!(instance), program.map(|load| load.cpu), program.map(|load| load.memory_bytes));
    row["name"] = format!("{}/{}", instance.app, instance.service).into();
    row["sidecar_memory"] = instance.sidecar.as_ref().map(|load| mebibytes(load.memory_bytes)).into();
    row
}

fn node_row(node: &NodeTop) -> Value {
    with_load(json!(node), Some(node.load.cpu), Some(node.load.memory_bytes))
}

fn with_load(mut row: Value, cpu: Option<f64>, memory_bytes: Option<u64>) -> Value {
    row["cpu_share"] = cpu.map(|cpu| format!("{:.1} %", cpu * 100.0)).into();
    row["memory"] = memory_bytes.map(mebibytes).into();
    row
}

fn mebibytes(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn an_interval_has_bounds() {
        assert_eq!(interval_ms("1.5s").unwrap(), 1_500);
        for wrong in ["0s", "61s", "1"] {
            assert_eq!(interval_ms(wrong).unwrap_err().exit, Exit::Usage, "{wrong}");
        }
    }

    #[test]
    fn what_was_not_measured_is_not_shown() {
        let turn = json!({
            "services": [
                { "app": "shop", "service": "web", "region": "fra", "instances": 2, "healthy": 1,
                  "requests_per_s": 12.34, "failures_per_s": 0.0, "in_flight": 3, "p50_ms": 1.234, "p99_ms": 56.7,
                  "cpu": 0.125, "memory_bytes": 3_145_728 },
                { "app": "shop", "service": "web", "region": "was", "instances": 1, "healthy": 1,
                  "requests_per_s": null, "p50_ms": null },
            ],
            "missing": [{ "node": "was1-gateway", "region": "was", "detail": "away" },
                { "region": "fra", "detail": "no answer" }],
        });
        let args = TopArgs { app: None, once: true, interval: "1s".to_owned(), instances: false };
        let text = text(&decode(&turn).unwrap(), &args);
        let words: Vec<Vec<&str>> = text.lines().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(
            words[1],
            [
                "shop", "web", "fra", "1/2", "12.3", "0.0", "3", "1.2", "ms", "57", "ms", "12.5", "%", "3.0",
                "MiB"
            ]
        );
        assert_eq!(words[2], ["shop", "web", "was", "1/1", "-", "-", "-", "-", "-", "-", "-"]);
        assert!(
            text.ends_with("not measured: was1-gateway (away)\n\nnot measured: fra (no answer)"),
            "{text}"
        );
    }
}
