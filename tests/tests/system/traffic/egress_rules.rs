//! Egress rules as real clients and servers see them: limits on requests, TLS inspection, and the operator's lists.

mod internet;

use atoll_testkit::containers::{Engine, write_image};
use atoll_testkit::{CliOutput, Platform, network, processes, require, wait_for, wait_until};
use atoll_tests::{client_script, python_with_grpc};
use internet::{API, App, Internet, OPEN, OWN, PUBLIC, SOON};
use internet::{make_certificates, manifest, start_platform, start_server};
use rustix::process::Signal;
use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

const REFUSED: &str = "403 Forbidden egress-refused";

/// `api.test` takes few requests, and gets the secret.
const LIMITED: &str = r#"{ to = "https://api.test", http = ["GET /v1/**", "POST /v1/items", "* /socket"], bearer = { secret = "key" } }"#;

/// Prints a response's body. It verifies as strictly as Python 3.13 does.
const URLLIB: &str = "
import ssl, sys, urllib.request
context = ssl.create_default_context()
context.verify_flags |= ssl.VERIFY_X509_STRICT
print(urllib.request.urlopen(sys.argv[1], context=context).read().decode())
";

/// Sends its arguments in turn through TLS to `api.test`, and prints the first line of each answer.
const RAW_TLS: &str = "
import socket, ssl, sys
s = ssl.create_default_context().wrap_socket(socket.create_connection(('api.test', 443), 20), server_hostname='api.test')
for message in sys.argv[1:]:
    s.sendall(message.encode())
    print(s.recv(9999).decode().splitlines()[0])
";

fn upgrade(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: api.test\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n")
}

#[track_caller]
fn assert_has(output: &str, part: &str) {
    assert!(output.contains(part), "expected `{part}` in: {output}");
}

/// With `manifest = 2`, the rules hold without a proxy, which would hide the instance's own address.
fn check_network_identity(platform: &Platform) {
    let text = manifest("second", &format!("files = []\negress = [{LIMITED}]"))
        .replace("manifest = 1", "manifest = 2");
    platform.deploy(&platform.manifest("second", &text));
    let script = "echo $http_proxy$https_proxy; curl -sS https://api.test/v1/a https://api.test/admin";
    let output = platform.atoll().run(&["exec", "second/web", "--", "sh", "-c", script]).stdout;
    assert!(output.starts_with("\nGET /v1/a Bearer sesame 0") && output.contains(REFUSED), "{output}");
}

#[test]
fn a_rule_limits_methods_and_paths_and_adds_a_secret() {
    require!("basics", "root", "namespaces", "ip", "nft");
    if !network::inside_own() {
        return;
    }
    let internet = Internet::start(&["--isolate", "--sandbox"]);
    let others = format!("{{ to = 'plain.test:8080', http = ['GET /v1/**'] }}, '*.test:*', '{PUBLIC}:*'");
    let shop = App::deploy(&internet.platform, "shop", &format!("egress = [{others}, {LIMITED}]"));
    for client in [App::curl, App::direct] {
        for way in ["--http1.1 https://api.test", "--http2 https://API.test:443", "http://api.test"] {
            let own = "-H 'Authorization: own'";
            assert_eq!(client(&shop, &format!("{own} {way}/v1/a?b")), "GET /v1/a?b Bearer sesame 0");
            assert_has(&client(&shop, &format!("-X DELETE {way}/v1/a")), REFUSED);
            assert_has(&client(&shop, &format!("{way}/admin")), REFUSED);
        }
        let upload = "-d \"$(printf %0100000d 0)\" https://api.test/v1/items";
        assert_eq!(client(&shop, upload), "POST /v1/items Bearer sesame 100000");
        assert_eq!(client(&shop, "plain.test:8080/v1/a"), "GET /v1/a - 0");
        assert_has(&client(&shop, "plain.test:8080/admin"), REFUSED);
        // This is not inspected, so the bundle must have the machine's CAs.
        assert_eq!(client(&shop, "https://open.test/"), "GET / - 0");
    }
    assert_eq!(shop.run(&["python3", "-c", URLLIB, "https://api.test/v1/a"]), "GET /v1/a Bearer sesame 0");
    assert_eq!(shop.direct("https://api.test/other/../v1/a"), "GET /v1/a Bearer sesame 0");
    let echoed = shop.run(&["python3", "-c", RAW_TLS, &upgrade("/socket"), "ping\n"]);
    assert!(echoed.starts_with("HTTP/1.1 101") && echoed.ends_with("ping"), "{echoed}");
    shop.expect_refusal("DELETE api.test:443/v1/a: the rule's `http` does not list");

    nothing_gets_around_the_limits(&shop);
    let requests = internet.requests();
    assert!(!requests.contains("admin") && !requests.contains("DELETE"), "{requests}");
    let host = internet.platform.node("cdg1", "host");
    wait_until("one certificate has served all connections", SOON, || {
        internet.platform.metric(&host, "atoll_host_egress_certificates_total") == 1.0
    });
    the_ca_is_private_and_outlives_restarts(&shop);
    check_network_identity(&internet.platform);
}

fn nothing_gets_around_the_limits(shop: &App<'_>) {
    for arguments in [
        "https://api.test/v1/../admin",
        "https://api.test/v1/%2e%2e/admin",
        "https://api.test/v1/..%2fadmin",
        "'https://api.test/v1/..;/admin'",
        "-H 'X-HTTP-Method-Override: DELETE' https://api.test/v1/admin",
        "-H 'Host: open.test' https://api.test/v1/admin",
        "--http1.1 --request-target https://open.test/v1/admin https://api.test",
        "-H 'Host: api.test:8080' https://api.test/v1/admin",
        "http://api.test:443/admin",
        "--proxytunnel http://api.test/admin",
        "--proxytunnel http://plain.test:8080/admin",
    ] {
        assert_has(&shop.curl(arguments), REFUSED);
    }
    shop.expect_refusal("api.test:443: a request names another host, open.test");
    let raw = |message: &str| shop.run(&["python3", "-c", RAW_TLS, message]);
    assert_has(&raw(&upgrade("/v1/admin")), "403");
    assert_has(&raw("CONNECT api.test:443 HTTP/1.1\r\nHost: api.test:443\r\n\r\n"), "405");
    assert_has(&raw("SSH-2.0-admin\r\n\r\n"), "400");
    assert_has(&shop.direct("-k https://plain.test:8080/admin"), "curl: (35)");

    // Other rules list the server's address, and another of its names.
    for other in [API, "alias.test"] {
        let arguments = format!("--connect-to ::{other}: https://api.test/admin");
        assert_has(&shop.direct(&arguments), "curl: (7)");
        assert_has(&shop.curl(&arguments), "403");
        assert_has(&shop.curl(&format!("http://{other}/admin")), REFUSED);
        assert_eq!(shop.probe("udp", other, 443), "refused");
        shop.expect_refusal(&format!("{other}:443: it has an address of api.test"));
    }
    assert_eq!(shop.probe("udp", "api.test", 443), "refused");
    assert_eq!([shop.probe("udp", "open.test", 443), shop.probe("tcp", OPEN, 443)], ["open", "open"]);
}

fn the_ca_is_private_and_outlives_restarts(shop: &App<'_>) {
    let (platform, path) = (shop.platform, shop.run(&["printenv", "ATOLL_EGRESS_CA"]));
    let key = Path::new(&path).ancestors().nth(2).unwrap().join("inspection/key.der");
    assert!(key.is_file());
    assert_has(&shop.run(&["cat", key.to_str().unwrap()]), "No such file");
    assert!(!shop.run(&["env"]).contains("sesame"));

    // Another service has a CA of its own.
    let ca = shop.run(&["cat", &path]);
    let with_ca = |app: &App<'_>| {
        let script = "printf %s \"$0\" > /tmp/ca.pem && curl -sS --cacert /tmp/ca.pem https://api.test/v1/a";
        app.run(&["sh", "-c", script, &ca])
    };
    let other = App::deploy(platform, "other", &format!("egress = [{LIMITED}]"));
    assert_has(&with_ca(&other), "curl: (");
    other.expect_refusal("api.test:443: the program's TLS handshake failed");
    assert_eq!(other.curl("https://api.test/v1/a"), "GET /v1/a Bearer sesame 0");

    let before = platform.instances("shop").remove(0);
    platform.restart("cdg1-host", Signal::KILL);
    wait_until("the same CA signs", SOON, || with_ca(shop) == "GET /v1/a Bearer sesame 0");
    processes::kill(u32::try_from(before["sidecar_pid"].as_u64().unwrap()).unwrap());
    wait_until("a new sidecar serves", SOON, || {
        let now = platform.instances("shop").remove(0);
        now["sidecar_pid"] != before["sidecar_pid"] && now["state"] == "healthy"
    });
    assert_eq!(with_ca(shop), "GET /v1/a Bearer sesame 0");
    assert_has(&shop.direct("https://api.test/admin"), REFUSED);
    assert_eq!(platform.instances("shop")[0]["pid"], before["pid"]);
}

#[test]
fn servers_are_verified_and_reached_from_hosts_and_gateways() {
    require!("basics", "root", "node", "grpc", "namespaces", "ip", "nft");
    let Some(python) = python_with_grpc() else { return };
    if !network::inside_own() {
        return;
    }
    let internet = Internet::start(&["--isolate"]);
    internet.configure("gateway", "outside_networks = ['10.2.0.0/24']");
    let script = client_script("egress_grpc.py");
    let _grpc =
        start_server(internet.outside.command(&python).arg(&script).arg("serve").arg(internet.folder.path()));
    let secret = "bearer = { secret = 'key' }";
    let rules = format!(
        "egress = [{LIMITED}, {{ to = 'https://open.test', {secret} }}, 'far.test:443', 'private.test:80', 'alias.test:443',
           {{ to = 'https://api.test:50051', http = ['POST /shop.Cart/Get'], {secret} }},
           {{ to = 'https://api.test:8443', inspect = true, {secret} }},
           {{ to = 'https://misnamed.test', inspect = true, {secret} }},
           {{ to = 'https://*.wild.test', inspect = true, {secret} }}]"
    );
    let near = App::deploy(&internet.platform, "near", &rules);
    let far = App::deploy(&internet.platform, "far", &format!("{rules}\negress_via = 'gateway'"));
    for app in [&near, &far] {
        assert_eq!(app.direct("https://api.test/v1/a"), "GET /v1/a Bearer sesame 0");
        assert_has(&app.direct("https://api.test/admin"), REFUSED);
        assert_eq!(app.probe("tcp", "alias.test", 443), "refused");
        assert_eq!(app.direct("-X DELETE https://a.wild.test/a%2Fb"), "DELETE /a%2Fb Bearer sesame 0");
        for unverified in ["https://api.test:8443/admin", "https://misnamed.test/admin"] {
            assert_has(&app.direct(unverified), "502 Bad Gateway egress-unreachable");
        }
        // Without inspection, only plain requests get the secret.
        assert_eq!(app.direct("http://open.test/"), "GET / Bearer sesame 0");
        assert_eq!(app.direct("https://open.test/"), "GET / - 0");
        assert_has(&app.direct("-H 'Host: denied.test' http://open.test/admin"), REFUSED);

        assert!(app.run(&["python3", "-c", RAW_TLS, &upgrade("/socket"), "ping\n"]).ends_with("ping"));
        let fetch = "fetch('https://api.test/v1/a').then(r => r.text()).then(console.log)";
        assert_has(&app.run(&["node", "-e", fetch]), "GET /v1/a Bearer sesame 0");
        let call = |method| {
            app.run(&[python.to_str().unwrap(), script.to_str().unwrap(), "call", "api.test:50051", method])
        };
        assert_eq!([call("/shop.Cart/Get"), call("/shop.Cart/Drop")], ["Bearer sesame", "PERMISSION_DENIED"]);
    }
    assert!(!internet.requests().contains("admin"), "{}", internet.requests());
    near.expect_refusal("api.test:8443: the TLS handshake failed");

    // Only the gateway may enter this network, so it is the one that connects.
    assert_eq!(far.direct("https://far.test/"), "GET / - 0");
    assert_eq!(near.probe("tcp", "far.test", 443), "refused");
    assert_eq!(far.probe("tcp", "private.test", 80), "refused");
    far.expect_refusal("private.test:80: the gateway refuses it");
    assert_eq!(far.probe("udp", "far.test", 443), "refused");
    far.expect_refusal("far.test:443: UDP can't leave through gateways");
}

#[test]
fn the_operator_allows_networks_and_denies_destinations() {
    require!("basics", "root", "namespaces", "ip", "nft");
    if !network::inside_own() {
        return;
    }
    let internet = Internet::start(&["--isolate"]);
    let deny = "egress_deny = ['denied.test:443', '192.88.99.4/32:*']";
    internet
        .configure("host", &format!("egress_loopback = false\negress_networks = ['10.1.0.0/24']\n{deny}"));
    let app = |name, settings| App::deploy(&internet.platform, name, settings);
    let (open, listed) =
        (app("open", ""), app("listed", "egress = ['*.test:*', '0.0.0.0/0:*', 'host.internal:*']"));
    let (own, _edge) = (TcpListener::bind("0.0.0.0:0").unwrap(), TcpListener::bind((OWN, 443)).unwrap());
    let own = own.local_addr().unwrap().port();
    for app in [&open, &listed] {
        for (host, port) in [("open.test", 443), (OPEN, 443), ("private.test", 443), ("10.1.0.2", 443)] {
            assert_eq!([app.probe("tcp", host, port), app.probe("udp", host, port)], ["open"; 2], "{host}");
        }
        assert_eq!([app.probe("tcp", "denied.test", 80), app.probe("tcp", OWN, 443)], ["open"; 2]);
        for (host, port, logged) in [
            ("denied.test", 443, "denied.test:443: the operator denies it".to_owned()),
            ("blocked.test", 443, "192.88.99.4:443: the operator denies it".to_owned()),
            ("192.88.99.4", 80, "192.88.99.4:80: the operator denies it".to_owned()),
            ("10.2.0.2", 443, "10.2.0.2:443: it is in a private network".to_owned()),
            (OWN, own, format!("{OWN}:{own}: it is the instance's host")),
            ("host.internal", own, format!("host.internal:{own}: it is the instance's host")),
        ] {
            assert_eq!(
                [app.probe("tcp", host, port), app.probe("udp", host, port)],
                ["refused"; 2],
                "{host}"
            );
            app.expect_refusal(&logged);
        }
        for (host, port) in [("far.test", 443), ("self.test", own), ("10.2.0.1", own)] {
            assert_eq!(app.probe("tcp", host, port), "refused", "{host}");
        }
    }
    for url in ["https://denied.test".to_owned(), "http://far.test".to_owned(), format!("http://{OWN}:{own}")]
    {
        assert_has(&listed.curl(&url), "403");
    }

    // The program asks for port 80, and the sidecar would connect to the denied port.
    for settings in
        ["egress = ['https://denied.test']", "egress = [{ to = 'https://denied.test', inspect = true }]"]
    {
        let secure = app("secure", settings);
        assert_has(&secure.direct("http://denied.test/"), REFUSED);
        assert_eq!(secure.probe("tcp", "denied.test", 443), "refused");
    }
    assert_eq!(internet.requests(), "");
}

#[test]
fn a_shared_network_can_inspect_but_not_limit() {
    require!("basics");
    let folder = tempfile::tempdir().unwrap();
    make_certificates(folder.path(), &["localhost"]);
    let (_server, port) =
        start_server(Command::new("python3").arg(client_script("egress_server.py")).arg(folder.path()));
    let platform = start_platform(folder.path(), &["--no-isolate"]);
    let rule = |key: &str| {
        format!("egress = [{{ to = 'https://localhost:{port}', {key}, bearer = {{ secret = 'key' }} }}]")
    };
    let shop = App::deploy(&platform, "shop", &rule("inspect = true"));
    assert_eq!(shop.curl(&format!("--noproxy '' https://localhost:{port}/")), "GET / Bearer sesame 0");

    let refusal = |settings: &str| {
        let output =
            platform.atoll().run_in(&platform.manifest("shop", &manifest("shop", settings)), &["deploy"]);
        assert_ne!(output.code, 0, "{output:?}");
        output.stderr
    };
    assert_has(&refusal(&rule("http = ['GET /**']")), "`http` can't be enforced on cdg1-host");
    assert_has(&refusal("egress = [\n'a.example:443',\n'224.0.0.1:80']"), "atoll.toml:10:");
}

#[test]
fn a_container_trusts_its_ca() {
    require!("basics", "root", "containers", "busybox");
    let Some(engine) = Engine::start() else { return };
    let folder = tempfile::tempdir().unwrap();
    make_certificates(folder.path(), &["host.internal"]);
    let (_server, port) =
        start_server(Command::new("python3").arg(client_script("egress_server.py")).arg(folder.path()));
    let platform = start_platform(folder.path(), &["--isolate", "--engine", &engine.url()]);
    let rule = LIMITED.replace("api.test", &format!("host.internal:{port}"));
    let settings = format!("build = 'app'\nstop_timeout = '200ms'\negress = [{rule}]");
    let app = platform
        .manifest("boxed", &manifest("boxed", &settings).replace("run = [\"sleep\", \"3600\"]\n", ""));
    fs::create_dir(app.join("app")).unwrap();
    // Its first request comes as soon as it runs.
    let url = format!("https://host.internal:{port}");
    let start = format!(
        "#!/bin/sh\ncurl -sS {url}/v1/first\ncurl -sS --noproxy '*' {url}/v1/direct {url}/admin\n\
         echo files: $(busybox find /run/atoll -type f | busybox sort) end\nexec busybox sleep 3600\n"
    );
    write_image(&app.join("app"), &[("start", &start)]);
    let copy = "cp -L --parents /usr/bin/curl $(ldd /usr/bin/curl | grep -o '/[^ ]*') root";
    assert!(Command::new("sh").args(["-c", copy]).current_dir(app.join("app")).status().unwrap().success());
    let mut deploy = platform.atoll().command();
    engine.lend(&mut deploy);
    let _deployed = CliOutput::from(deploy.current_dir(&app).args(["deploy", "--build"]).output().unwrap())
        .expect_code(0);
    let logs = wait_for("its script has run", SOON, || {
        Some(platform.atoll().run(&["logs", "boxed"]).stdout).filter(|logs| logs.contains("files:"))
    });
    for part in [
        "GET /v1/first Bearer sesame 0",
        "GET /v1/direct Bearer sesame 0",
        REFUSED,
        "files: /run/atoll/trust/bundle.pem /run/atoll/trust/ca.pem end",
    ] {
        assert_has(&logs, part);
    }
}
