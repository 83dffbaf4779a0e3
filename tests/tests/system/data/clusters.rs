//! Clustered servers form a cluster across two hosts with their usual settings, and keep its data.

use atoll_testkit::{Options, Platform, require, wait_for, wait_until};
use std::fs;
use std::time::Duration;

/// A server of which the services `one`, `two` and `three` are the members.
struct ClusteredServer {
    port: u16,
    /// A shell script that starts a member.
    start: &'static str,
    /// Python that defines `write(host, text)`, which returns once the text is replicated, and `read(host)`.
    client: &'static str,
}

/// The node's name is `rabbit@HOSTNAME`, and its peers use the undeclared ports 4369 and 25672.
const RABBITMQ: ClusteredServer = ClusteredServer {
    port: 5672,
    start: r#"cd "$VOLUME_DATA"; export HOME=$PWD RABBITMQ_MNESIA_BASE=$PWD RABBITMQ_LOG_BASE=$PWD RABBITMQ_LOGS=-
export RABBITMQ_CONFIG_FILE=$PWD/rabbitmq.conf RABBITMQ_ENABLED_PLUGINS_FILE=$PWD/plugins
(umask 077; echo cookie >.erlang.cookie)
cat >rabbitmq.conf <<END
loopback_users = none
cluster_formation.peer_discovery_backend = classic_config
cluster_formation.classic_config.nodes.1 = rabbit@one
cluster_formation.classic_config.nodes.2 = rabbit@two
cluster_formation.classic_config.nodes.3 = rabbit@three
END
exec /usr/lib/rabbitmq/bin/rabbitmq-server"#,
    client: r#"import pika
def write(host, text):
    with pika.BlockingConnection(pika.ConnectionParameters(host)) as connection:
        channel = connection.channel()
        channel.queue_declare("notes", durable=True, arguments={"x-queue-type": "quorum"})
        channel.confirm_delivery()
        channel.basic_publish("", "notes", text)
def read(host):
    with pika.BlockingConnection(pika.ConnectionParameters(host)) as connection:
        channel = connection.channel()
        return [body.decode() for _ in range(9) if (body := channel.basic_get("notes")[2])]"#,
};

/// `two` and `three` know only the seed, which tells each of them the address that the other came from.
const NATS: ClusteredServer = ClusteredServer {
    port: 4222,
    start: r#"exec nats-server --name "$(hostname)" --jetstream --store_dir "$VOLUME_DATA" --cluster_name notes \
    --cluster nats://0.0.0.0:6222 --routes nats://one:6222"#,
    client: r#"import base64, json, socket
def request(host, subject, text):
    with socket.create_connection((host, 4222), 10) as stream:
        stream.sendall(f'CONNECT {{"verbose":false}}\r\nSUB r 1\r\nPUB {subject} r {len(text)}\r\n{text}\r\n'.encode())
        reply = json.loads(next(line for line in stream.makefile() if line.startswith("{")))
    assert "error" not in reply, reply
    return reply
def write(host, text):
    request(host, "$JS.API.STREAM.CREATE.notes", '{"name": "notes", "num_replicas": 3}')
    request(host, "notes", text)
def read(host):
    count = request(host, "$JS.API.STREAM.INFO.notes", "")["state"]["messages"]
    replies = [request(host, "$JS.API.STREAM.MSG.GET.notes", f'{{"seq": {number + 1}}}') for number in range(count)]
    return [base64.b64decode(reply["message"]["data"]).decode() for reply in replies]"#,
};

const ETCD: ClusteredServer = ClusteredServer {
    port: 2379,
    start: r#"name=$(hostname)
exec etcd --name $name --data-dir "$VOLUME_DATA/etcd" --listen-peer-urls http://0.0.0.0:2380 \
    --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://$name:2379 \
    --initial-advertise-peer-urls http://$name:2380 \
    --initial-cluster one=http://one:2380,two=http://two:2380,three=http://three:2380"#,
    client: r#"import subprocess
def etcdctl(host, *words):
    return subprocess.check_output(["etcdctl", f"--endpoints={host}:2379", *words], text=True).split()
def write(host, text):
    etcdctl(host, "put", f"notes/{text}", text)
def read(host):
    return etcdctl(host, "get", "--prefix", "notes/", "--print-value-only")"#,
};

impl ClusteredServer {
    fn manifest(&self, version: u32) -> String {
        let member = |(name, region)| {
            format!(
                "[service.{name}]\nrun = ['sh', 'start']\nfiles = ['start']\nprotocol = 'tcp'\nport = {}\n\
                 regions.{region}.min = 1\nenv.VERSION = '{version}'\nvolume = [{{ name = 'data' }}]\n\
                 check = [{{ kind = 'tcp', grace = '4m' }}]\ndrain = '1s'\n",
                self.port
            )
        };
        let members = [("one", "cdg"), ("two", "cdg"), ("three", "was")].map(member).concat();
        let client = "run = ['sleep', '3600']\nfiles = []\nport = false\nregions.cdg.min = 1";
        format!("manifest = 2\napp = 'notes'\n{members}[service.client]\n{client}\n")
    }

    fn check(&self) {
        let platform = Platform::start(Options::regions(&["cdg", "was"]));
        let deploy = |version| {
            let folder = platform.manifest("notes", &self.manifest(version));
            fs::write(folder.join("start"), self.start).unwrap();
            platform.deploy(&folder);
        };
        // An election can outlast a deploy.
        let evaluate = |expression: &str| {
            let script = format!("{}\nprint({expression})", self.client);
            wait_for(expression, Duration::from_secs(120), || {
                let words = ["exec", "notes/client", "--", "/usr/bin/python3", "-c", &script];
                let output = platform.atoll().run(&words);
                eprint!("{}", output.stderr);
                (output.code == 0).then_some(output.stdout)
            })
        };
        // A write that is repeated after a lost acknowledgement may be there twice.
        let read = |member: &str| evaluate(&format!("*sorted(set(read('{member}')))"));
        deploy(1);
        evaluate("write('two', 'a')");
        assert_eq!(read("three"), "a\n");
        let _restarted = platform.atoll().run(&["restart", "notes"]).expect_code(0);
        evaluate("write('three', 'b')");
        assert_eq!(read("one"), "a b\n");
        std::thread::scope(|scope| {
            let deploying = scope.spawn(|| deploy(2));
            wait_until("the deploy ends", Duration::from_secs(600), || {
                let instances = platform.instances("notes");
                let serving =
                    instances.iter().filter(|one| one["service"] != "client" && one["state"] == "healthy");
                assert!(serving.count() >= 2, "the members take turns: {instances:#?}");
                deploying.is_finished()
            });
        });
        evaluate("write('one', 'c')");
        for member in ["one", "two", "three"] {
            assert_eq!(read(member), "a b c\n", "{member}");
        }
    }
}

#[test]
fn rabbitmq() {
    require!("basics", "root", "namespaces", "rabbitmq");
    RABBITMQ.check();
}

#[test]
fn nats() {
    require!("basics", "root", "namespaces", "nats");
    NATS.check();
}

#[test]
fn etcd() {
    require!("basics", "root", "namespaces", "etcd");
    ETCD.check();
}

/// A Redis that keeps its configuration in its volume, and takes as long to start again as the file `delay` there says.
fn redis(name: &str, port: u16, settings: &str, options: &str) -> String {
    let script = format!(
        "cd $VOLUME_DATA; [ -f redis.conf ] || printf 'protected-mode no\\n{settings}' >redis.conf; \
         [ ! -f delay ] || sleep `cat delay`; exec redis-server redis.conf {options}"
    );
    format!(
        "[service.{name}]\nrun = ['sh', '-c', {script:?}]\nfiles = []\nprotocol = 'tcp'\nport = {port}\n\
         volume = [{{ name = 'data' }}]\nmin_healthy_time = '1s'\n"
    )
}

fn redis_pair() -> String {
    let servers = redis("one", 6379, "", "") + &redis("two", 6379, "replicaof one 6379", "");
    format!("manifest = 2\napp = 'notes'\nregions.cdg.min = 1\n{servers}")
}

fn sentinel(down_after_ms: u32) -> String {
    let settings = format!(
        "sentinel resolve-hostnames yes\\nsentinel monitor notes one 6379 1\\n\
         sentinel failover-timeout notes 5000\\nsentinel down-after-milliseconds notes {down_after_ms}"
    );
    redis("sentinel", 26379, &settings, "--sentinel")
}

/// Sentinel knows the first master by its name, and later by the address from which it calls its successor.
#[test]
fn redis_sentinel() {
    require!("basics", "root", "namespaces", "redis");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let manifest = redis_pair();
    platform.deploy(&platform.manifest("notes", &manifest));
    platform.deploy(&platform.manifest("notes", &(manifest + &sentinel(30_000))));

    let ask = |command: &str| {
        let script = format!("redis-cli {command}");
        platform.atoll().run(&["exec", "notes/sentinel", "--", "sh", "-c", &script]).expect_code(0).stdout
    };
    let patience = Duration::from_secs(120);
    let resolved = ask("-p 26379 sentinel get-master-addr-by-name notes").lines().next().unwrap().to_owned();
    for (master, replica) in [("two", "one"), ("one", "two")] {
        wait_until("a failover starts", patience, || ask("-p 26379 sentinel failover notes") == "OK\n");
        wait_until("the roles have changed", patience, || {
            ask(&format!("-h {master} role")).starts_with("master")
                && ask(&format!("-h {replica} info replication")).contains("master_link_status:up")
        });
        assert_eq!(ask(&format!("-h {master} set last {master}")), "OK\n");
        let replicas = ask(&format!("-h {master} info replication"));
        assert_eq!(replicas.contains(&format!("ip={resolved},")), replica == "one", "{resolved}: {replicas}");
    }
    assert!(ask("-p 26379 info sentinel").contains("slaves=1,"));
}

/// Writes through a pool without timeouts, and prints each number that was acknowledged.
const SENTINEL_CLIENT: &str = r#"import redis.sentinel, time
master = redis.sentinel.Sentinel([("sentinel", 26379)]).master_for("notes")
for number in range(9000):
    try:
        master.rpush("numbers", number)
        print(number, file=open("acknowledged", "a"))
    except redis.RedisError: pass
    time.sleep(0.05)"#;

/// The client's next connection waits for the replaced master, which returns as a master after the failover.
#[test]
fn a_redis_master_that_is_replaced_loses_no_write() {
    require!("basics", "root", "namespaces", "redis", "redis-py");
    let platform = Platform::start(Options::regions(&["cdg"]));
    platform.deploy(&platform.manifest("notes", &redis_pair()));
    let client = format!(
        "[service.client]\nrun = ['/usr/bin/python3', '-c', {SENTINEL_CLIENT:?}]\nfiles = ['atoll.toml']\nport = false\n"
    );
    platform.deploy(&platform.manifest("notes", &(redis_pair() + &sentinel(2_000) + &client)));
    let inside = |service: &str, script: &str| {
        platform.atoll().run(&["exec", &format!("notes/{service}"), "--", "sh", "-c", script]).stdout
    };
    let patience = Duration::from_secs(120);
    wait_until("Sentinel knows a replica that is in sync", patience, || {
        inside("client", "redis-cli -h sentinel -p 26379 sentinel replicas notes").contains("link-status\nok")
    });
    inside("one", "echo 8 >$VOLUME_DATA/delay");

    let restart = platform.atoll().run(&["restart", "notes/one"]).expect_code(0).stderr;
    assert!(restart.contains("wait for 20 s more"), "{restart}");
    wait_until("it is a replica", patience, || {
        inside("client", "redis-cli -h one role").starts_with("slave")
    });
    let before = inside("client", "cat acknowledged");
    let acknowledged = wait_for("writes go on", patience, || {
        Some(inside("client", "cat acknowledged")).filter(|now| now.len() > before.len())
    });
    let stored = inside("client", "redis-cli -h two lrange numbers 0 -1");
    let lost =
        Vec::from_iter(acknowledged.lines().filter(|number| !stored.lines().any(|one| one == *number)));
    assert!(lost.is_empty(), "{lost:?}");
}
