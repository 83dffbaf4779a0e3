//! Backups of files that a program writes meanwhile.
#![allow(clippy::unwrap_used, reason = "tests")]

use super::{BackupSource, ConcurrentWrites, FirstReadError};
use crate::{Folder, ReadBack, Repository, Retention};
use atoll_testkit::require;
use rustic_core::ReadSource;
use std::fs;
use std::io::{BufRead, BufReader};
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

#[test]
fn only_writes_to_earlier_binary_files_are_reported() {
    let data = tempfile::tempdir().unwrap();
    let write =
        |name: &str| fs::write(data.path().join(name), if name == "log" { "text" } else { "\0" }).unwrap();
    ["idle", "log", "pages"].into_iter().for_each(write);
    let start = SystemTime::now();
    atoll_testkit::wait_until("files get later times", Duration::from_secs(10), || {
        write("log");
        fs::metadata(data.path().join("log")).unwrap().modified().unwrap() > start
    });
    ["upload", "pages"].into_iter().for_each(write);
    let writes = ConcurrentWrites::new(data.path(), start);
    for path in ["idle", "log", "upload", "pages"].map(|name| data.path().join(name)) {
        writes.check(&path, &fs::File::open(&path).unwrap());
    }
    assert_eq!(writes.warning().unwrap(), "`pages` was written during the backup");
}

#[test]
fn what_is_removed_after_its_folder_was_listed_only_marks_the_backup() {
    let data = tempfile::tempdir().unwrap();
    let path = |name: &str| data.path().join(name);
    for name in ["a", "b", "excluded", "file", "last"] {
        fs::write(path(name), "").unwrap();
    }
    fs::create_dir(path("folder")).unwrap();
    let writes = Arc::new(ConcurrentWrites::new(data.path(), SystemTime::now()));
    let unreadable = FirstReadError::default();
    let source = BackupSource::new(
        data.path(),
        &[data.path().to_owned()],
        &["excluded".to_owned()],
        unreadable.clone(),
        Some(Arc::clone(&writes)),
    )
    .unwrap();
    let mut paths = source.entries().flatten().map(|entry| entry.path);
    assert!(paths.any(|one| one == path("a")));
    fs::remove_file(path("excluded")).unwrap();
    fs::remove_file(path("file")).unwrap();
    fs::remove_dir(path("folder")).unwrap();
    assert_eq!(Vec::from_iter(paths), [path("b"), path("last")]);
    assert_eq!(unreadable.first(), None);
    assert_eq!(writes.warning().unwrap(), "`file` was removed or renamed during the backup");
}
