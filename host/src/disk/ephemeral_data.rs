//! Finds databases and uploads among the files that an instance loses at its next start.

use atoll_bundle::open_below;
use std::collections::VecDeque;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// Maximum entries of one search, which begins at the top.
const ENTRIES_MAX: usize = 10_000;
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
    &["postmaster.pid", "ibdata1", "WiredTiger.wt", "dump.rdb", "appendonly.aof.manifest"];
/// How a SQLite database begins, and its write-ahead log.
const SQLITE_HEADERS: [&[u8]; 2] = [b"SQLite format 3\0", b"\x37\x7f\x06"];

/// A file that looks like users' data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EphemeralData {
    kind: &'static str,
    path: String,
}

impl EphemeralData {
    /// The first such file below a folder that was written after a time, in ms since 1970. Blocks.
    pub(crate) fn find(root: &Path, since_ms: u64) -> Option<Self> {
        let since = SystemTime::UNIX_EPOCH + Duration::from_millis(since_ms);
        let (mut folders, mut budget) = (VecDeque::from([PathBuf::new()]), ENTRIES_MAX);
        while let Some(folder) = folders.pop_front() {
            for entry in root.join(&folder).read_dir().into_iter().flatten().flatten() {
                budget = budget.checked_sub(1)?;
                let (Ok(name), Ok(metadata)) = (entry.file_name().into_string(), entry.metadata()) else {
                    continue;
                };
                if SKIPPED.contains(&name.as_str()) || name.contains("cache") {
                    continue;
                }
                if metadata.is_dir() {
                    folders.push_back(folder.join(name));
                } else if metadata.is_file()
                    && metadata.modified().is_ok_and(|time| time > since)
                    && let Some(data) = Self::of_file(root, folder.join(name).to_str()?)
                {
                    return Some(data);
                }
            }
        }
        None
    }

    /// It is opened without following links, so that a program can't have a file of the host named.
    fn of_file(root: &Path, path: &str) -> Option<Self> {
        let mut header = Vec::new();
        open_below(root, path).ok()?.take(16).read_to_end(&mut header).ok()?;
        if SQLITE_HEADERS.iter().any(|start| header.starts_with(start)) {
            return Some(Self {
                kind: "the SQLite database",
                path: path.trim_end_matches("-wal").to_owned(),
            });
        }
        let (folder, name) = path.rsplit_once('/').unwrap_or((".", path));
        if SERVER_FILES.contains(&name) {
            return Some(Self { kind: "a database in", path: format!("{folder}/") });
        }
        // The folder, because the names of uploads are their users'.
        let end =
            UPLOAD_FOLDERS.iter().find_map(|name| Some(format!("/{path}").find(name)? + name.len() - 1))?;
        (!header.is_empty()).then(|| Self { kind: "files in", path: path[..end].to_owned() })
    }

    pub(crate) fn in_place_of_link(path: &str) -> Self {
        Self { kind: "a folder over the link to its volume, and keeps", path: path.to_owned() }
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
            assert_eq!(EphemeralData::find(root.path(), 0).map(|data| data.path).as_deref(), expected);
            assert_eq!(EphemeralData::find(root.path(), atoll_process::clock::unix_ms() + 1_000), None);
            std::os::unix::fs::symlink(root.path(), other.path().join("uploads")).unwrap();
            assert_eq!(EphemeralData::find(other.path(), 0), None, "a link may lead to a volume");
        }
    }
}
