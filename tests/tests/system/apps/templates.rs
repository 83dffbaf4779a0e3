//! Variables that refer to secrets and to other variables.

use atoll_testkit::{Options, Platform, require};
use atoll_tests::program_manifest;
use std::fs;
use std::path::{Path, PathBuf};

const PASSWORD: &str = "correct horse@/:#%";
const URL: &str = "postgres://app:correct%20horse%40%2F%3A%23%25@db:5432/app";
const VARIABLES: &str = r#"[service.web.env]
DATABASE_URL = "postgres://app:${secret:db-password}@db:5432/${var:DATABASE}"
DATABASE = "app"
DSN = "host=db password=${secret:db-password}"
LISTEN = "${var:PORT}"
TEXT = "${HOME} $$ $${secret:db-password}"
"#;

#[test]
fn every_command_of_a_service_gets_the_same_values() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let (atoll, text) = (platform.atoll(), manifest());
    let folder = platform.manifest("vault", &text);
    let refused = atoll.run_in(&folder, &["deploy"]).expect_code(2).stderr;
    let line = text.lines().position(|line| line.starts_with("DATABASE_URL")).unwrap() + 1;
    let place =
        format!("atoll.toml:{line}:1: service.web.env.DATABASE_URL: there is no secret `db-password`");
    assert!(refused.contains(&place), "{refused}");

    let _set = atoll.run_with(&["secrets", "set", "db-password"], PASSWORD.as_bytes()).expect_code(0);
    platform.deploy(&folder);
    assert_eq!(served(&platform, "DATABASE_URL"), URL);
    assert_eq!(served(&platform, "DSN"), format!("host=db password={PASSWORD}"));
    assert_eq!(served(&platform, "TEXT"), "${HOME} $$ ${secret:db-password}");
    for command in ["run", "exec"] {
        let hash = atoll.run(&[command, "vault/web", "--", "/bin/sh", "-c", "printenv DATABASE_URL | cksum"]);
        assert_eq!(hash.expect_code(0).stdout.trim(), checksum(), "{command}");
    }
    the_value_is_only_in_the_instance_s_folder(&platform, &text);
    a_preview_gets_its_own_secret(&platform, &folder);

    let refused = atoll.run(&["secrets", "remove", "db-password"]);
    assert!(refused.code != 0 && refused.stderr.contains("used by vault/web"), "{refused:?}");
    let _set = atoll.run_with(&["secrets", "set", "db-password"], b"new?").expect_code(0);
    assert_eq!(served(&platform, "DATABASE_URL"), "postgres://app:new%3F@db:5432/app");
}

/// Serves its variables as files. Its release command fails unless it gets the same URL.
fn manifest() -> String {
    let script = "d=$$(mktemp -d -p .); for v in DATABASE_URL DSN TEXT; do printenv $$v > $$d/$$v; done; \
                  exec python3 -m http.server --bind 127.0.0.1 -d $$d $LISTEN";
    let release =
        format!("[ $ATOLL_APP != vault ] || [ \"$$(printenv DATABASE_URL | cksum)\" = '{}' ]", checksum());
    let program = program_manifest("vault", "cdg", &["/bin/sh", "-c", script]);
    format!("{program}release_command = [\"/bin/sh\", \"-c\", {release:?}]\n{VARIABLES}")
}

/// Stands for the URL in manifests and in the output of jobs, which the platform stores.
fn checksum() -> String {
    let output = std::process::Command::new("sh").args(["-c", "echo \"$0\" | cksum", URL]).output().unwrap();
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

fn served(platform: &Platform, variable: &str) -> String {
    let answer = platform.curl(&platform.edges()[0], "vault", &format!("/{variable}")).run();
    assert_eq!(answer.status, 200, "{answer:?}");
    String::from_utf8(answer.body).unwrap().trim_end().to_owned()
}

fn the_value_is_only_in_the_instance_s_folder(platform: &Platform, text: &str) {
    let changed = platform.manifest("changed", &text.replace("5432", "6432"));
    let plan = platform.atoll().run_in(&changed, &["plan"]).expect_code(0).stdout;
    assert!(plan.contains("DATABASE_URL with secret db-password") && !plan.contains("horse"), "{plan}");
    assert!(!platform.api("/v1/apps/vault").to_string().contains("horse"));
    assert!(!platform.logs().contains("horse"));
    let has_it =
        |path: &PathBuf| String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).contains("horse");
    let found: Vec<PathBuf> = files(&platform.data()).into_iter().filter(has_it).collect();
    assert!(!found.is_empty(), "the host keeps it for the instance");
    assert!(found.iter().all(|path| path.ends_with("template-secrets/db-password")), "{found:?}");
}

fn files(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().flat_map(|entry| files(&entry.path())).collect(),
        Err(_) => path.is_file().then(|| path.to_owned()).into_iter().collect(),
    }
}

fn a_preview_gets_its_own_secret(platform: &Platform, folder: &Path) {
    let refused = platform.atoll().run_in(folder, &["deploy", "--preview", "pr-1"]).expect_code(2);
    assert!(refused.stderr.contains("atoll secrets set preview.db-password"), "{refused:?}");
}
