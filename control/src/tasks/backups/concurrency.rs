//! Decides which backups, verifications and restores may run at the same time.

use atoll_model::{ClusterName, NodeName, ObjectId};
use atoll_process::fair_share;
use std::collections::BTreeMap;
use tokio::sync::watch;

/// Maximum restores at a time, and maximum other tasks.
const TASKS_MAX: usize = 32;
/// How long a backup holds up the next one of its organization on its host. Its `before` command may hang.
const HEAD_START_MS: u64 = 30_000;
/// Maximum backups of one organization on one host. Each may have a dump on its disk.
const OWN_TASKS_MAX: usize = 4;

/// The backups that are due and wait, by the id of their volumes.
pub(crate) type BackupQueue = watch::Sender<BTreeMap<ObjectId, WaitReason>>;

/// Why a task is queued.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum WaitReason {
    #[error("its host is not connected to control")]
    HostAway,
    #[error("the last attempt has just failed")]
    Backoff,
    #[error("its host is working on the backups of {}/{}", .0.app, .0.service)]
    OwnTask(ClusterName),
    #[error("it takes turns on its host with a backup of another organization")]
    SharedHost,
    #[error("the organization has its share of the {TASKS_MAX} backups that run at a time")]
    FairShare,
}

/// Orders the tasks that are due by how long they have waited. Otherwise volumes whose backup takes longer than its
/// schedule's interval would always be first.
#[derive(Debug, Default)]
pub(super) struct WaitingOrder(BTreeMap<ObjectId, usize>);

impl WaitingOrder {
    pub(super) fn sort<T>(&mut self, tasks: &mut [T], set_of: impl Fn(&T) -> ObjectId) {
        tasks.sort_by_cached_key(|task| self.0.get(&set_of(task)).copied().unwrap_or(usize::MAX));
        self.0 = tasks.iter().map(set_of).zip(0..).collect();
    }

    /// The next task of these volumes comes last.
    pub(super) fn finish(&mut self, set: &ObjectId) {
        self.0.remove(set);
    }
}

/// The things that a task occupies.
#[derive(Debug)]
pub(super) struct Footprint {
    pub set: ObjectId,
    pub cluster: ClusterName,
    /// `None` if control does it alone.
    pub host: Option<NodeName>,
    pub is_restore: bool,
    /// When it has started, or would start; ms since 1970.
    pub start_ms: u64,
}

impl Footprint {
    /// A host gets an organization's backups one by one, and serves organizations in turn. Restores don't wait for backups.
    pub(super) fn admit<'a>(
        &self,
        running: impl Iterator<Item = &'a Self> + Clone,
    ) -> Result<(), WaitReason> {
        let peers = running.clone().filter(|other| other.is_restore == self.is_restore);
        let own = peers.clone().filter(|other| other.cluster.org == self.cluster.org);
        let on_host =
            own.clone().filter(|other| !self.is_restore && self.host.is_some() && other.host == self.host);
        let is_full = on_host.clone().count() >= OWN_TASKS_MAX;
        let ahead = on_host.filter(|other| is_full || other.start_ms.abs_diff(self.start_ms) < HEAD_START_MS);
        if let Some(other) = running.filter(|other| other.set == self.set).chain(ahead).next() {
            return Err(WaitReason::OwnTask(other.cluster.clone()));
        }
        fair_share::admits(TASKS_MAX, peers.count(), own.count()).then_some(()).ok_or(WaitReason::FairShare)
    }

    /// Why a backup may wait on its host, which has got it already. `running` is in the order of their starts.
    pub(super) fn wait_on_host<'a>(&self, running: impl Iterator<Item = &'a Self>) -> Option<WaitReason> {
        let mut earlier = running.take_while(|other| other.set != self.set);
        let other = earlier.find(|other| !other.is_restore && other.host == self.host)?;
        Some(match other.cluster.org == self.cluster.org {
            true => WaitReason::OwnTask(other.cluster.clone()),
            false => WaitReason::SharedHost,
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn volumes_that_are_always_due_take_turns() {
        let (mut order, set_of) = (WaitingOrder::default(), |number: &u64| ObjectId::from_parts(*number, 0));
        let turns = [(); 5].map(|()| {
            let mut due = [1, 2, 3];
            order.sort(&mut due, set_of);
            order.finish(&set_of(&due[0]));
            due[0]
        });
        assert_eq!(turns, [1, 2, 3, 1, 2]);
    }

    fn task(org: &str, set: u64, host: u64, is_restore: bool) -> Footprint {
        Footprint {
            set: ObjectId::from_parts(set, 0),
            cluster: format!("{org}/shop/db").parse().unwrap(),
            host: format!("host{host}").parse().ok(),
            is_restore,
            start_ms: 0,
        }
    }

    #[test]
    fn a_backup_that_hangs_delays_the_next_only_briefly() {
        let mut running = Vec::new();
        for second in 0..600 {
            let next = Footprint { start_ms: second * 1_000, ..task("red", second, 0, false) };
            match next.admit(running.iter()) {
                Ok(()) => running.push(next),
                Err(reason) => assert!(reason.to_string().ends_with("of shop/db"), "{reason}"),
            }
        }
        assert_eq!(Vec::from_iter(running.iter().map(|task| task.start_ms / 1_000)), [0, 30, 60, 90]);
    }

    #[test]
    fn backups_that_hang_block_only_their_organization() {
        let mut running = vec![task("red", 0, 0, false)];
        for next in [task("red", 1, 0, false), task("red", 0, 0, true)] {
            assert_eq!(next.admit(running.iter()), Err(WaitReason::OwnTask(next.cluster)));
        }
        for next in (1..100).map(|number| task("red", number, number, false)) {
            if next.admit(running.iter()).is_ok() {
                running.push(next);
            }
        }
        assert_eq!(running.len(), 28);
        assert_eq!(task("red", 100, 100, false).admit(running.iter()), Err(WaitReason::FairShare));
        let blue = task("blue", 100, 0, false);
        assert_eq!(blue.admit(running.iter()), Ok(()));
        assert_eq!(task("red", 100, 0, true).admit(running.iter()), Ok(()));
        running.push(blue);
        let reasons = [0, 28].map(|index| running[index].wait_on_host(running.iter()));
        assert_eq!(reasons, [None, Some(WaitReason::SharedHost)]);
    }
}
