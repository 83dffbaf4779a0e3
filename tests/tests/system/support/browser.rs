//! Live connections as people build them: Node's `ws` and socket.io, from Node and from Chromium, which also changes to
//! HTTP/3 by itself.

use atoll_testkit::{Options, Platform, require, wait_until};
use atoll_tests::{client_script, node_with_packages};
use std::process::{Command, Stdio};
use std::time::Duration;

#[test]
fn live_connections_work_from_node_and_from_a_browser() {
    require!("basics", "chromium", "node-clients");
    let Some(packages) = node_with_packages() else { return };
    let platform = Platform::start(Options::regions(&["cdg"]));
    let manifest = format!(
        r#"manifest = 1
app = "live"
[regions]
cdg = {{ min = 1 }}
[service.web]
run = ["node", {:?}]
env = {{ NODE_PATH = {packages:?} }}
public = true
"#,
        client_script("node/live.js")
    );
    platform.deploy(&platform.manifest("live", &manifest));
    let edge = platform.edges().remove(0);
    let port = edge.https.port().to_string();

    let mut client = Command::new("node");
    client.arg(client_script("node/client.js")).arg(&port).arg(platform.public_ca());
    let output = client.env("NODE_PATH", &packages).current_dir(platform.scratch("node")).output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    assert_eq!(
        said,
        "ws 100000\npolling hello\nwebsocket hello\n",
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );

    let folder = platform.scratch("chromium");
    let trusted = key_hash(&edge.https.to_string());
    let mut browser = Command::new("chromium");
    browser.args(["--headless=new", "--no-sandbox", "--disable-gpu", "--no-first-run", "--disable-sync"]);
    browser.args(["--disable-background-networking", "--disable-component-update"]);
    browser.arg(format!("--ignore-certificate-errors-spki-list={trusted}"));
    // Allows the private CA over QUIC, too. No server listens on the port, so nothing is forced.
    browser.arg("--origin-to-force-quic-on=live.localhost:1");
    // Without this it tries HTTP/3 at [::1] alone.
    browser.arg("--host-resolver-rules=MAP live.localhost 127.0.0.1");
    browser.arg(format!("--user-data-dir={}", folder.join("profile").display()));
    browser.arg(format!("https://live.localhost:{port}/")).current_dir(&folder);
    let mut browser = browser.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let result = || platform.curl(&edge, "live", "/result").run().text();
    wait_until("the page has tried everything", Duration::from_secs(90), || !result().is_empty());
    browser.kill().unwrap();
    browser.wait().unwrap();
    assert_eq!(result(), r#"{"echo":"hello","transports":"polling, websocket","protocol":"h3"}"#);
}

/// The SHA-256 of the public key in the certificate that an edge shows, as Chromium wants it.
fn key_hash(edge: &str) -> String {
    let script = "openssl s_client -connect \"$0\" -servername live.localhost < /dev/null 2> /dev/null \
                  | openssl x509 -noout -pubkey | openssl pkey -pubin -outform der \
                  | openssl dgst -sha256 -binary | base64";
    let output = Command::new("sh").args(["-c", script, edge]).output().unwrap();
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}
