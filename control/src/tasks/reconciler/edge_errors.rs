//! Counts the requests that fail at the edges, and that the sidecars of a new revision therefore don't see. Edges don't
//! count by revision, so the time before a deploy is the baseline.

use super::canary::{Counts, Record, ReleaseStep, judge_edges};
use crate::state::store::objects::Release;
use crate::state::traffic::{RequestCounts, Traffic};
use atoll_model::release::ReleaseSpec;
use atoll_model::{AppName, ClusterName, HostSpec, OrgName};
use std::collections::BTreeMap;

/// How long reports of edges may still be about the time in which a deploy's instances were starting.
const REPORT_LAG_MS: u64 = 4_000;
/// An app that had fewer requests before its domains' settings changed is judged as if it had had this many good ones.
const ASSUMED_REQUESTS: u64 = 200;
/// The requests that a verdict or a remembered baseline needs.
pub(super) const REQUESTS_MIN: u64 = 10;
/// How long a baseline is remembered: as long as a failed deploy's errors are among the recent requests.
const BASELINE_KEPT_MS: u64 = 300_000;

/// The part of an app that a deploy may have broken at the edges.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorScope {
    /// Only code has changed: the errors of filters, authentication, replays and timeouts count for its service.
    Service,
    /// The domains' settings have changed: those errors count for all services.
    Settings,
    /// Routes have changed too. They may lead to anything, so every server error counts.
    Routes,
}

impl ErrorScope {
    /// The scope of a deploy that has changed the domains' settings.
    pub(super) fn of_change(before: &[HostSpec], after: &[HostSpec]) -> Self {
        let [before, after] = [before, after].map(|hosts| hosts.iter().flat_map(|host| &host.routes));
        if before.eq(after) { Self::Settings } else { Self::Routes }
    }

    pub(super) fn counts(self, counts: RequestCounts) -> Counts {
        let failures = if self == Self::Routes { counts.failures } else { counts.edge_errors };
        Counts { requests: counts.requests, failures, ..Counts::default() }
    }
}

/// The best counts that each app has had before a deploy of the last minutes, with the time at which they were taken.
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

    /// The baseline for a deploy that control sees for the first time, after the `recent` requests of its app.
    pub(super) fn choose(
        &mut self,
        (org, app): (&OrgName, &AppName),
        scope: ErrorScope,
        recent: RequestCounts,
        (started_ms, now_ms): (u64, u64),
    ) -> Counts {
        if scope == ErrorScope::Service {
            return scope.counts(recent);
        }
        let recent = if self.is_lost(started_ms) { RequestCounts::default() } else { recent };
        self.best.retain(|_, (_, taken_ms)| now_ms.abs_diff(*taken_ms) < BASELINE_KEPT_MS);
        let (key, share) = ((org.clone(), app.clone()), |counts| scope.counts(counts).failed_share());
        let earlier =
            self.best.get(&key).map(|(counts, _)| *counts).filter(|one| share(*one) < share(recent));
        if earlier.is_none() && recent.requests >= REQUESTS_MIN {
            self.best.insert(key, (recent, now_ms));
        }
        let mut counts = scope.counts(earlier.unwrap_or(recent));
        if counts.failures == 0 {
            counts.requests = counts.requests.max(ASSUMED_REQUESTS);
        }
        counts
    }
}

/// The edges' errors during a release.
#[derive(Debug)]
pub(super) struct EdgeMeasurements {
    scope: ErrorScope,
    record: Record,
    /// The previous total; `None` until the deploy's instances serve.
    last: Option<Counts>,
}

impl EdgeMeasurements {
    /// Adds the edges' latest reports. Measurements of another scope start over.
    pub(super) fn update(
        known: Option<Self>,
        (traffic, baselines): (&Traffic, &mut Baselines),
        (cluster, release, scope): (&ClusterName, &Release, ErrorScope),
        now_ms: u64,
    ) -> Self {
        let (recent, total) = traffic.of_clients(cluster, scope != ErrorScope::Service, now_ms);
        let mut measured = known.filter(|known| known.scope == scope).unwrap_or_else(|| {
            let mut record = Record::default();
            record.old =
                baselines.choose((&cluster.org, &cluster.app), scope, recent, (release.started_ms, now_ms));
            Self { scope, record, last: None }
        });
        let total = scope.counts(total);
        if let Some(last) = &measured.last {
            measured.record.add(now_ms, &total.since(last), &Counts::default());
        }
        let serves = release.step.is_some() && now_ms >= release.step_ms.saturating_add(REPORT_LAG_MS);
        measured.last = (serves || measured.last.is_some()).then_some(total);
        measured
    }

    pub(super) fn objection(&self, spec: &ReleaseSpec, now_ms: u64) -> Option<ReleaseStep> {
        let place = match self.scope {
            ErrorScope::Routes => "with its deploy's routes",
            ErrorScope::Service | ErrorScope::Settings => "in filters, authentication, replays or timeouts",
        };
        let why = judge_edges(spec, &self.record, now_ms)?;
        Some(ReleaseStep::Abort(format!("{place} at the edges, {why}")))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn the_errors_of_a_failed_deploy_are_no_baseline_for_the_next() {
        let (org, app, mut baselines) = (OrgName::default_org(), "shop".parse().unwrap(), Baselines::new(1));
        let mut failures = |edge_errors, times| {
            let recent = RequestCounts { requests: 100, failures: edge_errors, edge_errors };
            baselines.choose((&org, &app), ErrorScope::Settings, recent, times).failures
        };
        assert_eq!(failures(90, (0, 1)), 0, "control has restarted during the deploy");
        let attempts = [(2, 1), (90, 10_000), (90, BASELINE_KEPT_MS + 1)];
        assert_eq!(attempts.map(|(errors, now_ms)| failures(errors, (now_ms, now_ms))), [2, 2, 90]);
    }
}
