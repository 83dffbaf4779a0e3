//! Nodes with several roles, as operators run them: each on a machine of its own, and without `atoll dev`.

mod clones;
mod failing_roles;
mod leader_restart;
mod nat;
mod regions;

use atoll_testkit::{Machine, atoll_binary, processes, wait_until};
use serde_json::Value;
use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(90);

/// Answers with its region; `/call` adds what the service `api` answers, and `/hold` never ends.
const SERVER: &str = r#"
import http.server, os, time, urllib.request
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = os.environ["ATOLL_REGION"].encode()
        if self.path == "/call":
            body += b" " + urllib.request.urlopen(os.environ["API_URL"]).read()
        self.send_response(200); self.send_header("Cache-Control", "no-store"); self.end_headers(); self.wfile.write(body)
        time.sleep(900 if self.path == "/hold" else 0)
http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"#;

/// Machines behind one router. Machine `n`, from 1, has the address [`ip`] and the node `nN`; the first is control.
struct Network {
    router: Machine,
    machines: Vec<Machine>,
    folder: tempfile::TempDir,
    children: Vec<Child>,
    _turn: atoll_testkit::Turn,
}

fn ip(n: usize) -> String {
    format!("10.9.{n}.2")
}

impl Network {
    fn new(name: &str, count: usize) -> Self {
        let turn = atoll_testkit::Turn::wait();
        let router = Machine::new(&format!("{name}-router")).unwrap();
        assert!(router.command("sysctl").args(["-qw", "net.ipv4.ip_forward=1"]).status().unwrap().success());
        let machine = |n| {
            let (machine, gateway) = (Machine::new(&format!("{name}-{n}")).unwrap(), format!("10.9.{n}.1"));
            let (near, far) = (format!("{gateway}/24"), format!("{}/24", ip(n)));
            router.wire((&format!("to{n}"), &[&near]), &machine, ("eth0", &[&far])).unwrap();
            machine.ip(&["route", "add", "default", "via", &gateway]).unwrap();
            machine
        };
        let machines = (1..=count).map(machine).collect();
        Self { router, machines, folder: tempfile::tempdir().unwrap(), children: Vec::new(), _turn: turn }
    }

    fn machine(&self, n: usize) -> &Machine {
        &self.machines[n - 1]
    }

    /// The data folder of a node; with an ending, a file beside it.
    fn path(&self, n: usize, ending: &str) -> PathBuf {
        self.folder.path().join(format!("n{n}{ending}"))
    }

    /// Writes a node's configuration and its token. `more` follows the keys of `[control]`.
    fn configure(&self, n: usize, region: &str, roles: &[&str], more: &str) {
        let (own, first, site) = (ip(n), ip(1), format!("{region}1"));
        let mut text = format!(
            "name = 'n{n}'\nsite = '{site}'\nregion = '{region}'\nroles = {roles:?}\ndata_dir = {:?}\n\
             [gossip]\nlisten = '{own}:7402'\nseeds = ['{first}:7402']\n[admin]\nlisten = '127.0.0.1:7409'\n\
             [edge]\nhttp = ['{own}:80']\nhttps = ['{own}:443']\n[gateway]\nlisten = '{own}:7403'\n\
             [host]\nsidecar_listen = '{own}'\nsandbox = 'off'\n",
            self.path(n, "")
        );
        if n > 1 {
            let create =
                ["tokens", "create", "--role", &roles.join(","), "--site", &site, "--region", region];
            fs::write(self.path(n, ".token"), self.atoll(&create)).unwrap();
            text +=
                &format!("[join]\ncontrol = ['{first}:7401']\ntoken_file = {:?}\n", self.path(n, ".token"));
        }
        text += &format!(
            "[control]\napi_listen = '{own}:7400'\nnode_plane_listen = '{own}:7401'\nzone = 'apps.test'\n\
             regions = ['fra', 'was']\ntiming = {{ min_healthy_ms = 0, host_gone_ms = 3000 }}\n{more}\n"
        );
        fs::write(self.path(n, ".toml"), text).unwrap();
    }

    fn node_command(&self, n: usize) -> Command {
        let mut command = self.machine(n).command(atoll_binary());
        command.args(["node", "--config"]).arg(self.path(n, ".toml"));
        command
    }

    /// Starts a process whose output goes to the machine's log.
    fn spawn(&mut self, n: usize, mut command: Command) -> u32 {
        let log = fs::OpenOptions::new().create(true).append(true).open(self.path(n, ".log")).unwrap();
        let child =
            command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        let pid = child.id();
        self.children.push(child);
        pid
    }

    /// Starts a node, and waits until control shows it in this state.
    fn start(&mut self, n: usize, state: &str) -> u32 {
        let pid = self.spawn(n, self.node_command(n));
        wait_until(&format!("n{n} is {state}"), SOON, || {
            let node = self.node(n);
            node["pid"] == pid && node["state"] == state
        });
        pid
    }

    /// Starts a program that has a TCP port of a machine.
    fn occupy(&mut self, n: usize, port: u16) -> u32 {
        let mut command = self.machine(n).command("python3");
        let code =
            format!("import socket, time; s = socket.create_server(('{}', {port})); time.sleep(900)", ip(n));
        command.args(["-c", &code]);
        let pid = self.spawn(n, command);
        let listens = || self.run(n, "ss", &["-Hltn", &format!("sport = {port}")]);
        wait_until("the port is taken", SOON, || !listens().is_empty());
        pid
    }

    /// As a loss of power.
    fn switch_off(&self, n: usize, node: u32) {
        self.machine(n).stop();
        wait_until("the node has ended", SOON, || !processes::is_alive(node));
    }

    fn run(&self, n: usize, program: &str, arguments: &[&str]) -> String {
        String::from_utf8(self.machine(n).command(program).args(arguments).output().unwrap().stdout).unwrap()
    }

    /// Runs the CLI on the router, for the control nodes on these machines.
    fn try_atoll(&self, controls: &[usize], arguments: &[&str]) -> Output {
        let urls: Vec<_> = controls.iter().map(|n| format!("https://{}:7400", ip(*n))).collect();
        let token = fs::read_to_string(self.path(1, "/admin-token")).unwrap_or_default();
        let mut atoll = self.router.command(atoll_binary());
        atoll.args(arguments).current_dir(self.folder.path()).env("XDG_CONFIG_HOME", self.folder.path());
        atoll.env("ATOLL_API", urls.join(",")).env("ATOLL_TOKEN", token.trim());
        atoll.env("ATOLL_CA", self.path(1, "/identity/roots.pem")).output().unwrap()
    }

    #[track_caller]
    fn atoll(&self, arguments: &[&str]) -> String {
        let Output { status, stdout, stderr } = self.try_atoll(&[1], arguments);
        assert!(status.success(), "`atoll {}`: {}", arguments.join(" "), String::from_utf8_lossy(&stderr));
        String::from_utf8(stdout).unwrap()
    }

    /// What control knows of a node; null if it does not say.
    fn node(&self, n: usize) -> Value {
        let nodes: Vec<Value> =
            serde_json::from_slice(&self.try_atoll(&[1], &["nodes", "-o", "json"]).stdout)
                .unwrap_or_default();
        nodes.into_iter().find(|node| node["name"] == format!("n{n}")).unwrap_or_default()
    }

    /// Deploys the app `shop`, whose `web` calls `api`, with one instance of each in these regions.
    fn deploy(&self, regions: &[&str]) {
        let regions: String = regions.iter().map(|region| format!("{region} = {{ min = 1 }}\n")).collect();
        let program = "run = ['python3', 'server.py']\nfiles = ['server.py']\n";
        let manifest = format!(
            "manifest = 1\napp = 'shop'\n[regions]\n{regions}[service.api]\n{program}\
             [service.web]\n{program}public = true\ncalls = ['api']\n"
        );
        fs::write(self.folder.path().join("atoll.toml"), manifest).unwrap();
        fs::write(self.folder.path().join("server.py"), SERVER).unwrap();
        self.atoll(&["deploy"]);
    }

    /// A request for the app at a machine's edge.
    fn curl(&self, n: usize, path: &str) -> Command {
        let mut curl = self.machine(n).command("curl");
        curl.args(["-sN", "--noproxy", "*", "--cacert"]).arg(self.path(1, "/public-ca.pem"));
        curl.args(["--resolve", &format!("shop.apps.test:443:{}", ip(n))]);
        curl.arg(format!("https://shop.apps.test{path}"));
        curl
    }

    /// The body with which a machine's edge answers for the app.
    fn get(&self, n: usize, path: &str) -> String {
        String::from_utf8(self.curl(n, path).args(["-m", "10"]).output().unwrap().stdout).unwrap()
    }

    /// A page of a node's admin socket.
    fn admin(&self, n: usize, path: &str) -> String {
        let socket = self.path(n, "/admin.sock");
        self.run(
            n,
            "curl",
            &[
                "-s",
                "--noproxy",
                "*",
                "--unix-socket",
                socket.to_str().unwrap(),
                &format!("http://node{path}"),
            ],
        )
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for n in (1..=self.machines.len()).filter(|_| std::thread::panicking()) {
            let log = fs::read_to_string(self.path(n, ".log")).unwrap_or_default();
            eprintln!(
                "--- the last of n{n}, newest first\n{}",
                log.lines().rev().take(15).collect::<Vec<_>>().join("\n")
            );
        }
        self.machines.iter().for_each(Machine::stop);
        for child in &mut self.children {
            let _ended = child.wait();
        }
    }
}
