//! Builds the [`World`], control's view of nodes and instances, from gossip's records and membership.

use crate::state::attach::AttachedNodes;
use crate::state::world::{EndpointReport, Instances, NodeSeen, ObservedInstance, World};
use atoll_gossip::{Entry, Gossip, Members, Owner, Scope};
use atoll_model::{InstanceId, Kind, NodeName, Role};
use atoll_process::Drain;
use atoll_wire::record::{self, NodeFacts};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How long changes are gathered before the world is updated: they come in bursts.
const GATHER: Duration = Duration::from_millis(10);

/// How often the connections of hosts are looked at.
const CONNECTIONS_EVERY: Duration = Duration::from_millis(250);

/// Follows gossip until the drain starts or gossip ends.
pub(crate) async fn run(
    gossip: Gossip,
    own: NodeName,
    attached: AttachedNodes,
    sender: watch::Sender<Arc<World>>,
    drain: Drain,
) {
    let kinds = [Kind::NODE, Kind::REGION_NODE, Kind::INSTANCE, Kind::JOB_STATE, Kind::OUTSIDE];
    let mut records = gossip.subscribe(&kinds);
    let mut members = gossip.members();
    let mut world = World::default();
    loop {
        tokio::select! {
            () = drain.draining() => return,
            entries = records.next() => match entries {
                None => return,
                Some(entries) => entries.iter().for_each(|entry| apply(&mut world, entry)),
            },
            changed = members.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(CONNECTIONS_EVERY) => if detached(&world, &attached) == world.detached { continue },
        }
        set_alive(&mut world, &members.borrow_and_update(), &own);
        world.detached = detached(&world, &attached);
        sender.send_replace(Arc::new(world.clone()));
        tokio::time::sleep(GATHER).await;
    }
}

fn detached(world: &World, attached: &AttachedNodes) -> BTreeSet<NodeName> {
    world
        .alive_with(Role::Host)
        .map(|(name, _)| name)
        .filter(|name| !attached.is_responsive(name))
        .cloned()
        .collect()
}

pub(crate) fn set_alive(world: &mut World, members: &Members, own: &NodeName) {
    world.cut_off.clear();
    for (name, seen) in &mut world.nodes {
        seen.alive = name == own || members.find(name).is_some();
        let is_in_region = || {
            let of_region = members.alive(&Scope::Region(seen.region.clone()));
            of_region.binary_search_by(|member| member.name.cmp(name)).is_ok()
        };
        if seen.serves(Role::Host) && name != own && !is_in_region() {
            world.cut_off.insert(name.clone());
        }
    }
}

pub(crate) fn apply(world: &mut World, entry: &Arc<Entry>) {
    let Owner::Node(owner) = &entry.owner else { return };
    match entry.kind {
        Kind::INSTANCE => apply_instance(&mut world.instances, owner, entry),
        Kind::JOB_STATE => apply_instance(&mut world.jobs, owner, entry),
        Kind::OUTSIDE => apply_endpoints(world, owner, entry),
        _ => apply_node(world, owner, entry),
    }
}

fn apply_instance(instances: &mut Instances, host: &NodeName, entry: &Arc<Entry>) {
    let id = entry.key.split_once('/').and_then(|(_, id)| id.parse::<InstanceId>().ok());
    let Some(id) = id else { return };
    if entry.deleted {
        // Only the instance's current host may remove it: another host may run it by now.
        if instances.get(&id).is_some_and(|seen| seen.host == *host) {
            instances.remove(&id);
        }
        return;
    }
    match entry.decode::<record::Instance>() {
        Ok(facts) => {
            let report = ObservedInstance::from_record(host.clone(), entry.scope.as_str(), facts);
            instances.insert(&id, report.following(instances.get(&id), Instant::now()));
        }
        Err(error) => tracing::warn!(key = %entry.key, %error, "an instance's record cannot be read"),
    }
}

fn apply_endpoints(world: &mut World, gateway: &NodeName, entry: &Arc<Entry>) {
    let key = format!("{}/{}", entry.scope.as_str(), entry.key);
    if entry.deleted {
        // A gateway withdraws its report after another one has taken over.
        if world.endpoints.get(&key).is_some_and(|report| report.gateway == *gateway) {
            world.endpoints.remove(&key);
        }
        return;
    }
    match entry.decode() {
        Ok(state) => {
            drop(world.endpoints.insert(&key, Arc::new(EndpointReport { gateway: gateway.clone(), state })))
        }
        Err(error) => tracing::warn!(key, %error, "a report about endpoints cannot be read"),
    }
}

/// Updates a node from its record. A gateway publishes one in both scopes; the global one takes precedence, because it
/// can be compared with desired state of the same scope.
fn apply_node(world: &mut World, owner: &NodeName, entry: &Arc<Entry>) {
    if entry.deleted {
        if world.nodes.get(owner).is_some_and(|seen| seen.kind == entry.kind) {
            world.nodes.remove(owner);
        }
        return;
    }
    let Ok(facts) = entry.decode::<NodeFacts>() else {
        tracing::warn!(node = %owner, "a node's record cannot be read");
        return;
    };
    // Within a kind, gossip only passes on newer records. The writer's clock is ignored, since it may have been set
    // back.
    let outranked = |seen: &NodeSeen| seen.kind != entry.kind && seen.kind == Kind::NODE;
    if world.nodes.get(owner).is_some_and(outranked) {
        return;
    }
    let alive = world.nodes.get(owner).is_some_and(|seen| seen.alive);
    // Roles and region come from the certificate, not from the record.
    let seen = NodeSeen {
        roles: entry.signer.roles,
        region: entry.signer.region.clone(),
        alive,
        facts,
        written_ms: entry.written_ms,
        kind: entry.kind,
    };
    world.nodes.insert(owner.clone(), seen);
}
