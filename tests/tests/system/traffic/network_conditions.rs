//! The short form of `tests/conditions`: real clients on a slow, lossy link.

use atoll_testkit::{Turn, atoll_binary, require};
use atoll_tests::{node_with_packages, python_with_grpc};
use std::path::Path;
use std::process::Command;

#[test]
fn real_clients_complete_their_transfers_on_a_mobile_link() {
    require!("basics", "namespaces", "tun", "ip", "nginx", "chromium", "go", "grpc", "node-clients");
    let Some(_installed) = node_with_packages().zip(python_with_grpc()) else { return };
    let (atoll, _turn) = (atoll_binary(), Turn::wait());
    let mut suite = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("conditions/run"));
    let output = suite.arg("--short").arg("--atoll").arg(atoll).output().unwrap();
    let said = [output.stdout, output.stderr].concat();
    let said = String::from_utf8_lossy(&said);
    assert!(output.status.success() && said.contains("Atoll completed 8 of 8 cases"), "{said}");
}
