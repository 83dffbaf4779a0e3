//! Copies of an app that are deployed beside it, and that go by themselves.

use atoll_testkit::{CurlAnswer, Options, Platform, require, wait_until};
use atoll_tests::program_manifest;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(30);

#[test]
fn a_preview_runs_beside_the_app_and_goes_by_itself() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let atoll = platform.atoll();
    let script = "d=$$(mktemp -d -p .); echo \"$$DB\" > $$d/index.html; cp $$d/index.html $$d/old; \
                  exec python3 -m http.server --bind 127.0.0.1 -d $$d $$PORT";
    let rest = "env = { DB = { secret = \"db\" } }\n\
                [service.tick]\nrun = [\"true\"]\nschedule = \"* * * * *\"\n\
                [[host]]\ndomains = [\"site.localhost\"]\n\
                [[host.route]]\nmatch = { path = \"/moved\" }\nredirect = { to = \"/old\" }\n";
    let _taken = platform.deploy(&platform.manifest(
        "other",
        &program_manifest("site-admin", "cdg", &["sleep", "1000"]).replace("public = true", "port = false"),
    ));
    let folder = platform.manifest("site", &(program_manifest("site", "cdg", &["sh", "-c", script]) + rest));
    let _set = atoll.run_with(&["secrets", "set", "db"], b"real data").expect_code(0);
    let _deployed = platform.deploy(&folder);

    let preview = ["deploy", "--preview", "pr-1", "--ttl", "1h"];
    let refused = atoll.run_in(&folder, &preview);
    assert_eq!(refused.code, 2, "{refused:?}");
    assert!(refused.stderr.contains("atoll secrets set preview.db"), "{refused:?}");
    let _set = atoll.run_with(&["secrets", "set", "preview.db"], b"test data").expect_code(0);
    let taken = atoll.run_in(&folder, &["deploy", "--preview", "admin"]);
    assert!(taken.code == 1 && taken.stderr.contains("`site-admin` is an app of its own"), "{taken:?}");
    let deployed = atoll.run_in(&folder, &preview).expect_code(0);
    assert!(deployed.stdout.contains("https://site-pr-1.localhost"), "{deployed:?}");
    let plain = program_manifest("site-pr-1", "cdg", &["sh", "-c", script]) + "env.DB.secret = \"db\"\n";
    for words in [&["deploy"][..], &["deploy", "--service", "web"]] {
        let refusal = atoll.run_in(&platform.manifest("plain", &plain), words).expect_code(1);
        assert!(refusal.stderr.contains("is a preview"), "{refusal:?}");
    }

    let get = |label: &str, path: &str| platform.curl(&platform.edges()[0], label, path).run();
    let is_hidden = |answer: &CurlAnswer| {
        answer.headers.iter().any(|(name, value)| name == "x-robots-tag" && value == "noindex")
    };
    let (real, copy) = (get("site", "/"), get("site-pr-1", "/"));
    assert_eq!((real.text().as_str(), copy.text().as_str()), ("real data\n", "test data\n"));
    assert!(is_hidden(&copy) && !is_hidden(&real), "{copy:?}");
    // What the manifest says of the real domain holds here too.
    let moved = get("site-pr-1", "/moved");
    assert!((300..400).contains(&moved.status) && is_hidden(&moved), "{moved:?}");
    let services = platform.api("/v1/services?app=site-pr-1").to_string();
    assert!(services.contains("web") && !services.contains("tick"), "{services}");

    let _again = atoll.run_in(&folder, &["deploy", "--preview", "pr-1", "--ttl", "2s"]).expect_code(0);
    wait_until("the preview is gone", SOON, || !platform.api("/v1/apps").to_string().contains("site-pr-1"));
    assert_eq!(get("site", "/").status, 200);
}

#[test]
fn a_preview_takes_over_nothing_of_a_deleted_app() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let folder = |app| {
        let worker =
            program_manifest(app, "cdg", &["sleep", "1000"]).replace("public = true", "port = false");
        platform.manifest(app, &(worker + "volume = [{ name = \"data\" }]\n"))
    };
    let run = |words: &[&str], code| platform.atoll().run_in(&folder("shop"), words).expect_code(code);
    platform.deploy(&folder("shop-eu"));
    let _output =
        platform.atoll().run_with(&["secrets", "set", "db", "--app", "shop-eu"], b"real").expect_code(0);
    run(&["delete", "shop-eu", "--yes"], 0);
    assert!(run(&["deploy", "--preview", "eu"], 1).stderr.contains("has left volumes"));
    run(&["volumes", "remove", platform.api("/v1/volumes")[0]["id"].as_str().unwrap()], 0);
    assert!(run(&["deploy", "--preview", "eu"], 1).stderr.contains("has left secrets"));
    run(&["secrets", "remove", "db", "--app", "shop-eu"], 0);
    run(&["deploy", "--preview", "eu"], 0);
}

const BUILT_SITE: &str = r#"manifest = 1
app = "docs"
[service.web]
static = "dist"
public = true
build.command = "mkdir dist && echo $DB > dist/index.html"
build.secrets.DB = "db"
"#;

#[test]
fn the_build_of_a_preview_gets_only_a_secret_for_previews() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let (atoll, folder) = (platform.atoll(), platform.manifest("docs", BUILT_SITE));
    let _set = atoll.run_with(&["secrets", "set", "db"], b"real").expect_code(0);
    let refused = atoll.run_in(&folder, &["deploy", "--preview", "pr"]).expect_code(2);
    assert!(refused.stderr.contains("atoll secrets set preview.db"), "{refused:?}");
    let _set = atoll.run_with(&["secrets", "set", "preview.db"], b"test").expect_code(0);
    let _deployed = atoll.run_in(&folder, &["deploy", "--preview", "pr"]).expect_code(0);
    let page = platform.curl(&platform.edges()[0], "docs-pr", "/").run();
    assert_eq!(page.text().trim(), "test", "{page:?}");
}
