//! Finds databases and uploads among the files that an instance loses at its next start.

use super::writable::WritableFolder;
use atoll_bundle::open_below;
use std::collections::VecDeque;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// Maximum entries of one search, which begins at the top.
const ENTRIES_MAX: usize = 10_000;
const FINDINGS_MAX: usize = 16;
const SQLITE: &str = "the SQLite database";
/// Folders with dependencies, or with files that a program can make again. So are all with `cache` in their name.
const SKIPPED: &[&str] = &[
    "node_modules",
    "site-packages",
    "vendor",
    ".venv",
    atoll_bundle::RUNTIME_FOLDER,
    ".next",
    ".pki",
    "tmp",
    "temp",
    "static",
    "staticfiles",
];
const UPLOAD_FOLDERS: &[&str] = &["/uploads/", "/upload/", "/media/", "/attachments/", "/storage/app/"];
/// The files by which the data folders of PostgreSQL, MySQL, MongoDB and Redis are known.
const SERVER_FILES: &[&str] =
    &["PG_VERSION", "ibdata1", "WiredTiger.wt", "dump.rdb", "appendonly.aof.manifest"];
/// How a SQLite database begins, and its write-ahead log.
const SQLITE_HEADERS: [&[u8]; 2] = [b"SQLite format 3\0", b"\x37\x7f\x06"];

/// A file or a folder that looks like users' data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EphemeralData {
    kind: &'static str,
    /// As the program sees it.
    pub path: String,
}

impl EphemeralData {
    /// The first findings that were written after a time, in ms since 1970. Blocks.
    pub(crate) fn find(folders: &[WritableFolder], since_ms: u64) -> Vec<Self> {
        let (since, mut found) = (SystemTime::UNIX_EPOCH + Duration::from_millis(since_ms), Vec::new());
        folders.iter().for_each(|root| Self::search(root, since, &mut found));
        found
    }

    fn search(root: &WritableFolder, since: SystemTime, found: &mut Vec<Self>) {
        let (mut folders, mut budget) = (VecDeque::from([PathBuf::new()]), ENTRIES_MAX);
        while let Some(folder) = folders.pop_front() {
            for entry in root.source.join(&folder).read_dir().into_iter().flatten().flatten() {
                if found.iter().any(|data| data.contains(root.target.join(&folder))) {
                    break;
                }
                if budget == 0 || found.len() >= FINDINGS_MAX {
                    return;
                }
                budget -= 1;
                let (Ok(name), Ok(metadata)) = (entry.file_name().into_string(), entry.metadata()) else {
                    continue;
                };
                if SKIPPED.contains(&name.as_str()) || name.contains("cache") {
                    continue;
                }
                if metadata.is_dir() {
                    folders.push_back(folder.join(name));
                } else if metadata.is_file() && metadata.modified().is_ok_and(|time| time > since) {
                    let data = Self::of_file(root, &folder.join(name));
                    found.extend(data.filter(|data| !found.contains(data)));
                }
            }
        }
    }

    /// It is opened without following links, so that a program can't have a file of the host named.
    fn of_file(root: &WritableFolder, file: &Path) -> Option<Self> {
        let (mut header, path) = (Vec::new(), root.target.join(file));
        open_below(&root.source, file.to_str()?).ok()?.take(16).read_to_end(&mut header).ok()?;
        let path = path.to_str().filter(|path| !path.contains(char::is_control))?;
        if SQLITE_HEADERS.iter().any(|start| header.starts_with(start)) {
            return Some(Self { kind: SQLITE, path: path.trim_end_matches("-wal").to_owned() });
        }
        let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
        if SERVER_FILES.contains(&name) {
            let path = if folder.is_empty() { path.to_owned() } else { format!("{folder}/") };
            return Some(Self { kind: "a database in", path });
        }
        // The folder, because the names of uploads are their users'.
        let end =
            UPLOAD_FOLDERS.iter().find_map(|name| Some(format!("/{path}").find(name)? + name.len() - 1))?;
        (!header.is_empty()).then(|| Self { kind: "files in", path: path[..end].to_owned() })
    }

    pub(crate) fn in_place_of_link(path: &str) -> Self {
        Self { kind: "a folder over the link to its volume, and keeps", path: path.to_owned() }
    }

    pub(crate) fn contains(&self, path: impl AsRef<Path>) -> bool {
        path.as_ref().starts_with(&self.path)
    }

    /// The paths that a copy needs: a SQLite database may have a log or a journal.
    pub(crate) fn paths(&self) -> impl Iterator<Item = String> {
        let endings: &[&str] = if self.kind == SQLITE { &["", "-wal", "-journal"] } else { &[""] };
        endings.iter().map(|ending| format!("{}{ending}", self.path))
    }

    pub(crate) fn warning(&self) -> String {
        let Self { kind, path } = self;
        format!(
            "it has written {kind} `{path:.100}` outside a volume, so a deploy, a restart or a crash discards that data"
        )
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use std::fs;

    fn find(root: &Path, target: &str, since_ms: u64) -> Vec<String> {
        let folders = [WritableFolder { source: root.to_owned(), target: target.into() }];
        EphemeralData::find(&folders, since_ms).into_iter().map(|data| data.path).collect()
    }

    #[test]
    fn only_new_databases_and_uploads_count() {
        for (path, content, expected) in [
            ("db/data", SQLITE_HEADERS[0], Some("db/data")),
            ("app.db-wal", b"\x37\x7f\x06\x82", Some("app.db")),
            ("media/2027/a.png", b"a", Some("media/")),
            ("public/uploads/a", b"a", Some("public/uploads/")),
            ("uploads/.keep", b"", None),
            ("var/lib/redis/dump.rdb", b"REDIS0011", Some("var/lib/redis/")),
            ("app.log", b"a", None),
            (".cache/index.db", SQLITE_HEADERS[0], None),
        ] {
            let [root, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
            let file = root.path().join(path);
            fs::create_dir_all(file.parent().unwrap()).and_then(|()| fs::write(file, content)).unwrap();
            assert_eq!(find(root.path(), "", 0), Vec::from_iter(expected));
            assert_eq!(
                find(root.path(), "/srv", 0),
                Vec::from_iter(expected.map(|path| format!("/srv/{path}")))
            );
            assert!(find(root.path(), "", atoll_process::clock::unix_ms() + 1_000).is_empty());
            std::os::unix::fs::symlink(root.path(), other.path().join("uploads")).unwrap();
            assert!(find(other.path(), "", 0).is_empty(), "a link may lead to a volume");
        }
    }
}
