//! Resolves links within a list, without a file system.

use super::{Entry, ListError};
use std::collections::{HashMap, HashSet, VecDeque};

/// Most links that may lead to one another in a row.
const HOPS_MAX: usize = 16;
/// Most names examined for all links of a list together, so that a list can't keep its reader busy.
const STEPS_MAX: usize = 2_000_000;

/// The entries of a list as a tree.
pub(super) struct Tree<'a> {
    entries: HashMap<&'a str, &'a Entry>,
    folders: HashSet<&'a str>,
}

enum LinkFault {
    Outside,
    Nowhere,
    Circle,
}

impl<'a> Tree<'a> {
    pub(super) fn new(entries: &'a [Entry]) -> Self {
        let mut folders = HashSet::new();
        for mut path in entries.iter().map(Entry::path) {
            // The folders above a known one are known too.
            while let Some((above, _)) = path.rsplit_once('/').filter(|(above, _)| folders.insert(*above)) {
                path = above;
            }
        }
        folders.extend(entries.iter().filter(|e| matches!(e, Entry::Folder { .. })).map(Entry::path));
        Self { entries: entries.iter().map(|entry| (entry.path(), entry)).collect(), folders }
    }

    pub(super) fn entry(&self, path: &str) -> Option<&'a Entry> {
        self.entries.get(path).copied()
    }

    /// Returns the file that a program would open at `path`.
    pub(super) fn file(&self, path: &str) -> Option<&'a Entry> {
        let found = self.resolve("", path, &mut 0).ok()?;
        self.entry(&found).filter(|entry| matches!(entry, Entry::File { .. }))
    }

    /// Returns the path of the file or folder to which `path` leads.
    pub(super) fn canonical(&self, path: &str) -> Option<String> {
        self.resolve("", path, &mut 0).ok()
    }

    /// Checks that every link leads to something in the tree, and never leaves the tree on its way.
    pub(super) fn check_links(&self) -> Result<(), ListError> {
        let mut steps = 0;
        for entry in self.entries.values() {
            let Entry::Link { path, target } = entry else { continue };
            let folder = path.rsplit_once('/').map_or("", |(folder, _)| folder);
            let (path, target) = (path.clone(), target.clone());
            match self.resolve(folder, &target, &mut steps) {
                Ok(_) => {}
                Err(LinkFault::Outside) => return Err(ListError::Leaves { path, target }),
                Err(LinkFault::Nowhere) => return Err(ListError::Dangling { path, target }),
                Err(LinkFault::Circle) => return Err(ListError::Circle(path)),
            }
        }
        Ok(())
    }

    /// Resolves `target` from `folder` as the kernel does: `..` applies to where a link has led, not to where it was
    /// written.
    fn resolve(&self, folder: &str, target: &str, steps: &mut usize) -> Result<String, LinkFault> {
        let mut at = folder.to_owned();
        let mut ahead: VecDeque<String> = target.split('/').map(str::to_owned).collect();
        let mut hops = 0;
        while let Some(name) = ahead.pop_front() {
            *steps += 1;
            if *steps > STEPS_MAX {
                return Err(LinkFault::Circle);
            }
            // Nothing may follow a file, not even a `/`: it is not a folder.
            if !at.is_empty() && !self.folders.contains(at.as_str()) {
                return Err(LinkFault::Nowhere);
            }
            if name.is_empty() || name == "." {
                continue;
            }
            if name == ".." {
                if at.is_empty() {
                    return Err(LinkFault::Outside);
                }
                at.truncate(at.rfind('/').unwrap_or(0));
                continue;
            }
            let next = if at.is_empty() { name } else { format!("{at}/{name}") };
            match self.entry(&next) {
                Some(Entry::Link { target, .. }) => {
                    hops += 1;
                    if hops > HOPS_MAX {
                        return Err(LinkFault::Circle);
                    }
                    for part in target.split('/').rev() {
                        ahead.push_front(part.to_owned());
                    }
                }
                Some(Entry::File { .. } | Entry::Folder { .. }) => at = next,
                None if self.folders.contains(next.as_str()) => at = next,
                None => return Err(LinkFault::Nowhere),
            }
        }
        Ok(at)
    }
}
