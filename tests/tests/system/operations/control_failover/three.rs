//! Three etcd servers and three control nodes. The leaders of both are killed and paused in the midst of deploys, the
//! quorum is lost, and the root is replaced meanwhile. No request to the edge fails, and no change is lost or made twice.

use super::{Platform, SOON, control_config};
use atoll_testkit::{
    Curl, Load, LoadTarget, Turn, Version, processes, require, shop_binary, wait_for, wait_until,
};
use atoll_tests::shop_manifest;
use rustix::process::Signal;
use serde_json::Value;
use std::time::Instant;

const CONTROL: [(&str, u16); 3] = [("one", 7400), ("two", 7410), ("three", 7440)];
const ETCD: [u16; 3] = [2379, 2389, 2399];

struct Cluster {
    platform: Platform,
    etcd: [u32; 3],
    /// `None` for a node that the test keeps down.
    control: [Option<u32>; 3],
    /// The number of faults so far. Each has a revision of the app, and an organization.
    faults: usize,
}

#[test]
fn leaders_fail_in_the_midst_of_deploys() {
    require!("basics", "namespaces", "ip", "etcd");
    let _turn = Turn::wait();
    let platform = Platform::new("three");
    let mut cluster = Cluster { platform, etcd: [0; 3], control: [None; 3], faults: 0 };
    cluster.start();
    let target = LoadTarget {
        address: ([127, 0, 0, 1], 443).into(),
        others: Vec::new(),
        host: "shop.apps.test".to_owned(),
        ca: cluster.platform.path("three/public-ca.pem"),
        path: "/json".to_owned(),
        version: Version::H2,
    };
    let load = cluster.platform.machine.within(|| Load::start(vec![target], 40));
    load.wait_for_more(20);
    control_leaders_fail(&mut cluster);
    etcd_leaders_fail(&mut cluster);
    let report = load.stop();
    println!("{} requests, {} failed", report.sent, report.failures.len());
    report.expect_no_failure("failures of control and etcd");

    // Another leader reads all of it from etcd.
    cluster.stop_leader(Signal::KILL);
    let orgs = cluster.insist("orgs list -o json");
    assert_eq!(orgs.matches("\"org-").count(), cluster.faults, "{orgs}");
    let audit = cluster.insist("audit -o json");
    assert_eq!(audit.matches("\"/v1/orgs\"").count(), cluster.faults, "{audit}");
}

/// One leader begins a rotation and another one ends it, while the third control node is off.
fn control_leaders_fail(cluster: &mut Cluster) {
    let (off, _) =
        cluster.amid_deploy("control's leader was killed", |cluster| cluster.stop_leader(Signal::KILL));
    let without = format!("--without {} --no-wait --yes", CONTROL[off].0);
    cluster.insist(&format!("ca rotate-root start {without}"));
    cluster.insist(&format!("ca rotate-root switch {without}"));
    let (paused, pid) =
        cluster.amid_deploy("control's leader was paused", |cluster| cluster.stop_leader(Signal::STOP));
    processes::signal(pid, Signal::CONT);
    wait_until("the same process follows the new leader", SOON, || {
        let status = cluster.platform.try_atoll(CONTROL[paused].1, &["ca", "status", "-o", "json"]);
        let state = serde_json::from_slice::<Value>(&status.stdout).unwrap_or_default();
        state["leader"].as_str().is_some_and(|leader| leader != CONTROL[paused].0)
    });
    assert!(processes::is_alive(pid));
    cluster.control[paused] = Some(pid);
    cluster.insist(&format!("ca rotate-root finish {without}"));
    cluster.start_control(off);
    cluster.insist("ca check");
    let roots = cluster.insist("ca roots");
    for (name, _) in CONTROL {
        let read = |file| std::fs::read_to_string(cluster.platform.path(name).join(file)).unwrap();
        assert_eq!(read("identity/roots.pem"), roots);
        assert!(!read("mesh-ca/root.pem").contains("PRIVATE KEY"));
    }
}

fn etcd_leaders_fail(cluster: &mut Cluster) {
    let paused =
        cluster.amid_deploy("etcd's leader was paused", |cluster| cluster.stop_etcd_leader(Signal::STOP));
    processes::signal(cluster.etcd[paused], Signal::CONT);
    let killed =
        cluster.amid_deploy("etcd's leader was killed", |cluster| cluster.stop_etcd_leader(Signal::KILL));
    cluster.amid_deploy("etcd's quorum was back", |cluster| {
        cluster.stop_etcd_leader(Signal::KILL);
        let (status, said) = cluster.create_org("60");
        assert!(status == 503 && said.contains("store-unavailable"), "{status} {said}");
        assert!(cluster.insist("apps").contains("shop"), "reads go on");
        cluster.start_etcd(killed);
    });
}

impl Cluster {
    fn start(&mut self) {
        (0..3).for_each(|n| self.start_etcd(n));
        let folder = self.platform.folder.path().to_owned();
        let servers = ETCD.map(|port| format!("127.0.0.1:{port}")).join(",");
        for (n, (name, port)) in CONTROL.into_iter().enumerate() {
            let mut config =
                control_config(name, "\"control\"", &folder, port).replace("127.0.0.1:2379", &servers);
            config += "[control.timing]\nwarm_up_ms = 1000\nmin_healthy_ms = 500\n";
            if n > 0 {
                let file = folder.join(format!("{name}.token"));
                std::fs::write(&file, self.insist("tokens create --role control --site fra1")).unwrap();
                config += &format!("[join]\ncontrol = [\"127.0.0.1:7401\"]\ntoken_file = {file:?}\n");
            }
            std::fs::write(folder.join(format!("{name}.toml")), config).unwrap();
            self.start_control(n);
        }
        self.platform.join(7400, "worker", 7422, "edge,gateway,host", "[edge]\nhttps = [\"127.0.0.1:443\"]");
        self.write_manifest();
        self.insist("deploy");
        self.insist("ca check");
    }

    fn start_etcd(&mut self, n: usize) {
        let url = |port: u16| format!("http://127.0.0.1:{port}");
        let all = ETCD.map(|port| format!("etcd-{port}={}", url(port + 1))).join(",");
        let (name, clients, peers) = (format!("etcd-{}", ETCD[n]), url(ETCD[n]), url(ETCD[n] + 1));
        let mut etcd = self.platform.machine.command("etcd");
        etcd.args(["--name", &name, "--initial-cluster", &all, "--data-dir"]).arg(self.platform.path(&name));
        etcd.args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients]);
        etcd.args(["--listen-peer-urls", &peers, "--initial-advertise-peer-urls", &peers]);
        self.etcd[n] = self.platform.start(&name, etcd);
    }

    fn start_control(&mut self, n: usize) {
        self.control[n] = Some(self.platform.start_node(CONTROL[n].0));
    }

    /// The API of a control node that is meant to run. Starts those that have ended, as a service manager does: on a busy
    /// machine, a leader can lose its place at any time.
    fn api(&mut self) -> u16 {
        for (n, (name, _)) in CONTROL.into_iter().enumerate() {
            if self.control[n].is_some_and(|pid| !processes::is_alive(pid)) {
                println!("`{name}` has ended, and is started again");
                self.start_control(n);
            }
        }
        CONTROL[self.control.iter().position(Option::is_some).unwrap()].1
    }

    /// Repeats a command until it works.
    fn insist(&mut self, words: &str) -> String {
        let begun = Instant::now();
        wait_for(words, 2 * SOON, || {
            let api = self.api();
            let done = self.platform.try_atoll(api, &words.split(' ').collect::<Vec<_>>());
            assert!(done.status.success() || begun.elapsed() < SOON, "{words}: {done:?}");
            done.status.success().then(|| String::from_utf8(done.stdout).unwrap())
        })
    }

    fn stop_leader(&mut self, signal: Signal) -> (usize, u32) {
        let state: Value = serde_json::from_str(&self.insist("ca status -o json")).unwrap();
        let n = CONTROL.iter().position(|(name, _)| state["leader"] == *name).unwrap();
        let pid = self.control[n].take().unwrap();
        processes::signal(pid, signal);
        (n, pid)
    }

    fn stop_etcd_leader(&self, signal: Signal) -> usize {
        let leads = |port: &u16| {
            let metrics =
                self.platform.machine.within(|| Curl::new(format!("http://127.0.0.1:{port}/metrics")).run());
            metrics.text().contains("etcd_server_is_leader 1")
        };
        let n = wait_for("etcd has a leader", SOON, || ETCD.iter().position(leads));
        processes::signal(self.etcd[n], signal);
        n
    }

    fn write_manifest(&self) {
        let manifest = shop_manifest("shop", &[("fra", 1)]).replace("$SHOP", shop_binary().to_str().unwrap());
        let manifest = format!("{manifest}[service.web.env]\nFAULT = \"{}\"\n", self.faults);
        std::fs::write(self.platform.path("atoll.toml"), manifest).unwrap();
    }

    /// Always with the same idempotency key: a repetition that was carried out again would get 409.
    fn create_org(&mut self, within_s: &str) -> (u16, String) {
        let token = std::fs::read_to_string(self.platform.path("three/admin-token")).unwrap();
        let request = Curl::new(format!("http://127.0.0.1:{}/v1/orgs", self.api()))
            .header(&format!("authorization: Bearer {}", token.trim()))
            .header(&format!("idempotency-key: fault-{}", self.faults))
            .header("content-type: application/json")
            .arguments(["--max-time", within_s, "--data", &format!("{{\"name\":\"org-{}\"}}", self.faults)]);
        let answer = self.platform.machine.within(|| request.run());
        (answer.status, answer.text())
    }

    /// Causes a fault after control has accepted a deploy, which must then come to its end by itself.
    fn amid_deploy<T>(&mut self, what: &str, fault: impl FnOnce(&mut Self) -> T) -> T {
        self.faults += 1;
        self.write_manifest();
        self.insist("deploy --no-wait");
        let accepted = self.last_deploy();
        let caused = fault(self);
        let begun = Instant::now();
        wait_until("the next change", SOON, || self.create_org("2").0 == 201);
        println!(
            "the next change was made {:.1?} after {what} (deploy: {})",
            begun.elapsed(),
            accepted["state"]
        );
        wait_until("the deploy ends", SOON, || self.last_deploy()["state"] == "done");
        assert_eq!(self.last_deploy()["id"], accepted["id"]);
        caused
    }

    fn last_deploy(&mut self) -> Value {
        serde_json::from_str::<Value>(&self.insist("status shop -o json")).unwrap()["deploy"].take()
    }
}
