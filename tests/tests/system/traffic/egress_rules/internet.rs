//! A platform, and the servers that its instances may or may not reach. All of it is in namespaces of the test's own.

use crate::external::services::Server;
use atoll_testkit::{Machine, Options, Platform, wait_until};
use atoll_tests::certificates::Ca;
use atoll_tests::client_script;
use rustix::process::Signal;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

pub(super) const SOON: Duration = Duration::from_secs(30);
/// Sidecars take this network for a public one. It is assigned to nobody (RFC 7526).
pub(super) const PUBLIC: &str = "192.88.99.0/24";
/// The address of the platform's machine.
pub(super) const OWN: &str = "192.88.99.1";
/// That of `api.test`.
pub(super) const API: &str = "192.88.99.2";
/// That of `open.test`.
pub(super) const OPEN: &str = "192.88.99.3";
const NAMES: [(&str, &str); 12] = [
    ("self.test", OWN),
    ("dns.test", API),
    ("api.test", API),
    ("alias.test", API),
    ("open.test", OPEN),
    ("denied.test", OPEN),
    ("misnamed.test", OPEN),
    ("blocked.test", "192.88.99.4"),
    ("a.wild.test", "192.88.99.5"),
    ("plain.test", "192.88.99.6"),
    ("private.test", "10.1.0.2"),
    ("far.test", "10.2.0.2"),
];

/// Prints what becomes of a connection, or of a datagram.
const PROBE: &str = "
import socket, sys
kind, host, port = sys.argv[1:]
s = socket.socket(type=socket.SOCK_DGRAM if kind == 'udp' else socket.SOCK_STREAM)
s.settimeout(20)
try:
    s.connect((host, int(port)))
    print((s.send(b'open') and s.recv(99).decode()) if kind == 'udp' else 'open')
except ConnectionRefusedError:
    print('refused')
";

/// Its fields are dropped in this order.
pub(super) struct Internet {
    pub(super) platform: Platform,
    _server: Server,
    pub(super) outside: Machine,
    pub(super) folder: TempDir,
}

impl Internet {
    /// Call it inside [`atoll_testkit::network::inside_own`].
    pub(super) fn start(arguments: &[&str]) -> Self {
        let (folder, outside) = (tempfile::tempdir().unwrap(), Machine::new("outside").unwrap());
        let own_pid = std::process::id().to_string();
        outside
            .ip(&["link", "add", "eth0", "type", "veth", "peer", "name", "out", "netns", &own_pid])
            .unwrap();
        outside.ip(&["link", "set", "eth0", "up"]).unwrap();
        for (_, address) in &NAMES[1..] {
            outside.ip(&["addr", "replace", &format!("{address}/24"), "dev", "eth0"]).unwrap();
        }
        for address in [OWN, "10.1.0.1", "10.2.0.1"] {
            run(&["ip", "addr", "add", &format!("{address}/24"), "dev", "out"]);
        }
        run(&["ip", "link", "set", "out", "up"]);
        let resolv_conf = folder.path().join("resolv.conf");
        fs::write(&resolv_conf, format!("nameserver {API}\nsearch .\n")).unwrap();
        run(&["mount", "--bind", resolv_conf.to_str().unwrap(), "/etc/resolv.conf"]);

        let names = ["api.test", "alias.test", "open.test", "denied.test", "*.wild.test", "far.test"];
        make_certificates(folder.path(), &names);
        let mut server = outside.command("python3");
        server.arg(client_script("egress_server.py")).arg(folder.path());
        let (server, _) = start_server(server.args(NAMES.map(|(name, address)| format!("{name}={address}"))));
        Self { platform: start_platform(folder.path(), arguments), _server: server, outside, folder }
    }

    /// Replaces settings of a node's role, and restarts the node.
    pub(super) fn configure(&self, role: &str, settings: &str) {
        let path = self.platform.data().join(format!("nodes/cdg1-{role}.toml"));
        let mut config: toml::Table = fs::read_to_string(&path).unwrap().parse().unwrap();
        config[role].as_table_mut().unwrap().extend(settings.parse::<toml::Table>().unwrap());
        fs::write(&path, config.to_string()).unwrap();
        self.platform.restart(&format!("cdg1-{role}"), Signal::KILL);
    }

    /// The requests that the servers have got, one a line.
    pub(super) fn requests(&self) -> String {
        fs::read_to_string(self.folder.path().join("requests")).unwrap_or_default()
    }
}

fn run(words: &[&str]) {
    assert!(Command::new(words[0]).args(&words[1..]).status().unwrap().success(), "{words:?}");
}

/// Makes the certificates of `egress_server.py`.
pub(super) fn make_certificates(folder: &Path, names: &[&str]) {
    let key = "ec -pkeyopt ec_paramgen_curve:P-256";
    // The second root replaces the first.
    for name in ["untrusted", "trusted"] {
        let _made = Ca::new(folder.to_owned()).make(name, names, key, "2");
    }
}

/// Starts a server, and returns the port that it prints once it listens.
pub(super) fn start_server(command: &mut Command) -> (Server, u16) {
    let mut server = Server(command.stdout(Stdio::piped()).spawn().unwrap());
    let line = BufReader::new(server.0.stdout.take().unwrap()).lines().next();
    (server, line.unwrap().unwrap().parse().unwrap())
}

/// Starts a platform whose machine trusts the root in `folder`, and which has the secret `key`.
pub(super) fn start_platform(folder: &Path, arguments: &[&str]) -> Platform {
    let mut platform = Platform::prepare(Options::regions(&["cdg"]).arguments(arguments));
    platform.environment("SSL_CERT_FILE", folder.join("root.pem").to_str().unwrap());
    platform.start_dev();
    platform.wait_until_ready();
    let _set = platform.atoll().run_with(&["secrets", "set", "key"], b"sesame").expect_code(0);
    platform
}

pub(super) fn manifest(app: &str, settings: &str) -> String {
    format!(
        "manifest = 1\napp = \"{app}\"\n[regions]\ncdg = {{ min = 1 }}\n[service.web]\nrun = [\"sleep\", \"3600\"]\n\
         port = false\n{settings}\n"
    )
}

/// An app with one idle instance, in which clients run.
pub(super) struct App<'a> {
    pub(super) platform: &'a Platform,
    name: &'a str,
}

impl<'a> App<'a> {
    pub(super) fn deploy(platform: &'a Platform, name: &'a str, settings: &str) -> Self {
        let folder = platform.manifest(name, &manifest(name, &format!("files = [\"page\"]\n{settings}")));
        fs::write(folder.join("page"), "hello").unwrap();
        platform.deploy(&folder);
        Self { platform, name }
    }

    /// Returns what a command prints, its errors last.
    pub(super) fn run(&self, command: &[&str]) -> String {
        let output =
            self.platform.atoll().run(&[&["exec", &format!("{}/web", self.name), "--"], command].concat());
        format!("{}{}", output.stdout, output.stderr).trim().to_owned()
    }

    /// Runs curl, which uses the sidecar's proxy.
    pub(super) fn curl(&self, arguments: &str) -> String {
        self.run(&["sh", "-c", &format!("curl -sS --max-time 20 --path-as-is {arguments}")])
    }

    /// Runs curl as a program that ignores the proxy variables.
    pub(super) fn direct(&self, arguments: &str) -> String {
        self.curl(&format!("--noproxy '*' {arguments}"))
    }

    /// Returns `open` or `refused`.
    pub(super) fn probe(&self, kind: &str, host: &str, port: u16) -> String {
        self.run(&["python3", "-c", PROBE, kind, host, &port.to_string()])
    }

    /// Waits until the app's logs show a refusal that begins like this.
    pub(super) fn expect_refusal(&self, beginning: &str) {
        let line = format!("egress refused: {beginning}");
        wait_until(&line, SOON, || self.platform.atoll().run(&["logs", self.name]).stdout.contains(&line));
    }
}
