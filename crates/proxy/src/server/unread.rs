//! Gives up an HTTP/1.1 response that the client does not read, and the connection with it, so that it holds nothing at
//! other hops. hyper does not poll a body while the socket is full, so a timer beside it checks.

use super::limits::SendTimeoutOverride;
use crate::body::{Body, BodyError, Side};
use bytes::Bytes;
use http::Response;
use http_body::{Body as HttpBody, Frame, SizeHint};
use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Watches the current response of a connection. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Unread(Rc<Shared>);

#[derive(Default)]
struct Shared {
    /// HTTP/1.1 has one response at a time.
    response: RefCell<Option<Rc<Watched>>>,
    begun: Notify,
}

struct Watched {
    /// `None` once the response was given up.
    body: RefCell<Option<Body>>,
    /// Since when the client has not read what it was given; `None` while the body has no more data.
    waits_since: Cell<Option<Instant>>,
    /// Limit of this response, in place of the general one.
    within: Option<Duration>,
}

impl Unread {
    /// Starts to watch a response.
    pub(crate) fn watch(&self, response: Response<Body>) -> Response<Body> {
        let within = response.extensions().get::<SendTimeoutOverride>().map(|within| within.0);
        response.map(|body| {
            // One piece holds nothing at other hops, and the transport's own limit ends the wait for its write.
            if body.is_end_stream() || body.is_at_hand(PIECE_BYTES_MAX) {
                return body;
            }
            let watched = Rc::new(Watched {
                body: RefCell::new(Some(body)),
                waits_since: Cell::new(Some(Instant::now())),
                within,
            });
            *self.0.response.borrow_mut() = Some(Rc::clone(&watched));
            self.0.begun.notify_one();
            Body::boxed(WatchedBody { watched, all: self.clone(), rest: Bytes::new() })
        })
    }

    /// Resolves when the client has read nothing of a response for `patience`, or for the response's own limit. The
    /// response is given up then.
    pub(crate) async fn stalled(&self, patience: Duration) {
        loop {
            let watched = self.0.response.borrow().clone();
            match watched {
                // No timer runs between responses.
                None => self.0.begun.notified().await,
                Some(watched) if watched.has_stalled(patience) => {
                    let body = watched.body.borrow_mut().take();
                    if let Some(body) = body {
                        body.abandon(Side::Client);
                    }
                    return;
                }
                Some(_) => tokio::time::sleep(patience / 4).await,
            }
        }
    }
}

impl Watched {
    fn has_stalled(&self, patience: Duration) -> bool {
        let patience = self.within.unwrap_or(patience);
        self.waits_since.get().is_some_and(|since| since.elapsed() >= patience)
    }
}

/// Most bytes given to hyper at once. It polls for more once all of them are written, which shows that the client
/// reads.
const PIECE_BYTES_MAX: usize = 64 * 1024;

struct WatchedBody {
    watched: Rc<Watched>,
    all: Unread,
    /// Rest of the data that came last.
    rest: Bytes,
}

impl WatchedBody {
    fn piece_of(&mut self, mut data: Bytes) -> Frame<Bytes> {
        let piece = data.split_to(data.len().min(PIECE_BYTES_MAX));
        self.rest = data;
        Frame::data(piece)
    }
}

impl Drop for WatchedBody {
    fn drop(&mut self) {
        let mut response = self.all.0.response.borrow_mut();
        response.take_if(|current| Rc::ptr_eq(current, &self.watched));
    }
}

impl HttpBody for WatchedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        let watched = Rc::clone(&this.watched);
        let mut body = watched.body.borrow_mut();
        let Some(body) = body.as_mut() else {
            let gone = BodyError::new(Side::Client, "the client did not take it in time", BodyError::CANCEL);
            return Poll::Ready(Some(Err(gone)));
        };
        if !this.rest.is_empty() {
            watched.waits_since.set(Some(Instant::now()));
            let rest = std::mem::take(&mut this.rest);
            return Poll::Ready(Some(Ok(this.piece_of(rest))));
        }
        let polled = Pin::new(body).poll_frame(context);
        watched.waits_since.set(polled.is_ready().then(Instant::now));
        polled.map_ok(|frame| match frame.into_data() {
            Ok(data) => this.piece_of(data),
            Err(frame) => frame,
        })
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.watched.body.borrow().as_ref().is_some_and(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let left = self.watched.body.borrow().as_ref().and_then(|body| body.size_hint().exact());
        left.map_or_else(SizeHint::default, |left| SizeHint::with_exact(left + self.rest.len() as u64))
    }
}
