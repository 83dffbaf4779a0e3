//! Commands that run to their end: by hand, and on a schedule.

use atoll_testkit::{CliOutput, Options, Platform, require, wait_for, wait_until};
use atoll_tests::program_manifest;
use rustix::process::Signal;
use serde_json::Value;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(30);
/// A job that is due each minute starts within that time.
const A_MINUTE: Duration = Duration::from_secs(75);

#[test]
fn jobs_run_to_their_end() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    let serve = ["python3", "-m", "http.server", "--bind", "127.0.0.1", "$PORT"];
    let tick = "\n[service.tick]\nrun = [\"sh\", \"-c\", \"echo tick >> ticks; echo ticked\"]\nschedule = \"* * * * *\"\n\
                [service.tick.env]\nWHO = \"tick\"\n";
    let folder = platform.manifest("work", &(program_manifest("work", "was", &serve) + tick));
    let _deployed = platform.deploy(&folder);
    assert!(
        platform.instances("work").iter().all(|one| one["service"] == "web"),
        "nothing runs between jobs"
    );

    a_command_has_the_service_s_environment_and_its_own_status(&platform);
    one_that_cannot_start_says_why(&platform);
    one_that_is_stopped_ends(&platform);
    // The schedule has gone on meanwhile.
    let job =
        wait_for("a scheduled job", A_MINUTE, || jobs(&platform).into_iter().find(|job| job["by"] == ""));
    wait_until("it is done", SOON, || report(&platform, &job)["state"] == "done");
    assert_eq!(report(&platform, &job)["output"][0]["line"], "ticked");
    assert!(fs::read_to_string(folder.join("ticks")).unwrap().starts_with("tick\n"));
    hosts_forget_them(&platform);
    a_release_command_comes_first(&platform);
    let _deleted = platform.atoll().run(&["delete", "work"]).expect_code(0);
}

#[test]
fn a_job_keeps_its_exit_status_when_its_node_restarts() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    platform.set("cdg1-host", "host", "stop_instances_on_exit", "false");
    platform.restart("cdg1-host", Signal::KILL);
    let serve = ["python3", "-m", "http.server", "--bind", "127.0.0.1", "$PORT"];
    let folder = platform.manifest("work", &program_manifest("work", "cdg", &serve));
    let _deployed = platform.deploy(&folder);
    let start = |status: u8| {
        let script = format!("until [ -e end-{status} ]; do sleep 0.1; done; exit {status}");
        let run = ["run", "work/web", "--detach", "--", "sh", "-c", &script];
        let path = format!("/v1/jobs/{}", platform.atoll().run(&run).expect_code(0).stdout.trim());
        wait_until("it runs", SOON, || platform.api(&path)["state"] == "running");
        path
    };
    let jobs = [start(0), start(7)];
    let held = platform.hold_down("cdg1-host", Signal::TERM);
    fs::write(folder.join("end-0"), "").unwrap();
    drop(held);
    wait_until("the first job is done", SOON, || platform.api(&jobs[0])["state"] == "done");
    fs::write(folder.join("end-7"), "").unwrap();
    let second = wait_for("the second has ended", SOON, || {
        Some(platform.api(&jobs[1])).filter(|job| job["state"] != "running")
    });
    assert_eq!(second["status"], 7, "{second}");

    fs::write(folder.join("script"), "#!/absent\n").unwrap();
    fs::set_permissions(folder.join("script"), fs::Permissions::from_mode(0o755)).unwrap();
    let failed = run(&platform, &["./script"]);
    assert!(failed.stderr.contains("its first line names `/absent`"), "{failed:?}");
}

#[test]
fn a_job_s_output_outlasts_a_restart_of_control_and_includes_its_stop() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let serve = ["python3", "-m", "http.server", "--bind", "127.0.0.1", "$PORT"];
    let folder = platform.manifest("work", &program_manifest("work", "cdg", &serve));
    let _deployed = platform.deploy(&folder);
    let script = "touch started; until [ -e end ]; do sleep 0.1; done; echo result; touch ended";
    std::thread::scope(|scope| {
        let attached = scope.spawn(|| run(&platform, &["sh", "-c", script]));
        wait_until("it runs", SOON, || folder.join("started").exists());
        let held = platform.hold_down("cdg1-control", Signal::TERM);
        fs::write(folder.join("end"), "").unwrap();
        wait_until("it has ended", SOON, || folder.join("ended").exists());
        drop(held);
        assert_eq!(attached.join().unwrap().expect_code(0).stdout, "result\n");
    });
    assert_eq!(report(&platform, &jobs(&platform)[0])["output"][0]["line"], "result");

    let script = "trap 'echo cleaned; exit' TERM; touch trapping; while :; do sleep 1 & wait; done";
    let started =
        platform.atoll().run(&["run", "work/web", "--detach", "--", "sh", "-c", script]).expect_code(0);
    wait_until("it runs", SOON, || folder.join("trapping").exists());
    let _stopped = platform.atoll().run(&["jobs", "stop", started.stdout.trim()]).expect_code(0);
    assert_eq!(report(&platform, &jobs(&platform)[0])["output"][0]["line"], "cleaned");
}

#[test]
fn release_commands_run_in_their_order() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    // The slow steps come first, so that each of the others would overtake them.
    let manifest = |version: u32, seed_status: u32| {
        let step = |name: &str, pause_s: u32| format!("sleep {pause_s}; echo {name}{version} >> log");
        let serve = format!("{}; exec python3 -m http.server --bind 127.0.0.1 $$PORT", step("web", 1));
        let job = |name: &str, command: String| {
            format!(
                "[service.{name}]\nrun = [\"true\"]\nschedule = \"0 0 29 2 *\"\nrelease_command = [\"sh\", \"-c\", \"{command}\"]\nenv.VERSION = \"{version}\"\n"
            )
        };
        program_manifest("ordered", "cdg", &["sh", "-c", &serve]).replace("manifest = 1", "manifest = 2")
            + "release_after = [\"migrate\"]\n"
            + &job(
                "seed",
                format!("{} && {}; exit {seed_status}", "curl -sf http://web/ -o /dev/null", step("seed", 0)),
            )
            + "release_after = [\"web\"]\n"
            + &job("migrate", step("migrate", 3))
    };
    let folder = platform.manifest("ordered", &manifest(1, 0));
    let deploy = |text: String, code: i32| {
        fs::write(folder.join("atoll.toml"), text).unwrap();
        platform.atoll().run_in(&folder, &["deploy"]).expect_code(code).stderr
    };
    let log = || fs::read_to_string(folder.join("log")).unwrap().replace('\n', " ");
    let _deployed = (deploy(manifest(1, 0), 0), deploy(manifest(2, 0), 0));
    assert_eq!(log(), "migrate1 web1 seed1 migrate2 web2 seed2 ");

    let failed = deploy(manifest(3, 4), 3);
    assert!(failed.contains("its release command exited with status 4"), "{failed}");
    wait_until("the service that went first is rolled back", SOON, || log().ends_with("web3 seed3 web2 "));
    let refused = deploy(manifest(4, 0) + "release_after = [\"seed\"]\n", 2);
    assert!(refused.contains("would wait for itself"), "{refused}");
    fs::write(folder.join("atoll.toml"), manifest(5, 0)).unwrap();
    let _previewed = platform.atoll().run_in(&folder, &["deploy", "--preview", "trial"]).expect_code(0);
    assert!(log().ends_with("migrate5 web5 seed5 "), "{}", log());
    let _deleted = platform.atoll().run(&["delete", "ordered"]).expect_code(0);
}

fn a_release_command_comes_first(platform: &Platform) {
    let serve = ["sh", "-c", "test -e migrated && exec python3 -m http.server --bind 127.0.0.1 $$PORT"];
    let manifest = |command: &str, version: u32| {
        let labels = format!("\nlabels = {{ version = \"v{version}\" }}\n");
        program_manifest("moved", "cdg", &serve)
            + &format!("release_command = [\"sh\", \"-c\", \"{command}\"]{labels}")
    };
    // The first instance would fail without it.
    let folder = platform.manifest("moved", &manifest("sleep 1; touch migrated", 1));
    let _deployed = platform.deploy(&folder);
    let ids = || platform.instance_ids("moved");
    let before = ids();
    fs::write(folder.join("atoll.toml"), manifest("echo no such table; exit 4", 2)).unwrap();
    let failed = platform.atoll().run_in(&folder, &["deploy"]);
    assert_eq!(failed.code, 3, "{failed:?}");
    assert!(failed.stderr.contains("its release command exited with status 4"), "{failed:?}");
    assert!(failed.stderr.contains("no such table"), "{failed:?}");
    assert_eq!(ids(), before, "what ran goes on");
    // One that takes long gives way to a newer deploy, and to a cancellation.
    fs::write(folder.join("atoll.toml"), manifest("sleep 1000", 3)).unwrap();
    let _accepted = platform.atoll().run_in(&folder, &["deploy", "--no-wait"]).expect_code(0);
    let _cancelled = platform.atoll().run_in(&folder, &["deploy", "--cancel"]).expect_code(0);
    let jobs = platform.api("/v1/jobs?app=moved");
    assert_eq!(jobs[0]["why"], "its deploy was ended", "{jobs}");
    fs::write(folder.join("atoll.toml"), manifest("true", 4)).unwrap();
    let _deployed = platform.deploy(&folder);
    assert!(ids() != before);
    let _deleted = platform.atoll().run(&["delete", "moved"]).expect_code(0);
}

/// Some time after the end, when nobody reads the output any more.
fn hosts_forget_them(platform: &Platform) {
    let placed = platform.instances("work").len();
    let folder = platform.data().join("nodes/was1-host/instances");
    wait_until("only instances are left", SOON, || fs::read_dir(&folder).unwrap().count() <= placed + 1);
}

fn jobs(platform: &Platform) -> Vec<Value> {
    platform.api("/v1/jobs?app=work").as_array().unwrap().clone()
}

fn report(platform: &Platform, job: &Value) -> Value {
    platform.api(&format!("/v1/jobs/{}", job["id"].as_str().unwrap()))
}

fn run(platform: &Platform, words: &[&str]) -> CliOutput {
    let mut all = vec!["run", "work/web", "--"];
    all.extend(words);
    platform.atoll().run(&all)
}

fn a_command_has_the_service_s_environment_and_its_own_status(platform: &Platform) {
    let script = "echo $ATOLL_SERVICE in $ATOLL_REGION; ls atoll.toml; sleep 1; echo last; exit 7";
    let done = run(platform, &["sh", "-c", script]);
    assert_eq!((done.code, done.stdout.as_str()), (7, "web in was\natoll.toml\nlast\n"), "{done:?}");
    let quick = run(platform, &["sh", "-c", "for n in $(seq 3000); do echo $n; done"]);
    assert_eq!((quick.code, quick.stdout.lines().count()), (0, 3000), "{quick:?}");
    // It got no requests: the gateway never took it for an instance.
    assert_eq!(platform.curl(&platform.edges()[0], "work", "/").run().status, 200);
}

fn one_that_cannot_start_says_why(platform: &Platform) {
    let failed = run(platform, &["./absent"]);
    assert_eq!(failed.code, 1, "{failed:?}");
    assert!(failed.stderr.contains("./absent does not exist on this host"), "{failed:?}");
}

fn one_that_is_stopped_ends(platform: &Platform) {
    let atoll = platform.atoll();
    let started = atoll.run(&["run", "work/web", "--detach", "--", "sleep", "1000"]).expect_code(0);
    let id = started.stdout.trim();
    let path = format!("/v1/jobs/{id}");
    let running =
        wait_for("it runs", SOON, || Some(platform.api(&path)).filter(|job| job["state"] == "running"));
    assert_eq!(running["region"], "was");
    let _stopped = atoll.run(&["jobs", "stop", &id[..16]]).expect_code(0);
    let stopped = platform.api(&path);
    assert!(stopped["state"] == "failed" && stopped["stopping"].is_null(), "{stopped}");
    let listed = atoll.run(&["jobs", "list", "work"]).expect_code(0);
    assert!(listed.stdout.contains("sleep 1000"), "{listed:?}");
}
