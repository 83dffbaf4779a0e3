//! A request body that can be sent again as long as none of it was lost.

use crate::http::body::Body;
use crate::http::body_error::{BodyError, BodyFault, Side};
use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body as HttpBody, Frame, SizeHint};
use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

/// Most bytes kept of a body. A thousand uploads in their first attempts hold 64 MiB.
pub const REPLAY_BYTES_MAX: usize = 64 * 1024;
/// Most pieces kept of a body: bounds the overhead of a body that arrives in one-byte pieces.
const REPLAY_PIECES_MAX: usize = 256;

/// The source of a request's body over several attempts. Each [`Replay::body`] starts at the first byte and replaces
/// the previous one.
#[derive(Debug, Clone)]
pub struct Replay(Option<Rc<RefCell<State>>>);

#[derive(Debug)]
struct State {
    source: Body,
    bytes_max: usize,
    kept: Vec<Bytes>,
    read_bytes: usize,
    trailers: Option<HeaderMap>,
    /// Whether the end of the source was read.
    ended: bool,
    failed: Option<BodyFault>,
    /// Whether something was read and not kept.
    lost: bool,
    /// Whether to stop keeping data.
    released: bool,
    /// Generation of the body that may read. Earlier ones get an error.
    generation: u64,
    length: Option<u64>,
    overflow: Option<Overflow>,
}

/// Smaller pieces beyond the limit are joined, so that their number stays bounded.
const OVERFLOW_PIECE_BYTES_MIN: usize = 4 * 1024;

/// Memory for more of a body than retries need.
pub trait MemoryReservation: std::fmt::Debug {
    /// Returns whether there is room for so many more bytes.
    fn grow(&mut self, bytes: u64) -> bool;
}

/// Keeps what exceeds the limit, for [`Replay::rewind`] alone.
#[derive(Debug)]
struct Overflow {
    bytes_max: usize,
    reservation: Box<dyn MemoryReservation>,
    /// Small pieces that follow those in `kept`.
    tail: Vec<u8>,
    is_used: bool,
}

impl Overflow {
    fn flush(&mut self, kept: &mut Vec<Bytes>) {
        if !self.tail.is_empty() {
            kept.push(std::mem::take(&mut self.tail).into());
        }
    }
}

impl Replay {
    /// Keeps up to [`REPLAY_BYTES_MAX`] of `source`.
    #[must_use]
    pub fn new(source: Body) -> Self {
        Self::with_limit(source, REPLAY_BYTES_MAX)
    }

    /// Keeps up to `bytes_max` of `source`.
    #[must_use]
    pub fn with_limit(source: Body, bytes_max: usize) -> Self {
        if source.is_end_stream() {
            // Most requests have no body.
            return Self(None);
        }
        let length = source.size_hint().exact();
        Self(Some(Rc::new(RefCell::new(State {
            source,
            bytes_max,
            kept: Vec::new(),
            read_bytes: 0,
            trailers: None,
            ended: false,
            failed: None,
            lost: false,
            released: false,
            generation: 0,
            length,
            overflow: None,
        }))))
    }

    /// Keeps up to `bytes_max` for [`Self::rewind`], as far as the reservation grows. Retries have their limit as before.
    pub fn keep_for_rewind<R: MemoryReservation + 'static>(
        &self,
        bytes_max: usize,
        reserve: impl FnOnce() -> R,
    ) {
        let Some(mut state) = self.0.as_ref().map(|state| state.borrow_mut()) else { return };
        if state.length.is_none_or(|length| (REPLAY_PIECES_MAX as u64..=bytes_max as u64).contains(&length)) {
            state.overflow = Some(Overflow {
                bytes_max,
                reservation: Box::new(reserve()),
                tail: Vec::new(),
                is_used: false,
            });
        }
    }

    /// Returns the body from its first byte, for the last time; `None` if not all that was read is kept.
    #[must_use]
    pub fn rewind(&self) -> Option<Body> {
        self.release();
        if let Some(state) = &self.0
            && let State { overflow: Some(overflow), kept, .. } = &mut *state.borrow_mut()
        {
            overflow.flush(kept);
            overflow.is_used = false;
        }
        self.body()
    }

    /// The declared length, or else the bytes that were read.
    #[must_use]
    pub fn bytes_min(&self) -> u64 {
        self.0
            .as_ref()
            .map(|state| state.borrow())
            .map_or(0, |state| state.length.unwrap_or(state.read_bytes as u64))
    }

    /// Returns the body from its first byte; `None` when part of it is lost or its source has failed.
    #[must_use]
    pub fn body(&self) -> Option<Body> {
        let Some(shared) = &self.0 else { return Some(Body::empty()) };
        if !self.can_replay() {
            return None;
        }
        let mut state = shared.borrow_mut();
        state.generation += 1;
        if state.ended && state.kept.is_empty() && state.trailers.is_none() {
            return Some(Body::empty());
        }
        let generation = state.generation;
        drop(state);
        Some(Body::replay(ReplayBody {
            shared: Rc::clone(shared),
            generation,
            piece: 0,
            given: 0,
            gave_trailers: false,
        }))
    }

    /// Whether the body has no content.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.as_ref().is_none_or(|state| {
            let state = state.borrow();
            state.ended
                && state.kept.is_empty()
                && state.trailers.is_none()
                && !state.lost
                && !state.has_overflowed()
        })
    }

    /// Whether any attempt has taken a byte of it.
    #[must_use]
    pub(crate) fn has_begun(&self) -> bool {
        self.0.as_ref().is_some_and(|state| state.borrow().read_bytes > 0)
    }

    /// Whether [`Replay::body`] can return another body.
    #[must_use]
    pub fn can_replay(&self) -> bool {
        self.0.as_ref().is_none_or(|state| {
            let state = state.borrow();
            !state.lost && state.failed.is_none() && !state.has_overflowed()
        })
    }

    /// How the source, the client's body, has failed; `None` if it has not.
    #[must_use]
    pub fn source_failed(&self) -> Option<BodyFault> {
        self.0.as_ref()?.borrow().failed
    }

    /// Stops keeping data, because no other attempt will follow. Frees what was kept once it has been read.
    pub fn release(&self) {
        if let Some(state) = &self.0 {
            state.borrow_mut().released = true;
        }
    }
}

/// The body of one attempt.
#[derive(Debug)]
pub(crate) struct ReplayBody {
    shared: Rc<RefCell<State>>,
    generation: u64,
    piece: usize,
    given: u64,
    gave_trailers: bool,
}

impl HttpBody for ReplayBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        let mut state = this.shared.borrow_mut();
        if state.generation != this.generation {
            let superseded =
                BodyError::new(Side::Local, "another try has taken over the body", BodyError::CANCEL);
            return Poll::Ready(Some(Err(superseded)));
        }
        if let Some(piece) = state.kept.get(this.piece).cloned() {
            this.piece += 1;
            this.given += piece.len() as u64;
            return Poll::Ready(Some(Ok(Frame::data(piece))));
        }
        if state.ended {
            if this.gave_trailers {
                return Poll::Ready(None);
            }
            this.gave_trailers = true;
            return Poll::Ready(state.trailers.clone().map(|trailers| Ok(Frame::trailers(trailers))));
        }
        let frame = ready!(Pin::new(&mut state.source).poll_frame(context));
        Poll::Ready(match frame {
            None => {
                state.ended = true;
                None
            }
            Some(Err(error)) => {
                state.failed = Some(error.fault);
                Some(Err(error))
            }
            Some(Ok(frame)) => match frame.into_data() {
                Ok(data) => {
                    this.given += data.len() as u64;
                    state.keep(&data);
                    // `keep` may have dropped what was kept.
                    this.piece = state.kept.len();
                    Some(Ok(Frame::data(data)))
                }
                Err(frame) => {
                    state.ended = true;
                    this.gave_trailers = true;
                    state.trailers = frame.into_trailers().ok();
                    state.trailers.clone().map(|trailers| Ok(Frame::trailers(trailers)))
                }
            },
        })
    }

    fn is_end_stream(&self) -> bool {
        let state = self.shared.borrow();
        state.generation == self.generation
            && (state.ended || state.source.is_end_stream())
            && self.piece >= state.kept.len()
            && (state.trailers.is_none() || self.gave_trailers)
    }

    fn size_hint(&self) -> SizeHint {
        let length = self.shared.borrow().length;
        length
            .map_or_else(SizeHint::default, |length| SizeHint::with_exact(length.saturating_sub(self.given)))
    }
}

impl State {
    fn has_overflowed(&self) -> bool {
        self.overflow.as_ref().is_some_and(|overflow| overflow.is_used)
    }

    fn keep(&mut self, data: &Bytes) {
        self.read_bytes = self.read_bytes.saturating_add(data.len());
        if self.lost || self.released || !self.try_keep(data) {
            (self.lost, self.kept, self.overflow) = (true, Vec::new(), None);
        }
    }

    fn try_keep(&mut self, data: &Bytes) -> bool {
        if self.read_bytes > self.bytes_max || self.kept.len() >= REPLAY_PIECES_MAX {
            let Some(overflow) = &mut self.overflow else { return false };
            if self.read_bytes > overflow.bytes_max || !overflow.reservation.grow(data.len() as u64) {
                return false;
            }
            overflow.is_used = true;
            if data.len() < OVERFLOW_PIECE_BYTES_MIN {
                overflow.tail.extend_from_slice(data);
                return true;
            }
            overflow.flush(&mut self.kept);
        }
        self.kept.push(data.clone());
        true
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use futures_util::FutureExt as _;
    use http_body_util::BodyExt as _;
    use proptest::prelude::*;
    use std::collections::VecDeque;

    struct Pieces(VecDeque<Result<Frame<Bytes>, BodyError>>);

    impl HttpBody for Pieces {
        type Data = Bytes;
        type Error = BodyError;
        fn poll_frame(
            mut self: Pin<&mut Self>,
            _context: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
            Poll::Ready(self.0.pop_front())
        }
    }

    fn source(pieces: &[Vec<u8>], trailers: bool) -> Body {
        let mut frames: VecDeque<_> =
            pieces.iter().map(|piece| Ok(Frame::data(Bytes::copy_from_slice(piece)))).collect();
        if trailers {
            let mut map = HeaderMap::new();
            map.insert("t", "1".parse().unwrap());
            frames.push_back(Ok(Frame::trailers(map)));
        }
        Body::boxed(Pieces(frames))
    }

    fn read(body: &mut Body, frames: usize) -> Vec<u8> {
        let mut read = Vec::new();
        for _ in 0..frames {
            let Some(frame) = body.frame().now_or_never().unwrap() else { break };
            read.extend(frame.unwrap().into_data().unwrap_or_default());
        }
        read
    }

    proptest! {
        /// However much each try reads, a body that can still be had is the whole one.
        #[test]
        fn a_try_reads_all_or_there_is_none(
            pieces in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..20), 0..12),
            trailers in any::<bool>(),
            tries in proptest::collection::vec(0_usize..14, 0..5),
            limit in 0_usize..150,
        ) {
            let whole = pieces.concat();
            let replay = Replay::with_limit(source(&pieces, trailers), limit);
            let mut read_most = 0;
            for frames in tries {
                let Some(mut body) = replay.body() else { break };
                let read = read(&mut body, frames);
                prop_assert!(whole.starts_with(&read));
                read_most = read_most.max(read.len());
            }
            prop_assert_eq!(replay.can_replay(), read_most <= limit);
            prop_assert!(replay.0.as_ref().is_none_or(|state| state.borrow().kept.concat().len() <= limit));
            if let Some(last) = replay.body() {
                let collected = last.collect().now_or_never().unwrap().unwrap();
                prop_assert_eq!(collected.trailers().is_some(), trailers);
                prop_assert_eq!(&collected.to_bytes()[..], &whole[..]);
            }
        }
    }

    #[test]
    fn an_earlier_try_gets_nothing_more() {
        let replay = Replay::new(source(&[vec![1], vec![2]], false));
        let mut first = replay.body().unwrap();
        assert_eq!(read(&mut first, 1), [1]);
        let mut second = replay.body().unwrap();
        let refused = first.frame().now_or_never().unwrap().unwrap().unwrap_err();
        assert_eq!(refused.side, Side::Local);
        assert_eq!(read(&mut second, 9), [1, 2]);
    }

    #[test]
    fn a_failed_source_ends_it() {
        let error = BodyError::new(Side::Client, "on purpose", BodyError::CANCEL);
        let replay = Replay::new(Body::boxed(Pieces(VecDeque::from([Err(error)]))));
        let mut body = replay.body().unwrap();
        assert!(body.frame().now_or_never().unwrap().unwrap().is_err());
        assert!(replay.source_failed() == Some(BodyFault::Broken) && replay.body().is_none());
    }

    #[test]
    fn a_released_body_is_not_kept_and_lengths_are_told() {
        let replay = Replay::new(Body::full("hello"));
        assert_eq!(replay.body().unwrap().size_hint().exact(), Some(5));
        replay.release();
        let mut body = replay.body().unwrap();
        assert_eq!(read(&mut body, 1), b"hello");
        assert!(body.is_end_stream() && !replay.can_replay());
        assert!(Replay::new(Body::empty()).body().unwrap().is_end_stream());
    }

    impl MemoryReservation for u64 {
        fn grow(&mut self, bytes: u64) -> bool {
            self.checked_sub(bytes).map(|left| *self = left).is_some()
        }
    }

    #[tokio::test]
    async fn a_body_that_is_too_large_for_a_retry_is_rewound_within_its_limit_and_reservation() {
        let pieces: Vec<Bytes> =
            (0..900).map(|i| vec![i as u8; if i % 50 == 9 { 9_000 } else { 70 }].into()).collect();
        let whole = pieces.concat();
        for (bytes_max, room, is_kept) in
            [(whole.len(), u64::MAX, true), (whole.len() - 1, u64::MAX, false), (whole.len(), 999, false)]
        {
            let frames = pieces.clone().into_iter().map(|piece| Ok(Frame::data(piece)));
            let replay =
                Replay::new(Body::boxed(http_body_util::StreamBody::new(futures_util::stream::iter(frames))));
            replay.keep_for_rewind(bytes_max, || room);
            assert_eq!(replay.body().unwrap().collect().await.unwrap().to_bytes(), whole);
            assert!(!replay.can_replay());
            let again = replay.rewind();
            assert_eq!(again.is_some(), is_kept);
            if let Some(again) = again {
                assert_eq!(again.collect().await.unwrap().to_bytes(), whole);
            }
        }
    }
}
