//! A hot restart of a node with control and an edge, whose previous process stays for a client.

use super::{Network, SOON};
use atoll_testkit::{processes, require, wait_until};
use rustix::process::Signal;
use std::fs;

#[test]
fn nodes_follow_control_while_a_stream_keeps_its_previous_process() {
    require!("basics", "namespaces", "ip");
    let mut network = Network::new("leader", 2);
    network.configure(1, "fra", &["control", "edge", "gateway"], "");
    let start = |network: &mut Network| {
        let mut command = network.node_command(1);
        command.arg("--hot-restart");
        network.spawn(1, command)
    };
    let main_process = start(&mut network);
    wait_until("control is alive", SOON, || network.node(1)["state"] == "alive");
    let previous = u32::try_from(network.node(1)["pid"].as_u64().unwrap()).unwrap();
    network.configure(2, "fra", &["host"], "");
    network.start(2, "alive");
    network.deploy(&["fra"]);

    let (body, mut curl) = (network.path(1, ".stream"), network.curl(1, "/hold"));
    curl.arg("-o").arg(&body);
    let client = network.spawn(1, curl);
    wait_until("the stream is open", SOON, || fs::read_to_string(&body).is_ok_and(|text| text == "fra"));
    processes::signal(main_process, Signal::TERM);
    wait_until("the main process has ended", SOON, || !processes::is_alive(main_process));
    start(&mut network);

    wait_until("the host is connected to the new process", SOON, || {
        network.node(1)["pid"].as_u64().is_some_and(|pid| pid != u64::from(previous))
            && network.node(2)["attached"] == true
    });
    assert!(network.atoll(&["logs", "shop"]).contains("GET /hold"));
    assert!(processes::is_alive(previous) && processes::is_alive(client), "the stream has ended");
}
