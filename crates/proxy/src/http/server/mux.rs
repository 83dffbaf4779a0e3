//! Serves a connection in Atoll's own framing.

use super::driver::{ConnectionEnd, Driver, drive};
use super::request_tasks::RequestTasks;
use super::service::{ConnectionService, InFlight};
use crate::http::body::{Body, OppositeBody};
use crate::http::body_error::{BodyError, Side};
use crate::http::downstream::Downstream;
use crate::http::exchange::Handler;
use crate::http::headers::check_passed;
use crate::http::send_body::{BodyEnd, SendTimeout, send_body};
use crate::in_place::boxed;
use crate::net::framed_io::{FramedIo, mux_settings};
use crate::net::keep_alive::{KeepAlive, PeerKind};
use atoll_model::Hop;
use atoll_mux::{Connection, IncomingRequest, Role, code};
use atoll_process::Drain;
use http::header::{CONTENT_LENGTH, HeaderValue};
use http_body::Body as _;
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Instant;
use tokio::io::{AsyncBufRead, AsyncWrite};
use tracing::debug;

pub(super) async fn serve<I, H>(io: I, answering: Rc<ConnectionService<H>>, drain: Drain) -> ConnectionEnd
where
    I: AsyncBufRead + AsyncWrite + Unpin + 'static,
    H: Handler,
{
    let limits = &answering.limits;
    let own = mux_settings(limits.streams_max as usize, limits.stream_window, limits.head_bytes_max);
    let mux = Connection::new(Role::Server, own, limits.passes_fields).with_spare_window(limits.spare_window);
    let interval = limits.h2_ping_interval;
    let mut driver = MuxDriver {
        keep_alive: KeepAlive::new(mux.clone(), interval, limits.dead_after, PeerKind::Mesh),
        io: FramedIo::new(io, mux),
        tasks: RequestTasks::new(&answering.metrics),
        answering: Rc::clone(&answering),
    };
    drive(&mut driver, &answering, &drain).await
}

struct MuxDriver<I, H> {
    /// Before `tasks`: they must know that the connection is gone when they are dropped.
    io: FramedIo<I, Connection>,
    keep_alive: KeepAlive<Connection>,
    tasks: RequestTasks,
    answering: Rc<ConnectionService<H>>,
}

impl<I, H> Driver for MuxDriver<I, H>
where
    I: AsyncBufRead + AsyncWrite + Unpin,
    H: Handler,
{
    fn go_away(&self) {
        self.io.framing.go_away();
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { io, keep_alive, tasks, answering } = self;
        tasks.begin_turn(context);
        let polled = io.poll_turn(context, |context, mux, arrived| {
            while let Some(asked) = arrived
                && let Some(incoming) = mux.next_request()
            {
                tasks.begin(boxed(|| answer(Rc::clone(answering), incoming, asked)));
            }
            tasks.poll(context);
        });
        if polled.is_pending() && keep_alive.poll(context, || io.traffic()).is_ready() {
            return Poll::Ready(Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "the peer does not answer pings",
            )));
        }
        polled
    }
}

/// Answers one request.
#[expect(clippy::manual_async_fn, reason = "see `in_place`")]
fn answer<H: Handler>(
    answering: Rc<ConnectionService<H>>,
    mut incoming: IncomingRequest,
    asked: Instant,
) -> impl Future<Output = ()> {
    async move {
        let (limits, mut stream) = (&answering.limits, incoming.stream);
        if limits.hop == Hop::Sidecar && check_passed(&mut incoming.head).is_err() {
            return stream.reset(code::PROTOCOL_ERROR);
        }
        let _in_flight = InFlight::new(&answering);
        let mut response_way = OppositeBody::default();
        let body = Body::of_framed(stream.clone().into(), &incoming.head.headers, Side::Client, || {
            response_way = OppositeBody::later();
            Some(limits.silence(&response_way))
        });
        let response = {
            let interim = Downstream::by_stream(stream.clone().into());
            // Boxed, so that a long stream does not keep the room that finding its response took.
            let mut answer = boxed(|| answering.answer(incoming.head, body, interim, asked, None));
            let response = poll_fn(|context| match answer.as_mut().poll(context) {
                Poll::Ready(response) => Poll::Ready(Some(response)),
                Poll::Pending => stream.poll_reset(context).map(|_fault| None),
            });
            match response.await {
                Some(response) => response,
                None => return,
            }
        };
        let patience = limits.patience(&response);
        let (mut head, mut body) = response.into_parts();
        response_way.begin(|| body.counted());
        let ends = body.is_end_stream();
        if !ends
            && !head.headers.contains_key(CONTENT_LENGTH)
            && let Some(length) = body.size_hint().exact()
        {
            head.headers.insert(CONTENT_LENGTH, HeaderValue::from(length));
        }
        if !stream.send_response(&http::Response::from_parts(head, ()), ends) {
            debug!("a response's head is larger than the peer takes");
            return stream.reset(code::PROTOCOL_ERROR);
        }
        if ends {
            return;
        }
        let end =
            send_body(&mut stream, &mut body, &SendTimeout::new(Some(patience)), BodyError::reset_code).await;
        if matches!(end, BodyEnd::PeerGone | BodyEnd::Stalled(_)) {
            body.abandon(Side::Client);
        }
    }
}
