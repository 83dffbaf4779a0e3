//! The backups of instances' volumes, and of control.

use super::volume::VolumeSet;
use atoll_api_types::volumes::RestoreTest;
use atoll_backup::Annotations;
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
    /// Why the storage did not show them at its last scan; empty if it did.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub storage_failure: String,
    /// The size of the archive of their log, as of its last notable change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive_bytes: Option<u64>,
    /// Why their log is not archived; empty if it is, or if they have none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub archive_failure: String,
    /// Whether they were found in the storage, and may be of any of the service's regions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_region_unknown: bool,
    /// When somebody last asked for one, ms since 1970.
    #[serde(default)]
    pub asked_ms: u64,
    /// Whether all of them are being removed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub removing: bool,
    /// Whether their removal waits for the first backup of volumes that were restored from them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_removal_deferred: bool,
    #[serde(default, skip_serializing_if = "Verification::is_default")]
    pub verification: Verification,
}

/// The result of reading a repository back. All times are ms since 1970, or 0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Verification {
    pub asked_ms: u64,
    pub tried_ms: u64,
    /// The time of the newest backup that the last attempt has found whole.
    pub backup_ms: u64,
    /// Why the last attempt has failed; empty if it has not.
    pub failure: String,
    /// Set if the volumes are a database's, and their files were found whole.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore_test: Option<RestoreTest>,
}

impl Verification {
    /// The time between two verifications. Each downloads the repository, which providers charge for.
    const INTERVAL_MS: u64 = 7 * 86_400_000;
    const RETRY_INTERVAL_MS: u64 = 86_400_000;

    fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Whether one should begin. Unless somebody asks, the first one is due at `first_ms`.
    pub(crate) const fn is_due(&self, first_ms: u64, now_ms: u64) -> bool {
        let interval_ms = if self.failure.is_empty() { Self::INTERVAL_MS } else { Self::RETRY_INTERVAL_MS };
        self.asked_ms > self.tried_ms || (now_ms >= first_ms && now_ms.abs_diff(self.tried_ms) >= interval_ms)
    }

    pub(crate) fn ask(&mut self, now_ms: u64) {
        self.asked_ms = now_ms.max(self.tried_ms + 1);
    }

    /// Whether the last one has failed, or one was asked for.
    pub(crate) const fn is_in_doubt(&self) -> bool {
        self.asked_ms > self.tried_ms || !self.failure.is_empty()
    }

    /// Notes the result of an attempt, which is the time of the newest backup.
    pub(crate) fn note(&mut self, tried_ms: u64, result: Result<u64, String>) {
        self.tried_ms = tried_ms;
        (self.backup_ms, self.failure) =
            result.map_or_else(|cause| (0, cause), |at_ms| (at_ms, String::new()));
    }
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
    /// Why its files may be inconsistent; empty if nothing was noticed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub warning: String,
    /// The volumes' generation, which their host raises before each backup; 0 if it has none.
    #[serde(default)]
    pub generation: u64,
}

impl Backup {
    /// A backup whose id is its time.
    #[cfg(test)]
    pub(crate) fn at(at_ms: u64) -> Self {
        Self {
            id: at_ms.to_string(),
            at_ms,
            files: 1,
            bytes: 1,
            added_bytes: 1,
            warning: String::new(),
            generation: 0,
        }
    }

    /// Cuts a warning to the length that the store keeps. A host wrote it.
    pub(crate) fn bounded_warning(text: &str) -> String {
        text[..text.floor_char_boundary(400)].to_owned()
    }
}

impl Backups {
    /// The entry of volumes that have no backup yet.
    pub(crate) fn of(set: VolumeSet) -> Self {
        let VolumeSet { id, cluster, region, manifest_region, host, names, .. } = set;
        Self {
            set: id,
            cluster,
            region,
            manifest_region,
            host,
            names,
            kept: Vec::new(),
            tried_ms: 0,
            failure: String::new(),
            storage_failure: String::new(),
            archive_bytes: None,
            archive_failure: String::new(),
            is_region_unknown: false,
            is_removal_deferred: false,
            asked_ms: 0,
            removing: false,
            verification: Verification::default(),
        }
    }

    /// The entry of volumes that only the storage knows. That does not say where they were, so any node's place will do.
    pub(crate) fn without_region(cluster: &ClusterName, id: ObjectId, node: &super::Node) -> Self {
        let set = VolumeSet::existing(id, (cluster, &node.region, &node.name), Vec::new(), 0);
        Self { is_region_unknown: true, ..Self::of(set) }
    }

    /// Why the volumes lack a current backup that can be restored, if an attempt or the storage has shown that.
    pub(crate) fn problem(&self) -> Option<String> {
        let causes = [
            ("the last backup failed", &self.failure),
            ("no backup can be restored", &self.storage_failure),
            ("its log is not archived", &self.archive_failure),
        ];
        causes
            .iter()
            .find(|(_, cause)| !cause.is_empty())
            .map(|(summary, cause)| format!("{summary}: {cause}"))
    }

    /// Warns if the newest backup lacks its dump, or the data of a volume.
    pub(crate) fn incompleteness(&self) -> Option<String> {
        self.inconsistency(&self.kept.last().filter(|newest| Annotations::is_incomplete(&newest.warning))?.id)
    }

    /// Warns that this backup may be inconsistent, and names the alternative; `None` if it has no mark.
    pub(crate) fn inconsistency(&self, id: &str) -> Option<String> {
        let Backup { warning, .. } = self.kept.iter().find(|one| one.id == id && !one.warning.is_empty())?;
        let (other, quality) = match Annotations::is_incomplete(warning) {
            true => (
                self.kept.iter().rfind(|one| !Annotations::is_incomplete(&one.warning)),
                "that lacks nothing",
            ),
            false => (self.kept.iter().rfind(|one| one.warning.is_empty()), "without a warning"),
        };
        let alternative = other.map(|one| format!("; the newest one {quality} is {:.8}", one.id));
        Some(format!("backup {id:.8} may be inconsistent: {warning}{}", alternative.unwrap_or_default()))
    }

    /// The backup with the highest generation. Unlike times, generations never go back.
    pub(crate) fn latest(&self) -> Option<&Backup> {
        self.kept.iter().max_by_key(|backup| backup.generation)
    }

    /// Whether the storage should have backups, even if it shows none now.
    pub(crate) fn expects_backups(&self) -> bool {
        !self.kept.is_empty() || !self.storage_failure.is_empty()
    }

    /// The tail of its key.
    #[must_use]
    pub(crate) fn tail(cluster: &ClusterName, set: &ObjectId) -> String {
        format!("{cluster}/{set}")
    }
}

/// The state of control's own backups. All times are ms since 1970, or 0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ControlBackups {
    /// The URL in the bucket that the rest is about.
    pub location: String,
    pub asked_ms: u64,
    pub tried_ms: u64,
    /// The time of the newest backup.
    pub backup_ms: u64,
    /// The same for the locations that the platform had before, the latest first.
    pub former: Vec<(String, u64)>,
    /// The latest [`VolumeSet::assigned_ms`] in it.
    pub volumes_ms: u64,
    /// Why the last attempt has failed; empty if it has not.
    pub failure: String,
    pub verification: Verification,
}

impl ControlBackups {
    /// The tail of its key: there is only one.
    pub(crate) const TAIL: &'static str = "status";

    /// The stored state, unless that is about another bucket.
    pub(crate) fn in_location(stored: Option<Self>, location: &str) -> Self {
        const FORMER_MAX: usize = 16;
        let stored = stored.unwrap_or_default();
        if stored.location == location {
            return stored;
        }
        // Also a location without a backup of this store: it may have a newer one, which must stay protected.
        let last = Some(stored.last_ms()).filter(|at_ms| *at_ms > 0).map(|at_ms| (stored.location, at_ms));
        let former = last.into_iter().chain(stored.former).take(FORMER_MAX).collect();
        Self { location: location.to_owned(), former, ..Self::default() }
    }

    /// The time of the store's newest backup in this location, or else in any; 0 if it knows none.
    pub(crate) fn last_ms(&self) -> u64 {
        let here = self.former.iter().find(|(location, _)| *location == self.location);
        here.or_else(|| self.former.first())
            .filter(|_| self.backup_ms == 0)
            .map_or(self.backup_ms, |(_, at_ms)| *at_ms)
    }

    /// The time of the store's newest backup in a location that it has left; 0 if it knows none.
    pub(crate) fn former_ms(&self, location: &str) -> u64 {
        self.former.iter().find(|(former, _)| former == location).map_or(0, |(_, at_ms)| *at_ms)
    }

    /// With a request for a backup and its verification.
    pub(crate) fn asked_at(self, asked_ms: u64) -> Self {
        Self { asked_ms, verification: Verification { asked_ms, ..self.verification }, ..self }
    }
}

/// Says that the store comes from a backup of control, and has not been compared with what runs yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RestoreMarker {}

impl RestoreMarker {
    /// The tail of its key: there is only one.
    pub(crate) const TAIL: &'static str = "store";
}
