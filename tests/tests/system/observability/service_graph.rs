//! `atoll graph`, `atoll policy suggest`, and the traffic in `atoll plan`, after calls of real clients.

use atoll_testkit::{Atoll, Options, Origin, Platform, require, wait_for, wait_until};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, UdpSocket};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(30);

const SHOP: &str = r#"manifest = 1
app = "shop"

[regions]
cdg = { min = 1 }

[service.api]
run   = ["python3", "-m", "http.server", "$PORT"]
files = ["page"]

[service.cache]
run      = ["redis-server", "--save", ""]
port     = 6379
protocol = "tcp"

[service.echo]
run      = ["python3", "-c", "import socket; s = socket.socket(type=2); s.bind(('', 8125))\nwhile True: s.sendto(*s.recvfrom(99))"]
port     = 8125
protocol = "udp"

[service.web]
run    = ["python3", "-m", "http.server", "$PORT"]
files  = ["page"]
public = true
"#;

const PING: &str = "import socket, sys; s = socket.socket(type=2); s.settimeout(20); \
                    s.connect((sys.argv[1], int(sys.argv[2]))); s.send(b'ping'); s.recv(99)";

fn worker(app: &str, command: &str) -> String {
    format!(
        "manifest = 1\napp = \"{app}\"\n[regions]\ncdg = {{ min = 1 }}\n[service.web]\nrun = [{command}]\nport = false\n"
    )
}

/// Runs a command beside the instance of the app's `web`, and returns whether it succeeded.
fn exec(atoll: &Atoll, app: &str, command: &[&str]) -> bool {
    atoll.run(&[&["exec", &format!("{app}/web"), "--"], command].concat()).code == 0
}

fn json_of(atoll: &Atoll, arguments: &[&str]) -> Value {
    serde_json::from_str(&atoll.run(&[arguments, &["-o", "json"]].concat()).expect_code(0).stdout).unwrap()
}

/// Waits for a link, given as `CALLER DESTINATION PROTOCOL`, to have these figures.
fn expect_link(atoll: &Atoll, link: &str, figures: &Value) -> Value {
    wait_for(&format!("{link} has {figures}"), SOON, || {
        let graph = json_of(atoll, &["graph"]);
        let name = |edge: &Value| {
            ["caller", "destination", "protocol"].map(|key| edge[key].as_str().unwrap()).join(" ")
        };
        let edge = graph["connections"].as_array().unwrap().iter().find(|edge| name(edge) == link)?;
        figures.as_object().unwrap().iter().all(|(key, value)| edge[key] == *value).then(|| edge.clone())
    })
}

#[test]
fn the_graph_has_the_bytes_of_open_connections_and_flows() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]).arguments(&["--isolate"]));
    let (atoll, server) = (platform.atoll(), TcpListener::bind("127.0.0.1:0").unwrap());
    let port = server.local_addr().unwrap().port();
    let script = format!(
        "import socket, time; s = socket.create_connection(('host.internal', {port}))\\n\
         while d := s.recv(9): s.send(d + d)\\ns.close(); time.sleep(3600)"
    );
    platform
        .deploy(&platform.manifest("open", &worker("open", &format!("\"python3\", \"-c\", \"{script}\""))));
    server.set_nonblocking(true).unwrap();
    let (mut connection, _) = wait_for("the program connects", SOON, || server.accept().ok());
    connection.set_read_timeout(Some(SOON)).unwrap();
    let link = format!("open/web host.internal:{port} tcp");
    for round in 1..=2 {
        connection.write_all(b"abc").unwrap();
        connection.read_exact(&mut [0; 6]).unwrap();
        let figures =
            json!({ "active": 1, "opened": 1, "sent_bytes": 6 * round, "received_bytes": 3 * round });
        assert_eq!(expect_link(&atoll, &link, &figures)["external"], true);
    }
    drop(connection);
    expect_link(&atoll, &link, &json!({ "active": 0, "opened": 1 }));

    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(SOON)).unwrap();
    let udp_port = socket.local_addr().unwrap().port().to_string();
    let echo =
        std::thread::spawn(move || socket.send_to(b"answer", socket.recv_from(&mut [0; 9]).unwrap().1));
    assert!(exec(&atoll, "open", &["python3", "-c", PING, "host.internal", &udp_port]));
    echo.join().unwrap().unwrap();
    let figures = json!({ "opened": 1, "sent_bytes": 4, "received_bytes": 6 });
    expect_link(&atoll, &format!("open/web host.internal:{udp_port} udp"), &figures);

    let text = atoll.run(&["graph", "open"]).expect_code(0).stdout;
    assert!(
        text.lines().any(|line| line.contains(&format!("host.internal:{port}")) && line.contains("12 B")),
        "{text}"
    );
    let dot = atoll.run(&["graph", "--dot"]).expect_code(0).stdout;
    assert!(dot.contains(&format!("\"open/web\" -> \"host.internal:{port}\"")), "{dot}");
    for command in [&["graph", "nothing"][..], &["policy", "suggest", "nothing"]] {
        assert!(atoll.run(command).expect_code(1).stderr.contains("no app"));
    }

    let _made = platform.operator().run(&["orgs", "create", "beta"]).expect_code(0);
    let token = platform
        .operator()
        .run(&["tokens", "api", "create", "ci", "--role", "admin", "--org", "beta"])
        .expect_code(0);
    let beta =
        platform.anonymous().with_api(platform.dev_json()["api"].as_str().unwrap(), token.stdout.trim());
    assert_eq!(json_of(&beta, &["graph"])["connections"], json!([]));
    for command in [&["graph", "open"][..], &["policy", "suggest", "open"]] {
        assert!(beta.run(command).expect_code(1).stderr.contains("no app"));
    }

    platform.restart(
        &platform.nodes().iter().find(|node| node.name.contains("control")).unwrap().name,
        Signal::TERM,
    );
    wait_until("control is back", SOON, || atoll.run(&["graph"]).code == 0);
    expect_link(&atoll, &link, &json!({ "sent_bytes": 12 }));
}

#[test]
fn the_forward_proxy_is_counted_without_isolation() {
    require!("basics");
    let (platform, origin) =
        (Platform::start(Options::regions(&["cdg"]).arguments(&["--no-isolate"])), Origin::start());
    let (atoll, address) = (platform.atoll(), format!("host.internal:{}", origin.address().port()));
    let manifest = format!("{}egress = [\"{address}\"]\n", worker("plain", "\"sleep\", \"3600\""));
    platform.deploy(&platform.manifest("plain", &manifest));
    assert!(exec(&atoll, "plain", &["curl", "-fsS", &address]));
    assert!(exec(&atoll, "plain", &["curl", "-fsS", "--proxytunnel", &address]));
    assert!(!exec(&atoll, "plain", &["curl", "-fsS", "https://Unlisted.example"]));
    assert!(!exec(&atoll, "plain", &["curl", "-fsS", "http://unlisted.example"]));
    expect_link(&atoll, &format!("plain/web {address} http"), &json!({ "opened": 1, "received_bytes": 3 }));
    let tunnel =
        expect_link(&atoll, &format!("plain/web {address} tcp"), &json!({ "opened": 1, "active": 0 }));
    assert!(tunnel["sent_bytes"] != 0 && tunnel["received_bytes"] != 0, "{tunnel}");
    expect_link(&atoll, "plain/web unlisted.example:443 tcp", &json!({ "opened": 0, "refused": 1 }));
    expect_link(&atoll, "plain/web unlisted.example:80 http", &json!({ "opened": 0, "refused": 1 }));
}

#[test]
fn suggested_rules_deploy_and_a_plan_names_what_other_rules_refuse() {
    require!("basics", "root", "namespaces", "redis", "dig");
    let platform = Platform::start(Options::regions(&["cdg"]).arguments(&["--isolate"]));
    let (atoll, origins) = (platform.atoll(), [Origin::start(), Origin::start()]);
    let [listed, unlisted] =
        origins.each_ref().map(|origin| format!("host.internal:{}", origin.address().port()));
    let folder = platform.manifest("shop", &format!("{SHOP}egress = [\"{listed}\"]\n"));
    fs::write(folder.join("page"), "hello").unwrap();
    platform.deploy(&folder);
    platform.deploy(&platform.manifest("billing", &worker("billing", "\"sleep\", \"3600\"")));
    let curl = |app: &str, url: &str| exec(&atoll, app, &["curl", "-fsS", "--noproxy", "host.internal", url]);
    let redis = |app: &str| exec(&atoll, app, &["redis-cli", "-e", "-h", "cache.shop.internal", "ping"]);

    assert!(atoll.run(&["policy", "suggest", "shop"]).expect_code(0).stdout.contains("nothing to suggest"));
    fs::write(folder.join("atoll.toml"), format!("{SHOP}egress = []\n")).unwrap();
    let unchecked = atoll.run_in(&folder, &["plan"]).expect_code(0).stdout;
    assert!(unchecked.contains("The changed rules are not checked"), "{unchecked}");

    assert_eq!(platform.curl(&platform.edges()[0], "shop", "/page").run().text(), "hello");
    assert!(curl("shop", "api/page") && curl("shop", &listed) && redis("shop"));
    assert!(exec(&atoll, "shop", &["python3", "-c", PING, "echo", "8125"]));
    assert!(exec(&atoll, "shop", &["dig", "unlisted.example"]));
    assert!(!curl("shop", &unlisted) && !curl("billing", "api.shop.internal/page") && !redis("billing"));
    expect_link(
        &atoll,
        "shop/web shop/cache tcp",
        &json!({ "opened": 1, "sent_bytes": 14, "received_bytes": 7 }),
    );
    expect_link(
        &atoll,
        "shop/web shop/echo udp",
        &json!({ "opened": 1, "sent_bytes": 4, "received_bytes": 4 }),
    );
    for (link, refused) in [
        (&*format!("shop/web {unlisted} tcp"), 1),
        ("shop/web unlisted.example dns", 1),
        ("billing/web shop/api http", 1),
        // redis-cli connects again after a refusal.
        ("billing/web shop/cache tcp", 2),
    ] {
        expect_link(&atoll, link, &json!({ "opened": 0, "refused": refused, "failed": 0 }));
    }
    wait_until("the edge has reported", SOON, || {
        json_of(&atoll, &["endpoints", "shop", "--from", "public"]) != json!([])
    });

    let suggested = atoll.run(&["policy", "suggest", "shop"]).expect_code(0).stdout;
    for text in [
        "# The traffic of shop from 20",
        &format!("\"{unlisted}\",  # REFUSED once"),
        "\"unlisted.example:*\"",
        "\"GET /page\"",
    ] {
        assert!(suggested.contains(text), "{text} in {suggested}");
    }
    let plan = |manifest: &str| {
        fs::write(folder.join("atoll.toml"), manifest).unwrap();
        let plan: Value =
            serde_json::from_str(&atoll.run_in(&folder, &["plan", "-o", "json"]).expect_code(0).stdout)
                .unwrap();
        let row = |row: &Value| {
            ["effect", "caller", "destination", "request"].map(|key| row[key].as_str().unwrap()).join(" ")
        };
        plan["traffic"]["affected"].as_array().unwrap().iter().map(row).collect::<Vec<_>>()
    };
    let stricter = "egress = []\n[[allow]]\nfrom = []\nto = \"cache\"\n[[allow]]\nfrom = [\"web\"]\nto = \"api\"\nhttp = [\"GET /v2/**\"]\n\
                    [[host]]\n[[host.route]]\nmatch = { path = \"/page\" }\nto = \"api\"\n";
    assert_eq!(
        plan(&format!("{SHOP}{stricter}")),
        [
            "rerouted public shop/web GET /page",
            "refused shop/web shop/api GET /page",
            "refused shop/web shop/cache connection",
            &format!("refused shop/web {listed} tcp"),
        ]
    );

    // The manifest ends with the table of `web`, so its header is there already.
    assert_eq!(plan(&format!("{SHOP}{}", suggested.replace("[service.web]\n", ""))), [""; 0]);
    platform.deploy(&folder);
    assert!(curl("shop", "api/page") && curl("shop", &listed) && curl("shop", &unlisted) && redis("shop"));
    wait_until("the other app may call", SOON, || {
        curl("billing", "api.shop.internal/page") && redis("billing")
    });
    assert!(!curl("shop", "api/"), "the rule has only the paths that were called");
}
