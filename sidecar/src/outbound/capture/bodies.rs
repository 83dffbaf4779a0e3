//! Request bodies whose source is not a socket, or not yet.

use atoll_proxy::Body;
use atoll_proxy::http::body_error::{BodyError, Side};
use bytes::Bytes;
use http_body::{Body as HttpBody, Frame};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

/// A piece of a body, and its share of the memory for queues.
pub(super) type QueuedPiece = (Bytes, OwnedSemaphorePermit);

type NextFrame = Poll<Option<Result<Frame<Bytes>, BodyError>>>;

/// A body that waits for the one that it stands for. It fails if that never comes.
pub(super) fn deferred() -> (oneshot::Sender<Body>, Body) {
    let (sender, receiver) = oneshot::channel();
    (sender, Body::boxed(DeferredBody::Waiting(receiver)))
}

/// A body of the pieces that are sent to it, which ends with its sender.
pub(super) fn queued(capacity: usize) -> (mpsc::Sender<QueuedPiece>, Body) {
    let (sender, receiver) = mpsc::channel(capacity);
    (sender, Body::boxed(QueuedBody(receiver)))
}

enum DeferredBody {
    Waiting(oneshot::Receiver<Body>),
    Ready(Body),
}

impl HttpBody for DeferredBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> NextFrame {
        loop {
            match &mut *self {
                Self::Ready(body) => return Pin::new(body).poll_frame(context),
                Self::Waiting(receiver) => {
                    let Ok(body) = ready!(Pin::new(receiver).poll(context)) else {
                        *self = Self::Ready(Body::empty());
                        let gone = BodyError::new(Side::Client, "the client gave up", BodyError::CANCEL);
                        return Poll::Ready(Some(Err(gone)));
                    };
                    *self = Self::Ready(body);
                }
            }
        }
    }
}

struct QueuedBody(mpsc::Receiver<QueuedPiece>);

impl HttpBody for QueuedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> NextFrame {
        self.0.poll_recv(context).map(|piece| piece.map(|(piece, _permit)| Ok(Frame::data(piece))))
    }
}
