//! Data that programs have written outside their volumes: it can be downloaded, and a new volume gets it.

use atoll_testkit::containers::Engine;
use atoll_testkit::{Options, Platform, require, wait_until};
use std::fs;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const MANIFEST: &str = "manifest = 2\napp = 'notes'\nregions.cdg.min = 1\n[service.web]\n\
                        run = ['python3', 'serve.py']\nfiles = ['serve.py']\npublic = true\nmin_healthy_time = '1s'\n";
/// Each request adds a row, and gets the number of rows. Its log has no checkpoint when the program is stopped.
const SERVER: &str = "import http.server as h, os, sqlite3
os.makedirs('data', exist_ok=True)
db = sqlite3.connect('data/notes.db', isolation_level=None)
db.executescript('pragma journal_mode = wal; create table if not exists notes(x)')
class Handler(h.BaseHTTPRequestHandler):
    def do_GET(self):
        row = db.execute('insert into notes values (0)').lastrowid
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b'%d' % row)
h.HTTPServer(('127.0.0.1', int(os.environ['PORT'])), Handler).serve_forever()
";
const WRITES_MAX: usize = 5_000;

#[test]
fn a_database_can_be_downloaded_and_passes_to_a_new_volume_under_load() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]).arguments(&["--sandbox"]));
    let folder = platform.manifest("notes", MANIFEST);
    fs::write(folder.join("serve.py"), SERVER).unwrap();
    let atoll = |arguments: &[&str]| platform.atoll().run_in(&folder, arguments);
    let write = || platform.curl(&platform.edges()[0], "notes", "/").arguments(["-m", "60"]).run().text();
    let _deployed = atoll(&["deploy"]).expect_code(0);
    assert_eq!([write(), write()], ["1", "2"]);

    let restarted = atoll(&["restart"]).expect_code(0).stderr;
    assert!(restarted.contains("notes/web goes on without `data/notes.db"), "{restarted}");
    let list = atoll(&["volumes", "retained", "-o", "json"]).expect_code(0).json();
    let id = list["archives"][0]["id"].as_str().unwrap();
    let _of_another =
        platform.operator().run(&["volumes", "download", id, "-", "--app", "notes"]).expect_code(1);
    let _saved = atoll(&["volumes", "download", id, "old.tar"]).expect_code(0);
    let count = "import sqlite3, tarfile; tarfile.open('old.tar').extractall('old')\n\
                 print(*sqlite3.connect('old/data/notes.db').execute('select count(*) from notes'))";
    let output = Command::new("python3").args(["-c", count]).current_dir(&folder).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "(2,)\n", "{output:?}");

    wait_until("the host finds the new one", Duration::from_secs(90), || {
        atoll(&["status"]).stderr.contains("outside a volume")
    });
    let is_done = AtomicBool::new(false);
    let (added, rows) = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            Vec::from_iter((0..WRITES_MAX).take_while(|_| !is_done.load(Ordering::Relaxed)).map(|_| write()))
        });
        let added = atoll(&["volumes", "add", "data/"]);
        is_done.store(true, Ordering::Relaxed);
        (added.expect_code(0).stderr, writer.join().unwrap())
    });
    assert!(
        added.contains("its new volume has the files of `data`") && !added.contains("notes.db"),
        "{added}"
    );
    assert_eq!(rows, Vec::from_iter((1..=rows.len()).map(|row| row.to_string())));
    let _restarted = atoll(&["restart"]).expect_code(0);
    assert_eq!(write(), (rows.len() + 1).to_string());
}

#[test]
fn files_outlast_a_volume_that_is_too_small_and_a_revision_that_fails() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let folder = platform.manifest("notes", MANIFEST);
    fs::write(folder.join("serve.py"), SERVER).unwrap();
    let atoll = |arguments: &[&str]| platform.atoll().run_in(&folder, arguments);
    let sh = |script| atoll(&["exec", "web", "--", "sh", "-c", script]).expect_code(0).stdout;
    let _deployed = atoll(&["deploy"]).expect_code(0);
    sh("mkdir state; head -c 2000000 /dev/zero >state/large");

    let refused = atoll(&["volumes", "add", "state", "--size", "1MiB"]).expect_code(3).stderr;
    assert!(refused.contains("raise its `size`"), "{refused}");
    assert_eq!(sh("wc -c <state/large"), "2000000\n");

    fs::write(folder.join("atoll.toml"), MANIFEST).unwrap();
    fs::write(folder.join("serve.py"), "raise SystemExit(1)").unwrap();
    let failed = atoll(&["volumes", "add", "state"]).expect_code(3).stderr;
    assert!(failed.contains("the files of `state` are in its new volume now"), "{failed}");
    fs::write(folder.join("serve.py"), SERVER).unwrap();
    let _repeated = atoll(&["volumes", "add", "state"]).expect_code(0);
    assert_eq!(sh("wc -c <state/large"), "2000000\n");
}

#[test]
fn a_database_beside_code_gets_a_volume_of_its_own() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]).arguments(&["--sandbox"]));
    let manifest = MANIFEST.replace("files = ['serve.py']", "files = ['serve.py', 'data/']");
    let folder = platform.manifest("notes", &manifest);
    fs::create_dir(folder.join("data")).unwrap();
    fs::write(folder.join("data/models.py"), "1").unwrap();
    fs::write(folder.join("serve.py"), SERVER).unwrap();
    let atoll = |arguments: &[&str]| platform.atoll().run_in(&folder, arguments);
    let write = || platform.curl(&platform.edges()[0], "notes", "/").run().text();
    let _deployed = atoll(&["deploy"]).expect_code(0);
    assert_eq!(write(), "1");
    assert!(atoll(&["volumes", "add", "data"]).expect_code(2).stderr.contains("data/models.py"));
    let _written = atoll(&["exec", "web", "--", "sh", "-c", "echo a >state.json"]).expect_code(0);
    assert!(atoll(&["volumes", "add", "state.json"]).expect_code(3).stderr.contains("must be a folder"));

    fs::write(folder.join("atoll.toml"), &manifest).unwrap();
    let added = atoll(&["volumes", "add", "data/notes.db"]).expect_code(0).stderr;
    assert!(!added.contains("goes on without"), "{added}");
    assert_eq!(write(), "2");
    let _restarted = atoll(&["restart"]).expect_code(0);
    assert_eq!(write(), "3");

    fs::write(folder.join("atoll.toml"), manifest + "volume = [{ name = 'notes-db', path = 'data' }]")
        .unwrap();
    let deployed = atoll(&["deploy", "--leave-data"]).expect_code(0).stderr;
    assert!(deployed.contains("`data/models.py` has no effect"), "{deployed}");
    assert_eq!(write(), "4");
}

#[test]
#[ignore = "builds the stock images: tests/schedule has its tier"]
fn postgresql_gets_its_volume_later() {
    require!("basics", "root", "containers", "busybox");
    let Some(engine) = Engine::with_stock_images() else { return };
    let platform = Platform::start(engine.options(&["cdg"]));
    let manifest = "manifest = 2\napp = 'bank'\nregions.cdg.min = 1\n[service.db]\nimage = 'postgres:17'\nprotocol = 'tcp'\n\
                    env = { POSTGRES_PASSWORD = 'a password', PGUSER = 'postgres' }\n\
                    check = [{ kind = 'exec', run = ['pg_isready', '-h', '127.0.0.1'], grace = '2m', timeout = '20s' }]\n";
    let folder = platform.manifest("bank", manifest);
    let atoll = |arguments: &[&str]| platform.atoll().run_in(&folder, arguments).expect_code(0);
    let query = |sql| atoll(&["exec", "db", "--", "psql", "-Atc", sql]).stdout;
    let _deployed = atoll(&["deploy"]);
    query("create table accounts as select 7");
    let _added = atoll(&["volumes", "add", "/var/lib/postgresql/data"]);
    let _restarted = atoll(&["restart"]);
    assert_eq!(query("table accounts"), "7\n");
    let _deleted = atoll(&["delete", "bank", "--yes"]);
    wait_until("no container is left", Duration::from_secs(60), || engine.containers().is_empty());
}

#[test]
#[ignore = "builds the stock images: tests/schedule has its tier"]
fn a_container_that_its_host_kills_has_its_data_retained() {
    require!("basics", "root", "containers", "busybox");
    let Some(engine) = Engine::with_stock_images() else { return };
    let platform = Platform::start(engine.options(&["cdg"]));
    let manifest = "manifest = 2\napp = 'album'\nregions.cdg.min = 1\n[service.web]\nimage = 'redis:8'\nport = false\n\
                    run = ['sleep', '600']\nvolume = [{ name = 'logs', size = '10MiB' }]\n";
    platform.deploy(&platform.manifest("album", manifest));
    let script = "mkdir /uploads; echo a-picture >/uploads/one; head -c 40M /dev/zero >$VOLUME_LOGS/log";
    let _may_be_killed = platform.atoll().run(&["exec", "album/web", "--", "sh", "-c", script]);
    let is_retained = || platform.atoll().run(&["volumes", "retained", "album"]).stdout.contains("/uploads/");
    wait_until("its uploads are retained", Duration::from_secs(120), is_retained);
    let _deleted = platform.atoll().run(&["delete", "album", "--yes"]).expect_code(0);
    wait_until("no container is left", Duration::from_secs(60), || engine.containers().is_empty());
}
