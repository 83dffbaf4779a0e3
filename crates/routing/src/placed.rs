//! Finds the instances of a cluster in a region: what hosts report, joined with where control has placed them.
//!
//! An instance is used when its host reports that it runs *and* control wants it to run. Both facts have the same key,
//! host and cluster.

use crate::endpoint::EndpointState;
use atoll_model::placed::{InstancePlacement, ReportedInstance, ReportedState};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::sync::Arc;

/// An instance that is placed in this region and has a sidecar.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// The instance, as `host/instance`.
    pub key: Arc<str>,
    /// The revision that it runs.
    pub revision: Arc<str>,
    /// See [`atoll_model::InstanceSelector::hostname`]. Empty for an external endpoint.
    pub hostname: Arc<str>,
    /// See [`InstancePlacement::hostname_region`].
    pub hostname_region: Option<atoll_model::RegionName>,
    /// See [`atoll_model::ServiceSpec::has_service_address`].
    pub has_service_address: bool,
    /// Address of its sidecar.
    pub address: SocketAddr,
    /// The port by which other machines reach all sidecars of its host.
    pub shared_port: Option<NonZeroU16>,
    /// State that its host reports, or draining if control wants that.
    pub state: EndpointState,
    /// Whether its program has to start first. Others are preferred.
    pub asleep: bool,
    /// Its availability zone; empty: unknown.
    pub zone: Arc<str>,
}

/// The instances of a cluster in one region.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Endpoints {
    /// Sorted by key.
    pub all: Vec<Endpoint>,
    /// Number of instances that should serve: placed to run, and past their start.
    pub expected: u32,
}

/// Reports and placements of a region, by key. The cost of a change depends on the size of its cluster alone.
#[derive(Debug, Default)]
pub struct RegionEndpoints {
    instances: BTreeMap<Arc<str>, ReportedInstance>,
    placements: BTreeMap<Arc<str>, InstancePlacement>,
    /// Cluster → keys of instances and placements.
    keys: BTreeMap<String, BTreeSet<Arc<str>>>,
}

impl RegionEndpoints {
    /// Sets what the host of `key` reports; `None` when it has withdrawn its report. Adds to `touched` each cluster
    /// whose [`Self::endpoints`] may have changed.
    pub fn instance(
        &mut self,
        key: &Arc<str>,
        fact: Option<ReportedInstance>,
        touched: &mut BTreeSet<String>,
    ) {
        let new = fact.as_ref().map(|fact| fact.cluster.clone());
        let old = match fact {
            Some(fact) => self.instances.insert(Arc::clone(key), fact),
            None => self.instances.remove(key),
        };
        self.index(key, old.map(|old| old.cluster), new, touched);
    }

    /// Sets where control has placed `key`; otherwise like [`Self::instance`].
    pub fn placement(
        &mut self,
        key: &Arc<str>,
        fact: Option<InstancePlacement>,
        touched: &mut BTreeSet<String>,
    ) {
        let new = fact.as_ref().map(|fact| fact.cluster.clone());
        let old = match fact {
            Some(fact) => self.placements.insert(Arc::clone(key), fact),
            None => self.placements.remove(key),
        };
        self.index(key, old.map(|old| old.cluster), new, touched);
    }

    /// Returns the instances of a cluster; `None` when neither a host nor control mentions any.
    #[must_use]
    pub fn endpoints(&self, cluster: &str) -> Option<Endpoints> {
        let mut endpoints = Endpoints::default();
        for key in self.keys.get(cluster)? {
            let (Some(instance), Some(placement)) = (self.instances.get(key), self.placements.get(key))
            else {
                continue;
            };
            if instance.cluster != placement.cluster || instance.host != placement.host {
                continue;
            }
            let state = state_of(instance.state, placement.drains);
            let started = instance.state != ReportedState::Starting;
            endpoints.expected += u32::from(started && !placement.drains);
            if let Some(address) = instance.address {
                let revision = placement.revision.as_str().into();
                endpoints.all.push(Endpoint {
                    key: Arc::clone(key),
                    revision,
                    hostname: placement.hostname.as_str().into(),
                    hostname_region: placement.hostname_region.clone(),
                    has_service_address: placement.has_service_address,
                    address,
                    shared_port: instance.shared_port,
                    state,
                    asleep: instance.asleep,
                    zone: instance.zone.as_str().into(),
                });
            }
        }
        Some(endpoints)
    }

    fn index(
        &mut self,
        key: &Arc<str>,
        old: Option<String>,
        new: Option<String>,
        touched: &mut BTreeSet<String>,
    ) {
        for cluster in [old, new].into_iter().flatten() {
            let named = self.instances.get(key).is_some_and(|i| i.cluster == cluster)
                || self.placements.get(key).is_some_and(|p| p.cluster == cluster);
            let keys = self.keys.entry(cluster.clone()).or_default();
            if named {
                keys.insert(Arc::clone(key));
            } else {
                keys.remove(key);
            }
            if keys.is_empty() {
                self.keys.remove(&cluster);
            }
            touched.insert(cluster);
        }
    }
}

const fn state_of(state: ReportedState, drains: bool) -> EndpointState {
    match (state, drains) {
        (ReportedState::Healthy, false) => EndpointState::Healthy,
        (ReportedState::Unhealthy, false) => EndpointState::Unhealthy,
        (ReportedState::Healthy | ReportedState::Unhealthy, true) | (ReportedState::Draining, _) => {
            EndpointState::Draining
        }
        (ReportedState::Starting | ReportedState::Ended, _) => EndpointState::Absent,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn only_what_both_say_is_used_and_every_change_is_told(
            facts in proptest::collection::vec((0_u8..2, 0_u8..4, proptest::option::of((0_u8..3, 0_u8..2, 0_u8..5))), 0..60),
        ) {
            let mut placed = RegionEndpoints::default();
            let (mut instances, mut placements) = (BTreeMap::new(), BTreeMap::new());
            let mut seen: BTreeMap<String, Option<Endpoints>> = BTreeMap::new();
            for (kind, key, fact) in facts {
                let key: Arc<str> = format!("h/{key}").into();
                let mut touched = BTreeSet::new();
                let names = fact.map(|(cluster, host, state)| (format!("c{cluster}"), format!("h{host}"), state));
                if kind == 0 {
                    let said = |n| [ReportedState::Starting, ReportedState::Healthy, ReportedState::Unhealthy, ReportedState::Draining, ReportedState::Ended][usize::from(n)];
                    let address = Some("127.0.0.1:9".parse().unwrap());
                    let fact = names.map(|(cluster, host, n)| ReportedInstance { cluster, host, state: said(n), address, shared_port: None, asleep: false, zone: String::new() });
                    instances.insert(Arc::clone(&key), fact.clone());
                    placed.instance(&key, fact, &mut touched);
                } else {
                    let fact = names.map(|(cluster, host, n)| InstancePlacement { cluster, host, revision: String::new(), hostname: String::new(), hostname_region: None, has_service_address: false, drains: n == 0 });
                    placements.insert(Arc::clone(&key), fact.clone());
                    placed.placement(&key, fact, &mut touched);
                }
                for cluster in ["c0", "c1", "c2"] {
                    let now = placed.endpoints(cluster);
                    let before = seen.insert(cluster.to_owned(), now.clone()).flatten();
                    prop_assert!(touched.contains(cluster) || before == now);
                    for endpoint in now.iter().flat_map(|now| &now.all) {
                        let (i, p) = (instances[&endpoint.key].clone().unwrap(), placements[&endpoint.key].clone().unwrap());
                        prop_assert!(i.cluster == cluster && p.cluster == cluster && i.host == p.host);
                        prop_assert_eq!(endpoint.state == EndpointState::Healthy, i.state == ReportedState::Healthy && !p.drains);
                    }
                }
            }
        }
    }
}
