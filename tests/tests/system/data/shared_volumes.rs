//! A service that mounts another one's volume follows it everywhere, and loses no write.

use super::disk_images::UnmountGuard;
use atoll_testkit::{Options, Platform, require, wait_for, wait_until};
use rustix::process::Signal;
use std::fs;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(90);
const MANIFEST: &str = r#"manifest = 2
app = "album"
regions.cdg.min = 1

[service.store]
run = ["sleep", "3600"]
files = []
port = false
volume = [{ name = "data" }]

[service.web]
run = ["sh", "start"]
files = ["start"]
public = true
drain = "1s"
volume = [{ name = "data", from = "store" }]
"#;
/// Writes once more, long after its signal, to a file that it has kept open.
const START: &str =
    "exec 3>>$VOLUME_DATA/log; trap 'sleep 3; printf stop, >&3; exit' TERM; printf $ATOLL_REGION, >&3
busybox httpd -f -p $PORT -h $VOLUME_DATA & wait";

#[test]
fn a_single_writer_never_runs_twice() {
    require!("basics", "busybox");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let folder = platform.manifest("album", MANIFEST);
    fs::write(folder.join("start"), START).unwrap();
    platform.deploy(&folder);
    platform.deploy(&platform.manifest("album", &format!("{MANIFEST}env.VERSION = '2'")));
    let log = platform.atoll().run(&["exec", "album/store", "--", "sh", "-c", "cat $VOLUME_DATA/log"]);
    assert_eq!(log.expect_code(0).stdout, "cdg,stop,cdg,");
    let drain = platform.operator().run(&["drain", "cdg1-host"]);
    assert!(drain.stderr.contains("album/web stays with its volumes"), "{drain:?}");
    let _ended = platform.operator().run(&["drain", "cdg1-host", "--off"]).expect_code(0);
    let own = platform.manifest("album", &MANIFEST.replace(r#", from = "store""#, ""));
    let refusal = platform.atoll().run_in(&own, &["deploy"]);
    assert!(refusal.code != 0 && refusal.stderr.contains("`data` of `store`, and goes on"), "{refusal:?}");
    let renamed = platform.manifest("album", &MANIFEST.replace("service.web", "service.site"));
    let refusal = platform.atoll().run_in(&renamed, &["deploy"]);
    assert!(refusal.code != 0 && refusal.stderr.contains("before `web` has stopped"), "{refusal:?}");

    let failing = MANIFEST
        .replace("store", "other")
        .replace(r#"["sleep", "3600"]"#, r#"["sh", "-c", "sleep 1; exit 1"]"#);
    let failure = platform.atoll().run_in(&platform.manifest("album", &failing), &["deploy", "--leave-data"]);
    assert!(
        failure.code != 0 && failure.stderr.contains("what `web` wrote during this deploy"),
        "{failure:?}"
    );
}

#[test]
fn it_follows_a_resize_a_move_and_a_restore() {
    require!("basics", "root", "namespaces", "busybox", "loop", "ext4");
    let platform = Platform::start(Options::regions(&["cdg", "was"]).arguments(&["--sandbox"]));
    let _guard = UnmountGuard(platform.data());
    let run = |words: &[&str]| drop(platform.atoll().run(words).expect_code(0));
    let expect_log = |expected: &str| {
        let region = expected.rsplit(',').nth(1).unwrap();
        let log = wait_for(&format!("`web` has written {expected}"), TIMEOUT, || {
            let answer = platform
                .curl(&platform.edges()[0], "album", "/log")
                .arguments(["-H", "Authorization: uncached"])
                .run();
            Some(answer.text()).filter(|text| answer.status == 200 && text.ends_with(&format!("{region},")))
        });
        assert_eq!(log, expected);
    };
    let folder = platform.manifest("album", &MANIFEST.replace("min = 1", "min = 2"));
    fs::write(folder.join("start"), START).unwrap();
    assert!(platform.atoll().run_in(&folder, &["deploy"]).stderr.contains("must have one instance"));
    platform.deploy(&platform.manifest("album", MANIFEST));
    run(&["restart", "album/store"]);
    run(&["backups", "create", "album/store"]);
    platform.set("cdg1-host", "host", "hard_disk_limits", "true");
    platform.restart("cdg1-host", Signal::KILL);
    expect_log("cdg,");
    assert_eq!(platform.atoll().run(&["exec", "album/web", "--", "uname", "-n"]).stdout, "web\n");
    let job = platform.atoll().run(&["run", "album/web", "--", "true"]);
    assert!(job.stderr.contains("a job gets empty volumes"), "{job:?}");

    platform
        .deploy(&platform.manifest("album", &MANIFEST.replace("\"data\" }", "\"data\", size = \"20MiB\" }")));
    expect_log("cdg,stop,cdg,");
    run(&["volumes", "move", platform.api("/v1/volumes")[0]["id"].as_str().unwrap(), "--to", "was"]);
    expect_log("cdg,stop,cdg,stop,was,");
    let backups = platform.api("/v1/backups?app=album");
    run(&["backups", "create", "album/store"]);
    let _previewed =
        platform.atoll().run_in(&folder, &["deploy", "--preview", "trial", "--from-backup"]).expect_code(0);
    run(&["backups", "restore", backups[0]["id"].as_str().unwrap(), "--region", "cdg"]);
    expect_log("cdg,cdg,");
    wait_until("no other instance is left", TIMEOUT, || platform.instances("album").len() == 2);
}
