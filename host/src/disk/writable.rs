//! Walks the files that a program has written outside its volumes. All functions block.
//!
//! The files are a tenant's, and the host is root, so no link is ever followed.

use rustix::fs::{
    AtFlags, Dir, FileType, Mode, OFlags, Stat, StatxFlags, StatxTimestamp, openat, readlinkat, statat,
    statx, unlinkat,
};
use rustix::io::Errno;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

const DEPTH_MAX: usize = 64;
const ENTRIES_MAX: usize = 1_000_000;
const OPEN: OFlags = OFlags::RDONLY.union(OFlags::NOFOLLOW).union(OFlags::NONBLOCK).union(OFlags::CLOEXEC);
/// The room that an entry takes in an archive or on a disk, besides its content.
const ENTRY_BYTES: u64 = 4 << 10;

/// A folder of the host to which a program writes.
#[derive(Debug, Clone)]
pub(crate) struct WritableFolder {
    pub source: PathBuf,
    /// Where the program sees it: absolute in a container, and otherwise empty.
    pub target: PathBuf,
}

/// A file, a folder or a link.
pub(crate) struct Entry<'a> {
    /// As the program sees it.
    pub path: &'a Path,
    pub stat: Stat,
    parent: BorrowedFd<'a>,
    name: &'a OsStr,
}

impl Entry<'_> {
    pub(crate) const fn file_type(&self) -> FileType {
        FileType::from_raw_mode(self.stat.st_mode)
    }

    pub(crate) const fn allocated_bytes(&self) -> u64 {
        self.stat.st_blocks.unsigned_abs().saturating_mul(512)
    }

    pub(crate) fn open(&self) -> io::Result<File> {
        Ok(openat(self.parent, self.name, OPEN, Mode::empty())?.into())
    }

    pub(crate) fn link_target(&self) -> io::Result<PathBuf> {
        Ok(OsString::from_vec(readlinkat(self.parent, self.name, Vec::new())?.into_bytes()).into())
    }
}

/// The size of the files at a path.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    pub bytes: u64,
    /// The last change or creation of a regular file, ms since 1970.
    pub modified_ms: u64,
    pub has_folder: bool,
}

pub(crate) fn measure(folders: &[WritableFolder], path: &Path) -> io::Result<Usage> {
    let mut usage = Usage::default();
    walk(folders, path, &mut |entry| {
        usage.bytes = usage.bytes.saturating_add(ENTRY_BYTES);
        usage.has_folder |= entry.file_type() == FileType::Directory;
        if entry.file_type() == FileType::RegularFile {
            usage.bytes = usage.bytes.saturating_add(entry.stat.st_size.unsigned_abs());
            let times = StatxFlags::MTIME | StatxFlags::BTIME;
            let facts = statx(entry.parent, entry.name, AtFlags::SYMLINK_NOFOLLOW, times)?;
            let modified_ms = unix_ms(facts.stx_mtime).max(unix_ms(facts.stx_btime));
            usage.modified_ms = usage.modified_ms.max(modified_ms);
        }
        Ok(())
    })?;
    Ok(usage)
}

/// Removes the regular files that are chosen. What it can't reach stays.
pub(crate) fn remove_files(folders: &[WritableFolder], is_chosen: impl Fn(&Path) -> bool) {
    let mut remove = |entry: &Entry<'_>| {
        if entry.file_type() == FileType::RegularFile && is_chosen(entry.path) {
            let _stays = unlinkat(entry.parent, entry.name, AtFlags::empty()).is_err();
        }
        Ok(())
    };
    for folder in folders.chunks(1) {
        let _is_partial = walk(folder, &folder[0].target, &mut remove).is_err();
    }
}

fn unix_ms(time: StatxTimestamp) -> u64 {
    u64::try_from(time.tv_sec)
        .unwrap_or(0)
        .saturating_mul(1_000)
        .saturating_add((time.tv_nsec / 1_000_000).into())
}

/// Visits a path and all below it, folders before their content. A path that does not exist has no entries.
pub(crate) fn walk(
    folders: &[WritableFolder],
    path: &Path,
    visit: &mut dyn FnMut(&Entry<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let mut walker = Walker { visit, entries: 0 };
    for WritableFolder { source, target } in folders {
        let (path, below) = match path.strip_prefix(target) {
            Ok(below) => (path, below),
            Err(_) if target.starts_with(path) => (target.as_path(), Path::new("")),
            Err(_) => continue,
        };
        let parent = match open_parent(source, below) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => continue,
            parent => parent?,
        };
        walker.descend(parent.as_fd(), below.file_name().unwrap_or_else(|| ".".as_ref()), path, 0)?;
    }
    Ok(())
}

fn open_parent(root: &Path, path: &Path) -> Result<OwnedFd, Errno> {
    let flags = OPEN | OFlags::DIRECTORY;
    let root = rustix::fs::open(root, flags, Mode::empty())?;
    path.parent().into_iter().flatten().try_fold(root, |above, name| {
        if name == ".." || name == "/" {
            Err(Errno::NOENT)
        } else {
            openat(above, name, flags, Mode::empty())
        }
    })
}

struct Walker<'a> {
    visit: &'a mut dyn FnMut(&Entry<'_>) -> io::Result<()>,
    entries: usize,
}

impl Walker<'_> {
    fn descend(&mut self, parent: BorrowedFd<'_>, name: &OsStr, path: &Path, depth: usize) -> io::Result<()> {
        self.entries += 1;
        if depth > DEPTH_MAX || self.entries > ENTRIES_MAX {
            return Err(io::Error::other(format!(
                "it has over {ENTRIES_MAX} files, or {DEPTH_MAX} levels of folders"
            )));
        }
        let stat = match statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => return Ok(()),
            stat => stat?,
        };
        let entry = Entry { path, stat, parent, name };
        (self.visit)(&entry)?;
        if entry.file_type() != FileType::Directory {
            return Ok(());
        }
        let folder = entry.open()?;
        for child in Dir::read_from(&folder)? {
            let child = child?;
            let name = OsStr::from_bytes(child.file_name().to_bytes());
            if name != "." && name != ".." {
                self.descend(folder.as_fd(), name, &path.join(name), depth + 1)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn only_the_chosen_files_are_removed_and_no_link_is_followed() {
        for target in ["", "/"] {
            let (root, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
            std::fs::create_dir(root.path().join("data")).unwrap();
            std::os::unix::fs::symlink(outside.path(), root.path().join("link")).unwrap();
            let files =
                [("debug.log", "large"), ("small", ""), ("data/a.db", "large"), ("link/other", "large")];
            files.iter().for_each(|(name, text)| std::fs::write(root.path().join(name), text).unwrap());
            let folders = [WritableFolder { source: root.path().to_owned(), target: target.into() }];
            remove_files(&folders, |path| {
                !path.starts_with(format!("{target}data")) && !path.ends_with("small")
            });
            assert_eq!(files.map(|(name, _)| root.path().join(name).exists()), [false, true, true, true]);
        }
    }
}
