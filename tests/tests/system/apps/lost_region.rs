//! Deploys while a region's only host is down.

use atoll_testkit::{Options, Platform, require, wait_until};
use rustix::process::Signal;
use std::time::Duration;

#[test]
fn a_deploy_succeeds_in_the_live_region_and_the_other_follows() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg", "yyz"]));
    let deploy = |program: &str, version: u32, code| {
        let manifest = format!(
            "manifest = 1\napp = \"shop\"\nregions = {{ cdg.min = 1, yyz.min = 1 }}\n\
             [service.web]\nrun = [{program}]\npublic = true\nenv.VERSION = \"{version}\"\n"
        );
        platform
            .atoll()
            .run_in(&platform.manifest("shop", &manifest), &["deploy", "-o", "json"])
            .expect_code(code)
    };
    let server = r#""python3", "-m", "http.server", "--bind", "127.0.0.1", "$PORT""#;
    assert!(deploy(server, 1, 0).json()["warnings"].is_null());

    let host = platform.hold_down("yyz1-host", Signal::KILL);
    let fix = deploy(server, 2, 0);
    assert!(fix.stderr.contains("warning: region yyz is behind"), "{fix:?}");
    assert_eq!(deploy(r#""false""#, 3, 3).json()["cause"]["region"], "cdg");

    drop(host);
    let revision = fix.json()["services"]["web"].clone();
    wait_until("both regions run the fix", Duration::from_secs(60), || {
        let instances = platform.instances("shop");
        instances.len() == 2
            && instances.iter().all(|one| one["revision"] == revision && one["state"] == "healthy")
    });
}
