//! Notices the changes during a backup that can make it inconsistent.

use super::file_read::{FileRead, PAUSE_MAX};
use super::root::Root;
use super::sqlite::{self, CLOCK_TICK, change_time};
use super::versions::clean_mapped_pages;
use ignore::DirEntry;
use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::fs::{File, Metadata};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::sleep;
use std::time::{Instant, SystemTime};

/// Maximum recently changed files that a pass follows up. A further pass has fewer, unless they keep changing.
pub(super) const RECENT_READS_MAX: usize = 1_024;

/// Two would do, but a folder leaves them again once one of its files is seen to have changed.
const RELATED_FILES_MAX: usize = 64;

/// The ways in which a file can spoil a backup. The warning names the last one that has happened.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Change {
    /// It has changed, and so has another file, as when a row of SQLite names an upload, or a reference of Git an object.
    WithOthers,
    /// It was listed, and gone before its turn.
    Removed,
    /// It has come into a folder that was listed already.
    Moved,
    /// It may have been half written when it was read.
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
        matches!(self.change, Change::Removed | Change::Moved | Change::Rewritten)
    }
}

impl fmt::Display for Inconsistency {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self.change {
            Change::WithOthers => "one of several files that changed",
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
    /// The listed folders, by a hash of their paths.
    folders: HashMap<u64, FolderIdentity>,
    /// The databases that are read in place, each with the cause.
    failed_copies: Vec<(PathBuf, String)>,
    /// The files that had changed shortly before they were read.
    recent_reads: Vec<(PathBuf, FileRead)>,
}

/// A folder's inode and time of birth: a new one often gets the inode of one that was just removed.
type FolderIdentity = (Option<u64>, Option<SystemTime>);

fn identify_folder(entry: &DirEntry) -> Option<(u64, FolderIdentity)> {
    entry.file_type().filter(|kind| kind.is_dir())?;
    let mut hasher = DefaultHasher::new();
    entry.path().hash(&mut hasher);
    Some((hasher.finish(), (entry.ino(), entry.metadata().ok()?.created().ok())))
}

impl ConcurrentWrites {
    pub(super) fn begin(folder: &Path) -> Self {
        let start = SystemTime::now();
        // A write through a memory map then gets a time after the start, even if its page was dirty.
        sleep(CLOCK_TICK);
        clean_mapped_pages(folder);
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
        let folder = identify_folder(entry);
        self.observations().folders.extend(folder);
    }

    pub(super) fn note_failed_copy(&self, path: &Path, cause: &io::Error) {
        self.observations().failed_copies.push((path.to_owned(), cause.to_string()));
    }

    /// Examines a file that has been read. New files don't count: uploads would mark every backup.
    pub(super) fn check(&self, path: &Path, file: &File, read: FileRead) {
        let Ok(metadata) = file.metadata() else { return };
        if read.is_settled(&metadata) || metadata.created().is_ok_and(|time| time > self.start) {
            return;
        }
        let was_written = metadata.modified().is_ok_and(|time| time.min(change_time(&metadata)) > self.start);
        if was_written && read.is_binary() {
            self.note(Change::Written, path);
        } else if self.observations().recent_reads.len() >= RECENT_READS_MAX {
            self.note(Change::Rewritten, path);
        } else {
            self.observations().recent_reads.push((path.to_owned(), read));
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
        // A further pass relies on this one for the files that have not changed since.
        if self.observations().worst.as_ref().is_none_or(Inconsistency::is_transient)
            && let Some(path) = self.find_torn(root)
        {
            self.note(Change::Rewritten, &path);
        }
        self.observations().worst.clone()
    }

    /// Finds changes of several files since the start, which may belong together. Logs don't count, a SQLite database and
    /// its journals are one file, and a folder stands for a file that was removed from it.
    pub(super) fn find_related(&self, listing: impl Iterator<Item = DirEntry>) -> Option<Inconsistency> {
        let mut changed = BTreeSet::<PathBuf>::new();
        for entry in listing.filter(|entry| entry.metadata().is_ok_and(|one| change_time(&one) > self.start))
        {
            let path = sqlite::main_file(entry.path());
            if let Some(folder) = path.parent() {
                changed.remove(folder);
            }
            if changed.len() < RELATED_FILES_MAX
                && path.extension().is_none_or(|extension| extension != "log")
            {
                changed.insert(path);
            }
        }
        self.note(Change::WithOthers, changed.last().filter(|_| changed.len() > 1)?);
        self.observations().worst.clone()
    }

    fn find_torn(&self, root: &Root) -> Option<PathBuf> {
        let reads = std::mem::take(&mut self.observations().recent_reads);
        sleep(reads.iter().map(|(_, read)| read.remaining_pause()).max()?);
        let deadline = Instant::now() + PAUSE_MAX;
        reads.into_iter().find(|(path, read)| read.is_torn_at(root, path, deadline)).map(|(path, _)| path)
    }

    /// Finds a file that is older than the pass, and was not listed under any name, or a folder that was
    /// swapped for another, so that the pass may have files of both.
    fn find_missed(&self, root: &Root, mut listing: impl Iterator<Item = DirEntry>) -> Option<DirEntry> {
        let mut inodes = std::mem::take(&mut self.observations().listed_inodes);
        inodes.sort_unstable();
        let is_older = |metadata: Metadata| {
            metadata.created().or_else(|_| metadata.modified()).is_ok_and(|time| time < self.start)
        };
        let folders = std::mem::take(&mut self.observations().folders);
        listing.find(|entry| match identify_folder(entry) {
            Some((path, now)) => folders.get(&path).is_some_and(|before| *before != now),
            None => {
                entry.ino().is_some_and(|inode| inodes.binary_search(&inode).is_err())
                    && entry.file_type().is_some_and(|kind| kind.is_file())
                    && root.open(entry.path()).and_then(|file| file.metadata()).is_ok_and(is_older)
            }
        })
    }

    fn observations(&self) -> MutexGuard<'_, Observations> {
        self.observations.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
