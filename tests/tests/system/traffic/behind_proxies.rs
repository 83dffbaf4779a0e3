//! An edge behind the operator's own load balancer still knows its clients.

use atoll_testkit::{Curl, Edge, Options, Platform, require, wait_until};
use atoll_tests::shop_manifest;
use rustix::process::Signal;
use std::process::Command;
use std::time::Duration;

/// Opens a connection as a load balancer does: header first, then the client's own bytes.
const BALANCER: &str = r#"
import socket, ssl, sys
address, port, ca = sys.argv[1], int(sys.argv[2]), sys.argv[3]
connection = socket.create_connection((address, port))
connection.sendall(b"PROXY TCP4 198.51.100.9 192.0.2.1 4711 443\r\n")
tls = ssl.create_default_context(cafile=ca).wrap_socket(connection, server_hostname="shop.localhost")
tls.sendall(b"GET /json HTTP/1.1\r\nHost: shop.localhost\r\nX-Forwarded-For: 6.6.6.6\r\nConnection: close\r\n\r\n")
while piece := tls.recv(65536):
    sys.stdout.buffer.write(piece)
"#;

#[test]
fn trusted_proxies_name_the_client() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    platform.deploy(&platform.manifest("shop", &shop_manifest("shop", &[("cdg", 1)])));
    let edge = platform.edges().remove(0);
    let client_of = |curl: Curl| {
        let answer = curl.run();
        assert_eq!(answer.status, 200, "{answer:?}");
        answer.json()["request"]["headers"]["x-forwarded-for"].as_str().unwrap().to_owned()
    };
    let through = || json(&platform, &edge).header("X-Forwarded-For: 6.6.6.6, 198.51.100.7, 127.0.0.5");
    assert_eq!(client_of(through()), "127.0.0.1", "nobody is trusted");

    platform.set(&edge.name, "edge", "trusted_proxies", r#"["127.0.0.0/8"]"#);
    platform.restart(&edge.name, Signal::TERM);
    wait_until("the edge knows the app", Duration::from_secs(20), || through().run().status == 200);
    assert_eq!(client_of(through()), "198.51.100.7");

    platform.set(&edge.name, "edge", "proxy_protocol", "true");
    platform.restart(&edge.name, Signal::TERM);
    let with_header = || json(&platform, &edge).arguments(["--haproxy-protocol"]);
    wait_until("the edge takes headers", Duration::from_secs(20), || with_header().run().status == 200);
    assert_eq!(json(&platform, &edge).run().status, 0, "closed without a header");
    let balancer = Command::new("python3")
        .args(["-c", BALANCER, &edge.https.ip().to_string(), &edge.https.port().to_string()])
        .arg(platform.public_ca())
        .output()
        .unwrap();
    let answer = String::from_utf8_lossy(&balancer.stdout);
    assert!(answer.contains(r#""x-forwarded-for": "198.51.100.9""#), "{answer} {balancer:?}");
}

fn json(platform: &Platform, edge: &Edge) -> Curl {
    platform.curl(edge, "shop", "/json")
}
