//! Decides what stays out of a bundle although it lies in a listed folder: by the lines of an `.atollignore`, which has
//! the format of a `.gitignore`, and then by the entries of `files` that begin with `!`.

use crate::pack::PackError;
use atoll_os::text;
use ignore::gitignore::{Gitignore, GitignoreBuilder};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Name of the file with the patterns.
pub(crate) const FILE: &str = ".atollignore";
const FILE_BYTES_MAX: u64 = 256 * 1024;

/// Reads an ignore file. One that does not exist is empty.
pub(crate) fn read_patterns(folder: &Path, name: &str) -> Result<String, PackError> {
    let read = || {
        let mut bytes = Vec::new();
        File::open(folder.join(name))?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
        decode(&bytes)
    };
    match read() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        result => result.map_err(|source| PackError::Io { path: name.to_owned(), source }),
    }
}

/// A line in UTF-8 that was added to a file in UTF-16 decodes as characters from U+0900 on, and would leave nothing out.
fn decode(bytes: &[u8]) -> io::Result<String> {
    let patterns = text::read(bytes, FILE_BYTES_MAX)?;
    let is_utf16 = std::str::from_utf8(bytes).is_err();
    let doubtful = text::lines(&patterns).position(|line| is_utf16 && line.contains(|c| c >= '\u{900}'));
    doubtful.map_or(Ok(patterns), |index| {
        let what = format!(
            "line {} may be in another encoding than the file's UTF-16: check it, and save the file as UTF-8",
            index + 1
        );
        Err(io::Error::new(io::ErrorKind::InvalidData, what))
    })
}

/// Matches the paths that stay out.
pub(crate) struct LeftOut(Gitignore);

impl LeftOut {
    /// Reads the patterns for the packed `folder`. `entries` are the texts after `!`.
    pub(crate) fn new(folder: &Path, entries: &[String]) -> Result<Self, PackError> {
        // Paths are matched from the top of the bundle, wherever that lies.
        let mut builder = GitignoreBuilder::new("");
        let lines = read_patterns(folder, FILE)?;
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

#[cfg(test)]
mod tests {
    #[test]
    fn a_line_in_utf8_is_found_anywhere_in_a_file_in_utf16() {
        assert_eq!(super::decode(b"\xff\xfe\xe9\0\n\0").ok().as_deref(), Some("é\n"));
        for rest in ["secret.txt", "secret.txt\r\nb\0\n\0", "é"] {
            let error = super::decode(&[b"\xff\xfea\0\n\0", rest.as_bytes()].concat()).err();
            assert!(error.is_some_and(|error| error.to_string().starts_with("line 2 ")), "{rest}");
        }
    }
}
