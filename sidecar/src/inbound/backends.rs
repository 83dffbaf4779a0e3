//! The connection pools to the instance: one for each of its ports, and for each address that connections come from.

use super::access::{PayloadKind, Source};
use crate::state::{InboundConfig, InboundPort};
use atoll_process::network::inbound::{ANONYMOUS_ADDRESS, INGRESS_ADDRESS};
use atoll_proxy::ProxyMetrics;
use atoll_proxy::forward::backend::{Backend, BackendConfig};
use atoll_routing::instance_address::is_instance_address;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::rc::Rc;

/// Without a network identity, connections and datagrams from the edges' ports come from here, as in Istio. Programs
/// trust 127.0.0.1: PostgreSQL asks it for no password.
pub(super) const PUBLIC_LOOPBACK: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 6);
/// Beyond this, all pools start afresh. Requests in flight keep their connections.
const POOLS_MAX: usize = 1024;

#[derive(Debug)]
pub(super) struct Backends {
    pools: BTreeMap<(u32, InboundPort), Rc<Backend>>,
    connections_max: usize,
    metrics: ProxyMetrics,
}

impl Backends {
    pub(super) const fn new(connections_max: usize, metrics: ProxyMetrics) -> Self {
        Self { pools: BTreeMap::new(), connections_max, metrics }
    }

    pub(super) fn clear(&mut self) {
        self.pools.clear();
    }

    /// `None` while no program runs.
    pub(super) fn get(
        &mut self,
        serving: &InboundConfig,
        source: Ipv4Addr,
        port: InboundPort,
    ) -> Option<Rc<Backend>> {
        let key = (source.to_bits(), port);
        if let Some(backend) = self.pools.get(&key) {
            return Some(Rc::clone(backend));
        }
        let (address, protocol) = serving.port(port)?;
        let config = BackendConfig {
            protocol,
            address,
            network: serving.network_from(source),
            tls: None,
            connections_max: self.connections_max,
            connect_timeout: serving.limits.connect(),
        };
        let backend = Rc::new(Backend::new(config, &self.metrics)?);
        if self.pools.len() >= POOLS_MAX {
            self.clear();
        }
        // A byte stream leaves no connection to reuse.
        self.pools.extend(protocol.is_http().then(|| (key, Rc::clone(&backend))));
        Some(backend)
    }
}

/// The address from which the program sees a request come.
pub(super) fn source_address(
    serving: &InboundConfig,
    source: &Source,
    payload: PayloadKind,
    announced: Option<Ipv4Addr>,
) -> Ipv4Addr {
    match (serving.own_address, source, payload) {
        (None, Source::Public, PayloadKind::Bytes | PayloadKind::Datagrams) => PUBLIC_LOOPBACK,
        (None, ..) => Ipv4Addr::LOCALHOST,
        (Some(_), Source::Public, PayloadKind::Http) => INGRESS_ADDRESS,
        (Some(_), Source::Public, _) => ANONYMOUS_ADDRESS,
        (Some(_), Source::Service(_), _) => {
            announced.filter(|address| is_instance_address(*address)).unwrap_or(ANONYMOUS_ADDRESS)
        }
    }
}
