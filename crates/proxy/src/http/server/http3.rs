//! Serves HTTP/3 (RFC 9114) on a QUIC connection, with field sections that need no dynamic table.

mod control;
mod frames;
mod message;
mod qpack;
mod request;
mod sender;
mod static_table;

use self::control::CONTROL_STREAM;
use self::frames::{GOAWAY, ReadError, SETTINGS, code, frame_head, put_integer};
use self::sender::Sender;
use super::driver::ConnectionEnd;
use super::held::HeldHeads;
use super::limits::ServerLimits;
use super::service::ConnectionService;
use crate::http::exchange::{ConnectionInfo, Handler};
use crate::http::heads;
use crate::in_place::boxed;
use crate::metrics::ProxyMetrics;
use crate::net::poll_if_woken::seldom;
use crate::net::workers::spawn_task;
use atoll_model::Reason;
use atoll_mux::WindowBudget;
use atoll_process::Drain;
use bytes::{Bytes, BytesMut};
use quinn::{Connection, SendStream, TransportConfig, VarInt};
use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tracing::debug;

/// Settings (RFC 9114, section 7.2.4.1; RFC 9220).
const MAX_FIELD_SECTION_SIZE: u64 = 0x06;
const ENABLE_CONNECT_PROTOCOL: u64 = 0x08;
/// Unidirectional streams at a time: the client's three, and some of extensions.
const UNI_STREAMS_MAX: u32 = 8;
/// Time without a packet after which a client is gone. Pings keep a silent connection alive.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const PING_INTERVAL: Duration = Duration::from_secs(20);
/// Limits of the three round trips for which a connection stays open after its GOAWAY.
const GOAWAY_WAIT_MIN: Duration = Duration::from_millis(100);
const GOAWAY_WAIT_MAX: Duration = Duration::from_secs(1);
/// The window of a request. quinn has one size for all streams, which does not grow.
const STREAM_WINDOW: u32 = 256 * 1024;
/// Most bytes of responses that the client has not acknowledged.
const SEND_WINDOW: u64 = 1 << 20;

/// The connection's window while so many request bodies are being received. It has room for all of them, so that those that
/// nobody reads can't hold up the others. quinn announces credit only once an eighth of the window is due, so more than
/// that must be left.
fn connection_window(uploads: u32) -> VarInt {
    VarInt::from_u32((1 << 20) + uploads.saturating_sub(2) * (STREAM_WINDOW / 4 * 5))
}

/// The QUIC settings that go with `limits`.
#[must_use]
pub fn transport_config(limits: &ServerLimits) -> TransportConfig {
    let mut config = TransportConfig::default();
    config
        .max_concurrent_bidi_streams(VarInt::from_u32(limits.streams_max))
        .max_concurrent_uni_streams(VarInt::from_u32(UNI_STREAMS_MAX))
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW))
        .receive_window(connection_window(0))
        .send_window(SEND_WINDOW)
        .datagram_receive_buffer_size(None)
        .max_idle_timeout(SILENCE_MAX.try_into().ok())
        .keep_alive_interval(Some(PING_INTERVAL));
    config
}

/// Serves one connection to its end. A drain works as in [`super::serve_connection`].
pub async fn serve_http3<H: Handler>(
    connection: Connection,
    info: Arc<ConnectionInfo>,
    limits: &ServerLimits,
    handler: Rc<H>,
    metrics: &ProxyMetrics,
    drain: Drain,
) -> ConnectionEnd {
    let answering = ConnectionService {
        info,
        limits: limits.clone(),
        handler,
        metrics: metrics.clone(),
        activity: Rc::default(),
    };
    let server = Rc::new(Server {
        connection,
        answering,
        sender: Sender::new(metrics),
        response_budget: limits.response_budget(),
        uploads: Cell::new(0),
        uploads_peak: Cell::new(0),
        heads: HeldHeads::default(),
        section_bytes: Cell::new(0),
        live: Cell::new(0),
        used: Cell::new(Instant::now()),
        next_request: Cell::new(0),
        changed: Notify::new(),
        critical: RefCell::default(),
    });
    let Ok(mut control) = server.open_control().await else { return ConnectionEnd::Failed };
    let end = tokio::select! {
        biased;
        end = server.accept() => end,
        () = seldom(server.answering.activity.or_drain(&drain, &server.answering.limits.shedding)) => ConnectionEnd::Drained,
    };
    if end == ConnectionEnd::Failed {
        return end;
    }
    // The client may send what comes later again, on another connection.
    let mut goaway = BytesMut::new();
    put_integer(&mut goaway, server.next_request.get());
    let goaway = [frame_head(GOAWAY, goaway.len()), goaway.freeze()].concat();
    let _gone = control.write_all(&goaway).await;
    let finished = tokio::select! {
        biased;
        () = server.finish_after_goaway() => end,
        () = drain.forced() => {
            metrics.connections_cut.inc();
            ConnectionEnd::Forced
        }
    };
    server.close(code::NO_ERROR, "");
    finished
}

struct Server<H> {
    connection: Connection,
    answering: ConnectionService<H>,
    sender: Rc<Sender>,
    response_budget: Option<WindowBudget>,
    /// Number of request bodies that are being received, and the most that there were.
    uploads: Cell<u32>,
    uploads_peak: Cell<u32>,
    heads: HeldHeads,
    /// Bytes of field sections that are being received.
    section_bytes: Cell<usize>,
    /// Number of requests in progress.
    live: Cell<usize>,
    /// When the last request ended.
    used: Cell<Instant>,
    /// Number of the stream after the last request's.
    next_request: Cell<u64>,
    changed: Notify,
    /// Types of the client's streams that must exist once, and until the end.
    critical: RefCell<HashSet<u64>>,
}

/// Counts a request until the client has its response.
struct InFlightRequest<H>(Rc<Server<H>>);

impl<H> InFlightRequest<H> {
    fn new(server: &Rc<Server<H>>) -> Self {
        server.live.set(server.live.get() + 1);
        Self(Rc::clone(server))
    }
}

impl<H> Drop for InFlightRequest<H> {
    fn drop(&mut self) {
        self.0.live.set(self.0.live.get() - 1);
        if self.0.live.get() == 0 {
            self.0.used.set(Instant::now());
            self.0.changed.notify_waiters();
        }
    }
}

impl<H: Handler> Server<H> {
    /// Opens the control stream, and sends the settings.
    async fn open_control(&self) -> Result<SendStream, quinn::WriteError> {
        let limits = &self.answering.limits;
        let mut settings = BytesMut::new();
        put_integer(&mut settings, MAX_FIELD_SECTION_SIZE);
        put_integer(&mut settings, heads::h2_limit(limits.head_bytes_max).into());
        put_integer(&mut settings, ENABLE_CONNECT_PROTOCOL);
        put_integer(&mut settings, 1);
        let mut stream = self.connection.open_uni().await?;
        // GOAWAY must not wait behind responses.
        stream.set_priority(i32::MAX)?;
        let head = frame_head(SETTINGS, settings.len());
        let kind = Bytes::from_static(&[CONTROL_STREAM as u8]);
        stream.write_all_chunks(&mut [kind, head, settings.freeze()]).await?;
        Ok(stream)
    }

    /// Accepts streams until the connection ends, or was idle for too long.
    async fn accept(self: &Rc<Self>) -> ConnectionEnd {
        let metrics = &self.answering.metrics;
        let requests = async {
            while let Ok((response, request)) = self.connection.accept_bi().await {
                self.next_request.set(VarInt::from(response.id()).into_inner() + 4);
                let live = InFlightRequest::new(self);
                let serve = || async move {
                    Rc::clone(&live.0).serve(response, request).await;
                    drop(live);
                };
                spawn_task("HTTP/3 request", metrics, boxed(serve));
            }
        };
        let control_streams = async {
            while let Ok(stream) = self.connection.accept_uni().await {
                spawn_task("HTTP/3 control", metrics, Rc::clone(self).read_control(stream));
            }
        };
        tokio::select! {
            biased;
            () = seldom(control_streams) => self.closed(),
            () = requests => self.closed(),
            () = seldom(self.idle()) => ConnectionEnd::Closed,
        }
    }

    /// Waits for the requests in progress, and rejects those that have crossed the GOAWAY (RFC 9114, section 5.2).
    async fn finish_after_goaway(&self) {
        let reject = async {
            while let Ok((mut response, mut request)) = self.connection.accept_bi().await {
                let code = VarInt::from_u32(code::REQUEST_REJECTED);
                let _already_closed = (response.reset(code), request.stop(code));
            }
        };
        let finish = async {
            // A close discards what the client has not received, the GOAWAY too.
            tokio::time::sleep((self.connection.rtt() * 3).clamp(GOAWAY_WAIT_MIN, GOAWAY_WAIT_MAX)).await;
            self.finish().await;
        };
        tokio::select! {
            () = reject => self.finish().await,
            () = finish => {}
        }
    }

    /// Counts a request body, and widens the connection's window for it. That never shrinks: quinn would take it back only
    /// from later reads.
    fn begin_upload(&self) {
        let uploads = self.uploads.get() + 1;
        self.uploads.set(uploads);
        if uploads > self.uploads_peak.get() && uploads <= self.answering.limits.streams_max {
            self.uploads_peak.set(uploads);
            self.connection.set_receive_window(connection_window(uploads));
        }
    }

    fn closed(&self) -> ConnectionEnd {
        match self.connection.close_reason() {
            Some(quinn::ConnectionError::ApplicationClosed(_) | quinn::ConnectionError::TimedOut) => {
                ConnectionEnd::Closed
            }
            _ => ConnectionEnd::Failed,
        }
    }

    /// Resolves when the connection has been without requests for too long.
    async fn idle(&self) {
        let Some(longest) = self.answering.limits.h2_idle_timeout else {
            return std::future::pending().await;
        };
        loop {
            let idle = if self.live.get() > 0 { Duration::ZERO } else { self.used.get().elapsed() };
            let left = longest.saturating_sub(idle);
            if left.is_zero() {
                return;
            }
            tokio::time::sleep(left).await;
        }
    }

    /// Resolves when no request is in progress.
    async fn finish(&self) {
        loop {
            let changed = self.changed.notified();
            if self.live.get() == 0 {
                return;
            }
            changed.await;
        }
    }

    fn close(&self, code: u32, why: &str) {
        self.connection.close(VarInt::from_u32(code), why.as_bytes());
    }

    /// Ends the connection if the client has violated the protocol.
    fn failed(&self, error: ReadError) {
        // The streams that must not end do so with their connection.
        if let ReadError::Violation(code) = error
            && self.connection.close_reason().is_none()
        {
            debug!(peer = %self.answering.info.peer, code, "an HTTP/3 client has violated the protocol");
            self.answering.metrics.failed(self.answering.limits.hop, Reason::BadRequest);
            self.close(code, "protocol violation");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uploads_that_nobody_reads_leave_more_of_the_window_than_quinn_announces_at_once() {
        for uploads in 0..=ServerLimits::public().streams_max {
            let window = connection_window(uploads).into_inner();
            assert!(window - u64::from(uploads * STREAM_WINDOW) > window / 8, "{uploads}");
        }
    }
}
