//! Holds a deploy until the edges have tried its filters and authentication on real requests. These run for all
//! requests, and no health check of an instance notices when they fail.
//!
//! New settings are tried before any instance starts, so that a failure can take them away at once. New code of a
//! forward-auth service, and settings that may need a new service, are tried once all instances serve.

use super::baselines::{Baselines, ErrorScope, REQUESTS_MIN};
use super::canary::{Counts, fails_more};
use crate::apps::filters::edge_rules;
use crate::state::store::Store;
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{App, Cause, Deploy};
use crate::state::traffic::Traffic;
use atoll_api_types::deploys::FailureCode;
use atoll_model::ObjectId;
use std::collections::{BTreeMap, VecDeque};

/// Edges need a moment for new settings, and a report can have requests from two seconds before its interval.
const REPORT_LAG_MS: u64 = 3_000;
/// Authentication that hangs fails its requests only after 10 s, while those of other paths pass.
const AUTH_WATCH_MS_MIN: u64 = 16_000;
/// Maximum time for which a deploy is held at one stage.
const WATCH_MS_MAX: u64 = 20_000;

/// The point of a deploy at which it is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WatchStage {
    BeforeInstances,
    AfterInstances,
}

#[derive(Debug)]
struct FilterWatch {
    /// The stages that the deploy has not passed yet.
    stages: VecDeque<WatchStage>,
    baseline: Counts,
    /// When the deploy reached the first of `stages`, ms since 1970.
    began_ms: Option<u64>,
    /// Whether a stage was skipped or passed without a verdict from enough requests.
    is_unverified: bool,
}

/// The watch of each running deploy.
#[derive(Debug)]
pub(super) struct FilterWatches {
    of: BTreeMap<ObjectId, FilterWatch>,
    /// Shared with the analysis of releases: a failed deploy may be tried again as a canary.
    pub(super) baselines: Baselines,
}

/// The result of a watch so far.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum FilterVerdict {
    Pass,
    Fail(Box<Cause>),
    Pending,
}

impl FilterWatches {
    /// Control knows the recent requests of deploys that start after `since_ms`.
    pub(super) const fn new(since_ms: u64) -> Self {
        Self { of: BTreeMap::new(), baselines: Baselines::new(since_ms) }
    }

    pub(super) fn forget_all_but(&mut self, deploys: &BTreeMap<ObjectId, Deploy>) {
        self.of.retain(|id, _| deploys.contains_key(id));
    }

    /// The deploys that get no new instances yet.
    pub(super) fn held(&self) -> impl Iterator<Item = &ObjectId> {
        let is_held = |watch: &FilterWatch| watch.stages.contains(&WatchStage::BeforeInstances);
        self.of.iter().filter_map(move |(id, watch)| is_held(watch).then_some(id))
    }

    /// Judges a running deploy that has reached a stage. The first call for it decides whether it is watched.
    pub(super) fn verdict(
        &mut self,
        (store, traffic): (&Store, &Traffic),
        deploy: &Deploy,
        stage: WatchStage,
        now_ms: u64,
    ) -> FilterVerdict {
        let since = |from_ms| traffic.of_clients_since((&deploy.org, &deploy.app, None), from_ms);
        let watch = self.of.entry(deploy.id.clone()).or_insert_with(|| {
            let (recent, app) = (since(0), (&deploy.org, &deploy.app));
            let has_traffic = recent.requests >= REQUESTS_MIN
                || self.baselines.remembers(app, now_ms)
                || self.baselines.is_lost(deploy.started_ms);
            let mut stages = stages(store, deploy);
            let needs_watch = !stages.is_empty();
            stages.retain(|_| has_traffic);
            let baseline = match stages.is_empty() {
                true => Counts::default(),
                false => self.baselines.choose(app, ErrorScope::Edges, recent, (deploy.started_ms, now_ms)),
            };
            // If the edges have failed most requests for long, the deploy may be one step of a repair.
            stages.retain(|_| baseline.failures <= baseline.requests / 2);
            FilterWatch { is_unverified: needs_watch && stages.is_empty(), stages, baseline, began_ms: None }
        });
        if watch.stages.front() != Some(&stage) {
            return FilterVerdict::Pass;
        }
        let began_ms = *watch.began_ms.get_or_insert(now_ms);
        let counts = ErrorScope::Edges.counts(since(began_ms + REPORT_LAG_MS));
        let verdict = judge(&counts, &watch.baseline, now_ms.abs_diff(began_ms));
        if verdict == FilterVerdict::Pass {
            if now_ms.abs_diff(began_ms) < AUTH_WATCH_MS_MIN && has_remote_authentication(store, deploy) {
                return FilterVerdict::Pending;
            }
            watch.stages.pop_front();
            watch.began_ms = None;
            watch.is_unverified |= counts.requests < REQUESTS_MIN || counts.failures > 0;
        }
        verdict
    }

    /// Warns if a deploy succeeds although its filters or authentication were not seen to work.
    pub(super) fn warning(&self, deploy: &Deploy) -> Option<String> {
        self.of.get(&deploy.id)?.is_unverified.then(|| {
            format!(
                "the new filters or authentication of {} are not verified: it had too few requests, or some of them \
                 failed. Send one, and run `atoll explain URL` if it fails",
                deploy.app
            )
        })
    }
}

/// The stages at which a deploy is held. Rollbacks and promotions bring only what has run before.
fn stages(store: &Store, deploy: &Deploy) -> VecDeque<WatchStage> {
    let app = store.get::<App>(AppKey(&deploy.org, &deploy.app));
    let Some(app) = app.filter(|_| deploy.rollback.is_none() && deploy.promotes.is_none() && !deploy.delete)
    else {
        return VecDeque::new();
    };
    let rules = edge_rules(&app.hosts);
    let has_new_rules =
        !rules.is_empty() && deploy.hosts_before.as_ref().is_some_and(|before| edge_rules(before) != rules);
    let adds_service = deploy.services.values().any(|change| change.from.is_none());
    let mut authorizers = rules.iter().flat_map(|(_, auth)| *auth).filter_map(|rule| rule.forward.as_ref());
    let has_new_authorizer =
        authorizers.any(|forward| deploy.services.get(&forward.to).is_some_and(|one| one.from != one.to));
    let before = (has_new_rules && !adds_service).then_some(WatchStage::BeforeInstances);
    let after = (has_new_rules && adds_service || has_new_authorizer).then_some(WatchStage::AfterInstances);
    before.into_iter().chain(after).collect()
}

/// Whether the edges ask another server about the app's requests.
fn has_remote_authentication(store: &Store, deploy: &Deploy) -> bool {
    let hosts = store.get::<App>(AppKey(&deploy.org, &deploy.app)).map(|app| app.hosts).unwrap_or_default();
    let mut rules = hosts.iter().flat_map(|host| &host.protection.auth);
    rules.any(|rule| rule.forward.is_some() || rule.jwt.is_some() || rule.oidc.is_some())
}

fn judge(counts: &Counts, baseline: &Counts, watched_ms: u64) -> FilterVerdict {
    let Counts { requests, failures, .. } = *counts;
    // At the deadline, however few requests there were decide.
    let is_over = watched_ms >= WATCH_MS_MAX;
    match requests >= REQUESTS_MIN || is_over {
        true if failures > requests / 2 || fails_more(counts, baseline) => {
            FilterVerdict::Fail(Box::new(Cause {
                code: FailureCode::EdgeErrors,
                message: format!(
                    "its filters or authentication failed {failures} of {requests} requests at the edges"
                ),
                ..Cause::default()
            }))
        }
        true if failures == 0 || is_over => FilterVerdict::Pass,
        _ => FilterVerdict::Pending,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::traffic::RequestCounts;

    fn counts((requests, edge_errors): (u64, u64)) -> RequestCounts {
        RequestCounts { requests, failures: requests, edge_errors }
    }

    #[test]
    fn a_deploy_fails_if_clearly_more_of_enough_requests_do() {
        let scope = ErrorScope::Edges;
        for (before, after, expected) in [
            ((10, 5), (10, 6), ["fail", "fail"]),
            ((200, 0), (40, 5), ["fail", "fail"]),
            ((200, 0), (40, 4), ["pending", "pass"]),
            ((100, 10), (100, 15), ["pending", "pass"]),
            ((10, 0), (10, 0), ["pass", "pass"]),
            ((10, 0), (2, 2), ["pending", "fail"]),
            ((10, 0), (0, 0), ["pending", "pass"]),
        ] {
            let verdict = |ms| match judge(&scope.counts(counts(after)), &scope.counts(counts(before)), ms) {
                FilterVerdict::Pass => "pass",
                FilterVerdict::Fail(_) => "fail",
                FilterVerdict::Pending => "pending",
            };
            assert_eq!([0, WATCH_MS_MAX].map(verdict), expected, "{before:?}, then {after:?}");
        }
    }
}
