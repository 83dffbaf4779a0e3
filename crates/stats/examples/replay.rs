//! Replays an access log in Common Log Format from stdin, as an edge and control would count it. Prints the busiest
//! templates, how many hours are called unusual, and how many are once a fault is added to them.
#![allow(clippy::print_stdout, reason = "a report")]

use atoll_stats::history::{History, Observed, hour_of};
use atoll_stats::paths::{Paths, Visit};
use atoll_stats::unusual::{UnusualKind, judge};
use atoll_stats::{Counted, Table, Tally};
use std::collections::BTreeMap;
use std::io::BufRead;
use std::time::Duration;
use time::OffsetDateTime;
use time::macros::format_description;

/// Hours before all rules apply.
const WARM_UP: u32 = 7 * 24;
/// Requests from which an endpoint's hour counts as busy.
const BUSY: u64 = 50;

/// The time in ms since 1970, method, path and status.
fn parse(line: &str) -> Option<(u64, String, String, u16)> {
    let (time, rest) = line.split_once('[')?.1.split_once("] \"")?;
    let form = format_description!(
        "[day]/[month repr:short]/[year]:[hour]:[minute]:[second] [offset_hour][offset_minute]"
    );
    let at_ms = u64::try_from(OffsetDateTime::parse(time, form).ok()?.unix_timestamp()).ok()? * 1000;
    let (request, rest) = rest.split_once("\" ")?;
    let mut words = request.split([' ', '?']);
    Some((
        at_ms,
        words.next()?.to_owned(),
        format!("/{}", words.next()?.trim_start_matches('/')),
        rest.get(..3)?.parse().ok()?,
    ))
}

fn main() {
    let lines = std::io::stdin().lock().split(b'\n').map_while(Result::ok);
    let mut requests: Vec<_> = lines.filter_map(|line| parse(&String::from_utf8_lossy(&line))).collect();
    requests.sort_by_key(|request| request.0);
    let (mut edge, mut control, mut observed) =
        (Table::new(32_768), Paths::<History>::default(), Observed::new());
    let mut counts = BTreeMap::<String, u64>::new();
    for of_hour in requests.chunk_by(|a, b| hour_of(a.0) == hour_of(b.0)) {
        let hour = hour_of(of_hour[0].0);
        for (_, method, path, status) in of_hour {
            edge.count(&Counted {
                cluster: "",
                region: "",
                route: "",
                method,
                path,
                status: *status,
                is_from_app: true,
                took: Duration::ZERO,
            });
        }
        for endpoint in edge.take(of_hour[0].0).into_iter().flat_map(|link| link.endpoints) {
            let tally = Tally::from(endpoint.tally);
            let visit = Visit {
                method: &endpoint.method,
                path: &endpoint.path,
                is_template: true,
                may_learn: true,
                requests: tally.requests(),
            };
            control.update(visit, |history| history.add(hour, &tally));
        }
        observed.insert(hour, 3600);
        control.retain(|_, _, history| history.expire(hour));
        if hour >= hour_of(requests[0].0) + WARM_UP {
            control.for_each(|_, _, history| {
                findings(history, &observed, hour)
                    .into_iter()
                    .for_each(|name| *counts.entry(name).or_default() += 1)
            });
        }
    }
    let mut templates = Vec::new();
    control.for_each(|method, path, history| {
        templates.push((history.since(0).requests(), format!("{method} {path}")))
    });
    templates.sort_unstable();
    println!(
        "{} requests in {} hours; {} endpoints at the end",
        requests.len(),
        observed.len(),
        templates.len()
    );
    templates.iter().rev().take(15).for_each(|(requests, name)| println!("{requests:>9} {name}"));
    println!();
    counts.iter().for_each(|(name, count)| println!("{count:>9} {name}"));
}

/// The names of what one hour of one endpoint counts for.
fn findings(history: &History, observed: &Observed, hour: u32) -> Vec<String> {
    let mut names: Vec<_> =
        judge(history, observed, hour).iter().map(|found| format!("unusual: {:?}", found.kind)).collect();
    let requests = history.of(hour).requests();
    names.extend((requests > 0).then(|| "hours of endpoints with requests".to_owned()));
    if requests < BUSY {
        return names;
    }
    names.push("busy hours of endpoints".to_owned());
    for (fault, kind, classes) in [
        ("ten times the requests", UnusualKind::MoreRequests, [0, 10 * requests, 0, 0, 0]),
        ("no requests", UnusualKind::FewerRequests, [0; 5]),
        ("a fifth failing", UnusualKind::Failures, [0, requests - requests / 5, 0, 0, requests / 5]),
    ] {
        let mut hours = history.save();
        hours.remove(&hour);
        let mut faulty = History::load(hours);
        faulty.add(hour, &Tally { classes, ..Tally::default() });
        let is_found = judge(&faulty, observed, hour).iter().any(|found| found.kind == kind);
        names.extend(is_found.then(|| format!("busy hours that are unusual with {fault}")));
    }
    names
}
