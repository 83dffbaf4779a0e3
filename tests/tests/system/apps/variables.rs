//! The variables of an app outlast its deploys.

use atoll_testkit::{Options, Platform, require};
use std::fs;

const MANIFEST: &str = r#"manifest = 1
app = "tuned"
regions.cdg.min = 1
secrets.KEY.generate = true

[service.web]
run = ["sh", "-c", "test -z \"$$BROKEN\" && env > $$ATOLL_INSTANCE && exec python3 -m http.server --bind 127.0.0.1 $$PORT", "$MODE"]
public = true
env = { KEY = { secret = "KEY" }, LEVEL = "info", MODE = "plain", LINK = "${var:ATOLL_URL}/link" }

[service.db]
run = ["python3", "-m", "http.server", "--bind", "127.0.0.1", "$PORT"]
protocol = "tcp"
labels.database = "files"
volume = [{ name = "data" }]

[service.fpm]
run = ["python3", "-m", "http.server", "--bind", "127.0.0.1", "$PORT"]
protocol = "tcp"
volume = [{ name = "uploads" }]
"#;

#[test]
fn variables_outlast_deploys() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let folder = platform.manifest("tuned", MANIFEST);
    let run = |line: &str, code: i32| {
        let output = platform.atoll().run_in(&folder, &Vec::from_iter(line.split(' '))).expect_code(code);
        output.stdout + &output.stderr
    };
    let value = |service: &str, name: &str| {
        let job = platform.atoll().run(&["run", &format!("tuned/{service}"), "--", "printenv", name]);
        (job.code == 0).then(|| job.stdout.trim().to_owned())
    };
    // The newest instance has written the environment with which it started.
    let started_with = |line: &str| {
        let newest = platform.instance_ids("tuned").into_iter().filter(|id| folder.join(id).exists()).max();
        fs::read_to_string(folder.join(newest.unwrap())).unwrap().lines().any(|own| own == line)
    };
    let database =
        || platform.instances("tuned").into_iter().find(|one| one["service"] == "db").unwrap()["id"].clone();

    fs::write(folder.join(".env"), "\u{feff}TOKEN='first value'\r\nPORT=3000\r\n").unwrap();
    let said = run("env import .env", 0);
    assert!(said.contains("PORT is skipped") && said.contains("first deploy"), "{said}");
    let url = platform.deploy(&folder).stdout.trim().trim_end_matches('/').to_owned();
    assert!(started_with("TOKEN=first value") && started_with(&format!("LINK={url}/link")), "{url}");
    assert_eq!((value("db", "TOKEN"), value("fpm", "TOKEN").as_deref()), (None, Some("first value")));
    let first_database = database();

    let generated = value("web", "KEY").unwrap();
    assert!(
        run("env set LEVEL=debug KEY=own TOKEN=a=b", 0).contains("in place of its manifest's LEVEL, KEY")
    );
    assert!(started_with("LEVEL=debug") && started_with("KEY=own") && started_with("TOKEN=a=b"));
    run("env set TOKEN=third", 0);
    assert!(started_with("TOKEN=third"));
    assert!(run("deploy", 0).contains("tuned/web  unchanged"));
    assert_eq!(database(), first_database);

    assert!(run("env set BROKEN=1", 3).contains("atoll env unset"));
    assert_eq!(value("web", "BROKEN"), None);
    run("env unset BROKEN LEVEL KEY", 0);
    assert!(started_with("LEVEL=info") && started_with(&format!("KEY={generated}")));
    assert!(run("rollback --dry-run", 0).contains("LEVEL"));

    // A refusal stores nothing.
    for (line, code, cause) in [
        ("env set MODE=other", 2, "command"),
        ("env set A=1 --service absent", 1, "absent"),
        ("env set PORT=1", 2, "Atoll sets"),
        ("env unset ABSENT", 1, "no variable"),
    ] {
        assert!(run(line, code).contains(cause), "{line}");
    }
    run("env set TUNING=on --service db", 0);
    assert_eq!((value("db", "TUNING").as_deref(), value("web", "TUNING")), (Some("on"), None));
    let listed = platform.atoll().run_in(&folder, &["env", "-o", "json"]).expect_code(0).json();
    assert_eq!(
        Vec::from_iter(listed.as_array().unwrap().iter().map(|row| &row["variable"])),
        ["TOKEN", "TUNING"]
    );
    let audit = platform.admin().run(&["audit"]).expect_code(0).stdout;
    assert!(!format!("{listed}{audit}{}", platform.api("/v1/apps/tuned")).contains("third"));
    run("delete tuned", 0);
}

#[test]
fn a_launch_does_not_publish_its_env_file() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let folder = platform.scratch("page");
    fs::create_dir(folder.join("my conf")).unwrap();
    for (name, text) in
        [("index.html", "page"), (".atollignore", "draft"), ("draft", ""), ("my conf/prod", "KEY=marker")]
    {
        fs::write(folder.join(name), text).unwrap();
    }
    let _launched =
        platform.atoll().run_in(&folder, &["launch", "-y", "--env-file", "my conf/prod"]).expect_code(0);
    let status = |path: &str| platform.curl(&platform.edges()[0], "page", path).run().status;
    assert_eq!(["/", "/my%20conf/prod", "/draft"].map(status), [200, 404, 404]);
}
