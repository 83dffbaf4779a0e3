//! The files that detection reads.

use crate::sources::{self, Sources};
use std::cell::OnceCell;
use std::collections::VecDeque;
use std::rc::Rc;

/// Maximum entries of a search. Settings are near the top, which comes first.
const ENTRIES_MAX: usize = 2_000;

/// A repository's files. Paths are relative to its root, which is the empty path.
pub trait Repository {
    /// The text of a file; `None` if it is missing, too long or no text.
    fn read(&self, path: &str) -> Option<String>;
    /// Whether there is a file or folder.
    fn exists(&self, path: &str) -> bool;
    /// The names in a folder, in any order.
    fn names(&self, path: &str) -> Vec<String>;
}

/// A folder of a repository.
#[derive(Clone)]
pub(crate) struct Folder<'r> {
    repository: &'r dyn Repository,
    path: String,
    sources: Rc<OnceCell<Sources>>,
}

impl<'r> Folder<'r> {
    pub(crate) fn root(repository: &'r dyn Repository) -> Self {
        Self { repository, path: String::new(), sources: Rc::default() }
    }

    pub(crate) fn top(&self) -> Self {
        Self::root(self.repository)
    }

    pub(crate) fn below(&self, name: &str) -> Self {
        Self { repository: self.repository, path: join(&self.path, name), sources: Rc::default() }
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// Its lines end with LF, whatever the file has.
    pub(crate) fn read(&self, name: &str) -> Option<String> {
        Some(self.repository.read(&join(&self.path, name))?.replace("\r\n", "\n").replace('\r', "\n"))
    }

    pub(crate) fn read_toml(&self, name: &str) -> Option<toml::Table> {
        self.read(name)?.parse().ok()
    }

    pub(crate) fn read_json(&self, name: &str) -> Option<serde_json::Value> {
        serde_json::from_str(&self.read(name)?).ok()
    }

    /// The source files below it, which are read at the first call.
    pub(crate) fn sources(&self) -> &Sources {
        self.sources.get_or_init(|| Sources::read(self.paths(sources::SKIPPED), |path| self.read(path)))
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.repository.exists(&join(&self.path, name))
    }

    /// Whether a build gets this file or folder: some repositories ignore their lock files.
    pub(crate) fn uploads(&self, name: &str) -> bool {
        let names_it = |list: String| list.lines().any(|line| line.trim().trim_matches('/') == name);
        self.has(name)
            && ![".gitignore", ".dockerignore"].iter().filter_map(|list| self.read(list)).any(names_it)
    }

    /// The first of these that the folder has.
    pub(crate) fn first<'n>(&self, names: &[&'n str]) -> Option<&'n str> {
        names.iter().copied().find(|name| self.has(name))
    }

    /// The names in the folder, sorted, without hidden ones.
    pub(crate) fn names(&self) -> Vec<String> {
        let mut names = self.repository.names(&self.path);
        names.retain(|name| !name.starts_with('.'));
        names.sort();
        names
    }

    /// The relative paths of the files and folders below it, top first, without the content of the `skipped` folders. A
    /// name without a dot is taken for a folder's.
    pub(crate) fn paths(&self, skipped: &[&str]) -> Vec<String> {
        let (mut folders, mut paths) = (VecDeque::from([String::new()]), Vec::new());
        while let Some(folder) = folders.pop_front().filter(|_| paths.len() < ENTRIES_MAX) {
            for name in self.below(&folder).names().into_iter().take(ENTRIES_MAX - paths.len()) {
                let path = join(&folder, &name);
                folders
                    .extend((!name.contains('.') && !skipped.contains(&name.as_str())).then(|| path.clone()));
                paths.push(path);
            }
        }
        paths
    }
}

pub(crate) fn join(folder: &str, name: &str) -> String {
    match (folder, name) {
        (path, "" | ".") | ("", path) => path.to_owned(),
        _ => format!("{folder}/{name}"),
    }
}
