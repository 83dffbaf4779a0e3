//! Watches the edges' errors at the end of a deploy that changes filters or authentication. These run for all requests,
//! and no health check of an instance notices when they fail.

use super::verdict::Verdict;
use crate::state::store::Store;
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{App, Cause, Deploy};
use crate::state::traffic::{RequestCounts, Traffic};
use atoll_api_types::deploys::FailureCode;
use atoll_model::{HostSpec, ObjectId};
use std::collections::BTreeMap;

/// The requests that a verdict needs. An app that had fewer in the last seconds is not watched.
const REQUESTS_MIN: u64 = 10;
/// Workers are read every other second, so a report can have requests from before its interval.
const COLLECTION_LAG_MS: u64 = 2_000;
/// Maximum wait for those requests.
const WATCH_MS_MAX: u64 = 20_000;

/// The deploys under watch, each with the time at which its instances were first as wanted, ms since 1970.
#[derive(Debug, Default)]
pub(super) struct FilterWatches(BTreeMap<ObjectId, u64>);

impl FilterWatches {
    pub(super) fn forget_all_but(&mut self, deploys: &BTreeMap<ObjectId, Deploy>) {
        self.0.retain(|id, _| deploys.contains_key(id));
    }

    /// Judges a deploy whose instances are as wanted. Earlier errors don't count: a filter may call those instances.
    pub(super) fn judge(
        &mut self,
        store: &Store,
        traffic: &Traffic,
        deploy: &Deploy,
        now_ms: u64,
    ) -> Verdict {
        let since = |from_ms| traffic.of_clients_since(&deploy.org, &deploy.app, from_ms);
        if !self.0.contains_key(&deploy.id)
            && (!changes_filters(store, deploy) || since(0).requests < REQUESTS_MIN)
        {
            return Verdict::Settled;
        }
        let began_ms = *self.0.entry(deploy.id.clone()).or_insert(now_ms);
        verdict(since(began_ms + COLLECTION_LAG_MS), now_ms.abs_diff(began_ms))
    }
}

fn changes_filters(store: &Store, deploy: &Deploy) -> bool {
    let of = |hosts: &[HostSpec]| -> Vec<_> {
        let protections = hosts.iter().map(|host| &host.protection);
        let used = protections.filter(|one| !one.filters.is_empty() || !one.auth.is_empty());
        used.map(|one| (one.filters.clone(), one.auth.clone())).collect()
    };
    let Some(before) = &deploy.hosts_before else { return false };
    let now = store.get::<App>(AppKey(&deploy.org, &deploy.app)).map(|app| of(&app.hosts));
    now.is_some_and(|now| !now.is_empty() && now != of(before))
}

/// Only a majority fails the deploy, so that a few odd requests of a stranger can't.
fn verdict(counts: RequestCounts, watched_ms: u64) -> Verdict {
    let RequestCounts { requests, edge_errors, .. } = counts;
    match requests >= REQUESTS_MIN {
        true if edge_errors > requests / 2 => Verdict::Failed(Cause {
            code: FailureCode::EdgeErrors,
            message: format!(
                "its filters or authentication failed {edge_errors} of {requests} requests at the edges"
            ),
            ..Cause::default()
        }),
        false if watched_ms < WATCH_MS_MAX => Verdict::Underway,
        _ => Verdict::Settled,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deploy_fails_only_if_most_of_enough_requests_do() {
        let of = |requests, edge_errors, watched_ms| {
            verdict(RequestCounts { requests, failures: requests, edge_errors }, watched_ms)
        };
        assert!(matches!(of(10, 6, 0), Verdict::Failed(cause) if cause.code == FailureCode::EdgeErrors));
        assert_eq!(of(10, 5, 0), Verdict::Settled);
        assert_eq!([of(9, 9, 0), of(9, 9, WATCH_MS_MAX)], [Verdict::Underway, Verdict::Settled]);
    }
}
