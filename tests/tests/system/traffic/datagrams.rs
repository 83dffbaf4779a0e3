//! Services that take datagrams at the edges: a real name server, syslog, and QUIC.

use atoll_testkit::{Options, Platform, free_port, probe_words, require, wait_for, wait_until};
use atoll_tests::{client_script, python_with_clients};
use std::collections::BTreeSet;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(30);

/// Answers with its instance and all that this client has said.
const SYSLOG: &str = r#"
import os, socket
server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
server.bind(("127.0.0.1", int(os.environ["PORT"])))
heard = {}
while True:
    text, client = server.recvfrom(65536)
    heard[client] = heard.get(client, b"") + text
    server.sendto(os.environ["ATOLL_INSTANCE"].encode() + b" " + heard[client], client)
"#;

/// Writes what BIND needs into the folder of a manifest, and returns a service `dns` with that port at the edges, for
/// datagrams and connections.
pub(crate) fn name_server(folder: &Path, port: u16) -> String {
    let config = "options { directory \".\"; pid-file none; session-keyfile none; listen-on { 127.0.0.1; }; \
                  listen-on-v6 { none; }; recursion no; };\ncontrols { };\n\
                  zone \"example.org\" { type primary; file \"zone\"; };\n";
    fs::write(folder.join("named.conf"), config).unwrap();
    let many = (0..40).map(|n| format!("many TXT \"{n}-{}\"\n", "x".repeat(60))).collect::<String>();
    let zone =
        format!("$TTL 1\n@ SOA ns admin 1 60 60 60 1\n@ NS ns\nns A 127.0.0.1\nwww A 192.0.2.7\n{many}");
    fs::write(folder.join("zone"), zone).unwrap();
    format!(
        "[service.dns]\nrun = [\"named\", \"-g\", \"-c\", \"named.conf\", \"-p\", \"$PORT\"]\nprotocol = \"tcp\"\n\
         [[udp]]\nlisten = {port}\nto = \"dns\"\nflow = {{ idle = \"5s\" }}\n\
         [[tcp]]\nlisten = {port}\nto = \"dns\"\n"
    )
}

/// Asks once, and returns what the answer has.
pub(crate) fn dig(address: SocketAddr, words: &[&str]) -> String {
    let ran = Command::new("dig")
        .args([&format!("@{}", address.ip()), "-p", &address.port().to_string()])
        .args(["+short", "+tries=1", "+time=3"])
        .args(words)
        .output()
        .unwrap();
    String::from_utf8_lossy(&ran.stdout).trim().to_owned()
}

fn ask(client: &UdpSocket, text: &str) -> Option<String> {
    client.send(text.as_bytes()).unwrap();
    let mut answer = [0; 65_536];
    let count = client.recv(&mut answer).ok()?;
    Some(String::from_utf8_lossy(&answer[..count]).into_owned())
}

/// A client that hears only what comes from the address that it asks.
fn client(to: SocketAddr) -> UdpSocket {
    let client = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    client.set_read_timeout(Some(Duration::from_secs(3))).unwrap();
    client.connect(to).unwrap();
    client
}

#[test]
fn datagrams_reach_services_and_their_flows_stay_together() {
    require!("basics", "bind", "dig", "clients");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    let (dns, syslog, quic) = (free_port(), free_port(), free_port());
    let folder = platform.scratch("udp");
    let mut manifest = "manifest = 1\napp = \"udp\"\n[regions]\ncdg = { min = 1 }\n".to_owned()
        + &name_server(&folder, dns)
        + &format!(
            "[service.syslog]\nrun = {}\nprotocol = \"udp\"\nregions = {{ cdg = {{ min = 2 }} }}\n\
             [[udp]]\nlisten = {syslog}\nto = \"syslog\"\nflow.idle = \"1h\"\n",
            probe_words().replace("probe.py", "syslog.py")
        );
    fs::write(folder.join("syslog.py"), SYSLOG).unwrap();
    let python = python_with_clients();
    if let Some(python) = &python {
        let made = Command::new("openssl")
            .args(["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"])
            .args(["-subj", "/CN=quic", "-days", "2", "-addext", "subjectAltName=DNS:quic.example.org"])
            .args(["-keyout", "own.key", "-out", "own.pem"])
            .current_dir(&folder)
            .output();
        assert!(made.unwrap().status.success());
        let script = client_script("quic_echo.py");
        manifest += &format!(
            "[service.quic]\nrun = [{python:?}, {script:?}, \"serve\", \"$PORT\", \"own.pem\", \"own.key\"]\n\
             protocol = \"udp\"\n[[udp]]\nlisten = {quic}\nto = \"quic\"\n"
        );
    }
    fs::write(folder.join("atoll.toml"), manifest).unwrap();
    platform.deploy(&folder);
    let edges = platform.edges();
    let at = |edge: usize, port: u16| SocketAddr::new(edges[edge].https.ip(), port);

    // From both regions, over UDP and TCP, and with answers that fit only into the latter.
    for edge in 0..2 {
        wait_until("the name server answers", SOON, || {
            dig(at(edge, dns), &["www.example.org"]) == "192.0.2.7"
        });
        assert_eq!(dig(at(edge, dns), &["+tcp", "www.example.org"]), "192.0.2.7");
        assert_eq!(dig(at(edge, dns), &["many.example.org", "TXT"]).lines().count(), 40);
    }

    // A flow stays with its instance, and others get other ones.
    let clients: Vec<UdpSocket> = (0..20).map(|_| client(at(1, syslog))).collect();
    wait_until("syslog answers", SOON, || ask(&client(at(1, syslog)), "x").is_some());
    let mut instances = BTreeSet::new();
    for client in &clients {
        let first = ask(client, "one,").unwrap();
        let (instance, heard) = first.split_once(' ').unwrap();
        assert_eq!(heard, "one,");
        assert_eq!(ask(client, "two").unwrap(), format!("{instance} one,two"));
        instances.insert(instance.to_owned());
    }
    assert_eq!(instances.len(), 2, "both instances have flows");
    // As short and as long as a datagram may be.
    assert!(ask(&client(at(0, syslog)), "").is_some_and(|said| said.ends_with(' ')));
    let long = "y".repeat(60_000);
    assert!(ask(&client(at(0, syslog)), &long).is_some_and(|said| said.ends_with(&long)));

    if let Some(python) = python {
        let (ip, port) = (at(1, quic).ip().to_string(), quic.to_string());
        let asked = Command::new(python)
            .arg(client_script("quic_echo.py"))
            .args(["ask", &ip, &port, "quic.example.org", "own.pem"])
            .current_dir(&folder)
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&asked.stderr);
        assert_eq!(String::from_utf8_lossy(&asked.stdout), "whole\n", "{said}");
    }
}

#[test]
fn clients_that_come_once_do_not_keep_others_out() {
    require!("basics", "root", "namespaces");
    let (platform, port) = (Platform::start(Options::regions(&["cdg"])), free_port());
    let manifest = echo_manifest(port, "udp", "('127.0.0.1', 5000)")
        .replace(r#""main" }"#, r#""main", flow.idle = "1h" }"#)
        .replace("min = 1", "min = 2");
    platform.deploy(&platform.manifest("echo", &manifest));
    let address = (Ipv4Addr::LOCALHOST, port).into();
    // Ports repeat, so these 15,000 clients make about 11,600 flows.
    for _ in 0..75 {
        // No more at a time than the smallest buffer of a kernel holds.
        for _ in 0..200 {
            client(address).send(b"x").unwrap();
        }
        wait_until("a flow finds room", SOON, || ask(&client(address), "x").is_some());
    }
    let ended = platform.metric(&platform.node("cdg1", "edge"), "atoll_edge_flows_ended_early_total");
    assert!(ended >= 1250.0, "{ended} flows ended to make room");
}

#[test]
fn a_flow_at_a_further_port_does_not_hold_up_a_handover() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let manifest = r#"manifest = 2
app = "stats"
regions.cdg.min = 1
[service.db]
run = ["python3", "-c", """import socket
server = socket.socket(type=socket.SOCK_DGRAM); server.bind(('', 8125))
while True: server.sendto(*server.recvfrom(99))"""]
files = []
port = false
drain = "10m"
volume = [{ name = "data" }]
[service.web]
run = ["python3", "-uc", """import socket, time
client = socket.socket(type=socket.SOCK_DGRAM); client.settimeout(1)
for _ in range(3000):
    try: client.sendto(b'echo', ('db', 8125)); print(client.recv(99), time.sleep(0.2))
    except OSError: time.sleep(0.2)"""]
files = []
port = false
"#;
    platform.deploy(&platform.manifest("stats", manifest));
    let echoes =
        || platform.atoll().run(&["logs", "stats/web", "--tail", "3000"]).stdout.matches("echo").count();
    wait_until("the flow is open", Duration::from_secs(60), || echoes() > 0);
    let _restarted = platform.atoll().run(&["restart", "stats/db"]).expect_code(0);
    let before = echoes();
    wait_until("the successor answers", Duration::from_secs(60), || echoes() > before);
}

#[test]
fn a_flow_reaches_a_program_that_has_restarted() {
    require!("basics", "root", "namespaces");
    let (platform, port) = (Platform::start(Options::regions(&["cdg"])), free_port());
    let manifest = format!(
        r#"manifest = 2
app = "echo"
regions.cdg.min = 1
udp = [{{ listen = {port}, to = "main" }}]
[service.main]
run = ["python3", "-c", """import os, socket, time
server, start = socket.socket(type=socket.SOCK_DGRAM), str(time.time()).encode()
server.bind(('', int(os.environ['PORT'])))
while (datagram := server.recvfrom(99))[0] != b'crash': server.sendto(start, datagram[1])"""]
files = []
protocol = "udp"
"#
    );
    platform.deploy(&platform.manifest("echo", &manifest));
    let client = client((Ipv4Addr::LOCALHOST, port).into());
    let first = wait_for("the program answers", SOON, || ask(&client, "start"));
    client.send(b"crash").unwrap();
    wait_until("its successor answers", SOON, || ask(&client, "start").is_some_and(|start| start != first));
}

/// An echo server for `[[udp]]` at `listen`, whose port is 5000. It has a UDP socket for each tuple of arguments to `bind`.
fn echo_manifest(listen: u16, protocol: &str, addresses: &str) -> String {
    format!(
        r#"manifest = 2
app = "echo"
regions.cdg.min = 1
udp = [{{ listen = {listen}, to = "main" }}]
[service.main]
run = ["python3", "-c", """import select, socket
def bind(host, port, device=b'', peer=None):
    server = socket.socket(socket.AF_INET6 if ':' in host else socket.AF_INET, socket.SOCK_DGRAM)
    if ':' in host: server.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
    server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    if device: server.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, device)
    server.bind((host, port))
    if peer: server.connect(peer)
    return server
servers, stream = [bind(*address) for address in [{addresses}]], socket.create_server(('', 5000))
while server := select.select(servers, [], [])[0][0]: server.sendto(*server.recvfrom(99))"""]
files = []
protocol = "{protocol}"
port = 5000
"#
    )
}

#[test]
fn a_revision_that_never_binds_its_port_does_not_replace_one_that_serves() {
    require!("basics", "root", "namespaces");
    let (platform, port) = (Platform::start(Options::regions(&["cdg"])), free_port());
    let manifest = |addresses| platform.manifest("echo", &echo_manifest(port, "udp", addresses));
    platform.deploy(&manifest("('::', 5000), ('127.0.0.1', 5000)"));
    let unreachable = manifest(
        "('', 5001), ('::', 5000), ('127.0.0.2', 5000), ('', 5000, b'lo'), ('', 5000, b'', ('127.0.0.1', 9))",
    );
    let failed = platform.atoll().run_in(&unreachable, &["deploy"]).expect_code(3);
    assert!(failed.stderr.contains("nothing receives IPv4 datagrams on UDP port 5000"), "{}", failed.stderr);
    let client = client((Ipv4Addr::LOCALHOST, port).into());
    assert_eq!(wait_for("the first revision answers", SOON, || ask(&client, "ping")), "ping");
}

#[test]
fn a_deploy_warns_of_an_unchecked_udp_port_that_gets_no_datagrams() {
    require!("basics", "root", "namespaces");
    let (platform, port) = (Platform::start(Options::regions(&["cdg"])), free_port());
    for (protocol, addresses, has_identity, is_warned) in [
        ("tcp", "('', 5001)", true, true),
        ("tcp", "('', 5000)", true, false),
        ("udp", "('198.18.0.1', 5000)", false, true),
    ] {
        let text = format!("{}network_identity = {has_identity}", echo_manifest(port, protocol, addresses));
        let folder = platform.manifest("echo", &text);
        let deployed = platform.atoll().run_in(&folder, &["deploy", "-o", "json"]).expect_code(0);
        for output in [&deployed.stdout, &deployed.stderr] {
            assert_eq!(output.contains("`[[udp]]` leads to its port 5000"), is_warned, "{deployed:?}");
        }
    }
}

#[test]
fn a_socket_that_is_bound_to_eth0_answers() {
    require!("basics", "root", "namespaces");
    let (platform, port) = (Platform::start(Options::regions(&["cdg"])), free_port());
    let text = echo_manifest(port, "udp", "('', 5000, b'eth0')");
    platform.deploy(&platform.manifest("echo", &text));
    let client = client((Ipv4Addr::LOCALHOST, port).into());
    assert_eq!(wait_for("the program answers", SOON, || ask(&client, "ping")), "ping");
}

#[test]
fn a_port_opens_again_although_it_had_a_flow_when_it_closed() {
    require!("basics", "root", "namespaces");
    let (platform, port) = (Platform::start(Options::regions(&["cdg"])), free_port());
    let open =
        echo_manifest(port, "udp", "('', 5000)").replace(r#""main" }"#, r#""main", flow.idle = "1h" }"#);
    let client = client((Ipv4Addr::LOCALHOST, port).into());
    for _ in 0..2 {
        platform.deploy(&platform.manifest("echo", &open));
        assert_eq!(wait_for("the program answers", SOON, || ask(&client, "ping")), "ping");
        platform.deploy(&platform.manifest("echo", &open.replace("udp = [", "# [")));
    }
}
