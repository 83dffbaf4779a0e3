//! Summaries: a running app, the platform's readiness, and removals that are held back.

use super::deploys::status as deploy_status;
use super::lists::{instances_of, services_of};
use crate::api::app_filter::{app_name, no_app};
use crate::api::{Api, Problem};
use crate::apps::Caller;
use crate::apps::node_support::shares_network;
use crate::apps::volume_order::VolumeOrder;
use crate::apps::{suspension, volumes};
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{App, Backups, PlatformDefaults, VolumeSet};
use atoll_api_types::apps::{AppStatus, CollectorFailure, EdgeView};
use atoll_api_types::deploys::DeployStatus;
use atoll_api_types::nodes::{Ready, RegionReady};
use atoll_model::{ClusterName, Role};
use axum::extract::{Path, Query, State};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use http::StatusCode;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

fn backup_failure(api: &Api, cluster: &ClusterName) -> Option<String> {
    let order = api.store.read(|store| VolumeOrder::read(store, cluster));
    order.spec.as_ref().filter(|spec| !spec.backup.off)?;
    let mut all = order.active().filter_map(|set| api.store.get::<Backups>(&Backups::tail(cluster, &set.id)));
    all.find_map(|backups| {
        let damage = Some(&backups.verification.failure).filter(|cause| !cause.is_empty());
        backups
            .problem()
            .or_else(|| damage.map(|cause| format!("the verification of its backups failed: {cause}")))
            .or_else(|| backups.incompleteness())
    })
}

/// An app's last deploy, services, instances and edges
#[utoipa::path(get, path = "/v1/status/{app}",
    params(("app" = String, Path,),),
    responses((status = 200, body = AppStatus), (status = 404, body = Problem), (status = 422, body = Problem)))]
pub(in crate::api) async fn app(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(app): Path<String>,
) -> Result<Json<AppStatus>, Problem> {
    let app = app_name(&app)?;
    let found = api.store.get::<App>(AppKey(&caller.org, &app));
    let stored = found.ok_or_else(|| api.store.read(|store| no_app(store, &caller, &app)))?;
    let prefix = format!("{}/{app}/", caller.org);
    let instances = instances_of(&api, &prefix);
    let mut services = services_of(&api, &prefix);
    services.iter_mut().for_each(|service| service.warnings.extend(api.lease_status().replacement()));
    let refusal = api.store.read(|store| suspension::check(store, &caller.org)).err();
    services
        .iter_mut()
        .for_each(|service| service.warnings.extend(refusal.as_ref().map(ToString::to_string)));
    if let Some(service) = services.first_mut() {
        service
            .warnings
            .extend(api.store.read(|store| crate::apps::sources::warning(store, &caller.org, &app)));
    }
    let world = api.world();
    let edges = world.alive_with(Role::Edge).map(|(name, seen)| EdgeView {
        node: name.to_string(),
        site: seen.facts.site.clone(),
        http_address: seen.facts.edge_http_address.clone(),
        https_address: seen.facts.edge_https_address.clone(),
    });
    let failure = api.traffic.state().collector_error(&format!("{}/{app}", caller.org));
    let sets = api.store.list::<VolumeSet>(&prefix);
    for cluster in BTreeSet::from_iter(sets.iter().map(|set| &set.cluster)) {
        if let Some(service) = services.iter_mut().find(|service| service.service == cluster.service.as_str())
        {
            service.warnings.extend(backup_failure(&api, cluster));
        }
    }
    let missing_volumes = sets.iter().filter(|set| set.is_usable()).filter_map(|set| {
        let users = volumes::users(api.store.list(&format!("{}/", set.cluster)), &set.id);
        Some(format!("{}: {}", set.cluster.service, volumes::why_missing(&api.store, &world, set, &users)?))
    });
    let deploy: Option<DeployStatus> =
        deploy_status(&api, &caller, stored.deploy.as_str()).ok().map(Into::into);
    let mut clusters = api.store.read(|store| crate::apps::quorum::at_risk(store, &world, &caller.org, &app));
    // During a deploy, one member is always being replaced.
    let is_deploying = deploy.as_ref().is_some_and(|deploy| deploy.ended_ms.is_none());
    clusters.retain(|members| members.has_lost_host() || !is_deploying);
    Ok(Json(AppStatus {
        quorum_warnings: clusters.iter().map(ToString::to_string).collect(),
        clustered_services: api
            .store
            .read(|store| crate::apps::quorum::clustered_services(store, &caller.org, &app)),
        restart_warnings: api
            .store
            .read(|store| crate::apps::sentinel::restart_warnings(store, &caller.org, &app)),
        collector_error: failure.map(|(failed, at_ms)| CollectorFailure {
            endpoint: failed.endpoint,
            error: failed.error,
            at_ms,
        }),
        suspended: refusal.is_some(),
        lacks_bucket: api.config.lacks_bucket() && !sets.is_empty(),
        missing_volumes: missing_volumes.collect(),
        id: stored.id.to_string(),
        app: app.to_string(),
        created_ms: stored.created_ms,
        urls: services.iter().filter_map(|service| service.url.clone()).collect(),
        deploy,
        instances,
        edges: edges.collect(),
        services,
    }))
}

/// Whether the platform and each region are ready
#[utoipa::path(get, path = "/v1/ready",
    responses((status = 200, body = Ready), (status = 503, body = Ready)))]
pub(in crate::api) async fn ready(State(api): State<Api>) -> Response {
    let world = api.world();
    let mut regions: BTreeMap<String, RegionReady> =
        api.context.regions.all().iter().map(|region| (region.to_string(), RegionReady::default())).collect();
    let defaults: PlatformDefaults = api.store.get(PlatformDefaults::TAIL).unwrap_or_default();
    for (name, seen) in world.nodes.iter().filter(|(_, seen)| seen.alive && !seen.facts.draining) {
        let Some(region) = regions.get_mut(seen.region.as_str()) else { continue };
        region.edge |= seen.serves(Role::Edge) && api.attached.is_attached(name);
        region.gateway |= seen.roles.has(Role::Gateway) && !seen.facts.gateway_address.is_empty();
        region.host |= seen.serves(Role::Host) && api.attached.is_attached(name);
        // Containers go to a host that has an engine, if the region has one.
        region.lacks_container_engine |= !seen.may_have_engine() && !world.is_unfit(name, true);
        region.lacks_private_networks |=
            seen.facts.host_egress.is_some_and(|host| shares_network(&host, &defaults));
    }
    let edges = world.alive_with(Role::Edge).filter(|(name, _)| api.attached.is_attached(name)).count();
    for region in regions.values_mut() {
        // An edge in another region can serve one that has none.
        region.warm = region.gateway && region.host && edges > 0;
    }
    let ready = !regions.is_empty() && regions.values().all(|region| region.warm);
    let status = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, Json(Ready { ready, regions, edges, held: api.held.count() })).into_response()
}

/// Lists the removals that wait for a confirmation
#[utoipa::path(get, path = "/v1/held", responses((status = 200, description =
    "records that gossip holds and the store does not, whose removal waits", body = Vec<String>)))]
pub(in crate::api) async fn held(State(api): State<Api>) -> Json<Vec<String>> {
    Json(api.held.names())
}

/// The number of records that the operator has reviewed.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(in crate::api) struct ConfirmedCount {
    count: Option<usize>,
}

/// Confirms the removals that are held back
#[utoipa::path(post, path = "/v1/held/confirm",
    params(("count" = Option<u64>, Query, description = "only if so many are held back now")),
    responses((status = 202, description = "they are removed now"), (status = 409, body = Problem)))]
pub(in crate::api) async fn confirm_held(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(ConfirmedCount { count: wanted }): Query<ConfirmedCount>,
) -> Result<(StatusCode, Json<serde_json::Value>), Problem> {
    let count = api.held.count();
    if wanted.is_some_and(|wanted| wanted != count) {
        let detail = format!("{count} records are held back now: look at them again");
        return Err(Problem::conflict("count-differs", "It has changed", detail));
    }
    tracing::warn!(count, by = caller.name, "held removals confirmed");
    api.held.confirm();
    Ok((StatusCode::ACCEPTED, Json(serde_json::json!({ "confirmed": count }))))
}
