//! Forwards a request to a member of a pool, and to another one where that is allowed.

use super::detector::OutlierDetector;
use super::hedge;
use super::pool::member::{AttemptResult, Member, Peer};
use super::pool::{InstanceFilter, PickCriteria, Pool};
use super::retry_policy::RetryPolicy;
use crate::forward::breaker::Permit;
use crate::forward::request::{AttemptCounter, Destination, UpstreamRequest};
use crate::http::answer::LocalReply;
use crate::http::body::Body;
use crate::http::client::Failover;
use crate::http::headers;
use atoll_model::balance::{Algorithm, WhenAllBad};
use atoll_model::{Hop, Reason};
use atoll_routing::endpoint::EndpointState;
use atoll_routing::hashing::key_of;
use atoll_routing::retry::{
    ConnectionFault, Delivery, FailedAttempt, NextStep, QueueAdmission, RetryContext, RetryDecision,
    RetryState, TriedEndpoints,
};
use atoll_routing::revisions::RevisionFilter;
use http::{HeaderValue, Response};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::debug;

/// Where the requests to one service go: the sidecars of its instances, or its external endpoints.
pub(super) trait Upstream {
    type Peer: Peer;

    /// Hop that is named in answers made here.
    fn hop(&self) -> Hop;

    fn detector(&self) -> &OutlierDetector;

    /// Stands for this process where a client's address is missing.
    fn number(&self) -> u64;

    /// The members that are known now.
    fn pool(&self, to: &Destination) -> Option<Rc<Pool<Self::Peer>>>;

    /// Notes a failed connection, which may eject the member.
    fn connect_failed(&self, member: &Rc<Member<Self::Peer>>);

    /// Waits a moment for a member that could not be connected to. Returns whether to try it again.
    fn recovers(&self, member: &Member<Self::Peer>) -> impl Future<Output = bool>;
}

/// An instance's response.
#[derive(Debug)]
pub struct InstanceResponse {
    /// The response.
    pub response: Response<Body>,
    /// The instance, as `host/instance`.
    pub key: Arc<str>,
}

impl InstanceResponse {
    /// Keeps a permit until the response has ended.
    fn holding(self, permit: Permit) -> Self {
        match permit.counts() {
            true => Self { response: self.response.map(|body| body.holding(permit)), ..self },
            false => self,
        }
    }
}

/// Which instances a request wants, by its fields and its service's rules.
fn wanted<'a>(
    upstream: &impl Upstream,
    instances: InstanceFilter,
    outgoing: &'a UpstreamRequest,
) -> PickCriteria<'a> {
    let rules = &outgoing.to.rules;
    let among = match outgoing.field(headers::REVISIONS) {
        _ if matches!(instances, InstanceFilter::Named(_)) => RevisionFilter::Any,
        Some(revisions) => rules.shares.among(revisions),
        None => rules.shares.choose(rand::random()),
    };
    let hashed = match rules.balance.algorithm {
        Algorithm::RingHash | Algorithm::Maglev => key_of(outgoing.head.uri.path()),
        // A service that calls has no client's address: each of its instances is a source.
        Algorithm::Source => outgoing.field(headers::CLIENT_IP).map_or_else(|| upstream.number(), key_of),
        _ => 0,
    };
    let client = outgoing.field(headers::AFFINITY).and_then(|client| client.parse().ok());
    let pin = client.and_then(|_| outgoing.field(headers::PIN)?.parse().ok());
    PickCriteria { instances, among, client, pin, hashed, source: None }
}

/// Picks an instance, and returns its state, too.
fn pick<U: Upstream>(
    upstream: &U,
    outgoing: &UpstreamRequest,
    wanted: &PickCriteria<'_>,
    tried: &TriedEndpoints,
) -> Option<(Rc<Member<U::Peer>>, EndpointState)> {
    let (pool, now) = (upstream.pool(&outgoing.to)?, upstream.detector().now());
    let source = pool.has_client_ejections(now).then(|| outgoing.error_source());
    let pick = pool.pick(tried, PickCriteria { source, ..*wanted }, now, rand::random())?;
    let is_taken =
        pick.state == EndpointState::Healthy || pool.balance.outlier.when_all_bad != WhenAllBad::Fail;
    is_taken.then(|| (Rc::clone(&pool.members[pick.index]), pick.state))
}

/// Where a sticky client stays after `member` has answered it: at its own instance as long as that serves, even if this
/// one request went elsewhere.
fn next_pin<P: Peer>(member: &Member<P>, wanted: &PickCriteria<'_>, tried: &TriedEndpoints) -> u64 {
    let serves = |pin: &u64| {
        let Some(pool) = member.pool.borrow().upgrade() else { return false };
        pool.serving(wanted.among, &tried.down).any(|own| own.pin == *pin && !own.is_left_out())
    };
    wanted.pin.filter(serves).unwrap_or(member.pin)
}

/// One request among the members of a pool. [`RetryState`] decides; this does the I/O.
struct Dispatch<'a, U> {
    upstream: &'a U,
    outgoing: &'a UpstreamRequest,
    tries: &'a AttemptCounter,
    wanted: PickCriteria<'a>,
    /// Held while the request may wait for an instance.
    queue_permit: Option<Permit>,
}

impl<U: Upstream> Dispatch<'_, U> {
    fn pick(&self, tried: &TriedEndpoints) -> Option<(Rc<Member<U::Peer>>, EndpointState)> {
        pick(self.upstream, self.outgoing, &self.wanted, tried)
    }

    /// Picks an alternative to `member`. A draining instance is none: it is about to refuse requests.
    fn pick_besides(&self, member: &Member<U::Peer>, tried: &TriedEndpoints) -> Option<Rc<Member<U::Peer>>> {
        let mut tried = tried.clone();
        tried.excluded.push(Arc::clone(&member.key));
        self.pick(&tried).filter(|(_, state)| *state != EndpointState::Draining).map(|(other, _)| other)
    }

    /// Whether the request can leave a silent member for another instance or region.
    fn may_fail_over(&self, member: &Member<U::Peer>, tried: &TriedEndpoints, delivery: Delivery) -> bool {
        let left = self.tries.left();
        let may_retry =
            if delivery == Delivery::No { left > 0 } else { self.outgoing.may_fail_over(left, false) };
        may_retry && (!self.outgoing.has_one_region.get() || self.pick_besides(member, tried).is_some())
    }

    /// Sends to `member`, and `after` some time to another one, too. Returns the member whose result counts.
    async fn send_hedged(
        &self,
        member: &Rc<Member<U::Peer>>,
        first: impl Future<Output = AttemptResult>,
        after: Duration,
        tried: &TriedEndpoints,
        policy: Option<&RetryPolicy>,
    ) -> (Rc<Member<U::Peer>>, AttemptResult) {
        let other = || self.pick_besides(member, tried);
        let is_retriable = |status| policy.is_some_and(|policy| policy.is_on(status));
        let (hop, first) = (self.upstream.hop(), (member, first, after));
        let (member, result, unreached) =
            hedge::race(hop, first, other, is_retriable, self.outgoing, self.tries).await;
        if let Some(unreached) = unreached {
            self.upstream.connect_failed(&unreached);
        }
        (member, result)
    }

    fn on_response(
        &self,
        member: &Member<U::Peer>,
        mut response: Response<Body>,
        tried: &TriedEndpoints,
    ) -> InstanceResponse {
        member.answered();
        member.note_utilization(response.headers_mut());
        if self.wanted.client.is_some() {
            let pin = HeaderValue::from(next_pin(member, &self.wanted, tried));
            response.headers_mut().insert(headers::PIN, pin);
        }
        InstanceResponse { response, key: Arc::clone(&member.key) }
    }

    fn on_failure(&self, member: &Rc<Member<U::Peer>>, reply: &LocalReply) -> FailedAttempt {
        debug!(cluster = %self.outgoing.to.text, instance = %member.key, hop = %reply.hop, reason = %reply.reason,
               sent = reply.sent, "an attempt failed");
        let hop = self.upstream.hop();
        let connection = if U::Peer::is_unconnected(hop, reply) {
            self.upstream.connect_failed(member);
            ConnectionFault::ConnectFailure
        } else if reply.hop == hop && reply.reason == Reason::SidecarReset {
            ConnectionFault::Reset
        } else {
            ConnectionFault::None
        };
        FailedAttempt { reason: reply.reason, sent: reply.sent, connection }
    }
}

impl<U: Upstream> RetryContext for Dispatch<'_, U> {
    fn has_candidate(&self, tried: &TriedEndpoints) -> bool {
        self.pick(tried).is_some()
    }

    fn decide(&self, reason: Reason, sent: bool) -> RetryDecision {
        self.outgoing.after(reason, sent, self.tries)
    }

    fn enter_queue(&mut self) -> QueueAdmission {
        if !self.outgoing.is_last_resort() {
            return QueueAdmission::NotLastResort;
        }
        self.queue_permit = self.outgoing.to.breaker.wait();
        if self.queue_permit.is_some() { QueueAdmission::Admitted } else { QueueAdmission::Overflow }
    }

    fn refund_attempt(&self) {
        self.tries.refund();
    }
}

/// Forwards until an instance has responded, or no further attempt is allowed.
pub(super) async fn forward_to<U: Upstream>(
    upstream: U,
    instances: InstanceFilter,
    outgoing: &UpstreamRequest,
    tries: &AttemptCounter,
) -> Result<InstanceResponse, LocalReply> {
    let (hop, wanted) = (upstream.hop(), wanted(&upstream, instances, outgoing));
    let mut dispatch = Dispatch { upstream: &upstream, outgoing, tries, wanted, queue_permit: None };
    let unsent = |reason| LocalReply { hop, reason, sent: false };
    let permit =
        outgoing.to.breaker.admit(outgoing.is_stream()).ok_or_else(|| unsent(Reason::ServiceFull))?;
    let (mut state, mut policy) = (RetryState::default(), RetryPolicy::of(outgoing));
    // Returned if no retry succeeds: the last retriable response, or else the last failure.
    let mut fallback: Result<InstanceResponse, LocalReply> = Err(unsent(Reason::NoInstance));
    while tries.left() > 0 {
        let Some((member, health)) = dispatch.pick(state.tried()) else { break };
        let Some(body) = outgoing.body.body() else { break };
        tries.spend(1);
        if health != EndpointState::Healthy {
            upstream.detector().metrics.unhealthy_picks.inc();
        }
        let may_wait = state.may_wait(dispatch.wanted.pin.is_some());
        let hedge = policy.as_ref().and_then(|policy| policy.hedge(outgoing));
        let failover = |delivery| dispatch.may_fail_over(&member, state.tried(), delivery);
        let started = Instant::now();
        let (member, result) = match hedge {
            None => {
                let result = member.peer.send(hop, outgoing, body, may_wait, Failover(&failover)).await;
                (member, result)
            }
            Some(after) => {
                let first = member.peer.send(hop, outgoing, body, may_wait, Failover(&failover));
                // Boxed, because few requests need its room.
                Box::pin(dispatch.send_hedged(&member, first, after, state.tried(), policy.as_ref())).await
            }
        };
        // A request with a body waits for its client, and a hedged one may have come from either instance.
        let latency = (hedge.is_none() && outgoing.body.is_empty()).then(|| started.elapsed());
        upstream.detector().note(&member, (outgoing, &dispatch.wanted), &result, latency);
        match result {
            Ok(response) => {
                let (status, response) =
                    (response.status(), dispatch.on_response(&member, response, state.tried()));
                let Some(backoff) = policy.as_mut().and_then(|policy| policy.after(status, outgoing, tries))
                else {
                    outgoing.body.release();
                    return Ok(response.holding(permit));
                };
                debug!(cluster = %outgoing.to.text, instance = %member.key, %status, "the route retries this status");
                fallback = Ok(response);
                if !state.on_retriable_response(&member.key, outgoing.method, &dispatch) {
                    break;
                }
                tokio::time::sleep(backoff).await;
            }
            Err(reply) => {
                let next = state.on_failure(&member.key, dispatch.on_failure(&member, &reply), &mut dispatch);
                let reason = if next == NextStep::QueueOverflow { Reason::ServiceFull } else { reply.reason };
                fallback = fallback.or(Err(LocalReply { reason, sent: state.is_sent(), ..reply }));
                match next {
                    NextStep::AwaitRecovery if upstream.recovers(&member).await => {
                        state.on_recovery(&member.key)
                    }
                    NextStep::Retry | NextStep::AwaitRecovery => {}
                    NextStep::Full | NextStep::QueueOverflow => break,
                    NextStep::Stop(why) => {
                        debug!(cluster = %outgoing.to.text, %why, "not retried");
                        break;
                    }
                }
            }
        }
    }
    fallback.map(|response| response.holding(permit)).map_err(|reply| outgoing.or_client(hop, reply))
}
