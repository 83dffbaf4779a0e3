//! Finds out whether the platform would survive the loss of its servers.

use crate::apps::recovery::is_rehearsal;
use crate::apps::volumes::is_unused;
use crate::config::Config;
use crate::state::store::Store;
use crate::state::store::objects::{ControlBackups, LostVolumes};
use atoll_doctor::{Check, Finding};
use atoll_wire::node::{Machine, Resource};
use std::path::Path;

const SUBJECT: &str = "control";
/// Twice the longest pause between two backups.
const AGE_MS_MAX: u64 = 2 * 3_600_000;

pub(super) fn examine(store: &Store, config: &Config, now_ms: u64) -> Vec<Finding> {
    let of_bucket = match config.bucket_location() {
        _ if is_rehearsal(store) => Some(Check::Recovery.warning(
            SUBJECT,
            "this platform is a rehearsal: it makes no backups, runs no cron jobs, and sends no alerts",
            "send it no real traffic, and remove its servers afterwards",
        )),
        Some(location) => Some(of_control(&ControlBackups::in_location(store.get(ControlBackups::TAIL), &location), now_ms)),
        None => config.lacks_bucket().then(|| Check::BackupBucket.warning(
            SUBJECT,
            "there is no bucket: control's data and the backups of volumes are only on the control nodes' disks",
            "repeat `atoll setup` with `--backups s3://BUCKET`, or set `backups.s3` with `atoll platform set`",
        )),
    };
    let lost = store
        .read(|store| store.list::<LostVolumes>("").iter().filter(|lost| !is_unused(store, lost)).count());
    let summary = format!("instances wait for their volumes after the recovery: {lost}");
    let of_recovery = (lost > 0)
        .then(|| Check::Recovery.error("volumes", &summary, "`atoll platform recover` says what they need"));
    of_bucket.into_iter().chain(of_recovery).collect()
}

pub(super) fn of_lost_volumes(lost: &LostVolumes) -> Finding {
    Check::Volumes.error(
        &lost.cluster.to_string(),
        &format!("an instance waits for its data: {}", lost.describe()),
        "the operator's `atoll platform recover` says what they need, such as a server in their region",
    )
}

/// The room in the leader's folder for backups, which may be on a disk of its own. Blocks.
pub(super) fn of_folder(folder: &Path) -> Option<Finding> {
    let disk = rustix::fs::statvfs(folder).ok()?;
    let [used, limit] = [disk.f_blocks.saturating_sub(disk.f_bavail), disk.f_blocks]
        .map(|blocks| blocks.saturating_mul(disk.f_frsize));
    let (folder, disk_bytes) = (folder.display().to_string(), Some(Resource { used, limit }));
    atoll_doctor::machine::disk("backups", &Machine { folder, disk_bytes, ..Machine::default() })
}

fn of_control(status: &ControlBackups, now_ms: u64) -> Finding {
    let ControlBackups { backup_ms, failure, verification, .. } = status;
    let (check, advice) = (Check::ControlBackup, "remove the cause, and run `atoll platform backup`");
    let age = |at_ms: u64| match at_ms {
        0 => "none".to_owned(),
        at_ms => format!("{} min old", now_ms.saturating_sub(at_ms) / 60_000),
    };
    let ages =
        format!("newest backup: {}; newest verified one: {}", age(*backup_ms), age(verification.backup_ms));
    match () {
        () if !failure.is_empty() => {
            check.error(SUBJECT, &format!("its last backup failed: {failure} ({ages})"), advice)
        }
        () if now_ms.saturating_sub(*backup_ms) > AGE_MS_MAX => {
            check.warning(SUBJECT, &ages, "run `atoll platform backup`")
        }
        () => check.ok(SUBJECT, &ages),
    }
}
