//! The other gateways of the region, among which the work on summaries and external endpoints is divided.

use atoll_gossip::{Gossip, Members, Scope, Subscription};
use atoll_model::{Kind, NodeName, RegionName, Role};
use atoll_wire::record::NodeFacts;
use std::sync::Arc;
use tokio::sync::watch;

#[derive(Debug)]
pub(crate) struct PeerGateways {
    gossip: Gossip,
    region: RegionName,
    members: watch::Receiver<Arc<Members>>,
    records: Subscription,
}

impl PeerGateways {
    pub(crate) fn new(gossip: &Gossip, region: &RegionName) -> Self {
        Self {
            gossip: gossip.clone(),
            region: region.clone(),
            members: gossip.members(),
            records: gossip.subscribe(&[Kind::REGION_NODE]).in_region(region),
        }
    }

    /// Those that serve. A live node whose gateway could not start publishes no address for it.
    pub(crate) fn serving(&mut self) -> Vec<NodeName> {
        let members = Arc::clone(&self.members.borrow_and_update());
        let has_failed = |name: &NodeName| {
            let entry =
                self.gossip.get(Kind::REGION_NODE, &Scope::Region(self.region.clone()), name.as_str());
            let facts = entry.and_then(|entry| entry.decode::<NodeFacts>().ok());
            facts.is_some_and(|facts| facts.gateway_address.is_empty())
        };
        let gateways = members.in_region(&self.region, Role::Gateway);
        gateways.map(|member| member.name.clone()).filter(|name| !has_failed(name)).collect()
    }

    /// Waits until they may have changed. Returns false once gossip has ended. Cancel-safe.
    pub(crate) async fn changed(&mut self) -> bool {
        tokio::select! {
            changed = self.members.changed() => changed.is_ok(),
            entries = self.records.next() => entries.is_some(),
        }
    }
}
