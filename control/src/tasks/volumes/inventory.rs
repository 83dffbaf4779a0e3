//! Finds volumes that hosts have and the store lacks: those that are younger than the backup from which control was
//! restored, and those that were given up as lost before their host came back.

use crate::apps::volume_order;
use crate::state::attach::AttachedNodes;
use crate::state::store::objects::{LostVolumes, Node, Org, Placement, VolumeSet};
use crate::state::store::{Change, Store, StoreError};
use atoll_model::{ClusterName, NodeName, OrgName, Role};
use atoll_process::clock::unix_ms;
use atoll_wire::node::HostVolumes;
use futures_util::{StreamExt, stream};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How often to look for hosts that have connected, and how often to ask each one again.
const LOOK_EVERY: Duration = Duration::from_secs(5);
const ASK_EVERY: Duration = Duration::from_secs(600);
/// Maximum wait for a host's answer.
const ANSWER_WAIT: Duration = Duration::from_secs(5);
/// Maximum hosts that are asked at a time.
const AT_ONCE: usize = 32;
/// Maximum sets that a host can bring into the store.
const SETS_MAX: usize = 4_096;

/// When each connected host was asked last.
#[derive(Debug, Default)]
pub(super) struct Inventory {
    looked: Option<Instant>,
    asked: BTreeMap<NodeName, Instant>,
}

impl Inventory {
    /// Asks the hosts whose turn it is, and stores what is new.
    pub(super) async fn update(&mut self, store: &Store, attached: &AttachedNodes) {
        if self.looked.is_some_and(|at| at.elapsed() < LOOK_EVERY) {
            return;
        }
        self.looked = Some(Instant::now());
        self.asked.retain(|host, at| attached.is_attached(host) && at.elapsed() < ASK_EVERY);
        let mut hosts = store.list::<Node>("");
        hosts.retain(|node| {
            node.roles.has(Role::Host)
                && attached.is_attached(&node.name)
                && !self.asked.contains_key(&node.name)
        });
        self.asked.extend(hosts.iter().map(|host| (host.name.clone(), Instant::now())));
        let ask = |host: Node| ask(store.clone(), attached.clone(), host);
        stream::iter(hosts).for_each_concurrent(AT_ONCE, ask).await;
    }
}

async fn ask(store: Store, attached: AttachedNodes, host: Node) {
    // COMPAT(bc98f79): a host of version 0.1 does not know the question.
    let Ok(listed) = attached.list_volumes(&host.name, ANSWER_WAIT).await else { return };
    let mut unknown: Vec<VolumeSet> =
        listed.into_iter().take(SETS_MAX).filter_map(|listed| set_of(listed, &host, unix_ms())).collect();
    unknown.retain(|set| store.get::<VolumeSet>(&VolumeSet::tail(&set.cluster, &set.id)).is_none());
    if unknown.is_empty() {
        return;
    }
    let known = store.list::<VolumeSet>("").iter().filter(|set| set.host == host.name).count();
    unknown.truncate(SETS_MAX.saturating_sub(known));
    let stored = store.change(move |change| unknown.into_iter().try_for_each(|set| add_found(change, set)));
    if let Err(error) = stored.await {
        tracing::error!(host = %host.name, %error, "the volumes that a host has could not be stored");
    }
}

fn set_of(listed: HostVolumes, host: &Node, now_ms: u64) -> Option<VolumeSet> {
    let cluster: ClusterName = listed.cluster.parse().ok()?;
    let names = VolumeSet::parse_names(&listed.names);
    let set =
        VolumeSet::existing(listed.set.parse().ok()?, (&cluster, &host.region, &host.name), names, now_ms);
    // Volumes that the store knows come first.
    Some(VolumeSet { used_ms: 0, ..set })
}

/// Stores volumes that a host has. If their service runs with others, or waits for them, they count as replaced by those.
fn add_found(change: &mut Change<'_>, set: VolumeSet) -> Result<(), StoreError> {
    let org = &set.cluster.org;
    let has_owner = *org == OrgName::default_org() || change.get::<Org>(org.as_str()).is_some();
    if !has_owner || change.get::<VolumeSet>(&VolumeSet::tail(&set.cluster, &set.id)).is_some() {
        return Ok(());
    }
    let placed = change.list::<Placement>(&format!("{}/", set.cluster));
    let replaced = !change.tails::<LostVolumes>(&format!("{}/", set.cluster)).is_empty()
        || placed.iter().any(|placement| placement.region == set.region && placement.volumes.is_some());
    tracing::warn!(id = %set.id, cluster = %set.cluster, host = %set.host, "a host has volumes that were unknown");
    // A host does not know that a move has brought the service to its region.
    let siblings = change.list::<VolumeSet>(&format!("{}/", set.cluster));
    let neighbor = siblings.into_iter().find(|other| other.is_usable() && other.region == set.region);
    let manifest_region = neighbor.and_then(|other| other.manifest_region);
    let ordinal = Some(volume_order::allocate_ordinal(change, &set.cluster, &set.region)?);
    change.put(&VolumeSet { replaced, ordinal, manifest_region, ..set })
}
