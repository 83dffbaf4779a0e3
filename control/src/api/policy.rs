//! Gathers an app's rules and traffic for `crate::policy`.

use super::app_filter::app_name;
use super::{Api, Problem};
use crate::policy::{self, ObservedCalls, ObservedTraffic};
use crate::state::caller::Caller;
use crate::state::store::Store;
use crate::state::store::keys::{AppKey, RevisionKey};
use crate::state::store::objects::{App, Revision, Service};
use crate::state::traffic::Traffic;
use atoll_api_types::policy::{PolicySuggestion, TrafficImpact};
use atoll_model::app::CompiledApp;
use atoll_model::{AppName, ClusterName, OrgName};
use atoll_process::clock::unix_ms;
use atoll_stats::connections::Peer;
use atoll_stats::history::{HOURS_KEPT, hour_of};
use axum::extract::{Path, Query, State};
use axum::{Extension, Json};
use serde::Deserialize;
use tokio::task::spawn_blocking;

#[derive(Debug, Deserialize)]
pub(super) struct Options {
    hours: Option<u32>,
}

/// The `egress` lists and `[[allow]]` rules that cover an app's recent traffic
#[utoipa::path(get, path = "/v1/apps/{app}/policy-suggestion",
    params(("app" = String, Path,),
        ("hours" = Option<u32>, Query, minimum = 1, maximum = 192, description = "whole hours before the present one, 192 by default")),
    responses((status = 200, body = PolicySuggestion), (status = 404, body = Problem), (status = 422, body = Problem)))]
pub(super) async fn suggest(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(app): Path<String>,
    Query(options): Query<Options>,
) -> Result<Json<PolicySuggestion>, Problem> {
    let (name, hours) = (app_name(&app)?, options.hours.unwrap_or(HOURS_KEPT));
    let (app, created_ms) = deployed(&api.store, &caller.org, &name)
        .ok_or_else(|| Problem::not_found(format!("there is no app `{name}`")))?;
    if !(1..=HOURS_KEPT).contains(&hours) {
        return Err(Problem::invalid("hours", format!("between 1 and {HOURS_KEPT}")));
    }
    let (traffic, org) = (api.traffic.clone(), caller.org);
    let suggested = spawn_blocking(move || {
        policy::suggest(&org, &app, &observed(&traffic, &org, &name, hours, created_ms))
    });
    suggested.await.map(Json).map_err(|error| Problem::internal(error.to_string()))
}

/// What the rules of `new` would have done to the app's traffic; `None` if they are the present ones.
pub(super) async fn impact(
    api: &Api,
    org: &OrgName,
    new: CompiledApp,
) -> Result<Option<TrafficImpact>, Problem> {
    let Some((old, created_ms)) = deployed(&api.store, org, &new.app) else { return Ok(None) };
    let (traffic, org) = (api.traffic.clone(), org.clone());
    let judged = spawn_blocking(move || {
        let observed = || observed(&traffic, &org, &new.app, HOURS_KEPT, created_ms);
        policy::changes_rules(&old, &new).then(|| policy::impact_of(&org, &old, &new, &observed()))
    });
    judged.await.map_err(|error| Problem::internal(error.to_string()))
}

/// The app as its last successful deploy left it, which is what its traffic has met, and when it was created.
fn deployed(store: &Store, org: &OrgName, app: &AppName) -> Option<(CompiledApp, u64)> {
    let App { hosts, created_ms, .. } = store.get::<App>(AppKey(org, app))?;
    let spec = |service: Service| {
        let id = service.current.as_ref().or(service.target.as_ref())?;
        let revision = store.get::<Revision>(RevisionKey(&service.cluster, id))?;
        Some((service.cluster.service, revision.spec))
    };
    let services = store.list::<Service>(&format!("{org}/{app}/")).into_iter().filter_map(spec).collect();
    Some((CompiledApp { app: app.clone(), services, hosts, generated_secrets: [].into() }, created_ms))
}

fn observed(traffic: &Traffic, org: &OrgName, app: &AppName, hours: u32, created_ms: u64) -> ObservedTraffic {
    let (of_org, prefix, until_ms) = (format!("{org}/"), format!("{org}/{app}/"), unix_ms());
    let (state, first) = (traffic.state(), hour_of(until_ms).saturating_sub(hours));
    let window = policy::window_of(&state.observed, first, created_ms, until_ms);
    let (mut observed, mut endpoints) =
        (ObservedTraffic { window, ..ObservedTraffic::default() }, Vec::new());
    for (cluster, caller, link) in state.links(&of_org) {
        if (cluster.starts_with(&prefix) || caller.starts_with(&prefix))
            && let Ok(service) = cluster.parse::<ClusterName>()
        {
            link.endpoints.for_each(|method, path, history| {
                endpoints.push((
                    caller.parse().ok(),
                    service.clone(),
                    method,
                    path.to_owned(),
                    history.clone(),
                ));
            });
        }
    }
    for (link, history) in state.connections.of_callers(&of_org).filter(|(link, _)| link.touches(&prefix)) {
        observed.connections.extend(history.since(first).map(|counts| (link.clone(), counts)));
        if !matches!(link.peer, Peer::Service(_)) {
            let hour = observed.first_external_hours.entry(link.caller.clone()).or_insert(u32::MAX);
            *hour = history.first_hour().min(*hour);
        }
    }
    // A week of a large app takes a while to add up.
    drop(state);
    for (caller, service, method, template, history) in endpoints {
        let tally = history.since(first);
        let (count, failures) = (tally.requests(), tally.failures());
        // Policies decide about a database's connections, and not about their commands.
        if count > 0 && atoll_model::AppProtocol::from_method(method).is_none() {
            observed.calls.push(ObservedCalls { caller, service, method, template, count, failures });
        }
    }
    observed.add_older_streams();
    observed
}
