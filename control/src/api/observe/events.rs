//! An app's timeline.

use crate::api::app_filter::app_name;
use crate::api::pages::LIMIT;
use crate::api::{Api, Problem, variant_name};
use crate::apps::DeployRejection;
use crate::state::caller::Caller;
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{App, Event, Service};
use atoll_api_types::history::EventView;
use atoll_model::ServiceName;
use axum::extract::{Path, Query, State};
use axum::{Extension, Json};
use serde::Deserialize;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(in crate::api) struct Options {
    service: Option<ServiceName>,
    since_ms: u64,
    until_ms: Option<u64>,
    limit: Option<usize>,
}

/// What has happened to an app, oldest first
#[utoipa::path(get, path = "/v1/apps/{app}/events",
    params(("app" = String, Path, description = "it may have been deleted"),
        ("service" = Option<String>, Query, description = "leave out the events of other services"),
        ("since_ms" = Option<u64>, Query, description = "only what last happened at this time or later, ms since 1970"),
        ("until_ms" = Option<u64>, Query, description = "only what first happened at this time or earlier"),
        ("limit" = Option<u64>, Query, minimum = 1, maximum = 1000, description = "only so many of the latest; all by default")),
    responses((status = 200, body = Vec<EventView>), (status = 404, body = Problem), (status = 422, body = Problem)))]
pub(in crate::api) async fn list(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(app): Path<String>,
    Query(Options { service, since_ms, until_ms, limit }): Query<Options>,
) -> Result<Json<Vec<EventView>>, Problem> {
    let (app, limit) = (app_name(&app)?, limit.unwrap_or(LIMIT));
    if !(1..=LIMIT).contains(&limit) {
        return Err(Problem::invalid("limit", format!("ask for 1 to {LIMIT} events")));
    }
    let prefix = format!("{}/{app}/", caller.org);
    let mut events = api.store.list::<Event>(&prefix);
    match api.store.get::<App>(AppKey(&caller.org, &app)) {
        Some(app) => events.extend(
            api.store
                .list::<Event>(Event::PLATFORM)
                .into_iter()
                .filter(|event| event.at_ms >= app.created_ms),
        ),
        None if events.is_empty() => return Err(DeployRejection::NoApp(app).into()),
        None => {}
    }
    if let Some(name) = &service {
        if api.store.get_raw::<Service>(&format!("{prefix}{name}")).is_none()
            && events.iter().all(|event| event.service != service)
        {
            return Err(Problem::not_found(format!("{app} has no service `{name}`")));
        }
        events.retain(|event| event.service.is_none() || event.service == service);
    }
    events
        .retain(|event| event.last_ms >= since_ms && until_ms.is_none_or(|until_ms| event.at_ms <= until_ms));
    // A crash loop that began long ago is among the latest.
    events.sort_by_key(|event| event.last_ms);
    events.drain(..events.len().saturating_sub(limit));
    events.sort_by_key(|event| event.at_ms);
    Ok(Json(events.into_iter().map(view).collect()))
}

fn view(event: Event) -> EventView {
    EventView {
        at_ms: event.at_ms,
        last_ms: event.last_ms,
        count: event.count,
        kind: variant_name(event.kind),
        level: event.level.into(),
        message: event.message,
        service: event.service.map(String::from),
        region: event.region.map(String::from),
        instance: event.instance.map(String::from),
        deploy: event.deploy.map(String::from),
        by: event.by,
        source: event.source,
    }
}
