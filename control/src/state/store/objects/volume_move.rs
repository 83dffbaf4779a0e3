//! The move of some volumes to another host.

use atoll_model::{NodeName, ObjectId, RegionName, RevisionId};
use serde::{Deserialize, Serialize};

/// The latest move of a [`super::VolumeSet`]. The set's own `host` always names the only copy that may be used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VolumeMove {
    pub id: ObjectId,
    pub from: VolumeLocation,
    pub to: VolumeLocation,
    pub phase: MovePhase,
    /// When it was asked for, ms since 1970.
    pub asked_ms: u64,
    /// What has been sent, and the size of the files once it is known.
    #[serde(default)]
    pub sent_bytes: u64,
    #[serde(default)]
    pub total_bytes: u64,
    /// The instance that moves with the volumes, from the switch on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<MovedInstance>,
    /// When that was told to stop, ms since 1970, and how much later its successor served.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause_ms: Option<u64>,
    /// Why it is being undone, or has failed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub failure: String,
}

/// Where volumes are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VolumeLocation {
    pub host: NodeName,
    pub region: RegionName,
    /// See [`super::VolumeSet::manifest_region`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manifest_region: Option<RegionName>,
}

/// What it takes to place an instance again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MovedInstance {
    pub revision: RevisionId,
    pub restart: Option<ObjectId>,
}

/// How far a move is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum MovePhase {
    /// It waits for other moves of its hosts or its service.
    Queued,
    /// The service runs on the source.
    Copying,
    /// A successor waits on the target, the instance stops, and the rest is copied.
    Switching,
    /// The target's copy is the valid one, and its instance starts.
    Starting,
    /// That has failed. The target is asked to give up its copy, unless it has served.
    Recalling,
    /// The source's copy is the valid one, and the source has to hear that.
    Reverting,
    Done,
    Failed,
}

impl MovePhase {
    pub(crate) const fn is_over(self) -> bool {
        matches!(self, Self::Done | Self::Failed)
    }

    /// Whether the source's copy is the valid one, and nothing has gone wrong.
    pub(crate) const fn is_before_commit(self) -> bool {
        matches!(self, Self::Queued | Self::Copying | Self::Switching)
    }

    /// Whether the move decides about the service's instances, in place of the reconciler.
    pub(crate) const fn places_instances(self) -> bool {
        matches!(self, Self::Switching | Self::Recalling)
    }
}

/// A copy that a move has left on a host, and that no program can use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StaleCopy {
    pub host: NodeName,
    /// The volumes that it becomes, if it may have data that the valid copy lacks. Otherwise it is removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_as: Option<ObjectId>,
}
