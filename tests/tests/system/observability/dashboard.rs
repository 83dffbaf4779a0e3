//! The dashboard in Chromium, on a running platform. The steps are in `clients/node/dashboard`.

use atoll_testkit::{Options, Platform, require};
use atoll_tests::{client_script, node_with_packages};
use std::process::Command;

#[test]
fn the_dashboard_works_in_a_browser() {
    require!("basics", "chromium", "node-clients");
    run_script("checks.js", Options::regions(&["fra", "sin"]).as_operator());
}

#[test]
fn the_dashboard_manages_an_app() {
    require!("basics", "chromium", "node-clients");
    run_script("smoke.js", Options::regions(&["fra"]).as_operator());
}

#[test]
#[ignore = "takes minutes: most actions wait for a deploy"]
fn every_action_works_at_both_widths() {
    require!("basics", "chromium", "pebble", "node-clients");
    run_script("actions.js", Options::regions(&["fra", "sin", "was"]).as_operator().arguments(&["--acme"]));
}

#[test]
#[ignore = "takes minutes: history is kept by the minute"]
fn an_incident_is_explained_after_control_restarts() {
    require!("basics", "chromium", "root", "namespaces", "node-clients");
    run_script("incident.js", Options::regions(&["fra", "sin"]).as_operator().arguments(&["--sandbox"]));
}

fn run_script(name: &str, options: Options) {
    let Some(packages) = node_with_packages() else { return };
    let platform = Platform::start(options);
    let mut script = Command::new("node");
    script.arg(client_script(&format!("node/dashboard/{name}"))).env("NODE_PATH", packages);
    script
        .arg(platform.atoll().command().get_program())
        .arg(platform.data())
        .arg(platform.scratch("dashboard"));
    let output = script.output().unwrap();
    println!("{}", String::from_utf8_lossy(&output.stdout));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
