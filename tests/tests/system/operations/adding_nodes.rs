//! `atoll nodes add --wait` ends with the fate of its own token.

use crate::support::extra_host::ExtraHost;
use atoll_testkit::{Options, Platform, require, wait_for};
use serde_json::Value;
use std::process::{Child, Stdio};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

/// Starts the command. Returns it with the token that it prints.
fn add_and_wait(platform: &Platform) -> (Child, Value) {
    let mut command = platform.operator().command();
    command.args(["nodes", "add", "--wait", "--role", "host", "--no-containers", "-o", "json"]);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let stdout = child.stdout.as_mut().unwrap();
    let token = serde_json::Deserializer::from_reader(stdout).into_iter().next().unwrap().unwrap();
    (child, token)
}

/// Returns the exit code and the messages.
fn outcome(mut child: Child) -> (Option<i32>, String) {
    wait_for("the command ends", SOON, || child.try_wait().unwrap());
    let output = child.wait_with_output().unwrap();
    (output.status.code(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn a_wait_ends_when_its_token_is_used_or_revoked() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let (joining, used) = add_and_wait(&platform);
    let (waiting, revoked) = add_and_wait(&platform);

    let _host = ExtraHost::join_with(&platform, "second", used["token"].as_str().unwrap());
    let (code, messages) = outcome(joining);
    assert!(code == Some(0) && messages.ends_with("second is ready\n"), "{messages}");

    drop(platform.operator().run(&["tokens", "revoke", revoked["id"].as_str().unwrap()]).expect_code(0));
    let (code, messages) = outcome(waiting);
    assert!(code == Some(1) && messages.contains("the token was revoked"), "{messages}");
}
