//! Reads a folder for a backup, and keeps what could not be read. The library leaves such files out and goes on.

mod copy;
mod file_read;
mod root;
mod snapshot;
mod sqlite;
mod versions;
mod walk;
mod writes;

pub use snapshot::WriterPause;
#[cfg(test)]
pub(crate) use tests::wait_until_settled;
pub(crate) use versions::FileVersions;
pub(crate) use writes::Inconsistency;

use crate::Annotations;
use copy::{CopyReader, FileCopy};
use file_read::FileRead;
use ignore::{DirEntry, Walk};
use root::Root;
use rustic_core::jiff::Timestamp;
use rustic_core::{
    ErrorKind, LocalSourceSaveOptions, ReadSource, ReadSourceEntry, ReadSourceOpen, RusticError, RusticResult,
};
use snapshot::Snapshot;
use sqlite::DatabaseFile;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read};
use std::iter::{Flatten, Peekable};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use writes::{Change, ConcurrentWrites};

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
    context: Arc<ReadContext>,
    /// Takes the place of the folder's listing.
    snapshot: Option<Arc<Snapshot>>,
}

/// The files of one backup.
pub(crate) struct Selection<'a> {
    pub folder: &'a Path,
    /// The folder itself, or sorted entries of it.
    pub paths: &'a [PathBuf],
    /// Paths below the folder that are left out.
    pub exclude: &'a [String],
    /// Set if a program may write to them.
    pub versions: Option<FileVersions>,
    pub annotations: &'a Annotations,
    /// Set if that program may be paused for a snapshot.
    pub pause: Option<&'a WriterPause>,
}

struct ReadContext {
    root: Root,
    paths: Vec<PathBuf>,
    excluded: Vec<PathBuf>,
    unreadable: FirstReadError,
    /// `None` if no program writes to the files.
    writes: Option<ConcurrentWrites>,
    versions: Option<FileVersions>,
}

type Listing = Flatten<std::option::IntoIter<Walk>>;

impl ReadContext {
    fn list(&self) -> Listing {
        walk::walk(&self.paths, &self.excluded).into_iter().flatten()
    }

    /// A file that is gone does not fail the backup, but marks it: under a new name, it would be missing.
    fn note_error(&self, path: &Path, error: &(dyn std::error::Error + 'static)) {
        if !walk::is_gone(error) {
            self.unreadable.note(format!("{}: {error}", path.display()));
        } else if let Some(writes) = &self.writes {
            writes.note(Change::Removed, path);
        }
    }
}

impl BackupSource {
    pub(crate) fn new(
        &Selection { folder, paths, exclude, versions, .. }: &Selection<'_>,
    ) -> RusticResult<Self> {
        let root = Root::new(folder).map_err(|cause| {
            RusticError::with_source(ErrorKind::InputOutput, "The folder can't be opened.", cause)
        })?;
        let excluded =
            exclude.iter().map(String::as_str).chain([IDENTITY_FILE]).map(|path| folder.join(path));
        let context = Arc::new(ReadContext {
            root,
            paths: paths.to_vec(),
            excluded: excluded.collect(),
            unreadable: FirstReadError::default(),
            versions,
            writes: versions.map(|_| ConcurrentWrites::begin(folder)),
        });
        Ok(Self { context, snapshot: None })
    }

    /// The files as they are at one moment, for a pass whose parent has read them with the selection's versions. The error
    /// says why that is not possible.
    pub(crate) fn snapshot(selection: &Selection<'_>, pause: &WriterPause) -> io::Result<Self> {
        let Self { context, .. } = Self::new(selection).map_err(io::Error::other)?;
        let versions = selection.versions.ok_or(io::ErrorKind::InvalidInput)?;
        let snapshot = Snapshot::take(&context, versions, pause)?;
        if let Some((writes, path)) = context.writes.as_ref().zip(snapshot.rewritten.as_ref()) {
            writes.note(Change::Rewritten, path);
        }
        Ok(Self { context, snapshot: Some(Arc::new(snapshot)) })
    }

    /// Judges what was read. The error names a file that could not be read.
    pub(crate) fn finish(&self) -> Result<Option<Inconsistency>, String> {
        let ReadContext { root, unreadable, writes, .. } = &*self.context;
        // A snapshot can't have missed a file.
        let listing = self.snapshot.is_none().then(|| self.context.list()).into_iter().flatten();
        unreadable.first().map_or_else(|| Ok(writes.as_ref().and_then(|one| one.finish(root, listing))), Err)
    }

    /// Says, after a pass without a finding, why its files may still not be from one moment.
    pub(crate) fn find_related_changes(&self) -> Option<Inconsistency> {
        self.context
            .writes
            .as_ref()
            .filter(|_| self.snapshot.is_none())?
            .find_related(self.context.list().flatten())
    }
}

impl ReadSource for BackupSource {
    type Open = File;
    type Iter = Box<dyn Iterator<Item = RusticResult<ReadSourceEntry<File>>> + Send>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> Self::Iter {
        let context = Arc::clone(&self.context);
        match self.snapshot.clone() {
            Some(snapshot) => Box::new((0..snapshot.entries.len()).map(move |index| {
                let (path, node, copy) = snapshot.entries[index].clone();
                let open = Some(File { path: path.clone(), copy, context: Arc::clone(&context) });
                Ok(ReadSourceEntry { path, node, open })
            })),
            None => Box::new(Entries {
                files: context.list().peekable(),
                copies: BTreeMap::new(),
                superseded: BTreeSet::new(),
                context,
            }),
        }
    }
}

/// The file at the top of a folder in which a host notes whose volumes these are. It is not backed up: restored volumes
/// get their own.
pub const IDENTITY_FILE: &str = ".identity.json";

/// The files in the order of their paths, with copies in place of SQLite databases.
struct Entries {
    files: Peekable<Listing>,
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
                self.files
                    .peek()
                    .is_none_or(|file| file.as_ref().is_ok_and(|file| copy.as_path() <= file.path()))
            };
            if self.copies.keys().next().is_some_and(is_next) {
                return self.copies.pop_first().map(|(_, copy)| Ok(self.stamp(copy)));
            }
            let entry = match self.files.next()? {
                Ok(listed) => self.examine(listed),
                Err(error) => {
                    self.context.note_error(walk::path_of(&error).unwrap_or(&self.context.root.path), &error);
                    None
                }
            };
            if let Some(entry) = entry.filter(|entry| !self.copy_database(entry)) {
                return Some(Ok(self.stamp(entry)));
            }
        }
    }
}

impl Entries {
    /// Reads the metadata of a listed file. Returns `None` if the backup does not have it.
    fn examine(&mut self, listed: DirEntry) -> Option<ReadSourceEntry<File>> {
        let (path, kind) = (listed.path().to_owned(), listed.file_type()?);
        if let Some(writes) = &self.context.writes {
            writes.note_listed(&listed);
        }
        self.superseded.retain(|ahead| *ahead >= path);
        if (kind.is_dir() && listed.depth() == 0) || (kind.is_file() && self.superseded.contains(&path)) {
            return None;
        }
        let result = LocalSourceSaveOptions::default().map_entry(listed);
        let node = result.inspect_err(|error| self.context.note_error(&path, error)).ok()?.node;
        Some(ReadSourceEntry { open: Some(self.file(&path, None)), path, node })
    }

    fn stamp(&self, mut entry: ReadSourceEntry<File>) -> ReadSourceEntry<File> {
        if let Some(versions) = self.context.versions.filter(|_| entry.node.is_file()) {
            versions.stamp(&mut entry.node.meta);
        }
        entry
    }

    fn file(&self, path: &Path, copy: Option<FileCopy>) -> File {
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
        for DatabaseFile { suffix, copy, metadata } in copies {
            let (path, mut node) = (sqlite::with_suffix(&entry.path, suffix), entry.node.clone());
            node.name += suffix;
            // By the size and the times, the library decides whether the previous backup has this content.
            (node.meta.size, node.meta.inode, node.meta.links) =
                (metadata.len(), metadata.ino(), metadata.nlink());
            node.meta.mtime = metadata.modified().ok().and_then(|time| Timestamp::try_from(time).ok());
            node.meta.ctime = Timestamp::try_from(sqlite::change_time(&metadata)).ok();
            if !walk::is_below(&path, &self.context.excluded) {
                let open = Some(self.file(&path, Some(copy)));
                self.copies.insert(path.clone(), ReadSourceEntry { path, node, open });
            }
        }
        true
    }
}

pub(crate) struct File {
    path: PathBuf,
    copy: Option<FileCopy>,
    context: Arc<ReadContext>,
}

impl ReadSourceOpen for File {
    type Reader = FileReader;

    fn open(self) -> RusticResult<FileReader> {
        let Self { path, copy, context } = self;
        let open = || {
            if let Some(copy) = copy {
                return Ok((Content::Copy(copy.into_reader()), None));
            }
            let file = context.root.open(&path)?;
            let read = context.writes.is_some().then(|| FileRead::begin(&file)).transpose()?;
            Ok((Content::Original(file), read))
        };
        let (content, read) = open().map_err(|cause: io::Error| {
            context.note_error(&path, &cause);
            RusticError::with_source(ErrorKind::InputOutput, "A file can't be opened.", cause)
        })?;
        Ok(FileReader { content, path, read, context })
    }
}

enum Content {
    Original(fs::File),
    Copy(CopyReader),
}

pub(crate) struct FileReader {
    content: Content,
    path: PathBuf,
    /// `None` if nobody writes to this file.
    read: Option<FileRead>,
    context: Arc<ReadContext>,
}

impl Read for FileReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let result = match &mut self.content {
            Content::Original(file) => file.read(into),
            Content::Copy(copy) => copy.read(into),
        };
        let length = result.inspect_err(|cause| {
            if cause.kind() != io::ErrorKind::Interrupted {
                self.context.unreadable.note(format!("{}: {cause}", self.path.display()));
            }
        })?;
        self.read.iter_mut().for_each(|read| read.add(&into[..length]));
        Ok(length)
    }
}

impl Drop for FileReader {
    fn drop(&mut self) {
        if let Some((writes, read)) = self.context.writes.as_ref().zip(self.read.take())
            && let Content::Original(file) = &self.content
        {
            writes.check(&self.path, file, read);
        }
    }
}

#[cfg(test)]
mod tests;
