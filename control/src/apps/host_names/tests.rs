#![allow(clippy::unwrap_used, reason = "tests")]

use crate::state::store::objects::Placement;
use crate::testing::{Platform, healthy, shop};
use atoll_model::Kind;
use atoll_wire::{Message, record};
use http::Method;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// An app whose services are public unless their names begin with `-`.
fn app(services: &[&str], has_identity: bool) -> Value {
    let mut app = shop(&[("fra", 1)]);
    let web = app["services"].as_object_mut().unwrap().remove("web").unwrap();
    for name in services {
        let mut spec = web.clone();
        (spec["public"], spec["network_identity"]) = (json!(!name.starts_with('-')), json!(has_identity));
        spec["min_healthy_ms"] = json!(0);
        app["services"][name.trim_start_matches('-')] = spec;
    }
    app
}

async fn send(platform: &Platform, query: &str, app: Value) -> Value {
    let (status, answer) = platform.call(Method::PUT, &format!("/v1/apps/shop?{query}"), None, app).await;
    assert!(status < 300, "{answer}");
    answer
}

async fn deploy(platform: &Platform, query: &str, app: Value) -> Value {
    let answer = send(platform, query, app).await;
    assert_eq!(platform.ended(&answer).await, "done");
    answer
}

async fn add_domain(platform: &Platform) {
    let key = rcgen::generate_simple_self_signed(["www.example.com".to_owned()]).unwrap();
    let domain = json!({ "app": "shop", "certificate_pem": key.cert.pem(), "key_pem": key.signing_key.serialize_pem() });
    assert_eq!(platform.call(Method::PUT, "/v1/domains/www.example.com", None, domain).await.0, 201);
}

/// Each domain with the service that edges can reach for it.
fn served(platform: &Platform) -> Vec<String> {
    let desired = platform.store.desired();
    let bodies =
        |kind: Kind| desired.iter().filter(move |one| one.kind == kind).filter_map(|one| one.body.as_deref());
    let clusters = Vec::from_iter(bodies(Kind::CLUSTER).map(|body| record::Cluster::decode(body).unwrap()));
    let mut all = Vec::new();
    for host in bodies(Kind::VIRTUAL_HOST).map(|body| record::VirtualHost::decode(body).unwrap()) {
        let cluster = &host.routes.iter().chain(&host.restricted_routes).next().unwrap().cluster;
        assert!(clusters.iter().any(|one| one.name == *cluster && one.public), "{cluster} is closed");
        all.extend(
            host.domains.iter().map(|domain| format!("{domain} {}", cluster.rsplit('/').next().unwrap())),
        );
    }
    all.sort();
    all
}

#[tokio::test]
async fn a_further_public_service_leaves_the_address_where_it_is() {
    let platform = Platform::start().await;
    platform.reconcile(healthy);
    deploy(&platform, "", app(&["front"], true)).await;
    for query in ["service=admin", "", "service=front"] {
        deploy(&platform, query, app(&["admin", "front"], true)).await;
        assert_eq!(served(&platform), ["admin--shop.localhost admin", "shop.localhost front"], "{query}");
    }
    let mut chosen = app(&["admin", "front", "web"], true);
    chosen["services"]["admin"]["primary"] = json!(true);
    deploy(&platform, "", chosen.clone()).await;
    assert_eq!(
        served(&platform),
        ["front--shop.localhost front", "shop.localhost admin", "web--shop.localhost web"]
    );
    chosen["services"]["web"]["primary"] = json!(true);
    assert_eq!(platform.call(Method::PUT, "/v1/apps/shop", None, chosen).await.0, 422);
}

#[tokio::test]
async fn with_manifest_1_the_loss_of_the_address_is_a_warning() {
    let platform = Platform::start().await;
    platform.reconcile(healthy);
    deploy(&platform, "", app(&["front"], false)).await;
    let plan = send(&platform, "dry_run=true", app(&["admin", "front"], false)).await;
    let answer = deploy(&platform, "", app(&["admin", "front"], false)).await;
    for warnings in [&plan["warnings"], &answer["warnings"]].map(Value::to_string) {
        assert!(
            warnings.contains("shop.localhost stops answering") && warnings.contains("primary"),
            "{warnings}"
        );
    }
    assert_eq!(served(&platform), ["admin--shop.localhost admin", "front--shop.localhost front"]);
}

#[tokio::test]
async fn domains_pass_to_a_successor_only_once_it_is_healthy() {
    for services in [&["-front", "proxy"][..], &["proxy"], &["-front", "web"]] {
        let (platform, is_ready) = (Platform::start().await, Arc::new(AtomicBool::new(false)));
        let gate = Arc::clone(&is_ready);
        platform.reconcile(move |placement: &Placement| {
            let is_healthy = placement.cluster.service.as_str() == "front" || gate.load(Ordering::Relaxed);
            if is_healthy { healthy(placement) } else { record::Instance::default() }
        });
        deploy(&platform, "", app(&["front"], true)).await;
        add_domain(&platform).await;
        let answer = send(&platform, "confirm=1", app(services, true)).await;
        assert_eq!(served(&platform), ["shop.localhost front", "www.example.com front"], "{services:?}");
        assert!(!answer["warnings"].to_string().contains("stops answering"), "{answer}");
        is_ready.store(true, Ordering::Relaxed);
        assert_eq!(platform.ended(&answer).await, "done");
        let successor = services.last().unwrap();
        let clusters = platform.store.desired().into_iter().filter(|one| one.kind == Kind::CLUSTER);
        let clusters = clusters.map(|one| record::Cluster::decode(one.body.as_deref().unwrap()).unwrap());
        assert_eq!(clusters.filter(|cluster| cluster.public).count(), 1, "the previous service is closed");
        assert_eq!(
            served(&platform),
            [format!("shop.localhost {successor}"), format!("www.example.com {successor}")]
        );
    }
}

#[tokio::test]
async fn a_removed_service_serves_until_the_edges_know_its_successor() {
    let platform = Platform::start().await;
    platform.reconcile(healthy);
    deploy(&platform, "", app(&["front"], true)).await;
    let _silent_edge = platform.parts.attached.attach("fra1-edge".parse().unwrap());
    let answer = send(&platform, "confirm=1", app(&["proxy"], true)).await;
    let has_front = || {
        platform
            .store
            .desired_of(Kind::CLUSTER)
            .iter()
            .any(|one| one.key.ends_with("/front") && one.body.is_some())
    };
    let mut revisions = platform.store.revisions();
    let has_moved = async {
        while served(&platform) != ["shop.localhost proxy"] {
            revisions.changed().await.unwrap();
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(30), has_moved).await.unwrap();
    assert!(has_front(), "{answer}");
    send(&platform, "", app(&["proxy"], true)).await;
    assert!(!has_front(), "also a newer deploy ends the handover");
}

#[tokio::test]
async fn a_service_without_a_successor_turns_private_at_once() {
    let platform = Platform::start().await;
    platform.reconcile(|placement: &Placement| match placement.cluster.service.as_str() {
        "front" => healthy(placement),
        _ => record::Instance::default(),
    });
    deploy(&platform, "", app(&["front"], true)).await;
    send(&platform, "", app(&["-front", "-worker"], true)).await;
    assert!(served(&platform).is_empty());
}

#[tokio::test]
async fn the_only_new_public_service_is_the_successor_and_otherwise_one_must_be_named() {
    let platform = Platform::start().await;
    platform.reconcile(healthy);
    deploy(&platform, "", app(&["web", "flower"], true)).await;
    add_domain(&platform).await;
    let unclear = app(&["-web", "flower", "nginx", "mail"], true);
    let (status, problem) = platform.call(Method::PUT, "/v1/apps/shop", None, unclear).await;
    assert!(status == 422 && problem.to_string().contains("would lose its address"), "{problem}");
    let answer = deploy(&platform, "", app(&["-web", "flower", "nginx"], true)).await;
    assert!(
        answer["warnings"].to_string().contains("www.example.com moves from service web to nginx"),
        "{answer}"
    );
    assert_eq!(served(&platform)[1..], ["shop.localhost nginx", "www.example.com nginx"]);
}

#[tokio::test]
async fn a_custom_domain_follows_in_several_steps_and_returns_but_passes_no_guard() {
    let platform = Platform::start().await;
    platform.reconcile(healthy);
    deploy(&platform, "", app(&["front"], true)).await;
    add_domain(&platform).await;
    let mut guarded = app(&["-front", "web"], true);
    guarded["hosts"] = json!([{ "domains": ["shop.localhost"], "protection": { "auth": [{ "forward": { "to": "web" } }] } }]);
    for (app, expected) in [
        (app(&["front", "web"], true), Some("front")),
        (guarded, None),
        (app(&["-front", "web"], true), Some("web")),
        (app(&["front", "web"], true), Some("front")),
        (app(&["-front", "web"], true), Some("web")),
        (app(&["front", "-web"], true), Some("front")),
        (app(&["web", "admin"], true), Some("web")),
        (app(&["-web", "admin"], true), Some("admin")),
        (app(&["web", "admin"], true), Some("web")),
    ] {
        let answer = deploy(&platform, "", app).await;
        assert_eq!(
            answer["warnings"].to_string().contains("www.example.com stops"),
            expected.is_none(),
            "{answer}"
        );
        let service =
            served(&platform).iter().find_map(|one| one.strip_prefix("www.example.com ").map(str::to_owned));
        assert_eq!(service.as_deref(), expected);
        let (_, deploys) = platform.call(Method::GET, "/v1/apps/shop/deploys", None, Value::Null).await;
        assert_eq!(deploys.to_string().contains("//www.example.com"), expected.is_some(), "{deploys}");
    }
}

#[tokio::test]
async fn responses_that_heuristics_have_stored_go_with_those() {
    let platform = Platform::start().await;
    platform.reconcile(healthy);
    let purges = || platform.store.desired_revision(Kind::PURGES, "", "default/shop");
    let mut ruled = app(&["web"], true);
    ruled["hosts"] = json!([{ "cache": [{ "path": "/**", "heuristic": true }] }]);
    for (app, is_purged) in [
        (app(&["web"], false), false),
        (app(&["web"], true), true),
        (app(&["web", "admin"], true), false),
        (ruled, true),
        (app(&["web"], true), true),
    ] {
        let before = purges();
        deploy(&platform, "", app).await;
        assert_eq!(purges() != before, is_purged);
    }
}

fn with_rule(mut app: Value, domains: &[&str]) -> Value {
    app["hosts"] =
        json!([{ "domains": domains, "protection": { "auth": [{ "forward": { "to": "web" } }] } }]);
    app
}

#[tokio::test]
async fn a_custom_domain_passes_no_rule_of_another_service() {
    let platform = Platform::start().await;
    platform.reconcile(healthy);
    deploy(&platform, "", app(&["front"], true)).await;
    add_domain(&platform).await;
    deploy(&platform, "", with_rule(app(&["-front", "web", "admin"], true), &["admin--shop.localhost"]))
        .await;
    assert_eq!(served(&platform), ["admin--shop.localhost admin", "shop.localhost web"]);
}

#[tokio::test]
async fn a_service_does_not_move_away_from_its_protections() {
    for has_identity in [true, false] {
        let platform = Platform::start().await;
        platform.reconcile(healthy);
        let first = with_rule(app(&["web", "admin"], has_identity), &["admin--shop.localhost"]);
        deploy(&platform, "", first).await;
        let alone = app(&["-web", "admin"], has_identity);
        let (status, answer) =
            platform.call(Method::PUT, "/v1/apps/shop?dry_run=true", None, alone.clone()).await;
        assert_eq!(status, if has_identity { 422 } else { 200 }, "{answer}");
        assert!(
            answer.to_string().contains("the protections of admin--shop.localhost do not apply"),
            "{answer}"
        );
        for domains in [&["shop.localhost"][..], &[]] {
            let answer = send(&platform, "dry_run=true", with_rule(alone.clone(), domains)).await;
            assert!(!answer["warnings"].to_string().contains("protections"), "{answer}");
        }
    }
}
