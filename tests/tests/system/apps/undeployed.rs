//! An app exists before its first deploy has succeeded.

use atoll_testkit::{Options, Platform, require, wait_until};
use std::fs;
use std::time::Duration;

const MANIFEST: &str = r#"manifest = 1
app = "first"
regions.cdg.min = 1

[service.web]
run = ["sh", "start"]
port = false
build.command = "sh build"
"#;

#[test]
fn a_failed_first_attempt_can_be_read_repeated_and_deleted() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let folder = platform.manifest("first", MANIFEST);
    let run = |line: &str, code: i32| {
        let output = platform.atoll().run_in(&folder, &Vec::from_iter(line.split(' '))).expect_code(code);
        output.stdout + &output.stderr
    };
    let is_listed = || run("apps", 0).contains("first is not deployed");
    fs::write(folder.join("start"), "test \"$KEY\" || { echo the key is missing; exit 1; }; exec sleep 600")
        .unwrap();
    fs::write(folder.join("build"), "echo a syntax error; exit 1").unwrap();
    run("deploy", 3);
    let status = run("status first", 1);
    assert!(status.contains("first build has failed") && status.contains("a syntax error"), "{status}");
    assert!(is_listed() && run("apps -o json", 0).trim() == "[]");

    let other = platform.scratch("elsewhere").join("first");
    fs::create_dir(&other).and_then(|()| fs::write(other.join("index.html"), "page")).unwrap();
    assert!(
        platform.atoll().run_in(&other, &["launch", "-y"]).expect_code(1).stderr.contains("exists already")
    );

    run("env set OLD=1", 0);
    run("delete first", 0);
    assert!(
        !is_listed() && run("status first", 1).contains("there is no app") && !run("env", 0).contains("OLD")
    );

    fs::write(folder.join("build"), "true").unwrap();
    run("deploy", 3);
    wait_until("its instance is gone", Duration::from_secs(60), is_listed);
    let status = run("status first", 1);
    assert!(status.contains("first deploy has failed") && status.contains("the key is missing"), "{status}");

    run("env set KEY=1", 0);
    assert!(run("deploy", 0).contains("this source has been built") && !is_listed());
    run("delete first", 0);
    assert!(!is_listed());
}
