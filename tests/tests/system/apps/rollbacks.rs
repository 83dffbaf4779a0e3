//! Rollbacks and aborted releases as clients see them, through the cache.

use crate::traffic::routes::APP;
use atoll_testkit::{CliOutput, Options, Platform, require, wait_until};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const CANARY: &str =
    "[service.web.release]\nstrategy = \"canary\"\nsteps = [\"30% 1h\"]\npromote = \"manual\"\n";

fn deploy(platform: &Platform, version: &str, more: &str) {
    let manifest = format!(
        "manifest = 1\napp = \"shop\"\n[regions]\ncdg = {{ min = 1 }}\n[service.web]\nrun = [\"python3\", \"app.py\"]\n\
         files = [\"app.py\"]\npublic = true\ndrain = \"1s\"\nmin_healthy_time = \"0s\"\nenv = {{ VERSION = \"{version}\" }}\n{more}"
    );
    let folder = platform.manifest("shop", &manifest);
    std::fs::write(folder.join("app.py"), APP).unwrap();
    platform.deploy(&folder);
}

fn roll_back(platform: &Platform) -> CliOutput {
    platform.atoll().run(&["rollback", "shop"]).expect_code(0)
}

/// The version that has made a response, and whether it came from the cache.
fn ask(platform: &Platform, path: &str) -> (String, bool) {
    let answer = platform.curl(&platform.edges()[0], "shop", path).run();
    let is_hit = answer.header("cache-status").is_some_and(|status| status.contains("; hit"));
    (answer.json()["version"].as_str().unwrap().to_owned(), is_hit)
}

#[test]
fn an_incident_ends_with_the_good_version_also_in_the_cache() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    deploy(&platform, "good", "");
    assert_eq!(ask(&platform, "/cached/early").0, "good");
    deploy(&platform, "bad", "");
    assert_eq!(ask(&platform, "/cached/late").0, "bad");
    let said = roll_back(&platform).stderr;
    assert!(said.contains("replace service web: changed: env VERSION \"bad\" -> \"good\""), "{said}");
    assert_eq!(ask(&platform, "/cached/late").0, "good");
    assert_eq!(ask(&platform, "/cached/early"), ("good".to_owned(), true), "only the bad responses went");

    deploy(&platform, "fix", "");
    deploy(&platform, "fix", "[[host]]\n[[host.route]]\nmatch = { path = \"/cart\" }\nrespond = 503\n");
    let plan = platform.atoll().run(&["rollback", "shop", "--dry-run"]).expect_code(0).stdout;
    assert!(plan.contains("1 route") && !plan.contains("service"), "{plan}");
    assert_eq!(platform.curl(&platform.edges()[0], "shop", "/cart").run().status, 503);
    roll_back(&platform);
    assert_eq!(ask(&platform, "/cart").0, "fix");
    roll_back(&platform);
    assert_eq!(ask(&platform, "/").0, "good");
}

#[test]
fn a_canary_s_cached_responses_reach_its_share_alone() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let of_canary = |version: &str| (0..60).filter(|_| ask(&platform, "/cached/a").0 == version).count();
    let order = |action: &str| platform.atoll().run(&["release", action, "shop/web"]).expect_code(0);
    deploy(&platform, "1", CANARY);
    deploy(&platform, "2", CANARY);
    // Both have stored the URL by then.
    for version in ["1", "2"] {
        wait_until("each revision has a hit", SOON, || {
            ask(&platform, "/cached/a") == (version.to_owned(), true)
        });
    }
    let share = of_canary("2");
    assert!((1..=40).contains(&share), "{share} of 60 requests at a share of 30 %");

    order("abort");
    wait_until("nobody gets the canary's response", SOON, || of_canary("2") == 0);
    assert_eq!(ask(&platform, "/cached/a"), ("1".to_owned(), true), "the stable responses stay");

    deploy(&platform, "3", CANARY);
    order("promote");
    wait_until("the release has taken over", SOON, || {
        platform.api("/v1/status/shop")["deploy"]["state"] == "done"
    });
    assert_eq!(of_canary("3"), 60, "nobody returns to the old response");
}

#[test]
fn the_manifest_of_init_deploys_edits_rolls_back_and_publishes_no_secret() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let folder = platform.scratch("site");
    let write = |name: &str, text: &str| {
        std::fs::create_dir_all(folder.join(name).parent().unwrap()).unwrap();
        std::fs::write(folder.join(name), text).unwrap();
    };
    write(
        "server.py",
        "import http.server as h, os\nh.test(h.SimpleHTTPRequestHandler, port=int(os.environ['PORT']), bind='127.0.0.1')\n",
    );
    for name in ["page", ".env", ".git/config"] {
        write(name, "good");
    }
    let atoll = |arguments: &[&str]| platform.atoll().run_in(&folder, arguments).expect_code(0);
    assert!(atoll(&["init", "site"]).stderr.contains(".env is not uploaded"));
    let get = |path: &str| {
        platform.curl(&platform.edges()[0], "site", path).header("cache-control: no-store").run()
    };
    atoll(&["deploy"]);
    assert_eq!(
        ["/page", "/.env", "/.git/config", "/atoll.toml"].map(|path| get(path).status),
        [200, 404, 404, 404]
    );
    write("page", "edited");
    atoll(&["deploy"]);
    assert_eq!(get("/page").text(), "edited");
    atoll(&["rollback"]);
    assert_eq!(get("/page").text(), "good");
}
