//! State that requests share: with all workers, and with those of their own worker.

pub(crate) mod cache;
pub(crate) mod capacity;
pub(crate) mod clients;
pub(crate) mod control_api;
pub(crate) mod limit_usage;
pub(crate) mod listeners;
pub(crate) mod observability;
pub(crate) mod peers;
pub(crate) mod places;
pub(crate) mod records;
pub(crate) mod site;
pub(crate) mod sites;
pub(crate) mod views;

use crate::protection::Protections;
use crate::tls::TlsState;
use arc_swap::ArcSwap;
use atoll_gossip::Gossip;
use atoll_process::Drain;
use atoll_process::fair_share::FairSemaphore;
use atoll_proxy::forward::regions::{Regions, TunnelFacts, TunnelStates};
use atoll_proxy::http::server::ServerLimits;
use atoll_proxy::sample::LogSampler;
use atoll_proxy::{Exchange, ProxyMetrics};
use atoll_routing::limit::Tenant;
use atoll_telemetry::Recorder;
use cache::CacheState;
use capacity::Capacity;
use clients::ClientConnection;
use listeners::ListenerState;
use observability::Observability;
use peers::EdgeConnections;
use site::Site;
use std::cell::RefCell;
use std::collections::HashMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use views::Views;

/// State shared by all workers.
#[derive(Debug)]
pub(crate) struct EdgeState {
    pub(crate) site: Site,
    pub(crate) listeners: ListenerState,
    pub(crate) tls: TlsState,
    pub(crate) capacity: Capacity,
    pub(crate) protections: Arc<Protections>,
    pub(crate) cache: CacheState,
    pub(crate) control_api: control_api::ControlApi,
    pub(crate) gossip: Gossip,
    pub(crate) views: Views,
    /// Records that could not be applied, and why.
    pub(crate) apply_errors: ArcSwap<Vec<(String, String)>>,
    pub(crate) tunnels: TunnelStates,
    pub(crate) tunnel_facts: TunnelFacts,
    /// The metrics that every hop has.
    pub(crate) metrics: ProxyMetrics,
    pub(crate) observe: Observability,
    pub(crate) drain: Drain,
}

impl EdgeState {
    /// The client's address, as the connection or a trusted proxy says.
    pub(crate) fn client_of(&self, exchange: &Exchange) -> IpAddr {
        self.listeners.trusted_proxies.client(exchange.connection.peer.ip(), exchange.request.headers())
    }

    /// Counts a client's connection. A trusted proxy's connections are those of many
    /// clients, and are not counted.
    pub(crate) fn connect(&self, peer: IpAddr) -> Result<Option<ClientConnection>, TooMany> {
        if self.listeners.trusted_proxies.contains(peer) {
            return Ok(None);
        }
        let connection = self.capacity.clients.connect(peer, self.capacity.connections.open());
        connection.map(Some).ok_or_else(|| {
            self.metrics.connections_refused.inc();
            TooMany
        })
    }
}

/// A client has too many connections.
#[derive(Debug)]
pub(crate) struct TooMany;

/// State shared by one worker's requests. It stays on the worker's thread.
#[derive(Debug)]
pub(crate) struct Worker {
    pub(crate) shared: Arc<EdgeState>,
    pub(crate) index: usize,
    pub(crate) recorder: Recorder,
    pub(crate) regions: Regions,
    pub(crate) peers: EdgeConnections,
    pub(crate) limits: ServerLimits,
    /// Copies of requests that are under way.
    pub(crate) copies: FairSemaphore,
    /// Bytes of request bodies that were read ahead.
    pub(crate) buffered: Rc<RefCell<BufferBudget>>,
    /// Bytes of request bodies that are kept for a replay. Apart, so that uploads take no room from the firewall.
    pub(crate) kept_for_replay: Rc<RefCell<BufferBudget>>,
    pub(crate) filters: atoll_wasm::Runtime,
    /// Selects the connections without a PROXY header that are logged.
    pub(crate) without_header: LogSampler,
    /// Selects the failed connections without HTTP that are logged.
    pub(crate) refused: LogSampler,
}

/// The bytes that a worker has read ahead.
#[derive(Debug, Default)]
pub(crate) struct BufferBudget {
    pub(crate) all: u64,
    pub(crate) by_org: HashMap<Tenant, u64>,
}
