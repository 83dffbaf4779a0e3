//! Backups of files that a program writes meanwhile.
#![allow(clippy::unwrap_used, reason = "tests")]

use super::{BackupSource, Selection};
use crate::{Folder, ReadBack, Repository, Retention};
use atoll_testkit::require;
use rustic_core::{ReadSource, ReadSourceOpen};
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// Moves amounts between rows all over a database in each journal mode, until its input ends. It prints a line once
/// each has a commit. A commit that fails ends it.
const TRANSFERS: &str = r#"
import random, select, sqlite3, sys
def connect(name):
    db = sqlite3.connect(name, timeout=60)
    db.executescript(f"pragma journal_mode={name.split('.')[0]}; pragma synchronous=off; pragma wal_autocheckpoint=2")
    return db
all = {name: connect(name) for name in sys.argv[1:]}
for db in all.values():
    db.execute("create table account(amount, padding)")
    db.executemany("insert into account values (0, zeroblob(3000))", [()] * 1000)
    db.commit()
print(flush=True)
while not select.select([0], [], [], 0.001)[0]:
    for name, db in all.items():
        for amount in 1, -1:
            db.execute("update account set amount = amount + ? where rowid = ?", (amount, random.randint(1, 1000)))
        db.commit()
        if name.endswith(".reopened"):
            db.close()
            all[name] = connect(name)
"#;

const CHECK: &str = r#"
import sqlite3, sys
for name in sys.argv[1:]:
    db = sqlite3.connect(name)
    assert db.execute("pragma integrity_check").fetchall() == [("ok",)], name
    assert db.execute("select count(*), sum(amount) from account").fetchall() == [(1000, 0)], name
"#;

const DATABASES: [&str; 5] = ["delete", "truncate", "persist", "wal", "wal.reopened"];

fn python(script: &str, folder: &Path) -> Command {
    let mut command = Command::new("python3");
    command.args(["-c", script]).args(DATABASES).current_dir(folder);
    command
}

fn start(script: &str, folder: &Path) -> Child {
    let mut child = python(script, folder).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
    child
}

fn repository(folder: &Path) -> Repository {
    Repository { storage: Arc::new(Folder::new(folder)), password: "a".to_owned() }
}

#[test]
fn sqlite_is_consistent_under_writes() {
    require!("python");
    let [data, store] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    // These come between a database and its journal.
    fs::create_dir(data.path().join("wal-files")).unwrap();
    fs::write(data.path().join("wal-files/one"), "1").unwrap();
    let (mut writer, repository) = (start(TRANSFERS, data.path()), repository(store.path()));
    for _ in 0..3 {
        let backup = repository
            .back_up(data.path(), &[], Retention::last(3), ReadBack::Sample)
            .unwrap()
            .pop()
            .unwrap();
        assert_eq!(backup.warning, "");
        let restored = tempfile::tempdir().unwrap();
        repository.restore(&backup.id, restored.path()).unwrap();
        assert!(["wal-files/one", "wal-wal"].iter().all(|name| restored.path().join(name).exists()));
        assert!(python(CHECK, restored.path()).status().unwrap().success());
    }
    assert!(writer.wait().unwrap().success());
}

/// A folder with these files, and a source that has begun after their times.
fn source_of(files: &[(&str, &str)]) -> (tempfile::TempDir, BackupSource) {
    let (data, clock) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    for (name, content) in files {
        let path = data.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
    let (paths, exclude) = (&[data.path().to_owned()], &["excluded".to_owned()]);
    let source =
        BackupSource::new(&Selection { folder: data.path(), paths, exclude, is_in_use: true }).unwrap();
    let start = SystemTime::now();
    atoll_testkit::wait_until("new files get later times", Duration::from_secs(10), || {
        let file = tempfile::tempfile_in(&clock).unwrap();
        file.metadata().unwrap().modified().unwrap() > start
    });
    (data, source)
}

fn warning(source: &BackupSource) -> String {
    source.finish().unwrap().map(|cause| cause.to_string()).unwrap_or_default()
}

#[test]
fn a_write_marks_the_backup_unless_it_appends_text() {
    // The file's content; what is written once it has been read; whether that is appended; the warning.
    for (content, written, appends, expected) in [
        ("line", "", true, ""),
        ("line", "line", true, ""),
        ("line", "line", false, ""),
        ("{a: 1}", "{a: 2}", false, "`file` was rewritten during the backup"),
        ("{a: 1}", "", false, "`file` was rewritten during the backup"),
        ("\0", "\0", true, "`file` was written during the backup"),
    ] {
        // Its samples have different bytes.
        let padding = "x".repeat(20_000);
        for content in [content.to_owned(), format!("{content}{padding}{content}")] {
            let (data, source) = source_of(&[("file", &content)]);
            let mut reader = source.entries().next().unwrap().unwrap().open.unwrap().open().unwrap();
            reader.read_to_end(&mut Vec::new()).unwrap();
            // A long file changes only at its end.
            let start = content.rfind('x').filter(|_| !appends).map_or("", |end| &content[..=end]);
            let mut options = fs::OpenOptions::new();
            let file = options.write(true).append(appends).truncate(!appends).open(data.path().join("file"));
            file.unwrap().write_all(format!("{start}{written}").as_bytes()).unwrap();
            drop(reader);
            assert_eq!(warning(&source), expected, "{written:?}, {} bytes", content.len());
        }
    }
}

#[test]
fn a_file_that_is_truncated_at_its_turn_marks_the_backup() {
    let (data, source) = source_of(&[("file", "{a: 1}")]);
    let mut reader = source.entries().next().unwrap().unwrap().open.unwrap().open().unwrap();
    fs::write(data.path().join("file"), "{a").unwrap();
    reader.read_to_end(&mut Vec::new()).unwrap();
    fs::write(data.path().join("file"), "{a: 2}").unwrap();
    drop(reader);
    assert_eq!(warning(&source), "`file` was rewritten during the backup");
}

#[test]
fn a_text_file_is_read_only_once_it_is_quiet() {
    let (data, source) = source_of(&[("file", "")]);
    fs::write(data.path().join("file"), "{a").unwrap();
    let written = super::sqlite::change_time(&fs::metadata(data.path().join("file")).unwrap());
    let _reader = source.entries().next().unwrap().unwrap().open.unwrap().open().unwrap();
    assert!(written.elapsed().unwrap() >= super::writes::QUIET_TIME);
}

#[test]
fn new_files_do_not_mark_the_backup() {
    let (data, source) = source_of(&[("idle", "\0")]);
    fs::write(data.path().join("upload"), "\0").unwrap();
    for entry in source.entries() {
        entry.unwrap().open.unwrap().open().unwrap().read_to_end(&mut Vec::new()).unwrap();
    }
    fs::write(data.path().join("late-upload"), "\0").unwrap();
    assert_eq!(warning(&source), "");
}

#[test]
fn what_is_removed_after_its_folder_was_listed_only_marks_the_backup() {
    let (data, source) =
        source_of(&["a", "b", "excluded", "file", "folder/file", "last"].map(|name| (name, "")));
    let path = |name: &str| data.path().join(name);
    let mut paths = source.entries().flatten().map(|entry| entry.path);
    assert!(paths.any(|one| one == path("a")));
    fs::remove_file(path("excluded")).unwrap();
    fs::remove_file(path("file")).unwrap();
    fs::remove_dir_all(path("folder")).unwrap();
    assert_eq!(Vec::from_iter(paths), [path("b"), path("last")]);
    assert_eq!(warning(&source), "`file` was removed or renamed during the backup");
}

#[test]
fn a_file_that_moves_past_the_listing_marks_the_backup() {
    for (from, to, expected) in [
        ("new/mail", "cur/mail", "`cur/mail` was moved during the backup"),
        ("new/box", "cur/box", "`cur/box/mail` was moved during the backup"),
        ("cur/read", "cur/seen", ""),
        ("new/mail", "excluded", ""),
    ] {
        let files = ["cur/read", "m1", "m2", "new/box/mail", "new/mail"];
        let (data, source) = source_of(&files.map(|name| (name, "")));
        let mut entries = source.entries().flatten();
        assert!(entries.any(|entry| entry.path.ends_with("m1")));
        fs::rename(data.path().join(from), data.path().join(to)).unwrap();
        entries.for_each(drop);
        assert_eq!(warning(&source), expected, "{from} to {to}");
    }
}

#[test]
fn a_database_without_a_snapshot_marks_the_backup_if_its_journal_changes() {
    for (is_written, expected) in [
        (false, ""),
        (true, "`db` was written during the backup (no snapshot of this SQLite database: no room)"),
    ] {
        let (data, source) = source_of(&[("db", "\0")]);
        source.entries().for_each(drop);
        source
            .0
            .writes
            .as_ref()
            .unwrap()
            .note_failed_copy(&data.path().join("db"), &std::io::Error::other("no room"));
        if is_written {
            fs::write(data.path().join("db-wal"), "\0").unwrap();
        }
        assert_eq!(warning(&source), expected);
    }
}
