//! How requests divide among instances, some of which fail, are busy, or are full.

use atoll_testkit::{Options, Platform, require, wait_until, wait_until_equal};
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(30);

/// Says which instance answers. A file with the instance's name says how: with a status, or as how busy.
const APP: &str = r#"
import os, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

name = os.environ["ATOLL_INSTANCE"]

class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def log_message(self, *_): pass
    def do_GET(self):
        try:
            status, busy = open(os.path.join(os.environ["STATE"], name)).read().split()
        except OSError:
            status, busy = "200", "0"
        if self.path.startswith("/slow"):
            time.sleep(2)
        self.send_response(int(status))
        self.send_header("Cache-Control", "no-store")
        self.send_header("X-Instance", name)
        self.send_header("Endpoint-Load-Metrics", "TEXT cpu_utilization=" + busy)
        self.send_header("Content-Length", "0")
        self.end_headers()

class Server(ThreadingHTTPServer):
    daemon_threads = True

Server(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"#;

const MANIFEST: &str = r#"manifest = 1
app = "spread"

[regions]
cdg = { min = 4 }

[env]
STATE = "$STATE"

[service.web]
run = ["python3", "app.py"]
public = true

[[service.web.check]]
kind = "tcp"

[service.turns]
run = ["python3", "app.py"]
public = true
balance = "round-robin"

[service.paths]
run = ["python3", "app.py"]
public = true
balance = "maglev"

[service.narrow]
run = ["python3", "app.py"]
public = true
regions = { cdg = { min = 1 } }
breaker = { requests = 1 }
"#;

struct Spread<'p> {
    platform: &'p Platform,
    state: PathBuf,
}

impl Spread<'_> {
    /// Sends requests one after the other. Returns how often each instance has answered, and how many answers were no
    /// success.
    fn ask(&self, label: &str, path: &str, times: u32) -> (BTreeMap<String, u32>, u32) {
        let edge = &self.platform.edges()[0];
        let (host, address) = (format!("{label}.localhost"), edge.https);
        let output = Command::new("curl")
            .args(["--silent", "--noproxy", "*", "--max-time", "60", "--output", "/dev/null", "--write-out"])
            .arg("%{http_code} %header{x-instance}\\n")
            .args(["--resolve", &format!("{host}:{}:{}", address.port(), address.ip()), "--cacert"])
            .arg(self.platform.public_ca())
            .arg(format!("https://{host}:{}{path}?[1-{times}]", address.port()))
            .output()
            .unwrap();
        let (mut answered, mut failed) = (BTreeMap::new(), 0);
        for line in String::from_utf8(output.stdout).unwrap().lines() {
            let (status, instance) = line.split_once(' ').unwrap();
            *answered.entry(instance.to_owned()).or_default() += 1;
            failed += u32::from(status != "200");
        }
        assert_eq!(answered.values().sum::<u32>(), times, "{answered:?}");
        (answered, failed)
    }

    fn tell(&self, instance: &str, what: &str) {
        fs::write(self.state.join(instance), what).unwrap();
    }
}

#[test]
fn requests_go_where_they_are_served_best() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let state = platform.scratch("state");
    let folder = platform.manifest("spread", &MANIFEST.replace("$STATE", &state.display().to_string()));
    fs::write(folder.join("app.py"), APP).unwrap();
    platform.deploy(&folder);
    let spread = Spread { platform: &platform, state };
    one_that_only_fails_gets_few(&spread);
    a_busy_one_gets_less(&spread);
    each_has_its_turn(&spread);
    a_path_has_its_instance(&spread);
    what_is_too_much_fails_at_once(&spread);
}

fn one_that_only_fails_gets_few(spread: &Spread<'_>) {
    let (all, failed) = spread.ask("spread", "/", 400);
    assert!(all.len() == 4 && failed == 0, "{all:?}");
    let bad = all.keys().next().unwrap();
    spread.tell(bad, "503 0");
    let (all, failed) = spread.ask("spread", "/", 400);
    // It may get none at all: one that was slow for a moment is left alone for a while.
    assert!(failed <= 20, "{failed} of 400 failed: {all:?}");
    spread.tell(bad, "200 0");
    wait_until("it gets requests again", Duration::from_secs(60), || {
        spread.ask("spread", "/", 100).0.get(bad).is_some_and(|count| *count > 10)
    });
}

fn a_busy_one_gets_less(spread: &Spread<'_>) {
    let (all, _) = spread.ask("spread", "/", 100);
    let busy = all.keys().next().unwrap();
    spread.tell(busy, "200 0.9");
    spread.ask("spread", "/", 100);
    let (all, _) = spread.ask("spread", "/", 400);
    assert!(all.get(busy).copied().unwrap_or_default() < 50, "a tenth of the others' part: {busy}: {all:?}");
}

const TWO_REGIONS: &str = r#"manifest = 1
app = "far"

[regions]
cdg = { min = 1 }
was = { min = 1 }

[env]
STATE = "$STATE"

[service.web]
run = ["python3", "app.py"]
public = true
"#;

#[test]
fn regions_get_what_the_policy_says() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    let state = platform.scratch("state");
    let deploy = |traffic: &str| {
        let manifest = TWO_REGIONS.replace("$STATE", &state.display().to_string()) + traffic;
        let folder = platform.manifest("far", &manifest);
        fs::write(folder.join("app.py"), APP).unwrap();
        platform.deploy(&folder);
    };
    deploy("");
    let spread = Spread { platform: &platform, state: state.clone() };
    let instances = platform.instances("far");
    let near = instances.iter().find(|instance| instance["region"] == "cdg").unwrap()["id"].as_str().unwrap();
    // A deploy ends once each edge reaches any region, and a gateway that waits for a core is failed over.
    let expected = (BTreeMap::from([(near.to_owned(), 100)]), 0);
    wait_until_equal("the nearest region alone", SOON * 2, &expected, || spread.ask("far", "/", 100));
    // All of the region's instances fail, although they pass their checks.
    spread.tell(near, "503 0");
    wait_until("another region serves", Duration::from_secs(30), || {
        let (all, failed) = spread.ask("far", "/", 50);
        failed == 0 && !all.contains_key(near)
    });
    spread.tell(near, "200 0");
    deploy("\n[traffic]\npolicy = \"fixed\"\nfixed = { cdg = 50, was = 50 }\n");
    wait_until("both get their parts", Duration::from_secs(90), || {
        let (all, failed) = spread.ask("far", "/", 200);
        failed == 0 && all.len() == 2 && all.values().all(|count| (60..=140).contains(count))
    });
}

fn each_has_its_turn(spread: &Spread<'_>) {
    let (all, _) = spread.ask("turns--spread", "/", 400);
    // Each worker of the gateway has turns of its own.
    assert!(all.len() == 4 && all.values().all(|count| (90..=110).contains(count)), "{all:?}");
}

fn a_path_has_its_instance(spread: &Spread<'_>) {
    let instances: Vec<String> = (0..12)
        .map(|number| {
            let (all, _) = spread.ask("paths--spread", &format!("/{number}"), 10);
            assert_eq!(all.len(), 1, "{all:?}");
            all.into_keys().next().unwrap()
        })
        .collect();
    assert!(instances.iter().any(|instance| *instance != instances[0]), "{instances:?}");
}

fn what_is_too_much_fails_at_once(spread: &Spread<'_>) {
    let edge = &spread.platform.edges()[0];
    let ask = |path: &str| spread.platform.curl(edge, "narrow--spread", path).run();
    let served = |path: &str| wait_until("there is room", SOON, || ask(path).status == 200);
    std::thread::scope(|scope| {
        // Until it has its place, the requests below may be in its way.
        let slow = scope.spawn(|| served("/slow"));
        wait_until("the service is full", SOON, || {
            let answer = ask("/");
            let said = answer.header("proxy-status").unwrap_or_default().to_owned();
            assert!(answer.status == 200 || said.contains("service-full"), "{answer:?}");
            answer.status == 503
        });
        slow.join().unwrap();
    });
    served("/");
}
