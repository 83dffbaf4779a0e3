//! A change that nodes can't apply gets no further than the first site.

use atoll_gossip::Scope;
use atoll_model::Kind;
use atoll_testkit::rogue::{Claim, RogueNode};
use atoll_testkit::{Options, Platform, require, wait_until};
use atoll_tests::shop_manifest;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(30);

fn gossip(platform: &Platform) -> Value {
    platform.operator().run(&["gossip", "-o", "json"]).expect_code(0).json()
}

fn failing(platform: &Platform) -> Vec<Value> {
    gossip(platform)["failures"].as_array().unwrap().iter().map(|failure| failure["node"].clone()).collect()
}

#[test]
fn a_bad_record_stops_at_the_first_site() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg", "was"]));
    let operator = |line: &str| platform.operator().run(&line.split(' ').collect::<Vec<_>>());
    let deploy = |app: &str| platform.deploy(&platform.manifest(app, &shop_manifest(app, &[("cdg", 1)])));
    wait_until("changes are staged by default", SOON, || gossip(&platform)["first_sites"] == json!(["cdg1"]));
    assert!(operator("gossip stage --first ams1").expect_code(1).stderr.contains("ams1"));
    let _said = operator("gossip stage --first was1").expect_code(0);
    deploy("shop");

    // Control writes no such record, so the test signs one with control's key.
    let control = RogueNode::with_keys_of(&platform.data().join("nodes/cdg1-control/identity")).unwrap();
    let bad = Claim {
        owner: "control",
        kind: Kind::CLUSTER,
        scope: Scope::Global,
        key: "globex/shop/web",
        body: vec![0xff],
    };
    control.tell(platform.setting("cdg1-edge", "gossip", "listen").parse().unwrap(), &bad).unwrap();
    wait_until("the first site names it", SOON, || failing(&platform) == ["was1-edge", "was1-gateway"]);
    let shown = operator("gossip").expect_code(0).stdout;
    assert!(shown.contains("was1-edge can't apply cluster/globex/shop/web"), "{shown}");

    deploy("blog");
    platform.restart("cdg1-edge", Signal::KILL);
    for edge in platform.edges() {
        wait_until("the last good record serves", SOON, || {
            platform.curl(&edge, "shop", "/json").run().status == 200
        });
    }
    assert_eq!(platform.metric(&platform.node_named("cdg1-edge"), "atoll_gossip_withheld"), 1.0);
    assert_eq!(failing(&platform).len(), 2);

    let _said = operator("gossip confirm").expect_code(1);
    let _said = operator("gossip confirm --yes").expect_code(0);
    wait_until("the other site tries it, too", SOON, || failing(&platform).len() == 4);
    let _said = platform.atoll().run(&["delete", "shop"]).expect_code(0);
    wait_until("nothing fails any more", SOON, || failing(&platform).is_empty());
}
