//! Snapshots of files that a thread writes meanwhile. A lock stands for the pause.

use super::WriterPause;
use crate::{Annotations, Folder, ReadBack, Repository, Retention, StoredBackup};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Mutex as FairMutex;

const LONG: Duration = Duration::from_secs(600);
const LAST_PAGE: u64 = 4 << 20;

struct Fixture {
    data: tempfile::TempDir,
    store: tempfile::TempDir,
    running: Arc<FairMutex<()>>,
}

impl Fixture {
    /// The files `a` and `z` have pages, and `m` never changes.
    fn new() -> Self {
        let [data, store] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        fs::create_dir(data.path().join("log")).unwrap();
        fs::write(data.path().join("m"), "constant").unwrap();
        for name in ["a", "z"] {
            File::create(data.path().join(name)).unwrap().set_len(LAST_PAGE + 8).unwrap();
        }
        Self { data, store, running: Arc::default() }
    }

    fn repository(&self) -> Repository {
        Repository { storage: Arc::new(Folder::new(self.store.path())), password: "a".to_owned() }
    }

    fn pause(&self, duration_max: Duration) -> WriterPause {
        let running = Arc::clone(&self.running);
        let begin = move || Ok(Box::new(Arc::clone(&running).blocking_lock_owned()) as _);
        WriterPause { duration_max, begin: Box::new(begin) }
    }

    /// Repeats `step` with rising numbers during backups, until one of them is as wanted.
    fn back_up_during(
        &self,
        step: impl Fn(&Path, u64) + Sync,
        pause: &WriterPause,
        mut is_wanted: impl FnMut(&StoredBackup) -> bool,
    ) {
        let (is_done, folder, running) = (AtomicBool::new(false), self.data.path(), &self.running);
        let found = std::thread::scope(|scope| {
            scope.spawn(|| {
                for number in (1..10_000_000).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                    let _running = running.blocking_lock();
                    step(folder, number);
                }
            });
            let _stop = Stop(&is_done);
            (0..20).any(|_| {
                let (annotations, retention) = (Annotations::default(), Retention::last(1));
                let kept = self.repository().back_up_annotated(
                    folder,
                    &annotations,
                    &[],
                    retention,
                    ReadBack::Sample,
                    Some(pause),
                );
                is_wanted(&kept.unwrap().pop().unwrap())
            })
        });
        assert!(found);
    }
}

struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Writes one number to both ends of two files, and to the name of a third.
fn commit(folder: &Path, number: u64) {
    for name in ["a", "z"] {
        let file = File::options().write(true).open(folder.join(name)).unwrap();
        [0, LAST_PAGE].iter().for_each(|at| file.write_all_at(&number.to_le_bytes(), *at).unwrap());
    }
    fs::write(folder.join(format!("log/{number}")), [0]).unwrap();
    let _is_first = fs::remove_file(folder.join(format!("log/{}", number - 1))).is_err();
}

#[test]
fn all_files_are_from_one_moment() {
    let fixture = Fixture::new();
    let (inner, pauses) = (fixture.pause(LONG), Arc::new(Mutex::new(0)));
    let count = Arc::clone(&pauses);
    let begin = move || (inner.begin)().inspect(|_| *count.lock().unwrap() += 1);
    let pause = WriterPause { duration_max: LONG, begin: Box::new(begin) };
    let mut snapshots = 0;
    fixture.back_up_during(commit, &pause, |backup| {
        // The writer may get no CPU time during so short a backup.
        if std::mem::take(&mut *pauses.lock().unwrap()) == 0 {
            return false;
        }
        assert_eq!(backup.warning, "");
        let restored = tempfile::tempdir().unwrap();
        fixture.repository().restore(&backup.id, restored.path()).unwrap();
        let read = |name: &str| fs::read(restored.path().join(name)).unwrap();
        let (a, z) = (read("a"), read("z"));
        assert!(a == z && a[..8] == a[LAST_PAGE as usize..]);
        let number = u64::from_le_bytes(a[..8].try_into().unwrap());
        assert_eq!((read(&format!("log/{number}")), read("m")), (vec![0], b"constant".to_vec()));
        assert_eq!(backup.files, 4);
        snapshots += 1;
        snapshots == 2
    });
}

#[test]
fn a_backup_without_a_snapshot_is_marked_and_says_why() {
    let fixture = Fixture::new();
    let with = |begin| WriterPause { duration_max: LONG, begin };
    for (pause, cause) in [
        (fixture.pause(Duration::from_millis(5)), "more than 0.005 s, which is its `backup.max_pause`"),
        (with(Box::new(|| Ok(Box::new(()) as _))), "its files changed while the service was paused"),
        (with(Box::new(|| Err(io::Error::other("not permitted")))), "no snapshot: not permitted"),
    ] {
        fixture.back_up_during(commit, &pause, |backup| {
            backup.warning.contains("was written during the backup") && backup.warning.contains(cause)
        });
    }
}

#[test]
fn a_file_that_is_half_rewritten_marks_the_snapshot() {
    for (name, byte) in [("state.json", b'x'), ("state.bin", 0)] {
        let fixture = Fixture::new();
        let step = |folder: &Path, number: u64| {
            commit(folder, number);
            let mut file = File::options().create(true).append(true).open(folder.join(name)).unwrap();
            if number.is_multiple_of(500) {
                file.set_len(0).unwrap();
            }
            io::Write::write_all(&mut file, &[byte]).unwrap();
        };
        fixture.back_up_during(step, &fixture.pause(LONG), |backup| {
            backup.warning == format!("`{name}` was rewritten during the backup")
        });
    }
}

#[test]
fn a_reference_comes_with_the_file_that_it_names() {
    let fixture = Fixture::new();
    let step = |folder: &Path, number: u64| {
        // A pass lists the objects long before it reads the reference.
        fs::write(folder.join(format!("log/{number}")), "object\n").unwrap();
        fs::write(folder.join("zz.lock"), format!("log/{number}")).unwrap();
        fs::rename(folder.join("zz.lock"), folder.join("zz")).unwrap();
        let _is_first = fs::remove_file(folder.join(format!("log/{}", number.wrapping_sub(1)))).is_err();
    };
    step(fixture.data.path(), 0);
    let mut backups = 0;
    fixture.back_up_during(step, &fixture.pause(LONG), |backup| {
        let restored = tempfile::tempdir().unwrap();
        fixture.repository().restore(&backup.id, restored.path()).unwrap();
        let object = fs::read_to_string(restored.path().join("zz")).unwrap();
        assert!(restored.path().join(object).exists(), "{backup:?}");
        // A snapshot without a pause may meet a new file that is still empty.
        backups += u32::from(backup.warning.is_empty());
        backups == 2
    });
}
