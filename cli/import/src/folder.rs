//! What an import reads besides the source file, and the paths that lead there.

/// The source file's folder, and the environment of the command. Paths are relative to that folder, or absolute.
pub trait SourceFolder {
    /// The text of a file; `None` if it is missing, too long or no text.
    fn read(&self, path: &str) -> Option<String>;
    /// What is at a path.
    fn kind(&self, path: &str) -> PathKind;
    /// The relative form of a path such as `$PWD/data` or `../shop/data`, if it leads into this folder.
    fn relative(&self, path: &str) -> Option<String>;
    /// An environment variable.
    fn variable(&self, name: &str) -> Option<String>;
}

/// What is at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PathKind {
    /// The path does not exist.
    Missing,
    /// A file, socket or device.
    File,
    /// A folder that has nothing but placeholders such as `.gitkeep`.
    EmptyFolder,
    /// A folder with files, or one that can't be listed.
    Folder,
}

/// Appends a path to a folder's, and resolves `.` and `..` in the text. The source file's own folder is `.`.
pub(crate) fn join(folder: &str, path: &str) -> String {
    let whole = if path.starts_with(['/', '~']) { path.to_owned() } else { format!("{folder}/{path}") };
    let mut parts: Vec<&str> = Vec::new();
    for part in whole.split('/').filter(|part| !matches!(*part, "" | ".")) {
        if part == ".." && parts.last().is_some_and(|last| *last != "..") {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    match (path.starts_with('/') || folder.starts_with('/'), parts.join("/")) {
        (true, rest) => format!("/{rest}"),
        (false, rest) if rest.is_empty() => ".".to_owned(),
        (false, rest) => rest,
    }
}

/// The folder of a file.
pub(crate) fn parent(path: &str) -> String {
    join(path, "..")
}

/// Whether a result of [`join`] is `folder`, or lies below it.
pub(crate) fn is_within(path: &str, folder: &str) -> bool {
    match folder {
        "." => !path.starts_with(['/', '~']) && !is_within(path, ".."),
        _ => path.strip_prefix(folder).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_joined() {
        for (folder, path, joined) in [
            (".", "./", "."),
            ("a/b", "../c/", "a/c"),
            ("a", "../../c", "../c"),
            ("a", "/b/./c", "/b/c"),
            ("a", "~/b", "~/b"),
            ("/a", "b", "/a/b"),
        ] {
            assert_eq!(join(folder, path), joined);
        }
        assert!(is_within("..a", ".") && !is_within("../a", ".") && !is_within("ab", "a"));
    }
}
