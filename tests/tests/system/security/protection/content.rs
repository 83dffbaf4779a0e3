//! The firewall with Debian's rules, and the adaptive defense under a flood of h2load's.

use super::{Running, SOON, Shop, outcome};
use atoll_testkit::{Options, Platform, require, wait_until};
use rustix::process::Signal;
use std::process::Command;

const INJECTION: &str = "1%27%20OR%20%271%27%3D%271";

const FIREWALL: &str = r#"
[[host]]
firewall = [
  { match = { path = "/off" }, mode = "off" },
  { match = { path = "/detect" }, mode = "detect" },
  { match = { path = "/except" }, except = [942100] },
  { match = { path = "/small" }, body = "1KiB", whole_body = true },
  {},
]
"#;

#[test]
fn the_firewall_blocks_attacks_and_passes_bodies_on_whole() {
    require!("basics", "crs");
    let shop = Shop(Platform::start(Options::regions(&["cdg", "was"])));
    shop.deploy(FIREWALL);
    for (path, expected) in [
        ("/", "firewall-blocked"),
        ("/off", "200"),
        ("/OFF", "firewall-blocked"),
        ("/detect", "200"),
        ("/except", "200"),
    ] {
        shop.expect(&format!("{path}?q={INJECTION}"), &[], expected);
    }
    for way in
        [&["--http2"][..], &["--http1.1", "-H", "transfer-encoding: chunked", "-H", "expect: 100-continue"]]
    {
        let expect = |path, more: &[&str], expected| shop.expect(path, &[way, more].concat(), expected);
        expect("/", &["--json", r#"{"name":"O'Brien"}"#, "-X", "PUT"], "200");
        expect("/", &["--json", r#"{"a":["<script>alert(1)</script>"]}"#], "firewall-blocked");
        expect("/", &["-F", "file=../../etc/passwd"], "firewall-blocked");
        expect("/", &["-d", "password=hunter2<script>hunter2"], "firewall-blocked");
        expect("/small", &["-d", &format!("a={}", "b".repeat(1_022))], "200");
        expect("/small", &["-d", &format!("a={}", "b".repeat(1_023))], "firewall-blocked");
        let file = shop.0.scratch("shop").join("upload");
        std::fs::write(&file, (0..100_000_u32).flat_map(u32::to_le_bytes).collect::<Vec<_>>()).unwrap();
        let arrived = shop
            .curl(0, "/", way)
            .header("content-type: application/octet-stream")
            .post_file(&file)
            .run()
            .json();
        assert!(
            Command::new("sha256sum")
                .arg(&file)
                .output()
                .unwrap()
                .stdout
                .starts_with(arrived["body"].as_str().unwrap().as_bytes())
        );
    }
    shop.expect("/", &["-H", &format!("cookie: {}", "a=b;".repeat(10_000))], "firewall-blocked");
    let log = shop.logged("800002");
    assert!(
        log.contains("firewall /detect (not enforced): score 5")
            && log.contains("ARGS:password")
            && !log.contains("hunter2")
    );
    shop.says(&format!("explain {}/?q={INJECTION}", shop.origin()), 0, "942100");
    shop.says(&format!("explain {}/?q=1", shop.origin()), 0, "finds no attack");
    shop.says("protection", 0, "GET /detect: score 5");

    let own = shop.0.scratch("rules");
    std::fs::write(own.join("own.conf"), "SecRule ARGS \"@rx ^(a+)+$\" \"id:1,phase:2,deny\"\r\n").unwrap();
    shop.configure("firewall_rules", &format!("{own:?}"));
    shop.expect_soon("/", &["-d", &format!("q={}!", "a".repeat(50_000))], "200");
    shop.expect("/?q=aaa", &[], "firewall-blocked");
}

#[test]
fn a_flood_is_shed_and_a_browser_works_its_way_in() {
    require!("basics", "h2load", "node-clients", "chromium");
    let shop = Shop(Platform::start(Options::regions(&["cdg"])));
    shop.deploy("[[host]]\nadaptive = { learn = '8s', factor = 2, floor = '10/s', challenge = true }\n");
    let phase = || shop.0.api("/v1/apps/shop/protection")[0]["protection"]["adaptive"]["phase"].clone();
    // Four requests a second; returns how many were served.
    let regular = |count: usize| {
        let urls = vec![shop.origin() + "/"; count];
        let mut curl = Command::new("curl");
        curl.args(["-s4", "--rate", "4/s", "--interface", "127.1.0.1", "--cacert"]).arg(shop.0.public_ca());
        String::from_utf8_lossy(&curl.args(urls).output().unwrap().stdout).matches("\"url\"").count()
    };
    assert_eq!(regular(40), 40);
    assert_eq!(phase(), "watching");

    let flood =
        Running(shop.h2load(0, "/flood", "-D 300 -m 50 --rps 100 -H user-agent:flood").spawn().unwrap());
    wait_until("the flood is noticed", SOON, || phase() == "shedding");
    wait_until("a client like it is shed", SOON, || {
        outcome(&shop.ask("/flood", &["-A", "flood"])) == "unusual-traffic"
    });
    assert!(regular(20) >= 18);
    shop.says("protection", 0, "cdg1-edge is shedding");
    if let Some(seen) = shop.visit("challenge") {
        assert_eq!(seen, serde_json::json!({ "cookies": ["__Host-atoll-pass"], "statuses": [200] }));
    }
    drop(flood);
    shop.0.restart("cdg1-edge", Signal::TERM);
    wait_until("the edge answers control", SOON, || !phase().is_null());
    assert_ne!(phase(), "learning");
}
