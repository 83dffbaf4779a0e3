use super::*;
use crate::state::world::ObservedInstance;
use crate::testing::{Platform, healthy, node, shop};
use atoll_model::{InstanceId, Role};
use atoll_wire::record::instance::State;
use atoll_wire::record::{Exit, Instance};
use http::Method;
use serde_json::json;

fn report(
    world: &mut World,
    number: u64,
    (host, service): (&str, &str),
    state: State,
    last_exit: Option<Exit>,
) {
    let (cluster, detail) = (format!("default/shop/{service}"), "GET /: 500".to_owned());
    let facts = Instance { cluster, state: state.into(), last_exit, detail, ..Instance::default() };
    let seen = ObservedInstance::from_record(host.parse().unwrap(), &host[..3], facts);
    world.instances.insert(&InstanceId::from_parts(number, Default::default()), seen);
}

fn messages(events: Vec<Event>) -> Vec<String> {
    events.into_iter().map(|event| event.message).collect()
}

#[test]
fn an_instance_tells_each_failure_and_recovery_once() {
    let (mut watcher, mut world) = (InstanceWatcher::default(), World::default());
    let crash = Exit { status: 3, at_ms: 1, ..Exit::default() };
    let oom = Exit { signal: 9, at_ms: 2, oom_kill: "it needed more".to_owned(), ..Exit::default() };
    let evicted = Exit { signal: 9, at_ms: 3, eviction: "it was evicted".to_owned(), ..Exit::default() };
    for (state, exit, expected) in [
        (State::Starting, None, &[][..]),
        (State::Healthy, None, &[]),
        (State::Unhealthy, None, &["unhealthy: GET /: 500"]),
        (State::Unhealthy, None, &[]),
        (State::Exited, Some(&crash), &["exited with status 3"]),
        (State::Healthy, Some(&crash), &["healthy again"]),
        // It has restarted between two looks.
        (State::Healthy, Some(&oom), &["out of memory: it needed more", "healthy again"]),
        (State::Healthy, Some(&evicted), &["it was evicted", "healthy again"]),
        (State::Stopped, Some(&evicted), &[]),
    ] {
        report(&mut world, 1, ("fra1", "web"), state, exit.cloned());
        assert_eq!(messages(watcher.look(&world, 10)), expected, "{state:?}");
    }
}

#[test]
fn an_outage_is_told_once_by_all_leaders() {
    let nodes = ["fra1", "fra2", "was1"].map(|name| node(name, &name[..3], Role::Host)).into();
    let mut world = World { nodes, ..World::default() };
    for (number, place) in (1..).zip([("fra1", "web"), ("was1", "web"), ("was1", "db")]) {
        report(&mut world, number, place, State::Healthy, None);
    }
    let mut look = |watcher: &mut OutageWatcher, lost: &[&str], second: u64| {
        world.nodes.iter_mut().for_each(|(name, seen)| seen.alive = !lost.contains(&name.as_str()));
        messages(watcher.look(&world, second * 1000))
    };
    let mut first = OutageWatcher::new(Outages::default(), 0);
    // Neither control's own start nor a node's restart is an outage.
    for (lost, second) in [(&["was1"][..], 0), (&["was1"], 9), (&[], 10), (&["fra1"], 11), (&["was1"], 13)] {
        assert!(look(&mut first, lost, second).is_empty(), "{second}");
    }
    let told = look(&mut first, &["was1"], 16);
    assert_eq!(
        told,
        [
            "region was is unreachable, and no healthy instance remains",
            "region was is unreachable; healthy instances remain in fra"
        ]
    );
    let mut second = OutageWatcher::new(first.recorded, 20_000);
    for (lost, at) in [(&["was1"], 20), (&["was1"], 40), (&["fra1"], 41)] {
        assert!(look(&mut second, lost, at).is_empty(), "{at}");
    }
    let told = look(&mut second, &["fra1"], 44);
    assert_eq!(
        told,
        [
            "region was is back",
            "region was is back",
            "host fra1 is unreachable; healthy instances remain in was"
        ]
    );
    assert!(look(&mut second, &["fra1", "fra2"], 50).is_empty());
    assert_eq!(
        look(&mut second, &["fra1", "fra2"], 53),
        ["region fra is unreachable; healthy instances remain in was"]
    );
}

#[tokio::test]
async fn each_kind_of_deploy_is_in_the_timeline_once() {
    let platform = Platform::start().await;
    platform.reconcile(healthy);
    let new_leader =
        || EventRecorder::new(platform.store.clone(), platform.parts.world.clone(), &Metrics::new());
    let mut app = shop(&[("fra", 1)]);
    app["services"]["web"]["regions"]["fra"]["max"] = json!(3);
    let mut changed = app.clone();
    changed["services"]["web"]["env"] = json!({ "A": "b" });
    let mut recorder = new_leader().look(unix_ms());
    for (method, path, body) in [
        (Method::PUT, "", app),
        (Method::PUT, "", changed),
        (Method::POST, "/rollback", json!({})),
        (Method::POST, "/restart", json!({})),
        (Method::PATCH, "/services/web/scale", json!({ "regions": { "fra": 2 } })),
        (Method::DELETE, "", json!(null)),
    ] {
        let (_, answer) = platform.call(method, &format!("/v1/apps/shop{path}"), None, body).await;
        assert_eq!(platform.ended(&answer).await, "done");
        new_leader().look(unix_ms()).write().await.unwrap();
        recorder = recorder.look(unix_ms());
        recorder.write().await.unwrap();
    }
    let (_, events) = platform.get("/v1/apps/shop/events").await;
    let lines = events
        .as_array()
        .unwrap()
        .iter()
        .map(|event| format!("{}: {}", event["kind"], event["message"]).replace('"', ""));
    let (done, mut others): (Vec<_>, Vec<_>) = lines.partition(|line| line.starts_with("deploy-done"));
    assert_eq!(
        (done.len(), others.extract_if(.., |line| line.starts_with("certificate")).count()),
        (6, 1),
        "{events:#}"
    );
    let expected = [
        "deploy: web to revision 1",
        "deploy: web to revision 2",
        "rollback: web to revision 1",
        "restart: web gets new instances",
        "scale: web to 2 in fra",
        "delete: the app is deleted",
    ];
    assert_eq!(others, expected);
    assert_eq!(platform.get("/v1/apps/shop/events?limit=1").await.1, json!([events[12]]));
    assert_eq!(platform.get("/v1/apps/sho/events").await.0, 404);
}
