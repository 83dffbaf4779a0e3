//! Nodes that are copied, moved, stopped, or told to listen everywhere.

use atoll_testkit::{Options, Platform, require, wait_until};
use serde_json::Value;
use std::fs;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(30);

/// A node that runs from a copy of another one's folder, as on a machine that was cloned. Killed when dropped.
struct Copy(Child);

impl Copy {
    fn of(platform: &Platform, name: &str) -> Self {
        let nodes = platform.data().join("nodes");
        let (folder, copied) = (nodes.join(name), platform.scratch("copies").join(name));
        let copy = Command::new("cp").arg("-r").args([&folder, &copied]).status().unwrap();
        assert!(copy.success());
        let text = fs::read_to_string(nodes.join(format!("{name}.toml"))).unwrap();
        let (before, after) = (folder.to_str().unwrap(), copied.to_str().unwrap());
        assert!(text.contains(before), "{text}");
        let config = copied.with_extension("toml");
        // Another machine has its own addresses; here only ports can tell the two apart.
        let own_ports = |line: &str| match line.rsplit_once(':') {
            Some((address, _)) if line.contains("listen = ") => format!("{address}:0\"\n"),
            _ => format!("{line}\n"),
        };
        fs::write(&config, text.replace(before, after).lines().map(own_ports).collect::<String>()).unwrap();
        let log = fs::File::create(copied.with_extension("log")).unwrap();
        let mut command = platform.anonymous().command();
        command
            .arg("node")
            .arg("--config")
            .arg(config)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log);
        Self(command.spawn().unwrap())
    }
}

impl Drop for Copy {
    fn drop(&mut self) {
        let _gone = self.0.kill();
        let _reaped = self.0.wait();
    }
}

fn listed(platform: &Platform, name: &str) -> Value {
    let nodes = platform.operator().run(&["nodes", "-o", "json"]).expect_code(0).json();
    nodes.as_array().unwrap().iter().find(|node| node["name"] == name).unwrap().clone()
}

#[test]
fn a_cloned_machine_is_named_and_takes_nobodys_place_for_long() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let name = "cdg1-gateway";
    let genuine = platform.node_named(name);
    let is_genuine = |node: &Value| node["alive"] == true && node["pid"] == genuine.pid;
    assert!(is_genuine(&listed(&platform, name)));

    let copy = Copy::of(&platform, name);
    wait_until("`atoll nodes` names the conflict and both addresses", SOON, || {
        let node = listed(&platform, name);
        node["state"] == "conflict" && node["identity_conflict"].as_array().unwrap().len() == 2
    });
    let shown = platform.operator().run(&["nodes"]).expect_code(0);
    assert!(shown.stderr.contains("cdg1-gateway: two machines run with"), "{}", shown.stderr);
    drop(copy);
    wait_until("the genuine node is used again, without a restart", SOON, || {
        is_genuine(&listed(&platform, name))
    });

    // A host's copy would serve older volumes.
    let mut copy = Copy::of(&platform, "cdg1-host");
    wait_until("the copy of a host ends", SOON, || copy.0.try_wait().unwrap().is_some());
    let log = fs::read_to_string(platform.scratch("copies").join("cdg1-host.log")).unwrap();
    assert!(log.contains("this machine is a clone"), "{log}");
}
