//! Somebody who has only an invitation finds the control nodes and their CA, and stays signed in when the leader dies.

use super::{Platform, SOON, control_config};
use atoll_testkit::{CliOutput, atoll_binary, processes, require, wait_until};
use serde_json::Value;
use std::fs;

/// An address of the test's machine that is not on loopback, so that the API speaks TLS.
const ADDRESS: &str = "192.0.2.1";

/// Runs the CLI with the contexts of one person.
fn run(platform: &Platform, person: &str, words: &str) -> CliOutput {
    let mut atoll = platform.machine.command(atoll_binary());
    atoll.args(words.split_whitespace()).current_dir(platform.folder.path());
    for variable in ["ATOLL_API", "ATOLL_TOKEN", "https_proxy", "HTTPS_PROXY"] {
        atoll.env_remove(variable);
    }
    atoll.env("XDG_CONFIG_HOME", platform.path(person)).output().unwrap().into()
}

#[test]
fn a_session_outlives_the_leader() {
    require!("basics", "namespaces", "ip", "etcd");
    let mut platform = Platform::new("people");
    let folder = platform.folder.path().to_owned();
    assert!(
        platform
            .machine
            .command("ip")
            .args(["address", "add", ADDRESS, "dev", "lo"])
            .status()
            .unwrap()
            .success()
    );
    let mut etcd = platform.machine.command("etcd");
    etcd.arg("--data-dir").arg(folder.join("etcd"));
    platform.start("etcd", etcd);
    for (name, port) in [("one", 7400), ("two", 7410)] {
        let config = control_config(name, r#""control""#, &folder, port)
            .replace("api_listen = \"127.0.0.1", "api_listen = \"0.0.0.0");
        let more = format!("api_names = [\"{ADDRESS}\"]\n[control.sessions]\ntoken_ms = 2000\n");
        fs::write(folder.join(format!("{name}.toml")), config + &more).unwrap();
    }
    let first = platform.start_node("one");
    wait_until("the admin token", SOON, || folder.join("one/admin-token").exists());
    let apis = format!("https://{ADDRESS}:7400,https://{ADDRESS}:7410");
    let add =
        format!("context add prod --api {apis} --ca one/identity/roots.pem --token-file one/admin-token");
    let _added = run(&platform, "operator", &add).expect_code(0);
    wait_until("control", SOON, || run(&platform, "operator", "nodes").code == 0);
    fs::write(folder.join("passphrase"), "correct horse").unwrap();
    assert!(platform.control(&["backup", "keys.age", "--config", "one.toml"]).0);
    assert!(platform.control(&["restore", "keys.age", "--config", "two.toml", "--yes", "--keys-only"]).0);
    platform.start_node("two");

    let invitation = run(&platform, "operator", "invite ann --role read -o json").expect_code(0).json();
    let (link, fingerprint) =
        (invitation["link"].as_str().unwrap(), invitation["ca_fingerprint"].as_str().unwrap());
    let other_ca = run(&platform, "ann", &format!("login {}", link.replace(fingerprint, &"0".repeat(64))));
    assert!(
        other_ca.code != 0 && other_ca.stderr.contains("not of the CA that the link names"),
        "{other_ca:?}"
    );
    let unpinned = run(&platform, "ann", &format!("login https://{ADDRESS}:7400")).expect_code(6);
    assert!(unpinned.stderr.contains("--ca"), "{unpinned:?}");
    let _signed_in = run(&platform, "ann", &format!("login {link}")).expect_code(0);

    let session = folder.join(format!("ann/atoll/sessions/{ADDRESS}.json"));
    let before = fs::read_to_string(&session).unwrap();
    wait_until("a refresh", SOON, || {
        run(&platform, "ann", "whoami").code == 0 && fs::read_to_string(&session).unwrap() != before
    });
    // As if the leader had died before its answer to that refresh was out.
    let mut missed: Value = serde_json::from_str(&before).unwrap();
    missed["refresh_at_ms"] = 0.into();
    missed["expires_ms"] = 0.into();
    fs::write(&session, missed.to_string()).unwrap();
    processes::kill(first);
    wait_until("the other control node knows the session", SOON, || {
        let done = run(&platform, "ann", "whoami");
        assert!([0, 6].contains(&done.code), "{done:?}");
        done.stdout.contains("ann")
    });
}
