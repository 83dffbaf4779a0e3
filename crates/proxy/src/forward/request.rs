//! A request on its way to the next hop, over one or more attempts.

pub(crate) mod timing;

use crate::forward::breaker::CircuitBreaker;
use crate::forward::request::timing::AttemptLog;
use crate::http::answer::LocalReply;
use crate::http::body::Body;
use crate::http::body::replay::Replay;
use crate::http::body_error::BodyFault;
use crate::http::downstream::Downstream;
use crate::http::headers;
use crate::net::admission::OrgSlot;
use atoll_model::RegionName;
use atoll_model::balance::{BalanceSpec, WhenAllBad};
use atoll_model::placed::ClusterPolicy;
use atoll_model::telemetry::TelemetrySpec;
use atoll_model::traffic::TrafficSpec;
use atoll_model::{AppName, AppProtocol, ClusterName, Hop, OrgName, Reason, RequestLimits, ServiceName};
use atoll_routing::RecentValues;
use atoll_routing::budget::RetryBudget;
use atoll_routing::hashing::{key_of, key_of_client};
use atoll_routing::retry::{
    AttemptFailure, Delivery, MethodClass, RetryDecision, StopReason, TRIES_MAX, decide,
};
use atoll_routing::revisions::RevisionWeights;
use http::header::{HeaderMap, HeaderName, HeaderValue};
use http::{Response, request};
use http_body::Body as _;
use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// What a service's manifest says about the requests to it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterRules {
    /// Limits for each request.
    pub limits: RequestLimits,
    /// Revisions that get a fixed share of the requests.
    pub shares: RevisionWeights,
    /// How requests divide among its instances.
    pub balance: BalanceSpec,
    /// How requests divide among its regions.
    pub traffic: TrafficSpec,
    /// Its app's own collector.
    pub telemetry: Option<Box<TelemetrySpec>>,
    /// The database protocol of its main port.
    pub app_protocol: Option<AppProtocol>,
}

/// The cluster that a request is forwarded to.
#[derive(Debug)]
pub struct Destination {
    /// Name of the cluster.
    pub name: ClusterName,
    /// The name as text, for map keys and header fields.
    pub text: Arc<str>,
    /// The same as a header value.
    pub value: HeaderValue,
    /// What the service's manifest says about requests.
    pub rules: Arc<ClusterRules>,
    /// How much it may get at a time from here.
    pub breaker: CircuitBreaker,
    /// Where its organization's requests are counted.
    pub org_slot: OrgSlot,
    retries: RetryBudget,
}

impl Destination {
    /// Creates a destination from a cluster's name and its rules.
    #[must_use]
    pub fn new(name: ClusterName, rules: ClusterRules) -> Self {
        let text = name.to_string();
        let value = HeaderValue::from_str(&text).expect("names are plain ASCII");
        let (breaker, retries) = (CircuitBreaker::new(rules.balance.breaker), RetryBudget::default());
        let (name, rules) = shared(name, rules);
        Self {
            org_slot: OrgSlot::of(name.org.as_str()),
            name,
            text: text.into(),
            value,
            rules,
            breaker,
            retries,
        }
    }

    /// Whether requests stay in a region although none of its instances is healthy.
    pub(crate) fn stays(&self) -> bool {
        self.rules.balance.outlier.when_all_bad == WhenAllBad::Panic
    }

    /// Returns `known` if it is the same, since it knows how many retries are left.
    #[must_use]
    pub fn renewed(known: Option<&Arc<Self>>, name: ClusterName, rules: ClusterRules) -> Arc<Self> {
        let known = known.filter(|known| known.name == name && *known.rules == rules);
        known.cloned().unwrap_or_else(|| Arc::new(Self::new(name, rules)))
    }
}

/// Shares what clusters have in common: their organization and app, usual names of services, and one of a few rules.
fn shared(
    ClusterName { org, app, service }: ClusterName,
    rules: ClusterRules,
) -> (ClusterName, Arc<ClusterRules>) {
    type Parts = (
        RecentValues<OrgName>,
        RecentValues<AppName>,
        RecentValues<ServiceName>,
        RecentValues<Arc<ClusterRules>>,
    );
    thread_local! {
        static RECENT: RefCell<Parts> = RefCell::default();
    }
    RECENT.with_borrow_mut(|(orgs, apps, services, all_rules)| {
        let name =
            ClusterName { org: orgs.share(org), app: apps.share(app), service: services.share(service) };
        (name, all_rules.share(Arc::new(rules)))
    })
}

impl From<ClusterPolicy> for ClusterRules {
    fn from(policy: ClusterPolicy) -> Self {
        let shares = policy.shares.into_iter().map(|(revision, share)| (revision.into(), share));
        let ClusterPolicy { limits, balance, traffic, telemetry, app_protocol, .. } = policy;
        Self { limits, shares: shares.collect(), balance, traffic, telemetry, app_protocol }
    }
}

/// A request that is ready to be forwarded.
#[derive(Debug)]
pub struct UpstreamRequest {
    /// Request head, as each attempt sends it.
    pub head: request::Parts,
    /// Request body; each attempt reads it from the start.
    pub body: Replay,
    /// Whether the method allows a retry.
    pub method: MethodClass,
    /// Cluster that the request is for.
    pub to: Arc<Destination>,
    /// The service's limits, or those of the request's route.
    pub limits: RequestLimits,
    /// Passes interim responses of any attempt back to the client.
    pub interim: Downstream,
    /// Keeps the request's client in one region.
    pub affinity: Option<Rc<RegionAffinity>>,
    /// Whether no other region may serve the request, so that it waits for a silent path.
    pub has_one_region: Cell<bool>,
    /// When the exchange must be complete.
    deadline: Option<Instant>,
    /// Whether the declared size of the body exceeds the service's limit.
    is_too_large: bool,
    /// See [`headers::LAST_RESORT`].
    last_resort: Cell<bool>,
}

impl UpstreamRequest {
    /// Prepares a request. `head` must already be in the form that the next hop is to receive.
    #[must_use]
    pub fn new(mut head: request::Parts, body: Body, to: Arc<Destination>, interim: Downstream) -> Self {
        to.retries.deposit();
        let limits = headers::limits_of(&head.headers, &to.rules.limits);
        let deadline = time_limit(&head.headers, &limits).map(|limit| Instant::now() + limit);
        let (body, is_too_large) = match limits.request_body_bytes {
            Some(max) if !is_stream(&head.headers) && !body.is_end_stream() => {
                let is_too_large = body.size_hint().lower() > max;
                (body.limited(max), is_too_large)
            }
            _ => (body, false),
        };
        // Each attempt says for itself whether it may wait.
        let last_resort = Cell::new(head.headers.remove(headers::LAST_RESORT).is_some());
        let (method, body) = (MethodClass::of(head.method.as_str()), Replay::new(body));
        Self {
            head,
            body,
            method,
            to,
            limits,
            interim,
            affinity: None,
            has_one_region: Cell::new(false),
            deadline,
            is_too_large,
            last_resort,
        }
    }

    /// Draws the request's side of a release, unless the hop before has done so. All attempts, here and at the next
    /// hops, then stay on that side.
    #[must_use]
    pub fn with_revisions(mut self) -> Self {
        let shares = &self.to.rules.shares;
        if !shares.is_empty()
            && !self.head.headers.contains_key(headers::REVISIONS)
            && let Some(revisions) = shares.choose(rand::random()).as_str()
        {
            headers::set(&mut self.head.headers, headers::REVISIONS, revisions);
        }
        self
    }

    /// The value of one of the request's internal fields.
    pub(crate) fn field(&self, name: HeaderName) -> Option<&str> {
        self.head.headers.get(name)?.to_str().ok()
    }

    /// Stands for who has chosen the request, and so perhaps its error: the client's address. A call has none, and
    /// the caller's clients choose its path at most.
    pub(crate) fn error_source(&self) -> u64 {
        let address = self.field(headers::CLIENT_IP).and_then(|address| address.parse().ok());
        address.map_or_else(|| key_of(self.head.uri.path()), key_of_client)
    }

    /// Whether the bodies carry a byte stream, whose size and duration have no limits.
    #[must_use]
    pub fn is_stream(&self) -> bool {
        is_stream(&self.head.headers)
    }

    /// Runs `attempts` within the service's limits for the request. [`Self::limited`] does the same for the response.
    ///
    /// # Errors
    /// Those of the attempts; that the body is too large; that the deadline has passed.
    pub async fn within_limits<R>(
        &self,
        hop: Hop,
        attempts: Pin<&mut impl Future<Output = Result<R, LocalReply>>>,
    ) -> Result<R, LocalReply> {
        if self.is_too_large {
            return Err(LocalReply { hop, reason: Reason::BodyTooLarge, sent: false });
        }
        let Some(deadline) = self.deadline else { return attempts.await };
        let late = LocalReply { hop, reason: Reason::DeadlineExceeded, sent: true };
        tokio::time::timeout_at(deadline, attempts).await.unwrap_or(Err(late))
    }

    /// Ends the response's body at the request's deadline.
    #[must_use]
    pub fn limited(&self, response: Response<Body>) -> Response<Body> {
        match self.deadline {
            Some(deadline) => response.map(|body| body.until(deadline)),
            None => response,
        }
    }

    /// Whether the request may wait for an instance, and go above its soft limit.
    #[must_use]
    pub fn is_last_resort(&self) -> bool {
        self.last_resort.get()
    }

    /// Lets the request wait for an instance, and go above its soft limit. Returns `false` if it could already.
    pub fn turn_to_last_resort(&self) -> bool {
        !self.last_resort.replace(true)
    }

    /// Whether it opens a TCP connection or a UDP flow.
    pub(crate) fn opens_connection(&self) -> bool {
        self.head.headers.contains_key(headers::PROTOCOL)
    }

    /// A connection can be opened again until its first byte has left: the instance has seen at most an empty one.
    fn retry_class(&self) -> MethodClass {
        if self.opens_connection() && !self.body.has_begun() { MethodClass::Safe } else { self.method }
    }

    /// Decides what follows an attempt that failed for `reason`. `sent` says whether the request may have reached an
    /// instance.
    #[must_use]
    pub fn after(&self, reason: Reason, sent: bool, tries: &AttemptCounter) -> RetryDecision {
        let retry = decide(&AttemptFailure {
            reason,
            sent: if sent { Delivery::Maybe } else { Delivery::No },
            method: self.retry_class(),
            replayable: self.body.can_replay(),
            tries_left: tries.left(),
        });
        // Only what the instance itself breaks off is a sign that more requests would do harm.
        let is_paid = !sent || reason != Reason::InstanceReset;
        match retry {
            RetryDecision::Again { .. } if !is_paid && !self.to.retries.withdraw() => {
                RetryDecision::Stop(StopReason::Budget)
            }
            retry => retry,
        }
    }

    /// Whether an attempt that a silent peer may have received can be given up for another one. `tries_left` is without
    /// that attempt, and `same_instance` says whether the next one might reach the same instance.
    #[must_use]
    pub fn may_fail_over(&self, tries_left: u8, same_instance: bool) -> bool {
        let (method, replayable) = (self.retry_class(), self.body.can_replay());
        let failure = AttemptFailure {
            reason: Reason::TunnelLost,
            sent: Delivery::Maybe,
            method,
            replayable,
            tries_left,
        };
        matches!(decide(&failure), RetryDecision::Again { same_too } if same_too || !same_instance)
    }

    /// Whether the request may be sent again although an instance has responded. Counts against the service's retries.
    #[must_use]
    pub(crate) fn may_repeat(&self, tries: &AttemptCounter) -> bool {
        self.method != MethodClass::Other
            && self.body.can_replay()
            && tries.left() > 0
            && self.to.retries.withdraw()
    }

    /// Returns `last`, or a client error in its place when the client's own request body has failed.
    #[must_use]
    pub fn or_client(&self, hop: Hop, last: LocalReply) -> LocalReply {
        let reason = match self.body.source_failed() {
            None => return last,
            Some(BodyFault::Broken) => Reason::ClientGone,
            Some(BodyFault::Malformed) => Reason::BadRequest,
            Some(BodyFault::Timeout) => Reason::RequestTimeout,
            Some(BodyFault::TooLarge) => Reason::BodyTooLarge,
        };
        LocalReply { hop, reason, sent: last.sent }
    }
}

fn is_stream(fields: &HeaderMap) -> bool {
    fields.contains_key(headers::UPGRADE) || fields.contains_key(headers::PROTOCOL)
}

/// How long the whole exchange may take: as the service says, or less if a gRPC client says so.
fn time_limit(fields: &HeaderMap, limits: &RequestLimits) -> Option<Duration> {
    if is_stream(fields) {
        return None;
    }
    let total = limits.total();
    let grpc = fields.get(GRPC_TIMEOUT).and_then(|value| grpc_timeout(value.to_str().ok()?));
    total.into_iter().chain(grpc).min()
}

/// Parses `grpc-timeout`: at most eight digits and a unit. Ignores what is malformed, as gRPC servers do.
fn grpc_timeout(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if number.is_empty() || number.len() > 8 || !number.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let number: u64 = number.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(number * 3600),
        "M" => Duration::from_secs(number * 60),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return None,
    })
}

/// Counts the attempts of one request, across everything that forwards it.
#[derive(Debug, Clone)]
pub struct AttemptCounter {
    max: Cell<u8>,
    used: Cell<u8>,
    /// Where those through tunnels went, and how long they took.
    pub remote: RefCell<AttemptLog>,
}

impl Default for AttemptCounter {
    fn default() -> Self {
        Self::new(TRIES_MAX)
    }
}

impl AttemptCounter {
    /// Allows `max` attempts, but at least one and at most [`TRIES_MAX`].
    #[must_use]
    pub fn new(max: u8) -> Self {
        Self { max: Cell::new(max.clamp(1, TRIES_MAX)), used: Cell::new(0), remote: RefCell::default() }
    }

    /// Number of attempts left.
    #[must_use]
    pub fn left(&self) -> u8 {
        self.max.get().saturating_sub(self.used.get())
    }

    /// Allows `max` attempts at most.
    pub fn limit(&self, max: u8) {
        self.max.set(self.max.get().min(max).max(1));
    }

    /// Number of attempts made.
    #[must_use]
    pub fn used(&self) -> u8 {
        self.used.get()
    }

    /// Takes back an attempt that an instance without room has refused.
    pub(crate) fn refund(&self) {
        self.used.set(self.used.get().saturating_sub(1));
    }

    /// Counts `tries` more attempts as made.
    pub fn spend(&self, tries: u8) {
        self.used.set(self.used.get().saturating_add(tries).min(self.max.get()));
    }
}

/// Keeps a client in one region, whichever edge it asks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegionAffinity {
    /// A number that is the same for all requests of the client. It decides in place of chance.
    pub key: u64,
    /// The region of the client's instance. It gets the request as long as it can serve.
    pub region: Option<RegionName>,
    /// Whether only that region has the client's last write. It then outranks the traffic policy and a degraded link.
    pub is_for_write: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_connection_fails_over_until_its_first_byte_has_left() {
        use http_body_util::BodyExt as _;
        let to = Arc::new(Destination::new("acme/shop/db".parse().expect("a name"), ClusterRules::default()));
        let request_with = |field: HeaderName| {
            let (head, ()) =
                http::Request::post("/").header(field, "tcp").body(()).expect("a request").into_parts();
            UpstreamRequest::new(head, Body::full("INCR a"), Arc::clone(&to), Downstream::default())
        };
        let connection = request_with(headers::PROTOCOL);
        assert!(
            connection.may_fail_over(1, true) && !request_with(http::header::ACCEPT).may_fail_over(1, true)
        );
        assert!(connection.body.body().expect("unread").frame().await.is_some());
        assert!(!connection.may_fail_over(1, false));
    }

    #[test]
    fn grpc_timeouts_are_read() {
        let second = Some(Duration::from_secs(1));
        for text in ["1S", "1000m", "1000000u"] {
            assert_eq!(grpc_timeout(text), second, "{text}");
        }
        assert_eq!(grpc_timeout("99999999H").map(|limit| limit.as_secs()), Some(99_999_999 * 3600));
        for text in ["", "S", "1", "1s", "-1S", "123456789S", "1é", "é"] {
            assert_eq!(grpc_timeout(text), None, "{text}");
        }
    }
}
