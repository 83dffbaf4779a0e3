//! WebAssembly filters, with a plugin whose requests say what it does. `tests/filters` has those of the Rust SDK.

use crate::support::scripted::{app, assert_reason, is_hit};
use atoll_testkit::{Curl, CurlAnswer, Load, Options, Platform, processes, require, wait_until};
use rustix::process::Signal;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const PLUGIN: &str = include_str!("../../../../edge/wasm/tests/scripted.wat");
pub(crate) const CANARY: &str = "regions.cdg.min = 1\n[service.web]\nSERVER\npublic = true\n\
                      release = { strategy = \"canary\", steps = [\"5% 1h\"] }\n";
const SHOP: &str = r#"regions.cdg.min = 1
[service.web]
SERVER
public = true
[[host]]
access = [{ match = { path = "/admin" }, allow = "192.0.2.0/24" }]
[[host.filter]]
wasm = "scripted.wasm"
match = { path = "/f/**" }
config = "CONFIG"
secrets = { key = "signing" }
[[host.filter]]
wasm = "scripted.wasm"
match = { path = "/bodies/**" }
config = { n = [1, true] }
request_body = "1KiB"
response_body = "64KiB"
response_types = ["text/html"]
[[host.filter]]
wasm = "scripted.wasm"
match = { path = "/open" }
fail_open = true
"#;

#[test]
fn filters_run_within_their_limits_and_deploy_like_routes() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    set_secret(&platform, "signing", "first");
    platform.deploy(&shop(&platform, "v1", &module("x-did")));
    headers_and_cache(&platform);
    bodies(&platform);
    failures(&platform);
    secrets(&platform);
    bad_modules_are_refused(&platform);
    deploys(&platform);
}

/// Begins a canary whose deploy adds a filter. Returns the manifest's text.
fn canary_with_filter(platform: &Platform) -> String {
    platform.deploy(&app(platform, "shop", CANARY));
    let broken =
        format!("{CANARY}env = {{ VERSION = \"2\" }}\n[[host]]\n[[host.filter]]\nwasm = \"scripted.wasm\"\n");
    let folder = app(platform, "shop", &broken);
    fs::write(folder.join("scripted.wasm"), module("x-did")).unwrap();
    platform.deploy(&folder);
    broken
}

#[test]
fn a_filter_that_fails_ends_the_canary_of_its_deploy_and_is_taken_back() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    canary_with_filter(&platform);
    assert_reason(&ask(&platform, "/", "trap").run(), "filter-failed");
    wait_until("the filter is gone", SOON, || ask(&platform, "/", "trap").run().status == 200);
    let status = platform.atoll().run(&["release", "status", "shop"]).expect_code(0).stdout;
    assert!(status.contains("aborted") && status.contains("at the edges"), "{status}");
}

#[test]
fn a_canary_ends_when_its_responses_are_late_or_cut_off() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let route = "[[host]]\n[[host.route]]\nto = \"web\"\ntimeout = { total = \"1s\" }\n";
    deploy_half(&platform, 1, route);
    let stricter = app(&platform, "shop", &format!("{CANARY}timeout.total = \"1ms\"\n{route}"));
    let plan = platform.atoll().run_in(&stricter, &["plan"]);
    assert!(plan.stderr.contains("does not test the change of `timeout`"), "{plan:?}");
    // curl's arguments, and whether it times out, which edges count as an error and the sidecar as a stall.
    let faults: [(&[&str], bool); 3] =
        [(&["-Hx-delay: 1.5", "-da=1"], true), (&["-Hx-cut: 1.5"], true), (&["-Hx-cut: 0.1"], false)];
    for (version, (arguments, is_late)) in (2..).zip(faults) {
        deploy_half(&platform, version, route);
        assert!(!release_status(&platform).contains("aborted"));
        wait_until(&format!("the release with {arguments:?} is aborted"), SOON, || {
            let request = ask(&platform, "/", "x").header(&format!("x-version: {version}"));
            let _answer = request.arguments(arguments.iter().copied()).run();
            let status = release_status(&platform);
            status.contains("aborted")
                && (!is_late || status.contains("at the edges") || status.contains("stalled"))
        });
    }
}

#[test]
fn a_canary_ends_when_clients_give_up_on_it() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    deploy_half(&platform, 1, "");
    for (version, fault) in (2..).zip(["x-delay: 8", "x-cut: 8"]) {
        deploy_half(&platform, version, "");
        wait_until(&format!("the release with `{fault}` is aborted"), SOON, || {
            std::thread::scope(|scope| {
                for _ in 0..8 {
                    let request =
                        ask(&platform, "/", "x").header(&format!("x-version: {version}")).header(fault);
                    scope.spawn(|| request.arguments(["--max-time", "2", "-da=1"]).run());
                }
            });
            release_status(&platform).contains("aborted")
        });
    }
}

#[test]
fn a_canary_ends_while_the_clients_of_one_url_still_wait_for_it() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    deploy_half(&platform, 1, "");
    deploy_half(&platform, 2, "");
    std::thread::scope(|scope| {
        for _ in 0..60 {
            // The edge collapses these, and none is cancelled or fails.
            let request = ask(&platform, "/", "x").header("x-version: 2").header("x-delay: 25");
            scope.spawn(|| request.arguments(["--max-time", "60"]).run());
        }
        wait_until("the release is aborted for its stalls", 2 * SOON, || {
            let status = release_status(&platform);
            status.contains("aborted") && status.contains("stalled")
        });
    });
}

/// Deploys a version of the app, as a canary with half of the requests.
fn deploy_half(platform: &Platform, version: u32, hosts: &str) {
    let service = CANARY.replace("5%", "50%");
    platform.deploy(&app(platform, "shop", &format!("{service}env.VERSION = \"{version}\"\n{hosts}")));
}

fn release_status(platform: &Platform) -> String {
    platform.atoll().run(&["release", "status", "shop"]).expect_code(0).stdout
}

/// A request whose instance asks for a replay that the edge can't make.
fn bad_replay(platform: &Platform) -> Curl {
    ask(platform, "/", "x").header("x-reply: atoll-replay: region=nowhere")
}

#[test]
fn a_later_deploy_of_a_route_does_not_end_the_analysis_of_a_filter() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let manifest = canary_with_filter(&platform);
    // One error is too few to end the release, and must not become its baseline.
    assert_reason(&ask(&platform, "/", "trap").run(), "filter-failed");
    wait_until("control knows of it", SOON, || known_requests(&platform) > 0);
    let route = "[[host.route]]\nmatch = { path = \"/teapot\" }\nrespond = 418\n";
    platform.deploy(&app(&platform, "shop", &format!("{manifest}{route}")));
    wait_until("the release has ended", SOON, || {
        assert_reason(&ask(&platform, "/", "trap").run(), "filter-failed");
        platform.atoll().run(&["release", "status", "shop"]).stdout.contains("another deploy has followed")
    });
}

#[test]
fn a_filter_that_fails_one_path_fails_its_deploy() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let plain = "regions.cdg.min = 1\n[service.web]\nSERVER\npublic = true\n";
    platform.deploy(&app(&platform, "shop", plain));
    let before = platform.instance_ids("shop");
    let folder = app(
        &platform,
        "shop",
        &format!(
            "{plain}env.VERSION = \"2\"\n[[host]]\nfilter = [{{ wasm = \"scripted.wasm\", match.path = \"/f\" }}]"
        ),
    );
    let trap = r#"(module (memory (export "memory") 1)
        (func (export "proxy_abi_version_0_2_1"))
        (func (export "proxy_on_memory_allocate") (param i32) (result i32) (i32.const 1024))
        (func (export "proxy_on_request_headers") (param i32 i32 i32) (result i32) unreachable))"#;
    let load = known_load(&platform, &["/f", "/a", "/b"]);
    // The errors of one attempt must not excuse the next, whose filter answers 500 itself.
    let respond =
        trap.replace("unreachable", "(call $respond (i32.const 500) ZEROS (i32.const -1))").replace(
            "(module",
            r#"(module (import "env" "proxy_send_local_response"
            (func $respond (param i32 i32 i32 i32 i32 i32 i32 i32) (result i32)))"#,
        );
    for module in [trap, &respond.replace("ZEROS", &"(i32.const 0)".repeat(6))] {
        fs::write(folder.join("scripted.wasm"), wat::parse_str(module).unwrap()).unwrap();
        let failed = platform.atoll().run_in(&folder, &["deploy", "-o", "json"]).expect_code(3);
        assert_eq!(failed.json()["cause"]["code"], "edge-errors", "{failed:?}");
    }
    // A restart takes control's knowledge of the traffic away.
    let _accepted = platform.atoll().run_in(&folder, &["deploy", "--no-wait"]).expect_code(0);
    processes::kill(control_pid(&platform));
    let mut state = serde_json::Value::Null;
    wait_until("the deploy has ended", SOON, || {
        let status = platform.atoll().run(&["status", "shop", "-o", "json"]);
        state = if status.code == 0 { status.json()["deploy"]["state"].clone() } else { "running".into() };
        state != "running"
    });
    assert_eq!(state, "rolled-back");
    assert_eq!(platform.instance_ids("shop"), before);
    wait_until("the filter is gone", SOON, || ask(&platform, "/f", "x").run().status == 200);
    assert!(!load.stop().failures.is_empty());
}

#[test]
fn a_canary_ends_when_its_replays_fail_and_those_of_the_previous_revision_do_not() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    (1..=2).for_each(|version| deploy_half(&platform, version, ""));
    wait_until("the release waits", SOON, || {
        assert_reason(&bad_replay(&platform).run(), "replay-unknown-target");
        let status = release_status(&platform);
        assert!(!status.contains("aborted"), "{status}");
        status.contains("at the edges")
    });
    let status = platform.atoll().run(&["status", "shop"]).expect_code(0);
    assert!(status.stderr.contains("the release of web is running"), "{status:?}");
    deploy_half(&platform, 3, "");
    wait_until("its successor is not held", SOON, || {
        let status = release_status(&platform);
        !status.contains("at the edges") && !status.contains("instances start")
    });
    wait_until("the successor is aborted for its own errors", SOON, || {
        let _answer = bad_replay(&platform).header("x-version: 3").run();
        let status = release_status(&platform);
        status.contains("aborted") && status.contains("replays or timeouts at the edges")
    });
    assert!(platform.atoll().run(&["status", "shop"]).stderr.contains("a release of web was aborted"));
}

/// Passes its check, and answers 501.
const BROKEN_SERVER: &str = r#"run = ["python3", "-c", """import http.server as h, os
h.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), h.BaseHTTPRequestHandler).serve_forever()"""]"#;

#[test]
fn a_deploy_that_breaks_the_forward_auth_service_fails() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let folder = |gate: &str| {
        let services = format!("[service.web]\nSERVER\npublic = true\n[service.gate]\n{gate}\n");
        app(
            &platform,
            "shop",
            &format!("regions.cdg.min = 1\n{services}[[host]]\nauth = [{{ forward.to = \"gate\" }}]"),
        )
    };
    let without_traffic = platform.deploy(&folder("SERVER")).stderr;
    assert!(without_traffic.contains("authentication of shop are not verified"), "{without_traffic}");
    let load = known_load(&platform, &["/"]);
    let failed = platform.atoll().run_in(&folder(BROKEN_SERVER), &["deploy", "-o", "json"]).expect_code(3);
    assert_eq!(failed.json()["cause"]["code"], "edge-errors", "{failed:?}");
    wait_until("the previous code decides", SOON, || ask(&platform, "/", "x").run().status == 200);
    assert!(!load.stop().failures.is_empty());

    let hanging = folder("SERVER\nenv.VERSION = \"2\"");
    std::thread::scope(|scope| {
        let deploy = scope.spawn(|| platform.atoll().run_in(&hanging, &["deploy", "-o", "json"]));
        wait_until("the deploy of a service that hangs has ended", 2 * SOON, || {
            let request = ask(&platform, "/", "x").header("x-version: 2").header("x-delay: 8");
            drop(request.arguments(["--max-time", "1"]).run());
            deploy.is_finished()
        });
        assert_eq!(deploy.join().unwrap().expect_code(3).json()["cause"]["code"], "edge-errors");
    });
}

#[test]
fn a_canary_ends_when_the_route_of_its_deploy_fails() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let side = format!("[service.side]\n{BROKEN_SERVER}\n");
    platform.deploy(&app(&platform, "shop", &format!("{CANARY}{side}")));
    let route = "[[host]]\nroute = [{ match.path = \"/side\", to = \"side\", fault.delay = \"1ms\" }]";
    platform.deploy(&app(&platform, "shop", &format!("{CANARY}env.VERSION = \"2\"\n{side}{route}")));
    let explained = platform.atoll().run(&["explain", "https://shop.localhost/side"]);
    assert!(explained.stdout.contains("of the requests wait 1 ms"), "{explained:?}");
    wait_until("the route is gone", SOON, || ask(&platform, "/side", "x").run().status == 200);
    let status = platform.atoll().run(&["release", "status", "shop"]).expect_code(0).stdout;
    assert!(status.contains("aborted") && status.contains("with its deploy's routes"), "{status}");
}

#[test]
fn a_canary_ends_when_its_route_leads_to_a_service_that_hangs() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    deploy_half(&platform, 1, "");
    let request = || ask(&platform, "/cart", "x").header("x-version: cart").header("x-delay: 8");
    (0..10).for_each(|_| assert_eq!(request().run().status, 200));
    // Sidecars report once a second, and without a baseline the release would only wait.
    wait_until("the host knows of these requests", SOON, || {
        let state: serde_json::Value = platform.admin_page("cdg1-host", "/state").parse().unwrap();
        state["host"]["instances"][0]["requests"].as_u64().unwrap() >= 10
    });
    let cart = "[service.cart]\nSERVER\nenv.VERSION = \"cart\"\n";
    deploy_half(
        &platform,
        2,
        &format!("{cart}[[host]]\nroute = [{{ match.path = \"/cart\", to = \"cart\" }}]"),
    );
    wait_until("the route is gone", SOON, || request().arguments(["--max-time", "1"]).run().status == 200);
    let status = release_status(&platform);
    assert!(status.contains("aborted") && status.contains("the app's requests have stalled"), "{status}");

    let external = "[service.old]\nendpoints = [\"old.example.com:80\"]\n\
                    [[host]]\nroute = [{ match.path = \"/cart\", to = \"old\" }]";
    let folder = app(&platform, "shop", &format!("{CANARY}env.VERSION = \"3\"\n{external}"));
    let plan = platform.atoll().run_in(&folder, &["plan"]).expect_code(0);
    assert!(plan.stderr.contains("a hang of the external service `old`"), "{plan:?}");
}

/// Starts a load on these paths, and waits until control has a baseline from it.
fn known_load(platform: &Platform, paths: &[&str]) -> Load {
    let load = Load::start(paths.iter().flat_map(|path| platform.load_targets("shop", path)).collect(), 10);
    wait_until("control knows of the traffic", SOON, || known_requests(platform) >= 30);
    load
}

fn known_requests(platform: &Platform) -> u64 {
    let history = platform.atoll().run(&["history", "shop", "-o", "json"]).json();
    let series = history["series"].as_array().into_iter().flatten();
    let points = series.filter_map(|one| one["points"].as_array()).flatten();
    points.filter_map(|point| point["requests"].as_u64()).sum()
}

pub(crate) fn module(header: &str) -> Vec<u8> {
    wat::parse_str(PLUGIN.replace("x-did", header)).unwrap()
}

fn shop(platform: &Platform, config: &str, module: &[u8]) -> PathBuf {
    let folder = app(platform, "shop", &SHOP.replace("CONFIG", config));
    fs::write(folder.join("scripted.wasm"), module).unwrap();
    folder
}

fn set_secret(platform: &Platform, name: &str, value: &str) {
    let _set = platform.atoll().run_with(&["secrets", "set", name], value.as_bytes()).expect_code(0);
}

fn ask(platform: &Platform, path: &str, action: &str) -> Curl {
    platform.curl(&platform.edges()[0], "shop", path).header(&format!("x-do: {action}"))
}

fn set(platform: &Platform, path: &str, name: &str, value: &str) -> CurlAnswer {
    ask(platform, path, "set").header(&format!("x-name: {name}")).header(&format!("x-value: {value}")).run()
}

fn headers_and_cache(platform: &Platform) {
    assert_eq!(ask(platform, "/", "trap").run().status, 200);
    for (variant, is_cached) in [("a", false), ("b", false), ("a", true), ("b", true)] {
        let answer = set(platform, "/f/cached", "x-variant", variant);
        assert_eq!(
            (answer.json()["headers"]["x-variant"].as_str(), is_hit(&answer)),
            (Some(variant), is_cached)
        );
    }
    for letter in ["x", "y"] {
        let answer = ask(platform, "/f/cached", letter).run();
        assert!(
            answer.json()["headers"]["x-variant"].is_null() && answer.header("x-did") == Some(letter),
            "{answer:?}"
        );
    }
    assert_eq!(set(platform, "/f/a", ":path", "/b/../c?d").json()["path"], "/c?d");
    assert_reason(&set(platform, "/f/a", ":path", "/admin"), "filter-failed");
    for name in [
        "Atoll-Client-IP",
        "x_forwarded_user",
        "client-cert",
        "authorization",
        "host",
        ":authority",
        "connection",
    ] {
        assert_reason(&set(platform, "/f/a", name, "forged"), "filter-failed");
    }
}

fn bodies(platform: &Platform) {
    let post = |path, body: &str| ask(platform, path, "body").arguments(["--data-binary", body]).run();
    assert_eq!(post("/bodies/a", "own").json()["start"], r#"{"n":[1,true]}own"#);
    assert_reason(&post("/bodies/a", &"x".repeat(1025)), "body-too-large");
    assert_reason(&post("/f/a", "own"), "filter-failed");
    wait_until("a compressed page is changed", SOON, || {
        let page =
            ask(platform, "/bodies/cached.html", "body").arguments(["--compressed", "-r", "5-9"]).run();
        assert!(
            page.text().starts_with(r#"{"n":[1,true]}<html>"#) && page.text().ends_with("</html>"),
            "{page:?}"
        );
        page.header("content-encoding") == Some("gzip")
    });
    assert!(ask(platform, "/bodies/cached.html", "x").run().text().starts_with("<html>"));
}

fn failures(platform: &Platform) {
    let load = Load::start(platform.load_targets("shop", "/f/cached"), 10);
    for action in ["trap", "response", "grow", "unsupported"] {
        load.wait_for_more(2);
        assert_reason(
            &ask(platform, "/f/a", action).run(),
            if action == "grow" { "filter-limit" } else { "filter-failed" },
        );
        let open = ask(platform, "/open", action).run();
        assert_eq!((open.status, open.header("x-did")), (200, None));
    }
    load.stop().expect_no_failure("failures of other requests");
    assert_reason(&ask(platform, "/f/a", "loop").run(), "filter-limit");
    let said = platform.atoll().run(&["protection", "shop"]).expect_code(0).stdout;
    for expected in ["GET /f/a: it has run out of fuel", "`proxy_grpc_cancel`", "requests = ", "info: v1"] {
        assert!(said.contains(expected), "{expected}: {said}");
    }
    let metrics = Curl::new(format!("http://{}/metrics", platform.node("cdg1", "edge").admin)).run().text();
    assert!(metrics.contains(r#"app="shop",filter="scripted",name="requests"}"#), "{metrics}");
    let explained = platform.atoll().run(&["explain", "https://shop.localhost/f/a"]);
    assert!(explained.stdout.contains("filter scripted"), "{explained:?}");
}

fn secrets(platform: &Platform) {
    assert_eq!(ask(platform, "/f/a", "key").run().text(), "first");
    let refused = platform.atoll().run(&["secrets", "remove", "signing"]).expect_code(1);
    assert!(refused.stderr.contains("/host.filter"), "{refused:?}");
    set_secret(platform, "signing", "second");
    wait_until("the filter has the new value", SOON, || {
        ask(platform, "/f/a", "key").run().text() == "second"
    });
    set_secret(platform, "preview.signing", "harmless");
    let folder = shop(platform, "v1", &module("x-did"));
    let _deployed = platform.atoll().run_in(&folder, &["deploy", "--preview", "pr1"]).expect_code(0);
    assert_eq!(
        platform.curl(&platform.edges()[0], "shop-pr1", "/f/a").header("x-do: key").run().text(),
        "harmless"
    );
}

fn bad_modules_are_refused(platform: &Platform) {
    let good = module("x-did");
    for (config, module, expected) in [
        ("no", &good[..], "refuses its configuration"),
        ("v9", &good[..200], "not a valid module"),
        ("v9", &vec![0; 3 << 20], "not a binary WebAssembly module"),
        ("v9", &vec![0; (3 << 20) + 1], "at most 3 MiB"),
    ] {
        let refused = platform.atoll().run_in(&shop(platform, config, module), &["deploy"]).expect_code(2);
        assert!(refused.stderr.contains(expected), "{refused:?}");
    }
}

fn deploys(platform: &Platform) {
    let runs = |config, header| {
        let answer = ask(platform, "/f/a", "x").run();
        answer.header("x-config") == Some(config) && answer.header(header).is_some()
    };
    let load = Load::start(platform.load_targets("shop", "/f/cached"), 10);
    assert!(runs("v1", "x-did"));
    platform.deploy(&shop(platform, "v2", &module("x-new")));
    assert!(runs("v2", "x-new"));
    let _back = platform.atoll().run(&["rollback", "shop"]).expect_code(0);
    assert!(runs("v1", "x-did"));
    load.stop().expect_no_failure("a deploy and a rollback");

    let control = control_pid(platform);
    processes::signal(control, Signal::STOP);
    processes::kill(platform.edges()[0].pid);
    wait_until("the edge runs the filter from its disk", SOON, || {
        ask(platform, "/f/a", "key").run().status == 418
    });
    processes::signal(control, Signal::CONT);
}

fn control_pid(platform: &Platform) -> u32 {
    platform.nodes().into_iter().find(|node| node.roles.iter().any(|role| role == "control")).unwrap().pid
}
