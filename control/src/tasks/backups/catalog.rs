//! Keeps the store's list of backups equal to the storage's. The two differ after a restore of control, a change of
//! the storage, a failover with a local folder, or a deletion by somebody else.

use super::repositories::{ListingError, Replication, Repositories, StoreAge, repository};
use crate::state::store::objects::{Backup, Backups, LostVolumes, Node, Org, Verification, VolumeSet};
use crate::state::store::{Store, StoreError};
use atoll_model::{ClusterName, ObjectId, OrgName};
use atoll_process::Drain;
use atoll_process::clock::unix_ms;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// How often to look for services whose turn it is.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The time between two scans of a service, and the same while its backups are missing or unreadable.
const SCAN_INTERVAL: Duration = Duration::from_secs(600);
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ScanResult {
    InOrder,
    BackupsMissing,
    Failed,
}

/// The loop that scans the storage, one service at a time.
#[derive(Debug)]
pub(crate) struct BackupCatalog {
    pub store: Store,
    pub repositories: Repositories,
}

impl BackupCatalog {
    /// Runs until the drain starts.
    pub(crate) async fn run(self, drain: Drain) {
        let scans = async {
            let mut next_scans = BTreeMap::new();
            loop {
                self.scan_due(&mut next_scans).await;
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            () = drain.draining() => {}
            ((), ()) = futures_util::future::join(scans, self.scan_after_rollback()) => {}
        }
    }

    /// Lists the backups of the services that a store has lost, so that their next deploy warns of an empty start.
    async fn scan_after_rollback(&self) {
        let _closed = self
            .repositories
            .store_age
            .subscribe()
            .wait_for(|age| *age == StoreAge::BeforeBackup)
            .await
            .is_err();
        let orgs = self.store.tails::<Org>("").into_iter().filter_map(|name| name.parse().ok());
        for org in BTreeSet::from_iter(orgs.chain([OrgName::default_org()])) {
            let services = self.repositories.services(&org).await;
            for cluster in services
                .inspect_err(|error| tracing::warn!(%org, %error, "backups can't be listed"))
                .unwrap_or_default()
            {
                if self.store.tails::<VolumeSet>(&format!("{cluster}/")).is_empty() {
                    self.scan_service(&cluster).await;
                }
            }
        }
    }

    async fn scan_due(&self, next_scans: &mut BTreeMap<ClusterName, Instant>) {
        next_scans.retain(|_, at| *at > Instant::now());
        for name in self.repositories.replication.iter().flat_map(Replication::take_uploads) {
            next_scans.retain(|cluster, _| !name.starts_with(&format!("{cluster}/")));
        }
        let tails = [self.store.tails::<VolumeSet>(""), self.store.tails::<Backups>("")].concat();
        let mut due: BTreeSet<ClusterName> =
            tails.iter().filter_map(|tail| tail.rsplit_once('/')?.0.parse().ok()).collect();
        self.repositories.scanned().retain(|cluster| due.contains(cluster));
        due.retain(|cluster| !next_scans.contains_key(cluster));
        for cluster in due {
            let is_lost = !self.store.tails::<LostVolumes>(&format!("{cluster}/")).is_empty();
            let interval =
                if self.scan_service(&cluster).await && !is_lost { SCAN_INTERVAL } else { RETRY_INTERVAL };
            next_scans.insert(cluster, Instant::now() + interval);
        }
    }

    /// Returns whether all was in order.
    pub(super) async fn scan_service(&self, cluster: &ClusterName) -> bool {
        let in_storage = self.repositories.of_service(cluster).await;
        let in_store =
            self.store.list::<Backups>(&format!("{cluster}/")).into_iter().map(|backups| backups.set);
        let mut worst = if in_storage.is_ok() { ScanResult::InOrder } else { ScanResult::Failed };
        for set in BTreeSet::from_iter(in_store.chain(in_storage.unwrap_or_default())) {
            worst = worst.max(self.scan(cluster, set).await.unwrap_or_else(|error| {
                tracing::error!(%cluster, %error, "the backups that the storage has could not be stored");
                ScanResult::Failed
            }));
        }
        if worst != ScanResult::Failed {
            self.repositories.scanned().insert(cluster.clone());
        }
        worst == ScanResult::InOrder
    }

    async fn scan(&self, cluster: &ClusterName, set: ObjectId) -> Result<ScanResult, StoreError> {
        let tail = Backups::tail(cluster, &set);
        let before = self.store.get::<Backups>(&tail);
        let entry = before.clone().or_else(|| self.new_entry(cluster, &set));
        let Some(entry) = entry.filter(|entry| !entry.removing) else { return Ok(ScanResult::InOrder) };
        let listing = self.repositories.backups(&repository(cluster, &set), &entry.kept).await;
        if let Err(error) = &listing {
            tracing::warn!(%cluster, volumes = %set, %error, "backups can't be listed");
        }
        // Another platform may share the storage, and each attempt at its key takes scrypt.
        let is_locked = matches!(listing, Err(ListingError::Locked(_)));
        let is_read = listing.is_ok();
        let after = with_listing(entry, listing, unix_ms());
        let result = match () {
            () if is_locked => ScanResult::InOrder,
            () if !is_read => ScanResult::Failed,
            () if after.storage_failure.is_empty() => ScanResult::InOrder,
            () => ScanResult::BackupsMissing,
        };
        if before.as_ref().map_or_else(|| !self.is_adoptable(&after), |before| *before == after) {
            return Ok(result);
        }
        let update = self.store.change(move |change| {
            // A backup or a removal that has ended meanwhile knows better.
            if change.get::<Backups>(&tail) != before {
                return Ok::<_, StoreError>(ScanResult::Failed);
            }
            change.put(&after).map(|()| result)
        });
        Ok(update.await?.0)
    }

    /// Whether a repository that the store does not know has backups, and not of an earlier organization of that name.
    fn is_adoptable(&self, entry: &Backups) -> bool {
        let created_ms = self.store.get::<Org>(entry.cluster.org.as_str()).map_or(0, |org| org.created_ms);
        entry.kept.first().is_some_and(|oldest| oldest.at_ms >= created_ms)
    }

    /// The entry for a repository that the store does not know. The storage does not say where its volumes were, so
    /// unknown ones count as being where the service's others are.
    fn new_entry(&self, cluster: &ClusterName, id: &ObjectId) -> Option<Backups> {
        let sets = self.store.list::<VolumeSet>(&format!("{cluster}/"));
        let Some(nearest) = sets.iter().max_by_key(|set| (set.id == *id, set.is_usable())) else {
            return Some(Backups::without_region(cluster, id.clone(), self.store.list::<Node>("").last()?));
        };
        let has_other_regions = sets.iter().any(|set| set.home_region() != nearest.home_region());
        let is_region_unknown = nearest.id != *id && has_other_regions;
        Some(Backups { set: id.clone(), is_region_unknown, ..Backups::of(nearest.clone()) })
    }
}

/// Applies the result of a scan. Volumes whose newest backup is gone get a new one.
fn with_listing(entry: Backups, listing: Result<Vec<Backup>, ListingError>, now_ms: u64) -> Backups {
    let kept = match listing {
        Ok(kept) => kept,
        Err(_) if !entry.expects_backups() => return entry,
        Err(error) => return Backups { storage_failure: error.to_string(), ..entry },
    };
    let newest_ms = |backups: &[Backup]| backups.last().map(|backup| backup.at_ms);
    let asked_ms = if newest_ms(&kept) < newest_ms(&entry.kept) { now_ms } else { entry.asked_ms };
    let storage_failure = match kept.is_empty() && entry.expects_backups() {
        true => "the storage has none of the backups that were made".to_owned(),
        false => String::new(),
    };
    let verification = if kept.is_empty() { Verification::default() } else { entry.verification };
    Backups { kept, asked_ms, storage_failure, verification, ..entry }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn the_storage_decides_unless_it_cannot_be_read() {
        let (cluster, region, host) =
            ("acme/shop/db".parse().unwrap(), "cdg".parse().unwrap(), "cdg1-a".parse().unwrap());
        let set = VolumeSet::existing(ObjectId::from_parts(1, 1), (&cluster, &region, &host), Vec::new(), 0);
        let mut entry = Backups::of(set);
        // The storage's backups; then how many are listed, whether one is requested, and whether doctor warns.
        let scans: [(Option<&[u64]>, _); 8] = [
            (None, (0, false, false)),
            (Some(&[1, 2]), (2, false, false)),
            (None, (2, false, true)),
            (Some(&[2, 3]), (2, false, false)),
            (Some(&[2]), (1, true, false)),
            (Some(&[]), (0, true, true)),
            (Some(&[]), (0, false, true)),
            (Some(&[2]), (1, false, false)),
        ];
        for (now_ms, (times, expected)) in (10..).zip(scans) {
            let listing = times.map(|times| times.iter().copied().map(Backup::at).collect());
            entry = with_listing(entry, listing.ok_or_else(|| std::io::Error::other("away").into()), now_ms);
            let actual = (entry.kept.len(), entry.asked_ms == now_ms, !entry.storage_failure.is_empty());
            assert_eq!(actual, expected, "at {now_ms}");
        }
    }
}
