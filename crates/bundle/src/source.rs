//! Packs the source of a build, without what `.gitignore`, `.dockerignore` and `.atollignore` leave out.

use crate::list::Entry;
use crate::pack::system::with_slashes;
use crate::pack::{PackError, PackedBundle, VENV_MARK, find, left_out};
use atoll_model::build::{DOCKERFILE, SOURCE_FOLDER};
use atoll_os::text;
use ignore::Match;
use ignore::gitignore::{Gitignore, GitignoreBuilder};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::{Path, PathBuf};

/// What belongs to a source besides its ignore files.
#[derive(Debug, Clone, Default)]
pub struct SourceRules {
    /// The top of the repository, from which `.gitignore` files apply. `None`: none does, as all files are committed.
    pub git_root: Option<PathBuf>,
    /// Files in the context that git tracks although it ignores them, and the `.env` files that it tracks.
    pub tracked: Vec<String>,
    /// Whether a committed `.env` is packed.
    pub takes_dotenv: bool,
    /// Whether what git ignores is packed, as it is in Docker's context.
    pub takes_ignored: bool,
    /// Whether the build installs dependencies, so that `node_modules` stays out.
    pub installs: bool,
    /// The manifest, if it stays out, so that a change of a run-time setting builds nothing.
    pub manifest: Option<PathBuf>,
    /// The Dockerfile, which is packed beside the context.
    pub dockerfile: Option<PathBuf>,
}

/// The paths of a source that its owner may expect in it, or not.
#[derive(Debug, Default)]
pub struct NotablePaths {
    /// The files and folders that a `.gitignore` matches, and no other ignore file.
    pub ignored: Vec<String>,
    /// The `.env` files that are left out.
    pub dotenv_files: Vec<String>,
}

/// Packs a canonical `context` as the folder [`SOURCE_FOLDER`]. Links that lead out of it or nowhere are left out, and
/// named in [`PackedBundle::passed`].
pub fn pack_source(context: &Path, rules: &SourceRules) -> Result<(PackedBundle, NotablePaths), PackError> {
    let mut filter = SourceFilter::new(context, rules)?;
    let mut found = find(context, &mut |path, facts| filter.keeps(path, facts.is_dir()))?;
    let packed: HashSet<String> = found
        .entries
        .iter()
        .flat_map(|entry| crate::path::ancestors(entry.path()).chain([entry.path()]))
        .map(str::to_owned)
        .collect();
    let leads_inside = |entry: &Entry| {
        let Entry::Link { path, target } = entry else { return true };
        let is_packed = |end: PathBuf| {
            end.strip_prefix(context)
                .is_ok_and(|end| with_slashes(end).is_some_and(|end| packed.contains(&end)))
        };
        !target.starts_with('/') && context.join(path).canonicalize().is_ok_and(is_packed)
    };
    let strays: Vec<Entry>;
    (found.entries, strays) = found.entries.into_iter().partition(leads_inside);
    for Entry::File { path, .. } | Entry::Link { path, .. } | Entry::Folder { path } in &mut found.entries {
        *path = format!("{SOURCE_FOLDER}/{path}");
    }
    if found.entries.is_empty() {
        found.entries.push(Entry::Folder { path: SOURCE_FOLDER.to_owned() });
    }
    if let Some(file) = &rules.dockerfile {
        found.add(Path::new(""), &file.to_string_lossy(), DOCKERFILE)?;
    }
    let mut bundle = found.into_bundle(context)?;
    bundle.passed.extend(strays.iter().map(|link| link.path().to_owned()));
    Ok((bundle, filter.notable))
}

/// Selects the files in a canonical `context` that git ignores, unless `.atollignore` takes them in.
pub fn ignored_by_git<'p>(
    context: &Path,
    rules: &SourceRules,
    files: impl IntoIterator<Item = &'p str>,
) -> Result<BTreeSet<&'p str>, PackError> {
    let mut filter = SourceFilter { docker: Vec::new(), ..SourceFilter::new(context, rules)? };
    let (mut seen, mut ignored) = (HashSet::new(), BTreeSet::new());
    for file in files {
        for folder in file.match_indices('/').map(|(end, _)| &file[..end]) {
            if seen.insert(folder) && !filter.keeps(folder, true)? {
                filter.entered.insert(context.join(folder));
            }
        }
        if !filter.keeps(file, false)? {
            ignored.insert(file);
        }
    }
    Ok(ignored)
}

struct SourceFilter<'a> {
    context: &'a Path,
    rules: &'a SourceRules,
    own: Gitignore,
    /// Each line of `.dockerignore`, and the pattern if it is an exception.
    docker: Vec<(Gitignore, Option<String>)>,
    /// The `.gitignore` of each folder that has been entered.
    git: HashMap<PathBuf, Gitignore>,
    /// The tracked files, and the folders above them.
    tracked: HashSet<&'a str>,
    /// Folders that git ignores, and that are entered for their tracked files.
    entered: HashSet<PathBuf>,
    notable: NotablePaths,
}

impl<'a> SourceFilter<'a> {
    fn new(context: &'a Path, rules: &'a SourceRules) -> Result<Self, PackError> {
        let own = matcher(
            context,
            left_out::FILE,
            text::lines(&left_out::read_patterns(context, left_out::FILE)?),
        )?;
        let mut docker = Vec::new();
        // As with BuildKit, a Dockerfile's own list replaces that of the context.
        let of_dockerfile = rules.dockerfile.as_ref().and_then(|file| std::path::absolute(file).ok());
        let of_dockerfile = of_dockerfile.map(|file| format!("{}.dockerignore", file.display()));
        let list =
            of_dockerfile.as_deref().filter(|file| Path::new(file).exists()).unwrap_or(".dockerignore");
        for line in text::lines(&left_out::read_patterns(context, list)?).map(str::trim) {
            let pattern = line.trim_start_matches('!').trim().trim_start_matches("./").trim_matches('/');
            if !pattern.is_empty() && !line.starts_with('#') {
                let rule = matcher(context, list, [docker_glob(pattern).as_str()])?;
                docker.push((rule, line.starts_with('!').then(|| pattern.to_owned())));
            }
        }
        let tracked =
            rules.tracked.iter().flat_map(|path| crate::path::ancestors(path).chain([path.as_str()]));
        let tracked = tracked.collect();
        let mut filter = Self {
            context,
            rules,
            own,
            docker,
            git: HashMap::new(),
            tracked,
            entered: HashSet::new(),
            notable: NotablePaths::default(),
        };
        let in_repository =
            |folder: &&Path| rules.git_root.as_ref().is_some_and(|root| folder.starts_with(root));
        for folder in context.ancestors().take_while(in_repository) {
            filter.enter(folder)?;
        }
        Ok(filter)
    }

    fn enter(&mut self, folder: &Path) -> Result<(), PackError> {
        let lines = left_out::read_patterns(folder, ".gitignore")?;
        let mut builder = GitignoreBuilder::new(folder);
        for line in text::lines(&lines) {
            // As in git, an invalid pattern matches nothing.
            let _is_invalid = builder.add_line(None, line).is_err();
        }
        let rules = builder.build().map_err(|error| invalid(".gitignore", &error))?;
        self.git.insert(folder.to_owned(), rules);
        Ok(())
    }

    fn keeps(&mut self, path: &str, is_folder: bool) -> Result<bool, PackError> {
        let place = self.context.join(path);
        let name = path.rsplit('/').next().unwrap_or(path);
        let is_installed =
            || (name == "node_modules" && self.rules.installs) || place.join(VENV_MARK).is_file();
        let is_committed = self.rules.git_root.is_none() || self.tracked.contains(path);
        let is_kept = match self.own.matched_path_or_any_parents(&place, is_folder) {
            Match::Ignore(_) => false,
            // A rule for its folder is not meant for a file of secrets.
            Match::Whitelist(rule) if rule.original().ends_with(".env") => true,
            _ if name == ".env" && !(self.rules.takes_dotenv && is_committed) => false,
            Match::Whitelist(_) => true,
            Match::None if is_folder && is_installed() => false,
            Match::None if self.rules.manifest.as_ref() == Some(&place) => false,
            Match::None => {
                self.docker_keeps(path, &place, is_folder) && self.git_keeps(path, &place, is_folder)
            }
        };
        if !is_kept && !is_folder && name == ".env" {
            self.notable.dotenv_files.push(path.to_owned());
        }
        if is_kept && is_folder && self.rules.git_root.is_some() {
            self.enter(&place)?;
        }
        Ok(is_kept)
    }

    fn docker_keeps(&self, path: &str, place: &Path, is_folder: bool) -> bool {
        let may_be_below = |exception: &str| {
            let literal = exception.split(['*', '?', '[']).next().unwrap_or_default();
            let folder = format!("{path}/");
            literal.starts_with(&folder)
                || (literal != exception && exception.contains('/') && folder.starts_with(literal))
        };
        let decides = |(rule, exception): &&(Gitignore, Option<String>)| {
            rule.matched_path_or_any_parents(place, is_folder).is_ignore()
                || (is_folder && exception.as_deref().is_some_and(may_be_below))
        };
        self.docker.iter().rev().find(decides).is_none_or(|(_, exception)| exception.is_some())
    }

    fn git_keeps(&mut self, path: &str, place: &Path, is_folder: bool) -> bool {
        let files = place.ancestors().skip(1).filter_map(|folder| self.git.get(folder));
        let nearest = files.map(|rules| rules.matched(place, is_folder)).find(|found| !found.is_none());
        let is_ignored = nearest.is_some_and(|found| found.is_ignore())
            || place.parent().is_some_and(|folder| self.entered.contains(folder));
        let is_tracked = self.tracked.contains(path);
        if is_ignored && is_tracked && is_folder {
            self.entered.insert(place.to_owned());
        }
        if is_ignored && !is_tracked {
            self.notable.ignored.push(path.to_owned());
        }
        !is_ignored || is_tracked || self.rules.takes_ignored
    }
}

/// A pattern of Docker's as one of git's: it begins at the top, is cleaned as a path, and has no alternatives in braces.
fn docker_glob(pattern: &str) -> String {
    let mut parts = Vec::new();
    for part in pattern.split('/').filter(|part| !matches!(*part, "" | ".")) {
        if part != ".." || parts.pop_if(|last| *last != "..").is_none() {
            parts.push(part);
        }
    }
    let path = if parts.is_empty() { ".".to_owned() } else { parts.join("/") };
    format!("/{}", path.replace("\\{", "{").replace("\\}", "}").replace('{', "\\{").replace('}', "\\}"))
}

fn matcher<'t>(
    root: &Path,
    file: &str,
    lines: impl IntoIterator<Item = &'t str>,
) -> Result<Gitignore, PackError> {
    let mut builder = GitignoreBuilder::new(root);
    for line in lines {
        builder.add_line(None, line).map_err(|error| invalid(file, &error))?;
    }
    builder.build().map_err(|error| invalid(file, &error))
}

fn invalid(file: &str, error: &ignore::Error) -> PackError {
    PackError::Pattern { place: format!("a line of {file}"), why: error.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    /// Packs the folder `app` of a repository with these ignore files, and names what is left of its other files.
    fn packed(ignore_files: &[(&str, &str)], tracked: &[&str]) -> String {
        let top = tempfile::tempdir().unwrap();
        let top = top.path().canonicalize().unwrap();
        let never = [".env", "lib/.env", ".git/config", "env/pyvenv.cfg", "node_modules/x"];
        let files =
            ["a.md", "dist/x", "dist/y", "lib/b.md", "lib/c"].into_iter().chain(never).map(|path| (path, ""));
        for (path, text) in files.chain(ignore_files.iter().copied()) {
            let file = top.join("app").join(path);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        std::os::unix::fs::symlink("/etc/hostname", top.join("app/outside")).unwrap();
        let tracked = tracked.iter().map(|path| (*path).to_owned()).collect();
        let rules = SourceRules {
            git_root: Some(top.clone()),
            tracked,
            takes_dotenv: true,
            installs: true,
            ..SourceRules::default()
        };
        let (bundle, NotablePaths { ignored, .. }) = pack_source(&top.join("app"), &rules).unwrap();
        assert!(
            ignored.iter().all(|path| bundle
                .list
                .entries()
                .iter()
                .all(|entry| entry.path() != format!("source/{path}")))
        );
        let paths = bundle.list.entries().iter().filter_map(|entry| entry.path().strip_prefix("source/"));
        paths.filter(|path| !path.ends_with("ignore")).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn each_ignore_file_applies_by_the_rules_of_its_tool() {
        assert_eq!(packed(&[], &[]), "a.md dist/x dist/y lib/b.md lib/c");
        assert_eq!(
            packed(&[("../.gitignore", "*.md\ndist/"), ("lib/.gitignore", "!b.md")], &[]),
            "lib/b.md lib/c"
        );
        assert_eq!(packed(&[(".gitignore", "dist\nlib")], &["dist/x"]), "a.md dist/x");
        assert_eq!(packed(&[(".dockerignore", "# a\n*.md\n./dist/")], &[]), "lib/b.md lib/c");
        assert_eq!(packed(&[(".dockerignore", "*.md\nlib/..//dist\nlib/{c,d}\n.")], &[]), "lib/b.md lib/c");
        assert_eq!(packed(&[(".dockerignore", "*\n!lib/c\n!dist")], &[]), "dist/x dist/y lib/c");
        assert_eq!(
            packed(&[(".gitignore", "dist/*"), (".atollignore", "!dist/\nlib")], &[]),
            "a.md dist/x dist/y"
        );
    }

    #[test]
    fn the_context_of_a_dockerfile_has_what_git_ignores_but_no_dotenv() {
        let top = tempfile::tempdir().unwrap();
        let top = top.path().canonicalize().unwrap();
        fs::create_dir(top.join("dist")).unwrap();
        for (path, text) in [
            (".gitignore", "dist\n*.log\n.env"),
            (".dockerignore", "*.log\n.*ignore"),
            ("dist/x", ""),
            ("a.log", ""),
            (".env", ""),
        ] {
            fs::write(top.join(path), text).unwrap();
        }
        let rules = SourceRules {
            git_root: Some(top.clone()),
            takes_ignored: true,
            takes_dotenv: true,
            ..SourceRules::default()
        };
        let (bundle, NotablePaths { ignored, dotenv_files }) = pack_source(&top, &rules).unwrap();
        assert_eq!(Vec::from_iter(bundle.list.entries().iter().map(Entry::path)), ["source/dist/x"]);
        assert_eq!([ignored, dotenv_files], [["dist"], [".env"]]);
    }

    #[test]
    fn a_dotenv_file_is_packed_only_if_it_is_committed_or_named() {
        for (own, tracked, expected) in
            [("!*", "a.md", ""), ("!lib/", ".env", ".env"), ("!lib/.env", "a.md", "lib/.env")]
        {
            let all = packed(&[(".atollignore", own)], &[tracked]);
            assert_eq!(
                String::from_iter(all.split(' ').filter(|path| path.ends_with(".env"))),
                expected,
                "{own}"
            );
        }
    }
}
