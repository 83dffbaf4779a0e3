//! One worker's connections to the region's sidecars, and which of them are ejected.

use super::detector::OutlierDetector;
use super::forward::{InstanceResponse, Upstream, forward_to};
use super::pool::member::{AttemptResult, Member, Peer};
use super::pool::{InstanceFilter, Pool};
use super::reach::EjectedInstances;
use crate::forward::request::{AttemptCounter, Destination, UpstreamRequest};
use crate::http::answer::{self, LocalReply};
use crate::http::body::Body;
use crate::http::client::{
    Attempt, Failover, MeshConnector, MeshPeer, MeshPeerConfig, SendError, SendFault, SendTimeouts,
    timeout_margin,
};
use crate::metrics::ProxyMetrics;
use crate::net::workers::spawn_task;
use atoll_identity::{Identity, PeerPolicy};
use atoll_model::{ClusterName, Hop, Reason};
use atoll_routing::placed::{Endpoint, Endpoints};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::{debug, info};

/// How long a probe of an ejected instance waits for a connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the first connection to a new instance may take, before the instance counts like the others.
const WARM_UP_TIMEOUT: Duration = Duration::from_secs(2);
/// Most new instances that are connected to in advance. Further ones are connected to by their first request.
const WARM_UPS_MAX: usize = 256;
/// How long an unsent request waits for a connection when no other instance is left.
const RECOVERY: Duration = Duration::from_millis(1500);
/// Interval at which a waiting request checks whether the instance has another sidecar.
const LOOK_EVERY: Duration = Duration::from_millis(50);

type Sidecar = Member<MeshPeer>;

/// One worker's connections to sidecars. Stays on its worker.
#[derive(Debug)]
pub struct Sidecars {
    hop: Hop,
    identity: Identity,
    detector: OutlierDetector,
    /// The own availability zone; empty: unknown.
    zone: RefCell<Arc<str>>,
    /// Stands for this process where a client's address is missing.
    number: u64,
    open: RefCell<HashMap<Arc<str>, Rc<Sidecar>>>,
    /// The instances of each cluster that was requested.
    pools: RefCell<HashMap<Arc<str>, Rc<Pool<MeshPeer>>>>,
    /// Number of new sidecars that are not connected yet.
    warm_ups: Rc<Cell<usize>>,
}

impl Sidecars {
    /// Creates a set without connections. `hop` is named in answers made here; `identity` is shown to sidecars.
    #[must_use]
    pub fn new(hop: Hop, identity: Identity, metrics: ProxyMetrics, reach: EjectedInstances) -> Self {
        Self {
            hop,
            identity,
            detector: OutlierDetector::new(metrics, reach),
            zone: RefCell::default(),
            number: rand::random(),
            open: RefCell::default(),
            pools: RefCell::default(),
            warm_ups: Rc::default(),
        }
    }

    /// Sets the own availability zone, whose instances are preferred. Counts for clusters that are called from now on.
    pub fn set_zone(&self, zone: &str) {
        if **self.zone.borrow() != *zone {
            *self.zone.borrow_mut() = zone.into();
            self.pools.borrow_mut().clear();
        }
    }

    /// Closes connections that are no longer of use: those for which `current` (cluster, `host/instance`, address)
    /// returns false. Must be called when the instances have changed.
    pub fn keep(&self, current: impl Fn(&ClusterName, &str, SocketAddr) -> bool) {
        let is_current =
            |sidecar: &Rc<Sidecar>| current(&sidecar.cluster, &sidecar.key, sidecar.peer.address());
        self.open.borrow_mut().retain(|_, sidecar| is_current(sidecar));
        self.pools.borrow_mut().retain(|_, pool| pool.members.iter().all(is_current));
    }

    /// Connects to an instance that has just become healthy, so that no request waits for the connection. Until then,
    /// other instances are preferred.
    pub fn warm_up(&self, cluster: &ClusterName, endpoint: &Endpoint) {
        if self.warm_ups.get() >= WARM_UPS_MAX {
            return;
        }
        let sidecar = self.sidecar(cluster, endpoint);
        if sidecar.peer.connected() > 0 || sidecar.warming_up.replace(true) {
            return;
        }
        self.warm_ups.set(self.warm_ups.get() + 1);
        let warm_ups = Rc::clone(&self.warm_ups);
        spawn_task("warm-up", &self.detector.metrics, async move {
            let connected = sidecar.peer.ready(WARM_UP_TIMEOUT).await;
            debug!(instance = %sidecar.key, connected, "a new instance");
            sidecar.warming_up.set(false);
            warm_ups.set(warm_ups.get() - 1);
        });
    }

    fn pool(&self, to: &Destination, endpoints: &Arc<Endpoints>) -> Rc<Pool<MeshPeer>> {
        let known = self.pools.borrow().get(&to.text).cloned();
        if let Some(known) = known.as_ref().filter(|known| known.is_of(to, endpoints)) {
            return Rc::clone(known);
        }
        let members = endpoints.all.iter().map(|endpoint| self.sidecar(&to.name, endpoint)).collect();
        let pool = Pool::new(to, endpoints, members, &self.zone.borrow(), known.as_deref());
        self.pools.borrow_mut().insert(Arc::clone(&to.text), Rc::clone(&pool));
        pool
    }

    fn sidecar(&self, cluster: &ClusterName, endpoint: &Endpoint) -> Rc<Sidecar> {
        let mut open = self.open.borrow_mut();
        let is_it = |known: &&Rc<Sidecar>| {
            (known.peer.address(), known.peer.shared_port()) == (endpoint.address, endpoint.shared_port)
                && known.cluster == *cluster
        };
        if let Some(known) = open.get(&endpoint.key).filter(is_it) {
            return Rc::clone(known);
        }
        // The peer must prove that it is an instance of this very service.
        let connector = MeshConnector::new(&self.identity, PeerPolicy::Workload(cluster.clone()));
        let passes_fields = self.hop == Hop::Gateway;
        let config = MeshPeerConfig {
            passes_fields,
            shared_port: endpoint.shared_port,
            ..MeshPeerConfig::near(endpoint.address)
        };
        let peer = MeshPeer::open(config, connector, self.detector.metrics.clone());
        let sidecar = Rc::new(Sidecar::new(&endpoint.key, cluster, peer, self.detector.now()));
        open.insert(Arc::clone(&endpoint.key), Rc::clone(&sidecar));
        sidecar
    }

    /// Notes a failed connection, which may eject the sidecar.
    fn connect_failed(&self, sidecar: &Rc<Sidecar>) {
        // Many requests may have waited for the same connection: a short pause of the sidecar counts as one failure.
        let failures = sidecar.peer.failures();
        if sidecar.failures_counted.replace(failures) == failures {
            return;
        }
        let wait = sidecar.outlier.borrow_mut().connect_failed(self.detector.now(), rand::random());
        let Some(wait) = wait else { return };
        if sidecar.ejection.borrow().is_some() {
            return;
        }
        info!(instance = %sidecar.key, cluster = %sidecar.cluster, why = sidecar.peer.last_error(),
              "an instance can't be connected to; left out until it can");
        *sidecar.ejection.borrow_mut() = Some(self.detector.reach.eject(&sidecar.key));
        let (probed, start) = (Rc::downgrade(sidecar), self.detector.start);
        spawn_task("probe", &self.detector.metrics, async move {
            let mut wait = wait;
            loop {
                tokio::time::sleep(wait).await;
                // The connections were closed in the meantime because the instance is gone.
                let Some(sidecar) = probed.upgrade() else { return };
                if sidecar.ejection.borrow().is_none() {
                    return;
                }
                if sidecar.peer.ready(PROBE_TIMEOUT).await {
                    info!(instance = %sidecar.key, "an instance can be connected to again");
                    sidecar.answered();
                    return;
                }
                debug!(instance = %sidecar.key, why = sidecar.peer.last_error(), "still not");
                let next = sidecar.outlier.borrow_mut().connect_failed(start.elapsed(), rand::random());
                wait = next.unwrap_or(PROBE_TIMEOUT);
            }
        });
    }
}

/// Forwards until an instance has responded, or no further try is allowed. `endpoints` returns the instances known at
/// each try, of which only some may be asked.
///
/// # Errors
/// The answer to give instead, and whether any try may have reached an instance. Without any instance to call, the
/// reason is `no-instance`.
pub fn forward(
    sidecars: &Sidecars,
    endpoints: impl Fn() -> Option<Arc<Endpoints>>,
    instances: InstanceFilter,
    outgoing: &UpstreamRequest,
    tries: &AttemptCounter,
) -> impl Future<Output = Result<InstanceResponse, LocalReply>> {
    forward_to(Service { sidecars, endpoints }, instances, outgoing, tries)
}

/// The sidecars of one service.
struct Service<'s, E> {
    sidecars: &'s Sidecars,
    endpoints: E,
}

impl<E: Fn() -> Option<Arc<Endpoints>>> Upstream for Service<'_, E> {
    type Peer = MeshPeer;

    fn hop(&self) -> Hop {
        self.sidecars.hop
    }

    fn detector(&self) -> &OutlierDetector {
        &self.sidecars.detector
    }

    fn number(&self) -> u64 {
        self.sidecars.number
    }

    fn pool(&self, to: &Destination) -> Option<Rc<Pool<MeshPeer>>> {
        Some(self.sidecars.pool(to, &(self.endpoints)()?))
    }

    fn connect_failed(&self, sidecar: &Rc<Sidecar>) {
        self.sidecars.connect_failed(sidecar);
    }

    /// Another sidecar may take its place, too. Does not wait for an ejected one, whose fault is known to last.
    async fn recovers(&self, sidecar: &Sidecar) -> bool {
        let is_same =
            |endpoint: &Endpoint| endpoint.key == sidecar.key && endpoint.address == sidecar.peer.address();
        let begun = Instant::now();
        while begun.elapsed() < RECOVERY && !sidecar.is_left_out() {
            if sidecar.peer.ready(LOOK_EVERY).await
                || !(self.endpoints)().is_some_and(|all| all.all.iter().any(is_same))
            {
                return true;
            }
        }
        false
    }
}

impl Peer for MeshPeer {
    fn in_flight(&self) -> usize {
        Self::in_flight(self)
    }

    async fn send(
        &self,
        hop: Hop,
        outgoing: &UpstreamRequest,
        body: Body,
        is_last_resort: bool,
        failover: Failover<'_>,
    ) -> AttemptResult {
        let attempt = Attempt { is_last_resort, failover, ..Attempt::new(&outgoing.head, body) };
        let timeouts =
            SendTimeouts { head: outgoing.limits.response() + timeout_margin::TO_SIDECAR, body_idle: None };
        match self.forward(attempt, timeouts, &outgoing.interim).await {
            Err(error) => Err(lost_on_the_way(hop, &error)),
            Ok(response) => match answer::read_internal(response.headers()) {
                None => Ok(response),
                Some(made) => Err(made),
            },
        }
    }

    fn is_unconnected(hop: Hop, reply: &LocalReply) -> bool {
        reply.hop == hop && reply.reason == Reason::SidecarUnreachable
    }
}

fn lost_on_the_way(hop: Hop, error: &SendError) -> LocalReply {
    let reason = match error.fault {
        SendFault::Connect | SendFault::ConnectTimeout => Reason::SidecarUnreachable,
        SendFault::Refused | SendFault::Reset | SendFault::Protocol => Reason::SidecarReset,
        SendFault::Full => Reason::InstanceFull,
        SendFault::Timeout => Reason::InstanceTimeout,
        SendFault::Client => Reason::ClientGone,
    };
    LocalReply { hop, reason, sent: error.sent }
}
