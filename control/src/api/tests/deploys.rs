//! What a deploy does to instances, and deploys that meet.

use crate::state::store::objects::{Placement, PlacementState};
use crate::testing::{Platform, healthy, shop};
use atoll_wire::record::instance::State;
use http::Method;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// `web`, which calls `api`, and `db`.
fn three() -> Value {
    let mut app = shop(&[("fra", 1)]);
    for name in ["api", "db"] {
        app["services"][name] = app["services"]["web"].clone();
        app["services"][name]["public"] = json!(false);
    }
    for service in app["services"].as_object_mut().unwrap().values_mut() {
        service["regions"]["fra"]["max"] = json!(3);
    }
    app["services"]["web"]["calls"] = json!(["api"]);
    app
}

async fn put(platform: &Platform, query: &str, app: &Value) -> Value {
    let path = format!("/v1/apps/shop{query}");
    let (status, answer) = platform.call(Method::PUT, &path, None, app.clone()).await;
    assert!(status == 202 || status == 200, "{status} {answer}");
    answer
}

async fn post(platform: &Platform, action: &str, body: Value) -> (u16, Value) {
    platform.call(Method::POST, &format!("/v1/apps/shop/{action}"), None, body).await
}

/// The instances of a service that are to run.
fn instances(platform: &Platform, service: &str) -> BTreeSet<String> {
    let placed = platform.store.list::<Placement>(&format!("default/shop/{service}/")).into_iter();
    let runs = placed.filter(|placement| placement.state == PlacementState::Run);
    runs.map(|placement| placement.instance.to_string()).collect()
}

/// What the plan says of each service.
async fn planned(platform: &Platform, query: &str, app: &Value) -> Vec<(String, String)> {
    let plan = put(platform, &format!("?dry_run=true{query}"), app).await;
    let changes = plan["changes"].as_array().unwrap().iter();
    let text = |change: &Value, key: &str| change[key].as_str().unwrap().to_owned();
    let services = changes.filter(|change| change["object"] == "service");
    services.map(|change| (text(change, "name"), text(change, "action"))).collect()
}

#[tokio::test]
async fn a_deploy_replaces_the_instances_that_the_plan_says_and_no_others() {
    let platform = Platform::start().await;
    platform.reconcile(healthy);
    let mut app = three();
    assert_eq!(platform.ended(&put(&platform, "", &app).await).await, "done");
    let edits: [(&str, Value, [&str; 3]); 7] = [
        ("/services/web/env", json!({ "TITLE": "b" }), ["keep", "keep", "replace"]),
        ("/services/db/allow", json!([{ "from": ["web"] }]), ["keep", "update", "keep"]),
        ("/services/db/regions/fra/min", json!(2), ["keep", "update", "keep"]),
        ("/services/db/program", json!("aa"), ["keep", "replace", "keep"]),
        ("/services/api/protocol", json!("grpc"), ["replace", "keep", "restart"]),
        ("/hosts", json!([{ "cache": [{ "path": "/c", "off": true }] }]), ["keep", "keep", "keep"]),
        ("/app", json!("shop"), ["keep", "keep", "keep"]),
    ];
    for (place, value, says) in edits {
        let (parent, key) = place.rsplit_once('/').unwrap();
        app.pointer_mut(parent).unwrap()[key] = value;
        let before = ["api", "db", "web"].map(|service| instances(&platform, service));
        let plan = planned(&platform, "", &app).await;
        let actions: Vec<&str> = plan.iter().map(|(_, action)| action.as_str()).collect();
        assert_eq!(actions, says, "{place}");
        let answer = put(&platform, "", &app).await;
        assert_eq!(platform.ended(&answer).await, "done", "{place}");
        for ((service, before), action) in ["api", "db", "web"].into_iter().zip(before).zip(says) {
            let goes_on = before.is_subset(&instances(&platform, service));
            assert_eq!(goes_on, matches!(action, "keep" | "update"), "{place}: {service} {action}");
            let unchanged = answer["unchanged"].as_array().unwrap().contains(&json!(service));
            assert_eq!(unchanged, action == "keep", "{place}: {service} {action}");
        }
    }
    assert_eq!(instances(&platform, "db").len(), 2);
}

#[tokio::test]
async fn a_restart_replaces_instances_and_makes_no_revision() {
    let platform = Platform::start().await;
    platform.reconcile(healthy);
    platform.ended(&put(&platform, "", &three()).await).await;
    let before = ["api", "db", "web"].map(|service| instances(&platform, service));
    let (status, answer) = post(&platform, "restart", json!({ "service": "web" })).await;
    assert_eq!((status, platform.ended(&answer).await.as_str()), (202, "done"), "{answer}");
    let after = ["api", "db", "web"].map(|service| instances(&platform, service));
    assert_eq!(before[..2], after[..2]);
    assert!(before[2].is_disjoint(&after[2]) && after[2].len() == 1);
    let (_, answer) = post(&platform, "restart", json!({})).await;
    assert_eq!(platform.ended(&answer).await, "done");
    assert!(after[0].is_disjoint(&instances(&platform, "api")));
    let (_, revisions) = platform.get("/v1/revisions?app=shop").await;
    assert_eq!(revisions.as_array().unwrap().len(), 3, "{revisions}");
}

#[tokio::test]
async fn one_service_is_deployed_and_the_last_change_alone_is_taken_back() {
    let platform = Platform::start().await;
    platform.reconcile(healthy);
    let mut app = three();
    platform.ended(&put(&platform, "", &app).await).await;
    let number = async |service: &str| {
        let (_, services) = platform.get("/v1/services?app=shop").await;
        let mut all = services.as_array().unwrap().iter();
        all.find(|one| one["service"] == service).unwrap()["number"].as_u64().unwrap()
    };
    app["services"]["db"]["env"] = json!({ "A": "1" });
    app["services"]["web"]["env"] = json!({ "A": "1" });
    app["services"].as_object_mut().unwrap().remove("api");
    let plan = planned(&platform, "&service=db", &app).await;
    let plan: Vec<_> = plan.iter().map(|(name, action)| (name.as_str(), action.as_str())).collect();
    assert_eq!(plan, [("api", "keep"), ("db", "replace"), ("web", "keep")]);
    assert_eq!(platform.ended(&put(&platform, "?service=db", &app).await).await, "done");
    assert_eq!([number("api").await, number("db").await, number("web").await], [1, 2, 1]);
    let (status, _) = platform.call(Method::PUT, "/v1/apps/shop?service=api", None, app).await;
    assert_eq!(status, 404, "the manifest has no such service");

    let (_, answer) = post(&platform, "rollback", json!({})).await;
    assert_eq!(platform.ended(&answer).await, "done");
    assert_eq!([number("api").await, number("db").await, number("web").await], [1, 1, 1]);
}

#[tokio::test]
async fn a_newer_deploy_takes_the_place_of_one_that_is_under_way() {
    let platform = Platform::start().await;
    // What has `HANGS` never becomes healthy.
    let store = platform.store.clone();
    platform.reconcile(move |placement| {
        let tail = crate::state::store::objects::Revision::tail(&placement.cluster, &placement.revision);
        let revision = store.get_raw::<crate::state::store::objects::Revision>(&tail);
        let mut facts = healthy(placement);
        if revision.is_some_and(|revision| revision.spec.env.contains_key("HANGS")) {
            facts.set_state(State::Starting);
        }
        facts
    });
    let good = three();
    let mut hangs = three();
    hangs["services"]["web"]["env"] = json!({ "HANGS": "1" });

    // Also of the first one, and one that is cancelled leaves nothing.
    let first = put(&platform, "", &hangs).await;
    assert_eq!(post(&platform, "cancel", Value::Null).await.0, 200);
    assert_eq!(platform.ended(&first).await, "rolled-back");
    let first = put(&platform, "", &hangs).await;
    let second = put(&platform, "", &good).await;
    assert_eq!(second["replaces"], first["deploy"]);
    assert_eq!(platform.ended(&first).await, "failed");
    assert_eq!(platform.ended(&second).await, "done");

    let before = instances(&platform, "web");
    let third = put(&platform, "", &hangs).await;
    let actions: Vec<String> =
        planned(&platform, "", &good).await.into_iter().map(|(_, action)| action).collect();
    assert_eq!(actions, ["keep", "keep", "keep"], "what is planned is what follows the one that gives way");
    let (status, problem) = post(&platform, "restart", json!({})).await;
    assert_eq!((status, problem["code"].as_str()), (409, Some("deploy-running")));
    assert_eq!(post(&platform, "cancel", Value::Null).await.0, 200);
    assert_eq!(platform.ended(&third).await, "rolled-back");
    let (status, problem) = post(&platform, "cancel", Value::Null).await;
    assert_eq!((status, problem["code"].as_str()), (409, Some("not-deploying")));
    assert!(before.is_subset(&instances(&platform, "web")));

    let fourth = put(&platform, "", &hangs).await;
    let (_, back) = post(&platform, "rollback", json!({})).await;
    assert_eq!((&back["replaces"], platform.ended(&back).await.as_str()), (&fourth["deploy"], "done"));
    assert!(before.is_subset(&instances(&platform, "web")), "what ran before the change goes on");
}

#[tokio::test]
async fn rules_that_come_with_the_instances_that_they_depend_on_get_a_warning() {
    let platform = Platform::start().await;
    let mut app = three();
    platform.reconcile(healthy);
    assert_eq!(platform.ended(&put(&platform, "", &app).await).await, "done");
    let warnings = async |app: &Value| put(&platform, "?dry_run=true", app).await["warnings"].to_string();
    app["hosts"] = json!([{ "protection": { "auth": [{ "forward": { "to": "api" } }] } }]);
    assert!(!warnings(&app).await.contains("auth"));
    app["services"]["gate"] = app["services"]["api"].clone();
    app["hosts"][0]["protection"]["auth"][0]["forward"]["to"] = json!("gate");
    assert!(warnings(&app).await.contains("`gate` does not run yet"));
    app["hosts"] = json!([{ "routes": [{ "respond": { "status": 403 } }] }]);
    assert!(!warnings(&app).await.contains("deploy the route first"));
    app["services"]["web"]["env"] = json!({ "VERSION": "2" });
    assert!(warnings(&app).await.contains("deploy the route first"));
}
