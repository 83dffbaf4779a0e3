//! What a host knows about its region, for the sidecars of its instances: the instances of called services, who may
//! call them, and the region's gateways.
//!
//! An instance only follows services that concern it, so a change wakes nobody else.

use atoll_gossip::{Applier, Entry, Owner, Subscription};
use atoll_model::{ClusterName, Kind, Role};
use atoll_routing::endpoint::EndpointState;
use atoll_routing::placed::{self, RegionEndpoints};
use atoll_wire::record::{self, NodeFacts, RegionCluster};
use atoll_wire::sidecar::{Endpoint, Gateway, endpoint};
use atoll_wire::{Message, RecordError};
use std::collections::hash_map::DefaultHasher;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tracing::warn;

pub(crate) const KINDS: [Kind; 4] =
    [Kind::INSTANCE, Kind::PLACEMENT, Kind::REGION_CLUSTER, Kind::REGION_NODE];
/// Maximum instances of a called service that a sidecar learns. This bounds its memory, and the cost of a change in a
/// very large service. Each caller gets its own selection.
const ENDPOINTS_MAX: usize = 64;
/// Maximum gateways that a sidecar learns.
const GATEWAYS_MAX: usize = 16;
/// Maximum wait for what gossip knows already. A subscription delivers it at once, but stays silent if there is
/// nothing.
const KNOWN_WAIT: Duration = Duration::from_millis(500);

/// The region's state, from gossip. All instances of the host share it.
#[derive(Debug, Default)]
pub(crate) struct Region {
    known: Mutex<RegionState>,
}

#[derive(Debug, Default)]
struct RegionState {
    placed: RegionEndpoints,
    policies: BTreeMap<Arc<str>, Arc<RegionCluster>>,
    gateways: BTreeMap<Arc<str>, Gateway>,
    followers: HashMap<u64, RegionWatcher>,
    /// The followers of each service.
    wanted: HashMap<String, BTreeSet<u64>>,
    last_follower: u64,
}

#[derive(Debug)]
struct RegionWatcher {
    services: BTreeSet<String>,
    changed: Arc<Notify>,
}

/// The part of the region that one instance follows, until this is dropped.
#[derive(Debug)]
pub(crate) struct RegionSubscription {
    region: Arc<Region>,
    id: u64,
    changed: Arc<Notify>,
}

impl Region {
    /// Creates a follower, which follows no services at first.
    #[must_use]
    pub(crate) fn follow(self: &Arc<Self>) -> RegionSubscription {
        let changed = Arc::<Notify>::default();
        let mut known = self.known();
        known.last_follower += 1;
        let id = known.last_follower;
        let follower = RegionWatcher { services: BTreeSet::new(), changed: Arc::clone(&changed) };
        known.followers.insert(id, follower);
        drop(known);
        RegionSubscription { region: Arc::clone(self), id, changed }
    }

    /// Applies what is known already, so that sidecars that kept running lose nothing when the host restarts.
    pub(crate) async fn begin(&self, subscription: &mut Subscription) {
        if let Ok(Some(entries)) = tokio::time::timeout(KNOWN_WAIT, subscription.next()).await {
            self.apply(&entries, subscription.applier());
        }
    }

    /// Applies every change until gossip ends.
    pub(crate) async fn keep(&self, mut subscription: Subscription) {
        while let Some(entries) = subscription.next().await {
            self.apply(&entries, subscription.applier());
        }
        // Gossip ends only with the node. The last known state remains.
        std::future::pending().await
    }

    fn apply(&self, entries: &[Arc<Entry>], applier: &Applier) {
        let mut known = self.known();
        let mut touched = BTreeSet::new();
        let mut gateways = false;
        for entry in entries {
            let taken = applier.apply(entry, || match entry.kind {
                Kind::INSTANCE => known.instance(entry, &mut touched),
                Kind::PLACEMENT => known.placement(entry, &mut touched),
                Kind::REGION_CLUSTER => known.policy(entry, &mut touched),
                Kind::REGION_NODE => known.node(entry).map(|changed| gateways |= changed),
                _ => Ok(()),
            });
            if let Err(why) = taken {
                warn!(kind = entry.kind.0, key = %entry.key, why, "a record of the region can't be applied; the last good one stays");
            }
        }
        known.tell(&touched, gateways);
    }

    fn known(&self) -> MutexGuard<'_, RegionState> {
        // A poisoned lock is safe to use: no update can panic halfway.
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets a policy directly, for tests of other modules.
    #[cfg(test)]
    pub(crate) fn set_policy(&self, name: &str, policy: RegionCluster) {
        let mut known = self.known();
        known.policies.insert(name.into(), Arc::new(policy));
        known.tell(&BTreeSet::from([name.to_owned()]), false);
    }
}

/// Sidecars are processes of their own, which don't know the machine's public address.
fn for_sidecars(address: String) -> String {
    address.parse().map_or(address, |parsed| atoll_process::address::without_hairpin(parsed).to_string())
}

impl RegionState {
    fn instance(&mut self, entry: &Entry, touched: &mut BTreeSet<String>) -> Result<(), String> {
        let Owner::Node(host) = &entry.owner else { return Ok(()) };
        let fact = match entry.deleted {
            true => None,
            false => {
                let mut instance = decode::<record::Instance>(entry)?;
                instance.sidecar_address = for_sidecars(instance.sidecar_address);
                Some(instance.reported_by(host).map_err(|e| e.to_string())?)
            }
        };
        self.placed.instance(&entry.key, fact, touched);
        Ok(())
    }

    fn placement(&mut self, entry: &Entry, touched: &mut BTreeSet<String>) -> Result<(), String> {
        let fact = match entry.deleted {
            true => None,
            false => {
                Some(decode::<record::Placement>(entry)?.try_into().map_err(|e: RecordError| e.to_string())?)
            }
        };
        self.placed.placement(&entry.key, fact, touched);
        Ok(())
    }

    fn policy(&mut self, entry: &Entry, touched: &mut BTreeSet<String>) -> Result<(), String> {
        if entry.deleted {
            self.policies.remove(&entry.key);
        } else {
            let body = entry.decode::<RegionCluster>().map_err(|error| error.to_string())?;
            self.policies.insert(Arc::clone(&entry.key), Arc::new(body));
        }
        touched.insert(entry.key.to_string());
        Ok(())
    }

    /// Applies a node's record. Returns true if the gateways have changed.
    fn node(&mut self, entry: &Entry) -> Result<bool, String> {
        let facts = if entry.deleted {
            None
        } else {
            Some(entry.decode::<NodeFacts>().map_err(|error| error.to_string())?)
        };
        let is_gateway = |facts: &NodeFacts| {
            !facts.gateway_address.is_empty() && facts.roles.iter().any(|role| role == Role::Gateway.as_str())
        };
        let new = facts.filter(is_gateway).map(|facts| Gateway {
            name: entry.key.to_string(),
            address: for_sidecars(facts.gateway_address),
            draining: facts.draining,
        });
        let old = match new.clone() {
            Some(gateway) => self.gateways.insert(Arc::clone(&entry.key), gateway),
            None => self.gateways.remove(&entry.key),
        };
        Ok(old != new)
    }

    fn tell(&self, touched: &BTreeSet<String>, gateways: bool) {
        let ids: BTreeSet<u64> = if gateways {
            self.followers.keys().copied().collect()
        } else {
            touched.iter().filter_map(|service| self.wanted.get(service)).flatten().copied().collect()
        };
        for id in ids {
            if let Some(follower) = self.followers.get(&id) {
                follower.changed.notify_one();
            }
        }
    }

    fn unfollow(&mut self, id: u64, service: &str) {
        if let Some(ids) = self.wanted.get_mut(service) {
            ids.remove(&id);
            if ids.is_empty() {
                self.wanted.remove(service);
            }
        }
    }
}

impl RegionSubscription {
    /// Follows exactly these services.
    pub(crate) fn want<'a>(&self, services: impl Iterator<Item = &'a ClusterName>) {
        let new: BTreeSet<String> = services.map(ToString::to_string).collect();
        let mut known = self.region.known();
        let Some(follower) = known.followers.get_mut(&self.id) else { return };
        let old = std::mem::replace(&mut follower.services, new.clone());
        for gone in old.difference(&new) {
            known.unfollow(self.id, gone);
        }
        for service in new {
            known.wanted.entry(service).or_default().insert(self.id);
        }
    }

    /// Waits for a change of a followed service or of the gateways. Cancel-safe.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// The region's record about a service, which says who may call it.
    #[must_use]
    pub(crate) fn policy(&self, service: &ClusterName) -> Option<Arc<RegionCluster>> {
        self.region.known().policies.get(service.to_string().as_str()).cloned()
    }

    /// The reachable instances of a service in this region. For very large services a selection, which prefers healthy
    /// instances and stays as stable as possible for each `caller`.
    #[must_use]
    pub(crate) fn endpoints(&self, service: &ClusterName, caller: &str) -> Vec<Endpoint> {
        let found = self.region.known().placed.endpoints(&service.to_string());
        let mut all: Vec<Endpoint> =
            found.into_iter().flat_map(|found| found.all).filter_map(endpoint_of).collect();
        if all.len() > ENDPOINTS_MAX {
            let rank = |endpoint: &Endpoint| {
                let mut hasher = DefaultHasher::new();
                (caller, &endpoint.key).hash(&mut hasher);
                (endpoint.state() != endpoint::State::Healthy, hasher.finish())
            };
            all.sort_by_cached_key(rank);
            all.truncate(ENDPOINTS_MAX);
            all.sort_by(|a, b| a.key.cmp(&b.key));
        }
        all
    }

    /// How many of the service's instances in this region are failing or starting, and sort before `instance`. All
    /// hosts count alike, which lets them take turns without a lock.
    #[must_use]
    pub(crate) fn failing_before(&self, service: &ClusterName, instance: &str) -> usize {
        let found = self.region.known().placed.endpoints(&service.to_string()).unwrap_or_default();
        let is_failing = |endpoint: &&placed::Endpoint| {
            matches!(endpoint.state, EndpointState::Unhealthy | EndpointState::Absent)
        };
        let ids =
            found.all.iter().filter(is_failing).filter_map(|endpoint| Some(endpoint.key.split_once('/')?.1));
        ids.filter(|id| *id < instance).count()
    }

    /// Up to [`GATEWAYS_MAX`] gateways of the region.
    #[must_use]
    pub(crate) fn gateways(&self) -> Vec<Gateway> {
        self.region.known().gateways.values().take(GATEWAYS_MAX).cloned().collect()
    }
}

impl Drop for RegionSubscription {
    fn drop(&mut self) {
        let mut known = self.region.known();
        if let Some(follower) = known.followers.remove(&self.id) {
            for service in follower.services {
                known.unfollow(self.id, &service);
            }
        }
    }
}

fn decode<M: Message + Default>(entry: &Entry) -> Result<M, String> {
    entry.decode().map_err(|error| error.to_string())
}

/// Converts an endpoint for sidecars; `None` if it can't serve.
fn endpoint_of(endpoint: placed::Endpoint) -> Option<Endpoint> {
    let state = match endpoint.state {
        EndpointState::Healthy => endpoint::State::Healthy,
        EndpointState::Unhealthy | EndpointState::Ejected => endpoint::State::Unhealthy,
        EndpointState::Draining => endpoint::State::Draining,
        EndpointState::Absent => return None,
    };
    let mut told = Endpoint {
        key: endpoint.key.to_string(),
        address: endpoint.address.to_string(),
        shared_port: endpoint.shared_port.map_or(0, |port| port.get().into()),
        revision: endpoint.revision.to_string(),
        hostname: endpoint.hostname.to_string(),
        has_service_address: endpoint.has_service_address,
        asleep: endpoint.asleep,
        zone: endpoint.zone.to_string(),
        ..Endpoint::default()
    };
    told.set_state(state);
    Some(told)
}

#[cfg(test)]
mod tests {
    use super::*;
    use atoll_model::placed::{InstancePlacement, ReportedInstance, ReportedState};
    use futures_util::FutureExt;

    fn placed(region: &Region, key: &str, cluster: &str, said: ReportedState) {
        let mut known = region.known();
        let mut touched = BTreeSet::new();
        let (key, address): (Arc<str>, _) = (key.into(), "127.0.0.1:9".parse().ok());
        let host = key.split('/').next().unwrap().to_owned();
        let placement = InstancePlacement {
            hostname: String::new(),
            hostname_region: None,
            has_service_address: false,
            cluster: cluster.to_owned(),
            host: host.clone(),
            revision: String::new(),
            drains: false,
        };
        known.placed.placement(&key, Some(placement), &mut touched);
        let instance = ReportedInstance {
            cluster: cluster.to_owned(),
            host,
            state: said,
            address,
            shared_port: None,
            asleep: false,
            zone: String::new(),
        };
        known.placed.instance(&key, Some(instance), &mut touched);
        known.tell(&touched, false);
    }

    #[test]
    fn only_who_follows_a_service_hears_of_it() {
        let region = Arc::<Region>::default();
        let (api, web): (ClusterName, ClusterName) = ("o/a/api".parse().unwrap(), "o/a/web".parse().unwrap());
        let (one, two) = (region.follow(), region.follow());
        one.want([&api].into_iter());
        two.want([&web].into_iter());
        placed(&region, "h/1", "o/a/api", ReportedState::Healthy);
        assert!(one.changed().now_or_never().is_some());
        assert!(two.changed().now_or_never().is_none());
        assert_eq!(one.endpoints(&api, "me")[0].key, "h/1");
        region.set_policy("o/a/web", RegionCluster::default());
        assert!(two.changed().now_or_never().is_some() && two.policy(&web).is_some());
        one.want([&web].into_iter());
        placed(&region, "h/2", "o/a/api", ReportedState::Healthy);
        assert!(one.changed().now_or_never().is_none());
        drop((one, two));
        let known = region.known();
        assert!(known.followers.is_empty() && known.wanted.is_empty());
    }

    #[test]
    fn failing_instances_take_turns_across_hosts() {
        let (region, api) = (Arc::<Region>::default(), "o/a/api".parse().unwrap());
        let follower = region.follow();
        let turns = || ["1", "2", "3"].map(|instance| follower.failing_before(&api, instance));
        for key in ["c/1", "b/2", "a/3"] {
            placed(&region, key, "o/a/api", ReportedState::Unhealthy);
        }
        assert_eq!(turns(), [0, 1, 2]);
        placed(&region, "c/1", "o/a/api", ReportedState::Starting);
        assert_eq!(turns(), [0, 1, 2], "its restart has not helped yet");
        placed(&region, "c/1", "o/a/api", ReportedState::Healthy);
        assert_eq!(turns(), [0, 0, 1]);
    }

    #[test]
    fn of_very_many_instances_a_caller_keeps_its_own_choice() {
        let region = Arc::<Region>::default();
        let api: ClusterName = "o/a/api".parse().unwrap();
        for n in 0..200 {
            let said = if n < 20 { ReportedState::Healthy } else { ReportedState::Unhealthy };
            placed(&region, &format!("h/{n:03}"), "o/a/api", said);
        }
        let follower = region.follow();
        let keys = |caller: &str| -> BTreeSet<String> {
            follower.endpoints(&api, caller).into_iter().map(|endpoint| endpoint.key).collect()
        };
        let mine = keys("me");
        assert_eq!(mine.len(), ENDPOINTS_MAX);
        assert!((0..20).all(|n| mine.contains(&format!("h/{n:03}"))), "healthy ones are all there");
        placed(&region, "h/999", "o/a/api", ReportedState::Unhealthy);
        assert!(keys("me").intersection(&mine).count() >= ENDPOINTS_MAX - 1);
        assert!(keys("you") != mine);
    }
}
