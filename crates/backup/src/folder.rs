//! Repositories in folders of this machine.

use crate::storage::{FileName, Range, RepositoryFileKind, Storage};
use atoll_process::files::private_dir;
use bytes::Bytes;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The ending of files that are being written.
const UNFINISHED: &str = ".part";

/// A repository in a folder.
#[derive(Debug, Clone)]
pub struct Folder(PathBuf);

/// A file that is being written. It appears under its name when it is whole.
#[derive(Debug)]
pub struct NewFile {
    file: File,
    path: PathBuf,
    is_finished: bool,
}

impl Folder {
    /// The repository in `path`, which need not exist yet.
    #[must_use]
    pub fn new(path: &Path) -> Self {
        Self(path.to_owned())
    }

    /// Lists the ids and sizes of all files of a kind.
    ///
    /// # Errors
    /// A folder can't be read.
    pub fn list(&self, kind: RepositoryFileKind) -> io::Result<Vec<(String, u64)>> {
        let top = self.0.join(kind.as_str());
        if kind == RepositoryFileKind::Config {
            return match fs::metadata(&top) {
                Ok(data) => Ok(vec![(String::new(), data.len())]),
                Err(cause) => absent(cause).map(|()| Vec::new()),
            };
        }
        let mut found = Vec::new();
        for entry in entries(&top)? {
            match kind {
                RepositoryFileKind::Data => {
                    entries(&entry.path())?.into_iter().try_for_each(|file| add(&mut found, &file))?
                }
                _ => add(&mut found, &entry)?,
            }
        }
        Ok(found)
    }

    /// Lists the names of the repositories in a folder, which need not exist.
    ///
    /// # Errors
    /// It can't be read.
    pub fn repositories(parent: &Path) -> io::Result<Vec<String>> {
        Ok(entries(parent)?.iter().filter_map(|entry| entry.file_name().into_string().ok()).collect())
    }

    /// Opens a file, at the start of a part of it.
    ///
    /// # Errors
    /// It is not there, or can't be read.
    pub fn open(&self, file: &FileName, range: Option<Range>) -> io::Result<io::Take<File>> {
        let mut opened = File::open(self.0.join(file.path()))?;
        match range {
            None => Ok(opened.take(u64::MAX)),
            Some(range) => {
                opened.seek(SeekFrom::Start(range.offset.into()))?;
                Ok(opened.take(range.length.into()))
            }
        }
    }

    /// Begins a file.
    ///
    /// # Errors
    /// It can't be created.
    pub fn create(&self, file: &FileName) -> io::Result<NewFile> {
        let path = self.0.join(file.path());
        let folder = path.parent().unwrap_or(&self.0);
        if !folder.is_dir() {
            private_dir(folder)?;
        }
        let file =
            OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(unfinished(&path))?;
        Ok(NewFile { file, path, is_finished: false })
    }

    /// Removes a file, if it is there.
    ///
    /// # Errors
    /// It can't be removed.
    pub fn remove(&self, file: &FileName) -> io::Result<()> {
        fs::remove_file(self.0.join(file.path())).or_else(absent)
    }

    /// Removes the repository with all backups.
    ///
    /// # Errors
    /// A file can't be removed.
    pub fn remove_all(&self) -> io::Result<()> {
        fs::remove_dir_all(&self.0).or_else(absent)
    }
}

impl NewFile {
    /// Adds to the file.
    ///
    /// # Errors
    /// The disk is full or broken.
    pub fn write(&mut self, piece: &[u8]) -> io::Result<()> {
        self.file.write_all(piece)
    }

    /// Gives the file its name, once it is on the disk.
    ///
    /// # Errors
    /// As for [`Self::write`].
    pub fn finish(mut self) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(unfinished(&self.path), &self.path)?;
        self.is_finished = true;
        self.path.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all())
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        if !self.is_finished {
            let _gone = fs::remove_file(unfinished(&self.path)).is_err();
        }
    }
}

fn unfinished(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(UNFINISHED);
    name.into()
}

fn absent(cause: io::Error) -> io::Result<()> {
    if cause.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(cause) }
}

fn entries(folder: &Path) -> io::Result<Vec<fs::DirEntry>> {
    match fs::read_dir(folder) {
        Ok(entries) => entries.collect(),
        Err(cause) => absent(cause).map(|()| Vec::new()),
    }
}

fn add(found: &mut Vec<(String, u64)>, entry: &fs::DirEntry) -> io::Result<()> {
    let Ok(name) = entry.file_name().into_string() else { return Ok(()) };
    if !name.ends_with(UNFINISHED) {
        match entry.metadata() {
            Ok(data) => found.push((name, data.len())),
            Err(cause) => absent(cause)?,
        }
    }
    Ok(())
}

impl Storage for Folder {
    fn list(&self, kind: RepositoryFileKind) -> Result<Vec<(String, u64)>, String> {
        self.list(kind).map_err(|cause| cause.to_string())
    }

    fn read(&self, file: &FileName, range: Option<Range>) -> Result<Bytes, String> {
        let mut content = Vec::new();
        let read = self.open(file, range).and_then(|mut opened| opened.read_to_end(&mut content));
        read.map_err(|cause| format!("{}: {cause}", file.path()))?;
        Ok(content.into())
    }

    fn write(&self, file: &FileName, content: Bytes) -> Result<(), String> {
        let write = || {
            let mut new = self.create(file)?;
            new.write(&content)?;
            new.finish()
        };
        write().map_err(|cause: io::Error| format!("{}: {cause}", file.path()))
    }

    fn remove(&self, file: &FileName) -> Result<(), String> {
        self.remove(file).map_err(|cause| format!("{}: {cause}", file.path()))
    }
}
