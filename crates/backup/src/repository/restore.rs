//! Writes a backup into a folder, by the rules of a move: holes stay, set-id bits go, and all of it reaches the disk.

use super::contents::{ContentWriter, remove};
use super::reader::BackupReader;
use super::{BackupError, Repository};
use crate::storage::failed;
use rustic_core::repofile::Node;
use rustic_core::{LocalDestination, RestoreOptions};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Component, Path, PathBuf};

/// Set-user-ID and set-group-ID, in the file modes of Go, which restic stores.
const SET_ID_BITS: u32 = 0b11 << 22;

impl Repository {
    /// Writes the files of a backup into `folder`, which nobody else uses, and removes all others from it.
    ///
    /// # Errors
    /// There is no such backup, the storage can't be read, or the folder can't be written.
    pub fn restore(&self, id: &str, folder: &Path) -> Result<(), BackupError> {
        let reader = BackupReader::open(self, id)?;
        // `syncfs` reports the write errors since its file was opened.
        let root = std::fs::create_dir_all(folder)
            .and_then(|()| File::open(folder))
            .map_err(BackupError::of_write(folder))?;
        check_room(&reader, folder)?;
        write_contents(&reader, folder)?;
        write_metadata(&reader, folder)?;
        rustix::fs::syncfs(root).map_err(Into::into).map_err(BackupError::of_write(folder))
    }

    /// Writes the folders and regular files of a backup one by one, for their owner alone, and syncs nothing. Returns
    /// those that it has left out, because they can't be read.
    ///
    /// # Errors
    /// The list of files can't be read, or the folder can't be written.
    pub fn salvage(&self, id: &str, folder: &Path) -> Result<Vec<PathBuf>, BackupError> {
        let reader = BackupReader::open(self, id)?;
        let mut damaged = Vec::new();
        for entry in reader.entries()? {
            let (name, node) = entry?;
            let path = folder.join(&name);
            let disk_error = BackupError::of_write(&path);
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
                let result = reader.chunks(&node).and_then(|chunks| {
                    chunks
                        .iter()
                        .try_for_each(|chunk| file.write_all(&reader.read(chunk)?).map_err(disk_error))
                });
                match result {
                    Err(BackupError::Damaged | BackupError::Storage(_)) => {
                        remove(&path)?;
                        damaged.push(name);
                    }
                    result => result?,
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
        let reader = BackupReader::open(self, id)?;
        let read = |path: &String| {
            let chunks = reader.chunks(&reader.node(path)?)?;
            Ok(chunks.iter().map(|chunk| reader.read(chunk)).collect::<Result<Vec<_>, _>>()?.concat())
        };
        paths.iter().map(read).collect()
    }
}

/// The files that have several names, by device and inode.
#[derive(Default)]
struct HardLinks(BTreeSet<(u64, u64)>);

impl HardLinks {
    /// Whether this is the first name of a regular file. By the same rule, the library links the other names to it.
    fn is_first(&mut self, node: &Node) -> bool {
        let (device, inode) = (node.meta.device_id, node.meta.inode);
        node.is_file() && (node.meta.links < 2 || device == 0 || inode == 0 || self.0.insert((device, inode)))
    }
}

fn check_room(reader: &BackupReader, folder: &Path) -> Result<(), BackupError> {
    let (mut needed_bytes, mut links) = (0, HardLinks::default());
    for entry in reader.entries()? {
        let (name, node) = entry?;
        if links.is_first(&node) && !folder.join(name).exists() {
            let chunks = reader.chunks(&node)?.into_iter().filter(|chunk| !chunk.is_hole());
            needed_bytes += chunks.map(|chunk| chunk.length).sum::<u64>();
        }
    }
    let free_bytes =
        rustix::fs::statvfs(folder).map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize));
    if needed_bytes > free_bytes { Err(BackupError::Full(needed_bytes, free_bytes)) } else { Ok(()) }
}

fn write_contents(reader: &BackupReader, folder: &Path) -> Result<(), BackupError> {
    let (mut writer, mut links) = (ContentWriter::new(reader), HardLinks::default());
    for entry in reader.entries()? {
        let (name, node) = entry?;
        if !name.components().all(|part| matches!(part, Component::Normal(_))) {
            return Err(BackupError::Damaged);
        }
        let path = folder.join(name);
        if links.is_first(&node) {
            writer.add(&path, reader.chunks(&node)?)?;
        } else if !node.is_dir() {
            remove(&path)?;
        } else if !path.symlink_metadata().is_ok_and(|metadata| metadata.is_dir()) {
            remove(&path)?;
            std::fs::create_dir(&path).map_err(BackupError::of_write(&path))?;
        }
    }
    writer.flush()
}

/// Has the library create links, and set owners, modes, times and extended attributes.
fn write_metadata(reader: &BackupReader, folder: &Path) -> Result<(), BackupError> {
    let name =
        folder.to_str().ok_or_else(|| BackupError::Failed("the folder's name is no text".to_owned()))?;
    let destination = LocalDestination::new(name, true, false)?;
    let options = RestoreOptions::default().delete(true).numeric_id(true);
    // The library leaves the content of a file alone if its size and time are those of its node.
    let as_on_disk = |(name, mut node): (PathBuf, Node)| {
        if let Ok(metadata) = folder.join(&name).symlink_metadata() {
            node.meta.size = metadata.len();
            node.meta.mtime = metadata.modified().ok().and_then(|time| time.try_into().ok());
        }
        (name, node)
    };
    let error = |error: BackupError| failed(error.to_string());
    let entries = reader.entries()?.map(|entry| entry.map(as_on_disk).map_err(error));
    let plan = reader.restic.prepare_restore(&options, entries, &destination, false)?;
    let entries = reader.entries()?.map(|entry| entry.map(without_set_id).map_err(error));
    Ok(reader.restic.restore(plan, &options, entries, &destination)?)
}

fn without_set_id((path, mut node): (PathBuf, Node)) -> (PathBuf, Node) {
    if !node.is_dir() {
        node.meta.mode = node.meta.mode.map(|mode| mode & !SET_ID_BITS);
    }
    (path, node)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::{FileName, Folder, ReadBack, RepositoryFileKind, Retention};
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
        let id = repository.back_up(&data, &[], Retention::last(1), ReadBack::Sample).unwrap().remove(0).id;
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
        assert!(metadata.blocks() * 512 <= 1 << 20, "{} blocks", metadata.blocks());
        assert_eq!(metadata.mode() & 0o7777, 0o755);
    }

    #[test]
    fn links_and_times_come_back_also_after_an_interruption() {
        let (folder, repository, _) = backup_of(|file| file.write_all_at(b"row", 0).unwrap());
        let path = |name| folder.path().join(name);
        fs::hard_link(path("data/file"), path("data/link")).unwrap();
        fs::write(path("data/same"), "row").unwrap();
        fs::write(path("data/empty"), "").unwrap();
        let id = repository
            .back_up(&path("data"), &[], Retention::last(1), ReadBack::Sample)
            .unwrap()
            .remove(0)
            .id;
        for _ in 0..2 {
            repository.restore(&id, &path("copy")).unwrap();
            let contents =
                ["copy/link", "copy/same", "copy/empty"].map(|name| fs::read_to_string(path(name)).unwrap());
            assert_eq!(contents, ["row", "row", ""]);
            let [copy, original] = ["copy/file", "data/file"].map(|name| fs::metadata(path(name)).unwrap());
            assert_eq!((copy.nlink(), copy.modified().unwrap()), (2, original.modified().unwrap()));
            fs::write(path("copy/same"), [0; 3]).unwrap();
        }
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
                repository
                    .clone()
                    .export(&id, crate::DamagePolicy::Fail, &mut Vec::new())
                    .unwrap_err()
                    .to_string()
                    .contains("file: ")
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
        repository.back_up(&folder.path().join("data"), &[], Retention::last(2), ReadBack::Sample).unwrap();
        repository.verify(&id).expect("the next backup stores the missing part again");
    }
}
