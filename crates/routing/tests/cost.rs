//! Measures what routes cost an edge that knows 100,000 virtual hosts with ten routes each. Run it with
//! `cargo test --release -p atoll-routing --test cost -- --ignored --nocapture`.

#![allow(clippy::unwrap_used, reason = "tests")]

use atoll_model::RouteSpec;
use atoll_routing::HostTable;
use atoll_routing::hosts::{Route, Settings, VirtualHost};
use atoll_routing::routes::{self, Action, Routes, Seed, Subset};
use atoll_routing::sample::SampleRequest;
use std::hint::black_box;
use std::sync::Arc;
use std::time::{Duration, Instant};

const HOSTS: u64 = 100_000;
const MATCHES: u64 = 1_000_000;
const CHANGES: u64 = 1_000;

/// The routes of each host, as records carry them.
const ROUTES: [&str; 10] = [
    r#"{"match":{"path":"/blog/**"},"redirect":{"to":"https://blog.example.com/{rest}"}}"#,
    r#"{"match":{"path":"/admin/**","clients":["192.0.2.0/24"]},"to":"admin"}"#,
    r#"{"match":{"path":"/admin/**"},"respond":{"status":403}}"#,
    r#"{"match":{"path":"/assets/**"},"to":"assets"}"#,
    r#"{"match":{"path":"/api/**","headers":{"x-beta":"1"}},"to":"next"}"#,
    r#"{"match":{"path":"/api/orders/**","methods":["POST","PUT"]},"to":"orders","limits":{"total_ms":60000}}"#,
    r#"{"match":{"path":"/api/**"},"to":"api"}"#,
    r#"{"match":{"path":"/items/{id}/image"},"to":"images","rewrite":{"path":"/{id}.jpg"}}"#,
    r#"{"match":{"path":"/cart/**"},"to":"web","split":[{"select":"version = v1","weight":95},{"select":"version = v2","weight":5}]}"#,
    r#"{"to":"web"}"#,
];

/// Requests: method, target, value of `x-beta`, and the service that gets it; no name if the edge answers.
const REQUESTS: [(&str, &str, Option<&str>, &str); 10] = [
    ("GET", "/blog/2024/hello", None, ""),
    ("GET", "/admin/users", None, ""),
    ("GET", "/assets/app.js?v=7", None, "assets"),
    ("GET", "/api/items?page=2", Some("1"), "next"),
    ("POST", "/api/orders/7", None, "orders"),
    ("GET", "/api/orders/7", Some("0"), "api"),
    ("GET", "/items/4711/image", None, "images"),
    ("GET", "/cart/checkout", None, "web"),
    ("GET", "/products/shoes", None, "web"),
    ("GET", "/", None, "web"),
];

/// The same sequence of numbers in each run.
fn random(number: u64) -> u64 {
    Seed::of(&number.to_le_bytes()).0
}

fn domain(host: u64) -> String {
    format!("www.shop{host}.example.com")
}

/// Makes a virtual host from its record's parts, as the edge does.
fn virtual_host(host: u64, version: u64) -> VirtualHost {
    let app = format!("default/shop{host}");
    let subset = |select: &str| Subset {
        service: "web".parse().unwrap(),
        select: select.parse().unwrap(),
        revisions: "r-0123456789abcdef".into(),
        regions: vec!["fra".parse().unwrap(), "was".parse().unwrap()],
    };
    let specs: Vec<RouteSpec> = ROUTES.iter().map(|route| serde_json::from_str(route).unwrap()).collect();
    let subsets = [subset("version = v1"), subset("version = v2")];
    let routes = Routes::new(&app, [(Vec::new(), specs)], &subsets).unwrap();
    let own =
        Route { name: "web".to_owned(), path_prefix: "/".to_owned(), cluster: format!("{app}/web").into() };
    let settings = Settings { routes, ..Settings::default() };
    VirtualHost::new(format!("{app}/web"), version, [domain(host)], [own]).unwrap().with_settings(settings)
}

/// Finds the route that takes a request, and the part of its split, as the edge does.
fn decide(table: &HostTable, request: &SampleRequest, seed: Seed) -> Option<(Arc<routes::Route>, usize)> {
    let host = table.find(&request.host)?;
    let domain = host.domain_of(&request.host);
    let route = host.settings()?.routes.find(domain, request.port, request, |_, _| {})?;
    let part = match &route.action {
        Action::Split(split) => split.choose(request, seed).0,
        Action::Forward(_) | Action::Redirect(_) | Action::Respond(_) => 0,
    };
    Some((Arc::clone(route), part))
}

/// The cluster that gets the requests; none if the edge answers.
fn cluster_of((route, part): &(Arc<routes::Route>, usize)) -> Option<&str> {
    match &route.action {
        Action::Forward(target) => Some(&target.cluster),
        Action::Split(split) => Some(&split.targets()[*part].cluster),
        Action::Redirect(_) | Action::Respond(_) => None,
    }
}

/// Resident memory of this process, in bytes.
fn resident_bytes() -> u64 {
    let pages = std::fs::read_to_string("/proc/self/statm").unwrap();
    pages.split(' ').nth(1).unwrap().parse::<u64>().unwrap() * 4096
}

/// The median and the 99th percentile.
fn typical(mut times: Vec<Duration>) -> (Duration, Duration) {
    times.sort_unstable();
    (times[times.len() / 2], times[times.len() * 99 / 100])
}

#[test]
#[ignore = "it measures"]
fn what_routes_cost() {
    let before = resident_bytes();
    let mut table = HostTable::new();
    (0..HOSTS).for_each(|host| table.insert(virtual_host(host, 1)));
    println!("memory: {} bytes per host", (resident_bytes() - before) / HOSTS);

    // Hosts in random order, so that the processor's caches have as little of them as with real requests.
    let one_match = |number: u64| {
        let host = random(number) % HOSTS;
        let (method, target, beta, service) = REQUESTS[usize::try_from(number % 10).unwrap()];
        let mut request = SampleRequest::get(&domain(host), target).unwrap().with_header("accept", "*/*");
        request.method = method.to_owned();
        if let Some(beta) = beta {
            request = request.with_header("x-beta", beta);
        }
        let decide = || {
            let began = Instant::now();
            let decided = black_box(decide(&table, black_box(&request), Seed(number)));
            (began.elapsed(), decided)
        };
        let ((took, decided), (took_again, _)) = (decide(), decide());
        let wanted = (!service.is_empty()).then(|| format!("default/shop{host}/{service}"));
        assert_eq!(cluster_of(&decided.unwrap()), wanted.as_deref(), "{method} {target}");
        (took, took_again)
    };
    let (first, again): (Vec<_>, Vec<_>) = (0..MATCHES).map(one_match).unzip();
    for (what, times) in [("a match", first), ("the same again at once", again)] {
        let (median, p99) = typical(times);
        println!("{what}: median {median:?}, p99 {p99:?}");
    }

    // Requests go on reading the previous table while the next one is made.
    let mut published = table.clone();
    let one_change = |number: u64| {
        let host = random(number) % HOSTS;
        let began = Instant::now();
        table.insert(virtual_host(host, 2 + number));
        published = table.clone();
        let took = began.elapsed();
        assert_eq!(published.find(&domain(host)).unwrap().version, 2 + number);
        took
    };
    let (median, p99) = typical((0..CHANGES).map(one_change).collect());
    println!("a change of one host's routes: median {median:?}, p99 {p99:?}");
    assert_eq!(published.len() as u64, HOSTS);
}

/// Routes are left out by the first bytes of their path. That must not change what is found.
#[test]
fn the_start_of_a_path_leaves_out_no_route_that_takes_it() {
    let paths = [
        "/",
        "/a",
        "/a/",
        "/a/b/c",
        "/ab",
        "/a-long-segment/and-more",
        "/a-long-segment/and-more/x",
        "/a-long-segment/and-less",
    ];
    let patterns =
        ["/", "/**", "/a", "/a/", "/a/**", "/a/*/c", "/{x}/**", "/{x}", "/a-long-segment/and-more/**"];
    for pattern in patterns {
        let spec = format!(r#"{{"match":{{"path":"{pattern}"}},"to":"web"}}"#);
        let spec: RouteSpec = serde_json::from_str(&spec).unwrap();
        let matched = spec.matched.clone();
        let routes = Routes::new("default/shop", [(Vec::new(), vec![spec])], &[]).unwrap();
        for path in paths {
            let request = SampleRequest::get("shop.example", path).unwrap();
            let is_found = routes.find("shop.example", None, &request, |_, _| {}).is_some();
            assert_eq!(is_found, matched.takes_path(path), "{pattern} {path}");
        }
    }
}
