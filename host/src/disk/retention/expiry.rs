//! Decides which retained archives a host removes.

use super::RetainedArchive;
use atoll_model::ObjectId;
use std::collections::{BTreeMap, BTreeSet};

/// Control remembers removed instances for as long.
pub(crate) const RETENTION_MS: u64 = 3 * 24 * 3_600_000;
/// A service's archives, apart from the last one with data of each earlier instance.
const OF_SERVICE_MAX: usize = 8;
/// A new volume may still wait for an archive of this age.
const HANDOVER_MS: u64 = 600_000;
/// The least that an archive counts for. This bounds their number.
const BYTES_MIN: u64 = 1 << 20;

pub(super) fn select(mut kept: Vec<RetainedArchive>, bytes_max: u64, now_ms: u64) -> Vec<ObjectId> {
    let age_ms = |archive: &RetainedArchive| now_ms.saturating_sub(archive.ended_ms);
    let mut removed = Vec::from_iter(kept.extract_if(.., |archive| age_ms(archive) > RETENTION_MS));
    kept.sort_by_key(|archive| archive.ended_ms);
    let mut services = BTreeMap::<_, Vec<_>>::new();
    kept.into_iter().for_each(|archive| services.entry(archive.cluster.clone()).or_default().push(archive));
    let mut orgs = BTreeMap::<_, Vec<_>>::new();
    for (cluster, mut archives) in services {
        let mut newest = Vec::from_iter(archives.pop());
        // Each instance has its own data. The last archive of each stays, so that none pushes out its neighbour's.
        let mut instances = BTreeSet::from_iter(newest.iter().map(|archive| archive.instance.clone()));
        archives.reverse();
        newest.extend(
            archives.extract_if(.., |one| !one.paths.is_empty() && instances.insert(one.instance.clone())),
        );
        // The smallest go first, so that the empty databases of a crash loop don't push out the one with the data.
        archives.sort_by_key(|archive| {
            (archive.paths.is_empty(), std::cmp::Reverse(archive.bytes), archive.ended_ms)
        });
        removed.extend(archives.drain(archives.len().min(OF_SERVICE_MAX - 1)..));
        orgs.entry(cluster.org).or_default().extend(archives.into_iter().chain(newest));
    }
    let size =
        |archives: &[RetainedArchive]| archives.iter().map(|one| one.bytes.max(BYTES_MIN)).sum::<u64>();
    let mut total: u64 = orgs.values().map(|archives| size(archives)).sum();
    for archives in orgs.values_mut() {
        archives.sort_by_key(age_ms);
    }
    while total > bytes_max {
        let Some(largest) = orgs.values_mut().max_by_key(|archives| size(archives)) else { break };
        let Some(oldest) = largest.pop() else { break };
        total -= oldest.bytes.max(BYTES_MIN);
        removed.extend(Some(oldest).filter(|archive| age_ms(archive) > HANDOVER_MS));
    }
    removed.into_iter().map(|archive| archive.id).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use atoll_model::InstanceId;

    /// The ends of those that are removed.
    fn removed(archives: &[(&str, u64, u64)], mebibytes_max: u64, now_ms: u64) -> Vec<u64> {
        let archives = Vec::from_iter(archives.iter().map(|&(org, ended_ms, mebibytes)| RetainedArchive {
            id: ObjectId::from_parts(ended_ms, 0),
            cluster: format!("{org}/shop/web").parse().unwrap(),
            instance: InstanceId::from_parts(0, 0),
            ended_ms,
            bytes: mebibytes << 20,
            paths: Vec::new(),
            adopted_paths: Vec::new(),
            losses: Vec::new(),
        }));
        let ids = select(archives.clone(), mebibytes_max << 20, now_ms);
        archives.iter().filter(|archive| ids.contains(&archive.id)).map(|archive| archive.ended_ms).collect()
    }

    #[test]
    fn a_crash_loop_leaves_the_first_archive() {
        let archives = Vec::from_iter((0..10).map(|time| ("a", time, 1)));
        assert_eq!(removed(&archives, 100, 10), [7, 8]);
    }

    #[test]
    fn every_instance_keeps_its_last_data() {
        let archive = |number| RetainedArchive {
            id: ObjectId::from_parts(number, 0),
            cluster: "a/shop/web".parse().unwrap(),
            instance: InstanceId::from_parts(number, 0),
            ended_ms: number,
            bytes: 1,
            paths: vec!["a.db".to_owned()],
            adopted_paths: Vec::new(),
            losses: Vec::new(),
        };
        assert_eq!(select((0..24).map(archive).collect(), 100 << 20, 24), []);
    }

    #[test]
    fn the_largest_organization_makes_room() {
        let archives = [("a", 1, 5), ("b", 2, 40), ("b", 3, 40)];
        assert_eq!(removed(&archives, 50, HANDOVER_MS + 9), [2]);
        assert_eq!(removed(&archives, 0, HANDOVER_MS + 3), [1, 2]);
        assert_eq!(removed(&archives, 100, RETENTION_MS + 2), [1]);
    }
}
