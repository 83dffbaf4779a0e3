//! Databases that are a few keys of the manifest, with `atoll db import` and `export`.

use super::DATABASES;
use super::shop::{Shop, on_hosts};
use atoll_testkit::{CliOutput, containers, require};
use std::fs;

const POSTGRESQL_SETTINGS: &str = "settings = { work_mem = '7MB', ssl = 'on' }";

impl Shop {
    fn import(&self, dump: &[u8]) -> CliOutput {
        fs::write(self.folder.join("given"), dump).unwrap();
        self.run(&format!("db import {} given --yes --no-backup", self.database.kind))
    }

    /// Exports two rows, and imports them in place of three. `objects` are further definitions.
    fn round_trip(&self, objects: &str) {
        let kind = self.database.kind;
        self.query(&format!("{}{objects}", self.database.schema));
        (1..=2).for_each(|row| self.write(row));
        let _done = self.run(&format!("db export {kind} two")).expect_code(0);
        self.write(3);
        let _pool = self.database.pool(&self.atoll);
        assert!(self.run(&format!("db import {kind} two")).expect_code(2).stderr.contains("--yes"));
        let dump = fs::read(self.folder.join("two")).unwrap();
        let _refused = self.import(&dump[..dump.len() * 3 / 4]).expect_code(1);
        assert_eq!(self.rows(), Some(3), "a dump that is cut off changes nothing");

        let imported = self.run(&format!("db import {kind} two --yes -o json")).expect_code(0).json();
        assert_eq!(self.rows(), Some(2));
        let _done = self.run(&format!("restart shop/{kind}")).expect_code(0);
        assert_eq!(self.rows(), Some(2), "the import is on the disk");
        let _done =
            self.run(&format!("backups restore {}", imported["backup"].as_str().unwrap())).expect_code(0);
        assert_eq!(self.rows(), Some(3), "the backup has the former data");

        let _done = self
            .atoll
            .run_with(&["db", "import", "shop/other", "-", "--yes", "--no-backup"], &dump)
            .expect_code(0);
        let url = self.run("exec shop/web -- printenv SOURCE").expect_code(0).stdout;
        let wrong = url.trim().replace('@', "x@");
        let refused = self.run(&format!("db import {kind} {wrong} --yes")).expect_code(1);
        assert!(refused.stderr.contains("is unchanged") && !refused.stderr.contains("x@"), "{refused:?}");
        let _done = self.run(&format!("db import {kind} {} --yes --no-backup", url.trim())).expect_code(0);
        assert_eq!(self.rows(), Some(2));
        let password = url.split([':', '@']).nth(2).unwrap();
        assert!(
            !self.platform.admin().run(&["audit", "-o", "json"]).expect_code(0).stdout.contains(password)
        );
        assert!(!self.run("logs shop").expect_code(0).stdout.contains("SIGKILL"));
    }
}

#[test]
fn postgresql() {
    require!("basics", "postgresql", "root", "namespaces");
    check_postgresql(&Shop::start(on_hosts(), &DATABASES[0], "host", POSTGRESQL_SETTINGS));
}

#[test]
fn redis() {
    require!("basics", "redis", "root", "namespaces");
    check_redis(&Shop::start(on_hosts(), &DATABASES[1], "host", "settings.maxclients = '77'"));
}

#[test]
fn mariadb() {
    require!("basics", "mariadb", "root", "namespaces");
    check_mysql(&Shop::start(on_hosts(), &DATABASES[2], "host", "settings.max_connections = '20'"));
}

#[test]
fn provided_programs() {
    require!("basics", "postgresql", "redis", "mariadb", "root", "namespaces", "conda-forge");
    check_postgresql(&Shop::start(on_hosts(), &DATABASES[0], "provided", POSTGRESQL_SETTINGS));
    check_redis(&Shop::start(on_hosts(), &DATABASES[1], "provided", "settings.maxclients = '77'"));
    check_mysql(&Shop::start(on_hosts(), &DATABASES[2], "provided", "settings.max_connections = '20'"));
}

#[test]
#[ignore = "builds the stock images: tests/schedule has its tier"]
fn containers() {
    require!("basics", "postgresql", "redis", "namespaces", "root", "containers", "busybox");
    let Some(engine) = containers::Engine::with_stock_images() else { return };
    check_postgresql(&Shop::start(engine.options(&["was"]), &DATABASES[0], "image", POSTGRESQL_SETTINGS));
    check_redis(&Shop::start(engine.options(&["was"]), &DATABASES[1], "image", "settings.maxclients = '77'"));
}

fn check_postgresql(shop: &Shop) {
    let order = "select string_agg(n, ' ' order by n) from unnest(array['Zoe', 'adam', 'Émile']) n;";
    assert_eq!(shop.query(&format!("show work_mem; {order}")), "7MB\nadam Émile Zoe\n");
    for (options, has_tls) in [("", "f\n"), ("&sslmode=require", "t\n")] {
        let query = "select ssl from pg_stat_ssl where pid = pg_backend_pid()";
        let script =
            format!("PGSSLMODE=require psql \"${}{options}\" -Atc '{query}'", shop.database.variable);
        assert_eq!(
            shop.atoll.run(&["exec", "shop/web", "--", "sh", "-c", &script]).expect_code(0).stdout,
            has_tls
        );
    }
    shop.round_trip("create view v as select * from total;");

    shop.query("alter database app set timezone = 'Asia/Tokyo'; create role heroku; alter table total owner to heroku;");
    let plain = shop.run("exec shop/postgres -- pg_dump --create --clean").expect_code(0).stdout;
    shop.query("reassign owned by heroku to app; drop role heroku;");
    shop.write(3);
    let failed = shop.import(plain.replace("CREATE VIEW", "CREATE VEIW").as_bytes()).expect_code(1);
    assert!(failed.stderr.contains("VEIW") && failed.stderr.contains("is unchanged"), "{failed:?}");
    assert!(shop.import(b"select 1;").expect_code(1).stderr.contains("no tables"));
    assert_eq!(shop.rows(), Some(3));
    assert_eq!(shop.query("select count(*) from pg_database where datname ~ 'import';"), "0\n");
    let _done = shop.import(plain.replace('\n', "\r\n").as_bytes()).expect_code(0);
    assert_eq!(
        (shop.rows(), shop.query("show timezone; select * from v;").as_str()),
        (Some(2), "Asia/Tokyo\n2\n")
    );

    // The dump's settings win, and the others stay.
    shop.query("alter database app set search_path = 'a b', public;");
    let _done = shop.run("db export postgres settings.dump").expect_code(0);
    let _done = shop.run("db export postgres rows.sql.gz").expect_code(0);
    let plain = shop.run("exec shop/postgres -- pg_dump --create").expect_code(0).stdout;
    for dump in [fs::read(shop.folder.join("settings.dump")).unwrap(), plain.into_bytes()] {
        shop.query("alter database app set search_path = other; alter database app set lock_timeout = '9s';");
        let _done = shop.import(&dump).expect_code(0);
        assert_eq!(shop.query("show search_path; show lock_timeout;"), "\"a b\", public\n9s\n");
    }
    shop.write(3);
    let _done = shop.run("db import postgres rows.sql.gz --yes --no-backup").expect_code(0);
    assert_eq!(shop.rows(), Some(2));
}

fn check_redis(shop: &Shop) {
    assert_eq!(shop.query("config get maxclients\n"), "maxclients\n77\n");
    shop.round_trip("");
    assert!(shop.query("info replication\n").contains("role:master"));
}

fn check_mysql(shop: &Shop) {
    let limit = "select max_user_connections from mysql.user where user = 'app';";
    let zone = "select hour(convert_tz('2020-01-01 00:00', 'UTC', 'Asia/Tokyo'));";
    assert_eq!(shop.query(&format!("{limit} {zone}")), "15\n9\n");
    shop.round_trip(
        "create table `a log` (n int, id int, foreign key (id) references orders (id)); \
         create trigger logged after insert on orders for each row insert into `a log` values (1, new.id); \
         create function unit() returns int deterministic return 1; create view `a view` as select unit() * sum(n) n from `a log`;",
    );
    shop.write(3);
    assert_eq!(shop.query("select n from `a view`; show databases like '%import%';"), "3\n");

    let failed = shop
        .import(b"USE app; DROP TABLE IF EXISTS total; CREATE TABLE t (n int); INSERT INTO u VALUES (1);");
    assert!(failed.expect_code(1).stderr.contains("is unchanged"));
    assert_eq!(shop.rows(), Some(3));
}
