//! Code keeps its guards when its deploy is undone, rolled back or replaced.

use crate::support::scripted::{app, is_hit};
use crate::traffic::filters::{self, CANARY};
use atoll_testkit::{Options, Platform, require, wait_until};
use std::fs;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

/// `web` starts only while `gate` exists. `worker` ends with status 1 once `fail` exists, or else never serves.
fn manifest(platform: &Platform, is_new: bool) -> String {
    let folder = platform.scratch("signals").display().to_string();
    let serve = "exec python3 server.py $PORT";
    let (worker, rules) = match is_new {
        false => (serve.to_owned(), ""),
        true => (
            format!("until [ -e {folder}/fail ]; do sleep 0.1; done; exit 1"),
            "[[host]]\naccess = [{ match = { path = \"/admin\" }, allow = \"192.0.2.0/24\" }]\n",
        ),
    };
    format!(
        "regions.cdg.min = 1\nenv.IS_NEW = \"{is_new}\"\n\
         [service.web]\nrun = [\"sh\", \"-c\", \"until [ -e {folder}/gate ]; do sleep 0.1; done; {serve}\"]\n\
         files = [\"server.py\"]\npublic = true\n\
         [service.worker]\nrun = [\"sh\", \"-c\", \"{worker}\"]\nfiles = [\"server.py\"]\n{rules}"
    )
}

#[test]
fn new_code_keeps_its_rules_until_the_previous_code_is_back() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let [gate, fail] = ["gate", "fail"].map(|name| platform.scratch("signals").join(name));
    let status_of = |path| platform.curl(&platform.edges()[0], "shop", path).run().status;
    fs::write(&gate, "").unwrap();
    platform.deploy(&app(&platform, "shop", &manifest(&platform, false)));
    let web = || {
        let instances = platform.instances("shop").into_iter().filter(|one| one["service"] == "web");
        instances.map(|one| one["revision"].clone()).collect::<Vec<_>>()
    };
    let old = web();

    let folder = app(&platform, "shop", &manifest(&platform, true));
    let atoll = platform.atoll();
    std::thread::scope(|scope| {
        let deploy = scope.spawn(|| atoll.run_in(&folder, &["deploy"]));
        wait_until("the new code has replaced `web`", SOON, || web().iter().all(|one| !old.contains(one)));
        fs::remove_file(&gate).unwrap();
        fs::write(&fail, "").unwrap();
        wait_until("the previous code is starting", SOON, || web().contains(&old[0]));
        // A confirmed purge shows that the edge has all that control published before it.
        let _purged = atoll.run(&["cache", "purge", "--app", "shop", "--all"]).expect_code(0);
        assert_eq!((status_of("/admin"), status_of("/")), (403, 200));
        assert!(!deploy.is_finished(), "the previous code does not run yet");

        fs::write(&gate, "").unwrap();
        let failed = deploy.join().unwrap().expect_code(3);
        assert!(failed.stderr.contains("what ran before, if anything, still runs"), "{failed:?}");
    });
    wait_until("the rule is gone", SOON, || status_of("/admin") == 200);
    assert_eq!(web(), old);
}

const ACCESS: &str = "[[host]]\naccess = [{ match = { path = \"/admin/**\" }, allow = \"192.0.2.0/24\" }]\n";

#[test]
fn a_rollback_keeps_a_filter_until_the_previous_code_serves() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let gate = platform.scratch("signals").join("gate");
    fs::write(&gate, "").unwrap();
    let old = manifest(&platform, false);
    platform.deploy(&app(&platform, "shop", &old));
    let filter = "[[host]]\n[[host.filter]]\nwasm = \"scripted.wasm\"\n";
    let folder = app(&platform, "shop", &(old.replace("false", "true") + filter));
    fs::write(folder.join("scripted.wasm"), filters::module("x-did")).unwrap();
    platform.deploy(&folder);
    let trapped = || platform.curl(&platform.edges()[0], "shop", "/").header("x-do: trap").run().status;

    fs::remove_file(&gate).unwrap();
    let _started = platform.atoll().run(&["rollback", "shop", "--no-wait"]).expect_code(0);
    let _purged = platform.atoll().run(&["cache", "purge", "--app", "shop", "--all"]).expect_code(0);
    assert_eq!(trapped(), 500);
    fs::write(&gate, "").unwrap();
    wait_until("the filter is gone", SOON, || trapped() == 200);
}

#[test]
fn a_static_site_s_guarded_assets_go_with_their_rule() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let site = "regions.cdg.min = 1\n[service.web]\nstatic = \"dist\"\npublic = true\n";
    let status_of = |path| platform.curl(&platform.edges()[0], "shop", path).run().status;
    let folder = app(&platform, "shop", site);
    fs::create_dir_all(folder.join("dist/admin")).unwrap();
    fs::write(folder.join("dist/index.html"), "public").unwrap();
    platform.deploy(&folder);
    fs::write(folder.join("dist/admin/app.js"), "private").unwrap();
    let folder = app(&platform, "shop", &format!("{site}{ACCESS}"));
    let alone = platform.atoll().run_in(&folder, &["deploy", "--service", "web", "--dry-run"]).expect_code(0);
    assert!(alone.stderr.contains("without the protections of the manifest"), "{alone:?}");
    platform.deploy(&folder);
    assert_eq!(status_of("/admin/app.js"), 403);

    let _rolled_back = platform.atoll().run(&["rollback", "shop"]).expect_code(0);
    assert_eq!((status_of("/admin/app.js"), status_of("/")), (404, 200));
    let again = platform.atoll().run(&["deploy", "--revision", "2", "shop/web", "--dry-run"]).expect_code(0);
    assert!(again.stderr.contains("came with protections that the app no longer has"), "{again:?}");
}

#[test]
fn the_abort_of_a_second_canary_restores_the_rules_from_before_the_first() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let deploy = |version: u32, rules: &str| {
        platform.deploy(&app(&platform, "shop", &format!("{CANARY}env.VERSION = \"{version}\"\n{rules}")));
    };
    let status = || platform.curl(&platform.edges()[0], "shop", "/admin/users").run().status;
    deploy(1, "");
    for (version, rules) in [(2, ""), (4, ACCESS)] {
        deploy(version, ACCESS);
        deploy(version + 1, rules);
        let _aborted = platform.atoll().run(&["release", "abort", "shop/web"]).expect_code(0);
        wait_until("no deploy runs", SOON, || platform.api("/v1/status/shop")["deploy"]["state"] == "done");
        assert_eq!(status(), 200, "after {rules:?}");
    }
}

#[test]
fn a_guard_that_a_canary_removes_stays_until_that_is_promoted() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let folder = |version: u32, rules: &str| {
        app(&platform, "shop", &format!("{CANARY}env.VERSION = \"{version}\"\n{rules}"))
    };
    let from = |client: &str| {
        platform.curl(&platform.edges()[0], "shop", "/admin/cached").arguments(["--interface", client]).run()
    };
    platform.deploy(&folder(1, &ACCESS.replace("192.0.2.0/24", "127.0.0.9")));
    wait_until("the response is stored", SOON, || is_hit(&from("127.0.0.9")));
    let canary = platform.deploy(&folder(2, ""));
    assert!(canary.stderr.contains("stay in force until its release is promoted"), "{canary:?}");
    assert_eq!(from("127.0.0.1").status, 403);

    let crashing = folder(3, "");
    fs::write(crashing.join("server.py"), "raise SystemExit(1)").unwrap();
    let _failed = platform.atoll().run_in(&crashing, &["deploy"]).expect_code(3);
    let _purged = platform.atoll().run(&["cache", "purge", "--app", "shop", "--tag", "none"]).expect_code(0);
    assert_eq!(from("127.0.0.1").status, 403);

    platform.deploy(&folder(4, ""));
    let _promoted = platform.atoll().run(&["release", "promote", "shop/web"]).expect_code(0);
    wait_until("no deploy runs", SOON, || platform.api("/v1/status/shop")["deploy"]["state"] == "done");
    let open = from("127.0.0.1");
    assert!(open.status == 200 && !is_hit(&open), "{open:?}");
}

#[test]
fn a_deploy_that_fails_just_after_an_abort_does_not_bring_the_aborted_rules_back() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let gate = platform.scratch("signals").join("gate");
    // The rollback lasts until `side` has started again.
    let folder = |version: u32, rules: &str| {
        let run =
            format!("until [ -e {} ]; do sleep 0.1; done; exec python3 server.py $PORT", gate.display());
        let side = format!("[service.side]\nrun = [\"sh\", \"-c\", \"{run}\"]\nfiles = [\"server.py\"]\n");
        app(&platform, "shop", &format!("env.VERSION = \"{version}\"\n{CANARY}{side}{rules}"))
    };
    fs::write(&gate, "").unwrap();
    platform.deploy(&folder(1, ACCESS));
    platform.deploy(&folder(2, &ACCESS.replace("192.0.2.0/24", "127.0.0.0/8")));
    fs::remove_file(&gate).unwrap();
    let atoll = platform.atoll();
    let _aborted = atoll.run(&["release", "abort", "shop/web"]).expect_code(0);
    let refused = atoll.run_in(&folder(2, ACCESS), &["deploy", "--cancel"]).expect_code(1);
    assert!(refused.stderr.contains("can't be cancelled"), "{refused:?}");
    let _replacing = atoll.run_in(&folder(3, ACCESS), &["deploy", "--no-wait"]).expect_code(0);
    let _cancelled = atoll.run_in(&folder(3, ACCESS), &["deploy", "--cancel"]).expect_code(0);
    fs::write(&gate, "").unwrap();
    wait_until("the first version is back", SOON, || {
        let plan = atoll.run_in(&folder(1, ACCESS), &["plan", "--exit-code"]);
        plan.code == 0 && platform.curl(&platform.edges()[0], "shop", "/admin/users").run().status == 403
    });
}

#[test]
fn a_rollback_skips_the_routes_of_an_aborted_canary() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    for (version, status) in [(1, 201), (2, 202), (2, 203)] {
        let route = format!("[[host]]\nroute = [{{ match.path = \"/own\", respond = {status} }}]");
        platform.deploy(&app(&platform, "shop", &format!("{CANARY}env.VERSION = \"{version}\"\n{route}")));
    }
    let _aborted = platform.atoll().run(&["release", "abort", "shop/web"]).expect_code(0);
    let _rolled_back = platform.atoll().run(&["rollback", "shop"]).expect_code(0);
    assert_eq!(platform.curl(&platform.edges()[0], "shop", "/own").run().status, 201);
}

#[test]
fn a_forward_auth_service_stays_while_a_canary_runs() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let deploy = |rest: &str, code| {
        platform
            .atoll()
            .run_in(&app(&platform, "shop", &format!("{CANARY}{rest}")), &["deploy"])
            .expect_code(code)
    };
    let (gate, new_code) = ("[service.gate]\nSERVER\n", "env.VERSION = \"2\"\n");
    deploy(&format!("{gate}[[host]]\nauth = [{{ forward.to = \"gate\" }}]"), 0);
    assert!(deploy(new_code, 1).stderr.contains("`gate` decides who may reach it"));
    let plan = platform.atoll().run_in(&app(&platform, "shop", &format!("{CANARY}{new_code}")), &["plan"]);
    assert!(plan.expect_code(1).stderr.contains("`gate` decides who may reach it"));
    deploy(&format!("{new_code}{gate}"), 0);
    deploy(new_code, 1);
    let _output = platform.atoll().run(&["release", "promote", "shop/web"]).expect_code(0);
    wait_until("no deploy runs", SOON, || platform.api("/v1/status/shop")["deploy"]["state"] == "done");
    deploy(new_code, 0);
}
