//! Unpacks a bundle from a list and a store into a folder.
//!
//! The folder above may be controlled by whatever ran there before. So nothing is opened by a path of more than one
//! name: each folder is created here and held open, files are created anew and never through a link, and links come
//! last.

use crate::digest::{Digest, Hasher};
use crate::list::{Entry, List};
use crate::remove::remove_tree;
use crate::store::{Store, StoreError, is_full};
use rustix::fs::{Mode, OFlags, fchmod, mkdirat, openat, renameat, symlinkat};
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

const PIECE: usize = 128 * 1024;
pub(crate) const FOLDER: OFlags =
    OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// Why a bundle was not unpacked. Nothing of it is left.
#[derive(Debug, thiserror::Error)]
pub enum UnpackError {
    /// The store lacks a content, or had it damaged and has removed it. The content must be fetched again.
    #[error("the content of `{0}` is not in the store")]
    Content(String),
    /// The disk has no room for the files.
    #[error("the disk has no room for the {0} bytes of the files")]
    Full(u64),
    /// The disk failed, or another process writes in the folder.
    #[error("`{path}` cannot be made: {source}")]
    Io {
        /// Path that can't be created.
        path: String,
        /// Error of the operation.
        #[source]
        source: io::Error,
    },
}

/// Creates the folder `name` in `above` and fills it. What was there before is removed. The folder appears complete or
/// not at all. Each content is checked while it is copied.
pub fn unpack(list: &List, store: &Store, above: &Path, name: &str) -> Result<(), UnpackError> {
    // A copy in place of an earlier one, as after a reboot, takes no further room.
    if !above.join(name).exists()
        && let Err(StoreError::Full) = store.check_room_for_copy(list.size())
    {
        return Err(UnpackError::Full(list.size()));
    }
    let fresh = format!("{name}.new");
    let made = (|| {
        let at = |source| failed(name, source);
        for old in [&fresh, name] {
            remove_tree(&above.join(old)).map_err(at)?;
        }
        let parent: OwnedFd =
            openat(rustix::fs::CWD, above, FOLDER, Mode::empty()).map_err(|e| at(e.into()))?;
        mkdirat(&parent, fresh.as_str(), Mode::RWXU).map_err(|e| at(e.into()))?;
        let root = openat(&parent, fresh.as_str(), FOLDER, Mode::empty()).map_err(|e| at(e.into()))?;
        fill(list, store, root.as_fd())?;
        renameat(&parent, fresh.as_str(), &parent, name).map_err(|e| at(e.into()))
    })();
    if made.is_err() {
        // The first error is the one that counts. The next attempt starts by removing this folder.
        let _left = remove_tree(&above.join(&fresh)).is_err();
    }
    match made {
        Err(UnpackError::Io { source, .. }) if is_full(&source) => Err(UnpackError::Full(list.size())),
        made => made,
    }
}

fn failed(path: &str, source: io::Error) -> UnpackError {
    UnpackError::Io { path: path.to_owned(), source }
}

fn fill(list: &List, store: &Store, root: BorrowedFd<'_>) -> Result<(), UnpackError> {
    let mut folders = Folders::new(root);
    for entry in list.entries() {
        let at = |source| failed(entry.path(), source);
        let name = folders.enter(entry.path()).map_err(at)?;
        match entry {
            Entry::File { executable, size, sha256, .. } => {
                let mode = if *executable { 0o755 } else { 0o644 };
                let made = copy(store, sha256, *size, folders.current(), name, mode).map_err(at)?;
                if !made {
                    return Err(UnpackError::Content(entry.path().to_owned()));
                }
            }
            Entry::Folder { .. } => drop(make_folder(folders.current(), name).map_err(at)?),
            Entry::Link { .. } => {}
        }
    }
    for entry in list.entries() {
        let Entry::Link { path, target } = entry else { continue };
        let made = open_above(root, path).and_then(|(folder, name)| {
            let folder = folder.as_ref().map_or(root, AsFd::as_fd);
            Ok(symlinkat(target.as_str(), folder, name)?)
        });
        made.map_err(|source| failed(path, source))?;
    }
    Ok(())
}

/// Open folders above the current entry, created on demand. The entries are sorted, so the content of a folder comes in
/// one run, and no folder is entered twice.
struct Folders<'r> {
    root: BorrowedFd<'r>,
    open: Vec<(String, OwnedFd)>,
}

impl<'r> Folders<'r> {
    fn new(root: BorrowedFd<'r>) -> Self {
        Self { root, open: Vec::new() }
    }

    fn current(&self) -> BorrowedFd<'_> {
        self.open.last().map_or(self.root, |(_, folder)| folder.as_fd())
    }

    /// Enters the folder of `path`, and returns the last name.
    fn enter<'p>(&mut self, path: &'p str) -> io::Result<&'p str> {
        let mut names: Vec<&str> = path.split('/').collect();
        let last = names.pop().unwrap_or_default();
        let same = self.open.iter().zip(&names).take_while(|((open, _), name)| open == *name).count();
        self.open.truncate(same);
        for name in &names[same..] {
            let folder = make_folder(self.current(), name)?;
            self.open.push(((*name).to_owned(), folder));
        }
        Ok(last)
    }
}

pub(crate) fn make_folder(above: BorrowedFd<'_>, name: &str) -> io::Result<OwnedFd> {
    mkdirat(above, name, Mode::RWXU)?;
    let folder = openat(above, name, FOLDER, Mode::empty())?;
    // The mode must not depend on the node's umask: `COPY` keeps it, and an image's user must get in.
    fchmod(&folder, Mode::from_raw_mode(0o755))?;
    Ok(folder)
}

/// Opens a regular file below a folder in which others can write. No link is followed.
pub fn open_below(root: &Path, path: &str) -> io::Result<File> {
    let root = rustix::fs::open(root, FOLDER, Mode::empty())?;
    open_file(root.as_fd(), path, OFlags::RDONLY)
}

pub(crate) fn open_file(root: BorrowedFd<'_>, path: &str, access: OFlags) -> io::Result<File> {
    let (folder, name) = open_above(root, path)?;
    // A pipe must not make us wait for its writer.
    let flags = access | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(openat(folder.as_ref().map_or(root, AsFd::as_fd), name, flags, Mode::empty())?);
    if file.metadata()?.is_file() { Ok(file) } else { Err(io::Error::other("it is no regular file")) }
}

/// Opens the folder of `path` without following a link, and returns it with the last name. `None` is the root.
pub(crate) fn open_above<'p>(root: BorrowedFd<'_>, path: &'p str) -> io::Result<(Option<OwnedFd>, &'p str)> {
    crate::path::check(path).map_err(io::Error::other)?;
    let mut names: Vec<&str> = path.split('/').collect();
    let last = names.pop().unwrap_or_default();
    let mut folder: Option<OwnedFd> = None;
    for name in names {
        let above = folder.as_ref().map_or(root, AsFd::as_fd);
        let next = openat(above, name, FOLDER, Mode::empty())?;
        folder = Some(next);
    }
    Ok((folder, last))
}

/// Copies a content into a new file. Returns `false` when the store lacks the content, or has it damaged.
fn copy(
    store: &Store,
    digest: &Digest,
    size: u64,
    folder: BorrowedFd<'_>,
    name: &str,
    mode: u32,
) -> io::Result<bool> {
    let Ok(mut content) = store.read(digest) else { return Ok(false) };
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let mut file = File::from(openat(folder, name, flags, Mode::RUSR | Mode::WUSR)?);
    let (mut hasher, mut copied, mut piece) = (Hasher::new(), 0_u64, vec![0; PIECE.min(size as usize + 1)]);
    // A content that can't be read counts as absent.
    while let Ok(count) = content.read(&mut piece) {
        copied += count as u64;
        if count == 0 || copied > size {
            break;
        }
        hasher.update(&piece[..count]);
        file.write_all(&piece[..count])?;
    }
    if copied != size || hasher.finish() != *digest {
        let _gone_already = store.remove(digest).is_err();
        return Ok(false);
    }
    // Exactly these bits are set, whatever the umask.
    fchmod(&file, Mode::from_raw_mode(mode))?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::{PermissionsExt, symlink};

    struct Fixture {
        top: tempfile::TempDir,
        store: Store,
        list: List,
    }

    fn entry(path: &str, executable: bool, content: &[u8]) -> Entry {
        let (size, sha256) = (content.len() as u64, Digest::of(content));
        Entry::File { path: path.to_owned(), executable, size, sha256 }
    }

    fn fixture() -> Fixture {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(&top.path().join("store"), 0).unwrap();
        store.put(b"#!/bin/sh\n").unwrap();
        store.put(b"body").unwrap();
        let list = List::new(vec![
            entry("bin/web", true, b"#!/bin/sh\n"),
            entry("static/a/x", false, b"body"),
            entry("static/y", false, b"body"),
            entry("static-z", false, b"body"),
            Entry::Folder { path: "data/empty".into() },
            Entry::Link { path: "links/run".into(), target: "../bin/web".into() },
        ]);
        fs::create_dir(top.path().join("instance")).unwrap();
        Fixture { list: list.unwrap(), store, top }
    }

    impl Fixture {
        fn above(&self) -> std::path::PathBuf {
            self.top.path().join("instance")
        }

        fn unpack(&self) -> Result<(), UnpackError> {
            unpack(&self.list, &self.store, &self.above(), "files")
        }
    }

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o7777
    }

    #[test]
    fn a_folder_is_made_anew_each_time() {
        let fixture = fixture();
        let files = fixture.above().join("files");
        for _ in 0..2 {
            fixture.unpack().unwrap();
            assert_eq!(["bin/web", "static/a", "data/empty"].map(|path| mode(&files.join(path))), [0o755; 3]);
            assert_eq!(mode(&files.join("static/a/x")), 0o644);
            assert_eq!(fs::read(files.join("static/y")).unwrap(), b"body");
            assert!(files.join("data/empty").is_dir());
            assert_eq!(fs::read_link(files.join("links/run")).unwrap(), Path::new("../bin/web"));
            assert!(!files.join("scratch").exists());
            fs::write(files.join("scratch"), "of an instance").unwrap();
            // What an instance writes into its own file is not in the store.
            fs::write(files.join("static/y"), "changed").unwrap();
        }
        assert_eq!(fs::read_dir(fixture.above()).unwrap().count(), 1);
    }

    #[test]
    fn links_that_an_instance_left_lead_nowhere() {
        let fixture = fixture();
        let outside = fixture.top.path().join("outside");
        fs::create_dir_all(outside.join("bin")).unwrap();
        fs::write(outside.join("bin/web"), "mine").unwrap();
        for name in ["files", "files.new"] {
            symlink(&outside, fixture.above().join(name)).unwrap();
        }
        fixture.unpack().unwrap();
        assert_eq!(fs::read(outside.join("bin/web")).unwrap(), b"mine");
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 1);
        assert!(!fs::symlink_metadata(fixture.above().join("files")).unwrap().is_symlink());
        // The folder above is a link itself: nothing is made in what it leads to.
        let linked = fixture.top.path().join("linked");
        symlink(&outside, &linked).unwrap();
        assert!(unpack(&fixture.list, &fixture.store, &linked, "files").is_err());
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 1);
    }

    #[test]
    fn a_damaged_content_is_noticed_and_thrown_away() {
        let fixture = fixture();
        let digest = Digest::of(b"body");
        let path = fixture.top.path().join("store").join(&digest.to_string()[..2]).join(digest.to_string());
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        fs::write(&path, "evil").unwrap();
        assert!(matches!(fixture.unpack(), Err(UnpackError::Content(_))));
        assert_eq!(fs::read_dir(fixture.above()).unwrap().count(), 0);
        assert_eq!(fixture.store.touch(&digest), None);
        fixture.store.put(b"body").unwrap();
        fixture.unpack().unwrap();
    }

    #[test]
    fn a_disk_without_room_is_not_filled() {
        let fixture = fixture();
        let store = Store::open(&fixture.top.path().join("store"), u64::MAX / 2).unwrap();
        assert!(matches!(
            unpack(&fixture.list, &store, &fixture.above(), "files"),
            Err(UnpackError::Full(_))
        ));
        assert_eq!(fs::read_dir(fixture.above()).unwrap().count(), 0);
        fixture.unpack().unwrap();
        unpack(&fixture.list, &store, &fixture.above(), "files").expect("it replaces a copy");
    }
}
