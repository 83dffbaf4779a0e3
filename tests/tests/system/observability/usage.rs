//! `atoll usage` agrees with what clients have sent and what programs say of themselves, across restarts.

use atoll_testkit::{Options, Platform, free_port, require, wait_until};
use rustix::process::Signal;
use serde_json::Value;
use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

const SOON: Duration = Duration::from_secs(60);
const MIB: u64 = 1 << 20;

/// Holds 32 MiB, and has 8 MiB in its volume. Each request costs 50 ms; the response says the CPU time so far.
const WEB: &str = r#"
import http.server, os, time
held = bytearray(os.urandom(32 << 20))
with open(os.environ["VOLUME_DATA"] + "/file", "wb") as file:
    file.write(held[: 8 << 20])
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["content-length"]))
        until = time.process_time() + 0.05
        while time.process_time() < until:
            pass
        self.send_response(200)
        self.send_header("content-length", "1000")
        self.end_headers()
        self.wfile.write(b"%1000d" % (time.process_time() * 1000))
http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"#;

/// Answers with twice what it was sent.
const TWICE: &str = r#"
import os, socket
server = socket.create_server(("127.0.0.1", int(os.environ["PORT"])))
while True:
    with server.accept()[0] as stream, stream.makefile("rb") as sent:
        stream.sendall(sent.read() * 2)
"#;

/// Ends before a host's next sample, most of the time.
const JOB: &str = "import time\nwhile time.process_time() < 0.5: pass";

fn used(platform: &Platform, amount: &str) -> u64 {
    let rows = platform.operator().run(&["usage", "--org", "acme", "--from", "2020-01-01", "-o", "json"]);
    rows.expect_code(0).json()[0][amount].as_u64().unwrap_or(0)
}

/// Sends requests, and returns the program's CPU time after the last.
fn request(platform: &Platform, count: usize) -> u64 {
    let send = |_| {
        let answer = platform.curl(&platform.edges()[0], "meter", "/").arguments(["-d", "0123456789"]).run();
        answer.text().trim().parse().unwrap_or_else(|_| panic!("{answer:?}"))
    };
    (0..count).map(send).max().unwrap()
}

#[test]
fn restarts_neither_lose_nor_double_usage() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let config = platform.data().join("nodes/cdg1-control.toml");
    fs::write(&config, fs::read_to_string(&config).unwrap() + "\n[control.usage]\ninterval_ms = 300\n")
        .unwrap();
    platform.restart("cdg1-control", Signal::TERM);
    let operator = platform.operator();
    let _created = operator.run(&["orgs", "create", "acme"]).expect_code(0);
    let token = operator.run(&["tokens", "api", "create", "ci", "--role", "deploy", "--org", "acme"]).stdout;
    let tenant = operator.with_api(platform.dev_json()["api"].as_str().unwrap(), token.trim());
    let port = free_port();
    let manifest = format!(
        "manifest = 1\napp = \"meter\"\n[regions]\ncdg = {{ min = 1 }}\n\
         [service.web]\nrun = [\"/usr/bin/python3\", \"-c\", {WEB:?}]\npublic = true\n[[service.web.volume]]\nname = \"data\"\n\
         [service.twice]\nrun = [\"/usr/bin/python3\", \"-c\", {TWICE:?}]\nprotocol = \"tcp\"\n\
         [[tcp]]\nlisten = {port}\nto = \"twice\"\n"
    );
    let (folder, begun) = (platform.manifest("meter", &manifest), Instant::now());
    let _deployed = tenant.run_in(&folder, &["deploy"]).expect_code(0);
    request(&platform, 10);
    wait_until("the first requests are counted", SOON, || used(&platform, "requests") == 10);

    // The edge ends before it could report, and the host is killed while its program works.
    let control = platform.hold_down("cdg1-control", Signal::KILL);
    let mut stream = TcpStream::connect((platform.edges()[0].https.ip(), port)).unwrap();
    stream.write_all(&[0; 7_000]).and_then(|()| stream.shutdown(Shutdown::Write)).unwrap();
    assert_eq!(stream.read_to_end(&mut Vec::new()).unwrap(), 14_000);
    request(&platform, 20);
    platform.restart("cdg1-edge", Signal::TERM);
    platform.restart("cdg1-host", Signal::KILL);
    drop(control);
    platform.wait_until_ready_node("cdg1-control");
    let web_ms = request(&platform, 10);
    let job = ["run", "meter/twice", "--", "/usr/bin/python3", "-c", JOB];
    let _ran = tenant.run(&job).expect_code(0);
    // The kernel counts in ticks of 10 ms, each for user and system time.
    let least_ms = web_ms + 500 - 40;
    wait_until("all is counted", SOON, || {
        used(&platform, "cpu_ms") >= least_ms && used(&platform, "requests") >= 40
    });
    for node in ["cdg1-edge", "cdg1-host"] {
        platform.restart(node, Signal::KILL);
    }
    let (stored, storage_s) = (used(&platform, "storage_byte_seconds"), 2 * 8 * MIB);
    wait_until("the host reports again", SOON, || {
        used(&platform, "storage_byte_seconds") > stored + storage_s
    });
    request(&platform, 1);
    wait_until("the edge reports again", SOON, || used(&platform, "requests") > 40);

    let row: Value =
        tenant.run(&["usage", "--from", "2020-01-01", "-o", "json"]).expect_code(0).json()[0].take();
    let (amount, seconds) = (|name: &str| row[name].as_u64().unwrap(), begun.elapsed().as_secs() + 1);
    println!("after {seconds} s, in which the programs say {} ms: {row}", web_ms + 550);
    assert_eq!(["requests", "received_bytes", "sent_bytes"].map(amount), [41, 410 + 7_000, 41_000 + 14_000]);
    assert!(amount("cpu_ms") < web_ms + 550 + 400, "only the starts of programs come on top: {row}");
    assert!((16 * MIB..128 * MIB).contains(&(amount("memory_byte_seconds") / seconds)), "{row}");
    assert!((2 * MIB..9 * MIB).contains(&(amount("storage_byte_seconds") / seconds)), "{row}");

    let csv = operator
        .run(&["usage", "--all-orgs", "--by", "org", "--from", "2020-01-01", "--csv"])
        .expect_code(0)
        .stdout;
    assert!(
        csv.starts_with("org,cpu_ms,") && csv.lines().nth(1).unwrap().ends_with(",41,7410,55000"),
        "{csv}"
    );
    println!("{}", tenant.run(&["usage", "--by", "app,day"]).expect_code(0).stdout);
    for list in ["apps", "volumes"] {
        assert!(!operator.run(&[list]).expect_code(0).stdout.contains("meter"));
        let all = operator.run(&[list, "--all-orgs"]).expect_code(0).stdout;
        assert!(all.lines().any(|line| line.starts_with("acme") && line.contains("meter")), "{all}");
        let _refused = tenant.run(&[list, "--all-orgs"]).expect_code(7);
    }
}
