//! What a rollback restores, skips, and refuses. `reconciler::lifecycle` tries it in generated sequences.

use crate::state::store::StoreError;
use crate::state::store::objects::{App, Checkpoint, Revision, Service};
use crate::testing::{Platform, healthy, shop};
use http::Method;
use serde_json::{Value, json};

/// `shop` with a version, and with a route that responds with `status` unless that is 0.
fn version(text: &str, status: u16) -> Value {
    let mut app = shop(&[("fra", 1)]);
    app["services"]["web"]["env"] = json!({ "VERSION": text });
    if status != 0 {
        app["hosts"] = json!([{ "routes": [{ "respond": { "status": status } }] }]);
    }
    app
}

async fn started() -> Platform {
    let platform = Platform::start().await;
    platform.reconcile(healthy);
    platform
}

async fn deploy(platform: &Platform, app: Value) {
    let (_, answer) = platform.call(Method::PUT, "/v1/apps/shop", None, app).await;
    assert_eq!(platform.ended(&answer).await, "done");
}

async fn ask(platform: &Platform, input: Value) -> (u16, Value) {
    platform.call(Method::POST, "/v1/apps/shop/rollback", None, input).await
}

async fn roll_back(platform: &Platform, input: Value) -> Value {
    let (_, answer) = ask(platform, input).await;
    assert_eq!(platform.ended(&answer).await, "done");
    answer
}

/// The version of `web`, and the status of the route.
async fn state(platform: &Platform) -> (String, u64) {
    let (_, app) = platform.get("/v1/apps/shop").await;
    let status = app["hosts"][0]["routes"][0]["respond"]["status"].as_u64().unwrap_or(0);
    (app["spec"]["web"]["spec"]["env"]["VERSION"].as_str().unwrap().to_owned(), status)
}

/// Makes the store what version 0.1 would have left.
async fn forget_history(platform: &Platform) {
    let forgotten = platform.store.change(|change| {
        for checkpoint in change.list::<Checkpoint>("") {
            change.remove::<Checkpoint>(&Checkpoint::tail(&checkpoint.org, &checkpoint.app, &checkpoint.id));
        }
        for revision in change.list::<Revision>("") {
            change.put(&Revision { reverted: false, ..revision })?;
        }
        change.put(&App { history: None, ..change.get_raw("default/shop").unwrap() })?;
        Ok::<_, StoreError>(())
    });
    forgotten.await.unwrap();
}

#[tokio::test]
async fn a_rollback_skips_what_was_rolled_back_also_in_the_history_of_an_older_version() {
    for (input, is_older) in [(json!({}), false), (json!({ "service": "web" }), false), (json!({}), true)] {
        let platform = started().await;
        deploy(&platform, version("first", 0)).await;
        deploy(&platform, version("good", 201)).await;
        deploy(&platform, version("bad", 201)).await;
        roll_back(&platform, input.clone()).await;
        deploy(&platform, version("fix", 201)).await;
        if is_older {
            forget_history(&platform).await;
        }
        roll_back(&platform, input.clone()).await;
        assert_eq!(state(&platform).await, ("good".to_owned(), 201));
        roll_back(&platform, json!({})).await;
        assert_eq!(state(&platform).await, ("first".to_owned(), 0));
        assert_eq!(ask(&platform, input).await.0, 404);
    }
}

#[tokio::test]
async fn a_rollback_warns_if_it_takes_the_network_identity_away() {
    let platform = started().await;
    let warns = async || ask(&platform, json!({ "dry_run": true })).await.1.to_string().contains("127.0.0.1");
    deploy(&platform, version("1", 0)).await;
    for (text, expected) in [("2", true), ("3", false)] {
        let mut app = version(text, 0);
        app["services"]["web"]["network_identity"] = json!(true);
        deploy(&platform, app).await;
        assert_eq!(warns().await, expected, "{text}");
    }
}

#[tokio::test]
async fn a_change_of_routes_is_taken_back_and_leaves_the_code_alone() {
    let platform = started().await;
    deploy(&platform, version("1", 0)).await;
    deploy(&platform, version("2", 0)).await;
    deploy(&platform, version("2", 503)).await;
    let (status, plan) = ask(&platform, json!({ "dry_run": true })).await;
    assert_eq!((status, &plan["changes"][0]["object"], plan["changes"].get(1)), (200, &json!("host"), None));
    assert_eq!(state(&platform).await, ("2".to_owned(), 503));
    assert_eq!(roll_back(&platform, json!({})).await["changes"], plan["changes"]);
    assert_eq!(state(&platform).await, ("2".to_owned(), 0));
}

#[tokio::test]
async fn a_removed_service_comes_back_and_an_added_one_goes() {
    let platform = started().await;
    let with = |name: &str| {
        let mut app = version("1", 0);
        app["services"][name] = app["services"]["web"].clone();
        app["services"][name]["public"] = json!(false);
        app
    };
    deploy(&platform, with("old")).await;
    deploy(&platform, with("new")).await;
    while platform.store.get_raw::<Service>("default/shop/old").is_some() {
        platform.store.revisions().changed().await.unwrap();
    }
    roll_back(&platform, json!({})).await;
    let has_target = |name: &str| {
        platform
            .store
            .get_raw::<Service>(&format!("default/shop/{name}"))
            .is_some_and(|one| one.target.is_some())
    };
    assert_eq!((has_target("old"), has_target("new")), (true, false));
}

#[tokio::test]
async fn a_split_does_not_select_a_revision_that_was_rolled_back() {
    let platform = started().await;
    let labelled = |text: &str, label: &str| {
        let mut app = version(text, 0);
        app["services"]["web"]["labels"] = json!({ "track": label });
        app
    };
    deploy(&platform, labelled("good", "stable")).await;
    deploy(&platform, labelled("bad", "stable")).await;
    roll_back(&platform, json!({})).await;
    let mut app = labelled("next", "beta");
    app["hosts"] = json!([{ "routes": [{ "to": "web", "select": "track = stable" }] }]);
    deploy(&platform, app).await;
    let kept = platform.store.get_raw::<Service>("default/shop/web").unwrap().kept;
    let revision = platform.store.get_raw::<Revision>(&format!("default/shop/web/{}", kept[0])).unwrap();
    assert_eq!(revision.spec.env["VERSION"], "good");
}

#[tokio::test]
async fn what_cannot_be_restored_is_refused_and_changes_nothing() {
    let platform = started().await;
    let program = |text: &str, digest: char| {
        let mut app = version(text, 0);
        app["services"]["web"]["program"] = json!(digest.to_string().repeat(64));
        app
    };
    deploy(&platform, program("1", 'a')).await;
    deploy(&platform, program("2", 'b')).await;
    for input in [json!({}), json!({ "revision": 1 })] {
        let (status, problem) = ask(&platform, input).await;
        assert_eq!((status, problem["code"].as_str()), (409, Some("not-restorable")), "{problem}");
    }

    let secret = async |method, body| platform.call(method, "/v1/secrets/key", None, body).await.0;
    assert!(secret(Method::PUT, json!({ "value": "a" })).await < 300);
    let mut app = program("3", 'b');
    app["services"]["web"]["secrets"] = json!({ "KEY": { "secret": "key" } });
    deploy(&platform, app).await;
    deploy(&platform, program("4", 'b')).await;
    assert!(secret(Method::DELETE, Value::Null).await < 300);
    let (status, problem) = ask(&platform, json!({})).await;
    assert!(status == 422 && problem["detail"].as_str().unwrap().contains("no secret `key`"), "{problem}");
    assert_eq!(state(&platform).await.0, "4");

    assert!(secret(Method::PUT, json!({ "value": "b" })).await < 300);
    let warnings = roll_back(&platform, json!({})).await["warnings"].to_string();
    assert!(warnings.contains("`key` was set since") && warnings.contains("has no `files`"), "{warnings}");
}

#[tokio::test]
async fn a_rollback_is_refused_like_a_deploy_if_a_node_is_too_old_for_it() {
    let platform = started().await;
    deploy(&platform, version("first", 0)).await;
    deploy(&platform, version("second", 0)).await;
    let with_xds = platform.store.change(|change| {
        for mut revision in change.list::<Revision>("") {
            revision.spec.xds = revision.number == 1;
            change.put(&revision)?;
        }
        Ok::<_, StoreError>(())
    });
    with_xds.await.unwrap();
    for input in [json!({}), json!({ "service": "web" }), json!({ "service": "web", "dry_run": true })] {
        let (status, problem) = ask(&platform, input).await;
        assert!(status == 422 && problem.to_string().contains("too old"), "{problem}");
    }
}

#[tokio::test]
async fn an_abort_restores_the_domains_settings_unless_another_deploy_has_followed() {
    let canary = |text: &str, status: u16| {
        let mut app = version(text, status);
        app["services"]["web"]["release"] = json!({ "strategy": "canary", "steps": ["10% 1h"] });
        app
    };
    for (later_status, expected) in [(None, 201), (Some(203), 203)] {
        let platform = started().await;
        deploy(&platform, canary("good", 201)).await;
        deploy(&platform, canary("bad", 202)).await;
        if let Some(status) = later_status {
            deploy(&platform, canary("bad", status)).await;
        }
        let path = "/v1/apps/shop/services/web/release";
        let (status, release) = platform.call(Method::POST, path, None, json!({ "action": "abort" })).await;
        assert_eq!((status, &release["state"]), (200, &json!("aborted")), "{release}");
        assert_eq!(state(&platform).await, ("good".to_owned(), expected), "{release}");
    }
}
