//! Custom domains whose certificates come by themselves, from a CA that validates as Let's Encrypt does: its own test
//! server, Pebble. Its DNS server, or BIND, has the records that the domains' owners set.

use crate::addressing::dns::dig;
use crate::support::bind::Bind;
use atoll_testkit::{
    Atoll, Curl, Edge, Load, LoadTarget, Options, Platform, Version, free_port, processes, require, wait_for,
    wait_until,
};
use atoll_tests::shop_manifest;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::fs;
use std::net::SocketAddr;
use std::process::{Child, Command};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

/// The status that an edge answers for a domain to a client that trusts only the CA's root; 0 if there is no connection.
fn status(platform: &Platform, edge: &Edge, domain: &str) -> u16 {
    let url = format!("https://{domain}:{}/json", edge.https.port());
    Curl::new(url).cacert(&platform.public_ca()).resolve(domain, edge.https).run().status
}

fn is_served_everywhere(platform: &Platform, domain: &str) {
    for edge in platform.edges() {
        assert_eq!(status(platform, &edge, domain), 200, "{domain} at {}", edge.name);
    }
}

/// Sets a record in the DNS server that the CA and control ask.
fn set(platform: &Platform, what: &str, record: &Value) {
    let server = platform.dev_json()["acme_dns"].as_str().unwrap().to_owned();
    let file = platform.scratch("dns").join("record.json");
    fs::write(&file, record.to_string()).unwrap();
    assert_eq!(Curl::new(format!("http://{server}/{what}")).post_file(&file).run().status, 200);
}

#[test]
fn domains_get_their_certificates_by_themselves() {
    require!("basics", "pebble");
    let platform = Platform::start(Options::regions(&["cdg", "was"]).as_operator().arguments(&["--acme"]));
    platform.deploy(&platform.manifest("shop", &shop_manifest("shop", &[("cdg", 1)])));
    is_served_everywhere(&platform, "shop.localhost");
    the_ca_may_look_at_any_edge(&platform);
    a_manifests_domain_comes_with_its_deploy(&platform);
    a_domain_is_its_owners(&platform);
    what_is_wrong_is_said_before_the_ca_is_asked(&platform);
    a_manifest_says_how_certificates_come(&platform);
    a_killed_control_node_goes_on_with_its_orders(&platform);
}

fn the_ca_may_look_at_any_edge(platform: &Platform) {
    for (domain, way) in [("www.example.com", "http-01"), ("tls.example.com", "tls-alpn-01")] {
        set(platform, "add-a", &json!({ "host": format!("{domain}."), "addresses": ["127.0.0.2"] }));
        let add = ["domains", "add", domain, "--app", "shop", "--challenge", way];
        let added = platform.atoll().run(&add).expect_code(0);
        assert!(added.stderr.contains("edges that serve it: 2/2"), "{}", added.stderr);
        assert!(added.stderr.contains(".cname.localhost"), "{}", added.stderr);
        is_served_everywhere(platform, domain);
    }
    let certificates = platform.atoll().run(&["certs", "-o", "json"]).expect_code(0).json();
    let of = |name: &str| certificates.as_array().unwrap().iter().find(|row| row["name"] == name).cloned();
    let shown = of("www.example.com").unwrap();
    assert_eq!((&shown["state"], &shown["issuer"]), (&json!("valid"), &json!("localhost")), "{shown}");
    // A CA would see the certificate of another name.
    assert_eq!(status(platform, &platform.edges()[0], "other.example.com"), 0);
}

/// A token of an organization, with its app.
fn organization(platform: &Platform, org: &str) -> Atoll {
    let _made = platform.operator().run(&["orgs", "create", org]).expect_code(0);
    let command = ["tokens", "api", "create", org, "--role", "deploy", "--org", org];
    let token = platform.operator().run(&command).expect_code(0).stdout.trim().to_owned();
    let atoll = platform.anonymous().with_api(platform.dev_json()["api"].as_str().unwrap(), &token);
    let folder = platform.manifest(org, &shop_manifest(org, &[("cdg", 1)]));
    let _deployed = atoll.run_in(&folder, &["deploy"]).expect_code(0);
    atoll
}

/// The record that proves a domain, as `atoll domains check` names it.
fn target(atoll: &Atoll, domain: &str) -> String {
    let found = atoll.run(&["domains", "check", domain, "-o", "json"]).json();
    found["records"][0]["value"].as_str().unwrap().to_owned()
}

/// A manifest names the domain; nothing else is needed but its DNS.
fn a_manifests_domain_comes_with_its_deploy(platform: &Platform) {
    let text = shop_manifest("blog", &[("cdg", 1)]) + "\n[[host]]\ndomains = [\"blog.example.com\"]\n";
    let _deployed = platform.deploy(&platform.manifest("blog", &text));
    let fingerprints = || {
        wait_until("blog.example.com is served", SOON, || {
            let serves =
                |edge: &Edge| ["blog.example.com", "blog.localhost"].map(|name| status(platform, edge, name));
            platform.edges().iter().all(|edge| serves(edge) == [200, 200])
        });
        let domains = platform.api("/v1/domains?app=blog");
        [0, 1].map(|n| domains[n]["certificate_fingerprint"].as_str().unwrap().to_owned())
    };
    let first = fingerprints();
    let _deleted = platform.atoll().run(&["delete", "blog", "--yes"]).expect_code(0);
    let _deployed = platform.deploy(&platform.manifest("blog", &text));
    assert_eq!(fingerprints(), first, "the CA is not asked again");
}

/// One that old clients can verify too, by the challenge that the manifest names.
fn a_manifest_says_how_certificates_come(platform: &Platform) {
    let host =
        "[[host]]\ndomains = [\"old.example.com\"]\ntls = { challenge = \"tls-alpn-01\", rsa = true }\n";
    let text = format!("{}\n{host}", shop_manifest("old", &[("cdg", 1)]));
    let _deployed = platform.deploy(&platform.manifest("old", &text));
    let edge = platform.edges().remove(0);
    let serves = |name: &str, suite: &str| {
        let url = format!("https://{name}:{}/json", edge.https.port());
        let curl = Curl::new(url).cacert(&platform.public_ca()).resolve(name, edge.https);
        curl.arguments(["--tls-max", "1.2", "--ciphers", suite]).run().status == 200
    };
    let (rsa, ecdsa) = ("ECDHE-RSA-AES128-GCM-SHA256", "ECDHE-ECDSA-AES128-GCM-SHA256");
    wait_until("old.example.com has two certificates", SOON, || {
        serves("old.example.com", rsa) && serves("old.example.com", ecdsa)
    });
    assert!(!serves("old.localhost", rsa) && serves("old.localhost", ecdsa));
    let log = fs::read_to_string(platform.data().join("logs/cdg1-control.log")).unwrap();
    let ways = log.lines().filter(|line| line.contains("has issued") && line.contains("old.example.com"));
    let ways: Vec<&str> = ways.collect();
    assert!(ways.len() == 2 && ways.iter().all(|line| line.contains("tls-alpn-01")), "{ways:?}");
}

fn a_domain_is_its_owners(platform: &Platform) {
    let domain = "shop.example.org";
    let (first, second) = (organization(platform, "first"), organization(platform, "second"));
    let add = |app| ["domains", "add", domain, "--app", app, "--no-wait"];
    // It leads here, as every name does. That proves nothing.
    for (atoll, app) in [(&first, "first"), (&second, "second")] {
        let _accepted = atoll.run(&add(app)).expect_code(0);
        let checked = atoll.run(&["domains", "check", domain]).expect_code(1);
        assert!(checked.stderr.contains("DNS does not say yet that it is yours"), "{}", checked.stderr);
    }
    assert_eq!(status(platform, &platform.edges()[0], domain), 0);
    let row = |atoll: &Atoll| {
        let listed = atoll.run(&["domains", "-o", "json"]).expect_code(0).json();
        listed.as_array().unwrap().iter().find(|row| row["domain"] == domain).cloned().unwrap()
    };
    for (atoll, app) in [(&second, "second"), (&first, "first")] {
        let alias = json!({ "host": format!("{domain}."), "target": format!("{}.", target(atoll, domain)) });
        set(platform, "set-cname", &alias);
        let served = atoll.run(&["domains", "add", domain, "--app", app]).expect_code(0);
        assert!(served.stderr.contains("is served"), "{}", served.stderr);
        assert_eq!(row(atoll)["served"], true);
        is_served_everywhere(platform, domain);
    }
    // Its DNS names another organization now.
    let lost = row(&second);
    assert_eq!((&lost["proven"], &lost["served"]), (&json!(false), &json!(false)), "{lost}");
    // A manifest may name a domain before it is proven.
    let text = shop_manifest("second", &[("cdg", 1)]) + "\n[[host]]\ndomains = [\"later.example.org\"]\n";
    let deployed = second.run_in(&platform.manifest("second", &text), &["deploy"]).expect_code(0);
    assert!(deployed.stderr.contains("`atoll domains check later.example.org`"), "{}", deployed.stderr);
    let refused = second.run(&add("second")).expect_code(1);
    assert!(refused.stderr.contains("is taken; if it is yours, set the record"), "{}", refused.stderr);
}

fn what_is_wrong_is_said_before_the_ca_is_asked(platform: &Platform) {
    let atoll = platform.atoll();
    set(platform, "add-a", &json!({ "host": "away.example.com.", "addresses": ["203.0.113.5"] }));
    for (domain, says) in [
        ("away.example.com", "leads to 203.0.113.5, not here"),
        ("*.example.com", "DNS does not say yet that it is yours"),
        ("co.uk", "is a public suffix"),
        ("shop.localhost", "platform's own zone"),
    ] {
        let checked = atoll.run(&["domains", "check", domain]);
        assert!(checked.code != 0 && checked.stderr.contains(says), "{domain}: {}", checked.stderr);
    }
    let twin = atoll.run(&["domains", "add", "ехample.com", "--app", "shop", "--no-wait"]).expect_code(0);
    assert!(twin.stderr.contains("xn--"), "names that look alike differ: {}", twin.stderr);
}

/// Kills control once the CA has got each request of an order.
fn a_killed_control_node_goes_on_with_its_orders(platform: &Platform) {
    let log = platform.data().join("acme/pebble.log");
    let control = platform.node("cdg1", "control");
    for (i, step) in ["/order-plz", "/chalZ/", "/finalize-order/", "/certZ/"].into_iter().enumerate() {
        let count = || fs::read_to_string(&log).unwrap().matches(step).count();
        let (before, domain) = (count(), format!("killed{i}.example.net"));
        let add = ["domains", "add", &domain, "--app", "shop", "--no-wait"];
        let _added = platform.atoll().run(&add).expect_code(0);
        wait_until(&format!("the CA has got {step}"), SOON, || count() > before);
        platform.restart(&control.name, Signal::KILL);
        wait_until(&format!("{domain} is served"), SOON, || {
            platform.edges().iter().all(|edge| status(platform, edge, &domain) == 200)
        });
    }
}

/// Certificates of one minute, under load from connections that stay and from new ones.
#[test]
fn certificates_are_renewed_under_load() {
    require!("basics", "pebble");
    let life = ["--acme", "--acme-certificate-life", "60s"];
    let platform = Platform::start(Options::regions(&["cdg", "was"]).arguments(&life));
    platform.deploy(&platform.manifest("shop", &shop_manifest("shop", &[("cdg", 1)])));
    let fingerprint = || {
        let domains = platform.api("/v1/domains?app=shop");
        domains[0]["certificate_fingerprint"].as_str().unwrap().to_owned()
    };
    let first = fingerprint();
    let target = |edge: &Edge, version| LoadTarget {
        address: edge.https,
        host: "shop.localhost".to_owned(),
        ca: platform.public_ca(),
        path: "/json".to_owned(),
        others: Vec::new(),
        version,
    };
    let edges = platform.edges();
    let targets = edges.iter().flat_map(|edge| [target(edge, Version::H1), target(edge, Version::H2)]);
    let load = Load::start(targets.collect(), 20);
    let renewed = wait_for("the certificate is renewed", SOON, || {
        for edge in &edges {
            assert_eq!(status(&platform, edge, "shop.localhost"), 200, "a new connection to {}", edge.name);
        }
        Some(fingerprint()).filter(|now| *now != first)
    });
    for edge in &edges {
        assert_eq!(status(&platform, edge, "shop.localhost"), 200);
    }
    assert_ne!(renewed, first);
    load.wait_for_more(40);
    load.stop().expect_no_failure("the renewal of a certificate");
}

/// A platform whose CA and control ask BIND, which asks the platform for what is not its own.
pub(crate) fn with_bind(arguments: &[&str], zones: &str, records: &str) -> (Platform, Bind) {
    let port = free_port();
    let address = format!("127.0.0.1:{port}");
    let arguments = [&["--acme", "--acme-dns", &address], arguments].concat();
    let mut platform =
        Platform::prepare(Options::regions(&["cdg", "was"]).as_operator().arguments(&arguments));
    platform.start_dev();
    let config = platform.data().join("nodes/cdg1-control.toml");
    wait_until("the platform has chosen its ports", SOON, || config.exists());
    // It would go on to order certificates, and each validation that fails for want of BIND makes control pause.
    processes::signal(platform.dev_pid(), Signal::STOP);
    let dns = platform.setting("cdg1-control", "dns", "listen");
    let bind = Bind::start(
        &platform,
        SocketAddr::from(([127, 0, 0, 1], port)),
        dns.trim_matches(['[', ']', '"']),
        zones,
        records,
    );
    processes::signal(platform.dev_pid(), Signal::CONT);
    platform.wait_until_ready();
    (platform, bind)
}

#[test]
fn a_wildcard_is_validated_by_the_platforms_dns() {
    require!("basics", "pebble", "bind", "dig");
    let (platform, bind) = with_bind(&[], &Bind::open_zone("example.test"), "");
    platform.deploy(&platform.manifest("shop", &shop_manifest("shop", &[("cdg", 1)])));

    let domain = "*.example.test";
    let added =
        platform.atoll().run(&["domains", "add", domain, "--app", "shop", "--no-wait"]).expect_code(0);
    assert!(added.stderr.contains("_acme-challenge.example.test"), "{}", added.stderr);
    let found = wait_for("BIND answers in time", SOON, || {
        let found = platform.atoll().run(&["domains", "check", domain, "-o", "json"]).json();
        Some(found).filter(|found| !found["problem"].as_str().unwrap().contains("timed out"))
    });
    assert!(found["problem"].as_str().unwrap().contains("has no address"), "{found}");
    for record in found["records"].as_array().unwrap() {
        let text = |key: &str| record[key].as_str().unwrap().to_owned();
        bind.add(&format!("{}. 1 {} {}.", text("name"), text("type"), text("value")));
    }
    let served = platform.atoll().run(&["domains", "add", domain, "--app", "shop"]).expect_code(0);
    assert!(served.stderr.contains("is served"), "{}", served.stderr);
    is_served_everywhere(&platform, "anything.example.test");
}

/// The domain's name servers are the platform's: apps, certificates and the owner's records need nothing else.
#[test]
fn a_delegated_domain_needs_no_records() {
    require!("basics", "pebble", "bind", "dig");
    let (platform, _bind) = with_bind(&[], "", "");
    platform.deploy(&platform.manifest("shop", &shop_manifest("shop", &[("cdg", 1)])));
    let atoll = platform.atoll();
    let added = atoll.run(&["dns", "add", "Delegated.test", "-o", "json"]).expect_code(0).json();
    assert_eq!(added["name_servers"].as_array().unwrap().len(), 2, "{added}");

    let file = platform.scratch("zone").join("delegated.test.zone");
    fs::write(&file, "$TTL 600\r\n@ SOA a. b. 1 2 3 4 5\r\n@ MX 10 mail\r\nmail A 192.0.2.25\r\n").unwrap();
    let records = ["dns", "records", "delegated.test"];
    let imported = atoll.run(&[&records[..], &["import", file.to_str().unwrap()]].concat()).expect_code(0);
    assert!(imported.stdout.contains("10 mail.delegated.test."), "{}", imported.stdout);
    let _set = atoll.run(&[&records[..], &["set", "@", "txt", "v=spf1 mx -all"]].concat()).expect_code(0);
    let wrong = atoll.run(&[&records[..], &["set", "x", "A", "192.0.2"]].concat()).expect_code(2);
    assert!(wrong.stderr.contains("`192.0.2` is no value of a record of the type A"), "{}", wrong.stderr);

    for domain in ["www.delegated.test", "delegated.test", "*.wild.delegated.test"] {
        let served = atoll.run(&["domains", "add", domain, "--app", "shop"]).expect_code(0);
        assert!(served.stderr.contains("is served") && !served.stderr.contains("needs these records"));
        is_served_everywhere(&platform, &domain.replace('*', "any"));
    }
    let servers = ["cdg1-control", "cdg1-edge", "was1-edge"].map(|node| {
        let listen = platform.setting(node, "dns", "listen");
        listen.trim_matches(['[', ']', '"']).parse().unwrap()
    });
    for server in servers {
        let ds = added["ds"].as_str().unwrap();
        for (name, kind, expected) in [
            ("delegated.test", "MX", "10 mail.delegated.test."),
            ("delegated.test", "TXT", "\"v=spf1 mx -all\""),
            ("any.wild.delegated.test", "A", "127.0.0."),
            ("www.delegated.test", "HTTPS", "alpn=\"h3,h2\""),
            ("nothing.delegated.test", "A", "negative response"),
            ("www.delegated.test", "MX", "negative response"),
        ] {
            let text = validated(&platform, server, "delegated.test", ds, (name, kind));
            assert!(text.contains("fully validated") && text.contains(expected), "{name} {kind}: {text}");
        }
    }
    let left = atoll.run(&["dns", "remove", "delegated.test"]).expect_code(2);
    assert!(left.stderr.contains("would be deleted"), "{}", left.stderr);
    let _removed = atoll.run(&["dns", "remove", "delegated.test", "--yes"]).expect_code(0);
    wait_until("the name servers forget it", SOON, || {
        servers.iter().all(|server| dig(*server, "delegated.test MX").status() == "REFUSED")
    });
}

/// Certificates of 30 s. The wildcard comes first, and also matches the name at which the CA looks for it.
#[test]
fn the_domains_of_a_delegated_zone_are_renewed_three_times() {
    require!("basics", "pebble", "bind", "dig");
    let (platform, _bind) = with_bind(&["--acme-certificate-life", "30s"], "", "");
    platform.deploy(&platform.manifest("shop", &shop_manifest("shop", &[("cdg", 1)])));
    let atoll = platform.atoll();
    let _delegated = atoll.run(&["dns", "add", "renewed.test"]).expect_code(0);
    let domains = [
        ("*.renewed.test", "dns-01"),
        ("renewed.test", "dns-01"),
        ("www.plain.renewed.test", "http-01"),
        ("www.tls.renewed.test", "tls-alpn-01"),
    ];
    let add = |domain, way| {
        atoll.run(&["domains", "add", domain, "--app", "shop", "--challenge", way, "--no-wait"])
    };
    assert!(add("*.renewed.test", "http-01").expect_code(2).stderr.contains("by dns-01 only"));
    for (domain, way) in domains {
        let _added = add(domain, way).expect_code(0);
    }
    let log = platform.data().join("logs/cdg1-control.log");
    for (domain, way) in domains {
        let is_its = |line: &&str| {
            let names = |word: &str| word == domain;
            line.contains("has issued") && line.contains(way) && line.split(['"', ' ', '=']).any(names)
        };
        wait_until(&format!("{domain} is renewed three times"), 4 * SOON, || {
            fs::read_to_string(&log).unwrap().lines().filter(is_its).count() >= 4
        });
        is_served_everywhere(&platform, &domain.replace('*', "any"));
    }
}

/// What BIND's resolver says, with the zone's DS record as the only thing that it trusts.
fn validated(
    platform: &Platform,
    server: SocketAddr,
    zone: &str,
    ds: &str,
    (name, kind): (&str, &str),
) -> String {
    let anchor = platform.scratch("delv").join("anchor");
    let mut words = ds.splitn(4, ' ').map(str::to_owned).collect::<Vec<_>>();
    let digest = words.pop().unwrap();
    let text = format!("trust-anchors {{ {zone}. static-ds {} \"{digest}\"; }};\n", words.join(" "));
    fs::write(&anchor, text).unwrap();
    let output = Command::new("delv")
        .arg(format!("@{}", server.ip()))
        .args(["-p", &server.port().to_string(), "-a", anchor.to_str().unwrap()])
        .args([&format!("+root={zone}"), name, kind])
        .output()
        .unwrap();
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

/// The zone is delegated to the platform's name servers, so that one certificate covers all apps.
#[test]
fn apps_share_the_certificate_of_their_zone() {
    require!("basics", "pebble", "bind", "dig");
    let (platform, _bind) = with_bind(&["--zone", "apps.example"], "", "");
    let log = platform.data().join("logs/cdg1-control.log");
    wait_until("the zone has a certificate", SOON, || {
        let log = fs::read_to_string(&log).unwrap_or_default();
        log.lines().any(|line| line.contains("has issued") && line.contains("*.apps.example"))
    });
    let certificate = |app: &str| {
        let text = shop_manifest(app, &[("cdg", 1)]);
        platform.deploy(&platform.manifest(app, &text));
        is_served_everywhere(&platform, &format!("{app}.apps.example"));
        let domains = platform.api(&format!("/v1/domains?app={app}"));
        domains[0]["certificate_fingerprint"].as_str().unwrap().to_owned()
    };
    let shared = certificate("shop");
    assert_eq!(certificate("blog"), shared);
    // It is on the disks of the edges and in control's store.
    platform.restart("cdg1-control", Signal::KILL);
    platform.restart("cdg1-edge", Signal::KILL);
    assert_eq!(certificate("news"), shared);
    is_served_everywhere(&platform, "shop.apps.example");
}

/// Stands before the CA, which knows nothing of renewal information, and adds it (RFC 9773): the first certificate is to be
/// renewed at once, all others in 70 days. Prints what it was asked, and which certificates orders replace.
const RENEWALS: &str = r#"
import base64, http.client, json, ssl, sys, threading, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
ca, certificate, key = sys.argv[1:4]
first, lock = [], threading.Lock()
def date(days):
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + days * 86400))
class Front(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def log_message(self, *_):
        pass
    def do_GET(self):
        if not self.path.startswith("/renewal/"):
            return self.pass_on({})
        name = self.path.removeprefix("/renewal/")
        with lock:
            first.append(name)
        print("asked", name, flush=True)
        days = (-2, -1) if name == first[0] else (70, 71)
        window = {"start": date(days[0]), "end": date(days[1])}
        self.answer(200, {"Retry-After": "60"}, json.dumps({"suggestedWindow": window}).encode())
    def do_HEAD(self):
        self.pass_on({})
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        payload = json.loads(body)["payload"]
        payload = json.loads(base64.urlsafe_b64decode(payload + "==") or "{}")
        replaces = payload.get("replaces")
        if replaces:
            print("replaced", replaces, flush=True)
        self.pass_on({"replaces": replaces} if replaces else {}, body)
    def pass_on(self, more, body=None):
        peer = http.client.HTTPSConnection(ca, context=ssl._create_unverified_context())
        # The CA names its own URLs by this host.
        peer.request(self.command, self.path, body, dict(self.headers))
        found = peer.getresponse()
        content = found.read()
        if self.path.startswith("/dir"):
            more = {"renewalInfo": f"https://{self.headers['Host']}/renewal"}
        if more and found.status < 300:
            content = json.dumps(json.loads(content) | more).encode()
        own = ("Content-Length", "Transfer-Encoding", "Connection")
        kept = {name: value for name, value in found.getheaders() if name not in own}
        self.answer(found.status, kept, content)
    def answer(self, status, fields, content):
        self.send_response_only(status)
        for name, value in fields.items():
            self.send_header(name, value)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(content)
server = ThreadingHTTPServer(("127.0.0.1", 0), Front)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(certificate, key)
server.socket = context.wrap_socket(server.socket, server_side=True)
print("port", server.server_port, flush=True)
server.serve_forever()
"#;

/// A process that ends with the test.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ended = self.0.kill();
        let _reaped = self.0.wait();
    }
}

#[test]
fn a_certificate_is_renewed_when_the_ca_wants_it() {
    require!("basics", "pebble");
    let platform = Platform::start(Options::regions(&["cdg"]).arguments(&["--acme"]));
    platform.deploy(&platform.manifest("shop", &shop_manifest("shop", &[("cdg", 1)])));
    let config = platform.data().join("nodes/cdg1-control.toml");
    let text = fs::read_to_string(&config).unwrap();
    let (_, directory) = text.split_once("https://localhost:").unwrap();
    let port = directory.split('/').next().unwrap();

    let folder = platform.scratch("renewals");
    let (script, log) = (folder.join("renewals.py"), folder.join("log"));
    fs::write(&script, RENEWALS).unwrap();
    let acme = platform.data().join("acme");
    let mut command = Command::new("python3");
    command.arg(&script).arg(format!("127.0.0.1:{port}"));
    command.arg(acme.join("directory.pem")).arg(acme.join("directory.key"));
    let _front = Running(command.stdout(fs::File::create(&log).unwrap()).spawn().unwrap());
    let said = |what: &str| {
        let log = fs::read_to_string(&log).unwrap();
        log.lines().find_map(|line| line.strip_prefix(what).map(|rest| rest.trim().to_owned()))
    };
    let front = wait_for("the CA's front listens", SOON, || said("port"));
    fs::write(&config, text.replace(&format!("localhost:{port}/"), &format!("localhost:{front}/"))).unwrap();
    platform.restart("cdg1-control", Signal::TERM);

    let replaced = wait_for("a certificate is replaced", SOON, || said("replaced"));
    assert_eq!(said("asked").unwrap(), replaced);
    let next_ms = || platform.api("/v1/domains?app=shop")[0]["certificate_next_ms"].as_u64().unwrap();
    let now_ms = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    wait_until("the new certificate is valid for long", SOON, || next_ms() > now_ms + 24 * 3_600_000);
    is_served_everywhere(&platform, "shop.localhost");
}

/// Some CAs issue only to accounts that they know from elsewhere.
#[test]
fn an_account_that_the_ca_knows_is_used() {
    require!("basics", "pebble");
    let platform = Platform::start(Options::regions(&["cdg"]).arguments(&["--acme"]));
    platform.deploy(&platform.manifest("shop", &shop_manifest("shop", &[("cdg", 1)])));
    let folder = platform.scratch("second-ca");
    let text = fs::read_to_string(platform.data().join("acme/pebble.json")).unwrap();
    let mut config: Value = serde_json::from_str(&text).unwrap();
    let key = data_encoding::BASE64URL_NOPAD.encode(&[7; 32]);
    let (port, management) = (free_port(), free_port());
    let pebble = &mut config["pebble"];
    pebble["listenAddress"] = format!("127.0.0.1:{port}").into();
    pebble["managementListenAddress"] = format!("127.0.0.1:{management}").into();
    pebble["externalAccountBindingRequired"] = true.into();
    pebble["externalAccountMACKeys"] = json!({ "kid-7": key });
    fs::write(folder.join("pebble.json"), config.to_string()).unwrap();
    fs::write(folder.join("account.key"), &key).unwrap();
    let resolver = platform.setting("cdg1-control", "control", "resolvers");
    let mut command = Command::new("pebble");
    command.arg("-config").arg(folder.join("pebble.json"));
    command.args(["-dnsserver", resolver.trim_matches(['[', ']', '"'])]).env("PEBBLE_VA_NOSLEEP", "1");
    let log = fs::File::create(folder.join("log")).unwrap();
    let _ca = Running(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());

    let set =
        |key: &str, value: &str| platform.set("cdg1-control", "control.acme", key, &format!("{value:?}"));
    let domain = || platform.api("/v1/domains?app=shop")[0].clone();
    set("directory", &format!("https://localhost:{port}/dir"));
    platform.restart("cdg1-control", Signal::TERM);
    wait_until("the CA refuses an unknown account", SOON, || {
        domain()["certificate_error"].as_str().is_some_and(|error| error.contains("no account"))
    });
    is_served_everywhere(&platform, "shop.localhost");
    set("external_account_id", "kid-7");
    set("external_account_key_file", folder.join("account.key").to_str().unwrap());
    platform.restart("cdg1-control", Signal::TERM);
    wait_until("the mended configuration is tried at once", SOON, || {
        let issuer = domain()["certificate_issuer"].as_str().unwrap_or_default().to_owned();
        issuer.contains(&format!("localhost:{port}/"))
    });
}
