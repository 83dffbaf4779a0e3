//! Images that start as root, write where they like and switch user, as the official ones do.

use atoll_testkit::containers::Engine;
use atoll_testkit::{CliOutput, Platform, require, wait_until};
use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const HEAD: &str = "manifest = 1\nregions = { cdg = { min = 1 } }\n";
const STOCK: &str = r#"app = "stock"
[service.web]
image = "nginx"
public = true
mount = [{ source = "./site", path = "/var/www/html" }]
[service.db]
image = "postgres:17"
protocol = "tcp"
drain = "1s"
check = [{ kind = "exec", run = ["pg_isready", "-h", "127.0.0.1"], grace = "2m", timeout = "20s" }]
env = { POSTGRES_PASSWORD = "a password", POSTGRES_USER = "app", PGUSER = "app" }
volume = [{ name = "data", path = "/var/lib/postgresql/data" }]
backup = { before = ["sh", "-c", "pg_dump -f $VOLUME_DATA/dump.sql && psql -c checkpoint"] }
[service.cache]
image = "redis:8"
protocol = "tcp"
args = ["--maxmemory", "7mb"]
calls = ["db"]
resources = { disk = "16MiB", shm = "100MiB" }
tmpfs = ["/var/run"]
"#;
/// Types at a terminal of 24 by 91, and prints what comes back.
const AT_A_TERMINAL: &str = r#"
import fcntl, os, pty, struct, sys, termios
pid, terminal = pty.fork()
if pid == 0:
    fcntl.ioctl(0, termios.TIOCSWINSZ, struct.pack("HHHH", 24, 91, 0, 0))
    os.execv(sys.argv[1], sys.argv[1:])
seen = b""
while not seen.endswith(b"\x23 "):
    seen += os.read(terminal, 4096)
os.write(terminal, b"stty size; exit 5\r")
try:
    while data := os.read(terminal, 4096):
        seen += data
except OSError:
    pass
sys.stdout.buffer.write(seen)
sys.exit(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
"#;

#[test]
#[ignore = "builds the stock images: tests/schedule has its tier"]
fn stock_images_run_as_under_docker_run() {
    require!("basics", "root", "containers", "busybox");
    let Some(engine) = Engine::with_stock_images() else { return };
    let platform = Platform::start(engine.options(&["cdg"]));
    let folder = platform.manifest("stock", &format!("{HEAD}{STOCK}"));
    fs::create_dir(folder.join("site")).unwrap();
    fs::write(folder.join("site/index.html"), "mounted").unwrap();
    let deployed = platform.deploy(&folder);
    assert!(deployed.stderr.contains("declares `VOLUME /data`"), "{deployed:?}");
    assert_eq!(platform.curl(&platform.edges()[0], "stock", "/").run().text(), "mounted");
    assert_eq!(sh(&platform, "cache", "redis-cli config get maxmemory | tail -1"), "7340032");
    assert_eq!(sh(&platform, "cache", "df -m --output=size /dev/shm | tail -1"), "100");

    // podman alone would keep the monitors of each check until after the next.
    wait_until("finished checks leave no processes", SOON, || engine.command_monitors() == 0);
    each_service_has_user_ids_of_its_own(&platform);
    exec_is_as_beside_a_program(&platform);
    data_survives_a_restart_and_a_restore(&platform);
    a_job_passes_the_entrypoint(&platform);
    the_image_s_healthcheck_counts(&platform);
    the_writable_layer_is_limited(&platform);
    a_missing_privilege_is_named(&platform, &folder);

    let _deleted = platform.atoll().run(&["delete", "stock", "--yes"]).expect_code(0);
    wait_until("no container is left", SOON, || engine.containers().is_empty());
    assert_eq!(engine.run(&["volume", "ls", "-q"]), "");
}

fn exec(platform: &Platform, service: &str, script: &str) -> CliOutput {
    platform.atoll().run(&["exec", &format!("stock/{service}"), "--", "sh", "-c", script])
}

fn sh(platform: &Platform, service: &str, script: &str) -> String {
    exec(platform, service, script).expect_code(0).stdout.trim().to_owned()
}

fn each_service_has_user_ids_of_its_own(platform: &Platform) {
    let first_id = |service| -> u32 {
        let map = sh(platform, service, "cat /proc/self/uid_map");
        let [inside, first, count] = map.split_whitespace().collect::<Vec<_>>()[..] else { panic!("{map}") };
        assert_eq!((inside, count), ("0", "65536"));
        first.parse().unwrap()
    };
    let (web, db) = (first_id("web"), first_id("db"));
    assert!(web.abs_diff(db) >= 65_536 && web.min(db) >= 1 << 30, "{web} and {db}");
    assert_eq!(sh(platform, "db", "stat -c '%U %a' $PGDATA"), "postgres 700");
    assert!(sh(platform, "db", "cat /proc/1/comm").contains("init"));
    assert_ne!(exec(platform, "web", "touch /var/www/html/new").code, 0, "a mount is read-only");
}

fn exec_is_as_beside_a_program(platform: &Platform) {
    let script = "cat; echo $POSTGRES_USER; echo wrong >&2; exit 7";
    let done = platform.atoll().run_with(&["exec", "stock/db", "--", "sh", "-c", script], b"in\n");
    assert_eq!((done.code, done.stdout.as_str(), done.stderr.as_str()), (7, "in\napp\n", "wrong\n"));
    let absent = platform.atoll().run(&["exec", "stock/db", "--", "./absent"]);
    assert!(absent.code != 0 && format!("{absent:?}").contains("absent"), "{absent:?}");

    // It has every pair of bytes, and so the keys that detach from an engine by default.
    let sent: Vec<u8> = (0..=u16::MAX).cycle().take(5 << 20).flat_map(u16::to_be_bytes).collect();
    let mut command = platform.atoll().command();
    command.args(["exec", "stock/db", "--", "cat"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let (mut input, copy) = (child.stdin.take().unwrap(), sent.clone());
    let writing = std::thread::spawn(move || input.write_all(&copy).unwrap());
    let received = child.wait_with_output().unwrap().stdout;
    writing.join().unwrap();
    assert!(received == sent, "{} of {} bytes came back", received.len(), sent.len());

    let (atoll, mut python) = (platform.atoll().command(), Command::new("python3"));
    python.args(["-c", AT_A_TERMINAL]).arg(atoll.get_program()).args(["exec", "stock/db"]);
    python.envs(atoll.get_envs().filter_map(|(name, value)| Some((name, value?)))).env("TERM", "dumb");
    let done = CliOutput::from(python.output().unwrap());
    assert!(done.code == 5 && done.stdout.contains("24 91"), "{done:?}");

    let is_there = || exec(platform, "db", "grep -qx sleep /proc/*/comm").code == 0;
    let mut child = platform
        .atoll()
        .start(Path::new("/"), &["exec", "stock/db", "--", "sh", "-c", "timeout 600 sleep 600 | cat"]);
    wait_until("the command runs", SOON, is_there);
    child.kill().unwrap();
    child.wait().unwrap();
    wait_until("it ends with its client", SOON, || !is_there());
}

fn data_survives_a_restart_and_a_restore(platform: &Platform) {
    let sql = |text: &str| sh(platform, "db", &format!("psql -qAtc '{text}'"));
    sql("create table t (n int); insert into t values (1)");
    let _restarted = platform.atoll().run(&["restart", "stock/db"]).expect_code(0);
    assert_eq!(sql("select sum(n) from t"), "1");
    let _made = platform.atoll().run(&["backups", "create", "stock/db"]).expect_code(0);
    assert_eq!(sh(platform, "db", "grep -c 'CREATE TABLE' $PGDATA/dump.sql"), "1", "`before` has run");
    sql("insert into t values (2)");
    let listed = platform.api("/v1/backups?app=stock");
    let id = listed[0]["id"].as_str().unwrap();
    let _restored = platform.atoll().run(&["backups", "restore", id]).expect_code(0);
    assert_eq!(sql("select sum(n) from t"), "1");
}

/// The entrypoint turns options into a command of `redis-server`.
fn a_job_passes_the_entrypoint(platform: &Platform) {
    let job = platform.atoll().run(&["run", "stock/cache", "--", "--version"]).expect_code(0);
    assert!(job.stdout.contains("v="), "{job:?}");
}

fn the_image_s_healthcheck_counts(platform: &Platform) {
    let state = || {
        platform.instances("stock").iter().find(|one| one["service"] == "web").map(|one| one["state"].clone())
    };
    sh(platform, "web", "touch /tmp/broken");
    wait_until("it is unhealthy", SOON, || state().is_some_and(|state| state == "unhealthy"));
}

fn the_writable_layer_is_limited(platform: &Platform) {
    let _killed_or_not = exec(platform, "cache", "head -c 10M /dev/zero | tee /large >/data/large");
    let logs = || platform.atoll().run(&["logs", "stock/cache"]).stdout;
    wait_until("it is killed", SOON, || logs().contains("more than its limit of 16 MiB"));
    wait_until("it starts afresh", SOON, || exec(platform, "cache", "test ! -e /large").code == 0);
}

fn a_missing_privilege_is_named(platform: &Platform, folder: &Path) {
    for (keys, named) in [
        ("args = [\"mknod\", \"/dev/disk\", \"b\", \"8\", \"0\"]", "the capability MKNOD"),
        ("read_only = true", "deploy it without `read_only`"),
    ] {
        let text = format!(
            "{HEAD}app = \"needy\"\n[service.cache]\nimage = \"redis:8\"\nprotocol = \"tcp\"\n{keys}\n"
        );
        fs::write(folder.join("needy.toml"), text).unwrap();
        let failed = platform.atoll().run_in(folder, &["deploy", "-f", "needy.toml"]);
        assert!(failed.code == 3 && failed.stderr.contains(named), "{failed:?}");
    }
}
