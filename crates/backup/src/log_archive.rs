//! The archive of a log, with which a backup is brought forward to a later time (decision 126). All calls block.
//!
//! A program puts finished files into an [`ArchiveFolder`]. They go to the repository's folder `log` in encrypted
//! batches, whose names make an [`ArchiveIndex`].

mod folder;
mod index;

pub use folder::ArchiveFolder;
pub use index::{ArchiveEntry, ArchiveIndex, LATEST};

use crate::{BackupError, Repository, RepositoryFileKind, StoredBackup};
use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use aws_lc_rs::hmac;
use bytes::Bytes;
use folder::Placement;
use index::EntryKind;
use std::io;
use std::path::Path;

/// The most batches of one pass, after which other volumes get their turn.
const BATCHES_MAX: usize = 16;

impl Repository {
    /// Moves the folder's files to the storage. Returns the bytes that this has added there.
    ///
    /// # Errors
    /// The storage fails, or a file can't be read. The files that are not stored stay.
    pub fn archive_log(&self, folder: &ArchiveFolder, now_ms: u64) -> Result<u64, BackupError> {
        let mut added_bytes = 0;
        for _ in 0..BATCHES_MAX {
            let Some(from_ms) = folder.position() else { break };
            let Some(batch) = folder.next_batch().map_err(unreadable)? else { break };
            let to_ms = batch.modified_ms.min(now_ms).max(from_ms.saturating_add(1));
            added_bytes += self.put(ArchiveEntry::new(EntryKind::Batch, from_ms, to_ms), batch.tar)?;
            // After a crash between these steps, the next batch overlaps this one, which does no harm.
            folder.remove(&batch.names).and_then(|()| folder.set_position(to_ms)).map_err(unreadable)?;
        }
        Ok(added_bytes)
    }

    /// Notes that a backup needs the batches after `from_ms`.
    ///
    /// # Errors
    /// The storage fails.
    pub fn link_log(
        &self,
        folder: &ArchiveFolder,
        from_ms: u64,
        backup: &StoredBackup,
    ) -> Result<(), BackupError> {
        let placement = folder.placement().map_err(unreadable)?;
        self.put(ArchiveEntry::new(EntryKind::Link, from_ms, backup.at_ms), placement.encode()).map(drop)
    }

    /// Removes what none of these backups needs.
    ///
    /// # Errors
    /// The storage fails.
    pub fn prune_log(&self, kept: &[StoredBackup]) -> Result<(), BackupError> {
        let index = self.log_index()?;
        let unused = index.unused(&Vec::from_iter(kept.iter().map(|backup| backup.at_ms)));
        unused.iter().try_for_each(|entry| self.storage.remove(&entry.file())).map_err(BackupError::Storage)
    }

    /// Reads the whole archive back.
    ///
    /// # Errors
    /// A batch is damaged or missing, or the storage fails.
    pub fn verify_log(&self) -> Result<(), BackupError> {
        let index = self.log_index()?;
        if index.has_gap() {
            return Err(BackupError::Failed(
                "the archive of its log has a gap after the newest backup: make a new one".to_owned(),
            ));
        }
        index.entries().try_for_each(|entry| self.get(entry).map(drop))
    }

    /// Adds to the restored files in `root` those that lead from the backup of `backup_ms` to `until_ms`. With
    /// [`LATEST`], a backup without an archive stays as it is.
    ///
    /// # Errors
    /// The archive does not reach that time, a batch is damaged, or the disk is full.
    pub fn restore_log(&self, root: &Path, backup_ms: u64, until_ms: u64) -> Result<(), BackupError> {
        let index = self.log_index()?;
        let (link, batches) = match index.selection(backup_ms, until_ms) {
            Some(selection) => selection,
            None if until_ms == LATEST => return Ok(()),
            None => {
                return Err(BackupError::Failed(
                    "the archive of its log does not reach that time".to_owned(),
                ));
            }
        };
        let placement = Placement::decode(&self.get(link)?).ok_or(BackupError::Damaged)?;
        let unwritable = BackupError::of_write(root);
        let folder = ArchiveFolder::create_restored(root, &placement).map_err(unwritable)?;
        for batch in batches {
            folder.unpack(&self.get(batch)?).map_err(unwritable)?;
        }
        folder.finish_restored(Some(until_ms).filter(|ms| *ms != LATEST)).map_err(unwritable)
    }

    fn log_index(&self) -> Result<ArchiveIndex, BackupError> {
        self.storage
            .list(RepositoryFileKind::Log)
            .map(|files| ArchiveIndex::new(&files))
            .map_err(BackupError::Storage)
    }

    /// The name is authenticated too, because it says where a batch belongs.
    fn put(&self, entry: ArchiveEntry, mut content: Vec<u8>) -> Result<u64, BackupError> {
        let (file, failed) = (entry.file(), |_| BackupError::Failed("a batch can't be encrypted".to_owned()));
        let nonce =
            self.log_key()?.seal_in_place_append_tag(Aad::from(file.id()), &mut content).map_err(failed)?;
        content.extend_from_slice(nonce.as_ref());
        let bytes = content.len() as u64;
        self.storage.write(&file, Bytes::from(content)).map(|()| bytes).map_err(BackupError::Failed)
    }

    fn get(&self, entry: &ArchiveEntry) -> Result<Vec<u8>, BackupError> {
        let file = entry.file();
        let mut content = Vec::from(self.storage.read(&file, None).map_err(BackupError::Storage)?);
        let damaged =
            |_| BackupError::Failed(format!("{} in the archive of its log is damaged", file.path()));
        let nonce = content.split_off(content.len().saturating_sub(NONCE_LEN));
        let nonce = Nonce::try_assume_unique_for_key(&nonce).map_err(damaged)?;
        let length =
            self.log_key()?.open_in_place(nonce, Aad::from(file.id()), &mut content).map_err(damaged)?.len();
        content.truncate(length);
        Ok(content)
    }

    fn log_key(&self) -> Result<RandomizedNonceKey, BackupError> {
        let key = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, self.password.as_bytes()), b"log");
        RandomizedNonceKey::new(&AES_256_GCM, key.as_ref()).map_err(|_| BackupError::WrongKey)
    }
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn unreadable(cause: io::Error) -> BackupError {
    BackupError::Failed(format!("the folder `backup.archive`: {cause}"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::{Folder, ReadBack, Retention};
    use std::fs;
    use std::sync::Arc;

    #[test]
    fn archived_files_come_back_beside_their_backup_unless_they_are_damaged() {
        let top = tempfile::tempdir().unwrap();
        let path = |name: &str| top.path().join(name);
        let repository =
            Repository { storage: Arc::new(Folder::new(&path("store"))), password: "a".to_owned() };
        fs::create_dir_all(path("set/data/log"))
            .and_then(|()| fs::write(path("set/data/rows"), "1"))
            .unwrap();
        let folder = ArchiveFolder::open(&path("set"), "data/log").unwrap().unwrap();
        fs::write(path("set/data/log/one"), "secret 1").unwrap();
        assert_eq!(repository.archive_log(&folder, u64::MAX).unwrap(), 0, "no backup has begun it");
        folder.set_position(1).unwrap();
        let exclude = ["data/log".to_owned()];
        let kept = repository.back_up(&path("set"), &exclude, Retention::last(1), ReadBack::Sample).unwrap();
        repository.link_log(&folder, 1, &kept[0]).unwrap();
        assert!(repository.archive_log(&folder, u64::MAX).unwrap() > 0);
        fs::write(path("host-file"), "not the tenant's").unwrap();
        std::os::unix::fs::symlink(path("host-file"), path("set/data/log/link")).unwrap();
        fs::write(path("set/data/log/two"), "2")
            .and_then(|()| fs::write(path("set/data/log/.new"), "3"))
            .unwrap();
        repository.archive_log(&folder, u64::MAX).unwrap();
        assert!(!path("set/data/log/two").exists() && path("set/data/log/.new").exists());

        let restore = |until_ms| {
            let _absent = fs::remove_dir_all(path("back"));
            repository.restore(&kept[0].id, &path("back")).unwrap();
            repository.restore_log(&path("back"), kept[0].at_ms, until_ms)
        };
        repository.prune_log(&kept).and_then(|()| restore(LATEST)).unwrap();
        let names =
            fs::read_dir(path("back/data/log.restored")).unwrap().map(|entry| entry.unwrap().file_name());
        assert_eq!(Vec::from_iter(std::collections::BTreeSet::from_iter(names)), [".until", "one", "two"]);
        assert_eq!(fs::read(path("back/data/log.restored/one")).unwrap(), b"secret 1");
        assert!(restore(LATEST - 1).unwrap_err().to_string().contains("does not reach"));

        let batch = repository.log_index().unwrap().selection(kept[0].at_ms, LATEST).unwrap().1[0].file();
        let mut content = fs::read(path("store").join(batch.path())).unwrap();
        assert!(!content.windows(6).any(|part| part == b"secret"));
        content[0] ^= 1;
        fs::write(path("store").join(batch.path()), content).unwrap();
        assert!(restore(LATEST).is_err() && repository.verify_log().is_err());
    }

    #[test]
    fn a_link_is_no_archive_folder() {
        let top = tempfile::tempdir().unwrap();
        fs::create_dir(top.path().join("data")).unwrap();
        assert!(ArchiveFolder::open(top.path(), "data/log").unwrap().is_none());
        std::os::unix::fs::symlink("/tmp", top.path().join("data/log")).unwrap();
        assert!(ArchiveFolder::open(top.path(), "data/log").is_err());
    }
}
