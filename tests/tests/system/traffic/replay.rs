//! Instances have their requests sent to another region, instance or service.

use crate::support::scripted::{app, assert_reason, is_hit};
use atoll_testkit::{Curl, Options, Platform, require, wait_until};
use std::fs;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const SHOP: &str = r#"regions = { cdg = { min = 1 }, was = { min = 1 } }
[service.web]
SERVER
public = true
regions = { cdg = { min = 2 } }
[service.admin]
SERVER
public = true
regions = { was = { min = 0, max = 0 } }
[service.private]
SERVER
regions = { was = { min = 0, max = 0 } }
[[host]]
[[host.route]]
match = { path = "/write" }
to = "web"
region = "cdg"
read_your_writes = "10m"
"#;
const OTHER: &str = r#"regions.cdg.min = 1
[service.web]
SERVER
public = true
[[allow]]
from = ["globex/shop/web"]
to = "web"
http = ["GET /allowed"]
"#;

#[test]
fn requests_are_replayed_once_and_writes_go_to_their_region() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    platform.deploy(&app(&platform, "shop", SHOP));
    platform.deploy(&app(&platform, "other", OTHER));
    wait_until("the edge uses its own region", SOON, || {
        at_was(&platform, "/").run().json()["region"] == "was"
    });
    targets(&platform);
    observers(&platform);
    bodies(&platform);
    refusals(&platform);
    routes(&platform);
}

fn at_was(platform: &Platform, path: &str) -> Curl {
    platform.curl(&platform.edges()[1], "shop", path)
}

fn replayed(platform: &Platform, path: &str, directive: &str) -> Curl {
    at_was(platform, path).header(&format!("x-reply: atoll-replay: {directive}"))
}

fn targets(platform: &Platform) {
    let said = replayed(platform, "/", "region=cdg;state=7").header("atoll-replay-src: forged").run().json();
    let source = said["headers"]["atoll-replay-src"].as_str().unwrap();
    assert_eq!(said["region"], "cdg");
    assert!(source.starts_with("app=shop;service=web;instance=") && source.ends_with(";state=7"), "{source}");
    let said = at_was(platform, "/").header("x-reply: fly-replay: region=\"sin,cdg\"").run().json();
    assert!(said["region"] == "cdg" && said["headers"]["fly-replay-src"].is_string(), "{said}");
    let forged =
        at_was(platform, "/").header("atoll-replay-src: forged").header("fly_replay_src: forged").run();
    assert!(forged.status == 200 && !forged.text().contains("forged"), "{}", forged.text());

    let instances = platform.instances("shop");
    for id in instances
        .iter()
        .filter(|one| one["service"] == "web")
        .map(|one| one["id"].as_str().unwrap())
        .cycle()
        .take(9)
    {
        assert_eq!(replayed(platform, "/", &format!("instance={id}")).run().json()["instance"], id);
    }
    assert_eq!(replayed(platform, "/", "service=admin").run().json()["service"], "admin");
    assert_eq!(replayed(platform, "/allowed", "app=other").run().json()["app"], "other");
    for _ in 0..2 {
        let answer = replayed(platform, "/cached", "service=admin").run();
        assert!(answer.json()["service"] == "admin" && !is_hit(&answer), "{answer:?}");
    }
    assert_eq!(at_was(platform, "/cached").run().json()["service"], "web");
}

/// `explain` names the replay, and suggested rules permit it.
fn observers(platform: &Platform) {
    let answer = replayed(platform, "/observed", "service=admin").run();
    let id = answer.header("x-request-id").unwrap();
    wait_until("the edge has recorded the request", SOON, || {
        platform.atoll().run(&["explain", id]).stdout.contains("replay    shop/admin")
    });
    wait_until("the replay counts as a call", SOON, || {
        platform.atoll().run(&["policy", "suggest", "shop"]).stdout.contains("\"admin\"")
    });
}

fn bodies(platform: &Platform) {
    let file = platform.scratch("bodies").join("body");
    for bytes in [10_u32, 1 << 20, (1 << 20) + 1] {
        fs::write(&file, Vec::from_iter((0..bytes).map(|at| (at % 251) as u8))).unwrap();
        let direct = at_was(platform, "/write").post_file(&file).run().json();
        assert_eq!(direct["region"], "cdg");
        let post = || replayed(platform, "/", "region=cdg").post_file(&file);
        let read = || post().header("x-read: 1");
        for request in [post(), post().http1(), read(), read().http1().header("transfer-encoding: chunked")] {
            match request.run() {
                answer if bytes > 1 << 20 => assert_reason(&answer, "replay-too-large"),
                answer => assert_eq!(answer.json()["sha256"], direct["sha256"], "{bytes}"),
            }
        }
    }
}

fn refusals(platform: &Platform) {
    for (directive, reason) in [
        ("cdg", "replay-invalid"),
        ("region=mars", "replay-unknown-target"),
        ("instance=nobody", "replay-unknown-target"),
        ("service=nothing", "replay-unknown-target"),
        ("service=private", "replay-denied"),
        ("app=other", "replay-denied"),
    ] {
        assert_reason(&replayed(platform, "/", directive).run(), reason);
    }
    assert_reason(&at_was(platform, "/").header("x-always: atoll-replay: region=cdg").run(), "replay-loop");
}

fn routes(platform: &Platform) {
    wait_until("the page is cached", SOON, || is_hit(&at_was(platform, "/cached/page").run()));
    let written = at_was(platform, "/write").method("POST").run();
    let cookie = written.header("set-cookie").unwrap().split(';').next().unwrap();
    let own = at_was(platform, "/cached/page").header(&format!("cookie: {cookie}")).run();
    assert!(own.json()["region"] == "cdg" && !is_hit(&own), "{own:?}");
    assert!(is_hit(&at_was(platform, "/cached/page").header("cookie: atoll-region=cdg.forged").run()));

    let everywhere =
        SHOP.replace("regions = { cdg = { min = 2 } }", "regions = { cdg = { min = 2 }, was = { min = 1 } }");
    platform.deploy(&app(platform, "shop", &format!("{everywhere}[traffic]\npolicy = \"local-only\"\n")));
    assert_eq!(at_was(platform, "/").run().json()["region"], "was");
    assert_eq!(at_was(platform, "/").header(&format!("cookie: {cookie}")).run().json()["region"], "cdg");

    let folder = app(platform, "shop", &SHOP.replace("region = \"cdg\"", "region = \"sin\""));
    let refused = platform.atoll().run_in(&folder, &["deploy"]).expect_code(2);
    assert!(refused.stderr.contains("`web` does not run in `sin`"), "{refused:?}");
}
