//! What the gateway knows from gossip: one snapshot that data-path workers load once for each request.

use crate::external::ExternalCluster;
use arc_swap::ArcSwap;
use atoll_gossip::{Applier, Entry, Owner};
use atoll_model::external::EgressRule;
use atoll_model::{Kind, NodeName, RegionName, Role};
use atoll_proxy::forward::counts::Counts;
use atoll_proxy::forward::journal::Journal;
use atoll_proxy::forward::regions::{BadAddress, Gateway, Gateways, Summaries};
use atoll_proxy::{ClusterRules, Destination};
use atoll_routing::ShardedMap;
use atoll_routing::placed::{Endpoints, RegionEndpoints};
use atoll_wire::{RecordError, record};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use tokio::sync::watch;

/// Policy and counters of a cluster.
#[derive(Debug)]
pub(crate) struct Cluster {
    /// Whether edges may request the cluster.
    pub(crate) public: bool,
    pub(crate) to: Arc<Destination>,
    pub(crate) protocol: atoll_model::Protocol,
    /// The port at which callers reach it by name; 0: any.
    pub(crate) port: u32,
    pub(crate) ports: Vec<record::NamedPort>,
    /// Regions where the cluster runs, sorted.
    pub(crate) regions: Vec<RegionName>,
    /// Requests in flight to its instances here, over all workers. Kept when the policy changes.
    pub(crate) in_flight: Arc<AtomicU32>,
    /// Kept when the policy changes.
    pub(crate) counts: Arc<Counts>,
    /// Set if the platform does not run it.
    pub(crate) outside: Option<Arc<ExternalCluster>>,
    /// Where its instances may go by way of gateways.
    pub(crate) egress: Vec<EgressRule>,
    /// Stands for where they go: the limits of requests to the service itself are for others.
    pub(crate) leaves_as: Option<Arc<Destination>>,
}

/// Everything that decisions about a request depend on. A clone costs a few reference counts.
#[derive(Debug, Clone, Default)]
pub(crate) struct Snapshot {
    pub(crate) clusters: ShardedMap<Arc<Cluster>>,
    pub(crate) endpoints: ShardedMap<Arc<Endpoints>>,
    /// Clusters that the platform does not run, and that this region's gateways reach.
    pub(crate) outside: Arc<BTreeMap<Arc<str>, Arc<ExternalCluster>>>,
    /// Health reported by other regions.
    pub(crate) summaries: Summaries,
    /// Newest desired state received: epoch and revision of the store.
    pub(crate) desired: (u64, u64),
    /// Whether anything was received from another node.
    pub(crate) heard: bool,
}

/// The current snapshot. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Views {
    current: Arc<ArcSwap<Snapshot>>,
    /// Tells the workers that instances have changed.
    changed: watch::Sender<u64>,
    /// Gateways of other regions.
    gateways: Gateways,
}

impl Default for Views {
    fn default() -> Self {
        Self { current: Arc::default(), changed: watch::Sender::new(0), gateways: Gateways::default() }
    }
}

impl Views {
    pub(crate) fn load(&self) -> arc_swap::Guard<Arc<Snapshot>> {
        self.current.load()
    }

    pub(crate) fn gateways(&self) -> &Gateways {
        &self.gateways
    }

    /// Signals whenever the instances of a cluster have changed.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }
}

/// Why a record can't be applied.
#[derive(Debug, thiserror::Error)]
enum ApplyError {
    #[error("not a message of its kind")]
    Decode(#[from] atoll_wire::DecodeError),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Gateway(#[from] BadAddress),
}

/// Applies records to the snapshot. One task owns it.
#[derive(Debug)]
pub(crate) struct ViewWriter {
    views: Views,
    working: Snapshot,
    own_name: NodeName,
    own_region: RegionName,
    placed: RegionEndpoints,
    journal: Journal,
}

impl ViewWriter {
    pub(crate) fn new(views: Views, own_name: NodeName, own_region: RegionName) -> Self {
        Self {
            working: Snapshot::clone(&views.load()),
            views,
            own_name,
            own_region,
            placed: RegionEndpoints::default(),
            journal: Journal::default(),
        }
    }

    /// Applies a batch and publishes the result at once. Returns the clusters that may have appeared or vanished, or
    /// whose instances may have changed.
    pub(crate) fn apply(&mut self, entries: &[Arc<Entry>], applier: &Applier) -> BTreeSet<String> {
        let mut touched = BTreeSet::new();
        for entry in entries {
            self.note(entry);
            let outcome = applier.apply(entry, || self.apply_one(entry, &mut touched));
            self.journal.note(entry.kind, &entry.key, outcome);
        }
        for cluster in &touched {
            match self.placed.endpoints(cluster) {
                Some(endpoints) => self.working.endpoints.insert(cluster, Arc::new(endpoints)),
                None => self.working.endpoints.remove(cluster),
            };
        }
        (self.working.desired, self.working.heard) = (self.journal.desired, self.journal.heard);
        self.views.current.store(Arc::new(self.working.clone()));
        if !touched.is_empty() {
            self.views.changed.send_modify(|generation| *generation += 1);
        }
        touched
    }

    /// Returns the records that could not be applied, with the reason.
    pub(crate) fn errors(&self) -> Vec<(String, String)> {
        self.journal.errors()
    }

    fn note(&mut self, entry: &Entry) {
        match &entry.owner {
            Owner::Control => self.journal.heard_desired((entry.epoch, entry.version)),
            Owner::Node(name) => self.journal.heard |= *name != self.own_name,
        }
    }

    fn apply_one(&mut self, entry: &Entry, touched: &mut BTreeSet<String>) -> Result<(), ApplyError> {
        match entry.kind {
            Kind::CLUSTER => {
                self.cluster(entry)?;
                touched.insert(entry.key.to_string());
                Ok(())
            }
            Kind::INSTANCE => self.instance(entry, touched),
            Kind::PLACEMENT => self.placement(entry, touched),
            Kind::NODE => self.node(entry),
            Kind::SUMMARY => self.summary(entry),
            _ => Ok(()),
        }
    }

    fn cluster(&mut self, entry: &Entry) -> Result<(), ApplyError> {
        if entry.deleted {
            self.working.clusters.remove(&entry.key);
            self.forget_external(&entry.key);
            return Ok(());
        }
        let body = entry.decode::<record::Cluster>()?;
        let (told, protocol, port) = (body.outside.clone(), body.protocol.clone(), body.port);
        let ports = body.ports.clone();
        // A rule of a later version allows nothing here.
        let egress: Vec<EgressRule> = body.egress.iter().filter_map(|rule| rule.parse().ok()).collect();
        let policy = body.policy_of(&entry.key)?;
        let old = self.working.clusters.get(&entry.key);
        let in_flight = old.map(|old| Arc::clone(&old.in_flight)).unwrap_or_default();
        let counts = old.map(|old| Arc::clone(&old.counts)).unwrap_or_default();
        let (public, regions) = (policy.public, policy.regions.clone());
        let outside = told.map(|told| Arc::new(ExternalCluster::new(&policy.name, public, &protocol, &told)));
        let leaves_as = (!egress.is_empty()).then(|| {
            let known = old.and_then(|old| old.leaves_as.as_ref());
            let rules =
                ClusterRules { limits: atoll_model::RequestLimits::egress(), ..ClusterRules::default() };
            Destination::renewed(known, policy.name.clone(), rules)
        });
        let to = Destination::renewed(old.map(|old| &old.to), policy.name.clone(), policy.into());
        match outside.as_ref().filter(|_| regions.contains(&self.own_region)) {
            Some(outside) => {
                let all = Arc::make_mut(&mut self.working.outside);
                all.insert(Arc::clone(&to.text), Arc::clone(outside));
            }
            None => self.forget_external(&entry.key),
        }
        let protocol = atoll_model::Protocol::from_name(&protocol).unwrap_or_default();
        let cluster = Cluster {
            public,
            to,
            protocol,
            port,
            ports,
            regions,
            in_flight,
            counts,
            outside,
            egress,
            leaves_as,
        };
        self.working.clusters.insert(&entry.key, Arc::new(cluster));
        Ok(())
    }

    fn forget_external(&mut self, cluster: &str) {
        if self.working.outside.contains_key(cluster) {
            Arc::make_mut(&mut self.working.outside).remove(cluster);
        }
    }

    fn instance(&mut self, entry: &Entry, touched: &mut BTreeSet<String>) -> Result<(), ApplyError> {
        let Owner::Node(host) = &entry.owner else { return Ok(()) };
        let fact = match entry.deleted {
            true => None,
            false => Some(entry.decode::<record::Instance>()?.reported_by(host)?),
        };
        self.placed.instance(&entry.key, fact, touched);
        Ok(())
    }

    fn placement(&mut self, entry: &Entry, touched: &mut BTreeSet<String>) -> Result<(), ApplyError> {
        let fact = match entry.deleted {
            true => None,
            false => Some(entry.decode::<record::Placement>()?.try_into()?),
        };
        self.placed.placement(&entry.key, fact, touched);
        Ok(())
    }

    /// Tracks the gateways of other regions: they get the calls that this region can't serve.
    fn node(&self, entry: &Entry) -> Result<(), ApplyError> {
        let signer = &entry.signer;
        let is_far = signer.roles.has(Role::Gateway) && signer.region != self.own_region;
        let facts: Option<record::NodeFacts> =
            (is_far && !entry.deleted).then(|| entry.decode()).transpose()?;
        // A gateway that could not start has no address.
        let serving = facts.filter(|facts| !facts.gateway_address.is_empty());
        let gateway = serving.map(|facts| Gateway::of(&signer.node, &signer.region, &facts)).transpose()?;
        self.views.gateways.set(&entry.key, gateway);
        Ok(())
    }

    fn summary(&mut self, entry: &Entry) -> Result<(), ApplyError> {
        let (region, cluster) = record::RegionSummary::parse_key(&entry.key)?;
        let Owner::Node(reported_by) = &entry.owner else { return Ok(()) };
        if region == self.own_region {
            return Ok(());
        }
        let body: Option<record::RegionSummary> = if entry.deleted { None } else { Some(entry.decode()?) };
        self.working.summaries.say(cluster, region, reported_by, body.as_ref());
        Ok(())
    }
}

#[cfg(test)]
mod tests;
