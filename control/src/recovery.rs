//! Rebuilds control's data folder from the bucket and the recovery key, before a node runs on it. It only reads the bucket.
//!
//! The store that it writes has a [`Recovery`], with which `tasks::recovery` goes on.

mod inventory;

pub use crate::tasks::backups::control::BackupManifest;
pub use inventory::Inventory;

use crate::apps::nodes::free_name;
use crate::config::BackupsConfig;
use crate::domains::certificates::PUBLIC_CA_FILE;
use crate::state::store::objects::{Backup, ControlBackups, Node, Recovery, StoredSettings};
use crate::state::store::seal::Sealer;
use crate::state::store::snapshot::Snapshot;
use crate::tasks::backups::control::{EXPORT, FORMAT, KEPT, MANIFEST_FILE, REPOSITORY, STORE_FILE, UPLOADS};
use crate::tasks::backups::{Lease, ListingError, Repositories};
use crate::tasks::ca::SEAL_KEY_FILE;
use atoll_bundle::{List, Store as BlobStore};
use atoll_model::{NodeName, RegionName, SiteName};
use atoll_process::clock::unix_ms;
use atoll_process::files;
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

/// Where the backup is written first, in the data folder.
const STAGING: &str = "recovering";
/// Says which recovery has filled the data folder, so that the same command can continue.
const MARKER_FILE: &str = "recovered";
/// The CA's audit log. It changes often, and so shares packs with the apps' files.
pub const CA_LOG: &str = "mesh-ca/issued.log";
const STORE: &str = "control.redb";
/// A living platform has renewed its lease within this time.
const LEASE_TIMEOUT: Duration = Duration::from_secs(Lease::RENEW_INTERVAL.as_secs() + 15);

/// The keys, tokens and secrets that control has left in a data folder.
#[must_use]
pub fn leftovers(data_dir: &Path) -> Vec<&'static str> {
    let names =
        KEPT.into_iter().filter(|name| *name != PUBLIC_CA_FILE).chain([EXPORT, crate::settings::FOLDER]);
    names.filter(|name| data_dir.join(name).exists()).collect()
}

/// Why a platform can't be rebuilt.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The bucket can't be used.
    #[error("{0}")]
    Bucket(String),
    /// The prefix is wrong, or the platform was of an earlier version.
    #[error("there is no backup of control in {0}: check the bucket's name and its prefix")]
    Empty(String),
    /// The key does not open the backups.
    #[error("this is not the recovery key of the platform in {0}")]
    WrongKey(String),
    /// The chosen backup can't be read. The list has the ids and times of the others, the newest first.
    #[error("{0}")]
    Unusable(String, Vec<(String, u64)>),
    /// A later version has written it.
    #[error(
        "atoll {0} has written this backup, in a way that this version does not know: restore it with that one"
    )]
    Newer(String),
    /// Two platforms would run the same cron jobs, and accept writes for the same apps.
    #[error(
        "the platform still runs: its control has just written to the bucket. Turn its servers off, or add --rehearsal"
    )]
    Alive,
    /// A living platform could not renew its lease either.
    #[error(
        "the bucket can't be written, so it does not show whether the platform still runs ({0}): make room in it, or use \
         credentials that can write"
    )]
    ReadOnly(atoll_backup::HttpError),
    /// The data folder is in use.
    #[error(
        "this server belongs to a platform already, which this recovery has not made: use a fresh server"
    )]
    Occupied,
    /// The data folder can't be written.
    #[error("cannot write the data folder: {0}")]
    Disk(#[from] io::Error),
}

/// Checks that a platform with this data folder could keep its backups in a bucket.
///
/// # Errors
/// Why it could not, for the operator.
pub async fn probe(config: &BackupsConfig, data_dir: &Path) -> Result<(), String> {
    Repositories::probe(config, data_dir).await
}

/// A bucket and its key.
pub struct RecoverySource {
    repositories: Repositories,
    location: String,
    key: String,
    is_rehearsal: bool,
}

impl std::fmt::Debug for RecoverySource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RecoverySource").field("location", &self.location).finish_non_exhaustive()
    }
}

/// A backup of control whose store has been read.
#[derive(Debug)]
pub struct RecoveryPlan {
    source: RecoverySource,
    lease: Option<Lease>,
    backups: Vec<Backup>,
    snapshot: Snapshot,
    /// The configuration for the new server.
    pub manifest: BackupManifest,
    /// The backup's apps, regions and volumes.
    pub inventory: Inventory,
}

impl RecoverySource {
    /// # Errors
    /// The bucket's settings are not valid.
    pub fn new(config: &BackupsConfig, key: &str, is_rehearsal: bool) -> Result<Self, RecoveryError> {
        let repositories =
            Repositories::with_key(Repositories::place(config).map_err(RecoveryError::Bucket)?, key);
        Ok(Self { repositories, location: config.location(), key: key.to_owned(), is_rehearsal })
    }

    fn marker(&self) -> String {
        format!("{} {} rehearsal={} ", self.location, self.repositories.key_id(), self.is_rehearsal)
    }

    /// Whether a node has run on the data of the same recovery. `backup` is the beginning of an id. One that was
    /// interrupted earlier begins anew, because the platform may have returned since.
    ///
    /// # Errors
    /// The folder belongs to something else.
    pub fn has_started(&self, data_dir: &Path, backup: Option<&str>) -> Result<bool, RecoveryError> {
        let has_started = data_dir.join("identity").exists();
        let is_used = has_started || data_dir.join(STORE).exists();
        let expected = self.marker() + backup.filter(|_| has_started).unwrap_or_default();
        let is_ours =
            fs::read_to_string(data_dir.join(MARKER_FILE)).is_ok_and(|marker| marker.starts_with(&expected));
        if is_used && !is_ours { Err(RecoveryError::Occupied) } else { Ok(has_started) }
    }

    /// Reads the newest backup of control, or the one whose id begins with `wanted`, and looks for those of its volumes.
    ///
    /// # Errors
    /// Why that backup can't be restored.
    pub async fn plan(self, wanted: Option<&str>) -> Result<RecoveryPlan, RecoveryError> {
        let lease = self.repositories.lease().await.map_err(RecoveryError::Bucket)?;
        let has_same_key = lease.as_ref().is_some_and(|lease| lease.key_id == self.repositories.key_id());
        let backups = match self.repositories.backups(REPOSITORY, &[]).await {
            Ok(backups) if backups.is_empty() => return Err(RecoveryError::Empty(self.location)),
            Err(ListingError::Locked(_)) if !has_same_key => {
                return Err(RecoveryError::WrongKey(self.location));
            }
            Err(ListingError::Locked(name)) => {
                let text = format!(
                    "`{name}/config` and all of `{name}/snapshots/` are damaged in the bucket: put them back from earlier \
                     versions of the objects, or from a copy"
                );
                return Err(RecoveryError::Unusable(text, Vec::new()));
            }
            listing => listing.map_err(|error| RecoveryError::Bucket(error.to_string()))?,
        };
        let moved_to =
            lease.as_ref().and_then(|lease| lease.moved_to.as_ref()).filter(|to| **to != self.location);
        if let Some(location) = moved_to.filter(|_| wanted.is_none()) {
            let cause = format!(
                "the platform has changed from this bucket to {location}, so it may still run, and these backups are \
                 outdated: restore from there"
            );
            return Err(unusable(&backups, "", cause));
        }
        let newest_ms = lease.as_ref().map_or(0, |lease| lease.backup_ms);
        let is_wanted =
            |backup: &&Backup| wanted.map_or(backup.at_ms >= newest_ms, |id| backup.id.starts_with(id));
        let backup = backups.iter().rfind(is_wanted).ok_or_else(|| {
            let cause = wanted
                .map_or("the newest backup of control is missing, or damaged", |_| "there is no such backup");
            unusable(&backups, "", cause.to_owned())
        })?;
        let damaged = |cause: String| {
            unusable(
                &backups,
                &backup.id,
                format!("backup {:.8} of control can't be read: {cause}", backup.id),
            )
        };
        let (id, paths) =
            (backup.id.clone(), [MANIFEST_FILE, STORE_FILE].map(|name| format!("{EXPORT}/{name}")));
        let files = self.repositories.work(REPOSITORY, move |repository| repository.read_files(&id, &paths));
        let files = files.await.map_err(damaged)?;
        let manifest: Value = serde_json::from_slice(&files[0]).unwrap_or_default();
        if manifest["format"].as_u64() > Some(FORMAT.into()) {
            return Err(RecoveryError::Newer(manifest["atoll"].to_string()));
        }
        let manifest = serde_json::from_value(manifest).map_err(|error| damaged(error.to_string()))?;
        let mut snapshot = Snapshot::read(&files[1][..]).map_err(|error| damaged(error.to_string()))?;
        let inventory = Inventory::take(&self.repositories, backup, &mut snapshot).await;
        let inventory = inventory.map_err(|error| RecoveryError::Bucket(error.to_string()))?;
        Ok(RecoveryPlan { source: self, lease, backups, snapshot, manifest, inventory })
    }
}

fn unusable(backups: &[Backup], id: &str, cause: String) -> RecoveryError {
    let others = backups.iter().rev().filter(|backup| backup.id != id);
    RecoveryError::Unusable(cause, others.map(|backup| (backup.id.clone(), backup.at_ms)).collect())
}

impl RecoveryPlan {
    /// The name for the new node: `wanted`, or the site's next one. `None` if a lost node has it.
    #[must_use]
    pub fn node_name(&self, site: &SiteName, wanted: Option<NodeName>) -> Option<NodeName> {
        let nodes = self.snapshot.list::<Node>("");
        let taken = nodes.iter().map(|node| node.name.as_str()).collect();
        wanted.or_else(|| free_name(site.as_str(), &taken)).filter(|name| !taken.contains(name.as_str()))
    }

    /// Waits until the platform would have renewed its lease, which takes up to 45 s.
    ///
    /// # Errors
    /// It has, or the bucket can't be read and written.
    pub async fn check_is_lost(&self) -> Result<(), RecoveryError> {
        // Silence proves nothing unless the bucket takes writes. Nor does an old lease: it may have just got room.
        let bucket = self.source.repositories.bucket().map_err(RecoveryError::Bucket)?;
        bucket.probe().await.map_err(RecoveryError::ReadOnly)?;
        tokio::time::sleep(LEASE_TIMEOUT).await;
        bucket.probe().await.map_err(RecoveryError::ReadOnly)?;
        self.check_is_still_lost().await
    }

    /// Checks that the platform has not returned since its backup was read.
    ///
    /// # Errors
    /// It has, or the bucket can't be read.
    pub async fn check_is_still_lost(&self) -> Result<(), RecoveryError> {
        let now = self.source.repositories.lease().await.map_err(RecoveryError::Bucket)?;
        if now == self.lease { Ok(()) } else { Err(RecoveryError::Alive) }
    }

    /// Downloads the keys and the apps' files. With `skips_damage`, it returns the folders that lack some, such as
    /// `uploads/acme`.
    ///
    /// # Errors
    /// They can't be read or written. It can be tried again.
    pub async fn download(
        &self,
        data_dir: &Path,
        skips_damage: bool,
    ) -> Result<BTreeSet<PathBuf>, RecoveryError> {
        let (staging, id) = (data_dir.join(STAGING), self.inventory.backup.clone());
        if skips_damage {
            atoll_bundle::remove_tree(&staging)?;
        }
        files::private_dir(&staging)?;
        let folder = staging.clone();
        let download = self.source.repositories.work(REPOSITORY, move |repository| match skips_damage {
            true => repository.salvage(&id, &folder),
            // It keeps what an interrupted run has downloaded.
            false => repository.restore(&id, &folder).map(|()| Vec::new()),
        });
        let failure = |cause| unusable(&self.backups, &self.inventory.backup, cause);
        let damaged = download.await.map_err(failure)?;
        if let Some(key) =
            damaged.iter().find(|path| ![UPLOADS, "git", CA_LOG].iter().any(|one| path.starts_with(one)))
        {
            return Err(failure(format!("{} can't be read, and control needs it", key.display())));
        }
        let folders =
            BTreeSet::from_iter(damaged.iter().map(|path| PathBuf::from_iter(path.components().take(2))));
        for folder in folders.iter().filter(|folder| !folder.starts_with(CA_LOG)) {
            forget_incomplete(&staging, folder)?;
        }
        Ok(folders)
    }

    /// Writes the store, and puts the download in place. `settings` replace those sections of the stored settings, with
    /// the contents of files in place of their paths.
    ///
    /// # Errors
    /// Why the folder has no store yet. It can be tried again.
    pub fn install(
        mut self,
        data_dir: &Path,
        settings: Map<String, Value>,
        region_map: &[(RegionName, RegionName)],
    ) -> Result<(), RecoveryError> {
        let staging = data_dir.join(STAGING);
        let sealer = Sealer::open_or_create(&staging.join(SEAL_KEY_FILE))?;
        let stored = self.snapshot.list::<StoredSettings>("").pop().unwrap_or_default();
        self.snapshot.put(&crate::settings::with_sections(&stored, &sealer, settings)?);
        let (backup_ms, location) = (self.inventory.backup_ms, self.source.location.clone());
        self.snapshot.put(&ControlBackups { location, backup_ms, ..ControlBackups::default() });
        self.snapshot.put(&Recovery {
            generation: unix_ms().max(self.lease.map_or(0, |lease| lease.generation.saturating_add(1))),
            backup_ms,
            is_rehearsal: self.source.is_rehearsal,
            region_map: region_map.iter().cloned().collect(),
            has_begun: false,
        });
        self.snapshot.succeed(None);
        self.snapshot.create(&staging, unix_ms()).map_err(io::Error::other)?;
        // The lost platform may have had its key outside of the data folder.
        files::write_atomic(&BackupsConfig::default().key_path(&staging), self.source.key.as_bytes(), 0o600)?;
        files::write_atomic(
            &staging.join(MARKER_FILE),
            (self.source.marker() + &self.inventory.backup).as_bytes(),
            0o600,
        )?;
        Ok(move_into_place(&staging, data_dir)?)
    }
}

/// Removes the bundles or the Git repositories that lack files, so that the next deploy or push sends them again.
fn forget_incomplete(staging: &Path, folder: &Path) -> io::Result<()> {
    let root = staging.join(folder);
    if !folder.starts_with(UPLOADS) {
        return atoll_bundle::remove_tree(&root);
    }
    let (contents, lists) =
        (BlobStore::open(&root.join("contents"), 0)?, BlobStore::open(&root.join("lists"), 0)?);
    for (digest, bytes) in lists.contents()? {
        let list = List::parse(&String::from_utf8_lossy(&lists.read_all(&digest, bytes)?));
        if !list.is_ok_and(|list| {
            list.contents().into_iter().all(|(content, _)| contents.touch(&content).is_some())
        }) {
            lists.remove(&digest)?;
        }
    }
    Ok(())
}

/// The store comes last, once all else is on the disk: a folder that has it counts as complete.
fn move_into_place(staging: &Path, data_dir: &Path) -> io::Result<()> {
    let sync = || fs::File::open(data_dir).and_then(|folder| Ok(rustix::fs::syncfs(folder)?));
    crate::archive::give_to_owner_of(data_dir, staging)?;
    for name in KEPT.into_iter().chain([UPLOADS, MARKER_FILE]).filter(|name| staging.join(name).exists()) {
        let target = data_dir.join(name);
        if target.is_dir() {
            atoll_bundle::remove_tree(&target)?;
        }
        fs::rename(staging.join(name), target)?;
    }
    sync()?;
    fs::rename(staging.join(STORE), data_dir.join(STORE))?;
    atoll_bundle::remove_tree(staging).and_then(|()| sync())
}
