//! What an edge accepts reaches the other end unchanged, and what it refuses is blamed on nobody else.

use atoll_testkit::{Options, Platform, require};
use atoll_tests::{client_script, python_with_clients};
use std::path::Path;
use std::process::Command;

fn start(python: &Path) -> Platform {
    let platform = Platform::start(Options::regions(&["cdg"]));
    let server = client_script("verbatim_server.py");
    let manifest = format!(
        r#"manifest = 1
app = "same"
[regions]
cdg = {{ min = 1 }}
[service.web]
run = [{python:?}, {server:?}, "$PORT", "http"]
public = true
[service.two]
run = [{python:?}, {server:?}, "$PORT", "http2"]
protocol = "http2"
public = true
"#
    );
    platform.deploy(&platform.manifest("same", &manifest));
    platform
}

/// `ATOLL_TRANSPARENCY_SEED` chooses other requests.
#[test]
fn any_request_arrives_as_it_was_sent_or_is_refused_by_the_edge() {
    require!("basics", "clients");
    let Some(python) = python_with_clients() else { return };
    let platform = start(&python);
    let seed = std::env::var("ATOLL_TRANSPARENCY_SEED").unwrap_or_else(|_| "1".to_owned());
    let mut client = Command::new(&python);
    client.arg(client_script("verbatim_client.py")).arg(platform.edges()[0].https.port().to_string());
    let output = client.arg(platform.public_ca()).args([&seed, "120"]).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let expected =
        "a long target: 414\n".repeat(3) + "a half-close: 200\nsome are served, and some refused: True\n";
    assert!(text == expected, "{text}\n{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn a_response_arrives_as_it_was_meant() {
    require!("basics", "clients");
    let Some(python) = python_with_clients() else { return };
    let platform = start(&python);
    let edge = platform.edges().remove(0);
    let ask = |version: &str, response: &str| {
        let hex: String = response.bytes().map(|byte| format!("{byte:02x}")).collect();
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--include", "--raw", version, "-H", &format!("x-answer: {hex}")]);
        curl.arg("--cacert").arg(platform.public_ca());
        let output = curl.arg(format!("https://same.localhost:{}/", edge.https.port())).output().unwrap();
        assert!(output.status.success(), "{response}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    let own_phrase = "HTTP/1.1 409 Version exists\r\ncontent-length: 0\r\n\r\n";
    assert!(ask("--http1.1", own_phrase).starts_with("HTTP/1.1 409 Version exists\r\n"));
    assert!(!ask("--http2", own_phrase).contains("Version exists"));
    let chunks = "chunked\r\n\r\n1\r\na\r\n0\r\nx-sum: 1\r\n\r\n";
    let coded =
        |coding: &str| ask("--http1.1", &format!("HTTP/1.1 200 OK\r\ntransfer-encoding: {coding}{chunks}"));
    assert!(coded("").ends_with("\r\n0\r\nx-sum: 1\r\n\r\n"));
    assert!(coded("gzip, ").contains("instance-protocol"));
    let hinted = "HTTP/1.1 103 Early Hints\r\ncontent-length: 5\r\n\r\nHTTP/1.1 200 OK\r\ncontent-length: 1, 1\r\n\r\na";
    for version in ["--http1.1", "--http2"] {
        let seen = ask(version, hinted);
        let lengths: Vec<_> = seen.lines().filter(|line| line.starts_with("content-length")).collect();
        assert!(seen.contains(" 103 ") && lengths == ["content-length: 1"], "{seen}");
    }

    // A page that reflects its target must not be stored for browsers, which escape it.
    let target = |path: &str| platform.curl(&edge, "same", path).run().json()["target"].clone();
    for path in ["/cached?<b>", "/cached?%3Cb%3E"] {
        assert_eq!(target(path), path);
    }
}
