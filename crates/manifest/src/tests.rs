#![allow(clippy::unwrap_used)]
use super::*;
use atoll_model::protocol::Protocol;
use atoll_model::spec::CheckKind;

const LEAST: &str = r#"manifest = 1
app = "shop"

[regions]
fra = { min = 2, max = 6 }
was = { min = 1 }

[service.web]
run    = ["./web", "--listen", "127.0.0.1:$PORT"]
public = true

[[service.web.check]]
kind = "http"
path = "/healthz"
"#;

fn read(text: &str) -> Result<Manifest, Vec<ManifestError>> {
    parse(text, "atoll.toml", Path::new("/srv/shop"))
}

fn errors(text: &str) -> Vec<String> {
    match read(text) {
        Ok(_) => panic!("taken:\n{text}"),
        Err(errors) => errors.iter().map(ToString::to_string).collect(),
    }
}

#[test]
fn the_least_manifest_gets_its_defaults() {
    let manifest = read(LEAST).unwrap();
    let app = manifest.compile();
    let web = &app.services["web"];
    assert_eq!(web.working_dir, "/srv/shop");
    assert_eq!(web.drain_ms, 30_000);
    assert_eq!(web.regions["fra"], Scale { min: 2, max: 6 });
    assert_eq!(web.regions["was"], Scale { min: 1, max: 1 });
    let check = &web.checks[0];
    assert_eq!((check.every_ms, check.timeout_ms, check.grace_ms), (1_000, 2_000, 10_000));
    assert_eq!((check.up, check.down), (1, 3));
    let fra = RegionName::new("fra").unwrap();
    assert_eq!(manifest.span_of_region(&fra), Some(Position { line: 5, column: 1 }));
    assert_eq!(
        manifest.region_error(&fra, "no such region").to_string(),
        "atoll.toml:5:1: regions.fra: no such region"
    );
    let web = ServiceName::new("web").unwrap();
    assert_eq!(manifest.run_error(&web, "gone").to_string(), "atoll.toml:9:1: service.web.run: gone");
}

#[test]
fn a_service_adds_to_what_the_app_says() {
    let text = r#"
manifest = 1
app = "shop"
[env]
LOG = "info"
WHO = "app"
[regions]
fra = { min = 1 }
was = { min = 1 }
[service.web]
run = ["./web", "$PORT", "${LOG}", "$$x"]
drain = "1.5s"
labels = { version = "v1" }
env = { WHO = "web" }
regions = { was = { min = 0, max = 0 }, sin = { min = 2 } }
[[service.web.check]]
kind = "tcp"
every = "250ms"
[service.api]
run = ["./api"]
"#;
    let app = read(text).unwrap().compile();
    let web = &app.services["web"];
    assert_eq!(web.env["WHO"], "web");
    assert_eq!(web.env["LOG"], "info");
    assert_eq!(web.drain_ms, 1_500);
    assert_eq!(web.checks[0].kind, CheckKind::Tcp);
    let names: Vec<&str> = web.regions.keys().map(RegionName::as_str).collect();
    assert_eq!(names, ["fra", "sin"]);
    assert_eq!(app.services["api"].env["WHO"], "app");
    assert_eq!(app.services["api"].regions.len(), 2);
}

#[test]
fn what_nothing_sets_yet_is_an_error() {
    let text = "manifest = 1\napp = \"shop\"\nregions = { fra = { min = 1 } }\n\
                [service.web]\nrun = [\"x\"]\npublic = true\n[service.api]\nrun = [\"x\", \"$WEB_URL\"]\n";
    let errors = read(text).unwrap_err();
    assert!(errors[0].to_string().contains("add `calls = [\"web\"]`"), "{}", errors[0]);
}

/// An app whose web calls its api.
fn calling(more: &str) -> String {
    format!(
        "manifest = 1\napp = \"shop\"\nregions = {{ fra = {{ min = 1 }} }}\n\
         [service.web]\nrun = [\"x\", \"$API_URL\", \"$BILLING_TAX_URL\"]\ncalls = [\"api\", \"billing/tax\"]\n\
         [service.api]\nrun = [\"x\"]\nprotocol = \"grpc\"\n[service.db]\nrun = [\"x\"]\nprotocol = \"tcp\"\n{more}"
    )
}

#[test]
fn calls_and_rules_are_read() {
    let rules = "[[allow]]\nfrom = [\"web\", \"acme/billing/worker\"]\nto = \"api\"\n\
                 grpc = [\"shop.v1.Cart/*\"]\nhttp = [\"GET /v1/**\"]\n[[allow]]\nfrom = []\nto = \"db\"\n";
    let app = read(&calling(rules)).unwrap().compile();
    let calls: Vec<String> = app.services["web"].calls.iter().map(ToString::to_string).collect();
    assert_eq!(calls, ["api", "billing/tax"]);
    assert_eq!(app.services["api"].protocol, Protocol::Grpc);
    let rule = &app.services["api"].allow[0];
    assert_eq!(rule.from[1].to_string(), "acme/billing/worker");
    assert_eq!(
        (rule.http[0].to_string().as_str(), rule.grpc[0].to_string().as_str()),
        ("GET /v1/**", "shop.v1.Cart/*")
    );
    assert!(app.services["db"].allow[0].from.is_empty());
    assert!(app.services["web"].allow.is_empty());
}

#[test]
fn wrong_calls_and_rules_are_named() {
    for (more, error) in [
        ("calls = [\"ap\"]", "13:10: service.db.calls: this app has no service `ap`; did you mean `api`?"),
        ("calls = [\"api\", \"api\"]", "13:17: service.db.calls: `api` is listed twice"),
        ("calls = [\"api\"]\nenv = { API_URL = \"x\" }", "set both by this call and under `env`"),
        ("calls = [\"a/b/c\"]", "is neither a service of this app"),
        ("calls = \"api\"", "expected a list of strings, found the string"),
        ("public = true", "13:1: service.db.public: `public` makes edges serve HTTP"),
        ("[[allow]]\nfrom = [\"wab\"]\nto = \"api\"", "this app has no service `wab`; did you mean `web`?"),
        ("[[allow]]\nto = \"api\"", "allow.from: `from` is missing"),
        ("[[allow]]\nfrom = [\"web\"]", "allow.to: `to` is missing"),
        ("[[allow]]\nfrom = [\"web\"]\nto = \"api\"\nhttp = [\"/v1\"]", "is not a method and a path"),
        ("[[allow]]\nfrom = [\"web\"]\nto = \"api\"\nhttp = []", "leave it out to allow everything"),
        ("[[allow]]\nfrom = [\"web\"]\nto = \"db\"\nhttp = [\"GET /\"]", "`db` speaks tcp"),
        ("[[allow]]\nform = [\"web\"]\nto = \"db\"", "did you mean `from`?"),
    ] {
        let found = errors(&calling(more));
        assert!(found.iter().any(|line| line.contains(error)), "{more}: {found:?}");
    }
}

#[test]
fn host_labels_follow_the_rule() {
    let with = |services: &str| {
        let text = format!("manifest = 1\napp = \"shop\"\nregions = {{ fra = {{ min = 1 }} }}\n{services}");
        read(&text).unwrap().compile().host_labels()
    };
    let only = with("[service.front]\nrun = [\"x\"]\npublic = true\n[service.api]\nrun = [\"x\"]\n");
    assert_eq!(only.values().collect::<Vec<_>>(), ["shop"]);
    let two =
        with("[service.web]\nrun = [\"x\"]\npublic = true\n[service.api]\nrun = [\"x\"]\npublic = true\n");
    assert_eq!(two["web"], "shop");
    assert_eq!(two["api"], "api--shop");
}

/// What is put in place of which part of [`LEAST`], and what the first error must be.
const WRONG: &[(&str, &str, &str)] = &[
    (
        "public = true",
        "publc  = true",
        "atoll.toml:10:1: service.web.publc: unknown key `publc`; did you mean `public`?",
    ),
    ("app = ", "aap = ", "atoll.toml:1:1: app: `app` is missing"),
    ("manifest = 1\n", "\n", "atoll.toml:1:1: manifest: `manifest = 2` is missing"),
    (
        "manifest = 1",
        "manifest = 3",
        "atoll.toml:1:12: manifest: this version of atoll reads manifests up to version 2, not 3",
    ),
    (
        "manifest = 1",
        "manifest = \"1\"",
        "atoll.toml:1:12: manifest: expected a number such as 2, found the string \"1\"",
    ),
    ("\"shop\"", "\"Shop\"", "atoll.toml:2:7: app: `Shop` must start with a letter"),
    ("\"shop\"", "\"my--shop\"", "atoll.toml:2:7: app: `my--shop` must start"),
    ("\"shop\"", "7", "atoll.toml:2:7: app: expected a string, found the number 7"),
    (
        "min = 2, max = 6",
        "min = 7, max = 6",
        "atoll.toml:5:15: regions.fra.min: `min` (7) is more than `max` (6)",
    ),
    ("min = 2, max = 6", "min = -2", "atoll.toml:5:15: regions.fra.min: -2 is out of bounds"),
    (
        "min = 2, max = 6",
        "min = nan",
        "atoll.toml:5:15: regions.fra.min: expected a whole number, found the number nan",
    ),
    ("min = 2, max = 6", "min = 0, max = 0", "atoll.toml:5:24: regions.fra.max: no instance could run here"),
    ("min = 2, max = 6", "min = 1, max = 1001", "atoll.toml:5:24: regions.fra.max: 1001 is out of bounds"),
    ("min = 2, max = 6", "max = 6", "atoll.toml:5:1: regions.fra: `min` is missing"),
    (
        "min = 2, max = 6",
        "min = 2, mx = 6",
        "atoll.toml:5:18: regions.fra.mx: unknown key `mx`; did you mean `max`?",
    ),
    (
        "fra = { min = 2, max = 6 }",
        "fra = 2",
        "atoll.toml:5:7: regions.fra: expected a table, found the number 2",
    ),
    ("fra =", "FRA =", "atoll.toml:5:1: regions.FRA: `FRA` must start with a letter"),
    (
        "fra = { min = 2, max = 6 }\nwas = { min = 1 }",
        "",
        "atoll.toml:7:10: service.web: no region says where this runs",
    ),
    ("[service.web]", "[service.web--2]", "atoll.toml:8:10: service.web--2: `web--2` must start"),
    ("run    = ", "run    = [] #", "atoll.toml:9:10: service.web.run: `run` is empty"),
    ("run    = ", "run    = \"./web\" #", "atoll.toml:9:10: service.web.run: `run` is a list"),
    ("run    = ", "rum    = ", "atoll.toml:8:10: service.web.run: `run` is missing"),
    ("$PORT", "$PROT", "atoll.toml:9:32: service.web.run: nothing sets `$PROT`; did you mean `$PORT`?"),
    ("$PORT", "$HOME", "atoll.toml:9:32: service.web.run: nothing sets `$HOME`"),
    ("$PORT", "${PORT", "atoll.toml:9:32: service.web.run: `${` is not closed"),
    ("./web", "./w\\u0000b", "atoll.toml:9:11: service.web.run: a string can't hold a NUL character"),
    ("public = true", "public = \"yes\"", "atoll.toml:10:10: service.web.public: expected true or false"),
    ("public = true", "port = 1", "atoll.toml:10:8: service.web.port: "),
    (
        "public = true",
        "port = false\npublic = true",
        "atoll.toml:9:32: service.web.run: `$PORT` is not set: this listens nowhere, or has `port_variable = false`",
    ),
    (
        "public = true",
        "protocol = \"none\"",
        "atoll.toml:10:12: service.web.protocol: \"none\" is no protocol",
    ),
    ("public = true", "drain = 30", "atoll.toml:10:9: service.web.drain: a duration is a string with a unit"),
    ("public = true", "drain = \"30\"", "atoll.toml:10:9: service.web.drain: `30` has no unit"),
    ("public = true", "drain = \"2d\"", "atoll.toml:10:9: service.web.drain: \"2d\" is out of bounds"),
    ("public = true", "retry = { tries = 2 }", "atoll.toml:10:1: service.web.retry: unknown key `retry`"),
    (
        "public = true",
        "protocol = \"udp\"",
        "atoll.toml:12:15: service.web.check: a service that speaks udp has checks of kind \"exec\"",
    ),
    (
        "public = true",
        "env = { PORT = \"1\" }",
        "atoll.toml:10:9: service.web.env.PORT: `PORT` is set by the platform",
    ),
    (
        "public = true",
        "env = { \"a b\" = \"1\" }",
        "atoll.toml:10:9: service.web.env.a b: the name of a variable",
    ),
    (
        "public = true",
        "env = { A = { secret = \"x y\" } }",
        "atoll.toml:10:24: service.web.env.A.secret: a secret's name has",
    ),
    (
        "public = true",
        "env = { A = { secret = \"x\", as = \"text\" } }",
        "atoll.toml:10:34: service.web.env.A.as: expected \"file\", for a variable",
    ),
    (
        "public = true",
        "env = { A = { value = \"x\" } }",
        "atoll.toml:10:9: service.web.env.A: a variable is a string, or names a secret",
    ),
    (
        "public = true",
        "schedule = \"0 0 * * *\"",
        "atoll.toml:9:32: service.web.run: `$PORT` is not set: this listens nowhere, or has `port_variable = false`",
    ),
    (
        "public = true",
        "time_zone = \"UTC\"",
        "atoll.toml:10:1: service.web.time_zone: it belongs to `schedule`",
    ),
    ("public = true", "public = true\npublic = true", "atoll.toml:11:1: not valid TOML: duplicate key"),
    (
        "\"http\"",
        "\"grpc\"",
        "atoll.toml:14:1: service.web.check.path: `path` has no meaning for a check of kind \"grpc\"",
    ),
    ("\"http\"", "\"tcp\"", "atoll.toml:14:1: service.web.check.path: `path` has no meaning"),
    ("/healthz", "healthz", "atoll.toml:14:8: service.web.check.path: a path starts with `/`"),
    ("path = \"/healthz\"", "evry = \"1s\"", "atoll.toml:12:1: service.web.check.path: `path` is missing"),
    ("path = ", "up = 0\npath = ", "atoll.toml:14:6: service.web.check.up: 0 is out of bounds"),
    ("[[service.web.check]]", "[[udp]]", "atoll.toml:12:1: udp.listen: `listen` is missing"),
    (
        "[[service.web.check]]",
        "[service.web.check]",
        "atoll.toml:12:1: service.web.check: expected a list of tables",
    ),
    ("[regions]", "[regions", "atoll.toml:4:9: not valid TOML:"),
    ("\"shop\"", "\"sh\u{0}op\"", "atoll.toml:2:10: the file holds a NUL byte"),
];

#[test]
fn what_is_wrong_is_said_with_its_place() {
    for (part, wrong, expected) in WRONG {
        assert!(LEAST.contains(part), "{part}");
        let text = LEAST.replacen(part, wrong, 1);
        let found = errors(&text);
        assert!(
            found[0].starts_with(expected),
            "{wrong}\nfound    {}\nexpected {expected}",
            found.join("\n")
        );
    }
}

#[test]
fn a_service_without_a_port_can_be_neither_public_nor_called_nor_asked() {
    let text = |worker: &str| {
        format!(
            "manifest = 1\napp = \"shop\"\n[regions]\nfra = {{ min = 1 }}\n[service.worker]\nrun = [\"./work\"]\n\
             port = false\n{worker}\n"
        )
    };
    let manifest = read(&text("min_healthy_time = \"3s\"")).unwrap();
    let worker = &manifest.services["worker"];
    assert_eq!((worker.protocol, worker.min_healthy_ms), (Protocol::None, Some(3_000)));
    assert_eq!(worker.stop_timeout_ms, None);
    for keys in ["stop_timeout = \"2m\"", "drain = \"2m\"", "drain = \"1s\"\nstop_timeout = \"2m\""] {
        assert_eq!(read(&text(keys)).unwrap().services["worker"].stop_timeout_ms, Some(120_000), "{keys}");
    }
    assert!(read(&text("stop_timeout = \"2h\"")).is_err());
    for (more, expected) in [
        ("public = true", "atoll.toml:8:1: service.worker.public: `port = false`"),
        ("protocol = \"http\"", "atoll.toml:8:1: service.worker.protocol: `port = false`"),
        ("[[service.worker.check]]\nkind = \"tcp\"", "atoll.toml:8:18: service.worker.check: `port = false`"),
        (
            "[service.web]\nrun = [\"./web\"]\ncalls = [\"worker\"]",
            "atoll.toml:10:10: service.web.calls: `worker` can't",
        ),
        ("[[allow]]\nto = \"worker\"\nfrom = []", "atoll.toml:9:6: allow.to: `worker` can't be called"),
    ] {
        let found = errors(&text(more));
        assert!(found.len() == 1 && found[0].starts_with(expected), "{found:?}\nexpected {expected}");
    }
}

#[test]
fn every_error_is_given_in_the_order_of_the_file() {
    let text = LEAST.replace("min = 2", "mn = 2").replace("public", "publik").replace("/healthz", "x");
    let found = errors(&text);
    assert_eq!(found.len(), 4, "{found:?}");
    assert!(found.is_sorted_by_key(|line| line.split(':').nth(1).unwrap().parse::<u32>().unwrap()));
}

#[test]
fn columns_count_characters() {
    let text = LEAST.replace("\"./web\"", "\"./wäb-äää\", 5");
    assert_eq!(errors(&text), ["atoll.toml:9:24: service.web.run: expected a string, found the number 5"]);
}

#[test]
fn names_that_join_to_too_long_a_label_are_refused() {
    let long = "a".repeat(40);
    let text = LEAST.replace("shop", &long).replace("service.web", &format!("service.{}", "b".repeat(30)));
    assert!(errors(&text)[0].contains("of 72 characters; it has at most 63"), "{:?}", errors(&text));
}

#[test]
fn files_are_patterns_and_hide_where_the_manifest_lies() {
    let with = |files: &str| LEAST.replacen("public", &format!("files = {files}\npublic"), 1);
    let text = with("[\"./bin/\", \"*.py\"]");
    let manifest = parse(&text, "atoll.toml", Path::new("/home/me/app")).unwrap();
    let web: ServiceName = "web".parse().unwrap();
    let shown: Vec<String> = manifest.files[&web].listed.iter().map(ToString::to_string).collect();
    assert_eq!(shown, ["bin/", "*.py"]);
    assert_eq!(manifest.services[&web].working_dir, "");
    let error = manifest.files_error(&web, "`*.py` matches nothing").to_string();
    assert!(error.ends_with(": service.web.files: `*.py` matches nothing"), "{error}");
    for (wrong, what) in [
        ("\"bin/\"", "`files` is a list"),
        ("[\"../x\"]", "can't leave the manifest's folder"),
        ("[\"/etc/\"]", "can't start with `/`"),
        ("[1]", "expected a string"),
    ] {
        let errors = parse(&with(wrong), "atoll.toml", Path::new("/x")).unwrap_err();
        assert!(errors[0].to_string().contains(what), "{}", errors[0]);
    }
}

#[test]
fn hostile_files_are_refused_quickly_and_with_few_words() {
    let big = format!("{LEAST}#{}", "x".repeat(MANIFEST_BYTES_MAX));
    assert!(errors(&big)[0].contains("at most 1 MiB"));
    let many: String = (0..60_000).map(|i| format!("k{i} = 1\n")).collect();
    assert_eq!(errors(&many).len(), PROBLEMS_MAX);
    let deep = format!("a = {}", "[".repeat(100_000));
    assert!(!errors(&deep).is_empty());
    let services: String = (0..65).map(|i| format!("[service.s{i}]\nrun = [\"x\"]\n")).collect();
    let found = errors(&format!("manifest = 1\napp = \"a\"\n[regions]\nfra = {{ min = 1 }}\n{services}"));
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(errors("").iter().any(|line| line.contains("at least one service")));
    assert!(errors("\u{feff}").len() > 1);
    for (text, named) in
        [("app\u{a0}= \"a\"", "U+00A0"), ("app =\u{a0}\"a\"", "U+00A0"), ("app = “a”", "quote")]
    {
        assert!(format!("{:?}", errors(text)).contains(named), "{text}");
    }
}

#[test]
fn ports_belong_to_services_that_can_have_them() {
    let app = "manifest = 1\napp = \"a\"\n[regions]\nfra = { min = 1 }\n[service.web]\nrun = [\"x\"]\n\
               [service.log]\nrun = [\"x\"]\nprotocol = \"udp\"\n[service.db]\nrun = [\"x\"]\nprotocol = \"tcp\"\n";
    let wrong = |more: &str| errors(&format!("{app}{more}")).join("\n");
    let both = "[[tcp]]\nlisten = 53\nto = \"db\"\n[[udp]]\nlisten = 53\nto = \"db\"\n";
    assert!(read(&format!("{app}{both}")).is_ok());
    for (more, what) in [
        ("[[udp]]\nlisten = 53\nto = \"web\"", "`web` takes no datagrams"),
        ("[[tcp]]\nlisten = 53\nto = \"log\"", "`log` does not speak tcp"),
        ("[[udp]]\nlisten = 443\nto = \"log\"", "HTTP/3"),
        ("[[udp]]\nlisten = 53\nto = \"log\"\nsni = [\"a.b\"]", "unknown key `sni`"),
        ("[[udp]]\nlisten = 53\nto = \"log\"\nflow = { key = [\"host\"] }", "expected [\"source\"]"),
        (
            "[[udp]]\nlisten = 53\nto = \"log\"\n[[udp]]\nlisten = 53\nto = \"db\"",
            "`udp-53` has port 53 already",
        ),
        ("[[allow]]\nfrom = [\"web\"]\nto = \"log\"", "it takes datagrams only"),
        ("[service.b]\nrun = [\"x\"]\nprotocol = \"udp\"\npublic = true", "a port there with `[[udp]]`"),
        (
            "[service.b]\nrun = [\"x\"]\nprotocol = \"udp\"\n[[service.b.check]]\nkind = \"tcp\"",
            "kind \"exec\"",
        ),
    ] {
        assert!(wrong(more).contains(what), "{more}: {}", wrong(more));
    }
}

#[test]
fn limits_are_read_and_their_mistakes_named() {
    let service = |text: &str| format!("{LEAST}\n[service.api]\nrun = [\"./api\"]\n{text}");
    let manifest = read(&service(
        "timeout = { headers = \"10s\", websocket = \"2h\" }\nlimits = { request_body = \"1.5MiB\" }\n\
         concurrency = { soft = 40, hard = 60, queue = { max = 200 } }",
    ));
    let limits = manifest.unwrap().services.iter().find(|(name, _)| name.as_str() == "api").unwrap().1.limits;
    assert_eq!(
        (limits.headers_ms, limits.websocket_ms, limits.idle_ms),
        (Some(10_000), Some(7_200_000), None)
    );
    assert_eq!(limits.request_body_bytes, Some(1_572_864));
    let concurrency = limits.concurrency.unwrap();
    assert_eq!((concurrency.queue_max, concurrency.queue_wait_ms), (200, 5_000));
    for (text, expected) in [
        ("timeout = { headers = 10 }", "a duration is a string with a unit"),
        ("timeout = { idle = \"2d\" }", "out of bounds"),
        ("timeout = { header = \"1s\" }", "did you mean `headers`"),
        ("limits = { request_body = \"100\" }", "has no unit"),
        ("limits = { request_body = 100 }", "expected"),
        ("concurrency = { soft = 9, hard = 8 }", "`soft` (9) is above `hard` (8)"),
        ("concurrency = \"adaptive\"", "write \"auto\""),
        ("concurrency = { queue = { max = 5 } }", "a queue needs `hard`"),
        ("protocol = \"tcp\"\ntimeout = { total = \"1s\" }", "has no requests to limit"),
        ("protocol = \"grpc\"\nconcurrency = { unit = \"connections\", hard = 1 }", "limit requests"),
        ("port = false\ntimeout = { total = \"1s\" }", "it gets no requests"),
    ] {
        let found = errors(&service(text));
        assert!(found.len() == 1 && found[0].contains(expected), "{text}: {found:?}");
    }
}

#[test]
fn a_relative_folder_is_refused() {
    let found = parse(LEAST, "atoll.toml", Path::new("shop")).unwrap_err();
    assert!(found[0].what.contains("absolute path"));
}

#[test]
fn a_mistake_in_the_regions_is_said_once() {
    let wrong = LEAST
        .replace("fra = { min = 2, max = 6 }", "fra = { min = 9, max = 6 }")
        .replace("was = { min = 1 }", "");
    let found = errors(&wrong);
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(found[0].contains("`min` (9) is more than `max` (6)"), "{found:?}");
}

#[test]
fn a_service_fits_into_a_record() {
    let env = |bytes: usize| {
        let half = "x".repeat(bytes / 2);
        format!("{LEAST}\n[service.web.env]\nA = \"{half}\"\nB = \"{half}\"\n")
    };
    read(&env(40_000)).unwrap();
    let found = errors(&env(60_000));
    assert!(found.len() == 1 && found[0].contains("48 KiB"), "{found:?}");
}

#[test]
fn a_drain_that_holds_up_the_successor_is_short_by_default() {
    for (version, keys, expected_ms) in [
        (2, "", 30_000),
        (2, "volume = [{ name = 'data' }]", 5_000),
        (2, "release.strategy = 'immediate'", 5_000),
        (2, "volume = [{ name = 'data' }]\ndrain = '30s'", 30_000),
        (1, "volume = [{ name = 'data' }]", 30_000),
    ] {
        let text = format!(
            "manifest = {version}\napp = 'shop'\nregions.cdg.min = 1\n[service.web]\nrun = ['web']\n{keys}"
        );
        let drains = Vec::from_iter(read(&text).unwrap().services.values().map(|spec| spec.drain_ms));
        assert_eq!(drains, [expected_ms], "{text}");
    }
}
