//! Databases of `atoll add`, with the real PostgreSQL, Redis, MySQL and MariaDB.

mod dumps;
mod launched;
mod point_in_time;
mod shop;
mod upgrades;

use atoll_testkit::{Atoll, CliOutput, Options, Platform, containers, require, wait_until};
use std::fs;
use std::io::{Read as _, Write as _};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(120);

/// Becomes the client for the URL in a variable, as an app's driver would read it.
pub(crate) const CLIENT: &str = r#"
import os, sys, urllib.parse
text = os.environ[sys.argv[1]]
url = urllib.parse.urlparse(text)
os.environ["MYSQL_PWD"] = urllib.parse.unquote(url.password)
words = {
    "postgresql": ["psql", "-qAt", "-v", "ON_ERROR_STOP=1", text],
    "redis": ["redis-cli", "-e", "--no-auth-warning", "-u", text],
    "mysql": ["mariadb", "-Nn", "-h", url.hostname, "-P", str(url.port), "-u", url.username, url.path[1:]],
}[url.scheme]
os.execvp(words[0], words)
"#;

/// Its one service runs in another region than the databases.
const SHOP: &str = r#"manifest = 1
app = "shop"

[regions]
was = { min = 1 }

[service.web]
run   = ["sleep", "3600"]  # a comment
files = ["client.py"]
port  = false
"#;

/// A database, and its language.
struct Database {
    kind: &'static str,
    variable: &'static str,
    /// The client's options for bare values.
    options: &'static [&'static str],
    schema: &'static str,
    /// A transaction that adds row `&` and counts it, as a replacement for `sed`.
    write: &'static str,
    /// Prints the number of rows, the last row and the counter, which are equal in a consistent database.
    read: &'static str,
}

const SQL_SCHEMA: &str = "create table orders (id int primary key, note text); create table total (n int); \
                          insert into total values (0);\n";
const SQL_WRITE: &str =
    "begin; insert into orders values (&, repeat(md5('&'), 30)); update total set n = n + 1; commit;";
const SQL_READ: &str = "select count(*), coalesce(max(id), 0), (select n from total) from orders;\n";
/// A dump can't load the first view without its function's owner, fails at the second, and rounds the number.
const MYSQL_EDGE_CASES: &str = "create user other; grant all on app.* to other; \
    create definer=other function unit() returns int deterministic return 1; create view v as select unit() n; \
    create table gone (n int); create view stale as select n from gone; drop table gone; \
    set sql_mode = ''; create table floats (x float) engine=MyISAM; insert into floats values (1234567);";

const DATABASES: [Database; 3] = [
    Database {
        kind: "postgres",
        variable: "DATABASE_URL",
        options: &["-qAt"],
        schema: SQL_SCHEMA,
        write: SQL_WRITE,
        read: SQL_READ,
    },
    Database {
        kind: "redis",
        variable: "CACHE_URL",
        options: &[],
        schema: "set total 0\n",
        write: r"multi\nrpush orders &\nincr total\nexec",
        read: "multi\nllen orders\nlindex orders -1\nget total\nexec\n",
    },
    Database {
        kind: "mysql",
        variable: "LEGACY_URL",
        options: &["-N"],
        schema: SQL_SCHEMA,
        write: SQL_WRITE,
        read: SQL_READ,
    },
];

impl Database {
    fn service(&self) -> String {
        format!("shop/{}", self.kind)
    }

    fn connect(&self, atoll: &Atoll, input: &str) -> CliOutput {
        let service = self.service();
        atoll.run_with(&[&["connect", &service, "--"], self.options].concat(), input.as_bytes())
    }

    /// Reads as the app does: from the other region, with the URL.
    fn read_by_url(&self, atoll: &Atoll) -> CliOutput {
        atoll.run_with(
            &["exec", "shop/web", "--", "python3", "client.py", self.variable],
            self.read.as_bytes(),
        )
    }

    /// Opens a connection, and keeps it idle until it is dropped, as an app's pool does.
    fn pool(&self, atoll: &Atoll) -> Client {
        let mut command = atoll.command();
        command.args(["exec", "shop/web", "--", "python3", "client.py", self.variable]);
        let mut client = Client(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        client.0.stdin.as_mut().unwrap().write_all(self.read.as_bytes()).unwrap();
        client.0.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        client
    }

    /// Adds rows until it is dropped.
    fn writer(&self, atoll: &Atoll) -> Client {
        let script =
            format!("seq 1 100000000 | sed \"s/.*/{}/\" | python3 client.py {}", self.write, self.variable);
        let mut command = atoll.command();
        command
            .args(["exec", "shop/web", "--", "sh", "-c", &script])
            .stdin(Stdio::null())
            .stdout(Stdio::null());
        Client(command.spawn().unwrap())
    }
}

struct Client(Child);

impl Drop for Client {
    fn drop(&mut self) {
        let _ended = self.0.kill();
        let _status = self.0.wait();
    }
}

/// The number of rows in the output of [`Database::read`]; `None` if there are none, or the client failed.
fn rows(output: &CliOutput) -> Option<u64> {
    let words = output.stdout.split(|char: char| !char.is_ascii_digit());
    let [count, last, total] = words.filter_map(|word| word.parse().ok()).collect::<Vec<u64>>()[..] else {
        return None;
    };
    assert!(count == last && count == total, "the data is inconsistent: {output:?}");
    Some(count)
}

fn shop(platform: &Platform) -> PathBuf {
    let folder = platform.manifest("shop", SHOP);
    fs::write(folder.join("client.py"), CLIENT).unwrap();
    folder
}

#[test]
fn databases_are_restored_with_every_committed_row() {
    require!("basics", "postgresql", "redis", "mariadb", "root", "namespaces");
    restore_under_load(without_engine(), &DATABASES, &[]);
}

#[test]
fn sandboxed_databases_are_restored_with_every_committed_row() {
    require!("basics", "postgresql", "redis", "mariadb", "root", "namespaces");
    restore_under_load(without_engine().arguments(&["--sandbox"]), &DATABASES, &[]);
}

#[test]
fn provided_databases_are_restored_with_every_committed_row() {
    require!("basics", "postgresql", "redis", "mariadb", "root", "namespaces", "conda-forge");
    restore_under_load(without_engine().arguments(&["--sandbox"]), &DATABASES, &["--runtime", "provided"]);
}

#[test]
#[ignore = "builds the stock images: tests/schedule has its tier"]
fn databases_in_containers_are_restored_with_every_committed_row() {
    require!("basics", "postgresql", "redis", "namespaces", "root", "containers", "busybox");
    let Some(engine) = containers::Engine::with_stock_images() else { return };
    restore_under_load(engine.options(&["cdg", "was"]), &DATABASES[..2], &["--runtime", "image"]);
}

/// The template for MySQL's image, with the same server as a program of the host.
#[test]
fn mysql_is_restored_from_a_clone() {
    require!("basics", "mysql", "root", "namespaces");
    let platform = Platform::start(without_engine());
    let (atoll, folder, mysql) = (platform.atoll(), shop(&platform), &DATABASES[2]);
    let _done =
        atoll.run_in(&folder, &["add", "mysql", "--name", "mysql", "--runtime", "image"]).expect_code(0);
    let programs = fs::canonicalize(concat!(env!("CARGO_MANIFEST_DIR"), "/../target/mysql/bin")).unwrap();
    let manifest = fs::read_to_string(folder.join("atoll.toml"))
        .unwrap()
        .replace("image        = \"mysql:8.4\"\nuser         = \"mysql\"", "files = []")
        .replace(", path = \"/var/lib/mysql\"", "")
        .replace("{ MYSQL_USER", &format!("{{ PATH = \"{}:/usr/bin\", MYSQL_USER", programs.display()));
    fs::write(folder.join("atoll.toml"), manifest).unwrap();
    platform.deploy(&folder);

    let _done = mysql.connect(&atoll, MYSQL_EDGE_CASES).expect_code(0);
    let _done = mysql.connect(&atoll, "set persist time_zone = '+02:00';").expect_code(0);
    // The second round clones a server that has started from a clone.
    for _ in 0..2 {
        let _done = atoll.run(&["backups", "create", "shop/mysql"]).expect_code(0);
        let _done = mysql.connect(&atoll, "drop table floats;").expect_code(0);
        let backups = platform.api("/v1/backups?app=shop");
        let _done = atoll.run(&["backups", "restore", backups[0]["id"].as_str().unwrap()]).expect_code(0);
        check_mysql_edge_cases(&atoll);
    }
    assert_eq!(mysql.connect(&atoll, "select @@time_zone;").stdout, "+02:00\n");
}

fn check_mysql_edge_cases(atoll: &Atoll) {
    let output = DATABASES[2].connect(atoll, "select x + 0e0, n from floats, v;").expect_code(0);
    assert_eq!(output.stdout, "1234567\t1\n");
}

fn without_engine() -> Options {
    Options::regions(&["cdg", "was"]).arguments(&["--engine", "unix:///nonexistent/podman.sock"])
}

fn restore_under_load(options: Options, databases: &[Database], add_flags: &[&str]) {
    let (platform, has_images) = (Platform::start(options), add_flags.contains(&"image"));
    let (atoll, folder) = (platform.atoll(), shop(&platform));
    for Database { kind, variable, .. } in databases {
        let add = ["add", kind, "--name", kind, "--variable", variable, "--region", "cdg", "-o", "json"];
        let added = atoll.run_in(&folder, &[&add, add_flags].concat()).expect_code(0).json();
        assert!(
            added["image"].is_string() == has_images && added["clients"] == serde_json::json!(["web"]),
            "{added}"
        );
    }
    platform.deploy(&folder);
    fs::write(folder.join("client.py"), format!("{CLIENT}# changed")).unwrap();
    let plan = atoll.run_in(&folder, &["plan", "-o", "json"]).expect_code(0).json();
    let changed = plan["changes"].as_array().unwrap().iter().filter(|change| change["action"] != "keep");
    assert_eq!(
        Vec::from_iter(changed.map(|change| &change["name"])),
        ["web"],
        "the app's files are not theirs"
    );

    let committed: Vec<u64> = databases.iter().map(|database| back_up_under_load(&atoll, database)).collect();
    // The backups keep the generated passwords.
    for database in databases {
        let secret = format!("{}-password", database.kind);
        let _done = atoll
            .run_with(&["secrets", "set", &secret, "--app", "shop"], br#"it's "a\b $c@d/%e"#)
            .expect_code(0);
    }
    let backups = platform.api("/v1/backups?app=shop");
    for (database, committed) in databases.iter().zip(committed) {
        let latest = rows(&database.read_by_url(&atoll).expect_code(0)).unwrap();
        let backup =
            backups.as_array().unwrap().iter().find(|backup| backup["service"] == database.kind).unwrap();
        let verification = atoll.run(&["backups", "verify", &database.service()]).expect_code(0);
        assert!(verification.stderr.contains("became healthy"), "{verification:?}");
        let _pool = database.pool(&atoll);
        let _done = atoll.run(&["backups", "restore", backup["id"].as_str().unwrap()]).expect_code(0);
        let restored = rows(&database.connect(&atoll, database.read).expect_code(0)).unwrap();
        assert!(
            (committed..latest).contains(&restored),
            "{}: {committed}, {restored}, {latest}",
            database.kind
        );
        if database.kind == "mysql" {
            check_mysql_edge_cases(&atoll);
        }
        wait_until("the app reaches it", PATIENCE, || rows(&database.read_by_url(&atoll)) == Some(restored));

        // A restart does not go back to the backup.
        let next = database.write.replace('&', &(restored + 1).to_string()).replace(r"\n", "\n");
        let _done = database.connect(&atoll, &format!("{next}\n")).expect_code(0);
        let _pool = database.pool(&atoll);
        let _done = atoll.run(&["restart", &database.service()]).expect_code(0);
        assert_eq!(rows(&database.connect(&atoll, database.read)), Some(restored + 1), "{}", database.kind);
    }
    if has_images {
        // Each container counts its processes from 1, so the id in the lock file is taken at the next start.
        let postgres = &databases[0];
        let before = rows(&postgres.connect(&atoll, postgres.read));
        let kill = "kill -9 $(head -1 $VOLUME_DATA/live/postmaster.pid)";
        let _killed = atoll.run(&["exec", &postgres.service(), "--", "sh", "-c", kill]);
        let has_restarted = |one: &serde_json::Value| one["service"] == "postgres" && one["restarts"] != 0;
        wait_until("it recovers from a crash", PATIENCE, || {
            platform.instances("shop").iter().any(has_restarted)
                && rows(&postgres.read_by_url(&atoll)) == before
        });
    }
    survives_zeros_after_a_power_cut(&atoll, &databases[1]);
    assert_ne!(databases[0].connect(&atoll, &format!("{SQL_SCHEMA}select 1;\n")).code, 0, "the tables exist");
    let strangers = [
        ("PGPASSWORD=wrong psql -h postgres -U app -c 'select 1'", "authentication failed"),
        ("redis-cli -e -h redis ping", "NOAUTH"),
        // MySQL refuses an unknown account with the error of a random authentication plugin.
        ("mariadb -h mysql -u root -e 'select 1' || mariadb -h mysql -u app -e 'select 1'", "denied"),
    ];
    for (client, refusal) in &strangers[..databases.len()] {
        let refused = atoll.run(&["exec", "shop/web", "--", "sh", "-c", client]);
        assert!(refused.code != 0 && format!("{refused:?}").contains(refusal), "{refused:?}");
    }
    let _done = atoll.run(&["backups", "create", "shop/redis"]).expect_code(0);
    let _done = atoll
        .run(&["exec", "shop/redis", "--", "sh", "-c", "cd $VOLUME_DATA && mv live aside"])
        .expect_code(0);
    let refused = atoll.run(&["restart", "shop/redis"]);
    assert!(refused.code != 0 && refused.stderr.contains("live/ is gone"), "{refused:?}");
    let logs = atoll.run(&["logs", "shop"]).expect_code(0).stdout;
    assert!(!logs.contains("$c@d") && !logs.contains("SIGKILL"), "{logs}");
}

/// A power cut can leave a file with its new length, and without its last content.
fn survives_zeros_after_a_power_cut(atoll: &Atoll, redis: &Database) {
    let before = rows(&redis.connect(atoll, redis.read)).unwrap();
    let append =
        "for file in $VOLUME_DATA/live/appendonlydir/*.incr.aof; do head -c 999 /dev/zero >>$file; done";
    let _done = atoll.run(&["exec", &redis.service(), "--", "sh", "-ec", append]).expect_code(0);
    let _done = atoll.run(&["restart", &redis.service()]).expect_code(0);
    assert_eq!(rows(&redis.connect(atoll, redis.read)), Some(before));
}

/// Returns how many rows were committed before the backup began.
fn back_up_under_load(atoll: &Atoll, database: &Database) -> u64 {
    let _done = database.connect(atoll, database.schema).expect_code(0);
    if database.kind == "mysql" {
        let _done = database.connect(atoll, MYSQL_EDGE_CASES).expect_code(0);
    }
    let _writer = database.writer(atoll);
    let count = || rows(&database.connect(atoll, database.read).expect_code(0)).unwrap_or(0);
    wait_until("rows are written", PATIENCE, || count() > 500);
    let committed = count();
    let _done = atoll.run(&["backups", "create", &database.service()]).expect_code(0);
    let after = count();
    wait_until("the writer has run throughout", PATIENCE, || count() > after);
    committed
}

#[test]
fn verification_finds_a_backup_on_which_the_database_fails() {
    require!("basics", "redis", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let manifest = r#"manifest = 1
app = "shop"
regions.cdg.min = 1
[service.db]
run = ["redis-server", "--port", "$PORT", "--dir", "$VOLUME_DATA"]
files = []
protocol = "redis"
labels.database = "redis"
env.PASSWORD.secret = "password"
volume = [{ name = "data" }]
"#;
    let run = |words: &[&str], code| platform.atoll().run(words).expect_code(code);
    let _done =
        platform.atoll().run_with(&["secrets", "set", "password", "--app", "shop"], b"word").expect_code(0);
    platform.deploy(&platform.manifest("shop", manifest));
    for (dump, code, message) in [
        ("redis-cli -e -p $PORT save", 0, "became healthy"),
        ("echo no dump at all >$VOLUME_DATA/dump.rdb", 1, "Wrong signature"),
    ] {
        run(&["exec", "shop/db", "--", "sh", "-c", dump], 0);
        run(&["backups", "create", "shop/db"], 0);
        let output = run(&["backups", "verify", "shop/db"], code);
        assert!(output.stderr.contains(message), "{output:?}");
        assert_eq!(platform.api("/v1/backups")[0]["verified"], code == 0);
        for path in ["/v1/apps", "/v1/volumes", "/v1/secrets"] {
            assert!(!platform.api(path).to_string().contains("shop-verify"), "{path}");
        }
    }
    assert!(
        platform
            .atoll()
            .run(&["doctor", "-o", "json"])
            .stdout
            .contains("does not start on its newest backup")
    );
}

#[test]
fn add_changes_nothing_when_it_would_replace_something() {
    require!("basics");
    let folder = tempfile::tempdir().unwrap();
    let (atoll, file) = (Atoll::new(folder.path()), folder.path().join("atoll.toml"));
    fs::write(&file, format!("{SHOP}[service.site]\nstatic = \"dist\"\n")).unwrap();
    let added = atoll.run_in(folder.path(), &["add", "postgres", "--runtime", "host"]).expect_code(0);
    assert!(added.stderr.contains("DATABASE_URL has its URL in web\n"), "{added:?}");
    let text = fs::read_to_string(&file).unwrap();
    assert!(text.starts_with(SHOP), "{text}");
    for (arguments, error) in [
        ("mysql", "already has a service `db`"),
        ("mysql --name other", "`web` already has DATABASE_URL"),
        ("redis --name redis", "`calls` sets REDIS_URL"),
        ("redis --for absent", "no service `absent`"),
        ("redis --variable 1st", "would not be valid"),
        ("redis --image a\"b", "would not be valid"),
        ("redis --image redis:7 --runtime host", "uses no image"),
    ] {
        let words: Vec<&str> = ["add"].into_iter().chain(arguments.split(' ')).collect();
        let refused = atoll.run_in(folder.path(), &words).expect_code(2);
        assert!(refused.stderr.contains(error), "{refused:?}");
        assert_eq!(fs::read_to_string(&file).unwrap(), text);
    }
}
