//! The files of a repository, by name.

use crate::source::FirstReadError;
use bytes::Bytes;
use rustic_core::{BytesList, ErrorKind, FileType, Id, ReadBackend, RusticError, RusticResult, WriteBackend};
use std::fmt::Debug;
use std::sync::Arc;

/// The kinds of files in a repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RepositoryFileKind {
    /// The single file that describes the repository.
    Config,
    Keys,
    Snapshots,
    Index,
    Data,
    /// The [archive of a log](crate::ArchiveEntry), which restic ignores. These files are not named by their hash.
    Log,
}

impl RepositoryFileKind {
    const ALL: [Self; 6] = [Self::Config, Self::Keys, Self::Snapshots, Self::Index, Self::Data, Self::Log];

    /// The folder's name; the file's for [`RepositoryFileKind::Config`].
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Config => "config",
            Self::Keys => "keys",
            Self::Snapshots => "snapshots",
            Self::Index => "index",
            Self::Data => "data",
            Self::Log => "log",
        }
    }

    /// Finds a kind by its name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == name)
    }

    const fn of(file: FileType) -> Self {
        match file {
            FileType::Config => Self::Config,
            FileType::Key => Self::Keys,
            FileType::Snapshot => Self::Snapshots,
            FileType::Index => Self::Index,
            FileType::Pack => Self::Data,
        }
    }
}

/// The name of a file in a repository.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileName {
    kind: RepositoryFileKind,
    /// SHA-256 in hex; empty for [`RepositoryFileKind::Config`].
    id: String,
}

impl FileName {
    /// The file that describes a repository.
    pub const CONFIG: Self = Self { kind: RepositoryFileKind::Config, id: String::new() };

    /// Checks the id. Returns `None` if it is none.
    #[must_use]
    pub fn new(kind: RepositoryFileKind, id: &str) -> Option<Self> {
        let is_hex = id.len() == 64 && id.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b));
        let is_valid = if kind == RepositoryFileKind::Config { id.is_empty() } else { is_hex };
        is_valid.then(|| Self { kind, id: id.to_owned() })
    }

    pub(crate) fn of(file: FileType, id: &Id) -> Self {
        let kind = RepositoryFileKind::of(file);
        let id =
            if kind == RepositoryFileKind::Config { String::new() } else { id.to_hex().as_str().to_owned() };
        Self { kind, id }
    }

    /// The file's kind.
    #[must_use]
    pub fn kind(&self) -> RepositoryFileKind {
        self.kind
    }

    /// The file's id; empty for [`RepositoryFileKind::Config`].
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Where restic expects it, from the repository's root.
    #[must_use]
    pub fn path(&self) -> String {
        match self.kind {
            RepositoryFileKind::Config => "config".to_owned(),
            RepositoryFileKind::Data => format!("data/{}/{}", &self.id[..2], self.id),
            kind => format!("{}/{}", kind.as_str(), self.id),
        }
    }
}

/// A part of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Range {
    pub offset: u32,
    pub length: u32,
}

/// Where a repository's files are. Calls block, from several threads at a time. The error is for people.
pub trait Storage: Debug + Send + Sync + 'static {
    /// Lists the ids and sizes of all files of a kind.
    ///
    /// # Errors
    /// The storage can't be reached or refuses.
    fn list(&self, kind: RepositoryFileKind) -> Result<Vec<(String, u64)>, String>;

    /// Reads a file, or a part of it.
    ///
    /// # Errors
    /// There is no such file, or the storage can't be reached or refuses.
    fn read(&self, file: &FileName, range: Option<Range>) -> Result<Bytes, String>;

    /// Writes a file as a whole.
    ///
    /// # Errors
    /// The storage can't be reached or refuses.
    fn write(&self, file: &FileName, content: Bytes) -> Result<(), String>;

    /// Removes a file.
    ///
    /// # Errors
    /// The storage can't be reached or refuses.
    fn remove(&self, file: &FileName) -> Result<(), String>;
}

/// A storage, as the library wants it.
#[derive(Debug)]
pub(crate) struct Backend {
    pub(crate) storage: Arc<dyn Storage>,
    /// Tells a failure of the storage from damaged content, which the library's errors don't.
    pub(crate) read_error: FirstReadError,
}

pub(crate) fn failed(what: String) -> Box<RusticError> {
    RusticError::new(ErrorKind::Backend, "{what}").attach_context("what", what)
}

impl Backend {
    fn read_failure(&self, path: &str, cause: &str) -> Box<RusticError> {
        let cause = format!("{path}: {cause}");
        self.read_error.note(cause.clone());
        failed(cause)
    }
}

impl ReadBackend for Backend {
    fn location(&self) -> String {
        "atoll".to_owned()
    }

    fn list_with_size(&self, file: FileType) -> RusticResult<Vec<(Id, u32)>> {
        let kind = RepositoryFileKind::of(file);
        let all = self.storage.list(kind).map_err(|cause| self.read_failure(kind.as_str(), &cause))?;
        // Others may have left files here.
        let id = |text: &str| if file == FileType::Config { Some(Id::default()) } else { text.parse().ok() };
        let entry = |(name, size): (String, u64)| Some((id(&name)?, u32::try_from(size).unwrap_or(u32::MAX)));
        Ok(all.into_iter().filter_map(entry).collect())
    }

    fn read_full(&self, file: FileType, id: &Id) -> RusticResult<Bytes> {
        let name = FileName::of(file, id);
        self.storage.read(&name, None).map_err(|cause| self.read_failure(&name.path(), &cause))
    }

    fn read_partial(
        &self,
        file: FileType,
        id: &Id,
        _cacheable: bool,
        offset: u32,
        length: u32,
    ) -> RusticResult<Bytes> {
        let name = FileName::of(file, id);
        let content = self.storage.read(&name, Some(Range { offset, length })).and_then(|content| {
            if content.len() == length as usize { Ok(content) } else { Err("it is truncated".to_owned()) }
        });
        content.map_err(|cause| self.read_failure(&name.path(), &cause))
    }

    fn warmup_path(&self, file: FileType, id: &Id) -> String {
        FileName::of(file, id).path()
    }
}

impl WriteBackend for Backend {
    fn write_bytes(&self, file: FileType, id: &Id, _cacheable: bool, content: BytesList) -> RusticResult<()> {
        let mut parts = content.into_vec();
        let content = match parts.len() {
            1 => parts.remove(0),
            _ => parts.concat().into(),
        };
        self.storage.write(&FileName::of(file, id), content).map_err(failed)
    }

    fn remove(&self, file: FileType, id: &Id, _cacheable: bool) -> RusticResult<()> {
        self.storage.remove(&FileName::of(file, id)).map_err(failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_hashes_and_lead_nowhere_else() {
        let id = "ab".repeat(32);
        let path = |kind, id: &str| FileName::new(kind, id).map(|name| name.path());
        assert_eq!(path(RepositoryFileKind::Data, &id), Some(format!("data/ab/{id}")));
        assert_eq!(path(RepositoryFileKind::Config, ""), Some("config".to_owned()));
        let long = "../".repeat(22);
        for wrong in ["", "..", &long[..64], &id.to_uppercase(), &id[1..]] {
            assert_eq!(path(RepositoryFileKind::Index, wrong), None, "{wrong}");
        }
        assert_eq!(path(RepositoryFileKind::Config, &id), None);
    }
}
