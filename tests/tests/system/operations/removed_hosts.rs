//! A singleton or a scheduled job runs once, whatever becomes of its host.

use crate::support::extra_host::ExtraHost;
use crate::support::scripted::app;
use atoll_testkit::{Options, Platform, processes, require, wait_for, wait_until};
use serde_json::Value;
use std::fs;
use std::time::{Duration, UNIX_EPOCH};

const SOON: Duration = Duration::from_secs(40);
const APP: &str = r#"manifest = 1
app = "mail"
regions.cdg = { min = 1, max = 1 }
[service.worker]
run = ["sh", "-c", "echo started >>LEDGER; exec sleep 3600"]
files = []
port = false
release.strategy = "immediate"
"#;

fn healthy_on(platform: &Platform, host: &str) -> Value {
    wait_for(&format!("the singleton runs on {host}"), SOON, || {
        platform.instances("mail").into_iter().find(|one| one["host"] == host && one["state"] == "healthy")
    })
}

fn pids(instance: &Value) -> [u32; 2] {
    ["pid", "sidecar_pid"].map(|key| u32::try_from(instance[key].as_u64().unwrap()).unwrap())
}

#[test]
fn a_removed_host_runs_no_singleton() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let operator = |words: &[&str]| drop(platform.operator().run(words).expect_code(0));
    let ledger = platform.scratch("ledger").join("starts");
    let starts = || fs::read_to_string(&ledger).unwrap().lines().count();
    // Only the hosts of this test have no sandbox, and so can write the ledger.
    operator(&["drain", "cdg1-host"]);
    let mut first = ExtraHost::join(&platform, "first");
    platform.deploy(&platform.manifest("mail", &APP.replace("LEDGER", ledger.to_str().unwrap())));
    let instance = healthy_on(&platform, "first");
    let second = ExtraHost::join(&platform, "second");

    first.power_off(&pids(&instance));
    for command in [["status", "mail"].as_slice(), &["doctor"]] {
        wait_until("the wait is explained", SOON, || {
            platform.atoll().run(command).stdout.contains("atoll nodes remove first")
        });
    }
    let drain = platform.operator().run(&["drain", "first", "--timeout", "2s"]);
    assert!(drain.stderr.contains("first  is gone"), "{}", drain.stderr);
    wait_until("the singleton is told to drain", SOON, || platform.instances("mail")[0]["draining"] == true);
    assert!(platform.atoll().run(&["doctor"]).expect_code(1).stdout.contains("atoll nodes remove first"));
    operator(&["nodes", "remove", "first", "--yes"]);
    let replacement = healthy_on(&platform, "second");
    first.power_on(&platform);
    let folder = platform.scratch("first").join("data/instances");
    wait_until("the removed host has dropped its instance", SOON, || {
        first.log().contains("this node was removed") && fs::read_dir(&folder).unwrap().next().is_none()
    });
    assert_eq!(starts(), 2);

    let job = format!("echo job >>{}; exec sleep 3600", ledger.display());
    let _started =
        platform.atoll().run(&["run", "mail/worker", "--detach", "--", "sh", "-c", &job]).expect_code(0);
    wait_until("the job runs", SOON, || starts() == 3);
    operator(&["nodes", "remove", "second", "--yes"]);
    wait_until("a host that is removed while it runs stops its instance", SOON, || {
        !processes::is_alive(pids(&replacement)[0])
    });
    wait_until("its job has failed", SOON, || platform.api("/v1/jobs")[0]["state"] == "failed");

    let _second = second.rejoin(&platform, "second");
    wait_until("the singleton is started once more", SOON, || starts() >= 4);
    assert_ne!(healthy_on(&platform, "second")["id"], replacement["id"]);
    assert_eq!(fs::read_to_string(&ledger).unwrap(), "started\nstarted\njob\nstarted\n");
}

#[test]
fn doctor_names_a_service_whose_last_host_was_removed() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    platform.deploy(&app(&platform, "shop", "regions.cdg.min = 1\n[service.web]\nSERVER\n"));
    let _removed = platform.operator().run(&["nodes", "remove", "cdg1-host", "--yes"]).expect_code(0);
    wait_until("the service is named", SOON, || {
        platform.atoll().run(&["doctor"]).stdout.contains("no live host in cdg")
    });
}

const STATEFUL_APP: &str = r#"manifest = 1
app = "books"
regions.cdg = { min = 1, max = 1 }
[service.ledger]
run = ["sleep", "3600"]
files = []
port = false
volume = [{ name = "data" }]
[service.report]
run = ["sleep", "3600"]
files = []
schedule = "* * * * *"
"#;

#[test]
fn doctor_names_the_schedule_and_the_volumes_that_wait_for_a_host() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let operator = |words: &[&str]| drop(platform.operator().run(words).expect_code(0));
    let is_reported = |check: &str| {
        let report = platform.atoll().run(&["doctor", "-o", "json"]).json();
        report["findings"].as_array().unwrap().iter().any(|finding| {
            finding["check"] == check && finding["summary"].as_str().unwrap().contains("host first")
        })
    };
    operator(&["drain", "cdg1-host"]);
    let mut first = ExtraHost::join(&platform, "first");
    platform.deploy(&platform.manifest("books", STATEFUL_APP));
    wait_until("a scheduled job runs", SOON + Duration::from_secs(60), || {
        platform.api("/v1/jobs")[0]["state"] == "running"
    });
    assert!(!is_reported("schedule") && !is_reported("volumes"));

    first.power_off(&[]);
    wait_until("both waits are explained", SOON, || is_reported("schedule") && is_reported("volumes"));
    assert!(platform.atoll().run(&["jobs"]).stdout.contains("unknown: its host is gone"));
    let warnings = platform.atoll().run(&["scale", "books/ledger", "cdg=1", "--no-wait"]).stderr;
    assert!(warnings.contains("`ledger` may run"), "{warnings}");
    let status = platform.atoll().run(&["status", "books"]);
    assert!(format!("{status:?}").contains("books/report: its schedule waits for job"), "{status:?}");
    first.power_on(&platform);
    wait_until("both have ended", SOON, || !is_reported("schedule") && !is_reported("volumes"));
    assert_eq!(platform.api("/v1/jobs").as_array().unwrap().len(), 1);
}

/// Both programs ignore SIGTERM until the folder has a file `gate`.
const SLOW_APP: &str = r#"manifest = 1
app = "mail"
regions.cdg = { min = 1, max = 1 }
[service.worker]
run = ["sh", "FOLDER/program", "FOLDER/worker"]
files = []
port = false
stop_timeout = "5m"
release.strategy = "immediate"
[service.report]
run = ["sh", "FOLDER/program", "FOLDER/report"]
files = []
stop_timeout = "5m"
schedule = "* * * * *"
"#;
const SLOW_PROGRAM: &str = r#"trap 'echo term >>$1; until [ -e ${1%/*}/gate ]; do sleep 0.1; done; echo end >>$1; exit' TERM
echo start >>$1
for _ in $(seq 3000); do sleep 0.1; done
"#;
const PLAIN_APP: &str = r#"manifest = 1
app = "plain"
regions.cdg = { min = 1, max = 1 }
[service.worker]
run = ["sleep", "3600"]
files = []
port = false
"#;

#[test]
fn a_stop_counts_only_once_its_host_confirms_it() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let (atoll, folder) = (platform.atoll(), platform.scratch("ledgers"));
    let ledgers =
        || ["worker", "report"].map(|name| fs::read_to_string(folder.join(name)).unwrap_or_default());
    fs::write(folder.join("program"), SLOW_PROGRAM).unwrap();
    let _drained = platform.operator().run(&["drain", "cdg1-host"]).expect_code(0);
    let mut first = ExtraHost::join(&platform, "first");
    let manifest = platform.manifest("mail", &SLOW_APP.replace("FOLDER", folder.to_str().unwrap()));
    platform.deploy(&manifest);
    platform.deploy(&platform.manifest("plain", PLAIN_APP));
    wait_until("the singleton and a job run", SOON + Duration::from_secs(60), || ledgers() == ["start\n"; 2]);
    let job = platform.api("/v1/jobs")[0]["id"].as_str().unwrap().to_owned();
    let _second = ExtraHost::join(&platform, "second");

    let _accepted = atoll.run(&["delete", "mail", "--no-wait"]).expect_code(0);
    wait_until("both are stopping", SOON, || ledgers() == ["start\nterm\n"; 2]);
    first.power_off(&[]);
    let set_secret =
        |name| atoll.run_with(&["secrets", "set", name, "--app", "plain"], b"value").expect_code(0);
    let _set = ["DROPPED", "KEPT"].map(set_secret);
    let _accepted = atoll.run(&["delete", "plain", "--no-wait"]).expect_code(0);
    for app in ["mail", "plain"] {
        let deleted = atoll.run(&["delete", app]);
        assert!(deleted.code != 0 && deleted.stderr.contains("is not deleted yet"), "{deleted:?}");
        assert!(!deleted.stderr.contains("stopped"), "{deleted:?}");
    }
    let _set_again = set_secret("KEPT");
    let restarted = atoll.run(&["restart", "mail"]).expect_code(1);
    assert!(restarted.stderr.contains("is being removed"), "{restarted:?}");
    let stopped = atoll.run(&["jobs", "stop", &job]).expect_code(1);
    assert!(stopped.stderr.contains("may still run"), "{stopped:?}");

    let _accepted = atoll.run_in(&manifest, &["deploy", "--no-wait"]).expect_code(0);
    let status = format!("{:?}", atoll.run(&["status", "mail"]));
    assert!(status.contains("only one copy may run") && status.contains("its schedule waits"), "{status}");
    fs::write(folder.join("gate"), "").unwrap();
    wait_until("both have ended", SOON, || ledgers() == ["start\nterm\nend\n"; 2]);
    first.power_on(&platform);
    wait_until("both start again", SOON + Duration::from_secs(60), || {
        ledgers() == ["start\nterm\nend\nstart\n"; 2]
    });
    wait_until("the other deletion has finished", SOON, || atoll.run(&["status", "plain"]).code != 0);
    let secrets = atoll.run(&["secrets", "list", "--app", "plain"]).expect_code(0).stdout;
    assert!(secrets.contains("KEPT") && !secrets.contains("DROPPED"), "{secrets}");

    let _deleted = atoll.run(&["delete", "mail"]).expect_code(0);
    assert_eq!(ledgers(), ["start\nterm\nend\nstart\nterm\nend\n"; 2]);
}

#[test]
fn a_stop_goes_on_when_its_node_restarts() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let (atoll, folder) = (platform.atoll(), platform.scratch("ledgers"));
    let ledger = || fs::read_to_string(folder.join("worker")).unwrap_or_default();
    fs::write(folder.join("program"), SLOW_PROGRAM).unwrap();
    let _drained = platform.operator().run(&["drain", "cdg1-host"]).expect_code(0);
    let mut host = ExtraHost::join(&platform, "first");
    // The outer shell ends at SIGTERM.
    let run = format!("sh {0}/program {0}/worker; true", folder.display());
    let app = APP.replace("echo started >>LEDGER; exec sleep 3600", &run) + "stop_timeout = '5m'\n";
    platform.deploy(&platform.manifest("mail", &app));
    let old = healthy_on(&platform, "first");
    let state =
        platform.scratch("first").join("data/instances").join(old["id"].as_str().unwrap()).join("state.json");

    let _accepted = atoll.run(&["restart", "mail", "--no-wait"]).expect_code(0);
    wait_until("it is stopping", SOON, || {
        ledger() == "start\nterm\n"
            && !processes::is_alive(pids(&old)[0])
            && fs::read_to_string(&state).unwrap().contains("kill_at_ms")
    });
    host.power_off(&[]);
    host.power_on(&platform);
    wait_until("the host has adopted it", SOON, || host.log().contains("adopted a program that is stopping"));
    assert_eq!(ledger(), "start\nterm\n");
    fs::write(folder.join("gate"), "").unwrap();
    wait_until("the next one starts after its end", SOON, || ledger() == "start\nterm\nend\nstart\n");
}

#[test]
fn a_singleton_and_a_schedule_of_one_service_take_turns() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let (atoll, folder) = (platform.atoll(), platform.scratch("ledgers"));
    let ledger = || fs::read_to_string(folder.join("worker")).unwrap_or_default();
    fs::write(folder.join("program"), SLOW_PROGRAM).unwrap();
    let _drained = platform.operator().run(&["drain", "cdg1-host"]).expect_code(0);
    let _host = ExtraHost::join(&platform, "first");
    let run = format!("exec sh {0}/program {0}/worker", folder.display());
    let singleton = APP.replace("echo started >>LEDGER; exec sleep 3600", &run) + "stop_timeout = '5m'\n";
    let scheduled =
        singleton.replace("port = false\nrelease.strategy = \"immediate\"", "schedule = '* * * * *'");
    let begin =
        |text: &str| atoll.run_in(&platform.manifest("mail", text), &["deploy", "--no-wait"]).expect_code(0);
    let mut expected = "start\n".to_owned();
    platform.deploy(&platform.manifest("mail", &singleton));

    for text in [&scheduled, &singleton] {
        let _accepted = begin(text);
        expected.push_str("term\n");
        wait_until("the previous program is stopping", SOON, || ledger() == expected);
        if *text == scheduled {
            let now_s = || UNIX_EPOCH.elapsed().unwrap().as_secs();
            let next_minute = now_s() / 60 + 1;
            wait_until("a job is overdue", SOON * 2, || now_s() > next_minute * 60 + 3);
        }
        fs::write(folder.join("gate"), "").unwrap();
        expected.push_str("end\nstart\n");
        wait_until("the next one starts after its end", SOON * 2, || ledger() == expected);
        fs::remove_file(folder.join("gate")).unwrap();
    }
    fs::write(folder.join("gate"), "").unwrap();
    let renamed = begin(&singleton.replace("service.worker", "service.other"));
    assert!(renamed.stderr.contains("`other` starts before `worker` stops"), "{renamed:?}");
}
