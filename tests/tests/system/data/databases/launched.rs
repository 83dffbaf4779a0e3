//! The database that `atoll launch` adds gets the tables of the app's SQL file.

use super::without_engine;
use atoll_testkit::{Platform, require};
use std::fs;

fn gets_its_tables_once(driver: &str) {
    let platform = Platform::start(without_engine());
    let folder = platform.scratch("notes");
    let atoll = |arguments: &[&str]| platform.atoll().run_in(&folder, arguments);
    let launch = |app: &str, schema: &str| {
        let _first = fs::remove_file(folder.join("atoll.toml"));
        fs::write(folder.join("schema.sql"), schema).unwrap();
        atoll(&["launch", app, "--yes"])
    };
    let flag = if driver == "psycopg" { "-c" } else { "-e" };
    let query = |sql: &str| atoll(&["connect", "notes/db", "--", flag, sql]).expect_code(0).stdout;
    fs::write(folder.join("Procfile"), "web: python3 -m http.server $PORT").unwrap();
    // Detection sees the driver, and pip skips it.
    fs::write(folder.join("requirements.txt"), format!("{driver}; sys_platform == 'none'")).unwrap();

    let schema = "CREATE DATABASE diary;\nDROP TABLE IF EXISTS notes;\nCREATE TABLE notes (body text)";
    let first = launch("notes", schema).expect_code(0).stderr;
    assert!(first.contains("created 1 table in notes/db"), "{first}");
    query("INSERT INTO notes VALUES ('kept')");

    let replacing = launch("notes", schema).expect_code(0).stderr;
    assert!(replacing.contains("schema.sql are not created"), "{replacing}");
    assert!(query("SELECT * FROM notes").contains("kept"));

    drop(atoll(&["delete", "notes", "--yes"]).expect_code(0));
    let again = launch("notes", schema).expect_code(0).stderr;
    assert!(again.contains("the tables of an earlier app"), "{again}");
    assert!(query("SELECT * FROM notes").contains("kept"));

    let broken =
        launch("other", "CREATE TABLE a (b int);\nCREATE TABLE c (d nonsense);").expect_code(1).stderr;
    assert!(broken.contains("nonsense") && broken.contains("schema.sql was not loaded"), "{broken}");
}

#[test]
fn postgresql() {
    require!("basics", "root", "namespaces", "conda-forge");
    gets_its_tables_once("psycopg");
}

#[test]
fn mysql() {
    require!("basics", "root", "namespaces", "conda-forge");
    gets_its_tables_once("pymysql");
}
