//! Has hosts move the files of `backup.archive` to the storage, whatever else happens to their volumes' backups.

use super::{AGAIN_AFTER_MS, BackupLoop, backup_spec, latest_backup, repository};
use crate::apps::quotas;
use crate::apps::recovery::is_rehearsal;
use crate::apps::volumes::{is_lost, users};
use crate::state::store::objects::{Backups, VolumeSet};
use crate::state::store::{Change, StoreError};
use crate::state::world::InstanceState;
use atoll_model::{NodeName, ObjectId};
use atoll_process::Drain;
use atoll_process::clock::unix_ms;
use atoll_process::fair_share::FairSemaphore;
use atoll_wire::node::{ArchiveAnswer, ArchiveLog};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::task::JoinSet;

const INTERVAL: Duration = Duration::from_secs(15);
const PASS_TIMEOUT: Duration = Duration::from_secs(600);
/// The passes of one host at a time. They share its line to control with all other questions.
const HOST_PASSES_MAX: usize = 16;
/// How long passes fail before that is reported. A restart of a node is no reason for an alert.
const GRACE_MS: u64 = 60_000;
/// How often the archive of a busy service is searched for files that the storage has lost.
const LISTING_INTERVAL_MS: u64 = 5 * 60_000;
const DAY_MS: u64 = 24 * 3_600_000;
/// The growth after which an archive's size is stored. Each change of the store wakes control's other loops.
const NOTABLE_BYTES: u64 = 16 << 20;

/// The state of the archive of one set of volumes between its passes. A new leader starts without it.
#[derive(Debug, Clone, Copy, Default)]
struct Progress {
    is_running: bool,
    due_ms: u64,
    failing_since_ms: Option<u64>,
    unstored_bytes: u64,
    /// The backups that were made to begin the archive, and the time of the last one.
    restarts: u32,
    restarted_ms: u64,
    /// When the storage was last searched for a gap, and the time of the newest backup if it had one.
    listed_ms: u64,
    gap_after_ms: Option<u64>,
}

impl Progress {
    /// Whether a backup may begin the archive again now. Each pushes an older one out, so they get rare if it keeps ending.
    fn take_restart(&mut self, now_ms: u64) -> bool {
        let elapsed_ms = now_ms.abs_diff(self.restarted_ms);
        let wait_ms = self
            .restarts
            .checked_sub(1)
            .map_or(0, |count| (AGAIN_AFTER_MS << (3 * count.min(3))).min(DAY_MS));
        if elapsed_ms >= wait_ms {
            self.restarts = if elapsed_ms > 2 * DAY_MS { 1 } else { self.restarts.saturating_add(1) };
            self.restarted_ms = now_ms;
        }
        elapsed_ms >= wait_ms
    }
}

/// Whether the volumes of these backups may have the archive of a log.
pub(crate) fn has_archive(store: &Change<'_>, backups: &Backups) -> bool {
    backups.archive_bytes.is_some()
        || backup_spec(store, &backups.cluster).is_some_and(|spec| spec.archive.is_some())
}

impl BackupLoop {
    /// Runs until the drain starts.
    pub(crate) async fn archive_logs(self, drain: Drain) {
        let (mut all, mut passes) = (BTreeMap::<ObjectId, Progress>::new(), JoinSet::new());
        let mut hosts = BTreeMap::<NodeName, FairSemaphore>::new();
        let mut ticks = tokio::time::interval(INTERVAL / 5);
        loop {
            tokio::select! {
                () = drain.draining() => return,
                _ = ticks.tick() => {}
            }
            while let Some(ended) = passes.try_join_next() {
                all.extend(ended.ok());
            }
            let (mut sets, now_ms) = (self.archived_sets(""), unix_ms());
            let mut earlier = std::mem::take(&mut all);
            all.extend(
                sets.iter().map(|(set, _)| (set.id.clone(), earlier.remove(&set.id).unwrap_or_default())),
            );
            // The longest wait has the first turn.
            sets.sort_by_key(|(set, _)| all[&set.id].due_ms);
            hosts.retain(|host, _| sets.iter().any(|(set, _)| set.host == *host));
            for (set, _) in sets {
                let progress = all.entry(set.id.clone()).or_default();
                let is_early =
                    (1..=INTERVAL.as_millis() as u64).contains(&progress.due_ms.saturating_sub(now_ms));
                if progress.is_running || is_early {
                    continue;
                }
                progress.due_ms = now_ms + (INTERVAL - INTERVAL / 10).as_millis() as u64;
                let new_pool = || FairSemaphore::new("log-archive-passes", HOST_PASSES_MAX);
                let pool = hosts.entry(set.host.clone()).or_insert_with(new_pool).clone();
                passes.spawn(self.clone().queued_pass(pool, set, *progress));
                progress.is_running = true;
            }
        }
    }

    /// The volumes in use whose service has `backup.archive`, each with that path. `prefix` selects them by their keys.
    fn archived_sets(&self, prefix: &str) -> Vec<(VolumeSet, String)> {
        let archive = |set: VolumeSet| {
            let is_in_use = set.is_usable() && !set.replaced && set.active_move().is_none();
            let spec = self.store.read(|store| {
                backup_spec(store, &set.cluster).filter(|_| is_in_use && !is_lost(store, &set))
            })?;
            Some((set, spec.archive.filter(|_| !spec.off)?))
        };
        if is_rehearsal(&self.store) {
            Vec::new()
        } else {
            self.store.list(prefix).into_iter().filter_map(archive).collect()
        }
    }

    /// Reads the volumes again after the wait for a permit, in which they may have been moved or replaced.
    async fn queued_pass(
        self,
        pool: FairSemaphore,
        set: VolumeSet,
        progress: Progress,
    ) -> (ObjectId, Progress) {
        let _permit = pool.acquire(set.cluster.org.as_str()).await;
        let mut sets = self.archived_sets(&format!("{}/", set.cluster)).into_iter();
        match sets.find(|(current, _)| current.id == set.id && current.host == set.host) {
            Some((current, path)) => self.pass(current, path, progress).await,
            None => (set.id, progress),
        }
    }

    async fn pass(self, set: VolumeSet, path: String, mut progress: Progress) -> (ObjectId, Progress) {
        let (tail, now_ms) = (Backups::tail(&set.cluster, &set.id), unix_ms());
        let backups = self.store.get::<Backups>(&tail);
        let result = match &backups {
            Some(backups) if backups.removing => return (set.id, progress),
            Some(backups) if !backups.kept.is_empty() => self.ask_host(&set, path).await,
            // New volumes wait for their first backup, by which time they have their first data too.
            _ => Ok(ArchiveAnswer {
                added_bytes: 0,
                needs_backup: backups.is_none() && set.source_backup.is_some(),
            }),
        };
        let newest_ms = backups.as_ref().and_then(|backups| backups.kept.last()).map(|backup| backup.at_ms);
        if result.as_ref().is_ok_and(|answer| answer.added_bytes > 0)
            && now_ms.abs_diff(progress.listed_ms) >= LISTING_INTERVAL_MS
        {
            let index = self.repositories.archive(&repository(&set.cluster, &set.id)).await;
            (progress.listed_ms, progress.gap_after_ms) =
                (now_ms, newest_ms.filter(|_| index.is_ok_and(|index| index.has_gap())));
        }
        let has_gap = newest_ms.is_some() && progress.gap_after_ms == newest_ms;
        let needs_backup =
            result.as_ref().is_ok_and(|answer| answer.needs_backup || has_gap) && self.is_healthy(&set);
        progress.unstored_bytes += result.as_ref().map_or(0, |answer| answer.added_bytes);
        let failure = result.err().or_else(|| {
            let cause = if has_gap {
                "the storage has lost a file of it"
            } else {
                "`atoll logs` may say why it has ended"
            };
            needs_backup.then(|| {
                format!("{cause}. It begins again with the next backup; `atoll backups create` makes one")
            })
        });
        progress.failing_since_ms = failure.as_ref().map(|_| progress.failing_since_ms.unwrap_or(now_ms));
        let is_lasting =
            progress.failing_since_ms.is_some_and(|since_ms| unix_ms().abs_diff(since_ms) >= GRACE_MS);
        // A backup that has failed is repeated anyway.
        let is_idle = |backups: &Backups| backups.asked_ms <= backups.tried_ms && backups.failure.is_empty();
        let is_restart =
            needs_backup && backups.as_ref().is_none_or(is_idle) && progress.take_restart(now_ms);
        let update = Update {
            // After a change of the leader, a failure that was reported stays so.
            failure: failure.map_or(Some(String::new()), |cause| is_lasting.then_some(cause)),
            added_bytes: if progress.unstored_bytes < NOTABLE_BYTES {
                0
            } else {
                std::mem::take(&mut progress.unstored_bytes)
            },
            backup_after_ms: is_restart.then(|| backups.as_ref().map_or(0, |backups| backups.tried_ms)),
            now_ms,
        };
        let (id, before) = (set.id.clone(), backups.unwrap_or_else(|| Backups::of(set.clone())));
        if update.apply(before.clone()) != before
            && let Err(error) = self.store.change(move |change| update.store(change, set)).await
        {
            tracing::error!(%error, "the state of a log's archive can't be stored");
        }
        (id, progress)
    }

    async fn ask_host(&self, set: &VolumeSet, archive: String) -> Result<ArchiveAnswer, String> {
        let (name, org) = (repository(&set.cluster, &set.id), &set.cluster.org);
        self.store
            .read(|store| quotas::backups::check_archive(store, org))
            .map_err(|over| over.to_string())?;
        // The lease's status is renewed elsewhere: each reading would be a request to the bucket.
        self.repositories.lease_status.replacement().map_or(Ok(()), Err)?;
        let permit = self.repositories.permit(&set.host, &name);
        let question = ArchiveLog {
            set: set.id.to_string(),
            ticket: permit.ticket,
            password: permit.password.clone(),
            org: org.to_string(),
            archive,
            latest: Some(latest_backup(&self.store, Some(&self.repositories), set)),
        };
        let answer = self
            .attached
            .archive_log(&set.host, question, PASS_TIMEOUT)
            .await
            .map_err(|error| error.to_string())?;
        if let Some(replication) = self.repositories.replication.as_ref().filter(|_| answer.added_bytes > 0) {
            replication.publish_additions(&name).await?;
        }
        Ok(answer)
    }

    fn is_healthy(&self, set: &VolumeSet) -> bool {
        let (users, world) =
            (users(self.store.list(&format!("{}/", set.cluster)), &set.id), self.world.borrow());
        users
            .iter()
            .filter_map(|user| world.instances.get(&user.instance))
            .any(|seen| seen.state == InstanceState::Healthy)
    }
}

/// The changes of a pass to the stored [`Backups`].
struct Update {
    failure: Option<String>,
    added_bytes: u64,
    /// Asks for a backup, if the last one is still that of this time.
    backup_after_ms: Option<u64>,
    now_ms: u64,
}

impl Update {
    fn apply(&self, mut backups: Backups) -> Backups {
        if self.backup_after_ms == Some(backups.tried_ms) {
            backups.asked_ms = self.now_ms;
        }
        if self.added_bytes > 0 {
            backups.archive_bytes = Some(backups.archive_bytes.unwrap_or(0).saturating_add(self.added_bytes));
        }
        Backups { archive_failure: self.failure.clone().unwrap_or(backups.archive_failure), ..backups }
    }

    fn store(&self, change: &mut Change<'_>, set: VolumeSet) -> Result<(), StoreError> {
        let backups =
            change.get::<Backups>(&Backups::tail(&set.cluster, &set.id)).unwrap_or_else(|| Backups::of(set));
        change.put(&self.apply(backups))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_that_keeps_ending_pushes_few_backups_out() {
        let mut progress = Progress::default();
        let minutes = (0..3 * 24 * 60).filter(|minute| progress.take_restart(9 * DAY_MS + minute * 60_000));
        assert_eq!(Vec::from_iter(minutes), [0, 15, 135, 1_095, 2_535, 3_975]);
        assert!(progress.take_restart(20 * DAY_MS) && progress.take_restart(20 * DAY_MS + AGAIN_AFTER_MS));
    }
}
