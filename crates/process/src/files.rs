//! Files that are written completely or not at all, and locks.

use rustix::fs::{Access, FlockOperation, flock};
use std::fs::{DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::net::UnixListener;

static NEXT_TEMPORARY: AtomicU64 = AtomicU64::new(0);

/// Replaces the content of `path` atomically: a reader sees the old content or the new, never a part, even after a
/// power failure. The file gets `mode`.
pub fn write_atomic(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let folder = path.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."));
    let name = path.file_name().ok_or_else(|| io::Error::from(io::ErrorKind::InvalidInput))?;
    let serial = NEXT_TEMPORARY.fetch_add(1, Ordering::Relaxed);
    let temporary = folder.join(format!(".{}.{}.{serial}", name.to_string_lossy(), std::process::id()));
    // A process that was killed here may have left this file. It may have had our pid: in containers, pids repeat.
    let _absent = std::fs::remove_file(&temporary);
    let written = write_synced(&temporary, bytes, mode).and_then(|()| std::fs::rename(&temporary, path));
    if written.is_err() {
        // Best effort: the first error is the one that is returned.
        let _ignored = std::fs::remove_file(&temporary);
        return written;
    }
    File::open(folder)?.sync_all()
}

/// Listens on a unix socket that only its owner may open. Replaces one that an earlier process has left.
pub fn listen_private(path: &Path) -> io::Result<UnixListener> {
    match std::fs::remove_file(path) {
        Err(cause) if cause.kind() != io::ErrorKind::NotFound => return Err(cause),
        _ => {}
    }
    let listener = UnixListener::bind(path)?;
    std::fs::set_permissions(path, Permissions::from_mode(0o600))?;
    Ok(listener)
}

/// Like [`write_atomic`], but leaves a file alone that has this content and mode already: a restart on a full disk then
/// needs no room.
pub fn keep(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let same = std::fs::read(path).is_ok_and(|held| held == bytes)
        && std::fs::metadata(path).is_ok_and(|held| held.permissions().mode() & 0o7777 == mode);
    if same { Ok(()) } else { write_atomic(path, bytes, mode) }
}

fn write_synced(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
    // The umask may have removed bits.
    file.set_permissions(Permissions::from_mode(mode))?;
    file.write_all(bytes)?;
    file.sync_all()
}

/// Creates a folder, and those above it, that only its owner may enter (0700). Restricts an existing folder to that
/// mode.
pub fn private_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    std::fs::set_permissions(path, Permissions::from_mode(0o700))
}

/// Checks that this process could create a folder with those above it, and write in it. Changes nothing.
pub fn check_writable_dir(path: &Path) -> io::Result<()> {
    for folder in std::path::absolute(path)?.ancestors() {
        match std::fs::metadata(folder) {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => {}
            found if !found.as_ref().is_ok_and(std::fs::Metadata::is_dir) => {
                return Err(found.err().unwrap_or_else(|| io::ErrorKind::NotADirectory.into()));
            }
            _ => return may(folder, Access::WRITE_OK | Access::EXEC_OK),
        }
    }
    Err(io::ErrorKind::NotFound.into())
}

/// Checks that this process could append to a file, or create it in a folder that exists. Changes nothing.
pub fn check_writable_file(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    match (may(&path, Access::WRITE_OK), path.parent()) {
        (Err(cause), Some(folder)) if cause.kind() == io::ErrorKind::NotFound => {
            may(folder, Access::WRITE_OK | Access::EXEC_OK)
        }
        (Ok(()), _) if path.is_dir() => Err(io::ErrorKind::IsADirectory.into()),
        (checked, _) => checked,
    }
}

fn may(path: &Path, access: Access) -> io::Result<()> {
    Ok(rustix::fs::access(path, access)?)
}

/// A lock that is held until it is dropped, or until the process ends in any way.
#[derive(Debug)]
pub struct FileLock {
    _file: File,
}

/// Why a lock was not taken.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// Another process holds it.
    #[error("{path} is in use by another process{}", holder.map(|pid| format!(" (pid {pid})")).unwrap_or_default())]
    Held {
        /// Path of the lock's file.
        path: PathBuf,
        /// Pid of the holder, if it wrote one.
        holder: Option<u32>,
    },
    /// The file could not be opened, locked or written.
    #[error("cannot lock {path}")]
    Io {
        /// Path of the lock's file.
        path: PathBuf,
        /// Error of the operation.
        #[source]
        source: io::Error,
    },
}

/// Takes an exclusive lock on `path`, and writes our pid into the file. The file is created if it is absent.
pub fn lock(path: &Path) -> Result<FileLock, LockError> {
    let io_error = |source| LockError::Io { path: path.to_owned(), source };
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(path)
        .map_err(io_error)?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => {}
        Err(rustix::io::Errno::WOULDBLOCK) => {
            let holder = std::fs::read_to_string(path).ok().and_then(|text| text.trim().parse().ok());
            return Err(LockError::Held { path: path.to_owned(), holder });
        }
        Err(errno) => return Err(io_error(errno.into())),
    }
    // Only the lock counts. When the disk is full, messages of other processes lack the holder's pid.
    let _unwritten = file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id())).is_err();
    Ok(FileLock { _file: file })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_replaced_with_its_mode() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state");
        write_atomic(&path, b"one", 0o600).unwrap();
        write_atomic(&path, b"two", 0o600).unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"two");
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn what_is_there_already_is_not_written_again() {
        use std::os::unix::fs::MetadataExt;
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("f");
        let inode = || std::fs::metadata(&path).unwrap().ino();
        keep(&path, b"one", 0o600).unwrap();
        let first = inode();
        keep(&path, b"one", 0o600).unwrap();
        assert_eq!(inode(), first);
        keep(&path, b"one", 0o644).unwrap();
        keep(&path, b"two", 0o644).unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"two");
        assert_eq!(std::fs::metadata(&path).unwrap().mode() & 0o777, 0o644);
    }

    #[test]
    fn a_lock_is_held_once() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("lock");
        let held = lock(&path).unwrap();
        let Err(LockError::Held { holder, .. }) = lock(&path) else { panic!("taken twice") };
        assert_eq!(holder, Some(std::process::id()));
        drop(held);
        lock(&path).unwrap();
    }
}
