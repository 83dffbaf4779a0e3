//! Previews whose volumes are restored from another app's backups.

use atoll_model::{AppName, NodeName, ObjectId, RegionName, ServiceName};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};

/// Where a preview's data comes from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PreviewData {
    /// The app whose backups were restored.
    pub from: AppName,
    /// Whether it is restored and scrubbed. Until then, edges don't know the preview, and it takes no other deploy.
    pub is_ready: bool,
}

/// What the first deploy of such a preview has left to do before its services start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Seeding {
    /// The app whose backups are restored.
    pub from: AppName,
    pub phase: SeedingPhase,
    /// The volumes that don't have their data yet.
    pub restores: Vec<SeededVolumes>,
    /// Those whose restore has failed, and why.
    pub failure: Option<(ObjectId, String)>,
    /// The scrub commands that have not started. They run one after the other.
    pub scrubs: VecDeque<Scrub>,
}

/// The steps of a [`Seeding`], in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum SeedingPhase {
    Restore,
    /// Release commands run, so that scrub commands find the schema for which they were written.
    Release,
    Scrub,
}

/// Volumes of a preview that get a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SeededVolumes {
    pub id: ObjectId,
    pub service: ServiceName,
    pub region: RegionName,
    pub host: NodeName,
}

/// One run of a service's scrub command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Scrub {
    pub service: ServiceName,
    /// The services that must serve first.
    pub needs: BTreeSet<ServiceName>,
    /// The volumes whose files it changes, before an instance gets them.
    pub volumes: Option<SeededVolumes>,
}
