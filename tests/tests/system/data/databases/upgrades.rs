//! `atoll db upgrade`, between two major versions from conda-forge.

use super::DATABASES;
use super::shop::{Shop, on_hosts};
use atoll_testkit::{processes, require};
use rustix::process::Signal;
use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Stdio;

const OBJECTS: &str = "create role reader login password 'r'; grant select on total to reader; create extension pg_trgm; \
    create database second; alter database app set timezone = 'Asia/Tokyo';";
/// Version 18 has no unlogged partitioned tables.
const OUTDATED_TABLE: &str = "create unlogged table outdated (n int) partition by range (n);";

#[test]
fn the_former_data_stays_until_it_is_confirmed() {
    require!("basics", "postgresql", "root", "namespaces", "conda-forge");
    let shop = Shop::start(on_hosts(), &DATABASES[0], "provided", "settings.work_mem = '7MB'");
    let state = || (shop.query("show server_version_num;")[..2].to_owned(), shop.rows().unwrap());
    let upgrade = |options: &str, code| shop.run(&format!("db upgrade postgres {options}")).expect_code(code);
    shop.query(&format!("{}{OBJECTS}{OUTDATED_TABLE}", shop.database.schema));
    shop.write(1);
    assert!(upgrade("--yes", 2).stderr.contains("no later major version"));
    let file = shop.folder.join("atoll.toml");
    fs::write(&file, fs::read_to_string(&file).unwrap().replacen("\"17\"", "\"18\"", 1)).unwrap();
    for (command, code) in [("plan", 0), ("deploy", 1)] {
        assert!(shop.run(command).expect_code(code).stderr.contains("atoll db upgrade shop/postgres"));
    }

    let failed = upgrade("--yes", 1).stderr;
    assert!(failed.contains("cannot be unlogged") && failed.contains("runs version 17"), "{failed}");
    assert_eq!(state(), ("17".to_owned(), 1));

    shop.query("drop table outdated;");
    interrupt_its_deploy(&shop);
    assert_eq!(state(), ("17".to_owned(), 1));

    let _pool = shop.database.pool(&shop.atoll);
    assert_eq!(
        upgrade("--yes -o json", 0).json(),
        serde_json::json!({ "version": 18, "former_version": 17 })
    );
    shop.write(2);
    let _done = shop.run("restart shop/postgres").expect_code(0);
    assert_eq!(state(), ("18".to_owned(), 2));
    let by_reader = "PGUSER=reader PGPASSWORD=r psql -qAt -h postgres app -c 'table total' -c 'show timezone' -c '\\c second'";
    assert_eq!(
        shop.atoll.run(&["exec", "shop/web", "--", "sh", "-c", by_reader]).expect_code(0).stdout,
        "2\nAsia/Tokyo\n"
    );
    assert!(shop.run("db status postgres").expect_code(0).stdout.contains("--confirm"));

    assert!(upgrade("--undo", 2).stderr.contains("discard"));
    let _done = upgrade("--undo --yes", 0);
    assert_eq!(state(), ("17".to_owned(), 1));
    let _done = upgrade("--yes", 0);
    let _done = upgrade("--confirm", 0);
    assert!(upgrade("--undo --yes", 1).stderr.contains("no data of a former version"));
    shop.write(2);
    let _done = shop.run("backups restore postgres --at latest").expect_code(0);
    assert_eq!(state(), ("18".to_owned(), 2));
    assert!(!shop.run("logs shop").expect_code(0).stdout.contains("SIGKILL"));
}

fn interrupt_its_deploy(shop: &Shop) {
    let mut command = shop.atoll.command();
    command.args(["db", "upgrade", "postgres", "--yes"]).current_dir(&shop.folder).stderr(Stdio::piped());
    let mut upgrade = command.spawn().unwrap();
    let mut lines = BufReader::new(upgrade.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.starts_with("closing")) && lines.any(|line| line.starts_with("shop  was")));
    processes::signal(upgrade.id(), Signal::INT);
    let rest = Vec::from_iter(lines).join("\n");
    assert!(!upgrade.wait().unwrap().success() && rest.contains("runs version 17"), "{rest}");
}
