//! Message bodies: one type for every source, with errors that name the side that failed.

mod count;
mod frame_queue;
mod framed;
mod limited;
pub(crate) mod pipe;
mod received;
pub mod replay;
mod stream;

use super::body_error::{BodyError, Side};
use crate::http::body::replay::ReplayBody;
use crate::http::http1::input::RequestBody;
use crate::http::http1::response_body::H1Body;
use atoll_mux::Demand;
use bytes::Bytes;
pub use count::ByteCount;
pub(crate) use frame_queue::{BodyFrame, FrameQueue};
use framed::FramedBody;
pub(crate) use framed::FramedStream;
use http::HeaderMap;
use http_body::{Body as HttpBody, Frame, SizeHint};
use limited::{SizeLimited, TimeLimited};
pub(crate) use received::{IdleTimeout, OppositeBody};
use received::{Source, TimedBody};
use std::any::Any;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};
pub(crate) use stream::{Stream, UnreadStreams};
use tokio::time::Instant;

/// A message body. Not `Send`: it stays on its worker.
pub struct Body {
    inner: Inner,
    /// Guards, such as in-flight counts and permits, that are dropped with the body.
    held: Option<Box<dyn Any>>,
    count: Option<ByteCount>,
}

enum Inner {
    Empty,
    Full(Option<Bytes>),
    /// Boxed, because bodies are moved around, and most are short.
    Incoming(Box<TimedBody>),
    Replay(ReplayBody),
    TimeLimited(Box<TimeLimited>),
    Boxed(Pin<Box<dyn HttpBody<Data = Bytes, Error = BodyError>>>),
}

impl Body {
    /// Creates a body without content.
    #[must_use]
    pub fn empty() -> Self {
        Self::of(Inner::Empty)
    }

    /// Creates a body from content in memory.
    #[must_use]
    pub fn full(content: impl Into<Bytes>) -> Self {
        let content = content.into();
        if content.is_empty() { Self::empty() } else { Self::of(Inner::Full(Some(content))) }
    }

    /// Creates a body from any other source.
    #[must_use]
    pub fn boxed(source: impl HttpBody<Data = Bytes, Error = BodyError> + 'static) -> Self {
        Self::of(Inner::Boxed(Box::pin(source)))
    }

    /// Creates the body of a request over HTTP/1.1. `silence` bounds the waits for data.
    pub(crate) fn of_client(body: RequestBody, silence: IdleTimeout) -> Self {
        Self::received(Source::H1(body), Side::Client, Some(silence))
    }

    /// Like [`Self::of_client`], for a response over HTTP/2.
    pub(crate) fn of_stream(stream: Stream, side: Side, silence: Option<IdleTimeout>) -> Self {
        Self::received(Source::H2(stream), side, silence)
    }

    /// Like [`Self::of_client`], for a message with these `fields` in Atoll's own framing, or a request over HTTP/2. Most
    /// bodies are short, and have arrived with their heads.
    pub(crate) fn of_framed(
        stream: FramedStream,
        fields: &HeaderMap,
        side: Side,
        silence: impl FnOnce() -> Option<IdleTimeout>,
    ) -> Self {
        match stream.take_whole() {
            Some(content) => Self::full(content),
            None => Self::received(Source::Framed(FramedBody::new(stream, fields, None)), side, silence()),
        }
    }

    /// Like [`Self::of_framed`], for a response. Calls `at_end` when its end has arrived, but not when the body is dropped
    /// before that.
    pub(crate) fn of_mux_until(
        stream: atoll_mux::Stream,
        fields: &HeaderMap,
        silence: Option<IdleTimeout>,
        at_end: impl FnOnce() + 'static,
    ) -> Self {
        let body = FramedBody::new(FramedStream::Mux(stream), fields, Some(Box::new(at_end)));
        Self::received(Source::Framed(body), Side::Upstream, silence)
    }

    /// Like [`Self::of_client`], for an instance's response. Most bodies are short, and have arrived with their heads.
    pub(crate) fn of_instance(mut body: H1Body, silence: impl FnOnce() -> Option<IdleTimeout>) -> Self {
        match body.take_whole() {
            Some(content) => Self::full(content),
            None => Self::received(Source::Instance(body), Side::Upstream, silence()),
        }
    }

    /// Like [`Self::of_client`], for frames that another task reads.
    pub(crate) fn queued(frames: FrameQueue, side: Side, silence: Option<IdleTimeout>) -> Self {
        Self::received(Source::H3(frames), side, silence)
    }

    fn received(source: Source, side: Side, silence: Option<IdleTimeout>) -> Self {
        Self::of(Inner::Incoming(Box::new(TimedBody::new(source, side, silence))))
    }

    /// Puts bytes before the body, whose length must not be known.
    #[must_use]
    pub fn after(self, first: impl Into<Bytes>) -> Self {
        Self::boxed(PrefixedBody { first: Some(first.into()), rest: self })
    }

    /// Fails the body when it has more than `bytes_max`.
    #[must_use]
    pub fn limited(self, bytes_max: u64) -> Self {
        Self::boxed(SizeLimited { inner: self, left: bytes_max })
    }

    /// Fails the body when it has not ended at `deadline`.
    #[must_use]
    pub fn until(self, deadline: Instant) -> Self {
        if self.is_end_stream() {
            return self;
        }
        Self::of(Inner::TimeLimited(Box::new(TimeLimited::new(self, deadline))))
    }

    /// Tells the source what the reader can pass on, before it asks for a frame, so that no more is fetched than that.
    #[inline]
    pub(crate) fn set_demand(&mut self, demand: impl FnOnce() -> Demand) {
        let mut body = self;
        loop {
            match &mut body.inner {
                Inner::Incoming(received) => return received.source.set_demand(demand()),
                Inner::TimeLimited(limited) => body = &mut limited.inner,
                Inner::Empty | Inner::Full(_) | Inner::Replay(_) | Inner::Boxed(_) => return,
            }
        }
    }

    /// Whether all of it is in memory, so that it can't break off.
    #[must_use]
    pub const fn is_buffered(&self) -> bool {
        matches!(self.inner, Inner::Empty | Inner::Full(_))
    }

    /// Takes the content if it is in memory, in one piece of at most `bytes_max`.
    pub(crate) fn take_whole(&mut self, bytes_max: usize) -> Option<Bytes> {
        if !matches!(&self.inner, Inner::Full(Some(content)) if content.len() <= bytes_max) {
            return None;
        }
        match Pin::new(self).poll_frame(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Some(Ok(frame))) => frame.into_data().ok(),
            _ => None,
        }
    }

    pub(crate) fn replay(body: ReplayBody) -> Self {
        Self::of(Inner::Replay(body))
    }

    fn of(inner: Inner) -> Self {
        Self { inner, held: None, count: None }
    }

    /// Keeps `guard` until the body is dropped, which is after it was sent or given up.
    #[must_use]
    pub fn holding(mut self, guard: impl Any) -> Self {
        self.held = Some(Box::new((self.held.take(), guard)));
        self
    }

    /// Like [`Self::holding`], for a guard that is already boxed.
    #[must_use]
    pub fn holding_box(mut self, guard: Box<dyn Any>) -> Self {
        if self.held.is_some() {
            return self.holding(guard);
        }
        self.held = Some(guard);
        self
    }

    /// Drops the rest of the body because `side`, its reader, has failed.
    pub(crate) fn abandon(mut self, side: Side) {
        if let Some(count) = self.count.take() {
            count.note_failure(side);
        }
    }

    /// Counts the bytes that pass. A body has one count: a second call returns the same one.
    pub fn counted(&mut self) -> ByteCount {
        let count = self.count.get_or_insert_default().clone();
        if self.is_end_stream() {
            count.note_end();
        }
        count
    }
}

impl Default for Body {
    fn default() -> Self {
        Self::empty()
    }
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match &self.inner {
            Inner::Empty => "empty",
            Inner::Full(_) => "full",
            Inner::Incoming(_) => "incoming",
            Inner::Replay(_) => "replay",
            Inner::TimeLimited(_) => "time-limited",
            Inner::Boxed(_) => "boxed",
        };
        f.debug_tuple("Body").field(&kind).finish()
    }
}

impl HttpBody for Body {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        let polled = match &mut this.inner {
            Inner::Empty => Poll::Ready(None),
            Inner::Full(content) => Poll::Ready(content.take().map(|content| Ok(Frame::data(content)))),
            Inner::Incoming(received) => received.poll_frame(context),
            Inner::Replay(replay) => Pin::new(replay).poll_frame(context),
            Inner::TimeLimited(limited) => Pin::new(&mut **limited).poll_frame(context),
            Inner::Boxed(source) => source.as_mut().poll_frame(context),
        };
        if let Some(count) = &this.count {
            count.note_starved(polled.is_pending());
        }
        let frame = ready!(polled);
        if let Some(count) = &this.count {
            count.note(frame.as_ref());
            // A reader does not poll again after a frame that is known to be the last.
            if matches!(frame, Some(Ok(_))) && (this.is_end_stream() || this.size_hint().exact() == Some(0)) {
                count.note_end();
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        match &self.inner {
            Inner::Empty => true,
            Inner::Full(content) => content.is_none(),
            Inner::Incoming(received) => received.source.is_end_stream(),
            Inner::Replay(replay) => replay.is_end_stream(),
            Inner::TimeLimited(limited) => limited.is_end_stream(),
            Inner::Boxed(source) => source.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.inner {
            Inner::Empty => SizeHint::with_exact(0),
            Inner::Full(content) => {
                SizeHint::with_exact(content.as_ref().map_or(0, |content| content.len() as u64))
            }
            Inner::Incoming(received) => received.source.size_hint(),
            Inner::Replay(replay) => replay.size_hint(),
            Inner::TimeLimited(limited) => limited.size_hint(),
            Inner::Boxed(source) => source.size_hint(),
        }
    }
}

/// A body with something before it.
struct PrefixedBody {
    first: Option<Bytes>,
    rest: Body,
}

impl HttpBody for PrefixedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        match this.first.take() {
            Some(first) => Poll::Ready(Some(Ok(Frame::data(first)))),
            None => Pin::new(&mut this.rest).poll_frame(context),
        }
    }
}
