//! Asks the edges about the requests of the last minutes.

use super::traffic::prefix_of;
use crate::api::edge::cache::{EdgeAnswer, ask};
use crate::api::{Api, Problem};
use crate::state::caller::Caller;
use crate::state::store::objects::Org;
use atoll_api_types::tokens::TokenRole;
use atoll_api_types::traffic::{Diagnosis, FoundRequests, HopView};
use atoll_stats::diagnosis::{Place, Summary, Verdict};
use atoll_wire::node::RecentRequests;
use atoll_wire::node::ask_cache::What;
use axum::extract::{Path, Query, State};
use axum::{Extension, Json};
use serde::Deserialize;
use std::cmp::Reverse;

const SHOWN_MAX: usize = 20;
const ID_BYTES_MAX: usize = 128;

#[derive(Debug, Deserialize)]
pub(in crate::api) struct Options {
    app: Option<String>,
    region: Option<String>,
}

/// What has become of a request of the last minutes
#[utoipa::path(get, path = "/v1/requests/{id}",
    params(("id" = String, Path, description = "the response's `X-Request-Id`"), ("app" = Option<String>, Query, description = "only in this app")),
    responses((status = 200, body = FoundRequests), (status = 404, body = Problem), (status = 429, body = Problem)))]
pub(in crate::api) async fn show(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    Query(options): Query<Options>,
) -> Result<Json<FoundRequests>, Problem> {
    if id.is_empty() || id.len() > ID_BYTES_MAX {
        return Err(Problem::not_found(format!("the id of a request has 1 to {ID_BYTES_MAX} characters")));
    }
    let shown = id.escape_debug().to_string();
    let (summaries, missing) = ask_edges(&api, &caller, options, id).await?;
    let mut requests: Vec<_> = summaries.into_iter().flat_map(|summary| summary.examples).collect();
    if requests.is_empty() {
        let silent = if missing.is_empty() {
            String::new()
        } else {
            format!("; no answer from {}", missing.join(", "))
        };
        let kept =
            "edges keep requests that have ended for up to 15 minutes, and those of a busy service for less";
        return Err(Problem::not_found(format!("no edge knows the request `{shown}`: {kept}{silent}")));
    }
    requests.sort_by_key(|request| Reverse(request.at_ms));
    requests.truncate(SHOWN_MAX);
    Ok(Json(FoundRequests { requests, missing }))
}

/// Where the problem of an app or a region is
#[utoipa::path(get, path = "/v1/diagnosis",
    params(("app" = Option<String>, Query, description = "only this app; without it, operators get those of all organizations"),
        ("region" = Option<String>, Query, description = "only requests that went to this region, or ended at its edges")),
    responses((status = 200, body = Diagnosis), (status = 404, body = Problem), (status = 429, body = Problem)))]
pub(in crate::api) async fn diagnose(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(options): Query<Options>,
) -> Result<Json<Diagnosis>, Problem> {
    let regions = api.context.regions.all();
    let known: Vec<&str> = regions.iter().map(|region| region.as_str()).collect();
    if let Some(region) = options.region.as_deref().filter(|region| !known.contains(region)) {
        return Err(Problem::not_found(format!(
            "there is no region `{}`; there are {}",
            region.escape_debug(),
            known.join(", ")
        )));
    }
    let (summaries, missing) = ask_edges(&api, &caller, options, String::new()).await?;
    let mut all = Summary::default();
    summaries.into_iter().for_each(|summary| all.merge(summary));
    let verdict = match all.verdict() {
        Verdict { hop: None, summary, .. } if !missing.is_empty() => Verdict {
            hop: Some(Place::Edge),
            summary: format!("There is no answer from {}. At the other edges: {summary}", missing.join(", ")),
            advice: Some("Such an edge is stalled, cut off, or of an older version. An operator can run `atoll doctor`.".to_owned()),
        },
        verdict => verdict,
    };
    let hops = Place::ALL.map(|hop| {
        let own = all.hops.remove(&hop).unwrap_or_default();
        HopView {
            hop,
            p50_ms: own.latency.percentile_ms(0.5),
            p99_ms: own.latency.percentile_ms(0.99),
            failures: own.failures,
            slow: own.slow,
        }
    });
    let sum = |count: fn(&HopView) -> u64| hops.iter().map(count).fold(0, u64::saturating_add);
    let (failures, slow) = (sum(|hop| hop.failures), sum(|hop| hop.slow));
    all.examples.truncate(SHOWN_MAX);
    Ok(Json(Diagnosis {
        requests: all.requests,
        failures,
        slow,
        verdict,
        hops: hops.into(),
        examples: all.examples,
        missing,
    }))
}

/// Returns the answers, and the edges that gave none.
async fn ask_edges(
    api: &Api,
    caller: &Caller,
    options: Options,
    id: String,
) -> Result<(Vec<Summary>, Vec<String>), Problem> {
    // Operators have the access logs anyway, and are asked about the requests of all.
    let is_of_all = caller.role >= TokenRole::Operator && options.app.is_none();
    let prefix = if is_of_all { String::new() } else { prefix_of(api, caller, options.app.as_deref())? };
    let since_ms = api.store.get::<Org>(caller.org.as_str()).map_or(0, |org| org.created_ms);
    let question = RecentRequests { prefix, id, region: options.region.unwrap_or_default(), since_ms };
    let (mut summaries, mut missing) = (Vec::new(), Vec::new());
    for EdgeAnswer { edge, site, said } in ask(api, &caller.org, What::Recent(question)).await? {
        let Some(mut summary) = said.ok().and_then(|said| Summary::deserialize(said).ok()) else {
            missing.push(edge);
            continue;
        };
        // COMPAT(3a0bc0ae): its edges ignore `since_ms`.
        summary.examples.retain(|request| request.at_ms >= since_ms);
        summary
            .examples
            .iter_mut()
            .for_each(|request| (request.edge, request.site) = (edge.clone(), site.clone()));
        summaries.push(summary);
    }
    Ok((summaries, missing))
}
