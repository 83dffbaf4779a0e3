//! HTTP/3, by a client that nobody here wrote.

use atoll_testkit::{Options, Platform, require, wait_until};
use atoll_tests::{client_script, python_with_clients};
use rustix::process::Signal;
use std::fs::{self, File};
use std::process::Command;
use std::time::Duration;

#[test]
fn http3_is_announced_and_served() {
    require!("basics", "clients");
    let Some(python) = python_with_clients() else { return };
    let platform = Platform::start(Options::regions(&["cdg"]));
    let [parts, chat] = ["http3_server.py", "websocket_server.py"].map(client_script);
    let manifest = format!(
        r#"manifest = 1
app = "parts"
[regions]
cdg = {{ min = 1 }}
[service.web]
run = [{python:?}, {parts:?}, "$PORT"]
public = true
[service.chat]
run = [{python:?}, {chat:?}, "$PORT"]
public = true
[[host]]
domains = ["chat--parts.localhost"]
http3 = false
"#
    );
    platform.deploy(&platform.manifest("parts", &manifest));
    let edge = platform.edges().remove(0);
    let port = edge.https.port().to_string();
    let announced = platform.curl(&edge, "parts", "/").run();
    assert_eq!(announced.header("alt-svc"), Some(&*format!("h3=\":{port}\"; ma=86400")));
    let quiet = platform.curl(&edge, "chat--parts", "/").run();
    assert_eq!((quiet.status, quiet.header("alt-svc")), (200, None));

    let client = || {
        let mut command = Command::new(&python);
        command.arg(client_script("http3_client.py")).arg(&port).arg(platform.public_ca());
        command.current_dir(platform.scratch("client"));
        command
    };
    let output = client().output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}\n{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(text.matches(" ok").count(), 5, "{text}");

    // A response in progress ends well although its edge is stopped.
    let path = platform.scratch("client").join("held.txt");
    let mut held = client().arg("hold").stdout(File::create(&path).unwrap()).spawn().unwrap();
    let said = || fs::read_to_string(&path).unwrap_or_default();
    wait_until("the response has begun", Duration::from_secs(30), || said().starts_with("begun"));
    platform.restart(&edge.name, Signal::TERM);
    assert!(held.wait().unwrap().success());
    assert_eq!(said(), "begun\nwhole\nhold ok\n");
}
