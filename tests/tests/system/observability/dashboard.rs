//! The dashboard in Chromium, on a running platform. The steps are in `clients/node/dashboard`.

use crate::apps::pushes::allow_pushes;
use crate::apps::sources::{GitServer, repository};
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

#[test]
fn an_app_is_created_from_a_repository() {
    require!("basics", "chromium", "node-clients");
    let platform = Platform::start(Options::regions(&["cdg"]).as_operator());
    let server = GitServer::start(repository(&platform).folder.parent().unwrap(), &[]);
    allow_pushes(&platform);
    run_script_on(
        &platform,
        "source.js",
        &[("REPOSITORY", &format!("http://127.0.0.1:{}/shop", server.port))],
    );
}

fn run_script(name: &str, options: Options) {
    run_script_on(&Platform::start(options), name, &[]);
}

fn run_script_on(platform: &Platform, name: &str, variables: &[(&str, &str)]) {
    let Some(packages) = node_with_packages() else { return };
    let mut script = Command::new("node");
    script.envs(variables.iter().copied());
    script.arg(client_script(&format!("node/dashboard/{name}"))).env("NODE_PATH", packages);
    script
        .arg(platform.atoll().command().get_program())
        .arg(platform.data())
        .arg(platform.scratch("dashboard"));
    let output = script.output().unwrap();
    println!("{}", String::from_utf8_lossy(&output.stdout));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
