//! A deploy that is undone after some of its instances have taken over.

use crate::support::scripted::app;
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
