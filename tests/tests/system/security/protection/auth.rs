//! Every way in: with `htpasswd`, OpenSSL, tokens of npm's `jose`, and Chromium at npm's `oidc-provider`.

use super::{Running, Shop, node};
use atoll_testkit::{Curl, Options, Platform, require};
use atoll_tests::certificates::Ca;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

const KEY: &str = "0123456789abcdef0123";
const CURVE: &str = "ec -pkeyopt ec_paramgen_curve:P-256";

fn set_secret(shop: &Shop, name: &str, value: &[u8], code: i32) -> String {
    shop.0.atoll().run_with(&["secrets", "set", name], value).expect_code(code).stderr
}

/// The way in and the user, as the instance is told.
fn who(seen: &Value) -> [&str; 2] {
    ["x-forwarded-auth", "x-forwarded-user"].map(|name| seen[name].as_str().unwrap_or("-"))
}

const OWN_WAYS: &str = r#"
[service.gate]
run = $RUN
public = false
[[host]]
https = "optional"
[[host.auth]]
match = { path = "/admin/public/**" }
open = true
[[host.auth]]
match = { path = "/admin/**" }
basic = { secret = "users" }
api_key = { secret = "keys" }
[[host.auth]]
match = { path = "/asked/**" }
forward = { to = "gate", path = "/verify", headers = ["X-Role"] }
[[host.route]]
to = "web"
cors = ["https://app.example.com"]
"#;

#[test]
fn passwords_keys_certificates_and_a_service_let_clients_in() {
    require!("basics", "htpasswd");
    let htpasswd =
        |flags| Command::new("htpasswd").args([flags, "ann", "pä:ss"]).output().map(|done| done.stdout);
    let users = htpasswd("-nbB").unwrap();
    let shop = Shop(Platform::start(Options::regions(&["cdg", "was"])));
    shop.deploy("");
    shop.expect("/admin/a", &[], "200");
    shop.manifest(OWN_WAYS);
    shop.says("deploy", 2, "there is no secret `users`");
    set_secret(&shop, "users", &users, 0);
    set_secret(&shop, "keys", format!("ci:{KEY}").as_bytes(), 0);
    shop.deploy(OWN_WAYS);
    assert!(set_secret(&shop, "users", &htpasswd("-nb").unwrap(), 2).contains("htpasswd -nB"));
    shop.says("secrets remove users", 1, "shop/host.auth");

    let (ann, key) = (["-u", "ann:pä:ss", "--anyauth"], format!("x-api-key: {KEY}"));
    let forged = [
        "-H",
        "x-forwarded-user: root",
        "-H",
        "x_forwarded_user: root",
        "-H",
        "x-role: root",
        "-H",
        "x_role: root",
    ];
    for (path, credentials, expected) in [
        ("/admin/a", &ann[..], ["basic", "ann"]),
        ("/admin/a", &["-H", &key], ["api_key", "ci"]),
        (
            "/admin/a",
            &["--oauth2-bearer", KEY, "--http1.1", "-H", "connection: x-forwarded-user"],
            ["api_key", "ci"],
        ),
        ("/asked/a", &["-b", "s=good"], ["forward", "ann"]),
        ("/admin/public/a", &[], ["-", "-"]),
    ] {
        let answer = shop.ask(path, &[credentials, &forged].concat());
        assert_eq!(who(&answer.json()), expected);
        assert!(
            !["root", KEY, "Basic"].iter().any(|hidden| answer.text().contains(hidden)),
            "{}",
            answer.text()
        );
    }
    for path in ["/admin/a", "/ADMIN/a", "/admin/public/../a", "/admin;/a", "/%61dmin", "/admin/PUBLIC/a"] {
        shop.expect(path, &[], "unauthenticated");
    }
    shop.expect("/admin/a", &["-u", "ann:wrong"], "unauthenticated");
    shop.expect(
        "/admin/a",
        &["-b", &"a=;".repeat(1_000), "-H", &key, "-H", "x-api-key: other"],
        "unauthenticated",
    );
    let origin = ["-H", "origin: https://app.example.com"];
    shop.expect(
        "/admin/a",
        &[&origin[..], &["-X", "OPTIONS", "-H", "access-control-request-method: PUT"]].concat(),
        "204",
    );
    assert_eq!(
        shop.ask("/admin/a", &origin).header("access-control-allow-origin"),
        Some("https://app.example.com")
    );
    let plain =
        Curl::new(format!("http://{}/admin/a", shop.0.edges()[0].http)).header("host: shop.localhost");
    assert_eq!(plain.run().status, 308);
    assert!(!shop.logged(r#""user":"ci""#).contains(KEY));

    shop.says(&format!("cache explain {}/admin/a", shop.origin()), 0, "authenticates");
    a_service_decides(&shop);
    set_secret(&shop, "keys", b"ci:another-key-of-its-own", 0);
    shop.expect_soon("/admin/a", &["-H", &key], "unauthenticated");
    certificates_decide(&shop);

    let _down = shop.0.hold_down("cdg1-control", Signal::KILL);
    shop.0.restart("was1-edge", Signal::KILL);
    shop.expect_soon("/admin/a", &ann, "200");
    let found = Command::new("grep")
        .args(["-rlD", "skip", "another-key-of-its-own"])
        .arg(shop.0.data())
        .output()
        .unwrap();
    assert_eq!(String::from_utf8_lossy(&found.stdout), "", "no node has a secret on its disk in the clear");
}

fn a_service_decides(shop: &Shop) {
    let answer = shop.ask("/asked/a?b", &["-b", "s=good", "-d", "a"]);
    let seen = answer.json();
    assert_eq!(
        json!([seen["x-role"], seen["x-other"], seen["content-length"]]),
        json!(["staff POST /asked/a?b", null, "1"])
    );
    assert_eq!(answer.header("set-cookie"), Some("s=new"));
    let sent_away = shop.ask("/asked/a", &[]);
    assert_eq!(
        (sent_away.status, sent_away.header("location"), &*sent_away.text()),
        (302, Some("/login"), "decided")
    );
    shop.expect("/asked/a", &["-b", "s=crash"], "check-unavailable");
    assert!(!shop.atoll("domains", 0).contains("gate"));
}

fn certificates_decide(shop: &Shop) {
    let (folder, ca) = (shop.0.scratch("shop"), Ca::new(shop.0.scratch("shop")));
    let rule = "[[host.auth]]\nmatch = { path = '/machines' }\nclient_cert = ['CN=robot*']\n";
    shop.manifest(&format!("{OWN_WAYS}{rule}"));
    shop.says("deploy", 2, "clients are not asked for certificates");
    shop.deploy(
        &(OWN_WAYS
            .replace("https = \"optional\"", "tls = { client = { ca = 'root.pem', mode = 'optional' } }")
            + rule),
    );
    for (name, expected) in [("robot-1", "200"), ("other", "access-denied")] {
        ca.openssl(&format!(
            "req -x509 -newkey {CURVE} -nodes -subj /CN={name} -CA root.pem -CAkey root.key -addext basicConstraints=CA:FALSE -keyout c.key -out c.pem"
        ));
        let [certificate, key] = ["c.pem", "c.key"].map(|file| folder.join(file).display().to_string());
        shop.expect("/machines", &["--cert", &certificate, "--key", &key], expected);
    }
    shop.expect("/machines", &[], "unauthenticated");
}

const BY_PROVIDER: &str = r#"
[[host]]
[[host.auth]]
match = { path = "/api/**" }
jwt = { issuer = "ISSUER", audience = "shop", cookie = "token", claims = { scope = "read" } }
[[host.auth]]
match = { path = "/rotated" }
jwt = { issuer = "ISSUER", audience = "shop", jwks = "ISSUER/keys" }
[[host.auth]]
match = { path = "/never-read" }
jwt = { issuer = "ISSUER", audience = "shop", jwks = "ISSUER/jwks" }
[[host.auth]]
match = { path = "/staff/**" }
oidc = { issuer = "ISSUER", client_id = "shop", secret = "oidc", claims = { email = "*@example.com" } }
[[host.auth]]
match = { path = "/group" }
oidc = { issuer = "ISSUER", client_id = "shop", secret = "oidc", claims = { groups = "*199" } }
[[host.limit]]
match = { path = "/api/once" }
key = "claim:sub"
rate = "1/h"
"#;

#[test]
fn a_provider_lets_clients_in_by_tokens_and_by_sign_in() {
    require!("basics", "node-clients", "chromium");
    let Some(mut provider) = node("provider.js") else { return };
    let shop = Shop(Platform::start(Options::regions(&["cdg", "was"])));
    let ca = Ca::new(shop.0.scratch("ca"));
    let made = ca.make("provider", &["localhost"], CURVE, "1");
    provider.args([made.chain, made.key]).arg(shop.origin() + "/.atoll/callback");
    let mut provider =
        Running(provider.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
    let issuer = BufReader::new(provider.0.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    shop.configure("outside_ca", &format!("{:?}", ca.root()));
    set_secret(&shop, "oidc", b"a secret+/:%\n", 0);
    shop.deploy(&BY_PROVIDER.replace("ISSUER", &issuer));
    let post = |path: &str, body: &Value| {
        Curl::new(format!("{issuer}{path}"))
            .cacert(&ca.root())
            .arguments(["-d", &body.to_string()])
            .run()
            .text()
    };
    let mint = |algorithm: &str, claims: &Value| post(&format!("/mint?{algorithm}"), claims);
    let expect = |path, token: &str, expected| shop.expect(path, &["--oauth2-bearer", token], expected);

    let ann = json!({ "sub": "ann", "scope": "write read" });
    let token = mint("ES256", &ann);
    shop.expect_soon("/rotated", &["--oauth2-bearer", &token], "200");
    shop.expect_soon("/api/a", &["--oauth2-bearer", &token], "200");
    assert_eq!(who(&shop.ask("/api/a", &["-b", &format!("token={token}")]).json()), ["jwt", "ann"]);
    for (token, why) in [
        (mint("none", &ann), "signed with `none`"),
        (mint("HS256", &ann), "signed with `HS256`"),
        (mint("RS256", &json!({ "exp": 1 })), "it has expired"),
        (mint("RS256", &json!({ "aud": "blog" })), "another audience"),
        (mint("RS256", &json!({ "iss": "https://other" })), "another issuer"),
        (mint("RS256", &json!({ "scope": "write" })), "insufficient_scope"),
        ("a".repeat(30_000), "more than 16 KiB"),
    ] {
        let answer = shop.ask("/api/a", &["--oauth2-bearer", &token]);
        assert!(
            answer.header("www-authenticate").is_some_and(|told| told.contains(why)),
            "{why}: {answer:?}"
        );
    }
    assert_eq!(shop.ask("/api/a", &["--http1.1", "--oauth2-bearer", &"a".repeat(100_000)]).status, 431);
    shop.expect("/staff/a", &["-H", &format!("cookie: {}", "a=b;".repeat(10_000))], "unauthenticated");
    expect("/api/once", &token, "200");
    expect("/api/once", &mint("RS256", &ann), "rate-limited");
    expect("/api/once", &mint("EdDSA", &json!({ "sub": "bob", "scope": "read" })), "200");

    let session = sign_in(&shop);
    post("/rotate", &Value::Null);
    shop.expect_soon("/rotated", &["--oauth2-bearer", &mint("ES256", &ann)], "200");
    expect("/rotated", &token, "unauthenticated");

    drop(provider);
    expect("/api/a", &token, "200");
    expect("/never-read", &token, "check-unavailable");
    shop.says("protection", 0, "the issuer's keys can't be read: localhost can't be reached");
    let Some(cookie) = session else { return };
    let with_session = ["-H", &cookie, "-H", &shop.origin().replace("https://", "host: ")];
    shop.expect("/staff/a", &with_session, "200");
    set_secret(&shop, "oidc", b"another one", 0);
    shop.expect_soon("/staff/a", &with_session, "unauthenticated");
}

/// Returns the field with the session's cookies.
fn sign_in(shop: &Shop) -> Option<String> {
    shop.expect("/.atoll/callback?code=a&state=b", &[], "sign-in-failed");
    let seen = shop.visit("sign-in")?;
    let page = &seen["page"];
    assert_eq!(who(page), ["oidc", "ann@example.com"]);
    assert_eq!(
        json!([page["url"], page["x-forwarded-email"], page["cookie"]]),
        json!(["/staff/a?b=c%20d", "ann@example.com", null])
    );
    let later = ["script", "replayed", "stranger", "group", "hinted", "askedAgain"].map(|key| &seen[key]);
    assert_eq!(json!(later), json!([["", 200], [200, 403], 403, 200, "ann@example.com", true]));
    assert_eq!(shop.visit("tabs")?, json!([200, 200, 200]));
    Some(format!("cookie: {}", seen["cookie"].as_str().unwrap()))
}
