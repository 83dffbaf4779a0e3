//! The way to control for clients of the API's public name, and its limits.

use atoll_process::Metrics;
use prometheus_client::metrics::counter::Counter;
use std::collections::HashMap;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, PoisonError};
use tonic::transport::Channel;

/// Maximum connections that one edge passes on, and those of one client. Control takes 1,024 from all edges.
const CONNECTIONS_MAX: usize = 256;
const OF_CLIENT_MAX: usize = 32;

/// Makes a channel to the node plane that has a connection of its own.
#[derive(Clone)]
pub struct NodePlaneDialer(pub Arc<dyn Fn() -> Channel + Send + Sync>);

impl fmt::Debug for NodePlaneDialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodePlaneDialer")
    }
}

#[derive(Debug)]
pub(crate) struct ControlApi {
    pub(crate) dialer: NodePlaneDialer,
    /// Open connections, by client.
    open: Mutex<HashMap<IpAddr, usize>>,
    refused: Counter,
    pub(crate) failed: Counter,
}

/// A client's place; returned when dropped.
#[derive(Debug)]
pub(crate) struct ApiPermit<'a>(&'a ControlApi, IpAddr);

impl ControlApi {
    pub(crate) fn new(dialer: NodePlaneDialer, metrics: &Metrics) -> Self {
        Self {
            dialer,
            open: Mutex::default(),
            refused: metrics.counter(
                "atoll_edge_api_connections_refused",
                "Connections to the API's public name that were closed because too many were open",
            ),
            failed: metrics.counter(
                "atoll_edge_api_connections_failed",
                "Connections to the API's public name that could not be passed on to control",
            ),
        }
    }

    pub(crate) fn admit(&self, peer: IpAddr) -> Option<ApiPermit<'_>> {
        let client = match peer.to_canonical() {
            // One machine has a whole network.
            IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
            ip @ IpAddr::V4(_) => ip,
        };
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        if open.values().sum::<usize>() >= CONNECTIONS_MAX || open.get(&client) >= Some(&OF_CLIENT_MAX) {
            self.refused.inc();
            return None;
        }
        *open.entry(client).or_default() += 1;
        Some(ApiPermit(self, client))
    }
}

impl Drop for ApiPermit<'_> {
    fn drop(&mut self) {
        let mut open = self.0.open.lock().unwrap_or_else(PoisonError::into_inner);
        match open.get_mut(&self.1) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(open.remove(&self.1)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_client_leaves_places_to_others() {
        let api = ControlApi::new(NodePlaneDialer(Arc::new(|| unreachable!())), &Metrics::new());
        let of_network = |network: u16, host: u16| {
            api.admit(Ipv6Addr::new(0x2001, 0xdb8, 0, network, 0, 0, 0, host).into())
        };
        let first: Vec<_> = (0..100).filter_map(|host| of_network(0, host)).collect();
        let others: Vec<_> = (1..1_000).filter_map(|network| of_network(network, 0)).collect();
        assert_eq!((first.len(), others.len()), (OF_CLIENT_MAX, CONNECTIONS_MAX - OF_CLIENT_MAX));
        drop((first, others));
        assert!(api.open.lock().is_ok_and(|open| open.is_empty()));
    }
}
