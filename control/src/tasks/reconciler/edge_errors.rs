//! Counts the requests that fail at the edges, and that the sidecars of a new revision therefore don't see. Edges don't
//! count by revision, so the time before a deploy is the baseline.

use super::canary::{Counts, Record, ReleaseStep, doubt_edges, fails_more, judge_edges};
use crate::apps::revision_shares::share_of;
use crate::state::store::objects::Release;
use crate::state::traffic::{RequestCounts, Traffic};
use atoll_model::release::ReleaseSpec;
use atoll_model::{AppName, ClusterName, HostSpec, OrgName, ServiceName, Share};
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

/// An app, or one of its services.
type BaselineKey = (OrgName, AppName, Option<ServiceName>);

/// The best counts from before the deploys of the last minutes, with the time at which they were last needed.
/// Without them, the errors of a failed deploy would be the baseline of its next attempt, and excuse it.
#[derive(Debug)]
pub(super) struct Baselines {
    best: BTreeMap<BaselineKey, (RequestCounts, u64)>,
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
        let known = self.best.get(&(org.clone(), app.clone(), None));
        known.is_some_and(|(_, taken_ms)| now_ms.abs_diff(*taken_ms) < BASELINE_KEPT_MS)
    }

    /// The baseline for a deploy that control sees for the first time, after these `recent` requests.
    pub(super) fn choose(
        &mut self,
        key: BaselineKey,
        scope: ErrorScope,
        recent: RequestCounts,
        (started_ms, now_ms): (u64, u64),
    ) -> Counts {
        let recent = if self.is_lost(started_ms) { RequestCounts::default() } else { recent };
        self.best.retain(|_, (_, taken_ms)| now_ms.abs_diff(*taken_ms) < BASELINE_KEPT_MS);
        let share = |counts| scope.counts(counts).failed_share();
        let stored = |key: &BaselineKey| self.best.get(key).map(|(counts, _)| *counts);
        // If the whole app had no errors, none of its services had any.
        let of_app =
            stored(&(key.0.clone(), key.1.clone(), None)).filter(|one| scope.counts(*one).failures == 0);
        let earlier = of_app.or_else(|| stored(&key)).filter(|one| share(*one) < share(recent));
        let best = earlier.unwrap_or(recent);
        if scope == ErrorScope::Service || (earlier.is_none() && recent.requests >= REQUESTS_MIN) {
            self.best.insert(key, (best, now_ms));
        }
        let mut counts = scope.counts(best);
        if counts.failures == 0 && scope != ErrorScope::Service {
            counts.requests = counts.requests.max(ASSUMED_REQUESTS);
        }
        counts
    }

    /// Keeps a baseline while its release goes on, and may cause errors.
    fn extend(&mut self, key: &BaselineKey, now_ms: u64) {
        if let Some((_, needed_ms)) = self.best.get_mut(key) {
            *needed_ms = now_ms;
        }
    }
}

/// The edges' errors during a release.
#[derive(Debug)]
pub(super) struct EdgeMeasurements {
    scope: ErrorScope,
    record: Record,
    /// The whole app's requests in the minutes before the release, in case a later deploy changes the scope.
    app_before: RequestCounts,
    /// The requests of the last seconds before the release. The minutes before may have an incident that is over.
    just_before: Counts,
    /// The requests while the new instances were starting, which only the previous revision served.
    before_first_step: Counts,
    /// The previous total, and when it was taken.
    last: (Counts, u64),
    /// When the release's first step began, ms since 1970.
    first_step_ms: Option<u64>,
}

impl EdgeMeasurements {
    /// Adds the edges' latest reports. Measurements of another scope start over.
    pub(super) fn update(
        known: Option<Self>,
        (traffic, baselines): (&Traffic, &mut Baselines),
        (cluster, release, scope): (&ClusterName, &Release, ErrorScope),
        now_ms: u64,
    ) -> Self {
        let service = (scope == ErrorScope::Service).then(|| cluster.service.clone());
        let (recent, total) = traffic.of_clients(cluster, service.is_none(), now_ms);
        let (key, total) = ((cluster.org.clone(), cluster.app.clone(), service), scope.counts(total));
        let app_before = known.as_ref().map(|known| known.app_before);
        let just_before = known.as_ref().map(|known| known.just_before.clone());
        let Some(mut measurements) = known.filter(|known| known.scope == scope) else {
            // By now, the recent requests may have the release's own errors.
            let recent = app_before.unwrap_or(recent);
            let app_before = app_before.unwrap_or_else(|| traffic.of_clients(cluster, true, now_ms).0);
            let just_before = just_before
                .unwrap_or_else(|| scope.counts(traffic.of_clients_since(&key.0, &key.1, key.2.as_ref(), 0)));
            let baseline = baselines.choose(key, scope, recent, (release.started_ms, now_ms));
            return Self { app_before, just_before, ..Self::new(scope, baseline, (total, now_ms)) };
        };
        baselines.extend(&key, now_ms);
        measurements.add(release, total, now_ms);
        measurements
    }

    fn new(scope: ErrorScope, baseline: Counts, last: (Counts, u64)) -> Self {
        let mut record = Record::default();
        record.old = baseline;
        Self {
            scope,
            record,
            app_before: RequestCounts::default(),
            just_before: Counts::default(),
            before_first_step: Counts::default(),
            last,
            first_step_ms: None,
        }
    }

    fn add(&mut self, release: &Release, total: Counts, now_ms: u64) {
        let (increase, from_ms) = (total.since(&self.last.0), self.last.1);
        self.last = (total, now_ms);
        self.first_step_ms = self.first_step_ms.or_else(|| release.step.map(|_| release.step_ms));
        let is_after = |start_ms: u64| from_ms >= start_ms.saturating_add(REPORT_LAG_MS);
        match self.first_step_ms {
            Some(step_ms) if is_after(step_ms) => self.record.add(now_ms, &increase, &Counts::default()),
            None if is_after(release.started_ms) => {
                self.before_first_step.add(&increase);
            }
            Some(_) | None => {}
        }
    }

    /// Whether the errors may be those of a previous revision that broke after the baseline was taken. Its last seconds
    /// may still have good requests, so a quarter of the present rate suffices.
    fn may_be_repair(&self, share: Share) -> bool {
        let (rate, starting) = (self.record.new.failed_share(), &self.before_first_step);
        // New settings apply while the instances start.
        let has_later_counts = self.scope == ErrorScope::Service && starting.requests > 0;
        let previous = if has_later_counts { starting } else { &self.just_before };
        // Settings that fail the canary's requests too repair nothing.
        let fails_all = self.scope != ErrorScope::Service
            && self.record.new.requests >= REQUESTS_MIN * 10_000 / u64::from(share.hundredths()).max(1)
            && self.record.new.failures >= self.record.new.requests;
        previous.failures > 0 && previous.failed_share() >= rate / 4.0 && !fails_all
    }

    /// Corrects the step that the sidecars' counts have led to.
    pub(super) fn review(
        &self,
        step: ReleaseStep,
        release: &Release,
        spec: &ReleaseSpec,
        now_ms: u64,
    ) -> ReleaseStep {
        let place = match self.scope {
            ErrorScope::Routes => "with its deploy's routes",
            ErrorScope::Service | ErrorScope::Settings => "in filters, authentication, replays or timeouts",
        };
        let (Record { new, old, .. }, starting) = (&self.record, &self.before_first_step);
        let share = share_of(release, spec);
        let mut latest = self.just_before.clone();
        latest.add(starting);
        let objection = judge_edges(spec, &self.record, now_ms).or_else(|| {
            (latest.requests >= REQUESTS_MIN && fails_more(new, &latest)).then(|| {
                format!(
                    "{} of {} requests fail; just before the release, {} of {} did",
                    new.failures, new.requests, latest.failures, latest.requests
                )
            })
        });
        // Errors are excused only as far as each of these periods had them.
        let usual =
            [old, &self.just_before, starting].map(Counts::failed_share).into_iter().fold(1.0, f64::min);
        let doubt = match objection {
            Some(why) if !self.may_be_repair(share) => {
                return ReleaseStep::Abort(format!("{place} at the edges, {why}"));
            }
            why => why.or_else(|| doubt_edges(spec, &self.record, (share, usual), now_ms)),
        };
        match doubt.filter(|_| !matches!(step, ReleaseStep::Abort(_))) {
            Some(why) => ReleaseStep::Wait(format!(
                "{place} at the edges, {why}. Either revision may be the cause: run `atoll release promote` or `abort`"
            )),
            None => step,
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::super::canary::tests::release;
    use super::*;

    fn key(service: Option<&str>) -> BaselineKey {
        (OrgName::default_org(), "shop".parse().unwrap(), service.map(|name| name.parse().unwrap()))
    }

    fn recent(edge_errors: u64) -> RequestCounts {
        RequestCounts { requests: 100, failures: edge_errors, edge_errors }
    }

    #[test]
    fn the_errors_of_a_failed_deploy_are_no_baseline_for_the_next() {
        let mut baselines = Baselines::new(1);
        let mut failures =
            |errors, times| baselines.choose(key(None), ErrorScope::Settings, recent(errors), times).failures;
        assert_eq!(failures(90, (0, 1)), 0, "control has restarted during the deploy");
        let attempts = [(2, 1), (90, 10_000), (90, BASELINE_KEPT_MS + 1)];
        assert_eq!(attempts.map(|(errors, now_ms)| failures(errors, (now_ms, now_ms))), [2, 2, 90]);
    }

    #[test]
    fn nor_are_they_for_a_canary_of_code_alone() {
        for (service, scope) in [(None, ErrorScope::Settings), (Some("web"), ErrorScope::Service)] {
            let (mut baselines, now_ms) = (Baselines::new(0), 2 * BASELINE_KEPT_MS);
            baselines.choose(key(service), scope, recent(0), (1, 1));
            baselines.extend(&key(service), now_ms - 1);
            let baseline =
                baselines.choose(key(Some("web")), ErrorScope::Service, recent(20), (now_ms, now_ms));
            assert_eq!(baseline.failures, 0, "after a deploy with {scope:?}");
        }
    }

    #[test]
    fn a_release_with_errors_at_the_edges_is_aborted_or_waits() {
        let counts = |(requests, failures)| Counts { requests, failures, ..Counts::default() };
        let (rule, long_rule) = (r#"["errors > 1% for 10s"]"#, r#"["errors > 1% for 5m"]"#);
        // Requests and errors: in the baseline, while the instances started, and in the step.
        for (share, rules, baseline, starting, step, expected) in [
            (10, rule, (400, 0), (20, 0), (500, 0), "Promote"),
            (10, "[]", (400, 8), (50, 1), (500, 12), "Promote"),
            (20, "[]", (400, 120), (40, 0), (300, 60), "Abort"),
            (5, "[]", (400, 120), (40, 0), (1_000, 50), "Wait"),
            (10, rule, (400, 120), (40, 0), (1_000, 6), "Wait"),
            (10, rule, (400, 0), (20, 0), (500, 50), "Abort"),
            (10, rule, (400, 60), (20, 0), (500, 50), "Wait"),
            (10, long_rule, (400, 60), (20, 0), (500, 50), "Wait"),
            (10, "[]", (0, 0), (0, 0), (500, 50), "Wait"),
            (1, "[]", (200, 0), (20, 0), (5_000, 50), "Wait"),
            (20, rule, (400, 150), (50, 20), (500, 400), "Wait"),
            (10, rule, (400, 110), (8, 8), (500, 450), "Wait"),
        ] {
            let spec = format!(r#"{{"strategy": "canary", "steps": ["{share}% 10s"], "abort_if": {rules}}}"#);
            let spec: ReleaseSpec = serde_json::from_str(&spec).unwrap();
            let mut measurements =
                EdgeMeasurements::new(ErrorScope::Service, counts(baseline), (counts((0, 0)), 10_000));
            measurements.just_before = counts(starting);
            let mut total = counts(starting);
            measurements.add(&release(None), total.clone(), 12_000);
            total.add(&counts(step));
            measurements.add(&release(Some(0)), total, 20_000);
            let verdict = measurements.review(ReleaseStep::Promote, &release(Some(0)), &spec, 40_000);
            assert!(format!("{verdict:?}").starts_with(expected), "{baseline:?}, {step:?}: {verdict:?}");
        }
    }
}
