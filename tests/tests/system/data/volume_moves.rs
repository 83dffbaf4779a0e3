//! Volumes move between hosts and lose no write, whatever fails. A full one stops only its own program.

use crate::support::extra_host::ExtraHost;
use atoll_testkit::{CliOutput, Options, Platform, processes, require, wait_for, wait_until};
use serde_json::Value;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(90);

/// Counts requests in a memory map of its volume, as LMDB would. Files in `$MARKS` make it misbehave.
const LEDGER: &str = r#"
import mmap, os, signal, socket, sys, time
volume, region = os.environ["VOLUME_DATA"], os.environ["ATOLL_REGION"]
marked = lambda name: os.path.exists(os.path.join(os.environ["MARKS"], name))
if marked("broken-in-" + region): sys.exit("no such library")
def stop(*_):
    open(os.path.join(os.environ["MARKS"], "stopping"), "w").close()
    while marked("slow-stop"): time.sleep(0.05)
    sys.exit(0)
signal.signal(signal.SIGTERM, stop)
if not os.path.exists(volume + "/db"): open(volume + "/db", "wb").write(bytes(8) + os.urandom(8 << 20))
file = open(volume + "/db", "r+b")
db = mmap.mmap(file.fileno(), 0)
server = socket.create_server(("127.0.0.1", int(os.environ["PORT"])))
while True:
    with server.accept()[0] as stream:
        request = stream.recv(65536)
        if not request: continue
        while b"/fill" in request:
            open(volume + "/log", "ab").write(bytes(1 << 20)); time.sleep(0.02)
        count = int.from_bytes(db[:8], "big") + 1
        db[:8] = count.to_bytes(8, "big")
        stream.sendall(b"HTTP/1.1 200 OK\r\nCache-Control: no-store\r\nConnection: close\r\n\r\n%d %s" % (count, region.encode()))
"#;

pub(super) struct Ledger {
    pub(super) platform: Platform,
    pub(super) marks: PathBuf,
    count: u64,
}

impl Ledger {
    pub(super) fn start(regions: &[&'static str], volume_keys: &str) -> Self {
        let platform = Platform::start(Options::regions(regions));
        let ledger = Self { marks: platform.scratch("marks"), platform, count: 0 };
        let _deployed = ledger.deploy("cdg", volume_keys).expect_code(0);
        ledger
    }

    pub(super) fn deploy(&self, region: &str, volume_keys: &str) -> CliOutput {
        let text = format!(
            "manifest = 1\napp = 'ledger'\nregions.{region}.min = 1\n[service.web]\nrun = ['python3', 'ledger.py']\n\
             files = ['ledger.py']\npublic = true\nstop_timeout = '2m'\nenv.MARKS = {:?}\n\
             [[service.web.volume]]\nname = 'data'\n{volume_keys}",
            self.marks
        );
        let folder = self.platform.manifest("ledger", &text);
        fs::write(folder.join("ledger.py"), LEDGER).unwrap();
        self.platform.atoll().run_in(&folder, &["deploy"])
    }

    /// Makes a request, which must count on from the one before. Returns the region; `None` if it failed.
    pub(super) fn try_write(&mut self) -> Option<String> {
        let answer = self.platform.curl(&self.platform.edges()[0], "ledger", "/").run();
        let text = (answer.status == 200).then_some(answer.text())?;
        let (count, region) = text.split_once(' ').unwrap();
        self.count += 1;
        assert_eq!(count, self.count.to_string(), "a write was lost");
        Some(region.to_owned())
    }

    pub(super) fn write(&mut self) -> String {
        self.try_write().expect("no request fails")
    }

    /// Runs a command under load.
    pub(super) fn run(&mut self, words: &[&str]) -> CliOutput {
        let atoll = self.platform.atoll();
        std::thread::scope(|scope| {
            let command = scope.spawn(|| atoll.run(words));
            wait_until("the command ends", PATIENCE, || {
                self.write();
                command.is_finished()
            });
            command.join().unwrap()
        })
    }

    /// The volumes that the service has; `null` while control is away.
    fn volumes(&self) -> Value {
        let listed = self.platform.atoll().run(&["volumes", "-o", "json"]);
        let all: Vec<Value> = serde_json::from_str(&listed.stdout).unwrap_or_default();
        all.into_iter().find(|set| set["state"] != "replaced").unwrap_or_default()
    }

    pub(super) fn id(&self) -> String {
        self.volumes()["id"].as_str().unwrap().to_owned()
    }

    pub(super) fn folder_on(&self, host: &str) -> PathBuf {
        self.platform.data().join("nodes").join(host).join("volumes").join(self.id())
    }

    pub(super) fn mark(&self, name: &str, is_set: bool) {
        let _was_so = if is_set {
            fs::write(self.marks.join(name), "")
        } else {
            fs::remove_file(self.marks.join(name))
        };
    }
}

#[test]
fn a_drain_takes_volumes_along_and_no_request_fails() {
    require!("basics");
    let mut ledger = Ledger::start(&["cdg"], "");
    let (id, old) = (ledger.id(), ledger.folder_on("cdg1-host"));
    let alone = ledger.platform.operator().run(&["drain", "cdg1-host", "--move-volumes"]).expect_code(1);
    assert!(alone.stderr.contains("no other host") && !alone.stderr.contains("can be stopped"), "{alone:?}");
    let _host = ExtraHost::join(&ledger.platform, "cdg1-other");
    let drained = ledger.platform.operator().run(&["drain", "cdg1-host", "--move-volumes"]).expect_code(0);
    assert!(drained.stderr.contains("with a pause of") && !drained.stderr.contains("WARNING"), "{drained:?}");
    assert_eq!((ledger.id(), &ledger.volumes()["host"]), (id.clone(), &"cdg1-other".into()));
    wait_until("the old copy is removed", PATIENCE, || !old.exists());
    assert!(ledger.run(&["volumes", "move", &id]).expect_code(1).stderr.contains("is drained"));
    let _over = ledger.platform.operator().run(&["drain", "cdg1-host", "--off"]).expect_code(0);
    let back = wait_for("the host takes instances", PATIENCE, || {
        Some(ledger.run(&["volumes", "move", &id, "-o", "json"]))
            .filter(|moved| !moved.stderr.contains("is drained"))
    });
    assert_eq!(back.expect_code(0).json()["to"], "cdg1-host");
}

#[test]
fn an_instance_follows_its_volumes_to_another_region() {
    require!("basics");
    let mut ledger = Ledger::start(&["cdg", "was"], "");
    let id = ledger.id();
    let _backed_up = ledger.platform.atoll().run(&["backups", "create", "ledger/web"]).expect_code(0);
    ledger.mark("broken-in-was", true);
    let failed = ledger.platform.atoll().run(&["volumes", "move", &id, "--to", "was"]).expect_code(1);
    assert!(
        failed.stderr.contains("no such library") && failed.stderr.contains("is kept as volumes"),
        "{failed:?}"
    );
    assert_eq!(wait_for("the old copy serves", PATIENCE, || ledger.try_write()), "cdg");
    ledger.mark("broken-in-was", false);

    let moved = ledger.run(&["volumes", "move", &id, "--to", "was"]).expect_code(0);
    assert!(moved.stderr.contains("runs in was in place of cdg"), "{moved:?}");
    let former = ledger.run(&["logs", "ledger", "--previous"]).expect_code(0);
    assert!(former.stdout.contains("no such library"), "{former:?}");
    // Neither manifest starts an instance without the data.
    for (region, keys) in [("cdg", "size = '1GiB'"), ("was", "")] {
        let _deployed = ledger.deploy(region, keys).expect_code(0);
        assert_eq!((ledger.write(), ledger.id()), ("was".to_owned(), id.clone()));
    }
    let backup = ledger.platform.api("/v1/backups")[0]["id"].as_str().unwrap().to_owned();
    let _restored = ledger.platform.atoll().run(&["backups", "restore", &backup]).expect_code(0);
    assert!(ledger.id() != id && ledger.volumes()["host"] == "was1-host");
}

#[test]
fn after_any_fault_the_old_copy_serves() {
    require!("basics");
    let mut ledger = Ledger::start(&["cdg", "was"], "");
    let (id, copy) = (ledger.id(), ledger.folder_on("was1-host"));
    // As `atoll drain --move-volumes` leaves it: the reconciler places nothing there.
    let _drained = ledger.platform.operator().run(&["drain", "cdg1-host"]).expect_code(0);
    for is_stopping in [false, true] {
        for victim in ["cdg1-control", "cdg1-host", "was1-host", "nobody"] {
            ledger.mark("slow-stop", true);
            ledger.mark("stopping", false);
            wait_until("the move is accepted", PATIENCE, || {
                ledger.platform.atoll().run(&["volumes", "move", &id, "--to", "was", "--no-wait"]).code == 0
            });
            wait_until("the move is under way", PATIENCE, || match is_stopping {
                true => ledger.marks.join("stopping").exists(),
                false => copy.join("data/db").exists(),
            });
            match victim {
                "nobody" => {
                    drop(ledger.platform.atoll().run(&["volumes", "move", &id, "--cancel"]).expect_code(0))
                }
                node => processes::kill(ledger.platform.node_named(node).pid),
            }
            wait_until("the move has failed", PATIENCE, || {
                ledger.volumes()["latest_move"]["state"] == "failed"
            });
            ledger.mark("slow-stop", false);
            assert_eq!(wait_for("the old copy serves", PATIENCE, || ledger.try_write()), "cdg", "{victim}");
            wait_until("the new copy is removed", PATIENCE, || !copy.exists());
        }
    }
    let _moved = ledger.run(&["volumes", "move", &id, "--to", "was"]).expect_code(0);
    assert_eq!(ledger.write(), "was");
    let events = ledger.run(&["events", "ledger"]).expect_code(0).stdout;
    assert!(
        events.contains("to was1-host has failed") && events.contains("to was1-host is done"),
        "{events}"
    );
    assert!(!events.contains("crash"), "{events}");
}

#[test]
fn a_full_volume_stops_its_program_until_it_gets_more_room() {
    require!("basics");
    let mut ledger = Ledger::start(&["cdg"], "size = '20MiB'");
    ledger.write();
    let too_small = ledger.deploy("cdg", "size = '2MiB'").expect_code(3);
    assert!(too_small.stderr.contains("volume `data` is full"), "{too_small:?}");
    ledger.write();
    let _cut_off = ledger.platform.curl(&ledger.platform.edges()[0], "ledger", "/fill").run();
    wait_until("the status says why", PATIENCE, || {
        ledger.platform.instances("ledger").iter().any(|instance| instance.to_string().contains("is full"))
    });
    let written = fs::metadata(ledger.folder_on("cdg1-host").join("data/log")).unwrap().len();
    assert!(written < 300 << 20, "{written}");
    let _deployed = ledger.deploy("cdg", "size = '1GiB'").expect_code(0);
    ledger.write();
}
