//! Sidecars count the commands of real clients exactly, and databases share a port of the edges.

use atoll_testkit::{Curl, Options, Platform, free_port, require, wait_until};
use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const APP: &str = r#"manifest = 1
app = "data"
regions.cdg.min = 1
[service.web]
run = ["sleep", "3600"]
port = false
files = ["clients.sh"]
[service.cache]
run = ["redis-server", "--save", "", "--protected-mode", "no"]
files = []
port = 6379
protocol = "redis"
[[tcp]]
listen = REDIS_PORT
to = "cache"
"#;
const DATABASE: &str = r#"[service.NAME]
run = ["sh", "db.sh"]
files = ["db.sh"]
port = 5432
protocol = "postgres"
volume = [{ name = "data" }]
[[tcp]]
listen = SHARED_PORT
to = "NAME"
sni = ["NAME--data.localhost"]
"#;
const SERVER: &str = r#"set -e
export PATH="$(echo /usr/lib/postgresql/*/bin):$PATH" PGDATA="$VOLUME_DATA/pg"
initdb --no-sync -U app && cd "$PGDATA"
openssl req -x509 -newkey ed25519 -nodes -subj /CN=db -keyout server.key -out server.crt
echo 'hostssl all all 127.0.0.6/32 trust' >>pg_hba.conf
exec postgres -F -k '' -c ssl=on -c "cluster_name=$ATOLL_SERVICE"
"#;
const CLIENTS: &str = r#"set -ex
export PATH="$(echo /usr/lib/postgresql/*/bin):$PATH" PGHOST=one PGUSER=app PGDATABASE=postgres PGSSLMODE=disable
psql -c 'create table t (n int primary key)'
seq 50000 | psql -c 'copy t from stdin'
test "$(psql -c 'copy t to stdout' | cksum)" = "$(seq 50000 | cksum)"
psql -c 'insert into t values (1)' -c hunter2 -c "insert into t values (length('hunter2') - 7)"
for mode in simple extended prepared; do echo 'update t set n = 1 where n = 1' | pgbench -n -M $mode -c 2 -t 25 -f -; done
printf '%s\n' '\startpipeline' 'delete from t where false;' 'values (1);' '\endpipeline' | pgbench -n -M prepared -t 40 -f -
PGSSLMODE=require psql -c 'values (2)'

redis-benchmark -h cache -t set,get,ping_inline -n 640 -c 1 -P 16 -d 5000
redis-cli -h cache lpush hunter2 a
redis-cli -h cache incr hunter2
redis-cli -h cache hunter2
printf '*x\r\n' | curl -s telnet://cache:6379 | grep 'Protocol error'
for version in 2 3; do
    redis-cli -$version -h cache subscribe a$version b >heard$version &
    for _ in $(seq 300); do redis-cli -h cache publish a$version hunter2; grep -q hunter2 heard$version && break; sleep 0.1; done
    grep hunter2 heard$version
    kill $!
done
"#;
/// Each with its count, and the client errors among them.
const EXPECTED: [(&str, [u64; 2]); 15] = [
    ("POSTGRES COPY", [2, 0]),
    ("POSTGRES INSERT", [2, 1]),
    ("POSTGRES _OTHER", [1, 1]),
    ("POSTGRES UPDATE", [150, 0]),
    ("POSTGRES DELETE", [40, 0]),
    ("POSTGRES VALUES", [40, 0]),
    ("POSTGRES _ENCRYPTED", [1, 0]),
    ("REDIS SET", [640, 0]),
    ("REDIS GET", [640, 0]),
    ("REDIS PING", [640, 0]),
    ("REDIS INCR", [1, 1]),
    ("REDIS _OTHER", [1, 1]),
    ("REDIS _MALFORMED", [1, 1]),
    ("REDIS SUBSCRIBE", [2, 0]),
    ("REDIS _UNSUPPORTED", [0, 0]),
];

#[test]
fn commands_are_counted_and_postgresql_is_routed_by_name() {
    require!("basics", "root", "namespaces", "postgresql", "redis");
    let platform = Platform::start(Options::regions(&["cdg"]).arguments(&["--sandbox"]));
    let [redis, shared] = [free_port(), free_port()].map(|port| port.to_string());
    let text = APP.to_owned() + &["one", "two"].map(|name| DATABASE.replace("NAME", name)).concat();
    let folder =
        platform.manifest("data", &text.replace("REDIS_PORT", &redis).replace("SHARED_PORT", &shared));
    fs::write(folder.join("db.sh"), SERVER).unwrap();
    fs::write(folder.join("clients.sh"), CLIENTS).unwrap();
    platform.deploy(&folder);
    commands_of_services(&platform);
    commands_from_outside(&platform, &redis);
    shared_port(&platform, &shared);
}

fn commands_of_services(platform: &Platform) {
    let atoll = |words: &[&str]| platform.atoll().run(words).expect_code(0);
    let _ran = atoll(&["exec", "data/web", "--", "sh", "clients.sh"]);
    wait_until("control has all commands", SOON, || {
        let endpoints = atoll(&["endpoints", "data", "-o", "json"]).json();
        let row = |one: &serde_json::Value| {
            (
                ["method", "path"].map(|key| one[key].as_str().unwrap()).join(" "),
                ["requests", "client_errors"].map(|key| one[key].as_u64().unwrap()),
            )
        };
        let counted: BTreeMap<_, _> = endpoints.as_array().unwrap().iter().map(row).collect();
        println!("{counted:?}");
        EXPECTED.iter().all(|(command, counts)| counted.get(*command).unwrap_or(&[0, 0]) == counts)
    });
    let metrics = Curl::new(format!("http://{}/metrics", platform.node("cdg1", "host").admin)).run().text();
    assert!(
        metrics.contains(r#"service="one",region="cdg",route="UPDATE",caller="data/web",class="2xx"} 150"#),
        "{metrics}"
    );
    assert!(!(metrics + &atoll(&["endpoints", "data"]).stdout).to_lowercase().contains("hunter2"));
}

fn commands_from_outside(platform: &Platform, port: &str) {
    let edge = platform.edges()[0].https.ip().to_string();
    wait_until("top and the graph have the commands", SOON, || {
        Command::new("redis-cli").args(["-h", &edge, "-p", port, "-r", "20", "dbsize"]).output().unwrap();
        let graph = platform.api("/v1/traffic")["graph"].take();
        let is_public = |link: &serde_json::Value| link["service"] == "cache" && link["caller"] != "data/web";
        platform.atoll().run(&["top", "--once"]).stdout.contains("DBSIZE")
            && graph.as_array().unwrap().iter().any(is_public)
    });
}

fn shared_port(platform: &Platform, port: &str) {
    let edge = platform.edges()[0].https.ip();
    for (name, mode, expected) in [
        ("one", "require", "I am one"),
        ("two", "prefer", "I am two"),
        ("three", "require", "unrecognized name"),
        ("one", "disable", "sslmode=require"),
    ] {
        let target = format!(
            "host={name}--data.localhost hostaddr={edge} port={port} user=app dbname=postgres sslmode={mode}"
        );
        let output = Command::new("psql")
            .args([&target, "-c", "select 'I am ' || current_setting('cluster_name')"])
            .output()
            .unwrap();
        assert!(
            String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).contains(expected),
            "{output:?}"
        );
    }
}
