//! Forwards requests from gateways, and from the sidecars of other instances, to the instance.

mod access;
mod adaptive;
mod admission;
mod backends;
mod outcomes;
mod revocation;
mod scale_to_zero;
mod utilization;

use self::access::{AuthorizedCall, DenyCause, PayloadKind, Source};
use self::adaptive::AdaptiveLimit;
use self::admission::{InFlight, Load};
use self::backends::{Backends, PUBLIC_LOOPBACK, source_address};
use self::outcomes::{Outcomes, PendingRequest, RequestState};
use self::revocation::{Grant, GrantScope, OpenConnections};
use self::utilization::Utilization;
use crate::refusals::RefusalLog;
use crate::state::{InboundConfig, InboundPort};
use crate::telemetry::Telemetry;
use crate::telemetry::commands::CommandTap;
use atoll_identity::{PeerIdentity, SpiffeId, SpiffeKind};
use atoll_model::{ClusterName, Hop, Reason, RequestLimits};
use atoll_process::network::{PortBinding, connect, connect_udp};
use atoll_protocols::database::Sender;
use atoll_proxy::forward::backend::{NoResponse, SourceAddress};
use atoll_proxy::http::answer;
use atoll_proxy::http::datagrams;
use atoll_proxy::http::headers::{self, HopTimings, printable};
use atoll_proxy::http::trace::{ErrorReply, HopSpan, SpanKind};
use atoll_proxy::http::upgrade::Upgrade;
use atoll_proxy::in_place::boxed;
use atoll_proxy::sample::LogSampler;
use atoll_proxy::{Body, Exchange, Handler, LoggedRequest, ProxyMetrics};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode};
use http_body::Body as _;
use scale_to_zero::{ActiveRequests, ScaleToZero};
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::net::Ipv4Addr;
use std::pin::pin;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tracing::warn;

/// How often a held call tries a port that is still closed.
pub(crate) const PORT_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The only platform fields that the instance gets, and only on public requests.
const SHOWN: [HeaderName; 5] =
    [headers::EDGE, headers::REGION, headers::CLIENT_IP, headers::MIRROR, headers::REPLAY_SOURCE];

/// Answers requests from gateways and other sidecars.
#[derive(Debug)]
pub(crate) struct Inbound {
    serving: RefCell<InboundConfig>,
    backends: RefCell<Backends>,
    /// Whether new requests are refused, because the time in which a drain still accepts them is over.
    is_draining: Cell<bool>,
    pub(crate) load: Rc<Load>,
    /// Set if the service wants one.
    adaptive: RefCell<Option<Rc<AdaptiveLimit>>>,
    pub(crate) rest: ScaleToZero,
    presence: Rc<ActiveRequests>,
    metrics: ProxyMetrics,
    pub(crate) telemetry: Rc<Telemetry>,
    own_id: SpiffeId,
    /// Number of requests that the access check has refused.
    denied_requests: Cell<u64>,
    refusals: RefusalLog,
    connections: OpenConnections,
    pub(crate) outcomes: Rc<Outcomes>,
    utilization: Utilization,
    /// Selects the failed requests that are logged.
    failures: LogSampler,
}

/// An answer that the sidecar makes itself.
struct Failure {
    reason: Reason,
    /// Whether the request may have reached the instance.
    sent: bool,
    /// Why the access check has refused the request; `None` for any other failure.
    why: Option<DenyCause>,
}

impl From<DenyCause> for Failure {
    fn from(why: DenyCause) -> Self {
        Self { reason: why.reason(), sent: false, why: Some(why) }
    }
}

impl ErrorReply for Failure {
    fn reason(&self) -> Reason {
        self.reason
    }
}

impl Failure {
    /// Whether the instance is to blame, and not the client or the load.
    fn is_the_instances(&self) -> bool {
        let is_others = matches!(self.reason, Reason::ClientGone | Reason::Draining | Reason::InstanceFull);
        self.why.is_none() && !is_others
    }
}

const fn unsent(reason: Reason) -> Failure {
    Failure { reason, sent: false, why: None }
}

impl Inbound {
    pub(crate) fn new(
        serving: InboundConfig,
        own_id: SpiffeId,
        requests_max: usize,
        metrics: ProxyMetrics,
        telemetry: Rc<Telemetry>,
    ) -> Self {
        let backends = Backends::new(requests_max, metrics.clone());
        let load = Load::new(requests_max, serving.limits.concurrency);
        let refusals = RefusalLog::new("call");
        refusals.write_to(&serving.output_file);
        Self {
            adaptive: RefCell::new(is_adaptive(&serving).then(AdaptiveLimit::new)),
            rest: ScaleToZero::new(serving.rest, requests_max),
            presence: ActiveRequests::new(Instant::now()),
            serving: RefCell::new(serving),
            backends: RefCell::new(backends),
            is_draining: Cell::new(false),
            load,
            metrics,
            telemetry,
            own_id,
            denied_requests: Cell::new(0),
            refusals,
            connections: OpenConnections::default(),
            outcomes: Rc::default(),
            utilization: Utilization::default(),
            failures: LogSampler::default(),
        }
    }

    /// Applies the host's state. Another port or protocol means another program, and new connections.
    pub(crate) fn update(&self, serving: InboundConfig) {
        let before = self.serving.replace(serving);
        let serving = self.serving.borrow();
        self.refusals.write_to(&serving.output_file);
        self.load.set_limits(serving.limits.concurrency);
        let known = self.adaptive.take();
        self.adaptive.replace(is_adaptive(&serving).then(|| known.unwrap_or_else(AdaptiveLimit::new)));
        // Without a policy, the host has not learned it yet, which is no reason to end a connection.
        let revoked = serving.policy.as_ref().map_or(0, |policy| self.connections.enforce(policy));
        if revoked > 0 {
            self.denied_requests.set(self.denied_requests.get() + revoked);
            warn!(count = revoked, own = %self.own_id, "connections were reset: their callers are no longer allowed");
        }
        let rest = serving.rest;
        let way = |to: &InboundConfig| (to.address, to.network.clone(), to.protocol, to.limits.connect());
        if way(&before) != way(&serving) {
            self.backends.borrow_mut().clear();
        }
        if (before.address, &before.network) != (serving.address, &serving.network) {
            self.end_flows();
        }
        // Requests that were held go on with the new connections.
        self.rest.update(rest);
    }

    /// Lets the instance sleep if it has had no request for long, and counts stalls.
    pub(crate) fn look(&self) {
        self.rest.look(&self.presence, Instant::now());
        self.outcomes.count_stalls();
    }

    /// How many requests are here, and the time that they and earlier ones have spent here, added up, ms.
    pub(crate) fn presence(&self) -> (u32, u64) {
        let total = self.presence.total(Instant::now()).as_millis();
        (self.presence.count(), u64::try_from(total).unwrap_or(u64::MAX))
    }

    pub(crate) fn set_draining(&self, is_draining: bool) {
        self.is_draining.set(is_draining);
        if is_draining {
            self.connections.drain();
        }
    }

    pub(crate) fn end_flows(&self) {
        self.connections.end_flows();
    }

    /// Number of requests that the access check has refused since the start.
    pub(crate) fn denied_requests(&self) -> u64 {
        self.denied_requests.get()
    }

    /// The adaptive limit, and the requests that it has turned away; zeros without one.
    pub(crate) fn adaptive_limit(&self) -> (u32, u64) {
        self.adaptive.borrow().as_ref().map(|limit| limit.status()).unwrap_or_default()
    }

    fn pending(&self, exchange: &mut Exchange, kind: PayloadKind) -> PendingRequest {
        let cohort = exchange.request.headers().get(headers::COHORT);
        let cohort = cohort.and_then(|cohort| cohort.to_str().ok()?.parse().ok());
        let body = exchange.request.body_mut();
        self.outcomes.begin(RequestState {
            started: exchange.started,
            cohort,
            upload: (!body.is_end_stream()).then(|| body.counted()),
            path_bucket: outcomes::path_bucket(exchange.request.uri().path()),
            download: None,
            may_stall: true,
            is_byte_stream: kind == PayloadKind::Bytes,
        })
    }

    /// How long a request waits for the instance to start.
    fn hold(&self) -> Duration {
        let serving = self.serving.borrow();
        if serving.rest.takes_over { serving.limits.handover_hold() } else { serving.limits.hold() }
    }

    /// The calling service, if its call [may not have to wait](Self::until_port_opens) for the end of a handover.
    fn peer_in_handover<'a>(&self, source: &'a Source, port: InboundPort) -> Option<&'a ClusterName> {
        let Source::Service(caller) = source else { return None };
        let serving = self.serving.borrow();
        let is_held = serving.rest.takes_over && serving.own_address.is_some();
        (is_held && (port != InboundPort::Main || serving.is_cluster_peer(caller))).then_some(caller)
    }

    /// The members of a cluster must meet before they are healthy. So during a handover, their calls wait only until the
    /// port is open, and so do those of any service to a further port.
    async fn until_port_opens(
        &self,
        (caller, from): (&ClusterName, Ipv4Addr),
        port: InboundPort,
        payload: PayloadKind,
    ) -> Result<(), Reason> {
        let may_pass = || {
            let serving = self.serving.borrow();
            serving.port(port).is_some_and(|(address, _)| {
                serving.is_cluster_peer(caller)
                    || serving.address.is_none_or(|main| main.port() != address.port())
            })
        };
        let opens = async {
            while !may_pass() || (payload != PayloadKind::Datagrams && self.probe(from, port).await.is_err())
            {
                tokio::time::sleep(PORT_CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            awake = self.rest.until_awake(self.hold()) => awake,
            () = opens => Ok(()),
        }
    }

    async fn admit(&self, fields: &HeaderMap, is_port_open: bool) -> Result<InFlight, Failure> {
        if self.is_draining.get() {
            return Err(unsent(Reason::Draining));
        }
        let hold = self.hold();
        if !is_port_open {
            self.rest.until_awake(hold).await.map_err(unsent)?;
        }
        let is_last_resort = fields.contains_key(headers::LAST_RESORT);
        self.load.admit(is_last_resort, self.rest.patience(hold)).await.map_err(unsent)
    }

    /// Tells the app's developer of a caller that `[[allow]]` leaves out: to that caller, a refused TCP connection looks
    /// like a closed port. Names of other organizations stay out of the app's log.
    fn note_refusal(&self, asked: &LoggedRequest, peer: Option<&PeerIdentity>, why: DenyCause) {
        let named = || SpiffeId::parse(asked.caller.as_ref()?.to_str().ok()?).ok();
        let caller = peer.and_then(|peer| if peer.id.is_node() { named() } else { Some(peer.id.clone()) });
        if let Some(SpiffeKind::Workload(caller)) = caller.map(|id| id.kind())
            && caller.org == self.serving.borrow().cluster.org
        {
            self.refusals.note(&format!("from {caller}"), &why.to_string());
        }
    }

    /// Logs a failure with its request and caller, a few a second.
    fn log(
        &self,
        Failure { reason, sent, why }: &Failure,
        asked: &LoggedRequest,
        peer: Option<&PeerIdentity>,
    ) {
        if *reason == Reason::ClientGone {
            return;
        }
        if let Some(why @ DenyCause::Policy(_)) = why {
            self.note_refusal(asked, peer, *why);
        }
        let Some(left_out) = self.failures.take(Instant::now()) else {
            return;
        };
        let peer = peer.map(|peer| peer.id.to_string());
        let (request_id, cluster) =
            (printable(asked.request_id.as_ref(), 260), printable(asked.cluster.as_ref(), 260));
        let own = &self.own_id;
        match why {
            Some(why) => {
                // The caller named by the gateway, otherwise the instance's own certificate.
                let caller = match &asked.caller {
                    None => peer.clone().unwrap_or_default(),
                    caller => printable(caller.as_ref(), 260),
                };
                warn!(%reason, caller, %own, %why, request_id, cluster, peer, left_out, "a request was not let through");
            }
            None => warn!(%reason, request_id, cluster, peer, %own, sent, left_out, "a request failed here"),
        }
    }

    async fn forward(&self, exchange: &mut Exchange) -> Result<Response<Body>, Failure> {
        let (mut head, body) = std::mem::take(&mut exchange.request).into_parts();
        let peer = exchange.connection.identity.as_deref();
        let AuthorizedCall { source, address, payload: carried, mut port, other_number } =
            access::authorize_request(&mut head, peer, &self.own_id, &self.serving.borrow())?;
        let from = source_address(&self.serving.borrow(), &source, carried, address);
        match carried {
            PayloadKind::Probe => return boxed(|| self.probe(from, port)).await,
            PayloadKind::PortQuery { is_udp } => {
                return Ok(boxed(|| self.query_port(from, port, is_udp)).await);
            }
            PayloadKind::Http | PayloadKind::Bytes | PayloadKind::Datagrams => {}
        }
        let upgrade = head.headers.get(headers::UPGRADE).cloned().map(Upgrade);
        let is_connection = carried != PayloadKind::Http || upgrade.is_some();
        let mut grant = if is_connection { self.grant(&source, (carried, port), &head) } else { None };
        let present = self.presence.enter();
        let was_held = other_number.is_some() && self.rest.holds();
        let member = self.peer_in_handover(&source, port);
        if let Some(caller) = member {
            boxed(|| self.until_port_opens((caller, from), port, carried)).await.map_err(unsent)?;
        }
        let in_flight = (self.admit(&head.headers, member.is_some()).await?, present);
        if other_number.is_some() {
            port = boxed(|| self.called_port(&mut head, peer, from, was_held)).await?;
            grant = grant.and_then(|_| self.grant(&source, (carried, port), &head));
        }
        let adaptive = self.adaptive.borrow().clone().filter(|_| port == InboundPort::Main);
        let slot = match &adaptive {
            Some(limit) => {
                let patience = self.rest.patience(self.hold());
                let is_last_resort = head.headers.contains_key(headers::LAST_RESORT);
                Some(boxed(|| limit.admit(is_last_resort, patience)).await.map_err(unsent)?)
            }
            None => None,
        };
        let own_limits = self.serving.borrow().limits;
        let limits = match source {
            Source::Public => headers::limits_of(&head.headers, &own_limits),
            Source::Service(_) => own_limits,
        };
        let mut request = for_instance(Request::from_parts(head, body), &source);
        let started = Instant::now();
        if carried == PayloadKind::Datagrams {
            let response = boxed(|| self.pass_flow(request, (from, port), &limits, in_flight)).await?;
            return Ok(revocable(response, grant));
        }
        if from == PUBLIC_LOOPBACK {
            request.extensions_mut().insert(SourceAddress(from));
        }
        let tap = if carried == PayloadKind::Bytes && port == InboundPort::Main {
            self.tap(&source, request.body_mut())
        } else {
            None
        };
        let backend = self.backends.borrow_mut().get(&self.serving.borrow(), from, port);
        let backend = backend.ok_or(unsent(Reason::InstanceUnreachable))?;
        let has_upload = slot.is_some() && upgrade.is_none() && !request.body().is_end_stream();
        let upload = has_upload.then(|| request.body_mut().counted());
        let sending = pin!(backend.send(request, upgrade, &limits, &exchange.interim, in_flight));
        let mut response = match slot {
            Some(slot) => boxed(|| slot.hold(upload, sending)).await?,
            None => sending.await.map_err(|failure| match port {
                // A closed port that nobody has promised says nothing about the instance's health.
                InboundPort::Undeclared { .. } if !failure.sent => Failure::from(DenyCause::Port),
                _ => failure.into(),
            })?,
        };
        if carried == PayloadKind::Bytes {
            if let Some(tap) = tap {
                tap.attach(Sender::Server, response.body_mut());
            }
            return Ok(revocable(response, grant));
        }
        let hops = HopTimings {
            gateway_us: None,
            sidecar_us: Some(micros(exchange.started.elapsed())),
            app_us: Some(micros(started.elapsed())),
        };
        response.headers_mut().insert(headers::HOPS, hops.to_value());
        self.utilization.take(response.headers());
        if let Some(said) = self.utilization.to_value() {
            response.headers_mut().insert(headers::UTILIZATION, said);
        }
        if backend.is_http2() {
            response = response.map(|body| self.utilization.watch(body));
        }
        if let Some(grant) = grant.filter(|_| response.body().size_hint().exact().is_none()) {
            *response.body_mut() = grant.guard(std::mem::take(response.body_mut()));
        }
        Ok(response)
    }
}

impl Inbound {
    /// Registers a service's connection with the operation for which it was authorized.
    fn grant(
        &self,
        source: &Source,
        (payload, port): (PayloadKind, InboundPort),
        head: &Parts,
    ) -> Option<Grant> {
        let Source::Service(caller) = source else { return None };
        let request =
            access::is_request(payload, port).then(|| (head.method.clone(), head.uri.path().to_owned()));
        // A flow never finishes by itself, and its next datagram opens another. Only the main port's may have a session.
        let is_side_flow = payload == PayloadKind::Datagrams && port != InboundPort::Main;
        let ends_at_drain = is_side_flow && self.serving.borrow().own_address.is_some();
        Some(self.connections.register(GrantScope::Caller { caller: caller.clone(), request, ends_at_drain }))
    }

    /// Begins to count a connection's commands, if the instance is a database.
    fn tap(&self, source: &Source, upload: &mut Body) -> Option<CommandTap> {
        let protocol = self.serving.borrow().app_protocol?;
        let caller = match source {
            Source::Public => String::new(),
            Source::Service(caller) => caller.to_string(),
        };
        let tap = self.telemetry.commands.tap(protocol, caller);
        tap.attach(Sender::Client, upload);
        Some(tap)
    }

    /// Succeeds if the program accepts a connection.
    async fn probe(&self, from: Ipv4Addr, port: InboundPort) -> Result<Response<Body>, Failure> {
        let (address, network, timeout) = {
            let serving = self.serving.borrow();
            let (address, _) = serving.port(port).ok_or(unsent(Reason::InstanceUnreachable))?;
            (address, serving.network_from(from), serving.limits.connect())
        };
        match tokio::time::timeout(timeout, connect(network.as_ref(), address)).await {
            Ok(Ok(_connection)) => Ok(Response::new(Body::empty())),
            _ => Err(unsent(Reason::InstanceUnreachable)),
        }
    }

    /// Chooses the port again for a call to a number that is not that of its port, now that the program runs. The port with
    /// the same role serves only if nothing listens at the number, which a program that has just started may do any moment.
    async fn called_port(
        &self,
        head: &mut Parts,
        peer: Option<&PeerIdentity>,
        from: Ipv4Addr,
        has_just_started: bool,
    ) -> Result<InboundPort, DenyCause> {
        let call = access::authorize_request(head, peer, &self.own_id, &self.serving.borrow())?;
        let Some(number) = call.other_number else { return Ok(call.port) };
        let called = InboundPort::Undeclared { number, is_http: call.payload == PayloadKind::Http };
        if !has_just_started && !self.listens_at(from, called, call.payload == PayloadKind::Datagrams).await {
            return Ok(call.port);
        }
        access::authorize_undeclared(&call.source, &self.serving.borrow()).map(|()| called)
    }

    async fn listens_at(&self, from: Ipv4Addr, port: InboundPort, is_udp: bool) -> bool {
        match port {
            _ if !is_udp => self.probe(from, port).await.is_ok(),
            InboundPort::Undeclared { number, .. } => {
                let (network, own) = {
                    let serving = self.serving.borrow();
                    (serving.network.clone(), serving.own_address)
                };
                network.is_some_and(|network| network.udp_binding(own, number) == PortBinding::Open)
            }
            InboundPort::Main | InboundPort::Named(_) | InboundPort::OtherProtocol { .. } => true,
        }
    }

    /// Answers 200 if the program listens at an undeclared port that is not its main one, and otherwise 204.
    async fn query_port(&self, from: Ipv4Addr, port: InboundPort, is_udp: bool) -> Response<Body> {
        let main = self.serving.borrow().address.map(|address| address.port());
        let is_open = matches!(port, InboundPort::Undeclared { number, .. } if main != Some(number))
            && self.listens_at(from, port, is_udp).await;
        let mut response = Response::new(Body::empty());
        *response.status_mut() = if is_open { StatusCode::OK } else { StatusCode::NO_CONTENT };
        response
    }

    /// Exchanges datagrams with the instance.
    async fn pass_flow(
        &self,
        request: Request<Body>,
        (from, port): (Ipv4Addr, InboundPort),
        limits: &RequestLimits,
        held: impl Any,
    ) -> Result<Response<Body>, Failure> {
        let (address, network) = {
            let serving = self.serving.borrow();
            (serving.port(port).ok_or(unsent(Reason::InstanceUnreachable))?.0, serving.network_from(from))
        };
        let socket = connect_udp(network.as_ref(), from, address).await;
        let socket = socket.map_err(|_no_way| unsent(Reason::InstanceUnreachable))?;
        let answer = datagrams::exchange(request.into_body(), socket, limits.idle(), &self.metrics, held);
        Ok(Response::new(self.connections.register(GrantScope::Program).guard(answer)))
    }
}

impl From<NoResponse> for Failure {
    fn from(NoResponse { reason, sent }: NoResponse) -> Self {
        Self { reason, sent, why: None }
    }
}

impl Handler for Inbound {
    #[expect(clippy::manual_async_fn, reason = "see `in_place`")]
    fn handle(&self, mut exchange: Exchange) -> impl Future<Output = Response<Body>> {
        async move {
            let asked = LoggedRequest::of(exchange.request.headers());
            let kind = PayloadKind::of(exchange.request.method(), exchange.request.headers());
            let pending = self.pending(&mut exchange, kind);
            let span = self.telemetry.trace(SpanKind::Server, &mut exchange);
            let mut answered = self.forward(&mut exchange).await;
            HopSpan::follow(span, &mut answered, 1);
            let mut response = match answered {
                Ok(response) if kind.is_query() => {
                    pending.ignore();
                    response
                }
                Ok(mut response) => {
                    pending.respond(&mut response);
                    response
                }
                Err(failure) => {
                    if failure.is_the_instances() {
                        pending.fail();
                    } else if failure.reason != Reason::ClientGone {
                        pending.ignore();
                    }
                    self.metrics.failed(Hop::Sidecar, failure.reason);
                    if failure.why.is_some() {
                        self.denied_requests.set(self.denied_requests.get() + 1);
                    }
                    self.log(&failure, &asked, exchange.connection.identity.as_deref());
                    answer::internal(Hop::Sidecar, failure.reason, failure.sent)
                }
            };
            let serving = self.serving.borrow();
            let fields = response.headers_mut();
            fields.insert(headers::INSTANCE, serving.instance.clone());
            fields.insert(headers::REVISION, serving.revision.clone());
            if let Ok(region) = HeaderValue::from_str(serving.region.as_str()) {
                fields.insert(headers::REGION, region);
            }
            response
        }
    }
}

fn revocable(response: Response<Body>, grant: Option<Grant>) -> Response<Body> {
    match grant {
        Some(grant) => response.map(|body| grant.guard(body)),
        None => response,
    }
}

fn is_adaptive(serving: &InboundConfig) -> bool {
    serving.protocol.is_http() && serving.limits.concurrency.is_some_and(|limits| limits.auto)
}

/// Removes the fields that concern this hop alone, and those that the instance must not see.
fn for_instance(request: Request<Body>, source: &Source) -> Request<Body> {
    let (mut head, body) = request.into_parts();
    headers::strip_hop_by_hop(&mut head.headers);
    match source {
        Source::Public => {
            access::restore_path(&mut head);
            headers::strip_internal_except(&mut head.headers, &SHOWN);
        }
        // What a service sends in the platform's fields about edges and clients is forged.
        Source::Service(_) => headers::strip_internal(&mut head.headers),
    }
    Request::from_parts(head, body)
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
