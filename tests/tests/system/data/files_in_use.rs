//! Backups of files that their service writes meanwhile.

use crate::data::backups::newest;
use crate::data::volumes::deploy_diary;
use atoll_testkit::{Options, Platform, require, wait_for, wait_until};
use std::fs;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

/// Keeps overwriting a binary file, as a database does.
const WRITER: &str = r#"
import os, threading, time
pages = os.open(os.environ["VOLUME_DATA"] + "/pages", os.O_CREAT | os.O_WRONLY, 0o600)
os.ftruncate(pages, 8 << 20)
def write():
    while os.pwrite(pages, os.urandom(8), 0): time.sleep(0.002)
threading.Thread(target=write, daemon=True).start()
"#;

#[test]
fn without_snapshots_a_file_in_use_marks_its_backup_until_a_dump_takes_its_place() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let (manifest, folder) = deploy_diary(&platform);
    let run = |words: &[&str]| platform.atoll().run(words).expect_code(0).stderr;
    let program = folder.join("app.py");
    fs::write(&program, WRITER.to_owned() + &fs::read_to_string(&program).unwrap()).unwrap();
    platform
        .deploy(&platform.manifest("diary", &format!("{manifest}[service.web.backup]\nmax_pause = '0s'\n")));
    let warning = "may be inconsistent: `data/pages` was written";
    // The writer may get no CPU time during so short a backup.
    wait_until("a backup meets a write", PATIENCE, || {
        run(&["backups", "create", "diary/web"]).contains(warning)
    });
    assert!(run(&["backups", "verify", "diary/web"]).contains(warning));
    assert!(platform.atoll().run(&["doctor", "-a", "diary", "-o", "json"]).stdout.contains(warning));
    let marked = newest(&platform);
    assert!(run(&["backups", "restore", marked["id"].as_str().unwrap()]).contains(warning));

    let dump = "before = [\"/bin/sh\", \"-c\", \"date >$VOLUME_DATA/dump\"]\nexclude = [\"data/pages\"]";
    platform.deploy(&platform.manifest("diary", &format!("{manifest}[service.web.backup]\n{dump}\n")));
    // The backup that this asks for needs the instance, which is placed only once the previous one has stopped.
    run(&["volumes", "use", marked["volumes_id"].as_str().unwrap()]);
    let renewed = wait_for("their backup is renewed", PATIENCE, || {
        Some(newest(&platform)).filter(|backup| backup["id"] != marked["id"])
    });
    assert_eq!((&renewed["volumes_id"], renewed["warning"].as_str()), (&marked["volumes_id"], Some("")));
}

/// A PostgreSQL that Atoll knows nothing of. The transfers of pgbench keep all sums equal.
const BANK: &str = r#"manifest = 1
app = "bank"
regions.cdg.min = 1

[service.db]
run = ["sh", "-ec", '''cd $VOLUME_DATA
[ "$$(id -u)" != 0 ] || unprivileged="unshare --map-user=1 --map-group=1"
[ -d pg ] || $$unprivileged initdb -D pg -U postgres --no-sync
rm -f pg/postmaster.pid
exec $$unprivileged postgres -D pg -p $PORT -h 127.0.0.1 -k "" -c log_checkpoints=off''']
files = []
protocol = "tcp"
stop_signal = "SIGINT"
env = { PGHOST = "127.0.0.1", PGUSER = "postgres" }
volume = [{ name = "data" }]
check = [{ kind = "exec", run = ["pg_isready", "-p", "$PORT"], timeout = "1m", grace = "5m" }]
backup.max_pause = "1m"
"#;

#[test]
fn postgresql_recovers_from_a_snapshot_under_writes() {
    require!("basics", "postgresql", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]));
    platform.deploy(&platform.manifest("bank", BANK));
    let atoll = platform.atoll();
    let run = |words: &[&str]| atoll.run(words).expect_code(0);
    let sh = |script: &str| {
        atoll.run(&["exec", "bank/db", "--", "sh", "-ec", &format!("export PGPORT=$PORT; {script}")])
    };
    let query = |sql: &str| sh(&format!("psql -Atc '{sql}'")).expect_code(0).stdout;
    let _filled = sh("pgbench -qi; echo 'checkpoint;' >$VOLUME_DATA/checkpoint.sql").expect_code(0);
    std::thread::scope(|scope| {
        // The restore ends it.
        scope.spawn(|| sh("pgbench -n -T 240 -c 2 -b tpcb-like@50 -f $VOLUME_DATA/checkpoint.sql@1"));
        let transfers = || query("select count(*) from pgbench_history").trim().parse::<u64>().unwrap();
        wait_until("transfers are made", PATIENCE, || transfers() > 0);
        let (mut acknowledged, mut warnings) = (0, String::new());
        wait_until("a backup pauses it", PATIENCE * 2, || {
            (acknowledged, warnings) = (transfers(), run(&["backups", "create", "bank/db"]).stderr);
            run(&["logs", "bank"]).stdout.contains("atoll: paused for")
        });
        let _restored =
            run(&["backups", "restore", platform.api("/v1/backups?app=bank")[0]["id"].as_str().unwrap()]);
        assert!(!warnings.contains("inconsistent"), "{warnings}");
        assert!(transfers() >= acknowledged);
    });
    let sums = "select count(*), count(distinct aid), sum(abalance) - (select sum(delta) from pgbench_history), \
                sum(abalance) - (select sum(bbalance) from pgbench_branches) from pgbench_accounts";
    assert_eq!(query(sums), "100000|100000|0|0\n");
}
