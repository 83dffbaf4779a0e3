//! Deploys: their status, once or as a stream.

mod view;

use crate::api::app_filter::app_name;
use crate::api::{Api, Problem, variant_name};
use crate::apps::{Caller, DeployRejection, domains};
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{App, Deploy};
use crate::tasks::reconciler::progress;
use atoll_api_types::deploys::DeployStatus;
use axum::extract::{Path, State};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::{Extension, Json};
use futures_util::{Stream, StreamExt, stream};
use tokio_stream::wrappers::WatchStream;

pub(super) fn status(api: &Api, caller: &Caller, id: &str) -> Result<progress::DeployStatus, Problem> {
    let stored = api.store.get_raw::<Deploy>(&format!("{}/{id}", caller.org));
    let deploy =
        stored.ok_or_else(|| Problem::not_found(format!("there is no deploy `{}`", id.escape_debug())))?;
    let names = domains::names(&api.store, &deploy.org, &deploy.app);
    let mut status =
        progress::DeployStatus::of(&deploy, names.iter().map(|name| api.config.url(name)).collect());
    if let Some(latest) = api.progresses.latest(&deploy.id) {
        status.regions = latest.regions;
        status.edges = latest.edges;
    }
    Ok(status)
}

/// Lists an app's last deploys, newest first
#[utoipa::path(get, path = "/v1/apps/{app}/deploys", params(("app" = String, Path,)),
    responses((status = 200, body = Vec<DeployStatus>), (status = 404, body = Problem), (status = 422, body = Problem)))]
pub(in crate::api) async fn list(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(app): Path<String>,
) -> Result<Json<Vec<DeployStatus>>, Problem> {
    let name = app_name(&app)?;
    let app = api.store.get::<App>(AppKey(&caller.org, &name)).ok_or(DeployRejection::NoApp(name))?;
    let ids = app.past.iter().chain([&app.deploy]).rev();
    Ok(Json(ids.filter_map(|id| Some(status(&api, &caller, id.as_str()).ok()?.into())).collect()))
}

/// The status of a deploy
#[utoipa::path(get, path = "/v1/deploys/{id}", params(("id" = String, Path,)),
    responses((status = 200, body = DeployStatus), (status = 404, body = Problem)))]
pub(in crate::api) async fn show(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Result<Json<DeployStatus>, Problem> {
    status(&api, &caller, &id).map(|status| Json(status.into()))
}

/// Streams the status of a deploy until it ends
#[utoipa::path(get, path = "/v1/deploys/{id}/events", params(("id" = String, Path,)),
    responses((status = 200, content_type = "text/event-stream", description =
        "`progress` with the deploy's status each time it changes; last `done`, `failed` or `rolled-back`"),
        (status = 404, body = Problem)))]
pub(in crate::api) async fn events(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Result<Sse<impl Stream<Item = Result<Event, !>>>, Problem> {
    let now = status(&api, &caller, &id)?;
    let statuses = if now.state.is_final() {
        stream::iter([now]).boxed()
    } else {
        let watched = WatchStream::new(api.progresses.watch(now));
        // The channel closes after the deploy's last status.
        watched.boxed()
    };
    let events = ended(statuses).map(|status| {
        let name = if status.state.is_final() { variant_name(status.state) } else { "progress".to_owned() };
        let event = Event::default().event(name);
        Ok(event
            .json_data(DeployStatus::from(status))
            .unwrap_or_else(|error| Event::default().event("error").data(error.to_string())))
    });
    Ok(Sse::new(events).keep_alive(KeepAlive::default()))
}

/// Ends the stream after the first final status.
fn ended(statuses: impl Stream<Item = progress::DeployStatus>) -> impl Stream<Item = progress::DeployStatus> {
    statuses.scan(false, |over, status| {
        let item = (!*over).then_some(status);
        *over |= item.as_ref().is_some_and(|status| status.state.is_final());
        std::future::ready(item)
    })
}
