//! Selects a site's files from a bundle.

use crate::SiteError;
use crate::files::is_hidden;
use atoll_bundle::{ENTRIES_MAX, Entry, List, ListError};

/// Maximum links to folders in one path. A link to a folder above it would repeat without end.
const LINK_DEPTH_MAX: usize = 8;

/// The part of a bundle that is a site: what is below `folder` (`.`: all but the manifest), without dotfiles. A link
/// becomes a copy of its target, which takes no space: contents are stored by their digest.
///
/// # Errors
/// Nothing is left, or a link leads to something that is not published.
pub fn published(list: &List, folder: &str) -> Result<List, SiteError> {
    let root = if folder == "." { String::new() } else { format!("{folder}/") };
    let is_visible =
        |path: &str| path != "atoll.toml" && path.strip_prefix(&root).is_some_and(|below| !is_hidden(below));
    let (targets, mut files, mut visits) = (list.link_targets(), Vec::new(), 0);
    // Each folder has its prefix in the bundle, its prefix in the site, and the number of links that led to it.
    let mut folders = vec![(root.clone(), String::new(), 0)];
    while let Some((source, prefix, depth)) = folders.pop() {
        for entry in with_prefix(list, &source) {
            visits += 1;
            if visits > ENTRIES_MAX {
                return Err(ListError::TooMany.into());
            }
            if !is_visible(entry.path()) {
                continue;
            }
            let path = format!("{prefix}{}", &entry.path()[source.len()..]);
            let target = targets.get(entry.path()).map_or_else(|| entry.path(), String::as_str);
            if target.is_empty() || !is_visible(target) {
                return Err(SiteError::Link(entry.path().to_owned()));
            }
            match with_prefix(list, target).next().filter(|entry| entry.path() == target) {
                Some(&Entry::File { size, sha256, .. }) => {
                    files.push(Entry::File { path, executable: false, size, sha256 });
                }
                Some(_) => {}
                None if depth == LINK_DEPTH_MAX => {
                    return Err(ListError::Circle(entry.path().to_owned()).into());
                }
                None => folders.push((format!("{target}/"), format!("{path}/"), depth + 1)),
            }
        }
    }
    if files.is_empty() { Err(SiteError::Empty) } else { Ok(List::new(files)?) }
}

fn with_prefix<'a>(list: &'a List, prefix: &str) -> impl Iterator<Item = &'a Entry> {
    let start = list.entries().partition_point(|entry| entry.path() < prefix);
    list.entries()[start..].iter().take_while(move |entry| entry.path().starts_with(prefix))
}
