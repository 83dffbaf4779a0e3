//! For generated routes and traffic policies, `atoll explain URL` names the route, service and region that real
//! requests reach.

use super::routes::APP;
use atoll_testkit::{Edge, Options, Platform, require};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fmt::Write;

const MANIFESTS: u64 = 6;
const ROUTES: usize = 7;
const REQUESTS: usize = 20;

/// `web` runs near both edges, and each of the others in one region.
const SERVICES: &str = r#"manifest = 1
app = "shop"
[service.web]
run = ["python3", "app.py"]
public = true
min_healthy_time = "0s"
regions = { fra = { min = 1 }, was = { min = 1 } }
[service.east]
run = ["python3", "app.py"]
min_healthy_time = "0s"
regions = { fra = { min = 1 } }
[service.west]
run = ["python3", "app.py"]
min_healthy_time = "0s"
regions = { was = { min = 1 } }
[[host]]
"#;
const PATH_MATCHES: &[&str] = &[
    r#"path = "/a""#,
    r#"path = "/a/**""#,
    r#"path = "/a/*/c""#,
    r#"path = "/b/{id}""#,
    r#"path = "/**""#,
    r#"regex = "^/[ab]/[0-9]+$""#,
];
const OTHER_MATCHES: &[&str] = &[
    "",
    "",
    r#", methods = ["POST"]"#,
    r#", headers = { x-beta = "1" }"#,
    r#", query = { v = "2" }"#,
    r#", cookies = { tier = "gold" }"#,
    r#", edge_regions = ["was"]"#,
    r#", clients = ["127.0.0.0/8"]"#,
    r#", clients = ["192.0.2.0/24"]"#,
];
const ACTIONS: &[&str] = &[
    r#"to = "web""#,
    r#"to = "east""#,
    r#"to = "west""#,
    "to = \"west\"\nrewrite = { path = \"/inner\" }",
    "respond = 418",
    r#"redirect = "https://elsewhere.example/""#,
];
const TARGETS: &[&str] = &[
    "/",
    "/a",
    "/a/",
    "/A",
    "/a/7",
    "/a/x/c",
    "/a/%78/c",
    "/b/7",
    "/b/../a",
    "//a",
    "/b/x?v=2",
    "/a?v=2",
    "/a?v=%32&w",
];
const HEADERS: &[&str] = &["x-other: 1", "x-beta: 1", "X-Beta: 2", "cookie: a=b; tier=gold"];

/// One for each manifest. With each, all requests of an edge go to one region.
const POLICIES: [&str; MANIFESTS as usize] = [
    "",
    "[traffic]\npolicy = \"fixed\"\nfixed = { was = 100 }\n",
    "",
    "[traffic]\npolicy = \"nearest\"\n",
    "[traffic]\npolicy = \"fixed\"\nfixed = { fra = 100 }\n",
    "",
];

fn manifest(random: &mut StdRng) -> String {
    let mut text = SERVICES.to_owned();
    for number in 0..ROUTES {
        let [path, other, action] =
            [PATH_MATCHES, OTHER_MATCHES, ACTIONS].map(|all| *all.choose(random).unwrap());
        let marked = format!("set_response_headers = {{ x-route = \"r{number}\" }}");
        writeln!(
            text,
            "[[host.route]]\nname = \"r{number}\"\nmatch = {{ {path}{other} }}\n{action}\n{marked}"
        )
        .unwrap();
    }
    text
}

/// The route, the status, and for a request that an instance gets, its service and region.
type Outcome = (String, u64, Option<(String, String)>);

fn real(platform: &Platform, edge: &Edge, (method, target, header): (&str, &str, &str)) -> Outcome {
    let answer =
        platform.curl(edge, "shop", target).arguments(["--path-as-is"]).method(method).header(header).run();
    let reached = (answer.status == 200).then(|| {
        let said = answer.json();
        (
            said["service"].as_str().unwrap().to_owned(),
            said["headers"]["atoll-region"].as_str().unwrap().to_owned(),
        )
    });
    (answer.header("x-route").unwrap_or("all").to_owned(), answer.status.into(), reached)
}

fn explained(platform: &Platform, edge: &Edge, (method, target, header): (&str, &str, &str)) -> Outcome {
    let url = format!("https://shop.localhost{target}");
    let arguments = ["explain", &url, "-X", method, "-H", header, "--client", "127.0.0.1", "-o", "json"];
    let all = platform.atoll().run(&arguments).expect_code(0).json();
    let of_edge = all["edges"].as_array().unwrap().iter().find(|one| one["site"] == edge.site.as_str());
    let said = &of_edge.unwrap()["explanation"];
    let text = |value: &Value| value.as_str().unwrap_or_else(|| panic!("{said}")).to_owned();
    let reached = (said["answer"] == "forwarded")
        .then(|| (text(&said["cluster"]).replace("globex/shop/", ""), text(&said["chosen"])));
    (
        said["route"]["name"].as_str().unwrap_or("all").to_owned(),
        said["status"].as_u64().unwrap_or(200),
        reached,
    )
}

#[test]
fn explain_names_what_requests_reach() {
    require!("basics");
    // With distances, the nearest region is no matter of chance.
    let platform = Platform::start(Options::regions(&["fra", "was"]).arguments(&["--wan"]));
    let (edges, mut seen) = (platform.edges(), BTreeSet::new());
    for seed in 0..MANIFESTS {
        let mut random = StdRng::seed_from_u64(seed);
        let text = manifest(&mut random) + POLICIES[seed as usize];
        let folder = platform.manifest("shop", &text);
        std::fs::write(folder.join("app.py"), APP).unwrap();
        platform.deploy(&folder);
        for _ in 0..REQUESTS {
            let method = if random.random_bool(0.3) { "POST" } else { "GET" };
            let request =
                (method, *TARGETS.choose(&mut random).unwrap(), *HEADERS.choose(&mut random).unwrap());
            let edge = edges.choose(&mut random).unwrap();
            let outcome = real(&platform, edge, request);
            assert_eq!(
                explained(&platform, edge, request),
                outcome,
                "{request:?} at {}, seed {seed}:\n{text}",
                edge.site
            );
            seen.insert((outcome.1, outcome.2));
        }
    }
    // Each service in each of its regions, and a response of the edge.
    assert!(seen.len() >= 5, "the requests reach too little: {seen:?}");
}
