//! Remembers an app's errors before a deploy. Filters, routes and protections have no canary, so they are compared with
//! that time.

use super::canary::Counts;
use crate::state::traffic::RequestCounts;
use atoll_model::{AppName, HostSpec, OrgName};
use std::collections::BTreeMap;

/// An app that had fewer requests before its domains' settings changed is judged as if it had had this many good ones.
const ASSUMED_REQUESTS: u64 = 200;
/// The requests that a verdict or a remembered baseline needs.
pub(super) const REQUESTS_MIN: u64 = 10;
/// A period is quiet if the average error rate is this many times its own.
const INCIDENT_FACTOR: f64 = 4.0;
/// A stretch that would have this many errors at a steady rate is not quiet by chance.
const UNLIKELY_ERRORS: f64 = 12.0;
/// How long a baseline is remembered: as long as a failed deploy's errors are among the recent requests.
const BASELINE_KEPT_MS: u64 = 300_000;

/// The errors that count against a change of the domains' settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorScope {
    /// The errors of filters, authentication, replays and timeouts.
    Edges,
    /// Routes have changed. They may lead to anything, so every server error counts.
    Routes,
}

impl ErrorScope {
    pub(super) fn of_change(before: &[HostSpec], after: &[HostSpec]) -> Self {
        let [before, after] = [before, after].map(|hosts| hosts.iter().flat_map(|host| &host.routes));
        if before.eq(after) { Self::Edges } else { Self::Routes }
    }

    pub(super) fn counts(self, counts: RequestCounts) -> Counts {
        // A response that a deadline cuts off is an edge's error, whatever its status.
        let failures = counts.edge_errors.max(if self == Self::Routes { counts.failures } else { 0 });
        Counts { requests: counts.requests, failures, ..Counts::default() }
    }

    /// The requests that show an app's usual error rate. If a long stretch is far better than the average, the rest
    /// had an incident, which must excuse nothing.
    pub(super) fn without_incidents(self, periods: &[RequestCounts]) -> RequestCounts {
        let sum = |periods: &[RequestCounts]| {
            let mut sum = RequestCounts::default();
            periods.iter().for_each(|counts| sum.add(*counts));
            sum
        };
        let (all, share) = (sum(periods), |counts: &RequestCounts| self.counts(*counts).failed_share());
        let stretches = periods.split(|counts| share(counts) * INCIDENT_FACTOR > share(&all));
        let quiet = stretches.map(sum).max_by_key(|counts| counts.requests).unwrap_or_default();
        if share(&all) * quiet.requests as f64 >= UNLIKELY_ERRORS { quiet } else { all }
    }

    pub(super) fn baseline(self, before: RequestCounts) -> Counts {
        let counts = self.counts(before);
        let requests =
            if counts.failures == 0 { counts.requests.max(ASSUMED_REQUESTS) } else { counts.requests };
        Counts { requests, ..counts }
    }

    /// Where these errors occur, for messages.
    pub(super) const fn place(self) -> &'static str {
        match self {
            Self::Routes => "with its deploy's routes at the edges",
            Self::Edges => "in filters, authentication, replays or timeouts at the edges",
        }
    }
}

/// The best counts from before the deploys of the last minutes, with the time at which they were last needed.
/// Without them, the errors of a failed deploy would be the baseline of its next attempt, and excuse it.
#[derive(Debug)]
pub(super) struct Baselines {
    best: BTreeMap<(OrgName, AppName), (RequestCounts, u64)>,
    /// Since when this control knows the recent requests, ms since 1970.
    since_ms: u64,
}

impl Baselines {
    pub(super) const fn new(since_ms: u64) -> Self {
        Self { best: BTreeMap::new(), since_ms }
    }

    /// Whether the requests before a deploy are unknown, because control has restarted. The deploy is then judged
    /// as if they had all been good.
    pub(super) const fn is_lost(&self, started_ms: u64) -> bool {
        started_ms < self.since_ms
    }

    /// Whether an app had traffic before a deploy of the last minutes.
    pub(super) fn remembers(&self, (org, app): (&OrgName, &AppName), now_ms: u64) -> bool {
        let known = self.best.get(&(org.clone(), app.clone()));
        known.is_some_and(|(_, taken_ms)| now_ms.abs_diff(*taken_ms) < BASELINE_KEPT_MS)
    }

    /// The baseline for a deploy that control sees for the first time, after these `recent` requests.
    pub(super) fn choose(
        &mut self,
        (org, app): (&OrgName, &AppName),
        scope: ErrorScope,
        recent: RequestCounts,
        (started_ms, now_ms): (u64, u64),
    ) -> Counts {
        let recent = if self.is_lost(started_ms) { RequestCounts::default() } else { recent };
        self.best.retain(|_, (_, taken_ms)| now_ms.abs_diff(*taken_ms) < BASELINE_KEPT_MS);
        let (key, share) = ((org.clone(), app.clone()), |counts| scope.counts(counts).failed_share());
        let earlier =
            self.best.get(&key).map(|(counts, _)| *counts).filter(|one| share(*one) < share(recent));
        if earlier.is_none() && recent.requests >= REQUESTS_MIN {
            self.best.insert(key, (recent, now_ms));
        }
        scope.baseline(earlier.unwrap_or(recent))
    }

    /// Keeps a baseline while its release goes on, and may cause errors.
    pub(super) fn extend(&mut self, (org, app): (&OrgName, &AppName), now_ms: u64) {
        if let Some((_, needed_ms)) = self.best.get_mut(&(org.clone(), app.clone())) {
            *needed_ms = now_ms;
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn an_incident_is_no_baseline_and_steady_errors_are() {
        for (failures, expected) in [
            (&[0, 0, 9, 40, 40, 40, 0][..], (80, 0)),
            (&[40, 40, 40, 1, 1], (80, 2)),
            (&[2, 0, 0, 3, 1], (200, 6)),
            (&[40, 40], (80, 80)),
            (&[], (0, 0)),
        ] {
            let periods = Vec::from_iter(failures.iter().map(|&failures| RequestCounts {
                requests: 40,
                failures,
                edge_errors: 0,
            }));
            let usual = ErrorScope::Routes.without_incidents(&periods);
            assert_eq!((usual.requests, usual.failures), expected, "{failures:?}");
        }
    }

    #[test]
    fn the_errors_of_a_failed_deploy_are_no_baseline_for_the_next() {
        let (mut baselines, org, app) = (Baselines::new(1), OrgName::default_org(), "shop".parse().unwrap());
        let mut failures = |edge_errors, times| {
            let recent = RequestCounts { requests: 100, failures: edge_errors, edge_errors };
            baselines.choose((&org, &app), ErrorScope::Edges, recent, times).failures
        };
        assert_eq!(failures(90, (0, 1)), 0, "control has restarted during the deploy");
        let attempts = [(2, 1), (90, 10_000), (90, BASELINE_KEPT_MS + 1)];
        assert_eq!(attempts.map(|(errors, now_ms)| failures(errors, (now_ms, now_ms))), [2, 2, 90]);
    }
}
