//! Secrets reach the services that use them, and nobody else.

use atoll_testkit::{CliOutput, Options, Platform, require, wait_until};
use atoll_tests::program_manifest;
use std::fs;
use std::path::Path;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(30);
const FIRST: &str = "postgres://shop:correct-horse@db/shop";
const SECOND: &str = "postgres://shop:battery-staple@db/shop";
/// A key file that is no text.
const KEY: &[u8] = b"\x00\xffbinary-tls-key\n\n";

#[test]
fn secrets_reach_who_uses_them_and_nobody_else() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let folder = platform.manifest("vault", &manifest());
    a_missing_secret_fails_the_deploy_at_once(&platform, &folder);
    keep(&platform, &["DB_URL"], format!("{FIRST}\n").as_bytes());
    keep(&platform, &["tls.key"], KEY);
    platform.deploy(&folder);
    assert_eq!(served(&platform, "url"), FIRST.as_bytes());
    assert_eq!(served(&platform, "key"), KEY);
    a_new_value_gives_new_instances(&platform);
    a_value_that_does_not_work_is_undone(&platform);
    one_in_use_stays(&platform);
    values_are_nowhere_else(&platform);
}

#[test]
fn a_service_that_stops_first_returns_to_the_previous_value() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    keep(&platform, &["DB_URL"], FIRST.as_bytes());
    keep(&platform, &["tls.key"], KEY);
    let manifest = manifest()
        + "[service.web.release]\nstrategy = \"immediate\"\n\
           [service.report]\nrun = [\"true\"]\nschedule = \"0 3 * * *\"\nenv.DB_URL.secret = \"DB_URL\"\n";
    platform.deploy(&platform.manifest("vault", &manifest));
    let is_warned =
        || platform.atoll().run(&["status", "vault"]).stderr.contains("previous value of the secret");
    keep(&platform, &["DB_URL", "--no-restart"], b"wrong");
    assert!(is_warned());
    // A staged or failed value is tried again, and the app's own replaces one that has never worked.
    for arguments in [&["DB_URL"][..], &["DB_URL"], &["DB_URL", "--app", "vault"]] {
        let _failed = set(&platform, arguments, b"wrong").expect_code(3);
        assert!(is_warned());
    }
    assert!(manifest.contains("min = 1"));
    platform.deploy(&platform.manifest("vault", &manifest.replace("min = 1", "min = 2")));
    for service in ["vault/web", "vault/report"] {
        let job = platform.atoll().run(&["run", service, "--", "printenv", "DB_URL"]).expect_code(0);
        assert_eq!(job.stdout.trim(), FIRST, "{service}");
    }
    keep(&platform, &["DB_URL", "--app", "vault"], SECOND.as_bytes());
    assert_eq!(served(&platform, "url"), SECOND.as_bytes());
    assert!(!is_warned());
}

#[test]
fn an_undone_rotation_ends_when_no_instance_serves_with_the_failed_value() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    keep(&platform, &["DB_URL"], FIRST.as_bytes());
    keep(&platform, &["tls.key"], KEY);
    // `web` takes the value, and has replaced its instance when `worker` fails with it.
    let marker = platform.scratch("markers").join("replaced");
    let script = format!(
        "[ $$DB_URL = late ] || exec sleep 999; until [ -e {} ]; do sleep 0.1; done; exit 3",
        marker.display()
    );
    let worker = format!(
        "[service.worker]\nrun = ['sh', '-c', '{script}']\nport = false\nenv.DB_URL.secret = 'DB_URL'\n\
         check = [{{ kind = 'exec', run = ['sh', '-c', 'test $$DB_URL != late'], every = '200ms' }}]\n"
    );
    platform.deploy(&platform.manifest("vault", &(manifest() + &worker)));
    let serving = || {
        let all = platform.instances("vault").into_iter();
        Vec::from_iter(
            all.filter(|one| one["service"] == "web" && one["draining"] == false)
                .map(|one| one["id"].clone()),
        )
    };
    let original = serving().remove(0);
    let replacement = std::thread::scope(|scope| {
        scope.spawn(|| drop(set(&platform, &["DB_URL"], b"late").expect_code(3)));
        wait_until("the old instance drains", Duration::from_secs(50), || !serving().contains(&original));
        let replacement = serving().remove(0);
        fs::write(&marker, "").unwrap();
        replacement
    });
    assert!(!serving().contains(&replacement));
    assert!(platform.atoll().run(&["status", "vault"]).stderr.contains("set the previous value again"));
}

/// Serves what it was given. It refuses to start with the value `wrong`.
fn manifest() -> String {
    let script = "[ \"$$DB_URL\" != wrong ] || exit 3; d=$$(mktemp -d -p .); printf %s \"$$DB_URL\" > $$d/url; \
                  cat \"$$TLS_KEY\" > $$d/key; exec python3 -m http.server --bind 127.0.0.1 -d $$d $$PORT";
    program_manifest("vault", "cdg", &["/bin/sh", "-c", script])
        + "\n[service.web.env]\nDB_URL = { secret = \"DB_URL\" }\nTLS_KEY = { secret = \"tls.key\", as = \"file\" }\n"
}

fn set(platform: &Platform, arguments: &[&str], value: &[u8]) -> CliOutput {
    platform.atoll().run_with(&[&["secrets", "set"], arguments].concat(), value)
}

fn keep(platform: &Platform, arguments: &[&str], value: &[u8]) -> String {
    set(platform, arguments, value).expect_code(0).stderr
}

fn served(platform: &Platform, path: &str) -> Vec<u8> {
    let answer = platform.curl(&platform.edges()[0], "vault", &format!("/{path}")).run();
    assert_eq!(answer.status, 200, "{answer:?}");
    answer.body
}

fn a_missing_secret_fails_the_deploy_at_once(platform: &Platform, folder: &Path) {
    let refused = platform.atoll().run_in(folder, &["deploy"]);
    assert_eq!(refused.code, 2, "{refused:?}");
    assert!(refused.stderr.contains("there is no secret `DB_URL`"), "{refused:?}");
    assert!(refused.stderr.contains("atoll secrets set DB_URL"), "{refused:?}");
}

fn a_new_value_gives_new_instances(platform: &Platform) {
    let ids = || platform.instance_ids("vault");
    let before = ids();
    let done = keep(platform, &["DB_URL"], SECOND.as_bytes());
    assert!(done.contains("vault runs with the new value"), "{done}");
    assert_eq!(served(platform, "url"), SECOND.as_bytes());
    assert_ne!(ids(), before);
    // The same value again changes nothing.
    let after = ids();
    keep(platform, &["DB_URL"], SECOND.as_bytes());
    assert_eq!(ids(), after);
}

fn a_value_that_does_not_work_is_undone(platform: &Platform) {
    let failed = set(platform, &["DB_URL"], b"wrong");
    assert_eq!(failed.code, 3, "{failed:?}");
    assert!(failed.stderr.contains("previous value"), "{failed:?}");
    assert_eq!(served(platform, "url"), SECOND.as_bytes());
    keep(platform, &["DB_URL", "--no-restart"], SECOND.as_bytes());
}

fn one_in_use_stays(platform: &Platform) {
    let refused = platform.atoll().run(&["secrets", "remove", "DB_URL"]);
    assert!(refused.code != 0 && refused.stderr.contains("used by vault/web"), "{refused:?}");
    keep(platform, &["UNUSED"], b"x");
    let _removed = platform.atoll().run(&["secrets", "remove", "UNUSED"]).expect_code(0);
    let listed = platform.atoll().run(&["secrets"]).expect_code(0);
    assert!(listed.stdout.contains("vault/web") && !listed.stdout.contains("UNUSED"), "{listed:?}");
}

/// Looks for the values in everything that the platform writes and answers.
fn values_are_nowhere_else(platform: &Platform) {
    let words: [&[u8]; 3] = [b"correct-horse", b"battery-staple", b"binary-tls-key"];
    let has_one = |bytes: &[u8]| words.iter().any(|word| bytes.windows(word.len()).any(|part| part == *word));
    for path in
        ["/v1/secrets", "/v1/apps/vault", "/v1/status/vault", "/v1/revisions?app=vault", "/v1/instances"]
    {
        assert!(!has_one(platform.api(path).to_string().as_bytes()), "{path}");
    }
    let audit = platform.admin().run(&["audit"]).expect_code(0).stdout;
    assert!(audit.contains("DB_URL") && !has_one(audit.as_bytes()), "{audit}");
    let mut found = Vec::new();
    let mut folders = vec![platform.data()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else if path.is_file() && fs::read(&path).is_ok_and(|bytes| has_one(&bytes)) {
                found.push(path);
            }
        }
    }
    assert!(!found.is_empty(), "the host keeps them for the instance");
    for path in found {
        assert!(path.parent().unwrap().ends_with("secrets"), "{}", path.display());
    }
    // The host forgets them with the instance.
    let _deleted = platform.atoll().run(&["delete", "vault"]).expect_code(0);
    let instances = platform.data().join("nodes");
    wait_until("nothing is left of them", SOON, || {
        !any_file(&instances, &|path| path.ends_with("secrets/DB_URL"))
    });
}

fn any_file(folder: &Path, is_it: &dyn Fn(&Path) -> bool) -> bool {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).any(|path| is_it(&path) || path.is_dir() && any_file(&path, is_it))
}
