//! Sticky clients stay at their instances, and can't harm them: `docs/guides/traffic/routes.md`.

use atoll_testkit::{CurlAnswer, Options, Platform, require, wait_until};
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

/// Says who it is. `/fails` answers 503 at every instance.
const APP: &str = r#"
import json, os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def log_message(self, *_): pass
    def do_GET(self):
        body = json.dumps({"instance": os.environ["ATOLL_INSTANCE"], "version": os.environ["VERSION"]}).encode()
        self.send_response(503 if self.path == "/fails" else 200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"#;

fn deploy(platform: &Platform, regions: &str, version: u32, more: &str) {
    let manifest = format!(
        r#"manifest = 1
app = "shop"
[regions]
{regions}
[service.web]
run = ["python3", "app.py"]
public = true
drain = "1s"
min_healthy_time = "1s"
env = {{ VERSION = "{version}" }}
{more}
[[host]]
[[host.route]]
to = "web"
sticky = {{ by = "cookie", name = "__v", instance = true, same_site = "none" }}
"#
    );
    let folder = platform.manifest("shop", &manifest);
    std::fs::write(folder.join("app.py"), APP).unwrap();
    platform.deploy(&folder);
}

/// A browser, and the instance that has answered it first.
struct Client {
    cookie: String,
    home: Value,
}

impl Client {
    fn new(platform: &Platform) -> Self {
        Self::of(&platform.curl(&platform.edges()[0], "shop", "/").run())
    }

    fn of(answer: &CurlAnswer) -> Self {
        let cookie = answer.header("set-cookie").unwrap();
        assert!(cookie.contains("; SameSite=None; Secure"), "{cookie}");
        Self { cookie: cookie.split(';').next().unwrap().to_owned(), home: answer.json() }
    }

    fn ask(&self, platform: &Platform, edge: usize, path: &str) -> CurlAnswer {
        platform.curl(&platform.edges()[edge], "shop", path).header(&format!("Cookie: {}", self.cookie)).run()
    }

    fn expect_at_home(&self, platform: &Platform) {
        for edge in (0..platform.edges().len()).cycle().take(4) {
            let answer = self.ask(platform, edge, "/");
            assert_eq!(
                (answer.json(), answer.header("set-cookie")),
                (self.home.clone(), None),
                "edge {edge}"
            );
        }
    }
}

/// New clients, until they have so many different instances.
fn clients_at(platform: &Platform, instances: usize) -> Vec<Client> {
    let mut clients = Vec::new();
    wait_until("new clients reach every instance", SOON, || {
        clients.extend((0..4).map(|_| Client::new(platform)));
        clients.iter().map(|client| client.home.to_string()).collect::<BTreeSet<_>>().len() >= instances
    });
    clients
}

#[test]
fn clients_stay_when_instances_come_and_at_any_edge() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    deploy(&platform, "cdg = { min = 1, max = 3 }\nwas = { min = 1 }", 1, "[traffic]\npolicy = \"spread\"");
    let first = clients_at(&platform, 2);
    let _done = platform.atoll().run(&["scale", "shop/web", "cdg=3"]).expect_code(0);
    let later = clients_at(&platform, 4);
    first.iter().chain(&later).for_each(|client| client.expect_at_home(&platform));

    let _done = platform.atoll().run(&["scale", "shop/web", "cdg=1"]).expect_code(0);
    wait_until("two instances are left", SOON, || platform.instances("shop").len() == 2);
    let left = platform.instances("shop");
    let orphan = later.iter().find(|client| left.iter().all(|one| one["id"] != client.home["instance"]));
    Client::of(&orphan.unwrap().ask(&platform, 0, "/")).expect_at_home(&platform);
}

#[test]
fn clients_stay_during_a_canary_and_cannot_end_it() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let release = "[service.web.release]\nstrategy = \"canary\"\nsteps = [\"50% 1h\"]";
    deploy(&platform, "cdg = { min = 2 }", 1, release);
    let before = clients_at(&platform, 2);
    deploy(&platform, "cdg = { min = 2 }", 2, release);
    let during = clients_at(&platform, 3);
    before.iter().chain(&during).for_each(|client| client.expect_at_home(&platform));

    let tester = during.iter().find(|client| client.home["version"] == "2").unwrap();
    let status = || platform.atoll().run(&["release", "status", "shop", "-o", "json"]).expect_code(0).json();
    wait_until("the release is judged without that client", SOON, || {
        (0..20).for_each(|_| assert_eq!(tester.ask(&platform, 0, "/fails").json()["version"], "2"));
        before[0].expect_at_home(&platform);
        let release = status()[0].clone();
        assert_ne!(release["state"], "aborted", "{release}");
        release["note"].as_str().is_some_and(|note| note.contains("a few clients"))
    });
    assert_eq!(platform.metric(&platform.node("cdg1", "gateway"), "atoll_gateway_ejections_total"), 0.0);
}
