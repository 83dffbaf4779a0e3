//! Suspended organizations.

use super::tenant::{Tenant, until};
use crate::apps::org_lifecycle::{self, pending};
use crate::apps::volume_moves::{self, MoveEvent};
use crate::state::store::objects::{Placement, Service, VolumeLocation, VolumeSet};
use crate::state::world::World;
use crate::testing::{node, shop};
use atoll_model::{Kind, Role};
use http::Method;
use serde_json::{Value, json};
use std::collections::BTreeSet;

const PATH: &str = "/v1/orgs/acme/suspension";

async fn suspend(Tenant { platform, .. }: &Tenant) {
    assert_eq!(platform.call(Method::PUT, PATH, None, Value::Null).await.1["state"], "suspending");
    until(async || platform.get("/v1/orgs").await.1[1]["state"] == "suspended").await;
    assert!(
        platform.store.tails::<Placement>("").is_empty()
            && platform.store.desired_of(Kind::CLUSTER).is_empty()
    );
}

async fn resume(Tenant { platform, .. }: &Tenant, instances: usize) {
    assert_eq!(platform.call(Method::DELETE, PATH, None, Value::Null).await.1["state"], "active");
    until(async || platform.store.tails::<Placement>("").len() == instances).await;
}

fn shop_with(count: u32, key: &str, value: Value) -> Value {
    let mut app = shop(&[("fra", count)]);
    app["services"]["web"][key] = value;
    app
}

#[tokio::test]
async fn a_deploy_is_cancelled_and_the_same_volumes_return() {
    let tenant = Tenant::start().await;
    let mut app = shop_with(2, "volumes", json!([{ "name": "data" }]));
    tenant.apply(Method::PUT, "shop", app.clone()).await;
    let placements = || tenant.platform.store.list::<Placement>("").into_iter();
    let running = || BTreeSet::from_iter(placements().map(|one| (one.revision, one.volumes)));
    let before = running();
    // Nothing runs jobs here, so this deploy waits.
    app["services"]["web"]["release_command"] = json!(["./migrate"]);
    app["services"]["web"]["env"] = json!({ "VERSION": "2" });
    assert_eq!(tenant.call(Method::PUT, "/v1/apps/shop", app.clone()).await.0, 202);
    suspend(&tenant).await;
    let (_, status) = tenant.call(Method::GET, "/v1/status/shop", Value::Null).await;
    assert_eq!(status["deploy"]["cause"]["message"], "the organization was suspended");
    assert_eq!(tenant.call(Method::PUT, "/v1/apps/shop", app).await.1["code"], "org-suspended");
    resume(&tenant, 2).await;
    assert_eq!(running(), before);
    suspend(&tenant).await;
    tenant.apply(Method::DELETE, "shop", Value::Null).await;
}

#[tokio::test]
async fn a_canary_stops_and_repeats_its_step() {
    let tenant = Tenant::start().await;
    let mut app = shop_with(1, "release", json!({ "strategy": "canary" }));
    for version in ["1", "2"] {
        app["services"]["web"]["env"] = json!({ "VERSION": version });
        tenant.apply(Method::PUT, "shop", app.clone()).await;
    }
    let release = || tenant.platform.store.get_raw::<Service>("acme/shop/web").unwrap().release.unwrap();
    let before = release();
    suspend(&tenant).await;
    resume(&tenant, 2).await;
    assert!(release().step == before.step && release().step_ms > before.step_ms);
}

#[tokio::test]
async fn a_move_that_is_undone_starts_nothing_and_lost_hosts_are_waited_for() {
    let tenant = Tenant::start().await;
    tenant.apply(Method::PUT, "shop", shop_with(1, "volumes", json!([{ "name": "data" }]))).await;
    let context = tenant.platform.parts.context.clone();
    let result = tenant.platform.store.change(move |change| {
        let set = change.list::<VolumeSet>("").remove(0);
        let to = VolumeLocation { host: "other".parse().unwrap(), ..set.location() };
        let mut set = volume_moves::request(change, set, to, 1)?;
        for event in [MoveEvent::Began, MoveEvent::CaughtUp, MoveEvent::SuccessorPrepared] {
            set = volume_moves::advance(change, &context, set, event)?;
        }
        org_lifecycle::suspend(change, &context, &set.cluster.org)?;
        let (name, mut edge) = node("fra1-edge", "fra", Role::Edge);
        edge.facts.applied_version = 1;
        let world = World { nodes: [(name, edge)].into(), ..World::default() };
        volume_moves::advance(change, &context, set, MoveEvent::Aborted(String::new()))
            .map(|_| (change.count::<Placement>(), pending(change, &world, &change.get("acme").unwrap())))
    });
    let ((placements, nodes), _) = result.await.unwrap();
    assert_eq!(placements, 1, "only the one that drains");
    assert!(
        nodes[0].contains("lost contact with host fra1-host") && nodes[1].contains("fra1-edge"),
        "{nodes:?}"
    );
}
