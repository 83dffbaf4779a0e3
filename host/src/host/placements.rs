//! Turns PLACEMENT and JOB records into orders.

use super::HostView;
use crate::fleet::{Assignment, InstanceCommand};
use crate::state::SavedCall;
use crate::supervisor::DesiredState;
use atoll_gossip::{Entry, Gossip, Subscription};
use atoll_model::build::BuildOrder;
use atoll_model::{InstanceId, Kind, NodeName, Protocol, ServiceSpec};
use atoll_wire::record::{self, Placement, placement};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tracing::warn;

/// Maximum wait for the placements that gossip knows already. A subscription delivers them at once, but stays silent if
/// there are none.
const KNOWN_WAIT: Duration = Duration::from_millis(500);

/// The host's placements that are known at its start.
pub(super) async fn known(subscription: &mut Subscription, name: &NodeName) -> Vec<InstanceCommand> {
    let first = tokio::time::timeout(KNOWN_WAIT, subscription.next()).await;
    first
        .ok()
        .flatten()
        .unwrap_or_default()
        .iter()
        .filter_map(|entry| read(entry, name, subscription))
        .collect()
}

/// Passes on every change until gossip or the fleet ends.
pub(super) async fn follow(
    mut subscription: Subscription,
    name: NodeName,
    orders: mpsc::Sender<InstanceCommand>,
) {
    while let Some(entries) = subscription.next().await {
        for order in entries.iter().filter_map(|entry| read(entry, &name, &subscription)) {
            if orders.send(order).await.is_err() {
                return;
            }
        }
    }
    // Gossip ends only with the node. Instances are supervised until the fleet ends.
    std::future::pending().await
}

/// Withdraws an earlier run's reports about instances that are no longer here.
pub(super) fn withdraw_stale(gossip: &Gossip, name: &NodeName, view: &HostView) {
    let told = [(Kind::INSTANCE, Kind::PLACEMENT), (Kind::JOB_STATE, Kind::JOB)];
    let entries = told
        .into_iter()
        .flat_map(|(told, placed)| gossip.entries(told).into_iter().map(move |entry| (entry, placed)));
    for (entry, placed) in entries {
        let Some(instance) = entry.key.strip_prefix(name.as_str()).and_then(|rest| rest.strip_prefix('/'))
        else {
            continue;
        };
        let placed = gossip.get(placed, &entry.scope, &entry.key).is_some_and(|found| !found.deleted);
        if !entry.deleted && !placed && !view.knows(instance) {
            gossip.withdraw(entry.kind, &entry.scope, &entry.key);
        }
    }
}

fn read(entry: &Arc<Entry>, name: &NodeName, from: &Subscription) -> Option<InstanceCommand> {
    from.applier().apply(entry, || Ok::<_, !>(order(entry, name))).ok()?
}

fn order(entry: &Arc<Entry>, name: &NodeName) -> Option<InstanceCommand> {
    let (host, instance) = entry.key.split_once('/')?;
    if host != name.as_str() {
        return None;
    }
    let instance: InstanceId = match instance.parse() {
        Ok(instance) => instance,
        Err(_) => {
            warn!(key = %entry.key, "a placement whose key is no instance is not followed");
            return None;
        }
    };
    let is_job = entry.kind == Kind::JOB;
    if entry.deleted {
        let told = if is_job { Kind::JOB_STATE } else { Kind::INSTANCE };
        return Some(InstanceCommand::Remove(told, instance));
    }
    let placed = entry.decode::<Placement>().map_err(|cause| cause.to_string());
    match placed.and_then(|placement| assignment(instance, placement)) {
        Ok(assignment) => Some(InstanceCommand::Place(Box::new(Assignment { is_job, ..assignment }))),
        Err(why) => {
            warn!(key = %entry.key, %why, "a placement that cannot be read is not followed");
            None
        }
    }
}

fn assignment(instance: InstanceId, placement: Placement) -> Result<Assignment, String> {
    let want = match placement.state() {
        placement::State::Run => DesiredState::Run,
        placement::State::Drain => DesiredState::Drain,
    };
    if placement.instance != instance.as_str() {
        return Err(format!("it speaks of {:?}", placement.instance));
    }
    let cluster = placement.cluster.parse().map_err(|cause| format!("{:?}: {cause}", placement.cluster))?;
    let older = |cause: String| {
        format!("this host does not understand the specification ({cause}); it may be older than control")
    };
    let volumes_exist = placement.volumes_origin() == placement::VolumesOrigin::Existing;
    let mut spec = placement.spec;
    let calls = spec.as_mut().map(|spec| std::mem::take(&mut spec.calls)).unwrap_or_default();
    let calls: Result<Vec<SavedCall>, String> = calls.into_iter().map(call).collect();
    let volumes = match spec.as_ref().map(|spec| spec.volume_set.as_str()) {
        None | Some("") => None,
        Some(set) => Some(set.parse().map_err(|_| format!("`{}` is no id of volumes", set.escape_debug()))?),
    };
    let spec = match spec {
        Some(spec) => ServiceSpec::try_from(spec).map_err(|cause| older(cause.to_string())),
        None => Err("the placement has no specification".to_owned()),
    };
    let (spec, calls) = match calls {
        Ok(calls) => (spec, calls),
        Err(why) => (Err(older(why)), Vec::new()),
    };
    let build = Some(placement.build).filter(|json| !json.is_empty()).map(|json| build_order(&json));
    let (spec, build) = match build.transpose() {
        Ok(build) => (spec, build),
        Err(why) => (Err(older(why)), None),
    };
    Ok(Assignment {
        build,
        instance,
        cluster,
        revision: placement.revision,
        want,
        spec,
        calls,
        is_job: false,
        volumes,
        volumes_exist,
        adopts_files: placement.adopts_files,
        isolate_by_default: placement.isolate_by_default,
        has_service_address: placement.has_service_address,
        inherited_hostname: placement.hostname.parse().ok(),
        hostname_region: placement.hostname_region.parse().ok(),
    })
}

fn build_order(json: &str) -> Result<BuildOrder, String> {
    let order: BuildOrder = serde_json::from_str(json).map_err(|cause| cause.to_string())?;
    order.cache.parse::<atoll_bundle::Digest>().map_err(|cause| format!("cache: {cause}"))?;
    order.recipe.fault().map_or(Ok(order), |(field, why)| Err(format!("{field}: {why}")))
}

fn call(call: record::Call) -> Result<SavedCall, String> {
    let protocol =
        Protocol::from_name(&call.protocol).ok_or_else(|| format!("unknown protocol `{}`", call.protocol))?;
    let cluster = call.cluster.parse().map_err(|cause| format!("`{}`: {cause}", call.cluster))?;
    Ok(SavedCall { variable: call.variable, cluster, protocol, port: 0 })
}
