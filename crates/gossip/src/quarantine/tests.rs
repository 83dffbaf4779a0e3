#![allow(clippy::unwrap_used, reason = "tests")]
use super::*;
use crate::records::store::tests::{log_id, verified};
use std::process::Command;

fn entry(body: u64) -> Arc<Entry> {
    verified(&log_id("control"), 1, body, "shop", Some(body)).entry()
}

#[test]
fn a_record_that_panics_twice_is_named_until_it_is_replaced() {
    let quarantine = Arc::<Quarantine>::default();
    let (applier, mut tries) = (quarantine.applier(), 0);
    let mut fails_thrice = || {
        tries += 1;
        assert!(tries > 3);
        Ok::<(), String>(())
    };
    assert!(applier.apply(&entry(1), &mut fails_thrice).unwrap_err().contains("set aside"));
    assert_eq!(quarantine.failures(&Kind::KNOWN)[0].key, "shop");
    assert_eq!(applier.apply(&entry(2), &mut fails_thrice), Ok(()));
    assert_eq!(quarantine.failures(&Kind::KNOWN), []);
}

/// Runs the calling test again and again in a process of its own, as systemd runs a node. Returns how often it failed.
fn failures_until_it_runs(harm: fn() -> Result<(), String>) -> usize {
    const DIR: &str = "ATOLL_TEST_QUARANTINE";
    if let Some(dir) = std::env::var_os(DIR) {
        let applier = Quarantine::open(dir.as_ref()).unwrap().applier();
        assert_eq!(applier.apply(&entry(1), || Ok::<(), String>(())), Ok(()));
        assert!(applier.apply(&entry(2), harm).unwrap_err().contains("set aside"));
        std::process::exit(0);
    }
    let dir = tempfile::tempdir().unwrap();
    let mut node = Command::new(std::env::current_exe().unwrap());
    node.args(["--exact", std::thread::current().name().unwrap()]).env(DIR, dir.path()).current_dir(&dir);
    (0..5).take_while(|_| !node.output().unwrap().status.success()).count()
}

#[test]
fn a_record_that_hangs_twice_is_set_aside() {
    let hang = || {
        std::thread::park_timeout(Duration::from_secs(60));
        Ok(())
    };
    assert_eq!(failures_until_it_runs(hang), 2);
}

#[test]
fn a_record_that_ends_the_process_is_found() {
    // Nothing says what has caused the first end.
    assert_eq!(failures_until_it_runs(|| std::process::abort()), 3);
}
