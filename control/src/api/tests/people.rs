//! Invitations, sessions and members. `tests/system/security/sign_in.rs` has those of a provider.

use super::roles::{ask, audit, org, token};
use crate::state::store::StoreError;
use crate::state::store::objects::{ApiToken, Invitation, Member, Session, TokenRole};
use crate::testing::Platform;
use atoll_process::clock::unix_ms;
use http::Method;
use serde_json::{Value, json};

async fn post(platform: &Platform, token: &Value, path: &str, body: Value) -> (u16, Value) {
    ask(platform, token.as_str().unwrap_or_default(), Method::POST, path, body).await
}

async fn invite(platform: &Platform, name: &str, role: &str, org: &str) -> Value {
    let body = json!({ "name": name, "role": role, "org": org });
    let (status, made) = post(platform, &json!(platform.token), "/v1/invitations", body).await;
    assert_eq!(status, 201, "{made}");
    made
}

async fn redeem(platform: &Platform, invitation: &Value, attempt: &str) -> (u16, Value) {
    let proof = json!({ "invitation": { "code": invitation["code"], "attempt": attempt } });
    post(platform, &Value::Null, "/v1/sessions", json!({ "proof": proof })).await
}

async fn sign_in(platform: &Platform, name: &str, role: &str, org: &str) -> Value {
    redeem(platform, &invite(platform, name, role, org).await, "").await.1
}

async fn refresh(platform: &Platform, session: &Value) -> (u16, Value) {
    post(platform, &Value::Null, "/v1/sessions/refresh", json!({ "refresh_token": session["refresh_token"] }))
        .await
}

async fn whoami(platform: &Platform, session: &Value) -> (u16, Value) {
    ask(platform, session["access_token"].as_str().unwrap(), Method::GET, "/v1/whoami", Value::Null).await
}

#[tokio::test]
async fn an_invitation_works_once_and_until_it_expires() {
    let platform = Platform::start().await;
    let replaced = invite(&platform, "ann", "admin", "default").await;
    let invitation = invite(&platform, "ann", "read", "default").await;
    assert_eq!(redeem(&platform, &replaced, "a").await.0, 403);
    let (status, session) = redeem(&platform, &invitation, "a").await;
    assert_eq!((status, &whoami(&platform, &session).await.1["role"]), (201, &json!("read")));
    assert_eq!(redeem(&platform, &invitation, "a").await.0, 201, "its client has missed the answer");
    assert!(redeem(&platform, &invitation, "b").await.1["detail"].as_str().unwrap().contains("used already"));

    let late = invite(&platform, "bob", "read", "default").await;
    let stored =
        platform.store.get::<Invitation>(&format!("default/{}", late["id"].as_str().unwrap())).unwrap();
    platform
        .store
        .change(move |change| change.put(&Invitation { expires_ms: unix_ms(), ..stored }))
        .await
        .unwrap();
    assert!(redeem(&platform, &late, "a").await.1["detail"].as_str().unwrap().contains("has expired"));
}

#[tokio::test]
async fn an_old_refresh_token_ends_its_session() {
    let platform = Platform::start().await;
    let first = sign_in(&platform, "ann", "read", "default").await;
    let ((_, second), (_, again)) = tokio::join!(refresh(&platform, &first), refresh(&platform, &first));
    assert_eq!(second["refresh_token"], again["refresh_token"]);
    let (_, third) = refresh(&platform, &second).await;
    for session in [&first, &second, &again, &third] {
        assert_eq!(whoami(&platform, session).await.0, 200);
    }
    assert_eq!(refresh(&platform, &first).await.1["code"], "session-ended");
    assert_eq!((whoami(&platform, &third).await.0, refresh(&platform, &third).await.0), (401, 403));
    let last = audit(&platform, "").await.pop().unwrap();
    assert!(last.by == "ann" && last.member.is_some() && last.detail.contains("a copy"), "{last:?}");
}

#[tokio::test]
async fn an_admin_cannot_act_as_an_operator_or_in_another_organization() {
    let platform = Platform::start().await;
    org(&platform, "acme").await;
    let id =
        whoami(&platform, &sign_in(&platform, "root", "operator", "default").await).await.1["member"].clone();
    let admin = json!(token(&platform, "default", TokenRole::Admin).await);
    for body in [
        json!({ "name": "eve", "role": "operator" }),
        json!({ "name": "Root", "role": "read" }),
        json!({ "name": "eve", "role": "read", "org": "acme" }),
    ] {
        assert_eq!(post(&platform, &admin, "/v1/invitations", body.clone()).await.0, 403, "{body}");
    }
    let path = format!("/v1/members/{}", id.as_str().unwrap());
    assert_eq!(ask(&platform, admin.as_str().unwrap(), Method::DELETE, &path, Value::Null).await.0, 403);
    let other = token(&platform, "acme", TokenRole::Admin).await;
    assert_eq!(ask(&platform, &other, Method::DELETE, &path, Value::Null).await.0, 404);
    assert_eq!(ask(&platform, &other, Method::GET, "/v1/members", Value::Null).await.1, json!([]));
}

#[tokio::test]
async fn a_removed_member_cannot_come_back_with_a_link_of_their_own() {
    let platform = Platform::start().await;
    let ann = sign_in(&platform, "ann", "admin", "default").await;
    let other = json!({ "name": "other", "role": "admin" });
    let (_, own) = post(&platform, &ann["access_token"], "/v1/invitations", other.clone()).await;
    post(&platform, &ann["access_token"], "/v1/tokens/api", other).await;
    let path = format!("/v1/members/{}", whoami(&platform, &ann).await.1["member"].as_str().unwrap());
    let (_, removed) = platform.call(Method::DELETE, &path, None, Value::Null).await;
    assert_eq!((&removed["sessions"], &removed["tokens"]), (&json!(1), &json!(["other"])));
    let after = (
        whoami(&platform, &ann).await.0,
        refresh(&platform, &ann).await.0,
        redeem(&platform, &own, "").await.0,
    );
    assert_eq!(after, (401, 403, 403));
}

#[tokio::test]
async fn a_revoked_token_takes_its_invitations_and_join_tokens_with_it() {
    let platform = Platform::start().await;
    let leaked = json!(token(&platform, "default", TokenRole::Operator).await);
    let spare = json!({ "name": "spare", "role": "admin" });
    let (_, invitation) = post(&platform, &leaked, "/v1/invitations", spare.clone()).await;
    let (_, join) =
        post(&platform, &leaked, "/v1/tokens/join", json!({ "roles": ["host"], "site": "fra1" })).await;
    post(&platform, &leaked, "/v1/tokens/api", spare).await;
    let other = invite(&platform, "ann", "read", "default").await;
    let id = whoami(&platform, &json!({ "access_token": leaked })).await.1["token"].clone();
    let path = format!("/v1/tokens/api/{}", id.as_str().unwrap());
    let (_, revoked) = platform.call(Method::DELETE, &path, None, Value::Null).await;
    let lists = ["invitations", "join_tokens", "tokens"].map(|list| revoked[list].clone());
    assert_eq!(lists, [json!(["spare"]), json!([join["id"]]), json!(["spare"])], "{join}");
    assert_eq!(platform.get("/v1/tokens/join").await.1, json!([]));
    assert_eq!(
        (redeem(&platform, &invitation, "").await.0, redeem(&platform, &other, "").await.0),
        (403, 201)
    );
}

#[tokio::test]
async fn sessions_and_their_tokens_are_bounded_and_go_with_their_organization() {
    let platform = Platform::start().await;
    org(&platform, "acme").await;
    let mut session = Value::Null;
    for _ in 0..25 {
        session = sign_in(&platform, "ann", "read", "acme").await;
    }
    for _ in 0..25 {
        session = refresh(&platform, &session).await.1;
    }
    let counts = || {
        let store = &platform.store;
        [store.tails::<Member>("acme/"), store.tails::<Session>("acme/"), store.tails::<ApiToken>("acme/")]
            .map(|all| all.len())
    };
    assert_eq!(counts(), [1, 20, 19 + 16]);
    assert_eq!(platform.get("/v1/tokens/api?org=acme").await.1, json!([]));
    let later_ms = unix_ms() + 31 * 24 * 3_600_000;
    let swept: Result<_, StoreError> =
        platform.store.change(move |change| crate::api::sweep(change, later_ms)).await;
    swept.unwrap();
    assert_eq!(counts(), [1, 0, 0]);

    let (session, unused) =
        (sign_in(&platform, "ann", "read", "acme").await, invite(&platform, "bob", "read", "acme").await);
    assert_eq!(platform.call(Method::DELETE, "/v1/orgs/acme", None, Value::Null).await.0, 200);
    org(&platform, "acme").await;
    assert_eq!((counts(), refresh(&platform, &session).await.0), ([0; 3], 403));
    assert_eq!(redeem(&platform, &unused, "").await.0, 403);
}
