//! Programs in virtual machines of their own, emulated: that takes both cores.

use atoll_testkit::containers::Engine;
use atoll_testkit::{Options, Platform, free_port, require, wait_for, wait_until};
use rustix::process::Signal;
use std::fs;
use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const MANIFEST: &str = r#"manifest = 1
app = "boxed"

[regions]
cdg = { min = 1 }

[service.web]
run    = ["busybox", "httpd", "-f", "-p", "127.0.0.1:$PORT", "-h", "."]
files  = ["page"]
public = true

[service.worker]
run   = ["sh", "-c", "$EXIT"]
files = ["call"]
port  = false
calls = ["web"]

[[allow]]
from = ["worker"]
to   = "web"
"#;

const WORKER: &str = r#"manifest = 2
app = "worker"
regions.cdg.min = 1

[service.main]
run = ["sleep", "1000"]
port = false
stop_timeout = "1s"
"#;

/// Starts a platform whose host gives each program a microVM.
pub(crate) fn start() -> Platform {
    let platform = Platform::start(Options::regions(&["cdg"]));
    enable(&platform, "vm");
    platform
}

/// Gives the host `[host.vm]`, and this value of `sandbox`.
pub(crate) fn enable(platform: &Platform, sandbox: &str) {
    let images = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/vm");
    let made = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../infra/vm/build"))
        .arg(&images)
        .output()
        .unwrap();
    assert!(made.status.success(), "{made:?}");
    let config = platform.data().join("nodes/cdg1-host.toml");
    let text = fs::read_to_string(&config).unwrap();
    assert!(text.contains("sandbox = \"off\"\n"), "{text}");
    // Emulated, since not every machine has KVM.
    let vm = format!("\n[host.vm]\nimages = {:?}\naccelerator = \"tcg\"\n", images.canonicalize().unwrap());
    fs::write(&config, text.replace("sandbox = \"off\"\n", &format!("sandbox = {sandbox:?}\n")) + &vm)
        .unwrap();
    platform.restart("cdg1-host", Signal::TERM);
    let folder = platform.manifest("trial", &format!("{WORKER}microvm = true"));
    wait_until("control has heard of it", Duration::from_secs(60), || {
        platform.atoll().run_in(&folder, &["plan"]).code == 0
    });
}

#[test]
fn a_program_runs_in_a_virtual_machine() {
    require!("basics", "root", "qemu", "kernel", "busybox", "ip", "tun");
    let platform = start();
    let folder = platform.manifest("boxed", &MANIFEST.replace("$EXIT", "sleep 1000"));
    fs::write(folder.join("page"), "hello").unwrap();
    fs::write(
        folder.join("call"),
        "#!/bin/sh\nprintf '\\r\\n'; busybox wget -q -O - $WEB_URL/page; uname -r\n",
    )
    .unwrap();
    platform.deploy(&folder);
    let edge = platform.edges().remove(0);
    assert_eq!(platform.curl(&edge, "boxed", "/page").run().text(), "hello");
    let note = platform.atoll().run(&["status", "boxed"]).expect_code(0).stderr;
    assert!(note.contains("a virtual machine of its own"), "{note}");
    // It calls another service, has a kernel of its own, and its exit status is the program's.
    drop(platform.manifest("boxed", &MANIFEST.replace("$EXIT", "sh call; id -u; exit 7")));
    platform.deploy(&folder);
    let exit = wait_for("the program ends", Duration::from_secs(60), || {
        let instances = platform.api("/v1/instances?app=boxed").as_array().cloned().unwrap_or_default();
        instances.into_iter().map(|instance| instance["last_exit"].clone()).find(|exit| exit["status"] == 7)
    });
    let own_kernel = Command::new("uname").arg("-r").output().unwrap().stdout;
    let tail = exit["output_tail"].as_str().unwrap();
    assert!(tail.contains("hello"), "{tail}");
    assert!(!tail.contains(String::from_utf8(own_kernel).unwrap().trim()), "{tail}");
}

#[test]
fn a_guest_is_healthy_only_with_its_udp_ports() {
    require!("basics", "root", "qemu", "kernel", "busybox", "ip", "tun");
    let (platform, listen) = (start(), free_port());
    let manifest = |bound: u16| {
        let text = format!(
            r#"manifest = 2
app = "echo"
regions.cdg.min = 1
udp = [{{ listen = {listen}, to = "main", port = "echo" }}]
[service.main]
run = ["sh", "-c", "./probe serve-udp 0.0.0.0:53 & ./probe serve-udp 127.0.0.1:{bound}"]
files = ["probe"]
protocol = "udp"
port = 53
ports.echo = {{ port = 7, protocol = "udp" }}
stop_timeout = "1s"
"#
        );
        let folder = platform.manifest("echo", &text);
        crate::apps::runtimes::build_probe(&folder.join("probe"));
        folder
    };
    platform.deploy(&manifest(7));
    let failed = platform.atoll().run_in(&manifest(8), &["deploy"]).expect_code(3);
    assert!(failed.stderr.contains("nothing receives IPv4 datagrams on UDP port 7"), "{}", failed.stderr);
    let client = UdpSocket::bind("127.0.0.1:0").unwrap();
    client.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
    wait_until("the first revision answers", Duration::from_secs(60), || {
        client.send_to(b"ping", ("127.0.0.1", listen)).and_then(|_| client.recv(&mut [0; 512])).is_ok()
    });
}

const JOURNAL: &str = r#"manifest = 1
app = "journal"
regions.cdg.min = 1

[service.web]
run = ["sh", "start"]
files = ["start", "cgi-bin/"]
public = true
stop_signal = "SIGINT"
volume = [{ name = "data" }]
check = [{ kind = "exec", run = ["test", "-e", "/dev/shm/in-guest"], timeout = "30s", grace = "5m" }, { kind = "tcp", grace = "5m" }]
backup.before = ["sh", "-c", "cat /dev/shm/in-guest >>$ATOLL_DUMP_DIR/dump && cat $ATOLL_DUMP_DIR/dump >>$VOLUME_DATA/log"]
"#;
const START: &str = "trap 'echo stopped >>$VOLUME_DATA/log; exit' INT; echo hook >/dev/shm/in-guest
busybox httpd -f -p 127.0.0.1:$PORT";
const APPEND: &str = "#!/bin/sh\necho; echo app >>$VOLUME_DATA/log; cat $VOLUME_DATA/log\n";
const WRITE_BESIDE_MMAP: &str = r#"cd $VOLUME_DATA; printf 00 >page; /usr/bin/python3 -ISc '
import mmap, os
file = os.open("page", os.O_RDWR)
page = mmap.mmap(file, 2)
page[0] = ord("1")
os.pwrite(file, b"2", 1)
os.fsync(file)
page.flush()'; cat page"#;
const WRITE_BESIDE_STAT: &str = "cd $VOLUME_DATA; : >rows; while [ ! -e done ]; do test -s rows; done &
for n in $(seq 500); do echo $n; done >>rows; : >done; wait; seq 500 | cmp - rows";

#[test]
fn the_program_its_commands_and_backups_see_one_volume() {
    require!("basics", "root", "qemu", "kernel", "busybox", "ip", "tun");
    let platform = start();
    let (folder, atoll) = (platform.manifest("journal", JOURNAL), platform.atoll());
    fs::create_dir(folder.join("cgi-bin")).unwrap();
    fs::write(folder.join("start"), START).unwrap();
    fs::write(folder.join("cgi-bin/append"), APPEND).unwrap();
    fs::set_permissions(folder.join("cgi-bin/append"), fs::Permissions::from_mode(0o755)).unwrap();
    platform.deploy(&folder);
    let append = || platform.curl(&platform.edges()[0], "journal", "/cgi-bin/append").run().text();
    let exec = |script: &str| atoll.run(&["exec", "journal/web", "--", "sh", "-c", script]);
    assert_eq!(append(), "app\n");
    assert!(
        exec("echo exec >>$VOLUME_DATA/log; echo failure >&2; exit 9")
            .expect_code(9)
            .stderr
            .contains("failure")
    );
    assert_eq!(append(), "app\nexec\napp\n");
    assert_eq!(exec(WRITE_BESIDE_MMAP).expect_code(0).stdout, "12");
    let _whole = exec(WRITE_BESIDE_STAT).expect_code(0);
    let _backup = atoll.run(&["backups", "create", "journal/web"]).expect_code(0);
    let backup = platform.api("/v1/backups?app=journal")[0]["id"].as_str().unwrap().to_owned();
    let _with_new_dump = atoll.run(&["backups", "create", "journal/web"]).expect_code(0);

    platform.restart("cdg1-host", Signal::KILL);
    wait_for("the next host finds the agent", Duration::from_secs(60), || {
        (exec("cat /dev/shm/in-guest").stdout == "hook\n").then_some(())
    });
    let _restart = atoll.run(&["restart", "journal"]).expect_code(0);
    assert_eq!(append(), "app\nexec\napp\nhook\nhook\nstopped\napp\n");
    let _restore = atoll.run(&["backups", "restore", &backup]).expect_code(0);
    assert_eq!(append(), "app\nexec\napp\nhook\napp\n");
}

const STUBBORN: &str = r#"manifest = 2
app = "store"
regions.cdg.min = 1
service.client = { run = ["sleep", "1000"], port = false, stop_timeout = "1s" }

[service.db]
run = ["sh", "start"]
files = ["start"]
microvm = true
port = false
drain = "1s"
stop_timeout = "1s"
volume = [{ name = "data" }]
"#;
/// Writes without a sync until it is killed. Its successor reports the last line, and listens.
const WRITER: &str = r#"cd $VOLUME_DATA
[ -e log ] && echo "found $(tail -n 1 log)" && { sleep 1000 | busybox nc -l -p 7000; exit; }
trap '' TERM; exec 3>log
while sleep 0.05; do n=$((n + 1)); echo $n >&3; echo "wrote $n"; done"#;
const WAITER: &str = "import socket, time
for _ in range(100):
    try: server = socket.create_connection(('db', 7000)); break
    except OSError: time.sleep(0.5)
server.send(b'connected\\n'); server.settimeout(60)
try: print(server.recv(1))
except ConnectionResetError: print('reset')";

#[test]
fn a_kill_loses_no_write_and_leaves_no_caller_waiting() {
    require!("basics", "root", "qemu", "kernel", "busybox", "ip", "tun");
    let platform = Platform::start(Options::regions(&["cdg"]));
    enable(&platform, "on");
    let (folder, atoll) = (platform.manifest("store", STUBBORN), platform.atoll());
    fs::write(folder.join("start"), WRITER).unwrap();
    platform.deploy(&folder);
    let last = |word: &str, options: &[&str]| {
        wait_for(word, Duration::from_secs(180), || {
            let logs = atoll.run(&[&["logs", "store/db"], options].concat()).stdout;
            logs.lines().rev().find_map(|line| Some(line.split_once(word)?.1.trim().to_owned()))
        })
    };
    last("wrote 20", &[]);
    let _restart = atoll.run(&["restart", "store/db"]).expect_code(0);
    let [found, written] =
        [last("found", &[]), last("wrote", &["--previous"])].map(|n| n.parse::<u32>().unwrap());
    assert!(found >= written, "{found} of {written}");

    let waiter = std::thread::scope(|scope| {
        let waiter = scope.spawn(|| atoll.run(&["exec", "store/client", "--", "python3", "-c", WAITER]));
        last("connected", &[]);
        let instances = platform.instances("store");
        let runner = &instances.iter().find(|one| one["service"] == "db").unwrap()["pid"];
        let qemu = fs::read_to_string(format!("/proc/{runner}/task/{runner}/children")).unwrap();
        atoll_testkit::processes::signal(qemu.trim().parse().unwrap(), Signal::KILL);
        waiter.join().unwrap()
    });
    assert_eq!(waiter.expect_code(0).stdout, "reset\n");
}

#[test]
fn an_operator_requires_them_for_an_organization() {
    require!("basics", "root", "qemu", "kernel", "busybox", "ip", "tun");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let run = |manifest: &str, words: &[&str], expected: &str| {
        let output = platform.atoll().run_in(&platform.manifest("worker", manifest), words);
        assert!(output.code != 0 && output.stderr.contains(expected), "{output:?}");
    };
    platform.deploy(&platform.manifest("worker", WORKER));
    let output = platform.operator().run(&["orgs", "quota", "globex", "--require-microvms", "true"]);
    assert!(output.expect_code(0).stderr.contains("until their next deploy: worker/main"));
    run(WORKER, &["deploy"], "cdg1-host runs no microVMs");

    enable(&platform, "on");
    run(&WORKER.replace("manifest = 2", "manifest = 1"), &["deploy"], "atoll convert");
    run(&WORKER.replace("port = false", "port = 61022"), &["deploy"], "Atoll's agent");
    let built = format!(
        "{WORKER}microvm = false\nresources.processes = 20\nbuild.command = \"cat /proc/cmdline >built\""
    );
    platform.deploy(&platform.manifest("worker", &built));
    let exec = |script: &str| platform.atoll().run(&["exec", "worker/main", "--", "sh", "-c", script]);
    assert_eq!(
        exec("cat built /proc/cmdline").expect_code(0).stdout.matches("no_timer_check panic=-1").count(),
        2
    );
    assert!(exec("for i in $(seq 30); do sleep 100 & done").stderr.contains("fork"));
    run(WORKER, &["rollback", "worker"], "must use microVMs");
}

const DATABASE: &str = r#"manifest = 2
app = "bank"
regions.cdg.min = 1

[service.db]
image = "postgres:17"
protocol = "tcp"
drain = "1s"
stop_timeout = "2m"
check = [{ kind = "exec", run = ["pg_isready", "-t", "60", "-h", "127.0.0.1"], every = "15s", grace = "10m", timeout = "1m" }]
env = { POSTGRES_PASSWORD = "a password", PGUSER = "postgres" }
volume = [{ name = "data", path = "/var/lib/postgresql/data" }]
backup.before = ["psql", "-c", "checkpoint"]
"#;

#[test]
#[ignore = "builds the stock images: tests/schedule has its tier"]
fn postgresql_keeps_its_data_through_a_restore_and_a_change_of_runtime() {
    require!("basics", "root", "qemu", "kernel", "busybox", "ip", "tun", "containers");
    let Some(engine) = Engine::with_stock_images() else { return };
    let platform = Platform::start(engine.options(&["cdg"]));
    enable(&platform, "on");
    let run = |words: &[&str]| platform.atoll().run(words).expect_code(0).stdout;
    let sql = |query: &str| run(&["exec", "bank/db", "--", "psql", "-qAtc", query]);
    let has_own_kernel = || sql("select pg_read_file('/proc/cmdline')").contains("no_timer_check panic=-1");
    platform.deploy(&platform.manifest("bank", &format!("{DATABASE}microvm = true")));
    assert!(has_own_kernel());
    sql("create table rows as select 1 as amount");
    run(&["backups", "create", "bank/db"]);
    sql("insert into rows values (10)");
    run(&["backups", "restore", platform.api("/v1/backups?app=bank")[0]["id"].as_str().unwrap()]);
    assert_eq!(sql("insert into rows values (100); select sum(amount) from rows"), "101\n");

    platform.deploy(&platform.manifest("bank", DATABASE));
    assert!(!has_own_kernel());
    assert_eq!(sql("select sum(amount) from rows"), "101\n");
    run(&["delete", "bank", "--yes"]);
    wait_until("no container is left", Duration::from_secs(60), || engine.containers().is_empty());
}
