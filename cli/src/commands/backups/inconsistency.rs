//! Warns of backups that may lack data: their files changed while they were read, or did not have it.

use super::SHORT;
use crate::api::{Api, encode};
use crate::args::Database;
use crate::commands::remote_database::database_of;
use crate::out;
use atoll_api_types::volumes::BackupView;
use serde_json::Value;
use std::collections::BTreeSet;

/// Warns of the newest backup of each of these volumes, and says how to get a consistent one.
pub(super) async fn note_newest(api: &Api, app: &str, sets: &[String]) {
    let all: Vec<BackupView> =
        api.list_as(&format!("/v1/backups?app={}", encode(app))).await.unwrap_or_default();
    let mut unseen = BTreeSet::from_iter(sets);
    let detail = api.get(&format!("/v1/apps/{}", encode(app))).await.unwrap_or_default();
    for backup in all.iter().filter(|backup| unseen.remove(&backup.volumes_id)) {
        note(backup);
        if has_unsaved_writes(&detail["spec"][&backup.service]["spec"]) {
            out::note(
                "warning: unless Redis has an append-only file, the backup has only its last snapshot: let \
                 `backup.before` run `redis-cli save`, or run that with `atoll exec` before a backup",
            );
        }
        if backup.warning.contains("during the backup") {
            out::note(&format!("  {}", atoll_doctor::apps::inconsistency_advice(&backup.warning)));
        }
    }
}

/// Warns of the backup whose id begins so.
pub(super) async fn note_backup(api: &Api, id: &str) {
    let all: Vec<BackupView> = api.list_as("/v1/backups").await.unwrap_or_default();
    all.iter().filter(|backup| backup.id.starts_with(id)).for_each(note);
}

pub(super) fn note(BackupView { id, warning, files, .. }: &BackupView) {
    if !warning.is_empty() {
        out::note(&out::harmless(&format!("warning: backup {id:.SHORT$} may be inconsistent: {warning}")));
    } else if *files == 0 {
        out::note(&out::harmless(&format!(
            "warning: backup {id:.SHORT$} has no files: the service had written nothing to its volumes"
        )));
    }
}

/// Whether a service, by its specification as JSON, is a Redis whose latest writes may be only in its memory.
fn has_unsaved_writes(spec: &Value) -> bool {
    let text = spec.to_string();
    let setting =
        text.rsplit_once("appendonly").map(|(_, rest)| rest.trim_start_matches([' ', '"', '\'', ',', '\\']));
    database_of(spec) == Some(Database::Redis)
        && spec["backup"]["before"].get(0).is_none()
        && !setting.is_some_and(|value| value.starts_with("yes"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn redis_needs_an_append_only_file_or_a_command_before_its_backups() {
        assert!(has_unsaved_writes(&json!({ "run": ["redis-server"] })));
        assert!(!has_unsaved_writes(&json!({ "run": ["redis-server", "--appendonly", "yes"] })));
        assert!(!has_unsaved_writes(&json!({ "run": ["redis-server"], "backup": { "before": ["save"] } })));
        assert!(has_unsaved_writes(&json!({ "run": ["redis-server", "--appendonly", "no"] })));
        assert!(has_unsaved_writes(&json!({ "run": ["redis-server", "--appendonly", "$AOF"] })));
        assert!(!has_unsaved_writes(&json!({ "run": ["postgres"] })));
    }
}
