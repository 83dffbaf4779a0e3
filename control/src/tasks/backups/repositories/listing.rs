//! Reads from the storage which repositories and backups it has.

use super::{Repositories, RepositoryLocation};
use crate::state::store::objects::Backup;
use atoll_backup::{
    ArchiveIndex, FileName, Folder, HttpError, RepositoryFileKind, RepositoryMetadata, StoredBackup,
};
use atoll_model::{AppName, ClusterName, ObjectId, OrgName};
use bytes::Bytes;
use std::io::{self, Read};

/// Maximum files of one kind that are read. A manifest can keep 365 backups.
const FILES_MAX: usize = 1_000;

/// Why the backups in the storage are not known.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ListingError {
    #[error("the folder for backups can't be read: {0}")]
    Folder(#[from] io::Error),
    #[error("the bucket can't be read: {0}")]
    Bucket(#[from] HttpError),
    #[error("the repository {0} is damaged, or was made with another `backups.key`")]
    Locked(String),
}

/// The backups in a repository.
#[derive(Debug)]
pub(crate) struct BackupList {
    pub kept: Vec<Backup>,
    /// Whether there is a further one, whose snapshot file can't be read.
    pub has_damaged: bool,
}

impl BackupList {
    /// The time of the newest backup. A damaged one counts as later than the others and than `known_ms`, since the
    /// next backup would have removed it.
    pub(crate) fn newest_ms(&self, known_ms: u64) -> Option<u64> {
        let readable_ms = self.kept.last().map(|backup| backup.at_ms);
        if self.has_damaged {
            Some(known_ms.max(readable_ms.unwrap_or(0)).saturating_add(1))
        } else {
            readable_ms
        }
    }
}

impl Repositories {
    /// The volumes of a service that have a repository.
    pub(crate) async fn of_service(&self, cluster: &ClusterName) -> Result<Vec<ObjectId>, ListingError> {
        Ok(self.folders(&cluster.to_string()).await?.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// The services of an organization that have a repository.
    pub(crate) async fn services(&self, org: &OrgName) -> Result<Vec<ClusterName>, ListingError> {
        let mut clusters = Vec::new();
        for app in self.folders(org.as_str()).await?.iter().filter_map(|name| name.parse::<AppName>().ok()) {
            let services = self.folders(&format!("{org}/{app}")).await?;
            clusters.extend(
                services.iter().filter_map(|name| format!("{org}/{app}/{name}").parse::<ClusterName>().ok()),
            );
        }
        Ok(clusters)
    }

    async fn folders(&self, parent: &str) -> Result<Vec<String>, ListingError> {
        Ok(match &self.place {
            RepositoryLocation::Folder(root) => {
                let parent = root.join(parent);
                blocking(move || Folder::repositories(&parent)).await?
            }
            RepositoryLocation::Bucket(place) => {
                place.bucket.repositories(&place.http, &place.prefix(parent)).await?
            }
        })
    }

    /// The backups in a repository, oldest first. It is opened only if it has others than `known`: that may take scrypt.
    pub(crate) async fn backups(
        &self,
        repository: &str,
        known: &[Backup],
    ) -> Result<Vec<Backup>, ListingError> {
        Ok(self.listing(repository, known).await?.kept)
    }

    /// The same, and whether any were left out.
    pub(crate) async fn listing(
        &self,
        repository: &str,
        known: &[Backup],
    ) -> Result<BackupList, ListingError> {
        let mut files = self.small_files(repository, RepositoryFileKind::Snapshots).await?;
        let count = files.len();
        let mut backups = known.to_vec();
        backups.retain(|backup| files.iter().any(|file| file.id() == backup.id));
        files.retain(|file| backups.iter().all(|backup| backup.id != file.id()));
        if files.is_empty() {
            return Ok(BackupList { kept: backups, has_damaged: false });
        }
        for kind in [RepositoryFileKind::Config, RepositoryFileKind::Keys] {
            files.extend(self.small_files(repository, kind).await?);
        }
        let (mut metadata, password) = (RepositoryMetadata::default(), self.password(repository));
        for file in files {
            let content = self.read(repository, &file).await?;
            metadata.add(file, content);
        }
        let new = blocking(move || metadata.backups(password).map_err(io::Error::other)).await;
        for backup in new.map_err(|_| ListingError::Locked(repository.to_owned()))? {
            let StoredBackup { id, at_ms, files, bytes, added_bytes, warning, generation, .. } = backup;
            backups.push(Backup {
                id,
                at_ms,
                files,
                bytes,
                added_bytes,
                generation,
                warning: Backup::bounded_warning(&warning),
            });
        }
        backups.sort_by_key(|backup| backup.at_ms);
        Ok(BackupList { has_damaged: backups.len() < count, kept: backups })
    }

    /// The archive of a log in a repository.
    pub(crate) async fn archive(&self, repository: &str) -> Result<ArchiveIndex, ListingError> {
        Ok(ArchiveIndex::new(&self.files(repository, RepositoryFileKind::Log).await?))
    }

    async fn files(
        &self,
        repository: &str,
        kind: RepositoryFileKind,
    ) -> Result<Vec<(String, u64)>, ListingError> {
        Ok(match &self.place {
            RepositoryLocation::Folder(root) => {
                let folder = Folder::new(&root.join(repository));
                blocking(move || folder.list(kind)).await?
            }
            RepositoryLocation::Bucket(place) => {
                place.bucket.list(&place.http, &place.prefix(repository), kind).await?
            }
        })
    }

    async fn small_files(
        &self,
        repository: &str,
        kind: RepositoryFileKind,
    ) -> Result<Vec<FileName>, ListingError> {
        let files = self.files(repository, kind).await?;
        let small = files.iter().filter(|(_, bytes)| *bytes <= RepositoryMetadata::FILE_BYTES_MAX);
        Ok(small.filter_map(|(id, _)| FileName::new(kind, id)).take(FILES_MAX).collect())
    }

    /// Reads no more than a small file has, even if it was replaced since it was listed.
    async fn read(&self, repository: &str, file: &FileName) -> Result<Bytes, ListingError> {
        let limit = RepositoryMetadata::FILE_BYTES_MAX;
        match &self.place {
            RepositoryLocation::Folder(root) => {
                let (folder, file, mut content) =
                    (Folder::new(&root.join(repository)), file.clone(), Vec::new());
                let read =
                    move || folder.open(&file, None)?.take(limit).read_to_end(&mut content).map(|_| content);
                Ok(blocking(read).await?.into())
            }
            RepositoryLocation::Bucket(place) => {
                let content = place.get(repository, file, None).await?;
                Ok(Bytes::copy_from_slice(&content[..content.len().min(limit as usize)]))
            }
        }
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}
