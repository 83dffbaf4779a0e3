//! Service discovery: by a real etcd, and what an app's owner sees of it.

use crate::external::services::{Server, explain, start_web};
use atoll_testkit::{Options, Platform, free_port, require, wait_until};
use data_encoding::BASE64;
use serde_json::{Value, json};
use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(40);

struct Etcd<'f> {
    folder: &'f Path,
    client: u16,
    peer: u16,
}

impl Etcd<'_> {
    fn start(&self) -> Server {
        let (client, peer) =
            (format!("http://127.0.0.1:{}", self.client), format!("http://127.0.0.1:{}", self.peer));
        let server = Command::new("etcd")
            .args(["--name", "one", "--unsafe-no-fsync", "--logger", "zap", "--data-dir"])
            .arg(self.folder.join("etcd"))
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .args(["--initial-cluster", &format!("one={peer}")])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let server = Server(server.unwrap());
        let health = format!("{client}/health");
        let ask = || Command::new("curl").args(["--silent", "--fail", "--noproxy", "*", &health]).output();
        wait_until("etcd answers", SOON, || ask().unwrap().status.success());
        server
    }

    fn ask(&self, method: &str, body: &Value, token: Option<&str>) -> Value {
        let mut command = Command::new("curl");
        command.args([
            "--silent",
            "--fail",
            "--noproxy",
            "*",
            "--max-time",
            "10",
            "--data",
            &body.to_string(),
        ]);
        if let Some(token) = token {
            command.args(["--header", &format!("Authorization: {token}")]);
        }
        let answered = command.arg(format!("http://127.0.0.1:{}/v3/{method}", self.client)).output().unwrap();
        assert!(answered.status.success(), "etcd refuses {method}: {body}");
        serde_json::from_slice(&answered.stdout).unwrap()
    }

    fn put(&self, key: &str, value: &str, token: Option<&str>) {
        let encode = |text: &str| BASE64.encode(text.as_bytes());
        self.ask("kv/put", &json!({ "key": encode(key), "value": encode(value) }), token);
    }

    /// From now on, everybody has to sign in.
    fn close(&self) -> String {
        for name in ["root", "atoll"] {
            self.ask("auth/user/add", &json!({ "name": name, "password": "sesame" }), None);
        }
        self.ask("auth/role/add", &json!({ "name": "root" }), None);
        for name in ["root", "atoll"] {
            self.ask("auth/user/grant", &json!({ "user": name, "role": "root" }), None);
        }
        self.ask("auth/enable", &json!({}), None);
        let login = self.ask("auth/authenticate", &json!({ "name": "root", "password": "sesame" }), None);
        login["token"].as_str().unwrap().to_owned()
    }
}

#[test]
fn etcd_says_where_a_service_is() {
    require!("basics", "etcd");
    let folder = tempfile::tempdir().unwrap();
    let (first, second) = (free_port(), free_port());
    let web = start_web(folder.path(), first);
    let etcd = Etcd { folder: folder.path(), client: free_port(), peer: free_port() };
    let server = etcd.start();
    let root = etcd.close();
    let platform = Platform::start(Options::regions(&["cdg"]));
    let _set = platform.atoll().run_with(&["secrets", "set", "etcd"], b"open").expect_code(0);
    let manifest = format!(
        "manifest = 1\napp = \"shop\"\n[regions]\ncdg = {{ min = 1 }}\n[service.old]\npublic = true\n\
         discover = {{ etcd = {{ url = \"http://127.0.0.1:{}\", prefix = \"/shop/\", user = \"atoll\", \
         password = {{ secret = \"etcd\" }} }} }}\n",
        etcd.client
    );
    let deployed = platform.atoll().run_in(&platform.manifest("shop", &manifest), &["deploy"]).expect_code(1);
    assert!(deployed.stderr.contains("authentication failed"), "{}", deployed.stderr);
    let edge = &platform.edges()[0];
    let status = || platform.curl(edge, "shop", "/").run().status;
    let explained = || explain(&platform, "globex/shop/old");
    let _set = platform.atoll().run_with(&["secrets", "set", "etcd"], b"sesame").expect_code(0);
    wait_until("nothing is listed", SOON, || explained().contains("no key with this prefix"));
    etcd.put("/other/1", &format!("127.0.0.1:{second}"), Some(&root));
    etcd.put("/shop/1", &format!("127.0.0.1:{first}"), Some(&root));
    wait_until("the service answers", SOON, || status() == 200);
    drop(server);
    wait_until("etcd is missed", SOON, || platform.atoll().run(&["status", "shop"]).stdout.contains("stale"));
    assert_eq!(status(), 200, "the last endpoints stay");
    let _server = etcd.start();
    // The service moves to another machine.
    let _moved = start_web(folder.path(), second);
    drop(web);
    let login = etcd.ask("auth/authenticate", &json!({ "name": "root", "password": "sesame" }), None);
    etcd.put("/shop/1", &json!({ "host": "127.0.0.1", "port": second }).to_string(), login["token"].as_str());
    wait_until("it has moved", SOON, || status() == 200 && !explained().contains(&first.to_string()));
}

#[test]
fn an_owner_sees_why_discovery_fails_in_each_region_and_others_do_not() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    let (atoll, server) = (platform.atoll(), TcpListener::bind("127.0.0.1:0").unwrap());
    let file = platform.data().join("endpoints/ledger");
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(&file, "\u{feff}# the database\r\ninternal-host\r\n").unwrap();
    let manifest = "manifest = 1\napp = \"shop\"\n[regions]\ncdg = { min = 1 }\nwas = { min = 1 }\n\
         [service.db]\ndiscover = { file = \"ledger\" }\nprotocol = \"tcp\"\n";
    let app = platform.manifest("shop", manifest);
    let cause = "ledger:2: the port is missing";
    let deployed = atoll.run_in(&app, &["deploy"]).expect_code(1).stderr;
    assert!(
        ["cdg", "was"].iter().all(|region| deployed.contains(&format!("{region}: @ledger: {cause}"))),
        "{deployed}"
    );
    for (command, code) in
        [(&["status", "shop"][..], 0), (&["status", "shop", "-o", "json"], 0), (&["doctor"], 1)]
    {
        let shown = atoll.run(command).expect_code(code).stdout;
        assert!(shown.contains(cause) && !shown.contains("internal-host"), "{shown}");
    }

    let _created = platform.operator().run(&["orgs", "create", "other"]).expect_code(0);
    let token = platform
        .operator()
        .run(&["tokens", "api", "create", "them", "--org", "other", "--role", "admin"])
        .expect_code(0)
        .stdout;
    let other = atoll.with_api(platform.dev_json()["api"].as_str().unwrap(), token.trim());
    let theirs = manifest.replace("shop", "blog").replace(
        "discover = { file = \"ledger\" }",
        &format!("endpoints = [\"{}\"]", server.local_addr().unwrap()),
    );
    let _deployed = other.run_in(&platform.manifest("theirs", &theirs), &["deploy"]).expect_code(0);
    for command in [&["services", "-o", "json"][..], &["doctor"]] {
        let shown = other.run(command).expect_code(0).stdout;
        assert!(!shown.contains("ledger"), "{shown}");
    }
    assert_eq!(other.run(&["status", "shop"]).code, 1);

    // A deploy right after the repair does not report the failure from before.
    fs::write(&file, server.local_addr().unwrap().to_string()).unwrap();
    let _repaired = atoll.run_in(&app, &["deploy"]).expect_code(0);
    let are_both = |state: &str| {
        let regions = platform.api("/v1/status/shop")["services"][0]["regions"].take();
        ["cdg", "was"].iter().all(|region| regions[region]["external"]["state"] == state)
    };
    wait_until("both regions reach it", SOON, || are_both("healthy"));
    fs::write(&file, "# scaled to zero").unwrap();
    wait_until("an empty list is believed", SOON, || are_both("empty"));
    let deployed = atoll.run_in(&app, &["deploy"]).expect_code(0).stderr;
    assert!(deployed.contains("warning: service discovery lists no endpoint of shop/db"), "{deployed}");
}
