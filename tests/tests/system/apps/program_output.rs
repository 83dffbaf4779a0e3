//! What a program writes, and what a deploy says about a program that does not listen where it should.

use atoll_testkit::{Options, Platform, require, wait_until};
use atoll_tests::program_manifest;
use rustix::process::Signal;
use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

#[test]
fn output_is_kept_and_a_wrong_port_is_named() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    opening_the_output_by_name_keeps_earlier_lines(&platform);
    a_wrong_port_is_named_while_the_deploy_waits(&platform);
}

fn opening_the_output_by_name_keeps_earlier_lines(platform: &Platform) {
    let folder = platform.manifest(
        "talk",
        &(program_manifest("talk", "cdg", &["sh", "start.sh"]) + "port = false\n")
            .replace("public = true\n", ""),
    );
    let (go, done) = (folder.join("go"), folder.join("done"));
    let script = format!(
        "echo first; echo second > /dev/stderr; echo third | tee /dev/stdout\n\
         until [ -e {go:?} ]; do sleep 0.05; done\n\
         seq 50000; echo fourth > /dev/stdout; touch {done:?}; exec sleep 600\n"
    );
    fs::write(folder.join("start.sh"), script).unwrap();
    platform.deploy(&folder);
    let logs = |more: &[&str]| platform.atoll().run(&[&["logs", "talk"], more].concat()).stdout;
    wait_until("the last line", SOON, || logs(&[]).contains("third"));
    assert!(logs(&[]).contains("first") && logs(&[]).contains("second"), "{}", logs(&[]));

    let job = ["run", "talk/web", "--", "sh", "-c", "echo one; echo two | tee /dev/stderr; echo three"];
    let ran = platform.atoll().run(&job).expect_code(0);
    assert_eq!(ran.stdout.split_whitespace().collect::<Vec<_>>(), ["one", "two", "two", "three"]);

    // More than a pipe holds, while no host reads anything.
    let host = platform.node("cdg1", "host");
    let before = platform.instance_processes("talk");
    let down = platform.hold_down(&host.name, Signal::KILL);
    fs::write(go, "").unwrap();
    wait_until("the program has written all", SOON, || done.exists());
    drop(down);
    wait_until("the host shows it", SOON, || logs(&["--tail", "1"]).contains("fourth"));
    assert!(logs(&["--grep", "first"]).contains("first"));
    // The shell had a child for its pauses.
    wait_until("the same program and sidecar run", SOON, || {
        let after = platform.instance_processes("talk");
        after.len() == 2 && after.iter().all(|pid| before.contains(pid))
    });
}

fn a_wrong_port_is_named_while_the_deploy_waits(platform: &Platform) {
    let run = ["python3", "-m", "http.server", "--bind", "127.0.0.1", "0"];
    let folder = platform.manifest("fixed", &program_manifest("fixed", "cdg", &run));
    let mut command = platform.atoll().command();
    let mut deploy = command.arg("deploy").current_dir(folder).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(deploy.stderr.take().unwrap()).lines().map_while(Result::ok);
    let named = lines.find(|line| line.contains("it listens on 127.0.0.1:")).expect("the port is named");
    deploy.kill().unwrap();
    deploy.wait().unwrap();
    assert!(named.contains("pass it $PORT") && !named.contains("was not healthy after"), "{named}");
}
