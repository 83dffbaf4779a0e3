//! One connection to a peer that takes many requests at a time: in Atoll's own framing, or over HTTP/2.

pub(super) mod http2;
mod liveness;
pub(super) mod mux;

use super::attempt::{Attempt, Failover};
use super::connection::http2::{ConnectionConfig, H2Connection};
use super::connection::mux::MuxConnection;
use super::error::{SendError, SendFault};
use super::head::{SendTimeouts, within};
use super::occupancy::Occupancy;
use crate::http::body::{Body, ByteCount, IdleTimeout, OppositeBody};
use crate::http::downstream::Downstream;
use crate::http::headers::PROTOCOL;
use crate::http::limits::STREAM_SILENCE_MAX;
use crate::metrics::ProxyMetrics;
use crate::net::counted::CountGuard;
use atoll_routing::retry::Delivery;
use http::{HeaderMap, Request, Response};
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;
use tokio::io::{AsyncBufRead, AsyncRead, AsyncWrite};

/// How long a peer that has responded may accept nothing of the rest of the request.
const UPLOAD_PATIENCE: Duration = Duration::from_secs(60);
/// The window that weighs as much as one request in the choice of a connection.
const WINDOW_BYTES_PER_REQUEST: u32 = 16 * 1024;

/// A connection that ends once its last handle is dropped and its streams have ended. Clones are handles.
#[derive(Debug, Clone)]
pub(crate) enum Connection {
    Http2(Rc<H2Connection>),
    Mux(Rc<MuxConnection>),
}

impl Connection {
    /// Opens a connection over HTTP/2, and starts the task that drives it to its end.
    pub(crate) async fn open_http2<I>(
        io: I,
        config: ConnectionConfig,
        metrics: &ProxyMetrics,
    ) -> Result<Self, h2::Error>
    where
        I: AsyncRead + AsyncWrite + Unpin + 'static,
    {
        H2Connection::open(io, config, metrics).await.map(Self::Http2)
    }

    /// Like [`Self::open_http2`], in Atoll's own framing.
    pub(crate) async fn open_mux<I>(
        io: I,
        config: ConnectionConfig,
        passes_fields: bool,
        metrics: &ProxyMetrics,
    ) -> io::Result<Self>
    where
        I: AsyncBufRead + AsyncWrite + Unpin + 'static,
    {
        MuxConnection::open(io, config, passes_fields, metrics).await.map(Self::Mux)
    }

    pub(crate) fn occupancy(&self) -> &Occupancy {
        match self {
            Self::Http2(connection) => &connection.occupancy,
            Self::Mux(connection) => &connection.occupancy,
        }
    }

    /// Its load, in requests. A download counts by its window, because a new response would wait behind its bytes.
    #[inline]
    pub(crate) fn load(&self) -> usize {
        match self {
            Self::Http2(connection) => connection.occupancy.streams(),
            Self::Mux(connection) => {
                connection.occupancy.streams()
                    + (connection.window_growth() / WINDOW_BYTES_PER_REQUEST) as usize
            }
        }
    }

    /// Sends a request that belongs to no client. It occupies a stream for as long as its response lasts.
    pub(crate) async fn send_own(&self, request: Request<Body>) -> Result<Response<Body>, SendError> {
        let (head, body) = request.into_parts();
        let counted = CountGuard::new(&self.occupancy().own_streams);
        let response = self.exchange(&mut Attempt::new(&head, body), None, &Downstream::default()).await?;
        Ok(response.map(|body| body.holding(counted)))
    }

    /// Sends a request, and waits for the response head. Dropping the future, or the response body before its end, resets
    /// the stream. The error contains the request if it was never sent: another connection may take it.
    pub(crate) async fn send(
        &self,
        attempt: &mut Attempt<'_>,
        timeouts: SendTimeouts,
        upload: Option<&ByteCount>,
        interim: &Downstream,
    ) -> Result<Response<Body>, SendError> {
        let counted = CountGuard::new(&self.occupancy().streams);
        let silence = timeouts.body_idle.map(|longest| IdleTimeout::of(longest, OppositeBody::of(upload)));
        let mut failover = pin!(self.until_failover(attempt.failover));
        let mut exchange = pin!(self.exchange(attempt, silence, interim));
        let answer = pin!(poll_fn(|context| match exchange.as_mut().poll(context) {
            Poll::Pending => failover.as_mut().poll(context).map(Err),
            ready @ Poll::Ready(_) => ready,
        }));
        let answer = within(timeouts.head, upload, answer).await;
        let response =
            answer.unwrap_or_else(|| Err(SendError::sent(SendFault::Timeout, "no response head in time")))?;
        Ok(response.map(|body| body.holding(counted)))
    }

    /// Resolves once the connection is suspect, and a request that was sent on it can be repeated elsewhere.
    async fn until_failover(&self, failover: Failover<'_>) -> SendError {
        self.occupancy().suspected().await;
        while !failover.0(Delivery::Maybe) {
            // Boxed, because few requests need its room.
            Box::pin(tokio::time::sleep(Failover::CHECK_INTERVAL)).await;
        }
        SendError::sent(SendFault::Reset, "the peer does not answer pings")
    }

    /// Like [`Self::send`], but uncounted and without a limit on the wait for the head. Takes the attempt by reference,
    /// because each future that has it makes all around it larger.
    async fn exchange(
        &self,
        attempt: &mut Attempt<'_>,
        silence: Option<IdleTimeout>,
        interim: &Downstream,
    ) -> Result<Response<Body>, SendError> {
        match self {
            // Boxed, so that the futures of other requests need not have its room.
            Self::Http2(connection) => Box::pin(connection.exchange(attempt, silence, interim)).await,
            Self::Mux(connection) => connection.exchange(attempt, silence, interim).await,
        }
    }
}

/// How long a peer that has responded may accept nothing of the rest of a request with these fields.
pub(super) fn send_timeout_for(fields: &HeaderMap) -> Duration {
    if fields.contains_key(PROTOCOL) { STREAM_SILENCE_MAX } else { UPLOAD_PATIENCE }
}
