//! The file that says whose data a folder holds. Without it, an empty folder looks like a database without rows.

use atoll_model::{ClusterName, ObjectId, VolumeName};
use atoll_process::files::write_atomic;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::time::SystemTime;

/// The file's name, beside the volumes' folders, where programs don't see it. No volume's name starts with a dot.
pub(super) const FILE: &str = atoll_backup::IDENTITY_FILE;

/// The identity of an instance's volumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub set: ObjectId,
    /// The service, so that a control that was restored can find out whose data this is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterName>,
    /// The volumes that were created. A folder that is gone is not created again.
    #[serde(default)]
    pub names: BTreeSet<VolumeName>,
    /// COMPAT(3a0bc0ae): whether the volumes had any entry at their last backup, even an empty folder.
    #[serde(default)]
    pub had_files: bool,
    /// Whether one of their own backups has data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub had_data: bool,
    /// The volumes that have had data in a backup, also in the one that they were restored from.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub with_data: BTreeSet<VolumeName>,
    /// The volumes that were found emptied at a start or a backup, with that time in ms since 1970.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub emptied_ms: BTreeMap<VolumeName, u64>,
    /// Grows before each backup: see [`super::generation`]. Earlier versions, and people, write identities without it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// The id of a backup that has newer data. It keeps the volumes out of use until their owner decides.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newer_backup: Option<String>,
    /// In a move, the size of the source's disk image, so that the copy gets one at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_bytes: Option<u64>,
    /// The last `size` of each volume. One that leaves the manifest keeps its part of the disk image.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub sizes: BTreeMap<VolumeName, u64>,
    /// The measured limits under which a backup's command has run. These volumes may hold its dump beside their data.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub dump_limits: BTreeMap<VolumeName, u64>,
}

impl Identity {
    /// The identity of volumes that have no backup yet.
    pub(super) fn new(set: &ObjectId) -> Self {
        Self {
            set: set.clone(),
            cluster: None,
            names: BTreeSet::new(),
            had_files: false,
            had_data: false,
            with_data: BTreeSet::new(),
            emptied_ms: BTreeMap::new(),
            generation: Some(0),
            newer_backup: None,
            image_bytes: None,
            sizes: BTreeMap::new(),
            dump_limits: BTreeMap::new(),
        }
    }

    /// Describes the volumes that are in `folder` now.
    pub(super) fn of_folder(set: &ObjectId, folder: &Path) -> io::Result<Self> {
        let mut names = BTreeSet::new();
        for entry in std::fs::read_dir(folder)? {
            names.extend(entry?.file_name().to_str().and_then(|name| name.parse::<VolumeName>().ok()));
        }
        let identity = Self { names, ..Self::new(set) };
        Ok(Self { had_files: identity.has_files(folder), ..identity })
    }

    /// Reads the identity in a folder; `None` if there is none.
    pub(super) fn read(folder: &Path) -> io::Result<Option<Self>> {
        match std::fs::read(folder.join(FILE)) {
            Ok(json) => Ok(Some(serde_json::from_slice(&json)?)),
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(cause) => Err(cause),
        }
    }

    pub(super) fn write(&self, folder: &Path) -> io::Result<()> {
        write_atomic(&folder.join(FILE), &serde_json::to_vec(self)?, 0o600)
    }

    /// Writes it without counting that as a use of the volumes.
    pub(super) fn update(&self, folder: &Path) -> io::Result<()> {
        let last_use = std::fs::metadata(folder.join(FILE))?.modified()?;
        self.write(folder)?;
        std::fs::File::open(folder.join(FILE))?.set_modified(last_use)
    }

    /// Whether any of the volumes has something in it.
    pub(super) fn has_files(&self, folder: &Path) -> bool {
        let entries = |name: &VolumeName| std::fs::read_dir(folder.join(name.as_str())).ok();
        self.names.iter().filter_map(entries).any(|mut entries| entries.next().is_some())
    }
}

/// Notes that an instance gets the volumes, as the file's time: that works on a full disk.
pub(super) fn touch(folder: &Path) -> io::Result<()> {
    let file = std::fs::File::open(folder.join(FILE))?;
    file.set_modified(SystemTime::now()).and_then(|()| file.sync_all())
}

pub(super) fn last_use_ms(folder: &Path) -> Option<u64> {
    let time = std::fs::metadata(folder.join(FILE)).ok()?.modified().ok()?;
    time.duration_since(SystemTime::UNIX_EPOCH).ok()?.as_millis().try_into().ok()
}
