//! The endpoints of an app, as its requests show them.

mod document;

use super::traffic::prefix_of;
use crate::api::{Api, Problem};
use crate::state::caller::Caller;
use crate::state::store::objects::Service;
use atoll_api_types::traffic::{EndpointView, Endpoints, LatencyBucket};
use atoll_process::clock::unix_ms;
use atoll_stats::history::{HOURS_KEPT, History, ObservedSeconds, hour_of};
use atoll_stats::latency::{end_ms, round};
use atoll_stats::paths::Merge;
use atoll_stats::unusual::judge;
use axum::extract::{Path, Query, State};
use axum::{Extension, Json};
use serde::Deserialize;
use serde_json::Value;
use std::cmp::Reverse;
use std::collections::BTreeMap;

const HOURS_DEFAULT: u32 = 24;
/// The caller of requests that come through edges.
const PUBLIC: &str = "public";
/// Shown for the paths without a template.
const OTHER: &str = "(other)";

#[derive(Debug, Deserialize)]
pub(in crate::api) struct Options {
    service: Option<String>,
    caller: Option<String>,
    hours: Option<u32>,
}

/// The endpoints that an app's requests show
#[utoipa::path(get, path = "/v1/apps/{app}/endpoints",
    params(("app" = String, Path,), ("service" = Option<String>, Query, description = "only this service"),
        ("caller" = Option<String>, Query, description = "only from `public`, `app/service`, or a service of this app"),
        ("hours" = Option<u32>, Query, minimum = 1, maximum = 192, description = "whole hours before the present one, 24 by default")),
    responses((status = 200, body = Endpoints), (status = 404, body = Problem), (status = 422, body = Problem)))]
pub(in crate::api) async fn list(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(app): Path<String>,
    Query(options): Query<Options>,
) -> Result<Json<Endpoints>, Problem> {
    Ok(Json(Endpoints { endpoints: find(&api, &caller, &app, options).await? }))
}

/// The endpoints of the last week as an OpenAPI document
#[utoipa::path(get, path = "/v1/apps/{app}/openapi",
    params(("app" = String, Path,), ("service" = Option<String>, Query, description = "only this service"),
        ("caller" = Option<String>, Query, description = "only what `public` or this `app/service` uses")),
    responses((status = 200, body = Object), (status = 404, body = Problem)))]
pub(in crate::api) async fn openapi(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(app): Path<String>,
    Query(options): Query<Options>,
) -> Result<Json<Value>, Problem> {
    let endpoints = find(&api, &caller, &app, Options { hours: Some(HOURS_KEPT), ..options }).await?;
    Ok(Json(document::of(&app, &endpoints)))
}

async fn find(api: &Api, caller: &Caller, app: &str, options: Options) -> Result<Vec<EndpointView>, Problem> {
    let (prefix, hours) = (prefix_of(api, caller, Some(app))?, options.hours.unwrap_or(HOURS_DEFAULT));
    if !(1..=HOURS_KEPT).contains(&hours) {
        return Err(Problem::invalid("hours", format!("between 1 and {HOURS_KEPT}")));
    }
    if let Some(service) = options
        .service
        .as_ref()
        .filter(|name| api.store.get_raw::<Service>(&format!("{prefix}{name}")).is_none())
    {
        return Err(Problem::not_found(format!("{app} has no service `{}`", service.escape_debug())));
    }
    let wanted = options
        .caller
        .map(|name| if name == PUBLIC || name.contains('/') { name } else { format!("{app}/{name}") });
    let traffic = api.traffic.clone();
    let read = move || {
        let (mut all, state) = (BTreeMap::<_, Vec<(String, History)>>::new(), traffic.state());
        for (cluster, from, link) in state.links(&prefix) {
            let (service, from) =
                (&cluster[prefix.len()..], from.split_once('/').map_or(PUBLIC, |(_org, name)| name));
            if options.service.as_ref().is_none_or(|name| name == service)
                && wanted.as_ref().is_none_or(|name| name == from)
            {
                link.endpoints.for_each(|method, path, history| {
                    all.entry((service.to_owned(), path.to_owned(), method))
                        .or_default()
                        .push((from.to_owned(), history.clone()));
                });
            }
        }
        let (observed, hour) = (state.observed.clone(), hour_of(unix_ms()));
        drop(state);
        let mut views: Vec<_> =
            all.into_iter().filter_map(|(key, callers)| view(key, callers, &observed, hour, hours)).collect();
        views.sort_by_key(|view| Reverse(view.requests));
        views
    };
    // A week of a large app takes a while to add up. The task fails only if the runtime ends.
    Ok(tokio::task::spawn_blocking(read).await.unwrap_or_default())
}

/// `None` if there were no requests in these hours, and that is usual.
fn view(
    (service, path, method): (String, String, &'static str),
    callers: Vec<(String, History)>,
    observed: &ObservedSeconds,
    hour: u32,
    hours: u32,
) -> Option<EndpointView> {
    let mut history = History::default();
    callers.iter().for_each(|(_, own)| history.merge(own));
    let first = hour.saturating_sub(hours).max(history.first_hour()?);
    let (tally, unusual) = (history.since(first), judge(&history, observed, hour));
    // The first seconds after control's start are not counted yet.
    let seconds = observed.range(first..).map(|(_, seconds)| seconds).sum::<u32>().max(10);
    let buckets = tally.latency.counts().iter().enumerate().filter(|(_, count)| **count > 0);
    let [p50_ms, p90_ms, p99_ms] = [0.5, 0.9, 0.99].map(|share| tally.latency.percentile_ms(share));
    (tally.requests() > 0 || !unusual.is_empty()).then(|| EndpointView {
        service,
        method: method.to_owned(),
        path: match atoll_model::AppProtocol::from_method(method) {
            _ if path.is_empty() => OTHER.to_owned(),
            Some(_) => path.trim_start_matches('/').to_owned(),
            None => path,
        },
        callers: callers.into_iter().map(|(name, _)| name).collect(),
        requests: tally.requests(),
        classes: tally.classes,
        client_errors: tally.client_errors(),
        failures: tally.failures(),
        requests_per_s: round(tally.requests() as f64 / f64::from(seconds)),
        p50_ms,
        p90_ms,
        p99_ms,
        latency: buckets
            .map(|(bucket, count)| LatencyBucket { le_ms: round(end_ms(bucket)), requests: *count })
            .collect(),
        unusual,
    })
}
