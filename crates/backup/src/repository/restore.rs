//! Writes a backup into a folder, by the rules of a move: holes stay, set-id bits go, and all of it reaches the disk.

use super::{BackupError, Repository};
use crate::source::FirstReadError;
use rustic_core::repofile::Node;
use rustic_core::{Credentials, LocalDestination, LsOptions, RestoreOptions};
use std::any::Any;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

/// The chunker cuts a run of zeros into chunks of its minimum size, which all have this SHA-256.
const ZERO_CHUNK_ID: &str = "07854d2fef297a06ba81685e660c332de36d5d18d546927d30daad6d7fda1541";
const ZERO_CHUNK_BYTES: u64 = 512 << 10;
/// Set-user-ID and set-group-ID, in the file modes of Go, which restic stores.
const SET_ID_BITS: u32 = 0b11 << 22;

impl Repository {
    /// Writes the files of a backup into `folder`, which must be empty or absent.
    ///
    /// # Errors
    /// There is no such backup, the storage can't be read, or the folder can't be written.
    pub fn restore(&self, id: &str, folder: &Path) -> Result<(), BackupError> {
        self.check_exists(id)?;
        let disk_error = |cause| BackupError::Failed(format!("cannot write {}: {cause}", folder.display()));
        // `syncfs` reports the write errors since its file was opened.
        let root = std::fs::create_dir_all(folder).and_then(|()| File::open(folder)).map_err(disk_error)?;
        let read_error = FirstReadError::default();
        catch_unwind(AssertUnwindSafe(|| self.write_files(id, folder, read_error.clone())))
            .map_err(|panic| read_error.first().map_or_else(|| cause_of(&*panic), BackupError::Storage))??;
        rustix::fs::syncfs(root).map_err(|cause| disk_error(cause.into()))
    }

    /// Writes the folders and regular files of a backup one by one, for their owner alone, and syncs nothing. Returns
    /// those that it has left out, because they can't be read.
    ///
    /// # Errors
    /// The list of files can't be read, or the folder can't be written.
    pub fn salvage(&self, id: &str, folder: &Path) -> Result<Vec<PathBuf>, BackupError> {
        let repository =
            self.connect(FirstReadError::default())?.open(&Credentials::password(&self.password))?;
        let snapshot = repository.get_snapshot_from_str(id, |_| true)?;
        let repository = repository.to_indexed()?;
        let mut damaged = Vec::new();
        for entry in
            repository.ls(&repository.node_from_snapshot_and_path(&snapshot, "")?, &LsOptions::default())?
        {
            let (name, node) = entry?;
            let path = folder.join(&name);
            let disk_error = |cause| BackupError::Failed(format!("cannot write {}: {cause}", path.display()));
            if node.is_dir() {
                atoll_process::files::private_dir(&path).map_err(disk_error)?;
            } else if node.is_file() {
                let mode = node.meta.mode.unwrap_or(0) & 0o700 | 0o600;
                let mut file = File::options()
                    .write(true)
                    .create_new(true)
                    .mode(mode)
                    .open(&path)
                    .map_err(disk_error)?;
                if repository.dump(&node, &mut file).is_err() {
                    // A full disk is no damage.
                    file.write_all(&[0; 8_192])
                        .and_then(|()| std::fs::remove_file(&path))
                        .map_err(disk_error)?;
                    damaged.push(name);
                }
            }
        }
        Ok(damaged)
    }

    /// Reads some files of a backup into memory.
    ///
    /// # Errors
    /// There is no such backup or file, or the storage can't be read.
    pub fn read_files(&self, id: &str, paths: &[String]) -> Result<Vec<Vec<u8>>, BackupError> {
        let repository =
            self.connect(FirstReadError::default())?.open(&Credentials::password(&self.password))?;
        let snapshot = repository.get_snapshot_from_str(id, |_| true)?;
        let repository = repository.to_indexed()?;
        let read = |path: &String| {
            let mut content = Vec::new();
            repository.dump(&repository.node_from_snapshot_and_path(&snapshot, path)?, &mut content)?;
            Ok(content)
        };
        paths.iter().map(read).collect()
    }

    fn write_files(&self, id: &str, folder: &Path, read_error: FirstReadError) -> Result<(), BackupError> {
        let repository = self.connect(read_error)?.open(&Credentials::password(&self.password))?;
        let snapshot = repository.get_snapshot_from_str(id, |_| true)?;
        let repository = repository.to_indexed()?;
        let root = repository.node_from_snapshot_and_path(&snapshot, "")?;
        let folder =
            folder.to_str().ok_or_else(|| BackupError::Failed("the folder's name is no text".to_owned()))?;
        let destination = LocalDestination::new(folder, true, false)?;
        let mut options = RestoreOptions::default().delete(true).numeric_id(true);
        // The library does not export this option's type.
        options.sparse = serde_json::from_value("ByContent".into()).ok();
        let (all, mut hole_bytes) = (LsOptions::default(), 0);
        let entries = repository.ls(&root, &all)?.inspect(|entry| {
            hole_bytes += entry.as_ref().map_or(0, |(_, node)| zero_bytes(node));
        });
        let plan = repository.prepare_restore(&options, entries, &destination, false)?;
        let needed_bytes = plan.restore_size.saturating_sub(hole_bytes);
        let free_bytes =
            rustix::fs::statvfs(folder).map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize));
        if needed_bytes > free_bytes {
            return Err(BackupError::Full(needed_bytes, free_bytes));
        }
        let entries = repository.ls(&root, &all)?.map(|entry| entry.map(without_set_id));
        Ok(repository.restore(plan, &options, entries, &destination)?)
    }
}

fn zero_bytes(node: &Node) -> u64 {
    let chunks = node.content.iter().flatten();
    chunks.filter(|id| id.to_hex().as_str() == ZERO_CHUNK_ID).count() as u64 * ZERO_CHUNK_BYTES
}

fn without_set_id((path, mut node): (PathBuf, Node)) -> (PathBuf, Node) {
    if !node.is_dir() {
        node.meta.mode = node.meta.mode.map(|mode| mode & !SET_ID_BITS);
    }
    (path, node)
}

/// The library unwraps the results of decrypting and writing, so only the panic's text has the error.
fn cause_of(panic: &(dyn Any + Send)) -> BackupError {
    match panic.downcast_ref::<String>() {
        Some(text) if text.contains("StorageFull") => BackupError::DiskFull,
        Some(text) if text.contains("Cryptography") => BackupError::Damaged,
        _ => BackupError::Failed("a file can't be written: the host's log says why".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::{FileName, Folder, RepositoryFileKind};
    use std::fs;
    use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
    use std::sync::Arc;

    /// Backs up one file, into `store` of a new folder. Returns the backup's id too.
    fn backup_of(fill: impl FnOnce(&File)) -> (tempfile::TempDir, Repository, String) {
        let folder = tempfile::tempdir().unwrap();
        let (data, store) = (folder.path().join("data"), folder.path().join("store"));
        fs::create_dir(&data).unwrap();
        fill(&File::create(data.join("file")).unwrap());
        let repository = Repository { storage: Arc::new(Folder::new(&store)), password: "a".to_owned() };
        let id = repository.back_up(&data, &[], 1).unwrap().remove(0).id;
        (folder, repository, id)
    }

    #[test]
    fn holes_stay_and_set_id_bits_go() {
        let (folder, repository, id) = backup_of(|file| {
            file.write_all_at(b"row", 4 << 20).unwrap();
            file.set_len(8 << 20).unwrap();
            file.set_permissions(fs::Permissions::from_mode(0o6755)).unwrap();
        });
        let path = |name| folder.path().join(name);
        repository.restore(&id, &path("copy")).unwrap();
        assert!(fs::read(path("copy/file")).unwrap() == fs::read(path("data/file")).unwrap());
        let metadata = fs::metadata(path("copy/file")).unwrap();
        assert!(metadata.blocks() * 512 <= 2 * ZERO_CHUNK_BYTES, "{} blocks", metadata.blocks());
        assert_eq!(metadata.mode() & 0o7777, 0o755);

        let restic = repository.connect(FirstReadError::default()).unwrap();
        let restic = restic.open(&Credentials::password("a")).unwrap().to_indexed().unwrap();
        let node = restic.node_from_snapshot_path(&format!("{id}:file"), |_| true).unwrap();
        assert_eq!(zero_bytes(&node), (8 << 20) - ZERO_CHUNK_BYTES);
    }

    #[test]
    fn a_damaged_truncated_or_missing_pack_is_named() {
        let rows = Vec::from_iter((0..20_000_u32).flat_map(u32::to_le_bytes));
        let (folder, repository, id) = backup_of(|file| file.write_all_at(&rows, 0).unwrap());
        let packs = repository.storage.list(RepositoryFileKind::Data).unwrap();
        let (pack, _) = packs.iter().max_by_key(|(_, size)| size).unwrap();
        let path =
            folder.path().join("store").join(FileName::new(RepositoryFileKind::Data, pack).unwrap().path());
        repository.verify(&id).unwrap();
        let error = |name| {
            let finding = repository.verify(&id).unwrap_err().to_string();
            assert!(finding.contains(&pack[..8]), "{finding}");
            assert!(
                repository.clone().export(&id, &mut Vec::new()).unwrap_err().to_string().contains("file: ")
            );
            repository.restore(&id, &folder.path().join(name)).unwrap_err().to_string()
        };
        let file = File::options().write(true).open(&path).unwrap();
        file.write_all_at(b"bit rot", 100).unwrap();
        assert_eq!(error("a"), BackupError::Damaged.to_string());
        file.set_len(100).unwrap();
        assert!(error("b").ends_with(&format!("{pack}: it is truncated")));
        fs::remove_file(path).unwrap();
        assert!(error("c").contains(&format!("{pack}: No such file")));
        let rest = tempfile::tempdir().unwrap();
        assert_eq!(repository.salvage(&id, rest.path()).unwrap(), [PathBuf::from("file")]);
        assert!(!rest.path().join("file").exists());
        repository.back_up(&folder.path().join("data"), &[], 2).unwrap();
        repository.verify(&id).expect("the next backup stores the missing part again");
    }
}
