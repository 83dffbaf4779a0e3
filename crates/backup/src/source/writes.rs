//! Notices the changes during a backup that can make it inconsistent.

use super::root::Root;
use super::sqlite::{self, change_time};
use ignore::DirEntry;
use std::fmt;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

/// As for git, a file is binary if so many of its first bytes have a zero.
const SAMPLE_BYTES: usize = 8_000;

/// A text file is read once it has not changed for so long.
pub(super) const QUIET_TIME: Duration = Duration::from_millis(100);
const QUIET_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// How long one file may delay a pass, and all of them together. A busy log never becomes quiet.
const FILE_DELAY_MAX: Duration = Duration::from_secs(1);
const PASS_DELAY_MAX: Duration = Duration::from_secs(10);

/// The ways in which a file can spoil a backup. The warning names the last one that has happened.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Change {
    /// It was listed, and gone before its turn.
    Removed,
    /// It has come into a folder that was listed already.
    Moved,
    /// It has changed while it was read, and not only at its end.
    Rewritten,
    /// A binary file has changed since the backup's start.
    Written,
    /// The same for a SQLite database that could not be copied, with the cause.
    WrittenWithoutSnapshot(String),
}

/// Why a backup may be inconsistent. It displays as the backup's warning.
#[derive(Debug, Clone)]
pub(crate) struct Inconsistency {
    change: Change,
    /// The file, from the backup's root.
    path: PathBuf,
}

impl Inconsistency {
    /// Whether a further pass may avoid it. A binary file that changes in place is a database, which would again.
    pub(crate) fn is_transient(&self) -> bool {
        self.change < Change::Written
    }
}

impl fmt::Display for Inconsistency {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self.change {
            Change::Removed => "removed or renamed",
            Change::Moved => "moved",
            Change::Rewritten => "rewritten",
            Change::Written | Change::WrittenWithoutSnapshot(_) => "written",
        };
        let name = self.path.to_string_lossy().escape_debug().to_string();
        write!(formatter, "`{name:.120}` was {verb} during the backup")?;
        let Change::WrittenWithoutSnapshot(cause) = &self.change else { return Ok(()) };
        write!(formatter, " (no snapshot of this SQLite database: {cause})")
    }
}

/// The first and the last bytes that were read of a file.
#[derive(Debug, Default)]
pub(super) struct ContentSample {
    head: Vec<u8>,
    tail: Vec<u8>,
    length: u64,
    /// The file's size before the first read.
    expected_length: u64,
}

impl ContentSample {
    pub(super) fn add(&mut self, bytes: &[u8]) {
        self.head.extend_from_slice(&bytes[..bytes.len().min(SAMPLE_BYTES - self.head.len())]);
        let last = &bytes[bytes.len().saturating_sub(SAMPLE_BYTES)..];
        self.tail.drain(..(self.tail.len() + last.len()).saturating_sub(SAMPLE_BYTES));
        self.tail.extend_from_slice(last);
        self.length += bytes.len() as u64;
    }

    /// Whether the file still has these bytes, as it does after an append.
    fn is_in(&self, file: &File) -> bool {
        [(&self.head, 0), (&self.tail, self.length - self.tail.len() as u64)].into_iter().all(
            |(bytes, offset)| {
                let mut present = vec![0; bytes.len()];
                file.read_exact_at(&mut present, offset).is_ok() && present == *bytes
            },
        )
    }
}

/// Observes one pass over a folder.
#[derive(Debug)]
pub(super) struct ConcurrentWrites {
    folder: PathBuf,
    start: SystemTime,
    observations: Mutex<Observations>,
}

#[derive(Debug, Default)]
struct Observations {
    worst: Option<Inconsistency>,
    listed_inodes: Vec<u64>,
    /// The databases that are read in place, each with the cause.
    failed_copies: Vec<(PathBuf, String)>,
    /// The time spent waiting for files to become quiet.
    delay: Duration,
}

impl ConcurrentWrites {
    pub(super) fn new(folder: &Path, start: SystemTime) -> Self {
        Self { folder: folder.to_owned(), start, observations: Mutex::default() }
    }

    pub(super) fn note(&self, change: Change, path: &Path) {
        let worst = &mut self.observations().worst;
        if worst.as_ref().is_none_or(|worst| worst.change < change) {
            *worst = Some(Inconsistency {
                change,
                path: path.strip_prefix(&self.folder).unwrap_or(path).to_owned(),
            });
        }
    }

    pub(super) fn note_listed(&self, entry: &DirEntry) {
        self.observations().listed_inodes.extend(entry.ino());
    }

    pub(super) fn note_failed_copy(&self, path: &Path, cause: &io::Error) {
        self.observations().failed_copies.push((path.to_owned(), cause.to_string()));
    }

    /// Waits for the end of a write before a file is read. A text file that a program has truncated, and is filling
    /// again, could not be told from a log afterwards.
    pub(super) fn begin_read(&self, path: &Path, file: &File) -> io::Result<ContentSample> {
        let is_busy = |metadata: &Metadata| change_time(metadata).elapsed().is_ok_and(|age| age < QUIET_TIME);
        let is_text = || {
            let mut head = [0; SAMPLE_BYTES];
            file.read_at(&mut head, 0).is_ok_and(|length| !head[..length].contains(&0))
        };
        let (start, mut metadata, mut has_shrunk) = (Instant::now(), file.metadata()?, false);
        if is_busy(&metadata) && is_text() {
            let delay_max = FILE_DELAY_MAX.min(PASS_DELAY_MAX.saturating_sub(self.observations().delay));
            while is_busy(&metadata) && start.elapsed() < delay_max {
                sleep(QUIET_POLL_INTERVAL);
                let before = std::mem::replace(&mut metadata, file.metadata()?);
                has_shrunk |= metadata.len() < before.len();
            }
            self.observations().delay += start.elapsed();
        }
        if has_shrunk && is_busy(&metadata) {
            self.note(Change::Rewritten, path);
        }
        Ok(ContentSample { expected_length: metadata.len(), ..ContentSample::default() })
    }

    /// Examines a file that has been read. Appended text and new files don't count: logs and uploads would mark every
    /// backup.
    pub(super) fn check(&self, path: &Path, file: &File, sample: &ContentSample) {
        let Ok(metadata) = file.metadata() else { return };
        let was_written = metadata.modified().is_ok_and(|time| time.min(change_time(&metadata)) > self.start);
        if !was_written {
            return;
        }
        if sample.head.contains(&0) && !metadata.created().is_ok_and(|time| time > self.start) {
            self.note(Change::Written, path);
        } else if sample.length < sample.expected_length || !sample.is_in(file) {
            self.note(Change::Rewritten, path);
        }
    }

    /// Ends the pass. `listing` is a new one of the same folder, which shows the files that the first has missed.
    pub(super) fn finish(
        &self,
        root: &Root,
        listing: impl Iterator<Item = Result<DirEntry, ignore::Error>>,
    ) -> Option<Inconsistency> {
        let failed_copies = std::mem::take(&mut self.observations().failed_copies);
        for (path, cause) in failed_copies {
            if sqlite::last_change(root, &path).is_none_or(|time| time > self.start) {
                self.note(Change::WrittenWithoutSnapshot(cause), &path);
            }
        }
        if self.observations().worst.is_none()
            && let Some(entry) = self.find_missed(root, listing.flatten())
        {
            self.note(Change::Moved, entry.path());
        }
        self.observations().worst.clone()
    }

    /// Finds a file that is older than the pass, and was not listed under any name.
    fn find_missed(&self, root: &Root, listing: impl Iterator<Item = DirEntry>) -> Option<DirEntry> {
        let mut inodes = std::mem::take(&mut self.observations().listed_inodes);
        inodes.sort_unstable();
        let is_older = |metadata: Metadata| {
            metadata.created().or_else(|_| metadata.modified()).is_ok_and(|time| time < self.start)
        };
        listing
            .filter(|entry| entry.ino().is_some_and(|inode| inodes.binary_search(&inode).is_err()))
            .filter(|entry| entry.file_type().is_some_and(|kind| kind.is_file()))
            .find(|entry| root.open(entry.path()).and_then(|file| file.metadata()).is_ok_and(is_older))
    }

    fn observations(&self) -> MutexGuard<'_, Observations> {
        self.observations.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
