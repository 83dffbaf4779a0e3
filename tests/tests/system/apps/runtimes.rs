//! The conformance suite: one app in each runtime. The manual's table has the expected results.

use crate::data::disk_images::UnmountGuard;
use crate::security::virtual_machine;
use atoll_testkit::containers::{Dockerd, Engine, write_image};
use atoll_testkit::{CliOutput, Options, Platform, require, wait_for, wait_until};
use rustix::mount::{MountPropagationFlags, mount_bind, mount_change};
use rustix::process::Signal;
use serde_json::Value;
use std::fs;
use std::io::{Read, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const MANUAL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/runtimes.md");
const PROBE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/runtime_probe.rs");
const TIMEOUT: Duration = Duration::from_secs(180);

const MANIFEST: &str = r#"manifest = 2
app = "probe"
regions.cdg.min = 1
secrets.key.generate = true

[service.web]
SOURCE
run = ["sh", "start"]
port = 8080
ports.admin = 9002
public = true
drain = "1s"
stop_signal = "SIGUSR1"
stop_timeout = "1m"
env = { KEY = { secret = "key" }, KEY_FILE = { secret = "key", as = "file" } }
volume = [{ name = "data" }]
check = [{ kind = "exec", run = ["sh", "-c", "busybox hostname >>$VOLUME_DATA/checked"], every = "10s", timeout = "1m", grace = "5m" }, { kind = "tcp", grace = "5m" }]
backup.before = ["sh", "-c", "./probe tcp 127.0.0.1:9003 >$VOLUME_DATA/dump"]

[service.client]
SOURCE
run = ["./probe", "serve-udp", "127.0.0.1:$PORT"]
protocol = "udp"
port = 5000
calls = ["web"]
xds = true
egress = []
resources.memory = "256MiB"
"#;

const START: &str = "trap 'echo signal >$VOLUME_DATA/stopped; exit' USR1
trap 'echo last-words; exit 5' USR2; echo $$ >$VOLUME_DATA/pid
echo to-output; echo to-errors >&2
./probe serve-tcp 0.0.0.0:9000 & ./probe serve-udp 0.0.0.0:9001 & ./probe serve-tcp $ATOLL_ADDRESS:9002 &
./probe serve-tcp 127.0.0.1:9003 & ./probe serve-tcp 127.0.0.1:$PORT & wait";

const SLEEPER: &str = r#"manifest = 2
app = "sleeper"
regions.cdg = { min = 0, max = 1 }

[service.web]
SOURCE
run = ["./probe", "serve-tcp", "0.0.0.0:$PORT"]
public = true
sleep = { after = "2s", hold = "2m" }
timeout.headers = "3m"
check = [{ kind = "tcp", grace = "5m" }]
"#;

const ONE_OFF: &str = r#"manifest = 2
app = "once"
regions.cdg.min = 1

[service.task]
SOURCE
run = ["sh", "-c", "echo result"]
port = false
restart = "on-failure"
"#;

/// Writes each number to two binary files, and notes at its start which ones they have.
const COUNTER: &str = r#"manifest = 2
app = "counter"
regions.cdg.min = 1

[service.db]
SOURCE
run = ["sh", "-c", '''cd $VOLUME_DATA; busybox cat a z >found; i=0
while i=$$((i + 1)); do printf '%09d\0' $$i 1<>a; printf '%09d\0' $$i 1<>z; done''']
port = false
volume = [{ name = "data" }]
check = [{ kind = "exec", run = ["sh", "-c", "test -s $VOLUME_DATA/z"], timeout = "1m", grace = "5m" }]
backup.max_pause = "1m"
"#;

const LIMITED: &str = r#"manifest = 2
app = "limited"
regions.cdg.min = 1

[service.web]
SOURCE
run = ["./probe", "serve-tcp", "0.0.0.0:$PORT"]
resources.disk = "20MiB"
check = [{ kind = "tcp", grace = "5m" }]
"#;

/// The name of a row in the manual, and a function that panics unless the runtime can do that.
type Case = (&'static str, fn(&Runtime));

const CASES: [Case; 22] = [
    ("visitors", |runtime| assert_eq!(runtime.visit("probe"), "198.18.0.3")),
    ("exec", |runtime| {
        let script = "busybox cat; ./probe tcp 127.0.0.1:9003; echo failure >&2; exit 9";
        let output =
            runtime.platform.atoll().run_with(&["exec", "probe/web", "--", "sh", "-c", script], b"input ");
        assert!(
            output.code == 9 && output.stdout == "input 127.0.0.1\n" && output.stderr.contains("failure"),
            "{output:?}"
        );
        // Input that the command leaves unread must not cost the end of its output.
        let mut command = runtime.platform.atoll().command();
        command.args(["exec", "probe/web", "--", "busybox", "head", "-c", "3000000", "/dev/zero"]);
        let output = command.stdin(fs::File::open("/dev/zero").unwrap()).output().unwrap();
        assert_eq!((output.status.code(), output.stdout.len()), (Some(0), 3_000_000), "{:?}", output.stderr);
    }),
    ("names", |runtime| {
        assert_eq!(runtime.sh("web", "busybox hostname"), "web");
        runtime.call("client", &["tcp web:8080", "tcp web.probe.internal:80", "tcp ${WEB_URL#*//}"]);
    }),
    ("ports", |runtime| {
        let by_address = format!("tcp {}:9000", runtime.sh("web", "echo $ATOLL_ADDRESS"));
        runtime.call("client", &["tcp web:9000", "tcp web:9002", &by_address]);
        assert!(runtime.sh("client", "! ./probe connect web:9003 2>&1").contains("refused"));
    }),
    ("forward", |runtime| {
        for (port, is_open) in
            [("0", true), ("0:8080", true), ("0:9000", true), ("0:9002", true), ("0:9004", false)]
        {
            let mut forward = super::exec::start(&runtime.platform.atoll(), &["forward", "probe/web", port]);
            let address = format!("127.0.0.1:{}", super::exec::port_of(&mut forward));
            let mut connection = std::net::TcpStream::connect(address).unwrap();
            connection.set_read_timeout(Some(TIMEOUT)).unwrap();
            let mut response = String::new();
            let result = connection
                .write_all(b"GET / HTTP/1.0\r\n\r\n")
                .and_then(|()| connection.read_to_string(&mut response));
            forward.kill().and_then(|()| forward.wait()).unwrap();
            assert_eq!(response.contains("200"), is_open, "{port}: {result:?} {response}");
        }
    }),
    ("UDP", |runtime| {
        runtime.call("client", &["udp web:9001"]);
        runtime.call("web", &["udp client:5000"]);
    }),
    ("egress", |runtime| {
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let connect = format!("./probe connect host.internal:{}", server.local_addr().unwrap().port());
        assert_eq!(runtime.sh("web", &connect), "connected");
        runtime.sh("client", &format!("! {connect}"));
    }),
    ("xDS", |runtime| {
        assert_eq!(runtime.sh("client", "./probe connect 127.0.0.1:$ATOLL_XDS_PORT"), "connected")
    }),
    ("secrets", |runtime| {
        assert_eq!(runtime.sh("web", "echo ${KEY:?}"), runtime.sh("web", "busybox cat $KEY_FILE"))
    }),
    ("checks", |runtime| assert!(runtime.sh("web", "busybox cat $VOLUME_DATA/checked").starts_with("web"))),
    ("logs", |runtime| {
        let logs = runtime.atoll(&["logs", "probe"]).stdout;
        assert!(logs.contains("to-output\n") && logs.contains("to-errors\n"), "{logs}");
    }),
    ("jobs", |runtime| {
        let output = runtime.atoll(&["run", "probe/client", "--", "sh", "-c", "echo result; exit 7"]);
        assert_eq!(output.expect_code(7).stdout, "result\n");
    }),
    ("volumes", |runtime| {
        runtime.sh("web", "echo first >$VOLUME_DATA/row");
        let _done = runtime.atoll(&["restart", "probe/web"]).expect_code(0);
        assert_eq!(runtime.sh("web", "busybox cat $VOLUME_DATA/row"), "first");
    }),
    ("signals", |runtime| assert_eq!(runtime.sh("web", "busybox cat $VOLUME_DATA/stopped"), "signal")),
    ("backups", |runtime| {
        runtime.sh("web", "cd $VOLUME_DATA; echo dir $(busybox pwd -P) >server.conf");
        let _done = runtime.atoll(&["backups", "create", "probe/web"]).expect_code(0);
        runtime.sh("web", "echo second >$VOLUME_DATA/row");
        let backups = runtime.platform.api("/v1/backups?app=probe");
        let restore =
            runtime.atoll(&["backups", "restore", backups[0]["id"].as_str().unwrap()]).expect_code(0);
        assert_eq!(runtime.sh("web", "cd $VOLUME_DATA; busybox cat row dump"), "first\n127.0.0.1");
        // A stored path leads to the restored data, or else the restore says that it doesn't.
        let at_stored_path =
            runtime.sh("web", "read key path <$VOLUME_DATA/server.conf; busybox cat $path/row");
        let is_warned = restore.stderr.contains("`data/server.conf` has a path that changes");
        assert_eq!(at_stored_path, if is_warned { "second" } else { "first" }, "{restore:?}");
    }),
    ("retained data", |runtime| {
        runtime.sh("client", "busybox mkdir uploads; echo a-picture >uploads/one; echo a-post >posts.json");
        let _done = runtime.atoll(&["restart", "probe/client"]).expect_code(0);
        let list = runtime.atoll(&["volumes", "retained", "probe", "-o", "json"]).json();
        let id = list["archives"][0]["id"].as_str().unwrap();
        let archive = runtime.atoll(&["volumes", "download", id, "-", "--app", "probe"]).stdout;
        assert!(archive.contains("a-picture") && archive.contains("a-post"));
    }),
    ("limits", |runtime| {
        let output = runtime.atoll(&["run", "probe/client", "--", "./probe", "allocate"]);
        assert!(
            output.code != 0 && format!("{output:?}").contains("needed more than its limit"),
            "{output:?}"
        );
    }),
    ("exit causes", |runtime| {
        let _ends_too = runtime.atoll(&[
            "exec",
            "probe/web",
            "--",
            "sh",
            "-c",
            "kill -USR2 $(busybox cat $VOLUME_DATA/pid)",
        ]);
        let exit = wait_for("the program ends", TIMEOUT, || {
            runtime
                .platform
                .instances("probe")
                .iter()
                .map(|one| one["last_exit"].clone())
                .find(Value::is_object)
        });
        assert!(
            exit["status"] == 5 && exit["output_tail"].as_str().unwrap().contains("last-words"),
            "{exit}"
        );
    }),
    ("sleep", |runtime| {
        let _done = runtime.atoll(&["delete", "probe", "--yes"]).expect_code(0);
        runtime.deploy(SLEEPER);
        wait_until("it sleeps", TIMEOUT, || {
            runtime.platform.instances("sleeper").iter().any(|one| one["asleep"] == true && one["pid"] == 0)
        });
        assert_eq!(runtime.visit("sleeper"), "198.18.0.3");
    }),
    ("snapshots", |runtime| {
        runtime.deploy(COUNTER);
        let mut warnings = String::new();
        // The writer may get no CPU time during so short a backup.
        wait_until("a backup pauses it", TIMEOUT, || {
            warnings = runtime.atoll(&["backups", "create", "counter/db"]).expect_code(0).stderr;
            runtime.atoll(&["logs", "counter"]).stdout.contains("atoll: paused for")
        });
        assert!(!warnings.contains("inconsistent"), "{warnings}");
        let backups = runtime.platform.api("/v1/backups?app=counter");
        let _done = runtime.atoll(&["backups", "restore", backups[0]["id"].as_str().unwrap()]).expect_code(0);
        let found =
            runtime.atoll(&["exec", "counter/db", "--", "sh", "-c", "busybox cat $VOLUME_DATA/found"]).stdout;
        let numbers =
            Vec::from_iter(found.split_terminator('\0').map(|number| number.parse::<u64>().unwrap()));
        assert!(matches!(numbers[..], [a, z] if a == z || a == z + 1), "{numbers:?}");
        let _done = runtime.atoll(&["delete", "counter", "--yes"]).expect_code(0);
    }),
    ("restart policy", |runtime| {
        runtime.deploy(ONE_OFF);
        wait_until("it completes", TIMEOUT, || runtime.platform.instances("once")[0]["completed"] == true);
        assert_eq!(runtime.atoll(&["logs", "once"]).stdout.matches("result\n").count(), 1);
    }),
    ("disk limits", |runtime| {
        runtime.platform.set("cdg1-host", "host", "hard_disk_limits", "true");
        runtime.platform.restart("cdg1-host", Signal::TERM);
        runtime.deploy(LIMITED);
        let sh = |script: &str| runtime.atoll(&["exec", "limited/web", "--", "sh", "-c", script]);
        let _written = sh("busybox mkdir uploads; echo a-picture >uploads/one").expect_code(0);
        // The image declares the second as a `VOLUME`.
        for folder in [".", "cache"] {
            let output = sh(&format!(
                "busybox mkdir -p {folder}; busybox dd if=/dev/zero of={folder}/log bs=1M count=30 conv=fsync"
            ));
            assert!(output.stderr.contains("No space left"), "{output:?}");
            let _has_room = sh(&format!("busybox rm {folder}/log; echo a >{folder}/small")).expect_code(0);
        }
        assert_eq!(runtime.platform.instances("limited")[0]["restarts"], 0);
        let _done = runtime.atoll(&["restart", "limited"]).expect_code(0);
        let list = runtime.atoll(&["volumes", "retained", "limited", "-o", "json"]).json();
        let id = list["archives"][0]["id"].as_str().unwrap();
        assert!(
            runtime.atoll(&["volumes", "download", id, "-", "--app", "limited"]).stdout.contains("a-picture")
        );
        let _done = runtime.atoll(&["delete", "limited", "--yes"]).expect_code(0);
        let data = format!("{}/", runtime.platform.data().display());
        wait_until("the images are unmounted", TIMEOUT, || {
            !fs::read_to_string("/proc/self/mounts").unwrap().contains(&data)
        });
    }),
];

struct Runtime {
    platform: Platform,
    /// Builds the image, if the runtime needs one.
    builder: Option<Engine>,
}

impl Runtime {
    fn atoll(&self, words: &[&str]) -> CliOutput {
        self.platform.atoll().run(words)
    }

    #[track_caller]
    fn sh(&self, service: &str, script: &str) -> String {
        let output = self.atoll(&["exec", &format!("probe/{service}"), "--", "sh", "-ec", script]);
        output.expect_code(0).stdout.trim().to_owned()
    }

    /// Each call must arrive from the caller's address.
    #[track_caller]
    fn call(&self, caller: &str, calls: &[&str]) {
        let output = self.sh(caller, &format!("echo $ATOLL_ADDRESS; ./probe {}", calls.join("; ./probe ")));
        let lines = Vec::from_iter(output.lines());
        assert_eq!(lines, vec![lines[0]; calls.len() + 1]);
    }

    fn visit(&self, app: &str) -> String {
        self.platform.curl(&self.platform.edges()[0], app, "/").arguments(["-m", "180"]).run().text()
    }

    fn deploy(&self, manifest: &str) {
        let source =
            if self.builder.is_some() { "build.context = \".\"" } else { "files = [\"start\", \"probe\"]" };
        let folder = self.platform.manifest("probe", &manifest.replace("SOURCE", source));
        let mut deploy = self.platform.atoll().command();
        deploy.arg("deploy").current_dir(&folder);
        let program = match &self.builder {
            Some(builder) => {
                write_image(&folder, &[("start", START)]);
                if manifest == LIMITED {
                    let file = folder.join("Dockerfile");
                    fs::write(&file, fs::read_to_string(&file).unwrap() + "VOLUME /cache\n").unwrap();
                }
                builder.lend(deploy.arg("--local-build"));
                folder.join("root/probe")
            }
            None => fs::write(folder.join("start"), START).map(|()| folder.join("probe")).unwrap(),
        };
        build_probe(&program);
        let _deployed = CliOutput::from(deploy.output().unwrap()).expect_code(0);
    }

    /// Runs all cases, and compares the results with a column of the manual.
    fn check(self, column: &str) {
        let _guard = UnmountGuard(self.platform.data());
        self.deploy(MANIFEST);
        assert_eq!(self.platform.instances("probe")[0]["separated"] == "vm", column.ends_with("microVM"));
        let passes = |case: fn(&Self)| catch_unwind(AssertUnwindSafe(|| case(&self))).is_ok();
        let results = CASES.map(|(name, case)| (name, if passes(case) { "yes" } else { "no" }));
        let manual = fs::read_to_string(MANUAL).unwrap();
        let rows =
            manual.lines().skip_while(|line| !line.starts_with('|')).map_while(|line| line.strip_prefix('|'));
        let rows = Vec::from_iter(rows.map(|row| Vec::from_iter(row.split('|').map(str::trim))));
        let position = rows[0].iter().position(|title| *title == column).unwrap();
        assert_eq!(results[..], Vec::from_iter(rows[2..].iter().map(|row| (row[0], row[position]))));
    }
}

/// Compiles a static program that serves and makes connections, and tells each caller its address.
pub(crate) fn build_probe(program: &Path) {
    let options = ["--edition=2024", "-Ctarget-feature=+crt-static", "-Cstrip=symbols", PROBE, "-o"];
    let _built =
        CliOutput::from(Command::new("rustc").args(options).arg(program).output().unwrap()).expect_code(0);
}

fn start(arguments: &[&str]) -> Platform {
    Platform::start(Options::regions(&["cdg"]).arguments(arguments))
}

#[test]
fn program() {
    require!("basics", "root", "namespaces", "loop", "ext4", "busybox");
    Runtime { platform: start(&[]), builder: None }.check("program");
}

#[test]
fn sandbox() {
    require!("basics", "root", "namespaces", "loop", "ext4", "busybox");
    Runtime { platform: start(&["--sandbox"]), builder: None }.check("sandbox");
}

#[test]
fn podman() {
    require!("basics", "root", "namespaces", "loop", "ext4", "busybox", "containers");
    // Only this engine has the driver `overlay`, as servers have.
    let Some(engine) = Engine::with_stock_images() else { return };
    Runtime { platform: start(&["--engine", &engine.url()]), builder: Some(engine) }.check("podman");
}

#[test]
fn docker() {
    require!("basics", "root", "namespaces", "loop", "ext4", "busybox", "containers", "dockerd");
    let (Some(builder), platform) = (Engine::start(), start(&[])) else { return };
    // The daemon has a mount namespace of its own, and must see the host's disk images, as it does under systemd.
    mount_bind(platform.data(), platform.data()).unwrap();
    mount_change(platform.data(), MountPropagationFlags::SHARED).unwrap();
    let dockerd = Dockerd::start();
    platform.set("cdg1-host", "host", "engine", &format!("{:?}", dockerd.url()));
    platform.restart("cdg1-host", Signal::TERM);
    Runtime { platform, builder: Some(builder) }.check("Docker");
}

#[test]
fn microvm() {
    require!("basics", "root", "namespaces", "loop", "ext4", "busybox", "qemu", "kernel", "ip", "tun");
    Runtime { platform: virtual_machine::start(), builder: None }.check("microVM");
}

#[test]
fn microvm_with_image() {
    require!(
        "basics",
        "root",
        "namespaces",
        "loop",
        "ext4",
        "busybox",
        "containers",
        "qemu",
        "kernel",
        "ip",
        "tun"
    );
    // This engine has the driver `overlay`, which user namespaces need.
    let Some(engine) = Engine::with_stock_images() else { return };
    let platform = start(&["--engine", &engine.url()]);
    virtual_machine::enable(&platform, "on");
    let _required =
        platform.operator().run(&["orgs", "quota", "globex", "--require-microvms", "true"]).expect_code(0);
    Runtime { platform, builder: Some(engine) }.check("image in a microVM");
}
