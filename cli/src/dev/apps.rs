//! Deploys and deletes the apps that `atoll dev` brings along.

use crate::api::Api;
use crate::failure::Outcome;
use crate::watch::{deploy_id, follow, outcome, send};
use atoll_api_types::decode;
use atoll_model::AppName;
use atoll_model::app::CompiledApp;
use http::Method;

/// Deploys without output. First waits for a running deploy of the same app.
pub(super) async fn deploy_quietly(api: &Api, app: &CompiledApp) -> Outcome {
    let answer = match send(api, app, "").await {
        Err(failure) if failure.busy => {
            let status = api.get(&format!("/v1/status/{}", app.app)).await?;
            follow(api, &deploy_id(&status)?, None).await?;
            send(api, app, "").await?
        }
        answer => answer?,
    };
    let last = follow(api, &deploy_id(&answer)?, None).await?;
    outcome(&decode(&last)?, app.app.as_str())
}

/// Deletes an app without output.
pub(super) async fn delete_quietly(api: &Api, app: &AppName) -> Outcome {
    let answer = api.change(Method::DELETE, &format!("/v1/apps/{app}"), None).await?;
    let last = follow(api, &deploy_id(&answer)?, None).await?;
    outcome(&decode(&last)?, app.as_str())
}
