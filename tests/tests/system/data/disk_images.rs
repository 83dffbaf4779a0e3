//! A volume's `size` is a hard limit, and its data survives each way into and out of a disk image.

use super::volume_moves::Ledger;
use atoll_testkit::{Options, Platform, processes, require, wait_for, wait_until};
use rustix::mount::{UnmountFlags, unmount};
use rustix::process::Signal;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(90);
const HOSTS: [&str; 2] = ["cdg1-host", "was1-host"];

/// Writes 20 MB, and leaves the log as a running program would.
const DATABASE: &str = r#"
import os, sqlite3
db = sqlite3.connect(os.environ["VOLUME_DATA"] + "/app.db", isolation_level=None)
db.executescript("pragma journal_mode=wal; create table t(x); insert into t values (1); create table large(x)")
for _ in range(200): db.execute("insert into large values (randomblob(100000))")
os._exit(0)
"#;

/// Unmounts all below a folder when it is dropped, as a reboot would.
pub(crate) struct UnmountGuard(pub(crate) PathBuf);

impl Drop for UnmountGuard {
    fn drop(&mut self) {
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
        let folders = mounts.lines().filter_map(|line| line.split(' ').nth(1));
        for folder in folders.filter(|folder| Path::new(folder).starts_with(&self.0)) {
            let _is_gone = unmount(folder, UnmountFlags::DETACH);
        }
    }
}

/// Fills the volume, which has 8 MiB of data, and checks its limit.
#[track_caller]
fn fill(ledger: &Ledger, host: &str, mebibytes: u64) {
    let folder = ledger.folder_on(host);
    let error = fs::write(folder.join("data/log"), vec![1; 64 << 20]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::StorageFull);
    let log = fs::File::options().write(true).open(folder.join("data/log")).unwrap();
    let length = log.metadata().unwrap().len();
    assert!((mebibytes..mebibytes + 5).contains(&((length >> 20) + 8)), "{length}");
    // Unlike root, a service's user can't take the last hundredth.
    log.set_len(length - (1 << 20)).unwrap();
    assert!(folder.with_extension("img").metadata().unwrap().blocks() * 512 > mebibytes << 20);
}

fn back_up_and_restore(ledger: &Ledger) {
    let atoll = ledger.platform.atoll();
    let _backup = atoll.run(&["backups", "create", "ledger/web"]).expect_code(0);
    let backups = atoll.run(&["backups", "-o", "json"]).json();
    let newest = backups
        .as_array()
        .unwrap()
        .iter()
        .max_by_key(|backup| backup["created_ms"].as_u64().unwrap())
        .unwrap();
    let _restore = atoll.run(&["backups", "restore", newest["id"].as_str().unwrap()]).expect_code(0);
}

#[test]
fn a_volume_keeps_its_data_and_its_hard_limit() {
    require!("basics", "root", "loop", "ext4");
    let mut ledger = Ledger::start(&["cdg", "was"], "size = '20MiB'");
    let (_guard, plain) = (UnmountGuard(ledger.platform.data()), ledger.folder_on(HOSTS[0]));
    ledger.write();
    for host in HOSTS {
        ledger.platform.set(host, "host", "hard_disk_limits", "true");
        ledger.platform.restart(host, Signal::TERM);
    }
    wait_for("the app serves", TIMEOUT, || ledger.try_write());
    assert!(!plain.with_extension("img").exists(), "a copy must not delay a restart");
    let _converts = ledger.run(&["restart", "ledger"]).expect_code(0);
    fill(&ledger, HOSTS[0], 20);
    wait_until("the old folder is removed", TIMEOUT, || !plain.with_extension("replaced").exists());

    assert!(ledger.deploy("cdg", "size = '2MiB'").expect_code(3).stderr.contains("is full"));
    let image = fs::File::open(plain.with_extension("img")).unwrap();
    let _grows = ledger.deploy("cdg", "size = '40MiB'\n[service.web.labels]\nversion = '2'").expect_code(0);
    let image = image.metadata().unwrap();
    assert!(image.nlink() == 1 || image.blocks() * 512 < 40 << 20, "an image that was copied has not grown");
    fill(&ledger, HOSTS[0], 40);
    wait_until("the instance warns", TIMEOUT, || {
        ledger.platform.instances("ledger")[0].to_string().contains("85 % full")
    });
    ledger.write();

    let _keeps_the_size = ledger.run(&["rollback", "ledger"]).expect_code(0);
    ledger.write();

    let former = ledger.id();
    back_up_and_restore(&ledger);
    fill(&ledger, HOSTS[0], 40);
    let _removal = ledger.platform.admin().run(&["volumes", "remove", &former]).expect_code(0);
    wait_until("they are removed", TIMEOUT, || {
        !ledger.platform.api("/v1/volumes").to_string().contains(&former)
    });

    let _move = ledger.platform.atoll().run(&["volumes", "move", &ledger.id(), "--to", "was"]).expect_code(0);
    assert_eq!(wait_for("the copy serves", TIMEOUT, || ledger.try_write()), "was");
    wait_until("the first host has nothing left", TIMEOUT, || {
        plain.parent().unwrap().read_dir().unwrap().count() == 0
    });

    // The chunks of this file have more than the volume's size.
    let sparse = fs::File::create(ledger.folder_on(HOSTS[1]).join("data/log")).unwrap();
    (0..200).for_each(|index| sparse.write_all_at(&[1], index << 18).unwrap());
    back_up_and_restore(&ledger);
    fill(&ledger, HOSTS[1], 40);
    wait_for("the restored data serves", TIMEOUT, || ledger.try_write());

    assert!(ledger.platform.stop().success());
    drop(UnmountGuard(ledger.platform.data()));
    ledger.platform.start_again();
    wait_for("the image is mounted again", TIMEOUT, || ledger.try_write());
    fill(&ledger, HOSTS[1], 40);
}

#[test]
fn a_sqlite_database_that_takes_most_of_its_volume_gets_a_snapshot() {
    require!("basics", "root", "loop", "ext4");
    let mut ledger = Ledger::start(&["cdg"], "size = '40MiB'");
    let _guard = UnmountGuard(ledger.platform.data());
    ledger.platform.set(HOSTS[0], "host", "hard_disk_limits", "true");
    ledger.platform.restart(HOSTS[0], Signal::TERM);
    wait_for("the app serves", TIMEOUT, || ledger.try_write());
    let _converts = ledger.run(&["restart", "ledger"]).expect_code(0);
    let _creates = ledger.run(&["exec", "ledger/web", "--", "python3", "-c", DATABASE]).expect_code(0);
    let has = |name: &str| ledger.folder_on(HOSTS[0]).join("data").join(name).exists();
    assert!(ledger.folder_on(HOSTS[0]).with_extension("img").exists() && has("app.db-shm"));
    back_up_and_restore(&ledger);
    assert!(has("app.db-wal") && !has("app.db-shm"), "only a snapshot leaves out the index of the log");
}

#[test]
fn an_image_gets_its_space_back_after_a_trim_and_is_mounted_again_after_an_error() {
    require!("basics", "root", "loop", "ext4");
    let mut ledger = Ledger::start(&["cdg"], "size = '40MiB'");
    let _guard = UnmountGuard(ledger.platform.data());
    ledger.platform.set(HOSTS[0], "host", "hard_disk_limits", "true");
    ledger.platform.restart(HOSTS[0], Signal::TERM);
    wait_for("the app serves", TIMEOUT, || ledger.try_write());
    let _converts = ledger.run(&["restart", "ledger"]).expect_code(0);
    let folder = ledger.folder_on(HOSTS[0]);
    let trim = std::process::Command::new("fstrim").arg("-v").arg(&folder).output().unwrap();
    assert!(String::from_utf8_lossy(&trim.stdout).contains("MiB"), "{trim:?}");
    wait_until("the image is whole", TIMEOUT, || {
        folder.with_extension("img").metadata().unwrap().blocks() * 512 > 40 << 20
    });

    ledger.write();
    // As in a power cut, only synced writes outlast the error.
    fs::File::open(folder.join("data/db")).unwrap().sync_all().unwrap();
    let device = rustix::fs::minor(folder.metadata().unwrap().dev());
    fs::write(format!("/sys/fs/ext4/loop{device}/trigger_fs_error"), "test").unwrap();
    assert_eq!(fs::write(folder.join("data/probe"), "").unwrap_err().kind(), ErrorKind::ReadOnlyFilesystem);
    wait_until("the image is writable", TIMEOUT, || fs::write(folder.join("data/probe"), "").is_ok());
    wait_for("the app has its data", TIMEOUT, || ledger.try_write());
}

#[test]
fn a_failed_deploy_leaves_its_volume_the_larger_size() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let deploy = |script: &str, size: &str| {
        let manifest = format!(
            "manifest = 2\napp = 'shop'\nregions.cdg.min = 1\n[service.db]\nrun = ['sh', '-c', '{script}']\nfiles = []\n\
             port = false\nvolume = [{{ name = 'data', size = '{size}' }}, {{ name = 'uploads', size = '9MiB' }}]"
        );
        platform.atoll().run_in(&platform.manifest("shop", &manifest), &["deploy"])
    };
    let _runs = deploy("exec sleep 600", "1MiB").expect_code(0);
    let _runs_again = deploy("head -c 4M /dev/zero >$VOLUME_DATA/copy; exit 1", "8MiB").expect_code(3);
    assert_eq!(platform.api("/v1/quotas")["used"]["volume_bytes"], 17 << 20);
}

#[test]
fn volumes_share_their_image_and_one_that_is_left_behind_takes_no_room() {
    require!("basics", "root", "loop", "ext4");
    let mut ledger = Ledger::start(&["cdg"], "size = '20MiB'");
    let _guard = UnmountGuard(ledger.platform.data());
    ledger.platform.set(HOSTS[0], "host", "hard_disk_limits", "true");
    ledger.platform.restart(HOSTS[0], Signal::TERM);
    wait_for("the app serves", TIMEOUT, || ledger.try_write());
    let two = "size = '20MiB'\n[[service.web.volume]]\nname = 'uploads'\nsize = '4MiB'";
    let _adds_it = ledger.deploy("cdg", two).expect_code(0);
    fs::write(ledger.folder_on(HOSTS[0]).join("uploads/file"), vec![1; 10 << 20]).unwrap();
    let _is_not_full = ledger.run(&["restart", "ledger"]).expect_code(0);
    let three = format!("{two}\n[[service.web.volume]]\nname = 'extra'\nsize = '4MiB'");
    let _adds_another = ledger.deploy("cdg", &three).expect_code(0);
    let _has_two_again = ledger.run(&["rollback", "ledger", "--leave-data"]).expect_code(0);
    let _removes_it = ledger.run(&["rollback", "ledger", "--leave-data"]).expect_code(0);
    fs::write(ledger.folder_on(HOSTS[0]).join("data/log"), vec![1; 11 << 20]).unwrap();
    ledger.write();
}

#[test]
fn a_build_stays_within_the_quota_of_disk() {
    require!("basics", "root", "loop", "ext4");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let _guard = UnmountGuard(platform.data());
    platform.set(HOSTS[0], "host", "hard_disk_limits", "true");
    platform.restart(HOSTS[0], Signal::TERM);
    let _set = platform.operator().run(&["orgs", "quota", "globex", "--disk", "40MiB"]).expect_code(0);
    let deploy = |command: &str| {
        let site = format!(
            "static = 'dist'\npublic = true\nbuild.command = '{command} && mkdir dist && echo a >dist/index.html'"
        );
        let manifest = format!("manifest = 2\napp = 'site'\nregions.cdg.min = 1\n[service.web]\n{site}");
        platform.atoll().run_in(&platform.manifest("site", &manifest), &["deploy"])
    };
    let failed = deploy("head -c 30M /dev/zero >$HOME/large").expect_code(3);
    assert!(failed.stderr.contains("No space left") && failed.stderr.contains("quota of disk"), "{failed:?}");
    let _has_room_again = deploy("head -c 1M /dev/zero >$HOME/small").expect_code(0);
    let _keeps_its_cache = deploy("test -f $HOME/small").expect_code(0);
}

#[test]
fn a_limit_of_disk_holds_for_a_job_s_volumes_and_keeps_data_through_faults() {
    require!("basics", "root", "loop", "ext4");
    let mut ledger = Ledger::start(&["cdg"], "size = '20MiB'");
    let _guard = UnmountGuard(ledger.platform.data());
    ledger.platform.set(HOSTS[0], "host", "hard_disk_limits", "true");
    ledger.platform.restart(HOSTS[0], Signal::TERM);
    let _limited =
        ledger.deploy("cdg", "size = '20MiB'\n[service.web.resources]\ndisk = '20MiB'").expect_code(0);
    let job = ledger.run(&["run", "ledger/web", "--", "sh", "-c", "head -c 30M /dev/zero >$VOLUME_DATA/log"]);
    assert!(format!("{job:?}").contains("No space left"), "{job:?}");

    let (platform, atoll) = (&ledger.platform, ledger.platform.atoll());
    let write = || {
        let words = [
            "exec",
            "ledger/web",
            "--",
            "sh",
            "-c",
            "mkdir uploads && echo a-picture >uploads/one && sync -f .",
        ];
        wait_until("it takes a file", TIMEOUT, || atoll.run(&words).code == 0);
        platform.instances("ledger").remove(0)
    };
    let archives = || atoll.run(&["volumes", "retained", "ledger"]).stdout.matches("uploads").count();
    let folder =
        platform.data().join(format!("nodes/cdg1-host/instances/{}/disk", write()["id"].as_str().unwrap()));
    assert!(folder.with_extension("img").metadata().unwrap().blocks() * 512 > 20 << 20);
    let device = rustix::fs::minor(folder.metadata().unwrap().dev());
    fs::write(format!("/sys/fs/ext4/loop{device}/trigger_fs_error"), "test").unwrap();
    wait_until("its files are retained after an error", TIMEOUT, || archives() == 1);

    let (program, host) = (write()["pid"].as_u64().unwrap() as u32, platform.node("cdg1", "host").pid);
    processes::signal(host, Signal::STOP);
    processes::signal(program, Signal::KILL);
    drop(UnmountGuard(platform.data()));
    processes::signal(host, Signal::KILL);
    wait_until("its files are retained after a reboot", TIMEOUT, || archives() == 2);
}
