//! What `GET` returns for an app can be `PUT` back.

use crate::testing::{Platform, healthy, shop};
use http::{Method, Request};
use http_body_util::{BodyExt, Full};
use serde_json::{Value, json};

/// Returns the status, the entity tag and the body.
async fn call(
    platform: &Platform,
    method: Method,
    fields: &[(&str, &str)],
    body: &Value,
) -> (u16, String, Value) {
    let request = Request::builder()
        .method(method)
        .uri("/v1/apps/shop")
        .header("authorization", format!("Bearer {}", platform.token));
    let request = fields.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    let (head, body) = platform.send(request.body(Full::from(body.to_string())).unwrap()).await.into_parts();
    let tag = head.headers.get("etag").map_or("", |tag| tag.to_str().unwrap()).to_owned();
    (head.status.as_u16(), tag, serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap())
}

async fn get(platform: &Platform) -> (String, Value) {
    let (_, tag, detail) = call(platform, Method::GET, &[], &Value::Null).await;
    (tag, detail)
}

async fn deploy(platform: &Platform, fields: &[(&str, &str)], body: &Value) -> Value {
    let (_, _, answer) = call(platform, Method::PUT, fields, body).await;
    assert_eq!(platform.ended(&answer).await, "done");
    answer
}

#[tokio::test]
async fn of_two_edits_of_one_version_the_second_is_refused() {
    let platform = Platform::start().await;
    platform.reconcile(healthy);
    let app = shop(&[("fra", 1)]);
    assert_eq!(call(&platform, Method::PUT, &[("if-match", "*")], &app).await.0, 412);
    deploy(
        &platform,
        &[("if-none-match", "*"), ("atoll-source", r#"{"commit":"abc","message":"Tidy\nup"}"#)],
        &app,
    )
    .await;
    assert_eq!(call(&platform, Method::PUT, &[("if-none-match", "*")], &app).await.0, 412);
    let (_, deploys) = platform.get("/v1/apps/shop/deploys").await;
    assert_eq!(deploys[0]["source"], json!({ "commit": "abc", "author": "", "message": "Tidy" }));

    let (tag, mut detail) = get(&platform).await;
    assert_eq!(deploy(&platform, &[("if-match", &tag)], &detail).await["unchanged"], json!(["web"]));
    assert_eq!(get(&platform).await.0, tag);
    for other in [format!("W/{tag}"), tag.replace('"', ""), String::new()] {
        assert_eq!(call(&platform, Method::PUT, &[("if-match", &other)], &detail).await.0, 412, "{other}");
    }
    detail["spec"]["web"]["spec"]["env"] = json!({ "A": "b" });
    let list = format!("\"other\", {tag}");
    let fields = [("if-match", list.as_str()), ("idempotency-key", "edit")];
    assert_eq!(deploy(&platform, &fields, &detail).await, deploy(&platform, &fields, &detail).await);
    assert_eq!(get(&platform).await.1["spec"]["web"]["spec"]["env"], json!({ "A": "b" }));
    for method in [Method::PUT, Method::DELETE] {
        assert_eq!(
            call(&platform, method, &[("if-match", &tag)], &detail).await.2["code"],
            "precondition-failed"
        );
    }
    detail["services"] = app["services"].clone();
    assert_eq!(call(&platform, Method::PUT, &[], &detail).await.0, 422);
}

#[tokio::test]
async fn a_preview_stays_a_preview() {
    let platform = Platform::start().await;
    platform.reconcile(healthy);
    let (_, answer) =
        platform.call(Method::PUT, "/v1/apps/shop?preview_ttl_ms=3600000", None, shop(&[("fra", 1)])).await;
    platform.ended(&answer).await;
    let (tag, detail) = get(&platform).await;
    deploy(&platform, &[], &detail).await;
    let (tag_after, after) = get(&platform).await;
    assert_eq!(
        (tag_after, after["expires_ms"].as_u64().unwrap()),
        (tag, detail["expires_ms"].as_u64().unwrap())
    );
}

#[tokio::test]
async fn a_canary_goes_on() {
    let platform = Platform::start().await;
    platform.reconcile(healthy);
    let mut app = shop(&[("fra", 1)]);
    app["services"]["web"]["release"] = json!({ "strategy": "canary", "steps": ["10% 1h", "100%"] });
    deploy(&platform, &[], &app).await;
    app["services"]["web"]["env"] = json!({ "A": "b" });
    deploy(&platform, &[], &app).await;
    let (tag, mut detail) = get(&platform).await;
    deploy(&platform, &[("if-match", &tag)], &detail).await;
    assert_eq!(get(&platform).await.0, tag);
    detail["spec"]["web"]["spec"]["env"] = json!({ "C": "d" });
    assert_eq!(call(&platform, Method::PUT, &[], &detail).await.2["code"], "release-under-way");
}
