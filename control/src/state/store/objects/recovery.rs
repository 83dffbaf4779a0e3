//! A platform that was rebuilt from its bucket.

use super::volume::VolumeSet;
use atoll_model::{ClusterName, ObjectId, RegionName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The latest recovery. It stays after its end, for its generation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Recovery {
    /// That of the bucket's lease.
    pub generation: u64,
    /// The time of control's backup, ms since 1970.
    pub backup_ms: u64,
    /// Whether the original platform may still run. This one then changes nothing outside of its servers.
    pub is_rehearsal: bool,
    /// Whether the lost nodes and their instances are out of the store.
    pub has_begun: bool,
    /// Regions without a host, each with the one that stands in for it.
    pub region_map: BTreeMap<RegionName, RegionName>,
}

impl Recovery {
    /// The tail of its key: there is only one.
    pub(crate) const TAIL: &'static str = "platform";
}

/// Volumes whose host is lost, until others have taken their place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LostVolumes {
    pub cluster: ClusterName,
    pub set: ObjectId,
    /// The time of their newest known backup, ms since 1970. Only a person may choose an older one.
    pub backup_ms: u64,
    /// The new volumes of a restore that has begun.
    pub attempt: Option<ObjectId>,
    /// Why that restore has failed. It is repeated only on request.
    pub failure: String,
    /// Whether the bucket has no backup of them that is as new as `backup_ms`.
    #[serde(default)]
    pub lacks_backup: bool,
    /// Why no host can take them yet; empty if one can.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub obstacle: String,
    /// Set if their host has survived, but the service got other volumes after control's last backup. Only a person may
    /// choose then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conflict: Option<VolumeConflict>,
}

/// The evidence that surviving volumes are outdated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum VolumeConflict {
    /// Their host has used these later.
    NewerVolumes(ObjectId),
    /// The bucket has a later backup of other volumes.
    NewerBackup,
}

impl LostVolumes {
    pub(crate) fn of(set: &VolumeSet, backup_ms: u64) -> Self {
        Self {
            cluster: set.cluster.clone(),
            set: set.id.clone(),
            backup_ms,
            attempt: None,
            failure: String::new(),
            lacks_backup: false,
            obstacle: String::new(),
            conflict: None,
        }
    }

    /// Why their service does not start, and what its owner can do.
    pub(crate) fn cause(&self) -> String {
        let choice = match &self.conflict {
            Some(VolumeConflict::NewerVolumes(newer)) => format!("`atoll volumes use {newer}`"),
            Some(VolumeConflict::NewerBackup) => "`atoll backups restore` of the newest backup".to_owned(),
            None if self.lacks_backup && self.backup_ms == 0 => {
                return format!(
                    "they have no backup: restore one of the service's earlier volumes if `atoll backups` lists any, take a \
                     surviving host's `replaced` ones with `atoll volumes use ID`, or start empty ones with `atoll volumes remove {} --lost`",
                    self.set
                );
            }
            None if self.lacks_backup => {
                return "the service's newest backup is missing or damaged in the bucket, or is of other volumes: \
                        choose one from `atoll backups` for `atoll backups restore`".to_owned();
            }
            None if !self.obstacle.is_empty() => return self.obstacle.clone(),
            None if self.failure.is_empty() => return "they are not restored yet".to_owned(),
            None => return self.failure.clone(),
        };
        format!(
            "their host has survived, but the service seems to have got other volumes after control's last backup. \
             Go on with those by {choice}, or with the older data by `atoll volumes use {}`",
            self.set
        )
    }

    pub(crate) const fn needs_choice(&self) -> bool {
        self.conflict.is_some() || self.lacks_backup
    }

    pub(crate) fn describe(&self) -> String {
        format!("volumes {} wait after the platform's recovery: {}", self.set, self.cause())
    }
}
