//! Clients that only hold a connection make room for new ones.

use atoll_testkit::{Options, Platform, require, wait_until};
use atoll_tests::{client_script, shop_manifest};
use rustix::process::Signal;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

#[test]
fn idle_connections_make_room_for_new_clients() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    platform.set("cdg1-edge", "edge", "connections_max", "40");
    platform.restart("cdg1-edge", Signal::TERM);
    platform.deploy(&platform.manifest("shop", &shop_manifest("shop", &[("cdg", 1)])));
    let edge = platform.edges().remove(0);
    let mut idle = Command::new("python3")
        .arg(client_script("idle_connections.py"))
        .args([&edge.https.port().to_string(), "shop.localhost"])
        .arg(platform.public_ca())
        .arg("40")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut said = BufReader::new(idle.stdout.take().unwrap());
    let mut line = String::new();
    let _read = said.read_line(&mut line).unwrap();
    assert_eq!(line, "open\n");
    wait_until("a new client is served", Duration::from_secs(30), || {
        platform.answer(&edge, "shop").status == 200
    });
    drop(idle.stdin.take());
    let _read = said.read_line(&mut line).unwrap();
    let closed: usize = line.trim().rsplit(' ').next().unwrap().parse().unwrap();
    assert!(closed > 0 && idle.wait().unwrap().success(), "{line}");
}
