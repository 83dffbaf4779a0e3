//! An app's metrics over time.

use crate::api::app_filter::app_name;
use crate::api::problem::too_many;
use crate::api::{Api, Problem};
use crate::apps::DeployRejection;
use crate::history::{Grouping, HistoryQuery, QueryError};
use crate::state::caller::Caller;
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{App, Revision, Service};
use atoll_api_types::history::HistoryView;
use atoll_model::{RegionName, ServiceName};
use atoll_process::clock::unix_ms;
use axum::extract::{Query, State};
use axum::{Extension, Json};
use serde::Deserialize;

const DEFAULT_RANGE_MS: u64 = 3_600_000;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(in crate::api) struct Options {
    app: String,
    service: Option<ServiceName>,
    region: Option<RegionName>,
    by: Option<Grouping>,
    since_ms: Option<u64>,
    until_ms: Option<u64>,
    step_ms: u64,
}

/// An app's requests, errors, latency, cache hits, CPU and memory over time
#[utoipa::path(get, path = "/v1/history",
    params(("app" = String, Query,),
        ("service" = Option<String>, Query, description = "only this service"),
        ("region" = Option<String>, Query, description = "only this region"),
        ("by" = Option<String>, Query, pattern = "^(service|region)$", description = "a series for each `service` or `region`"),
        ("since_ms" = Option<u64>, Query, description = "ms since 1970; an hour before the end by default, and at most 30 days ago"),
        ("until_ms" = Option<u64>, Query, description = "now by default"),
        ("step_ms" = Option<u64>, Query, description = "rounded up to minutes, or to hours if the range begins more than two days ago")),
    responses((status = 200, body = HistoryView), (status = 404, body = Problem), (status = 422, body = Problem),
        (status = 429, body = Problem)))]
pub(in crate::api) async fn show(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(options): Query<Options>,
) -> Result<Json<HistoryView>, Problem> {
    let Options { app, service, region, by, since_ms, until_ms, step_ms } = options;
    let name = app_name(&app)?;
    let app = api.store.get::<App>(AppKey(&caller.org, &name)).ok_or(DeployRejection::NoApp(name))?;
    // A typo must not look like a service without traffic.
    let is_unknown = |name: &&ServiceName| {
        api.store.get_raw::<Service>(&format!("{}/{}/{name}", app.org, app.app)).is_none()
    };
    if let Some(service) = service.as_ref().filter(is_unknown) {
        return Err(Problem::not_found(format!("{} has no service `{service}`", app.app)));
    }
    if let Some(region) = region.as_ref().filter(|region| !api.context.regions.all().contains(region)) {
        return Err(Problem::not_found(format!("there is no region `{region}`")));
    }
    let until_ms = until_ms.unwrap_or_else(unix_ms);
    let since_ms = since_ms.unwrap_or_else(|| until_ms.saturating_sub(DEFAULT_RANGE_MS));
    if since_ms > until_ms {
        return Err(Problem::invalid("since_ms", "the range begins after its end"));
    }
    let (service, region) = (service.map(String::from), region.map(String::from));
    let revisions = api.store.list::<Revision>(&format!("{}/{}/", app.org, app.app)).into_iter();
    let databases = revisions.filter(|revision| revision.spec.app_protocol.is_some());
    let databases = databases.map(|revision| revision.cluster.service.into()).collect();
    match api
        .history
        .query(&app, HistoryQuery { service, region, by, databases, since_ms, until_ms, step_ms })
        .await
    {
        Ok(view) => Ok(Json(view)),
        Err(error @ QueryError::Busy) => Err(too_many(error)),
        Err(error @ QueryError::TooLarge) => Err(Problem::invalid("step_ms", error.to_string())),
        Err(error @ QueryError::Disk(_)) => Err(Problem::internal(error.to_string())),
    }
}
