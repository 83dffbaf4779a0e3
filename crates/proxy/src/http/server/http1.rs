//! Serves HTTP/1.1: one request after the other, in the connection's task. A connection that waits has no buffers.

mod output;
mod request;
mod response;

use super::driver::ConnectionEnd;
use super::service::{ConnectionService, InFlight};
use super::write_timeout::WriteTimeout;
use crate::http::body::pipe::PipeWriter;
use crate::http::body::{Body, OppositeBody};
use crate::http::body_error::Side;
use crate::http::downstream::Downstream;
use crate::http::exchange::Handler;
use crate::http::http1::input::Input;
use crate::http::http1::{Encoder, SectionEnd};
use crate::http::limits::STREAM_SILENCE_MAX;
use crate::http::upgrade::{self, RelayEnds, Upgrade, requested};
use crate::in_place::boxed;
use crate::net::poll_if_woken::seldom;
use crate::net::read_ahead::ReadAhead;
use atoll_model::Reason;
use atoll_process::Drain;
use bytes::Bytes;
use http::header::{CONNECTION, HeaderMap, HeaderValue, UPGRADE};
use http::{Response, StatusCode, Version};
use http_body::Body as _;
use output::Output;
use request::{Head, ResponseOptions};
use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tracing::debug;

/// Limits for reading on after the last response: how long the client may be silent, and how long it may go on sending.
const LINGER: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(30));

pub(super) async fn serve<I, H>(
    io: WriteTimeout<I>,
    answering: Rc<ConnectionService<H>>,
    drain: Drain,
) -> ConnectionEnd
where
    I: AsyncRead + AsyncWrite + Unpin,
    H: Handler,
{
    let (ConnectionService { activity, limits, metrics, .. }, is_closing) = (&*answering, Cell::new(false));
    let mut connection = Connection {
        io: ReadAhead::new(io),
        input: Input::new(),
        output: Output::default(),
        answering: &answering,
        is_closing: &is_closing,
        last: LastInput::Request,
    };
    let (end, well) = 'served: {
        let mut requests = pin!(connection.serve());
        let well = tokio::select! {
            // Serves what has already arrived, even when the drain began before the first poll.
            biased;
            end = &mut requests => break 'served (end, ConnectionEnd::Closed),
            well = seldom(async {
                tokio::select! {
                    () = activity.or_drain(&drain, &limits.shedding) => ConnectionEnd::Drained,
                    () = activity.idle_for(limits.h1_idle_timeout) => ConnectionEnd::Closed,
                }
            }) => well,
        };
        is_closing.set(true);
        tokio::select! {
            biased;
            end = requests => (end, well),
            () = seldom(drain.forced()) => {
                metrics.connections_cut.inc();
                return ConnectionEnd::Forced;
            }
        }
    };
    if end == ConnectionEnd::Stalled {
        metrics.connections_stalled.inc();
        return end;
    }
    tokio::select! {
        biased;
        () = boxed(|| connection.close(end)) => {}
        () = seldom(drain.forced()) => {}
    }
    if end == ConnectionEnd::Closed { well } else { end }
}

struct Connection<'c, I, H> {
    io: ReadAhead<WriteTimeout<I>>,
    input: Input,
    output: Output,
    answering: &'c ConnectionService<H>,
    /// Whether the connection takes no more requests than the one that has begun.
    is_closing: &'c Cell<bool>,
    last: LastInput,
}

/// What the client has sent last.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LastInput {
    Request,
    /// A head that was refused. Its rest, or its content, may still be on its way.
    Refused,
    /// Another protocol, which has ended the connection in its own way.
    Switched,
}

/// A response whose head is in the outbox.
struct PendingResponse {
    body: Body,
    encoder: Encoder,
    /// Whether the body has failed. What it gave before is still sent.
    has_failed: bool,
    /// Where the client's bytes go if the connection switches to another protocol.
    switch: Option<PipeWriter>,
    keeps_alive: bool,
}

/// The two directions of a connection whose `101` was sent.
struct ProtocolSwitch {
    outgoing: PipeWriter,
    incoming: Body,
    in_flight: Option<InFlight>,
}

impl<I: AsyncRead + AsyncWrite + Unpin, H: Handler> Connection<'_, I, H> {
    async fn serve(&mut self) -> ConnectionEnd {
        loop {
            let (mut end, mut timer) = (SectionEnd::default(), None);
            let Some(head) = poll_fn(|context| self.poll_head(&mut end, &mut timer, context)).await else {
                return ConnectionEnd::Closed;
            };
            drop(timer);
            // Boxed, so that an idle or upgraded connection has no room for a request.
            match boxed(|| self.exchange(head)).await {
                Ok(None) => {}
                Ok(Some(switched)) => return boxed(|| self.relay(switched)).await,
                Err(end) => return end,
            }
        }
    }

    /// Waits for the next head; `None` if there will be none. `timer` limits the wait for the rest of one that has begun.
    fn poll_head(
        &mut self,
        end: &mut SectionEnd,
        timer: &mut Option<Pin<Box<tokio::time::Sleep>>>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Reason>>> {
        let limits = &self.answering.limits;
        loop {
            match self.input.peek(|read| request::length(read, end, limits.head_bytes_max)) {
                Ok(Some(length)) => return Poll::Ready(Some(Ok(self.input.take(length)))),
                Ok(None) => {}
                Err(reason) => return Poll::Ready(Some(Err(reason))),
            }
            match self.input.poll_more(&mut self.io, context) {
                Poll::Ready(true) => {}
                Poll::Ready(false) => return Poll::Ready(None),
                Poll::Pending => break,
            }
        }
        if !self.input.peek(request::has_begun) {
            return if self.is_closing.get() { Poll::Ready(None) } else { Poll::Pending };
        }
        ready!(
            timer
                .get_or_insert_with(|| Box::pin(tokio::time::sleep(limits.head_timeout)))
                .as_mut()
                .poll(context)
        );
        Poll::Ready(Some(Err(Reason::RequestTimeout)))
    }

    /// Answers one request. `Err` ends the connection.
    async fn exchange(
        &mut self,
        head: Result<Bytes, Reason>,
    ) -> Result<Option<ProtocolSwitch>, ConnectionEnd> {
        let answering = self.answering;
        let in_flight = InFlight::new(answering);
        let (mut response_way, mut switch) = (OppositeBody::default(), None);
        let mut sending = {
            let (Head { mut parts, length, mut wants }, refused) = self.read_head(head);
            let started = Instant::now();
            let body = match (self.input.begin_content(length, started), requested(&parts)) {
                (Ok(content), Some(upgrade)) if content.is_empty() && refused.is_none() => {
                    parts.extensions.insert(upgrade);
                    let (outgoing, body) = upgrade::channel();
                    switch = Some(outgoing);
                    body
                }
                (Ok(content), _) => Body::full(content),
                (Err(body), _) => {
                    response_way = OppositeBody::later();
                    Body::of_client(body, answering.limits.silence(&response_way))
                }
            };
            // HTTP/1.0 does not know interim responses (RFC 9110, section 15.2).
            let interim =
                if wants.version == Version::HTTP_11 { self.output.interim() } else { Downstream::default() };
            let mut answer = pin!(answering.answer(parts, body, interim, started, refused));
            poll_fn(|context| match answer.as_mut().poll(context) {
                Poll::Ready(response) => Poll::Ready(Ok(self.begin(response, wants, switch.take(), context))),
                Poll::Pending => self.poll_meanwhile(&mut wants, context).map(Err),
            })
            .await?
        };
        response_way.begin(|| sending.body.counted());
        let mut in_flight = Some(in_flight);
        if let Err(end) = poll_fn(|context| self.poll_send(&mut sending, &mut in_flight, context)).await {
            sending.body.abandon(Side::Client);
            return Err(end);
        }
        if let Some(outgoing) = sending.switch {
            return Ok(Some(ProtocolSwitch { outgoing, incoming: sending.body, in_flight }));
        }
        drop((sending.body, in_flight));
        if sending.has_failed {
            return Err(ConnectionEnd::Failed);
        }
        let goes_on = poll_fn(|context| self.poll_rest_of_request(context)).await;
        if goes_on && sending.keeps_alive { Ok(None) } else { Err(ConnectionEnd::Closed) }
    }

    /// Relays the bytes of another protocol, until the connection ends.
    async fn relay(
        &mut self,
        ProtocolSwitch { outgoing, incoming, in_flight }: ProtocolSwitch,
    ) -> ConnectionEnd {
        self.last = LastInput::Switched;
        let ends = RelayEnds { linger: Some(LINGER.0), idle_timeout: STREAM_SILENCE_MAX };
        upgrade::relay(&mut self.io, Side::Client, self.input.take(usize::MAX), outgoing, incoming, ends)
            .await;
        drop(in_flight);
        ConnectionEnd::Closed
    }

    /// Reads a head. Of one that is refused, returns what the answer and the log need, and the reason.
    fn read_head(&mut self, head: Result<Bytes, Reason>) -> (Head, Option<Reason>) {
        let (text, reason) = match head {
            Ok(text) => match request::read(&text, self.answering.limits.head_bytes_max) {
                Ok(head) => return (head, None),
                Err(reason) => (text, reason),
            },
            Err(reason) => (self.input.take(usize::MAX), reason),
        };
        self.last = LastInput::Refused;
        (request::describe(&text), Some(reason))
    }

    /// Does the connection's work until the response begins. Ready if the client is gone.
    fn poll_meanwhile(
        &mut self,
        wants: &mut ResponseOptions,
        context: &mut Context<'_>,
    ) -> Poll<ConnectionEnd> {
        // Only once the content is needed: a request that is refused by its head has then sent none.
        if wants.continues && self.input.is_awaited() {
            wants.continues = false;
            response::write_interim(&mut *self.output.outbox(), StatusCode::CONTINUE, &HeaderMap::new());
        }
        self.output.wake_for_interim(context);
        if let Poll::Ready(Err(error)) = self.output.poll_write(&mut self.io, context) {
            return Poll::Ready(broken(&error));
        }
        self.input.watch(&mut self.io, context);
        if self.input.is_gone() { Poll::Ready(ConnectionEnd::Failed) } else { Poll::Pending }
    }

    /// Puts the head of a response into the outbox. `switch` is there if the client has asked for another protocol.
    fn begin(
        &mut self,
        mut response: Response<Body>,
        mut wants: ResponseOptions,
        switch: Option<PipeWriter>,
        context: &mut Context<'_>,
    ) -> PendingResponse {
        self.io.get_mut().set_patience(self.answering.limits.patience(&response));
        let switch = switch.and_then(|switch| {
            let Upgrade(protocol) = response.extensions_mut().remove()?;
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("Upgrade"));
            response.headers_mut().insert(UPGRADE, protocol);
            Some(switch)
        });
        wants.keep_alive &= !self.is_closing.get() && self.input.skip_unread(&mut self.io, context);
        let exact =
            if response.body().is_end_stream() { Some(0) } else { response.body().size_hint().exact() };
        if exact.is_none() {
            self.input.end_half_close();
        }
        self.output.begin_response();
        let (encoder, keeps_alive) =
            response::write_head(&mut *self.output.outbox(), &response, exact, wants);
        PendingResponse { body: response.into_body(), encoder, has_failed: false, switch, keeps_alive }
    }

    /// Ready when the response is written, as far as its body has come.
    fn poll_send(
        &mut self,
        sending: &mut PendingResponse,
        in_flight: &mut Option<InFlight>,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), ConnectionEnd>> {
        // A long download uses up its turn, and must not starve the upload.
        if self.input.is_awaited() {
            self.input.watch(&mut self.io, context);
        }
        loop {
            let is_starved = self.collect(sending, context).is_pending();
            let is_over = sending.has_failed || sending.encoder.is_complete();
            // The request is counted and logged before its client can see the end. A large rest keeps its place.
            if is_over && sending.switch.is_none() && self.output.outbox().room() > 0 {
                (sending.body, *in_flight) = (Body::empty(), None);
            }
            match self.output.poll_write(&mut self.io, context).map_err(|error| broken(&error))? {
                Poll::Ready(()) if is_over => return Poll::Ready(Ok(())),
                Poll::Ready(()) if !is_starved => continue,
                Poll::Ready(()) | Poll::Pending => {}
            }
            self.input.watch(&mut self.io, context);
            return if self.input.is_gone() && !is_over {
                Poll::Ready(Err(ConnectionEnd::Failed))
            } else {
                Poll::Pending
            };
        }
    }

    /// Moves content into the outbox. Ready when that is full, or the content is over.
    fn collect(&self, sending: &mut PendingResponse, context: &mut Context<'_>) -> Poll<()> {
        let PendingResponse { body, encoder, has_failed, .. } = sending;
        while !*has_failed && !encoder.is_complete() && self.output.outbox().room() > 0 {
            *has_failed = match ready!(Pin::new(&mut *body).poll_frame(context)).transpose() {
                Ok(frame) => encoder.encode(frame, &mut *self.output.outbox()).is_err(),
                Err(error) => {
                    debug!(%error, "a response broke off");
                    true
                }
            };
        }
        Poll::Ready(())
    }

    /// Ready when the request's content has ended, which an instance may still read after its response. Returns whether
    /// the next request can follow.
    fn poll_rest_of_request(&mut self, context: &mut Context<'_>) -> Poll<bool> {
        if self.input.has_reader() {
            self.input.watch(&mut self.io, context);
            return Poll::Pending;
        }
        Poll::Ready(self.input.skip_unread(&mut self.io, context))
    }

    /// Closes the connection, and reads what the client is still sending (RFC 9112, section 9.6). Closing a socket with unread
    /// data resets the connection, and a client that got its response before it had sent everything would lose that response.
    async fn close(self, end: ConnectionEnd) {
        let Self { mut io, input, last, .. } = self;
        let (is_midway, (silent, longest)) = (last == LastInput::Refused || input.is_midway(), LINGER);
        drop(input);
        // Without the end of TLS, a client can tell that content which ends with the connection has broken off.
        if last == LastInput::Switched || (!is_midway && end == ConnectionEnd::Failed) {
            return;
        }
        // Fails when the client is gone, which reading shows, too.
        let _gone = tokio::time::timeout(silent, io.shutdown()).await;
        if is_midway {
            let mut unread = vec![0; 16 * 1024];
            let read =
                async { while let Ok(Ok(1..)) = tokio::time::timeout(silent, io.read(&mut unread)).await {} };
            let _either = tokio::time::timeout(longest, read).await;
        }
    }
}

/// How a connection ends that can't be written to.
fn broken(error: &io::Error) -> ConnectionEnd {
    debug!(%error, "a connection ended in an error");
    if error.kind() == io::ErrorKind::TimedOut { ConnectionEnd::Stalled } else { ConnectionEnd::Failed }
}
