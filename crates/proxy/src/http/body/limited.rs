//! Limits for the size of a body, and for the time that it may take.

use super::Body;
use crate::http::body_error::{BodyError, BodyFault, Side};
use bytes::Bytes;
use http_body::{Body as HttpBody, Frame, SizeHint};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::time::{Instant, Sleep};

/// Fails when more than `left` bytes arrive.
pub(super) struct SizeLimited {
    pub(super) inner: Body,
    pub(super) left: u64,
}

impl HttpBody for SizeLimited {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let frame = ready!(Pin::new(&mut self.inner).poll_frame(context));
        let length = match &frame {
            Some(Ok(frame)) => frame.data_ref().map_or(0, |data| data.len() as u64),
            _ => 0,
        };
        Poll::Ready(match self.left.checked_sub(length) {
            Some(left) => {
                self.left = left;
                frame
            }
            None => Some(Err(BodyError {
                fault: BodyFault::TooLarge,
                ..BodyError::new(
                    Side::Client,
                    "the body is larger than the service accepts",
                    BodyError::CANCEL,
                )
            })),
        })
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

/// Fails when the body has not ended at a time.
pub(super) struct TimeLimited {
    pub(super) inner: Body,
    timer: Pin<Box<Sleep>>,
}

impl TimeLimited {
    pub(super) fn new(inner: Body, deadline: Instant) -> Self {
        Self { inner, timer: Box::pin(tokio::time::sleep_until(deadline)) }
    }
}

impl HttpBody for TimeLimited {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        // Also ends a body that always has data.
        if self.timer.as_mut().poll(context).is_ready() {
            let late = "the request has reached its deadline";
            return Poll::Ready(Some(Err(BodyError::new(Side::Upstream, late, BodyError::DEADLINE))));
        }
        Pin::new(&mut self.inner).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use http_body_util::BodyExt as _;
    use std::time::Duration;

    #[tokio::test]
    async fn bodies_end_with_an_error_at_their_limits() {
        let all = Body::full("12345").limited(5).collect().await.unwrap();
        assert_eq!(all.to_bytes(), "12345");
        let error = Body::full("123456").limited(5).collect().await.unwrap_err();
        assert_eq!((error.side, error.fault), (Side::Client, BodyFault::TooLarge));
        let (sender, endless) = crate::http::upgrade::channel();
        assert!(sender.send(Bytes::from_static(b"x")).await);
        let mut body = endless.until(Instant::now() + Duration::from_millis(20));
        assert!(body.frame().await.unwrap().is_ok());
        assert_eq!(body.frame().await.unwrap().unwrap_err().reset_code(), BodyError::DEADLINE);
    }
}
