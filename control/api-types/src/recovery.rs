//! Backups of control, and the recovery of a platform from them.

use crate::states::LostVolumesState;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The backups of control in the bucket. Times are ms since 1970.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct ControlBackupsView {
    /// The URL below which all backups are; `null` without a bucket.
    pub location: Option<String>,
    /// The time of the newest backup.
    pub backup_ms: Option<u64>,
    /// The time of the newest one that was read back.
    pub verified_ms: Option<u64>,
    /// When the last attempt was begun.
    pub tried_ms: Option<u64>,
    /// Why the last backup or the last verification failed; empty if neither did.
    pub failure: String,
}

/// The missing regions and volumes of a platform that was rebuilt from its bucket.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct RecoveryView {
    /// The time of the backup of control from which it came, ms since 1970; `null` if it was never rebuilt.
    pub backup_ms: Option<u64>,
    /// Whether it only reads the bucket, and runs no cron jobs.
    pub rehearsal: bool,
    /// Regions without a host, each with the one that stands in for it.
    pub region_map: BTreeMap<String, String>,
    /// The regions of services that have neither a host nor a substitute.
    pub missing_regions: Vec<String>,
    pub volumes: Vec<LostVolumesView>,
    /// The services, as `org/app/service`, that have hosts and their data, but no healthy instance.
    pub unhealthy_services: Vec<String>,
    /// The volumes that came back from an inconsistent or incomplete backup, and the backups of unknown services.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub warnings: Vec<String>,
}

/// Volumes whose data is not back yet. Their instance does not start until then.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct LostVolumesView {
    pub id: String,
    /// `org/app/service`.
    pub cluster: String,
    pub region: String,
    /// The time of their newest backup, ms since 1970.
    pub backup_ms: Option<u64>,
    /// `waiting` for a host, `restoring`, `no-backup` or `failed`.
    #[schema(value_type = String)]
    pub state: LostVolumesState,
    /// Why they wait, or why their restore has failed.
    pub detail: String,
    /// Whether no instance waits for them: their service has fewer instances now, or is not deployed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub unused: bool,
}

/// Continues a recovery.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RecoveryRequest {
    /// Further regions without a host, each with the one that should stand in for it.
    pub region_map: BTreeMap<String, String>,
}
