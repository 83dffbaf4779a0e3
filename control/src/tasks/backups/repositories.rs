//! Where the repositories with backups are, and which host may use which one now.

mod direct;
mod lease;
mod listing;
mod replication;
mod reserve;
mod sharing;

pub(crate) use lease::{Lease, LeaseStatus, MoveMoment};
pub(crate) use listing::ListingError;
pub(crate) use replication::{Replication, serve_replica};

use super::concurrency::BackupQueue;
use crate::config::{BackupsConfig, S3Config};
use crate::state::store::Store;
use atoll_backup::{Bucket, BucketAddress, FileName, StorageClient};
use atoll_model::{ClusterName, NodeName, ObjectId};
use aws_lc_rs::hmac;
use data_encoding::HEXLOWER;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;

const KEY_BYTES: usize = 32;

/// The place of all repositories.
#[derive(Debug, Clone)]
pub(crate) enum RepositoryLocation {
    /// A folder of control's machine. Hosts send their files to control.
    Folder(PathBuf),
    /// An object store. Hosts send their files there, with requests that control has signed.
    Bucket(Arc<InBucket>),
}

impl RepositoryLocation {
    #[must_use]
    pub(crate) fn folder(&self) -> Option<&Path> {
        match self {
            Self::Folder(folder) => Some(folder),
            Self::Bucket(_) => None,
        }
    }
}

/// A bucket and how to reach it.
#[derive(Debug)]
pub(crate) struct InBucket {
    pub bucket: Bucket,
    pub http: StorageClient,
    /// What all keys begin with.
    prefix: String,
    /// PEM, with the store's CAs, if the machine does not trust them.
    pub ca: Option<Vec<u8>>,
}

impl InBucket {
    /// Writes, lists and deletes an object. It is larger than the lease: a full bucket may still take an empty one.
    pub(crate) async fn probe(&self) -> Result<(), atoll_backup::HttpError> {
        const FOLDER: &str = ".probe";
        self.put(FOLDER, &FileName::CONFIG, vec![0; 1_024].into()).await?;
        self.bucket.remove_all(&self.http, &self.prefix(FOLDER)).await
    }

    /// What the keys of a repository begin with.
    #[must_use]
    pub(crate) fn prefix(&self, repository: &str) -> String {
        format!("{}/{repository}", self.prefix)
    }
}

/// How control's store compares with the bucket's lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StoreAge {
    Unknown,
    Current,
    /// The bucket has a newer backup of it.
    BeforeBackup,
    /// The platform has changed to another storage since, whose backups control can't read.
    BeforeMove,
}

/// All repositories. Clones share the permits.
#[derive(Debug, Clone)]
pub(crate) struct Repositories {
    pub place: RepositoryLocation,
    /// Set for a folder.
    pub replication: Option<Replication>,
    pub lease_status: LeaseStatus,
    /// The storage that control uses after its restart, if that is another one.
    next_location: Arc<Mutex<Option<lease::StorageMove>>>,
    key: Arc<hmac::Key>,
    scanned: Arc<Mutex<BTreeSet<ClusterName>>>,
    pub queue: BackupQueue,
    pub reserve: reserve::ReserveUsage,
    pub store_age: watch::Sender<StoreAge>,
    permits: Arc<Mutex<BTreeMap<u64, (NodeName, String)>>>,
}

/// Lets a host use one repository until it is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    of: Repositories,
    pub ticket: u64,
    pub password: String,
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.of.permits().remove(&self.ticket);
    }
}

impl Repositories {
    /// Reads the key, and creates one if there is none. The error is for the operator.
    pub(crate) fn open(config: &BackupsConfig, data_dir: &Path) -> Result<Self, String> {
        let place = Self::place(config)?;
        if let Err(why) = Self::check_writable(&place) {
            // Control is of use without backups, and the folder may be mounted later.
            tracing::error!(why, "backups of volumes will fail");
        }
        let path = config.key_path(data_dir);
        let key = read_key(&path).map_err(|error| format!("{}: {error}", path.display()))?;
        Ok(Self::with_key(place, &key))
    }

    pub(crate) fn with_key(place: RepositoryLocation, key: &str) -> Self {
        Self {
            replication: place.folder().map(Replication::new),
            lease_status: LeaseStatus::new(place.folder().is_none()),
            store_age: watch::Sender::new(place.folder().map_or(StoreAge::Unknown, |_| StoreAge::Current)),
            place,
            key: Arc::new(hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes())),
            queue: BackupQueue::default(),
            reserve: reserve::ReserveUsage::default(),
            permits: Arc::default(),
            scanned: Arc::default(),
            next_location: Arc::default(),
        }
    }

    pub(crate) fn bucket(&self) -> Result<&Arc<InBucket>, String> {
        match &self.place {
            RepositoryLocation::Bucket(place) => Ok(place),
            RepositoryLocation::Folder(_) => Err("the platform has no bucket for backups".to_owned()),
        }
    }

    /// Checks what [`Self::open`] needs, and that backups can be written. Changes nothing.
    pub(crate) fn check(config: &BackupsConfig, data_dir: &Path) -> Result<(), String> {
        Self::check_writable(&Self::place(config)?)?;
        let checked = match config.key_path(data_dir) {
            path if path.exists() => read_key(&path).map(drop).map_err(|error| (path, error)),
            path if path.parent() == Some(data_dir) => Ok(()),
            path => atoll_process::files::check_writable_file(&path).map_err(|error| (path, error)),
        };
        checked.map_err(|(path, error)| format!("{}: {error}", path.display()))
    }

    /// Checks as [`Self::check`] does, that the bucket lets control list and write, and that no other platform uses it.
    pub(crate) async fn probe(config: &BackupsConfig, data_dir: &Path) -> Result<(), String> {
        Self::check(config, data_dir)?;
        // A platform that has no key yet can't have backups there.
        let key = std::fs::read_to_string(config.key_path(data_dir)).unwrap_or_default();
        let repositories = Self::with_key(Self::place(config)?, key.trim());
        let Ok(place) = repositories.bucket() else { return Ok(()) };
        place.probe().await.map_err(|error| {
            format!("control can't write, list and delete in {}: {error}", config.location())
        })?;
        repositories.check_lease(u64::MAX).await.map(drop)
    }

    pub(crate) fn place(config: &BackupsConfig) -> Result<RepositoryLocation, String> {
        Ok(match (&config.folder, &config.s3) {
            (Some(folder), None) if folder.is_absolute() => RepositoryLocation::Folder(folder.clone()),
            (Some(_), None) => return Err("`control.backups.folder` must be an absolute path".to_owned()),
            (None, Some(s3)) => RepositoryLocation::Bucket(Arc::new(in_bucket(s3)?)),
            _ => return Err("`control.backups` needs either `folder` or `s3`".to_owned()),
        })
    }

    fn check_writable(place: &RepositoryLocation) -> Result<(), String> {
        let RepositoryLocation::Folder(folder) = place else { return Ok(()) };
        atoll_process::files::check_writable_dir(folder).map_err(|error| {
            format!(
                "`control.backups.folder`: cannot write to {}: {error}. Under systemd, create it before the unit \
                 starts, and name it in `ReadWritePaths=` unless it is /var/backups/atoll",
                folder.display()
            )
        })
    }

    /// The services whose backups were read from the storage since control's start.
    pub(super) fn scanned(&self) -> MutexGuard<'_, BTreeSet<ClusterName>> {
        self.scanned.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn permits(&self) -> MutexGuard<'_, BTreeMap<u64, (NodeName, String)>> {
        self.permits.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets a host use the repository of some volumes.
    #[must_use]
    pub(crate) fn permit(&self, host: &NodeName, repository: &str) -> Permit {
        let ticket = rand::random();
        self.permits().insert(ticket, (host.clone(), repository.to_owned()));
        Permit { of: self.clone(), ticket, password: self.password(repository) }
    }

    /// The repository that a host may use with this ticket.
    #[must_use]
    pub(crate) fn permitted(&self, host: &NodeName, ticket: u64) -> Option<String> {
        self.permits().get(&ticket).filter(|(of, _)| of == host).map(|(_, repository)| repository.clone())
    }

    /// A host that has one password can read no other repository. docs/guides/apps/volumes.md says how to compute it.
    pub(crate) fn password(&self, repository: &str) -> String {
        HEXLOWER.encode(hmac::sign(&self.key, repository.as_bytes()).as_ref())
    }

    /// Removes a repository with all backups.
    pub(crate) async fn remove(&self, store: &Store, repository: &str) -> Result<(), String> {
        if let Some(replication) = &self.replication {
            return replication.lock(store, repository).await.remove().await;
        }
        let place = self.bucket()?;
        place
            .bucket
            .remove_all(&place.http, &place.prefix(repository))
            .await
            .map_err(|error| error.to_string())
    }

    /// See [`Replication::repair`].
    pub(crate) async fn repair(&self, store: &Store, repository: &str) -> bool {
        let Some(replication) = &self.replication else { return false };
        replication.repair(store, repository).await
    }

    /// Runs a backup into a repository, and has the other control nodes copy it.
    pub(crate) async fn write<T>(
        &self,
        store: &Store,
        repository: &str,
        backup: impl Future<Output = Result<T, String>>,
    ) -> Result<T, String> {
        let Some(replication) = &self.replication else { return backup.await };
        let lock = replication.lock(store, repository).await;
        let result = backup.await?;
        lock.publish().await.map(|()| result)
    }
}

/// The name of the repository with the backups of some volumes.
#[must_use]
pub(crate) fn repository(cluster: &ClusterName, set: &ObjectId) -> String {
    format!("{cluster}/{set}")
}

fn read_key(path: &Path) -> std::io::Result<String> {
    match std::fs::read_to_string(path) {
        Err(cause) if cause.kind() == std::io::ErrorKind::NotFound => {
            let mut key = [0; KEY_BYTES];
            crate::state::store::seal::random(&mut key)?;
            let key = HEXLOWER.encode(&key);
            atoll_process::files::write_atomic(path, key.as_bytes(), 0o600)?;
            tracing::warn!(path = %path.display(), "this new key opens all backups: keep a copy elsewhere");
            Ok(key)
        }
        Ok(key) if key.trim().len() < KEY_BYTES => Err(std::io::Error::other(format!(
            "the key is too short: it needs {KEY_BYTES} characters or more"
        ))),
        read => read.map(|key| key.trim().to_owned()),
    }
}

fn in_bucket(config: &S3Config) -> Result<InBucket, String> {
    let read = |path: &Path| {
        std::fs::read(path).map_err(|cause| format!("`control.backups.s3`: {}: {cause}", path.display()))
    };
    let ca = config.ca.as_deref().map(read).transpose()?;
    let address = BucketAddress {
        endpoint: config.endpoint.clone(),
        bucket: config.bucket.clone(),
        region: config.region.clone(),
    };
    Ok(InBucket {
        bucket: Bucket::new(&address, &config.credentials_file)
            .map_err(|why| format!("`control.backups.s3`: {why}"))?,
        http: StorageClient::new(ca.as_deref()).map_err(|why| format!("`control.backups.s3`: {why}"))?,
        prefix: config.prefix.trim_matches('/').to_owned(),
        ca,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_host_can_use_what_it_was_asked_to_back_up_and_nothing_else() {
        let folder = tempfile::tempdir().unwrap();
        let config = BackupsConfig { folder: Some(folder.path().to_owned()), ..BackupsConfig::default() };
        let all = Repositories::open(&config, folder.path()).unwrap();
        let (host, other): (NodeName, NodeName) =
            ("fra1-host".parse().unwrap(), "was1-host".parse().unwrap());
        let permit = all.permit(&host, "default/shop/db/1");
        assert_eq!(all.permitted(&host, permit.ticket).as_deref(), Some("default/shop/db/1"));
        assert_eq!(all.permitted(&other, permit.ticket), None);
        let again = Repositories::open(&config, folder.path()).unwrap();
        assert_eq!(again.password("default/shop/db/1"), permit.password, "it is the same after a restart");
        assert_ne!(again.password("default/shop/db/2"), permit.password);
        let ticket = permit.ticket;
        drop(permit);
        assert_eq!(all.permitted(&host, ticket), None);
    }
}
