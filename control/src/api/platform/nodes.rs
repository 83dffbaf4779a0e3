//! Nodes: list what they report, and remove one.

use crate::api::changes::{ChangeRequest, change};
use crate::api::{Api, Problem};
use crate::apps::nodes::expel;
use crate::apps::{Caller, drains};
use crate::scheduler::{Load, Reservation};
use crate::state::store::objects::{DrainMarker, Node, VolumeSet};
use atoll_api_types::nodes::{AnycastView, ControlView, DrainedBy, HostAbilities, NodeView};
use atoll_api_types::nodes::{CapacityView, ResourceAmounts};
use atoll_api_types::states::{AnycastState, NodeState};
use atoll_model::{NodeName, OrgName, Role, Roles};
use atoll_wire::record::HostCapacity;
use atoll_wire::record::anycast_address::Announcement;
use atoll_wire::record::{AnycastAddress, NodeFacts};
use axum::extract::{Path, State};
use axum::response::Response;
use axum::{Extension, Json};
use http::StatusCode;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::OwnedMutexGuard;

const fn capacity_view(capacity: HostCapacity, reserved: Reservation) -> CapacityView {
    let Reservation { memory_bytes, cpu_millis, disk_bytes, instances } = reserved;
    CapacityView {
        allocatable: ResourceAmounts {
            memory_bytes: capacity.memory_bytes,
            cpu_millis: capacity.cpu_millis,
            disk_bytes: capacity.disk_bytes,
            instances: capacity.instances_max,
        },
        reserved: ResourceAmounts { memory_bytes, cpu_millis, disk_bytes, instances },
        memory_used_percent: capacity.memory_used_percent,
        disk_used_percent: capacity.disk_used_percent,
    }
}

fn anycast_view(said: &AnycastAddress, alive: bool) -> AnycastView {
    let (state, reason) = match said.announcement() {
        _ if !alive => (AnycastState::Withdrawn, Some("the node is gone".to_owned())),
        Announcement::Withdrawn => (AnycastState::Withdrawn, Some(said.why.clone())),
        Announcement::Backup => (AnycastState::Backup, Some(said.why.clone())),
        Announcement::Announced => (AnycastState::Announced, Some(said.why.clone())),
    };
    AnycastView { address: said.address.clone(), state, reason: reason.filter(|why| !why.is_empty()) }
}

/// Lists the nodes
#[utoipa::path(get, path = "/v1/nodes", responses((status = 200, body = Vec<NodeView>)))]
pub(in crate::api) async fn list(
    State(api): State<Api>,
    Extension(_caller): Extension<Caller>,
) -> Json<Vec<NodeView>> {
    Json(views(&api))
}

pub(in crate::api) fn views(api: &Api) -> Vec<NodeView> {
    let world = api.world();
    let desired = api.store.desired();
    let newest = |scope: &str| {
        let revisions = desired.iter().filter(|record| record.scope == scope).map(|record| record.revision);
        revisions.max().unwrap_or(0)
    };
    let stored = api.store.list::<Node>("");
    let drained = drains::drained_nodes(&api.store);
    let conflicts = conflicts(world.nodes.values().filter(|seen| seen.alive).map(|seen| &seen.facts));
    let names: BTreeSet<&NodeName> = stored.iter().map(|node| &node.name).chain(world.nodes.keys()).collect();
    let seats = api.cluster.seats();
    let load = api.store.read(|store| Load::read(store, |_| true));
    let view = |name: &NodeName| {
        let joined = stored.iter().find(|node| node.name == *name);
        let seen = world.nodes.get(name);
        let roles = seen.map(|seen| seen.roles).or_else(|| joined.map(|node| node.roles)).unwrap_or_default();
        let region = seen.map(|seen| &seen.region).or_else(|| joined.map(|node| &node.region));
        let region = region.map(ToString::to_string).unwrap_or_default();
        let facts = seen.map(|seen| seen.facts.clone()).unwrap_or_default();
        let only_host = roles == Roles::NONE.with(Role::Host);
        let desired_version = newest(if only_host { &region } else { "" });
        let alive = seen.is_some_and(|seen| seen.alive);
        let attached = api.attached.is_attached(name);
        let removed = joined.is_some_and(|node| node.removed);
        let stale = !alive || (!roles.has(Role::Control) && facts.applied_version < desired_version);
        let identity_conflict = conflicts.get(name.as_str()).cloned().unwrap_or_default();
        let is = States {
            removed,
            conflict: !identity_conflict.is_empty(),
            alive,
            degraded: atoll_doctor::roles::failures(&facts).next().is_some(),
            draining: facts.draining,
            drained: drained.contains_key(name),
            stale,
        };
        let told = facts.latitude != 0.0 || facts.longitude != 0.0;
        let seat = seats.iter().find(|seat| seat.node == name.as_str());
        NodeView {
            control: (roles.has(Role::Control) && !removed).then(|| ControlView {
                leads: *name == api.leading_ca.own,
                api_address: facts.control.clone().unwrap_or_default().api_address,
                etcd: seat.map(|seat| seat.role.as_str().to_owned()),
                etcd_problem: seat.and_then(|seat| seat.problem.clone()),
            }),
            host: facts.host_features.map(|features| HostAbilities {
                probing: features.probes_builder || features.probes_engine,
                containers: features.container_engine,
                image_builds: features.image_builds,
            }),
            capacity: facts.host_capacity.map(|capacity| capacity_view(capacity, load.reserved(name))),
            labels: facts.labels.clone(),
            state: is.state(attached, roles),
            drained: drained.get(name).map(|input| DrainedBy {
                by: input.by.clone(),
                since_ms: input.since_ms,
                with_region: matches!(input.what, DrainMarker::Region(_)),
            }),
            latitude: told.then_some(facts.latitude),
            longitude: told.then_some(facts.longitude),
            anycast: facts.anycast.iter().map(|said| anycast_view(said, alive)).collect(),
            name: name.to_string(),
            site: joined.map_or_else(|| facts.site.clone(), |node| node.site.to_string()),
            region,
            roles: roles.iter().map(|role| role.to_string()).collect(),
            alive,
            attached,
            removed,
            draining: facts.draining,
            applied_version: facts.applied_version,
            applied_ms: facts.applied_ms,
            desired_version,
            stale,
            apply_errors: facts.apply_errors.iter().map(|e| format!("{}: {}", e.record, e.error)).collect(),
            gossip_address: facts.gossip_address,
            gateway_address: facts.gateway_address,
            edge_http_address: facts.edge_http_address,
            edge_https_address: facts.edge_https_address,
            admin_address: facts.admin_address,
            software_version: facts.software_version,
            started_ms: facts.started_ms,
            pid: facts.pid,
            certificate_not_after_ms: facts.certificate_not_after_ms,
            clock_correction_ms: facts.clock_correction_ms,
            written_ms: seen.map_or(0, |seen| seen.written_ms),
            identity_conflict,
        }
    };
    names.into_iter().map(view).collect()
}

/// The addresses of processes that share a node's identity, by node, collected from what all nodes report.
fn conflicts<'a>(facts: impl Iterator<Item = &'a NodeFacts>) -> BTreeMap<&'a str, Vec<String>> {
    let mut conflicts: BTreeMap<&str, BTreeSet<&String>> = BTreeMap::new();
    for conflict in facts.flat_map(|facts| &facts.identity_conflicts) {
        conflicts.entry(&conflict.node).or_default().extend(&conflict.addresses);
    }
    let few = |addresses: BTreeSet<&String>| addresses.into_iter().take(8).cloned().collect();
    conflicts.into_iter().map(|(node, addresses)| (node, few(addresses))).collect()
}

/// The facts from which a node's state is derived.
struct States {
    removed: bool,
    conflict: bool,
    alive: bool,
    degraded: bool,
    draining: bool,
    drained: bool,
    stale: bool,
}

impl States {
    fn state(&self, attached: bool, roles: Roles) -> NodeState {
        let needs_line = roles.has(Role::Edge) || roles.has(Role::Host);
        match () {
            () if self.removed => NodeState::Removed,
            () if self.conflict => NodeState::Conflict,
            () if !self.alive => NodeState::Gone,
            () if self.drained && self.draining => NodeState::Drained,
            () if self.drained || self.draining => NodeState::Draining,
            () if self.degraded => NodeState::Degraded,
            () if self.stale => NodeState::Stale,
            () if needs_line && !attached => NodeState::Detached,
            () => NodeState::Alive,
        }
    }
}

/// Removes a node
#[utoipa::path(delete, path = "/v1/nodes/{name}", params(("name" = String, Path,)),
    responses((status = 200, description = "it gets no new certificate and is denied everywhere; `volumes` lists the `id` and `cluster` of those on it"),
        (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn remove(
    State(api): State<Api>,
    Path(name): Path<String>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let caller = request.caller.clone();
    let name: NodeName =
        name.parse().map_err(|error: atoll_model::NameError| Problem::invalid("name", error.to_string()))?;
    let _retirement = release_control(&api, &name).await?;
    let regions = api.context.regions.all();
    let (trust_domain, org, by) = (api.ca.trust_domain().clone(), caller.org.clone(), caller.name.clone());
    let removed = name.clone();
    let response = change(&api, request, move |change| {
        let stored = change.get::<Node>(&format!("{org}/{name}"));
        let node = stored.ok_or_else(|| Problem::not_found(format!("no node `{name}` has joined")))?;
        expel(change, node, &trust_domain, &regions, &by)?;
        let sets = change.list::<VolumeSet>("");
        let volumes: Vec<serde_json::Value> = sets
            .iter()
            .filter(|set| set.host == name && !set.removing)
            .map(|set| serde_json::json!({ "id": set.id, "cluster": set.cluster.to_string() }))
            .collect();
        Ok((StatusCode::OK, serde_json::json!({ "name": name, "removed": true, "volumes": volumes })))
    })
    .await?;
    api.attached.detach(&removed);
    Ok(response)
}

/// Refuses to remove a control node without which no change could be made any more. One of two voters leaves etcd
/// first, and stays out for as long as the result is held.
pub(in crate::api) async fn release_control(
    api: &Api,
    name: &NodeName,
) -> Result<(OwnedMutexGuard<()>, Option<Arc<NodeName>>), Problem> {
    let lock = Arc::clone(&api.cluster.removal).lock_owned().await;
    // The quorum counts a node that was just removed, until etcd has voted on that.
    let is_removed = |voter: &NodeName| {
        api.store.get::<Node>(&format!("{}/{voter}", OrgName::default_org())).is_none_or(|node| node.removed)
    };
    let is_settled = |voters: &Vec<NodeName>| !voters.contains(name) || !voters.iter().any(is_removed);
    let _never_closed = api.cluster.quorum.subscribe().wait_for(is_settled).await.is_err();
    let (voters, is_spare) = (api.cluster.voters(), api.cluster.can_spare(name));
    let is_pair = voters.len() == 2 && voters.iter().all(|voter| voter.problem.is_none());
    let detail = match (*name == api.leading_ca.own, is_spare, is_pair) {
        (false, true, _) => return Ok((lock, None)),
        (false, false, true) => return Ok((lock, Some(api.cluster.retire(name).await))),
        (true, true, _) => "this control node leads: stop it, and remove it once another one leads",
        (true, false, true) => {
            "this control node leads, and the quorum needs it: run `systemctl restart atoll-node` there, and remove it \
             while it runs and the other one leads"
        }
        (_, false, false) => {
            "etcd would lose its quorum without this control node: remove those that are gone first, and join others"
        }
    };
    Err(Problem::conflict("control-node", "Not removable", detail))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_has_one_state() {
        let well = || States {
            removed: false,
            conflict: false,
            alive: true,
            degraded: false,
            draining: false,
            drained: false,
            stale: false,
        };
        let edge = Roles::NONE.with(Role::Edge);
        for (is, expected) in [
            (well(), "alive"),
            (States { removed: true, ..well() }, "removed"),
            (States { conflict: true, alive: false, ..well() }, "conflict"),
            (States { alive: false, draining: true, ..well() }, "gone"),
            (States { draining: true, ..well() }, "draining"),
            (States { drained: true, ..well() }, "draining"),
            (States { drained: true, draining: true, stale: true, ..well() }, "drained"),
            (States { degraded: true, stale: true, ..well() }, "degraded"),
            (States { stale: true, ..well() }, "stale"),
        ] {
            assert_eq!(is.state(true, edge).as_str(), expected);
        }
        assert_eq!(well().state(false, edge).as_str(), "detached");
        assert_eq!(well().state(false, Roles::NONE.with(Role::Gateway)).as_str(), "alive");
    }
}
