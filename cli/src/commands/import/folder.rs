//! Gives an import the files beside its source, and this process's environment.

use crate::commands::scaffold::{is_confined, is_readable};
use atoll_import::{PathKind, SOURCE_BYTES_MAX, SourceFolder};
use atoll_os::text;
use std::path::{Path, PathBuf};

/// Files that only keep an empty folder in a repository.
const PLACEHOLDERS: [&str; 4] = [".gitkeep", ".keep", ".gitignore", ".DS_Store"];

pub(super) struct LocalFolder<'a> {
    pub(super) path: &'a Path,
    /// Set if the hosts could not build the folder's own Dockerfile.
    pub(super) hides_dockerfile: bool,
}

impl LocalFolder<'_> {
    fn path(&self, path: &str) -> PathBuf {
        match path.strip_prefix("~/").zip(std::env::var_os("HOME")) {
            Some((rest, home)) => Path::new(&home).join(rest),
            None => self.path.join(path),
        }
    }
}

impl SourceFolder for LocalFolder<'_> {
    fn read(&self, path: &str) -> Option<String> {
        if self.hides_dockerfile && path.trim_start_matches("./") == "Dockerfile" {
            return None;
        }
        let file = Some(self.path(path)).filter(|file| file.is_file() && is_readable(file))?;
        text::read_file(&file, SOURCE_BYTES_MAX as u64).ok()
    }

    fn kind(&self, path: &str) -> PathKind {
        let path = self.path(path);
        if !is_readable(&path) {
            return PathKind::Missing;
        }
        if !path.is_dir() {
            return if path.exists() { PathKind::File } else { PathKind::Missing };
        }
        let is_placeholder =
            |entry: std::fs::DirEntry| PLACEHOLDERS.iter().any(|name| entry.file_name() == *name);
        let is_empty =
            std::fs::read_dir(&path).is_ok_and(|mut all| all.all(|entry| entry.is_ok_and(is_placeholder)));
        if is_empty { PathKind::EmptyFolder } else { PathKind::Folder }
    }

    fn relative(&self, path: &str) -> Option<String> {
        let (path, root) = (self.path(path), absolute(self.path));
        // Below `/`, the paths of the host's own files would pass for those of the project.
        root.parent()?;
        let (existing, resolved) =
            path.ancestors().find_map(|part| Some((part, part.canonicalize().ok()?)))?;
        let resolved = resolved.join(path.strip_prefix(existing).ok()?);
        resolved.strip_prefix(root).ok()?.to_str().map(str::to_owned)
    }

    fn variable(&self, name: &str) -> Option<String> {
        // At control, the environment has the token.
        std::env::var(name).ok().filter(|_| !is_confined())
    }
}

pub(super) fn absolute(folder: &Path) -> PathBuf {
    let folder = std::env::current_dir().unwrap_or_default().join(folder);
    folder.canonicalize().unwrap_or(folder)
}

/// The relative path from one folder to another.
pub(super) fn between(from: &Path, to: &Path) -> String {
    let (from, to) = (absolute(from), absolute(to));
    let shared = from.iter().zip(&to).take_while(|(one, other)| one == other).count();
    let up = from.iter().skip(shared).map(|_| "..".as_ref());
    let path: PathBuf = std::iter::once(".".as_ref()).chain(up).chain(to.iter().skip(shared)).collect();
    path.to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_with_a_placeholder_is_empty() {
        let folder = tempfile::tempdir().unwrap();
        let kind = |path| LocalFolder { path: folder.path(), hides_dockerfile: false }.kind(path);
        std::fs::write(folder.path().join(".gitkeep"), "").unwrap();
        assert_eq!(
            [".", ".gitkeep", "a"].map(kind),
            [PathKind::EmptyFolder, PathKind::File, PathKind::Missing]
        );
        std::fs::write(folder.path().join("a"), "").unwrap();
        assert_eq!(kind("."), PathKind::Folder);
    }

    #[test]
    fn a_path_that_leads_into_the_folder_has_a_relative_form() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("shop");
        std::fs::create_dir(&path).unwrap();
        std::os::unix::fs::symlink(&path, parent.path().join("link")).unwrap();
        let folder = LocalFolder { path: &path, hides_dockerfile: false };
        for spelling in [path.join("data/db").to_str().unwrap(), "../shop/data/db", "../link/data/db"] {
            assert_eq!(folder.relative(spelling).as_deref(), Some("data/db"), "{spelling}");
        }
        assert_eq!(folder.relative("../other/data"), None);
    }

    #[test]
    fn paths_lead_from_the_manifest_to_the_source() {
        for (from, to, path) in [("", "", "."), ("", "docker", "./docker"), ("a/b", "a/c", "./../c")] {
            assert_eq!(between(Path::new(from), Path::new(to)), path);
        }
    }
}
