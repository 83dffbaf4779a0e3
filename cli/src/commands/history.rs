//! `atoll history`

use super::api;
use super::past::PastSelection;
use crate::api::query;
use crate::args::{Global, HistoryArgs};
use crate::failure::{Failure, Outcome};
use crate::out::{self, Column, Format, csv};
use atoll_api_types::decode;
use atoll_api_types::history::HistoryView;
use atoll_model::duration::parse_duration_ms;
use atoll_model::size::format_size;
use serde_json::{Value, json};

const MINUTE_MS: u64 = 60_000;
const ROWS: u64 = 30;
const STEP_MINUTES: [u64; 9] = [1, 2, 5, 15, 30, 60, 120, 360, 720];
const AMOUNTS: [Column; 7] = [
    Column("REQUESTS", "requests"),
    Column("ERRORS", "errors"),
    Column("HITS", "cache_hits"),
    Column("P50", "p50_ms"),
    Column("P99", "p99_ms"),
    Column("CPU", "cpu_cores"),
    Column("MEMORY", "memory_bytes"),
];

pub(super) async fn run(args: HistoryArgs, global: &Global) -> Outcome {
    if args.csv && global.output == Format::Json {
        return Err(Failure::usage("--csv and --json are two formats").fix("leave one of them out"));
    }
    let now_ms = atoll_os::clock::unix_ms();
    let selection = PastSelection::of(args.past, now_ms)?;
    let step_ms = match &args.step {
        Some(step) => parse_duration_ms(step)
            .map_err(|error| Failure::usage(out::harmless(&error.to_string())).place("--step"))?,
        None => default_step_ms(
            selection
                .since_ms
                .map_or(60 * MINUTE_MS, |since_ms| selection.until_ms.unwrap_or(now_ms) - since_ms),
        ),
    };
    let mut parameters = selection.parameters();
    parameters.extend([
        ("app", Some(selection.app)),
        ("region", args.region),
        ("by", args.by.clone()),
        ("step_ms", Some(step_ms.to_string())),
    ]);
    let answer = api(global)?.get(&format!("/v1/history{}", query(&parameters))).await?;
    let history: HistoryView = decode(&answer)?;
    if args.step.is_some() && history.step_ms != step_ms {
        out::note(&format!(
            "the step is {}: history is kept by the minute for two days, and then by the hour",
            out::span(history.step_ms / 1000)
        ));
    }
    let group = [Column("SERVICE", "service"), Column("REGION", "region")]
        .into_iter()
        .find(|column| args.by.as_deref() == Some(column.1));
    let columns: Vec<Column> = [Column("TIME", "time")].into_iter().chain(group).chain(AMOUNTS).collect();
    if global.output == Format::Json {
        out::json(&answer);
    } else if args.csv {
        let names: Vec<&str> = columns.iter().map(|column| column.1).chain(["observed_ms"]).collect();
        out::data(&names.join(","));
        rows(&history).for_each(|row| out::data(&csv::line(names.iter().map(|name| &row[*name]))));
    } else {
        out::table(
            &columns,
            &rows(&history).map(for_people).collect::<Vec<_>>(),
            "nothing was recorded in this time",
        );
    }
    Ok(())
}

fn default_step_ms(range_ms: u64) -> u64 {
    STEP_MINUTES.into_iter().find(|minutes| minutes * MINUTE_MS * ROWS >= range_ms).unwrap_or(24 * 60)
        * MINUTE_MS
}

/// From the first point that was recorded. A gap after it has a row without amounts.
fn rows(history: &HistoryView) -> impl Iterator<Item = Value> {
    history.series.iter().flat_map(move |series| {
        (0..).zip(&series.points).skip_while(|(_, point)| point.is_none()).map(move |(step, point)| {
            let mut row = json!(point);
            row["time"] =
                out::date(history.from_ms.saturating_add(history.step_ms.saturating_mul(step))).into();
            (row["service"], row["region"]) = (json!(series.service), json!(series.region));
            row
        })
    })
}

fn for_people(mut row: Value) -> Value {
    if row["requests"].is_null() {
        row["requests"] = "no data".into();
    }
    for name in ["p50_ms", "p99_ms"] {
        row[name] = out::millis(&row[name]).into();
    }
    row["cpu_cores"] = row["cpu_cores"].as_f64().map(|cores| format!("{:.1} %", cores * 100.0)).into();
    row["memory_bytes"] = row["memory_bytes"].as_u64().map(format_size).into();
    row
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_gap_is_no_zero() {
        let answer =
            json!({ "step_ms": MINUTE_MS, "series": [{ "points": [null, { "requests": 0 }, null] }] });
        let shown: Vec<_> = rows(&decode(&answer).unwrap())
            .map(for_people)
            .map(|row| json!([row["time"], row["requests"]]))
            .collect();
        assert_eq!(shown, [json!(["1970-01-01 00:01:00Z", 0]), json!(["1970-01-01 00:02:00Z", "no data"])]);
    }
}
