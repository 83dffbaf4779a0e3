//! A client resumes its TLS session at another edge, and after a restart.

use atoll_testkit::{Options, Platform, require, wait_until};
use atoll_tests::shop_manifest;
use rustix::process::Signal;
use std::process::Command;
use std::time::Duration;

/// Opens a session at the first address, and says for each other one whether it was resumed there.
const CLIENT: &str = r#"
import socket, ssl, sys
ca, *edges = sys.argv[1:]
context, session = ssl.create_default_context(cafile=ca), None
for edge in edges:
    address, port = edge.rsplit(":", 1)
    with context.wrap_socket(socket.create_connection((address, int(port))), server_hostname="shop.localhost",
                             session=session) as tls:
        tls.sendall(b"GET /json HTTP/1.1\r\nHost: shop.localhost\r\nConnection: close\r\n\r\n")
        # The tickets come before the response.
        while tls.recv(65536): pass
        print(tls.session_reused)
        session = tls.session
"#;

#[test]
fn a_session_is_resumed_at_every_edge() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    platform.deploy(&platform.manifest("shop", &shop_manifest("shop", &[("cdg", 1)])));
    let edges: Vec<String> = platform.edges().iter().map(|edge| edge.https.to_string()).collect();
    let resumed = |edges: &[&String]| {
        let mut client = Command::new("python3");
        let output = client.args(["-c", CLIENT]).arg(platform.public_ca()).args(edges).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    let [first, second] = [&edges[0], &edges[1]];
    wait_until("every edge has the keys", Duration::from_secs(30), || {
        resumed(&[first, second, first]) == "False\nTrue\nTrue\n"
    });
    platform.restart(&platform.edges()[1].name, Signal::TERM);
    wait_until("the new process has the keys", Duration::from_secs(30), || {
        resumed(&[first, second]) == "False\nTrue\n"
    });
}
