//! Programs in virtual machines of their own, emulated: that takes both cores.

use atoll_testkit::{Options, Platform, require, wait_for};
use rustix::process::Signal;
use std::fs;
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

/// Starts a platform whose host gives each program a microVM.
pub(crate) fn start() -> Platform {
    let images = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/vm");
    let made = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../infra/vm/build"))
        .arg(&images)
        .output()
        .unwrap();
    assert!(made.status.success(), "{made:?}");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let config = platform.data().join("nodes/cdg1-host.toml");
    let text = fs::read_to_string(&config).unwrap();
    assert!(text.contains("sandbox = \"off\"\n"), "{text}");
    // Emulated, since not every machine has KVM.
    let vm = format!("\n[host.vm]\nimages = {:?}\naccelerator = \"tcg\"\n", images.canonicalize().unwrap());
    fs::write(&config, text.replace("sandbox = \"off\"\n", "sandbox = \"vm\"\n") + &vm).unwrap();
    platform.restart("cdg1-host", Signal::TERM);
    platform
}

#[test]
fn a_program_runs_in_a_virtual_machine() {
    require!("basics", "root", "qemu", "kernel", "busybox");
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
backup.before = ["sh", "-c", "cat /dev/shm/in-guest >>$VOLUME_DATA/log"]
"#;
const START: &str = "trap 'echo stopped >>$VOLUME_DATA/log; exit' INT; echo hook >/dev/shm/in-guest
busybox httpd -f -p 127.0.0.1:$PORT";
const APPEND: &str = "#!/bin/sh\necho; echo app >>$VOLUME_DATA/log; cat $VOLUME_DATA/log\n";

#[test]
fn the_program_its_commands_and_backups_see_one_volume() {
    require!("basics", "root", "qemu", "kernel", "busybox");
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
    let _backup = atoll.run(&["backups", "create", "journal/web"]).expect_code(0);
    let backup = platform.api("/v1/backups?app=journal")[0]["id"].as_str().unwrap().to_owned();

    platform.restart("cdg1-host", Signal::KILL);
    wait_for("the next host finds the agent", Duration::from_secs(60), || {
        (exec("cat /dev/shm/in-guest").stdout == "hook\n").then_some(())
    });
    let _restart = atoll.run(&["restart", "journal"]).expect_code(0);
    assert_eq!(append(), "app\nexec\napp\nhook\nstopped\napp\n");
    let _restore = atoll.run(&["backups", "restore", &backup]).expect_code(0);
    assert_eq!(append(), "app\nexec\napp\nhook\napp\n");
}
