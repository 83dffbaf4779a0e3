//! Names for ports, regions and single instances, as real clients use them.

use super::isolated_networks::{NO_SUCH_NAME, REFUSED, SOON, exec, probe};
use atoll_testkit::{Options, Platform, free_port, require, wait_until};
use std::collections::BTreeSet;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpStream, UdpSocket};

/// Says on each of its ports which one that is, and who it is.
const SERVER: &str = r#"
import http.server, os, socket, threading
name = os.environ["ATOLL_HOSTNAME"]
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"{self.server.server_port} {name}".encode())
def greet(server):
    while True:
        with server.accept()[0] as client:
            client.sendall(b"ssh")
def count(server):
    while True:
        server.sendto(b"stats", server.recvfrom(99)[1])
datagrams = socket.socket(type=socket.SOCK_DGRAM)
datagrams.bind(("", 8125))
threading.Thread(target=count, args=[datagrams]).start()
threading.Thread(target=greet, args=[socket.create_server((name, 2222))]).start()
for port in 3000, 9000:
    threading.Thread(target=http.server.ThreadingHTTPServer(("", port), Handler).serve_forever).start()
"#;

const FORGE: &str = r#"manifest = 1
app = "forge"

[regions]
cdg = { min = 1 }

[service.web]
run  = ["sleep", "3600"]
port = false

[service.git]
run     = ["python3", "server.py"]
files   = ["server.py"]
public  = true
port    = 3000
ports   = { ssh = 2222, admin = { port = 9000, protocol = "http" }, stats = { port = 8125, protocol = "udp" } }
check   = [{ kind = "http", path = "/", port = "admin" }]
regions = { cdg = { min = 2 }, was = { min = 2 } }

[[host]]
[[host.route]]
match = { path = "/admin" }
to    = "git"
port  = "admin"
"#;

#[test]
fn aliases_resolve_in_instances_and_release_commands_and_change_with_their_revisions() {
    require!("basics", "root", "namespaces", "dig");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    let manifest = |aliases: &str, command: &str| {
        let text = format!(
            r#"manifest = 2
app = "forge"

[service.web]
run             = [{command}]
port            = false
region          = "cdg"
release_command = ["curl", "-fsS", "http://my_api:3000"]
release_after   = ["api"]

[service.api]
run     = ["python3", "-m", "http.server", "3000"]
port    = 3000
region  = "was"
aliases = [{aliases}]
"#
        );
        platform.manifest("forge", &text)
    };
    let sleeps = r#""sleep", "3600""#;
    platform.deploy(&manifest(r#""my_api", "Old", "api.example.com""#, sleeps));

    let atoll = platform.atoll();
    let address = |name: &str| exec(&atoll, "forge", &["dig", "+short", "+search", name]);
    let (expected, hostname) = (address("api"), exec(&atoll, "forge", &["hostname"]));
    assert!(!expected.is_empty());
    for alias in ["my_api", "OLD", "old.forge.internal", "api.example.com"] {
        assert_eq!(address(alias), expected, "{alias}");
        exec(&atoll, "forge", &["curl", "-fsS", &format!("http://{alias}:3000")]);
    }

    // A failed deploy leaves the instance, and with it its names.
    let _failed = atoll.run_in(&manifest(r#""my_api", "new""#, r#""false""#), &["deploy"]).expect_code(3);
    assert_eq!(exec(&atoll, "forge", &["hostname"]), hostname);
    assert_eq!((address("old"), address("new.forge.internal")), (expected.clone(), String::new()));

    platform.deploy(&manifest(r#""my_api", "new""#, sleeps));
    wait_until("the old instance has ended", SOON, || platform.instances("forge").len() == 2);
    assert_eq!((address("new.forge.internal"), address("old.forge.internal")), (expected, String::new()));
    assert_ne!(exec(&atoll, "forge", &["hostname"]), hostname, "its connections must not outlast a name");
    let refused = atoll.run_in(&manifest(r#""my_api", "web""#, sleeps), &["deploy"]);
    assert!(refused.stderr.contains("`web` already leads to `web`"), "{}", refused.stderr);
}

#[test]
fn connections_end_when_their_edge_port_moves_to_another_service() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let (edge, public) = (platform.edges().remove(0), free_port());
    let deploy = |to: &str| {
        let service = |name: &str| {
            format!(
                "[service.{name}]\nrun = ['python3', '-m', 'http.server', '3000']\nport = 3000\nprotocol = 'tcp'\n\
                 region = 'cdg'\ndrain = '1s'\n"
            )
        };
        let services = ["one", "two"].map(service).concat();
        let text =
            format!("manifest = 2\napp = 'forge'\n{services}[[tcp]]\nlisten = {public}\nto = '{to}'\n");
        platform.atoll().run_in(&platform.manifest("forge", &text), &["deploy"]).expect_code(0).stderr
    };
    deploy("one");
    wait_until("the edge listens", SOON, || TcpStream::connect((edge.https.ip(), public)).is_ok());
    let mut pooled = TcpStream::connect((edge.https.ip(), public)).unwrap();
    pooled.set_read_timeout(Some(SOON)).unwrap();
    deploy("two");
    pooled.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
    let end = pooled.read(&mut [0]).map_err(|error| error.kind());
    assert!(matches!(end, Ok(0) | Err(std::io::ErrorKind::ConnectionReset)), "{end:?}");
}

#[test]
fn ports_regions_and_instances_have_names() {
    require!("basics", "root", "namespaces", "dig");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    let (edge, public) = (platform.edges().remove(0), free_port());
    let listeners = format!(
        "[[tcp]]\nlisten = {public}\nto = \"git\"\nport = \"ssh\"\n[[udp]]\nlisten = {public}\nto = \"git\"\nport = \"stats\"\n"
    );
    let folder = platform.manifest("forge", &format!("{FORGE}{listeners}"));
    fs::write(folder.join("server.py"), SERVER).unwrap();
    platform.deploy(&folder);

    let at_edge = |path, forged| platform.curl(&edge, "forge", path).header(forged).run().text();
    assert!(at_edge("/", "atoll-port: admin").starts_with("3000 "));
    assert!(at_edge("/admin", "atoll-port: ssh").starts_with("9000 "));
    wait_until("the edge listens", SOON, || {
        let mut said = String::new();
        let stream = TcpStream::connect((edge.https.ip(), public));
        stream.and_then(|mut stream| stream.read_to_string(&mut said)).is_ok() && said == "ssh"
    });
    let (datagrams, mut reply) = (UdpSocket::bind("127.0.0.1:0").unwrap(), [0; 5]);
    datagrams.set_read_timeout(Some(SOON)).unwrap();
    datagrams.send_to(b"?", (edge.https.ip(), public)).unwrap();
    datagrams.recv(&mut reply).unwrap();
    assert_eq!(&reply, b"stats");

    let atoll = platform.atoll();
    for (port, warns) in [("admin", false), ("renamed", true)] {
        let manifest =
            FORGE.replace("\"admin\"", &format!("\"{port}\"")).replace("admin =", &format!("{port} ="));
        let plan = atoll.run_in(&platform.manifest("forge", &manifest), &["plan"]).expect_code(0);
        assert_eq!((plan.stdout + &plan.stderr).contains("have no port"), warns, "{port}");
    }

    let run = |command: &[&str]| exec(&atoll, "forge", command);
    let listed = |name: &str| -> BTreeSet<String> {
        let records = run(&["dig", "+short", "SRV", name]);
        records
            .lines()
            .filter_map(|line| Some(line.strip_prefix("0 1 3000 ")?.trim_end_matches('.').to_owned()))
            .collect()
    };
    wait_until("all instances are listed", SOON, || listed("git.forge.internal").len() == 4);
    for name in listed("git.forge.internal") {
        let urls = [format!("{name}/[1-4]"), format!("{name}:9000/[1-4]")];
        let expected = format!("3000 {name}").repeat(4) + &format!("9000 {name}").repeat(4);
        assert_eq!(run(&["curl", "-fsS", &urls[0], &urls[1]]), expected);
        assert_eq!(probe(&atoll, "forge", "udp", &name, 8125), "stats");
    }
    for region in ["cdg", "was"] {
        let name = format!("{region}.git.forge.internal");
        assert_eq!(run(&["curl", "-fsS", &format!("{name}/[1-8]")]).matches(&name).count(), 8);
        assert_eq!(listed(&name).len(), 2);
        assert_eq!(probe(&atoll, "forge", "tcp", &name, 2222), "open");
    }
    assert_eq!(probe(&atoll, "forge", "tcp", "git", 2223), REFUSED);
    for name in ["sin.git.forge.internal", "nobody.cdg.git.forge.internal", "nobody.was.git.forge.internal"] {
        assert_eq!(probe(&atoll, "forge", "tcp", name, 80), NO_SUCH_NAME, "{name}");
    }

    // A call for one region must fail rather than reach another one's data.
    let address = run(&["dig", "+short", "was.git.forge.internal"]);
    let _down = platform.hold_down("was1-gateway", rustix::process::Signal::KILL);
    assert_eq!(probe(&atoll, "forge", "tcp", &address, 2222), REFUSED);
    assert_eq!(listed("git.forge.internal"), listed("cdg.git.forge.internal"));
}

#[test]
fn ports_that_do_not_fit_are_refused_with_their_line() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    for (old, new, said) in [
        ("ssh = 2222", "ssh = 3000", "atoll.toml:16:"),
        ("port = 8125", "port = 2222", "atoll.toml:16:"),
        ("port = \"admin\" }", "port = \"nothing\" }", "atoll.toml:17:"),
        ("port  = \"admin\"", "port  = \"ssh\"", "atoll.toml:21:"),
    ] {
        let folder = platform.manifest("forge", &FORGE.replace(old, new));
        fs::write(folder.join("server.py"), SERVER).unwrap();
        let refused = platform.atoll().run_in(&folder, &["plan"]).expect_code(2);
        assert!(refused.stderr.contains(said), "{new}: {refused:?}");
    }
}

/// The primary is in `cdg`. Any other instance copies it, and follows it.
const POSTGRES: &str = r#"
export PATH="$(echo /usr/lib/postgresql/*/bin):$PATH" PGDATA="$VOLUME_DATA/pg"
if [ ! -e "$PGDATA/PG_VERSION" ] && [ "$ATOLL_REGION" = cdg ]; then
    initdb --no-sync -U app
elif [ ! -e "$PGDATA/PG_VERSION" ]; then
    for _ in $(seq 200); do pg_basebackup -h cdg.db.data.internal -U app -D "$PGDATA" -R -N -c fast && break; sleep 0.2; done
fi
exec postgres -k ''
"#;

const GRPC: &str = r#"
import concurrent.futures, grpc, sys
if sys.argv[1:]:
    print(grpc.insecure_channel(sys.argv[1]).unary_unary("/test.Echo/Echo")(b"grpc", timeout=20).decode())
else:
    server = grpc.server(concurrent.futures.ThreadPoolExecutor())
    methods = {"Echo": grpc.unary_unary_rpc_method_handler(lambda request, _: request)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("test.Echo", methods)])
    server.add_insecure_port("127.0.0.1:50051")
    server.start()
    server.wait_for_termination()
"#;

/// With `egress`, clients that honor proxy variables ask the proxy for services too.
const DATA: &str = r#"manifest = 1
app = "data"

[regions]
cdg = { min = 1 }

[service.web]
run    = ["sleep", "3600"]
port   = false
files  = ["echo.py"]
egress = ["example.com:443"]

[service.db]
run          = ["sh", "db.sh"]
files        = ["db.sh"]
port         = 5432
protocol     = "tcp"
volume       = [{ name = "data" }]
stop_timeout = "1s"
regions      = { cdg = { min = 1 }, was = { min = 1 } }

[service.echo]
run      = ["/usr/bin/python3", "echo.py"]
files    = ["echo.py"]
port     = 50051
protocol = "grpc"
regions  = { cdg = { min = 0, max = 0 }, was = { min = 1 } }

[service.api]
run   = ["python3", "-m", "http.server", "8000"]
files = ["page"]
port  = 8000
"#;

#[test]
fn postgresql_replicates_by_name_and_proxy_variables_hide_no_service() {
    require!("basics", "root", "namespaces", "postgresql", "grpcio", "node", "dig");
    let platform = Platform::start(Options::regions(&["cdg", "was"]).arguments(&["--sandbox"]));
    let folder = platform.manifest("data", DATA);
    for (name, text) in [("db.sh", POSTGRES), ("echo.py", GRPC), ("page", "hello")] {
        fs::write(folder.join(name), text).unwrap();
    }
    platform.deploy(&folder);
    let atoll = platform.atoll();
    let sql = |host: &str, query: &str| {
        let url = format!("postgres://app@{host}/postgres");
        atoll.run(&["exec", "data/web", "--", "psql", "-Atc", query, &url]).stdout.trim().to_owned()
    };
    assert_eq!(sql("db", "create table t as select 7 as n"), "SELECT 1");
    wait_until("the replica has it", SOON, || {
        sql("was.db.data.internal", "select n, pg_is_in_recovery() from t") == "7|t"
    });

    let run = |command: &[&str]| exec(&atoll, "data", command);
    assert_eq!(run(&["/usr/bin/python3", "echo.py", "echo:50051"]), "grpc");
    for url in ["http://api/page", "http://api:8000/page", "http://cdg.api.data.internal/page"] {
        assert_eq!(run(&["curl", "-fsS", url]), "hello", "{url}");
        assert_eq!(run(&["curl", "-fsS", "--proxytunnel", url]), "hello", "{url}");
    }
    assert_eq!(
        run(&["node", "-e", "fetch('http://api/page').then(r => r.text()).then(console.log)"]),
        "hello"
    );

    // The name of an instance follows its volumes.
    let names = || run(&["dig", "+short", "SRV", "cdg.db.data.internal"]);
    let before = names();
    let _restarted = atoll.run(&["restart", "data/db"]).expect_code(0);
    assert_eq!(names(), before);
    assert_eq!(sql(before.rsplit(' ').next().unwrap(), "insert into t values (8)"), "INSERT 0 1");
    wait_until("the replica follows", SOON, || sql("was.db.data.internal", "select sum(n) from t") == "15");
}
