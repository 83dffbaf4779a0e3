//! Drains nodes and regions, and reports their progress.

use crate::api::apps::volumes::move_view;
use crate::api::changes::{ChangeRequest, change};
use crate::api::{Api, Problem};
use crate::apps::drains;
use crate::scheduler::Requirements;
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{
    DrainMarker, DrainRequest, Job, Node, Placement, PlacementState, Revision, VolumeSet,
};
use crate::state::world::{InstanceState, World};
use atoll_api_types::nodes::{DrainResponse, DrainView, DrainedNode, RemainingInstance};
use atoll_model::{ClusterName, InstanceId, NameError, NodeName, ObjectId, OrgName, RegionName, Role, Roles};
use atoll_process::clock::unix_ms;
use axum::Json;
use axum::extract::{Path, State};
use axum::response::Response;
use http::{Method, StatusCode};
use std::collections::{BTreeMap, BTreeSet};

/// Lists the drained nodes and regions, with their progress
#[utoipa::path(get, path = "/v1/drains", responses((status = 200, body = Vec<DrainView>)))]
pub(in crate::api) async fn list(State(api): State<Api>) -> Json<Vec<DrainView>> {
    let drain_requests = api.store.list::<DrainRequest>("");
    if drain_requests.is_empty() {
        return Json(Vec::new());
    }
    let picture = DrainSnapshot::of(&api);
    let view = |drain_request: DrainRequest| {
        let (kind, name) = named(&drain_request.what);
        let concerns = |node: &&Node| {
            picture.drained.contains(&node.name)
                && match &drain_request.what {
                    DrainMarker::Node(name) => node.name == *name,
                    DrainMarker::Region(region) => node.region == *region,
                }
        };
        let nodes = picture.nodes.iter().filter(concerns).map(|node| picture.node(node)).collect();
        DrainView {
            kind: kind.to_owned(),
            name,
            by: drain_request.by,
            since_ms: drain_request.since_ms,
            nodes,
        }
    };
    Json(drain_requests.into_iter().map(view).collect())
}

/// The data behind the answer, read once.
struct DrainSnapshot {
    world: std::sync::Arc<World>,
    nodes: Vec<Node>,
    drained: BTreeSet<NodeName>,
    placements: BTreeMap<NodeName, Vec<Placement>>,
    /// Clusters with healthy instances on hosts that are not drained.
    elsewhere: BTreeSet<String>,
    requirements: BTreeMap<InstanceId, Requirements>,
    /// The services whose volumes the instances mount.
    volume_owners: BTreeMap<InstanceId, ClusterName>,
    volumes: Vec<VolumeSet>,
    /// Whether the platform serves the zone's DNS records, or updates them elsewhere.
    manages_dns: bool,
}

impl DrainSnapshot {
    fn of(api: &Api) -> Self {
        let world = api.world();
        let drained: BTreeSet<NodeName> = drains::drained_nodes(&api.store).into_keys().collect();
        let mut placements = BTreeMap::<NodeName, Vec<Placement>>::new();
        let mut elsewhere = BTreeSet::new();
        // A job can't move: the node is safe to stop once it has ended.
        let jobs = api.store.list::<Job>("").into_iter().filter(Job::may_run);
        let jobs = jobs
            .filter_map(|job| job.as_placement())
            .map(|job| Placement { state: PlacementState::Drain, ..job });
        for placement in api.store.list::<Placement>("").into_iter().chain(jobs) {
            if drained.contains(&placement.host) {
                placements.entry(placement.host.clone()).or_default().push(placement);
                continue;
            }
            let seen = world.instances.get(&placement.instance);
            let healthy = seen.is_some_and(|seen| seen.state == InstanceState::Healthy);
            if placement.state == PlacementState::Run && healthy && world.is_alive(&placement.host) {
                elsewhere.insert(placement.cluster.to_string());
            }
        }
        let (mut requirements, mut volume_owners) = (BTreeMap::new(), BTreeMap::new());
        for Placement { instance, cluster, revision, .. } in placements.values().flatten() {
            let Some(Revision { spec, .. }) = api.store.get(RevisionKey(cluster, revision)) else { continue };
            requirements.insert(instance.clone(), Requirements::of(&spec));
            if !spec.shared_volumes.is_empty() {
                volume_owners.insert(instance.clone(), spec.volume_owner(cluster));
            }
        }
        Self {
            requirements,
            volume_owners,
            manages_dns: api.config.dns_update.is_some() || world.serves_dns(),
            world,
            nodes: api.store.list::<Node>(""),
            drained,
            placements,
            elsewhere,
            volumes: api.store.list(""),
        }
    }

    /// The volumes that keep an instance on its host: its own, or those that it shares, which it follows if they move.
    fn binding_volumes<'a>(&'a self, placement: &'a Placement) -> Option<&'a ObjectId> {
        let Some(owner) = self.volume_owners.get(&placement.instance) else {
            return placement.volumes.as_ref();
        };
        let mut sets = self.volumes.iter().filter(|set| set.cluster == *owner && set.is_usable());
        sets.find(|set| set.host == placement.host).map(|set| &set.id)
    }

    fn node(&self, node: &Node) -> DrainedNode {
        let seen = self.world.nodes.get(&node.name);
        let here = self.placements.get(&node.name).map_or(&[][..], Vec::as_slice);
        let takes = |name: &NodeName| !self.drained.contains(name);
        let can_move = |placement: &Placement| {
            let requirements = self.requirements.get(&placement.instance);
            let mut hosts = self.world.nodes.iter().filter(|(_, seen)| seen.region == node.region);
            self.binding_volumes(placement).is_none()
                && hosts.any(|(name, seen)| {
                    seen.takes_instances()
                        && takes(name)
                        && requirements.is_none_or(|all| all.check(&self.world, name, seen).is_ok())
                })
        };
        let (stay, move_): (Vec<&Placement>, Vec<&Placement>) =
            here.iter().partition(|placement| placement.state == PlacementState::Run && !can_move(placement));
        let alive = seen.is_some_and(|seen| seen.alive);
        let heard = seen.is_some_and(|seen| seen.facts.draining);
        let staying = |placement: &Placement| RemainingInstance {
            instance: placement.instance.to_string(),
            cluster: placement.cluster.to_string(),
            volumes: self.binding_volumes(placement).map(ToString::to_string),
            elsewhere: self.elsewhere.contains(&placement.cluster.to_string()),
        };
        // Volumes without an instance stay too, as after a suspension or a scale-down.
        let free = self.volumes.iter().filter(|set| {
            set.host == node.name
                && set.is_usable()
                && stay.iter().all(|one| one.volumes.as_ref() != Some(&set.id))
        });
        let free = free.map(|set| RemainingInstance {
            instance: String::new(),
            cluster: set.cluster.to_string(),
            volumes: Some(set.id.to_string()),
            elsewhere: self.elsewhere.contains(&set.cluster.to_string()),
        });
        let leaves =
            |set: &&VolumeSet| set.latest_move.as_ref().is_some_and(|now| now.from.host == node.name);
        let volume_moves: Vec<_> = self.volumes.iter().filter(leaves).filter_map(move_view).collect();
        // An anycast address is withdrawn, and its records stay right.
        let unmanaged = seen.filter(|seen| !self.manages_dns && seen.facts.anycast.is_empty());
        let stays = |role| {
            self.world
                .alive_with(role)
                .any(|(name, seen)| seen.region == node.region && seen.facts.runs(role) && takes(name))
        };
        DrainedNode {
            last_gateway: node.roles.has(Role::Gateway) && stays(Role::Host) && !stays(Role::Gateway),
            unmanaged_addresses: unmanaged
                .map(|seen| seen.facts.public_addresses.clone())
                .unwrap_or_default(),
            name: node.name.to_string(),
            region: node.region.to_string(),
            roles: node.roles.iter().map(|role| role.to_string()).collect(),
            alive,
            heard,
            moving: move_.len(),
            stay: stay.iter().copied().map(staying).chain(free).collect(),
            safe: (heard || !alive) && move_.is_empty() && volume_moves.iter().all(|now| now.is_over()),
            volume_moves,
        }
    }
}

fn named(what: &DrainMarker) -> (&'static str, String) {
    match what {
        DrainMarker::Node(name) => ("node", name.to_string()),
        DrainMarker::Region(name) => ("region", name.to_string()),
    }
}

/// Drains a node
#[utoipa::path(put, path = "/v1/nodes/{name}/drain",
    params(("name" = String, Path,), ("Idempotency-Key" = Option<String>, Header,)),
    responses((status = 200, body = DrainResponse), (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn node_on(
    State(api): State<Api>,
    Path(name): Path<String>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    set(&api, DrainMarker::Node(parse("name", &name)?), request).await
}

/// Ends a node's drain
#[utoipa::path(delete, path = "/v1/nodes/{name}/drain",
    params(("name" = String, Path,), ("Idempotency-Key" = Option<String>, Header,)),
    responses((status = 200, body = DrainResponse), (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn node_off(
    State(api): State<Api>,
    Path(name): Path<String>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    set(&api, DrainMarker::Node(parse("name", &name)?), request).await
}

/// Drains a region
#[utoipa::path(put, path = "/v1/regions/{region}/drain",
    params(("region" = String, Path,), ("Idempotency-Key" = Option<String>, Header,)),
    responses((status = 200, body = DrainResponse), (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn region_on(
    State(api): State<Api>,
    Path(region): Path<String>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    set(&api, DrainMarker::Region(parse("region", &region)?), request).await
}

/// Ends a region's drain
#[utoipa::path(delete, path = "/v1/regions/{region}/drain",
    params(("region" = String, Path,), ("Idempotency-Key" = Option<String>, Header,)),
    responses((status = 200, body = DrainResponse), (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn region_off(
    State(api): State<Api>,
    Path(region): Path<String>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    set(&api, DrainMarker::Region(parse("region", &region)?), request).await
}

fn parse<T: std::str::FromStr<Err = NameError>>(place: &str, text: &str) -> Result<T, Problem> {
    text.parse().map_err(|error: NameError| Problem::invalid(place, error.to_string()))
}

async fn set(api: &Api, what: DrainMarker, request: ChangeRequest) -> Result<Response, Problem> {
    let on = request.method == Method::PUT;
    let regions = api.context.regions.all();
    let now_ms = unix_ms();
    let by = request.caller.name.clone();
    change(api, request, move |change| {
        let region = region_of(change, &regions, &what)?;
        let (kind, name) = named(&what);
        let mut answer = DrainResponse { kind: kind.to_owned(), name, drained: on, with_region: None };
        if on {
            tracing::warn!(kind, name = answer.name, by, "drained");
            drains::drain(change, DrainRequest { what, by, since_ms: now_ms }, &region)?;
        } else {
            let was_drained = drains::end(change, &what, &region);
            tracing::warn!(kind, name = answer.name, by, was_drained, "the drain is over");
            let whole = DrainMarker::Region(region.clone()).to_string();
            let still = matches!(what, DrainMarker::Node(_)) && change.get::<DrainRequest>(&whole).is_some();
            answer.with_region = still.then(|| region.to_string());
            answer.drained = still;
        }
        Ok((StatusCode::OK, answer))
    })
    .await
}

/// The region that a drain request concerns. Fails if the node or region does not exist.
fn region_of(
    change: &crate::state::store::Change<'_>,
    regions: &[RegionName],
    what: &DrainMarker,
) -> Result<RegionName, Problem> {
    match what {
        DrainMarker::Region(region) if regions.contains(region) => Ok(region.clone()),
        DrainMarker::Region(region) => {
            let known = regions.iter().map(RegionName::as_str).collect::<Vec<_>>().join(", ");
            Err(Problem::not_found(format!("there is no region `{region}`; the regions are {known}")))
        }
        DrainMarker::Node(name) => {
            let stored = change.get::<Node>(&format!("{}/{name}", OrgName::default_org()));
            let node = stored
                .filter(|node| !node.removed)
                .ok_or_else(|| Problem::not_found(format!("there is no node `{name}`")))?;
            if node.roles == Roles::NONE.with(Role::Control) {
                let detail = "this is the control node: it serves no requests that could go elsewhere";
                return Err(Problem::new(StatusCode::CONFLICT, "control-node", "Not drainable", detail));
            }
            Ok(node.region)
        }
    }
}

#[cfg(test)]
mod tests;
