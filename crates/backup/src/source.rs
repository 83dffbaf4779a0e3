//! Reads a folder for a backup, and keeps what could not be read. The library leaves such files out and goes on.

use rustic_core::{
    ErrorKind, Excludes, LocalSource, LocalSourceFilterOptions, LocalSourceSaveOptions, ReadSource,
    ReadSourceEntry, ReadSourceOpen, RusticError, RusticResult,
};
use rustix::fs::{Mode, OFlags, ResolveFlags, open, openat, openat2};
use rustix::io::Errno;
use std::error::Error as _;
use std::fs;
use std::io::{self, Read};
use std::os::fd::OwnedFd;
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

    /// Programs remove files while the backup runs. That is no fault.
    fn note_error(&self, error: &RusticError, path: Option<&Path>) {
        let mut cause = error.source();
        let mut last = None;
        while let Some(next) = cause {
            if next.downcast_ref::<io::Error>().is_some_and(|io| io.kind() == io::ErrorKind::NotFound) {
                return;
            }
            last = Some(next.to_string());
            cause = next.source();
        }
        let what = last.unwrap_or_else(|| error.to_string());
        self.note(match path {
            Some(path) => format!("{}: {what}", path.display()),
            None => what,
        });
    }
}

/// The files below a folder. The program that writes there may exchange a file for a link at any moment, and this reads with
/// other rights than the program's. So files are opened below the folder, and never through a link.
pub(crate) struct BackupSource {
    files: LocalSource,
    excluded: Vec<PathBuf>,
    root: Arc<Root>,
    unreadable: FirstReadError,
}

struct Root {
    path: PathBuf,
    folder: OwnedFd,
}

impl Root {
    fn open(&self, path: &Path) -> io::Result<fs::File> {
        let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::NOFOLLOW;
        let below = path.strip_prefix(&self.path).map_err(io::Error::other)?;
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        let file = match openat2(&self.folder, below, flags, Mode::empty(), resolve) {
            // Linux before 5.6, and some containers.
            Err(Errno::NOSYS | Errno::PERM) => self.open_by_parts(below, flags)?,
            opened => opened?,
        };
        let file = fs::File::from(file);
        match file.metadata()?.is_file() {
            true => Ok(file),
            false => Err(io::Error::other("it is no file any more")),
        }
    }

    fn open_by_parts(&self, below: &Path, flags: OFlags) -> io::Result<OwnedFd> {
        let mut at = self.folder.try_clone()?;
        let folders = below.parent().into_iter().flat_map(Path::components);
        let folder = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC | OFlags::NOFOLLOW;
        for part in folders {
            at = openat(&at, part.as_os_str(), folder, Mode::empty())?;
        }
        let name = below.file_name().ok_or_else(|| io::Error::other("it has no name"))?;
        Ok(openat(&at, name, flags, Mode::empty())?)
    }
}

impl BackupSource {
    /// Reads `paths`, which are `folder` itself, or sorted entries of it.
    pub(crate) fn new(
        folder: &Path,
        paths: &[PathBuf],
        exclude: &[String],
        unreadable: FirstReadError,
    ) -> RusticResult<Self> {
        let files = LocalSource::new(
            LocalSourceSaveOptions::default(),
            &Excludes::default(),
            &LocalSourceFilterOptions::default(),
            paths,
        )?;
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let opened = open(folder, flags, Mode::empty()).map_err(|cause| {
            RusticError::with_source(
                ErrorKind::InputOutput,
                "The folder can't be opened.",
                io::Error::from(cause),
            )
        })?;
        let root = Arc::new(Root { path: folder.to_owned(), folder: opened });
        let excluded =
            exclude.iter().map(String::as_str).chain([IDENTITY_FILE]).map(|path| folder.join(path));
        Ok(Self { files, excluded: excluded.collect(), root, unreadable })
    }
}

impl ReadSource for BackupSource {
    type Open = File;
    type Iter = Entries;

    fn size(&self) -> RusticResult<Option<u64>> {
        self.files.size()
    }

    fn entries(&self) -> Entries {
        let (root, unreadable) = (Arc::clone(&self.root), self.unreadable.clone());
        Entries { files: self.files.entries(), excluded: self.excluded.clone(), root, unreadable }
    }
}

/// The file at the top of a folder in which a host notes whose volumes these are. It is not backed up: restored volumes
/// get their own.
pub const IDENTITY_FILE: &str = ".identity.json";

pub(crate) struct Entries {
    files: <LocalSource as ReadSource>::Iter,
    excluded: Vec<PathBuf>,
    root: Arc<Root>,
    unreadable: FirstReadError,
}

impl Iterator for Entries {
    type Item = RusticResult<ReadSourceEntry<File>>;

    fn next(&mut self) -> Option<Self::Item> {
        let is_excluded = |path: &Path| self.excluded.iter().any(|excluded| path.starts_with(excluded));
        let entry = self.files.find(|entry| !entry.as_ref().is_ok_and(|entry| is_excluded(&entry.path)))?;
        let entry = entry.inspect_err(|error| self.unreadable.note_error(error, None));
        Some(entry.map(|ReadSourceEntry { path, node, open }| {
            let file = |_by_path| File {
                root: Arc::clone(&self.root),
                path: path.clone(),
                unreadable: self.unreadable.clone(),
            };
            let open = open.map(file);
            ReadSourceEntry { path, node, open }
        }))
    }
}

pub(crate) struct File {
    root: Arc<Root>,
    path: PathBuf,
    unreadable: FirstReadError,
}

impl ReadSourceOpen for File {
    type Reader = FileReader;

    fn open(self) -> RusticResult<FileReader> {
        let Self { root, path, unreadable } = self;
        let file = root.open(&path).map_err(|cause| {
            RusticError::with_source(ErrorKind::InputOutput, "A file can't be opened.", cause)
        });
        let file = file.inspect_err(|error| unreadable.note_error(error, Some(&path)))?;
        Ok(FileReader { file, path, unreadable })
    }
}

pub(crate) struct FileReader {
    file: fs::File,
    path: PathBuf,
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

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn no_link_leads_out() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().join("data");
        fs::create_dir_all(root.join("a")).unwrap();
        fs::write(folder.path().join("other"), "x").unwrap();
        fs::write(root.join("a/own"), "x").unwrap();
        std::os::unix::fs::symlink(folder.path(), root.join("up")).unwrap();
        std::os::unix::fs::symlink("../other", root.join("link")).unwrap();
        let opened = open(&root, OFlags::PATH | OFlags::DIRECTORY, Mode::empty()).unwrap();
        let source = Root { path: root.clone(), folder: opened };
        for (name, is_own) in [("a/own", true), ("link", false), ("up/other", false), ("a", false)] {
            assert_eq!(source.open(&root.join(name)).is_ok(), is_own, "{name}");
            let by_parts = source.open_by_parts(Path::new(name), OFlags::RDONLY | OFlags::NOFOLLOW);
            assert_eq!(by_parts.is_ok(), is_own || name == "a", "{name}");
        }
    }
}
