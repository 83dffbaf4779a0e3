//! The other edges, and one worker's connections to them.

use atoll_identity::PeerPolicy;
use atoll_model::{NodeName, RegionName, Role, SiteName};
use atoll_proxy::forward::regions::TunnelFacts;
use atoll_proxy::http::client::{MeshConnector, MeshPeer, MeshPeerConfig, SendError, SendTimeouts};
use atoll_proxy::net::workers::spawn_task;
use atoll_proxy::{Body, Downstream};
use atoll_routing::tier::EdgeAt;
use atoll_wire::record::NodeFacts;
use http::{Request, Response};
use std::cell::RefCell;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

/// How long an edge may leave pings unanswered. After that it is given up, and requests that wait for it go to the
/// region.
const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// A connection that no request has used for a whole such interval is closed. Otherwise an idle edge would go on pinging
/// every edge that it has ever asked.
const SWEEP_EVERY: Duration = Duration::from_secs(60);

type OpenPeers = RefCell<HashMap<NodeName, OpenPeer>>;

/// Another edge that can be asked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PeerEdge {
    pub(crate) name: NodeName,
    /// The site in the certificate that signed its record, not the one that the record claims.
    pub(crate) site: SiteName,
    pub(crate) region: RegionName,
    /// Where it accepts other edges.
    pub(crate) address: SocketAddr,
    /// Whether it is shutting down.
    pub(crate) draining: bool,
    /// Whether it applies the routes of apps.
    pub(crate) knows_routes: bool,
}

impl PeerEdge {
    /// Creates the edge from its node's facts, if it accepts other edges.
    pub(crate) fn of(
        name: &NodeName,
        site: &SiteName,
        region: &RegionName,
        facts: &NodeFacts,
    ) -> Option<Self> {
        let address = facts.edge_peer_address.parse().ok()?;
        let (name, site, region) = (name.clone(), site.clone(), region.clone());
        Some(Self { name, site, region, address, draining: facts.draining, knows_routes: facts.host_routes })
    }

    pub(crate) fn at(&self) -> EdgeAt<'_> {
        EdgeAt { name: &self.name, site: &self.site, region: &self.region }
    }
}

/// One worker's connections to other edges, each opened when it is first needed. It stays on the worker's thread.
#[derive(Debug)]
pub(crate) struct EdgeConnections {
    site: SiteName,
    facts: TunnelFacts,
    open: Rc<OpenPeers>,
}

#[derive(Debug)]
struct OpenPeer {
    edge: PeerEdge,
    peer: MeshPeer,
    /// Whether a request has begun since the last sweep.
    was_used: bool,
}

impl EdgeConnections {
    /// Must be called on a worker.
    pub(crate) fn new(site: SiteName, facts: TunnelFacts) -> Self {
        let open = Rc::default();
        spawn_task("unused edge connections", &facts.metrics, sweep(Rc::downgrade(&open)));
        Self { site, facts, open }
    }

    /// This edge's own name and place.
    pub(crate) fn local_edge(&self) -> EdgeAt<'_> {
        EdgeAt { name: &self.facts.node, site: &self.site, region: &self.facts.region }
    }

    /// Whether the edge is likely to respond. If this worker could not connect to it, the edge's record does not
    /// matter.
    pub(crate) fn can_be_asked(&self, edge: &PeerEdge) -> bool {
        let failed = |open: &OpenPeer| open.peer.connected() == 0 && open.peer.last_error().is_some();
        !edge.draining && !self.open.borrow().get(&edge.name).is_some_and(failed)
    }

    /// Sends a request to one of `edges`.
    pub(crate) async fn ask(
        &self,
        edges: &[PeerEdge],
        edge: &PeerEdge,
        request: Request<Body>,
        response_timeout: Duration,
        interim: &Downstream,
    ) -> Result<Response<Body>, SendError> {
        let peer = self.connection_to(edges, edge);
        peer.send(request, SendTimeouts { head: response_timeout, body_idle: None }, interim).await
    }

    fn connection_to(&self, edges: &[PeerEdge], edge: &PeerEdge) -> MeshPeer {
        let mut open = self.open.borrow_mut();
        if let Some(known) = open.get_mut(&edge.name).filter(|known| known.edge.address == edge.address) {
            known.was_used = true;
            return known.peer.clone();
        }
        // Also close the connections to edges that no longer exist.
        open.retain(|name, _| edges.iter().any(|edge| edge.name == *name));
        let peer = self.open_to(edge);
        open.insert(edge.name.clone(), OpenPeer { edge: edge.clone(), peer: peer.clone(), was_used: true });
        peer
    }

    fn open_to(&self, edge: &PeerEdge) -> MeshPeer {
        let facts = &self.facts;
        let connector = MeshConnector::new(&facts.identity, PeerPolicy::Node(edge.name.clone(), Role::Edge));
        let (config, delay) = if edge.site == self.site {
            (MeshPeerConfig::near(edge.address), Duration::ZERO)
        } else {
            let config = MeshPeerConfig { connections: 1, warm: false, ..MeshPeerConfig::far(edge.address) };
            (config, facts.wan.get(&edge.region).copied().unwrap_or_default())
        };
        let config = MeshPeerConfig { keep_alive: KEEP_ALIVE, ..config };
        MeshPeer::open(config, connector.with_read_delay(delay), facts.metrics.clone())
    }
}

async fn sweep(open: Weak<OpenPeers>) {
    loop {
        tokio::time::sleep(SWEEP_EVERY).await;
        let Some(open) = open.upgrade() else { return };
        // This also forgets a failure to connect, so that the edge is tried again.
        open.borrow_mut().retain(|_, open| std::mem::take(&mut open.was_used) || open.peer.in_flight() > 0);
    }
}

/// Returns the edges with one added, replaced or removed. `None` if nothing changes.
pub(crate) fn updated(
    edges: &Arc<[PeerEdge]>,
    name: &str,
    edge: Option<PeerEdge>,
) -> Option<Arc<[PeerEdge]>> {
    if edges.iter().find(|known| known.name.as_str() == name) == edge.as_ref() {
        return None;
    }
    let others = edges.iter().filter(|known| known.name.as_str() != name).cloned();
    let mut next: Vec<PeerEdge> = others.chain(edge).collect();
    next.sort_by(|a, b| a.name.cmp(&b.name));
    Some(next.into())
}
