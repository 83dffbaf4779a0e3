//! Moves volumes to another host.

use super::volumes::{find, move_subject, move_view};
use crate::api::changes::{ChangeRequest, change};
use crate::api::{Api, Problem};
use crate::apps::drains;
use crate::apps::volume_moves::destination::{CandidateHost, MoveRefusal, MoveSubject, choose};
use crate::apps::volume_moves::{self, MoveEvent};
use crate::apps::volume_order::VolumeOrder;
use crate::apps::volumes::{is_outdated, users};
use crate::scheduler::{Load, Reservation};
use crate::state::store::Change;
use crate::state::store::objects::{DrainMarker, DrainRequest, VolumeSet};
use crate::state::world::World;
use atoll_api_types::states::MoveState;
use atoll_api_types::volumes::VolumeMoveView;
use atoll_model::Role;
use axum::extract::{Path, Query, State};
use axum::response::Response;
use http::StatusCode;
use serde::Deserialize;
use std::sync::Arc;

/// Names a host or a region.
#[derive(Debug, Deserialize)]
pub(in crate::api) struct Destination {
    pub(super) to: Option<String>,
}

/// Moves a set of volumes to another host, with their instance
#[utoipa::path(post, path = "/v1/volumes/{id}/move",
    params(("id" = String, Path,), ("Idempotency-Key" = Option<String>, Header,),
        ("to" = Option<String>, Query, description = "a host or a region; without it, another host of their region")),
    responses((status = 202, body = VolumeMoveView, description = "`GET /v1/volumes` shows its progress"),
        (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn create(
    State(api): State<Api>,
    Path(id): Path<String>,
    Query(Destination { to }): Query<Destination>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let (org, mut hosts, now_ms) = (request.caller.org.clone(), candidates(&api), api.context().now_ms);
    change(&api, request, move |change| {
        let set = find(change, &org, &id)?;
        let asked = ask_for(change, set, &mut hosts, to.as_deref(), now_ms)?;
        let view = asked.map_err(|why| {
            Problem::conflict("volumes-cannot-move", "The volumes can't move", why.to_string())
        })?;
        Ok((StatusCode::ACCEPTED, view))
    })
    .await
}

/// Cancels the move of a set of volumes
#[utoipa::path(delete, path = "/v1/volumes/{id}/move",
    params(("id" = String, Path,), ("Idempotency-Key" = Option<String>, Header,)),
    responses((status = 200, body = VolumeMoveView), (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn cancel(
    State(api): State<Api>,
    Path(id): Path<String>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let (org, by, context) = (request.caller.org.clone(), request.caller.name.clone(), api.context());
    change(&api, request, move |change| {
        let set = find(change, &org, &id)?;
        if !set.active_move().is_some_and(|now| now.phase.is_before_commit()) {
            let text = format!("nothing is being copied: the volumes are on host {}", set.host);
            return Err(Problem::conflict("no-move", "No move to cancel", text));
        }
        let set = volume_moves::advance(
            change,
            &context,
            set,
            MoveEvent::Aborted(format!("it was cancelled by {by}")),
        )?;
        Ok((StatusCode::OK, move_view(&set).unwrap_or_default()))
    })
    .await
}

/// Moves all volumes away from the hosts of a drain
#[utoipa::path(post, path = "/v1/drains/{name}/volume-moves",
    params(("name" = String, Path, description = "a node or a region that is drained"),
        ("Idempotency-Key" = Option<String>, Header,),
        ("to" = Option<String>, Query, description = "a host or a region; without it, other hosts of the same region")),
    responses((status = 202, body = Vec<VolumeMoveView>, description = "one for each set of volumes; `GET /v1/drains` shows their progress"),
        (status = 404, body = Problem)))]
pub(in crate::api) async fn create_for_drain(
    State(api): State<Api>,
    Path(name): Path<String>,
    Query(Destination { to }): Query<Destination>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let (mut hosts, drained, now_ms) =
        (candidates(&api), drains::drained_nodes(&api.store), api.context().now_ms);
    let is_named = |what: &DrainMarker| match what {
        DrainMarker::Node(node) => node.as_str() == name,
        DrainMarker::Region(region) => region.as_str() == name,
    };
    if !api.store.list::<DrainRequest>("").iter().any(|drain| is_named(&drain.what)) {
        return Err(Problem::not_found(format!("`{}` is not drained", name.escape_debug())));
    }
    change(&api, request, move |change| {
        let mut views = Vec::new();
        for set in change.list::<VolumeSet>("") {
            let is_there = set.host.as_str() == name || set.region.as_str() == name;
            if !is_there || !drained.contains_key(&set.host) || set.removing {
                continue;
            }
            let (under_way, subject) = (set.active_move().and_then(|_| move_view(&set)), move_subject(&set));
            let refused = |why: MoveRefusal| VolumeMoveView {
                state: MoveState::Refused,
                failure: why.to_string(),
                ..subject
            };
            views.push(match under_way {
                Some(view) => view,
                None => ask_for(change, set, &mut hosts, to.as_deref(), now_ms)?.unwrap_or_else(refused),
            });
        }
        Ok((StatusCode::ACCEPTED, views))
    })
    .await
}

fn ask_for(
    change: &mut Change<'_>,
    set: VolumeSet,
    Candidates { hosts, world, load }: &mut Candidates,
    to: Option<&str>,
    now_ms: u64,
) -> Result<Result<VolumeMoveView, MoveRefusal>, Problem> {
    if is_outdated(world, &users(change.list(&format!("{}/", set.cluster)), &set.id)) {
        return Ok(Err(MoveRefusal::Outdated));
    }
    let order = VolumeOrder::read(change, &set.cluster);
    let siblings = Vec::from_iter(order.active().cloned());
    let subject = MoveSubject { set: &set, siblings: &siblings, spec: order.spec.as_ref() };
    let to = match choose(subject, hosts, (world, load), to) {
        Ok(to) => to,
        Err(refusal) => return Ok(Err(refusal)),
    };
    load.add(&set.cluster, &to.host, reservation(&order));
    Ok(Ok(move_view(&volume_moves::request(change, set, to, now_ms)?).unwrap_or_default()))
}

fn reservation(order: &VolumeOrder) -> Reservation {
    order.spec.as_ref().map_or(Reservation::INSTANCE, Reservation::of)
}

/// The live hosts, with the load that they have after the moves that were asked for.
struct Candidates {
    hosts: Vec<CandidateHost>,
    world: Arc<World>,
    load: Load,
}

fn candidates(api: &Api) -> Candidates {
    let (world, drained) = (api.world(), drains::drained_nodes(&api.store));
    let load = api.store.read(|store| {
        let mut load = Load::read(store, |_| true);
        for set in store.list::<VolumeSet>("").iter().filter(|set| set.active_move().is_some()) {
            load.add(
                &set.cluster,
                &set.next_location().host,
                reservation(&VolumeOrder::read(store, &set.cluster)),
            );
        }
        load
    });
    let hosts = world.alive_with(Role::Host).map(|(name, seen)| {
        let features = seen.facts.host_features.unwrap_or_default();
        CandidateHost {
            name: name.clone(),
            region: seen.region.clone(),
            is_connected: api.attached.is_attached(name),
            takes_instances: seen.takes_instances() && !drained.contains_key(name),
            moves_volumes: features.volume_moves,
            has_engine: features.container_engine,
        }
    });
    Candidates { hosts: hosts.collect(), world, load }
}
