//! Volumes change hands without a failed request, and no instance starts without its data.

use crate::data::volumes::{deploy_diary, visit};
use atoll_testkit::{CliOutput, Options, Platform, free_port, require, wait_for, wait_until};
use rustix::process::Signal;
use serde_json::Value;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

/// Takes a second to start, as a database does. Adds a byte to its volume for each request, and returns their number.
const COUNTER: &str = r#"
import os, socket, sys, time
time.sleep(1)
path = os.path.join(os.environ["VOLUME_DATA"], "count")
if os.environ.get("MIGRATES"): open(path + ".new-format", "w").close()
if os.environ.get("BROKEN") or os.path.exists(path + ".new-format"): sys.exit(1)
server = socket.create_server(("127.0.0.1", int(os.environ["PORT"])))
while True:
    with server.accept()[0] as stream:
        if not stream.recv(65536): continue
        with open(path, "a") as file: file.write("x")
        stream.sendall(b"HTTP/1.1 200 OK\r\nCache-Control: no-store\r\nConnection: close\r\n\r\n%d" % os.path.getsize(path))
"#;

fn counters(port: u16, web_env: &str) -> String {
    let service = |name: &str, more: &str| {
        format!(
            "[service.{name}]\nrun = [\"python3\", \"counter.py\"]\nfiles = [\"counter.py\"]\nmin_healthy_time = \"1s\"\n\
             {more}\n[[service.{name}.volume]]\nname = \"data\"\n"
        )
    };
    format!(
        "manifest = 1\napp = \"count\"\n[regions]\ncdg = {{ min = 1 }}\n{}{}[[tcp]]\nlisten = {port}\nto = \"db\"\n",
        service("web", &format!("public = true\nenv = {{ {web_env} }}")),
        service("db", "protocol = \"tcp\""),
    )
}

/// Runs a command, and calls `each` again and again meanwhile.
fn meanwhile(platform: &Platform, folder: &Path, words: &[&str], mut each: impl FnMut()) -> CliOutput {
    let atoll = platform.atoll();
    std::thread::scope(|scope| {
        let command = scope.spawn(|| atoll.run_in(folder, words));
        wait_until("the command ends", 3 * PATIENCE, || {
            each();
            command.is_finished()
        });
        command.join().unwrap()
    })
}

#[test]
fn requests_and_connections_wait_while_volumes_change_hands() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let (edge, port) = (platform.edges().remove(0), free_port());
    let folder = platform.manifest("count", &counters(port, ""));
    fs::write(folder.join("counter.py"), COUNTER).unwrap();
    platform.deploy(&folder);
    let (mut requests, mut connections) = (0, 0);
    let mut request = || {
        requests += 1;
        let answer = platform.curl(&edge, "count", "/").run();
        assert_eq!((answer.status, answer.text()), (200, requests.to_string()), "{answer:?}");
    };
    let connect = || {
        connections += 1;
        let (mut stream, mut answer) = (TcpStream::connect((edge.https.ip(), port)).unwrap(), String::new());
        stream.write_all(b"count").unwrap();
        stream.read_to_string(&mut answer).unwrap();
        assert!(answer.ends_with(&format!("\n{connections}")), "{connections}: {answer:?}");
    };
    let _restarted = meanwhile(&platform, &folder, &["restart", "count/web"], &mut request).expect_code(0);
    let _restarted = meanwhile(&platform, &folder, &["restart", "count/db"], connect).expect_code(0);

    // Requests wait through a revision that does not start, too.
    drop(platform.manifest("count", &counters(port, "BROKEN = \"1\"")));
    let failed = meanwhile(&platform, &folder, &["deploy"], &mut request).expect_code(3);
    assert!(
        failed.stderr.contains("web was stopped meanwhile, and its previous revision runs again"),
        "{failed:?}"
    );

    // This one leaves data with which the previous revision does not start either.
    drop(platform.manifest("count", &counters(port, "MIGRATES = \"1\"")));
    let failed = meanwhile(&platform, &folder, &["deploy"], || {}).expect_code(4);
    assert!(failed.stderr.contains("not all that ran before runs again yet"), "{failed:?}");
}

fn volumes_in(platform: &Platform, state: &str) -> Vec<Value> {
    let all = platform.api("/v1/volumes");
    all.as_array().unwrap().iter().filter(|volumes| volumes["state"] == state).cloned().collect()
}

/// Stops the host with its instances, changes its data folder, and starts it again.
fn with_stopped_host(platform: &Platform, change: impl FnOnce(&Path)) {
    let name = platform.node("cdg1", "host").name;
    let held = platform.hold_down(&name, Signal::TERM);
    change(&platform.data().join("nodes").join(&name));
    drop(held);
}

#[test]
fn a_host_that_has_lost_the_data_does_not_start_empty() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    deploy_diary(&platform);
    let edge = platform.edges().remove(0);
    let run = |words: &[&str], code: i32| platform.atoll().run(words).expect_code(code);
    let serves = || Some(platform.curl(&edge, "diary", "/").run()).filter(|answer| answer.status == 200);
    assert_eq!(visit(&platform, &edge), "1");
    let id = volumes_in(&platform, "used")[0]["id"].as_str().unwrap().to_owned();
    run(&["volumes", "remove", &id, "--lost"], 1);

    // As version 0.1 leaves them.
    with_stopped_host(&platform, |folder| {
        fs::remove_file(folder.join("volumes-have-identities")).unwrap();
        fs::remove_file(folder.join("volumes").join(&id).join(".identity.json")).unwrap();
    });
    assert_eq!(wait_for("the upgraded host serves", PATIENCE, serves).text(), "2");
    run(&["backups", "create", "diary/web"], 0);
    let backups = platform.api("/v1/backups");

    with_stopped_host(&platform, |folder| {
        for name in ["volumes", "instances"] {
            fs::remove_dir_all(folder.join(name)).unwrap();
        }
        fs::remove_file(folder.join("volumes-have-identities")).unwrap();
    });
    wait_until("the data is missed", PATIENCE, || volumes_in(&platform, "missing").len() == 1);
    assert!(serves().is_none());
    assert!(run(&["status", "diary"], 0).stderr.contains("diary/web waits for its data"));
    assert!(run(&["volumes"], 0).stderr.contains("is not on this host"));
    assert!(platform.atoll().run(&["doctor"]).stdout.contains("an instance waits for its data"));
    assert!(run(&["backups", "create", "diary/web"], 1).stderr.contains("is not on this host"));
    assert_eq!(platform.api("/v1/backups"), backups);

    let said = run(&["backups", "restore", backups[0]["id"].as_str().unwrap()], 0).stderr;
    assert!(said.contains("an instance runs with them"), "{said}");
    assert_eq!(wait_for("the restored data is served", PATIENCE, serves).text(), "3");

    // Only its owner's word lets it begin anew.
    let id = volumes_in(&platform, "used")[0]["id"].as_str().unwrap().to_owned();
    let host = platform.node("cdg1", "host").name;
    fs::remove_dir_all(platform.data().join("nodes").join(&host).join("volumes").join(&id)).unwrap();
    atoll_testkit::processes::kill(
        u32::try_from(platform.instances("diary")[0]["pid"].as_u64().unwrap()).unwrap(),
    );
    wait_until("the data is missed again", PATIENCE, || volumes_in(&platform, "missing").len() == 1);
    run(&["volumes", "remove", &id, "--lost"], 0);
    assert_eq!(wait_for("it begins without data", PATIENCE, serves).text(), "1");

    let id = volumes_in(&platform, "used")[0]["id"].as_str().unwrap().to_owned();
    let removed = platform.operator().run(&["nodes", "remove", &host, "--yes"]).expect_code(0);
    assert!(removed.stderr.contains(&format!("volumes {id} of globex/diary/web")), "{removed:?}");
    assert_eq!(volumes_in(&platform, "missing")[0]["id"], id);
}

#[test]
fn a_disk_that_was_rolled_back_waits_for_its_owner() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    deploy_diary(&platform);
    let edge = platform.edges().remove(0);
    let run = |argv: &[&str], code: i32| platform.atoll().run(argv).expect_code(code);
    let serves = || Some(platform.curl(&edge, "diary", "/").run()).filter(|answer| answer.status == 200);
    let copy = |from: &Path, to: &Path| {
        assert!(std::process::Command::new("cp").arg("-aT").args([from, to]).status().unwrap().success());
    };
    let volumes = platform.data().join("nodes").join(platform.node("cdg1", "host").name).join("volumes");
    let snapshot = platform.data().join("snapshot");
    let outdated =
        || wait_for("the rollback is noticed", PATIENCE, || volumes_in(&platform, "outdated").pop());
    assert_eq!(visit(&platform, &edge), "1");
    copy(&volumes, &snapshot);
    assert_eq!([(); 2].map(|()| visit(&platform, &edge)), ["2", "3"]);
    run(&["backups", "create", "diary/web"], 0);
    let backup = platform.api("/v1/backups")[0]["id"].as_str().unwrap().to_owned();

    with_stopped_host(&platform, |_| copy(&snapshot, &volumes));
    let id = outdated()["id"].as_str().unwrap().to_owned();
    assert!(serves().is_none());
    let advice = format!("atoll backups restore {backup:.8}");
    for (argv, code) in
        [(&["status", "diary"][..], 0), (&["volumes"], 0), (&["backups", "create", "diary/web"], 1)]
    {
        assert!(run(argv, code).stderr.contains(&advice), "{argv:?}");
    }
    run(&["volumes", "remove", &id, "--lost"], 1);
    assert!(run(&["volumes", "move", &id], 1).stderr.contains("older than a backup"));
    run(&["volumes", "use", &id], 0);
    assert_eq!(wait_for("the older data is served", PATIENCE, serves).text(), "2");
    wait_until("the chosen data is backed up", PATIENCE, || platform.api("/v1/backups")[1].is_object());

    // The choice does not cover the next rollback, which is noticed late.
    let control = platform.hold_down("cdg1-control", Signal::TERM);
    with_stopped_host(&platform, |_| copy(&snapshot, &volumes));
    assert_eq!(wait_for("the app starts without control", PATIENCE, serves).text(), "2");
    drop(control);
    wait_until("control answers", PATIENCE, || {
        platform.atoll().run(&["volumes"]).stderr.contains("are older")
    });
    // Gossip has the host's report before the host has connected to the new control.
    let restore = wait_for("control can use the host", PATIENCE, || {
        Some(platform.atoll().run(&["backups", "restore", &backup]))
            .filter(|output| !output.stderr.contains("has no live host"))
    });
    assert_eq!(restore.code, 0, "{restore:?}");
    assert_eq!(wait_for("the newer data is served", PATIENCE, serves).text(), "4");
}

#[test]
fn a_restore_of_control_rolls_instances_and_finds_younger_volumes() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let edge = platform.edges().remove(0);
    let deploy_shop = |page: &str| {
        let manifest = "manifest = 1\napp = \"shop\"\n[regions]\ncdg = { min = 1 }\n[service.web]\npublic = true\n\
             files = [\"page\"]\nrun = [\"sh\", \"-c\", \"sleep 1; exec python3 -m http.server --bind 127.0.0.1 $PORT\"]\n";
        let folder = platform.manifest("shop", manifest);
        fs::write(folder.join("page"), page).unwrap();
        platform.deploy(&folder);
    };
    let scratch = platform.scratch("restore");
    fs::write(scratch.join("words"), "correct horse").unwrap();
    let control = |words: &[&str], config: &Path| {
        let same = ["control.age", "--passphrase-file", "words", "--config", config.to_str().unwrap()];
        platform.atoll().run_in(&scratch, &[&["control"], words, &same].concat()).expect_code(0)
    };
    deploy_shop("first");
    control(&["backup"], &platform.data().join("nodes/cdg1-control.toml"));
    deploy_shop("second");
    // Nothing runs on its volumes, so only their host knows of them.
    let (_, diary) = deploy_diary(&platform);
    assert_eq!(visit(&platform, &edge), "1");
    let _deleted = platform.atoll().run(&["delete", "diary", "--yes"]).expect_code(0);

    // Control's disk is lost, but for the node's identity.
    let held = platform.hold_down("cdg1-control", Signal::KILL);
    let folder = platform.data().join("nodes/cdg1-control");
    fs::remove_file(folder.join("control.redb")).unwrap();
    fs::remove_dir_all(folder.join("gossip")).unwrap();
    control(&["restore", "--yes"], held.config_aside());
    drop(held);
    let mut requests = 0;
    wait_until("the earlier revision serves", 2 * PATIENCE, || {
        requests += 1;
        let answer = platform.curl(&edge, "shop", &format!("/page?{requests}")).run();
        assert_eq!(answer.status, 200, "{answer:?}");
        answer.text() == "first"
    });
    wait_until("the later one has ended", PATIENCE, || platform.instances("shop").len() == 1);
    wait_until("the younger volumes are listed", PATIENCE, || volumes_in(&platform, "free").len() == 1);
    platform.deploy(&diary);
    assert_eq!(visit(&platform, &edge), "2");
}

#[test]
fn earlier_volumes_and_a_second_region_are_no_confirmation() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    let (manifest, _) = deploy_diary(&platform);
    let run = |text: &str, words: &[&str]| platform.atoll().run_in(&platform.manifest("diary", text), words);
    let is_refused =
        |text: &str, command| run(text, &[command]).expect_code(1).stderr.contains("--leave-data");
    let renamed = manifest.replace("service.web", "service.api");
    let _output = run(&renamed, &["deploy", "--leave-data"]).expect_code(0);
    assert!(is_refused(&manifest, "deploy") && is_refused(&manifest, "rollback"));
    let _output = run(&renamed.replace("cdg =", "was.min = 1\ncdg ="), &["deploy"]).expect_code(0);
    assert!(is_refused(&renamed.replace("cdg =", "was ="), "deploy"));
    // The removal of a service may be the first half of a rename. One flag confirms the loss in both regions.
    let stateless =
        "manifest = 1\napp = \"diary\"\nregions.cdg.min = 1\nservice.other.run = [\"/bin/true\"]\n";
    let refusal = run(stateless, &["deploy"]).expect_code(1).stderr;
    assert_eq!(refusal.matches("`api` is removed").count(), 2, "{refusal}");
    let deleted = run(&renamed, &["delete", "diary", "--yes"]).expect_code(0).stderr;
    assert!(deleted.contains("no further backups"), "{deleted}");
    assert!(run(&renamed, &["backups", "create", "api"]).expect_code(1).stderr.contains("is not deployed"));
    assert!(is_refused(&manifest.replace("service.web", "service.site"), "deploy"));
}

#[test]
fn data_that_a_service_leaves_behind_is_named() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    let (manifest, folder) = deploy_diary(&platform);
    let run = |words: &[&str], code: i32| platform.atoll().run_in(&folder, words).expect_code(code);
    let id = volumes_in(&platform, "used")[0]["id"].as_str().unwrap().to_owned();
    run(&["backups", "create", "diary/web"], 0);
    let warnings = |text: &str| {
        drop(platform.manifest("diary", text));
        run(&["plan", "-o", "json"], 0).json()["warnings"].to_string()
    };
    assert!(!warnings(&manifest).contains(&id));
    for (old, new) in
        [("name = \"data\"", "name = \"files\""), ("service.web", "service.site"), ("cdg =", "was =")]
    {
        assert!(warnings(&manifest.replace(old, new)).contains(&id));
        assert!(run(&["deploy"], 1).stderr.contains("--leave-data"), "{new}");
    }
    assert_eq!(volumes_in(&platform, "used")[0]["id"], id.as_str());

    assert!(run(&["deploy", "--leave-data"], 0).stderr.contains("leaves cdg without its data"));
    wait_until("the old volumes are free", PATIENCE, || volumes_in(&platform, "free").len() == 1);
    assert!(run(&["volumes", "use", &id], 1).stderr.contains("does not run in cdg"));
    let backups = platform.api("/v1/backups");
    let backup = backups.as_array().unwrap().iter().find(|one| one["volumes_id"] == id.as_str()).unwrap();
    let said = run(&["backups", "restore", backup["id"].as_str().unwrap()], 0).stderr;
    assert!(said.contains("no instance gets these volumes") && !said.contains("done"), "{said}");
    assert!(run(&["rollback", "diary"], 1).stderr.contains("--leave-data"));
    assert!(run(&["rollback", "diary", "--leave-data"], 0).stderr.contains("leaves was without its data"));
}

#[test]
fn moved_volumes_and_those_of_their_first_region_do_not_displace_each_other() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    let (manifest, folder) = deploy_diary(&platform);
    let run = |words: &[&str], code: i32| platform.atoll().run_in(&folder, words).expect_code(code);
    run(&["backups", "create", "diary/web"], 0);
    let backup = &platform.api("/v1/backups")[0];
    run(&["backups", "restore", backup["id"].as_str().unwrap(), "--to", "was"], 0);
    run(&["scale", "web", "was=1"], 0);
    drop(platform.manifest("diary", &manifest.replace("cdg =", "was.min = 1\ncdg =")));
    assert!(run(&["deploy"], 1).stderr.contains("starts in cdg without its data"));
    run(&["deploy", "--leave-data"], 0);
    run(&["volumes", "use", backup["volumes_id"].as_str().unwrap()], 0);
    assert!(volumes_in(&platform, "used").iter().any(|one| one["region"] == "was"));
    assert!(run(&["rollback", "diary"], 1).stderr.contains("leaves was without its data"));
    run(&["rollback", "diary", "--leave-data"], 0);
    wait_until("one region's volumes are free", PATIENCE, || volumes_in(&platform, "free").len() == 1);
    assert_eq!(volumes_in(&platform, "used")[0]["region"], "cdg");
}
