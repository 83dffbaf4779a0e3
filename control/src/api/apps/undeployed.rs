//! Apps whose first build or deploy has not succeeded yet.

use super::{deploys, jobs};
use crate::api::app_filter::app_name;
use crate::api::changes::{ChangeRequest, change};
use crate::api::{Api, Problem};
use crate::apps::Caller;
use crate::apps::undeployed::{self, Attempt};
use atoll_api_types::apps::UndeployedApp;
use atoll_model::AppName;
use atoll_process::clock::unix_ms;
use axum::extract::{Path, State};
use axum::response::Response;
use axum::{Extension, Json};
use http::StatusCode;

fn view(api: &Api, caller: &Caller, app: &AppName, attempt: &Attempt) -> UndeployedApp {
    let named = UndeployedApp { app: app.to_string(), ..UndeployedApp::default() };
    match attempt {
        Attempt::Build(job) => UndeployedApp { build: Some(jobs::shown(api, job)), ..named },
        Attempt::Deploy(deploy) => UndeployedApp {
            deploy: deploys::status(api, caller, deploy.id.as_str()).ok().map(Into::into),
            ..named
        },
        Attempt::Source(_) => named,
    }
}

/// Lists the apps that have never run, but have a source, or were built or have failed within the last day
#[utoipa::path(get, path = "/v1/undeployed-apps", responses((status = 200, body = Vec<UndeployedApp>)))]
pub(in crate::api) async fn list(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
) -> Json<Vec<UndeployedApp>> {
    let all = api.store.read(|store| undeployed::list(store, &caller.org, unix_ms()));
    Json(all.iter().map(|(app, attempt)| view(&api, &caller, app, attempt)).collect())
}

/// The last build or failed deploy of an app that has never run
#[utoipa::path(get, path = "/v1/undeployed-apps/{app}", params(("app" = String, Path,)),
    responses((status = 200, body = UndeployedApp), (status = 404, body = Problem), (status = 422, body = Problem)))]
pub(in crate::api) async fn show(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(app): Path<String>,
) -> Result<Json<UndeployedApp>, Problem> {
    let app = app_name(&app)?;
    let attempt = api.store.read(|store| undeployed::find(store, &caller.org, &app, unix_ms()));
    Ok(Json(view(&api, &caller, &app, &attempt.ok_or_else(|| not_undeployed(&app))?)))
}

/// Deletes an app that has never run, with its builds and secrets
#[utoipa::path(delete, path = "/v1/undeployed-apps/{app}",
    params(("app" = String, Path,), ("Idempotency-Key" = Option<String>, Header,)),
    responses((status = 200, body = UndeployedApp, description = "its secrets stay if it has volumes or backups"),
        (status = 404, body = Problem), (status = 422, body = Problem)))]
pub(in crate::api) async fn remove(
    State(api): State<Api>,
    Path(app): Path<String>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let (app, caller) = (app_name(&app)?, request.caller.clone());
    change(&api, request, move |change| {
        undeployed::find(change, &caller.org, &app, unix_ms()).ok_or_else(|| not_undeployed(&app))?;
        undeployed::remove(change, &caller.org, &app, unix_ms())?;
        caller.asked.note(&format!("remove app {app}, which has never run"));
        Ok((StatusCode::OK, UndeployedApp { app: app.to_string(), ..UndeployedApp::default() }))
    })
    .await
}

fn not_undeployed(app: &AppName) -> Problem {
    Problem::not_found(format!("`{app}` is no app that awaits its first deploy"))
}
