//! Instances go to hosts that have room and the right labels, within their organization's quotas.

use crate::support::extra_host::ExtraHost;
use atoll_testkit::{CliOutput, Load, Options, Platform, require, wait_until};
use atoll_tests::shop_manifest;
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Duration;

/// Runs a command on the app `app`, whose service has these further keys.
fn with_keys(platform: &Platform, command: &str, (app, count): (&str, u32), keys: &str) -> CliOutput {
    let manifest =
        shop_manifest(app, &[("cdg", count)]).replace("public = true", &format!("public = true\n{keys}"));
    platform.atoll().run_in(&platform.manifest(app, &manifest), &[command])
}

#[track_caller]
fn assert_refused(output: &CliOutput, text: &str) {
    assert!(output.code != 0 && output.stderr.contains(text), "{output:?}");
}

#[test]
fn growth_needs_room_and_quota() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let capacity =
        || platform.operator().run(&["nodes", "capacity", "-o", "json"]).json()[0]["capacity"].clone();
    let mebibytes = (capacity()["allocatable"]["memory_bytes"].as_u64().unwrap() >> 20) * 2 / 3;
    let large = format!("resources = {{ memory = \"{mebibytes}MiB\" }}");
    let run = |command, app, keys: &str| with_keys(&platform, command, (app, 1), keys);
    let _first = run("deploy", "shop", &large).expect_code(0);
    for command in ["plan", "deploy"] {
        assert_refused(&run(command, "blog", &large), "instance 1 of 1: cdg1-host has");
    }
    assert_refused(&platform.atoll().run(&["scale", "shop/web", "cdg=2"]), "instance 2 of 2");
    assert_refused(&run("plan", "blog", "resources = { cpu = 1000 }"), "CPUs, not 1000");
    let disk = format!(
        "resources.disk = \"{}MiB\"",
        (capacity()["allocatable"]["disk_bytes"].as_u64().unwrap() >> 20) * 2 / 3
    );
    let plan = with_keys(&platform, "plan", ("blog", 2), &disk).expect_code(0);
    assert!(format!("{plan:?}").contains("on cdg1-host would reserve"), "{plan:?}");

    let quota =
        |flag, value| drop(platform.operator().run(&["orgs", "quota", "globex", flag, value]).expect_code(0));
    quota("--memory", "1MiB");
    let _rolls_in_place =
        run("deploy", "shop", &format!("{large}\nlabels = {{ version = \"2\" }}")).expect_code(0);
    assert_eq!(capacity()["reserved"]["memory_bytes"], mebibytes << 20);
    assert_refused(&run("deploy", "blog", ""), "each service needs `resources.memory`");
    let start_job = || platform.atoll().run(&["run", "shop/web", "--detach", "--", "sleep", "600"]);
    let _first_job = start_job().expect_code(0);
    assert_refused(&start_job(), "quota of memory");
    quota("--default-memory", "64MiB");
    assert_refused(&run("deploy", "blog", ""), &format!("--memory {}MiB", 5 * (mebibytes + 64)));
    quota("--memory", "none");
    quota("--default-disk", "1GiB");
    let plan = run("plan", "blog", "");
    assert!(format!("{plan:?}").contains("default `resources.disk` of 1024MiB"), "{plan:?}");
}

#[test]
fn a_new_host_gets_its_share_without_a_failed_request() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let pinned = || with_keys(&platform, "deploy", ("pinned", 1), "host_selector = \"host = cdg1-extra\"");
    let on_extra = |app| platform.instances(app).iter().filter(|one| one["host"] == "cdg1-extra").count();
    let _first = with_keys(&platform, "deploy", ("shop", 2), "").expect_code(0);
    assert_refused(&pinned(), "cdg1-host does not match `host_selector`");

    let kept = "manifest = 2\napp = 'kept'\nregions.cdg.min = 2\n\
        service.once = { run = ['true'], files = [], port = false, restart = 'never' }\n\
        service.notes = { run = ['python3', '-c', \"import sqlite3, time; sqlite3.connect('app.db').execute('create table a(b)'); \
        time.sleep(999)\"], files = ['atoll.toml'], port = false }";
    platform.deploy(&platform.manifest("kept", kept));
    wait_until("the hosts have found the data", Duration::from_secs(90), || {
        platform.instances("kept").iter().any(|one| one["ephemeral_data"][0] == "app.db")
    });

    let mut extra = ExtraHost::join(&platform, "cdg1-extra");
    let load = Load::start(platform.load_targets("shop", "/json"), 20);
    let moves = || {
        platform.operator().run(&["rebalance", "-o", "json"]).expect_code(0).json()["moves"]
            .as_array()
            .unwrap()
            .len()
    };
    assert_eq!((moves(), on_extra("shop"), moves()), (1, 1, 0));
    wait_until("the old instance has ended", Duration::from_secs(60), || {
        platform.instances("shop").len() == 2
    });
    load.stop().expect_no_failure("a rebalance");

    let _second = pinned().expect_code(0);
    assert_eq!(on_extra("pinned"), 1);
    extra.power_off(&[]);
    wait_until("the status has the reason", Duration::from_secs(60), || {
        platform.atoll().run(&["status", "pinned"]).stderr.contains("cdg1-host does not match")
    });
    extra.power_on(&platform);
    wait_until("the host has its instance again", Duration::from_secs(60), || {
        platform.instances("pinned")[0]["state"] == "healthy"
    });
}

#[test]
fn a_move_that_does_not_finish_can_be_cancelled() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let flag = platform.scratch("flag").join("broken");
    let script = format!("test -e {} || exec python3 -m http.server -b 127.0.0.1 $PORT", flag.display());
    let manifest = atoll_tests::program_manifest("shop", "cdg", &["/bin/sh", "-c", &script])
        .replace("min = 1", "min = 2");
    platform.deploy(&platform.manifest("shop", &manifest));
    let ids = || Vec::from_iter(platform.instances("shop").iter().map(|one| one["id"].clone()));
    let (before, _extra) = (ids(), ExtraHost::join(&platform, "cdg1-extra"));
    std::fs::write(flag, "").unwrap();
    let mut command = platform.operator().command().arg("rebalance").spawn().unwrap();
    wait_until("a successor is placed", Duration::from_secs(60), || ids().len() == 3);
    let mut repeated = platform.operator().command().arg("rebalance").stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(repeated.stderr.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains("already moving")));
    let output = platform.operator().run(&["rebalance", "--cancel", "-o", "json"]).expect_code(0);
    assert_eq!(output.json()["pending"][0], "globex/shop/web");
    assert_eq!(command.wait().unwrap().code(), Some(1), "a cancelled move is neither repeated nor counted");
    assert_eq!(repeated.wait().unwrap().code(), Some(1));
    wait_until("the old instances are left", Duration::from_secs(60), || ids() == before);
}
