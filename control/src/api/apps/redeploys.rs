//! Deploys what is stored already: an earlier revision, a restart, or another number of instances.

use crate::api::app_filter::app_name;
use crate::api::changes::{ChangeRequest, change, decode};
use crate::api::{Api, Problem, policy};
use crate::apps::{
    RollbackTarget, accept_cancel, accept_restart, accept_rollback, accept_scale, lost_volumes,
    plan_rollback, quorum, volume_warnings,
};
use crate::state::store::Change;
use atoll_api_types::deploys::AcceptedDeploy;
use atoll_api_types::deploys::{CancelledDeploy, Plan, RestartRequest, RollbackRequest, ScaleRequest};
use atoll_model::{NameError, ServiceName};
use axum::Json;
use axum::extract::{Path, Query, State};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use serde::Deserialize;

/// The query of a rollback. An earlier control ignores it, and needs no confirmation.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(in crate::api) struct RollbackOptions {
    leave_data: bool,
}

/// Rolls back the last deploy, or runs an earlier revision
#[utoipa::path(post, path = "/v1/apps/{app}/rollback",
    params(("app" = String, Path,),
        ("leave_data" = Option<bool>, Query, description = "confirms that a service may go on without the data in its volumes"),
        ("Idempotency-Key" = Option<String>, Header,)),
    request_body = RollbackRequest,
    responses((status = 202, body = AcceptedDeploy), (status = 200, body = Plan, description = "with dry_run"),
        (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn rollback(
    State(api): State<Api>,
    Path(app): Path<String>,
    Query(RollbackOptions { leave_data }): Query<RollbackOptions>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let caller = request.caller.clone();
    let app = app_name(&app)?;
    let RollbackRequest { service, revision, dry_run } = decode(&request.body)?;
    let which = revision.map_or(RollbackTarget::Previous, RollbackTarget::Number);
    let (context, metrics) = (api.context(), api.metrics.clone());
    let plan = {
        let (context, caller) = (context.clone(), caller.clone());
        move |change: &mut Change<'_>| {
            plan_rollback(change, &context, &caller, &app, service.as_ref(), which).map_err(Problem::from)
        }
    };
    if dry_run {
        let (plan, _) = api.store.change(plan).await?;
        let traffic = policy::impact(&api, &caller.org, plan.app).await?;
        caller.asked.settle();
        return Ok(Json(Plan { changes: plan.changes, warnings: plan.warnings, traffic, ..Plan::default() })
            .into_response());
    }
    change(&api, request, move |change| {
        let plan = plan(change)?;
        if !leave_data {
            volume_warnings::check_unconfirmed(change, &caller.org, &plan.app)?;
        }
        let accepted = accept_rollback(change, &context, &caller, plan)?;
        metrics.deploys.inc();
        let to = accepted.revisions.iter().map(|(name, id)| format!("{name} to {id}"));
        caller.asked.note(&to.collect::<Vec<_>>().join(", "));
        Ok((StatusCode::ACCEPTED, AcceptedDeploy::from(accepted)))
    })
    .await
}

/// Replaces instances with new ones of the same revision
#[utoipa::path(post, path = "/v1/apps/{app}/restart",
    params(("app" = String, Path,), ("Idempotency-Key" = Option<String>, Header,)),
    request_body = RestartRequest,
    responses((status = 202, body = AcceptedDeploy), (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn restart(
    State(api): State<Api>,
    Path(app): Path<String>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let caller = request.caller.clone();
    let app = app_name(&app)?;
    let RestartRequest { service } = decode(&request.body)?;
    let (context, world) = (api.context(), api.world());
    change(&api, request, move |change| {
        let obstacle = lost_volumes::obstacle(change, &world, (&caller.org, &app), |_, _| service.is_none());
        // COMPAT(3a0bc0ae): `manifest = 1` only gets a warning.
        if let Some(why) = &obstacle
            && quorum::targets(change, &caller.org, &app).values().any(|target| target.spec.is_manifest_2())
        {
            let what = format!("{why}. Restart the others one by one, with `atoll restart {app}/SERVICE`");
            return Err(Problem::conflict("volumes-unreachable", "Volumes are unreachable", what));
        }
        let mut accepted = accept_restart(change, &context, &caller, &app, service.as_ref())?;
        accepted.warnings.extend(obstacle);
        let services: Vec<&str> = accepted.revisions.keys().map(ServiceName::as_str).collect();
        caller.asked.note(&services.join(", "));
        Ok((StatusCode::ACCEPTED, AcceptedDeploy::from(accepted)))
    })
    .await
}

/// Cancels the running deploy
#[utoipa::path(post, path = "/v1/apps/{app}/cancel",
    params(("app" = String, Path,), ("Idempotency-Key" = Option<String>, Header,)),
    responses((status = 200, body = CancelledDeploy, description = "what ran before is wanted again"),
        (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn cancel(
    State(api): State<Api>,
    Path(app): Path<String>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let caller = request.caller.clone();
    let app = app_name(&app)?;
    let context = api.context();
    change(&api, request, move |change| {
        let deploy = accept_cancel(change, &context, &caller, &app)?.to_string();
        caller.asked.note(&format!("deploy {deploy}"));
        Ok((StatusCode::OK, CancelledDeploy { deploy }))
    })
    .await
}

/// Sets the number of instances by region
#[utoipa::path(patch, path = "/v1/apps/{app}/services/{service}/scale",
    params(("app" = String, Path,), ("service" = String, Path,), ("Idempotency-Key" = Option<String>, Header,)),
    request_body = ScaleRequest,
    responses((status = 202, body = AcceptedDeploy), (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn scale(
    State(api): State<Api>,
    Path((app, service)): Path<(String, String)>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let caller = request.caller.clone();
    let app = app_name(&app)?;
    let service: ServiceName =
        service.parse().map_err(|error: NameError| Problem::invalid("service", error.to_string()))?;
    let ScaleRequest { regions } = decode(&request.body)?;
    if regions.is_empty() {
        return Err(Problem::invalid(
            "regions",
            "name at least one region and how many instances it is to have",
        ));
    }
    let context = api.context();
    change(&api, request, move |change| {
        let cluster =
            atoll_model::ClusterName { org: caller.org.clone(), app: app.clone(), service: service.clone() };
        let world = context.world.borrow().clone();
        let warnings = crate::apps::capacity::check_scale(change, &world, &cluster, &regions)?;
        let mut accepted = accept_scale(change, &context, &caller, &app, &service, &regions)?;
        accepted.warnings.extend(warnings);
        let asked = regions.iter().map(|(region, count)| match count {
            Some(count) => format!("{region}={count}"),
            None => format!("{region}=min"),
        });
        caller.asked.note(&asked.collect::<Vec<_>>().join(" "));
        Ok((StatusCode::ACCEPTED, AcceptedDeploy::from(accepted)))
    })
    .await
}

#[cfg(test)]
mod tests;
