//! Reads a folder for a backup, and keeps what could not be read. The library leaves such files out and goes on.

mod root;
mod sqlite;
mod writes;

pub(crate) use writes::ConcurrentWrites;

use root::Root;
use rustic_core::jiff::Timestamp;
use rustic_core::{
    ErrorKind, Excludes, LocalSource, LocalSourceFilterOptions, LocalSourceSaveOptions, ReadSource,
    ReadSourceEntry, ReadSourceOpen, RusticError, RusticResult,
};
use rustix::io::Errno;
use sqlite::FileCopy;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error as _;
use std::fs;
use std::io::{self, Read};
use std::iter::{Peekable, successors};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

/// The first file that could not be read, with the cause.
#[derive(Debug, Clone, Default)]
pub(crate) struct FirstReadError(Arc<Mutex<Option<String>>>);

impl FirstReadError {
    pub(crate) fn first(&self) -> Option<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn note(&self, what: String) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(what);
    }
}

/// The files below a folder. The program that writes there may exchange a file for a link at any moment, and this reads with
/// other rights than the program's. So files are opened below the folder, and never through a link.
pub(crate) struct BackupSource {
    files: LocalSource,
    context: Arc<ReadContext>,
}

struct ReadContext {
    root: Root,
    excluded: Vec<PathBuf>,
    unreadable: FirstReadError,
    /// `None` if no program writes to the files.
    writes: Option<Arc<ConcurrentWrites>>,
}

impl ReadContext {
    fn is_excluded(&self, path: &Path) -> bool {
        self.excluded.iter().any(|excluded| path.starts_with(excluded))
    }

    /// A file that is gone does not fail the backup, but marks it: under a new name, it would be missing.
    fn note_removal(&self, path: &Path) {
        if let Some(writes) = self.writes.as_ref().filter(|_| !self.is_excluded(path)) {
            writes.note_removal(path);
        }
    }
}

impl BackupSource {
    /// Reads `paths`, which are `folder` itself, or sorted entries of it.
    pub(crate) fn new(
        folder: &Path,
        paths: &[PathBuf],
        exclude: &[String],
        unreadable: FirstReadError,
        writes: Option<Arc<ConcurrentWrites>>,
    ) -> RusticResult<Self> {
        let files = LocalSource::new(
            LocalSourceSaveOptions::default(),
            &Excludes::default(),
            &LocalSourceFilterOptions::default(),
            paths,
        )?;
        let root = Root::new(folder).map_err(|cause| {
            RusticError::with_source(ErrorKind::InputOutput, "The folder can't be opened.", cause)
        })?;
        let excluded =
            exclude.iter().map(String::as_str).chain([IDENTITY_FILE]).map(|path| folder.join(path));
        Ok(Self {
            files,
            context: Arc::new(ReadContext { root, excluded: excluded.collect(), unreadable, writes }),
        })
    }
}

impl ReadSource for BackupSource {
    type Open = File;
    type Iter = Entries;

    fn size(&self) -> RusticResult<Option<u64>> {
        self.files.size()
    }

    fn entries(&self) -> Entries {
        Entries {
            files: self.files.entries().peekable(),
            copies: BTreeMap::new(),
            superseded: BTreeSet::new(),
            context: Arc::clone(&self.context),
        }
    }
}

/// The file at the top of a folder in which a host notes whose volumes these are. It is not backed up: restored volumes
/// get their own.
pub const IDENTITY_FILE: &str = ".identity.json";

/// The files in the order of their paths, with copies in place of SQLite databases.
pub(crate) struct Entries {
    files: Peekable<<LocalSource as ReadSource>::Iter>,
    /// Copies whose turn has not come yet. The folder's listing may lack a journal that is younger than it.
    copies: BTreeMap<PathBuf, ReadSourceEntry<File>>,
    /// The files of copied databases that are still ahead.
    superseded: BTreeSet<PathBuf>,
    context: Arc<ReadContext>,
}

impl Iterator for Entries {
    type Item = RusticResult<ReadSourceEntry<File>>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let is_next = |copy: &PathBuf| {
                self.files.peek().is_none_or(|file| file.as_ref().is_ok_and(|file| *copy <= file.path))
            };
            if self.copies.keys().next().is_some_and(is_next) {
                return self.copies.pop_first().map(|(_, copy)| Ok(copy));
            }
            let ReadSourceEntry { path, node, open } = match self.files.next()? {
                Ok(entry) => entry,
                Err(error) => {
                    self.note_error(&error);
                    return Some(Err(error));
                }
            };
            self.superseded.retain(|ahead| *ahead >= path);
            if self.context.is_excluded(&path) || (node.is_file() && self.superseded.contains(&path)) {
                continue;
            }
            let entry = ReadSourceEntry { open: open.map(|_by_path| self.file(&path, None)), path, node };
            if !self.copy_database(&entry) {
                return Some(Ok(entry));
            }
        }
    }
}

impl Entries {
    /// The errors of the library's walk have their cause and their path only as text.
    fn note_error(&self, error: &RusticError) {
        let causes =
            Vec::from_iter(successors(error.source(), |cause| (*cause).source()).map(ToString::to_string));
        let cause = causes.last().cloned().unwrap_or_else(|| error.to_string());
        if !cause.ends_with(&Errno::NOENT.to_string()) {
            return self.context.unreadable.note(cause);
        }
        let (text, folder) = (causes.join(": "), &self.context.root.path);
        let rest = text.split_once(&format!("{}/", folder.display())).map(|(_, rest)| rest);
        let path = folder.join(rest.and_then(|rest| rest.split([':', '`', '"']).next()).unwrap_or("…"));
        if !self.superseded.contains(&path) {
            self.context.note_removal(&path);
        }
    }

    fn file(&self, path: &Path, copy: Option<fs::File>) -> File {
        File { path: path.to_owned(), copy, context: Arc::clone(&self.context) }
    }

    /// Returns whether the entry is a database, and copies have taken its place.
    fn copy_database(&mut self, entry: &ReadSourceEntry<File>) -> bool {
        let ReadContext { root, writes: Some(writes), .. } = &*self.context else { return false };
        if !entry.node.is_file() || !sqlite::is_in_use(root, &entry.path, entry.node.meta.size) {
            return false;
        }
        let result = sqlite::snapshot(root, &entry.path);
        let Ok(copies) = result.inspect_err(|cause| writes.note_failed_copy(&entry.path, cause)) else {
            return false;
        };
        self.superseded.extend(sqlite::side_files(&entry.path));
        for FileCopy { suffix, file, metadata } in copies {
            let (path, mut node) = (sqlite::with_suffix(&entry.path, suffix), entry.node.clone());
            node.name += suffix;
            // By the size and the times, the library decides whether the previous backup has this content.
            (node.meta.size, node.meta.inode, node.meta.links) =
                (metadata.len(), metadata.ino(), metadata.nlink());
            node.meta.mtime = metadata.modified().ok().and_then(|time| Timestamp::try_from(time).ok());
            node.meta.ctime = Timestamp::try_from(writes::change_time(&metadata)).ok();
            if !self.context.is_excluded(&path) {
                let open = Some(self.file(&path, Some(file)));
                self.copies.insert(path.clone(), ReadSourceEntry { path, node, open });
            }
        }
        true
    }
}

pub(crate) struct File {
    path: PathBuf,
    copy: Option<fs::File>,
    context: Arc<ReadContext>,
}

impl ReadSourceOpen for File {
    type Reader = FileReader;

    fn open(self) -> RusticResult<FileReader> {
        let Self { path, copy, context } = self;
        let writes = context.writes.clone().filter(|_| copy.is_none());
        let file = copy.map_or_else(|| context.root.open(&path), Ok).map_err(|cause| {
            match cause.kind() {
                io::ErrorKind::NotFound => context.note_removal(&path),
                _ => context.unreadable.note(format!("{}: {cause}", path.display())),
            }
            RusticError::with_source(ErrorKind::InputOutput, "A file can't be opened.", cause)
        })?;
        Ok(FileReader { file, path, writes, unreadable: context.unreadable.clone() })
    }
}

pub(crate) struct FileReader {
    file: fs::File,
    path: PathBuf,
    writes: Option<Arc<ConcurrentWrites>>,
    unreadable: FirstReadError,
}

impl Read for FileReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.file.read(into).inspect_err(|cause| {
            if cause.kind() != io::ErrorKind::Interrupted {
                self.unreadable.note(format!("{}: {cause}", self.path.display()));
            }
        })
    }
}

impl Drop for FileReader {
    fn drop(&mut self) {
        if let Some(writes) = &self.writes {
            writes.check(&self.path, &self.file);
        }
    }
}

#[cfg(test)]
mod tests;
