//! Judges a release by the requests that fail at the edges, which its sidecars don't see.
//!
//! Its code is compared with the previous revision, at the same time. Settings of its deploy apply to both revisions, so
//! they are compared with the time before.

use super::baselines::{Baselines, ErrorScope, REQUESTS_MIN};
use super::canary::{
    Counts, FAILURES_MIN, HEALTHY_ERROR_RATE, Record, ReleaseStep, fails_more, judge_errors, judge_settings,
};
use super::fallback::FallbackHealth;
use crate::apps::revision_shares::share_of;
use crate::state::store::objects::Release;
use crate::state::traffic::{ClientScope, ReportedRequests, RequestCounts, Traffic};
use atoll_model::release::ReleaseSpec;
use atoll_model::{ClusterName, Share};

/// How long reports of edges may still be about the time in which a deploy's instances were starting.
const REPORT_LAG_MS: u64 = 4_000;

/// The edges' errors during a release.
#[derive(Debug)]
pub(super) struct EdgeMeasurements {
    /// The step that `revisions` is about.
    step: Option<usize>,
    revisions: Record,
    fallback: FallbackHealth,
    /// `None` if only code has changed.
    settings: Option<SettingsMeasurements>,
    /// The app's requests in the minutes before the release.
    app_before: Vec<RequestCounts>,
    /// When the first step began, ms since 1970, and the app's requests in the seconds before.
    first_step: Option<(u64, RequestCounts)>,
    /// The time up to which reports are counted, ms since 1970.
    counted_ms: u64,
}

impl EdgeMeasurements {
    pub(super) fn new(traffic: &Traffic, cluster: &ClusterName, now_ms: u64) -> Self {
        let app_before = traffic.of_clients((&cluster.org, &cluster.app, None));
        Self {
            step: None,
            revisions: Record::default(),
            fallback: FallbackHealth::default(),
            settings: None,
            app_before,
            first_step: None,
            counted_ms: now_ms,
        }
    }

    /// Adds the edges' latest reports.
    pub(super) fn update(
        &mut self,
        (traffic, baselines): (&Traffic, &mut Baselines),
        (cluster, scope): (&ClusterName, Option<ErrorScope>),
        (release, spec): (&Release, &ReleaseSpec),
        now_ms: u64,
    ) {
        let (org, app, service) = (&cluster.org, &cluster.app, Some(&cluster.service));
        let from_ms = std::mem::replace(&mut self.counted_ms, now_ms);
        if self.settings.as_ref().map(|settings| settings.scope) != scope {
            self.settings = scope.map(|scope| {
                let times = (release.started_ms, now_ms);
                SettingsMeasurements::new(
                    scope,
                    baselines.choose((org, app), scope, scope.without_incidents(&self.app_before), times),
                )
            });
        }
        baselines.extend((org, app), now_ms);
        if release.step.is_none() {
            return;
        }
        let before_step = || (release.step_ms, latest_before(traffic, (org, app, None), release.step_ms));
        let (first_step_ms, _) = *self.first_step.get_or_insert_with(before_step);
        if self.step != release.step {
            let has_all = share_of(release, spec) == Share::ALL;
            if self.step.is_none() {
                let before = latest_before(traffic, (org, app, service), release.step_ms);
                self.fallback.add(&Counts::default(), &ErrorScope::Routes.counts(before));
                self.revisions.old = before_switch(traffic, (org, app, service), release.step_ms);
            }
            self.revisions.begin_step(has_all);
            self.step = release.step;
        }
        let of_service = traffic.reported((org, app, service), from_ms..now_ms);
        let sides = |scope| {
            [Some(release.revision.as_str()), None]
                .map(|wanted| of_tracks(&of_service, scope, |canary| canary == wanted))
        };
        let [new, old] = sides(ErrorScope::Edges);
        self.revisions.add(now_ms, &new, &old);
        let [new, old] = sides(ErrorScope::Routes);
        self.fallback.add(&new, &old);
        if let Some(settings) = &mut self.settings {
            let period_ms = from_ms.max(first_step_ms.saturating_add(REPORT_LAG_MS))..now_ms;
            settings.add(&traffic.reported((org, app, None), period_ms), now_ms);
        }
    }

    /// Corrects the step that the sidecars' counts have led to.
    pub(super) fn review(
        &self,
        step: ReleaseStep,
        release: &Release,
        spec: &ReleaseSpec,
        now_ms: u64,
    ) -> ReleaseStep {
        let step = self.fallback.review(step);
        let Some((_, before_step)) = self.first_step.filter(|_| !matches!(step, ReleaseStep::Abort(_)))
        else {
            return step;
        };
        let of_code = judge_errors(release, spec, &self.revisions, now_ms)
            .map(|one| (ErrorScope::Edges, self.fallback.review(one)));
        let of_settings = self.settings.as_ref().and_then(|settings| {
            Some((settings.scope, settings.judge(spec, before_step, self.fallback.is_worse(), now_ms)?))
        });
        match of_code
            .into_iter()
            .chain(of_settings)
            .min_by_key(|(_, one)| !matches!(one, ReleaseStep::Abort(_)))
        {
            Some((scope, ReleaseStep::Abort(why))) => ReleaseStep::Abort(format!("{}, {why}", scope.place())),
            Some((scope, ReleaseStep::Wait(why))) => {
                ReleaseStep::Wait(format!("{}, {why}. Run `atoll release promote` or `abort`", scope.place()))
            }
            _ => match (step, self.settings.as_ref().and_then(SettingsMeasurements::warning)) {
                (ReleaseStep::Wait(note), Some(warning)) if note.is_empty() => ReleaseStep::Wait(warning),
                (ReleaseStep::Wait(note), Some(warning)) => ReleaseStep::Wait(format!("{note}; {warning}")),
                (step, _) => step,
            },
        }
    }
}

/// The last reports before a step, as few as have enough requests. Older ones may show an incident that is over.
fn latest_before(traffic: &Traffic, app: ClientScope<'_>, step_ms: u64) -> RequestCounts {
    let since = |from_ms| traffic.reported(app, from_ms..step_ms).all;
    let mut windows = (1..=4).map(|reports| since(step_ms.saturating_sub(reports * REPORT_LAG_MS / 2)));
    windows.find(|counts| counts.requests >= REQUESTS_MIN).unwrap_or_else(|| since(0))
}

/// The counts of the previous revision, for a first step that takes all of its requests away. An incident counts only
/// if it still goes on, because an abort would return to it.
fn before_switch(traffic: &Traffic, service: ClientScope<'_>, step_ms: u64) -> Counts {
    let scope = ErrorScope::Edges;
    let latest = scope.counts(traffic.reported(service, step_ms.saturating_sub(REPORT_LAG_MS)..step_ms).all);
    if latest.failures >= FAILURES_MIN {
        latest
    } else {
        scope.baseline(scope.without_incidents(&traffic.of_clients(service)))
    }
}

/// Sums the requests whose canary, or lack of one, `is_wanted`.
fn of_tracks(
    requests: &ReportedRequests,
    scope: ErrorScope,
    is_wanted: impl Fn(Option<&str>) -> bool,
) -> Counts {
    let mut sum = Counts::default();
    for (key, counts) in requests.tracks.iter().filter(|(key, _)| is_wanted(key.canary.as_deref())) {
        let counts = scope.counts(*counts);
        let cohorts = key.cohort.map(|cohort| (cohort, counts.clone())).into_iter().collect();
        sum.add(&Counts { cohorts, ..counts });
    }
    sum
}

/// The whole app's requests since the first step. In both records, `old` is the baseline.
#[derive(Debug)]
struct SettingsMeasurements {
    scope: ErrorScope,
    all: Record,
    /// The same requests, without the failures of either side of a release.
    without_tracks: Record,
    canaries: Counts,
    stable: Counts,
    /// Whether the previous revisions have worked with the new settings, so that their later errors have another cause.
    stable_has_worked: bool,
}

impl SettingsMeasurements {
    fn new(scope: ErrorScope, baseline: Counts) -> Self {
        let mut all = Record::default();
        all.old = baseline;
        Self {
            scope,
            without_tracks: all.clone(),
            all,
            canaries: Counts::default(),
            stable_has_worked: false,
            stable: Counts::default(),
        }
    }

    fn add(&mut self, requests: &ReportedRequests, now_ms: u64) {
        let [canaries, stable] =
            [true, false].map(|wanted| of_tracks(requests, self.scope, |canary| canary.is_some() == wanted));
        let all = self.scope.counts(requests.all);
        let failures = all.failures.saturating_sub(canaries.failures).saturating_sub(stable.failures);
        self.all.add(now_ms, &all, &Counts::default());
        self.without_tracks.add(now_ms, &Counts { failures, ..all }, &Counts::default());
        self.canaries.add(&canaries);
        self.stable.add(&stable);
        self.stable_has_worked |=
            self.stable.requests >= REQUESTS_MIN && self.stable.failed_share() <= HEALTHY_ERROR_RATE;
    }

    /// Errors of the previous revision alone may come from the settings or from an incident. A promotion ends both.
    fn warning(&self) -> Option<String> {
        let (stable, canaries) = (&self.stable, &self.canaries);
        (fails_more(stable, &self.all.old) && stable.failed_share() > 2.0 * canaries.failed_share()).then(|| {
            format!(
                "the previous revision has failed {} of {} requests, and the new one {} of {}. `atoll release promote` ends \
                 that; `abort` does only if this deploy's routes or filters are the cause",
                stable.failures, stable.requests, canaries.failures, canaries.requests
            )
        })
    }

    fn judge(
        &self,
        spec: &ReleaseSpec,
        before_step: RequestCounts,
        is_fallback_worse: bool,
        now_ms: u64,
    ) -> Option<ReleaseStep> {
        let before_step = self.scope.counts(before_step);
        let was_healthy = before_step.requests > 0 && before_step.failed_share() <= HEALTHY_ERROR_RATE;
        // An abort would send all requests to the revision that fails them.
        let is_repair = (!was_healthy || self.stable_has_worked)
            && (self.canaries.failures < FAILURES_MIN
                || is_fallback_worse
                || fails_more(&self.stable, &self.canaries));
        judge_settings(spec, if is_repair { &self.without_tracks } else { &self.all }, &before_step, now_ms)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use atoll_stats::tracks::TrackKey;

    #[test]
    fn settings_are_blamed_for_the_errors_that_an_abort_would_end() {
        let counts = |(requests, failures)| RequestCounts { requests, failures, edge_errors: 0 };
        let spec = serde_json::from_str(r#"{"strategy": "canary"}"#).unwrap();
        // Failures: of 400 requests before the deploy, and of 100 before its first step. Then of the canary's 50, of the
        // previous revision's 450, and of 100 for other services.
        for (case, baseline, before_step, [canary, stable, others], expected) in [
            ("all is well", 0, 0, [0, 0, 0], "None"),
            ("a few new errors", 0, 0, [0, 0, 9], "Some(Wait"),
            ("the usual errors", 8, 2, [1, 9, 2], "None"),
            ("a repair, seconds into an incident", 0, 5, [0, 450, 0], "None"),
            ("a repair of a long incident", 300, 80, [0, 450, 0], "None"),
            ("a repair with a broken route", 0, 5, [0, 450, 100], "Some(Abort"),
            ("a route that only the canary serves", 0, 0, [0, 450, 0], "Some(Abort"),
            ("a route that breaks both", 0, 0, [25, 225, 0], "Some(Abort"),
            ("its second attempt", 0, 40, [25, 225, 0], "Some(Abort"),
            ("a broken route after an incident", 200, 0, [0, 0, 100], "Some(Abort"),
            ("fewer errors than in a long incident", 300, 50, [0, 0, 30], "Some(Wait"),
            ("an incident that it does not end", 200, 50, [25, 225, 50], "Some(Wait"),
        ] {
            let track = |canary: Option<&str>| TrackKey { canary: canary.map(Into::into), cohort: None };
            let tracks =
                [(track(Some("r-1")), counts((50, canary))), (track(None), counts((450, stable)))].into();
            let scope = ErrorScope::Routes;
            let mut settings = SettingsMeasurements::new(scope, scope.counts(counts((400, baseline))));
            settings.add(&ReportedRequests { all: counts((600, canary + stable + others)), tracks }, 1_000);
            let verdict = settings.judge(&spec, counts((100, before_step)), false, 2_000);
            assert!(format!("{verdict:?}").starts_with(expected), "{case}: {verdict:?}");
            if case == "all is well" {
                assert_eq!(settings.warning(), None);
                let tracks = [(track(None), counts((450, 450)))].into();
                settings.add(&ReportedRequests { all: counts((450, 450)), tracks }, 3_000);
                assert_eq!(settings.judge(&spec, counts((100, 0)), false, 4_000), None, "a later incident");
                assert!(settings.warning().unwrap().contains("450 of 900"));
            }
        }
    }
}
