//! Services without HTTP that have ports at the edges: a real redis, and TLS that ends at the service.

use crate::addressing::dns::{control_dns, dig};
use atoll_testkit::{Options, Platform, free_port, probe_words, require, wait_until, write_probe};
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(30);

/// Says how long the client's half was, and what its first line was.
const HALVES: &str = r#"
import os, socket, threading
server = socket.create_server(("127.0.0.1", int(os.environ["PORT"])))
def serve(stream):
    heard = b""
    while piece := stream.recv(65536):
        heard += piece
    stream.sendall(b"%d %s" % (len(heard), heard.split(b"\r\n")[0]))
    stream.close()
while True:
    threading.Thread(target=serve, args=(server.accept()[0],), daemon=True).start()
"#;

fn service(name: &str, run: &str, more: &str) -> String {
    format!("[service.{name}]\nrun = {run}\nprotocol = \"tcp\"\ndrain = \"1s\"\n{more}")
}

fn manifest(ports: &str) -> String {
    let redis = r#"["redis-server", "--port", "$PORT", "--bind", "127.0.0.1", "--save", "", "--protected-mode", "no"]"#;
    let tls = r#"["openssl", "s_server", "-accept", "127.0.0.1:$PORT", "-cert", "own.pem", "-key", "own.key", "-www", "-quiet"]"#;
    "manifest = 1\napp = \"data\"\n[regions]\ncdg = { min = 1 }\n".to_owned()
        + &format!("[service.web]\nrun = {}\npublic = true\n", probe_words())
        + &service("cache", redis, "")
        + &service("halves", &probe_words().replace("probe.py", "halves.py"), "")
        + &service("secure", tls, "")
        + ports
}

fn make_certificate(folder: &Path) {
    let made = Command::new("openssl")
        .args(["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=its own", "-days", "2"])
        .args([
            "-addext",
            "subjectAltName=DNS:secure--data.localhost",
            "-keyout",
            "own.key",
            "-out",
            "own.pem",
        ])
        .current_dir(folder)
        .output();
    assert!(made.unwrap().status.success());
}

fn redis(address: SocketAddr, words: &[&str]) -> String {
    let ran = Command::new("redis-cli")
        .args(["-h", &address.ip().to_string(), "-p", &address.port().to_string()])
        .args(words)
        .output()
        .unwrap();
    String::from_utf8_lossy(&ran.stdout).trim().to_owned()
}

/// Says which certificate the client saw for a name.
fn subject(address: SocketAddr, name: &str) -> String {
    let ran = Command::new("openssl")
        .args(["s_client", "-connect", &address.to_string(), "-servername", name])
        .stdin(std::process::Stdio::null())
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&ran.stdout).into_owned();
    said.lines().find_map(|line| line.strip_prefix("subject=")).unwrap_or_default().to_owned()
}

#[test]
fn services_have_ports_at_the_edges() {
    require!("basics", "redis", "dig");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    let (cache, halves, only_fra, by_name) = (free_port(), free_port(), free_port(), free_port());
    let cache_port = format!("[[tcp]]\nlisten = {cache}\nto = \"cache\"\n");
    let others = format!(
        "[[tcp]]\nlisten = {halves}\nto = \"halves\"\nproxy_protocol = \"v1\"\n\
         [[tcp]]\nlisten = {only_fra}\nto = \"cache\"\nadvertise = {{ region = \"cdg\" }}\n\
         [[host]]\nadvertise = {{ site = \"cdg1\" }}\n\
         [[tcp]]\nlisten = 443\nto = \"secure\"\nsni = [\"secure--data.localhost\"]\n\
         [[tcp]]\nlisten = {by_name}\nto = \"secure\"\nsni = [\"secure--data.localhost\"]\n"
    );
    let folder = platform.manifest("data", &manifest(&(cache_port.clone() + &others)));
    write_probe(&folder);
    fs::write(folder.join("halves.py"), HALVES).unwrap();
    make_certificate(&folder);
    platform.deploy(&folder);
    let edges = platform.edges();
    let at = |edge: usize, port: u16| SocketAddr::new(edges[edge].https.ip(), port);
    for edge in 0..2 {
        wait_until("redis answers", SOON, || redis(at(edge, cache), &["PING"]) == "PONG");
    }
    assert_eq!(redis(at(0, cache), &["SET", "greeting", "hello"]), "OK");
    assert_eq!(redis(at(1, cache), &["GET", "greeting"]), "hello", "from the other region");
    // Where it is not advertised, nothing listens.
    assert_eq!(redis(at(0, only_fra), &["PING"]), "PONG");
    assert!(TcpStream::connect(at(1, only_fra)).is_err());

    // So it is for a host, and DNS knows of both.
    assert_eq!(subject(edges[0].https, "data.localhost"), "O = Atoll, CN = data.localhost");
    assert_eq!(platform.curl(&edges[1], "data", "/").run().status, 404, "served elsewhere");
    let named = |name: &str| dig(control_dns(&platform), &format!("{name}.localhost")).addresses();
    assert_eq!(named("data"), [edges[0].https.ip()]);
    assert_eq!(named("halves--data").len(), 2);

    // The client ends its half first, and the service hears who it is.
    let mut stream = TcpStream::connect(at(1, halves)).unwrap();
    let own = stream.local_addr().unwrap();
    stream.write_all(&vec![7; 3 << 20]).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    let mut said = String::new();
    stream.read_to_string(&mut said).unwrap();
    let header = format!("PROXY TCP4 {} {} {} {halves}", own.ip(), at(1, halves).ip(), own.port());
    assert_eq!(said, format!("{} {header}", (3 << 20) + header.len() + 2));

    // One port, two kinds of TLS.
    wait_until("the service's own certificate", SOON, || {
        subject(edges[0].https, "secure--data.localhost") == "CN = its own"
    });
    assert_eq!(
        platform.run_in(&edges[0], "data", "echo hello").out.trim(),
        "hello",
        "HTTPS goes on beside it"
    );
    assert_eq!(subject(at(1, by_name), "secure--data.localhost"), "CN = its own");
    assert_eq!(subject(at(1, by_name), "other.example.com"), "", "nobody has that name");

    // A change closes only what it changes.
    let mut open = TcpStream::connect(at(0, cache)).unwrap();
    open.write_all(b"PING\r\n").unwrap();
    let mut answer = [0; 7];
    open.read_exact(&mut answer).unwrap();
    fs::write(folder.join("atoll.toml"), manifest(&cache_port)).unwrap();
    platform.deploy(&folder);
    wait_until("the port is closed", SOON, || TcpStream::connect(at(0, halves)).is_err());
    open.write_all(b"PING\r\n").unwrap();
    open.read_exact(&mut answer).unwrap();
    assert_eq!(&answer, b"+PONG\r\n");

    // Another app can't have the same port, nor one that another program has, until that is free.
    let blocked = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let taken = blocked.local_addr().unwrap().port();
    let redis_of = |port: u16| {
        manifest("").replace("\"data\"", "\"other\"") + &format!("[[tcp]]\nlisten = {port}\nto = \"cache\"\n")
    };
    let other = platform.manifest("other", &redis_of(cache));
    write_probe(&other);
    fs::write(other.join("halves.py"), HALVES).unwrap();
    make_certificate(&other);
    let refused = platform.atoll().run_in(&other, &["plan"]);
    let said = format!("{} {}", refused.stdout, refused.stderr);
    assert!(said.contains(&format!("port {cache} of the edges belongs to globex/data/cache")), "{said}");
    fs::write(other.join("atoll.toml"), redis_of(taken)).unwrap();
    let warning = format!("port {taken} does not lead to `cache` at ");
    let deployed = platform.atoll().run_in(&other, &["deploy"]).expect_code(0);
    assert_eq!(deployed.stderr.matches(&warning).count(), 1, "{deployed:?}");
    let status = platform.atoll().run_in(&other, &["status"]);
    assert!(status.stderr.contains(&warning), "{status:?}");
    let shown = || platform.operator().run(&["nodes", "-o", "json"]).stdout;
    wait_until("the edge says so", SOON, || shown().contains(&format!("port/{taken}")));
    drop(blocked);
    wait_until("the edge has it", SOON, || redis(at(0, taken), &["PING"]) == "PONG");
}

/// A manifest with one service, `server`, whose lines come first.
fn one_service(run: &str, more: &str) -> String {
    "manifest = 1\napp = \"data\"\n[regions]\ncdg = { min = 1 }\n".to_owned() + &service("server", run, more)
}

#[test]
fn a_new_port_does_not_reach_the_revision_without_its_password() {
    require!("basics", "redis");
    let (platform, port) = (Platform::start(Options::regions(&["cdg"])), free_port());
    let run = |options: &str| {
        format!(r#"["sh", "-c", "exec redis-server --port $PORT --protected-mode no {options}"]"#)
    };
    platform.deploy(&platform.manifest("data", &one_service(&run(""), "")));
    let tcp = format!("[[tcp]]\nlisten = {port}\nto = \"server\"\n");
    let folder = platform.manifest("data", &one_service(&run("--requirepass secret"), &tcp));
    let address = SocketAddr::new(platform.edges()[0].https.ip(), port);
    std::thread::scope(|scope| {
        let deploy = scope.spawn(|| platform.deploy(&folder));
        wait_until(
            "the deploy has ended, and the port asks for the password",
            Duration::from_secs(120),
            || {
                let answer = redis(address, &["PING"]);
                assert_ne!(answer, "PONG");
                deploy.is_finished() && answer.starts_with("NOAUTH")
            },
        );
    });
}

#[test]
fn a_canary_that_ends_connections_without_a_reply_is_aborted() {
    require!("basics");
    let (platform, port) = (Platform::start(Options::regions(&["cdg"])), free_port());
    let address = SocketAddr::new(platform.edges()[0].https.ip(), port);
    let release = || platform.atoll().run(&["release", "status", "data", "-o", "json"]).json()[0].clone();
    let deploy = |reply: &str, steps: &str| {
        let more = format!(
            "release = {{ strategy = \"canary\", steps = [\"{steps}\"] }}\n[[tcp]]\nlisten = {port}\nto = \"server\"\n"
        );
        let folder = platform.manifest("data", &one_service(r#"["python3", "server.py"]"#, &more));
        let program = format!(
            "import os, socket, struct\nserver = socket.create_server(('127.0.0.1', int(os.environ['PORT'])))\n\
             while True:\n    with server.accept()[0] as peer:\n        if peer.recv(9): {reply}\n"
        );
        fs::write(folder.join("server.py"), program).unwrap();
        platform.atoll().run_in(&folder, &["deploy"]).expect_code(0).stderr
    };
    let call_until = |state: &str| {
        wait_until(&format!("the release is {state}"), Duration::from_secs(90), || {
            for _ in 0..10 {
                let mut stream = TcpStream::connect(address).unwrap();
                stream.set_read_timeout(Some(SOON)).unwrap();
                let _reset = stream.write_all(b"hello").and_then(|()| stream.read(&mut [0; 9]));
            }
            release()["state"] == state
        });
    };
    let reset = "peer.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack('ii', 1, 0))";
    deploy("peer.send(b'one')", "50% 5s");
    for failure in [reset, "pass"] {
        let said = deploy(failure, "50% 10m");
        assert!(said.contains("notices only connections"), "{said}");
        call_until("aborted");
    }
    // After a reply, a reset is one way to end a connection.
    deploy(&format!("peer.send(b'two'); {reset}"), "50% 8s");
    call_until("promoted");
}
