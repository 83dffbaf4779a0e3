//! Limits the API's costly requests, with a fair share for each organization.

use atoll_model::OrgName;
use atoll_process::fair_share::{FairPermit, FairSemaphore};
use std::collections::BTreeMap;

/// A kind of costly request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RequestPool {
    /// Each one may hold lines of many instances.
    Logs { capacity: usize },
    /// Each one asks every node repeatedly.
    Top,
    /// Each one asks every edge, and waits some seconds for those that don't answer.
    Purges,
    /// As for purges; each one may also hold the statistics of many edges.
    Cache,
    /// Streams to instances. Each one may hold [`atoll_streams::WINDOW`] bytes that its client has not read yet.
    Streams,
    /// Examinations of all nodes, and tests of alerts.
    Platform,
    /// Examinations of apps, which look up domains. Tenants can't take the operator's places.
    Apps,
    /// Each one runs git, and packs the files of an app.
    Pushes,
}

impl RequestPool {
    /// Its label in metrics, and its size.
    const fn limit(self) -> (&'static str, usize) {
        match self {
            Self::Logs { capacity } => ("log-streams", capacity),
            Self::Top => ("top-streams", 128),
            Self::Purges => ("purges", 64),
            Self::Cache => ("edge-queries", 32),
            Self::Streams => ("instance-streams", 256),
            Self::Platform => ("platform-checks", 8),
            Self::Apps => ("app-checks", 8),
            Self::Pushes => ("git-pushes", 8),
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error(
    "too many {} at once (limit {capacity}, shared by all organizations); try again when one has ended",
    name.replace('-', " ")
)]
pub(crate) struct PoolExhausted {
    name: &'static str,
    capacity: usize,
}

#[derive(Debug, Default)]
pub(super) struct RequestPools(BTreeMap<RequestPool, FairSemaphore>);

impl RequestPools {
    pub(super) fn admit(&mut self, pool: RequestPool, org: &OrgName) -> Result<FairPermit, PoolExhausted> {
        let (name, capacity) = pool.limit();
        let semaphore = self.0.entry(pool).or_insert_with(|| FairSemaphore::new(name, capacity));
        semaphore.try_acquire(org.as_str()).ok_or(PoolExhausted { name, capacity })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::RequestPool::*;
    use super::*;

    #[test]
    fn one_organization_saturates_each_pool_and_another_is_served() {
        let (mut pools, mut permits) = (RequestPools::default(), Vec::new());
        for pool in [Logs { capacity: 20 }, Top, Purges, Cache, Streams, Platform, Apps, Pushes] {
            let mut admit = |org: &str| pools.admit(pool, &org.parse().unwrap());
            permits.extend(std::iter::from_fn(|| admit("heavy").ok()));
            assert!(admit("heavy").unwrap_err().to_string().contains(&format!("limit {}", pool.limit().1)));
            assert!(admit("light").is_ok(), "{pool:?}");
        }
    }
}
