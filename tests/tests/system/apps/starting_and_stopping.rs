//! Programs get the time that their manifest gives them to stop, and to wake.

use atoll_testkit::{Options, Platform, require, wait_until};
use std::fs;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

/// Takes its first argument in seconds to finish its job after SIGTERM, and then says so in a file of its volume.
const WORKER: &str = r#"
import os, signal, sys, time
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
print("working", flush=True)
signal.sigwait([signal.SIGTERM])
time.sleep(float(sys.argv[1]))
open(os.environ["VOLUME_DATA"] + "/finished", "w")
"#;

/// The shell ends at SIGTERM, and does not wait for the worker. The slow program needs longer than its check's grace.
const MANIFEST: &str = r#"manifest = 1
app = "jobs"
regions = { cdg = { min = 1 } }

[service.patient]
run = ["sh", "-c", "python3 worker.py 6; true"]
files = ["worker.py"]
port = false
stop_timeout = "1m"
volume = [{ name = "data" }]

[service.stuck]
run = ["sh", "-c", "python3 worker.py 600; true"]
files = ["worker.py"]
port = false
stop_timeout = "500ms"

[service.slow]
run = ["sh", "-c", "sleep 2; exec python3 -m http.server --bind 127.0.0.1 $PORT"]
public = true
regions = { cdg = { min = 0, max = 1 } }
sleep = { after = "3s", hold = "50s" }
check = [{ kind = "tcp", grace = "200ms" }]
"#;

#[test]
fn programs_get_their_time_and_a_kill_is_reported() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let folder = platform.manifest("jobs", MANIFEST);
    fs::write(folder.join("worker.py"), WORKER).unwrap();
    platform.deploy(&folder);
    let run = |words: &[&str]| platform.atoll().run(words).expect_code(0);
    wait_until("both work", PATIENCE, || run(&["logs", "jobs"]).stdout.matches("working").count() == 2);

    run(&["restart", "jobs"]);
    wait_until("the old ones have ended", PATIENCE, || platform.instances("jobs").len() == 3);
    run(&["exec", "jobs/patient", "--", "sh", "-c", "test -e $VOLUME_DATA/finished"]);
    let warnings = run(&["status", "jobs"]).stderr;
    assert!(warnings.contains("jobs/stuck: instance") && !warnings.contains("jobs/patient"), "{warnings}");
    assert!(run(&["logs", "jobs/stuck"]).stdout.contains("killed with SIGKILL, 0.5 s after the stop signal"));
    assert!(!run(&["logs", "jobs/patient"]).stdout.contains("killed"));

    let sleeps = |one: &serde_json::Value| one["asleep"] == true && one["pid"] == 0;
    wait_until("the slow one sleeps", PATIENCE, || platform.instances("jobs").iter().any(sleeps));
    assert_eq!(platform.curl(&platform.edges()[0], "jobs", "/").run().status, 200);
}
