//! Clients that abuse HTTP/2 or QUIC lose their connection, and nobody else notices. A flood takes all of the edge's
//! time, and new connections come last. So beside platforms that start, those wait for longer than the load allows.

use atoll_testkit::{Load, Options, Platform, processes, require};
use atoll_tests::{client_script, python_with_clients, shop_manifest};
use std::process::Command;

const PER_SECOND: u32 = 60;
const MEMORY_MAX: u64 = 64 * 1024 * 1024;

#[test]
fn a_flood_ends_its_own_connection() {
    require!("basics", "clients");
    let Some(python) = python_with_clients() else { return };
    let platform = Platform::start(Options::regions(&["cdg"]));
    platform.deploy(&platform.manifest("shop", &shop_manifest("shop", &[("cdg", 1)])));
    let edge = platform.edges().remove(0);
    let node = platform.node_named(&edge.name);
    let load = Load::start(platform.load_targets("shop", "/json"), PER_SECOND);
    load.wait_for_more(u64::from(PER_SECOND));
    let before = processes::memory(node.pid).unwrap();

    let abuse = |script| {
        let mut command = Command::new(&python);
        command.arg(client_script(script)).args([edge.https.ip().to_string(), edge.https.port().to_string()]);
        command.arg("shop.localhost").arg(platform.public_ca()).output().unwrap()
    };
    let output = abuse("http2_abuse.py");
    let said = String::from_utf8_lossy(&output.stdout);
    let ended = said.lines().filter(|line| line.contains(": goaway ") || line.ends_with(": closed")).count();
    assert_eq!((said.lines().count(), ended), (7, 7), "{said}{}", String::from_utf8_lossy(&output.stderr));
    assert!(platform.metric(&node, "atoll_edge_connection_errors_total") >= 7.0);

    let output = abuse("quic_abuse.py");
    let said = String::from_utf8_lossy(&output.stdout);
    for line in [
        "unknown frame: closed 7",
        "acknowledged before it was sent: closed 10",
        "path challenges: few responses",
        "first packets of unproven addresses: at most 3 times the bytes",
        "a silent new address: two packets at most",
        "after junk: 200",
    ] {
        assert!(said.contains(line), "{line}: {said}{}", String::from_utf8_lossy(&output.stderr));
    }

    let grown = processes::memory(node.pid).unwrap().saturating_sub(before);
    assert!(grown < MEMORY_MAX, "{grown} bytes");
    load.wait_for_more(u64::from(PER_SECOND));
    load.stop().expect_no_failure("the floods");
}
