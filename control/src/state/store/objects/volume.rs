//! The folders of instances that stay on their hosts.

use super::volume_move::{StaleCopy, VolumeLocation, VolumeMove};
use atoll_model::{ClusterName, NodeName, ObjectId, RegionName, Volume, VolumeName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The volumes of one instance of a service. The next instance there gets them, and they stay when there is none: only a
/// person removes them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VolumeSet {
    pub id: ObjectId,
    pub cluster: ClusterName,
    pub region: RegionName,
    /// The host that has the folders.
    pub host: NodeName,
    /// The volumes' names when an instance was placed with them last.
    pub names: Vec<VolumeName>,
    /// The last `size` of each volume that an instance has had here, in bytes. One that leaves the manifest keeps its data.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub sizes: BTreeMap<VolumeName, Option<u64>>,
    /// Each volume as the last instance had it that has got it or given it back, also one that has left the manifest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<Volume>,
    /// When it was created, ms since 1970.
    pub created_ms: u64,
    /// When an instance was placed with them last, or gave them back, or their restore failed, ms since 1970.
    #[serde(default)]
    pub used_ms: u64,
    /// Their place among the service's usable volumes in their region: see `apps::volume_order`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ordinal: Option<u32>,
    /// Whether no host has reported their folders yet. Only then may the host create them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_new: bool,
    /// Whether its data is being removed: no instance gets it any more.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub removing: bool,
    /// The backup that is being written into them. Until that is done, no instance gets them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restoring: Option<RestoreInProgress>,
    /// Whether restored ones have taken their place. They stay until somebody removes them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replaced: bool,
    /// The volumes of which they got a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_of: Option<ObjectId>,
    /// The id of the backup with which they began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_backup: Option<String>,
    /// When they last took the place of others, ms since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chosen_ms: Option<u64>,
    /// The service's volumes that they lacked then, and that began empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub empty_names: Vec<VolumeName>,
    /// The id of a backup with newer data, without which their owner has chosen to go on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waived_backup: Option<String>,
    /// The region of the manifest from which they were moved. While a manifest lists that one and not theirs, its
    /// instances run where they are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manifest_region: Option<RegionName>,
    /// The region in which their data began, if they are in another one. It stays in their instance's hostname.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_region: Option<RegionName>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latest_move: Option<VolumeMove>,
    /// What moves have left on other hosts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stale_copies: Vec<StaleCopy>,
}

/// A backup on its way into new volumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RestoreInProgress {
    /// The volumes of which it is a backup. The new ones take their place.
    pub of: ObjectId,
    /// The service that has those, if it is another one: the new volumes are a preview's, and take no one's place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<ClusterName>,
    /// SHA-256 in hex.
    pub backup: String,
    /// The time to which the archive of its log brings the backup, or [`atoll_backup::LATEST`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
    /// Why it has failed. It is not tried again.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub failure: String,
}

impl RestoreInProgress {
    pub(crate) fn has_failed(&self) -> bool {
        !self.failure.is_empty()
    }
}

impl VolumeSet {
    /// Maximum names that a host can bring into the store for one set.
    const NAMES_MAX: usize = 64;

    /// Reads the names that a host has listed.
    pub(crate) fn parse_names(listed: &[String]) -> Vec<VolumeName> {
        listed.iter().take(Self::NAMES_MAX).filter_map(|name| name.parse().ok()).collect()
    }

    /// Notes how an instance mounts them.
    pub(crate) fn note_mounts(&mut self, volumes: &[Volume]) {
        self.mounts.retain(|old| volumes.iter().all(|volume| volume.name != old.name));
        self.mounts.splice(..0, volumes.iter().cloned());
        self.mounts.truncate(Self::NAMES_MAX);
    }

    /// The [`Self::mounts`] that their service has not left.
    pub(crate) fn present_mounts(&self) -> impl Iterator<Item = &Volume> {
        self.mounts.iter().filter(|volume| self.names.contains(&volume.name))
    }

    /// When they became their service's, ms since 1970.
    pub(crate) fn assigned_ms(&self) -> u64 {
        self.chosen_ms.unwrap_or(self.created_ms)
    }

    /// Warns that the service has got no data for some of its volumes when it switched to these.
    pub(crate) fn switch_warning(&self) -> Option<String> {
        let names = Vec::from_iter(self.empty_names.iter().map(|name| format!("`{name}`"))).join(", ");
        (!names.is_empty()).then(|| {
            format!(
                "the volumes {} are from before the service had {names}, so it starts without that data",
                self.id
            )
        })
    }

    /// The volumes with which their data began, before any restore.
    pub(crate) fn origin(&self) -> &ObjectId {
        self.restored_of.as_ref().unwrap_or(&self.id)
    }

    /// Whether a service with this specification runs where they are.
    pub(crate) fn is_in_region_of(&self, spec: &atoll_model::ServiceSpec) -> bool {
        self.manifest_region.iter().chain([&self.region]).any(|region| spec.regions.contains_key(region))
    }

    /// The region for which they stand, also after a move to another one.
    pub(crate) fn home_region(&self) -> &RegionName {
        self.manifest_region.as_ref().unwrap_or(&self.region)
    }

    /// The `first_region` of their data once that is in `region`.
    pub(crate) fn first_region_at(&self, region: &RegionName) -> Option<RegionName> {
        Some(self.first_region.as_ref().unwrap_or(&self.region)).filter(|first| *first != region).cloned()
    }

    /// Volumes whose data is on `host`.
    #[must_use]
    pub(crate) fn existing(
        id: ObjectId,
        (cluster, region, host): (&ClusterName, &RegionName, &NodeName),
        names: Vec<VolumeName>,
        now_ms: u64,
    ) -> Self {
        Self {
            id,
            cluster: cluster.clone(),
            region: region.clone(),
            host: host.clone(),
            names,
            sizes: BTreeMap::new(),
            mounts: Vec::new(),
            created_ms: now_ms,
            used_ms: now_ms,
            ordinal: None,
            is_new: false,
            removing: false,
            restoring: None,
            replaced: false,
            restored_of: None,
            source_backup: None,
            chosen_ms: None,
            empty_names: Vec::new(),
            waived_backup: None,
            manifest_region: None,
            first_region: None,
            latest_move: None,
            stale_copies: Vec::new(),
        }
    }

    #[must_use]
    pub(crate) fn location(&self) -> VolumeLocation {
        VolumeLocation {
            host: self.host.clone(),
            region: self.region.clone(),
            manifest_region: self.manifest_region.clone(),
        }
    }

    /// Where they will be if their move succeeds.
    #[must_use]
    pub(crate) fn next_location(&self) -> VolumeLocation {
        self.active_move().map_or_else(|| self.location(), |now| now.to.clone())
    }

    /// The move that is under way.
    #[must_use]
    pub(crate) fn active_move(&self) -> Option<&VolumeMove> {
        self.latest_move.as_ref().filter(|now| !now.phase.is_over())
    }

    /// Whether their move decides about the service's instances now.
    #[must_use]
    pub(crate) fn is_switching(&self) -> bool {
        self.active_move().is_some_and(|now| now.phase.places_instances())
    }

    pub(crate) fn is_being_restored(&self) -> bool {
        !self.removing && self.restoring.as_ref().is_some_and(|restore| !restore.has_failed())
    }

    /// Whether an instance can get them.
    #[must_use]
    pub(crate) fn is_usable(&self) -> bool {
        !self.removing && !self.replaced && self.restoring.is_none()
    }

    /// The tail of its key.
    #[must_use]
    pub(crate) fn tail(cluster: &ClusterName, id: &ObjectId) -> String {
        format!("{cluster}/{id}")
    }
}
