//! A body that another task of the same worker feeds, one chunk at a time. A Tokio channel would cost an idle WebSocket
//! 2 KiB, and each message several atomic operations.

use crate::http::body_error::BodyError;
use atoll_mux::{wait, wake};
use bytes::Bytes;
use http_body::{Body as HttpBody, Frame};
use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

#[derive(Default)]
struct PipeState {
    chunk: Option<Bytes>,
    /// Follows `chunk`.
    error: Option<BodyError>,
    /// Whether either end is done.
    is_closed: bool,
    is_writer_blocked: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

/// Dropping it ends the body.
pub(crate) struct PipeWriter(Rc<RefCell<PipeState>>);

pub(crate) struct PipeReader(Rc<RefCell<PipeState>>);

pub(crate) fn pipe() -> (PipeWriter, PipeReader) {
    let state = Rc::default();
    (PipeWriter(Rc::clone(&state)), PipeReader(state))
}

impl PipeWriter {
    /// Passes a chunk on once the one before was taken. Returns false if the reader is gone.
    pub(crate) async fn send(&self, mut chunk: Bytes) -> bool {
        poll_fn(|context| {
            let state = &mut *self.0.borrow_mut();
            if state.is_closed {
                return Poll::Ready(false);
            }
            if state.chunk.is_some() {
                state.is_writer_blocked = true;
                wait(&mut state.writer, context);
                return Poll::Pending;
            }
            state.chunk = Some(std::mem::take(&mut chunk));
            wake(&mut state.reader);
            Poll::Ready(true)
        })
        .await
    }

    /// Ready when the reader is gone.
    pub(crate) fn poll_closed(&self, context: &Context<'_>) -> Poll<()> {
        let state = &mut *self.0.borrow_mut();
        wait(&mut state.writer, context);
        if state.is_closed { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Ends the body, unless it has ended.
    pub(crate) fn close(&self, error: Option<BodyError>) {
        let state = &mut *self.0.borrow_mut();
        if !std::mem::replace(&mut state.is_closed, true) {
            state.error = error;
            wake(&mut state.reader);
        }
    }
}

impl Drop for PipeWriter {
    fn drop(&mut self) {
        self.close(None);
    }
}

impl HttpBody for PipeReader {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let state = &mut *self.0.borrow_mut();
        if let Some(chunk) = state.chunk.take() {
            if std::mem::take(&mut state.is_writer_blocked) {
                wake(&mut state.writer);
            }
            return Poll::Ready(Some(Ok(Frame::data(chunk))));
        }
        if state.is_closed {
            return Poll::Ready(state.error.take().map(Err));
        }
        wait(&mut state.reader, context);
        Poll::Pending
    }
}

impl Drop for PipeReader {
    fn drop(&mut self) {
        let state = &mut *self.0.borrow_mut();
        state.is_closed = true;
        wake(&mut state.writer);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::http::body_error::Side;
    use http_body_util::BodyExt as _;

    #[tokio::test]
    async fn an_error_follows_the_chunk_that_waits() {
        let (writer, mut reader) = pipe();
        assert!(writer.send("last".into()).await);
        writer.close(Some(BodyError::new(Side::Client, "silent", BodyError::IDLE)));
        drop(writer);
        assert_eq!(reader.frame().await.unwrap().unwrap().into_data().unwrap(), "last");
        assert_eq!(reader.frame().await.unwrap().unwrap_err().reset_code(), BodyError::IDLE);
    }

    #[tokio::test]
    async fn a_blocked_writer_learns_that_the_reader_is_gone() {
        let (writer, reader) = pipe();
        assert!(writer.send("first".into()).await);
        let (is_sent, ()) = tokio::join!(biased; writer.send("second".into()), async { drop(reader) });
        assert!(!is_sent);
    }
}
