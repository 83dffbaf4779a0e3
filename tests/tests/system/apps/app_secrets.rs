//! Secrets that belong to an app, that are imported from a file, and that are generated.

use crate::interfaces::terminal::on_terminal;
use atoll_testkit::{Options, Platform, require};
use atoll_tests::program_manifest;
use serde_json::Value;
use std::fs;

/// Serves the variables `A` and `B` as files. It refuses to start with `FAILS`.
fn manifest(app: &str, rest: &str) -> String {
    let script = "[ -z \"$$FAILS\" ] || exit 3; d=$$(mktemp -d -p .); printf %s \"$$A\" > $$d/A; printf %s \"$$B\" > $$d/B; \
                  exec python3 -m http.server --bind 127.0.0.1 -d $$d $PORT";
    program_manifest(app, "cdg", &["/bin/sh", "-c", script]) + rest
}

fn served(platform: &Platform, app: &str, variable: &str) -> String {
    let answer = platform.curl(&platform.edges()[0], app, &format!("/{variable}")).run();
    assert_eq!(answer.status, 200, "{answer:?}");
    String::from_utf8(answer.body).unwrap()
}

fn set(platform: &Platform, arguments: &[&str], value: &str) -> String {
    let arguments = [&["secrets", "set"], arguments].concat();
    platform.atoll().run_with(&arguments, value.as_bytes()).expect_code(0).stderr
}

/// The names of an app's own secrets.
fn own(platform: &Platform, app: &str) -> Vec<Value> {
    let listed = platform.atoll().run(&["secrets", "list", "--app", app, "-o", "json"]).expect_code(0).json();
    listed.as_array().unwrap().iter().map(|secret| secret["name"].clone()).collect()
}

#[test]
fn an_app_s_secret_overrides_the_organization_s() {
    require!("basics", "script");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let env = "env = { A = { secret = \"A\" }, B = \"${secret:B}\" }\n";
    set(&platform, &["A"], "shared");
    set(&platform, &["B"], "shared");
    set(&platform, &["A", "--app", "staging"], "own");
    for app in ["live", "staging"] {
        platform.deploy(&platform.manifest(app, &manifest(app, env)));
    }
    let values = || [served(&platform, "live", "A"), served(&platform, "staging", "A")];
    assert_eq!(values(), ["shared", "own"]);

    let said = set(&platform, &["A"], "changed");
    assert!(said.contains("restarts live;") && !said.contains("staging"), "{said}");
    assert_eq!(values(), ["changed", "own"]);
    let all = platform.atoll().run(&["secrets", "list", "--all"]).expect_code(0).stdout;
    assert!(all.lines().any(|line| line.starts_with("staging") && line.contains("staging/web")), "{all}");

    a_terminal_is_asked(&platform);
    a_script_in_another_app_s_folder_is_refused(&platform, env);
    a_file_is_imported_with_one_restart(&platform);
    a_token_of_one_app_sets_only_its_secrets(&platform);

    let _removed = platform.atoll().run(&["secrets", "remove", "A", "--app", "staging"]).expect_code(0);
    assert_eq!(values(), ["changed", "changed"]);
    let generating = manifest("live", &format!("{env}[secrets]\nA = {{ generate = true }}\n"));
    let refused = platform.atoll().run_in(&platform.manifest("live", &generating), &["deploy"]);
    assert!(
        refused.code != 0 && refused.stderr.contains("a generated value would replace it"),
        "{refused:?}"
    );
    let _deleted = platform.atoll().run(&["delete", "staging"]).expect_code(0);
    assert!(own(&platform, "staging").is_empty());
}

fn a_script_in_another_app_s_folder_is_refused(platform: &Platform, env: &str) {
    let import_in = |app: &str, more: &[&str]| {
        let folder = platform.manifest(app, &manifest(app, env));
        fs::write(folder.join(".env"), format!("A={}", served(platform, "live", "A"))).unwrap();
        platform.atoll().run_in(&folder, &[&["secrets", "import", ".env"], more].concat())
    };
    for more in [&[][..], &["--no-restart"]] {
        let refused = import_in("staging", more).expect_code(2).stderr;
        assert!(
            ["used by live", "--app staging", "--yes"].iter().all(|part| refused.contains(part)),
            "{refused}"
        );
    }
    let _confirmed = import_in("staging", &["--yes"]).expect_code(0);
    let _of_its_user = import_in("live", &[]).expect_code(0);
}

fn a_terminal_is_asked(platform: &Platform) {
    let (atoll, folder) = (platform.atoll(), platform.scratch("asked"));
    fs::write(folder.join(".env"), "B=agreed\n").unwrap();
    for command in ["secrets set B", "secrets import .env"] {
        let declined = on_terminal(&atoll, &folder, command, "n\n");
        assert!(declined.code == 1 && declined.stdout.contains("restarts live, staging"), "{declined:?}");
    }
    assert_eq!(served(platform, "live", "B"), "shared");
    let _agreed = on_terminal(&atoll, &folder, "secrets import .env --no-wait", "y\n").expect_code(0);
    atoll_testkit::wait_until("both apps have restarted", std::time::Duration::from_secs(60), || {
        ["live", "staging"]
            .iter()
            .all(|app| platform.api(&format!("/v1/status/{app}"))["deploy"]["state"] == "done")
    });
    assert_eq!(served(platform, "live", "B"), "agreed");
}

fn a_file_is_imported_with_one_restart(platform: &Platform) {
    let (atoll, folder) = (platform.atoll(), platform.scratch("imported"));
    let import = ["secrets", "import", ".env", "--app", "staging", "-o", "json"];
    fs::write(folder.join(".env"), "B=fine\nA=\"hunter2\n").unwrap();
    let refused = atoll.run_in(&folder, &import).expect_code(2);
    let said = refused.stdout + &refused.stderr;
    assert!(said.contains(".env:2") && !said.contains("hunter2"), "{said}");
    assert_eq!(own(platform, "staging"), ["A"]);

    fs::write(folder.join(".env"), "\u{feff}export A=\"one\r\ntwo\"\r\n# comment\r\nB=$PATH\r\nC=\r\n")
        .unwrap();
    let imported = atoll.run_in(&folder, &import).expect_code(0);
    assert!(imported.stderr.contains(".env:4: B has a `$`"), "{imported:?}");
    let deploy = &platform.api("/v1/status/staging")["deploy"]["id"];
    assert_eq!(imported.json()["restarts"], serde_json::json!({ "staging": deploy }));
    assert_eq!([served(platform, "staging", "A"), served(platform, "staging", "B")], ["one\ntwo", "$PATH"]);
    assert_eq!(atoll.run_in(&folder, &import).expect_code(0).json()["restarts"], serde_json::json!({}));
}

fn a_token_of_one_app_sets_only_its_secrets(platform: &Platform) {
    let create = ["tokens", "api", "create", "ci", "--role", "deploy", "--app", "staging", "-o", "json"];
    let token = platform.admin().run(&create).expect_code(0).json();
    let dev = platform.dev_json();
    let limited =
        platform.anonymous().with_api(dev["api"].as_str().unwrap(), token["token"].as_str().unwrap());
    let sets = |scope: &[&str]| limited.run_with(&[&["secrets", "set", "C"], scope].concat(), b"x").code == 0;
    assert_eq!([sets(&["--app", "staging"]), sets(&["--app", "live"]), sets(&[])], [true, false, false]);
}

#[test]
fn a_secret_is_generated_once() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let atoll = platform.atoll();
    let version = |variable: &str| {
        let rest = format!(
            "env = {{ A = \"${{secret:key}}\", {variable} }}\n[[service.web.volume]]\nname = \"data\"\n\
             [secrets]\nkey = {{ generate = true, length = 40 }}\n"
        );
        platform.manifest("shop", &manifest("shop", &rest))
    };
    set(&platform, &["key"], "of the organization");
    let plan = atoll.run_in(&version("B = \"1\""), &["plan"]).expect_code(0).stdout;
    assert!(plan.contains("a random value") && own(&platform, "shop").is_empty(), "{plan}");

    set(&platform, &["other", "--app", "shop"], "set before");
    let _failed = atoll.run_in(&version("FAILS = \"yes\""), &["deploy"]).expect_code(3);
    assert_eq!(own(&platform, "shop"), ["key", "other"], "a failed first deploy keeps them");
    platform.deploy(&version("B = \"1\""));
    let key = served(&platform, "shop", "A");
    assert!(key.len() == 40 && key.bytes().all(|byte| byte.is_ascii_alphanumeric()), "{key}");

    let folder = version("B = { secret = \"other\" }");
    platform.deploy(&folder);
    assert_eq!(served(&platform, "shop", "A"), key);
    let preview = ["deploy", "--preview", "pr-1"];
    let refused = atoll.run_in(&folder, &preview).expect_code(2);
    assert!(refused.stderr.contains("no secret `preview.other`"), "{refused:?}");
    set(&platform, &["other", "--app", "shop-pr-1"], "of the preview");
    let _deployed = atoll.run_in(&folder, &preview).expect_code(0);
    let of_preview = served(&platform, "shop-pr-1", "A");
    assert!(of_preview.len() == 40 && of_preview != key);
    assert_eq!(served(&platform, "shop-pr-1", "B"), "of the preview");
    let refused = atoll.run(&["secrets", "remove", "key", "--app", "shop-pr-1"]);
    assert!(refused.code != 0 && refused.stderr.contains("is a preview"), "{refused:?}");
    let _deleted = atoll.run(&["delete", "shop-pr-1"]).expect_code(0);
    assert!(own(&platform, "shop-pr-1").is_empty());

    let _rolled_back = atoll.run(&["rollback", "shop"]).expect_code(0);
    assert_eq!([served(&platform, "shop", "A"), served(&platform, "shop", "B")], [key.as_str(), "1"]);
    // Its volume outlives the app, and so does the key to the data.
    let _deleted = atoll.run(&["delete", "shop"]).expect_code(0);
    platform.deploy(&folder);
    assert_eq!(served(&platform, "shop", "A"), key);
}
