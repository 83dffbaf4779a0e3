//! Filters and replays together with sleep, canaries, static sites, the tiered cache and another organization.

use super::filters::module;
use crate::support::scripted::{app, assert_reason, is_hit};
use atoll_testkit::{Curl, Options, Platform, require, wait_until};
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(90);
const SHOP: &str = r#"regions.cdg.min = 1
[service.web]
SERVER
public = true
env = { VERSION = "1" }
release = { strategy = "canary", steps = ["50% 1h"], promote = "manual" }
[service.lazy]
SERVER
public = true
regions = { cdg = { min = 0, max = 1 } }
sleep = { after = "2s" }
[service.site]
static = "site"
[[host]]
route = [
    { match = { path = "/site.html" }, to = "site" },
    { match = { path = "/lazy" }, to = "lazy", region = "cdg" },
]
filter = [{ wasm = "scripted.wasm", config = "ours", response_body = "64KiB", response_types = ["text/html"] }]
"#;
const RIVAL: &str = r#"regions.cdg.min = 1
[service.web]
SERVER
public = true
[[host]]
filter = [{ wasm = "scripted.wasm", config = "theirs" }]
"#;

#[test]
fn filters_and_replays_work_with_other_features() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]).arguments(&["--edges", "2"]));
    platform.deploy(&folder(&platform, "shop", SHOP));
    a_static_page_is_rewritten(&platform);
    a_purge_reaches_the_variants_of_a_filter(&platform);
    no_tier_stores_a_replay(&platform);
    a_sleeping_target_wakes(&platform);
    organizations_stay_apart(&platform);
    a_replay_reaches_any_instance_during_a_canary(&platform);
}

fn folder(platform: &Platform, name: &str, manifest: &str) -> PathBuf {
    let folder = app(platform, name, manifest);
    fs::write(folder.join("scripted.wasm"), module("x-did")).unwrap();
    fs::create_dir_all(folder.join("site")).unwrap();
    for page in ["site/index.html", "site/site.html"] {
        fs::write(folder.join(page), "<p>text</p>".repeat(500)).unwrap();
    }
    folder
}

fn get(platform: &Platform, path: &str) -> Curl {
    platform.curl(&platform.edges()[0], "shop", path)
}

fn replayed(request: Curl, directive: &str) -> Curl {
    request.header(&format!("x-reply: atoll-replay: {directive}"))
}

fn instance_ids(platform: &Platform, service: &str, is_asleep: bool) -> Vec<String> {
    let instances = platform.instances("shop");
    let wanted = instances.iter().filter(|one| {
        one["service"] == service && one["state"] == "healthy" && (one["asleep"] == true) == is_asleep
    });
    wanted.map(|one| one["id"].as_str().unwrap().to_owned()).collect()
}

fn a_static_page_is_rewritten(platform: &Platform) {
    for option in ["--compressed", "--http1.1", "-r5-9"] {
        let page = get(platform, "/site.html").header("x-do: body").arguments([option]).run();
        assert_eq!(page.text(), format!("ours{}", "<p>text</p>".repeat(500)), "{:?}", page.headers);
    }
}

fn a_purge_reaches_the_variants_of_a_filter(platform: &Platform) {
    let variant =
        || get(platform, "/cached/a").header("x-do: set").header("x-name: x-group").header("x-value: b");
    for scope in [["--url", "https://shop.localhost/cached/a"], ["--prefix", "/cached/"]] {
        wait_until("the variant is cached", SOON, || is_hit(&variant().run()));
        let _purged =
            platform.atoll().run(&["cache", "purge", "--app", "shop", scope[0], scope[1]]).expect_code(0);
        assert!(!is_hit(&variant().run()), "{scope:?}");
    }
    wait_until("the variant is cached", SOON, || is_hit(&variant().run()));
    assert_eq!(variant().method("POST").run().status, 200);
    assert!(!is_hit(&variant().run()), "a write invalidates what its client reads");
}

/// One of the two edges fetches the page through the other.
fn no_tier_stores_a_replay(platform: &Platform) {
    let at_each = || platform.edges().into_iter().map(|edge| platform.curl(&edge, "shop", "/cached/b"));
    at_each()
        .for_each(|request| assert_eq!(replayed(request, "service=lazy").run().json()["service"], "lazy"));
    at_each().for_each(|request| assert_eq!(request.run().json()["service"], "web"));
}

fn a_sleeping_target_wakes(platform: &Platform) {
    let asleep = || instance_ids(platform, "lazy", true);
    wait_until("it sleeps", SOON, || !asleep().is_empty());
    let by_id = format!("service=lazy;instance={}", asleep()[0]);
    let [to_instance, to_region] =
        [&by_id, "service=lazy;region=cdg"].map(|to| replayed(get(platform, "/"), to));
    for request in [to_instance, to_region, get(platform, "/lazy")] {
        wait_until("it sleeps", SOON, || !asleep().is_empty());
        let answer = request.run();
        assert!(answer.status == 200 && answer.json()["service"] == "lazy", "{answer:?}");
        assert_eq!(answer.header("x-config"), Some("ours"));
    }
}

fn organizations_stay_apart(platform: &Platform) {
    let operator = platform.operator();
    let _created = operator.run(&["orgs", "create", "acme"]).expect_code(0);
    let token = operator.run(&["tokens", "api", "create", "ci", "--role", "deploy", "--org", "acme"]).stdout;
    let tenant = operator.with_api(platform.dev_json()["api"].as_str().unwrap(), token.trim());
    let _deployed = tenant.run_in(&folder(platform, "rival", RIVAL), &["deploy"]).expect_code(0);
    let theirs = || platform.curl(&platform.edges()[0], "rival", "/");
    // Both run the same module.
    assert_eq!(theirs().run().header("x-config"), Some("theirs"));
    assert_reason(&theirs().header("x-do: trap").run(), "filter-failed");
    assert_eq!(get(platform, "/").run().header("x-config"), Some("ours"));
    let said = tenant.run(&["protection", "rival"]).expect_code(0).stdout;
    assert!(said.contains("info: theirs") && !said.contains("info: ours"), "{said}");
    for directive in ["app=shop", &format!("instance={}", instance_ids(platform, "web", false)[0])] {
        assert_reason(&replayed(theirs(), directive).run(), "replay-unknown-target");
    }
}

fn a_replay_reaches_any_instance_during_a_canary(platform: &Platform) {
    let stable = instance_ids(platform, "web", false).remove(0);
    platform.deploy(&folder(platform, "shop", &SHOP.replace("\"1\"", "\"2\"")));
    let served_by = |directive: &str| {
        let answer = replayed(get(platform, "/"), directive).run();
        assert_eq!(answer.status, 200, "{directive}: {answer:?}");
        answer.json()["instance"].as_str().unwrap().to_owned()
    };
    wait_until("the canary gets replays", SOON, || served_by("region=cdg") != stable);
    let both = instance_ids(platform, "web", false);
    assert_eq!(both.len(), 2);
    for id in both.iter().cycle().take(20) {
        assert_eq!(&served_by(&format!("instance={id}")), id);
    }
}
