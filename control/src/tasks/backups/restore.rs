//! Has a host write a backup into new volumes. `apps::restores` stores the outcome.

use super::{BackupLoop, WITHIN, repository};
use crate::apps::{records, restores, seeding};
use crate::state::attach::AskError;
use crate::state::store::StoreError;
use crate::state::store::objects::{Backups, RestoreInProgress, Service, VolumeSet};
use atoll_model::{Feature, NodeName, VolumeName};
use atoll_process::clock::unix_ms;
use atoll_wire::node::RestoreVolumes;
use std::time::Duration;

const LISTING_TIMEOUT: Duration = Duration::from_secs(60);

impl BackupLoop {
    pub(super) async fn restore(
        &self,
        mut set: VolumeSet,
        restoring: RestoreInProgress,
    ) -> Result<bool, StoreError> {
        let source = restoring.source.as_ref().unwrap_or(&set.cluster);
        let target = self.store.read(|store| records::target_of(store, &store.get::<Service>(&set.cluster)?));
        // A preview's branch may have other volumes than its source.
        let volumes =
            target.iter().filter(|_| restoring.source.is_none()).flat_map(|target| &target.spec.volumes);
        let backups = self.store.get::<Backups>(&Backups::tail(source, &restoring.of));
        let backup =
            backups.iter().flat_map(|backups| &backups.kept).find(|backup| backup.id == restoring.backup);
        let reads_archives = self
            .world
            .borrow()
            .nodes
            .get(&set.host)
            .is_some_and(|seen| seen.facts.has(Feature::BACKUP_ARCHIVE));
        if restoring.until_ms.is_some() && (!reads_archives || backup.is_none()) {
            let cause =
                format!("the backup is gone, or host {} is too old for the archive of its log", set.host);
            return self.finish_restore(set, Err(cause)).await;
        }
        let question = RestoreVolumes {
            until_ms: restoring.until_ms.unwrap_or(0),
            backup_ms: backup.map_or(0, |backup| backup.at_ms),
            volume_sizes: volumes.map(|one| (one.name.to_string(), one.size_bytes.unwrap_or(0))).collect(),
            set: set.id.to_string(),
            backup: restoring.backup.clone(),
            discard_dump: self.store.read(|store| seeding::discards_dump(store, &set)),
            ..RestoreVolumes::default()
        };
        let restored = self.read_back(&set.host, &repository(source, &restoring.of), question).await;
        let restored = match restored {
            Ok(()) => self.restored_names(&set).await.map(|names| set.names = names),
            Err(error) => Err(error),
        };
        match &restored {
            Ok(()) => {
                tracing::info!(volumes = %set.id, cluster = %set.cluster, "volumes are restored");
            }
            Err(why) => {
                tracing::warn!(volumes = %set.id, cluster = %set.cluster, host = %set.host, %why, "volumes are not restored")
            }
        }
        let problem =
            self.repositories.replication.as_ref().and_then(|replication| replication.problem(&self.store));
        let hint = problem
            .map_or("", |_| " (it may be on another control node: the operator's `atoll doctor` says more)");
        self.finish_restore(set, restored.map_err(|why| format!("{why}{hint}"))).await
    }

    /// The volumes that a restore has created. The store knows only the names of the newest backup.
    async fn restored_names(&self, set: &VolumeSet) -> Result<Vec<VolumeName>, AskError> {
        let listing = match self.attached.list_volumes(&set.host, LISTING_TIMEOUT).await {
            // COMPAT(bc98f79): a host of version 0.1 does not know the question.
            Err(AskError::TooOld { .. }) => Vec::new(),
            listing => listing?,
        };
        let restored = listing.into_iter().find(|volumes| volumes.set == set.id.as_str());
        Ok(restored.map_or_else(|| set.names.clone(), |volumes| VolumeSet::parse_names(&volumes.names)))
    }

    /// Has a host restore or verify a backup, and once more if another control node's copy has repaired it.
    pub(super) async fn read_back(
        &self,
        host: &NodeName,
        repository: &str,
        question: RestoreVolumes,
    ) -> Result<(), AskError> {
        let permit = self.repositories.permit(host, repository);
        let org = repository.split('/').next().unwrap_or_default().to_owned();
        let question =
            RestoreVolumes { org, ticket: permit.ticket, password: permit.password.clone(), ..question };
        let result = self.attached.restore_volumes(host, question.clone(), WITHIN).await;
        if result.is_err() && self.repositories.repair(&self.store, repository).await {
            return self.attached.restore_volumes(host, question, WITHIN).await;
        }
        result
    }

    pub(super) async fn finish_restore(
        &self,
        set: VolumeSet,
        result: Result<(), String>,
    ) -> Result<bool, StoreError> {
        let succeeded = result.is_ok();
        self.store
            .change(move |change| restores::finish(change, &set, result, unix_ms()))
            .await
            .map(|_| succeeded)
    }
}
