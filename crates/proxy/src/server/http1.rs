//! Serves HTTP/1.1, with hyper.

use super::answering::{Answering, InFlight};
use super::framing::{Gate, HeadLimits, Heads};
use super::interject::{Interjected, Interjections, interjected};
use super::serve::ConnectionEnd;
use super::unread::Unread;
use crate::body::{Body, OppositeBody, Side};
use crate::exchange::Handler;
use crate::seldom::seldom;
use crate::server::STREAM_SILENCE_MAX;
use crate::upgrade::{self, Piece, RelayEnds, Upgrade, requested};
use atoll_model::Reason;
use atoll_process::Drain;
use bytes::Bytes;
use http::header::{CONNECTION, HeaderValue, UPGRADE};
use http::{Request, Response};
use http_body::Body as _;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tracing::debug;

/// Limits for reading on after the last response: how long the client may be silent, and how long it may go on sending.
const LINGER: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(30));

pub(super) async fn serve<I, H>(io: I, answering: Rc<Answering<H>>, drain: Drain) -> ConnectionEnd
where
    I: AsyncRead + AsyncWrite + Unpin,
    H: Handler,
{
    let limits = &answering.limits;
    let patience = limits.send_timeout;
    let (io, heads) =
        Gate::new(io, HeadLimits { fields: limits.head_bytes_max, within: limits.head_timeout });
    let (mut io, interjections) = interjected(io);
    let unread = Unread::default();
    let (switched, refused_switch) = Default::default();
    let server = Rc::new(Server {
        answering,
        heads: heads.clone(),
        interjections,
        unread: unread.clone(),
        switched,
        refused_switch,
    });
    let end = tokio::select! {
        biased;
        end = drive_and_relay(&mut io, &server, &drain) => end,
        () = seldom(unread.stalled(patience)) => {
            server.answering.metrics.connections_stalled.inc();
            ConnectionEnd::Stalled
        }
    };
    if heads.is_midway() && !matches!(end, ConnectionEnd::Stalled | ConnectionEnd::Forced) {
        heads.end();
        tokio::select! {
            () = linger(&mut io) => {}
            () = drain.forced() => {}
        }
    }
    end
}

/// Reads what the client is still sending (RFC 9112, section 9.6). Closing a socket with unread data resets the
/// connection, and a client that got its response before it had sent everything would lose that response.
async fn linger<I: AsyncRead + AsyncWrite + Unpin>(io: &mut I) {
    let (silent, longest) = LINGER;
    let read = async {
        // Tells the client that nothing more follows. Fails when the client is gone, which reading shows, too.
        let _gone = io.shutdown().await;
        let mut unread = vec![0; 16 * 1024];
        while let Ok(Ok(1..)) = tokio::time::timeout(silent, io.read(&mut unread)).await {}
    };
    let _either = tokio::time::timeout(longest, read).await;
}

/// What hyper reads from and writes to.
type Transport<I> = Interjected<Gate<I>>;

/// Serves HTTP, then the protocol that the connection has switched to, if it has.
async fn drive_and_relay<I, H>(io: &mut Transport<I>, server: &Rc<Server<H>>, drain: &Drain) -> ConnectionEnd
where
    I: AsyncRead + AsyncWrite + Unpin,
    H: Handler,
{
    let (end, read) = loop {
        if let Some(ended) = drive(io, Rc::clone(server), drain).await {
            break ended;
        }
        if let Some(end) = rest(io, &server.answering, drain).await {
            break (end, Bytes::new());
        }
    };
    let Some(Switched { outgoing, incoming }) = server.switched.take() else {
        if server.refused_switch.get() {
            // hyper leaves a transport open that might have switched.
            let _gone = tokio::time::timeout(LINGER.0, io.shutdown()).await;
        }
        return end;
    };
    let ends = RelayEnds { linger: Some(LINGER.0), idle_timeout: STREAM_SILENCE_MAX };
    tokio::select! {
        () = upgrade::relay(io, Side::Client, read, outgoing, incoming, ends) => end,
        () = drain.forced() => {
            server.answering.metrics.connections_cut.inc();
            ConnectionEnd::Forced
        }
    }
}

/// Waits for the next request of a connection that has been idle, without hyper and its buffers. Returns how the connection
/// ended, if it did.
async fn rest<I, H>(io: &mut Transport<I>, answering: &Answering<H>, drain: &Drain) -> Option<ConnectionEnd>
where
    I: AsyncRead + AsyncWrite + Unpin,
{
    let limits = &answering.limits;
    let end = tokio::select! {
        biased;
        arrived = poll_fn(|context| io.get_mut().poll_arrived(context)) => match arrived {
            Ok(true) => return None,
            Ok(false) => ConnectionEnd::Closed,
            Err(error) => {
                debug!(%error, "an idle connection broke");
                return Some(ConnectionEnd::Failed);
            }
        },
        () = answering.activity.or_drain(drain, &limits.shedding) => ConnectionEnd::Drained,
        () = tokio::time::sleep(limits.h1_idle_timeout.saturating_sub(limits.h1_rest_after)) => ConnectionEnd::Closed,
    };
    // Fails when the client is gone.
    let _gone = tokio::time::timeout(LINGER.0, io.shutdown()).await;
    Some(end)
}

/// Serves requests until the connection ends, or returns `None` when it has been idle for `h1_rest_after`. Also returns what
/// was read after the last request.
async fn drive<I, H>(
    io: &mut Transport<I>,
    server: Rc<Server<H>>,
    drain: &Drain,
) -> Option<(ConnectionEnd, Bytes)>
where
    I: AsyncRead + AsyncWrite + Unpin,
    H: Handler,
{
    let (limits, metrics) = (server.answering.limits.clone(), server.answering.metrics.clone());
    let answering = Rc::clone(&server.answering);
    let (heads, written) = (server.heads.clone(), io.written());
    let service = service_fn(move |request| {
        let server = Rc::clone(&server);
        async move { Ok::<_, Infallible>(server.answer(request).await) }
    });
    // The gate enforces the limits of heads before hyper sees them.
    let head_bytes_max =
        HeadLimits { fields: limits.head_bytes_max, within: limits.head_timeout }.wire_bytes() + 4096;
    let mut connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(limits.h1_idle_timeout)
        .max_buf_size(head_bytes_max)
        .half_close(false)
        .serve_connection(TokioIo::new(io), service);
    let ended = |outcome: Result<(), hyper::Error>, well| match outcome {
        Ok(()) => well,
        Err(error) => {
            // hyper has answered this head by itself.
            if error.is_parse() {
                metrics.failed(limits.hop, Reason::BadRequest);
            }
            debug!(%error, "a connection ended in an error");
            ConnectionEnd::Failed
        }
    };
    let is_between_requests = || written.is_all() && !heads.is_midway();
    let end = tokio::select! {
        // Serves what has already arrived, even when the drain began before the first poll.
        biased;
        outcome = &mut connection => Some(ended(outcome, ConnectionEnd::Closed)),
        () = seldom(answering.activity.or_drain(drain, &answering.limits.shedding)) => None,
        () = seldom(answering.activity.idle_for(limits.h1_rest_after, is_between_requests)) => return None,
    };
    let end = match end {
        Some(end) => end,
        None => {
            Pin::new(&mut connection).graceful_shutdown();
            tokio::select! {
                biased;
                outcome = &mut connection => ended(outcome, ConnectionEnd::Drained),
                () = drain.forced() => {
                    metrics.connections_cut.inc();
                    ConnectionEnd::Forced
                }
            }
        }
    };
    Some((end, connection.into_parts().read_buf))
}

/// A response that has switched the connection to another protocol.
struct Switched {
    /// Takes what the client sends.
    outgoing: mpsc::Sender<Piece>,
    /// What the client gets.
    incoming: Body,
}

struct Server<H> {
    answering: Rc<Answering<H>>,
    heads: Heads,
    interjections: Interjections,
    unread: Unread,
    switched: RefCell<Option<Switched>>,
    /// Whether a client has asked for a switch that did not happen.
    refused_switch: Cell<bool>,
}

impl<H: Handler> Server<H> {
    async fn answer(&self, request: Request<Incoming>) -> Response<Body> {
        let in_flight = InFlight::new(&self.answering);
        let (mut head, body) = request.into_parts();
        let refused = self.heads.take_rejection(&mut head.headers);
        if let Some(refused) = &refused {
            head = refused.describe();
        }
        let response_way = if body.is_end_stream() { OppositeBody::default() } else { OppositeBody::later() };
        let silence = self.answering.limits.silence(&response_way);
        let upgrade = requested(&head).filter(|_| refused.is_none() && body.is_end_stream());
        let (outgoing, body) = match upgrade {
            Some(upgrade) => {
                head.extensions.insert(upgrade);
                let (outgoing, body) = upgrade::channel();
                (Some(outgoing), body)
            }
            None => (None, Body::incoming(body, Side::Client, Some(silence))),
        };
        let interim = self.interjections.of_next(head.version);
        let mut response = self
            .answering
            .answer(head, body, interim, Instant::now(), refused.map(|refused| refused.reason))
            .await;
        response_way.begin(|| response.body_mut().counted());
        self.interjections.sent().await;
        let response = response.map(|body| body.holding(in_flight));
        match (response.extensions().get::<Upgrade>().cloned(), outgoing) {
            (Some(upgrade), Some(outgoing)) => self.switch(response, upgrade, outgoing),
            (_, outgoing) => {
                self.refused_switch.set(self.refused_switch.get() || outgoing.is_some());
                self.heads.stay_http();
                self.unread.watch(response)
            }
        }
    }

    /// Lets hyper end with the head of the response. Its body follows in the other protocol.
    fn switch(
        &self,
        response: Response<Body>,
        Upgrade(protocol): Upgrade,
        outgoing: mpsc::Sender<Piece>,
    ) -> Response<Body> {
        self.heads.end();
        let (mut head, incoming) = response.into_parts();
        head.headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        head.headers.insert(UPGRADE, protocol);
        *self.switched.borrow_mut() = Some(Switched { outgoing, incoming });
        Response::from_parts(head, Body::empty())
    }
}
