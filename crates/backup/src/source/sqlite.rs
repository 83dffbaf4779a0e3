//! Copies a SQLite database and its journals as they are at one moment (decision 107).
//!
//! A copy counts only if the main file and the journals' headers have not changed while it was made. SQLite recovers
//! from it as from a crash. The locks only make that likely, so a program that ignores them can't cause a torn copy.

use super::copy::{FileCopy, ScratchFile};
use super::root::Root;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use std::fs::{File, Metadata};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

const MAGIC: &[u8] = b"SQLite format 3\0";
/// The offset of the header's byte that is 2 in WAL mode.
const WRITE_VERSION: usize = 18;
const PAGE_BYTES_MIN: u64 = 512;
const JOURNALS: [&str; 2] = ["-journal", "-wal"];
/// The index of the write-ahead log, which SQLite builds again.
const WAL_INDEX: &str = "-shm";
/// The bytes of the main file that readers lock: `SHARED_FIRST` and `SHARED_SIZE` in SQLite's `os.h`.
const SHARED_LOCK: Range<i64> = 0x4000_0002..0x4000_0200;
/// `WAL_READ_LOCK(0)` and `(1)` in the index, which hold off checkpoints and a restart of the log.
const WAL_READ_LOCKS: Range<i64> = 123..125;

/// A database that has not changed for so long is read in place, or not at all if the previous backup has it.
const IDLE_AFTER: Duration = Duration::from_secs(86_400);
const ATTEMPTS_MAX: u32 = 8;
const ATTEMPTS_WITHOUT_LOCKS: u32 = 2;
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// How long commits may wait outside of WAL mode. Most drivers give up after 5 s.
const COMMIT_DELAY_MAX: Duration = Duration::from_secs(2);
/// Writes within one tick of the kernel's clock get the same time.
pub(super) const CLOCK_TICK: Duration = Duration::from_millis(12);
/// The room that is left to a write-ahead log, or half of what it had.
const LOG_MARGIN_BYTES: u64 = 64 << 20;

pub(super) struct DatabaseFile {
    /// The journal's suffix, such as `-wal`; empty for the main file.
    pub suffix: &'static str,
    pub copy: FileCopy,
    /// The original's.
    pub metadata: Metadata,
}

pub(super) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

pub(super) fn side_files(path: &Path) -> impl Iterator<Item = PathBuf> {
    JOURNALS.into_iter().chain([WAL_INDEX]).map(|suffix| with_suffix(path, suffix))
}

/// The database of a journal or an index, or else the path itself.
pub(super) fn main_file(path: &Path) -> PathBuf {
    let strip = |suffix| path.to_str()?.strip_suffix(suffix);
    JOURNALS.into_iter().chain([WAL_INDEX]).find_map(strip).map_or(path, Path::new).to_owned()
}

/// Whether a file of this size is a SQLite database that may be written during the backup.
pub(super) fn is_in_use(root: &Root, path: &Path, bytes: u64) -> bool {
    bytes.is_multiple_of(PAGE_BYTES_MIN)
        && root.open(path).and_then(|file| header(&file)).is_ok_and(|header| header.starts_with(MAGIC))
        && last_change(root, path).is_some_and(|time| time.elapsed().unwrap_or_default() < IDLE_AFTER)
}

/// The time of the last change of a database or of its journals.
pub(super) fn last_change(root: &Root, path: &Path) -> Option<SystemTime> {
    let files = JOURNALS.into_iter().chain([""]).map(|suffix| root.open(&with_suffix(path, suffix)));
    files.flatten().filter_map(|file| file.metadata().ok()).map(|metadata| change_time(&metadata)).max()
}

/// A file's `ctime`, which programs can't set.
pub(super) fn change_time(metadata: &Metadata) -> SystemTime {
    let (seconds, nanoseconds) = (metadata.ctime().try_into(), metadata.ctime_nsec().try_into());
    SystemTime::UNIX_EPOCH + Duration::new(seconds.unwrap_or(0), nanoseconds.unwrap_or(0))
}

/// Copies the main file, and the journals that it has.
pub(super) fn snapshot(root: &Root, path: &Path) -> io::Result<Vec<DatabaseFile>> {
    let mut copy = FileCopy::new(&ScratchFile::new(root)?);
    let free_bytes_min = (free_bytes(&root.open(path)?)? / 2).min(LOG_MARGIN_BYTES);
    for attempt in 0..ATTEMPTS_MAX {
        // Closing these files releases their locks.
        let main = root.open(path)?;
        let is_locked = attempt >= ATTEMPTS_WITHOUT_LOCKS && lock(&main, &SHARED_LOCK);
        let is_wal = header(&main)?[WRITE_VERSION] == 2;
        let index = (is_locked && is_wal).then(|| root.open(&with_suffix(path, WAL_INDEX)).ok()).flatten();
        let _locked_index = index.filter(|index| lock(index, &WAL_READ_LOCKS));
        let copier = Copier {
            root,
            scratch: ScratchFile::new(root)?,
            deadline: (is_locked && !is_wal).then(|| Instant::now() + COMMIT_DELAY_MAX),
            free_bytes_min: if is_locked && is_wal { free_bytes_min } else { 0 },
        };

        let metadata = main.metadata()?;
        sleep(CLOCK_TICK.saturating_sub(change_time(&metadata).elapsed().unwrap_or_default()));
        copier.update(&mut copy, &main, metadata.len())?;
        let journals = copier.journals(path)?;
        let version = |metadata: &Metadata| (metadata.ino(), metadata.len(), change_time(metadata));
        // A write sets the time before its data is there, and some file systems count only seconds. So the content is
        // compared too, unless commits are waiting.
        let is_unchanged = version(&root.open(path)?.metadata()?) == version(&metadata)
            && (copier.deadline.is_some() || !copier.update(&mut copy, &main, metadata.len())?);
        if let Some(mut copies) = journals.filter(|_| is_unchanged) {
            copies.push(DatabaseFile { suffix: "", copy, metadata });
            return Ok(copies);
        }
    }
    Err(io::Error::other("it keeps changing, and its program admits no reader"))
}

struct Copier<'a> {
    root: &'a Root,
    /// Holds the journals of one attempt.
    scratch: Arc<ScratchFile>,
    deadline: Option<Instant>,
    /// The room that the database's disk must keep. Its log grows while checkpoints are held off.
    free_bytes_min: u64,
}

impl Copier<'_> {
    /// Returns `None` if a journal was begun anew meanwhile, which changes the random numbers in its header.
    fn journals(&self, path: &Path) -> io::Result<Option<Vec<DatabaseFile>>> {
        let mut copies = Vec::new();
        for suffix in JOURNALS {
            let journal = match self.root.open(&with_suffix(path, suffix)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                result => result?,
            };
            let (before, metadata, mut copy) =
                (header(&journal)?, journal.metadata()?, FileCopy::new(&self.scratch));
            self.update(&mut copy, &journal, metadata.len())?;
            if header(&journal)? != before {
                return Ok(None);
            }
            copies.push(DatabaseFile { suffix, copy, metadata });
        }
        Ok(Some(copies))
    }

    /// Returns whether the copy has changed.
    fn update(&self, copy: &mut FileCopy, original: &File, bytes: u64) -> io::Result<bool> {
        copy.update(original, bytes, |_| {
            if self.deadline.is_some_and(|deadline| Instant::now() > deadline) {
                return Err(io::Error::other(
                    "its commits would wait too long; use `PRAGMA journal_mode=WAL`",
                ));
            }
            if free_bytes(original)? < self.free_bytes_min {
                return Err(io::Error::other(
                    "its log would fill the volume meanwhile; raise the volume's `size`",
                ));
            }
            Ok(())
        })
    }
}

fn free_bytes(file: &File) -> io::Result<u64> {
    let disk = rustix::fs::fstatvfs(file)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// The first bytes of a file, with zeros after its end.
fn header(file: &File) -> io::Result<[u8; 32]> {
    let mut header = [0; 32];
    file.read_at(&mut header, 0).map(|_| header)
}

/// Returns whether it has got a read lock in time. A lock of an open file description conflicts with SQLite's, and
/// stays when this process closes another descriptor of the file.
fn lock(file: &File, bytes: &Range<i64>) -> bool {
    let request = libc::flock {
        l_type: libc::F_RDLCK as libc::c_short,
        l_whence: libc::SEEK_SET as libc::c_short,
        l_start: bytes.start,
        l_len: bytes.end - bytes.start,
        l_pid: 0,
    };
    let deadline = Instant::now() + LOCK_TIMEOUT;
    while fcntl(file, FcntlArg::F_OFD_SETLK(&request)).is_err() {
        if Instant::now() > deadline {
            return false;
        }
        sleep(LOCK_POLL_INTERVAL);
    }
    true
}
