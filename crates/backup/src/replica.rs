//! One node's copies of all repositories, and the way in which a copy becomes equal to another.
//!
//! Beside restic's files, a repository has `version`, with its number and then the paths of its files. `NAME.removed`
//! has the number of its removal, and `NAME.replaced` the unrelated repositories that had the same name.

use crate::RepositoryFileKind::{Config, Data, Index, Keys, Log, Snapshots};
use crate::{FileName, Folder, Storage};
use atoll_bundle::Digest;
use atoll_process::files::{private_dir, write_atomic};
use atoll_wire::node::RepositoryVersion;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;
use std::{fs, io};

const VERSION_FILE: &str = "version";
const REMOVED: &str = "removed";
const REPLACED: &str = "replaced";
const UNKNOWN_KIND: &str = "a repository has no such folder";
const ID_FILE: &str = ".folder-id";
/// The parts of a repository's name.
const NAME_PARTS: usize = 4;

/// The folder with all repositories. All calls block.
#[derive(Debug, Clone)]
pub struct Replica(pub PathBuf);

impl Replica {
    /// Marks the folder, so that another node finds out whether it sees the same one.
    pub fn set_id(&self, id: &str) -> io::Result<()> {
        if self.has_id(id) { Ok(()) } else { write(&self.0.join(ID_FILE), id) }
    }

    /// Whether [`Self::set_id`] has marked this folder.
    #[must_use]
    pub fn has_id(&self, id: &str) -> bool {
        fs::read_to_string(self.0.join(ID_FILE)).is_ok_and(|text| text == id)
    }

    /// The versions of all repositories that have backups, or were removed.
    pub fn versions(&self) -> io::Result<Vec<RepositoryVersion>> {
        let mut names = BTreeSet::from([PathBuf::new()]);
        for _ in 0..NAME_PARTS {
            for parent in std::mem::take(&mut names).iter().filter(|parent| self.0.join(parent).is_dir()) {
                let entries = Folder::repositories(&self.0.join(parent))?;
                let stems = entries.iter().filter_map(|entry| entry.split('.').next());
                names.extend(stems.filter(|stem| is_name_part(stem)).map(|stem| parent.join(stem)));
            }
        }
        let versions = names.iter().map(|name| self.version(&name.to_string_lossy()));
        versions.filter(|version| !matches!(version, Ok(RepositoryVersion { number: 0, .. }))).collect()
    }

    /// The number is 0 unless the repository has backups, or was removed. It is one less if files are missing, so that
    /// a whole copy of the same version repairs it.
    pub fn version(&self, repository: &str) -> io::Result<RepositoryVersion> {
        let (path, repository) = (self.path(repository)?, repository.to_owned());
        let snapshots = Folder::new(&path).list(Snapshots)?;
        // COMPAT(3a0bc0ae): its repositories have no version.
        let newest_ms = || {
            let time = |id| fs::metadata(path.join("snapshots").join(id)).ok()?.modified().ok();
            let newest = snapshots.iter().filter_map(|(id, _)| time(id)).max()?;
            u64::try_from(newest.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()
        };
        let number = read_number(&path.join(VERSION_FILE))?.or_else(newest_ms).unwrap_or(0);
        let removal = read_number(&path.with_extension(REMOVED))?.unwrap_or(0);
        Ok(match config_id(&path)?.filter(|_| !snapshots.is_empty() && number > removal) {
            Some(config_id) => RepositoryVersion { repository, number, config_id },
            None => RepositoryVersion { repository, number: removal, config_id: String::new() },
        })
    }

    /// Gives a repository a new version after a backup, with at least this number.
    pub fn advance(&self, repository: &str, number_min: u64) -> io::Result<RepositoryVersion> {
        let number = number_min.max(self.version(repository)?.number.saturating_add(1));
        write(&self.path(repository)?.join(VERSION_FILE), &self.manifest(repository, number)?)?;
        self.version(repository)
    }

    /// Prepares a repository for the files of another version.
    pub fn begin(&self, next: &RepositoryVersion) -> io::Result<Folder> {
        let path = self.path(&next.repository)?;
        // Its backups have another key, so they can't be merged.
        if let Some(own_id) = config_id(&path)?.filter(|own_id| *own_id != next.config_id) {
            let aside = path.with_extension(REPLACED);
            private_dir(&aside)?;
            Folder::new(&aside.join(&own_id)).remove_all()?;
            fs::rename(&path, aside.join(own_id))?;
            tracing::warn!(folder = %aside.display(), "another control node has a newer repository; this one is set aside");
        }
        // An interrupted copy must not seem new by the times of its files.
        write(&path.join(VERSION_FILE), &self.version(&next.repository)?.number.to_string())?;
        Ok(Folder::new(&path))
    }

    /// Notes that a repository has the files of this version, or removes it if the version is that of a removal.
    pub fn commit(&self, version: &RepositoryVersion) -> io::Result<()> {
        let (path, number) = (self.path(&version.repository)?, version.number.to_string());
        if !version.config_id.is_empty() {
            return write(&path.join(VERSION_FILE), &self.manifest(&version.repository, version.number)?);
        }
        // In this order, it works on a full disk.
        Folder::new(&path).remove_all()?;
        Folder::new(&path.with_extension(REPLACED)).remove_all()?;
        write(&path.with_extension(REMOVED), &number)
    }

    /// Moves the files that don't match their names to `NAME.replaced`, so that they count as missing.
    pub fn quarantine(&self, repository: &str) -> io::Result<()> {
        let path = self.path(repository)?;
        for file in self.files(repository)? {
            let (from, aside) = (path.join(file.path()), path.with_extension(REPLACED));
            if !fs::read(&from).is_ok_and(|content| Digest::of(&content).to_string() == file.id()) {
                tracing::warn!(file = %from.display(), "a file of a backup is damaged, and is set aside");
                private_dir(&aside).and_then(|()| fs::rename(from, aside.join(file.id())))?;
            }
        }
        Ok(())
    }

    /// The files that are named by their hash.
    fn files(&self, repository: &str) -> io::Result<Vec<FileName>> {
        let (folder, mut files) = (self.folder(repository)?, Vec::new());
        for kind in [Snapshots, Index, Data, Keys] {
            files.extend(folder.list(kind)?.iter().filter_map(|(id, _)| FileName::new(kind, id)));
        }
        Ok(files)
    }

    fn manifest(&self, repository: &str, number: u64) -> io::Result<String> {
        Ok(self.files(repository)?.iter().fold(number.to_string(), |text, file| text + "\n" + &file.path()))
    }

    /// The bytes that copies may take.
    pub fn room(&self) -> io::Result<u64> {
        crate::disk::spare_bytes(&self.0)
    }

    /// The repository of this name.
    pub fn folder(&self, repository: &str) -> io::Result<Folder> {
        self.path(repository).map(|path| Folder::new(&path))
    }

    fn path(&self, repository: &str) -> io::Result<PathBuf> {
        let is_valid = repository.split('/').count() == NAME_PARTS && repository.split('/').all(is_name_part);
        is_valid.then(|| self.0.join(repository)).ok_or_else(|| io::ErrorKind::InvalidFilename.into())
    }
}

/// Makes `to` equal to `from`, if the new files fit into `room` bytes. Each backup in `to` is whole at every moment.
///
/// # Errors
/// A storage fails, or a file does not match its name. The next call continues.
pub fn mirror(from: &dyn Storage, to: &dyn Storage, room: u64) -> Result<(), String> {
    let (mut additions, mut removals, mut bytes) = (Vec::new(), Vec::new(), 0_u64);
    // Each kind refers only to later ones, so a backup that runs meanwhile adds nothing that is incomplete.
    for kind in [Log, Snapshots, Index, Data, Keys, Config] {
        let (source, target) = match (from.list(kind), to.list(kind)) {
            // COMPAT(3a0bc0ae): such a leader refuses that kind.
            (Err(cause), _) | (_, Err(cause)) if kind == Log && cause.contains(UNKNOWN_KIND) => continue,
            (source, target) => (BTreeSet::from_iter(source?), BTreeSet::from_iter(target?)),
        };
        if source.is_empty() && kind != Log {
            return Err(format!("the original has no {}", kind.as_str()));
        }
        for (id, size) in source.difference(&target) {
            additions.extend(FileName::new(kind, id));
            bytes = bytes.saturating_add(*size);
        }
        let ids = BTreeSet::from_iter(source.iter().map(|(id, _)| id));
        removals.extend(
            target.iter().filter(|(id, _)| !ids.contains(id)).filter_map(|(id, _)| FileName::new(kind, id)),
        );
    }
    if bytes > room {
        return Err(format!(
            "the copy needs {} MiB, and the disk can spare {} MiB",
            bytes.div_ceil(1 << 20),
            room >> 20
        ));
    }
    for file in additions.iter().rev() {
        let content = from.read(file, None)?;
        if !matches!(file.kind(), Config | Log) && Digest::of(&content).to_string() != file.id() {
            return Err(format!("{} is damaged", file.path()));
        }
        to.write(file, content)?;
    }
    removals.iter().try_for_each(|file| to.remove(file))
}

fn is_name_part(part: &str) -> bool {
    !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn read_number(path: &Path) -> io::Result<Option<u64>> {
    let Some(text) = read(path)? else { return Ok(None) };
    let text = String::from_utf8_lossy(&text);
    let mut lines = text.lines();
    let number: u64 = lines.next().and_then(|line| line.parse().ok()).unwrap_or(0);
    Ok(Some(number.saturating_sub(lines.any(|file| !path.with_file_name(file).exists()).into())))
}

fn config_id(repository: &Path) -> io::Result<Option<String>> {
    Ok(read(&repository.join(FileName::CONFIG.path()))?.map(|config| Digest::of(&config).to_string()))
}

fn write(path: &Path, text: &str) -> io::Result<()> {
    path.parent().filter(|folder| !folder.is_dir()).map_or(Ok(()), private_dir)?;
    write_atomic(path, text.as_bytes(), 0o600)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::Repository;
    use std::sync::Arc;

    const NAME: &str = "acme/shop/db/o-1";

    #[test]
    fn a_copy_follows_backups_and_removals_but_not_damage() {
        let root = tempfile::tempdir().unwrap();
        let [leader, follower] = ["leader", "follower"].map(|name| Replica(root.path().join(name)));
        let open = |replica: &Replica| Repository {
            storage: Arc::new(replica.folder(NAME).unwrap()),
            password: "a".to_owned(),
        };
        let back_up = |replica: &Replica, text| {
            write(&root.path().join("data/file"), text).unwrap();
            let id = open(replica)
                .back_up(&root.path().join("data"), &[], crate::Retention::last(1), crate::ReadBack::Sample)
                .unwrap()
                .remove(0)
                .id;
            (id, replica.advance(NAME, 1).unwrap())
        };
        let copy = |version, room| {
            mirror(&leader.folder(NAME).unwrap(), &follower.begin(version).unwrap(), room)
                .map(|()| follower.commit(version).unwrap())
        };
        let (_, unrelated) = back_up(&follower, "other");
        let (_, first) = back_up(&leader, "1");
        assert!(copy(&first, 0).unwrap_err().contains("can spare"));
        assert_eq!(follower.versions().unwrap(), []);
        let aside = follower.0.join(NAME).with_extension(REPLACED).join(unrelated.config_id);
        assert!(aside.join("snapshots").is_dir());
        copy(&first, u64::MAX).unwrap();

        let (kept, second) = back_up(&leader, "22");
        copy(&second, u64::MAX).unwrap();
        assert_eq!(follower.folder(NAME).unwrap().list(Snapshots).unwrap().len(), 1);
        let (damaged, third) = back_up(&leader, "333");
        fs::write(leader.0.join(NAME).join("snapshots").join(damaged), "bit rot").unwrap();
        assert!(copy(&third, u64::MAX).unwrap_err().contains("is damaged"));
        assert_eq!(follower.version(NAME).unwrap(), second);
        assert_eq!(open(&follower).read_files(&kept, &["file".to_owned()]).unwrap(), [b"22"]);

        leader.quarantine(NAME).unwrap();
        assert!(leader.version(NAME).unwrap().number < third.number);

        let removal = RepositoryVersion { config_id: String::new(), ..third };
        follower.commit(&removal).unwrap();
        assert_eq!((follower.versions().unwrap(), aside.exists()), (vec![removal], false));
        assert!(follower.version("../../../etc").is_err());
    }
}
