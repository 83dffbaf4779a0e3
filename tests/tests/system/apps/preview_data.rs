//! Previews that are restored from the app's backups.

use crate::data::databases::CLIENT;
use atoll_testkit::containers::Engine;
use atoll_testkit::{Atoll, CliOutput, Options, Platform, require, wait_until};
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(120);
const RESTORE: [&str; 4] = ["deploy", "--preview", "pr-1", "--from-backup"];

/// `api` is public, and starts early because the commands of `web` call it.
const SHOP: &str = r#"manifest = 1
app = "shop"

[regions]
cdg = { min = 1 }

[service.web]
run             = ["python3", "-m", "http.server", "-b", "127.0.0.1", "$PORT"]
files           = ["client.py", "scrub.sh"]
public          = true
calls           = ["api"]
release_command = ["sh", "-c", "echo 'create table if not exists migrated (app text); insert into migrated values ($$a$$$ATOLL_APP$$a$$)' | python3 client.py DATABASE_URL"]
scrub_command   = ["sh", "-e", "scrub.sh"]

[service.api]
run    = ["python3", "-m", "http.server", "-b", "127.0.0.1", "$PORT"]
files  = ["client.py"]
public = true
"#;

const WIKI: &str = r#"manifest = 1
app = "wiki"

[regions]
cdg = { min = 1 }

[service.web]
run           = ["python3", "-m", "http.server", "-b", "127.0.0.1", "-d", "$VOLUME_DATA", "$PORT"]
files         = []
public        = true
volume        = [{ name = "data" }]
scrub_command = ["sed", "-i", "s/ada@example.com/nobody/", "$VOLUME_DATA/page"]
"#;

/// Waits for the test, and needs the preview's release command.
const SCRUB: &str = r#"
sql() { echo "$1" | python3 client.py DATABASE_URL; }
test "$(sql "select count(*) from migrated where app = '$ATOLL_APP'")" = 1
until sql "select from gate" 2>/dev/null; do sleep 0.2; done
sql "update users set email = 'nobody'"
"#;

fn exec(atoll: &Atoll, service: &str, script: &str) -> CliOutput {
    atoll.run(&["exec", service, "--", "sh", "-c", script])
}

/// Asks the database as `web` does, with the app's own URL.
fn query(atoll: &Atoll, app: &str, variable: &str, text: &str) -> String {
    let script = format!("echo \"{text}\" | python3 client.py {variable}");
    exec(atoll, &format!("{app}/web"), &script).expect_code(0).stdout.trim().to_owned()
}

fn status(platform: &Platform, label: &str) -> u16 {
    platform.curl(&platform.edges()[0], label, "/").run().status
}

fn backups_folder(platform: &Platform) -> PathBuf {
    platform.setting("cdg1-control", "control.backups", "folder").into()
}

/// The files below a folder, with their sizes and times.
fn listing(folder: &Path) -> Vec<u8> {
    let found = Command::new("find").arg(folder).args(["-printf", "%p %s %T@\n"]).output().unwrap();
    assert!(found.status.success() && !found.stdout.is_empty(), "{found:?}");
    found.stdout
}

fn token(platform: &Platform, role: &str, apps: &[&str]) -> Atoll {
    let name = format!("{role}-{}", apps.len());
    let mut words = vec!["tokens", "api", "create", &name, "--role", role, "-o", "json"];
    words.extend(apps.iter().flat_map(|app| ["--app", app]));
    let created = platform.admin().run(&words).expect_code(0).json();
    platform
        .atoll()
        .with_api(platform.dev_json()["api"].as_str().unwrap(), created["token"].as_str().unwrap())
}

fn wait_until_gone(platform: &Platform, app: &str) {
    wait_until("the preview and its volumes are gone", PATIENCE, || {
        !format!("{}{}", platform.api("/v1/apps"), platform.api("/v1/volumes")).contains(app)
    });
}

#[test]
fn a_preview_is_served_only_with_scrubbed_data() {
    require!("basics", "postgresql", "redis", "root", "namespaces");
    scrub_databases(Options::regions(&["cdg"]), "host");
}

#[test]
#[ignore = "builds the stock images: tests/schedule has its tier"]
fn a_preview_s_containers_get_the_data_of_other_users() {
    require!("basics", "postgresql", "redis", "namespaces", "root", "containers", "busybox");
    let Some(engine) = Engine::with_stock_images() else { return };
    scrub_databases(engine.options(&["cdg"]), "image");
}

fn scrub_databases(options: Options, runtime: &str) {
    let platform = Platform::start(options.arguments(&["--sandbox"]));
    let (atoll, folder) = (platform.atoll(), platform.manifest("shop", SHOP));
    fs::write(folder.join("client.py"), CLIENT).unwrap();
    fs::write(folder.join("scrub.sh"), "echo no such column >&2; exit 7").unwrap();
    for kind in ["postgres", "redis"] {
        let _added =
            atoll.run_in(&folder, &["add", kind, "--runtime", runtime, "--for", "web"]).expect_code(0);
    }
    let own_scrub =
        "[service.cache]\nscrub_command = [\"redis-cli\", \"-e\", \"-h\", \"cache\", \"del\", \"session\"]\n";
    let text = fs::read_to_string(folder.join("atoll.toml")).unwrap().replace("[service.cache]\n", own_scrub);
    fs::write(folder.join("atoll.toml"), text).unwrap();
    platform.deploy(&folder);
    query(
        &atoll,
        "shop",
        "DATABASE_URL",
        "create table users (email text); insert into users values ('ada')",
    );
    query(&atoll, "shop", "REDIS_URL", "mset session secret visits 3");

    let _made = atoll.run(&["backups", "create", "shop/db"]).expect_code(0);
    let refused = atoll.run_in(&folder, &RESTORE);
    assert!(refused.code != 0 && refused.stderr.contains("shop/cache has no backup in cdg"), "{refused:?}");
    let _made = atoll.run(&["backups", "create", "shop/cache"]).expect_code(0);
    query(&atoll, "shop", "DATABASE_URL", "insert into users values ('bob')");
    let _latest = atoll.run(&["backups", "create", "shop/db"]).expect_code(0);
    let production = || (listing(&backups_folder(&platform)), platform.api("/v1/volumes?app=shop"));
    let before = production();
    let of_preview = token(&platform, "deploy", &["shop-pr-1"]);
    for forbidden in [&token(&platform, "read", &[]), &of_preview] {
        let _refused = forbidden.run_in(&folder, &RESTORE).expect_code(7);
    }
    assert!(!platform.api("/v1/volumes").to_string().contains("shop-pr-1"));

    let failed = atoll.run_in(&folder, &RESTORE).expect_code(3);
    assert!(
        failed.stderr.contains("scrub command exited with status 7")
            && failed.stderr.contains("no such column")
    );
    assert_ne!(status(&platform, "api--shop-pr-1"), 200);
    wait_until_gone(&platform, "shop-pr-1");

    fs::write(folder.join("scrub.sh"), SCRUB).unwrap();
    let of_both = token(&platform, "deploy", &["shop", "shop-pr-1"]);
    std::thread::scope(|scope| {
        let deploy = scope.spawn(|| of_both.run_in(&folder, &RESTORE));
        wait_until("the scrub command runs", PATIENCE, || {
            let jobs = platform.api("/v1/jobs?app=shop-pr-1");
            jobs.as_array()
                .unwrap()
                .iter()
                .any(|job| job["run"][2] == "scrub.sh" && job["state"] == "running")
        });
        assert!(
            platform
                .instances("shop-pr-1")
                .iter()
                .any(|one| one["service"] == "api" && one["state"] == "healthy")
        );
        assert!(["shop-pr-1", "api--shop-pr-1"].iter().all(|label| status(&platform, label) != 200));
        let bypass = atoll.run_in(&folder, &RESTORE[..3]).expect_code(1);
        assert!(bypass.stderr.contains("not restored and scrubbed yet"), "{bypass:?}");
        let _refused = exec(&of_preview, "shop-pr-1/db", "true").expect_code(7);
        let _opened =
            atoll.run(&["connect", "shop-pr-1/db", "--", "-c", "create table gate ()"]).expect_code(0);
        let deployed = deploy.join().unwrap().expect_code(0);
        assert!(deployed.stderr.contains("shop-pr-1/db  gets backup"), "{deployed:?}");
    });
    assert_eq!([status(&platform, "shop-pr-1"), status(&platform, "api--shop-pr-1")], [200, 200]);
    let state = |app| {
        let users = query(&atoll, app, "DATABASE_URL", "select email from users");
        (users, query(&atoll, app, "REDIS_URL", "mget visits session"))
    };
    assert_eq!(state("shop-pr-1"), ("nobody\nnobody".to_owned(), "3".to_owned()));
    assert_eq!(state("shop"), ("ada\nbob".to_owned(), "3\nsecret".to_owned()));
    let password = |service| exec(&atoll, service, "echo $PGPASSWORD").expect_code(0).stdout;
    assert_ne!(password("shop/db"), password("shop-pr-1/db"));

    let _deleted = atoll.run(&["delete", "shop-pr-1", "--yes"]).expect_code(0);
    wait_until_gone(&platform, "shop-pr-1");
    assert!(production() == before, "the app's volumes or backups have changed");
}

#[test]
fn a_preview_s_files_are_scrubbed_and_its_egress_stays_closed() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let (outside, atoll) = (TcpListener::bind("127.0.0.1:0").unwrap(), platform.atoll());
    let port = outside.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for mut client in outside.incoming().flatten() {
            let _gone = std::io::Write::write_all(&mut client, b"outside");
        }
    });
    let external = format!("[service.mail]\nprotocol = \"tcp\"\nendpoints = [\"127.0.0.1:{port}\"]\n");
    let folder = platform.manifest("wiki", &format!("{WIKI}{external}"));
    platform.deploy(&folder);
    let _written = exec(&atoll, "wiki/web", "echo ada@example.com > $VOLUME_DATA/page").expect_code(0);
    let _dumped =
        exec(&atoll, "wiki/web", "cd $VOLUME_DATA; mkdir atoll-restored-dump; cp page atoll-restored-dump")
            .expect_code(0);
    let _made = atoll.run(&["backups", "create", "wiki/web"]).expect_code(0);
    let page = |app| platform.curl(&platform.edges()[0], app, "/page").run().text();
    let reaches = |app: &str| {
        ["host.internal", "mail"].map(|host| {
            let code =
                format!("import socket; print(socket.create_connection(('{host}', {port}), 20).recv(9))");
            exec(&atoll, &format!("{app}/web"), &format!("python3 -c \"{code}\"")).stdout.contains("outside")
        })
    };

    let _plain = atoll.run_in(&folder, &["deploy", "--preview", "plain"]).expect_code(0);
    assert_eq!(reaches("wiki-plain"), [true, true]);
    let refused = atoll.run_in(&folder, &["deploy", "--preview", "plain", "--from-backup"]).expect_code(1);
    assert!(refused.stderr.contains("atoll delete wiki-plain"), "{refused:?}");

    let _restored = atoll.run_in(&folder, &RESTORE).expect_code(0);
    assert_eq!([page("wiki-pr-1"), page("wiki")], ["nobody\n", "ada@example.com\n"]);
    let has_dump = |app| platform.curl(&platform.edges()[0], app, "/atoll-restored-dump/page").run().status;
    assert_eq!(["wiki", "wiki-pr-1"].map(has_dump), [200, 404]);
    assert_eq!(reaches("wiki-pr-1"), [false, false]);
    let _edited = exec(&atoll, "wiki-pr-1/web", "echo edited > $VOLUME_DATA/page").expect_code(0);
    let again = atoll.run_in(&folder, &RESTORE).expect_code(0);
    assert!(again.stderr.contains("keeps the data that it has"), "{again:?}");
    let _without_flag = atoll.run_in(&folder, &RESTORE[..3]).expect_code(0);
    assert_eq!((page("wiki-pr-1").as_str(), reaches("wiki-pr-1")), ("edited\n", [false, false]));
    let _opened = atoll.run_in(&folder, &["deploy", "--preview", "pr-1", "--allow-egress"]).expect_code(0);
    wait_until("its egress is open", PATIENCE, || reaches("wiki-pr-1") == [true, true]);

    let scrubbed_by_other = WIKI.replace("scrub_command", "# ")
        + "[service.task]\nrun = ['sleep', '600']\nfiles = []\nport = false\nscrub_command = ['true']";
    let branch = platform.manifest("branch", &scrubbed_by_other);
    let _restored = atoll.run_in(&branch, &["deploy", "--preview", "pr-3", "--from-backup"]).expect_code(0);
    assert_eq!((page("wiki-pr-3").as_str(), has_dump("wiki-pr-3")), ("ada@example.com\n", 404));

    // A backup that can't be read must not give an empty preview.
    fs::remove_dir_all(backups_folder(&platform).join("globex/wiki")).unwrap();
    let failed = atoll.run_in(&folder, &["deploy", "--preview", "pr-2", "--from-backup"]).expect_code(3);
    assert!(failed.stderr.contains("its backup was not restored"), "{failed:?}");
    wait_until_gone(&platform, "wiki-pr-2");
}

#[test]
fn egress_that_hosts_cannot_close_is_refused() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]).arguments(&["--no-isolate"]));
    let refused = platform.atoll().run_in(&platform.manifest("wiki", WIKI), &RESTORE).expect_code(1);
    assert!(refused.stderr.contains("--allow-egress"), "{refused:?}");
}
