//! Backups of files that their service writes meanwhile.

use crate::data::backups::newest;
use crate::data::volumes::deploy_diary;
use atoll_testkit::{Options, Platform, require, wait_for, wait_until};
use std::fs;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

/// Keeps overwriting a binary file, as a database does.
const WRITER: &str = r#"
import os, threading, time
pages = os.open(os.environ["VOLUME_DATA"] + "/pages", os.O_CREAT | os.O_WRONLY, 0o600)
os.ftruncate(pages, 8 << 20)
def write():
    while os.pwrite(pages, os.urandom(8), 0): time.sleep(0.002)
threading.Thread(target=write, daemon=True).start()
"#;

#[test]
fn a_file_in_use_marks_its_backup_until_a_dump_takes_its_place() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let (manifest, folder) = deploy_diary(&platform);
    let run = |words: &[&str]| platform.atoll().run(words).expect_code(0).stderr;
    let program = folder.join("app.py");
    fs::write(&program, WRITER.to_owned() + &fs::read_to_string(&program).unwrap()).unwrap();
    platform.deploy(&folder);
    let warning = "may be inconsistent: `data/pages` was written";
    // The writer may get no CPU time during so short a backup.
    wait_until("a backup meets a write", PATIENCE, || {
        run(&["backups", "create", "diary/web"]).contains(warning)
    });
    assert!(run(&["backups", "verify", "diary/web"]).contains(warning));
    assert!(platform.atoll().run(&["doctor", "-a", "diary", "-o", "json"]).stdout.contains(warning));
    let marked = newest(&platform);
    assert!(run(&["backups", "restore", marked["id"].as_str().unwrap()]).contains(warning));

    let dump = "before = [\"/bin/sh\", \"-c\", \"date >$VOLUME_DATA/dump\"]\nexclude = [\"data/pages\"]";
    platform.deploy(&platform.manifest("diary", &format!("{manifest}[service.web.backup]\n{dump}\n")));
    // The backup that this asks for needs the instance, which is placed only once the previous one has stopped.
    run(&["volumes", "use", marked["volumes_id"].as_str().unwrap()]);
    let renewed = wait_for("their backup is renewed", PATIENCE, || {
        Some(newest(&platform)).filter(|backup| backup["id"] != marked["id"])
    });
    assert_eq!((&renewed["volumes_id"], renewed["warning"].as_str()), (&marked["volumes_id"], Some("")));
}
