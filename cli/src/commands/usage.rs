//! `atoll usage`

use super::support::with_org;
use super::{api, quotas};
use crate::api::query;
use crate::args::{Global, UsageArgs, UsageGroup};
use crate::failure::{Failure, Outcome};
use crate::out::{self, Column, Format, csv};
use atoll_model::size::format_size;
use atoll_os::clock::unix_ms;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use time::Date;
use time::macros::format_description;

/// The fields of the API that are added up, with their headings.
const AMOUNTS: [Column; 6] = [
    Column("CPU", "cpu_ms"),
    Column("MEMORY", "memory_byte_seconds"),
    Column("STORAGE", "storage_byte_seconds"),
    Column("REQUESTS", "requests"),
    Column("IN", "received_bytes"),
    Column("OUT", "sent_bytes"),
];

pub(super) async fn run(args: UsageArgs, global: &Global) -> Outcome {
    if args.csv && global.output == Format::Json {
        return Err(Failure::usage("choose either --csv or -o json"));
    }
    let (from, to) = match args.from {
        Some(from) => (from, args.to),
        None => days_of(&args.month.unwrap_or_else(|| out::date(unix_ms()).chars().take(7).collect()))?,
    };
    let period = format!("{from} to {}", to.as_deref().unwrap_or("today"));
    let all_orgs = args.all_orgs.then(|| "true".to_owned());
    let quotas_path =
        (!args.all_orgs && args.app.is_none()).then(|| with_org("/v1/quotas", args.org.as_deref()));
    let query = query(&[
        ("from", Some(from)),
        ("to", to),
        ("app", args.app),
        ("org", args.org),
        ("all_orgs", all_orgs),
    ]);
    let api = api(global)?;
    let days = api.list(&format!("/v1/usage{query}")).await?;
    let keys = keys(&args.by);
    let rows = add_up(&days, &keys);
    let columns: Vec<Column> = keys.iter().chain(&AMOUNTS).map(|column| Column(column.0, column.1)).collect();
    if args.csv {
        out::data(&columns.iter().map(|column| column.1).collect::<Vec<_>>().join(","));
        rows.iter().for_each(|row| out::data(&csv::line(columns.iter().map(|column| &row[column.1]))));
    } else if global.output == Format::Json {
        out::json(&Value::Array(rows));
    } else {
        out::note(&format!("{}, in UTC", out::harmless(&period)));
        let rows: Vec<Value> = rows.into_iter().map(for_people).collect();
        out::table(&columns, &rows, "nothing was used; nodes report about once a minute");
        if let Some(path) = quotas_path {
            quotas::show_use(&api.get(&path).await?);
        }
    }
    Ok(())
}

/// The first and the last day of a month.
fn days_of(month: &str) -> Outcome<(String, Option<String>)> {
    let first = Date::parse(&format!("{month}-01"), format_description!("[year]-[month]-[day]"));
    let first = first.map_err(|_| {
        Failure::usage(format!("`{}` is no month", out::harmless(month)))
            .place("--month")
            .fix("write it as 2026-01")
    })?;
    Ok((first.to_string(), Some(format!("{month}-{}", first.month().length(first.year())))))
}

/// An app's name can pass to another organization, so rows always name theirs.
fn keys(by: &[UsageGroup]) -> Vec<Column> {
    let has = |group| by.contains(&group);
    let day = has(UsageGroup::Day).then_some(Column("DAY", "day"));
    let org = (has(UsageGroup::Org) || has(UsageGroup::App)).then_some(Column("ORG", "org"));
    [day, org, has(UsageGroup::App).then_some(Column("APP", "app"))].into_iter().flatten().collect()
}

fn add_up(days: &[Value], keys: &[Column]) -> Vec<Value> {
    let mut sums = BTreeMap::<Vec<&str>, Value>::new();
    for day in days {
        let key = keys.iter().map(|key| day[key.1].as_str().unwrap_or_default()).collect();
        let sum =
            sums.entry(key).or_insert_with(|| keys.iter().map(|key| (key.1, day[key.1].clone())).collect());
        for Column(_, name) in AMOUNTS {
            sum[name] =
                json!(sum[name].as_u64().unwrap_or(0).saturating_add(day[name].as_u64().unwrap_or(0)));
        }
    }
    sums.into_values().collect()
}

fn for_people(mut row: Value) -> Value {
    for Column(_, name) in AMOUNTS {
        let amount = row[name].as_u64().unwrap_or(0);
        row[name] = match name {
            "requests" => continue,
            _ if amount == 0 => "0".to_owned(),
            "cpu_ms" if amount < 3_600_000 => format!("{:.2} s", amount as f64 / 1e3),
            "cpu_ms" => format!("{:.1} h", amount as f64 / 3.6e6),
            "memory_byte_seconds" | "storage_byte_seconds" => format!("{}·h", format_size(amount / 3_600)),
            _ => format_size(amount),
        }
        .into();
    }
    row
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_month_has_all_its_days() {
        assert_eq!(days_of("2028-02").unwrap(), ("2028-02-01".to_owned(), Some("2028-02-29".to_owned())));
        assert!(days_of("2028-13").is_err() && days_of("2028-02-03").is_err());
    }

    #[test]
    fn rows_are_added_up_by_what_is_asked_for() {
        let row = |day, org, requests| json!({ "day": day, "org": org, "app": "shop", "requests": requests });
        let days = [row("01", "a", 1), row("02", "a", 2), row("02", "b", 4)];
        let requests =
            |by| -> Value { add_up(&days, &keys(by)).iter().map(|row| row["requests"].clone()).collect() };
        assert_eq!(requests(&[UsageGroup::App]), json!([3, 4]));
        assert_eq!(requests(&[UsageGroup::Day]), json!([1, 6]));
        assert_eq!(requests(&[UsageGroup::Org, UsageGroup::Day]), json!([1, 2, 4]));
    }
}
