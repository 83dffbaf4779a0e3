//! Databases that are a few keys of the manifest, with `atoll db import` and `export`.

use super::{CLIENT, DATABASES, Database, SHOP, rows};
use atoll_testkit::{Atoll, CliOutput, Options, Platform, containers, require};
use std::fs;
use std::path::PathBuf;

/// An app with a database, and a second one that stands for another provider's server.
struct Shop {
    platform: Platform,
    atoll: Atoll,
    folder: PathBuf,
    database: &'static Database,
}

impl Shop {
    fn start(options: Options, database: &'static Database, runtime: &str, keys: &str) -> Self {
        let platform = Platform::start(options);
        let (atoll, folder) =
            (platform.atoll(), platform.manifest("shop", &SHOP.replace("manifest = 1", "manifest = 2")));
        fs::write(folder.join("client.py"), CLIENT).unwrap();
        for (name, variable) in [(database.kind, database.variable), ("other", "SOURCE")] {
            let add = ["add", database.kind, "--name", name, "--variable", variable, "--runtime", runtime];
            let _done = atoll.run_in(&folder, &add).expect_code(0);
        }
        let text = fs::read_to_string(folder.join("atoll.toml")).unwrap();
        assert!(text.lines().count() < 30, "{text}");
        fs::write(folder.join("atoll.toml"), text.replacen("{ engine", &format!("{{ {keys}, engine"), 1))
            .unwrap();
        platform.deploy(&folder);
        Self { platform, atoll, folder, database }
    }

    fn run(&self, words: &str) -> CliOutput {
        self.atoll.run_in(&self.folder, &Vec::from_iter(words.split(' ')))
    }

    fn query(&self, text: &str) -> String {
        self.database.connect(&self.atoll, text).expect_code(0).stdout
    }

    fn write(&self, row: u64) {
        self.query(&(self.database.write.replace('&', &row.to_string()).replace(r"\n", "\n") + "\n"));
    }

    fn rows(&self) -> Option<u64> {
        rows(&self.database.read_by_url(&self.atoll).expect_code(0))
    }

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

fn on_hosts() -> Options {
    Options::regions(&["was"]).arguments(&["--engine", "unix:///nonexistent/podman.sock", "--sandbox"])
}

#[test]
fn postgresql() {
    require!("basics", "postgresql", "root", "namespaces");
    check_postgresql(&Shop::start(on_hosts(), &DATABASES[0], "host", "settings.work_mem = '7MB'"));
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
    check_postgresql(&Shop::start(on_hosts(), &DATABASES[0], "provided", "settings.work_mem = '7MB'"));
    check_redis(&Shop::start(on_hosts(), &DATABASES[1], "provided", "settings.maxclients = '77'"));
    check_mysql(&Shop::start(on_hosts(), &DATABASES[2], "provided", "settings.max_connections = '20'"));
}

#[test]
#[ignore = "builds the stock images: tests/schedule has its tier"]
fn containers() {
    require!("basics", "postgresql", "redis", "namespaces", "root", "containers", "busybox");
    let Some(engine) = containers::Engine::with_stock_images() else { return };
    check_postgresql(&Shop::start(
        engine.options(&["was"]),
        &DATABASES[0],
        "image",
        "settings.work_mem = '7MB'",
    ));
    check_redis(&Shop::start(engine.options(&["was"]), &DATABASES[1], "image", "settings.maxclients = '77'"));
}

fn check_postgresql(shop: &Shop) {
    let order = "select string_agg(n, ' ' order by n) from unnest(array['Zoe', 'adam', 'Émile']) n;";
    assert_eq!(shop.query(&format!("show work_mem; {order}")), "7MB\nadam Émile Zoe\n");
    let strict = format!("PGSSLMODE=require psql \"${}\" -c 'select 1'", shop.database.variable);
    let _done = shop.atoll.run(&["exec", "shop/web", "--", "sh", "-c", &strict]).expect_code(0);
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
