//! Makes a store that was restored from a backup agree with what has happened since, before it publishes anything.
//!
//! The store decides what should run. It can't know what does run, which nodes have joined or were removed, or which
//! volumes exist: gossip still has that, in the records of the store before. Instances that are adopted here are then
//! replaced one by one, as in a deploy.

use crate::apps::{Context, object_id, records, volume_order};
use crate::state::store::objects::{
    ControlBackups, Node, Placement, PlacementState, RestoreMarker, Service, VolumeSet,
};
use crate::state::store::{Change, Store, StoreError};
use atoll_gossip::{Entry, Gossip, Scope};
use atoll_model::{Kind, NodeName, OrgName, RegionName, Role};
use atoll_process::clock::unix_ms;
use atoll_wire::record;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a control on a new machine waits for the records of other nodes.
const GOSSIP_WAIT: Duration = Duration::from_secs(20);
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Time for the nodes' own records, which arrive beside desired state.
const SETTLE: Duration = Duration::from_secs(2);

/// What nodes still have of the store before.
#[derive(Debug, Clone, Default)]
pub(crate) struct ObservedState {
    /// The regions whose records are known. Of others, the backup's placements stay.
    pub regions: BTreeSet<RegionName>,
    pub placements: Vec<(RegionName, record::Placement)>,
    /// The nodes whose records gossip has, as their certificates describe them.
    pub nodes: Vec<Node>,
    pub denials: Vec<(NodeName, record::Denial)>,
}

/// Adopts what runs, if the store was just restored.
pub(crate) async fn reconcile(store: &Store, gossip: &Gossip, context: &Context, own: &NodeName) {
    if store.get::<RestoreMarker>(RestoreMarker::TAIL).is_none() {
        return;
    }
    keep_regions(store, gossip, context).await;
    wait_for_records(store, gossip).await;
    let context = Context { now_ms: unix_ms(), ..context.clone() };
    let mut remains = ObservedState::of(gossip, context.now_ms);
    // This node has registered itself. Its records may have a later epoch than its TLS certificate, which would be refused.
    remains.nodes.retain(|node| node.name != *own);
    if let Err(error) = store.change(move |change| adopt(change, &context, remains)).await {
        tracing::error!(%error, "the restored store could not adopt what runs; those instances stop at once");
    }
}

/// Regions that came after the backup stay, as their nodes do.
async fn keep_regions(store: &Store, gossip: &Gossip, context: &Context) {
    let published = gossip.published(Kind::REGION).into_iter().filter_map(|entry| entry.key.parse().ok());
    let nodes = store.list::<Node>("").into_iter().filter(|node| !node.removed && node.roles.has(Role::Host));
    let found: Vec<RegionName> = published.chain(nodes.map(|node| node.region)).collect();
    found.iter().for_each(|region| gossip.join_region(region.clone()));
    let regions = context.regions.clone();
    let kept = store.change(move |change| {
        found.iter().for_each(|region| regions.add(change, region, unix_ms()));
        Ok::<_, StoreError>(())
    });
    if let Err(error) = kept.await {
        tracing::error!(%error, "the restored store could not keep the regions that came after the backup");
    }
}

async fn wait_for_records(store: &Store, gossip: &Gossip) {
    let nodes = store.list::<Node>("");
    let others = || nodes.iter().filter(|node| !node.removed && !node.roles.has(Role::Control));
    let is_expected = |scope: &&Scope| match scope {
        Scope::Global => others().any(|node| node.roles.has(Role::Edge) || node.roles.has(Role::Gateway)),
        Scope::Region(region) => others().any(|node| node.region == *region && node.roles.has(Role::Host)),
    };
    let is_complete =
        || gossip.scopes().iter().filter(is_expected).all(|scope| gossip.desired_version(scope).1 > 0);
    if is_complete() {
        return;
    }
    tracing::info!("the store was restored; waiting for other nodes to say what runs");
    let deadline = Instant::now() + GOSSIP_WAIT;
    while !is_complete() && Instant::now() < deadline {
        sleep(LOOK_EVERY).await;
    }
    sleep(SETTLE).await;
}

impl ObservedState {
    fn of(gossip: &Gossip, now_ms: u64) -> Self {
        let region_of = |scope: &Scope| match scope {
            Scope::Region(region) => Some(region.clone()),
            Scope::Global => None,
        };
        let scopes = gossip.scopes();
        let known = scopes.iter().filter(|scope| gossip.desired_version(scope).1 > 0);
        let node = |entry: &Arc<Entry>| Node {
            org: OrgName::default_org(),
            name: entry.signer.node.clone(),
            site: entry.signer.site.clone(),
            region: entry.signer.region.clone(),
            roles: entry.signer.roles,
            epoch: entry.signer.epoch,
            joined_ms: now_ms,
            removed: false,
        };
        let placement = |entry: &Arc<Entry>| Some((region_of(&entry.scope)?, entry.decode().ok()?));
        let denial = |entry: &Arc<Entry>| Some((entry.key.parse().ok()?, entry.decode().ok()?));
        Self {
            regions: known.filter_map(region_of).collect(),
            placements: gossip.published(Kind::PLACEMENT).iter().filter_map(placement).collect(),
            nodes: [Kind::NODE, Kind::REGION_NODE]
                .map(|kind| gossip.published(kind))
                .iter()
                .flatten()
                .map(node)
                .collect(),
            denials: gossip.published(Kind::DENIAL).iter().filter_map(denial).collect(),
        }
    }
}

/// Stores the nodes, volumes and instances that exist, and forgets instances that have ended since the backup.
pub(crate) fn adopt(
    change: &mut Change<'_>,
    context: &Context,
    remains: ObservedState,
) -> Result<(), StoreError> {
    adopt_nodes(change, context, remains.nodes, remains.denials)?;
    let running: BTreeSet<&str> = remains.placements.iter().map(|(_, body)| body.instance.as_str()).collect();
    volume_order::pin_all(change)?;
    let (stored, sets_before) = (change.list::<Placement>(""), change.list::<VolumeSet>(""));
    for placement in &stored {
        if remains.regions.contains(&placement.region) && !running.contains(placement.instance.as_str()) {
            records::displace(change, placement);
        }
    }
    for (region, body) in &remains.placements {
        if let Some(placement) = placement_of(region, body, context.now_ms) {
            adopt_instance(change, &placement, body, context.now_ms)?;
        }
    }
    supersede_volumes(change, &stored)?;
    volume_order::put_running_first(change)?;
    // The backup's records don't lead to a region to which volumes have gone since.
    let before = BTreeMap::from_iter(sets_before.iter().map(|set| (&set.id, set.location())));
    for set in change.list::<VolumeSet>("") {
        let has_moved = set.manifest_region.is_some() && before.get(&set.id) != Some(&set.location());
        if has_moved && change.get::<Service>(&set.cluster).is_some() {
            records::publish(change, context, &set.cluster.org, &set.cluster.app)?;
        }
    }
    change.remove::<RestoreMarker>(RestoreMarker::TAIL);
    // The operator has chosen this store, so it must not count as that of a disk that was rolled back.
    change.remove::<ControlBackups>(ControlBackups::TAIL);
    Ok(())
}

/// Marks the volumes that were in use at the backup as replaced, if their service runs with others now. Those stand for
/// their region, or the service would return to the older data.
fn supersede_volumes(change: &mut Change<'_>, stored: &[Placement]) -> Result<(), StoreError> {
    let in_use = |placements: &[Placement]| -> BTreeSet<String> {
        let running = placements.iter().filter(|one| one.state == PlacementState::Run);
        running.filter_map(|one| Some(VolumeSet::tail(&one.cluster, one.volumes.as_ref()?))).collect()
    };
    let (before, now) = (in_use(stored), in_use(&change.list::<Placement>("")));
    let [mut former, mut successors] = [before.difference(&now), now.difference(&before)]
        .map(|tails| Vec::from_iter(tails.filter_map(|tail| change.get::<VolumeSet>(tail))));
    let is_beside = |old: &VolumeSet, new: &VolumeSet| old.cluster == new.cluster && old.region == new.region;
    // Pairs within a region come first.
    successors.sort_by_key(|new| !former.iter().any(|old| is_beside(old, new)));
    for new in successors {
        let candidates = former.iter().enumerate().filter(|(_, old)| old.cluster == new.cluster);
        let Some((index, _)) = candidates.max_by_key(|(_, old)| is_beside(old, &new)) else { continue };
        let old = former.swap_remove(index);
        let manifest_region = Some(old.home_region().clone()).filter(|home| *home != new.region);
        change.put(&VolumeSet { manifest_region, ordinal: old.ordinal, ..new })?;
        change.put(&VolumeSet { replaced: true, ..old })?;
    }
    Ok(())
}

fn adopt_nodes(
    change: &mut Change<'_>,
    context: &Context,
    nodes: Vec<Node>,
    denials: Vec<(NodeName, record::Denial)>,
) -> Result<(), StoreError> {
    let tail = |name: &NodeName| format!("{}/{name}", OrgName::default_org());
    for node in nodes {
        if change.get::<Node>(&tail(&node.name)).is_none_or(|known| known.epoch < node.epoch) {
            tracing::warn!(node = %node.name, "a node has joined since the backup, and stays");
            change.put(&node)?;
        }
    }
    for (name, denial) in denials {
        let Some(node) = change.get::<Node>(&tail(&name)) else { continue };
        records::deny(change, &context.regions.all(), &name, &denial);
        // With an epoch, it is about an earlier machine of that name.
        if denial.before_epoch == 0 {
            change.put(&Node { removed: true, ..node })?;
        }
    }
    Ok(())
}

fn placement_of(region: &RegionName, body: &record::Placement, now_ms: u64) -> Option<Placement> {
    let set = body.spec.as_ref().map(|spec| spec.volume_set.as_str()).filter(|set| !set.is_empty());
    Some(Placement {
        instance: body.instance.parse().ok()?,
        cluster: body.cluster.parse().ok()?,
        revision: body.revision.parse().ok()?,
        region: region.clone(),
        host: body.host.parse().ok()?,
        state: match body.state() {
            record::placement::State::Run => PlacementState::Run,
            record::placement::State::Drain => PlacementState::Drain,
        },
        placed_ms: now_ms,
        state_ms: now_ms,
        // No service has this one, so the instance is replaced even if its revision is wanted: its secrets may differ.
        restart: Some(object_id(now_ms)),
        volumes: set.map(str::parse).transpose().ok()?,
    })
}

fn adopt_instance(
    change: &mut Change<'_>,
    placement: &Placement,
    body: &record::Placement,
    now_ms: u64,
) -> Result<(), StoreError> {
    let Placement { cluster, region, host, .. } = placement;
    if let Some(id) = &placement.volumes {
        let volumes = body.spec.iter().flat_map(|spec| &spec.volumes);
        let names = volumes.filter_map(|volume| volume.name.parse().ok()).collect();
        let ordinal = Some(volume_order::allocate_ordinal(change, cluster, region)?);
        let known = change.get::<VolumeSet>(&VolumeSet::tail(cluster, id));
        let set = known.unwrap_or_else(|| VolumeSet {
            ordinal,
            ..VolumeSet::existing(id.clone(), (cluster, region, host), names, now_ms)
        });
        // They have the service's latest data, whatever the backup says of them.
        let runs = placement.state == PlacementState::Run;
        let is_new = body.volumes_origin() == record::placement::VolumesOrigin::New;
        let (replaced, restoring) = if runs { (false, None) } else { (set.replaced, set.restoring.clone()) };
        // They may have moved since the backup. An instance that waits for a copy says nothing about that.
        let has_moved = set.host != *host && runs && set.active_move().is_none();
        let set = match has_moved {
            true => {
                let home = set.home_region().clone();
                let manifest_region = Some(home).filter(|home| home != region);
                let first_region = set.first_region_at(region);
                VolumeSet { host: host.clone(), region: region.clone(), manifest_region, first_region, ..set }
            }
            false => set,
        };
        change.put(&VolumeSet { is_new, replaced, restoring, used_ms: now_ms, ..set })?;
    }
    // Instances of an app that the backup lacks stop. Its volumes wait for its next deploy.
    let is_wanted = change.get::<Service>(cluster).is_some();
    if is_wanted && change.get::<Placement>(&placement.tail()).is_none() {
        change.put(placement)?;
        change.desire(Kind::PLACEMENT, region.as_str(), &placement.record_key(), body);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
