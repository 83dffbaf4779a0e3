//! A draining edge or gateway closes database connections between their transactions.

use atoll_testkit::{Options, Platform, free_port, processes, require, wait_for};
use rustix::process::Signal;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(30);
const APP: &str = r#"manifest = 1
app = "data"
regions.cdg.min = 1
[service.cache]
run = ["redis-server", "--port", "$PORT", "--save", "", "--protected-mode", "no"]
files = []
protocol = "redis"
[[tcp]]
listen = EDGE_PORT
to = "cache"
"#;

struct Client(BufReader<TcpStream>);

impl Client {
    fn connect(address: SocketAddr) -> Self {
        wait_for("Redis answers", SOON, || {
            let mut client = Self(BufReader::new(TcpStream::connect(address).ok()?));
            client.0.get_ref().set_read_timeout(Some(SOON)).unwrap();
            (client.run("PING") == "+PONG").then_some(client)
        })
    }

    fn run(&mut self, command: &str) -> String {
        let _seen_when_reading = self.0.get_mut().write_all(format!("{command}\r\n").as_bytes());
        self.line()
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        match self.0.read_line(&mut line) {
            Ok(0) => "closed".to_owned(),
            Ok(_) => line.trim_end().to_owned(),
            Err(error) => error.to_string(),
        }
    }
}

#[test]
fn an_open_transaction_is_committed_before_its_connection_is_closed() {
    require!("basics", "redis");
    let (platform, port) = (Platform::start(Options::regions(&["cdg"])), free_port());
    platform.deploy(&platform.manifest("data", &APP.replace("EDGE_PORT", &port.to_string())));
    let address = SocketAddr::new(platform.edges()[0].https.ip(), port);
    for (name, count) in [("cdg1-gateway", ":1"), ("cdg1-edge", ":2")] {
        platform.set(name, "", "restart_drain_ms", "12000");
        platform.restart(name, Signal::KILL);
        let (mut idle, mut busy) = (Client::connect(address), Client::connect(address));
        assert_eq!([busy.run("MULTI"), busy.run("INCR a")], ["+OK", "+QUEUED"]);
        processes::signal(platform.node_named(name).pid, Signal::TERM);
        assert_eq!(idle.line(), "closed", "{name}");
        assert_eq!([busy.run("EXEC"), busy.line(), busy.line()], ["*1", count, "closed"], "{name}");
    }
}
