//! The repository of a folder's backups. Its modules make, check and restore them.

mod archive;
mod contents;
mod export;
mod metadata;
mod open;
mod read_ahead;
mod reader;
mod repair;
mod restore;
mod retention;
mod staging;
mod verify;
mod workers;

pub use export::DamagePolicy;
pub use metadata::RepositoryMetadata;
pub use retention::Retention;
pub use verify::ReadBack;

use crate::storage::{RepositoryFileKind, Storage};
use rustic_core::RusticError;
use rustic_core::repofile::SnapshotFile;
use rustix::io::Errno;
use std::path::Path;
use std::sync::Arc;

/// The tag of a backup that has found its repository damaged.
const REPAIR_TAG: &str = "repair";
/// The prefix of the tag with a backup's generation.
const GENERATION_TAG: &str = "generation=";

/// The files of one folder over time. All calls block for as long as the work takes.
#[derive(Debug, Clone)]
pub struct Repository {
    pub storage: Arc<dyn Storage>,
    pub password: String,
}

/// A backup that can be restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredBackup {
    /// SHA-256 in hex.
    pub id: String,
    /// When it began, ms since 1970.
    pub at_ms: u64,
    /// Number of files.
    pub files: u64,
    /// The size of its files.
    pub bytes: u64,
    /// What it has added to the repository.
    pub added_bytes: u64,
    /// Whether it has found the repository damaged. Earlier backups may be incomplete then.
    pub follows_repair: bool,
    /// Why its files may be inconsistent; empty if nothing was noticed.
    pub warning: String,
    /// See [`crate::Annotations::generation`]; 0 if it has none.
    pub generation: u64,
}

/// Why a backup was not made or restored.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// It would lack files.
    #[error("a file can't be read: {0}")]
    Unreadable(String),
    /// There is no such backup.
    #[error("there is no backup {0} any more")]
    Gone(String),
    /// It does not fit onto the disk.
    #[error("the backup has {0} bytes, and the host's disk has room for {1}")]
    Full(u64, u64),
    #[error("the host's disk has become full")]
    DiskFull,
    /// An object of the repository is missing, or the storage fails.
    #[error("a part of the backup can't be read: {0}")]
    Storage(String),
    /// An object of the repository does not match its authentication code.
    #[error(
        "a part of the backup is damaged: try another one; `atoll backups download ID --salvage` gets the rest of a volume's files"
    )]
    Damaged,
    /// No key file is intact, and the repository's key does not follow from the password.
    #[error(
        "`keys` of these backups is missing or damaged in the storage: the operator can put it back. If not, and the \
         volumes still have their data, remove the backups and make a new one"
    )]
    MissingKey,
    #[error(
        "these backups were made with another key: the operator puts the earlier `backups.key` back into control's data \
         folder, and restarts control"
    )]
    WrongKey,
    #[error("{0}")]
    Failed(String),
}

impl BackupError {
    /// The error of control's disk reaches a host only as text.
    fn is_storage_full(&self) -> bool {
        let text = self.to_string();
        [Errno::NOSPC, Errno::DQUOT].iter().any(|errno| text.contains(&errno.to_string()))
    }

    pub(crate) fn of_write(path: &Path) -> impl Fn(std::io::Error) -> Self + Copy {
        move |cause| match cause.kind() {
            std::io::ErrorKind::StorageFull => Self::DiskFull,
            _ => Self::Failed(format!("cannot write {}: {cause}", path.display())),
        }
    }
}

impl From<Box<RusticError>> for BackupError {
    fn from(error: Box<RusticError>) -> Self {
        // The whole text of an error is a page with advice for users of a command line.
        let text = error.display_log();
        let text = text.strip_prefix("Error: ").unwrap_or(&text);
        let kind = text.split_once(" (kind: ").and_then(|(what, rest)| Some((what, rest.split_once(')')?.1)));
        Self::Failed(kind.map_or_else(|| text.to_owned(), |(what, cause)| format!("{what}{cause}")))
    }
}

impl Repository {
    fn check_exists(&self, id: &str) -> Result<(), BackupError> {
        let snapshots = self.storage.list(RepositoryFileKind::Snapshots).map_err(BackupError::Storage)?;
        if snapshots.iter().any(|(listed, _)| listed == id) {
            Ok(())
        } else {
            Err(BackupError::Gone(id.to_owned()))
        }
    }
}

fn kept(snapshot: &SnapshotFile) -> StoredBackup {
    let summary = snapshot.summary.clone().unwrap_or_default();
    StoredBackup {
        id: snapshot.id.to_hex().as_str().to_owned(),
        at_ms: u64::try_from(snapshot.time.timestamp().as_millisecond()).unwrap_or(0),
        files: summary.total_files_processed,
        bytes: summary.total_bytes_processed,
        added_bytes: summary.data_added_packed,
        follows_repair: snapshot.tags.contains(REPAIR_TAG),
        warning: snapshot.description.clone().unwrap_or_default(),
        generation: snapshot
            .tags
            .iter()
            .find_map(|tag| tag.strip_prefix(GENERATION_TAG)?.parse().ok())
            .unwrap_or(0),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::folder::Folder;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn the_repositories_of_two_storages_can_be_merged() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let repository =
            |name| Repository { storage: Arc::new(Folder::new(&path(name))), password: "a".to_owned() };
        let back_up = |name, rows| {
            fs::create_dir_all(path("data")).and_then(|()| fs::write(path("data/rows"), rows)).unwrap();
            repository(name).back_up(&path("data"), &[], Retention::last(3), ReadBack::All).unwrap()
        };
        // Its creation was interrupted before the key.
        repository("old").open_or_create().unwrap();
        fs::remove_dir_all(path("old/keys")).unwrap();
        back_up("old", "1");
        back_up("new", "12");
        assert!(
            std::process::Command::new("cp")
                .arg("-rfT")
                .args([path("old"), path("new")])
                .status()
                .unwrap()
                .success()
        );
        let restored = back_up("new", "123").into_iter().map(|backup| {
            repository("new").restore(&backup.id, &path("back")).unwrap();
            fs::read_to_string(path("back/rows")).unwrap()
        });
        assert_eq!(Vec::from_iter(restored), ["1", "12", "123"]);
    }

    #[test]
    fn what_was_backed_up_comes_back() {
        let folder = tempfile::tempdir().unwrap();
        let (data, store) = (folder.path().join("data"), folder.path().join("store"));
        let repository = Repository { storage: Arc::new(Folder::new(&store)), password: "a".to_owned() };
        fs::create_dir_all(data.join("rows/empty")).unwrap();
        let large: Vec<u8> = (0..3_000_000_u32).flat_map(u32::to_le_bytes).collect();
        fs::write(data.join("large"), &large).unwrap();
        fs::write(data.join(".hidden"), "hidden").unwrap();
        fs::write(data.join("rows/one"), "1").unwrap();
        fs::set_permissions(data.join("rows/one"), fs::Permissions::from_mode(0o640)).unwrap();
        std::os::unix::fs::symlink("rows/one", data.join("link")).unwrap();

        let first = repository.back_up(&data, &[], Retention::last(2), ReadBack::Sample).unwrap();
        assert_eq!((first.len(), first[0].files), (1, 4));
        fs::write(data.join("rows/one"), "12").unwrap();
        let second = repository
            .back_up_annotated(
                &data,
                &crate::Annotations { generation: Some(7), ..crate::Annotations::default() },
                &[],
                Retention::last(2),
                ReadBack::Sample,
                None,
            )
            .unwrap();
        assert_eq!(Vec::from_iter(second.iter().map(|backup| backup.generation)), [0, 7]);
        assert!(second[1].added_bytes < 10_000, "what did not change is not sent again: {second:?}");

        let back = folder.path().join("back");
        repository.restore(&first[0].id, &back).unwrap();
        assert_eq!(fs::read(back.join("large")).unwrap(), large);
        assert_eq!(fs::read_to_string(back.join("link")).unwrap(), "1");
        assert_eq!(fs::read_to_string(back.join(".hidden")).unwrap(), "hidden");
        assert_eq!(fs::metadata(back.join("rows/one")).unwrap().permissions().mode() & 0o777, 0o640);
        assert!(back.join("rows/empty").is_dir());

        let (mut archive, unpacked) = (Vec::new(), folder.path().join("unpacked"));
        repository.clone().export(&second[1].id, DamagePolicy::Fail, &mut archive).unwrap();
        tar::Archive::new(&archive[..]).unpack(&unpacked).unwrap();
        assert!(fs::read(unpacked.join("large")).unwrap() == large && unpacked.join("rows/empty").is_dir());
        assert_eq!(fs::read_to_string(unpacked.join("link")).unwrap(), "12");

        let third = repository.back_up(&data, &[], Retention::last(2), ReadBack::Sample).unwrap();
        assert_eq!(third.len(), 2);
        assert_eq!(third[0], second[1]);
        assert!(matches!(repository.restore(&first[0].id, &back), Err(BackupError::Gone(_))));
        repository.restore(&third[1].id, &back).unwrap();
        assert_eq!(fs::read_to_string(back.join("rows/one")).unwrap(), "12");

        fs::write(data.join("rows-copy"), "12").unwrap();
        let partial =
            repository.back_up(&data, &["rows".to_owned()], Retention::last(2), ReadBack::Sample).unwrap();
        repository.restore(&partial[1].id, &back).unwrap();
        assert_eq!((back.join("rows").exists(), back.join("rows-copy").exists()), (false, true));

        let stranger = Repository { password: "b".to_owned(), ..repository };
        assert!(matches!(stranger.verify(&partial[1].id), Err(BackupError::WrongKey)));
        assert!(stranger.back_up(&data, &[], Retention::last(2), ReadBack::Sample).is_err());
    }
}
