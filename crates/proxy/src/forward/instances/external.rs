//! The endpoints of an external service, as one worker of a gateway balances among them.

mod load;

pub use load::EndpointLoads;

use self::load::EndpointLoad;
use super::detector::OutlierDetector;
use super::forward::{InstanceResponse, Upstream, forward_to};
use super::pool::member::{AttemptResult, Member, Peer};
use super::pool::{InstanceFilter, Pool};
use super::reach::EjectedInstances;
use crate::forward::backend::{Backend, NoResponse};
use crate::forward::request::{AttemptCounter, Destination, UpstreamRequest};
use crate::http::answer::LocalReply;
use crate::http::body::Body;
use crate::http::client::Failover;
use crate::http::headers;
use crate::http::upgrade::Upgrade;
use crate::metrics::ProxyMetrics;
use atoll_model::{Hop, Reason};
use atoll_routing::endpoint::EndpointState;
use atoll_routing::placed::{Endpoint, Endpoints};
use http::Request;
use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

/// One address of an external service.
#[derive(Debug)]
pub struct ExternalEndpoint {
    /// Names it within its service, in the same way at every gateway.
    pub key: Arc<str>,
    /// Where it accepts connections.
    pub address: SocketAddr,
    /// What the gateway's checks say.
    pub state: EndpointState,
    /// Its part of the requests, compared with the others.
    pub weight: u16,
    /// The connections to it.
    pub backend: Backend,
}

/// An external service with one set of endpoints. Stays on its worker.
#[derive(Debug)]
pub struct ExternalService {
    detector: OutlierDetector,
    pool: Rc<Pool<ExternalPeer>>,
}

/// The connections to an endpoint.
#[derive(Debug)]
pub(super) struct ExternalPeer {
    backend: RefCell<Backend>,
    /// Each of this worker's requests holds a clone.
    requests: Rc<()>,
    load: Arc<EndpointLoad>,
}

impl ExternalService {
    /// Creates the service. What `before` knows of the same endpoints still holds.
    #[must_use]
    pub fn new(
        to: &Destination,
        endpoints: Vec<ExternalEndpoint>,
        before: Option<&Self>,
        loads: &EndpointLoads,
        metrics: &ProxyMetrics,
    ) -> Self {
        let detector = before.map_or_else(
            || OutlierDetector::new(metrics.clone(), EjectedInstances::default()),
            |before| before.detector.clone(),
        );
        let before = before.map(|before| &*before.pool);
        let heaviest = endpoints.iter().map(|endpoint| endpoint.weight).fold(1, u16::max);
        let (mut all, mut members) = (Vec::new(), Vec::new());
        for ExternalEndpoint { key, address, state, weight, backend } in endpoints {
            let known = before.and_then(|pool| pool.members.iter().find(|member| member.key == key));
            let member = known.cloned().unwrap_or_else(|| {
                let (backend, load) = (RefCell::new(backend.clone()), loads.of(&to.text, &key));
                let peer = ExternalPeer { backend, requests: Rc::default(), load };
                Rc::new(Member::new(&key, &to.name, peer, detector.now()))
            });
            member.peer.backend.replace(backend);
            member.share.set(f64::from(weight.max(1)) / f64::from(heaviest));
            members.push(member);
            all.push(Endpoint {
                key,
                revision: "".into(),
                hostname: "".into(),
                hostname_region: None,
                has_service_address: false,
                address,
                shared_port: None,
                state,
                asleep: false,
                zone: "".into(),
            });
        }
        let endpoints = Arc::new(Endpoints { all, expected: 0 });
        Self { pool: Pool::new(to, &endpoints, members, "", before), detector }
    }

    /// Forwards until an endpoint has responded, or no further try is allowed.
    ///
    /// # Errors
    /// The answer to give instead.
    pub async fn forward(
        &self,
        outgoing: &UpstreamRequest,
        tries: &AttemptCounter,
    ) -> Result<InstanceResponse, LocalReply> {
        forward_to(self, InstanceFilter::All, outgoing, tries).await
    }
}

impl Upstream for &ExternalService {
    type Peer = ExternalPeer;

    fn hop(&self) -> Hop {
        Hop::Gateway
    }

    fn detector(&self) -> &OutlierDetector {
        &self.detector
    }

    /// All gateways send the calls of services to the same endpoint.
    fn number(&self) -> u64 {
        0
    }

    fn pool(&self, _to: &Destination) -> Option<Rc<Pool<ExternalPeer>>> {
        Some(Rc::clone(&self.pool))
    }

    fn connect_failed(&self, member: &Rc<Member<ExternalPeer>>) {
        let wait = member.outlier.borrow_mut().connect_failed(self.detector.now(), rand::random());
        if let Some(wait) = wait.filter(|_| !member.is_left_out()) {
            self.detector.leave_out(member, wait);
        }
    }

    async fn recovers(&self, _member: &Member<ExternalPeer>) -> bool {
        false
    }
}

impl Peer for ExternalPeer {
    fn in_flight(&self) -> usize {
        Rc::strong_count(&self.requests) - 1
    }

    async fn send(
        &self,
        hop: Hop,
        outgoing: &UpstreamRequest,
        body: Body,
        is_last_resort: bool,
        _failover: Failover<'_>,
    ) -> AttemptResult {
        let full = LocalReply { hop, reason: Reason::InstanceFull, sent: false };
        let permit = match outgoing.limits.concurrency {
            Some(limits) => Some(self.load.admit(limits, is_last_resort).await.ok_or(full)?),
            None => None,
        };
        let mut head = outgoing.head.clone();
        let upgrade = head.headers.get(headers::UPGRADE).cloned().map(Upgrade);
        headers::leave_mesh(&mut head);
        let (backend, held) = (self.backend.borrow().clone(), (Rc::clone(&self.requests), permit));
        let request = Request::from_parts(head, body);
        let answered = backend.send(request, upgrade, &outgoing.limits, &outgoing.interim, held).await;
        answered.map_err(|NoResponse { reason, sent }| LocalReply { hop, reason, sent })
    }

    fn is_unconnected(_hop: Hop, reply: &LocalReply) -> bool {
        reply.reason.blames_instance() && reply.reason.is_unsent()
    }
}
