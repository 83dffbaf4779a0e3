//! Removes the backups of a set of volumes, once no restored volumes depend on them.

use super::{BackupLoop, repository};
use crate::apps::recovery::generation;
use crate::apps::volumes::{is_lost, newest_backup};
use crate::state::store::objects::{Backups, VolumeSet};
use crate::state::store::{Change, StoreError};
use atoll_model::BackupSpec;
use atoll_process::clock::unix_ms;

/// Begins a removal, and asks for a backup of the dependent volumes. Returns whether the removal waits for that.
pub(crate) fn request(
    change: &mut Change<'_>,
    backups: Backups,
    force: bool,
    asked_ms: u64,
) -> Result<bool, StoreError> {
    let dependents = dependents(change, &backups);
    let is_removal_deferred = !force && !dependents.is_empty();
    for set in dependents.into_iter().filter(|set| set.id != backups.set) {
        let own =
            change.get::<Backups>(&Backups::tail(&set.cluster, &set.id)).unwrap_or_else(|| Backups::of(set));
        change.put(&Backups { asked_ms, ..own })?;
    }
    change.put(&Backups { removing: !is_removal_deferred, is_removal_deferred, ..backups })?;
    Ok(is_removal_deferred)
}

/// The restored or lost volumes that could be recovered only from `backups`.
fn dependents(store: &Change<'_>, backups: &Backups) -> Vec<VolumeSet> {
    let prefix = format!("{}/", backups.cluster);
    let all = store.list::<Backups>(&prefix);
    let depends = |set: &VolumeSet| match &set.restoring {
        Some(restore) => restore.of == backups.set && !restore.has_failed(),
        None => newest_backup(set, &all).is_some_and(|(source, _)| source.set == backups.set),
    };
    let sets = store.list::<VolumeSet>(&prefix).into_iter();
    sets.filter(|set| {
        (set.id != backups.set || is_lost(store, set)) && !set.removing && !set.replaced && depends(set)
    })
    .collect()
}

/// Whether restored volumes can't rely on the backup with which they began: it is gone, as after a change of the
/// storage, or a deferred removal waits for their own. A recovery may have made them since that request.
pub(super) fn needs_own_backup(store: &Change<'_>, set: &VolumeSet, spec: &BackupSpec) -> bool {
    match newest_backup(set, &store.list::<Backups>(&format!("{}/", set.cluster))) {
        Some((source, _)) => source.is_removal_deferred && source.set != set.id,
        None => set.source_backup.is_some() && !spec.off,
    }
}

/// Whether a deferred removal has nothing more to wait for.
pub(super) fn can_resume(store: &Change<'_>, backups: &Backups) -> bool {
    backups.is_removal_deferred && dependents(store, backups).is_empty()
}

/// Ends the wait. If the restore has failed or was undone, the service needs these backups again, and they stay.
pub(super) fn resume(change: &mut Change<'_>, tail: &str) -> Result<(), StoreError> {
    let Some(backups) = change.get(tail).filter(|backups| can_resume(change, backups)) else { return Ok(()) };
    let removing = change.get::<VolumeSet>(tail).is_none_or(|set| !set.is_usable());
    change.put(&Backups { removing, is_removal_deferred: false, ..backups })
}

impl BackupLoop {
    pub(super) async fn remove(&self, backups: Backups) -> Result<bool, StoreError> {
        let removal = async {
            self.repositories.check_not_replaced(generation(&self.store)).await?;
            self.repositories.remove(&self.store, &repository(&backups.cluster, &backups.set)).await
        };
        let result = removal.await;
        match &result {
            Ok(()) => {
                tracing::info!(volumes = %backups.set, cluster = %backups.cluster, "backups are removed")
            }
            Err(why) => {
                tracing::warn!(volumes = %backups.set, cluster = %backups.cluster, why, "backups are not removed yet");
            }
        }
        let (tail, succeeded) = (Backups::tail(&backups.cluster, &backups.set), result.is_ok());
        self.store
            .change(move |change| finish_removal(change, &tail, result, unix_ms()))
            .await
            .map(|_| succeeded)
    }
}

/// A backup that was asked for meanwhile follows the removal, or fails with it.
fn finish_removal(
    change: &mut Change<'_>,
    tail: &str,
    result: Result<(), String>,
    now_ms: u64,
) -> Result<(), StoreError> {
    let Some(backups) = change.get::<Backups>(tail) else { return Ok(()) };
    let is_asked = backups.asked_ms > backups.tried_ms;
    if let Err(why) = result {
        let tried_ms = if is_asked { now_ms } else { backups.tried_ms };
        let failure = format!("the removal of the earlier ones must end first: {why}");
        let is_news = is_asked || backups.failure.is_empty();
        return if is_news { change.put(&Backups { tried_ms, failure, ..backups }) } else { Ok(()) };
    }
    change.remove::<Backups>(tail);
    let set = change.get::<VolumeSet>(tail).filter(|set| is_asked && set.is_usable());
    set.map_or(Ok(()), |set| change.put(&Backups { asked_ms: backups.asked_ms, ..Backups::of(set) }))
}
