//! PostgreSQL goes back to a time, with the archive of its WAL.

use super::shop::{Shop, on_hosts};
use super::{DATABASES, PATIENCE};
use atoll_testkit::{Options, containers, require, wait_until};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

impl Shop {
    /// It has one row, in a backup.
    fn with_backup(options: Options, runtime: &str) -> Self {
        let shop = Self::start(options, &DATABASES[0], runtime, "settings.max_connections = '120'");
        shop.query(shop.database.schema);
        shop.write(1);
        assert!(shop.restore("latest", 1).contains("no backup yet"));
        let _done = shop.run("backups create shop/postgres").expect_code(0);
        shop
    }

    fn now(&self) -> String {
        self.query("select now() from pg_sleep(0.01);").trim().to_owned()
    }

    /// Returns the command's messages.
    fn restore(&self, at: &str, code: i32) -> String {
        self.atoll.run(&["backups", "restore", "shop/postgres", "--at", at]).expect_code(code).stderr
    }

    fn recovery(&self) -> Value {
        self.run("db status shop/postgres -o json").expect_code(0).json()["recovery"].take()
    }

    /// The files of all archives, oldest first.
    fn archive(&self) -> BTreeSet<PathBuf> {
        let entries =
            |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path());
        let storage = PathBuf::from(self.platform.setting("was1-control", "control.backups", "folder"));
        entries(storage.join("globex/shop/postgres")).flat_map(|set| entries(set.join("log"))).collect()
    }

    /// Waits until the storage has all writes so far.
    fn archive_writes(&self) {
        self.query("select pg_switch_wal();");
        let waiting = "cd $VOLUME_DATA; ls archive live/pg_wal/archive_status | grep -e gz -e ready";
        wait_until("the WAL is archived", PATIENCE, || {
            self.atoll.run(&["exec", "shop/postgres", "--", "sh", "-c", waiting]).code == 1
        });
    }
}

#[test]
fn a_dropped_table_comes_back() {
    require!("basics", "postgresql", "root", "namespaces");
    let shop = Shop::with_backup(on_hosts(), "host");
    let earlier = drop_and_restore(&shop);

    // The restored database has a history of its own, and the first one stays.
    shop.write(4);
    wait_until("it has a backup", PATIENCE, || shop.recovery()["windows"].as_array().unwrap().len() == 2);
    shop.write(5);
    let later = shop.now();
    shop.restore(&later, 0);
    assert_eq!(shop.rows(), Some(5), "no transaction has ended after that time");
    wait_until("it has a backup", PATIENCE, || shop.recovery()["windows"].as_array().unwrap().len() == 3);
    assert!(shop.restore(earlier.trim_end_matches("+00"), 0).contains("taken as UTC"));
    assert_eq!(shop.rows(), Some(2));
    shop.write(3);
    wait_until("it has a backup", PATIENCE, || shop.recovery()["windows"].as_array().unwrap().len() == 4);
    let (between, first) = (shop.now(), shop.recovery()["windows"][0]["volumes_id"].take());
    shop.write(4);
    shop.archive_writes();
    let _done = shop.run(&format!("volumes use {}", first.as_str().unwrap())).expect_code(0);
    shop.query("create table later ();");
    shop.restore(&between, 0);
    assert_eq!(shop.rows(), Some(3), "the volumes that served at that time count");
    // Whether or not it has a backup by now, `latest` never returns to a history that was left.
    let _either = shop.run("backups restore postgres --at latest");
    assert_eq!(shop.rows(), Some(3));
}

#[test]
fn a_gap_or_damage_leaves_the_database_as_it_is() {
    require!("basics", "postgresql", "root", "namespaces");
    let shop = Shop::with_backup(on_hosts(), "host");
    shop.archive_writes();
    let before = shop.archive();
    shop.write(2);
    shop.archive_writes();
    let batch = shop.archive().difference(&before).next().unwrap().clone();
    shop.write(3);
    let (time, content) = (shop.now(), fs::read(&batch).unwrap());
    shop.write(4);

    fs::remove_file(&batch).unwrap();
    assert!(shop.restore(&time, 1).contains("does not have"));
    assert!(shop.restore("latest", 1).contains("gap"));
    assert!(shop.run("db status shop/postgres").expect_code(0).stdout.contains("failing"));
    assert!(shop.run("backups verify shop/postgres").expect_code(1).stderr.contains("gap"));
    fs::write(&batch, &content[1..]).unwrap();
    assert!(shop.restore(&time, 1).contains("damaged"));
    assert!(shop.run("backups verify shop/postgres").expect_code(1).stderr.contains("damaged"));
    assert_eq!(shop.rows(), Some(4));

    // Without the database's help, as when its server is lost.
    fs::write(&batch, content).unwrap();
    shop.query("alter role app nologin;");
    assert!(shop.restore("latest", 0).contains("may lack the last writes"));
    assert_eq!(shop.rows(), Some(4));
}

#[test]
fn a_small_volume_has_room_for_a_long_replay_and_a_failed_one_is_undone() {
    require!("basics", "postgresql", "root", "namespaces");
    let shop = Shop::start(on_hosts(), &DATABASES[0], "host", "size = '500MiB'");
    shop.query(shop.database.schema);
    let _done = shop.run("backups create shop/postgres").expect_code(0);
    for row in 1..=45 {
        shop.write(row);
        shop.query("checkpoint; select pg_switch_wal();");
    }
    shop.restore("latest", 0);
    assert_eq!(shop.rows(), Some(45));

    wait_until("it has a backup", PATIENCE, || shop.recovery()["windows"].as_array().unwrap().len() == 2);
    let script =
        "mkdir $VOLUME_DATA/space && psql -c \"create tablespace space location '$VOLUME_DATA/space'\"";
    let _done = shop.atoll.run(&["exec", "shop/postgres", "--", "sh", "-c", script]).expect_code(0);
    shop.write(46);
    assert!(shop.restore("latest", 1).contains("runs with its previous data again"));
    assert_eq!(shop.rows(), Some(46));
}

#[test]
#[ignore = "builds the stock images: tests/schedule has its tier"]
fn containers_and_provided_programs() {
    require!("basics", "postgresql", "namespaces", "root", "containers", "busybox", "conda-forge");
    let Some(engine) = containers::Engine::with_stock_images() else { return };
    drop_and_restore(&Shop::with_backup(engine.options(&["was"]), "image"));
    drop_and_restore(&Shop::with_backup(on_hosts(), "provided"));
}

/// Ends with three rows, and returns a time at which there were two.
fn drop_and_restore(shop: &Shop) -> String {
    shop.write(2);
    let earlier = shop.now();
    shop.write(3);
    let (before, _pool) = (shop.now(), shop.database.pool(&shop.atoll));
    shop.query("drop table orders;");
    assert!(shop.restore("2020-01-01 00:00Z", 1).contains("nothing was changed"));
    shop.restore(&before, 0);
    assert_eq!(shop.rows(), Some(3));
    assert_eq!(shop.query("select pg_is_in_recovery();"), "f\n");
    assert!(!shop.run("logs shop").expect_code(0).stdout.contains("SIGKILL"));
    earlier
}
