//! A developer's commands work with a developer's token, also with one that is limited to the app.

use atoll_testkit::{Atoll, CliOutput, Options, Platform, require, wait_until};
use atoll_tests::shop_manifest;
use rustix::process::Signal;
use serde_json::json;
use std::fs;
use std::time::Duration;

fn limited_to(platform: &Platform, app: &str) -> Atoll {
    let argv = ["tokens", "api", "create", app, "--role", "deploy", "--app", app];
    platform.cli(platform.admin().run(&argv).expect_code(0).stdout.trim())
}

#[test]
fn a_new_app_gets_a_region_with_a_host_while_another_region_is_down() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg", "yyz"]));
    let _host = platform.hold_down("cdg1-host", Signal::TERM);
    wait_until("control misses the host", Duration::from_secs(60), || {
        let regions = platform.atoll().run(&["regions", "-o", "json"]).expect_code(0).json();
        json!([regions[0]["host"], regions[1]["host"]]) == json!([false, true])
    });
    for (app, atoll) in [("one", platform.atoll()), ("two", limited_to(&platform, "two"))] {
        let folder = platform.scratch(app);
        fs::write(folder.join("Procfile"), "web: python3 -m http.server $PORT\n").unwrap();
        let _output = atoll.run_in(&folder, &["launch", "--yes"]).expect_code(0);
        assert_eq!(platform.instances(app)[0]["region"], "yyz");
    }

    let folder = platform.scratch("stack");
    fs::write(folder.join("compose.yaml"), "services:\n  web:\n    build: .\n    ports: ['80:80']\n")
        .unwrap();
    fs::write(folder.join("Dockerfile"), "FROM scratch\nCMD [\"/web\"]\n").unwrap();
    for atoll in [platform.atoll(), limited_to(&platform, "stack")] {
        // Without a PATH it stops before the build, and so leaves this machine's container engine alone.
        let mut command = atoll.command();
        command.args(["plan", "-f", "compose.yaml"]).current_dir(&folder).env("PATH", "/nonexistent");
        let plan = CliOutput::from(command.output().unwrap());
        assert!(plan.stderr.contains("app stack in yyz"), "{plan:?}");
    }
}

#[test]
fn urls_and_ids_lead_a_limited_token_to_its_own_app_only() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg", "yyz"]));
    let atoll = limited_to(&platform, "own");
    for (app, code) in [("other", 7), ("own", 0)] {
        let manifest = shop_manifest(app, &[("cdg", 1)]).replace("max = 5", "max = 1")
            + "[[service.web.volume]]\nname = \"data\"\n";
        platform.deploy(&platform.manifest(app, &manifest));
        let url = format!("https://{app}.localhost/");
        let _output = atoll.run(&["explain", &url]).expect_code(code);
        let _output = atoll.run(&["cache", "explain", &url]).expect_code(code);
        let volumes = platform.api(&format!("/v1/volumes?app={app}"));
        let id = volumes[0]["id"].as_str().unwrap();
        let _output = atoll.run(&["volumes", "move", id, "--to", "yyz"]).expect_code(code);
        assert_eq!(atoll.run(&["volumes", "-o", "json"]).expect_code(0).stdout.contains(id), code == 0);
    }
}
