//! Files that are written completely or not at all, and locks.

use rustix::fs::Access;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use tokio::net::UnixListener;
use tokio::runtime::{Handle, RuntimeFlavor};

pub use atoll_os::files::{FileLock, LockError, lock, private_dir};

/// Runs file I/O from async code. The runtime's other tasks move to another thread, so a stalled disk holds up only this one.
pub fn blocking<T>(work: impl FnOnce() -> T) -> T {
    let has_threads =
        Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    if has_threads { tokio::task::block_in_place(work) } else { work() }
}

/// [`atoll_os::files::write_atomic`] by way of [`blocking`].
pub fn write_atomic(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    blocking(|| atoll_os::files::write_atomic(path, bytes, mode))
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

#[cfg(test)]
mod tests {
    use super::*;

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
}
