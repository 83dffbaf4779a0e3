//! Pools of connections to external HTTP servers.

use super::CONNECT_TIMEOUT;
use atoll_identity::external_client_config;
use atoll_model::Protocol;
use atoll_proxy::ProxyMetrics;
use atoll_proxy::forward::backend::{Backend, BackendConfig};
use atoll_proxy::http::client::ExternalTls;
use std::cell::{OnceCell, RefCell};
use std::collections::HashMap;
use std::net::SocketAddr;
use tracing::warn;

/// Most addresses to which connections are kept.
const BACKENDS_MAX: usize = 64;

/// What requests must have in common to share connections.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct BackendKey {
    pub(super) address: SocketAddr,
    pub(super) protocol: Protocol,
    /// The name that the server's certificate must have; `None`: plain text.
    pub(super) tls_name: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct Backends {
    /// Made for the first request that needs it: reading the machine's CAs takes memory.
    tls: OnceCell<Option<ExternalTls>>,
    open: RefCell<HashMap<BackendKey, Backend>>,
}

impl Backends {
    pub(super) fn get(&self, key: BackendKey, metrics: &ProxyMetrics) -> Option<Backend> {
        let mut open = self.open.borrow_mut();
        if let Some(known) = open.get(&key) {
            return Some(known.clone());
        }
        if open.len() >= BACKENDS_MAX {
            open.clear();
        }
        let tls = match &key.tls_name {
            Some(name) => Some(self.tls()?.to(key.protocol, name).ok()?),
            None => None,
        };
        let config = BackendConfig {
            protocol: key.protocol,
            address: key.address,
            network: None,
            tls,
            connections_max: 256,
            connect_timeout: CONNECT_TIMEOUT,
        };
        let new = Backend::new(config, metrics)?;
        open.insert(key, new.clone());
        Some(new)
    }

    fn tls(&self) -> Option<&ExternalTls> {
        let make = || {
            let config = external_client_config(None);
            let config = config.inspect_err(|why| warn!(why, "the sidecar can't originate TLS for egress"));
            Some(ExternalTls::new(config.ok()?, ""))
        };
        self.tls.get_or_init(make).as_ref()
    }
}
