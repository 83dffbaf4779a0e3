//! A platform with the organization `acme`, and calls with its token.

use super::roles::{ask, org, token};
use crate::state::store::objects::TokenRole;
use crate::testing::{Platform, healthy};
use http::Method;
use serde_json::Value;
use std::time::Duration;

pub(super) struct Tenant {
    pub platform: Platform,
    token: String,
}

impl Tenant {
    pub(super) async fn start() -> Self {
        let platform = Platform::start().await;
        platform.reconcile(healthy);
        org(&platform, "acme").await;
        Self { token: token(&platform, "acme", TokenRole::Deploy).await, platform }
    }

    pub(super) async fn call(&self, method: Method, path: &str, body: Value) -> (u16, Value) {
        ask(&self.platform, &self.token, method, path, body).await
    }

    /// Deploys or deletes an app, and waits until that is done.
    pub(super) async fn apply(&self, method: Method, app: &str, body: Value) {
        let (status, response) = self.call(method, &format!("/v1/apps/{app}"), body).await;
        assert_eq!(status, 202, "{response}");
        let path = format!("/v1/deploys/{}", response["deploy"].as_str().unwrap());
        until(async || self.call(Method::GET, &path, Value::Null).await.1["state"] == "done").await;
    }
}

pub(super) async fn until(condition: impl AsyncFn() -> bool) {
    let wait = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), wait).await.unwrap();
}
