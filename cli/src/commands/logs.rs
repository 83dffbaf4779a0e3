//! `atoll logs`

use super::{api, ids, interrupted, moments};
use crate::api::{Api, Event, encode};
use crate::args::{Global, LogsArgs};
use crate::failure::{Exit, Failure, Outcome};
use crate::out::{self, Format, Paint};
use atoll_routing::Backoff;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// Pauses between attempts to reconnect.
const PAUSE_MIN: Duration = Duration::from_millis(300);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How far before the last line a new stream starts, ms, because times are not exact. Lines that
/// were already shown are recognized by their position.
const OVERLAP_MS: u64 = 2_000;
const TAIL_MAX: u32 = 10_000;

/// What to read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct LogOptions {
    app: Option<String>,
    service: Option<String>,
    region: Option<String>,
    instance: Option<String>,
    grep: Option<String>,
    since_ms: u64,
    tail: u32,
    follow: bool,
    previous: bool,
}

pub(super) async fn run(mut args: LogsArgs, global: &Global) -> Outcome {
    if args.of.is_none() && args.instance.is_none() {
        args.of = Some(super::app_or_here(None)?);
    }
    let mut asked = LogOptions::of(&args, atoll_os::clock::unix_ms())?;
    let api = api(global)?;
    if let Some(begins) = &asked.instance {
        asked.instance = Some(ids::instance(&api, begins).await?);
    } else if let (Some(_), Some(service)) = (&global.app, &asked.service)
        && let Some(instance) = ids::instance_rather_than_app(&api, service).await?
    {
        (asked.service, asked.instance) = (None, Some(instance));
    } else if let (Some(app), None) = (&asked.app, &asked.service)
        && let Some(instance) = ids::instance_rather_than_app(&api, app).await?
    {
        (asked.app, asked.instance) = (None, Some(instance));
    }
    let view = View {
        format: global.output,
        labelled: asked.instance.is_none(),
        times: args.times,
        ends: true,
        as_notes: false,
    };
    let all = async {
        if asked.follow {
            follow(&api, &asked, view, &mut LogProgress::default()).await
        } else {
            show(&api, &asked, view).await
        }
    };
    tokio::select! {
        ended = all => ended,
        _ = tokio::signal::ctrl_c() => Err(interrupted()),
    }
}

/// Prints what a job writes, until it has ended. Also returns whether it has printed anything.
pub(super) async fn follow_job(api: &Api, app: &str, id: &str, as_notes: bool) -> (bool, Outcome) {
    let asked = LogOptions {
        app: Some(app.to_owned()),
        instance: Some(id.to_owned()),
        tail: TAIL_MAX,
        follow: true,
        ..LogOptions::default()
    };
    let view = View { format: Format::Table, labelled: false, times: false, ends: false, as_notes };
    // Control has just told of the job.
    let mut seen = LogProgress { was_connected: true, ..LogProgress::default() };
    let outcome = follow(api, &asked, view, &mut seen).await;
    (seen.lines > 0, outcome)
}

/// Shows an app's last lines on standard error, as far as they can be read.
pub(super) async fn note_tail(api: &Api, app: &str, tail: u32) {
    let asked = LogOptions { app: Some(app.to_owned()), tail, ..LogOptions::default() };
    let view = View { format: Format::Table, labelled: true, times: false, ends: false, as_notes: true };
    if let Err(failure) = show(api, &asked, view).await {
        out::note(&failure.what);
    }
}

impl LogOptions {
    fn of(args: &LogsArgs, now_ms: u64) -> Outcome<Self> {
        let (mut app, mut service, mut instance) = (None, args.service.clone(), args.instance.clone());
        match args.of.as_deref() {
            Some(id) if id.parse::<atoll_model::InstanceId>().is_ok() => match &instance {
                Some(other) if other != id => {
                    return Err(Failure::usage(format!(
                        "`{id}` and `--instance {other}` are different instances"
                    )));
                }
                _ => instance = Some(id.to_owned()),
            },
            Some(of) => match of.split_once('/') {
                Some((_, of_app)) if service.as_deref().is_some_and(|service| service != of_app) => {
                    return Err(Failure::usage(format!("`{of}` and `--service` name different services")));
                }
                Some((name, of_app)) => (app, service) = (Some(name.to_owned()), Some(of_app.to_owned())),
                None => app = Some(of.to_owned()),
            },
            None => {}
        }
        let since = args.since.as_deref().map(|text| moments::parse(text, now_ms));
        Ok(Self {
            app,
            service,
            region: args.region.clone(),
            instance,
            grep: args.grep.clone().filter(|text| !text.is_empty()),
            since_ms: since.transpose()?.unwrap_or(0),
            tail: args.tail,
            follow: args.follow,
            previous: args.previous,
        })
    }

    fn path(&self) -> String {
        let mut path = format!("/v1/logs?tail={}&follow={}", self.tail, self.follow);
        let texts = [
            ("app", &self.app),
            ("service", &self.service),
            ("region", &self.region),
            ("instance", &self.instance),
            ("grep", &self.grep),
        ];
        for (name, text) in texts {
            if let Some(text) = text {
                path.push_str(&format!("&{name}={}", encode(text)));
            }
        }
        if self.previous {
            path.push_str("&previous=true");
        }
        if self.since_ms > 0 {
            path.push_str(&format!("&since_ms={}", self.since_ms));
        }
        path
    }

    /// Names what was requested, for messages.
    fn name(&self) -> String {
        let name = match (&self.instance, &self.app, &self.service) {
            (Some(instance), _, _) => instance.clone(),
            (None, Some(app), Some(service)) => format!("{app}/{service}"),
            (None, app, service) => app.clone().or_else(|| service.clone()).unwrap_or_default(),
        };
        out::harmless(&name)
    }
}

/// How to print lines.
#[derive(Debug, Clone, Copy)]
struct View {
    format: Format,
    labelled: bool,
    times: bool,
    /// Whether to say that an instance has ended.
    ends: bool,
    /// Whether lines go to standard error, indented.
    as_notes: bool,
}

/// What has been read so far.
#[derive(Debug, Default)]
struct LogProgress {
    /// Position after the last line of each instance.
    positions: BTreeMap<String, u64>,
    /// Time of the latest line.
    at_ms: u64,
    /// Lines up to this time may arrive again.
    again_until_ms: u64,
    lines: u64,
    /// Instances that could not be read.
    errors: u64,
    /// Number of instances, from the event `end`.
    instances: Option<u64>,
    /// Whether control has answered before, so that it is worth waiting for.
    was_connected: bool,
}

/// Prints existing lines.
async fn show(api: &Api, asked: &LogOptions, view: View) -> Outcome {
    let mut seen = LogProgress::default();
    let ended = read(api, asked, view, &mut seen).await?;
    if out::stdout_gone() {
        return Ok(());
    }
    if !ended {
        return Err(Failure::new(Exit::Unreachable, "control closed the stream before it sent all lines"));
    }
    if seen.instances == Some(0) && asked.previous {
        out::note(&format!("no instance of `{}` was replaced in this time", asked.name()));
        return Ok(());
    }
    if seen.instances == Some(0) {
        return Err(Failure::failed(format!("`{}` has no instances", asked.name()))
            .fix("name an app, APP/SERVICE or an instance; `atoll instances` lists instances"));
    }
    if seen.errors > 0 {
        return Err(Failure::failed("some logs could not be read; see above"));
    }
    if seen.lines == 0 {
        out::note(match (&asked.grep, asked.since_ms) {
            (None, 0) => "no output yet",
            _ => "no matching lines",
        });
    }
    Ok(())
}

/// Prints existing and new lines, including those of instances that start later. Reconnects when
/// control restarts.
async fn follow(api: &Api, asked: &LogOptions, view: View, seen: &mut LogProgress) -> Outcome {
    let (mut backoff, mut asked) = (Backoff::new(PAUSE_MIN, PAUSE_MAX), asked.clone());
    loop {
        let before = seen.lines;
        let why = match read(api, &asked, view, seen).await {
            Ok(true) => return Ok(()),
            _ if out::stdout_gone() => return Ok(()),
            Ok(false) => "control closed the stream".to_owned(),
            Err(failure) if failure.exit == Exit::Unreachable && seen.was_connected => failure.what,
            Err(failure) => return Err(failure),
        };
        if seen.lines > before {
            backoff.reset();
        }
        if backoff.attempts() == 0 {
            out::note(&out::for_stderr(Paint::Dim, &format!("{}; reconnecting", out::harmless(&why))));
        }
        tokio::time::sleep(backoff.without_jitter()).await;
        if seen.at_ms > 0 {
            let away = atoll_os::clock::unix_ms().saturating_sub(seen.at_ms);
            let overlap_ms = OVERLAP_MS + away / 128;
            asked.since_ms = asked.since_ms.max(seen.at_ms.saturating_sub(overlap_ms));
            seen.again_until_ms = seen.at_ms + overlap_ms;
            asked.tail = TAIL_MAX;
        }
    }
}

/// Prints a stream's lines. Returns whether the stream ended properly.
async fn read(api: &Api, asked: &LogOptions, view: View, seen: &mut LogProgress) -> Outcome<bool> {
    let mut events = api.events(&asked.path()).await?;
    seen.was_connected = true;
    while let Some(Event { name, data, .. }) = events.next().await? {
        let fields: Value = serde_json::from_str(&data).map_err(|error| {
            Failure::failed(format!("the API sent an event that is not valid JSON: {error}"))
        })?;
        match name.as_str() {
            "line" => {
                if seen.is_new(&fields) {
                    show_line(&fields, view);
                }
            }
            "end" => {
                seen.instances = fields["instances"].as_u64();
                return Ok(true);
            }
            "gone" if !view.ends => {}
            other => {
                seen.errors += u64::from(other == "error");
                if let Some(text) = notice(other, &fields) {
                    out::note(&out::for_stderr(Paint::Dim, &out::harmless(&text)));
                }
            }
        }
        if out::stdout_gone() {
            return Ok(false);
        }
    }
    Ok(false)
}

impl LogProgress {
    /// Whether a line has not been shown yet. Marks it as shown.
    fn is_new(&mut self, fields: &Value) -> bool {
        let instance = fields["instance"].as_str().unwrap_or_default();
        let (position, at_ms) = (fields["position"].as_u64(), fields["at_ms"].as_u64().unwrap_or(0));
        if let (Some(position), Some(last)) = (position, self.positions.get(instance)) {
            // Positions restart only if a host lost its index; then the time tells new lines from
            // old ones. Times may have moved forward.
            if position <= *last && at_ms <= self.again_until_ms {
                return false;
            }
        }
        if let Some(position) = position {
            self.positions.insert(instance.to_owned(), position);
        }
        self.at_ms = self.at_ms.max(at_ms);
        self.lines += 1;
        true
    }
}

/// Returns the message for any other event.
fn notice(name: &str, fields: &Value) -> Option<String> {
    let who = fields["instance"].as_str().map(|_| label(fields));
    match (name, who) {
        ("gone", Some(who)) => Some(format!("{who} has ended")),
        ("dropped", Some(who)) => {
            let count = fields["count"].as_u64().unwrap_or(0);
            Some(match count {
                1 => format!("{who}: 1 line was overwritten before it could be read"),
                _ => format!("{who}: {count} lines were overwritten before they could be read"),
            })
        }
        ("error" | "unavailable", Some(who)) => {
            let host = fields["host"].as_str().unwrap_or("unknown");
            Some(format!("{who} on {host}: {}", fields["detail"].as_str().unwrap_or("unknown")))
        }
        ("error" | "unavailable", None) => fields["detail"].as_str().map(str::to_owned),
        // An event of a newer version of control.
        _ => None,
    }
}

fn label(fields: &Value) -> String {
    let text = |key: &str| fields[key].as_str().unwrap_or("-");
    format!("{}/{} {}", text("service"), out::id(text("instance")), text("region"))
}

fn show_line(fields: &Value, view: View) {
    if view.format == Format::Json {
        out::json_line(fields);
        return;
    }
    let mut shown = String::new();
    if view.times {
        let at_ms = fields["at_ms"].as_u64();
        let time = at_ms.map_or_else(|| "-".to_owned(), moments::show);
        shown.push_str(&out::for_stdout(Paint::Dim, &time));
        shown.push_str("  ");
    }
    if view.labelled {
        let instance = fields["instance"].as_str().unwrap_or_default();
        let number =
            instance.bytes().fold(0_usize, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte.into()));
        shown.push_str(&out::for_stdout(Paint::Number(number), &out::harmless(&label(fields))));
        shown.push_str("  ");
    }
    let line = fields["line"].as_str().unwrap_or_default();
    shown.push_str(&if view.as_notes { out::plain(line) } else { out::written(line) });
    if fields["cut"].as_bool().unwrap_or(false) {
        shown.push_str(&out::for_stdout(Paint::Dim, " [… the line was longer]"));
    }
    if view.as_notes { out::note(&format!("  {shown}")) } else { out::data(&shown) }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::args::{Cli, Command};
    use clap::Parser;
    use serde_json::json;

    fn asked(arguments: &[&str]) -> Outcome<LogOptions> {
        let all = ["atoll", "logs"].iter().chain(arguments);
        let Command::Logs(args) = Cli::parse_from(all).command else { panic!("not logs") };
        LogOptions::of(&args, 1_000_000)
    }

    #[test]
    fn what_is_meant_becomes_one_question() {
        let id = "i-01m7y7j0mm2tdrnx316rs7e5bw";
        assert_eq!(asked(&["shop"]).unwrap().path(), "/v1/logs?tail=100&follow=false&app=shop");
        let all = ["shop/web", "-f", "-n", "5", "--region", "fra", "--since", "10s", "--grep", "a b"];
        assert_eq!(
            asked(&all).unwrap().path(),
            "/v1/logs?tail=5&follow=true&app=shop&service=web&region=fra&grep=a%20b&since_ms=990000"
        );
        for arguments in [&[id][..], &["--instance", id], &[id, "--instance", id]] {
            assert_eq!(asked(arguments).unwrap().instance.as_deref(), Some(id));
        }
        assert!(asked(&[id, "--instance", "i-other"]).is_err());
        assert!(asked(&["shop/web", "--service", "api"]).is_err());
    }

    #[test]
    fn no_line_is_shown_twice() {
        let mut seen = LogProgress::default();
        let line = |instance: &str, position: u64, at_ms: u64| json!({ "instance": instance, "position": position, "at_ms": at_ms });
        assert!(seen.is_new(&line("a", 10, 1_000)));
        assert!(seen.is_new(&line("b", 10, 1_000)));
        assert!(seen.is_new(&line("a", 20, 2_000)));
        seen.again_until_ms = 4_000;
        assert!(!seen.is_new(&line("a", 10, 1_000)));
        assert!(!seen.is_new(&line("a", 20, 2_250)), "its time was noted late");
        assert!(seen.is_new(&line("a", 5, 5_000)), "the host began to count anew");
    }
}
