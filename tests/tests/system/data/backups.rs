//! Backups of volumes: made, kept in a folder or an object store, and restored.

use crate::data::volumes::{deploy_diary, visit};
use atoll_testkit::{CliOutput, Options, Platform, require, wait_for, wait_until};
use atoll_tests::node_with_packages;
use rustix::process::Signal;
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

/// An object store.
const STORE: &str = r#"
const S3rver = require("s3rver");
const [folder, said] = process.argv.slice(1);
new S3rver({ address: "127.0.0.1", port: 0, silent: true, directory: folder, configureBuckets: [{ name: "atoll" }] })
    .run((error, address) => require("fs").writeFileSync(said, String(error ? 0 : address.port)));
"#;

struct Store(Child);

impl Drop for Store {
    fn drop(&mut self) {
        let _ended = self.0.kill();
        let _status = self.0.wait();
    }
}

#[test]
fn backups_bring_data_back_after_mistakes_and_losses() {
    require!("basics", "node-clients");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let (manifest, folder) = deploy_diary(&platform);
    let edge = platform.edges().remove(0);
    let run = |words: &[&str], code: i32| platform.atoll().run(words).expect_code(code);
    assert_eq!([visit(&platform, &edge), visit(&platform, &edge)], ["1", "2"]);
    run(&["backups", "create", "diary/web"], 0);
    let first = newest(&platform);
    assert_eq!((first["files"].as_u64(), first["bytes"].as_u64()), (Some(1), Some(12)));
    let table = run(&["backups", "diary"], 0).stdout;
    assert!(table.contains(&first["id"].as_str().unwrap()[..8]), "{table}");

    assert_eq!(visit(&platform, &edge), "3");
    assert_eq!(downloaded_visits(&platform, &first), 2);
    restore(&platform, &first);
    assert_eq!(visit(&platform, &edge), "3", "what came after the backup is gone");
    assert_eq!(state_of(&platform, "replaced"), 1, "nothing was removed");

    // The other data was right after all. It has three lines, and this one four.
    assert_eq!(visit(&platform, &edge), "4");
    let earlier = platform.api("/v1/volumes?app=diary").as_array().unwrap().clone();
    let earlier = earlier.iter().find(|volumes| volumes["state"] == "replaced").unwrap()["id"].clone();
    let switch = run(&["volumes", "use", earlier.as_str().unwrap()], 0).stderr;
    assert!(switch.contains("goes on without what it has written"), "{switch}");
    assert_eq!(visit(&platform, &edge), "4");
    let events = run(&["events", "diary", "-o", "json"], 0).stdout;
    assert!(
        events.contains(&format!("switched the service to the volumes {}", earlier.as_str().unwrap())),
        "{events}"
    );

    // A command makes a dump first. If it fails, so does the backup.
    let with = |command: &str| {
        let text = format!("{manifest}[service.web.backup]\nbefore = [\"/bin/sh\", \"-c\", \"{command}\"]\n");
        drop(platform.manifest("diary", &text));
        platform.deploy(&folder);
    };
    with("cp $VOLUME_DATA/visits $VOLUME_DATA/dump");
    run(&["backups", "create", "diary/web"], 0);
    assert_eq!(newest(&platform)["files"], 2);
    with("echo the database is locked >&2; exit 3");
    let failed = run(&["backups", "create", "diary/web"], 1);
    assert!(failed.stderr.contains("the database is locked"), "{failed:?}");

    // The app, its volumes and all data are lost. The backup is not.
    let last = newest(&platform);
    run(&["delete", "diary", "--yes"], 0);
    wait_until("nobody uses the volumes", PATIENCE, || state_of(&platform, "used") == 0);
    for volumes in platform.api("/v1/volumes").as_array().unwrap() {
        run(&["volumes", "remove", volumes["id"].as_str().unwrap()], 0);
    }
    wait_until("the data is gone", PATIENCE, || platform.api("/v1/volumes").as_array().unwrap().is_empty());
    restore(&platform, &last);
    drop(platform.manifest("diary", &manifest));
    platform.deploy(&folder);
    assert_eq!(visit(&platform, &edge), "5");

    in_an_object_store(&platform, &|| visit(&platform, &edge));
}

/// The same with a bucket, to which hosts send files by themselves.
fn in_an_object_store(platform: &Platform, visit: &dyn Fn() -> String) {
    let Some(packages) = node_with_packages() else { return };
    let run = |words: &[&str], code: i32| platform.atoll().run(words).expect_code(code);
    let scratch = platform.scratch("objects");
    let (said, credentials) = (scratch.join("port"), scratch.join("credentials"));
    let mut command = Command::new("node");
    command.args(["-e", STORE]).arg(scratch.join("data")).arg(&said).env("NODE_PATH", packages);
    let _store = Store(command.stdout(Stdio::null()).spawn().unwrap());
    let port = wait_for("the store listens", PATIENCE, || {
        fs::read_to_string(&said).ok().filter(|port| !port.is_empty())
    });
    let with_key = |id: &str| {
        let text = format!("[default]\naws_access_key_id = {id}\naws_secret_access_key = S3RVER\n");
        fs::write(&credentials, text).unwrap();
        platform.restart("cdg1-control", Signal::TERM);
    };
    use_bucket(&platform.data().join("nodes/cdg1-control.toml"), &port, &credentials);
    with_key("UNKNOWN");
    let refused = run(&["backups", "create", "diary/web"], 1);
    assert!(refused.stderr.contains("403"), "{refused:?}");
    with_key("S3RVER");
    run(&["backups", "create", "diary/web"], 0);
    let _output = platform.operator().run(&["platform", "backup"]).expect_code(0);
    let report = platform.operator().run(&["doctor", "-o", "json"]).json();
    let of_control =
        report["findings"].as_array().unwrap().iter().find(|one| one["check"] == "control-backup");
    assert_eq!(of_control.unwrap()["severity"], "ok", "{report}");
    assert_eq!(newest(platform)["verified"], false);
    run(&["backups", "verify", "diary/web"], 0);
    let kept = newest(platform);
    assert_eq!(kept["verified"], true);
    assert_eq!(visit(), "6");
    assert_eq!(downloaded_visits(platform, &kept), 5);
    restore(platform, &kept);
    assert_eq!(visit(), "6");
    let volumes = kept["volumes_id"].as_str().unwrap();
    with_key("UNKNOWN");
    assert_eq!(run(&["backups", "remove", &volumes[..16], "-o", "json"], 0).json()["deferred"], true);
    run(&["backups", "create", "diary/web"], 1);
    let left =
        || platform.api("/v1/backups").as_array().unwrap().iter().any(|kept| kept["volumes_id"] == volumes);
    assert!(left(), "the restored volumes have no other backup");
    with_key("S3RVER");
    run(&["backups", "create", "diary/web"], 0);
    wait_until("they are removed", PATIENCE, || !left());

    let all = platform.api("/v1/volumes");
    assert!(
        all.as_array().unwrap().iter().any(|one| one["state"] == "used" && !one["backup_ms"].is_null()),
        "{all}"
    );
    let removed = newest(platform);
    run(&["backups", "remove", removed["volumes_id"].as_str().unwrap()], 0);
    run(&["backups", "create", "diary/web"], 0);
    let next = newest(platform);
    assert!(next["volumes_id"] == removed["volumes_id"] && next["id"] != removed["id"], "{next}");
    assert_eq!(downloaded_visits(platform, &next), 6);

    // A recovery reads from the lease whether the platform has left this place.
    let _output =
        platform.operator().run(&["platform", "set", "backups.s3.prefix=second", "--yes"]).expect_code(0);
    let lease = Command::new("curl")
        .arg("-sf")
        .arg(format!("http://127.0.0.1:{port}/atoll/atoll/.lease/config"))
        .output()
        .unwrap();
    let lease: Value = serde_json::from_slice(&lease.stdout).unwrap();
    assert!(lease["moved_to"].as_str().unwrap().ends_with("/second"), "{lease}");
}

fn use_bucket(config: &Path, port: &str, credentials: &Path) {
    let text = fs::read_to_string(config).unwrap();
    let (before, rest) = text.split_once("[control.backups]").unwrap();
    let after = rest.split_once("\n[").map(|(_, after)| format!("[{after}")).unwrap_or_default();
    let bucket = format!(
        "[control.backups.s3]\nendpoint = \"http://127.0.0.1:{port}\"\nbucket = \"atoll\"\ncredentials_file = {credentials:?}\n\n"
    );
    fs::write(config, format!("{before}{bucket}{after}")).unwrap();
}

pub(crate) fn newest(platform: &Platform) -> Value {
    platform.api("/v1/backups?app=diary")[0].clone()
}

pub(crate) fn downloaded_visits(platform: &Platform, backup: &Value) -> usize {
    let id = &backup["id"].as_str().unwrap()[..8];
    let file = platform.scratch(id).join("backup.tar");
    // The second run finds the file.
    for code in [0, 2] {
        let _output =
            platform.atoll().run(&["backups", "download", id, file.to_str().unwrap()]).expect_code(code);
    }
    let output = Command::new("tar").arg("xOf").arg(file).arg("data/visits").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap().lines().count()
}

fn restore(platform: &Platform, backup: &Value) -> CliOutput {
    platform.atoll().run(&["backups", "restore", &backup["id"].as_str().unwrap()[..8]]).expect_code(0)
}

/// How many volumes are in a state.
fn state_of(platform: &Platform, state: &str) -> usize {
    let all = platform.api("/v1/volumes?app=diary");
    all.as_array().unwrap().iter().filter(|volumes| volumes["state"] == state).count()
}
