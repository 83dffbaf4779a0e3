//! Finds databases and uploads among the files that an instance loses at its next start.

use super::writable::WritableFolder;
use atoll_bundle::open_below;
use std::collections::VecDeque;
use std::fs::Metadata;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// Maximum entries of one search, which begins at the top.
const ENTRIES_MAX: usize = 10_000;
/// The same for the search after a program's end, which decides what is retained.
pub(crate) const FINAL_ENTRIES_MAX: usize = 200_000;
/// The entries of a folder after which the others have their turn, so that a large one hides nothing.
const TURN_ENTRIES: usize = 1_000;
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
    "staticfiles",
];
/// The places and endings of files that hold no data of users.
const SYSTEM_FOLDERS: &[&str] = &["/etc", "/run", "/var/run", "/var/log"];
const TRANSIENT_ENDINGS: &[&str] = &["log", "pid", "lock", "pyc"];
const MEDIA_ENDINGS: &[&str] =
    &["jpg", "jpeg", "png", "gif", "webp", "avif", "heic", "pdf", "mp3", "mp4", "docx", "xlsx"];
/// Small apps keep their records in these. Tools have their settings in them too, in hidden and system folders.
const TEXT_ENDINGS: &[&str] = &["md", "csv", "json"];
/// Such files that a program writes so soon after its start are taken for its own assets.
const START_TIME: Duration = Duration::from_secs(20);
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

/// The later of a file's creation and its last change: `tar` and `cp -p` make files with old times.
fn written_at(metadata: &Metadata) -> Option<SystemTime> {
    metadata.modified().ok().max(metadata.created().ok())
}

/// Whether a file is a picture or a document, by its name.
pub(crate) fn is_media(file: &Path) -> bool {
    file.extension()
        .is_some_and(|ending| MEDIA_ENDINGS.iter().any(|known| ending.eq_ignore_ascii_case(known)))
}

/// The paths that a copy of one needs: a SQLite database may have a log or a journal.
pub(crate) fn with_journals(path: &str, is_sqlite: bool) -> Vec<String> {
    let endings: &[&str] = if is_sqlite { &["", "-wal", "-journal"] } else { &[""] };
    endings.iter().map(|ending| format!("{path}{ending}")).collect()
}

/// The files that a program has written.
#[derive(Debug, Default)]
pub(crate) struct WrittenFiles {
    pub data: Vec<EphemeralData>,
    /// The other files, which may be data too.
    pub others: Vec<String>,
    /// Whether the search has ended at its limit.
    pub is_partial: bool,
}

impl WrittenFiles {
    /// Blocks.
    pub(crate) fn search(folders: &[WritableFolder], since_ms: u64, entries_max: usize) -> Self {
        let (since, mut files) = (SystemTime::UNIX_EPOCH + Duration::from_millis(since_ms), Self::default());
        folders.iter().for_each(|root| files.search_below(root, since, entries_max));
        files
    }

    fn search_below(&mut self, root: &WritableFolder, since: SystemTime, mut budget: usize) {
        let mut folders = VecDeque::from([(PathBuf::new(), None)]);
        while let Some((folder, rest)) = folders.pop_front() {
            let Some(mut entries) = rest.or_else(|| root.source.join(&folder).read_dir().ok()) else {
                continue;
            };
            let start = budget;
            for entry in entries.by_ref().flatten().take(TURN_ENTRIES) {
                if self.data.iter().any(|data| data.contains(root.target.join(&folder))) {
                    break;
                }
                if budget == 0 {
                    self.is_partial = true;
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
                    folders.push_back((folder.join(name), None));
                } else if metadata.is_file()
                    && let Some(age) = written_at(&metadata).and_then(|time| time.duration_since(since).ok())
                {
                    self.add(root, &folder.join(name), metadata.len(), age > START_TIME);
                }
            }
            if start - budget == TURN_ENTRIES {
                folders.push_back((folder, Some(entries)));
            }
        }
    }

    fn add(&mut self, root: &WritableFolder, file: &Path, bytes: u64, follows_start: bool) {
        let media = || EphemeralData::of_media(&root.target.join(file)).filter(|_| follows_start);
        match EphemeralData::of_file(root, file).or_else(media).filter(|_| self.data.len() < FINDINGS_MAX) {
            Some(data) if self.data.contains(&data) => {}
            Some(data) => self.data.push(data),
            None => {
                let path = root.target.join(file);
                // An engine leaves an empty file below each one that it mounts.
                let is_transient = bytes == 0
                    || SYSTEM_FOLDERS.iter().any(|folder| path.starts_with(folder))
                    || path
                        .extension()
                        .is_some_and(|ending| TRANSIENT_ENDINGS.iter().any(|known| ending == *known));
                self.others.extend(path.to_str().filter(|_| !is_transient).map(str::to_owned));
            }
        }
    }
}

impl EphemeralData {
    /// The first findings that were written after a time, in ms since 1970. Blocks.
    pub(crate) fn find(folders: &[WritableFolder], since_ms: u64) -> Vec<Self> {
        WrittenFiles::search(folders, since_ms, ENTRIES_MAX).data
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

    /// The folder of a picture or a document, unless that is the top one.
    fn of_media(file: &Path) -> Option<Self> {
        let ending = file.extension()?.to_str()?.to_lowercase();
        let folder = file
            .parent()?
            .to_str()
            .filter(|folder| folder.len() > 1 && !folder.contains(char::is_control))?;
        let is_of_tool = folder.split('/').any(|name| name.starts_with('.'))
            || SYSTEM_FOLDERS.iter().any(|system| file.starts_with(system));
        (is_media(file) || (TEXT_ENDINGS.contains(&ending.as_str()) && !is_of_tool))
            .then(|| Self { kind: "files in", path: format!("{folder}/") })
    }

    pub(crate) fn in_place_of_link(path: &str) -> Self {
        Self { kind: "a folder over the link to its volume, and keeps", path: path.to_owned() }
    }

    pub(crate) fn contains(&self, path: impl AsRef<Path>) -> bool {
        path.as_ref().starts_with(&self.path)
    }

    pub(crate) fn paths(&self) -> Vec<String> {
        with_journals(&self.path, self.kind == SQLITE)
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
    fn a_large_folder_hides_no_database_and_a_search_tells_when_it_is_partial() {
        let root = tempfile::tempdir().unwrap();
        ["sessions", "var/data"].iter().for_each(|name| fs::create_dir_all(root.path().join(name)).unwrap());
        (0..2_500).for_each(|number| fs::write(root.path().join(format!("sessions/{number}")), "a").unwrap());
        fs::write(root.path().join("var/data/app.db"), SQLITE_HEADERS[0]).unwrap();
        let folders = [WritableFolder { source: root.path().to_owned(), target: PathBuf::new() }];
        let [partial, whole] =
            [2_200, 2_504].map(|entries_max| WrittenFiles::search(&folders, 0, entries_max));
        assert_eq!((partial.data.len(), partial.is_partial), (1, true));
        assert_eq!((whole.others.len(), whole.is_partial), (2_500, false));
    }

    #[test]
    fn a_picture_counts_in_any_folder_once_the_program_has_started() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("avatars"))
            .and_then(|()| fs::write(root.path().join("avatars/a.JPG"), "a"))
            .unwrap();
        assert_eq!(find(root.path(), "", 0), ["avatars/"]);
        assert!(find(root.path(), "", atoll_process::clock::unix_ms() - 1_000).is_empty());
    }

    #[test]
    fn records_in_text_files_count_unless_they_are_a_tool_s() {
        let path = |file: &str| EphemeralData::of_media(file.as_ref()).map(|data| data.path);
        assert_eq!(
            ["posts/a.md", "/app/data/users.json"].map(|file| path(file).unwrap()),
            ["posts/", "/app/data/"]
        );
        assert_eq!(["/root/.config/a.json", "/etc/app/a.json"].map(path), [None, None]);
    }

    #[test]
    fn a_new_file_counts_whatever_time_it_is_given() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("old.db"), SQLITE_HEADERS[0]).unwrap();
        fs::File::open(root.path().join("old.db")).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        let folders = [WritableFolder { source: root.path().to_owned(), target: PathBuf::new() }];
        assert_eq!(find(root.path(), "", 1_000), ["old.db"]);
        assert!(crate::disk::writable::measure(&folders, "old.db".as_ref()).unwrap().modified_ms > 1_000);
    }

    #[test]
    fn only_new_databases_and_uploads_count() {
        for (path, content, expected) in [
            ("db/data", SQLITE_HEADERS[0], Some("db/data")),
            ("app.db-wal", b"\x37\x7f\x06\x82", Some("app.db")),
            ("media/2027/a.png", b"a", Some("media/")),
            ("public/uploads/a", b"a", Some("public/uploads/")),
            ("app/static/uploads/a", b"a", Some("app/static/uploads/")),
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
