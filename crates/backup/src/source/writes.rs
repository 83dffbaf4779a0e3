//! Notices the writes during a backup that can make it inconsistent.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::{Duration, SystemTime};

/// As for git, a file is binary if so many of its first bytes have a zero.
const PROBE_BYTES: usize = 8_000;

#[derive(Debug)]
pub(crate) struct ConcurrentWrites {
    folder: PathBuf,
    start: SystemTime,
    first_file: OnceLock<PathBuf>,
    first_removal: OnceLock<PathBuf>,
    failed_copy: OnceLock<String>,
}

impl ConcurrentWrites {
    pub(crate) fn new(folder: &Path, start: SystemTime) -> Self {
        Self {
            folder: folder.to_owned(),
            start,
            first_file: OnceLock::new(),
            first_removal: OnceLock::new(),
            failed_copy: OnceLock::new(),
        }
    }

    /// Examines a file that has been read. Text files and new ones don't count: logs and uploads would mark every
    /// backup.
    pub(super) fn check(&self, path: &Path, file: &File) {
        let was_written = |metadata: Metadata| {
            metadata.modified().is_ok_and(|time| time.min(change_time(&metadata)) > self.start)
                && !metadata.created().is_ok_and(|time| time > self.start)
        };
        let mut head = [0; PROBE_BYTES];
        if file.metadata().is_ok_and(was_written)
            && file.read_at(&mut head, 0).is_ok_and(|length| head[..length].contains(&0))
        {
            self.first_file.get_or_init(|| path.to_owned());
        }
    }

    pub(super) fn note_removal(&self, path: &Path) {
        self.first_removal.get_or_init(|| path.to_owned());
    }

    /// Notes why a database is read in place. That matters only if it is written meanwhile.
    pub(super) fn note_failed_copy(&self, path: &Path, cause: &io::Error) {
        self.failed_copy
            .get_or_init(|| format!(" (no snapshot of the SQLite database `{}`: {cause})", self.name(path)));
    }

    /// Why the backup may be inconsistent.
    pub(crate) fn warning(&self) -> Option<String> {
        let written = self.first_file.get().map(|path| (path, "written"));
        let (path, change) = written.or_else(|| Some((self.first_removal.get()?, "removed or renamed")))?;
        let remark = self.failed_copy.get().map_or("", String::as_str);
        Some(format!("`{}` was {change} during the backup{remark}", self.name(path)))
    }

    fn name(&self, path: &Path) -> String {
        let name = path.strip_prefix(&self.folder).unwrap_or(path).to_string_lossy();
        format!("{:.120}", name.escape_debug().to_string())
    }
}

/// A file's `ctime`, which programs can't set.
pub(super) fn change_time(metadata: &Metadata) -> SystemTime {
    let (seconds, nanoseconds) = (metadata.ctime().try_into(), metadata.ctime_nsec().try_into());
    SystemTime::UNIX_EPOCH + Duration::new(seconds.unwrap_or(0), nanoseconds.unwrap_or(0))
}
