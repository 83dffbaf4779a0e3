//! Decides which backups, verifications and restores may run at the same time.

use atoll_model::{ClusterName, NodeName, ObjectId};
use atoll_process::fair_share;
use std::collections::BTreeMap;
use tokio::sync::watch;

/// Maximum restores at a time, and maximum other tasks.
const TASKS_MAX: usize = 32;

/// The backups that are due and wait, by the id of their volumes.
pub(crate) type BackupQueue = watch::Sender<BTreeMap<ObjectId, WaitReason>>;

/// Why a task is queued.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum WaitReason {
    #[error("its host is not connected to control")]
    HostAway,
    #[error("the last attempt has just failed")]
    Backoff,
    #[error("its host is working on another backup of the organization")]
    OwnTask,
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
}

impl Footprint {
    /// A host gets one backup of each organization at a time, and takes them in turn. Restores don't wait for backups.
    pub(super) fn admit<'a>(
        &self,
        running: impl Iterator<Item = &'a Self> + Clone,
    ) -> Result<(), WaitReason> {
        let peers = running.clone().filter(|other| other.is_restore == self.is_restore);
        let own = peers.clone().filter(|other| other.cluster.org == self.cluster.org);
        let is_host_busy =
            !self.is_restore && self.host.is_some() && own.clone().any(|other| other.host == self.host);
        if is_host_busy || { running }.any(|other| other.set == self.set) {
            return Err(WaitReason::OwnTask);
        }
        fair_share::admits(TASKS_MAX, peers.count(), own.count()).then_some(()).ok_or(WaitReason::FairShare)
    }

    /// Why a backup may wait on its host, which has got it already. `running` is in the order of their starts.
    pub(super) fn wait_on_host<'a>(&self, running: impl Iterator<Item = &'a Self>) -> Option<WaitReason> {
        let mut earlier = running.take_while(|other| other.set != self.set);
        earlier.any(|other| !other.is_restore && other.host == self.host).then_some(WaitReason::SharedHost)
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

    #[test]
    fn backups_that_hang_block_only_their_organization() {
        let task = |org: &str, set: u64, host: u64, is_restore| Footprint {
            set: ObjectId::from_parts(set, 0),
            cluster: format!("{org}/shop/db").parse().unwrap(),
            host: format!("host{host}").parse().ok(),
            is_restore,
        };
        let mut running = vec![task("red", 0, 0, false)];
        for next in [task("red", 1, 0, false), task("red", 0, 0, true)] {
            assert_eq!(next.admit(running.iter()), Err(WaitReason::OwnTask));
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
