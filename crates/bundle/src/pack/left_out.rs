//! Decides what stays out of a bundle although it lies in a listed folder: by the lines of an `.atollignore`, which has
//! the format of a `.gitignore`, and then by the entries of `files` that begin with `!`.

use crate::pack::PackError;
use atoll_os::text;
use ignore::gitignore::{Gitignore, GitignoreBuilder};
use std::io;
use std::path::Path;

/// Name of the file with the patterns.
pub(crate) const FILE: &str = ".atollignore";
const FILE_BYTES_MAX: u64 = 256 * 1024;

/// Matches the paths that stay out.
pub(crate) struct LeftOut(Gitignore);

impl LeftOut {
    /// Reads the patterns for the packed `folder`. `entries` are the texts after `!`.
    pub(crate) fn new(folder: &Path, entries: &[String]) -> Result<Self, PackError> {
        // Paths are matched from the top of the bundle, wherever that lies.
        let mut builder = GitignoreBuilder::new("");
        let lines = match text::read_file(&folder.join(FILE), FILE_BYTES_MAX) {
            Ok(lines) => lines,
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            Err(source) => return Err(PackError::Io { path: FILE.to_owned(), source }),
        };
        for (number, line) in text::lines(&lines).enumerate() {
            let place = || format!("line {} of {FILE}", number + 1);
            add(&mut builder, line, place)?;
        }
        for entry in entries {
            add(&mut builder, entry, || format!("`!{entry}`"))?;
        }
        let matcher = builder.build().map_err(|error| pattern(FILE.to_owned(), &error))?;
        Ok(Self(matcher))
    }

    /// Leaves out only the file with the patterns.
    pub(crate) fn none() -> Self {
        Self(Gitignore::empty())
    }

    /// Whether this path itself stays out. Does not check the folders above it.
    pub(crate) fn has(&self, path: &str, is_folder: bool) -> bool {
        path == FILE || self.0.matched(path, is_folder).is_ignore()
    }

    /// Whether this path, or a folder above it, stays out.
    pub(crate) fn has_on_the_way(&self, path: &str, is_folder: bool) -> bool {
        path == FILE || self.0.matched_path_or_any_parents(path, is_folder).is_ignore()
    }
}

fn add(builder: &mut GitignoreBuilder, line: &str, place: impl Fn() -> String) -> Result<(), PackError> {
    builder.add_line(None, line).map(|_| ()).map_err(|error| pattern(place(), &error))
}

fn pattern(place: String, error: &ignore::Error) -> PackError {
    PackError::Pattern { place, why: error.to_string() }
}
