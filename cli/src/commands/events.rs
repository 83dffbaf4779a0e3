//! `atoll events`

use super::api;
use super::past::PastSelection;
use crate::api::{decode_all, encode, query};
use crate::args::{EventsArgs, Global};
use crate::failure::Outcome;
use crate::out::{self, Format, Paint};
use atoll_api_types::history::EventView;
use atoll_api_types::states::EventLevel;

const DEFAULT_LIMIT: u32 = 50;
const COMMIT_CHARS: usize = 8;

pub(super) async fn run(args: EventsArgs, global: &Global) -> Outcome {
    let selection = PastSelection::of(args.past, atoll_os::clock::unix_ms())?;
    let limit = args.limit.or_else(|| selection.since_ms.is_none().then_some(DEFAULT_LIMIT));
    let mut parameters = selection.parameters();
    parameters.push(("limit", limit.map(|limit| limit.to_string())));
    let events = api(global)?
        .list(&format!("/v1/apps/{}/events{}", encode(&selection.app), query(&parameters)))
        .await?;
    if args.limit.is_none() && limit == Some(events.len() as u32) {
        out::note(&format!("the latest {DEFAULT_LIMIT} events; `--since 30d` shows all"));
    }
    match global.output {
        Format::Json => out::json(&events.into()),
        _ if events.is_empty() => out::note("no events in this time"),
        _ => decode_all::<EventView>(&events)?.iter().for_each(print),
    }
    Ok(())
}

fn print(event: &EventView) {
    let kind = format!("{:<13}", out::harmless(&event.kind));
    let kind = match event.level {
        EventLevel::Error => out::for_stdout(Paint::Error, &kind),
        EventLevel::Warning => out::for_stdout(Paint::Warning, &kind),
        _ => kind,
    };
    let place = match (&event.service, &event.region) {
        (Some(service), Some(region)) => format!("{service} in {region}: "),
        (Some(service), None) => format!("{service}: "),
        _ => String::new(),
    };
    let by = event.by.as_ref().map(|by| format!(", by {by}")).unwrap_or_default();
    let time = out::for_stdout(Paint::Dim, &out::date(event.at_ms));
    out::data(&format!("{time}  {kind}  {}", out::harmless(&format!("{place}{}{by}", event.message))));
    for detail in details(event) {
        out::data(&format!("{:37}{}", "", out::for_stdout(Paint::Dim, &out::harmless(&detail))));
    }
}

fn details(event: &EventView) -> impl Iterator<Item = String> {
    let source = event.source.as_ref().map(|source| {
        let dirty = if source.commit.ends_with("-dirty") { "-dirty" } else { "" };
        format!("{:.COMMIT_CHARS$}{dirty} {} ({})", source.commit, source.message, source.author)
    });
    let repeats =
        (event.count > 1).then(|| format!("{} times until {}", event.count, out::date(event.last_ms)));
    let command = if event.kind == "job" { "atoll jobs show" } else { "atoll logs" };
    let output = event
        .instance
        .as_ref()
        .filter(|_| event.level != EventLevel::Info)
        .map(|id| format!("{command} {id}"));
    [source, repeats, output].into_iter().flatten()
}
