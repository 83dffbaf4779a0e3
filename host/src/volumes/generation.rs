//! Notices volumes that are older than one of their own backups, as after a server was rolled back to a snapshot.
//!
//! The host raises the generation in the volumes' identity before each backup, and the backup keeps that number. So only
//! an earlier copy of the disk can have a lower one than a backup.

use super::{Claim, Identity, VolumeError, Volumes};
use atoll_model::{ClusterName, ObjectId};
use atoll_wire::node::LatestBackup;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// How long after the host's start programs wait for the comparison. Apps must come back without control too.
const BOOT_TIMEOUT: Duration = Duration::from_secs(10);
const BOOT_INTERVAL: Duration = Duration::from_millis(250);
/// How long a later start waits. Requests may be waiting for it.
const START_TIMEOUT: Duration = Duration::from_millis(500);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The time between two comparisons for a running program: until control has read the storage, and afterwards.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);

/// Asks control for the latest backup of some volumes; `None` if it does not answer.
pub(crate) type LatestBackupFetcher =
    Arc<dyn Fn(&ClusterName, &ObjectId) -> BoxFuture<'static, Option<LatestBackup>> + Send + Sync>;

/// Compares volumes with their backups, before a program starts and while it runs.
#[derive(Clone)]
pub(crate) struct RollbackGuard {
    volumes: Arc<Volumes>,
    fetch: LatestBackupFetcher,
    boot_deadline: Instant,
}

impl RollbackGuard {
    pub(crate) fn new(volumes: Arc<Volumes>, fetch: LatestBackupFetcher) -> Self {
        Self { volumes, fetch, boot_deadline: Instant::now() + BOOT_TIMEOUT }
    }

    /// Asks control before a start, for a bounded time. Volumes that wait for a decision delay no request.
    pub(crate) async fn latest_backup(&self, claim: &Claim, is_waiting: bool) -> LatestBackup {
        let wait = if is_waiting { REQUEST_TIMEOUT } else { START_TIMEOUT };
        let (deadline, mut latest) = (self.boot_deadline.max(Instant::now() + wait), LatestBackup::default());
        while let Ok(reply) = timeout_at(deadline, (self.fetch)(&claim.cluster, &claim.set)).await {
            latest = reply.unwrap_or(latest);
            if latest.is_scanned || claim.is_new || Instant::now() >= self.boot_deadline {
                break;
            }
            sleep(BOOT_INTERVAL).await;
        }
        latest
    }

    /// Returns once volumes in use turn out to be outdated.
    pub(crate) async fn outdated(&self, cluster: &ClusterName, set: &ObjectId) -> VolumeError {
        loop {
            let reply = timeout(REQUEST_TIMEOUT, (self.fetch)(cluster, set)).await;
            let latest = reply.ok().flatten().unwrap_or_default();
            let interval = if latest.is_scanned { RESYNC_INTERVAL } else { RETRY_INTERVAL };
            let (volumes, set) = (Arc::clone(&self.volumes), set.clone());
            let check = tokio::task::spawn_blocking(move || volumes.check_generation(&set, &latest));
            if let Ok(Err(error @ VolumeError::Outdated { .. })) = check.await {
                return error;
            }
            sleep(interval).await;
        }
    }
}

impl Volumes {
    /// Fails if the volumes are older than `latest`, or were found so earlier. Blocks.
    pub(crate) fn check_generation(&self, set: &ObjectId, latest: &LatestBackup) -> Result<(), VolumeError> {
        let _alone = self.alone();
        let before = self.identity_of(set)?;
        let after = compare(before.clone(), latest);
        if after != before
            && let Err(cause) = after.update(&self.folder_of(set))
        {
            tracing::warn!(volumes = %set, %cause, "cannot store whether volumes are outdated");
        }
        after.newer_backup.map_or(Ok(()), |backup| Err(VolumeError::Outdated { set: set.clone(), backup }))
    }

    /// Stores the generation of a new backup. A full or read-only disk must still be backed up, without one. Blocks.
    pub(crate) fn next_generation(&self, set: &ObjectId, latest: &LatestBackup) -> Option<u64> {
        let _alone = self.alone();
        // Without the storage's list, outdated volumes could catch up with their backups unnoticed.
        let identity = self.identity_of(set).ok().filter(|_| latest.is_scanned)?;
        let generation = identity.generation.unwrap_or(0).max(latest.generation).checked_add(1);
        Identity { generation, ..identity }.update(&self.folder_of(set)).ok().and(generation)
    }
}

/// Only the owner ends the wait: the newer data still exists if the operator has changed the storage.
fn compare(identity: Identity, latest: &LatestBackup) -> Identity {
    if latest.is_waived {
        return Identity {
            generation: identity.generation.max(Some(latest.generation)),
            newer_backup: None,
            ..identity
        };
    }
    let is_behind = identity.generation.is_some_and(|own| own < latest.generation);
    match latest.is_of_successor || is_behind {
        true => Identity { newer_backup: Some(latest.id.clone()), ..identity },
        false => identity,
    }
}
