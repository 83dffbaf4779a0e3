//! The API and the dashboard under a public name, with a certificate from Pebble, beside an app of the same site.

use super::{CONTROL, Provider, SHORT_TOKENS, SOON, configure, laptop, script};
use atoll_testkit::{CliOutput, Curl, Options, Platform, require, wait_until};
use atoll_tests::certificates::Ca;
use atoll_tests::{node_with_packages, shop_manifest};
use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;

const NAME: &str = "atoll.example.test";

/// Stands in for DNS: an HTTP proxy that leads every `CONNECT` to the edge.
fn proxy_to(edge: SocketAddr) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let copy = |mut from: TcpStream, mut to: TcpStream| {
        thread::spawn(move || {
            let _has_ended = std::io::copy(&mut from, &mut to);
            to.shutdown(Shutdown::Write)
        });
    };
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            BufReader::new(&client)
                .lines()
                .map_while(Result::ok)
                .take_while(|line| !line.is_empty())
                .for_each(drop);
            let server = TcpStream::connect(edge).unwrap();
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
            copy(client.try_clone().unwrap(), server.try_clone().unwrap());
            copy(server, client);
        }
    });
    url
}

#[test]
fn people_need_only_the_public_name() {
    require!("basics", "chromium", "pebble", "node-clients");
    let Some(packages) = node_with_packages() else { return };
    let platform = Platform::start(Options::regions(&["cdg"]).as_operator().arguments(&["--acme"]));
    let (edge, operator) = (platform.edges().remove(0), platform.atoll());
    let [origin, app_origin] =
        [NAME, "www.example.test"].map(|name| format!("https://{name}:{}", edge.https.port()));
    let provider = Provider::start(&platform, packages, &[&format!("{origin}/session/callback")]);
    provider.set(&json!({ "groups": { "ann": ["dev", "ops"], "joe": ["ops"] } }));
    platform.set(CONTROL, "control", "public_name", &format!("{NAME:?}"));
    configure(&platform, &format!("{SHORT_TOKENS}{}", provider.config));
    let _created = operator.run(&["orgs", "create", "acme"]).expect_code(0);
    let invite = |name| operator.run(&["invite", name, "--role", "deploy"]).expect_code(0).stdout;
    let curl = |path: &str| {
        Curl::new(format!("{origin}{path}")).cacert(&platform.public_ca()).resolve(NAME, edge.https)
    };
    wait_until("the name has the CA's certificate", SOON, || curl("/").run().status == 200);
    let plain = Curl::new(format!("http://{}/", edge.http)).header(&format!("host: {NAME}")).run();
    assert_eq!((plain.status, plain.header("location")), (308, Some(&*format!("{origin}/"))));

    // Uploads, events and WebSockets pass, for a CLI that knows only the machine's CAs.
    let (eve, proxy) = (laptop(&platform, "eve").0, proxy_to(edge.https));
    let shop = platform.manifest("shop", &shop_manifest("shop", &[("cdg", 1)]));
    let run = |words: &[&str]| {
        let mut command = eve.command();
        command.args(words).current_dir(&shop).env("SSL_CERT_FILE", platform.public_ca());
        command
            .env("https_proxy", &proxy)
            .env("HTTPS_PROXY", &proxy)
            .env_remove("no_proxy")
            .env_remove("NO_PROXY");
        CliOutput::from(command.output().unwrap())
    };
    assert_eq!(run(&["login", &invite("eve"), "-o", "json"]).expect_code(0).json()["api"], origin);
    let _deployed = run(&["deploy"]).expect_code(0);
    assert_eq!(
        run(&["exec", "shop/web", "--", "head", "-c", "3000000", "/dev/zero"]).expect_code(0).stdout.len(),
        3_000_000
    );

    // An app gets neither the name itself, nor its requests by a wildcard.
    let ca = Ca::new(platform.scratch("wildcard"));
    let made = ca.make("wildcard", &["*.example.test"], "ec -pkeyopt ec_paramgen_curve:P-256", "30");
    let [chain, key] = [&made.chain, &made.key].map(|path| path.to_str().unwrap());
    let add =
        |domain| operator.run(&["domains", "add", domain, "--app", "shop", "--cert", chain, "--key", key]);
    assert!(add(NAME).expect_code(1).stderr.contains("the name of the platform's API"));
    let _added = add("*.example.test").expect_code(0);
    let at_app =
        || Curl::new(format!("{app_origin}/json")).cacert(&ca.root()).resolve("www.example.test", edge.https);
    assert_eq!([at_app().run().status, at_app().header(&format!("host: {NAME}")).run().status], [200, 421]);
    assert_eq!(curl("/").header("host: www.example.test").run().status, 421);
    assert_eq!(curl("/session/refresh").method("POST").run().json()["code"], "other-origin");

    let mut browser = script(&provider.packages, "dashboard.js");
    let seen = CliOutput::from(browser.args([&origin, &app_origin]).output().unwrap());
    let ann = "ann · operator · default";
    let expected = json!({
        "errors": [], "ann": ann, "later": [ann, ann],
        "script": {
            "cookies": "", "fields": ["access_token", "expires_in_ms", "other_orgs"],
            "byCookie": 401, "read": 200, "newToken": 401, "newAdmin": 422,
        },
        "cookies": [["__Host-atoll-dashboard", true, true, "Strict"]],
        "appGetsCookie": false, "app": "blocked", "foreignCallback": 403,
        "switched": "ann · deploy · acme", "cookiesAfter": 0, "bob": "bob · deploy · default",
    });
    assert_eq!(seen.expect_code(0).json(), expected);
    assert_eq!(platform.api("/v1/members?org=acme")[0]["sessions"], 0);
}
