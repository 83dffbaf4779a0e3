//! A backup has its whole dump and the data of each volume, or says what it lacks.

use super::volume_moves::Ledger;
use atoll_testkit::{Options, Platform, require, wait_until};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(90);

#[test]
fn a_dump_beyond_a_measured_size_fails_the_backup_and_not_the_service() {
    require!("basics");
    let keys = |size: &str| {
        let dump = "exec 3>$VOLUME_DATA/partial; head -c 2M /dev/zero >&3; fallocate -l 30M $VOLUME_DATA/dump; [ -f $MARKS/quick ] || sleep 600; :";
        format!("size = '{size}'\n[service.web.backup]\nbefore = ['sh', '-c', '{dump}']")
    };
    let mut ledger = Ledger::start(&["cdg"], &keys("20MiB"));
    let pid = ledger.platform.instances("ledger")[0]["pid"].as_u64().unwrap();
    let failure = ledger.run(&["backups", "create", "ledger/web"]).expect_code(1).stderr;
    assert!(failure.contains("its `size` of 20") && failure.contains("unfinished `partial`"), "{failure}");
    assert_eq!(ledger.platform.instances("ledger")[0]["pid"], pid);
    let _starts_beside_the_dump = ledger.run(&["restart", "ledger"]).expect_code(0);

    assert!(ledger.deploy("cdg", &keys("10MiB")).expect_code(3).stderr.contains("is full"));
    ledger.mark("quick", true);
    let _grows = ledger.deploy("cdg", &keys("50MiB")).expect_code(0);
    let _fits = ledger.run(&["backups", "create", "ledger/web"]).expect_code(0);
}

#[test]
fn a_backup_needs_the_whole_dump() {
    require!("basics");
    let dump = r#"trap "exit 0" TERM; (touch $MARKS/dumping; sleep 600) &"#;
    let ledger = Ledger::start(&["cdg"], &format!("[service.web.backup]\nbefore = ['sh', '-c', '{dump}']"));
    let atoll = ledger.platform.atoll();
    std::thread::scope(|scope| {
        let backup = scope.spawn(|| atoll.run(&["backups", "create", "ledger/web"]));
        wait_until("the dump runs", PATIENCE, || ledger.marks.join("dumping").exists());
        let _restart = atoll.run(&["restart", "ledger"]).expect_code(0);
        let failure = backup.join().unwrap().expect_code(1).stderr;
        assert!(failure.contains("has ended meanwhile"), "{failure}");
    });
}

#[test]
fn the_folder_of_a_dump_is_in_the_backup_and_never_stays_in_the_volume() {
    require!("basics");
    let dump = "cd $ATOLL_DUMP_DIR; mkdir tables; echo row >tables/a; [ -f $MARKS/quick ] || { fallocate -l 30M tables/b; sleep 600; }";
    let ledger = Ledger::start(
        &["cdg"],
        &format!("size = '20MiB'\n[service.web.backup]\nbefore = ['sh', '-ec', '{dump}']"),
    );
    let atoll = ledger.platform.atoll();
    let has_dump = |folder: &str| {
        let files =
            atoll.run(&["exec", "ledger/web", "--", "sh", "-c", "find $VOLUME_DATA"]).expect_code(0).stdout;
        files.contains(&format!("{folder}/tables/a"))
    };
    ledger.mark("quick", true);
    let _fits = atoll.run(&["backups", "create", "ledger/web"]).expect_code(0);
    assert!(!has_dump("atoll-dump"));
    let backups = atoll.run(&["backups", "ledger", "-o", "json"]).json();
    let restore = atoll.run(&["backups", "restore", backups[0]["id"].as_str().unwrap()]).expect_code(0);
    assert!(restore.stderr.contains("has not loaded it"), "{restore:?}");

    ledger.mark("quick", false);
    let failure = atoll.run(&["backups", "create", "ledger/web"]).expect_code(1).stderr;
    assert!(failure.contains("was removed") && !has_dump("atoll-dump"), "{failure}");
    assert!(atoll.run(&["status", "ledger"]).stderr.contains("the last backup failed"));
    assert!(has_dump("atoll-restored-dump"));
}

#[test]
fn an_emptied_volume_is_reported_and_keeps_its_last_backup_with_data() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    // `run` and `check` are those that the manual gives for repairs.
    let manifest = |exclude: &str| {
        let text = format!(
            "manifest = 1\napp = 'store'\nregions.cdg.min = 1\n[service.db]\nrun = ['sleep', 'infinity']\n\
             check = [{{ kind = 'exec', run = ['true'] }}]\nprotocol = 'tcp'\nport = 5432\n\
             volume = [{{ name = 'data' }}, {{ name = 'media' }}]\nbackup = {{ keep = 1, exclude = [{exclude}] }}"
        );
        platform.manifest("store", &text)
    };
    platform.deploy(&manifest(""));
    let atoll = platform.atoll();
    let back_up_after = |script: &str| {
        let _done = atoll.run(&["exec", "store/db", "--", "sh", "-ec", script]).expect_code(0);
        atoll.run(&["backups", "create", "store/db"])
    };
    assert!(atoll.run(&["run", "store/db", "--", "true"]).stderr.contains("a job gets empty volumes"));
    let _whole = back_up_after("date | tee $VOLUME_DATA/rows $VOLUME_MEDIA/photo").expect_code(0);
    let outputs = [
        back_up_after("rm $VOLUME_MEDIA/photo").expect_code(0).stderr,
        atoll.run(&["status", "store"]).stderr,
        atoll.run(&["doctor", "-a", "store", "-o", "json"]).stdout,
    ];
    assert!(outputs.iter().all(|text| text.contains("lacks the data of volume `media`")), "{outputs:?}");
    let backups = atoll.run(&["backups", "-o", "json"]).json();
    assert_eq!(Vec::from_iter(backups.as_array().unwrap().iter().map(|backup| &backup["files"])), [1, 2]);

    let outputs = [
        back_up_after("rm $VOLUME_DATA/rows").expect_code(1).stderr,
        atoll.run(&["backups"]).stderr,
        atoll.run(&["events", "store"]).stdout,
    ];
    assert!(outputs.iter().all(|text| text.contains("they are empty")), "{outputs:?}");
    assert!(
        atoll.run_in(&manifest("'data', 'media'"), &["plan"]).stderr.contains("leaves out all its volumes")
    );
}
