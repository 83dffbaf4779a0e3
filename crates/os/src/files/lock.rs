//! Locks between processes.

use std::fs::{File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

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
    let mut file = super::system::private_options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)
        .map_err(io_error)?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let holder = std::fs::read_to_string(path).ok().and_then(|text| text.trim().parse().ok());
            return Err(LockError::Held { path: path.to_owned(), holder });
        }
        Err(TryLockError::Error(error)) => return Err(io_error(error)),
    }
    // Only the lock counts. When the disk is full, messages of other processes lack the holder's pid.
    let _unwritten = file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id())).is_err();
    Ok(FileLock { _file: file })
}

#[cfg(test)]
mod tests {
    use super::*;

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
