//! The database that `atoll launch` adds gets the tables of the app's SQL file or setup script.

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

#[test]
fn a_setup_script_runs_only_on_an_empty_database_of_the_app() {
    require!("basics", "root", "namespaces", "conda-forge");
    let platform = Platform::start(without_engine());
    let folder = platform.scratch("notes");
    let atoll = |arguments: &[&str]| platform.atoll().run_in(&folder, arguments);
    let launch = |arguments: &[&str], sql: &str| {
        let _first = fs::remove_file(folder.join("atoll.toml"));
        let script = format!(
            "import os, psycopg\ntry:\n    psycopg.connect(os.environ['DATABASE_URL'], autocommit=True).execute('{sql}')\n\
             except Exception as error:\n    print(error)\n"
        );
        fs::write(folder.join("setup_db.py"), script).unwrap();
        atoll(&[&["launch", "--yes"], arguments].concat())
    };
    let query = |sql: &str| atoll(&["connect", "notes/db", "--", "-c", sql]).expect_code(0).stdout;
    fs::write(folder.join("Procfile"), "web: python3 -m http.server $PORT").unwrap();
    fs::write(folder.join("requirements.txt"), "psycopg[binary]").unwrap();

    let sql = "DROP TABLE IF EXISTS notes; CREATE TABLE notes (body text)";
    drop(launch(&["notes"], sql).expect_code(0));
    query("INSERT INTO notes VALUES ('kept')");
    drop(atoll(&["delete", "notes", "--yes"]).expect_code(0));
    let again = launch(&["notes"], sql).expect_code(0).stderr;
    assert!(again.contains("the tables of an earlier app"), "{again}");
    assert!(query("SELECT * FROM notes").contains("kept"));

    let elsewhere =
        launch(&["hosted", "--env", "DATABASE_URL=postgres://db.example.com/shop"], sql).expect_code(0);
    assert!(
        elsewhere.stderr.contains("is not run") && !elsewhere.stderr.contains("running setup_db"),
        "{elsewhere:?}"
    );

    let broken = launch(&["other"], "CREATE TABLE a (b nonsense)").expect_code(1).stderr;
    assert!(broken.contains("nonsense") && broken.contains("has not created its tables"), "{broken}");
}
