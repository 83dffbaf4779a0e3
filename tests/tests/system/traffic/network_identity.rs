//! With `manifest = 2`, an instance has a hostname and an address, and sees those of its callers.

use super::isolated_networks::SOON;
use atoll_testkit::{Options, Platform, processes, require, wait_until};
use rustix::process::Signal;
use std::fs;

/// Listens at each `HOST:PORT` over TCP and UDP, and tells a client where it comes from and who has answered.
const SERVER: &str = r#"
import os, socket, sys, threading
def respond(stream, client):
    with stream:
        if stream.recv(65536):
            stream.sendall(f"HTTP/1.0 200 OK\r\n\r\n{client[0]} {os.environ['ATOLL_ADDRESS']}".encode())
def streams(server):
    while True:
        threading.Thread(target=respond, args=server.accept()).start()
def datagrams(server):
    while True:
        client = server.recvfrom(99)[1]
        server.sendto(f"{client[0]} {os.environ['ATOLL_ADDRESS']}".encode(), client)
for host, _, port in (text.rpartition(":") for text in sys.argv[1:]):
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    udp = socket.socket(family, socket.SOCK_DGRAM)
    udp.bind((host, int(port)))
    threading.Thread(target=datagrams, args=[udp]).start()
    threading.Thread(target=streams, args=[socket.create_server((host, int(port)), family=family)]).start()
"#;

const CLIENT: &str = r#"
import os, socket
own = os.environ["ATOLL_ADDRESS"]
def tcp(host, port):
    try:
        with socket.create_connection((host, port), 30) as stream:
            stream.sendall(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
            response = __import__("http.client").client.HTTPResponse(stream)
            response.begin()
            return response.read().decode()
    except ConnectionRefusedError:
        return "refused"
def fetch(host, port):
    return __import__("urllib.request").request.urlopen(f"http://{host}:{port}/", timeout=30).read().decode()
def udp(host, port):
    with socket.socket(type=socket.SOCK_DGRAM) as flow:
        flow.settimeout(30)
        flow.connect((host, port))
        flow.send(b"who")
        return flow.recv(99).decode()
"#;

fn deploy(platform: &Platform, app: &str, services: &[(&str, &str, &str)], rest: &str) {
    let service = |(name, listeners, keys): &(&str, &str, &str)| {
        let run = Vec::from_iter(["python3", "server.py"].into_iter().chain(listeners.split(' ')));
        format!("[service.{name}]\nrun = {run:?}\nfiles = [\"server.py\"]\ndrain = \"1s\"\n{keys}\n")
    };
    let services = String::from_iter(services.iter().map(service));
    let folder = platform
        .manifest(app, &format!("manifest = 1\napp = \"{app}\"\nregions.cdg.min = 1\n{services}{rest}"));
    fs::write(folder.join("server.py"), SERVER).unwrap();
    let _converted =
        platform.atoll().run(&["convert", "-f", folder.join("atoll.toml").to_str().unwrap()]).expect_code(0);
    platform.deploy(&folder);
}

/// `service` may be followed by options of `atoll exec`.
fn evaluate(platform: &Platform, service: &str, expression: &str) -> String {
    let script = format!("{CLIENT}print({expression})");
    platform
        .atoll()
        .run(&Vec::from_iter(
            ["exec"].into_iter().chain(service.split(' ')).chain(["--", "python3", "-c", &script]),
        ))
        .expect_code(0)
        .stdout
        .trim()
        .to_owned()
}

#[test]
fn calls_come_from_an_address_that_leads_back() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    let services = [
        ("web", ":7000 127.0.0.1:3000", "port = 3000\npublic = true"),
        (
            "db",
            "db:5432",
            "port = 5432\nprotocol = \"tcp\"\nvolume = [{ name = \"data\" }]\nregion = \"was\"",
        ),
        ("six", "::1:3000", "port = 3000\nnetwork_identity = true\nhostname = \"Named.example\""),
        ("peers", ":4000", "port = 4000\nregions = { cdg.min = 1, was.min = 1 }"),
    ];
    deploy(&platform, "shop", &services, "");
    let within =
        |service: &str, expression: &str| evaluate(&platform, &format!("shop/{service}"), expression);
    let (web, db) = (within("web", "own"), within("db", "own"));

    let resolved = within("six", "socket.gethostbyname('db')");
    assert_eq!(resolved, db, "a single instance with a volume has its service's address");
    assert_eq!(
        within("web", &format!("tcp('{resolved}', 5432)")),
        format!("{web} {db}"),
        "a peer has resolved it"
    );

    let visit =
        platform.curl(&platform.edges()[0], "shop", "/").header("atoll-caller-address: 240.0.0.1").run();
    assert_eq!(visit.text(), format!("198.18.0.3 {web}"));
    for transport in ["udp", "tcp"] {
        assert_eq!(
            within("db", &format!("{transport}('{web}', 7000)")),
            format!("{db} {web}"),
            "{transport}"
        );
        assert_eq!(within("web", &format!("{transport}('db', 5432)")), format!("{web} {db}"), "{transport}");
    }
    assert_eq!(within("db", "tcp('web', 80)"), format!("{db} {web}"));
    assert_eq!(within("web", "tcp('240.0.0.1', 80)"), "refused");
    assert!(within("web", "tcp('six', 3000)").starts_with("64:ff9b::f"));

    let identity = "socket.gethostname(), socket.gethostbyname(socket.gethostname()) == own";
    assert_eq!(within("six", identity), "Named.example True");
    let hostname = within("web", "socket.gethostbyaddr(own)[0]");
    assert_eq!(within("web", identity), format!("{hostname} True"));
    assert_eq!(within("db", &format!("socket.gethostbyname('{hostname}')")), web);
    wait_until("a service's name lists its instances to them", SOON, || {
        within("peers", "len({tcp(peer, 4000) for peer in socket.gethostbyname_ex('peers')[2]})") == "2"
    });
    let of_regions =
        "socket.gethostbyname_ex(f'{region}.peers.shop.internal')[2] for region in ('cdg', 'was')";
    let are_all = format!("sorted(sum(({of_regions}), [])) == sorted(socket.gethostbyname_ex('peers')[2])");
    assert_eq!(within("peers", &are_all), "True", "and so do its names in the regions");
    let _restarted = platform.atoll().run(&["restart", "shop/db"]).expect_code(0);
    assert_eq!(within("db", &format!("{identity}, own")), format!("db True {db}"));
}

#[test]
fn a_single_instance_has_its_service_s_address_until_the_service_grows() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let deploy_with = |count: u32| {
        let keys = format!("port = 4000\nrelease.strategy = 'immediate'\nregions.cdg.min = {count}");
        deploy(&platform, "shop", &[("web", ":3000", "port = 3000"), ("queue", ":4000", &keys)], "");
    };
    let within =
        |service: &str, expression: &str| evaluate(&platform, &format!("shop/{service}"), expression);
    deploy_with(1);
    let address = within("web", "socket.gethostbyname('queue')");
    assert_eq!(within("queue", "tcp('web', 3000).split()[0]"), address);
    let _restarted = platform.atoll().run(&["restart", "shop/queue"]).expect_code(0);
    assert_eq!(within("queue", "socket.gethostname(), own"), format!("queue {address}"));
    let name = within("queue", "os.environ['ATOLL_HOSTNAME']");
    for (service, name) in [("queue", &*name), ("web", &name), ("web", name.split('.').next().unwrap())] {
        assert_eq!(
            within(service, &format!("socket.gethostbyname('{name}')")),
            address,
            "{name} at {service}"
        );
    }
    // Once it has called the service, its sidecar no longer asks a gateway.
    let after_call = format!("tcp('{name}', 4000).split()[1], socket.gethostbyname('{name}')");
    assert_eq!(within("web", &after_call), format!("{address} {address}"));

    deploy_with(2);
    let answering = format!("{{tcp('{address}', 4000).split()[1] for _ in range(40)}}");
    wait_until("a cached address leads to both instances, which have their own", SOON, || {
        within("web", &format!("len({answering} - {{'{address}'}})")) == "2"
    });
}

#[test]
fn a_hostname_follows_its_volume_and_resolves_while_its_region_is_silent() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    let db = "port = 5432\nprotocol = 'tcp'\nvolume = [{ name = 'data' }]";
    deploy(&platform, "shop", &[("web", ":3000", "port = 3000"), ("db", ":5432", db)], "");
    let within =
        |service: &str, expression: &str| evaluate(&platform, &format!("shop/{service}"), expression);
    let (name, address) = (within("db", "os.environ['ATOLL_HOSTNAME']"), within("db", "own"));
    let volumes = name.split('.').next().unwrap();
    let _moved = platform.atoll().run(&["volumes", "move", volumes, "--to", "was"]).expect_code(0);
    assert_eq!(within("db", "os.environ['ATOLL_HOSTNAME']"), name);
    let by_name = format!("socket.gethostbyname('{name}'), tcp('{name}', 5432).split()[1]");
    for service in ["web", "db"] {
        wait_until("the name leads to the instance", SOON, || {
            within(service, &by_name) == format!("{address} {address}")
        });
    }
    let _saved = platform.atoll().run(&["backups", "create", "shop/db"]).expect_code(0);
    let backup = platform.api("/v1/backups")[0]["id"].as_str().unwrap().to_owned();
    let _restored = platform.atoll().run(&["backups", "restore", &backup]).expect_code(0);
    wait_until("the restored instance has the name", SOON, || {
        let script = ["exec", "shop/db", "--", "sh", "-c", "echo $ATOLL_HOSTNAME $ATOLL_REGION"];
        platform.atoll().run(&script).stdout == format!("{name} was\n")
    });

    wait_until("the name leads to it", SOON, || within("web", &by_name) == format!("{address} {address}"));
    processes::signal(platform.node_named("was1-gateway").pid, Signal::STOP);
    let while_silent = within("web", &format!("*{{socket.gethostbyname('{name}') for _ in range(20)}}"));
    processes::signal(platform.node_named("was1-gateway").pid, Signal::CONT);
    assert_eq!(while_silent, address, "the last answer outlasts its region");
}

#[test]
fn undeclared_ports_are_open_only_to_allowed_siblings() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let services = [
        ("worker", ":7000", "port = false"),
        ("mail", ":1025 127.0.0.1:2019 127.0.0.1:25", "port = 25\nprotocol = \"tcp\""),
        ("api", ":7000 :3000", "port = 3000"),
        ("old", ":7000 :3000", "port = 3000\nnetwork_identity = false"),
    ];
    let rules = "[[allow]]\nto = \"mail\"\nfrom = [\"worker\", \"globex/blog/web\"]\n\
                 [[allow]]\nto = \"api\"\nfrom = [\"worker\"]\nhttp = [\"GET /\"]\n";
    deploy(&platform, "shop", &services, rules);
    deploy(&platform, "blog", &[("web", ":3000", "port = 3000")], "");
    for (caller, call, expected) in [
        ("shop/worker", "tcp('mail', 1025)", "own"),
        ("shop/worker", "udp('mail', 25)", "own"),
        ("shop/worker", "tcp('mail', 2019)", "refused"),
        ("shop/worker", "tcp('api', 3000)", "own"),
        ("shop/worker", "tcp('api', 7000)", "refused"),
        ("shop/worker", "tcp('old', 3000)", "127.0.0.1"),
        ("shop/worker", "tcp('old', 7000)", "refused"),
        ("shop/api", "tcp('worker', 7000)", "own"),
        ("shop/api", "tcp('mail', 1025)", "refused"),
        ("blog/web", "tcp('mail.shop.internal', 25)", "own"),
        ("blog/web", "tcp('mail.shop.internal', 1025)", "refused"),
    ] {
        assert_eq!(
            evaluate(&platform, caller, &format!("{call}.split()[0].replace(own, 'own')")),
            expected,
            "{caller}: {call}"
        );
    }
    let logs = platform.atoll().run(&["logs", "shop/mail"]).expect_code(0).stdout;
    assert_eq!(logs.matches("atoll: call refused: from globex/shop/api: ").count(), 1, "{logs}");
}

#[test]
fn a_port_means_the_same_by_every_way_of_calling_it() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]));
    // A server on `::1` shows itself by the form of its callers' addresses.
    let services = [
        ("caller", ":7000", "port = false\nproxy_env = true"),
        ("api", "::1:$PORT :7000", ""),
        ("store", "::1:$PORT :7000", "protocol = \"tcp\""),
        ("fixed", "::1:3000 :7000", "port = 3000"),
    ];
    deploy(&platform, "shop", &services, "");
    for (calls, is_main) in [
        (
            "tcp('api', 80), tcp('api', 8080), tcp('store', 5432), fetch('api', 8080), fetch('fixed', 3000)",
            true,
        ),
        ("tcp('api', 7000), udp('api', 7000), tcp('store', 7000), udp('store', 7000)", false),
        ("fetch('api', 7000), fetch('fixed', 7000), fetch('store', 7000)", false),
    ] {
        for response in evaluate(&platform, "shop/caller", &format!("{calls}, sep='\\n'")).lines() {
            assert_eq!(response.starts_with("64:ff9b::"), is_main, "{calls}: {response}");
            assert!(is_main || response.starts_with("24"), "{calls}: {response}");
        }
    }
}

#[test]
fn a_port_keeps_its_number_at_an_old_instance_while_it_becomes_the_main_one() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]));
    // A server on `::1` shows itself by the form of its callers' addresses.
    let keys = "port = 7001\nprotocol = \"tcp\"";
    deploy(&platform, "shop", &[("caller", ":7000", "port = false"), ("db", "::1:7001 :7002", keys)], "");
    let file = platform.scratch("shop").join("atoll.toml");
    // The new instance never becomes healthy, so the old one stays in service.
    let next =
        fs::read_to_string(&file).unwrap().replace(":7002", ":7003").replace("port = 7001", "port = 7002");
    fs::write(&file, next).unwrap();
    let _begun = platform.atoll().run(&["deploy", "--no-wait", "-f", file.to_str().unwrap()]).expect_code(0);
    let call = |call| evaluate(&platform, "shop/caller", call);
    wait_until("the former main port is undeclared", SOON, || call("tcp('db', 7001)") == "refused");
    for response in [call("tcp('db', 7002)"), call("udp('db', 7002)")] {
        assert!(response.starts_with("24"), "{response}");
    }
}

#[test]
fn an_old_instance_serves_its_numbers_whatever_their_next_names_and_protocols() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let services = [
        ("caller", ":7000", "port = false"),
        // A server on `::1` shows itself by the form of its callers' addresses.
        ("db", "::1:7001 :7002", "port = 7001\nprotocol = 'tcp'\nports = { admin = 7002 }"),
        ("api", "127.0.0.1:8001", "port = 8001\nprotocol = 'http'"),
        ("raw", "127.0.0.1:8002", "port = 8002\nprotocol = 'tcp'"),
        ("pages", "::1:6001 :6002", "port = 6001"),
    ];
    let rule = |name| format!("[[allow]]\nto = '{name}'\nfrom = ['caller', 'globex/crm/caller']\n");
    let rules = ["db", "api", "raw"].map(rule).concat();
    deploy(&platform, "shop", &services, &rules);
    deploy(&platform, "crm", &services[..1], "");
    let file = platform.scratch("shop").join("atoll.toml");
    // The new instances never become healthy, so the old ones stay in service.
    let sleep = r#""-c", "import time; time.sleep(600)", ""#;
    let changes = [
        (r#""server.py", "::1:"#, sleep),
        (r#""server.py", "127."#, sleep),
        ("\nport = 8", "\ncheck = [{ kind = 'tcp', grace = '10m' }]\nport = 8"),
        ("port = 6001", "check = [{ kind = 'tcp', grace = '10m' }]\nport = 6002"),
        ("port = 7001", "check = [{ kind = 'tcp', grace = '10m' }]\nport = 7002"),
        ("admin = 7002", "admin = 7001"),
        ("8001\nprotocol = 'http'", "8001\nprotocol = 'tcp'"),
        (
            "8002\nprotocol = 'tcp'",
            "8002\nprotocol = 'http'\nports.metrics = { port = 8003, protocol = 'http' }",
        ),
    ];
    let next = changes.iter().fold(fs::read_to_string(&file).unwrap(), |text, (old, new)| {
        assert!(text.contains(old), "{old}");
        text.replace(old, new)
    });
    fs::write(&file, next).unwrap();
    let begun = platform.atoll().run(&["deploy", "--no-wait", "-f", file.to_str().unwrap()]).expect_code(0);
    assert!(begun.stderr.contains("`api` gives up its ports 80, 8001, or changes"), "{begun:?}");
    let call = |call| evaluate(&platform, "shop/caller", call);
    wait_until("callers know the new protocols", SOON, || {
        call("tcp('api', 80) == tcp('pages', 6001) == 'refused' != tcp('raw', 80)") == "True"
    });
    for (expression, start) in [
        ("tcp('db', 7001)", "64:"),
        ("udp('db', 7002)", "24"),
        ("tcp('db', 7002)", "24"),
        ("tcp('api', 8001)", "24"),
        ("tcp('raw', 8002)", "24"),
        ("tcp('pages', 6002)", "24"),
    ] {
        let response = call(expression);
        assert!(response.starts_with(start), "{expression}: {response}");
    }
    let of_other_app = |expression| evaluate(&platform, "crm/caller", expression);
    wait_until("the other app knows the new protocols", SOON, || {
        of_other_app("tcp('api.shop.internal', 80) == 'refused' != tcp('raw.shop.internal', 80)") == "True"
    });
    for (expression, start) in [
        ("tcp('db.shop.internal', 7001)", "64:"),
        ("tcp('api.shop.internal', 8001)", "24"),
        ("tcp('raw.shop.internal', 8002)", "24"),
    ] {
        let response = of_other_app(expression);
        assert!(response.starts_with(start), "{expression}: {response}");
    }
    let response = call("tcp('raw', 8003)");
    assert!(response.contains("port-closed"), "{response}");
}

#[test]
fn a_connection_keeps_its_number_through_a_handover_to_another_main_port() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]));
    // A server on `::1` shows itself by the form of its callers' addresses.
    let db = |keys| [("caller", ":7000", "port = false"), ("db", ":7001 ::1:7002", keys)];
    deploy(&platform, "shop", &db("port = 7001\nvolume = [{ name = 'data' }]"), "");
    let script = "import http.client as h, os, time
client, callers = h.HTTPConnection('db', 7001, timeout=60), set()
for _ in range(2400):
    is_last = os.path.exists('deployed')
    client.request('GET', '/')
    response = client.getresponse()
    text = response.read().decode()
    if response.status == 200: callers.add(text[:2])
    open('begun', 'w').close()
    if is_last: break
    time.sleep(0.05)
print(*callers)";
    let run = |words: &[&str]| platform.atoll().run(&[&["exec", "shop/caller", "--"], words].concat());
    std::thread::scope(|scope| {
        let calls = scope.spawn(|| run(&["python3", "-c", script]).expect_code(0).stdout);
        wait_until("the calls have begun", SOON, || run(&["ls"]).stdout.contains("begun"));
        deploy(&platform, "shop", &db("port = 7002\nvolume = [{ name = 'data' }]"), "");
        let _marked = run(&["touch", "deployed"]).expect_code(0);
        assert_eq!(calls.join().unwrap().trim(), "24");
    });
}

#[test]
fn an_instance_reaches_its_public_url_on_the_developer_s_machine() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let port = platform.edges()[0].https.port();
    let listener = format!("127.0.0.1:{port}");
    let services = [("web", ":3000", "port = 3000\npublic = true"), ("own", &listener, "port = false")];
    deploy(&platform, "shop", &services, "");
    let request = format!(
        "__import__('urllib.request').request.urlopen('https://shop.localhost:{port}/', \
         context=__import__('ssl').create_default_context(cafile={:?})).read().split()[0]",
        platform.public_ca()
    );
    assert_eq!(evaluate(&platform, "shop/web", &request), "b'198.18.0.3'");
    assert!(evaluate(&platform, "shop/own", &format!("tcp('127.0.0.1', {port})")).starts_with("127.0.0.1 "));
}

#[test]
fn members_meet_before_they_are_healthy() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let needs = |peer: &str| {
        let script =
            format!("import socket; [socket.create_connection(('{peer}', port)) for port in (3000, 4369)]");
        format!(
            "port = 3000\ncheck = [{{ kind = 'exec', run = ['python3', '-c', {script:?}], every = '10s', timeout = '10s' }}]"
        )
    };
    deploy(
        &platform,
        "queue",
        &[("one", ":3000 :4369", &needs("two")), ("two", ":3000 :4369", &needs("one"))],
        "",
    );
    assert!(platform.instances("queue").iter().all(|instance| instance["state"] == "healthy"));
}

#[test]
fn a_member_that_takes_its_volume_over_is_reached_before_it_is_healthy() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let check = "check = [{ kind = 'exec', run = ['sh', '-c', 'test ! -e $VOLUME_DATA/waits'], every = '1s', grace = '5m' }]";
    let member = format!("port = 3000\nvolume = [{{ name = 'data' }}]\ntimeout.headers = '5m'\n{check}");
    deploy(&platform, "queue", &[("one", ":3000 :4369", &member), ("two", ":3000", "port = 3000")], "");
    let old = platform.instances("queue").into_iter().find(|instance| instance["service"] == "one").unwrap();
    let marker = evaluate(&platform, "queue/one", "os.environ['VOLUME_DATA'] + '/waits'");
    fs::write(&marker, "").unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| drop(platform.atoll().run(&["restart", "queue/one"]).expect_code(0)));
        wait_until("the old instance is gone", SOON, || {
            platform.instances("queue").iter().all(|instance| instance["id"] != old["id"])
        });
        let response = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            evaluate(&platform, "queue/two", "tcp('one', 4369)")
        }));
        fs::remove_file(&marker).unwrap();
        assert!(response.unwrap().starts_with("24"));
    });
}

#[test]
fn a_cluster_keeps_its_addresses_through_a_restore_and_its_quorum_while_a_host_is_lost() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    let keys =
        "port = 4000\nvolume = [{ name = 'data' }]\nregions = { cdg.min = 2, was.min = 1 }\nenv.A = 'one'";
    deploy(&platform, "shop", &[("db", ":4000", keys)], "");
    let atoll = platform.atoll();
    let members = || {
        let identity = "own, os.environ['ATOLL_HOSTNAME'], len({tcp(peer, 4000) for peer in socket.gethostbyname_ex('db')[2]})";
        let mut all = Vec::from_iter(
            platform
                .instance_ids("shop")
                .iter()
                .map(|id| evaluate(&platform, &format!("shop/db --instance {id}"), identity)),
        );
        all.sort();
        all
    };
    wait_until("the members know each other", SOON, || members().iter().all(|member| member.ends_with(" 3")));
    let before = members();
    let _made = atoll.run(&["backups", "create", "shop/db"]).expect_code(0);
    let backups: serde_json::Value =
        serde_json::from_str(&atoll.run(&["backups", "shop", "-o", "json"]).stdout).unwrap();
    assert_eq!(backups.as_array().unwrap().len(), 3);
    for backup in backups.as_array().unwrap() {
        let _restored = atoll.run(&["backups", "restore", backup["id"].as_str().unwrap()]).expect_code(0);
    }
    wait_until("the old instances have ended", SOON, || platform.instances("shop").len() == 3);
    wait_until("the restored members have their addresses", SOON, || members() == before);

    let (host, folder) = (platform.node("was1", "host").pid, platform.scratch("shop"));
    processes::signal(host, Signal::STOP);
    wait_until("the status warns", SOON, || {
        atoll.run(&["status", "shop"]).stderr.contains("leaves 1 of 3 running")
    });
    let file = folder.join("atoll.toml");
    let _unchanged = atoll.run_in(&folder, &["plan"]).expect_code(0);
    fs::write(&file, fs::read_to_string(&file).unwrap().replace("'one'", "'two'")).unwrap();
    let planned = atoll.run_in(&folder, &["plan"]).expect_code(0);
    assert!(format!("{planned:?}").contains("Wait for the host"), "{planned:?}");
    let (refused, confirmed) =
        (atoll.run_in(&folder, &["deploy"]), atoll.run_in(&folder, &["deploy", "--leave-data", "--no-wait"]));
    processes::signal(host, Signal::CONT);
    assert!(refused.code != 0 && refused.stderr.contains("Wait for the host"), "{refused:?}");
    assert_eq!(confirmed.code, 0, "{confirmed:?}");
}

#[test]
fn members_that_are_replaced_together_meet_on_their_main_port() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let keys = |peer: &str| {
        let probe = format!(
            "import socket; s = socket.create_connection(('{peer}', 4000), 2); s.send(b'?'); assert s.recv(9)"
        );
        format!(
            "port = 4000\nprotocol = 'tcp'\nvolume = [{{ name = 'data' }}]\nrelease.strategy = 'immediate'\n\
             min_healthy_time = '1s'\ncheck = [{{ kind = 'exec', run = ['python3', '-Sc', {probe:?}], timeout = '10s' }}]"
        )
    };
    let services = [("a", ":4000", &*keys("b")), ("b", ":4000", &*keys("a"))];
    for round in ["one", "two"] {
        deploy(&platform, "pair", &services, &format!("[env]\nROUND = '{round}'"));
    }
    assert_eq!(evaluate(&platform, "pair/a", "os.environ['ROUND']"), "two");
}

#[test]
fn a_starting_program_waits_for_the_services_of_its_app() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let service = |name: &str, script: &str, keys: &str| {
        format!(
            "[service.{name}]\nrun = ['sh', '-c', {script:?}]\nfiles = ['server.py']\nport = 4000\ndrain = '1s'\n\
             release.strategy = 'immediate'\nmin_healthy_time = '1s'\n{keys}\n"
        )
    };
    let server = "sleep 3; exec python3 server.py :4000";
    let client = "python3 -c \"import socket; [socket.create_connection((name, 4000)) for name in ('api', 'broker')]\" \
                  && exec python3 server.py :4000";
    let services = [
        service("api", server, ""),
        service("broker", server, "protocol = 'tcp'"),
        service("client", client, ""),
    ];
    let folder = platform.manifest(
        "stack",
        &format!("manifest = 2\napp = 'stack'\nregions.cdg.min = 1\n{}", services.concat()),
    );
    fs::write(folder.join("server.py"), SERVER).unwrap();
    let assert_no_exit = || {
        let instances = platform.instances("stack");
        assert!(instances.iter().all(|instance| instance["restarts"] == 0), "{instances:?}");
    };
    platform.deploy(&folder);
    assert_no_exit();
    drop(platform.atoll().run(&["restart", "stack"]).expect_code(0));
    assert_no_exit();
}

#[test]
fn a_new_client_never_meets_the_old_server() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let server = "echo $ROUND >round; sleep 2; exec python3 -m http.server 4000";
    let client = "for name in db search; do [ $$(curl -s $$name:4000/round) = $ROUND ] || exit 1; done; \
                  exec python3 -m http.server $PORT";
    for round in ["one", "two"] {
        let manifest = format!(
            "manifest = 2\napp = 'stack'\nregions.cdg.min = 1\nenv.ROUND = '{round}'\n\
             service.db = {{ run = ['sh', '-c', {server:?}], files = [], port = 4000, protocol = 'tcp', volume = [{{ name = 'data' }}] }}\n\
             service.search = {{ run = ['sh', '-c', {server:?}], files = [], port = 4000, drain = '1s' }}\n\
             service.client = {{ run = ['sh', '-c', {client:?}], files = [], depends_on = ['search'], min_healthy_time = '1s' }}"
        );
        platform.deploy(&platform.manifest("stack", &manifest));
        let instances = platform.instances("stack");
        assert!(instances.iter().all(|instance| instance["restarts"] == 0), "{instances:?}");
    }
}

#[test]
fn a_member_that_sleeps_for_a_repair_is_down() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let keys = "port = 4000\nvolume = [{ name = 'data' }]\nmin_healthy_time = '1s'\nenv.ROUND = 'one'";
    deploy(&platform, "trio", &["a", "b", "c"].map(|name| (name, ":4000", keys)), "");
    let folder = platform.scratch("trio");
    let original = fs::read_to_string(folder.join("atoll.toml")).unwrap();
    let apply = |text: &str, code: i32| {
        fs::write(folder.join("atoll.toml"), text).unwrap();
        platform.atoll().run_in(&folder, &["deploy"]).expect_code(code)
    };
    let (others, last) = original.rsplit_once("run = [\"python3\", \"server.py\", \":4000\"]").unwrap();
    let repair =
        format!("{others}run = ['sleep', 'infinity']{}", last.replace("port = 4000", "port = false"));
    drop(apply(&repair, 0));
    assert!(platform.atoll().run(&["status", "trio"]).stderr.contains("leaves 1 of 3 running"));
    assert!(
        apply(&repair.replace("'one'", "'two'"), 1).stderr.contains("`c` is not healthy, or only sleeps")
    );

    drop(apply(&original.replace("\":4000\"", "\":4000\", \":4001\""), 0));
    let mut instances = platform.instances("trio");
    instances.sort_by_key(|instance| instance["id"].as_str().map(str::to_owned));
    assert_eq!(instances[instances.len() - 3]["service"], "c", "{instances:?}");
}
