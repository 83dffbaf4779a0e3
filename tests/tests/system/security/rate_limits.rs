//! Rate limits at four edges in two regions, with curl and h2load.

use crate::security::protection::{SOON, Shop, outcome};
use atoll_testkit::{Options, Platform, require, wait_until};
use std::time::{Duration, Instant};

const LIMITS: &str = r#"
[[host]]
limit = [
  { name = "all", match = { path = "/global" }, rate = "10/s", burst = 10, scope = "global" },
  { name = "login", match = { path = "/login" }, rate = "2/h" },
  { match = { path = "/region" }, rate = "1/h", scope = "region" },
  { match = { path = "/keyed/*" }, rate = "1/h", key = ["header:x-key", "path"] },
  { match = { path = "/tarpit" }, rate = "1/h", tarpit = "500ms" },
  { name = "trial", match = { path = "/dry" }, rate = "1/h", dry_run = true },
]
"#;

#[test]
fn limits_hold_at_an_edge_in_a_region_and_everywhere() {
    require!("basics", "h2load");
    let shop = Shop(Platform::start(Options::regions(&["cdg", "was"]).arguments(&["--edges", "2"])));
    shop.deploy(LIMITS);
    let first = shop.ask("/login", &[]);
    let told = ["ratelimit-policy", "ratelimit"].map(|name| first.header(name).unwrap());
    assert_eq!(told, [r#""login";q=2;w=3600"#, r#""login";r=1;t=1800"#]);
    shop.expect("/login", &[], "200");
    // Counters outlast a deploy.
    shop.deploy(&format!("{LIMITS}http3 = false\n"));
    let refused = shop.ask("/LOGIN/", &[]);
    assert_eq!(outcome(&refused), "rate-limited");
    assert!((1_500..=1_800).contains(&refused.header("retry-after").unwrap().parse::<u32>().unwrap()));
    shop.expect("/login", &["--interface", "127.1.0.1"], "200");

    let keyed = [
        ("/keyed/a", "x-key: 1"),
        ("/keyed/b", "x-key: 1"),
        ("/keyed/a", "x-key: 2"),
        ("/keyed/a", "x-key: 1"),
    ];
    assert_eq!(keyed.map(|(path, field)| shop.ask(path, &["-H", field]).status), [200, 200, 200, 429]);
    let began = Instant::now();
    assert_eq!([(); 2].map(|()| shop.ask("/tarpit", &[]).status), [200, 429]);
    assert!(began.elapsed() >= Duration::from_millis(500));
    assert_eq!([(); 3].map(|()| shop.ask("/dry", &[]).status), [200; 3]);
    assert_eq!(shop.0.api("/v1/apps/shop/protection")[0]["protection"]["rules"]["limit trial"]["noted"], 2);

    assert_eq!(shop.ask("/region", &[]).status, 200);
    for edge in &shop.0.edges()[1..] {
        let node = shop.0.node_named(&edge.name);
        wait_until("the report arrives", SOON, || {
            shop.0.metric(&node, "atoll_edge_limit_reports_total") > 0.0
        });
    }
    let of_site = |site: &str| shop.0.edges().iter().rposition(|edge| edge.site == site).unwrap();
    assert_eq!(
        ["cdg1", "was1"].map(|site| shop.curl(of_site(site), "/region", &[]).run().status),
        [429, 200]
    );
    the_printed_bound_holds(&shop);
}

fn the_printed_bound_holds(shop: &Shop) {
    let plan = shop.atoll("plan", 0);
    let printed = "limit all: 10/s with a burst of 10 at all edges together; 4 edges can overshoot it by at most 60 requests";
    assert!(plan.contains(printed), "{plan}");
    let began = Instant::now();
    let clients =
        [0, 1, 2, 3].map(|edge| shop.h2load(edge, "/global", "-n 400 -m 20 --rps 50").spawn().unwrap());
    let admitted = clients.map(|client| {
        let said = String::from_utf8(client.wait_with_output().unwrap().stdout).unwrap();
        said.split("status codes: ").nth(1).unwrap().split(' ').next().unwrap().parse::<f64>().unwrap()
    });
    let (all, allowed) = (admitted.iter().sum::<f64>(), 10.0 + 10.0 * began.elapsed().as_secs_f64());
    println!("figure: of 1,600 requests, {admitted:?} were admitted; one bucket allows {allowed:.0}");
    assert!((50.0..=allowed + 60.0).contains(&all), "{all} of {allowed}");
}
