//! Programs without a port that exit, under each restart policy.

use atoll_testkit::{Options, Platform, require, wait_until};
use rustix::process::Signal;
use serde_json::Value;
use std::fs;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

fn manifest(app: &str, restart: &str, script: &str) -> String {
    format!(
        "manifest = 1\napp = \"{app}\"\nregions.cdg.min = 1\n[service.task]\nport = false\nrestart = \"{restart}\"\n\
         min_healthy_time = \"1s\"\nrun = [\"sh\", \"-c\", \"echo >>starts; {script}\"]\n"
    )
}

#[test]
fn a_completed_program_runs_again_only_as_a_new_instance() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    platform.set("cdg1-host", "host", "stop_instances_on_exit", "false");
    platform.restart("cdg1-host", Signal::KILL);
    let script = "until [ -e end ]; do sleep 0.1; done; rm fail && printf lost && exit 3; true";
    let folder = platform.manifest("load", &manifest("load", "on-failure", script));
    let starts = || fs::read(folder.join("starts")).unwrap().len();
    let instance = || platform.instances("load").pop().unwrap_or(Value::Null);
    fs::write(folder.join("fail"), "").unwrap();
    let _deployed = platform.deploy(&folder);
    fs::write(folder.join("end"), "").unwrap();
    wait_until("it completes after one failure", TIMEOUT, || instance()["completed"] == true);
    assert_eq!(starts(), 2);
    let status = platform.atoll().run(&["status", "load"]).expect_code(0).stdout;
    assert!(status.contains("completed"), "{status}");
    let logs = platform.atoll().run(&["logs", "load"]).expect_code(0).stdout;
    assert!(logs.contains("lost\n") && logs.contains("atoll: the program exited with status 3\n"), "{logs}");

    // The next instance exits while its node is down.
    fs::remove_file(folder.join("end")).unwrap();
    let _restarted = platform.atoll().run(&["restart", "load"]).expect_code(0);
    wait_until("the old instance is gone", TIMEOUT, || platform.instances("load").len() == 1);
    let pid = instance()["pid"].as_u64().unwrap();
    let held = platform.hold_down("cdg1-host", Signal::TERM);
    fs::write(folder.join("end"), "").unwrap();
    wait_until("it has exited", TIMEOUT, || {
        !fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
    });
    drop(held);
    wait_until("its completion is reported", TIMEOUT, || instance()["completed"] == true);
    platform.restart("cdg1-host", Signal::KILL);
    let _deployed = platform.deploy(&platform.manifest("other", &manifest("other", "never", "true")));
    assert_eq!((starts(), &instance()["completed"]), (3, &Value::Bool(true)));
}

#[test]
fn a_deploy_names_a_worker_that_ends_during_it() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let worker = manifest("load", "on-failure", "until [ -e end ]; do sleep 0.1; done");
    let deploy = |text: &str| {
        platform.atoll().run_in(&platform.manifest("load", text), &["deploy"]).expect_code(0).stderr
    };
    let warning = "load/task has exited with status 0 during this deploy";
    assert!(!deploy(&worker).contains(warning));
    let both =
        format!("{worker}[service.server]\nport = false\nrun = ['sh', '-c', 'touch end; exec sleep 600']\n");
    assert!(deploy(&both).contains(warning));
    assert!(!deploy(&both).contains(warning));
}

#[test]
fn a_failure_without_a_restart_fails_the_deploy() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let text = manifest("load", "never", "echo no such table; exit 4").replace("\"1s\"", "\"1m\"");
    let folder = platform.manifest("load", &text);
    let output = platform.atoll().run_in(&folder, &["deploy"]).expect_code(3).stderr;
    assert!(output.contains("exited with status 4") && output.contains("no such table"), "{output}");
    assert_eq!(fs::read(folder.join("starts")).unwrap().len(), 1);

    fs::write(folder.join("atoll.toml"), text.replace("port = false\n", "")).unwrap();
    let refusal = platform.atoll().run_in(&folder, &["deploy"]);
    assert!(refusal.code != 0 && refusal.stderr.contains("always restarted"), "{refusal:?}");
}
