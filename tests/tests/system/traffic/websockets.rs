//! WebSockets, by a client and a server that nobody here wrote: over HTTP/1.1 and HTTP/2, and between services.

use atoll_testkit::{Edge, Options, Platform, require, wait_for, wait_until};
use atoll_tests::{client_script, python_with_clients};
use rustix::process::Signal;
use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

#[test]
fn websockets_pass_and_outlive_other_deploys() {
    require!("basics", "clients");
    let Some(python) = python_with_clients() else { return };
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    deploy(&platform, &python, "1", "1");
    for edge in platform.edges() {
        let output = client(&platform, &python, &edge).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(
            output.status.success(),
            "{}: {text}\n{}",
            edge.name,
            String::from_utf8_lossy(&output.stderr)
        );
        assert_eq!(text.matches(" ok").count(), 5, "{text}");
    }
    let (mut held, said) = hold(&platform, &python);
    deploy(&platform, &python, "1", "2");
    assert_eq!(held.try_wait().unwrap(), None, "another service's deploy: {}", said());
    deploy(&platform, &python, "2", "2");
    wait_until("the instance closes it at the end of its drain", Duration::from_secs(30), || {
        held.try_wait().unwrap().is_some()
    });
    assert_eq!(said(), "open\nclosed 1001\nhold ok\n");
}

#[test]
fn a_denied_client_loses_its_open_websocket() {
    require!("basics", "clients");
    let Some(python) = python_with_clients() else { return };
    let platform = Platform::start(Options::regions(&["cdg"]));
    deploy(&platform, &python, "1", "1");
    a_client_that_dies_is_not_a_lost_tunnel(&platform, &python);
    let (mut held, _) = hold(&platform, &python);
    let _denied = platform.atoll().run(&["addresses", "deny", "127.0.0.0/8"]).expect_code(0);
    wait_until("it has ended", Duration::from_secs(30), || held.try_wait().unwrap().is_some());
}

fn a_client_that_dies_is_not_a_lost_tunnel(platform: &Platform, python: &Path) {
    let (mut held, _) = hold(platform, python);
    held.kill().unwrap();
    held.wait().unwrap();
    let line = wait_for("the access log has it", Duration::from_secs(30), || {
        let log = fs::read_to_string(platform.data().join("logs/cdg1-access.log")).ok()?;
        log.lines().find(|line| line.contains("\"status\":101")).map(str::to_owned)
    });
    assert!(line.contains("\"reason\":\"client-"), "{line}");
}

/// Each process that passes its bytes on is replaced, the next one while those before still do so.
#[test]
fn a_websocket_outlives_the_restart_of_every_node() {
    require!("basics", "clients");
    let Some(python) = python_with_clients() else { return };
    let platform = Platform::start(Options::regions(&["cdg"]));
    platform.set("cdg1-host", "host", "stop_instances_on_exit", "false");
    platform.restart("cdg1-host", Signal::KILL);
    deploy(&platform, &python, "1", "1");
    let (mut held, said) = hold(&platform, &python);
    for node in ["cdg1-edge", "cdg1-gateway", "cdg1-edge", "cdg1-host", "cdg1-control", "cdg1-gateway"] {
        platform.restart(node, Signal::TERM);
        assert_eq!(held.try_wait().unwrap(), None, "{node}: {}", said());
    }
    deploy(&platform, &python, "2", "1");
    wait_until("the instance closes it at the end of its drain", Duration::from_secs(30), || {
        held.try_wait().unwrap().is_some()
    });
    assert_eq!(said(), "open\nclosed 1001\nhold ok\n");
}

fn deploy(platform: &Platform, python: &Path, web: &str, echo: &str) {
    let server = client_script("websocket_server.py");
    let text = format!(
        r#"manifest = 1
app = "chat"
[regions]
cdg = {{ min = 1 }}
[service.web]
run = [{python:?}, {server:?}, "$PORT", "$ECHO_URL"]
public = true
calls = ["echo"]
drain = "2s"
env = {{ VERSION = "{web}" }}
[service.echo]
run = [{python:?}, {server:?}, "$PORT"]
env = {{ VERSION = "{echo}" }}
"#
    );
    platform.deploy(&platform.manifest("chat", &text));
}

fn client(platform: &Platform, python: &Path, edge: &Edge) -> Command {
    let mut command = Command::new(python);
    command
        .arg(client_script("websocket_client.py"))
        .arg(edge.https.ip().to_string())
        .arg(edge.https.port().to_string());
    // What runs in a folder of the platform's is ended with it.
    command.arg("chat.localhost").arg(platform.public_ca()).current_dir(platform.scratch("client"));
    command
}

/// Opens a connection that is used all the time. Also returns what it has said so far.
fn hold(platform: &Platform, python: &Path) -> (Child, impl Fn() -> String) {
    let path = platform.scratch("client").join("held.txt");
    let held = client(platform, python, &platform.edges()[0])
        .arg("hold")
        .stdout(File::create(&path).unwrap())
        .spawn()
        .unwrap();
    let said = move || fs::read_to_string(&path).unwrap_or_default();
    wait_until("it is open", Duration::from_secs(30), || said().starts_with("open"));
    (held, said)
}
