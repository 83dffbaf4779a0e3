//! Decides which backups, verifications and restores may run at the same time.

use atoll_model::{ClusterName, NodeName, ObjectId};
use atoll_process::fair_share;

/// Maximum restores at a time, and maximum other tasks.
const TASKS_MAX: usize = 32;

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
    pub(super) fn can_start<'a>(&self, running: impl Iterator<Item = &'a Self> + Clone) -> bool {
        let peers = running.clone().filter(|other| other.is_restore == self.is_restore);
        let own = peers.clone().filter(|other| other.cluster.org == self.cluster.org);
        let is_host_busy =
            !self.is_restore && self.host.is_some() && own.clone().any(|other| other.host == self.host);
        !is_host_busy && fair_share::admits(TASKS_MAX, peers.count(), own.count()) && { running }
            .all(|other| other.set != self.set)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn backups_that_hang_block_only_their_organization() {
        let task = |org: &str, set: u64, host: u64, is_restore| Footprint {
            set: ObjectId::from_parts(set, 0),
            cluster: format!("{org}/shop/db").parse().unwrap(),
            host: format!("host{host}").parse().ok(),
            is_restore,
        };
        let mut running = vec![task("red", 0, 0, false)];
        assert!(
            !task("red", 1, 0, false).can_start(running.iter())
                && !task("red", 0, 0, true).can_start(running.iter())
        );
        for next in (1..100).map(|number| task("red", number, number, false)) {
            if next.can_start(running.iter()) {
                running.push(next);
            }
        }
        assert_eq!(running.len(), 28);
        assert!(
            task("blue", 100, 0, false).can_start(running.iter())
                && task("red", 100, 0, true).can_start(running.iter())
        );
    }
}
