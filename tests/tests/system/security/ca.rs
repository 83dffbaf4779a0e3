//! The mesh CA's keys are replaced under load, with one node that misses all of it and one that is cut off for a part.

use atoll_testkit::{
    CliOutput, Load, MeshClient, MeshFailure, Options, Platform, processes, require, wait_for, wait_until,
};
use atoll_tests::shop_manifest_with_api;
use rustix::process::Signal;
use serde_json::Value;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const SOON: Duration = Duration::from_secs(90);
const PER_SECOND: u32 = 20;
/// Off for the whole rotation.
const LATE: &str = "was1-edge";
/// Paused for a part of it.
const PAUSED: &str = "was1-host";

#[test]
fn keys_are_replaced_and_no_request_fails() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    deploy(&platform, "shop");
    let first = all_pass(&platform);
    assert_eq!(node(&first, "cdg1-host")["handshakes"], 3, "its own, and two sidecars");
    let edges = platform.edges();
    let late_edge = edges.iter().find(|edge| edge.name == LATE).unwrap();
    let mut targets = platform.load_targets("shop", "/products");
    targets.retain(|target| target.address != late_edge.https);
    let load = Load::start(targets, PER_SECOND);
    load.wait_for_more(10);

    let rotated = step(&platform, "rotate-intermediate");
    assert_eq!(rotated["root_fingerprint"], first["root_fingerprint"]);
    assert_ne!(rotated["intermediate_fingerprint"], first["intermediate_fingerprint"]);
    a_rotation_is_taken_back(&platform, &first);
    the_root_is_replaced(&platform, &first);
    // The late node takes new records, and makes new connections.
    deploy(&platform, "later");
    wait_until("the late edge serves", SOON, || {
        platform.curl(late_edge, "later", "/products").run().status == 200
    });
    let report = load.stop();
    println!("{} requests, {} failed", report.sent, report.failures.len());
    report.expect_no_failure("the rotations");

    a_certificate_that_a_restart_would_not_find_is_named(&platform);
    certificates_are_revoked(&platform);
    let audit = platform.operator().run(&["audit", "-o", "json"]).expect_code(0).stdout;
    for entry in [
        "intermediate: root",
        "abort: root",
        "finish: root",
        "without was1-edge",
        "recover",
        "node cdg1-host",
    ] {
        assert!(audit.contains(entry), "{entry}: {audit}");
    }
}

fn a_rotation_is_taken_back(platform: &Platform, first: &Value) {
    refused(platform, "rotate-root switch", "not being rotated");
    assert_eq!(step(platform, "rotate-root start")["phase"], "trusting");
    refused(platform, "rotate-root finish --yes", "does not issue yet");
    assert_eq!(step(platform, "rotate-root switch")["other_root_fingerprint"], first["root_fingerprint"]);
    assert_eq!(step(platform, "rotate-root abort")["roots_pem"], first["roots_pem"]);
}

fn the_root_is_replaced(platform: &Platform, first: &Value) {
    let old_gateway = MeshClient::from_file(&file_of(platform, "cdg1-gateway", "identity/identity.pem"));
    let (off, paused) = (platform.hold_down(LATE, Signal::KILL), process_of(platform, PAUSED));
    wait_until("control misses the node", SOON, || listed(platform, LATE)["attached"] == false);
    processes::signal(paused, Signal::STOP);
    step(platform, &format!("rotate-root start --without {LATE},{PAUSED}"));
    refused(platform, "rotate-root switch", "was1-edge (it is not connected");
    refused(platform, "rotate-root switch --without nobody", "no node `nobody`");
    refused(platform, "rotate-root switch --without cdg1-control", "can't be left behind");
    step(platform, &format!("rotate-root switch --without {LATE},{PAUSED}"));
    let finish = format!("rotate-root finish --yes --without {LATE}");
    refused(platform, &finish, PAUSED);
    processes::signal(paused, Signal::CONT);

    platform.restart("cdg1-control", Signal::KILL);
    let shown = ca(platform, "status").expect_code(0).stdout;
    assert!(shown.contains("issuing") && shown.contains("unreachable"), "{shown}");
    assert!(is_let_in(platform, &old_gateway));
    wait_until("the last step", SOON, || ca(platform, &finish).code == 0);
    assert!(!is_let_in(platform, &old_gateway));

    drop(off);
    let last = all_pass(platform);
    assert_ne!(last["root_fingerprint"], first["root_fingerprint"]);
    let roots = ca(platform, "roots").expect_code(0).stdout;
    assert_eq!(roots.matches("BEGIN").count(), 1);
    for node in platform.nodes() {
        assert_eq!(
            std::fs::read_to_string(file_of(platform, &node.name, "identity/roots.pem")).unwrap(),
            roots
        );
    }
}

fn a_certificate_that_a_restart_would_not_find_is_named(platform: &Platform) {
    let file = file_of(platform, "was1-gateway", "identity/identity.pem");
    std::fs::remove_file(&file).unwrap();
    std::fs::create_dir(&file).unwrap();
    let said = ca(platform, "check -o json").expect_code(1).json();
    assert!(node(&said, "was1-gateway")["reason"].as_str().unwrap().contains("can't be saved"), "{said}");
    let control = platform.node_named("cdg1-control");
    wait_until("the metric", SOON, || platform.metric(&control, "atoll_control_ca_nodes_failing") > 0.0);
    std::fs::remove_dir(&file).unwrap();
    all_pass(platform);
}

fn certificates_are_revoked(platform: &Platform) {
    let web = || MeshClient::from_workload(&file_of(platform, "cdg1-host", "workloads/globex_shop_web.json"));
    let before = web();
    assert!(is_let_in(platform, &before));
    refused(platform, "revoke --service shop/nothing --yes", "no service");
    refused(platform, "revoke --node cdg1-control --yes", "leads");
    step(platform, "revoke --service globex/shop/web --yes");
    wait_until("the revoked certificate is refused", SOON, || !is_let_in(platform, &before));
    wait_until("the new one is not", SOON, || is_let_in(platform, &web()));
    let edge = &platform.edges()[0];
    wait_until("the service serves", SOON, || platform.curl(edge, "shop", "/products").run().status == 200);

    let revoked = step(platform, "revoke --node cdg1-host --yes");
    assert_eq!(revoked["services"].as_array().unwrap().len(), 4, "{revoked}");
    assert_eq!(listed(platform, "cdg1-host")["state"], "removed");
}

fn deploy(platform: &Platform, app: &str) {
    let manifest = shop_manifest_with_api(app, &[("cdg", 1)])
        .replace("public = true", "public = true\ncalls = [\"api\"]");
    platform.deploy(&platform.manifest(app, &manifest));
}

fn ca(platform: &Platform, words: &str) -> CliOutput {
    platform.operator().run(&["ca"].into_iter().chain(words.split(' ')).collect::<Vec<_>>())
}

#[track_caller]
fn step(platform: &Platform, words: &str) -> Value {
    let begun = Instant::now();
    let timeout = if words.starts_with("rotate") { " --timeout 90s" } else { "" };
    let state = ca(platform, &format!("{words}{timeout} -o json")).expect_code(0).json();
    println!("{words}: {:.1?}", begun.elapsed());
    state
}

#[track_caller]
fn refused(platform: &Platform, words: &str, why: &str) {
    let said = ca(platform, words);
    assert!(said.code != 0 && said.stderr.contains(why), "{said:?}");
}

fn all_pass(platform: &Platform) -> Value {
    wait_until("all nodes are up to date", SOON, || {
        platform.operator_api("/v1/ca")["nodes"].as_array().unwrap().iter().all(|node| node["state"] == "ok")
    });
    wait_for("all certificates pass", SOON, || {
        Some(ca(platform, "check -o json")).filter(|said| said.code == 0)
    })
    .json()
}

fn node<'a>(state: &'a Value, name: &str) -> &'a Value {
    state["nodes"].as_array().unwrap().iter().find(|node| node["name"] == name).unwrap()
}

fn listed(platform: &Platform, name: &str) -> Value {
    platform
        .operator_api("/v1/nodes")
        .as_array()
        .unwrap()
        .iter()
        .find(|node| node["name"] == name)
        .unwrap()
        .clone()
}

/// The process that serves, and not the one that supervises it.
fn process_of(platform: &Platform, name: &str) -> u32 {
    listed(platform, name)["pid"].as_u64().unwrap().try_into().unwrap()
}

fn file_of(platform: &Platform, node: &str, path: &str) -> PathBuf {
    platform.data().join("nodes").join(node).join(path)
}

/// Whether a sidecar shakes hands with the client.
fn is_let_in(platform: &Platform, client: &MeshClient) -> bool {
    let instance = file_of(platform, "cdg1-host", "instances").read_dir().unwrap().next().unwrap().unwrap();
    let state: Value =
        serde_json::from_slice(&std::fs::read(instance.path().join("state.json")).unwrap()).unwrap();
    let sidecar: SocketAddr = state["sidecar_address"].as_str().unwrap().parse().unwrap();
    match client.get(sidecar, "/", &[]) {
        Ok(_) => true,
        Err(MeshFailure::Refused(_)) => false,
        Err(other) => panic!("{other:?}"),
    }
}
