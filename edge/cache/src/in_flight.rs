//! A response that is being fetched. One task receives it; any number of readers get it from the start, as it
//! arrives. It outlives the client that caused the fetch. A body too large to store becomes a window that
//! moves with its readers.

use super::object::{Head, Object, compact};
use atoll_model::{Hop, Reason};
use atoll_proxy::http::answer::LocalReply;
use bytes::Bytes;
use http::header::HeaderMap;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

/// Window for the slowest reader of a body that won't be stored, in bytes.
const WINDOW_BYTES: u64 = 256 * 1024;
/// Maximum readers of one response; further requests fetch for themselves.
pub(crate) const READERS_MAX: usize = 100_000;
/// Maximum requests at a time that no longer wait for one late response.
const BYPASSES_MAX: usize = 64;

/// The state of the response's head.
#[derive(Debug, Clone)]
pub(crate) enum Progress {
    /// The origin has not responded yet.
    Pending,
    /// The head has arrived and the body is streaming. The bytes are the variant: only requests with the same
    /// values for the fields in `Vary` may share it.
    Streaming(Arc<Head>, Arc<[u8]>),
    /// The origin validated a stored response (304).
    Validated(Arc<Object>),
    /// The origin fails; a stored response is served instead.
    StaleIfError(Arc<Object>),
    /// The response is for the leader only; followers must fetch for themselves.
    Unshareable,
    /// There is no response. Followers get this instead.
    Failed(LocalReply),
}

impl Progress {
    /// The fetching task ended without a result.
    #[must_use]
    pub(crate) const fn lost() -> Self {
        Self::Failed(LocalReply { hop: Hop::Edge, reason: Reason::Internal, sent: true })
    }
}

/// How the body ended.
#[derive(Debug, Clone)]
enum End {
    Complete(Option<HeaderMap>),
    Broken,
}

/// What a reader gets next.
#[derive(Debug)]
pub(crate) enum Piece {
    /// The next bytes.
    Data(Bytes),
    /// The end of the body, with any trailers.
    End(Option<HeaderMap>),
    /// The origin broke off; the client must be able to tell.
    Broken,
}

/// The memory for all responses in flight. Past it, bodies are passed on without being stored.
#[derive(Debug)]
pub(crate) struct Budget {
    used: AtomicU64,
    limit: AtomicU64,
}

impl Budget {
    /// Creates a budget of `limit` bytes.
    #[must_use]
    pub(crate) fn new(limit: u64) -> Self {
        Self { used: AtomicU64::new(0), limit: AtomicU64::new(limit) }
    }

    /// Changes the limit. Memory in use is not taken back.
    pub(crate) fn set_max(&self, limit: u64) {
        self.limit.store(limit, Ordering::Relaxed);
    }

    /// The limit, in bytes.
    #[must_use]
    pub(crate) fn max(&self) -> u64 {
        self.limit.load(Ordering::Relaxed)
    }

    /// Bytes in use.
    #[must_use]
    pub(crate) fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Whether the limit is reached.
    fn is_spent(&self) -> bool {
        self.used.load(Ordering::Relaxed) >= self.limit.load(Ordering::Relaxed)
    }

    fn acquire(&self, bytes: u64) -> bool {
        self.used.fetch_add(bytes, Ordering::Relaxed) + bytes <= self.limit.load(Ordering::Relaxed)
    }

    fn release(&self, bytes: u64) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// A response that is being fetched.
#[derive(Debug)]
pub(crate) struct InFlightResponse {
    pub(crate) started: Instant,
    pub(crate) bypasses: Semaphore,
    progress: watch::Sender<Progress>,
    body: Mutex<BodyState>,
    budget: Arc<Budget>,
    /// The size of the head, in bytes.
    head_bytes: AtomicU64,
    /// The longest body that may be stored.
    stored_max: u64,
}

#[derive(Debug)]
struct BodyState {
    chunks: VecDeque<Bytes>,
    /// Sequence number of the first of `chunks`.
    first: usize,
    kept_bytes: u64,
    /// Whether `chunks` begins at the start of the body.
    whole: bool,
    end: Option<End>,
    readers: Vec<Option<ReaderState>>,
    reading: usize,
    /// Wakes the fetching task when readers have made room.
    fetcher: Option<Waker>,
    /// The resource has changed since the fetch began, so the response must not be stored.
    outdated: bool,
}

#[derive(Debug)]
struct ReaderState {
    next: usize,
    /// Bytes of the next chunk that this reader already has.
    consumed: usize,
    waker: Option<Waker>,
}

impl InFlightResponse {
    /// Creates a response that has not begun.
    #[must_use]
    pub(crate) fn new(budget: Arc<Budget>, stored_max: u64) -> Arc<Self> {
        let body = BodyState {
            chunks: VecDeque::new(),
            first: 0,
            kept_bytes: 0,
            whole: true,
            end: None,
            readers: Vec::new(),
            reading: 0,
            fetcher: None,
            outdated: false,
        };
        Arc::new(Self {
            started: Instant::now(),
            bypasses: Semaphore::new(BYPASSES_MAX),
            progress: watch::Sender::new(Progress::Pending),
            body: Mutex::new(body),
            budget,
            head_bytes: AtomicU64::new(0),
            stored_max,
        })
    }

    /// Sets the state of the head. Only the first call counts.
    pub(crate) fn set_progress(&self, new: Progress) {
        self.progress.send_if_modified(|progress| {
            let first = matches!(progress, Progress::Pending);
            if first {
                if let Progress::Streaming(head, variant) = &new {
                    let bytes = (head.bytes() + variant.len()) as u64;
                    self.head_bytes.store(bytes, Ordering::Relaxed);
                    // The head is in memory already, so exceeding the budget can't be refused here.
                    let _within = self.budget.acquire(bytes);
                }
                *progress = new;
            }
            first
        });
    }

    /// Waits until the response has begun, or is known not to come.
    pub(crate) async fn progressed(&self) -> Progress {
        let mut progress = self.progress.subscribe();
        let known = progress.wait_for(|progress| !matches!(progress, Progress::Pending)).await;
        known.map_or(Progress::lost(), |known| known.clone())
    }

    fn state(&self) -> MutexGuard<'_, BodyState> {
        self.body.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a reader that starts at the first byte. Returns `None` if that byte is gone or there are too many
    /// readers.
    #[must_use]
    pub(crate) fn reader(self: &Arc<Self>) -> Option<Reader> {
        let mut state = self.state();
        if !state.whole || state.reading >= READERS_MAX {
            return None;
        }
        state.reading += 1;
        let new = ReaderState { next: 0, consumed: 0, waker: None };
        let slot = match state.readers.iter().position(Option::is_none) {
            Some(free) => free,
            None => {
                state.readers.push(None);
                state.readers.len() - 1
            }
        };
        state.readers[slot] = Some(new);
        Some(Reader { response: Arc::clone(self), slot })
    }

    /// Whether nobody reads the response or is about to.
    #[must_use]
    pub(crate) fn is_unread(&self) -> bool {
        self.progress.receiver_count() == 0 && self.state().reading == 0
    }

    /// Bytes received, while all of them are still in memory.
    #[must_use]
    pub(crate) fn received(&self) -> u64 {
        self.state().kept_bytes
    }

    /// Adds a received chunk.
    pub(crate) fn push(&self, chunk: Bytes) {
        if chunk.is_empty() {
            return;
        }
        let bytes = chunk.len() as u64;
        let has_room = self.budget.acquire(bytes);
        let mut state = self.state();
        state.kept_bytes += bytes;
        state.chunks.push_back(chunk);
        if state.whole && (!has_room || state.kept_bytes > self.stored_max) {
            state.whole = false;
        }
        self.trim(&mut state);
        state.wake_readers();
    }

    /// Resolves when no request waits for the head any more.
    pub(crate) async fn abandoned(&self) {
        self.progress.closed().await;
    }

    /// Waits until another chunk may be pushed. Returns false if nobody will read it and it won't be stored.
    pub(crate) async fn room(&self) -> bool {
        poll_fn(|cx| {
            let mut state = self.state();
            if state.whole || (state.reading > 0 && self.has_window(&state)) {
                return Poll::Ready(true);
            }
            if state.reading == 0 {
                return Poll::Ready(false);
            }
            state.fetcher = Some(cx.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// Marks the body as complete and returns it if it is to be stored.
    pub(crate) fn finish(&self, trailers: Option<HeaderMap>) -> Option<Arc<[Bytes]>> {
        let mut state = self.state();
        let stored = (state.whole && !state.outdated && trailers.is_none())
            .then(|| compact(state.chunks.iter().cloned(), usize::try_from(state.kept_bytes).unwrap_or(0)));
        if let Some(pieces) = &stored {
            state.remap_readers(pieces);
        }
        if state.end.is_none() {
            state.end = Some(End::Complete(trailers));
        }
        state.wake_readers();
        stored
    }

    /// Releases the body's memory from the budget: it is stored now, and counted there, even while slow
    /// readers still use it.
    pub(crate) fn note_stored(&self) {
        let mut state = self.state();
        self.budget.release(std::mem::take(&mut state.kept_bytes));
    }

    /// Marks the body as broken off.
    pub(crate) fn abort(&self) {
        self.set_progress(Progress::lost());
        let mut state = self.state();
        if state.end.is_none() {
            state.end = Some(End::Broken);
        }
        state.wake_readers();
    }

    /// The resource has changed: current readers still get this response, but it won't be stored.
    pub(crate) fn outdate(&self) {
        self.state().outdated = true;
    }

    /// Whether the slowest reader leaves room for more. With the budget spent, one chunk at a time is
    /// allowed.
    fn has_window(&self, state: &BodyState) -> bool {
        state.kept_bytes == 0 || (state.kept_bytes < WINDOW_BYTES && !self.budget.is_spent())
    }

    /// Whether the resource has changed since the fetch began.
    pub(crate) fn is_outdated(&self) -> bool {
        self.state().outdated
    }

    /// Drops chunks that every reader has, if the response won't be stored.
    fn trim(&self, state: &mut BodyState) {
        if state.whole {
            return;
        }
        let slowest = state.readers.iter().flatten().map(|reader| reader.next).min().unwrap_or(usize::MAX);
        while state.first < slowest {
            let Some(chunk) = state.chunks.pop_front() else { break };
            state.first += 1;
            state.kept_bytes -= chunk.len() as u64;
            self.budget.release(chunk.len() as u64);
        }
        if (state.reading == 0 || self.has_window(state))
            && let Some(fetcher) = state.fetcher.take()
        {
            fetcher.wake();
        }
    }
}

impl Drop for InFlightResponse {
    fn drop(&mut self) {
        let state = self.body.get_mut().unwrap_or_else(PoisonError::into_inner);
        self.budget.release(state.kept_bytes + *self.head_bytes.get_mut());
    }
}

impl BodyState {
    /// Remaps reader positions onto the compacted chunks. The body must be complete.
    fn remap_readers(&mut self, pieces: &Arc<[Bytes]>) {
        let ends = |pieces: &mut dyn Iterator<Item = &Bytes>| -> Vec<usize> {
            pieces
                .scan(0, |end, piece| {
                    *end += piece.len();
                    Some(*end)
                })
                .collect()
        };
        let before = ends(&mut self.chunks.iter());
        let after = ends(&mut pieces.iter());
        for reader in self.readers.iter_mut().flatten() {
            let at = reader.next.checked_sub(1).and_then(|last| before.get(last)).copied().unwrap_or(0);
            reader.next = after.partition_point(|end| *end <= at);
            reader.consumed = at - reader.next.checked_sub(1).map_or(0, |last| after[last]);
        }
        self.chunks = pieces.iter().cloned().collect();
    }

    fn wake_readers(&mut self) {
        for reader in self.readers.iter_mut().flatten() {
            if let Some(waker) = reader.waker.take() {
                waker.wake();
            }
        }
    }
}

/// Reads a response as it arrives.
#[derive(Debug)]
pub(crate) struct Reader {
    response: Arc<InFlightResponse>,
    slot: usize,
}

impl Reader {
    /// Returns the next piece. After the end, returns the end again.
    pub(crate) fn poll_piece(&mut self, cx: &mut Context<'_>) -> Poll<Piece> {
        let response = Arc::clone(&self.response);
        let mut guard = response.state();
        let state = &mut *guard;
        let Some(reader) = state.readers[self.slot].as_mut() else { return Poll::Ready(Piece::Broken) };
        if let Some(mut chunk) =
            reader.next.checked_sub(state.first).and_then(|at| state.chunks.get(at)).cloned()
        {
            reader.next += 1;
            let consumed = std::mem::take(&mut reader.consumed).min(chunk.len());
            let chunk = chunk.split_off(consumed);
            response.trim(state);
            return Poll::Ready(Piece::Data(chunk));
        }
        match &state.end {
            Some(End::Complete(trailers)) => Poll::Ready(Piece::End(trailers.clone())),
            Some(End::Broken) => Poll::Ready(Piece::Broken),
            None => {
                match &mut reader.waker {
                    Some(waker) => waker.clone_from(cx.waker()),
                    none => *none = Some(cx.waker().clone()),
                }
                Poll::Pending
            }
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let mut state = self.response.state();
        state.readers[self.slot] = None;
        state.reading -= 1;
        while state.readers.last().is_some_and(Option::is_none) {
            state.readers.pop();
        }
        self.response.trim(&mut state);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use std::task::Wake;

    struct Count(AtomicU64);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn next(reader: &mut Reader, count: &Arc<Count>) -> Option<Piece> {
        let waker = Waker::from(Arc::clone(count));
        match reader.poll_piece(&mut Context::from_waker(&waker)) {
            Poll::Ready(piece) => Some(piece),
            Poll::Pending => None,
        }
    }

    fn data(piece: Option<Piece>) -> Bytes {
        match piece {
            Some(Piece::Data(bytes)) => bytes,
            other => panic!("{other:?}"),
        }
    }

    fn response(stored_max: u64) -> (Arc<InFlightResponse>, Arc<Budget>, Arc<Count>) {
        let budget = Arc::new(Budget::new(1 << 20));
        (InFlightResponse::new(Arc::clone(&budget), stored_max), budget, Arc::new(Count(AtomicU64::new(0))))
    }

    #[test]
    fn a_late_reader_gets_the_start() {
        let (response, budget, count) = response(100);
        let mut first = response.reader().unwrap();
        assert!(next(&mut first, &count).is_none());
        response.push(Bytes::from_static(b"ab"));
        assert_eq!(count.0.load(Ordering::Relaxed), 1);
        assert_eq!(data(next(&mut first, &count)), "ab");
        let mut late = response.reader().unwrap();
        drop(first);
        response.push(Bytes::from_static(b"c"));
        assert_eq!(data(next(&mut late, &count)), "ab");
        assert_eq!(data(next(&mut late, &count)), "c");
        assert_eq!(response.finish(None).unwrap().concat(), b"abc");
        assert!(matches!(next(&mut late, &count), Some(Piece::End(None))));
        assert_eq!(budget.used(), 3);
        drop((response, late));
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn who_reads_slowly_reads_what_is_stored() {
        let (response, budget, count) = response(1 << 20);
        let text: Vec<u8> = (0..200_000_u32).map(|n| (n % 251) as u8).collect();
        let mut readers: Vec<_> = (0..50).map(|_| (response.reader().unwrap(), Vec::new())).collect();
        for (number, chunk) in text.chunks(1_500).enumerate() {
            response.push(Bytes::copy_from_slice(chunk));
            // Each reader is at another position when the body ends: the first has nothing, the last everything.
            for (index, (reader, received)) in readers.iter_mut().enumerate() {
                if index * 3 >= number + 14 {
                    received.extend_from_slice(&data(next(reader, &count)));
                }
            }
        }
        let stored = response.finish(None).unwrap();
        assert_eq!(budget.used(), 200_000);
        response.note_stored();
        assert_eq!(budget.used(), 0, "it is counted where it is stored");
        for (reader, received) in &mut readers {
            while let Some(Piece::Data(more)) = next(reader, &count) {
                received.extend_from_slice(&more);
            }
            assert!(*received == text);
        }
        assert!(stored.concat() == text);
        let mut late = response.reader().unwrap();
        assert_eq!(data(next(&mut late, &count)).as_ptr(), stored[0].as_ptr(), "the very same bytes");
    }

    #[test]
    fn what_breaks_off_never_looks_whole() {
        let (response, _, count) = response(100);
        let mut reader = response.reader().unwrap();
        response.push(Bytes::from_static(b"ab"));
        response.abort();
        assert_eq!(data(next(&mut reader, &count)), "ab");
        assert!(matches!(next(&mut reader, &count), Some(Piece::Broken)));
    }

    #[tokio::test]
    async fn too_much_becomes_a_window() {
        let (response, budget, count) = response(WINDOW_BYTES * 2);
        let chunk = Bytes::from(vec![7; WINDOW_BYTES as usize]);
        let (mut fast, mut slow) = (response.reader().unwrap(), response.reader().unwrap());
        for _ in 0..3 {
            assert!(response.room().await);
            response.push(chunk.clone());
        }
        assert!(response.reader().is_none(), "the start is not kept for others");
        for _ in 0..3 {
            data(next(&mut fast, &count));
        }
        let room = response.room();
        tokio::pin!(room);
        assert!(futures_poll(room.as_mut()).is_none(), "the slow one holds it up");
        for _ in 0..3 {
            data(next(&mut slow, &count));
        }
        assert_eq!(futures_poll(room.as_mut()), Some(true));
        assert_eq!(budget.used(), 0, "what all have is dropped");
        drop((fast, slow));
        assert!(!response.room().await, "nobody reads it");
        assert!(response.finish(None).is_none());
    }

    #[tokio::test]
    async fn where_memory_is_spent_one_piece_comes_at_a_time() {
        let budget = Arc::new(Budget::new(1_000));
        let responses: Vec<_> =
            (0..50).map(|_| InFlightResponse::new(Arc::clone(&budget), 1 << 20)).collect();
        let mut readers: Vec<_> = responses.iter().map(|response| response.reader().unwrap()).collect();
        let (piece, count) = (Bytes::from(vec![7; 100]), Arc::new(Count(AtomicU64::new(0))));
        let mut pushed = vec![0; responses.len()];
        for _ in 0..20 {
            for (response, pushed) in responses.iter().zip(&mut pushed) {
                if futures_poll(std::pin::pin!(response.room())) == Some(true) {
                    response.push(piece.clone());
                    *pushed += 1;
                }
            }
        }
        assert!(budget.used() <= 1_000 + 50 * 100, "{} bytes for readers who read nothing", budget.used());
        // The rest arrives as they read.
        for ((response, reader), pushed) in responses.iter().zip(&mut readers).zip(&mut pushed) {
            while *pushed < 20 {
                match futures_poll(std::pin::pin!(response.room())) {
                    Some(room) => {
                        assert!(room);
                        response.push(piece.clone());
                        *pushed += 1;
                    }
                    None => drop(data(next(reader, &count))),
                }
            }
        }
        drop((responses, readers));
        assert_eq!(budget.used(), 0);
    }

    fn futures_poll<F: Future>(future: std::pin::Pin<&mut F>) -> Option<F::Output> {
        match future.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(done) => Some(done),
            Poll::Pending => None,
        }
    }

    #[tokio::test]
    async fn the_first_word_about_the_head_counts() {
        let (response, _, _) = response(100);
        response.set_progress(Progress::Unshareable);
        response.set_progress(Progress::lost());
        assert!(matches!(response.progressed().await, Progress::Unshareable));
    }

    #[test]
    fn an_outdated_one_is_read_and_not_stored() {
        let (response, _, count) = response(100);
        let mut reader = response.reader().unwrap();
        response.push(Bytes::from_static(b"ab"));
        response.outdate();
        assert!(response.finish(None).is_none());
        assert_eq!(data(next(&mut reader, &count)), "ab");
    }
}
