//! What gossip reports about the regions: their gateways, and the health of their clusters.

use atoll_model::{NodeName, RegionName};
use atoll_routing::ShardedMap;
use atoll_routing::region::Health;
use atoll_wire::record::{NodeFacts, RegionSummary, region_summary};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::watch;

/// A gateway that tunnels connect to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gateway {
    /// Name of its node.
    pub name: NodeName,
    /// Region named by the certificate of its record, not by the record itself.
    pub region: RegionName,
    /// Address that tunnels connect to.
    pub address: SocketAddr,
    /// Whether it is shutting down.
    pub draining: bool,
}

/// A gateway's record contains no valid address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not an address")]
pub struct BadAddress(String);

impl Gateway {
    /// Reads a gateway from its record. `name` and `region` are those of the record's signer.
    ///
    /// # Errors
    /// When the gateway's address is invalid.
    pub fn of(name: &NodeName, region: &RegionName, facts: &NodeFacts) -> Result<Self, BadAddress> {
        let text = &facts.gateway_address;
        let address = text.parse().map_err(|_| BadAddress(text.escape_debug().take(80).collect()))?;
        Ok(Self { name: name.clone(), region: region.clone(), address, draining: facts.draining })
    }
}

/// The known gateways. Clones share them; one task writes. Separate from a role's snapshot, so that workers check their
/// tunnels only when a gateway has changed.
#[derive(Debug, Clone)]
pub struct Gateways(watch::Sender<Arc<[Gateway]>>);

impl Default for Gateways {
    fn default() -> Self {
        Self(watch::Sender::new(Arc::new([])))
    }
}

impl Gateways {
    /// Subscribes to the list of gateways.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<Arc<[Gateway]>> {
        self.0.subscribe()
    }

    /// Number of known gateways.
    #[must_use]
    pub fn count(&self) -> usize {
        self.0.borrow().len()
    }

    /// The address of a known gateway.
    #[must_use]
    pub fn address_of(&self, name: &str) -> Option<SocketAddr> {
        self.0.borrow().iter().find(|gateway| gateway.name.as_str() == name).map(|gateway| gateway.address)
    }

    /// Sets what is known of the gateway `name`; `None` removes it.
    pub fn set(&self, name: &str, gateway: Option<Gateway>) {
        self.0.send_if_modified(|all| {
            if all.iter().find(|known| known.name.as_str() == name) == gateway.as_ref() {
                return false;
            }
            let others = all.iter().filter(|known| known.name.as_str() != name).cloned();
            let mut next: Vec<Gateway> = others.chain(gateway).collect();
            next.sort_by(|a, b| a.name.cmp(&b.name));
            *all = next.into();
            true
        });
    }
}

/// Health of a cluster in one region, as one gateway reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegionHealth {
    /// Region of the gateway.
    pub region: RegionName,
    /// Gateway that reports the health.
    pub reported_by: NodeName,
    /// Health of the cluster in this region.
    pub health: Health,
}

/// What the regions' gateways report about each cluster. A clone costs a reference count.
#[derive(Debug, Clone, Default)]
pub struct Summaries(ShardedMap<Arc<[RegionHealth]>>);

impl Summaries {
    /// Returns the reports about a cluster.
    #[must_use]
    pub fn of(&self, cluster: &str) -> Option<&Arc<[RegionHealth]>> {
        self.0.get(cluster)
    }

    /// Replaces the report of `reported_by` about a cluster in its region; `None` withdraws it.
    pub fn say(
        &mut self,
        cluster: &str,
        region: RegionName,
        reported_by: &NodeName,
        body: Option<&RegionSummary>,
    ) {
        let old = self.0.get(cluster).map_or(&[][..], |all| &all[..]);
        let mut all: Vec<RegionHealth> =
            old.iter().filter(|h| h.region != region || h.reported_by != *reported_by).cloned().collect();
        if let Some(body) = body {
            let health = match body.health() {
                region_summary::Health::None => Health::None,
                region_summary::Health::Some => Health::Some,
                region_summary::Health::Full => Health::Full,
            };
            all.push(RegionHealth { region, reported_by: reported_by.clone(), health });
        }
        if all.is_empty() {
            self.0.remove(cluster);
        } else {
            self.0.insert(cluster, all.into());
        }
    }
}
