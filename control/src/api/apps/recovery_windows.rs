//! The times to which the archive of a log can bring a service's backups.

use super::backups::{cluster_of, no_storage};
use crate::api::{Api, Problem};
use crate::state::caller::Caller;
use crate::state::store::objects::{Backups, VolumeSet};
use crate::tasks::backups::{backup_spec, has_archive, repository};
use atoll_api_types::volumes::{RecoveryWindow, RecoveryWindows};
use atoll_model::ObjectId;
use axum::extract::{Path, State};
use axum::{Extension, Json};

/// The times to which a service's volumes can be restored
#[utoipa::path(get, path = "/v1/apps/{app}/services/{service}/recovery-windows",
    params(("app" = String, Path,), ("service" = String, Path,)),
    responses((status = 200, body = RecoveryWindows), (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn list(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path((app, service)): Path<(String, String)>,
) -> Result<Json<RecoveryWindows>, Problem> {
    let (cluster, repositories) =
        (cluster_of(&caller, &app, &service)?, api.backups.as_ref().ok_or_else(no_storage)?);
    let spec = api.store.read(|store| backup_spec(store, &cluster));
    let is_enabled = spec.is_some_and(|spec| spec.archive.is_some() && !spec.off);
    let mut result = RecoveryWindows { is_enabled, ..RecoveryWindows::default() };
    let prefix = format!("{cluster}/");
    let history = VolumeHistory { sets: api.store.list(&prefix), backups: api.store.list(&prefix) };
    for backups in
        history.backups.iter().filter(|one| !one.removing && api.store.read(|store| has_archive(store, one)))
    {
        let index = repositories.archive(&repository(&cluster, &backups.set)).await;
        let index =
            index.map_err(|error| Problem::conflict("no-backups", "The storage fails", error.to_string()))?;
        let is_superseded = history.is_superseded(&backups.set);
        result.windows.extend(backups.kept.iter().filter_map(|backup| {
            Some(RecoveryWindow {
                backup: backup.id.clone(),
                volumes_id: backups.set.to_string(),
                is_superseded,
                from_ms: backup.at_ms,
                to_ms: index
                    .end_ms(backup.at_ms)?
                    .min(history.left_ms(&backups.set, backup.at_ms).unwrap_or(u64::MAX)),
                bytes: backup.bytes.saturating_add(index.bytes_after(backup.at_ms)),
            })
        }));
        if !is_superseded {
            result.archived_ms = result.archived_ms.max(index.last_ms());
        }
        if is_enabled && history.in_use().any(|set| set.id == backups.set) && result.failure.is_empty() {
            result.failure.clone_from(&backups.archive_failure);
        }
    }
    result.windows.sort_by_key(|window| window.from_ms);
    Ok(Json(result))
}

/// All volumes and backups of one service.
struct VolumeHistory {
    sets: Vec<VolumeSet>,
    backups: Vec<Backups>,
}

impl VolumeHistory {
    fn in_use(&self) -> impl Iterator<Item = &VolumeSet> {
        self.sets.iter().filter(|set| set.is_usable() && !set.replaced)
    }

    /// Volumes that began empty, as after the loss of a host, supersede nothing until their first backup.
    fn is_superseded(&self, id: &ObjectId) -> bool {
        let has_backup =
            |set: &VolumeSet| self.backups.iter().any(|one| one.set == set.id && !one.kept.is_empty());
        self.in_use().all(|set| set.id != *id)
            && self.in_use().any(|set| set.source_backup.is_some() || has_backup(set))
    }

    /// When the service first left volumes after a time, if it has returned to them since. Their archive shows no pause.
    fn left_ms(&self, id: &ObjectId, after_ms: u64) -> Option<u64> {
        let returned_ms = self.sets.iter().find(|set| set.id == *id)?.chosen_ms?;
        let others = self
            .sets
            .iter()
            .filter(|set| set.id != *id)
            .filter_map(|set| Some([set.created_ms, set.chosen_ms?]));
        let backups = self.backups.iter().filter(|one| one.set != *id).flat_map(|one| &one.kept);
        others
            .flatten()
            .chain(backups.map(|backup| backup.at_ms))
            .filter(|ms| (after_ms..returned_ms).contains(ms))
            .min()
    }
}
