//! Warns of backups whose files changed while they were read.

use super::SHORT;
use crate::api::{Api, encode};
use crate::out;
use atoll_api_types::volumes::BackupView;
use std::collections::BTreeSet;

/// Warns of the newest backup of each of these volumes, and says how to get a consistent one.
pub(super) async fn note_newest(api: &Api, app: &str, sets: &[String]) {
    let all: Vec<BackupView> =
        api.list_as(&format!("/v1/backups?app={}", encode(app))).await.unwrap_or_default();
    let mut unseen = BTreeSet::from_iter(sets);
    for backup in all.iter().filter(|backup| unseen.remove(&backup.volumes_id) && !backup.warning.is_empty())
    {
        note(backup);
        if !backup.warning.contains("during the backup") {
            continue;
        }
        out::note(
            "  a dump from `backup.before` is consistent, and `backup.exclude` leaves out the files in use; for others, \
             choose a quiet time with `backup.schedule`",
        );
    }
}

/// Warns of the backup whose id begins so.
pub(super) async fn note_backup(api: &Api, id: &str) {
    let all: Vec<BackupView> = api.list_as("/v1/backups").await.unwrap_or_default();
    all.iter().filter(|backup| backup.id.starts_with(id)).for_each(note);
}

pub(super) fn note(BackupView { id, warning, .. }: &BackupView) {
    if !warning.is_empty() {
        out::note(&out::harmless(&format!("warning: backup {id:.SHORT$} may be inconsistent: {warning}")));
    }
}
