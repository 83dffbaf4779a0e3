//! Two edges share an address. A router with BIRD leads a client to one of them, and to the other one when that drains,
//! hangs or dies. Needs root, BIRD and keepalived; without them the test says so and does nothing.

use atoll_testkit::{Machine, atoll_binary, require, wait_until};
use atoll_tests::python_with_clients;
use serde_json::Value;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

const SHARED: &str = "198.51.100.7";
const SHARED_V6: &str = "2001:db8:7::7";
const SOON: Duration = Duration::from_secs(30);

/// What an operator installs, with the addresses and AS numbers of this network.
fn edge_bird(n: usize) -> String {
    let file = include_str!("../../../../infra/anycast/bird.conf");
    file.replace("192.0.2.10", &format!("10.60.{n}.2"))
        .replace("192.0.2.1", &format!("10.60.{n}.1"))
        .replace("2001:db8::1", &format!("fd60:{n}::1"))
        .replace("65001", &format!("6500{n}"))
        .replace(
            "    hold time 9;",
            "    hold time 9; connect delay time 1; connect retry time 1; error wait time 1, 2;",
        )
}

const ROUTER_BIRD: &str = "
    router id 10.60.0.1;
    protocol device { scan time 1; }
    protocol kernel { ipv4 { import none; export where source = RTS_BGP; }; }
    protocol kernel { ipv6 { import none; export where source = RTS_BGP; }; }
    protocol bfd { interface \"*\" { interval BFD_MS ms; multiplier 3; }; }
    template bgp edge {
        local as 65000; hold time 9; bfd on; connect delay time 1; connect retry time 1; error wait time 1, 2;
        ipv4 { import all; export none; }; ipv6 { import all; export none; };
    }
    protocol bgp e1 from edge { neighbor 10.60.1.2 as 65001; }
    protocol bgp e2 from edge { neighbor 10.60.2.2 as 65002; }
    protocol bgp f1 from edge { neighbor fd60:1::2 as 65001; }
    protocol bgp f2 from edge { neighbor fd60:2::2 as 65002; }
";

/// The machines: a router, on which the client is too, the platform's other node, and the edges.
struct Network {
    router: Machine,
    core: Machine,
    edges: [Machine; 2],
    folder: tempfile::TempDir,
    processes: Vec<Child>,
}

impl Network {
    fn new() -> Result<Self, String> {
        let [router, core] = [Machine::new("router")?, Machine::new("core")?];
        let edges = [Machine::new("edge-1")?, Machine::new("edge-2")?];
        for (n, machine) in edges.iter().chain([&core]).enumerate() {
            let n = n + 1;
            let (near, far) = (
                [format!("10.60.{n}.1/24"), format!("fd60:{n}::1/64")],
                [format!("10.60.{n}.2/24"), format!("fd60:{n}::2/64")],
            );
            let port = format!("port{n}");
            router.wire(
                (&port, &near.each_ref().map(String::as_str)),
                machine,
                ("eth0", &far.each_ref().map(String::as_str)),
            )?;
            machine.ip(&["route", "add", "default", "via", &format!("10.60.{n}.1")])?;
            machine.ip(&["-6", "route", "add", "default", "via", &format!("fd60:{n}::1")])?;
        }
        // Both edges are in one network, too, as the edges of a site are.
        router.ip(&["link", "add", "lan", "type", "bridge"])?;
        router.ip(&["addr", "add", "10.70.0.1/24", "dev", "lan"])?;
        router.ip(&["link", "set", "lan", "up"])?;
        for (n, edge) in edges.iter().enumerate() {
            let (port, address, v6) =
                (format!("lan{n}"), format!("10.70.0.1{n}/24"), format!("fd70::1{n}/64"));
            router.wire((&port, &[]), edge, ("lan0", &[&address, &v6]))?;
            router.ip(&["link", "set", &port, "master", "lan"])?;
        }
        let forward = ["net.ipv4.ip_forward=1", "net.ipv6.conf.all.forwarding=1"];
        let set = router.command("sysctl").arg("-qw").args(forward).status();
        set.map_err(|error| format!("`sysctl`: {error}"))?;
        Ok(Self { router, core, edges, folder: tempfile::tempdir().unwrap(), processes: Vec::new() })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.path(name);
        std::fs::write(&path, text).unwrap();
        path
    }

    /// Starts a program whose output goes to a file of its own. Returns its pid.
    fn start(&mut self, name: &str, mut command: Command) -> u32 {
        let log = std::fs::OpenOptions::new().create(true).append(true).open(self.path(name)).unwrap();
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        // `ip netns exec` becomes the program.
        let child = command.spawn().unwrap();
        let pid = child.id();
        self.processes.push(child);
        pid
    }

    fn start_bird(&mut self, name: &str, config: &str, machine: fn(&Self) -> &Machine) {
        let file = self.write(&format!("{name}.conf"), config);
        let control = self.path(&format!("{name}.ctl"));
        let mut bird = machine(self).command("bird");
        bird.arg("-f")
            .arg("-c")
            .arg(file)
            .arg("-s")
            .arg(control)
            .arg("-P")
            .arg(self.path(&format!("{name}.pid")));
        self.start(&format!("{name}.log"), bird);
    }

    fn start_node(&mut self, n: usize, options: &[&str]) -> u32 {
        let mut node = self.edges[n].command(atoll_binary());
        node.arg("node").args(options).arg("--config").arg(self.path(&format!("edge-{n}.toml")));
        self.start(&format!("edge-{n}.log"), node)
    }

    fn start_announcer(&mut self, n: usize) -> u32 {
        let mut announcer = self.edges[n].command(atoll_binary());
        announcer.args(["anycast", "--config"]).arg(self.path(&format!("edge-{n}.toml")));
        self.start(&format!("announcer-{n}.log"), announcer)
    }

    /// Runs the CLI as an operator on the core machine.
    #[track_caller]
    fn atoll(&self, arguments: &[&str]) -> String {
        let Output { status, stdout, stderr } = self.try_atoll(arguments);
        let err = String::from_utf8_lossy(&stderr);
        assert!(status.success(), "`atoll {}`: {err}", arguments.join(" "));
        String::from_utf8(stdout).unwrap()
    }

    fn try_atoll(&self, arguments: &[&str]) -> Output {
        let token = std::fs::read_to_string(self.path("core/admin-token")).unwrap_or_default();
        let mut atoll = self.core.command(atoll_binary());
        atoll.args(arguments).current_dir(self.folder.path()).env("XDG_CONFIG_HOME", self.path("config"));
        atoll.env("ATOLL_API", "http://127.0.0.1:7400").env("ATOLL_TOKEN", token.trim()).output().unwrap()
    }

    /// How each edge announces the address, and why not.
    fn announced(&self) -> [(String, String); 2] {
        let sites: Value = serde_json::from_str(&self.atoll(&["sites", "-o", "json"])).unwrap();
        let all: Vec<&Value> =
            sites.as_array().unwrap().iter().flat_map(|site| site["nodes"].as_array().unwrap()).collect();
        ["edge-0", "edge-1"].map(|name| {
            let node =
                all.iter().find(|node| node["name"] == name).map_or(&Value::Null, |node| &node["anycast"][0]);
            let text = |key: &str| node[key].as_str().unwrap_or_default().to_owned();
            (text("state"), text("reason"))
        })
    }

    /// The edge to which the router leads its own packets.
    fn serving(&self, address: &str) -> Option<usize> {
        let route = self.router.ip(&["route", "get", address]).ok()?;
        (0..2).find(|n| route.contains(&format!("port{}", n + 1)))
    }

    #[track_caller]
    fn until_both_announce(&self) {
        wait_until("both edges announce the address", SOON, || {
            self.announced().iter().all(|(state, _)| state == "announced")
        });
        wait_until("the router knows both ways", SOON, || {
            let routes = self
                .router
                .command("birdc")
                .arg("-s")
                .arg(self.path("router.ctl"))
                .args(["show", "route"])
                .output();
            let routes = String::from_utf8_lossy(&routes.unwrap().stdout).into_owned();
            ["10.60.1.2", "10.60.2.2", "fd60:1::2", "fd60:2::2"].iter().all(|way| routes.contains(way))
        });
        // Between equal routes BIRD prefers the lower router id. Its kernel learns of that a moment later.
        wait_until("the router has chosen", SOON, || self.serving(SHARED) == Some(0));
    }

    /// Asks the anycast address every few milliseconds while something happens.
    fn ask_while(&self, happens: impl FnOnce()) -> Asked {
        let mut client = self.router.command("python3");
        client.arg(script("client.py")).args([SHARED, "80", "5"]);
        run_while(client, happens)
    }

    /// Lets the router lead its own packets to an edge, whatever the edges announce.
    fn lead_to(&self, n: usize, happens: impl FnOnce()) {
        let way = format!("10.60.{}.2", n + 1);
        self.router.ip(&["route", "add", SHARED, "via", &way, "metric", "1"]).unwrap();
        happens();
        self.router.ip(&["route", "del", SHARED, "via", &way, "metric", "1"]).unwrap();
    }
}

/// What a client has seen.
#[derive(Debug, serde::Deserialize)]
struct Asked {
    asked: u64,
    lost: u64,
    /// Longest time without an answer.
    #[serde(default)]
    gap_ms: f64,
    /// How often the server has ended the connection that stays.
    #[serde(default)]
    ended: u64,
    /// How often it did so in the midst of a request.
    #[serde(default)]
    broken: u64,
}

fn script(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/system/addressing/anycast").join(name)
}

/// Runs a client, which is ready once it has said so, until something has happened.
fn run_while(mut client: Command, happens: impl FnOnce()) -> Asked {
    let mut client = client.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut answers = BufReader::new(client.stdout.take().unwrap());
    answers.read_line(&mut String::new()).unwrap();
    happens();
    // What was on its way is answered or lost.
    std::thread::sleep(Duration::from_millis(200));
    drop(client.stdin.take());
    let mut said = String::new();
    answers.read_to_string(&mut said).unwrap();
    client.wait().unwrap();
    println!("{}", said.trim());
    let said: Asked = serde_json::from_str(&said).unwrap();
    assert!(said.asked > said.lost, "nothing was answered: {said:?}");
    said
}

impl Drop for Network {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for name in [
                "core.log",
                "edge-0.log",
                "edge-1.log",
                "announcer-0.log",
                "announcer-1.log",
                "router.log",
                "bird-0.log",
            ] {
                let log = std::fs::read_to_string(self.path(name)).unwrap_or_default();
                let tail: Vec<&str> = log.lines().rev().take(15).collect();
                eprintln!("--- the last of {name}, newest first\n{}", tail.join("\n"));
            }
        }
        self.edges.iter().chain([&self.core, &self.router]).for_each(Machine::stop);
        for process in &mut self.processes {
            let _ended = process.wait();
        }
    }
}

fn core_config(data: &Path) -> String {
    format!(
        r#"
        name = "core"
        site = "fra1"
        region = "fra"
        roles = ["control", "gateway", "host"]
        data_dir = "{}"
        [gossip]
        listen = "10.60.3.2:7402"
        [gateway]
        listen = "10.60.3.2:7403"
        [host]
        sidecar_listen = "10.60.3.2"
        [control]
        api_listen = "127.0.0.1:7400"
        node_plane_listen = "10.60.3.2:7401"
        zone = "apps.test"
        regions = ["fra"]
        "#,
        data.display()
    )
}

fn edge_config(n: usize, folder: &Path) -> String {
    let (data, token) = (folder.join(format!("edge-{n}")), folder.join(format!("edge-{n}.token")));
    // One edge has a socket for each address, and the other one a socket for all.
    let https = match n {
        0 => r#""0.0.0.0:443""#.to_owned(),
        _ => format!(r#""{SHARED}:443", "10.70.0.1{n}:443""#),
    };
    format!(
        r#"
        name = "edge-{n}"
        site = "was1"
        region = "fra"
        roles = ["edge"]
        data_dir = "{}"
        [join]
        control = ["10.60.3.2:7401"]
        token_file = "{}"
        [gossip]
        listen = "10.60.{}.2:7402"
        seeds = ["10.60.3.2:7402"]
        [admin]
        listen = "127.0.0.1:7409"
        [edge]
        http = ["{SHARED}:80", "[{SHARED_V6}]:80", "0.0.0.0:8080"]
        https = [{https}, "[{SHARED_V6}]:443"]
        networks = {{ office = ["10.70.0.1{n}"] }}
        [anycast]
        addresses = ["{SHARED}", "{SHARED_V6}"]
        site_addresses = ["10.70.0.1{n}", "fd70::1{n}"]
        rise_ms = 1000
        withdraw_after_ms = 1000
        bird = "{}"
        "#,
        data.display(),
        token.display(),
        n + 1,
        folder.join(format!("bird-{n}.ctl")).display(),
    )
}

#[test]
fn clients_of_a_shared_address_always_find_an_edge() {
    require!("basics", "namespaces", "ip", "nft", "bird", "keepalived", "dig", "bind", "clients");
    let mut network = Network::new().unwrap();
    // BFD takes the slower end's interval. With the edges' 50 ms, sessions flap on a machine that runs other tests.
    let bfd_ms = std::env::var("ATOLL_BFD_MS").unwrap_or_else(|_| "700".to_owned());
    network.start_bird("router", &ROUTER_BIRD.replace("BFD_MS", &bfd_ms), |network| &network.router);
    let config = network.write("core.toml", &core_config(&network.path("core")));
    let mut core = network.core.command(atoll_binary());
    core.args(["node", "--config"]).arg(config);
    network.start("core.log", core);
    wait_until("control", SOON, || network.try_atoll(&["nodes"]).status.success());

    let mut nodes = [0; 2];
    let mut announcers = [0; 2];
    for n in 0..2 {
        let token = network.atoll(&[
            "tokens", "create", "--role", "edge", "--site", "was1", "--region", "fra", "--ttl", "1h",
        ]);
        network.write(&format!("edge-{n}.token"), &token);
        network.write(&format!("edge-{n}.toml"), &edge_config(n, network.folder.path()));
        // The edge can listen on the address once the announcer has given it to the machine.
        announcers[n] = network.start_announcer(n);
        wait_until("the address", SOON, || network.edges[n].ip(&["addr"]).unwrap().contains(SHARED));
        nodes[n] = network.start_node(n, &[]);
    }
    network.start_bird("bird-1", &edge_bird(2), |network| &network.edges[1]);
    // Nothing listens to the first one yet.
    network.start_bird("bird-0", &edge_bird(1).replace("65000", "65099"), |network| &network.edges[0]);
    wait_until("an edge says why no router hears it", SOON, || {
        let (state, why) = network.announced()[0].clone();
        state == "withdrawn" && why.contains("BIRD's session `router4`")
    });
    network.write("bird-0.conf", &edge_bird(1));
    let birdc = |command: &str| {
        let mut birdc = network.edges[0].command("birdc");
        birdc.arg("-s").arg(network.path("bird-0.ctl")).arg(command).output().unwrap()
    };
    assert!(birdc("configure").status.success());
    network.until_both_announce();
    for address in [SHARED, SHARED_V6] {
        wait_until("a route", SOON, || network.serving(address).is_some());
    }
    println!("{}", network.atoll(&["sites"]));

    an_app_is_deployed(&network);
    a_network_has_domains_and_ports_of_its_own(&network);
    connections_outlive_another_route(&network);
    a_drained_edge_loses_no_request(&network);
    the_last_edge_stays(&network);
    passed_packets_are_counted(&network);
    a_hung_edge_is_left(&network, nodes);
    a_silent_machine_is_left(&network);
    an_announcer_may_restart_but_not_vanish(&mut network, &mut announcers);
    a_dead_edge_comes_back(&mut network, nodes);
    edges_without_bgp_share_an_address(&mut network);
    one_client_opens_so_many_connections(&mut network, announcers);
}

fn passed_packets_are_counted(network: &Network) {
    let counted = |edge: &Machine| {
        let metrics = edge.command("curl").args(["-s", "http://127.0.0.1:7409/metrics"]).output().unwrap();
        let metrics = String::from_utf8(metrics.stdout).unwrap();
        let name = "atoll_edge_anycast_packets_passed_on_total ";
        metrics.lines().find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok()).unwrap()
    };
    wait_until("packets were passed on", SOON, || network.edges.iter().map(counted).sum::<u64>() > 50);
}

fn one_client_opens_so_many_connections(network: &mut Network, announcers: [u32; 2]) {
    let config = std::fs::read_to_string(network.path("edge-0.toml")).unwrap();
    network.write("edge-0.toml", &config.replace("rise_ms", "connections_per_second = 10\n        rise_ms"));
    signal(announcers[0], "KILL");
    network.start_announcer(0);
    let has_limit = || network.edges[0].command("nft").args(["list", "ruleset"]).output().unwrap().stdout;
    wait_until("the limit", SOON, || {
        String::from_utf8_lossy(&has_limit()).contains("limit rate over 10/second")
    });
    network.lead_to(0, || {
        let asked = network.ask_while(|| std::thread::sleep(Duration::from_millis(500)));
        // The burst, and what comes meanwhile.
        let answered = asked.asked - asked.lost;
        assert!((40..80).contains(&answered) && asked.lost > 20, "{asked:?}");
        let url = format!("http://{SHARED}/");
        let other =
            network.core.command("curl").args(["-s", "-m", "1", "-o", "/dev/null", &url]).status().unwrap();
        assert!(other.success(), "another client has a number of its own");
    });
}

/// With keepalived, on a network that both edges are in.
fn edges_without_bgp_share_an_address(network: &mut Network) {
    for n in 0..2 {
        let config = include_str!("../../../../infra/anycast/keepalived.conf")
            .replace("192.0.2.100", "10.70.0.100")
            .replace("interface eth0", "interface lan0")
            .replace("priority 100", if n == 0 { "priority 100" } else { "priority 90" });
        let file = network.write(&format!("keepalived-{n}.conf"), &config);
        let mut keepalived = network.edges[n].command("keepalived");
        keepalived.args(["--dont-fork", "--log-console", "--vrrp", "--use-file"]).arg(file);
        keepalived.arg("--pid").arg(network.path(&format!("keepalived-{n}.pid")));
        keepalived.arg("--vrrp_pid").arg(network.path(&format!("vrrp-{n}.pid")));
        network.start(&format!("keepalived-{n}.log"), keepalived);
    }
    let has_it = |n: usize| network.edges[n].ip(&["addr"]).unwrap().contains("10.70.0.100/24");
    let answers = || {
        let mut curl = network.router.command("curl");
        curl.args(["-s", "-m", "1", "-o", "/dev/null", "http://10.70.0.100:8080/"])
            .status()
            .unwrap()
            .success()
    };
    wait_until("the first edge has the address", SOON, || has_it(0) && !has_it(1) && answers());
    network.atoll(&["drain", "edge-0"]);
    wait_until("the second edge has the address", SOON, || has_it(1) && !has_it(0) && answers());
    network.atoll(&["drain", "edge-1"]);
    wait_until("one of two drained edges has the address", SOON, || has_it(0) && !has_it(1) && answers());
}

fn an_app_is_deployed(network: &Network) {
    let run = "run = [\"python3\", \"-m\", \"http.server\", \"--bind\", \"127.0.0.1\", \"$PORT\"]\nfiles = [\"index.html\"]\n";
    let manifest = format!(
        r#"
        manifest = 1
        app = "hello"
        [regions]
        fra = {{ min = 1 }}
        [service.web]
        public = true
        {run}
        [service.wiki]
        public = true
        {run}
        [service.plain]
        protocol = "tcp"
        {run}
        [[host]]
        domains   = ["wiki--hello.apps.test"]
        advertise = {{ network = "office" }}
        [[tcp]]
        listen    = 7000
        to        = "plain"
        advertise = {{ network = "office" }}
        [[tcp]]
        listen    = 443
        sni       = ["plain--hello.apps.test"]
        to        = "plain"
        advertise = {{ network = "office" }}
        {}
        "#,
        crate::traffic::datagrams::name_server(network.folder.path(), 5300)
            .replace("[service.dns]", "[service.dns]\nfiles = [\"named.conf\", \"zone\"]")
            .replace("to = \"dns\"", "to = \"dns\"\nadvertise = { network = \"office\" }"),
    );
    network.write("index.html", "hello");
    network.write("atoll.toml", &manifest);
    network.atoll(&["deploy"]);
}

fn a_network_has_domains_and_ports_of_its_own(network: &Network) {
    let status = |url: &str, address: &str| {
        let mut curl = network.router.command("curl");
        let to = format!("::{address}:");
        curl.args(["-s", "-m", "5", "-o", "/dev/null", "-w", "%{http_code}", "--connect-to", &to, url]);
        curl.arg("--cacert").arg(network.path("core/public-ca.pem"));
        String::from_utf8(curl.output().unwrap().stdout).unwrap()
    };
    let (web, wiki) = ("https://hello.apps.test/", "https://wiki--hello.apps.test/");
    assert_eq!([web, wiki].map(|url| status(url, "10.70.0.10")), ["200", "200"]);
    assert_eq!([web, wiki].map(|url| status(url, SHARED)), ["200", "404"]);
    assert_eq!(["10.70.0.10", SHARED].map(|ip| status(&format!("http://{ip}:7000/"), ip)), ["200", "000"]);
    let passed = |address: &str| {
        let mut curl = network.router.command("curl");
        let to = format!("::{address}:");
        let done =
            curl.args(["-sSk", "-m", "5", "--connect-to", &to, "https://plain--hello.apps.test/"]).output();
        // The service speaks no TLS, so its own answer is none to curl.
        String::from_utf8_lossy(&done.unwrap().stderr).contains("wrong version number")
    };
    assert_eq!(["10.70.0.10", SHARED].map(passed), [true, false]);
    let asked = |address: &str| {
        let mut dig = network.router.command("dig");
        dig.args([&format!("@{address}"), "-p", "5300", "+short", "+tries=1", "+time=2", "www.example.org"]);
        String::from_utf8(dig.output().unwrap().stdout).unwrap().contains("192.0.2.7")
    };
    assert_eq!(["10.70.0.10", SHARED].map(asked), [true, false]);
    let Some(python) = python_with_clients() else { return };
    let over_http3 = |address: &str| {
        let mut client = network.router.command(&python);
        client.arg(script("quic_client.py")).args([address, "443", "wiki--hello.apps.test"]);
        let done = client.arg(network.path("core/public-ca.pem")).stdin(Stdio::null()).output().unwrap();
        let said = String::from_utf8(done.stdout).unwrap();
        let last: Value = serde_json::from_str(said.lines().last().unwrap_or("null")).unwrap();
        last["status"].as_u64()
    };
    assert_eq!(["10.70.0.10", SHARED].map(over_http3), [Some(200), Some(404)]);
}

/// The router sends the packets of open connections to another edge, as it does when the number of edges changes.
fn connections_outlive_another_route(network: &Network) {
    let serving = network.serving(SHARED).unwrap();
    let other_way = || {
        network.lead_to(1 - serving, || {
            assert_eq!(network.serving(SHARED), Some(1 - serving));
            std::thread::sleep(Duration::from_millis(500));
        });
    };
    let asked = network.ask_while(other_way);
    assert_eq!((asked.lost, asked.ended, asked.broken), (0, 0, 0), "{asked:?}");

    let Some(python) = python_with_clients() else { return };
    let mut client = network.router.command(&python);
    client.arg(script("quic_client.py")).args([SHARED, "443", "hello.apps.test"]);
    client.arg(network.path("core/public-ca.pem"));
    let asked = run_while(client, other_way);
    assert_eq!(asked.lost, 0);
}

fn a_drained_edge_loses_no_request(network: &Network) {
    let serving = network.serving(SHARED).unwrap();
    let name = format!("edge-{serving}");
    let asked = network.ask_while(|| {
        network.atoll(&["drain", &name]);
        wait_until("another edge", SOON, || network.serving(SHARED) == Some(1 - serving));
        wait_until("the route is withdrawn", SOON, || network.announced()[serving].0 == "withdrawn");
    });
    assert_eq!((asked.lost, asked.broken), (0, 0), "{asked:?}");
    assert!(network.announced()[serving].1.contains("drained"), "{:?}", network.announced());
}

/// Both edges are drained: one stays, as a backup.
fn the_last_edge_stays(network: &Network) {
    let serving = network.serving(SHARED).unwrap();
    let asked = network.ask_while(|| {
        network.atoll(&["drain", &format!("edge-{serving}")]);
        let now = || network.announced().map(|(state, _)| state);
        wait_until("the last edge is a backup", SOON, || now()[serving] == "backup");
        // Longer than a drained edge with another one stays.
        std::thread::sleep(Duration::from_secs(2));
        assert_eq!(now()[serving], "backup");
    });
    assert_eq!((asked.lost, asked.broken), (0, 0), "{asked:?}");
    for n in 0..2 {
        network.atoll(&["drain", &format!("edge-{n}"), "--off"]);
    }
    network.until_both_announce();
}

fn a_hung_edge_is_left(network: &Network, nodes: [u32; 2]) {
    let serving = network.serving(SHARED).unwrap();
    signal(nodes[serving], "STOP");
    wait_until("another edge", SOON, || network.serving(SHARED) == Some(1 - serving));
    signal(nodes[serving], "CONT");
    network.until_both_announce();
}

/// Its wire takes everything and answers nothing. BFD finds out.
fn a_silent_machine_is_left(network: &Network) {
    let serving = network.serving(SHARED).unwrap();
    let nft = |rules: &str| {
        let done = network.edges[serving].command("nft").arg(rules).status().unwrap();
        assert!(done.success(), "{rules}");
    };
    let Asked { lost, gap_ms, .. } = network.ask_while(|| {
        nft("add table inet silent; add chain inet silent in { type filter hook input priority 0; policy drop; }");
        wait_until("another edge", SOON, || network.serving(SHARED) == Some(1 - serving));
    });
    println!("a machine fell silent: {lost} requests lost, {gap_ms} ms without an answer");
    nft("delete table inet silent");
    network.until_both_announce();
}

fn an_announcer_may_restart_but_not_vanish(network: &mut Network, announcers: &mut [u32; 2]) {
    let serving = network.serving(SHARED).unwrap();
    signal(announcers[serving], "KILL");
    announcers[serving] = network.start_announcer(serving);
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(network.serving(SHARED), Some(serving), "a restart changes no route");
    signal(announcers[serving], "STOP");
    wait_until("the kernel has removed the address", SOON, || network.serving(SHARED) == Some(1 - serving));
    signal(announcers[serving], "CONT");
    network.until_both_announce();
}

fn a_dead_edge_comes_back(network: &mut Network, nodes: [u32; 2]) {
    let serving = network.serving(SHARED).unwrap();
    let Asked { lost, gap_ms, .. } = network.ask_while(|| {
        signal(nodes[serving], "KILL");
        wait_until("another edge", SOON, || network.serving(SHARED) == Some(1 - serving));
    });
    println!("an edge was killed: {lost} requests lost, {gap_ms} ms without an answer");
    let restarted = network.start_node(serving, &["--hot-restart"]);
    network.until_both_announce();
    a_hot_restart_is_not_noticed(network, serving, restarted);
}

fn a_hot_restart_is_not_noticed(network: &mut Network, n: usize, pid: u32) {
    network.atoll(&["drain", &format!("edge-{}", 1 - n)]);
    wait_until("the other edge is left", SOON, || network.serving(SHARED) == Some(n));
    let started = || {
        let nodes: Value = serde_json::from_str(&network.atoll(&["nodes", "-o", "json"])).unwrap();
        let nodes = nodes.as_array().unwrap();
        nodes.iter().find(|node| node["name"] == format!("edge-{n}")).unwrap()["started_ms"].clone()
    };
    let before = started();
    let mut next = network.edges[n].command(atoll_binary());
    next.args(["node", "--hot-restart", "--config"]).arg(network.path(&format!("edge-{n}.toml")));
    let mut successor = None;
    let asked = network.ask_while(|| {
        signal(pid, "TERM");
        let log =
            std::fs::OpenOptions::new().append(true).open(network.path(&format!("edge-{n}.log"))).unwrap();
        next.stdout(log.try_clone().unwrap()).stderr(log);
        successor = Some(next.spawn().unwrap());
        wait_until("the next process", SOON, || started() != before);
        std::thread::sleep(Duration::from_secs(3));
    });
    network.processes.extend(successor);
    assert_eq!((asked.lost, asked.broken, network.serving(SHARED)), (0, 0, Some(n)));
    let log = std::fs::read_to_string(network.path(&format!("announcer-{n}.log"))).unwrap();
    let last = log.lines().rev().find(|line| line.contains("an anycast address")).unwrap();
    assert!(last.contains("\"announced\""), "{last}");
    network.atoll(&["drain", &format!("edge-{}", 1 - n), "--off"]);
}

fn signal(pid: u32, signal: &str) {
    let done = Command::new("kill").args([&format!("-{signal}"), &pid.to_string()]).status().unwrap();
    assert!(done.success());
}
