//! Adds up the outcomes of requests, at one edge and over all edges.

use super::{Outcome, Place, RecentRequest, Verdict};
use crate::latency::{self, Latency};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Examples for each place, of failed requests and of slow ones.
const EXAMPLES_MAX: usize = 5;
/// A place is blamed if it affects one in this many requests.
const RARE: u64 = 100;

/// What has become of some requests.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    /// How many are counted.
    pub requests: u64,
    /// The places that any of them has reached.
    pub hops: BTreeMap<Place, HopSummary>,
    /// Some of them, newest first.
    pub examples: Vec<RecentRequest>,
}

/// The requests at one place.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HopSummary {
    /// Their time there.
    pub latency: Latency,
    /// Those that have failed there.
    pub failures: u64,
    /// Slow ones that have spent most of their time there, and have not failed.
    pub slow: u64,
}

impl Summary {
    /// Counts a request. The first ones with each problem are described, so give the newest first.
    pub fn count(&mut self, outcome: &Outcome, describe: impl FnOnce() -> RecentRequest) {
        self.requests += 1;
        for (place, time) in outcome.times.iter() {
            self.hops.entry(place).or_default().latency.add(latency::bucket(time), 1);
        }
        let count = match (outcome.failed_at(), outcome.slow_at()) {
            (Some(place), _) => &mut self.hops.entry(place).or_default().failures,
            (None, Some(place)) => &mut self.hops.entry(place).or_default().slow,
            (None, None) => return,
        };
        *count += 1;
        if *count <= EXAMPLES_MAX as u64 {
            self.examples.push(describe());
        }
    }

    /// Adds another summary, and keeps the newest examples of both.
    pub fn merge(&mut self, other: Self) {
        self.requests = self.requests.saturating_add(other.requests);
        for (place, more) in other.hops {
            let own = self.hops.entry(place).or_default();
            own.latency.merge(&more.latency);
            own.failures = own.failures.saturating_add(more.failures);
            own.slow = own.slow.saturating_add(more.slow);
        }
        self.examples.extend(other.examples);
        self.examples.sort_by_key(|example| Reverse(example.at_ms));
        let mut kept = BTreeMap::<_, usize>::new();
        self.examples.retain(|example| {
            let count = kept.entry((example.verdict.hop, example.status >= 500)).or_default();
            *count += 1;
            *count <= EXAMPLES_MAX
        });
    }

    /// Names the place with the most failures, or else the one with the most slow requests.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        let all = self.requests;
        let worst = |count: fn(&HopSummary) -> u64| {
            let worst = self.hops.iter().map(|(place, hop)| (count(hop), *place)).max();
            worst.filter(|(count, _)| *count > 0 && *count >= all.div_ceil(RARE))
        };
        if let Some((count, place)) = worst(|hop| hop.failures) {
            let has_failed =
                |example: &&RecentRequest| example.verdict.hop == Some(place) && example.status >= 500;
            let latest = self.examples.iter().find(has_failed).map(|example| &example.verdict);
            let cause = latest.map(|verdict| format!(" {}", verdict.summary)).unwrap_or_default();
            // Earlier failures must not hide a hang.
            let slow = worst(|hop| hop.slow).filter(|(slow, _)| *slow > count);
            let slow = slow
                .map(|(slow, place)| format!(" Another {slow} were slow {}.", place.phrase()))
                .unwrap_or_default();
            let summary = format!("{count} of {all} requests failed {}.{cause}{slow}", place.phrase());
            return Verdict {
                hop: Some(place),
                summary,
                advice: latest.and_then(|verdict| verdict.advice.clone()),
            };
        }
        if let Some((count, place)) = worst(|hop| hop.slow) {
            let summary = format!("{count} of {all} requests were slow {}.", place.phrase());
            return Verdict { hop: Some(place), summary, advice: Some(place.advice().to_owned()) };
        }
        let (summary, advice) = match all {
            0 => (
                "No request has reached an edge in the last minutes.".to_owned(),
                Some(
                    "If clients send some, look at DNS and certificates with `atoll domains check DOMAIN`."
                        .to_owned(),
                ),
            ),
            _ if self.examples.is_empty() => (format!("None of {all} requests failed or was slow."), None),
            _ => (format!("No hop has a problem with as much as 1 % of {all} requests."), None),
        };
        Verdict { hop: None, summary, advice }
    }
}
