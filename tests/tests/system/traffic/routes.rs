//! The recipes of `docs/guides/traffic/routes.md`, and what else routes do, asked with curl.

use atoll_testkit::{Curl, CurlAnswer, Options, Platform, require, wait_until};
use atoll_tests::certificates::Ca;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(30);
const WWW: &str = "www.shop.example.com";

/// Tells which service has got what, and writes it to its output. With `FAIL_EVERY`, it fails that often.
pub(crate) const APP: &str = r#"
import itertools, json, os, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

count = itertools.count(1)

class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def log_message(self, *_): pass
    def answer(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        print(self.command, self.path, body, *["(a copy)"] * ("Atoll-Mirror" in self.headers), flush=True)
        if self.path.startswith("/crash"):
            self.close_connection = True
            return
        if self.path.startswith("/slow"):
            time.sleep(1.5)
        said = {"service": os.environ["ATOLL_SERVICE"], "path": self.path, "length": len(body), "version": os.environ.get("VERSION"),
                "instance": os.environ["ATOLL_INSTANCE"], "headers": {k.lower(): v for k, v in self.headers.items()}}
        content = json.dumps(said).encode()
        if self.path.startswith("/once"):
            try:
                with open(os.environ["STATE"] + self.path, "x") as file:
                    file.write(os.environ["ATOLL_INSTANCE"])
                time.sleep(2)
            except FileExistsError:
                pass
        fails = not self.path.startswith("/once") and next(count) % int(os.environ.get("FAIL_EVERY", 1 << 60)) == 0
        self.send_response(500 if fails else 200)
        self.send_header("Server", "old")
        if "X-Replay" in self.headers and "Atoll-Replay-Src" not in self.headers:
            self.send_header("Atoll-Replay", self.headers["X-Replay"])
        self.send_header("Cache-Control", "max-age=60" if self.path.startswith("/cached") else "no-store")
        self.send_header("Content-Type", "text/html" if self.path.startswith("/page") else "application/json")
        self.send_header("Location", "/login")
        if not self.path.startswith("/cached"):
            self.send_header("Set-Cookie", "a=b; Path=/x")
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(content)
    do_GET = do_HEAD = do_POST = do_PUT = answer

class Server(ThreadingHTTPServer):
    daemon_threads = True

Server(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"#;

const BASE: &str = r#"manifest = 1
app = "shop"

[regions]
fra = { min = 1 }

[service.web]
run = ["python3", "app.py"]
public = true

[service.web.timeout]
total = "1s"

[service.api]
run = ["python3", "app.py"]

[service.next]
run = ["python3", "app.py"]
"#;

/// A recipe of the documentation: what is added to the manifest, and the requests with their targets.
struct Recipe {
    title: String,
    manifest: String,
    table: String,
}

fn recipes() -> Vec<Recipe> {
    let page = std::fs::read_to_string(
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/guides/traffic/routes.md"),
    )
    .unwrap();
    let (_, recipes) = page.split_once("\n## Recipes\n").unwrap();
    let block = |text: &str| {
        let lines = text.lines().filter(|line| line.is_empty() || line.starts_with("    "));
        lines.map(|line| format!("{}\n", line.trim_start_matches("    "))).collect::<String>()
    };
    let recipe = |section: &str| {
        let (title, rest) = section.split_once('\n').unwrap();
        let (manifest, table) =
            rest.split_once("\nRequests:\n").unwrap_or_else(|| panic!("no requests: {title}"));
        Recipe { title: title.to_owned(), manifest: block(manifest), table: block(table) }
    };
    recipes.split("\n### ").skip(1).map(recipe).collect()
}

fn deploy(platform: &Platform, hosts: &str) -> std::path::PathBuf {
    let folder = platform.manifest("shop", &format!("{BASE}{hosts}"));
    std::fs::write(folder.join("app.py"), APP).unwrap();
    std::fs::write(folder.join("sorry.html"), "<h1>Sorry</h1>").unwrap();
    platform.deploy(&folder);
    folder
}

fn curl(platform: &Platform, path: &str) -> Curl {
    platform.curl(&platform.edges()[0], "shop", path)
}

#[test]
fn recipes_do_what_they_say() {
    require!("basics");
    // A tenant would have to prove by DNS that it owns the domains.
    let platform = Platform::start(Options::regions(&["fra"]).as_operator());
    deploy(&platform, "");
    let ca = Ca::new(platform.scratch("ca"));
    let made = ca.make("shop", &[WWW, "shop.example.com"], "rsa:2048", "20");
    for domain in [WWW, "shop.example.com"] {
        let files = ["--cert", made.chain.to_str().unwrap(), "--key", made.key.to_str().unwrap()];
        let add = ["domains", "add", domain, "--app", "shop", "--service", "web"];
        let _added = platform.atoll().run(&[&add[..], &files].concat()).expect_code(0);
    }
    let (recipes, began) = (recipes(), std::time::Instant::now());
    assert!(recipes.len() >= 10);
    for Recipe { title, manifest, table } in recipes {
        println!("{:?}: {title}", began.elapsed());
        let folder = deploy(&platform, &manifest);
        std::fs::write(folder.join("routes.txt"), &table).unwrap();
        for arguments in
            [&["routes", "test", "routes.txt"][..], &["routes", "test", "routes.txt", "--deployed"]]
        {
            let tested = platform.atoll().run_in(&folder, arguments);
            assert_eq!(tested.code, 0, "{title}, {arguments:?}\n{}{}", tested.stdout, tested.stderr);
        }
        for line in table.lines().filter(|line| !line.trim().is_empty() && !line.contains("[client:")) {
            asked(&platform, &ca.root(), &title, line);
        }
    }
}

/// Sends a request of a table until it goes where the table says: chance may decide.
fn asked(platform: &Platform, root: &Path, title: &str, line: &str) {
    let (request, expected) = line.split_once("->").unwrap();
    let mut words = request.split_whitespace();
    let (method, address) = (words.next().unwrap(), words.next().unwrap());
    let field = request.split_once('[').map(|(_, field)| field.trim().trim_end_matches(']').to_owned());
    let edge = &platform.edges()[0];
    let mut last = None;
    for _ in 0..300 {
        let mut curl = match address.strip_prefix("https://") {
            None => platform.curl(edge, "shop", address),
            Some(rest) => {
                let (host, path) = rest.split_once('/').unwrap();
                let port = edge.https.port();
                Curl::new(format!("https://{host}:{port}/{path}")).cacert(root).resolve(host, edge.https)
            }
        };
        if method != "GET" {
            curl = curl.method(method);
        }
        if let Some(field) = &field {
            curl = curl.header(field);
        }
        let answer = curl.run();
        if goes(&answer) == expected.trim() {
            return;
        }
        last = Some((goes(&answer), answer.text()));
    }
    panic!("{title}: {line}: {last:?}");
}

fn goes(answer: &CurlAnswer) -> String {
    match (answer.status, answer.header("location")) {
        (200, _) => answer.json()["service"].as_str().unwrap().to_owned(),
        (status, Some(location)) => format!("{status} {location}"),
        (status, None) => status.to_string(),
    }
}

#[test]
fn routes_change_requests_and_responses() {
    require!("basics");
    // A tenant would have to prove by DNS that it owns the domains.
    let platform = Platform::start(Options::regions(&["fra"]).as_operator());
    fields_pages_and_limits(&platform);
    other_origins(&platform);
    prefixes_come_back(&platform);
    requests_are_sent_again(&platform);
    ways_are_cached_apart(&platform);
    copies_reach_others(&platform);
    clients_stay(&platform);
    plain_http_is_served(&platform);
    mistakes_name_their_line(&platform);
    the_edge_explains(&platform);
}

fn fields_pages_and_limits(platform: &Platform) {
    deploy(
        platform,
        r#"[[host]]
[[host.route]]
match = { path = "/slow" }
to = "web"
timeout = { total = "20s" }
[[host.route]]
match = { path = "/refused" }
to = "web"
fault = { abort = 418 }
[[host.route]]
to = "web"
set_request_headers = { X-Real-IP = "{client.ip}", x-edge = "{edge.region}/{edge.site}" }
remove_request_headers = ["x-secret"]
set_response_headers = { X-Frame-Options = "DENY", Strict-Transport-Security = "max-age=31536000", X-By = "Zoë" }
remove_response_headers = ["server"]
errors = { 5xx = "sorry.html" }
"#,
    );
    let answer = curl(platform, "/a").header("X-Secret: 1").header("X-Edge: forged").run();
    let said = answer.json();
    assert_eq!(said["headers"]["x-real-ip"], "127.0.0.1", "{said}");
    assert_eq!(
        (&said["headers"]["x-edge"], said["headers"]["x-secret"].is_null()),
        (&"fra/fra1".into(), true),
        "{said}"
    );
    assert_eq!((answer.header("x-frame-options"), answer.header("server")), (Some("DENY"), None));
    assert_eq!(answer.header("strict-transport-security"), Some("max-age=31536000"));
    assert_eq!(answer.header("x-by"), Some("Zoë"));
    let sorry = curl(platform, "/crash").run();
    assert_eq!((sorry.status, sorry.text().as_str()), (502, "<h1>Sorry</h1>"));
    assert_eq!(sorry.header("content-type"), Some("text/html; charset=utf-8"));
    // The service gives a request one second.
    assert_eq!(curl(platform, "/slow").run().status, 200);
    assert_eq!(curl(platform, "/slow/er").run().status, 504);
    assert_eq!(curl(platform, "/refused").run().status, 418);
}

fn other_origins(platform: &Platform) {
    deploy(
        platform,
        "[[host]]\n[[host.route]]\nmatch = { path = \"/api/**\", methods = [\"PUT\"], headers = { x-a = \"1\" } }\n\
         to = \"api\"\ncors = { origins = [\"https://*.example.com\"], credentials = true, max_age = \"1h\" }\n",
    );
    let ask = |origin: &str| {
        let curl = curl(platform, "/api/a").method("OPTIONS").header(&format!("Origin: {origin}"));
        curl.header("Access-Control-Request-Method: PUT").header("Access-Control-Request-Headers: x-a").run()
    };
    let asked = ask("https://app.example.com");
    assert_eq!(
        (asked.status, asked.header("access-control-allow-origin")),
        (204, Some("https://app.example.com"))
    );
    assert_eq!(asked.header("access-control-allow-headers"), Some("x-a"));
    assert_eq!(asked.header("access-control-max-age"), Some("3600"));
    assert_eq!(ask("https://evil.example").header("access-control-allow-origin"), None);
    let put = curl(platform, "/api/a")
        .method("PUT")
        .header("X-A: 1")
        .header("Origin: https://app.example.com")
        .run();
    assert_eq!((goes(&put).as_str(), put.header("access-control-allow-credentials")), ("api", Some("true")));
    assert!(put.header("vary").is_some_and(|vary| vary.contains("Origin")));
}

fn prefixes_come_back(platform: &Platform) {
    deploy(
        platform,
        "[[host]]\n[[host.route]]\nmatch = { path = \"/shop/**\" }\nto = \"web\"\n\
         rewrite = { path = \"/{rest}\", host = \"inside.example\", restore = true }\n\
         [[host.route]]\nmatch = { regex = \"/bücher/(?<id>.*)\" }\nto = \"web\"\nrewrite = { path = \"/à/{id}\" }\n",
    );
    assert_eq!(curl(platform, "/b%C3%BCcher/%C3%A9").run().json()["path"], "/%C3%A0/%C3%A9");
    let answer = curl(platform, "/shop/a/b?c=d").run();
    let said = answer.json();
    assert_eq!(
        (&said["path"], &said["headers"]["host"]),
        (&"/a/b?c=d".into(), &"inside.example".into()),
        "{said}"
    );
    assert_eq!(answer.header("location"), Some("/shop/login"));
    assert_eq!(answer.header("set-cookie"), Some("a=b; Path=/shop/x"));
}

fn requests_are_sent_again(platform: &Platform) {
    let state = platform.scratch("state");
    deploy(
        platform,
        &format!(
            "[service.next.env]\nFAIL_EVERY = \"2\"\nSTATE = \"{}\"\n[service.next.regions]\nfra = {{ min = 2 }}\n\
             [[host]]\n[[host.route]]\nmatch = {{ path = \"/plain\" }}\nto = \"next\"\nbuffer = \"1KiB\"\n\
             [[host.route]]\nto = \"next\"\nretry = {{ on = [\"500\"], backoff = \"5ms\", hedge = \"100ms\" }}\n",
            state.display()
        ),
    );
    let failed = |path: &str| (0..20).filter(|_| curl(platform, path).run().status == 500).count();
    assert!(failed("/plain") > 5, "every second request fails");
    assert_eq!(failed("/again"), 0);
    let body = state.join("body");
    for length in [10, 1024, 1025, 300_000] {
        std::fs::write(&body, "a".repeat(length)).unwrap();
        let sent = || curl(platform, "/plain").post_file(&body).run().json();
        assert_eq!(sent()["length"], length);
    }
    // The first instance is slow to respond, so the other one is asked, too.
    let answered = curl(platform, "/once").run();
    let slow = std::fs::read_to_string(state.join("once")).unwrap();
    assert_eq!(answered.status, 200);
    assert_ne!(answered.json()["instance"], slow);
}

fn ways_are_cached_apart(platform: &Platform) {
    let path = "[[host.route]]\nmatch = { path = \"/cached/**\"";
    deploy(
        platform,
        &format!(
            "[[host]]\n{path}, headers = {{ x-beta = \"1\" }} }}\nto = \"next\"\n{path} }}\nto = \"api\"\n"
        ),
    );
    let hit =
        |answer: &CurlAnswer| answer.header("cache-status").is_some_and(|status| status.contains("hit"));
    for is_stored in [false, true] {
        let beta = curl(platform, "/cached/a").header("X-Beta: 1").run();
        let other = curl(platform, "/cached/a").run();
        assert_eq!((goes(&beta).as_str(), goes(&other).as_str()), ("next", "api"));
        assert_eq!((hit(&beta), hit(&other)), (is_stored, is_stored));
    }
}

fn copies_reach_others(platform: &Platform) {
    let folder = deploy(platform, "[[host]]\n[[host.route]]\nto = \"web\"\nmirror = { to = \"next\" }\n");
    let body = folder.join("body");
    std::fs::write(&body, "copied body").unwrap();
    assert_eq!(goes(&curl(platform, "/copied").post_file(&body).run()), "web");
    wait_until("the copy has arrived", SOON, || {
        let logs = platform.atoll().run(&["logs", "shop/next"]);
        logs.stdout.contains("POST /copied copied body (a copy)")
    });
}

fn clients_stay(platform: &Platform) {
    deploy(
        platform,
        "[[host]]\n[[host.route]]\nto = \"web\"\nsticky = { by = \"cookie\", name = \"__v\", ttl = \"1h\" }\n\
         split = [{ to = \"web\", weight = 50 }, { to = \"next\", weight = 50 }]\n",
    );
    let mut seen = BTreeMap::<String, u32>::new();
    for _ in 0..40 {
        let first = curl(platform, "/").run();
        let cookies = first.headers.iter().filter(|(name, _)| name.eq_ignore_ascii_case("set-cookie"));
        let cookie = cookies.map(|(_, value)| value).find(|value| value.starts_with("__v=")).unwrap();
        assert!(cookie.ends_with("; Path=/; HttpOnly; SameSite=Lax; Secure; Max-Age=3600"), "{cookie}");
        let cookie = cookie.split(';').next().unwrap();
        let again = curl(platform, "/").header(&format!("Cookie: {cookie}")).run();
        assert_eq!(goes(&again), goes(&first));
        assert!(!again.headers.iter().any(|(_, value)| value.starts_with("__v=")), "it is known");
        *seen.entry(goes(&first)).or_default() += 1;
    }
    assert!(seen.len() == 2 && seen.values().all(|count| *count > 5), "{seen:?}");
}

fn plain_http_is_served(platform: &Platform) {
    let plain = || {
        let edge = &platform.edges()[0];
        Curl::new(format!("http://shop.localhost:{}/p", edge.http.port()))
            .resolve("shop.localhost", edge.http)
            .run()
    };
    assert_eq!(plain().status, 308);
    deploy(platform, "[[host]]\nhttps = \"optional\"\n");
    let answer = plain();
    assert_eq!((answer.status, &answer.json()["headers"]["x-forwarded-proto"]), (200, &"http".into()));
}

fn mistakes_name_their_line(platform: &Platform) {
    let line = BASE.lines().count() + 3;
    for (route, what) in [
        ("to = \"wep\"", "this app has no service `wep`; did you mean `web`?"),
        ("to = \"web\"\nselect = \"version = v9\"", "no revision of `web` has the labels `version = v9`"),
        ("match = { path = \"/a/**\" }\nredirect = \"/a/b/{rest}\"", "it leads to itself"),
        ("to = \"web\"\nmatch = { when = 'request.path = 1' }", "expected a comparison"),
    ] {
        let folder = platform.manifest("shop", &format!("{BASE}[[host]]\n[[host.route]]\n{route}\n"));
        let refused = platform.atoll().run_in(&folder, &["plan"]);
        assert_eq!(refused.code, 2, "{route}\n{}{}", refused.stdout, refused.stderr);
        let said = format!("{}{}", refused.stdout, refused.stderr);
        let at = (line - 1..=line + 1).any(|line| said.contains(&format!("atoll.toml:{line}:")));
        assert!(said.contains(what) && at, "{route}\n{said}");
    }
    let folder = platform.manifest("shop", &format!("{BASE}[[host]]\n[[host.route]]\nto = \"web\"\n[[host.route]]\nmatch = {{ path = \"/a\" }}\nto = \"api\"\n"));
    let warned = platform.atoll().run_in(&folder, &["plan"]).expect_code(0);
    assert!(
        warned.stderr.contains("it can never take a request: route `/**` comes first"),
        "{}",
        warned.stderr
    );
}

fn the_edge_explains(platform: &Platform) {
    responses_say_their_way(platform);
    deploy(
        platform,
        "[[host]]\n[[host.route]]\nmatch = { path = \"/api/**\", headers = { x-beta = \"1\" } }\nto = \"api\"\n",
    );
    let explain = |field: &str| {
        let arguments = ["explain", "https://shop.localhost/api/a", "-H", field];
        platform.atoll().run(&arguments).expect_code(0).stdout
    };
    let beta = explain("X-Beta: 1");
    assert!(beta.contains("goes to region fra") && beta.contains("default/shop/api"), "{beta}");
    let other = explain("X-Beta: 0");
    assert!(other.contains("this does not hold: request.headers[\"x-beta\"] == \"1\""), "{other}");
    assert!(other.contains("default/shop/web"), "{other}");
}

fn responses_say_their_way(platform: &Platform) {
    deploy(platform, "[[host]]\n[[host.route]]\nmatch = { path = \"/api/**\" }\nto = \"api\"\n");
    let url = format!("https://shop.localhost:{}/api/a", platform.edges()[0].https.port());
    let explained = platform.atoll().run(&["explain", &url, "-o", "json"]).expect_code(0).json();
    let signed = explained["edges"][0]["explanation"]["debug"].as_str().unwrap().to_owned();
    let answer = curl(platform, "/api/a").header(&format!("Atoll-Debug: {signed}")).run();
    let said = answer.header("atoll-debug").unwrap();
    let instance = answer.json()["instance"].as_str().unwrap().to_owned();
    for part in ["route=\"/api/**\", service=\"default/shop/api\", region=\"fra\"", &instance, "tries=1"] {
        assert!(said.contains(part), "{part}: {said}");
    }
    for forged in ["1", &signed.to_lowercase()] {
        let answer = curl(platform, "/api/a").header(&format!("Atoll-Debug: {forged}")).run();
        assert_eq!(answer.header("atoll-debug"), None);
    }
}
