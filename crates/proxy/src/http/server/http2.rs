//! Serves HTTP/2. `atoll_http2` has the protocol; this has its time limits, and turns its streams into exchanges.

use super::date::today;
use super::driver::{ConnectionEnd, Driver, drive};
use super::held::HeldHeads;
use super::limits::ServerLimits;
use super::request_tasks::RequestTasks;
use super::service::{ConnectionService, InFlight};
use crate::http::body::{Body, OppositeBody};
use crate::http::body_error::{BodyError, Side};
use crate::http::downstream::Downstream;
use crate::http::exchange::Handler;
use crate::http::headers::{CheckedFields, read_passed};
use crate::http::heads;
use crate::http::send_body::{BodyEnd, SendTimeout, send_body};
use crate::http::upgrade::{WEBSOCKET_ACCEPT, from_extended_connect};
use crate::in_place::boxed;
use crate::net::framed_io::{FramedIo, violation_of};
use crate::net::keep_alive::{KeepAlive, PeerKind};
use crate::net::poll_if_woken::seldom;
use crate::net::read_ahead::ReadAhead;
use atoll_http2::{Connection, Defaults, IncomingRequest, ProtocolViolation, Settings, Stream, code};
use atoll_model::Reason;
use atoll_process::Drain;
use http::header::DATE;
use http::{Response, StatusCode};
use http_body::Body as _;
use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Notify;
use tokio::time::Sleep;
use tracing::debug;

/// How long a stream stays open when its response is complete and its request is not.
const EARLY_RESPONSE_LINGER: Duration = Duration::from_secs(1);

pub(super) async fn serve<I, H>(io: I, answering: Rc<ConnectionService<H>>, drain: Drain) -> ConnectionEnd
where
    I: AsyncRead + AsyncWrite + Unpin + 'static,
    H: Handler,
{
    let limits = &answering.limits;
    let connection = Connection::new(settings(limits))
        .with_spare_window(limits.spare_window)
        .with_response_budget(limits.response_budget());
    let interval = limits.h2_ping_interval;
    let (timeout, reader) =
        if limits.internal { (limits.dead_after, PeerKind::Mesh) } else { (interval / 2, PeerKind::Anyone) };
    let streams = Rc::new(Streams {
        answering: Rc::clone(&answering),
        heads: HeldHeads::default(),
        used: Cell::new(Instant::now()),
        all_stalled: Notify::new(),
    });
    let mut driver = Http2Driver {
        keep_alive: KeepAlive::new(connection.clone(), interval, timeout, reader),
        io: FramedIo::new(ReadAhead::new(io), connection),
        handshake: Some(Box::pin(tokio::time::sleep(limits.head_timeout))),
        streams: Rc::clone(&streams),
        tasks: RequestTasks::new(&answering.metrics),
    };
    tokio::select! {
        biased;
        end = drive(&mut driver, &answering, &drain) => end,
        () = seldom(streams.all_stalled.notified()) => {
            answering.metrics.connections_stalled.inc();
            ConnectionEnd::Stalled
        }
    }
}

fn settings(limits: &ServerLimits) -> Settings {
    Settings {
        streams_max: limits.streams_max,
        stream_window: limits.stream_window,
        connection_window: limits.connection_window(),
        frame_bytes_max: limits.frame_max,
        head_bytes_max: heads::h2_limit(limits.head_bytes_max),
        // Clients open WebSockets that way.
        extended_connect: !limits.internal,
        is_trusted: limits.h2_is_trusted,
    }
}

struct Http2Driver<I, H> {
    /// Before `tasks`: they must know that the connection is gone when they are dropped.
    io: FramedIo<ReadAhead<I>, Connection>,
    keep_alive: KeepAlive<Connection>,
    /// Limits the wait for the client's preface; `None` once that has arrived.
    handshake: Option<Pin<Box<Sleep>>>,
    streams: Rc<Streams<H>>,
    tasks: RequestTasks,
}

impl<I, H> Driver for Http2Driver<I, H>
where
    I: AsyncRead + AsyncWrite + Unpin,
    H: Handler,
{
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { io, streams, tasks, .. } = self;
        let mut has_arrived = false;
        tasks.begin_turn(context);
        let polled = io.poll_turn(context, |context, connection, arrived| {
            has_arrived = arrived.is_some();
            while let Some(asked) = arrived
                && let Some(incoming) = connection.next_request()
            {
                tasks.begin(boxed(|| Rc::clone(streams).serve(incoming, asked)));
            }
            tasks.poll(context);
        });
        if let Poll::Ready(outcome) = polled {
            if let Some(violation) = outcome.as_ref().err().and_then(violation_of) {
                streams.answering.metrics.connection_failed(violation.code);
            }
            return Poll::Ready(outcome);
        }
        self.poll_limits(context, has_arrived)
    }

    fn go_away(&self) {
        self.io.framing.go_away();
    }
}

impl<I, H> Http2Driver<I, H>
where
    I: AsyncRead + AsyncWrite + Unpin,
{
    /// Ready when the client has been silent for too long.
    fn poll_limits(&mut self, context: &mut Context<'_>, has_arrived: bool) -> Poll<io::Result<()>> {
        let Self { io, keep_alive, handshake, streams, .. } = self;
        handshake.take_if(|_| io.framing.is_ready());
        if handshake.as_mut().is_some_and(|timer| timer.as_mut().poll(context).is_ready()) {
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the client sends no preface")));
        }
        // Pings are sent more often than the idle timeout, so their timer and their answers bring the turns for it. While
        // one is unanswered, the client is still reading what it was sent.
        let mut is_due = has_arrived && keep_alive.is_waiting();
        let mut traffic = || {
            is_due = true;
            io.traffic()
        };
        while keep_alive.poll(context, &mut traffic).is_ready() {
            // A client with one thread answers no ping while it waits for its own input. Its requests have their timeouts.
            if !streams.answering.limits.internal && !streams.answering.activity.is_idle() {
                keep_alive.postpone();
                continue;
            }
            debug!("a peer does not answer pings");
            io.abort(context, ProtocolViolation { code: code::NO_ERROR, what: "pings were not answered" });
            return Poll::Ready(Ok(()));
        }
        if is_due && !keep_alive.is_waiting() && streams.are_idle() {
            io.framing.go_away();
        }
        Poll::Pending
    }
}

/// State shared by the streams of a connection.
struct Streams<H> {
    answering: Rc<ConnectionService<H>>,
    heads: HeldHeads,
    /// When the client last sent a request, or had taken a whole response.
    used: Cell<Instant>,
    /// Signals that the last stream was given up, and that nothing else happened during its timeout.
    all_stalled: Notify,
}

impl<H> Streams<H> {
    /// Whether the connection has been without streams for too long.
    fn are_idle(&self) -> bool {
        self.answering.limits.h2_idle_timeout.is_some_and(|longest| self.are_unused_for(longest))
    }

    /// Notes how a response has ended, once its request is no longer in flight.
    fn note_end(&self, end: BodyEnd) {
        match end {
            BodyEnd::Whole => self.used.set(self.answering.activity.idle_since()),
            BodyEnd::Stalled(patience) if self.are_unused_for(patience) => self.all_stalled.notify_one(),
            BodyEnd::Stalled(_) | BodyEnd::Failed | BodyEnd::PeerGone => {}
        }
    }

    fn are_unused_for(&self, time: Duration) -> bool {
        self.answering.activity.is_idle() && self.used.get().elapsed() >= time
    }
}

impl<H: Handler> Streams<H> {
    #[expect(clippy::manual_async_fn, reason = "see `in_place`")]
    fn serve(self: Rc<Self>, mut incoming: IncomingRequest, asked: Instant) -> impl Future<Output = ()> {
        async move {
            let (limits, mut stream) = (&self.answering.limits, incoming.stream);
            let in_flight = InFlight::new(&self.answering);
            self.used.set(asked);
            if let Some(upgrade) = from_extended_connect(&mut incoming.head) {
                incoming.head.extensions.insert(upgrade);
            }
            let mut response_way = OppositeBody::default();
            let silence = || {
                response_way = OppositeBody::later();
                Some(limits.silence(&response_way))
            };
            let body = Body::of_framed(stream.clone().into(), &incoming.head.headers, Side::Client, silence);
            let (patience, mut body) = {
                let held = self.heads.hold(&incoming.head.headers, limits);
                let refused = (incoming.is_too_large || held.is_none()).then_some(Reason::HeadTooLarge);
                let interim = Downstream::by_stream(stream.clone().into());
                let mut answer = pin!(self.answering.answer(incoming.head, body, interim, asked, refused));
                let begun = poll_fn(|context| match answer.as_mut().poll(context) {
                    Poll::Ready(response) => {
                        Poll::Ready(Some((limits.patience(&response), begin(&stream, response))))
                    }
                    Poll::Pending => stream.poll_closed(context).map(|()| None),
                });
                let Some(begun) = begun.await else { return };
                begun
            };
            response_way.begin(|| body.counted());
            let reset_code =
                if limits.internal { BodyError::reset_code } else { BodyError::public_reset_code };
            let end = match body.is_end_stream() {
                true => BodyEnd::Whole,
                false => {
                    send_body(&mut stream, &mut body, &SendTimeout::new(Some(patience)), reset_code).await
                }
            };
            match end {
                BodyEnd::PeerGone | BodyEnd::Stalled(_) => body.abandon(Side::Client),
                BodyEnd::Whole | BodyEnd::Failed => drop(body),
            }
            drop(in_flight);
            self.note_end(end);
            if end == BodyEnd::Whole && !limits.internal && !stream.is_closed() {
                // The stream is reset then. Some clients, such as curl 7.88, drop a response that they have not read by then.
                let closed = poll_fn(|context| stream.poll_closed(context));
                let _ended = boxed(|| tokio::time::timeout(EARLY_RESPONSE_LINGER, closed)).await;
            }
        }
    }
}

/// Sends a response's head, and returns its body. If the client is gone, sending that shows it.
fn begin(stream: &Stream, response: Response<Body>) -> Body {
    let (mut head, body) = response.into_parts();
    if head.status == StatusCode::SWITCHING_PROTOCOLS {
        // HTTP/2 switches a stream by any successful response (RFC 8441, section 5).
        head.status = StatusCode::OK;
        head.headers.remove(WEBSOCKET_ACCEPT);
    }
    read_passed(head.extensions.remove(), &mut head.headers);
    let ends = body.is_end_stream();
    let content_length = body.size_hint().exact().filter(|_| !ends);
    let send = |date: Option<&[u8]>| {
        stream.send_response(
            head.status,
            &head.headers,
            Defaults { fields: CheckedFields::of(&head.extensions), date, content_length },
            ends,
        )
    };
    // Most responses have a date, and need no look at the clock.
    let has_date = CheckedFields::have_date(&head.extensions) || head.headers.contains_key(DATE);
    let _is_open = if has_date { send(None) } else { today(|date| send(Some(date.as_bytes()))) };
    body
}
