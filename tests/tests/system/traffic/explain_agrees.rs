//! For generated routes and traffic policies, `atoll explain URL` names the route, service, region and relay that real
//! requests take, and `atoll explain ID` names where they ended after a replay.

use super::routes::APP;
use atoll_testkit::network::{self, BlackHole};
use atoll_testkit::{Edge, Options, Platform, require, wait_for, wait_until};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fmt::Write;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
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
public = true
min_healthy_time = "0s"
regions = { fra = { min = 1 } }
[service.west]
run = ["python3", "app.py"]
public = true
min_healthy_time = "0s"
regions = { was = { min = 1 } }
[[host]]
[[host.route]]
name = "cors"
match = { path = "/cors", methods = ["PUT"] }
to = "web"
cors = { origins = ["*"] }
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
const HEADERS: &[&str] = &[
    "x-other: 1",
    "x-beta: 1",
    "X-Beta: 2",
    "cookie: a=b; tier=gold",
    "x-replay: service=east",
    "x-replay: service=west",
];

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

/// The method, the target and one header.
type Request = (&'static str, &'static str, &'static str);

/// The instance that gets a request, and the way there.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Destination {
    service: String,
    region: String,
    relay: Option<String>,
}

/// The route, the status, and the first destination.
type Outcome = (String, u64, Option<Destination>);

/// A platform, in which the link from the edge at fra to the gateway at was may be cut.
struct Scene {
    platform: Platform,
    is_link_cut: bool,
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("{value} is no text")).to_owned()
}

impl Scene {
    fn start(is_link_cut: bool) -> Self {
        // With distances, the nearest region is no matter of chance.
        Self {
            platform: Platform::start(Options::regions(&["fra", "was"]).arguments(&["--wan"])),
            is_link_cut,
        }
    }

    fn destination(&self, edge: &Edge, service: String, region: String) -> Destination {
        let is_relayed = self.is_link_cut && edge.site == "fra1" && region == "was";
        Destination { service, region, relay: is_relayed.then(|| "fra".to_owned()) }
    }

    /// Sends a request, and compares the edge's record with where it ended. Also returns whether it was replayed.
    fn real(&self, edge: &Edge, (method, target, header): Request) -> (Outcome, bool) {
        let curl = self.platform.curl(edge, "shop", target).arguments(["--path-as-is"]);
        let answer = curl.method(method).header(header).run();
        let outcome =
            |first| (answer.header("x-route").unwrap_or("all").to_owned(), answer.status.into(), first);
        if answer.status != 200 {
            return (outcome(None), false);
        }
        let said = answer.json();
        let last = self.destination(edge, text(&said["service"]), text(&said["headers"]["atoll-region"]));
        let first = said["headers"]["atoll-replay-src"].as_str().map(|source| {
            let part = |key| source.split(';').find_map(|part| part.strip_prefix(key)).unwrap().to_owned();
            self.destination(edge, part("service="), part("region="))
        });
        let is_replayed = first.is_some();
        if is_replayed || self.is_link_cut {
            let record = self.record(answer.header("x-request-id").unwrap());
            let replay = record["replay"].as_str().map(|target| target.replace("shop/", ""));
            assert_eq!(replay.is_some(), is_replayed, "{record}");
            let recorded = Destination {
                service: replay.unwrap_or_else(|| text(&record["service"])),
                region: text(&record["region"]),
                relay: record["relay"].as_str().map(str::to_owned),
            };
            assert_eq!(recorded, last, "{record}");
        }
        (outcome(Some(first.unwrap_or(last))), is_replayed)
    }

    fn record(&self, id: &str) -> Value {
        wait_for("the edge has recorded the request", SOON, || {
            let output = self.platform.atoll().run(&["explain", id, "-o", "json"]);
            (output.code == 0).then(|| output.json()["requests"][0].clone())
        })
    }

    fn explained(&self, edge: &Edge, method: &str, target: &str, headers: &[&str]) -> Outcome {
        let url = format!("https://shop.localhost{target}");
        let mut arguments = vec!["explain", &url, "-X", method, "--client", "127.0.0.1", "-o", "json"];
        arguments.extend(headers.iter().flat_map(|header| ["-H", header]));
        let all = self.platform.atoll().run(&arguments).expect_code(0).json();
        let of_edge = all["edges"].as_array().unwrap().iter().find(|one| one["site"] == edge.site.as_str());
        let said = &of_edge.unwrap()["explanation"];
        let first = (said["answer"] == "forwarded").then(|| {
            let chosen =
                said["regions"].as_array().unwrap().iter().find(|one| one["region"] == said["chosen"]);
            Destination {
                service: text(&said["cluster"]).replace("globex/shop/", ""),
                region: text(&said["chosen"]),
                relay: chosen.unwrap()["relay"].as_str().map(str::to_owned),
            }
        });
        (
            said["route"]["name"].as_str().unwrap_or("all").to_owned(),
            said["status"].as_u64().unwrap_or(200),
            first,
        )
    }

    /// Deploys the manifest of each seed, and compares its requests. Returns their statuses and first destinations, and
    /// whether they were replayed.
    fn compare(&self, seeds: Range<u64>) -> BTreeSet<(u64, Option<Destination>, bool)> {
        let (edges, mut seen) = (self.platform.edges(), BTreeSet::new());
        for seed in seeds {
            let mut random = StdRng::seed_from_u64(seed);
            let manifest = manifest(&mut random) + POLICIES[seed as usize];
            let folder = self.platform.manifest("shop", &manifest);
            std::fs::write(folder.join("app.py"), APP).unwrap();
            self.platform.deploy(&folder);
            for _ in 0..REQUESTS {
                let method = if random.random_bool(0.3) { "POST" } else { "GET" };
                let (target, header) =
                    (*TARGETS.choose(&mut random).unwrap(), *HEADERS.choose(&mut random).unwrap());
                let edge = edges.choose(&mut random).unwrap();
                let (outcome, is_replayed) = self.real(edge, (method, target, header));
                assert_eq!(
                    self.explained(edge, method, target, &[header]),
                    outcome,
                    "{method} {target} with {header} at {}, seed {seed}:\n{manifest}",
                    edge.site
                );
                seen.insert((outcome.1, outcome.2, is_replayed));
            }
        }
        seen
    }
}

#[test]
fn explain_names_what_requests_reach() {
    require!("basics");
    let scene = Scene::start(false);
    let seen = scene.compare(0..MANIFESTS);
    // Each service in each of its regions, and a response of the edge.
    let direct = seen.iter().filter(|(.., is_replayed)| !is_replayed).count();
    assert!(direct >= 5 && seen.len() > direct, "the requests reach too little: {seen:?}");

    let edge = &scene.platform.edges()[0];
    let [origin, asked] = ["origin: https://a.example", "access-control-request-method: PUT"];
    let preflight = scene.platform.curl(edge, "shop", "/cors").method("OPTIONS").header(origin).header(asked);
    assert_eq!(preflight.run().status, 204);
    assert_eq!(scene.explained(edge, "OPTIONS", "/cors", &[origin, asked]), ("cors".to_owned(), 204, None));
}

#[test]
fn explain_names_the_relay_around_a_cut_link() {
    require!("basics", "namespaces", "ip", "nft");
    const EDGE_GROUP: u32 = 65_533;
    if !network::inside_own() {
        return;
    }
    let scene = Scene::start(true);
    let gateway: SocketAddr = scene.platform.setting("was1-gateway", "gateway", "listen").parse().unwrap();
    let _cut = BlackHole::between(EDGE_GROUP, gateway.port());
    let edge = scene.platform.run_in_group("fra1-edge", EDGE_GROUP);
    scene.platform.wait_until_ready_node("fra1-edge");
    wait_until("the edge uses a relay", SOON, || {
        scene.platform.metric(edge.node(), "atoll_edge_tunnels_relayed") > 0.0
    });
    let seen = scene.compare(0..2);
    assert!(
        seen.iter().filter_map(|(_, first, _)| first.as_ref()).any(|first| first.relay.is_some()),
        "{seen:?}"
    );
}
