//! Prepares a folder of an unpacked bundle for a volume that takes its place.
//!
//! Other services may write in the volume meanwhile, so nothing in it is opened through a link.

use crate::remove::remove_tree;
use crate::unpack::{FOLDER, make_folder};
use rustix::fs::{Mode, OFlags, RenameFlags, fsync, openat, renameat_with, symlinkat};
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The folder of a volume in which its first files wait until all are on the disk.
const STAGING: &str = ".atoll-fill";

/// Finds the place of a [database file](crate::is_database_file) below `root`, in which no program has run yet.
pub fn database_place(root: &Path, path: &str) -> io::Result<PathBuf> {
    crate::path::check(path).map_err(io::Error::other)?;
    path.rsplit_once('/').map(|(folder, _)| mount_point(root, folder)).transpose()?;
    let place = root.join(path);
    match fs::symlink_metadata(&place) {
        Ok(facts) if !facts.is_file() => {
            Err(io::Error::other("its ending is that of a database, and it is no file"))
        }
        _ => Ok(place),
    }
}

/// Replaces a [`database_place`] with a link into a volume, where SQLite then keeps its journal too. With `fills`, an
/// empty volume first gets the deployed file. Returns whether it has.
pub fn link_database(place: &Path, volume: &Path, fills: bool) -> io::Result<bool> {
    let (target, staging) = (volume.join(place.file_name().unwrap_or_default()), volume.join(STAGING));
    let is_filled = fills && place.exists() && is_empty(volume)?;
    if is_filled {
        let _absent = fs::remove_file(&staging);
        let mut copy = File::create_new(&staging)?;
        io::copy(&mut File::open(place)?, &mut copy).and_then(|_| copy.sync_all())?;
        fs::rename(staging, &target).and_then(|()| File::open(volume)?.sync_all())?;
    }
    let _absent = fs::remove_file(place);
    std::os::unix::fs::symlink(target, place).map(|()| is_filled)
}

fn is_empty(volume: &Path) -> io::Result<bool> {
    let names = fs::read_dir(volume)?.take(2).map(|entry| Ok(entry?.file_name()));
    Ok(names.collect::<io::Result<Vec<_>>>()?.iter().all(|name| name == STAGING))
}

/// Makes sure that `path` is a folder below `root`, in which no program has run yet.
pub fn mount_point(root: &Path, path: &str) -> io::Result<PathBuf> {
    crate::path::check(path).map_err(io::Error::other)?;
    let mut place = root.to_owned();
    for name in path.split('/') {
        place.push(name);
        match fs::symlink_metadata(&place) {
            Ok(facts) if facts.is_dir() => {}
            Ok(_) => {
                return Err(io::Error::other(format!("`{}` of the app is no folder", name.escape_debug())));
            }
            Err(_) => fs::create_dir(&place)?,
        }
    }
    Ok(place)
}

/// Gives an empty volume the files of its [`mount_point`]. Returns whether it has got any.
pub fn fill_volume(place: &Path, volume: &Path) -> io::Result<bool> {
    let is_filled = is_empty(volume)? && fs::read_dir(place)?.next().is_some();
    if is_filled {
        fill(place, volume)?;
    }
    Ok(is_filled)
}

fn fill(source: &Path, volume: &Path) -> io::Result<()> {
    remove_tree(&volume.join(STAGING))?;
    let top = rustix::fs::open(volume, FOLDER, Mode::empty())?;
    let staging = make_folder(top.as_fd(), STAGING)?;
    copy(source, staging.as_fd())?;
    for entry in fs::read_dir(source)? {
        let name = entry?.file_name();
        renameat_with(&staging, &name, &top, &name, RenameFlags::NOREPLACE)?;
    }
    remove_tree(&volume.join(STAGING))?;
    Ok(fsync(&top)?)
}

fn copy(source: &Path, into: BorrowedFd<'_>) -> io::Result<()> {
    for entry in fs::read_dir(source)? {
        let entry = entry?;
        let (name, facts) = (entry.file_name(), entry.metadata()?);
        if facts.is_dir() {
            copy(&entry.path(), make_folder(into, &name.to_string_lossy())?.as_fd())?;
        } else if facts.is_symlink() {
            symlinkat(fs::read_link(entry.path())?, into, &name)?;
        } else {
            let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let mut file = File::from(openat(into, &name, flags, Mode::from_raw_mode(facts.mode() & 0o755))?);
            io::copy(&mut File::open(entry.path())?, &mut file)?;
            file.sync_all()?;
        }
    }
    Ok(fsync(into)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn only_an_empty_volume_gets_the_deployed_files() {
        let top = tempfile::tempdir().unwrap();
        let volume = top.path().join("volume");
        fs::create_dir_all(volume.join(STAGING).join("interrupted")).unwrap();
        let start = |name: &str| {
            let root = top.path().join(name);
            fs::create_dir_all(root.join("var/storage/logs")).unwrap();
            fs::write(root.join("var/storage/logs/first"), name).unwrap();
            let is_filled = fill_volume(&mount_point(&root, "var/storage").unwrap(), &volume).unwrap();
            (is_filled, fs::read_to_string(volume.join("logs/first")).unwrap())
        };
        assert_eq!(start("one"), (true, "one".to_owned()));
        assert_eq!(start("two"), (false, "one".to_owned()));
        assert_eq!(fs::read_dir(&volume).unwrap().count(), 1);
    }

    #[test]
    fn the_path_leads_through_no_link() {
        let top = tempfile::tempdir().unwrap();
        let [root, volume, outside] = ["root", "volume", "outside"].map(|name| top.path().join(name));
        for folder in [&root, &volume, &outside.join("media")] {
            fs::create_dir_all(folder).unwrap();
        }
        symlink(&outside, root.join("link")).unwrap();
        fs::write(root.join("app.db"), "").unwrap();
        for path in ["link/media", "link", "app.db", "../outside/media"] {
            assert!(mount_point(&root, path).is_err(), "{path}");
        }
        assert!(!fill_volume(&mount_point(&root, "new/media").unwrap(), &volume).unwrap());
    }
}
