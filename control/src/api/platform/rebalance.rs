//! Evens out the instances on a region's hosts.

use crate::api::changes::{ChangeRequest, change};
use crate::api::{Api, Problem};
use crate::apps::rebalance::{self, Round};
use crate::state::store::Change;
use crate::state::store::objects::{Placement, PlacementState};
use atoll_api_types::nodes::{InstanceLocation, InstanceMove, RebalancePlan};
use atoll_model::{ClusterName, NodeName};
use axum::Json;
use axum::extract::Query;
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use serde::Deserialize;
use std::collections::BTreeSet;

#[derive(Debug, Deserialize)]
pub(in crate::api) struct PlanQuery {
    #[serde(default)]
    services: String,
}

/// The next moves that would even the hosts out
#[utoipa::path(get, path = "/v1/rebalance",
    params(("services" = Option<String>, Query, description = "up to 8 services, as `org/app/service` with commas between, for `instances`")),
    responses((status = 200, body = RebalancePlan)))]
pub(in crate::api) async fn show(
    State(api): State<Api>,
    Query(query): Query<PlanQuery>,
) -> Json<RebalancePlan> {
    let clusters = query.services.split(',').filter_map(|name| name.parse().ok()).take(rebalance::MOVES_MAX);
    Json(api.store.read(|store| {
        let round = rebalance::plan(store, &api.world());
        let clusters = BTreeSet::from_iter(clusters.chain(round.pending.iter().cloned()));
        RebalancePlan { instances: instances(store, clusters.into_iter()), ..view(&round) }
    }))
}

/// Starts the next moves that even the hosts out
#[utoipa::path(post, path = "/v1/rebalance", params(("Idempotency-Key" = Option<String>, Header,)),
    responses((status = 202, body = RebalancePlan)))]
pub(in crate::api) async fn start(
    State(api): State<Api>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let world = api.world();
    change(&api, request, move |change| {
        let round = rebalance::plan(change, &world);
        rebalance::start(change, &round)?;
        let instances = instances(change, round.moves.iter().map(|(one, _)| one.cluster.clone()));
        Ok((StatusCode::ACCEPTED, RebalancePlan { instances, ..view(&round) }))
    })
    .await
}

/// Cancels the moves that are pending
#[utoipa::path(delete, path = "/v1/rebalance", params(("Idempotency-Key" = Option<String>, Header,)),
    responses((status = 200, body = RebalancePlan, description = "`pending` has the services whose instances stay")))]
pub(in crate::api) async fn cancel(
    State(api): State<Api>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let world = api.world();
    change(&api, request, move |change| {
        let round = Round { moves: Vec::new(), ..rebalance::plan(change, &world) };
        rebalance::cancel(change, &round)?;
        Ok((StatusCode::OK, view(&round)))
    })
    .await
}

fn view(round: &Round) -> RebalancePlan {
    let describe = |(placement, target): &(Placement, NodeName)| InstanceMove {
        instance: placement.instance.to_string(),
        cluster: placement.cluster.to_string(),
        from: placement.host.to_string(),
        to: target.to_string(),
    };
    let [moves, pending_moves] =
        [&round.moves, &round.pending_moves].map(|all| all.iter().map(describe).collect());
    let pending = round.pending.iter().map(ToString::to_string).collect();
    RebalancePlan { moves, pending, pending_moves, instances: Vec::new() }
}

fn instances(store: &Change<'_>, clusters: impl Iterator<Item = ClusterName>) -> Vec<InstanceLocation> {
    let placements = clusters.flat_map(|cluster| store.list::<Placement>(&format!("{cluster}/")));
    let location =
        |one: Placement| InstanceLocation { cluster: one.cluster.to_string(), host: one.host.to_string() };
    placements.filter(|one| one.state == PlacementState::Run).map(location).collect()
}
