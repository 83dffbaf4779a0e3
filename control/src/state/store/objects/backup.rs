//! The backups of an instance's volumes.

use atoll_model::{ClusterName, NodeName, ObjectId, RegionName, VolumeName};
use serde::{Deserialize, Serialize};

/// What is kept of one [`super::VolumeSet`]. It outlives the volumes: only a person removes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Backups {
    /// The volumes' id.
    pub set: ObjectId,
    pub cluster: ClusterName,
    pub region: RegionName,
    /// See [`super::VolumeSet::manifest_region`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manifest_region: Option<RegionName>,
    /// The host that made the last one.
    pub host: NodeName,
    /// The volumes' names at the last backup.
    pub names: Vec<VolumeName>,
    /// Those that can be restored, oldest first.
    #[serde(default)]
    pub kept: Vec<Backup>,
    /// When the last one was begun, ms since 1970.
    #[serde(default)]
    pub tried_ms: u64,
    /// Why the last one was not made; empty if it was.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub failure: String,
    /// When somebody last asked for one, ms since 1970.
    #[serde(default)]
    pub asked_ms: u64,
    /// Whether all of them are being removed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub removing: bool,
}

/// A backup that can be restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Backup {
    /// SHA-256 in hex.
    pub id: String,
    /// When it was begun, ms since 1970.
    pub at_ms: u64,
    pub files: u64,
    pub bytes: u64,
    /// What it has added to the repository.
    pub added_bytes: u64,
}

impl Backups {
    /// The tail of its key.
    #[must_use]
    pub(crate) fn tail(cluster: &ClusterName, set: &ObjectId) -> String {
        format!("{cluster}/{set}")
    }
}

/// Says that the store comes from a backup of control, and has not been compared with what runs yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RestoreMarker {}

impl RestoreMarker {
    /// The tail of its key: there is only one.
    pub(crate) const TAIL: &'static str = "store";
}
