//! After a bad deploy, a crash, a lost region and a restart of control, the CLI still finds each cause.

use atoll_testkit::{Options, Platform, require, wait_for, wait_until, wait_until_equal};
use rustix::process::Signal;
use serde_json::Value;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(90);
const SUBJECT: &str = "=Grüße <b>\u{202e}\"x\"";

const WEB: &str = r#"
import http.server, os
held = bytearray(os.urandom(32 << 20))
print("this is version", os.environ["VERSION"], flush=True)
assert os.environ["VERSION"] != "broken"
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        os._exit(7)
    def do_GET(self):
        self.send_response(500 if self.path == "/fail" else 200)
        self.send_header("cache-control", "public, max-age=600" if self.path == "/cached" else "no-store")
        self.send_header("content-length", "0")
        self.end_headers()
http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"#;

/// Both regions are equally near on loopback, so only the policy keeps the counted requests in cdg.
fn manifest(version: &str) -> String {
    format!(
        "manifest = 1\napp = \"night\"\n[regions]\ncdg = {{ min = 1 }}\nwas = {{ min = 1 }}\n\
         [traffic]\npolicy = \"local-only\"\n\
         [service.web]\nrun = [\"/usr/bin/python3\", \"-c\", {WEB:?}]\npublic = true\nenv.VERSION = \"{version}\"\n"
    )
}

fn commit(folder: &Path) {
    for words in
        [&["init", "-q"][..], &["add", "."], &["commit", "-qm", SUBJECT, "--author", "Zoë <zoe@example.com>"]]
    {
        let identity = ["-c", "user.name=ci", "-c", "user.email=ci@example.com"];
        assert!(
            Command::new("git").current_dir(folder).args(identity).args(words).status().unwrap().success()
        );
    }
}

fn events(platform: &Platform, kind: &str) -> Vec<Value> {
    let all = platform.atoll().run(&["events", "night", "-o", "json"]).expect_code(0).json();
    all.as_array().unwrap().iter().filter(|event| event["kind"] == kind).cloned().collect()
}

fn wait_for_event(platform: &Platform, kind: &str, words: &str) -> Value {
    wait_for(&format!("{kind}: {words}"), SOON, || {
        events(platform, kind).into_iter().find(|event| event["message"].as_str().unwrap().contains(words))
    })
}

/// One field of all points.
fn history(platform: &Platform, field: &str) -> Vec<u64> {
    let history = platform
        .atoll()
        .run(&["history", "night/web", "--region", "cdg", "-o", "json"])
        .expect_code(0)
        .json();
    history["series"][0]["points"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|point| point[field].as_u64())
        .collect()
}

#[test]
fn an_incident_can_be_read_afterwards() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    let (atoll, edge) = (platform.atoll(), &platform.edges()[0]);
    let folder = platform.manifest("night", &manifest("one"));
    commit(&folder);
    platform.deploy(&folder);
    wait_until("the edge's own region serves", SOON, || {
        atoll.run(&["explain", "https://night.localhost/", "-o", "json"]).json()["edges"][0]["explanation"]["chosen"]
            == "cdg"
    });
    for path in ["/", "/fail", "/cached", "/cached", "/cached"] {
        assert_eq!(platform.curl(edge, "night", path).run().status, if path == "/fail" { 500 } else { 200 });
    }
    let sums =
        || ["requests", "errors", "cache_hits"].map(|field| history(&platform, field).iter().sum::<u64>());
    wait_until_equal("the requests are counted", SOON, &[5, 1, 2], sums);
    wait_until("memory is measured", SOON, || {
        history(&platform, "memory_bytes").iter().any(|bytes| *bytes > 32 << 20)
    });

    let _failed = atoll.run_in(&platform.manifest("night", &manifest("broken")), &["deploy"]).expect_code(3);
    platform.deploy(&platform.manifest("night", &manifest("two")));
    assert_eq!(platform.curl(edge, "night", "/").arguments(["-d", "x"]).run().status, 502);
    wait_until_equal("the crash is counted", SOON, &[6, 2, 2], sums);
    let region = ["was1-gateway", "was1-host"].map(|node| platform.hold_down(node, Signal::KILL));
    wait_for_event(&platform, "failover", "region was is unreachable");
    platform.restart("cdg1-control", Signal::TERM);
    drop(region);
    wait_for_event(&platform, "failover", "region was is back");

    assert_eq!(sums(), [6, 2, 2]);
    assert_eq!(wait_for_event(&platform, "crash", "status 7")["count"], 1);
    let deploys = events(&platform, "deploy");
    assert_eq!((deploys.len(), events(&platform, "control").len()), (3, 1));
    assert!(
        deploys[0]["source"]["author"] == "Zoë" && deploys[0]["source"]["message"] == SUBJECT,
        "{deploys:?}"
    );
    assert_eq!(
        deploys[1]["source"]["commit"],
        format!("{}-dirty", deploys[0]["source"]["commit"].as_str().unwrap())
    );
    let shown = atoll.run_in(&folder, &["events"]).expect_code(0).stdout;
    assert!(shown.contains("Zoë") && !shown.contains('\u{202e}'), "{shown}");

    let logs = |words: &[&str]| atoll.run_in(&folder, &[&["logs"], words].concat()).stdout;
    let failure = wait_for_event(&platform, "deploy-failed", "rolled back");
    wait_until("the failed instance's output", SOON, || {
        logs(&[failure["instance"].as_str().unwrap()]).contains("AssertionError")
    });
    let versions = |words: &[&str]| ["version one", "version two"].map(|line| logs(words).contains(line));
    assert_eq!(
        [versions(&[]), versions(&["--previous"]), versions(&["--since", "1h"])],
        [[false, true], [true, false], [true, true]]
    );

    let _created = platform.operator().run(&["orgs", "create", "acme"]).expect_code(0);
    let token = platform
        .operator()
        .run(&["tokens", "api", "create", "ci", "--role", "deploy", "--org", "acme"])
        .stdout;
    let tenant = atoll.with_api(platform.dev_json()["api"].as_str().unwrap(), token.trim());
    for words in [["events", "night"], ["history", "night"], ["logs", failure["instance"].as_str().unwrap()]]
    {
        let refused = tenant.run(&words);
        assert!(
            refused.code != 0 && refused.stdout.is_empty() && refused.stderr.contains("there is no"),
            "{refused:?}"
        );
    }
}
