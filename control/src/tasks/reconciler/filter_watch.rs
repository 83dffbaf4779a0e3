//! Holds a deploy that changes filters or authentication until the edges have tried these on real requests. They run
//! for all requests, and no health check of an instance notices when they fail. No new instance starts meanwhile,
//! so that a failure can take the new protections away at once.

use crate::apps::filters::edge_rules;
use crate::state::store::Store;
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{App, Cause, Deploy};
use crate::state::traffic::{RequestCounts, Traffic};
use atoll_api_types::deploys::FailureCode;
use atoll_model::ObjectId;
use std::collections::BTreeMap;

/// The requests that a verdict needs. An app that had fewer in the last seconds is not watched.
const REQUESTS_MIN: u64 = 10;
/// Edges need a moment for new settings, and a report can have requests from two seconds before its interval.
const REPORT_LAG_MS: u64 = 3_000;
/// Maximum time for which a deploy is held.
const WATCH_MS_MAX: u64 = 20_000;

/// The running deploys, each with the start of its watch in ms since 1970; `None` if it may go on.
#[derive(Debug, Default)]
pub(super) struct FilterWatches(BTreeMap<ObjectId, Option<u64>>);

#[derive(Debug, PartialEq, Eq)]
enum FilterVerdict {
    Pass,
    Fail,
    Pending,
}

impl FilterWatches {
    pub(super) fn forget_all_but(&mut self, deploys: &BTreeMap<ObjectId, Deploy>) {
        self.0.retain(|id, _| deploys.contains_key(id));
    }

    /// The deploys that get no new instances yet.
    pub(super) fn held(&self) -> impl Iterator<Item = &ObjectId> {
        self.0.iter().filter_map(|(id, began_ms)| began_ms.map(|_| id))
    }

    /// Whether a running deploy is held. The first call for it decides whether it is watched.
    pub(super) fn holds(&mut self, store: &Store, traffic: &Traffic, deploy: &Deploy, now_ms: u64) -> bool {
        let has_baseline = || is_baseline(traffic.of_clients_since(&deploy.org, &deploy.app, 0));
        let begin = || (can_try_filters(store, deploy) && has_baseline()).then_some(now_ms);
        self.0.entry(deploy.id.clone()).or_insert_with(begin).is_some()
    }

    /// Judges a deploy that is held, and lets it go on if its filters work.
    pub(super) fn failure(&mut self, traffic: &Traffic, deploy: &Deploy, now_ms: u64) -> Option<Cause> {
        let watch = self.0.get_mut(&deploy.id)?;
        let began_ms = (*watch)?;
        let counts = traffic.of_clients_since(&deploy.org, &deploy.app, began_ms + REPORT_LAG_MS);
        let verdict = judge(counts, now_ms.abs_diff(began_ms));
        if verdict == FilterVerdict::Pass {
            *watch = None;
        }
        (verdict == FilterVerdict::Fail).then(|| Cause {
            code: FailureCode::EdgeErrors,
            message: format!(
                "its filters or authentication failed {} of {} requests at the edges",
                counts.edge_errors, counts.requests
            ),
            ..Cause::default()
        })
    }
}

/// Whether a deploy changes filters or authentication, and adds no service that these may need.
fn can_try_filters(store: &Store, deploy: &Deploy) -> bool {
    let Some(before) = &deploy.hosts_before else { return false };
    let Some(app) = store.get::<App>(AppKey(&deploy.org, &deploy.app)) else { return false };
    let now = edge_rules(&app.hosts);
    !now.is_empty()
        && now != edge_rules(before)
        && deploy.services.values().all(|change| change.from.is_some())
}

/// Whether the requests before a deploy allow a verdict. If the edges failed most, the deploy may be the repair.
const fn is_baseline(before: RequestCounts) -> bool {
    before.requests >= REQUESTS_MIN && before.edge_errors <= before.requests / 2
}

/// Only a majority fails the deploy, so that a few odd requests of a stranger can't.
const fn judge(counts: RequestCounts, watched_ms: u64) -> FilterVerdict {
    let RequestCounts { requests, edge_errors, .. } = counts;
    match requests >= REQUESTS_MIN {
        true if edge_errors > requests / 2 => FilterVerdict::Fail,
        true if edge_errors == 0 => FilterVerdict::Pass,
        _ if watched_ms < WATCH_MS_MAX => FilterVerdict::Pending,
        _ => FilterVerdict::Pass,
    }
}

#[cfg(test)]
mod tests {
    use super::FilterVerdict::{Fail, Pass, Pending};
    use super::*;

    #[test]
    fn an_app_that_is_quiet_or_fails_already_is_not_watched() {
        let before = |(requests, edge_errors)| RequestCounts { requests, failures: requests, edge_errors };
        assert_eq!([(10, 5), (10, 6), (9, 0)].map(before).map(is_baseline), [true, false, false]);
    }

    #[test]
    fn a_deploy_fails_only_if_most_of_enough_requests_do() {
        for (requests, edge_errors, expected) in
            [(10, 6, [Fail, Fail]), (10, 5, [Pending, Pass]), (10, 0, [Pass, Pass]), (9, 9, [Pending, Pass])]
        {
            let counts = RequestCounts { requests, failures: requests, edge_errors };
            assert_eq!([0, WATCH_MS_MAX].map(|watched_ms| judge(counts, watched_ms)), expected, "{counts:?}");
        }
    }
}
