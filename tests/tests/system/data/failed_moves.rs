//! A move whose program never becomes healthy on the new host loses no acknowledged write, and stops no other service.

use atoll_testkit::{Options, Platform, require, wait_until};
use std::fs;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(90);
const MANIFEST: &str = r#"manifest = 2
app = "notes"
regions.cdg.min = 1

[service.db]
run = ["python3", "db.py"]
files = ["db.py"]
port = 8000
drain = "1s"
timeout.headers = "1s"
check = [{ kind = "exec", run = ["sh", "-c", "test $ATOLL_REGION = cdg"] }]
volume = [{ name = "data" }]

[service.sharer]
run = ["sh", "-c", "echo $ATOLL_REGION >>$MARKS/sharer; exec sleep 3600"]
files = []
port = false
env.MARKS = "@MARKS"
volume = [{ name = "data", from = "db" }]

[service.client]
run = ["python3", "client.py"]
files = ["client.py"]
port = false
env.MARKS = "@MARKS"
"#;
/// Stores a request's path before it answers, at its main port and at another, and sets the file's time back. In
/// `was`, it soon ends.
const DB: &str = r#"import os, select, signal, socket
if os.environ["ATOLL_REGION"] == "was": signal.alarm(4)
servers = [socket.create_server(("", port)) for port in (8000, 8001)]
while True:
    with select.select(servers, [], [])[0][0].accept()[0] as stream:
        if request := stream.recv(9999).decode():
            with open(os.environ["VOLUME_DATA"] + "/log", "a") as log: print(request.split()[1][1:], file=log)
            os.utime(log.name, (0, 0))
            stream.sendall(b"HTTP/1.0 200 OK\r\nContent-Length: 3\r\n\r\n" + os.environ["ATOLL_REGION"].encode())
"#;
const CLIENT: &str = r#"import http.client, os, time
marks = os.environ["MARKS"]
for number in range(10000):
    try:
        connection = http.client.HTTPConnection("db", int(open(marks + "/port").read()), timeout=2)
        connection.request("POST", f"/{number}")
        if (response := connection.getresponse()).status == 200:
            print(number, response.read().decode(), file=open(marks + "/acknowledged", "a"))
    except (OSError, ValueError, http.client.HTTPException): pass
    time.sleep(0.1)
"#;

#[test]
fn a_move_is_undone_only_if_nothing_was_written() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    let marks = platform.scratch("marks");
    let read = |name: &str| fs::read_to_string(marks.join(name)).unwrap_or_default();
    let folder = platform.manifest("notes", &MANIFEST.replace("@MARKS", marks.to_str().unwrap()));
    fs::write(folder.join("db.py"), DB).unwrap();
    fs::write(folder.join("client.py"), CLIENT).unwrap();
    platform.deploy(&folder);
    let id = platform.api("/v1/volumes")[0]["id"].as_str().unwrap().to_owned();
    let move_under_load = |port: &str, valid_host: &str| {
        fs::write(marks.join("port"), port).unwrap();
        let count = read("acknowledged").lines().count();
        wait_until("the client writes", TIMEOUT, || read("acknowledged").lines().count() > count + 2);
        let failure = platform.atoll().run(&["volumes", "move", &id, "--to", "was"]).expect_code(1).stderr;
        let acknowledged = read("acknowledged");
        let volume = platform.data().join("nodes").join(valid_host).join("volumes").join(&id);
        let log = fs::read_to_string(volume.join("data/log")).expect(&failure);
        for (number, _) in acknowledged.lines().filter_map(|line| line.split_once(' ')) {
            assert!(log.lines().any(|line| line == number), "write {number} is lost: {failure}");
        }
        failure
    };

    assert!(move_under_load("8000", "cdg1-host").contains("the new copy is kept"));
    assert!(!read("sharer").contains("was"));
    assert!(move_under_load("8001", "was1-host").contains("so the volumes stay there"));
    assert!(read("acknowledged").contains("was"), "the members of a cluster need such calls");
}

#[test]
fn a_drain_stops_no_further_service_of_an_app_after_a_failed_move() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    let member = |name| {
        format!(
            "[service.{name}]\nrun = ['sh', '-c', 'test $ATOLL_REGION = cdg && exec sleep 3600']\nfiles = []\n\
             port = false\ncheck = [{{ kind = 'exec', run = ['sh', '-c', 'test $ATOLL_REGION = cdg'] }}]\n\
             volume = [{{ name = 'data' }}]\n"
        )
    };
    let members = ["one", "two"].map(member).concat();
    platform.deploy(
        &platform.manifest("pair", &format!("manifest = 2\napp = 'pair'\nregions.cdg.min = 1\n{members}")),
    );
    let before = platform.instances("pair");
    let drain = platform.operator().run(&["drain", "cdg1-host", "--move-volumes", "--to", "was1-host"]);
    assert!(drain.expect_code(1).stderr.contains("it was not begun"));
    let is_untouched = |one: &&serde_json::Value| before.iter().any(|old| old["id"] == one["id"]);
    assert_eq!(platform.instances("pair").iter().filter(is_untouched).count(), 1);
}

#[test]
fn a_program_without_checks_that_exits_fails_its_restore_and_its_move() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    let manifest = r#"manifest = 2
app = "worker"
regions.cdg.min = 1
[service.main]
run = ["sh", "-c", "test $ATOLL_REGION = cdg -a ! -e $VOLUME_DATA/damage && exec sleep 3600; sleep 0.5; exit 1"]
files = []
port = false
min_healthy_time = "5s"
volume = [{ name = "data" }]
"#;
    platform.deploy(&platform.manifest("worker", manifest));
    let run = |words: &[&str], code| platform.atoll().run(words).expect_code(code).stderr;
    let first_id = |path| platform.api(path)[0]["id"].as_str().unwrap().to_owned();
    let volumes = first_id("/v1/volumes");
    run(&["exec", "worker/main", "--", "sh", "-c", "echo bad >$VOLUME_DATA/damage"], 0);
    run(&["backups", "create", "worker/main"], 0);
    let backup = first_id("/v1/backups");
    run(&["exec", "worker/main", "--", "sh", "-c", "rm $VOLUME_DATA/damage"], 0);

    assert!(run(&["backups", "restore", &backup], 1).contains("keeps ending with the restored data"));
    run(&["volumes", "use", &volumes], 0);
    assert!(run(&["volumes", "move", &volumes, "--to", "was"], 1).contains("is kept as volumes"));
}
