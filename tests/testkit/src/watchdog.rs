//! Ends tests that hang.
//!
//! A test that waits for ever would keep all later tests from running, without a message. So it is ended, together with
//! everything that it has started.

use crate::processes;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, Once, PoisonError};
use std::thread::ThreadId;
use std::time::{Duration, Instant};

/// Time limit of one test. The longest test takes some minutes on two cores.
const TIME_MAX: Duration = Duration::from_secs(900);
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Folders of running tests. A test removes its folder when it ends.
static FOLDERS: Mutex<Vec<WatchedFolder>> = Mutex::new(Vec::new());

struct WatchedFolder {
    path: PathBuf,
    test: ThreadId,
    /// `None` while the test waits for something that all tests share.
    deadline: Option<Instant>,
}

fn lock() -> MutexGuard<'static, Vec<WatchedFolder>> {
    FOLDERS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs `wait`, and starts this test's time limit anew after it. On a slow machine, building the images and waiting for a
/// turn would use the limit up.
pub fn without_limit<T>(wait: impl FnOnce() -> T) -> T {
    let set = |deadline| {
        let test = std::thread::current().id();
        lock().iter_mut().filter(|folder| folder.test == test).for_each(|folder| folder.deadline = deadline);
    };
    set(None);
    let output = wait();
    set(Some(Instant::now() + TIME_MAX));
    output
}

/// Ends this process, and everything that runs in `folder`, if the folder is still there after [`TIME_MAX`].
pub(crate) fn watch(folder: &Path) {
    static STARTED: Once = Once::new();
    let (test, deadline) = (std::thread::current().id(), Some(Instant::now() + TIME_MAX));
    lock().push(WatchedFolder { path: folder.to_owned(), test, deadline });
    STARTED.call_once(|| {
        std::thread::spawn(|| {
            loop {
                std::thread::sleep(LOOK_EVERY);
                let mut folders = lock();
                folders.retain(|folder| folder.path.exists());
                if folders
                    .iter()
                    .filter_map(|folder| folder.deadline)
                    .any(|deadline| deadline < Instant::now())
                {
                    drop(folders);
                    end_all();
                }
            }
        });
    });
}

fn end_all() -> ! {
    let me = std::process::id();
    let mut said = format!("a test has not ended within {TIME_MAX:?}; they run:\n");
    for child in processes::children(me) {
        said += &format!("  {child} {}\n", processes::command_line(child));
    }
    // Written directly: what the print macros write in a test is shown only after its end.
    let _unheard = std::io::stderr().write_all(said.as_bytes());
    for WatchedFolder { path: folder, .. } in lock().iter() {
        processes::of_folder(folder).into_iter().for_each(processes::kill);
        let _gone = std::fs::remove_dir_all(folder);
    }
    processes::children(me).into_iter().for_each(processes::kill);
    std::process::exit(101)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_for_other_tests_does_not_count() {
        let folder = tempfile::tempdir().unwrap();
        let deadline = || lock().iter().find(|watched| watched.path == folder.path()).unwrap().deadline;
        watch(folder.path());
        let (meanwhile, ended) = without_limit(|| (deadline(), Instant::now()));
        assert!(meanwhile.is_none() && deadline() >= Some(ended + TIME_MAX));
    }
}
