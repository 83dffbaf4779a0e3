//! Control nodes without `control.store` run etcd themselves. The store moves there while changes are made.

use super::{Platform, SOON, control_config};
use atoll_testkit::{Turn, atoll_binary, processes, require, wait_for, wait_until};
use rustix::process::Signal;
use serde_json::Value;
use std::sync::atomic::{AtomicBool, Ordering};

const NODES: [(&str, u16); 3] = [("one", 7400), ("two", 7410), ("three", 7440)];

impl Platform {
    /// Writes the configuration of a control node, with a token from `api` unless it is the first.
    fn configure_control(&self, (name, port): (&str, u16), api: Option<u16>) {
        let config = control_config(name, "\"control\"", self.folder.path(), port);
        let mut config = config.replace("store = \"etcd://127.0.0.1:2379\"", "");
        if let Some(api) = api {
            let file = self.path(&format!("{name}.token"));
            std::fs::write(
                &file,
                self.atoll(api, &["tokens", "create", "--role", "control", "--site", "fra1"]),
            )
            .unwrap();
            config += &format!("[join]\ncontrol = [\"127.0.0.1:{}\"]\ntoken_file = {file:?}\n", api + 1);
        }
        std::fs::write(self.path(&format!("{name}.toml")), config).unwrap();
    }

    /// The control nodes whose member works, each with its part in etcd, and the one that leads.
    fn members(&self, api: u16) -> Option<(Vec<String>, String)> {
        let nodes: Vec<Value> =
            serde_json::from_slice(&self.try_atoll(api, &["nodes", "-o", "json"]).stdout).ok()?;
        let working = nodes.iter().filter(|node| node["control"]["etcd_problem"].is_null());
        let roles = working.filter_map(|node| Some(node["control"]["etcd"].as_str()?.to_owned()));
        let leader = nodes.iter().find(|node| node["control"]["leads"] == true)?["name"].as_str()?;
        Some((roles.collect(), leader.to_owned()))
    }

    fn wait_for_members(&self, api: u16, roles: &[&str]) -> String {
        wait_for(&format!("etcd has {roles:?}"), SOON * 2, || {
            self.members(api).filter(|(found, _)| found == roles).map(|(_, leader)| leader)
        })
    }

    fn restore_from_own_data(&self, name: &str) {
        std::fs::write(self.path("passphrase"), "correct horse").unwrap();
        let config = format!("{name}.toml");
        for words in [
            &["backup", "all.age", "--config", &config][..],
            &["restore", "all.age", "--config", &config, "--yes"],
        ] {
            let (done, said) = self.control(words);
            assert!(done, "{said}");
        }
    }

    fn has_orgs(&self, api: u16, names: &[String]) {
        let listed = wait_for("a leader", SOON, || {
            Some(self.try_atoll(api, &["orgs", "list", "-o", "json"])).filter(|done| done.status.success())
        });
        let listed = String::from_utf8(listed.stdout).unwrap();
        let lost: Vec<_> = names.iter().filter(|name| !listed.contains(&format!("\"{name}\""))).collect();
        assert!(lost.is_empty(), "lost: {lost:?}");
    }
}

#[test]
fn the_store_moves_to_etcd_and_outlives_its_first_node() {
    require!("basics", "namespaces", "ip", "etcd");
    let _turn = Turn::wait();
    let mut platform = Platform::new("own-etcd");
    let [one, two, three] = NODES.map(|(_, port)| port);
    platform.configure_control(NODES[0], None);
    let first = platform.start_node("one");
    wait_until("control", SOON, || platform.try_atoll(one, &["nodes"]).status.success());

    platform.configure_control(NODES[1], Some(one));
    let second = platform.start_node("two");
    let has_moved = AtomicBool::new(false);
    let mut orgs: Vec<String> = std::thread::scope(|scope| {
        let changes = scope.spawn(|| {
            let names =
                (0..900).map(|n| format!("org-{n}")).take_while(|_| !has_moved.load(Ordering::Relaxed));
            names.inspect(|name| drop(platform.atoll(one, &["orgs", "create", name]))).collect()
        });
        platform.wait_for_members(one, &["voter", "learner"]);
        has_moved.store(true, Ordering::Relaxed);
        changes.join().unwrap()
    });
    assert!(!orgs.is_empty() && !platform.path("one/control.redb").exists());

    platform.configure_control(NODES[2], Some(one));
    let third = platform.start_node("three");
    assert_eq!(platform.wait_for_members(one, &["voter"; 3]), "one");

    // A region that no configuration names is known to whoever leads next.
    let token = platform.atoll(one, &["tokens", "create", "--role", "host", "--site", "ams1"]);
    std::fs::write(platform.path("spare.token"), token).unwrap();
    let (folder, seeds) = (platform.folder.path().display(), "'127.0.0.1:7402', '127.0.0.1:7412'");
    let config = format!(
        "name = 'spare'\nsite = 'ams1'\nregion = 'ams'\nroles = ['host']\ndata_dir = '{folder}/spare'\ngossip.seeds = [{seeds}]\n\
         [join]\ncontrol = ['127.0.0.1:7401', '127.0.0.1:7411']\ntoken_file = '{folder}/spare.token'\n"
    );
    std::fs::write(platform.path("spare.toml"), config).unwrap();
    platform.start_node("spare");
    platform.wait_for_node(one, "spare");

    // These nodes have no supervisor, so it is the next leader that applies a setting.
    let stored = platform.try_atoll(one, &["platform", "set", "alerts.webhook=http://127.0.0.1:9/"]);
    assert!(
        !stored.status.success() && String::from_utf8_lossy(&stored.stderr).contains("stored, but"),
        "{stored:?}"
    );
    let revoked = std::fs::read_to_string(platform.path("one/admin-token")).unwrap();
    let tokens: Value =
        serde_json::from_str(&platform.atoll(one, &["tokens", "api", "list", "-o", "json"])).unwrap();
    let other = platform.atoll(one, &["tokens", "api", "create", "other", "--role", "operator"]);
    std::fs::write(platform.path("one/admin-token"), other).unwrap();
    platform.atoll(one, &["tokens", "api", "revoke", tokens[0]["id"].as_str().unwrap()]);

    processes::kill(first);
    platform.next_change(two, "after-loss");
    assert!(platform.atoll(two, &["alerts", "-o", "json"]).contains("\"webhook\""));
    let current = std::fs::read_to_string(platform.path("one/admin-token")).unwrap();
    std::fs::write(platform.path("one/admin-token"), revoked).unwrap();
    assert_eq!(platform.try_atoll(two, &["nodes"]).status.code(), Some(7));
    std::fs::write(platform.path("one/admin-token"), current).unwrap();
    orgs.push("after-loss".to_owned());
    platform.has_orgs(three, &orgs);
    platform.wait_for_node(two, "spare");
    let leader = platform.wait_for_members(two, &["voter"; 2]);
    let refused =
        platform.try_atoll(two, &["nodes", "remove", if leader == "two" { "three" } else { "two" }, "--yes"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("quorum"), "{refused:?}");

    // Another machine takes the lost one's name.
    platform.atoll(two, &["nodes", "remove", "one", "--yes"]);
    platform.configure_control(NODES[0], Some(two));
    std::fs::rename(platform.path("one"), platform.path("lost")).unwrap();
    let replacement = platform.start_node("one");
    platform.wait_for_members(two, &["voter"; 3]);

    // Without a quorum, one member's own data is enough, and the others join it again.
    platform.next_change(two, "last");
    orgs.push("last".to_owned());
    let leader = platform.wait_for_members(two, &["voter"; 3]);
    for pid in [replacement, second, third] {
        processes::kill(pid);
        wait_until("the node ends", SOON, || !processes::is_alive(pid));
    }
    platform.restore_from_own_data(&leader);
    let restored = platform.start_node(&leader);
    let api = NODES.iter().find(|(name, _)| *name == leader).unwrap().1;
    platform.next_change(api, "restored");
    orgs.push("restored".to_owned());
    // The others return while it hangs, so one of them leads the former cluster until they hear of the restore.
    processes::signal(restored, Signal::STOP);
    let others = Vec::from_iter(NODES.iter().filter(|(name, _)| *name != leader));
    for (name, _) in &others {
        platform.start_node(name);
    }
    platform.has_orgs(others[0].1, &["last".to_owned()]);
    processes::signal(restored, Signal::CONT);
    platform.wait_for_members(api, &["voter"; 3]);
    NODES.iter().for_each(|(_, api)| platform.has_orgs(*api, &orgs));

    // Three control nodes become one.
    for (name, _) in others {
        platform.atoll(api, &["nodes", "remove", name, "--yes"]);
    }
    platform.wait_for_members(api, &["voter"]);
    platform.next_change(api, "alone");
    platform.has_orgs(api, &orgs);
}

#[test]
fn a_node_that_returns_after_a_restore_leaves_its_etcd_before_the_store_moves() {
    require!("basics", "namespaces", "ip", "etcd");
    let _turn = Turn::wait();
    let (mut platform, api) = (Platform::new("former-etcd"), NODES[0].1);
    platform.configure_control(NODES[0], None);
    let first = platform.start_node("one");
    wait_until("control", SOON, || platform.try_atoll(api, &["nodes"]).status.success());
    platform.configure_control(NODES[1], Some(api));
    let second = platform.start_node("two");
    platform.wait_for_members(api, &["voter", "learner"]);
    wait_until("the learner has data", SOON, || platform.path("two/etcd/data").exists());
    for pid in [first, second] {
        processes::kill(pid);
        wait_until("the node ends", SOON, || !processes::is_alive(pid));
    }
    platform.restore_from_own_data("one");

    // Without the program, the restored store stays in its file.
    let mut node = platform.machine.command("env");
    node.arg("PATH=/nonexistent")
        .arg(atoll_binary())
        .args(["node", "--config"])
        .arg(platform.path("one.toml"));
    platform.start("one", node);
    platform.start_node("two");
    wait_until("its data is set aside", SOON, || platform.path("two/etcd/data.replaced").exists());
    assert!(platform.path("one/control.redb").exists());
}
