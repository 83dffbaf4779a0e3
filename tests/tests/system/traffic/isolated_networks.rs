//! Instances with a network of their own: names, isolation and egress, as real clients see them.

use atoll_testkit::containers::{Engine, write_image};
use atoll_testkit::{Atoll, CliOutput, Options, Origin, Platform, processes, require, wait_for, wait_until};
use rustix::process::Signal;
use serde_json::Value;
use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

pub(crate) const SOON: Duration = Duration::from_secs(30);

/// `cache` and `far` run in another region than their callers.
const SHOP: &str = r#"manifest = 1
app = "shop"

[regions]
cdg = { min = 1 }

[service.web]
run    = ["python3", "-m", "http.server", "-b", "127.0.0.1", "$PORT"]
files  = ["page"]
public = true
calls  = ["api"]
env    = { KEY = { secret = "key", as = "file" } }
volume = [{ name = "data" }]

[service.api]
run   = ["sh", "-c", "python3 -m http.server 8000 & until [ -e deaf ]; do sleep 0.2; done; kill $$!; exec sleep 3600"]
port  = 8000
files = ["page"]
check = [{ kind = "http", path = "/page" }, { kind = "exec", run = ["test", "!", "-e", "sick"], every = "1s" }]

[service.far]
run     = ["python3", "-m", "http.server", "$PORT"]
files   = ["page"]
regions = { cdg = { min = 0, max = 0 }, was = { min = 1 } }

[service.cache]
run      = ["redis-server", "--save", ""]
port     = 6379
protocol = "tcp"
regions  = { cdg = { min = 0, max = 0 }, was = { min = 1 } }

[service.echo]
run      = ["python3", "-c", "import socket; s = socket.socket(type=2); s.bind(('', 8125))\nwhile True: s.sendto(*s.recvfrom(99))"]
port     = 8125
protocol = "udp"
"#;

/// Prints what becomes of a connection, or of a datagram.
const PROBE: &str = "
import socket, sys
kind, host, port = sys.argv[1:]
s = socket.socket(type=socket.SOCK_DGRAM if kind == 'udp' else socket.SOCK_STREAM)
s.settimeout(20)
try:
    s.connect((host, int(port)))
    if kind == 'udp':
        s.send(b'ping')
    print(s.recv(99).decode() if kind == 'udp' else 'open')
except OSError as error:
    print(type(error).__name__)
";
pub(crate) const REFUSED: &str = "ConnectionRefusedError";
pub(crate) const NO_SUCH_NAME: &str = "gaierror";

fn worker(app: &str, settings: &str) -> String {
    format!(
        "manifest = 1\napp = \"{app}\"\n[regions]\ncdg = {{ min = 1 }}\n[service.web]\nrun = [\"sleep\", \"3600\"]\n\
         port = false\n{settings}\n"
    )
}

/// Runs a command beside the instance of the app's `web`, and returns its output.
pub(crate) fn exec(atoll: &Atoll, app: &str, command: &[&str]) -> String {
    let output = atoll.run(&[&["exec", &format!("{app}/web"), "--"], command].concat());
    output.expect_code(0).stdout.trim().to_owned()
}

pub(crate) fn probe(atoll: &Atoll, app: &str, kind: &str, host: &str, port: u16) -> String {
    exec(atoll, app, &["python3", "-c", PROBE, kind, host, &port.to_string()])
}

fn instance(platform: &Platform, app: &str, service: &str) -> Value {
    platform.instances(app).into_iter().find(|instance| instance["service"] == service).unwrap()
}

fn number<T: TryFrom<u64>>(value: &Value) -> T {
    value.as_u64().and_then(|number| T::try_from(number).ok()).unwrap()
}

#[test]
fn services_have_names_that_only_their_organization_knows() {
    require!("basics", "root", "namespaces", "redis", "dig");
    let platform = Platform::start(Options::regions(&["cdg", "was"]).arguments(&["--sandbox"]));
    let folder = platform.manifest("shop", SHOP);
    fs::write(folder.join("page"), "hello").unwrap();
    let key = fs::File::open(folder.join("page")).unwrap();
    assert!(
        platform.atoll().command().args(["secrets", "set", "key"]).stdin(key).status().unwrap().success()
    );
    platform.deploy(&folder);
    assert_eq!(platform.curl(&platform.edges()[0], "shop", "/page").run().text(), "hello");
    let atoll = platform.atoll();
    let run = |command: &[&str]| exec(&atoll, "shop", command);
    wait_until("the other region is known", SOON, || probe(&atoll, "shop", "tcp", "far", 80) == "open");
    for url in ["api:8000/page", "api.shop.internal/page", "far:8080/page"] {
        assert_eq!(run(&["curl", "-fsS", url]), "hello", "{url}");
    }
    wait_until("Redis answers", SOON, || probe(&atoll, "shop", "tcp", "cache", 6379) == "open");
    assert_eq!(run(&["redis-cli", "-h", "cache", "set", "key", "value"]), "OK");
    assert_eq!(probe(&atoll, "shop", "udp", "echo", 8125), "ping");
    assert_eq!(probe(&atoll, "shop", "tcp", "cache", 6380), REFUSED, "it has no such port");
    let address = run(&["dig", "+short", "api.shop.internal"]);
    assert_eq!(run(&["dig", "+short", "+tcp", "api.shop.internal"]), address);
    assert!(run(&["dig", "AAAA", "api.shop.internal"]).contains("NOERROR"));
    assert!(run(&["dig", "nothing.shop.internal"]).contains("NXDOMAIN"));

    another_organization_reaches_nothing(&platform, &address);

    // A program may keep an address for longer than its sidecar lives.
    let sidecar = instance(&platform, "shop", "web")["sidecar_pid"].clone();
    processes::kill(number(&sidecar));
    wait_until("a new sidecar serves", SOON, || {
        let web = instance(&platform, "shop", "web");
        web["sidecar_pid"] != sidecar && web["state"] == "healthy"
    });
    assert_eq!(run(&["curl", "-fsS", &format!("{address}:8000/page")]), "hello");

    // A service that fails its check and serves is called like any other.
    let api = instance(&platform, "shop", "api")["id"].as_str().unwrap().to_owned();
    let touch =
        |file| drop(atoll.run(&["exec", "shop/api", "--instance", &api, "--", "touch", file]).expect_code(0));
    touch("sick");
    wait_until("the check fails", SOON, || instance(&platform, "shop", "api")["state"] == "unhealthy");
    assert_eq!(run(&["curl", "-fsS", "api:8000/page"]), "hello");

    // Without a listener in their programs, the sidecars of both services still accept connections.
    run(&["redis-cli", "-h", "cache", "config", "set", "port", "0"]);
    touch("deaf");
    for (service, port) in [("api", 8000), ("cache", 6379)] {
        wait_until("wait-for-it would wait", SOON, || probe(&atoll, "shop", "tcp", service, port) == REFUSED);
    }
}

fn another_organization_reaches_nothing(platform: &Platform, address_of_api: &str) {
    let _made = platform.operator().run(&["orgs", "create", "beta"]).expect_code(0);
    let token =
        platform.operator().run(&["tokens", "api", "create", "ci", "--role", "admin", "--org", "beta"]);
    let api = platform.dev_json()["api"].as_str().unwrap().to_owned();
    let beta = platform.anonymous().with_api(&api, token.expect_code(0).stdout.trim());
    // With a list, its queries stay on this machine.
    let folder = platform.manifest("neighbor", &worker("neighbor", "egress = [\"example.com:443\"]"));
    let _deployed = beta.run_in(&folder, &["deploy"]).expect_code(0);
    let reach = |host: &str, port| probe(&beta, "neighbor", "tcp", host, port);
    assert_eq!(reach("api.shop.internal", 8000), NO_SUCH_NAME);
    assert_eq!(reach(address_of_api, 8000), REFUSED);
    let web = instance(platform, "shop", "web");
    let admin = platform.setting("cdg1-host", "admin", "listen").rsplit(':').next().unwrap().parse().unwrap();
    let of_sidecar = processes::listening_ports(number(&web["sidecar_pid"]));
    let of_shop =
        exec(&platform.atoll(), "shop", &["sh", "-c", "echo ${API_URL##*:} $PWD/page $KEY $VOLUME_DATA"]);
    let (listener, files) = of_shop.split_once(' ').unwrap();
    for port in [8000, number(&web["port"]), admin, listener.parse().unwrap()].into_iter().chain(of_sidecar) {
        assert_eq!(reach("127.0.0.1", port), REFUSED, "{port}");
    }

    let mut private: Vec<String> = files.split(' ').map(str::to_owned).collect();
    let found = Command::new("find")
        .arg(platform.data())
        .args(["-name", "*key*", "-o", "-name", "*token*", "-o", "-path", "*/identity/*"])
        .output();
    private.extend(String::from_utf8(found.unwrap().stdout).unwrap().lines().map(str::to_owned));
    for part in ["cdg1-host/", "cdg1-control/", "token"] {
        assert!(
            private.iter().any(|path| path.contains(part) && !files.contains(path)),
            "{part}: {private:?}"
        );
    }
    for path in &private {
        assert!(Path::new(path).exists(), "{path}");
        assert_eq!(
            exec(&beta, "neighbor", &["sh", "-c", "test -r $0 -o -w $0 || echo closed", path]),
            "closed",
            "{path}"
        );
    }
}

#[test]
fn egress_is_enforced_and_outlives_the_node() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let (origin, other) = (Origin::start(), TcpListener::bind("127.0.0.1:0").unwrap());
    let (listed, unlisted) = (origin.address().port(), other.local_addr().unwrap().port());
    let strict = worker("strict", &format!("egress = [\"host.internal:{listed}\"]"));
    for (app, manifest) in
        [("strict", strict), ("open", worker("open", "")), ("closed", worker("closed", "egress = []"))]
    {
        platform.deploy(&platform.manifest(app, &manifest));
    }
    let atoll = platform.atoll();
    exec(&atoll, "strict", &["curl", "-fsS", "--noproxy", "*", &format!("host.internal:{listed}")]);
    assert_eq!(origin.seen().len(), 1);
    assert_eq!(probe(&atoll, "strict", "tcp", "host.internal", unlisted), REFUSED);
    assert_eq!(probe(&atoll, "strict", "udp", "host.internal", unlisted), REFUSED);
    assert_eq!(probe(&atoll, "strict", "tcp", "unlisted.example.", 443), NO_SUCH_NAME);
    assert_eq!(probe(&atoll, "closed", "tcp", "host.internal", listed), NO_SUCH_NAME);
    let logs = atoll.run(&["logs", "strict"]).expect_code(0).stdout;
    for destination in [format!("host.internal:{unlisted}"), "unlisted.example".to_owned()] {
        assert!(logs.contains(&format!("egress refused: {destination}: it is not in")), "{logs}");
    }

    let admin = platform.setting("cdg1-host", "admin", "listen").rsplit(':').next().unwrap().parse().unwrap();
    assert_eq!(probe(&atoll, "open", "tcp", "host.internal", admin), REFUSED);
    let datagrams = UdpSocket::bind("127.0.0.1:0").unwrap();
    datagrams.set_read_timeout(Some(SOON)).unwrap();
    let port = datagrams.local_addr().unwrap().port();
    let server =
        std::thread::spawn(move || datagrams.send_to(b"pong", datagrams.recv_from(&mut [0; 9]).unwrap().1));
    assert_eq!(probe(&atoll, "open", "udp", "host.internal", port), "pong");
    server.join().unwrap().unwrap();

    let script = format!(
        "import socket; s = socket.create_connection(('host.internal', {unlisted}))\\nwhile d := s.recv(9): s.send(d)"
    );
    let client =
        worker("open", "").replace("\"sleep\", \"3600\"", &format!("\"python3\", \"-c\", \"{script}\""));
    platform.deploy(&platform.manifest("open", &client));
    other.set_nonblocking(true).unwrap();
    let (mut connection, _) = wait_for("the program connects", SOON, || other.accept().ok());
    connection.set_read_timeout(Some(SOON)).unwrap();
    platform.restart("cdg1-host", Signal::KILL);
    connection.write_all(b"x").unwrap();
    connection.read_exact(&mut [0]).unwrap();
    wait_until("commands still enter its network", SOON, || {
        atoll.run(&["exec", "open/web", "--", "grep", "-q", "open.internal", "/etc/resolv.conf"]).code == 0
    });
}

#[test]
fn a_container_calls_a_program_by_name() {
    require!("basics", "root", "containers", "busybox");
    let Some(engine) = Engine::start() else { return };
    let platform = Platform::start(Options::regions(&["cdg"]).arguments(&["--engine", &engine.url()]));
    let manifest = "manifest = 1\napp = \"boxed\"\n[regions]\ncdg = { min = 1 }\n\
                    [service.web]\nbuild = \"app\"\npublic = true\nstop_timeout = \"200ms\"\n\
                    [service.api]\nrun = [\"python3\", \"-m\", \"http.server\", \"80\"]\nport = 80\nfiles = [\"page\"]\n";
    let folder = platform.manifest("boxed", manifest);
    fs::write(folder.join("page"), "hello").unwrap();
    fs::create_dir(folder.join("app")).unwrap();
    let start = "#!/bin/busybox sh\nexec busybox httpd -f -p $PORT -h /www\n";
    let call = "#!/bin/busybox sh\nprintf 'content-type: text/plain\\r\\n\\r\\n'\nbusybox wget -q -O - http://api/page 2>&1\n";
    write_image(&folder.join("app"), &[("start", start), ("www/cgi-bin/call", call)]);
    let mut deploy = platform.atoll().command();
    engine.lend(&mut deploy);
    let deployed = CliOutput::from(deploy.current_dir(&folder).args(["deploy", "--build"]).output().unwrap());
    let _deployed = deployed.expect_code(0);
    assert_eq!(platform.curl(&platform.edges()[0], "boxed", "/cgi-bin/call").run().text(), "hello");
}

#[test]
fn a_fixed_port_needs_isolation() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]).arguments(&["--no-isolate"]));
    let folder = platform.manifest("fixed", &worker("fixed", "").replace("port = false", "port = 5432"));
    let refused = platform.atoll().run_in(&folder, &["deploy"]).expect_code(2);
    assert!(refused.stderr.contains("host.network"), "{refused:?}");
}
