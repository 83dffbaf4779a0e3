//! The folder for the dump of one backup. Everything in it is a copy, so the host can remove what a failed command has left.

use crate::folder_usage::has_data;
use crate::streams::ExecTarget;
use crate::volumes::{DUMP_FOLDER, RESTORED_DUMP_FOLDER};
use atoll_bundle::remove_tree;
use atoll_model::{BackupSpec, Volume};
use atoll_process::files::blocking;
use rustix::fs::{Mode, OFlags};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown, lchown};
use std::path::{Path, PathBuf};
use std::{fs, io};

const VARIABLE: &str = BackupSpec::DUMP_VARIABLE;

/// Renames the dump in volumes that were just restored. That of an earlier restore moves into it: it may have
/// never been loaded, and then is the one with the data. Blocks.
pub(super) fn keep_restored(set: &Path) -> io::Result<()> {
    for entry in fs::read_dir(set)? {
        let volume = entry?.path();
        if !volume.is_symlink() && !volume.join(DUMP_FOLDER).is_symlink() && volume.join(DUMP_FOLDER).is_dir()
        {
            make_private(&volume.join(DUMP_FOLDER))?;
            if volume.join(RESTORED_DUMP_FOLDER).symlink_metadata().is_ok() {
                // The dump's own files may have any name.
                let names = (1..).map(|number| volume.join(DUMP_FOLDER).join(format!("earlier-{number}")));
                let free = names.take(1_000).find(|path| path.symlink_metadata().is_err());
                fs::rename(volume.join(RESTORED_DUMP_FOLDER), free.ok_or(io::ErrorKind::AlreadyExists)?)?;
            }
            fs::rename(volume.join(DUMP_FOLDER), volume.join(RESTORED_DUMP_FOLDER))?;
            fs::File::open(volume)?.sync_all()?;
        }
    }
    Ok(())
}

/// Leaves a dump to the user who has written it. A web server with another user may serve its volume.
fn make_private(dump: &Path) -> io::Result<()> {
    let Some(first) = fs::read_dir(dump)?.next() else { return Ok(()) };
    let writer = first?.metadata()?;
    let _is_not_root = lchown(dump, Some(writer.uid()), Some(writer.gid())).is_err();
    fs::set_permissions(dump, fs::Permissions::from_mode(0o700))
}

/// Removes the restored dumps of a set's volumes. Returns whether there was one. Blocks.
pub(crate) fn remove_restored(set: &Path) -> io::Result<bool> {
    let mut found = false;
    for entry in fs::read_dir(set)? {
        let entry = entry?;
        let dump = entry.path().join(RESTORED_DUMP_FOLDER);
        if entry.file_type()?.is_dir() && dump.symlink_metadata().is_ok_and(|facts| facts.is_dir()) {
            remove_tree(&dump)?;
            found = true;
        }
    }
    Ok(found)
}

/// It is removed when this is dropped.
#[derive(Debug)]
pub(crate) struct DumpFolder(PathBuf);

impl DumpFolder {
    /// Makes an empty one and sets its variable, if the command names that. Blocks.
    pub(super) fn create(instance: &mut ExecTarget, words: &[String]) -> Result<Option<Self>, String> {
        let first =
            instance.volume_limits.first().filter(|_| words.iter().any(|word| word.contains(VARIABLE)));
        let Some((name, volume)) = first.and_then(|first| first.name.clone().zip(Some(&first.folder))) else {
            return Ok(None);
        };
        let environment = &mut instance.surroundings.environment;
        let parent = environment.get(&Volume::named(name).variable()).ok_or("its volume has no path")?;
        environment.insert(VARIABLE.to_owned(), format!("{parent}/{DUMP_FOLDER}"));
        let folder = Self(volume.join(DUMP_FOLDER));
        folder.reset(volume).map_err(|cause| format!("${VARIABLE} can't be created: {cause}"))?;
        Ok(Some(folder))
    }

    /// A backup without its dump must not count. Blocks.
    pub(super) fn check_written(&self) -> Result<(), String> {
        (!self.0.is_symlink() && self.0.is_dir() && has_data(&self.0, &[]))
            .then_some(())
            .ok_or_else(|| format!("it has written no data to ${VARIABLE}"))
    }

    /// `exclude` has paths below `set`.
    pub(crate) fn check_included(&self, set: &Path, exclude: &[String]) -> Result<(), String> {
        let overlaps =
            |path: &&String| self.0.starts_with(set.join(path)) || set.join(path).starts_with(&self.0);
        exclude.iter().find(overlaps).map_or(Ok(()), |path| {
            Err(format!("`exclude` would leave out the dump: remove `{path}` from it"))
        })
    }

    fn reset(&self, volume: &Path) -> io::Result<()> {
        remove_tree(&self.0)?;
        fs::create_dir(&self.0)?;
        // The program could have put a link in its place.
        let folder =
            rustix::fs::open(&self.0, OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?;
        // A container's command may run as any of its users.
        rustix::fs::fchmod(&folder, Mode::from_raw_mode(0o777))?;
        let owner = volume.metadata()?;
        let _is_not_root = fchown(&folder, Some(owner.uid()), Some(owner.gid())).is_err();
        Ok(())
    }
}

impl Drop for DumpFolder {
    fn drop(&mut self) {
        if let Err(cause) = blocking(|| remove_tree(&self.0)) {
            tracing::warn!(folder = %self.0.display(), %cause, "a dump stays until the next backup");
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn no_part_of_a_dump_can_be_excluded() {
        let set = tempfile::tempdir().unwrap();
        let dump = DumpFolder(set.path().join("data").join(DUMP_FOLDER));
        let is_refused = |path: &str| dump.check_included(set.path(), &[path.to_owned()]).is_err();
        assert_eq!(
            ["data", "data/atoll-dump", "data/atoll-dump/a", "data/atoll"].map(is_refused),
            [true, true, true, false]
        );
    }

    #[test]
    fn a_restore_keeps_the_dump_of_the_one_before() {
        let set = tempfile::tempdir().unwrap();
        let data = set.path().join("data");
        for content in ["first", "second"] {
            fs::create_dir_all(data.join(DUMP_FOLDER))
                .and_then(|()| fs::write(data.join(DUMP_FOLDER).join("rows"), content))
                .unwrap();
            keep_restored(set.path()).unwrap();
        }
        let read = |path| fs::read_to_string(data.join(RESTORED_DUMP_FOLDER).join(path)).unwrap();
        assert_eq!(["earlier-1/rows", "rows"].map(read), ["first", "second"]);
        assert_eq!(data.join(RESTORED_DUMP_FOLDER).metadata().unwrap().mode() & 0o777, 0o700);
        assert_eq!([(); 2].map(|()| remove_restored(set.path()).unwrap()), [true, false]);
    }

    #[test]
    fn empty_files_and_folders_are_no_dump() {
        let volume = tempfile::tempdir().unwrap();
        let dump = DumpFolder(volume.path().join(DUMP_FOLDER));
        fs::create_dir_all(dump.0.join("tables")).unwrap();
        for content in ["", "row"] {
            fs::write(dump.0.join("tables/a"), content).unwrap();
            assert_eq!(dump.check_written().is_err(), content.is_empty());
        }
    }
}
