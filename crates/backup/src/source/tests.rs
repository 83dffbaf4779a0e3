//! Backups of files that a program writes meanwhile.
#![allow(clippy::unwrap_used, reason = "tests")]

use super::{BackupSource, Selection};
use crate::{Folder, ReadBack, Repository, Retention};
use atoll_testkit::require;
use rustic_core::{ReadSource, ReadSourceOpen};
use std::fs;
use std::io::{BufRead, BufReader, Read};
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
    let source = BackupSource::new(&Selection {
        folder: data.path(),
        paths,
        exclude,
        versions: Some(super::FileVersions::begin(data.path())),
        annotations: &crate::Annotations::default(),
        pause: None,
    })
    .unwrap();
    let start = SystemTime::now();
    atoll_testkit::wait_until("new files get later times", Duration::from_secs(10), || {
        let file = tempfile::tempfile_in(&clock).unwrap();
        file.metadata().unwrap().modified().unwrap() > start
    });
    (data, source)
}

pub(crate) fn wait_until_settled(path: &Path) {
    atoll_testkit::wait_until("the file has settled", Duration::from_secs(30), || {
        let age = fs::metadata(path).unwrap().modified().unwrap().elapsed();
        age.is_ok_and(|age| age > atoll_bundle::file_times::SETTLED_AFTER)
    });
}

fn read_all(source: &BackupSource) {
    for entry in source.entries() {
        entry.unwrap().open.unwrap().open().unwrap().read_to_end(&mut Vec::new()).unwrap();
    }
}

fn warning(source: &BackupSource) -> String {
    source.finish().unwrap().map(|cause| cause.to_string()).unwrap_or_default()
}

#[test]
fn a_write_after_the_read_marks_the_backup_unless_it_adds_lines() {
    // The file's name; its content when it is read, and afterwards; whether that marks the backup.
    for (name, before, after, is_marked) in [
        ("db.json", "{a: 1}", None, false),
        ("events", "one\n", Some("one\ntwo\n"), false),
        ("app.log", "on", Some("one\ntw"), false),
        ("events", "one\n", Some("two\nthree\n"), true),
        ("db.json", "", Some("{a: 1}"), true),
        ("db.json", "{a", Some("{a: 1}"), true),
        ("session", "{a: 1}", Some("{a: 1}"), false),
        ("db.json", "{a", Some(""), true),
        ("pages", "\0\n", Some("\0\n\0\n"), true),
    ] {
        // In a long file, the first and the last bytes are different samples.
        let padding = if before.is_empty() { String::new() } else { before.repeat(10_000) };
        let (data, source) = source_of(&[(name, &format!("{padding}{before}"))]);
        read_all(&source);
        after
            .iter()
            .for_each(|after| fs::write(data.path().join(name), format!("{padding}{after}")).unwrap());
        let expected =
            if is_marked { format!("`{name}` was rewritten during the backup") } else { String::new() };
        assert_eq!(warning(&source), expected, "{before:?} to {after:?}");
    }
}

#[test]
fn a_write_before_the_read_marks_the_backup_only_if_the_file_is_binary() {
    for (content, expected) in [("{a: 2}", ""), ("\0", "`file` was written during the backup")] {
        let (data, source) = source_of(&[("file", "")]);
        fs::write(data.path().join("file"), content).unwrap();
        read_all(&source);
        assert_eq!(warning(&source), expected);
    }
}

#[test]
fn a_write_to_a_dirty_page_of_a_memory_map_is_noticed() {
    require!("python");
    const WRITER: &str = "import mmap\nfile = open('pages', 'w+b'); file.truncate(9); pages = mmap.mmap(file.fileno(), 9)\n\
                          pages[0] = 1; print(flush=True); input(); pages[0] = 2";
    let data = tempfile::tempdir().unwrap();
    let versions = Some(super::FileVersions::begin(data.path()));
    let mut writer = start(WRITER, data.path());
    let (paths, annotations) = (&[data.path().to_owned()], &crate::Annotations::default());
    let selection =
        Selection { folder: data.path(), paths, exclude: &[], versions, annotations, pause: None };
    let source = BackupSource::new(&selection).unwrap();
    std::io::Write::write_all(writer.stdin.as_mut().unwrap(), b"\n").unwrap();
    assert!(writer.wait().unwrap().success());
    assert_eq!(fs::read(data.path().join("pages")).unwrap()[0], 2);
    read_all(&source);
    if atoll_bundle::file_times::notes_mapped_writes(fs::File::open(data.path()).unwrap()) {
        assert_eq!(warning(&source), "`pages` was written during the backup");
    }
}

#[test]
fn a_file_that_is_replaced_by_a_rename_does_not_mark_the_backup() {
    let (data, source) = source_of(&[("db.json", "{a: 1}")]);
    read_all(&source);
    fs::write(data.path().join("new"), "{a: 22}").unwrap();
    fs::rename(data.path().join("new"), data.path().join("db.json")).unwrap();
    assert_eq!(warning(&source), "");
}

#[test]
fn new_files_do_not_mark_the_backup() {
    let (data, source) = source_of(&[("idle", "\0")]);
    fs::write(data.path().join("upload"), "\0").unwrap();
    read_all(&source);
    fs::write(data.path().join("late-upload"), "\0").unwrap();
    assert_eq!(warning(&source), "");
}

#[test]
fn changes_of_several_files_need_a_snapshot() {
    // The files that are written, or with `-` removed; whether they may belong together.
    for (names, expected) in [
        (&["db", "db-wal", "db-shm", "logs/app.log", "logs/new.log"][..], false),
        (&["uploads/new"], false),
        (&["uploads/new", "uploads/next"], true),
        (&["db-wal", "uploads/new"], true),
        (&["db", "-uploads/old"], true),
    ] {
        let (data, source) = source_of(&["db", "logs/app.log", "uploads/old"].map(|name| (name, "")));
        for name in names {
            let write = || fs::write(data.path().join(name), "x");
            name.strip_prefix('-')
                .map_or_else(write, |name| fs::remove_file(data.path().join(name)))
                .unwrap();
        }
        assert_eq!(source.find_related_changes().is_some(), expected, "{names:?}");
    }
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
            .context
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

#[test]
fn writes_through_a_memory_map_reach_the_next_backup() {
    use std::io::Write;
    use std::process::{Command, Stdio};
    const WRITER: &str = "import mmap, os, sys\npage = mmap.mmap(os.open(sys.argv[1], os.O_RDWR), 0)\n\
        while byte := os.read(0, 1): page[:1] = byte; os.write(1, byte)";
    atoll_testkit::require!("basics");
    let [data, store, restored] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let repository = Repository { storage: Arc::new(Folder::new(store.path())), password: "a".to_owned() };
    let path = data.path().join("page");
    fs::write(&path, "0").unwrap();
    let mut writer = Command::new("python3")
        .args(["-c", WRITER])
        .arg(&path)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    // The second version is backed up when it has settled, and the others at once.
    for version in ["1", "2", "3"] {
        writer.stdin.as_mut().unwrap().write_all(version.as_bytes()).unwrap();
        writer.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        if version == "2" {
            wait_until_settled(&path);
        }
        let backup =
            repository.back_up(data.path(), &[], Retention::last(1), ReadBack::Structure).unwrap().remove(0);
        repository.restore(&backup.id, restored.path()).unwrap();
        assert_eq!(fs::read_to_string(restored.path().join("page")).unwrap(), version);
    }
    assert!(writer.wait().unwrap().success());
}

#[test]
fn a_folder_that_is_swapped_marks_the_backup() {
    let (data, source) = source_of(&[("current/a", "1"), ("current/b", "1")]);
    assert_eq!(source.entries().count(), 3);
    fs::remove_dir_all(data.path().join("current")).unwrap();
    fs::create_dir(data.path().join("current")).unwrap();
    assert_eq!(warning(&source), "`current` was moved during the backup");
}
