//! Tells whether a file was half written when it was read.
//!
//! Its content can't show that, but the time afterwards does: the program finishes its write. So a read counts if the
//! file then stays unchanged for a while, or only gets further lines, as a log does.

use super::root::Root;
use super::sqlite::change_time;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

/// As for git, a file is binary if so many of its first bytes have a zero. The last ones count too: the full pages of
/// PostgreSQL's commit log have none.
const SAMPLE_BYTES: usize = 8_000;
/// The longest expected pause within a write.
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The same for an empty file. A truncation waits for the disk.
const TRUNCATION_MAX: Duration = Duration::from_secs(5);
/// A file that has not changed for so long before it is read is complete.
const SETTLED_AFTER: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// A file's state before it was read, and the first and last bytes that were read.
#[derive(Debug)]
pub(super) struct FileRead {
    start: SystemTime,
    before: Metadata,
    head: Vec<u8>,
    tail: Vec<u8>,
    length: u64,
}

impl FileRead {
    pub(super) fn begin(file: &File) -> io::Result<Self> {
        Ok(Self {
            start: SystemTime::now(),
            before: file.metadata()?,
            head: Vec::new(),
            tail: Vec::new(),
            length: 0,
        })
    }

    pub(super) fn add(&mut self, bytes: &[u8]) {
        self.head.extend_from_slice(&bytes[..bytes.len().min(SAMPLE_BYTES - self.head.len())]);
        let last = &bytes[bytes.len().saturating_sub(SAMPLE_BYTES)..];
        self.tail.drain(..(self.tail.len() + last.len()).saturating_sub(SAMPLE_BYTES));
        self.tail.extend_from_slice(last);
        self.length += bytes.len() as u64;
    }

    pub(super) fn is_binary(&self) -> bool {
        self.head.contains(&0) || self.tail.contains(&0)
    }

    /// Whether no write can have been under way. `after` is from the end of the read.
    pub(super) fn is_settled(&self, after: &Metadata) -> bool {
        change_time(after) + SETTLED_AFTER < self.start
    }

    /// How long from now a write that was under way may still be pausing.
    pub(super) fn remaining_pause(&self) -> Duration {
        let pause = if self.length == 0 { TRUNCATION_MAX } else { PAUSE_MAX };
        pause.saturating_sub(change_time(&self.before).elapsed().unwrap_or_default())
    }

    /// Judges the read by the file that has this path now. Call it after [`Self::remaining_pause`]. It may watch the
    /// file until `deadline`.
    pub(super) fn is_torn_at(&self, root: &Root, path: &Path, deadline: Instant) -> bool {
        let verdict = root.open(path).and_then(|file| self.is_torn(path, &file, deadline));
        // Only a file that is gone can't have been written since.
        verdict.unwrap_or_else(|error| error.kind() != io::ErrorKind::NotFound)
    }

    fn is_torn(&self, path: &Path, file: &File, deadline: Instant) -> io::Result<bool> {
        let (before, now) = (&self.before, file.metadata()?);
        let version = |metadata: &Metadata| (metadata.len(), metadata.modified().ok());
        // A program that renames a new file into place has not written to the one that was read.
        let is_replaced = (now.ino(), now.created().ok()) != (before.ino(), before.created().ok());
        if is_replaced || (version(&now) == version(before) && self.length == before.len()) {
            return Ok(false);
        }
        if [before.len(), now.len()] == [self.length; 2] && self.is_start_of(file) {
            // It was only touched, or its next write has come just as far.
            while file.metadata()?.len() == self.length {
                if Instant::now() > deadline {
                    return Ok(false);
                }
                sleep(POLL_INTERVAL);
            }
            return Ok(true);
        }
        // Buffered logs end anywhere.
        let is_log =
            self.tail.ends_with(b"\n") || path.extension().is_some_and(|extension| extension == "log");
        let has_grown = before.len() <= self.length && before.len() < now.len();
        Ok(!(is_log && has_grown && !self.is_binary() && self.is_start_of(file)))
    }

    fn is_start_of(&self, file: &File) -> bool {
        [(&self.head, 0), (&self.tail, self.length - self.tail.len() as u64)].into_iter().all(
            |(bytes, offset)| {
                let mut present = vec![0; bytes.len()];
                file.read_exact_at(&mut present, offset).is_ok() && present == *bytes
            },
        )
    }
}
