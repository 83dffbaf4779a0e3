//! The list of what a bundle contains.

mod links;
#[cfg(test)]
mod tests;

use crate::digest::Digest;
use crate::path::{self, PathFault, ancestors};
use links::Tree;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::fmt::Write;

/// Most entries in a bundle.
pub const ENTRIES_MAX: usize = 250_000;
/// Most bytes of all files in a bundle together: 4 GiB.
pub const BYTES_MAX: u64 = 4 << 30;
/// Longest canonical text of a list: 48 MiB.
pub const LIST_BYTES_MAX: usize = 48 << 20;

const HEAD: &str = "atoll bundle 1\n";

/// One entry of a bundle. Folders with content are not listed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase", deny_unknown_fields)]
pub enum Entry {
    /// A regular file.
    File {
        /// Path in the bundle, with `/` between names.
        path: String,
        /// Whether the file is executable. No other bit of its mode is kept.
        #[serde(default)]
        executable: bool,
        /// Size in bytes.
        size: u64,
        /// Digest of the content.
        sha256: Digest,
    },
    /// A symbolic link.
    Link {
        /// Path of the link in the bundle.
        path: String,
        /// Target as written in the link: a path relative to the link's folder.
        target: String,
    },
    /// An empty folder.
    Folder {
        /// Path of the folder in the bundle.
        path: String,
    },
}

impl Entry {
    /// Path in the bundle.
    #[must_use]
    pub fn path(&self) -> &str {
        match self {
            Self::File { path, .. } | Self::Link { path, .. } | Self::Folder { path } => path,
        }
    }
}

/// Why entries, or a text, make no valid list.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ListError {
    /// There are no entries.
    #[error("a bundle holds at least one file")]
    Empty,
    /// There are more than [`ENTRIES_MAX`] entries.
    #[error("a bundle has at most {ENTRIES_MAX} files and links")]
    TooMany,
    /// The files have more than [`BYTES_MAX`] bytes together.
    #[error("the files of a bundle have at most {} GiB together", BYTES_MAX >> 30)]
    TooLarge,
    /// The canonical text has more than [`LIST_BYTES_MAX`] bytes.
    #[error("the names of a bundle's files have at most {} MiB together", LIST_BYTES_MAX >> 20)]
    ListTooLong,
    /// A path is not allowed.
    #[error("the path `{}` is not allowed: {fault}", shown(.path))]
    Path {
        /// The path.
        path: String,
        /// What is wrong with the path.
        fault: PathFault,
    },
    /// A path is listed twice.
    #[error("`{}` is listed twice", shown(.0))]
    Twice(String),
    /// A link and another name differ only in case. Where a file system treats them as one, links could leave the bundle.
    #[error("`{}` and `{}` differ only in upper and lower case: rename one of them", shown(.0), shown(.1))]
    Case(String, String),
    /// An entry lies below another entry, which can't have content.
    #[error("`{}` lies below `{}`, which is listed itself", shown(.path), shown(.above))]
    Below {
        /// Path of the lower entry.
        path: String,
        /// Path of the entry above it.
        above: String,
    },
    /// The target of a link is not allowed.
    #[error("the link `{}` -> `{}` is not allowed: {fault}", shown(.path), shown(.target))]
    Target {
        /// Path of the link.
        path: String,
        /// Target as written in the link.
        target: String,
        /// What is wrong with the target.
        fault: PathFault,
    },
    /// A link leads out of the bundle.
    #[error("the link `{}` -> `{}` leaves the bundle", shown(.path), shown(.target))]
    Leaves {
        /// Path of the link.
        path: String,
        /// Target as written in the link.
        target: String,
    },
    /// A link leads to nothing in the bundle.
    #[error("the link `{}` -> `{}` leads to nothing in the bundle: list that too", shown(.path), shown(.target))]
    Dangling {
        /// Path of the link.
        path: String,
        /// Target as written in the link.
        target: String,
    },
    /// A link leads in a circle, or through too many others.
    #[error("the link `{}` leads in a circle, or over too many others", shown(.0))]
    Circle(String),
    /// Two files have the same digest and different sizes.
    #[error("`{}` has the SHA-256 of another file and another size", shown(.0))]
    Sizes(String),
    /// A line of a text can't be read, counted from 1. 0 means that the text is not canonical.
    #[error("line {0} of the bundle's list cannot be read")]
    Text(usize),
}

/// Escapes and shortens text for messages: hostile text must not move a terminal's cursor.
fn shown(text: &str) -> String {
    text.chars().take(200).flat_map(char::escape_debug).collect()
}

/// Checked entries of a bundle, sorted by path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct List {
    entries: Vec<Entry>,
    size: u64,
    text: String,
    digest: Digest,
}

impl List {
    /// Checks entries, which may come in any order.
    pub fn new(mut entries: Vec<Entry>) -> Result<Self, ListError> {
        if entries.is_empty() {
            return Err(ListError::Empty);
        }
        if entries.len() > ENTRIES_MAX {
            return Err(ListError::TooMany);
        }
        entries.sort_by(|a, b| a.path().cmp(b.path()));
        let size = check_each(&entries)?;
        let tree = Tree::new(&entries);
        check_names(&entries, &tree)?;
        tree.check_links()?;
        let text = text_of(&entries);
        if text.len() > LIST_BYTES_MAX {
            return Err(ListError::ListTooLong);
        }
        Ok(Self { size, digest: Digest::of(text.as_bytes()), text, entries })
    }

    /// Parses a canonical text.
    pub fn parse(text: &str) -> Result<Self, ListError> {
        if text.len() > LIST_BYTES_MAX {
            return Err(ListError::ListTooLong);
        }
        let lines =
            text.strip_prefix(HEAD).and_then(|rest| rest.strip_suffix('\n')).ok_or(ListError::Text(1))?;
        let mut entries = Vec::new();
        for (at, line) in lines.split('\n').enumerate() {
            if entries.len() >= ENTRIES_MAX {
                return Err(ListError::TooMany);
            }
            entries.push(entry_of(line).ok_or(ListError::Text(at + 2))?);
        }
        let list = Self::new(entries)?;
        // The entries have another order, or a number has leading zeros: the text is not canonical.
        if list.text == text { Ok(list) } else { Err(ListError::Text(0)) }
    }

    /// Returns the canonical text.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Digest of the bundle: the SHA-256 of its canonical text.
    #[must_use]
    pub const fn digest(&self) -> Digest {
        self.digest
    }

    /// Size of all files together, in bytes.
    #[must_use]
    pub const fn size(&self) -> u64 {
        self.size
    }

    /// Entries, sorted by path.
    #[must_use]
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Returns each content once, with its size, in the order of first use.
    #[must_use]
    pub fn contents(&self) -> Vec<(Digest, u64)> {
        let mut seen = std::collections::HashSet::new();
        let files = self.entries.iter().filter_map(|entry| match entry {
            Entry::File { sha256, size, .. } => Some((*sha256, *size)),
            Entry::Link { .. } | Entry::Folder { .. } => None,
        });
        files.filter(|(digest, _)| seen.insert(*digest)).collect()
    }

    /// Returns the file at `path`, which may contain `.` and `..` and lead through links; `None` if there is no file.
    #[must_use]
    pub fn file(&self, path: &str) -> Option<&Entry> {
        Tree::new(&self.entries).file(path)
    }

    /// Returns the path of the file or folder to which each link leads, by the link's path.
    #[must_use]
    pub fn link_targets(&self) -> HashMap<&str, String> {
        let tree = Tree::new(&self.entries);
        let links = self.entries.iter().filter(|entry| matches!(entry, Entry::Link { .. })).map(Entry::path);
        links.filter_map(|path| Some((path, tree.canonical(path)?))).collect()
    }
}

/// Checks each entry by itself, and returns the size of all files.
fn check_each(entries: &[Entry]) -> Result<u64, ListError> {
    let mut total: u64 = 0;
    let mut sizes: HashMap<Digest, u64> = HashMap::new();
    for entry in entries {
        path::check(entry.path())
            .map_err(|fault| ListError::Path { path: entry.path().to_owned(), fault })?;
        match entry {
            Entry::File { path, size, sha256, .. } => {
                total =
                    total.checked_add(*size).filter(|sum| *sum <= BYTES_MAX).ok_or(ListError::TooLarge)?;
                // Unpacking would take the content for damaged, and remove it from the store that others use.
                if *sizes.entry(*sha256).or_insert(*size) != *size {
                    return Err(ListError::Sizes(path.clone()));
                }
            }
            Entry::Link { path, target } => path::check_target(target)
                .map_err(|fault| ListError::Target { path: path.clone(), target: target.clone(), fault })?,
            Entry::Folder { .. } => {}
        }
    }
    Ok(total)
}

/// Checks the sorted entries against each other.
fn check_names(entries: &[Entry], tree: &Tree<'_>) -> Result<(), ListError> {
    if let Some(pair) = entries.windows(2).find(|pair| pair[0].path() == pair[1].path()) {
        return Err(ListError::Twice(pair[0].path().to_owned()));
    }
    let is_link = |path| matches!(tree.entry(path), Some(Entry::Link { .. }));
    let mut folded: HashMap<String, &str> = HashMap::new();
    let mut before = "";
    for path in entries.iter().map(Entry::path) {
        // The folders that it shares with the entry before have been checked.
        let shared = before.bytes().zip(path.bytes()).take_while(|(a, b)| a == b).count();
        let folders = || ancestors(path).filter(move |above| above.len() >= shared);
        before = path;
        if let Some(above) = folders().find(|above| tree.entry(above).is_some()) {
            return Err(ListError::Below { path: path.to_owned(), above: above.to_owned() });
        }
        for name in folders().chain([path]) {
            let other = *folded.entry(name.to_lowercase()).or_insert(name);
            if other != name && [other, name].into_iter().any(is_link) {
                return Err(ListError::Case(other.to_owned(), name.to_owned()));
            }
        }
    }
    Ok(())
}

/// Returns the canonical text. Fields are separated by tabs, which no path contains.
fn text_of(entries: &[Entry]) -> String {
    let mut text = String::from(HEAD);
    for entry in entries {
        // Writing to a string does not fail.
        let _written = match entry {
            Entry::File { path, executable, size, sha256 } => {
                let mode = if *executable { "x" } else { "-" };
                writeln!(text, "file\t{mode}\t{size}\t{sha256}\t{path}")
            }
            Entry::Link { path, target } => writeln!(text, "link\t{target}\t{path}"),
            Entry::Folder { path } => writeln!(text, "folder\t{path}"),
        };
    }
    text
}

fn entry_of(line: &str) -> Option<Entry> {
    let fields: Vec<&str> = line.splitn(6, '\t').collect();
    Some(match fields.as_slice() {
        ["file", mode @ ("x" | "-"), size, sha256, path] => Entry::File {
            path: (*path).to_owned(),
            executable: *mode == "x",
            size: size.parse().ok()?,
            sha256: sha256.parse().ok()?,
        },
        ["link", target, path] => Entry::Link { path: (*path).to_owned(), target: (*target).to_owned() },
        ["folder", path] => Entry::Folder { path: (*path).to_owned() },
        _ => return None,
    })
}
