//! Volumes and their backups.

use crate::states::{MoveState, VolumeState};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The volumes of one instance.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct VolumesView {
    pub id: String,
    pub org: String,
    pub app: String,
    pub service: String,
    pub region: String,
    pub host: String,
    /// The names of the volumes.
    pub volumes: Vec<String>,
    /// Where their last instance had them; absent unless that was a container with `path`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub mounts: Vec<VolumeMountView>,
    /// The region of the manifest for which they stand since a move to another one; otherwise absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manifest_region: Option<String>,
    /// The instance that uses them; `null` if there is none.
    pub instance: Option<String>,
    /// `used`, `free`, `missing` if their host does not have the data or was removed, `outdated` if they are older than
    /// one of their backups, `removing`, `moving`, `restoring` while a backup is written into them, or
    /// `replaced` by restored ones.
    #[schema(value_type = String)]
    pub state: VolumeState,
    /// Whether control has lost contact with their host, which may still run an instance with them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub host_lost: bool,
    /// Whether control's newest backup in the bucket is from before the service got them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub awaits_control_backup: bool,
    /// Why they are missing, or why no instance will get them; otherwise empty.
    pub detail: String,
    /// Names the volumes that began empty when the service was switched to these, by a restore or `use`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub switch_warning: String,
    pub created_ms: u64,
    /// When the last backup was made, ms since 1970.
    pub backup_ms: Option<u64>,
    /// When the last attempt to back them up was begun.
    pub backup_tried_ms: Option<u64>,
    /// Why the last attempt to back them up, or to restore them, failed; empty if it did not.
    pub backup_failure: String,
    /// Why a backup that is due waits; absent if none does.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schema(required = false)]
    pub backup_queued: String,
    /// Why their newest backup may be inconsistent.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub backup_warning: String,
    /// When the last attempt to verify their backups was begun.
    pub verification_tried_ms: Option<u64>,
    /// Why that attempt failed; empty if it did not.
    pub verification_failure: String,
    /// `null` unless they are a database's, and that attempt has found the files whole.
    pub restore_test: Option<RestoreTest>,
    /// `null` if they were never moved.
    pub latest_move: Option<VolumeMoveView>,
}

/// A volume in a container.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct VolumeMountView {
    pub name: String,
    pub path: String,
    /// The volume or folder that it stands for in a Compose file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
}

/// The start of a database on a scratch copy of its newest backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RestoreTest {
    /// Whether the database became healthy; `null` if the test was skipped.
    pub healthy: Option<bool>,
    /// Why it has failed or was skipped.
    pub cause: String,
    /// The last lines of a database that has failed.
    pub output: Vec<String>,
}

/// The move of one instance's volumes to another host.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct VolumeMoveView {
    /// Empty if it was refused.
    pub id: String,
    /// The id of the volumes, which they keep.
    pub volumes: String,
    /// `org/app/service`.
    pub cluster: String,
    /// The two hosts.
    pub from: String,
    pub to: String,
    /// The region of `to`.
    pub region: String,
    /// The region of the manifest whose instance runs there instead; `null` if the manifest lists that region.
    pub manifest_region: Option<String>,
    /// `queued`, `copying`, `switching`, `starting` and `done`; or `reverting` and `failed`; or `refused`.
    #[schema(value_type = String)]
    pub state: MoveState,
    pub asked_ms: u64,
    /// What has been sent, over all passes.
    pub sent_bytes: u64,
    /// The size of the files; 0 before the first pass has ended.
    pub total_bytes: u64,
    /// From the order to stop until the new instance was healthy; `null` without an instance.
    pub pause_ms: Option<u64>,
    /// Why it has failed or was refused.
    pub failure: String,
}

impl VolumeMoveView {
    /// Whether it has ended, for better or worse.
    #[must_use]
    pub const fn is_over(&self) -> bool {
        matches!(self.state, MoveState::Done | MoveState::Failed | MoveState::Refused)
    }
}

/// A backup of the volumes of one instance.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct BackupView {
    /// Its id; the first eight characters are enough to restore it.
    pub id: String,
    /// The id of the volumes.
    pub volumes_id: String,
    pub app: String,
    pub service: String,
    pub region: String,
    /// The names of the volumes.
    pub volumes: Vec<String>,
    pub created_ms: u64,
    pub files: u64,
    pub bytes: u64,
    /// What this backup has added to those before it.
    pub added_bytes: u64,
    /// Whether the last verification has read it back, and found it whole.
    pub verified: bool,
    /// Why its files may be inconsistent; empty if nothing was noticed.
    #[serde(default)]
    pub warning: String,
}

/// Volumes that are being backed up, or whose backups are being verified.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[schema(as = BackupAsked)]
pub struct BackupResponse {
    /// The ids of the volumes. `GET /v1/volumes` says when a backup from after `asked_ms` is there.
    pub volumes: Vec<String>,
    pub asked_ms: u64,
}

/// The times to which a service's volumes can be restored, with the archive of their log.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct RecoveryWindows {
    /// Whether the service's log is archived.
    pub is_enabled: bool,
    /// Why that does not work now; empty if it does.
    pub failure: String,
    /// The time of the newest archived file that is not superseded. If no window reaches it, an earlier file is missing.
    pub archived_ms: u64,
    /// One for each backup with an archive, oldest first. They may overlap.
    pub windows: Vec<RecoveryWindow>,
}

/// The times to which one backup can be brought forward, in ms since 1970.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveryWindow {
    /// The backup's id.
    pub backup: String,
    pub volumes_id: String,
    /// Whether the service has gone on with other volumes, which have a later history.
    pub is_superseded: bool,
    pub from_ms: u64,
    pub to_ms: u64,
    /// The size of the backup and the log files that a restore to `to_ms` downloads.
    pub bytes: u64,
}

/// Backups that are being removed.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct BackupsRemoved {
    pub volumes_id: String,
    pub removed: usize,
    /// Whether they stay until the volumes that were restored from them have a backup of their own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub deferred: bool,
}

/// The data that an app's instances have left outside their volumes.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct RetainedDataList {
    pub archives: Vec<RetainedDataView>,
    /// The hosts that have had instances of the app, and have not answered.
    pub unreachable_hosts: Vec<String>,
}

/// The archive of one run of a program.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct RetainedDataView {
    pub id: String,
    pub service: String,
    pub instance: String,
    pub host: String,
    /// When the program ended, ms since 1970.
    pub ended_ms: u64,
    /// When its host removes it at the latest, ms since 1970.
    pub expires_ms: u64,
    /// The size of the tar archive.
    pub bytes: u64,
    /// Its databases and uploads, as the program has seen them. The archive also has other files that it has written.
    pub paths: Vec<String>,
    /// The folders that a new volume has got.
    pub adopted_paths: Vec<String>,
    /// A sentence for each part of the data that the archive lacks.
    pub losses: Vec<String>,
}
