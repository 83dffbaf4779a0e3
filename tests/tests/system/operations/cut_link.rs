//! A host has just lost its connection to control, while gossip still reaches it.

use crate::support::scripted::app;
use atoll_testkit::network::{self, BlackHole};
use atoll_testkit::{Options, Platform, require, wait_until};
use std::net::SocketAddr;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const HOST_GROUP: u32 = 65_533;
const SINGLETON: &str = r#"regions.cdg.min = 1
[service.web]
SERVER
public = true
release.strategy = "immediate"
env = { VERSION = "1", KEY = { secret = "key" } }
"#;

#[test]
fn a_singleton_is_not_stopped_for_a_successor_that_could_not_start() {
    require!("basics", "namespaces", "ip", "nft");
    if !network::inside_own() {
        return;
    }
    let platform = Platform::start(Options::regions(&["cdg"]));
    let _host = platform.run_in_group("cdg1-host", HOST_GROUP);
    let is_attached = || {
        let nodes = platform.operator_api("/v1/nodes");
        nodes.as_array().unwrap().iter().any(|node| node["name"] == "cdg1-host" && node["attached"] == true)
    };
    wait_until("the host is connected", SOON, is_attached);
    let _set = platform.atoll().run_with(&["secrets", "set", "key"], b"value").expect_code(0);
    platform.deploy(&app(&platform, "solo", SINGLETON));
    let (before, edge) = (platform.instance_ids("solo"), &platform.edges()[0]);

    let control: SocketAddr =
        platform.setting("cdg1-control", "control", "node_plane_listen").parse().unwrap();
    let cut = BlackHole::between(HOST_GROUP, control.port());
    let folder = app(&platform, "solo", &SINGLETON.replace("\"1\"", "\"2\""));
    let _accepted = platform.atoll().run_in(&folder, &["deploy", "--no-wait"]).expect_code(0);
    wait_until("the connection has timed out", SOON, || {
        assert_eq!(platform.instance_ids("solo"), before);
        !is_attached()
    });
    assert_eq!(platform.curl(edge, "solo", "/").run().status, 200);

    drop(cut);
    wait_until("the new revision serves", SOON, || {
        let now = platform.instance_ids("solo");
        !now.is_empty() && now != before && platform.curl(edge, "solo", "/").run().status == 200
    });
}
