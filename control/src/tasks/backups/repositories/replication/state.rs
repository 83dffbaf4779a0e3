//! The versions that the control nodes have, and the transfers that follow from them. Pure.

use atoll_model::NodeName;
use atoll_wire::node::RepositoryVersion;
use std::collections::{BTreeMap, BTreeSet};

/// A backup that has no copy after this time is a problem.
const LAG_MS_MAX: u64 = 600_000;

/// One node's versions, by repository.
#[derive(Debug, Default)]
pub(super) struct Versions(BTreeMap<String, RepositoryVersion>);

impl Versions {
    pub(super) fn set(&mut self, version: RepositoryVersion) {
        self.0.insert(version.repository.clone(), version);
    }

    pub(super) fn number(&self, repository: &str) -> u64 {
        self.0.get(repository).map_or(0, |version| version.number)
    }

    /// Takes the result of a scan. Versions that are not among those from `before` it are newer than the scan.
    pub(super) fn refresh(
        &mut self,
        before: &BTreeMap<String, RepositoryVersion>,
        scan: Vec<RepositoryVersion>,
    ) {
        self.0.retain(|repository, version| before.get(repository) != Some(version));
        for version in scan {
            self.0.entry(version.repository.clone()).or_insert(version);
        }
    }

    pub(super) fn snapshot(&self) -> BTreeMap<String, RepositoryVersion> {
        self.0.clone()
    }

    fn newer_than<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a RepositoryVersion> {
        self.0.values().filter(|version| version.number > other.number(&version.repository))
    }
}

#[derive(Debug)]
pub(super) struct Follower {
    pub node: NodeName,
    pub folder: FollowerFolder,
    pub versions: Versions,
    /// Why the last transfer of a repository has failed.
    pub failures: BTreeMap<String, String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum FollowerFolder {
    Own,
    /// It is the leader's.
    Shared,
    Unusable(String),
}

impl Follower {
    fn can_transfer(&self, repository: &str) -> bool {
        self.folder == FollowerFolder::Own && !self.failures.contains_key(repository)
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Transfer {
    /// From the follower to the leader.
    Upload(RepositoryVersion),
    Download(RepositoryVersion),
}

#[derive(Debug, Default)]
pub(super) struct ReplicationState {
    pub own: Versions,
    /// By the id of their session.
    pub followers: BTreeMap<u64, Follower>,
    pub locks: BTreeSet<String>,
    /// The repositories whose list of backups must be read again.
    pub uploads: BTreeSet<String>,
}

impl ReplicationState {
    /// Uploads come first: restores need them. Then the latest change does, because somebody may wait for it.
    pub(super) fn next_transfer(&self, session: u64) -> Option<Transfer> {
        let follower = self.followers.get(&session)?;
        let newest = |from: &Versions, to| {
            let possible = from.newer_than(to).filter(|version| {
                follower.can_transfer(&version.repository) && !self.locks.contains(&version.repository)
            });
            possible.max_by_key(|version| version.number).cloned()
        };
        let upload = newest(&follower.versions, &self.own).map(Transfer::Upload);
        upload.or_else(|| newest(&self.own, &follower.versions).map(Transfer::Download))
    }

    pub(super) fn highest(&self, repository: &str) -> u64 {
        self.followers.values().map(|follower| follower.versions.number(repository)).max().unwrap_or(0)
    }

    pub(super) fn expects_upload(&self, repository: &str) -> bool {
        self.working_copies(repository).any(|number| number > self.own.number(repository))
    }

    pub(super) fn has_copy(&self, repository: &str) -> bool {
        self.working_copies(repository).any(|number| number >= self.own.number(repository).max(1))
    }

    pub(super) fn expects_copy(&self, version: &RepositoryVersion) -> bool {
        self.working_copies(&version.repository).any(|number| number < version.number)
    }

    fn working_copies(&self, repository: &str) -> impl Iterator<Item = u64> {
        let followers = self.followers.values().filter(|follower| follower.can_transfer(repository));
        followers.map(|follower| follower.versions.number(repository))
    }

    pub(super) fn problem(&self, now_ms: u64) -> Option<String> {
        if self.followers.is_empty() {
            return Some("no other control node copies the backups".to_owned());
        }
        self.followers.values().find_map(|Follower { node, folder, versions, failures }| match folder {
            FollowerFolder::Shared => None,
            FollowerFolder::Unusable(cause) => {
                Some(format!("{node} can't use its folder for backups: {cause}"))
            }
            FollowerFolder::Own => match failures.first_key_value() {
                Some((repository, cause)) => {
                    Some(format!("{repository} can't be copied to or from {node}: {cause}"))
                }
                None => {
                    let late = self
                        .own
                        .newer_than(versions)
                        .find(|version| now_ms.abs_diff(version.number) > LAG_MS_MAX)?;
                    Some(format!("{node} does not have the newest backup of {} yet", late.repository))
                }
            },
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_leader_that_was_away_catches_up_before_it_writes() {
        let version = |name: &str, number| RepositoryVersion {
            repository: name.to_owned(),
            number,
            config_id: "c".to_owned(),
        };
        let (mut state, mut versions) = (ReplicationState::default(), Versions::default());
        state.own.refresh(&BTreeMap::new(), vec![version("a", 1), version("b", 9)]);
        versions.set(version("a", 2));
        let follower = Follower {
            node: "two".parse().unwrap(),
            folder: FollowerFolder::Own,
            versions,
            failures: BTreeMap::new(),
        };
        state.followers.insert(0, follower);
        assert!(state.expects_upload("a") && state.expects_copy(&version("b", 9)));
        assert_eq!(state.next_transfer(0), Some(Transfer::Upload(version("a", 2))));
        assert_eq!((state.problem(10), state.problem(10 + LAG_MS_MAX).is_some()), (None, true));

        state.followers.get_mut(&0).unwrap().failures.insert("a".to_owned(), "it is damaged".to_owned());
        assert!(!state.expects_upload("a") && state.problem(10).unwrap().contains("damaged"));
        assert_eq!(state.next_transfer(0), Some(Transfer::Download(version("b", 9))));
        state.locks.insert("b".to_owned());
        assert_eq!(state.next_transfer(0), None);
    }
}
