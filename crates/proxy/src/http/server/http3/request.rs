//! Serves one request on its stream.

use super::Server;
use super::frames::{DATA, HEADERS, Part, ReadError, Reader, code, frame_head, put_integer};
use super::message::complete;
use super::message::{MalformedRequest, content_length, headers, request_head};
use super::qpack::{self, QpackError};
use super::sender::{ResponseStream, WriteFailed};
use crate::http::body::{Body, BodyFrame, FrameQueue, OppositeBody};
use crate::http::body_error::{BodyError, Side};
use crate::http::downstream::{Downstream, InterimSink};
use crate::http::exchange::Handler;
use crate::http::headers::CheckedFields;
use crate::http::heads;
use crate::http::server::service::InFlight;
use crate::http::upgrade::{Upgrade, WEBSOCKET_ACCEPT};
use crate::in_place::boxed;
use crate::net::stall_timer::StallTimer;
use crate::net::workers::spawn_task;
use atoll_http2::Priority;
use atoll_model::Reason;
use atoll_mux::WindowBudget;
use bytes::{Bytes, BytesMut};
use http::header::EXPECT;
use http::{Request, Response, StatusCode, Version, request};
use http_body::{Body as _, Frame};
use quinn::{RecvStream, SendStream};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::Poll;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, mpsc};
use tracing::debug;

/// Most bytes of field sections that are being received.
const SECTIONS_BYTES_MAX: usize = 1024 * 1024;
/// A field section of this size is always received.
const SECTION_BYTES_MIN: usize = 8 * 1024;
/// Most bytes of a DATA frame, which is one turn of its stream.
const PIECE_BYTES_MAX: usize = 64 * 1024;

/// Counts the bytes of a field section while it is received.
struct HeaderBytesGuard<'a>(&'a Cell<usize>, usize);

impl Drop for HeaderBytesGuard<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get() - self.1);
    }
}

/// Why a request has no usable head.
enum HeadError {
    Read(ReadError),
    Refused(Reason),
}

impl From<ReadError> for HeadError {
    fn from(error: ReadError) -> Self {
        Self::Read(error)
    }
}

impl From<MalformedRequest> for HeadError {
    fn from(MalformedRequest: MalformedRequest) -> Self {
        Self::Refused(Reason::BadRequest)
    }
}

/// A request whose head was read.
struct ReceivedRequest {
    head: request::Parts,
    body: Body,
    /// Why the request is refused already.
    refused: Option<Reason>,
    started: Instant,
    interims: Rc<InterimQueue>,
    /// The body that goes the other way.
    response_way: OppositeBody,
}

/// Interim responses that wait to be sent.
#[derive(Default)]
struct InterimQueue {
    waiting: RefCell<VecDeque<Response<()>>>,
    pushed: Notify,
    response_budget: Option<WindowBudget>,
}

impl InterimSink for InterimQueue {
    fn send(&self, interim: Response<()>) {
        self.waiting.borrow_mut().push_back(interim);
        self.pushed.notify_one();
    }

    fn response_budget(&self) -> Option<WindowBudget> {
        self.response_budget.clone()
    }
}

impl InterimQueue {
    async fn next(&self) -> Response<()> {
        loop {
            let first = self.waiting.borrow_mut().pop_front();
            match first {
                Some(interim) => return interim,
                None => self.pushed.notified().await,
            }
        }
    }
}

impl<H: Handler> Server<H> {
    /// Reads a field section of the announced length.
    async fn read_fields(&self, reader: &mut Reader, length: u64) -> Result<Vec<qpack::Field>, HeadError> {
        const TOO_LARGE: HeadError = HeadError::Refused(Reason::HeadTooLarge);
        let bytes_max = heads::h2_limit(self.answering.limits.head_bytes_max) as usize;
        let length = usize::try_from(length).ok().filter(|length| *length <= bytes_max).ok_or(TOO_LARGE)?;
        let received = self.section_bytes.get() + length;
        if length > SECTION_BYTES_MIN && received > SECTIONS_BYTES_MAX {
            return Err(TOO_LARGE);
        }
        self.section_bytes.set(received);
        let _receiving = HeaderBytesGuard(&self.section_bytes, length);
        let section = reader.take(length).await?;
        qpack::decode(section, bytes_max).map_err(|error| match error {
            QpackError::TooLarge => TOO_LARGE,
            QpackError::Malformed => ReadError::Violation(code::QPACK_DECOMPRESSION_FAILED).into(),
        })
    }

    async fn read_head(&self, reader: &mut Reader) -> Result<request::Parts, HeadError> {
        match reader.next().await? {
            Some(Part::Fields(length)) => Ok(request_head(&self.read_fields(reader, length).await?)?),
            Some(Part::Data(_)) => Err(ReadError::Violation(code::FRAME_UNEXPECTED).into()),
            None => Err(ReadError::Gone.into()),
        }
    }

    pub(super) async fn serve(self: Rc<Self>, stream: SendStream, request: RecvStream) {
        let _in_flight = InFlight::new(&self.answering);
        // Resolves when the client no longer wants the response, or has received all of it.
        let mut gone = pin!(stream.stopped());
        let stream = self.sender.open(stream);
        let received = match self.receive(request).await {
            Ok(received) => received,
            Err(error) => {
                stream.reset(code::REQUEST_CANCELLED);
                return self.failed(error);
            }
        };
        if let Some(priority) = Priority::of(&received.head.headers) {
            stream.set_first_priority(priority);
        }
        let response_way = received.response_way.clone();
        let response = tokio::select! {
            biased;
            response = boxed(|| self.answer(received, &stream)) => response,
            _stopped = &mut gone => None,
        };
        let Some(response) = response else { return stream.reset(code::REQUEST_CANCELLED) };
        let patience = self.answering.limits.patience(&response);
        let response = response.map(|mut body| {
            response_way.begin(|| body.counted());
            body
        });
        let sent = tokio::select! {
            biased;
            sent = respond(&stream, response, patience) => sent,
            // The response's body is dropped, which cancels the request.
            _stopped = &mut gone => Err(code::REQUEST_CANCELLED),
        };
        match sent {
            Ok(()) => self.await_delivery(gone, patience).await,
            Err(code) => stream.reset(code),
        }
    }

    /// Keeps the connection open until the client has received a response, as long as it receives anything.
    async fn await_delivery(&self, mut delivered: Pin<&mut impl Future>, patience: Duration) {
        let mut timer = StallTimer::default();
        poll_fn(|context| match delivered.as_mut().poll(context) {
            Poll::Ready(_) => Poll::Ready(()),
            Poll::Pending => timer.poll(patience, self.connection.stats().frame_tx.stream, context),
        })
        .await;
    }

    /// Reads a request's head, and prepares its body.
    async fn receive(self: &Rc<Self>, request: RecvStream) -> Result<ReceivedRequest, ReadError> {
        let started = Instant::now();
        let mut reader = Reader::new(request);
        let read = async {
            let head = self.read_head(&mut reader).await?;
            let length = content_length(&head.headers)?;
            // A GET that has no body must not look like one that has: caches respond to the former alone.
            let is_bodiless = head.extensions.get::<Upgrade>().is_none()
                && matches!(head.method.as_str(), "GET" | "HEAD" | "OPTIONS" | "DELETE")
                && length.unwrap_or(0) == 0;
            let first = if is_bodiless { Some(reader.next().await?) } else { None };
            Ok((head, length, first))
        };
        let limits = &self.answering.limits;
        let read = tokio::time::timeout(limits.head_timeout, read).await;
        let late = Err(HeadError::Refused(Reason::RequestTimeout));
        let (head, length, first, refused) = match read.unwrap_or(late) {
            Ok((head, length, first)) => (head, length, first, None),
            Err(HeadError::Refused(reason)) => (unreadable(), None, Some(None), Some(reason)),
            Err(HeadError::Read(error)) => return Err(error),
        };
        let interims = Rc::new(InterimQueue {
            response_budget: self.response_budget.clone(),
            ..InterimQueue::default()
        });
        if let Some(None) = first {
            reader.stop(code::NO_ERROR);
            let (body, response_way) = (Body::empty(), OppositeBody::default());
            return Ok(ReceivedRequest { head, body, refused, started, interims, response_way });
        }
        let (frames, mut queue) = FrameQueue::new(length);
        if head.headers.contains_key(EXPECT) {
            let interims = Rc::clone(&interims);
            queue.before_waiting(move || interims.send(status(StatusCode::CONTINUE)));
        }
        let reading = Rc::clone(self).read_body(reader, first.flatten(), length, frames);
        spawn_task("HTTP/3 body", &self.answering.metrics, reading);
        let response_way = OppositeBody::later();
        let body = Body::queued(queue, Side::Client, Some(limits.silence(&response_way)));
        Ok(ReceivedRequest { head, body, refused, started, interims, response_way })
    }

    /// Waits for the response, and sends the interim ones before it; `None` if the client does not take these.
    async fn answer(&self, request: ReceivedRequest, stream: &Rc<ResponseStream>) -> Option<Response<Body>> {
        let ReceivedRequest { head, body, refused, started, interims, .. } = request;
        let held = self.heads.hold(&head.headers, &self.answering.limits);
        let refused = refused.or_else(|| held.is_none().then_some(Reason::HeadTooLarge));
        let interim = Downstream::by(Rc::<InterimQueue>::clone(&interims));
        let mut answer = pin!(self.answering.answer(head, body, interim, started, refused));
        loop {
            tokio::select! {
                biased;
                response = &mut answer => return Some(response),
                interim = interims.next() => {
                    let section = qpack::encode(Some(interim.status().as_u16()), interim.headers());
                    write_fields(stream, section, self.answering.limits.send_timeout).await.ok()?;
                }
            }
        }
    }

    /// Reads a request's body until it ends, or nobody wants it any more.
    async fn read_body(
        self: Rc<Self>,
        mut reader: Reader,
        first: Option<Part>,
        length: Option<u64>,
        frames: mpsc::Sender<BodyFrame>,
    ) {
        self.begin_upload();
        let read = tokio::select! {
            read = self.pass_body(&mut reader, first, length, &frames) => read,
            () = frames.closed() => Ok(()),
        };
        reader.stop(code::NO_ERROR);
        self.uploads.update(|uploads| uploads - 1);
        let error = match read {
            Ok(()) => return,
            Err(HeadError::Refused(_)) => {
                BodyError::malformed(Side::Client, "the body does not have the declared form")
            }
            Err(HeadError::Read(error)) => {
                self.failed(error);
                BodyError::new(Side::Client, "the client has ended the stream", BodyError::CANCEL)
            }
        };
        let _unread = frames.send(Err(error)).await;
    }

    async fn pass_body(
        &self,
        reader: &mut Reader,
        mut first: Option<Part>,
        mut left: Option<u64>,
        frames: &mpsc::Sender<BodyFrame>,
    ) -> Result<(), HeadError> {
        loop {
            let part = match first.take() {
                Some(part) => Some(part),
                None => reader.next().await?,
            };
            let frame = match part {
                None | Some(Part::Fields(_)) if left.unwrap_or(0) > 0 => return Err(MalformedRequest.into()),
                None => return Ok(()),
                Some(Part::Data(data)) => {
                    if let Some(left) = &mut left {
                        *left = left.checked_sub(data.len() as u64).ok_or(MalformedRequest)?;
                    }
                    Frame::data(data)
                }
                Some(Part::Fields(length)) => {
                    let trailers = headers(&self.read_fields(reader, length).await?)?;
                    if reader.next().await?.is_some() {
                        return Err(ReadError::Violation(code::FRAME_UNEXPECTED).into());
                    }
                    Frame::trailers(trailers)
                }
            };
            if frames.send(Ok(frame)).await.is_err() {
                return Ok(());
            }
        }
    }
}

/// Stands for a head that could not be read.
fn unreadable() -> request::Parts {
    let mut head = Request::new(()).into_parts().0;
    head.version = Version::HTTP_3;
    head
}

fn status(status: StatusCode) -> Response<()> {
    let mut response = Response::new(());
    *response.status_mut() = status;
    response
}

async fn write_fields(
    stream: &Rc<ResponseStream>,
    section: Bytes,
    patience: Duration,
) -> Result<(), WriteFailed> {
    stream.write([frame_head(HEADERS, section.len()), section], patience).await
}

/// The HEADERS frame, and the header of the DATA frame with `content`. Each write locks the connection.
fn heads_before(section: &[u8], content: &[u8]) -> Bytes {
    let mut heads = BytesMut::with_capacity(section.len() + 16);
    put_integer(&mut heads, HEADERS);
    put_integer(&mut heads, section.len() as u64);
    heads.extend_from_slice(section);
    put_integer(&mut heads, DATA);
    put_integer(&mut heads, content.len() as u64);
    heads.freeze()
}

/// Sends a response. The error is the code to reset the stream with.
async fn respond(
    stream: &Rc<ResponseStream>,
    response: Response<Body>,
    patience: Duration,
) -> Result<(), u32> {
    let (head, mut body) = response.into_parts();
    let mut head = Response::from_parts(head, ());
    if head.status() == StatusCode::SWITCHING_PROTOCOLS {
        // As in HTTP/2, any successful response switches the stream.
        *head.status_mut() = StatusCode::OK;
        head.headers_mut().remove(WEBSOCKET_ACCEPT);
    }
    complete(&mut head, &body);
    let section = qpack::encode_with(
        Some(head.status().as_u16()),
        CheckedFields::of(head.extensions()),
        head.headers(),
    );
    let mut sent = match body.take_whole(PIECE_BYTES_MAX) {
        Some(content) => stream.write([heads_before(&section, &content), content], patience).await,
        None => write_fields(stream, section, patience).await,
    };
    let mut ended = body.is_end_stream();
    while !ended && sent.is_ok() {
        let next = poll_fn(|context| {
            body.set_demand(|| stream.demand());
            Pin::new(&mut body).poll_frame(context)
        });
        let Some(frame) = next.await else { break };
        let frame = frame.map_err(|error| {
            debug!(%error, "a response ends early");
            code::INTERNAL_ERROR
        })?;
        ended = body.is_end_stream();
        sent = match frame.into_data() {
            Ok(data) => write_data(stream, data, patience).await,
            Err(frame) => {
                ended = true;
                let trailers = frame.into_trailers().unwrap_or_default();
                write_fields(stream, qpack::encode(None, &trailers), patience).await
            }
        };
    }
    if sent.is_err() {
        body.abandon(Side::Client);
    }
    sent.and_then(|()| stream.finish()).map_err(|WriteFailed| code::REQUEST_CANCELLED)
}

async fn write_data(
    stream: &Rc<ResponseStream>,
    mut data: Bytes,
    patience: Duration,
) -> Result<(), WriteFailed> {
    while !data.is_empty() {
        let piece = data.split_to(data.len().min(PIECE_BYTES_MAX));
        stream.write([frame_head(DATA, piece.len()), piece], patience).await?;
    }
    Ok(())
}
