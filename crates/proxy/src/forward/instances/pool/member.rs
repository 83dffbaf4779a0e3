//! One member of a pool, as one worker sees it: an instance behind its sidecar, or an endpoint of an external service.

use super::Pool;
use crate::forward::instances::reach::Ejection;
use crate::forward::request::UpstreamRequest;
use crate::http::answer::LocalReply;
use crate::http::body::Body;
use crate::http::client::Failover;
use crate::http::headers::UTILIZATION;
use atoll_model::balance::BalanceSpec;
use atoll_model::{ClusterName, Hop};
use atoll_routing::endpoint::{Candidate, EndpointState};
use atoll_routing::endpoint_stats::EndpointStats;
use atoll_routing::hashing::key_of;
use atoll_routing::outlier::{OutlierState, Scope, Tally};
use http::{HeaderMap, Response};
use std::cell::{Cell, RefCell};
use std::rc::Weak;
use std::sync::Arc;
use std::time::Duration;

/// What a new instance gets at once, as a share of what the others get.
const FIRST_SHARE: f64 = 0.1;

/// A member's response, or the answer to give instead.
pub(in crate::forward::instances) type AttemptResult = Result<Response<Body>, LocalReply>;

/// The connections to a member.
pub(in crate::forward::instances) trait Peer: 'static {
    /// Number of this worker's requests in flight.
    fn in_flight(&self) -> usize;

    /// Makes one attempt. `is_last_resort`: the request may go above the soft limit, and wait at the hard one.
    fn send(
        &self,
        hop: Hop,
        outgoing: &UpstreamRequest,
        body: Body,
        is_last_resort: bool,
        failover: Failover<'_>,
    ) -> impl Future<Output = AttemptResult>;

    /// Whether an attempt of `hop` has failed because there is no connection.
    fn is_unconnected(hop: Hop, reply: &LocalReply) -> bool;
}

/// A member, as this worker sees it. Times are those of the worker's [`crate::forward::instances::detector::OutlierDetector`].
#[derive(Debug)]
pub(in crate::forward::instances) struct Member<P> {
    /// An instance's `host/instance`, or an endpoint's address.
    pub(in crate::forward::instances) key: Arc<str>,
    /// Stands for it in the cookies of sticky clients.
    pub(in crate::forward::instances) pin: u64,
    pub(in crate::forward::instances) cluster: ClusterName,
    pub(in crate::forward::instances) peer: P,
    pub(in crate::forward::instances) since: Duration,
    /// Its configured part of the requests, as a share of the largest.
    pub(in crate::forward::instances) share: Cell<f64>,
    /// The members among which it is chosen.
    pub(in crate::forward::instances) pool: RefCell<Weak<Pool<P>>>,
    pub(in crate::forward::instances) outlier: RefCell<OutlierState>,
    /// Set while the instance is ejected. A task ends that.
    pub(in crate::forward::instances) ejection: RefCell<Option<Ejection>>,
    /// Whether it is ejected for its responses, and not because it can't be connected to.
    pub(in crate::forward::instances) is_failing: Cell<bool>,
    /// How many of its failed connections have already counted.
    pub(in crate::forward::instances) failures_counted: Cell<u64>,
    /// Whether the first connection to this new instance is being made.
    pub(in crate::forward::instances) warming_up: Cell<bool>,
    pub(in crate::forward::instances) experience: Cell<EndpointStats>,
    /// Responses since the instances were last compared.
    pub(in crate::forward::instances) tally: Cell<Tally>,
    /// How busy the instance says it is, from 0 to 1.
    pub(in crate::forward::instances) utilization: Cell<f64>,
    /// See [`Candidate::turn`].
    pub(in crate::forward::instances) turn: Cell<f64>,
}

impl<P: Peer> Member<P> {
    pub(in crate::forward::instances) fn new(
        key: &Arc<str>,
        cluster: &ClusterName,
        peer: P,
        since: Duration,
    ) -> Self {
        Self {
            key: Arc::clone(key),
            pin: key_of(key),
            share: Cell::new(1.0),
            cluster: cluster.clone(),
            peer,
            since,
            pool: RefCell::default(),
            outlier: RefCell::default(),
            ejection: RefCell::default(),
            is_failing: Cell::default(),
            failures_counted: Cell::default(),
            warming_up: Cell::default(),
            experience: Cell::default(),
            tally: Cell::default(),
            utilization: Cell::default(),
            turn: Cell::default(),
        }
    }

    /// Whether the instance is ejected.
    pub(in crate::forward::instances) fn is_left_out(&self) -> bool {
        self.ejection.borrow().is_some()
    }

    /// Whether it is ejected for these requests.
    pub(in crate::forward::instances) fn is_ejected_for(&self, scope: Scope, now: Duration) -> bool {
        self.is_left_out() || self.outlier.borrow().is_avoided_by(scope, now)
    }

    /// Whether it is ejected because it can't be connected to.
    pub(in crate::forward::instances) fn is_unreachable(&self) -> bool {
        self.is_left_out() && !self.is_failing.get()
    }

    /// Notes that it has responded: clears its failed connections, and ends an ejection for them.
    pub(in crate::forward::instances) fn answered(&self) {
        self.outlier.borrow_mut().connected();
        if !self.is_failing.get() {
            self.ejection.borrow_mut().take();
        }
    }

    /// Takes from a response how busy the instance says it is.
    pub(in crate::forward::instances) fn note_utilization(&self, fields: &mut HeaderMap) {
        let said = fields.remove(UTILIZATION).and_then(|value| value.to_str().ok()?.parse::<u8>().ok());
        self.utilization.set(f64::from(said.unwrap_or(0).min(100)) / 100.0);
    }

    /// Its part of the requests, compared with the others.
    pub(in crate::forward::instances) fn weight(&self, balance: &BalanceSpec, now: Duration) -> f64 {
        let age = now.saturating_sub(self.since).as_secs_f64() * 1000.0;
        let grown = match balance.slow_start_ms {
            0 => 1.0,
            // The maximum is an hour.
            slow => (age / f64::from(u32::try_from(slow).unwrap_or(u32::MAX))).clamp(FIRST_SHARE, 1.0),
        };
        self.share.get() * grown * (1.0 - self.utilization.get()).max(0.05)
    }

    /// As a candidate for a request. `said` is the state that its host reports.
    pub(in crate::forward::instances) fn candidate(
        &self,
        said: EndpointState,
        is_excluded: bool,
        balance: &BalanceSpec,
        now: Duration,
    ) -> Candidate {
        Candidate {
            weight: self.weight(balance, now),
            seen: self.experience.get(),
            turn: self.turn.get(),
            ..Candidate::new(
                seen(said, self.is_left_out()),
                u32::try_from(self.peer.in_flight()).unwrap_or(u32::MAX),
                is_excluded,
            )
        }
    }
}

/// Combines what a host reports about an instance with our own experience of it.
#[must_use]
pub const fn seen(said: EndpointState, left_out: bool) -> EndpointState {
    match said {
        EndpointState::Healthy if left_out => EndpointState::Ejected,
        said => said,
    }
}
