//! Two control nodes over etcd: each answers, and when the one that leads is killed, the other one goes on, with the
//! files of all apps. Needs root and etcd; without them the test says so and does nothing.

mod alerts;
mod own_etcd;
mod people;
mod three;

use atoll_testkit::{Machine, atoll_binary, require, wait_until};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

const SOON: Duration = Duration::from_secs(60);

/// All nodes are on one machine of their own, so that their ports are free.
struct Platform {
    machine: Machine,
    folder: tempfile::TempDir,
    processes: Vec<Child>,
}

impl Platform {
    fn new(name: &str) -> Self {
        Self {
            machine: Machine::new(name).unwrap(),
            folder: tempfile::tempdir().unwrap(),
            processes: Vec::new(),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn start(&mut self, name: &str, mut command: Command) -> u32 {
        let log =
            std::fs::OpenOptions::new().create(true).append(true).open(self.path(&format!("{name}.log")));
        let log = log.unwrap();
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        let child = command.spawn().unwrap();
        let pid = child.id();
        self.processes.push(child);
        pid
    }

    fn start_node(&mut self, name: &str) -> u32 {
        let mut node = self.machine.command(atoll_binary());
        node.args(["node", "--config"]).arg(self.path(&format!("{name}.toml")));
        self.start(name, node)
    }

    /// Runs the CLI against the API of a control node.
    fn try_atoll(&self, api: u16, arguments: &[&str]) -> Output {
        let token = std::fs::read_to_string(self.path("one/admin-token")).unwrap_or_default();
        let mut atoll = self.machine.command(atoll_binary());
        atoll.args(arguments).current_dir(self.folder.path()).env("XDG_CONFIG_HOME", self.path("config"));
        atoll
            .env("ATOLL_API", format!("http://127.0.0.1:{api}"))
            .env("ATOLL_TOKEN", token.trim())
            .output()
            .unwrap()
    }

    #[track_caller]
    fn atoll(&self, api: u16, arguments: &[&str]) -> String {
        let Output { status, stdout, stderr } = self.try_atoll(api, arguments);
        assert!(status.success(), "`atoll {}`: {}", arguments.join(" "), String::from_utf8_lossy(&stderr));
        String::from_utf8(stdout).unwrap()
    }

    /// Runs `atoll control`. Returns whether it has worked, and what it said.
    fn control(&self, words: &[&str]) -> (bool, String) {
        let done =
            self.try_atoll(7400, &[&["control"], words, &["--passphrase-file", "passphrase"]].concat());
        (done.status.success(), String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned())
    }

    fn deploy(&self, api: u16, app: &str) {
        let manifest = format!(
            "manifest = 1\napp = \"{app}\"\n[regions]\nfra = {{ min = 1, max = 3 }}\n[service.web]\npublic = true\n\
             files = [\"site/\"]\nrun = [\"python3\", \"-m\", \"http.server\", \"--bind\", \"127.0.0.1\", \"$PORT\"]\n"
        );
        std::fs::write(self.path("atoll.toml"), manifest).unwrap();
        self.atoll(api, &["deploy"]);
    }

    /// Lets a node join that has these roles, and the further sections of its configuration.
    fn join(&mut self, api: u16, name: &str, port: u16, roles: &str, sections: &str) {
        let of = ["--site", "fra1", "--region", "fra", "--ttl", "1h"];
        let token = self.atoll(api, &[&["tokens", "create", "--role", roles], &of[..]].concat());
        std::fs::write(self.path(&format!("{name}.token")), token).unwrap();
        let folder = self.folder.path().display();
        let config = format!(
            r#"
            name = "{name}"
            site = "fra1"
            region = "fra"
            roles = ["{}"]
            data_dir = "{folder}/{name}"
            [join]
            control = ["127.0.0.1:7401", "127.0.0.1:7411", "127.0.0.1:7441"]
            token_file = "{folder}/{name}.token"
            [gossip]
            listen = "127.0.0.1:{port}"
            seeds = ["127.0.0.1:7402", "127.0.0.1:7412"]
            {sections}
            "#,
            roles.replace(',', "\", \""),
        );
        std::fs::write(self.path(&format!("{name}.toml")), config).unwrap();
        self.start_node(name);
    }

    fn apps(&self, api: u16) -> Vec<String> {
        let listed: Value = serde_json::from_str(&self.atoll(api, &["apps", "-o", "json"])).unwrap();
        listed.as_array().unwrap().iter().map(|app| app["app"].as_str().unwrap().to_owned()).collect()
    }

    /// A node is listed once it has joined, but gets instances only when it is alive.
    fn wait_for_node(&self, api: u16, name: &str) {
        wait_until(&format!("{name} is alive, says the control node at {api}"), SOON, || {
            let listed = self.try_atoll(api, &["nodes", "-o", "json"]).stdout;
            let nodes: Vec<Value> = serde_json::from_slice(&listed).unwrap_or_default();
            nodes.iter().any(|node| node["name"] == name && node["state"] == "alive")
        });
    }

    /// Waits until a control node makes a change, and returns how long that took.
    fn next_change(&self, api: u16, org: &str) -> Duration {
        let begun = Instant::now();
        wait_until("the next change", SOON, || {
            let created = self.try_atoll(api, &["orgs", "create", org]);
            // An attempt that gave up waiting may have been carried out.
            created.status.success() || String::from_utf8_lossy(&created.stderr).contains("` already")
        });
        begun.elapsed()
    }
}

impl Drop for Platform {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for name in ["one", "two", "three", "worker", "spare"] {
                let log = std::fs::read_to_string(self.path(&format!("{name}.log"))).unwrap_or_default();
                let tail: Vec<&str> = log.lines().rev().take(15).collect();
                eprintln!("--- the last of {name}, newest first\n{}", tail.join("\n"));
            }
        }
        self.machine.stop();
        for process in &mut self.processes {
            let _ended = process.wait();
        }
    }
}

fn control_config(name: &str, roles: &str, folder: &Path, port: u16) -> String {
    format!(
        r#"
        name = "{name}"
        site = "fra1"
        region = "fra"
        roles = [{roles}]
        data_dir = "{}"
        [gossip]
        listen = "127.0.0.1:{}"
        seeds = ["127.0.0.1:7402", "127.0.0.1:7412"]
        [control]
        store = "etcd://127.0.0.1:2379"
        api_listen = "127.0.0.1:{port}"
        node_plane_listen = "0.0.0.0:{}"
        zone = "apps.test"
        regions = ["fra"]
        "#,
        folder.join(name).display(),
        port + 2,
        port + 1,
    )
}

#[test]
fn another_control_node_goes_on() {
    require!("basics", "namespaces", "ip", "etcd");
    let mut platform = Platform::new("failover");
    let folder = platform.folder.path().to_owned();
    let mut etcd = platform.machine.command("etcd");
    etcd.arg("--data-dir").arg(folder.join("etcd"));
    platform.start("etcd", etcd);
    let (one, two) = (7400, 7410);
    std::fs::write(folder.join("one.toml"), control_config("one", r#""control""#, &folder, one)).unwrap();
    std::fs::write(folder.join("two.toml"), control_config("two", r#""control", "host""#, &folder, two))
        .unwrap();
    std::fs::create_dir(folder.join("site")).unwrap();
    std::fs::write(folder.join("site/index.html"), "hello").unwrap();

    let first = platform.start_node("one");
    wait_until("control", SOON, || platform.try_atoll(one, &["nodes"]).status.success());
    // The second one gets the CA and the keys.
    std::fs::write(folder.join("passphrase"), "correct horse").unwrap();
    platform.atoll(
        one,
        &["control", "backup", "keys.age", "--config", "one.toml", "--passphrase-file", "passphrase"],
    );
    let restore = [
        "control",
        "restore",
        "keys.age",
        "--config",
        "two.toml",
        "--passphrase-file",
        "passphrase",
        "--yes",
        "--keys-only",
    ];
    platform.atoll(one, &restore);
    let second = platform.start_node("two");
    wait_until("the second one passes requests on", SOON, || {
        platform.try_atoll(two, &["nodes"]).status.success()
    });

    platform.join(two, "worker", 7422, "edge,gateway,host", "[edge]\nhttps = [\"127.0.0.1:443\"]");
    platform.wait_for_node(two, "worker");
    platform.deploy(two, "first");
    assert_eq!(platform.apps(one), ["first"]);
    // A control node that has never led serves in its other roles.
    platform.wait_for_node(one, "two");
    platform.atoll(two, &["scale", "first/web", "fra=2"]);
    let instances = platform.atoll(two, &["instances", "first"]);
    assert!(instances.contains("two") && instances.contains("worker"), "{instances}");
    let (done, said) = platform.control(&["backup", "follower.age", "--config", "two.toml"]);
    assert!(done, "{said}");

    let segments =
        |node: &str| std::fs::read_dir(folder.join(node).join("history")).into_iter().flatten().flatten();
    // One without any app has only its header.
    wait_until("the second one has a minute of history", SOON * 3, || {
        segments("two").any(|file| file.metadata().is_ok_and(|file| file.len() > 12))
    });

    atoll_testkit::processes::kill(first);
    let took = platform.next_change(two, "acme");
    let history: Value =
        serde_json::from_str(&platform.atoll(two, &["history", "first", "--step", "1m", "--json"])).unwrap();
    let first_point = history["series"][0]["points"]
        .as_array()
        .unwrap()
        .iter()
        .position(|point| point["memory_bytes"].is_u64());
    assert!(first_point.is_some_and(|minute| minute < 60), "{history}");
    assert!(platform.atoll(two, &["events", "first"]).contains("web to 2 in fra"));
    println!("the next change was made {took:?} after the leader was killed");
    // A host that has no file yet gets them from the new leader, who got them from the one that was killed.
    platform.join(two, "spare", 7432, "host", "");
    platform.wait_for_node(two, "spare");
    platform.atoll(two, &["scale", "first/web", "fra=3"]);
    let instances = platform.atoll(two, &["instances", "first"]);
    assert!(instances.contains("spare"), "{instances}");
    platform.deploy(two, "second");
    assert_eq!(platform.apps(two), ["first", "second"]);

    let third = platform.start_node("one");
    wait_until("the first one passes requests on", SOON, || {
        platform.try_atoll(one, &["nodes"]).status.success()
    });
    atoll_testkit::processes::kill(second);
    let took = platform.next_change(one, "umbrella");
    println!("the next change was made {took:?} after the leader was killed");
    assert_eq!(platform.apps(one), ["first", "second"]);
    let orgs = platform.atoll(one, &["orgs", "list", "-o", "json"]);
    assert!(orgs.contains("acme") && orgs.contains("umbrella"), "{orgs}");
    the_store_moves_out_of_etcd(&mut platform, third);
}

fn the_store_moves_out_of_etcd(platform: &mut Platform, leader: u32) {
    let (done, said) = platform.control(&["restore", "keys.age", "--config", "two.toml", "--yes"]);
    assert!(!done && said.contains("`one` leads"), "{said}");
    atoll_testkit::processes::kill(leader);
    // The backup is from before the first app.
    let (done, said) = platform.control(&["restore", "keys.age", "--config", "two.toml", "--dry-run"]);
    assert!(done && said.contains("GOES") && said.contains("default/first, default/second"), "{said}");

    let (done, said) = platform.control(&["backup", "all.age", "--config", "one.toml"]);
    assert!(done, "{said}");
    let config = std::fs::read_to_string(platform.path("one.toml")).unwrap();
    let embedded = config.replace("store = \"etcd://127.0.0.1:2379\"", "");
    std::fs::write(platform.path("one.toml"), embedded).unwrap();
    let (done, said) = platform.control(&["restore", "all.age", "--config", "one.toml", "--yes"]);
    assert!(done, "{said}");
    platform.start_node("one");
    wait_until("control", SOON, || platform.try_atoll(7400, &["nodes"]).status.success());
    assert_eq!(platform.apps(7400), ["first", "second"]);
}
