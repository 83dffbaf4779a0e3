//! Evens out the instances on a region's hosts.

use crate::api::changes::{ChangeRequest, change};
use crate::api::{Api, Problem};
use crate::apps::rebalance::{self, Round};
use atoll_api_types::nodes::{InstanceMove, RebalancePlan};
use axum::Json;
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;

/// The next moves that would even the hosts out
#[utoipa::path(get, path = "/v1/rebalance", responses((status = 200, body = RebalancePlan)))]
pub(in crate::api) async fn show(State(api): State<Api>) -> Json<RebalancePlan> {
    Json(view(&api.store.read(|store| rebalance::plan(store, &api.world()))))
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
        Ok((StatusCode::ACCEPTED, view(&round)))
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
    let moves = round.moves.iter().map(|(placement, target)| InstanceMove {
        instance: placement.instance.to_string(),
        cluster: placement.cluster.to_string(),
        from: placement.host.to_string(),
        to: target.to_string(),
    });
    RebalancePlan { moves: moves.collect(), pending: round.pending.iter().map(ToString::to_string).collect() }
}
