//! Opens files below a folder, and never through a link.

use crate::disk::spare_bytes;
use rustix::fs::{Mode, OFlags, ResolveFlags, open, openat, openat2};
use rustix::io::Errno;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::{fs, io};

pub(super) struct Root {
    pub path: PathBuf,
    /// Where copies are made: beside a folder with a disk image of its own, if that disk has more room.
    pub scratch: PathBuf,
    folder: OwnedFd,
}

impl Root {
    pub(super) fn new(path: &Path) -> io::Result<Self> {
        let folder = open(path, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        let device = |path: &Path| rustix::fs::stat(path).ok().map(|stat| stat.st_dev);
        let is_roomier = |parent: &&Path| {
            device(parent) != device(path) && spare_bytes(parent).ok() > spare_bytes(path).ok()
        };
        let scratch = path.parent().filter(is_roomier).unwrap_or(path).to_owned();
        Ok(Self { path: path.to_owned(), scratch, folder })
    }

    /// Creates a file without a name, so that a crash leaves nothing behind.
    pub(super) fn temporary_file(&self) -> io::Result<fs::File> {
        Ok(open(&self.scratch, OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR)?
            .into())
    }

    pub(super) fn open(&self, path: &Path) -> io::Result<fs::File> {
        let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::NOFOLLOW;
        let below = path.strip_prefix(&self.path).map_err(io::Error::other)?;
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        let file = match openat2(&self.folder, below, flags, Mode::empty(), resolve) {
            // Linux before 5.6, and some containers.
            Err(Errno::NOSYS | Errno::PERM) => self.open_by_parts(below, flags)?,
            opened => opened?,
        };
        let file = fs::File::from(file);
        match file.metadata()?.is_file() {
            true => Ok(file),
            false => Err(io::Error::other("it is no file any more")),
        }
    }

    fn open_by_parts(&self, below: &Path, flags: OFlags) -> io::Result<OwnedFd> {
        let mut at = self.folder.try_clone()?;
        let folders = below.parent().into_iter().flat_map(Path::components);
        let folder = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC | OFlags::NOFOLLOW;
        for part in folders {
            at = openat(&at, part.as_os_str(), folder, Mode::empty())?;
        }
        let name = below.file_name().ok_or_else(|| io::Error::other("it has no name"))?;
        Ok(openat(&at, name, flags, Mode::empty())?)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn no_link_leads_out() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().join("data");
        fs::create_dir_all(root.join("a")).unwrap();
        fs::write(folder.path().join("other"), "x").unwrap();
        fs::write(root.join("a/own"), "x").unwrap();
        std::os::unix::fs::symlink(folder.path(), root.join("up")).unwrap();
        std::os::unix::fs::symlink("../other", root.join("link")).unwrap();
        let source = Root::new(&root).unwrap();
        for (name, is_own) in [("a/own", true), ("link", false), ("up/other", false), ("a", false)] {
            assert_eq!(source.open(&root.join(name)).is_ok(), is_own, "{name}");
            let by_parts = source.open_by_parts(Path::new(name), OFlags::RDONLY | OFlags::NOFOLLOW);
            assert_eq!(by_parts.is_ok(), is_own || name == "a", "{name}");
        }
    }
}
