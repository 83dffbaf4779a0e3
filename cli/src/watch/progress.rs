//! Shows the progress of a deploy. On a terminal, each service and region has a line that is
//! updated in place. Elsewhere, each region gets a new line when something changes. Slow steps are
//! named, with the reason.

use crate::out;
use atoll_api_types::deploys::{self, DeployStatus};
use atoll_api_types::states::DeployState;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// A service that stays in one step for this long is slow.
const SLOW_AFTER: Duration = Duration::from_secs(3);

/// The progress that was shown so far.
#[derive(Debug)]
pub(crate) struct Progress {
    app: String,
    /// Width of the terminal, if there is one.
    width: Option<usize>,
    /// Lines at the end of the terminal that are redrawn.
    drawn: usize,
    printed: BTreeMap<String, String>,
    /// The current step of each region and service, and when it started.
    steps: BTreeMap<(String, String), (String, Instant)>,
    reasons: BTreeSet<(String, String)>,
}

/// A service that is slow in a region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SlowService {
    /// An instance that the service is waiting for.
    pub instance: String,
    /// The message: which service is slow, where, and why.
    pub text: String,
}

/// A service in a region.
#[derive(Debug)]
struct Row<'v> {
    region: &'v str,
    service: &'v str,
    counts: &'v deploys::Counts,
}

impl Progress {
    pub(crate) fn new(app: &str) -> Self {
        Self {
            app: app.to_owned(),
            width: out::width_of_stderr(),
            drawn: 0,
            printed: BTreeMap::new(),
            steps: BTreeMap::new(),
            reasons: BTreeSet::new(),
        }
    }

    /// Prints the progress to stderr. Returns services that have become slow.
    pub(crate) fn show(&mut self, deploy: &DeployStatus, now: Instant) -> Vec<SlowService> {
        let slow = self.slow(deploy, now);
        match self.width {
            Some(width) => {
                let lines: Vec<String> =
                    self.lines(deploy, now).iter().map(|line| cut(&out::harmless(line), width)).collect();
                self.clear();
                lines.iter().for_each(|line| out::note(line));
                self.drawn = lines.len();
            }
            None => self.news(deploy).iter().for_each(|line| out::note(&out::harmless(line))),
        }
        slow
    }

    /// Removes the updated lines, so that other messages can be printed. They are redrawn below
    /// those.
    pub(crate) fn clear(&mut self) {
        if self.drawn > 0 {
            out::note_raw(&format!("\x1b[{}A\x1b[J", self.drawn));
            self.drawn = 0;
        }
    }

    /// Returns slow services, each reason once.
    fn slow(&mut self, deploy: &DeployStatus, now: Instant) -> Vec<SlowService> {
        let mut slow = Vec::new();
        for row in rows(deploy) {
            let step = step(&counts_of(std::iter::once(row.counts)), false);
            let key = (row.region.to_owned(), row.service.to_owned());
            let known = self.steps.entry(key).or_insert_with(|| (step.clone(), now));
            if known.0 != step {
                *known = (step, now);
            }
            let Some(deploys::AwaitedInstance { instance, why }) = &row.counts.waits_for else { continue };
            let long = now.saturating_duration_since(known.1) >= SLOW_AFTER;
            if long && !why.is_empty() && self.reasons.insert((instance.to_owned(), why.to_owned())) {
                let text = format!("{}/{} in {}: {why}", self.app, row.service, row.region);
                slow.push(SlowService { instance: instance.to_owned(), text });
            }
        }
        slow
    }

    /// Returns a line for each service and region, and one for the edges.
    fn lines(&self, deploy: &DeployStatus, now: Instant) -> Vec<String> {
        let delete = deploy.delete;
        let wide = rows(deploy).map(|row| row.service.len()).max().unwrap_or(0);
        let mut lines: Vec<String> = rows(deploy)
            .map(|row| {
                let step = step(&counts_of(std::iter::once(row.counts)), delete);
                let mut line = format!("{}/{:wide$}  {}  {step}", self.app, row.service, row.region);
                let since = self.steps.get(&(row.region.to_owned(), row.service.to_owned()));
                let took = since.map_or(Duration::ZERO, |(_, since)| now.saturating_duration_since(*since));
                if let Some(deploys::AwaitedInstance { why, .. }) =
                    row.counts.waits_for.as_ref().filter(|_| took >= SLOW_AFTER)
                {
                    line.push_str(&format!("  {} s: {why}", took.as_secs()));
                }
                line
            })
            .collect();
        lines.extend(edges(deploy).map(|text| format!("{}  {text}", self.app)));
        lines
    }

    /// Returns the lines that changed.
    fn news(&mut self, deploy: &DeployStatus) -> Vec<String> {
        let delete = deploy.delete;
        let regions =
            deploy.regions.iter().filter(|(region, _)| rows(deploy).any(|row| row.region == *region));
        let texts = regions.map(|(region, services)| {
            (region.clone(), format!("{region}  {}", step(&counts_of(services.values()), delete)))
        });
        let texts: Vec<(String, String)> =
            texts.chain(edges(deploy).map(|text| (String::new(), text))).collect();
        let mut lines = Vec::new();
        for (of, text) in texts {
            if self.printed.get(&of) != Some(&text) {
                lines.push(format!("{}  {text}", self.app));
                self.printed.insert(of, text);
            }
        }
        lines
    }
}

/// Jobs and external services have no instances, and so no progress.
fn rows(deploy: &DeployStatus) -> impl Iterator<Item = Row<'_>> {
    let all = deploy.regions.iter().flat_map(|(region, services)| {
        services.iter().map(move |(service, counts)| Row { region, service, counts })
    });
    let has_instances = |row: &Row<'_>| row.counts.wanted > 0 || row.counts.placed > 0 || row.counts.old > 0;
    all.filter(move |row| deploy.delete || has_instances(row))
}

/// Returns how many edges serve the deploy, once its instances are ready.
fn edges(deploy: &DeployStatus) -> Option<String> {
    let edges =
        Some(&deploy.edges).filter(|edges| deploy.state == DeployState::Serving && !edges.is_empty())?;
    let ready = edges.values().filter(|edge| edge.serves).count();
    Some(format!("edges that serve it: {ready}/{}", edges.len()))
}

/// Numbers of instances.
#[derive(Debug, Default)]
struct Counts {
    wanted: u64,
    placed: u64,
    healthy: u64,
    old: u64,
    /// The instances are healthy, and are watched for some seconds.
    watched: bool,
}

fn counts_of<'v>(services: impl Iterator<Item = &'v deploys::Counts>) -> Counts {
    services.fold(Counts::default(), |sum, counts| Counts {
        wanted: sum.wanted + u64::from(counts.wanted),
        placed: sum.placed + u64::from(counts.placed),
        healthy: sum.healthy + u64::from(counts.healthy),
        old: sum.old + u64::from(counts.old),
        watched: sum.watched || counts.watched,
    })
}

/// Describes the current step and its progress.
fn step(counts: &Counts, delete: bool) -> String {
    let Counts { wanted, placed, healthy, old, watched } = *counts;
    let step = if delete || (wanted == 0 && old > 0) {
        return if old > 0 { format!("stopping, {old} left") } else { "stopped".to_owned() };
    } else if placed == 0 && wanted > 0 {
        "placing "
    } else if healthy < wanted {
        "starting"
    } else if placed > wanted {
        return format!("draining  {wanted}/{wanted} healthy, {} more than wanted", placed - wanted);
    } else if watched {
        "watching"
    } else if old > 0 {
        "draining"
    } else {
        "healthy "
    };
    let replaced = if old > 0 { format!(", {old} of the old revision left") } else { String::new() };
    format!("{step}  {healthy}/{wanted} healthy{replaced}")
}

/// Cuts a line to the terminal's width. A wrapped line would take more lines than are redrawn.
fn cut(line: &str, width: usize) -> String {
    if line.chars().count() < width {
        return line.to_owned();
    }
    let kept: String = line.chars().take(width.saturating_sub(2)).collect();
    format!("{kept}…")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    macro_rules! status {
        ($json:tt) => {
            atoll_api_types::decode::<DeployStatus>(&json!($json)).unwrap()
        };
    }

    fn plain() -> Progress {
        Progress { width: None, ..Progress::new("shop") }
    }

    #[test]
    fn only_news_is_said() {
        let mut progress = plain();
        let at = |placed: u32, healthy: u32| {
            status!({ "state": "running", "regions": { "fra": { "web": {
                "wanted": 2, "placed": placed, "starting": placed - healthy, "healthy": healthy, "old": 0
            }}}})
        };
        assert_eq!(progress.news(&at(0, 0)), ["shop  fra  placing   0/2 healthy"]);
        assert_eq!(progress.news(&at(2, 1)), ["shop  fra  starting  1/2 healthy"]);
        assert!(progress.news(&at(2, 1)).is_empty());
        assert_eq!(progress.news(&at(2, 2)), ["shop  fra  healthy   2/2 healthy"]);
        let serving =
            status!({ "state": "serving", "edges": { "a": { "serves": true }, "b": { "serves": false } } });
        assert_eq!(progress.news(&serving), ["shop  edges that serve it: 1/2"]);
    }

    #[test]
    fn a_service_without_instances_is_not_called_healthy() {
        let deploy = status!({ "state": "running", "regions": { "fra": { "db": { "wanted": 0, "placed": 0, "old": 0 } } } });
        assert!(plain().news(&deploy).is_empty() && plain().lines(&deploy, Instant::now()).is_empty());
    }

    #[test]
    fn a_removal_counts_down() {
        let mut progress = plain();
        let at = |old: u32| status!({ "delete": true, "regions": { "fra": { "web": { "wanted": 0, "old": old } } } });
        assert_eq!(progress.news(&at(3)), ["shop  fra  stopping, 3 left"]);
        assert_eq!(progress.news(&at(0)), ["shop  fra  stopped"]);
    }

    #[test]
    fn what_is_slow_is_named_once_with_its_reason() {
        let mut progress = plain();
        let why = "it listens on 127.0.0.1:5000, not on 127.0.0.1:1: pass it $PORT";
        let waits = json!({ "instance": "i-1", "why": why });
        let deploy = status!({ "state": "running", "regions": { "fra": {
            "db": { "wanted": 1, "placed": 1, "healthy": 1 },
            "web": { "wanted": 1, "placed": 1, "healthy": 0, "waits_for": waits },
        }}});
        let start = Instant::now();
        assert!(progress.slow(&deploy, start).is_empty(), "it has just begun");
        let slow = progress.slow(&deploy, start + SLOW_AFTER);
        assert_eq!(
            slow,
            [SlowService { instance: "i-1".to_owned(), text: format!("shop/web in fra: {why}") }]
        );
        assert!(progress.slow(&deploy, start + 2 * SLOW_AFTER).is_empty());
        let lines = progress.lines(&deploy, start + 2 * SLOW_AFTER);
        assert_eq!(lines[0], "shop/db   fra  healthy   1/1 healthy");
        assert_eq!(lines[1], format!("shop/web  fra  starting  0/1 healthy  6 s: {why}"));
        assert_eq!(cut(&lines[1], 20), "shop/web  fra  sta…");
    }
}
