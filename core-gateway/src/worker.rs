//! One data-path worker: its connections to sidecars and external endpoints, and its tunnels to other regions.

use crate::external::{Pools, Services};
use crate::shared::Shared;
use atoll_identity::SpiffeId;
use atoll_model::{ClusterName, Hop};
use atoll_proxy::forward::instances::Sidecars;
use atoll_proxy::forward::regions::Regions;
use atoll_proxy::http::server::{AcceptError, ServerLimits};
use atoll_proxy::sample::LogSampler;
use atoll_routing::ShardedMap;
use atoll_routing::endpoint::EndpointState;
use atoll_routing::placed::{Endpoint, Endpoints};
use http::HeaderValue;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;
use tracing::{debug, warn};

/// State shared by a worker's requests.
#[derive(Debug)]
pub(crate) struct Worker {
    pub(crate) shared: Arc<Shared>,
    pub(crate) sidecars: Sidecars,
    pub(crate) outside: Services,
    /// Connections of services whose way out this gateway is.
    pub(crate) egress: Pools,
    pub(crate) regions: Regions,
    /// Selects the failed requests that are logged.
    pub(crate) failures: LogSampler,
    /// Selects the refused connections that are logged.
    strangers: LogSampler,
    pub(crate) own_id: SpiffeId,
    /// The gateway's region as a header value.
    pub(crate) region: HeaderValue,
    pub(crate) tunnel_limits: ServerLimits,
    pub(crate) sidecar_limits: ServerLimits,
}

impl Worker {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        let (identity, metrics) = (shared.identity.clone(), shared.metrics.clone());
        let sidecars = Sidecars::new(Hop::Gateway, identity, metrics.clone(), shared.reach.clone());
        sidecars.set_zone(&shared.zone);
        Self {
            sidecars,
            outside: Services::new(shared.external_loads.clone(), metrics.clone()),
            egress: Pools::new(metrics),
            regions: Regions::new(shared.tunnel_facts.clone()),
            failures: LogSampler::default(),
            strangers: LogSampler::default(),
            own_id: shared.identity.own_id(),
            region: HeaderValue::from_str(shared.region.as_str()).unwrap_or(HeaderValue::from_static("-")),
            tunnel_limits: ServerLimits { passes_fields: true, ..ServerLimits::tunnel() }
                .dead_after(shared.tunnel_facts.settings.timers().dead),
            // There are many sidecars, so their windows are smaller.
            sidecar_limits: ServerLimits {
                hop: Hop::Gateway,
                passes_fields: true,
                ..ServerLimits::sidecar()
            },
            shared,
        }
    }

    /// Closes connections to instances that are gone, and opens connections to new ones. Runs as long as the worker.
    pub(crate) async fn follow(&self) {
        let mut changes = self.shared.views.changes();
        // Instances that exist at the start are connected to on demand: there may be thousands.
        let mut before = self.shared.views.load().endpoints.clone();
        while changes.changed().await.is_ok() {
            let snapshot = self.shared.views.load();
            for (cluster, endpoint) in newly_healthy(&before, &snapshot.endpoints) {
                // The cluster's own record has another scope and may arrive later, so its name is parsed from the key.
                if let Ok(cluster) = cluster.parse() {
                    self.sidecars.warm_up(&cluster, endpoint);
                }
            }
            before = snapshot.endpoints.clone();
            self.outside.keep(&self.shared.outside);
            self.sidecars.keep(|cluster: &ClusterName, key, address| {
                let endpoints = snapshot.endpoints.get(&cluster.to_string());
                endpoints
                    .is_some_and(|known| known.all.iter().any(|e| *e.key == *key && e.address == address))
            });
        }
    }

    pub(crate) fn refused(&self, peer: SocketAddr, error: &AcceptError) {
        self.shared.metrics.handshake_errors.inc();
        if matches!(error, AcceptError::Timeout) {
            debug!(%peer, "a handshake did not end in time");
        } else if let Some(left_out) = self.strangers.take(Instant::now()) {
            let why = std::error::Error::source(error).map(ToString::to_string);
            warn!(%peer, own = %self.own_id, why, left_out, "refused a connection: {error}");
        }
    }

    pub(crate) fn full(&self, id: &SpiffeId) {
        self.shared.metrics.connections_refused.inc();
        if let Some(left_out) = self.strangers.take(Instant::now()) {
            warn!(%id, own = %self.own_id, left_out,
                  "refused a connection: gateway.sidecar_connections_max leaves no more for sidecars, or for this service's");
        }
    }
}

/// Returns the instances that are healthy now and were not before, with their clusters.
fn newly_healthy<'a>(
    before: &'a ShardedMap<Arc<Endpoints>>,
    now: &'a ShardedMap<Arc<Endpoints>>,
) -> impl Iterator<Item = (&'a str, &'a Endpoint)> {
    now.differing(before, Arc::ptr_eq).into_iter().flat_map(move |cluster| {
        let all = |endpoints: &'a ShardedMap<Arc<Endpoints>>| {
            endpoints.get(cluster).map(|endpoints| endpoints.all.as_slice()).unwrap_or_default()
        };
        let known = all(before);
        let is_new = move |endpoint: &&Endpoint| {
            // Endpoints are sorted by key.
            let found = known.binary_search_by(|known| known.key.cmp(&endpoint.key));
            endpoint.state == EndpointState::Healthy && !found.is_ok_and(|at| known[at] == **endpoint)
        };
        all(now).iter().filter(is_new).map(move |endpoint| (cluster, endpoint))
    })
}
