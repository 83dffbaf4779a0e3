//! One HTTP/2 connection to a peer. Uses h2 directly: hyper's client does not pass on interim responses, and sends each
//! request through a channel and a task.

use super::liveness::Liveness;
use super::send_timeout_for;
use crate::http::body::{Body, IdleTimeout, Stream, UnreadStreams};
use crate::http::body_error::Side;
use crate::http::client::attempt::Attempt;
use crate::http::client::error::{SendError, SendFault};
use crate::http::client::occupancy::Occupancy;
use crate::http::client::upload::Upload;
use crate::http::downstream::{Downstream, INTERIM_MAX};
use crate::http::headers::{read_passed, ready_for_http2};
use crate::http::heads::{self, ADDED_BYTES_MAX, HEAD_BYTES_MAX};
use crate::metrics::ProxyMetrics;
use crate::net::coalesce::{CoalescedFlush, CoalescedIo, coalesce_writes};
use crate::net::silence::SilenceTimers;
use crate::net::workers::spawn_task;
use bytes::Bytes;
use h2::PingPong;
use h2::RecvStream;
use h2::client::{Builder, Connection, ResponseFuture, SendRequest};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{Request, Response, Uri, Version, header};
use http_body::Body as _;
use std::cell::RefCell;
use std::future::{Future as _, poll_fn};
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

use tracing::debug;

/// A connection that ends once its last handle is dropped and its streams have ended.
#[derive(Debug)]
pub(crate) struct H2Connection {
    requests: RefCell<SendRequest<Bytes>>,
    pub(in crate::http::client) occupancy: Occupancy,
    unclaimed: UnreadStreams,
    scheme: Scheme,
}

/// Settings of a new connection.
#[derive(Debug, Clone)]
pub(crate) struct ConnectionConfig {
    /// Scheme of the requests.
    pub(crate) scheme: Scheme,
    pub(crate) stream_window: u32,
    pub(crate) spare_window: u32,
    pub(crate) connection_window: u32,
    /// Most streams at once until the peer has announced its limit: a burst on a new connection is not an overload.
    pub(crate) streams_max: usize,
    /// Interval of pings on a silent connection without requests, and their timeouts; `None` turns pings off.
    pub(crate) keep_alive: Option<(Duration, SilenceTimers)>,
}

/// Error of a request whose connection ended before it accepted the request.
const CLOSING: &str = "the connection is closing";

impl H2Connection {
    /// Opens a connection, and starts the task that drives it to its end.
    pub(crate) async fn open<I>(
        io: I,
        config: ConnectionConfig,
        metrics: &ProxyMetrics,
    ) -> Result<Rc<Self>, h2::Error>
    where
        I: AsyncRead + AsyncWrite + Unpin + 'static,
    {
        let (io, turn) = coalesce_writes(io);
        let mut builder = Builder::new();
        builder
            .initial_window_size(config.stream_window)
            .initial_connection_window_size(config.connection_window)
            .initial_max_send_streams(config.streams_max)
            .max_frame_size(64 * 1024)
            .max_header_list_size(heads::h2_limit(HEAD_BYTES_MAX + ADDED_BYTES_MAX))
            .max_send_buffer_size(64 * 1024)
            // Late frames of cancelled requests must not end a connection that others use. h2 counts them over the
            // connection's whole life, and takes them for errors of the peer once it has forgotten the stream.
            .max_local_error_reset_streams(None)
            .max_concurrent_reset_streams(config.streams_max)
            .enable_push(false);
        let (requests, mut connection) = turn.after_each(builder.handshake::<_, Bytes>(io)).await?;
        let liveness =
            config.keep_alive.and_then(|timers| Some(Liveness::new(connection.ping_pong()?, timers)));
        let opened = Rc::new(Self {
            requests: RefCell::new(requests),
            occupancy: Occupancy::new(config.streams_max),
            unclaimed: UnreadStreams::default(),
            scheme: config.scheme,
        });
        let (used_by, unclaimed) = (Rc::downgrade(&opened), opened.unclaimed.clone());
        let driver = Driver { connection, turn, liveness, used_by, unclaimed };
        spawn_task("connection to a peer", metrics, driver.run());
        Ok(opened)
    }

    /// Checks whether the peer has announced its shutdown.
    fn look(&self) {
        let mut unwoken = Context::from_waker(Waker::noop());
        if matches!(self.requests.borrow_mut().poll_ready(&mut unwoken), Poll::Ready(Err(_))) {
            self.occupancy.close();
        }
    }

    /// Sends a request, and waits for the response head. See [`Connection::send`](super::Connection::send).
    pub(in crate::http::client) async fn exchange(
        &self,
        attempt: &mut Attempt<'_>,
        silence: Option<IdleTimeout>,
        interim: &Downstream,
    ) -> Result<Response<Body>, SendError> {
        let mut requests = self.requests.borrow().clone();
        if poll_fn(|context| requests.poll_ready(context)).await.is_err() {
            self.occupancy.close();
            return Err(SendError::unsent(SendFault::Refused, CLOSING, attempt.take_request()));
        }
        let (mut head, body) = to_http2(attempt.take_request(), self.scheme.clone()).into_parts();
        let patience = send_timeout_for(&head.headers);
        read_passed(head.extensions.remove(), &mut head.headers);
        ready_for_http2(&mut head.headers);
        let ends = body.is_end_stream();
        let sent = requests.send_request(Request::from_parts(head, ()), ends);
        let (mut response, stream) = sent.map_err(|error| SendError::of_stream(&error))?;
        drop(requests);
        let upload = if ends { None } else { Some(Box::pin(Upload::begin(stream, body)).await) };
        let answered = answer(&mut response, interim).await;
        let response = answered.map_err(|error| {
            let failed = upload.as_ref().is_some_and(Upload::failed);
            if failed { SendError::of_body(&error) } else { SendError::of_stream(&error) }
        })?;
        let (head, received) = response.into_parts();
        let let_go = {
            let streams = Rc::clone(&self.occupancy.streams);
            move |upload: Upload| upload.let_go(patience, &streams)
        };
        let stream = Stream::new(received, &head.headers, &self.unclaimed);
        let body = received_body(stream, upload.map(|upload| (upload, let_go)), silence);
        Ok(Response::from_parts(head, body))
    }
}

/// The task that drives a connection.
struct Driver<I> {
    connection: Connection<CoalescedIo<I>, Bytes>,
    turn: CoalescedFlush<I>,
    liveness: Option<Liveness<PingPong>>,
    used_by: Weak<H2Connection>,
    unclaimed: UnreadStreams,
}

impl<I: AsyncRead + AsyncWrite + Unpin> Driver<I> {
    async fn run(mut self) {
        if let Err(error) = poll_fn(|context| self.poll(context)).await {
            debug!(%error, "a connection to a peer ended");
        }
    }

    /// Runs one turn: takes what has arrived, and sends what was written.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<(), h2::Error>> {
        let polled = Pin::new(&mut self.connection).poll(context);
        self.turn.flush(context);
        self.unclaimed.gather();
        let user = self.used_by.upgrade();
        if let Some(user) = &user {
            user.occupancy.streams_max.set(self.connection.max_concurrent_send_streams().max(1));
            user.look();
            user.occupancy.received.set(self.turn.received());
        }
        if let Some(liveness) = &mut self.liveness
            && liveness
                .poll(context, user.as_ref().map(|user| &user.occupancy), || self.turn.traffic())
                .is_ready()
        {
            return Poll::Ready(Ok(()));
        }
        polled
    }
}

impl<I> Drop for Driver<I> {
    /// However the connection ended, no request may go on waiting for a response on it.
    fn drop(&mut self) {
        if let Some(user) = self.used_by.upgrade() {
            user.occupancy.close();
        }
    }
}

/// Converts a request from the form of [`Exchange`](crate::http::exchange::Exchange) to that of HTTP/2: the authority moves
/// into the URI.
fn to_http2(request: Request<Body>, scheme: Scheme) -> Request<Body> {
    let (mut head, body) = request.into_parts();
    head.version = Version::HTTP_2;
    let host = head.headers.remove(header::HOST);
    let path = head.uri.path_and_query().cloned();
    let authority = host.and_then(|host| Authority::try_from(host.as_bytes()).ok());
    if let Some(authority) = authority {
        let mut parts = http::uri::Parts::default();
        parts.scheme = Some(scheme);
        parts.authority = Some(authority);
        parts.path_and_query = Some(path.unwrap_or_else(|| PathAndQuery::from_static("/")));
        if let Ok(uri) = Uri::from_parts(parts) {
            head.uri = uri;
        }
    }
    Request::from_parts(head, body)
}

/// Waits for the response head, and passes on interim responses.
async fn answer(
    response: &mut ResponseFuture,
    interim: &Downstream,
) -> Result<Response<RecvStream>, h2::Error> {
    let mut passed = 0;
    poll_fn(|context| {
        while interim.is_heard()
            && passed < INTERIM_MAX
            && let Poll::Ready(Some(Ok(early))) = response.poll_informational(context)
        {
            passed += 1;
            interim.pass(early.status(), early.headers());
        }
        Pin::new(&mut *response).poll(context)
    })
    .await
}

fn received_body(
    mut stream: Stream,
    upload: Option<(Upload, impl FnOnce(Upload) + 'static)>,
    silence: Option<IdleTimeout>,
) -> Body {
    if stream.is_end_stream() {
        if let Some((upload, let_go)) = upload {
            let_go(upload);
        }
        return Body::empty();
    }
    if let Some((upload, let_go)) = upload {
        stream.at_end(|| let_go(upload));
    }
    Body::of_stream(stream, Side::Upstream, silence)
}
