//! Spans, and the counts of calls, until the next status takes them to the host.

pub(crate) mod commands;
mod connections;
mod names;

use atoll_model::{ClusterName, Protocol, Reason};
use atoll_process::clock::unix_ms;
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::headers;
use atoll_proxy::http::trace::{HopSpan, Span, SpanKind, TraceContext};
use atoll_proxy::{Body, Exchange, UpstreamRequest};
use atoll_stats::connections::{LinkProtocol, Peer};
use atoll_stats::{CountedRequest, Sampling, Table};
use atoll_wire::sidecar::{SidecarState, SidecarTelemetry};
use bytes::Bytes;
use connections::{ConnectionTable, Meter};
use http::Response;
use names::ResolvedNames;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Instant;
use tokio::sync::Notify;

/// Spans leave early once they have the first size. Beyond the second one they are dropped.
const ENOUGH_BYTES: usize = 64 << 10;
const SPAN_BYTES_MAX: usize = 512 << 10;
/// Called services and segments of their templates.
const TABLE_SIZE_MAX: usize = 2048;

#[derive(Debug)]
pub(crate) struct Telemetry {
    /// Whether the host on the present connection takes any.
    is_taken: Cell<bool>,
    sampling: Cell<Option<Sampling>>,
    calls: RefCell<Table>,
    connections: ConnectionTable,
    pub(crate) commands: commands::CommandTable,
    pub(crate) names: ResolvedNames,
    unsent: RefCell<SidecarTelemetry>,
    span_bytes: Cell<usize>,
    /// Signals that the next status should not wait for its time.
    pub(crate) filled: Notify,
}

impl Telemetry {
    pub(crate) fn new() -> Rc<Self> {
        Rc::new(Self {
            is_taken: Cell::new(false),
            sampling: Cell::new(None),
            calls: RefCell::new(Table::new(TABLE_SIZE_MAX)),
            connections: ConnectionTable::default(),
            commands: commands::CommandTable::default(),
            names: ResolvedNames::default(),
            unsent: RefCell::default(),
            span_bytes: Cell::new(0),
            filled: Notify::new(),
        })
    }

    /// Applies the host's state.
    pub(crate) fn update(&self, state: &SidecarState) {
        self.is_taken.set(state.takes_telemetry);
        self.sampling.set(state.sampling.map(Sampling::from));
    }

    /// Holds everything back: the host that comes next may be of an older version.
    pub(crate) fn host_left(&self) {
        self.is_taken.set(false);
    }

    /// Begins the span of a request to the instance, or of one of its calls.
    pub(crate) fn trace(
        self: &Rc<Self>,
        kind: SpanKind,
        exchange: &mut Exchange,
    ) -> Option<Box<HopSpan<impl Fn(Bytes) + use<>>>> {
        let sampling = self.sampling.get()?;
        headers::read_all_fields(&mut exchange.request);
        let fields = exchange.request.headers();
        if fields.contains_key(headers::PROTOCOL) {
            return None;
        }
        let span =
            Span::start(TraceContext::of_hop(fields).or_else(|| TraceContext::of_client(fields)), sampling);
        let into: &[_] = if kind == SpanKind::Client {
            &[headers::TRACEPARENT, headers::TRACE]
        } else {
            &[headers::TRACEPARENT]
        };
        let this = Rc::clone(self);
        Some(HopSpan::start(span, kind, exchange, into, move |span| this.keep(span)))
    }

    fn keep(&self, span: Bytes) {
        let (bytes, mut unsent) = (self.span_bytes.get() + span.len(), self.unsent.borrow_mut());
        if bytes > SPAN_BYTES_MAX {
            unsent.spans_dropped += 1;
            return;
        }
        unsent.spans.push(span);
        if self.span_bytes.replace(bytes) < ENOUGH_BYTES && bytes >= ENOUGH_BYTES {
            self.filled.notify_one();
        }
    }

    /// Counts a call once it is answered, or the instance has given up.
    pub(crate) fn call<'a>(&'a self, outgoing: &'a UpstreamRequest) -> Call<'a> {
        Call { telemetry: self, outgoing, started: Instant::now(), is_counted: false }
    }

    /// Begins to count a connection or a flow to a service.
    pub(crate) fn meter_service(&self, cluster: &ClusterName, protocol: Protocol) -> Meter {
        let protocol = if protocol == Protocol::Udp { LinkProtocol::Udp } else { LinkProtocol::Tcp };
        self.connections.meter(Peer::Service(cluster.to_string()), protocol)
    }

    /// Begins to count a connection, a flow or a lookup for a host outside the platform.
    pub(crate) fn meter_egress(&self, host: &str, port: u16, protocol: LinkProtocol) -> Meter {
        let name = self.names.name_of(host);
        self.connections.meter(Peer::external(name.as_deref().unwrap_or(host), port), protocol)
    }

    /// Takes what has come together, if the host wants it.
    pub(crate) fn take(&self) -> Option<SidecarTelemetry> {
        self.is_taken.get().then(|| {
            self.span_bytes.set(0);
            SidecarTelemetry {
                links: self.calls.borrow_mut().take(unix_ms()),
                connections: self.connections.take(),
                commands: self.commands.take(),
                ..self.unsent.take()
            }
        })
    }
}

/// A call that waits for its response.
#[derive(Debug)]
pub(crate) struct Call<'a> {
    telemetry: &'a Telemetry,
    outgoing: &'a UpstreamRequest,
    started: Instant,
    is_counted: bool,
}

impl Call<'_> {
    pub(crate) fn end(mut self, answered: &Result<Response<Body>, LocalReply>) {
        match answered {
            Ok(response) => {
                let region = response.headers().get(headers::REGION).and_then(|region| region.to_str().ok());
                self.count(response.status().as_u16(), Some(region.unwrap_or("")));
            }
            Err(made) => {
                let UpstreamRequest { head, to, .. } = self.outgoing;
                // By its status alone, a refusal looks like the app's own 403. Streams have a meter already.
                if made.reason == Reason::NotAuthorized && !head.headers.contains_key(headers::PROTOCOL) {
                    let peer = Peer::Service(to.text.to_string());
                    self.telemetry.connections.meter(peer, LinkProtocol::Http).failed(made.reason);
                }
                self.count(made.reason.status(), None);
            }
        }
    }

    fn count(&mut self, status: u16, answered_in: Option<&str>) {
        let UpstreamRequest { head, to, .. } = self.outgoing;
        let is_stream = head.headers.contains_key(headers::PROTOCOL);
        let (method, path) =
            if is_stream { ("CONNECT", "") } else { (head.method.as_str(), head.uri.path()) };
        let (region, is_from_app, took) =
            (answered_in.unwrap_or(""), answered_in.is_some(), self.started.elapsed());
        self.telemetry.calls.borrow_mut().count(&CountedRequest {
            cluster: &to.text,
            region,
            route: "",
            method,
            path,
            status,
            is_from_app,
            is_cache_hit: false,
            is_edge_error: false,
            track: None,
            took,
        });
        self.is_counted = true;
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        if !self.is_counted {
            self.count(Reason::ClientGone.status(), None);
        }
    }
}
