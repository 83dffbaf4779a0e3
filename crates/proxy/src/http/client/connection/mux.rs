//! One connection to a mesh peer in Atoll's own framing.

use super::http2::ConnectionConfig;
use super::liveness::Liveness;
use super::send_timeout_for;
use crate::http::body::{Body, IdleTimeout};
use crate::http::body_error::Side;
use crate::http::client::attempt::Attempt;
use crate::http::client::error::{SendError, SendFault};
use crate::http::client::occupancy::Occupancy;
use crate::http::client::upload::Upload;
use crate::http::downstream::{Downstream, ResponseWindow};
use crate::http::heads::{ADDED_BYTES_MAX, HEAD_BYTES_MAX};
use crate::metrics::ProxyMetrics;
use crate::net::framed_io::{FramedIo, mux_settings};
use crate::net::workers::spawn_task;
use atoll_mux::{Connection, Fault, OpenError, Role, SLACK_BYTES, Stream, WindowPolicy};
use http::{Request, Response};
use http_body::Body as _;
use std::future::poll_fn;
use std::io;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncBufRead, AsyncWrite};
use tracing::debug;

/// A connection that ends once its last handle is dropped and its streams have ended.
#[derive(Debug)]
pub(crate) struct MuxConnection {
    mux: Connection,
    pub(in crate::http::client) occupancy: Occupancy,
    /// The window of a response whose client takes any amount.
    stream_window: u32,
    /// How much all windows may grow. 0 if the peer is so near that content can be asked for when it is needed.
    spare_window: u32,
}

impl Drop for MuxConnection {
    fn drop(&mut self) {
        self.mux.go_away();
    }
}

impl MuxConnection {
    /// Opens a connection, waits until the peer has accepted it, and starts the task that drives it to its end.
    pub(in crate::http::client) async fn open<I>(
        io: I,
        config: ConnectionConfig,
        passes_fields: bool,
        metrics: &ProxyMetrics,
    ) -> io::Result<Rc<Self>>
    where
        I: AsyncBufRead + AsyncWrite + Unpin + 'static,
    {
        // Each request is followed by the credit for its own window.
        let own = mux_settings(config.streams_max, SLACK_BYTES, HEAD_BYTES_MAX + ADDED_BYTES_MAX);
        let mux = Connection::new(Role::Client, own, passes_fields).with_spare_window(config.spare_window);
        let mut io = FramedIo::new(io, mux.clone());
        poll_fn(|context| match io.poll_turn(context, |_, _, _| {}) {
            Poll::Ready(Ok(())) => Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
            Poll::Pending if mux.is_ready() => Poll::Ready(Ok(())),
            Poll::Pending => Poll::Pending,
        })
        .await?;
        let opened = Rc::new(Self {
            mux: mux.clone(),
            occupancy: Occupancy::new(mux.streams_max()),
            stream_window: config.stream_window,
            spare_window: config.spare_window,
        });
        let liveness = config.keep_alive.map(|timers| Liveness::new(mux.clone(), timers));
        let driver = Driver { io, liveness, used_by: Rc::downgrade(&opened) };
        spawn_task("connection to a peer", metrics, driver.run());
        Ok(opened)
    }

    /// Sends a request, and waits for the response head. See [`Connection::send`](super::Connection::send).
    pub(in crate::http::client) async fn exchange(
        &self,
        attempt: &mut Attempt<'_>,
        silence: Option<IdleTimeout>,
        interim: &Downstream,
    ) -> Result<Response<Body>, SendError> {
        let ends = attempt.body.is_end_stream();
        let stream = match self.mux.open_with(attempt.head, &attempt.added_fields(), ends) {
            Ok(stream) => stream,
            Err(why) => return Err(self.unopened(why, attempt.take_request())),
        };
        stream.set_window(self.window_policy(&interim.allowance()));
        let body = std::mem::take(&mut attempt.body);
        let upload = if ends { None } else { Some(Box::pin(Upload::begin(stream.clone(), body)).await) };
        let answered = poll_fn(|context| poll_response(&stream, interim, context)).await;
        let response = answered.map_err(|fault| {
            let failed = upload.as_ref().is_some_and(Upload::failed);
            if failed { SendError::sent(SendFault::Client, fault.to_string()) } else { of_fault(fault) }
        })?;
        let (head, ()) = response.into_parts();
        let let_go = |upload: Upload| {
            let (patience, streams) =
                (send_timeout_for(&attempt.head.headers), Rc::clone(&self.occupancy.streams));
            move || upload.let_go(patience, &streams)
        };
        let body = match upload {
            Some(upload) if stream.is_end() => {
                let_go(upload)();
                Body::empty()
            }
            Some(upload) => Body::of_mux_until(stream, &head.headers, silence, let_go(upload)),
            None => Body::of_framed(stream.into(), &head.headers, Side::Upstream, || silence),
        };
        Ok(Response::from_parts(head, body))
    }

    /// Bytes by which the windows of its responses have grown for a high-latency link.
    #[inline]
    pub(super) fn window_growth(&self) -> u32 {
        self.spare_window - self.mux.spare_window_left()
    }

    fn window_policy<'a>(&self, allowance: &'a ResponseWindow) -> WindowPolicy<'a> {
        let most = self.stream_window;
        match *allowance {
            ResponseWindow::Budget(ref budget) => WindowPolicy::Shared(budget),
            ResponseWindow::Credit(demand) if self.spare_window == 0 => {
                WindowPolicy::Following { demand, most }
            }
            // The previous hop may be near, with a window that is too small for a high-latency link.
            ResponseWindow::Credit(bytes) => WindowPolicy::Own(most.min(bytes.saturating_mul(4))),
            ResponseWindow::Usual => WindowPolicy::Own(most),
        }
    }

    fn unopened(&self, why: OpenError, request: Request<Body>) -> SendError {
        match why {
            OpenError::Full => SendError::unsent(SendFault::Full, why.to_string(), request),
            OpenError::GoingAway => {
                self.occupancy.close();
                SendError::unsent(SendFault::Refused, why.to_string(), request)
            }
            // Another connection would take it no better.
            OpenError::HeadTooLarge => {
                SendError { sent: false, ..SendError::sent(SendFault::Protocol, why.to_string()) }
            }
        }
    }
}

/// Waits for the response, and passes interim ones on.
fn poll_response(
    stream: &Stream,
    interim: &Downstream,
    context: &Context<'_>,
) -> Poll<Result<Response<()>, Fault>> {
    loop {
        let response = ready!(stream.poll_response(context))?;
        if !response.status().is_informational() {
            return Poll::Ready(Ok(response));
        }
        interim.pass(response.status(), response.headers());
    }
}

fn of_fault(fault: Fault) -> SendError {
    match fault {
        Fault::Reset(atoll_mux::code::REFUSED_STREAM) => {
            SendError { sent: false, ..SendError::sent(SendFault::Refused, fault.to_string()) }
        }
        Fault::Reset(_) | Fault::Lost => SendError::sent(SendFault::Reset, fault.to_string()),
    }
}

/// The task that drives a connection.
struct Driver<I> {
    io: FramedIo<I, Connection>,
    liveness: Option<Liveness<Connection>>,
    used_by: Weak<MuxConnection>,
}

impl<I: AsyncBufRead + AsyncWrite + Unpin> Driver<I> {
    async fn run(mut self) {
        if let Err(error) = poll_fn(|context| self.poll(context)).await {
            debug!(%error, "a connection to a peer ended");
        }
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = self.io.poll_turn(context, |_, _, _| {});
        let user = self.used_by.upgrade();
        if let Some(user) = &user {
            if self.io.framing.is_going_away() {
                user.occupancy.close();
            }
            user.occupancy.received.set(self.io.received);
            user.occupancy.written.set(self.io.written);
        }
        if polled.is_pending()
            && let Some(liveness) = &mut self.liveness
            && liveness
                .poll(context, user.as_ref().map(|user| &user.occupancy), || self.io.traffic())
                .is_ready()
        {
            return Poll::Ready(Ok(()));
        }
        polled
    }
}

impl<I> Drop for Driver<I> {
    fn drop(&mut self) {
        if let Some(user) = self.used_by.upgrade() {
            user.occupancy.close();
        }
    }
}
