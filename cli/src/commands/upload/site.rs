//! Packs the folder of a static site.

use crate::{checkout, out};
use atoll_bundle::{Entry, List, PackError, PackedBundle, ignored_by_git, pack};
use atoll_model::files::{FilePatternError, Files};
use std::collections::BTreeSet;
use std::path::Path;

/// Why a site can't be packed.
#[derive(Debug, thiserror::Error)]
pub(super) enum SitePackError {
    #[error("there is no folder `{0}`: build the site first")]
    Missing(String),
    #[error(transparent)]
    Folder(#[from] FilePatternError),
    #[error(transparent)]
    Pack(#[from] PackError),
    #[error(transparent)]
    Site(#[from] atoll_site::SiteError),
}

/// The policy for the files in a source folder that `.gitignore` matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IgnoredFiles {
    /// The folder comes from a push, which has only committed files.
    Committed,
    /// COMPAT(3a0bc0ae): with `manifest = 1`, they only cause a warning.
    Published,
    LeftOut,
}

/// A bundle with the visible files of `site`, a folder below `top`. Blocks.
pub(super) fn bundle(top: &Path, site: &str, ignored: IgnoredFiles) -> Result<PackedBundle, SitePackError> {
    if !top.join(site).is_dir() {
        return Err(SitePackError::Missing(site.to_owned()));
    }
    // What is left out later need not be read.
    let left_out = if site == "." {
        [".*", "!/.well-known", "node_modules/"].map(String::from).into()
    } else {
        Vec::new()
    };
    // From the top, so that no link on the way is followed.
    let packed = pack(top, &Files { listed: vec![format!("{site}/").parse()?], left_out }, &mut |_| {})?;
    let mut list = atoll_site::published(&packed.list, site)?;
    if ignored != IgnoredFiles::Committed {
        let files = ignored_sources(top, site, &list)?;
        if let Some(names) = names(files.iter().map(String::as_str)) {
            out::note(&match ignored {
                IgnoredFiles::LeftOut => format!(
                    "left out {names}, which git ignores; `!PATH` in .atollignore publishes such a file"
                ),
                _ => format!(
                    "warning: this publishes {names}, which git ignores; .atollignore or `atoll convert` prevents that"
                ),
            });
        }
        if ignored == IgnoredFiles::LeftOut {
            // They go before links are followed, so that none publishes them under another name.
            let prefix = prefix_of(site);
            let is_ignored = |path: &str| path.strip_prefix(&prefix).is_some_and(|path| files.contains(path));
            let sources = without(&packed.list, is_ignored)?;
            list = without(&atoll_site::published(&sources, site)?, |path| files.contains(path))?;
        }
    }
    if let Some(names) = names(list.entries().iter().map(Entry::path).filter(|path| path.ends_with(".php"))) {
        out::note(&format!("warning: this publishes the source of {names}: a static site runs no PHP"));
    }
    Ok(PackedBundle { list, ..packed })
}

fn prefix_of(site: &str) -> String {
    if site == "." { String::new() } else { format!("{site}/") }
}

fn without(list: &List, is_dropped: impl Fn(&str) -> bool) -> Result<List, atoll_site::SiteError> {
    Ok(List::new(list.entries().iter().filter(|entry| !is_dropped(entry.path())).cloned().collect())?)
}

/// The site's files that git ignores. None if it ignores the site's start page or all of it: that folder is generated.
fn ignored_sources(top: &Path, site: &str, list: &List) -> Result<BTreeSet<String>, PackError> {
    let prefix = prefix_of(site);
    let paths = Vec::from_iter(list.entries().iter().map(|entry| format!("{prefix}{}", entry.path())));
    let ignored = ignored_by_git(top, &checkout::rules(top, top), paths.iter().map(String::as_str))?;
    let ignored = BTreeSet::from_iter(ignored.iter().map(|path| path[prefix.len()..].to_owned()));
    let is_generated = site != "." && (ignored.contains("index.html") || ignored.len() == paths.len());
    Ok(if is_generated { BTreeSet::new() } else { ignored })
}

/// The first of some paths, and the number of the others.
fn names<'a>(mut paths: impl Iterator<Item = &'a str>) -> Option<String> {
    let first = out::harmless(&Vec::from_iter(paths.by_ref().take(5)).join(", "));
    match paths.count() {
        0 => Some(first).filter(|first| !first.is_empty()),
        others => Some(format!("{first} and {others} more")),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::IgnoredFiles::{Committed, LeftOut, Published};
    use super::*;
    use std::fs;

    #[test]
    #[cfg(unix)]
    fn a_link_publishes_no_ignored_file() {
        let top = tempfile::tempdir().unwrap();
        fs::create_dir(top.path().join("v2")).unwrap();
        for (path, text) in [("v2/index.html", ""), ("v2/key.pem", ""), (".gitignore", "/v2/key.pem")] {
            fs::write(top.path().join(path), text).unwrap();
        }
        std::os::unix::fs::symlink("v2", top.path().join("latest")).unwrap();
        let list = bundle(top.path(), ".", LeftOut).unwrap().list;
        assert_eq!(
            Vec::from_iter(list.entries().iter().map(Entry::path)),
            ["latest/index.html", "v2/index.html"]
        );
    }

    #[test]
    fn ignored_files_are_published_only_from_a_generated_folder() {
        let (top, all) = (tempfile::tempdir().unwrap(), "drafts/a/b.html index.html key.pem");
        fs::create_dir_all(top.path().join("www/drafts/a")).unwrap();
        all.split(' ').for_each(|path| fs::write(top.path().join("www").join(path), "").unwrap());
        for (site, of_git, own, ignored, expected) in [
            (".", "*.pem\ndrafts/", "", LeftOut, "www/index.html"),
            ("www", "*.pem\ndrafts/", "", LeftOut, "index.html"),
            ("www", "*.pem\ndrafts/", "!b.html", LeftOut, "drafts/a/b.html index.html"),
            ("www", "/www", "", LeftOut, all),
            ("www", "www/*", "", LeftOut, all),
            ("www", "*.pem", "", Published, all),
            ("www", "*.pem", "", Committed, all),
        ] {
            for (name, text) in [(".gitignore", of_git), (".atollignore", own), (".dockerignore", "*")] {
                fs::write(top.path().join(name), text).unwrap();
            }
            let list = bundle(top.path(), site, ignored).unwrap().list;
            assert_eq!(
                Vec::from_iter(list.entries().iter().map(Entry::path)).join(" "),
                expected,
                "{of_git}"
            );
        }
    }
}
